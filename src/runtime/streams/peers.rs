//! Streams between components of the same kind on two nodes. Uses the links' bulk lane.
//!
//! ```text
//!   opener                         other side
//!     Open(name) ----------------->  Opened | Reset
//!     <------------------- Accepted
//!     <------------------- Grant(n)
//!     Chunk + bytes -------------->
//!     Finish --------------------->  both ways; ends when both have finished
//!     Reset(why) <---------------->  at any time
//! ```

use super::super::active_incarnation::ActiveIncarnation;
use super::super::counters::count;
use super::{CHUNK_BYTES, StreamEnd, StreamKey, StreamMap};
use crate::base::codec::{self, Items};
use crate::base::id::{Incarnation, Kind};
use crate::component::{Lane, StreamInput, StreamOp, To};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The wire kind of streams.
pub(in crate::runtime) const STREAM: Kind = Kind::of("stream");
/// Maximum number of streams opened by peers. Further streams are reset.
const INCOMING_MAX: usize = 1024;
/// Longest name of a stream that a peer opens.
const NAME_BYTES_MAX: usize = 4096;

#[derive(Serialize, Deserialize)]
struct StreamHeader {
    component: Kind,
    /// The opener's name for the stream.
    name: u64,
    /// Whether the sender of this frame opened the stream.
    by_opener: bool,
    what: StreamFrame,
}

#[derive(Serialize, Deserialize)]
enum StreamFrame {
    Open(String),
    Accepted,
    Chunk,
    Grant(u64),
    Finish,
    Reset(String),
}

pub(super) struct PeerEnd {
    pub(super) incarnation: Incarnation,
    pub(super) component: Kind,
    /// The opener's name for the stream.
    pub(super) name: u64,
    pub(super) mine: bool,
    /// The requested stream name. Reported to the component when the peer accepts.
    asked: String,
    granted: u64,
    writable: u64,
    finished_here: bool,
    finished_there: bool,
}

impl PeerEnd {
    fn new(incarnation: Incarnation, component: Kind, name: u64, mine: bool, asked: String) -> Self {
        let (granted, writable) = (0, 0);
        let (finished_here, finished_there) = (false, false);
        PeerEnd { incarnation, component, name, mine, asked, granted, writable, finished_here, finished_there }
    }
}

impl ActiveIncarnation {
    pub(super) fn open_peer(&self, table: &mut StreamMap, key: StreamKey, incarnation: Incarnation, name: String) {
        let end = PeerEnd::new(incarnation, self.manifest(key.0).kind(), key.1.0, true, name.clone());
        if !self.node.event_bus.is_linked(incarnation) {
            // Checked under the table's lock: if the peer is connected now, `streams_ended` will find
            // this stream when the peer's incarnation ends.
            return self.stream_input(key, StreamInput::Reset(format!("{incarnation} is not linked")));
        }
        self.say(&end, StreamFrame::Open(name), &[]);
        table.ends.insert(key, StreamEnd::Peer(end));
    }

    pub(super) fn peer_op(&self, table: &mut StreamMap, key: StreamKey, op: StreamOp) {
        let Some(StreamEnd::Peer(end)) = table.ends.get_mut(&key) else { return };
        match op {
            StreamOp::Write(bytes) if end.finished_here || bytes.len() as u64 > end.writable => {
                self.cut_stream(table, key, "the component wrote more than its write credit");
            }
            StreamOp::Write(bytes) => {
                end.writable -= bytes.len() as u64;
                for chunk in bytes.chunks(CHUNK_BYTES) {
                    self.say(end, StreamFrame::Chunk, chunk);
                }
            }
            StreamOp::Grant(bytes) => {
                end.granted = end.granted.saturating_add(bytes);
                self.say(end, StreamFrame::Grant(bytes), &[]);
            }
            StreamOp::Finish => {
                end.finished_here = true;
                self.say(end, StreamFrame::Finish, &[]);
                if end.finished_there {
                    table.remove(key);
                }
            }
            StreamOp::Reset(why) => {
                self.say(end, StreamFrame::Reset(why), &[]);
                table.remove(key);
            }
            StreamOp::OpenPeer { .. } | StreamOp::OpenFile { .. } | StreamOp::Connect { .. } => {} // handled by the caller
        }
    }

