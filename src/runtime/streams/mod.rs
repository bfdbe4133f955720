//! Streams transfer bulk data between components and files, peers or clients.
//!
//! ```text
//!   component          table of ends            other side
//!   OpenFile/OpenPeer -> end                     file, peer's same component
//!   Grant(n) ----------> granted += n ---------> may send n more
//!   <------------ Chunk  granted -= len <------- bytes
//!   <--------- Writable  writable += n <-------- Grant(n)
//!   Write(bytes) ------> writable -= len ------> bytes
//! ```
//!
//! **Bound.** A stream reads, sends and stores at most the credit that its consumer granted. The number of streams
//! opened by peers is limited, and further streams are reset immediately. Client connections are limited too:
//! at the limit, a new connection replaces an idle connection.
//!
//! **Guarantee.** The bytes of a stream arrive completely, in order and exactly once, or the stream ends with
//! `Reset`. After a reset, the amount of data that the other side received is unknown.

mod clients;
mod files;
mod peers;

pub(super) use peers::STREAM;

use super::active_incarnation::ActiveIncarnation;
use super::outbox::tag;
use crate::base::connection_limit::ConnectionLimit;
use crate::base::id::{Incarnation, Kind};
use crate::component::{ErasedInput, StreamId, StreamInput, StreamOp};
use clients::ClientEnd;
use files::FileEnd;
use peers::PeerEnd;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

/// Maximum size of one chunk that is read or sent, in bytes.
const CHUNK_BYTES: usize = 1 << 20;

/// An end of a stream: the component, and the stream's id with the component's
/// restarts in its upper bits.
type StreamKey = (usize, StreamId);

enum StreamEnd {
    File(FileEnd),
    Peer(PeerEnd),
    Client(ClientEnd),
    /// An outgoing connection that is not established yet.
    Connecting,
}

struct StreamMap {
    ends: BTreeMap<StreamKey, StreamEnd>,
    /// The client connections among `ends`.
    clients: ConnectionLimit<StreamKey>,
    /// Streams opened by peers, by the name that the peer has for them.
    incoming: BTreeMap<(Incarnation, Kind, u64), StreamKey>,
    /// Id of the next incoming stream. Incoming streams have even ids.
    next: u64,
    /// Restart count of each component.
    eras: Vec<u64>,
    closed: bool,
}

/// All streams of one incarnation. Component, reader, worker and client threads share one lock, because each step
/// must change a stream end and queue an item atomically. No component runs under the lock.
pub(super) struct StreamTable {
    table: Mutex<StreamMap>,
    /// The clients' threads. Locked when a client connects or the incarnation ends.
    thread_group: Mutex<Vec<JoinHandle<()>>>,
}

impl StreamTable {
    pub(super) fn new(components: usize) -> Self {
        let eras = vec![0; components];
        let clients = ConnectionLimit::new(clients::CLIENTS_MAX, Duration::MAX);
        let table =
            StreamMap { ends: BTreeMap::new(), clients, incoming: BTreeMap::new(), next: 2, eras, closed: false };
        StreamTable { table: Mutex::new(table), thread_group: Mutex::default() }
    }

    fn table(&self) -> MutexGuard<'_, StreamMap> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StreamMap {
    /// Allocates the key for an incoming stream of the component `me`.
    fn name(&mut self, me: usize) -> StreamKey {
        let id = StreamId(tag(self.next, self.eras[me]));
        self.next += 2;
        (me, id)
    }

    /// Removes a stream end without notifying either side.
    fn remove(&mut self, key: StreamKey) -> Option<StreamEnd> {
        let end = self.ends.remove(&key)?;
        match &end {
            // Both nodes number their own streams, so an incoming stream can have the same number.
            StreamEnd::Peer(peer) if peer.mine => {}
            StreamEnd::Peer(peer) => _ = self.incoming.remove(&(peer.incarnation, peer.component, peer.name)),
            StreamEnd::Client(client) => _ = self.clients.closed(client.id),
            StreamEnd::File(_) | StreamEnd::Connecting => {}
        }
        Some(end)
    }
}

