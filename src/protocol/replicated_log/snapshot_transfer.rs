//! Sends snapshots between replicas as streams. The engine's message contains only the metadata.
//! The stream carries that message, followed by the snapshot's bytes.
//!
//! ```text
//!   [length 4][message] [snapshot]        written as far as the other side grants
//! ```
//!
//! The outcome of every transfer is reported to the engine. Until then, the engine pauses replication
//! to that replica.

use super::message::LogMessage;
use super::signal::Host;
use super::snapshot::{SnapshotMeta, decode};
use super::wire::WireMessage;
use crate::component::{Context, DiskOp, StreamId, StreamInput, StreamOp};
use crate::id::Incarnation;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The name of these streams.
const NAME: &str = "snapshot";
/// Bytes granted ahead.
const WINDOW: u64 = 1 << 20;
const CHUNK_BYTES: usize = 256 << 10;

/// Maximum size of a received snapshot, which must fit into one file.
const SNAPSHOT_BYTES_MAX: u64 = DiskOp::FILE_BYTES_MAX;

/// A snapshot that arrives.
struct Receiving {
    from: Incarnation,
    chunks: Vec<Bytes>,
    length: u64,
}

struct OutgoingSnapshot {
    to: u64,
    incarnation: Incarnation,
    left: Bytes,
    snapshot: Bytes,
    writable: u64,
}

/// A completely received snapshot.
pub(super) struct ReceivedSnapshot {
    pub(super) from: Incarnation,
    pub(super) group: u64,
    pub(super) message: WireMessage,
    pub(super) meta: SnapshotMeta,
    pub(super) state: Vec<u8>,
    pub(super) bytes: Bytes,
}

/// The result of a transfer.
pub(super) enum TransferEnd {
    Sent { to: u64, arrived: bool },
    Received(Box<ReceivedSnapshot>),
    Invalid,
}

/// All transfers under way.
#[derive(Default)]
pub(super) struct SnapshotTransfers {
    sending: BTreeMap<StreamId, OutgoingSnapshot>,
    receiving: BTreeMap<StreamId, Receiving>,
}

impl SnapshotTransfers {
    /// Begins to send `snapshot` with the engine's `message`.
    pub(super) fn begin(
        &mut self,
        incarnation: Incarnation,
        group: u64,
        message: WireMessage,
        snapshot: Bytes,
        cx: &mut Context<'_, impl Host>,
    ) {
        let (id, to) = (cx.open_stream(StreamOp::OpenPeer { incarnation, name: NAME.into() }), message.to);
        let mut head = vec![0; 4];
        crate::codec::put_head(&mut head, &LogMessage::Engine(group, message));
        let length = (head.len() - 4) as u32;
        head[..4].copy_from_slice(&length.to_le_bytes());
        self.sending.insert(id, OutgoingSnapshot { to, incarnation, left: head.into(), snapshot, writable: 0 });
    }

    /// Stops sending to the replica `to`, because a newer snapshot follows.
    pub(super) fn cancel(&mut self, to: u64, cx: &mut Context<'_, impl Host>) {
        for (id, _) in self.sending.extract_if(.., |_, sending| sending.to == to) {
            cx.stream(id, StreamOp::Reset("a newer snapshot is sent".into()));
        }
    }

    /// Handles the input of a stream. Returns the result if a transfer has ended.
    pub(super) fn handle(
        &mut self,
        id: StreamId,
        input: StreamInput,
        cx: &mut Context<'_, impl Host>,
    ) -> Option<TransferEnd> {
        match input {
            StreamInput::Opened { peer: Some(from), name } if name == NAME && id.0 & 1 == 0 => {
                self.opened(id, from);
                cx.stream(id, StreamOp::Grant(WINDOW));
                None
            }
            StreamInput::Opened { .. } => None,
            StreamInput::Chunk(bytes) => {
                let length = bytes.len() as u64;
                match self.chunk(id, bytes) {
                    true => cx.stream(id, StreamOp::Grant(length)),
                    false => cx.stream(id, StreamOp::Reset("too long for a snapshot".into())),
                }
                None
            }
            StreamInput::Writable(bytes) => {
                let (ops, sent) = self.writable(id, bytes);
                ops.into_iter().for_each(|op| cx.stream(id, op));
                sent.map(|to| TransferEnd::Sent { to, arrived: true })
            }
            StreamInput::Finished => {
                Some(self.finished(id).map(Box::new).map_or(TransferEnd::Invalid, TransferEnd::Received))
            }
            StreamInput::Reset(_) => self.cut(id).map(|to| TransferEnd::Sent { to, arrived: false }),
        }
    }