    pub(super) fn reset_peer(&self, end: &PeerEnd, why: &str) {
        self.say(end, StreamFrame::Reset(why.to_owned()), &[]);
    }

    fn say(&self, end: &PeerEnd, what: StreamFrame, body: &[u8]) {
        let head = StreamHeader { component: end.component, name: end.name, by_opener: end.mine, what };
        let mut block = Vec::with_capacity(body.len() + 64);
        codec::put_item(&mut block, |out| {
            codec::put_head(out, &head);
            out.extend_from_slice(body);
        });
        self.network().push(To::Incarnation(end.incarnation), Lane::Bulk, STREAM, Bytes::from(block));
    }

    /// Handles a block of stream messages. Malformed messages are counted.
    pub(in crate::runtime) fn stream_block(&self, from: Incarnation, block: &Bytes) {
        let mut items = Items::new(block);
        for (at, item) in items.by_ref() {
            match codec::take_head::<StreamHeader>(item) {
                Some((head, body)) => self.stream_message(from, head, block.slice(at + body..at + item.len())),
                None => count(&self.counts().malformed_streams),
            }
        }
        if items.malformed() {
            count(&self.counts().malformed_streams);
        }
    }

    fn stream_message(&self, from: Incarnation, head: StreamHeader, body: Bytes) {
        let mut table = self.streams.table();
        let me = self.index(head.component);
        let key = match (&head.what, head.by_opener) {
            (StreamFrame::Open(_), _) => return self.opened_by_peer(&mut table, from, me, head),
            (_, true) => table.incoming.get(&(from, head.component, head.name)).copied(),
            (_, false) => me.map(|me| (me, crate::component::StreamId(head.name))),
        };
        let Some(key) = key else { return };
        let Some(StreamEnd::Peer(end)) = table
            .ends
            .get_mut(&key)
            .filter(|end| matches!(end, StreamEnd::Peer(end) if end.incarnation == from && end.mine != head.by_opener))
        else {
            return; // The stream was reset on this side, and the peer will receive the reset.
        };
        match head.what {
            StreamFrame::Open(_) => {}
            StreamFrame::Accepted => {
                let name = std::mem::take(&mut end.asked);
                self.stream_input(key, StreamInput::Opened { peer: Some(from), name });
            }
            StreamFrame::Chunk if end.finished_there || body.len() as u64 > end.granted => {
                count(&self.counts().malformed_streams);
                self.cut_stream(&mut table, key, "the peer sent more than was granted");
            }
            StreamFrame::Chunk => {
                end.granted -= body.len() as u64;
                self.stream_input(key, StreamInput::Chunk(body));
            }
            StreamFrame::Grant(bytes) => {
                end.writable = end.writable.saturating_add(bytes);
                self.stream_input(key, StreamInput::Writable(bytes));
            }
            StreamFrame::Finish => {
                end.finished_there = true;
                let over = end.finished_here;
                self.stream_input(key, StreamInput::Finished);
                if over {
                    table.remove(key);
                }
            }
            StreamFrame::Reset(why) => {
                table.remove(key);
                self.stream_input(key, StreamInput::Reset(why));
            }
        }
    }

    fn opened_by_peer(&self, table: &mut StreamMap, from: Incarnation, me: Option<usize>, head: StreamHeader) {
        let StreamFrame::Open(name) = head.what else { return };
        let end = PeerEnd::new(from, head.component, head.name, false, String::new());
        let known = (from, head.component, head.name);
        let refusal = match me {
            None => Some("there is no such component"),
            Some(_) if table.incoming.len() >= INCOMING_MAX => Some("too many streams are open"),
            Some(_) if name.len() > NAME_BYTES_MAX => Some("the stream's name is too long"),
            Some(_) if !head.by_opener || table.incoming.contains_key(&known) => Some("it is open already"),
            Some(_) => None,
        };
        match (me, refusal) {
            (Some(me), None) if !table.closed => {
                let key = table.name(me);
                self.say(&end, StreamFrame::Accepted, &[]);
                table.ends.insert(key, StreamEnd::Peer(end));
                table.incoming.insert(known, key);
                self.stream_input(key, StreamInput::Opened { peer: Some(from), name });
            }
            _ => self.reset_peer(&end, refusal.unwrap_or("the node stops")),
        }
    }
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(stream: StreamHeader);