impl ActiveIncarnation {
    /// Performs a component's stream operation. Operations on an ended stream are ignored; the component is
    /// notified of the end separately.
    pub(super) fn stream(&self, me: usize, id: StreamId, op: StreamOp) {
        let mut table = self.streams.table();
        let key = (me, id);
        if table.closed || tag(id.0, table.eras[me]) != id.0 {
            return; // The incarnation has ended, or the component has restarted.
        }
        match op {
            StreamOp::OpenFile { name, offset } => self.open_file(&mut table, key, name, offset),
            StreamOp::OpenPeer { incarnation, name } => self.open_peer(&mut table, key, incarnation, name),
            StreamOp::Connect { address, .. } => self.connect(&mut table, key, address),
            other => match table.ends.get_mut(&key) {
                Some(StreamEnd::File(_)) => self.file_op(&mut table, key, other),
                Some(StreamEnd::Peer(_)) => self.peer_op(&mut table, key, other),
                Some(StreamEnd::Client(_)) => self.client_op(&mut table, key, other),
                Some(StreamEnd::Connecting) if matches!(other, StreamOp::Reset(_)) => _ = table.remove(key),
                Some(StreamEnd::Connecting) => self.cut_stream(&mut table, key, "the connection is not open yet"),
                None => {}
            },
        }
    }

    /// Queues an input for an end's component. Called under the table's lock,
    /// which keeps a stream's inputs in order.
    fn stream_input(&self, (me, id): StreamKey, input: StreamInput) {
        self.mailboxes[me].queue(ErasedInput::Stream { id, input });
    }

    /// Resets a stream and notifies both the other side and the local component.
    fn cut_stream(&self, table: &mut StreamMap, key: StreamKey, why: &str) {
        if let Some(end) = table.remove(key) {
            self.farewell(end, why);
            self.stream_input(key, StreamInput::Reset(why.to_owned()));
        }
    }

    /// Notifies the other side that the stream was reset.
    fn farewell(&self, end: StreamEnd, why: &str) {
        match end {
            StreamEnd::File(_) | StreamEnd::Connecting => {}
            StreamEnd::Peer(peer) => self.reset_peer(&peer, why),
            StreamEnd::Client(client) => client.close(),
        }
    }

    /// Resets the streams of the failed component `me`. `era` is its new restart count.
    pub(super) fn abandon_streams(&self, me: usize, era: u64) {
        let mut table = self.streams.table();
        table.eras[me] = era;
        let keys: Vec<StreamKey> = table.ends.keys().copied().filter(|(owner, _)| *owner == me).collect();
        for key in keys {
            if let Some(end) = table.remove(key) {
                self.farewell(end, "the component failed");
            }
        }
    }

    /// Resets all streams to a peer whose incarnation has ended.
    pub(super) fn streams_ended(&self, incarnation: Incarnation) {
        let mut table = self.streams.table();
        let with = |end: &StreamEnd| matches!(end, StreamEnd::Peer(peer) if peer.incarnation == incarnation);
        let keys: Vec<StreamKey> = table.ends.iter().filter(|(_, end)| with(end)).map(|(key, _)| *key).collect();
        for key in keys {
            table.remove(key);
            self.stream_input(key, StreamInput::Reset(format!("the incarnation {incarnation} has ended")));
        }
    }

    /// Closes all client connections and joins their threads at the end of the incarnation.
    pub(super) fn close_streams(&self) {
        let mut table = self.streams.table();
        table.closed = true;
        for (_, end) in std::mem::take(&mut table.ends) {
            if let StreamEnd::Client(client) = end {
                client.close();
            }
        }
        drop(table);
        for thread in std::mem::take(&mut *self.streams.thread_group.lock().unwrap_or_else(PoisonError::into_inner)) {
            // The thread only reads and writes, so no panic is expected.
            let _ = thread.join();
        }
    }
}