    /// Handles new credit for a stream. Returns the stream operations, and the receiving replica
    /// if the snapshot is now completely sent.
    fn writable(&mut self, id: StreamId, bytes: u64) -> (Vec<StreamOp>, Option<u64>) {
        let Some(sending) = self.sending.get_mut(&id) else { return (Vec::new(), None) };
        sending.writable += bytes;
        let mut ops = Vec::new();
        loop {
            if sending.left.is_empty() {
                sending.left = std::mem::take(&mut sending.snapshot);
            }
            if sending.left.is_empty() {
                ops.push(StreamOp::Finish);
                let to = sending.to;
                self.sending.remove(&id);
                return (ops, Some(to));
            }
            let length = sending.left.len().min(CHUNK_BYTES).min(sending.writable.try_into().unwrap_or(usize::MAX));
            if length == 0 {
                return (ops, None);
            }
            sending.writable -= length as u64;
            ops.push(StreamOp::Write(sending.left.split_to(length)));
        }
    }

    /// Handles a reset stream. Returns the replica whose snapshot was interrupted.
    fn cut(&mut self, id: StreamId) -> Option<u64> {
        self.receiving.remove(&id);
        self.sending.remove(&id).map(|sending| sending.to)
    }

    /// Cancels the transfers of a peer that has ended. Returns the replicas whose snapshots were interrupted.
    pub(super) fn ended(&mut self, incarnation: Incarnation) -> Vec<u64> {
        self.receiving.retain(|_, receiving| receiving.from != incarnation);
        self.sending
            .extract_if(.., |_, sending| sending.incarnation == incarnation)
            .map(|(_, sending)| sending.to)
            .collect()
    }

    /// Starts receiving a snapshot, and discards any earlier transfer from the same peer.
    fn opened(&mut self, id: StreamId, from: Incarnation) {
        self.receiving.retain(|_, receiving| receiving.from != from);
        self.receiving.insert(id, Receiving { from, chunks: Vec::new(), length: 0 });
    }

    /// Stores the next bytes of a snapshot; returns false if the snapshot is too long.
    fn chunk(&mut self, id: StreamId, bytes: Bytes) -> bool {
        let Some(receiving) = self.receiving.get_mut(&id) else { return true };
        receiving.length += bytes.len() as u64;
        let room = receiving.length <= SNAPSHOT_BYTES_MAX;
        if room {
            receiving.chunks.push(bytes);
        } else {
            self.receiving.remove(&id);
        }
        room
    }

    /// Handles the end of a stream. Returns the snapshot if it is complete and valid.
    fn finished(&mut self, id: StreamId) -> Option<ReceivedSnapshot> {
        let Receiving { from, chunks, .. } = self.receiving.remove(&id)?;
        let bytes = Bytes::from(chunks.concat::<u8>());
        let length = u32::from_le_bytes(*bytes.first_chunk()?) as usize;
        let end = length.checked_add(4).filter(|end| *end <= bytes.len())?;
        let Ok(LogMessage::Engine(group, message)) = postcard::from_bytes(&bytes[4..end]) else { return None };
        let bytes = bytes.slice(end..);
        let (meta, state) = decode(&bytes)?;
        (message.snapshot() == Some(&meta)).then_some(ReceivedSnapshot { from, group, message, meta, state, bytes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::NodeId;

    #[test]
    fn a_snapshot_larger_than_1_gib_is_received() {
        let (id, mut transfers) = (StreamId(2), SnapshotTransfers::default());
        transfers.opened(id, Incarnation::new(NodeId(1), 1));
        // all chunks share their memory
        let chunk = Bytes::from(vec![7; 16 << 20]);
        for _ in 0..3 * 64 {
            assert!(transfers.chunk(id, chunk.clone()));
        }
        assert_eq!(transfers.receiving[&id].length, 3 << 30);
    }
}
