//! Sends snapshots between replicas as streams. The engine's message contains only the metadata.
//! The stream carries that message, followed by the snapshot's bytes.
//!
//! ```text
//!   [length 4][message] [snapshot]        written as far as the other side grants
//! ```
//!
//! The outcome of every transfer is reported to the engine. Until then, the engine pauses replication to that replica.
//! A snapshot counts as arrived only once the receiver has returned the flow-control credit for all its bytes. If it
//! were reported earlier, the engine's next append could overtake the last bytes, be rejected, and cause a second
//! snapshot.
//!
//! The sender reads the snapshot's file piece by piece. The receiver builds the new state while the bytes arrive.

use super::config::Config;
use super::engine::Engine;
use super::load_directory::snapshot_name;
use super::message::LogMessage;
use super::signal::Host;
use super::snapshot::Decoder;
use super::state::SnapshotContent;
use super::wire::{SnapshotMeta, WireMessage};
use crate::base::id::Incarnation;
use crate::component::{Context, DiskDone, DiskOp, StreamId, StreamInput, StreamOp, Token};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io;

/// The name of these streams.
const NAME: &str = "snapshot";
/// The flow-control credit of the stream, in bytes. All versions grant this much.
const WINDOW: u64 = 1 << 20;
const CHUNK_BYTES: usize = 256 << 10;
/// Bytes of one read from a snapshot's file.
const READ_BYTES: u64 = 2 << 20;
/// Maximum size of the engine's message with its length. Its member lists need less than 3 KiB.
const HEAD_BYTES_MAX: usize = 64 << 10;

/// Maximum size of a received snapshot, which must fit into one file.
const SNAPSHOT_BYTES_MAX: u64 = DiskOp::FILE_BYTES_MAX;

/// A snapshot that arrives.
struct Receiving {
    from: Incarnation,
    /// The engine's message, prefixed with its length.
    head: Vec<u8>,
    snapshot: Decoder,
    length: u64,
}

impl Receiving {
    fn push(&mut self, mut bytes: &[u8]) {
        loop {
            let length = self.head.first_chunk().map_or(0, |length| u32::from_le_bytes(*length) as usize);
            let missing = length.saturating_add(4).min(HEAD_BYTES_MAX) - self.head.len();
            let (part, rest) = bytes.split_at(missing.min(bytes.len()));
            if part.is_empty() {
                return self.snapshot.push(rest);
            }
            self.head.extend_from_slice(part);
            bytes = rest;
        }
    }
}

struct OutgoingSnapshot {
    to: u64,
    incarnation: Incarnation,
    index: u64,
    /// Bytes that wait for credit.
    left: Bytes,
    file: FilePosition,
    /// Verifies the file while it is sent. The receiver would silently drop a damaged snapshot, and be sent it again
    /// and again.
    checker: Decoder,
    writable: u64,
}

enum FilePosition {
    At(u64),
    /// A read at this offset is under way.
    Reading(u64),
    End,
    /// All bytes are written, and the stream is finished.
    Sent,
}

/// A completely received snapshot.
pub(super) struct ReceivedSnapshot {
    pub(super) from: Incarnation,
    pub(super) group: u64,
    pub(super) message: WireMessage,
    pub(super) meta: SnapshotMeta,
    pub(super) state: SnapshotContent,
}

/// The result of a transfer.
pub(super) enum TransferEnd {
    Sent { to: u64, arrived: bool },
    Received(Box<ReceivedSnapshot>),
    Invalid,
}

/// A transfer that has failed, because its file is missing or damaged.
pub(super) struct Unreadable {
    pub(super) to: u64,
    pub(super) index: u64,
    pub(super) why: String,
}

/// All transfers under way.
pub(super) struct SnapshotTransfers {
    config: Config,
    sending: BTreeMap<StreamId, OutgoingSnapshot>,
    receiving: BTreeMap<StreamId, Receiving>,
    /// The reads under way, also those of transfers that have ended.
    reads: BTreeMap<Token, StreamId>,
    /// How many transfers were begun, and how many snapshots have arrived here.
    counts: (u64, u64),
}

impl SnapshotTransfers {
    pub(super) fn new(config: Config) -> Self {
        let (sending, receiving, reads) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        SnapshotTransfers { config, sending, receiving, reads, counts: (0, 0) }
    }

    pub(super) fn counts(&self) -> (u64, u64) {
        self.counts
    }

    /// Returns whether the snapshot at `index` is being sent.
    pub(super) fn sends(&self, index: u64) -> bool {
        self.sending.values().any(|sending| sending.index == index)
    }

    /// Begins to send the snapshot at `index` with the engine's `message`.
    pub(super) fn begin(
        &mut self,
        incarnation: Incarnation,
        group: u64,
        message: WireMessage,
        index: u64,
        cx: &mut Context<'_, impl Host>,
    ) {
        let (id, to) = (cx.open_stream(StreamOp::OpenPeer { incarnation, name: NAME.into() }), message.to);
        log::info!(target: "nodewright::replicated_log", "sending the snapshot at index {index} to {}", incarnation.node);
        self.counts.0 += 1;
        let mut head = vec![0; 4];
        crate::base::codec::put_head(&mut head, &LogMessage::Engine(group, message));
        let length = (head.len() - 4) as u32;
        head[..4].copy_from_slice(&length.to_le_bytes());
        let (left, file, checker) = (head.into(), FilePosition::At(0), Decoder::default());
        self.sending.insert(id, OutgoingSnapshot { to, incarnation, index, left, file, checker, writable: 0 });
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
                match self.chunk(id, &bytes) {
                    true => cx.stream(id, StreamOp::Grant(length)),
                    false => cx.stream(id, StreamOp::Reset("too long for a snapshot".into())),
                }
                None
            }
            StreamInput::Writable(bytes) => {
                self.sending.get_mut(&id)?.writable += bytes;
                self.advance(id, cx).map(|to| TransferEnd::Sent { to, arrived: true })
            }
            StreamInput::Finished => {
                Some(self.finished(id).map(Box::new).map_or(TransferEnd::Invalid, TransferEnd::Received))
            }
            StreamInput::Reset(_) => self.cut(id).map(|to| TransferEnd::Sent { to, arrived: false }),
        }
    }

    /// Returns whether the disk operation is a read of a transfer.
    pub(super) fn is_reading(&self, token: Token) -> bool {
        self.reads.contains_key(&token)
    }

    /// Handles a finished read. Returns the receiving replica if the snapshot is now completely sent.
    pub(super) fn read_done(
        &mut self,
        token: Token,
        result: io::Result<DiskDone>,
        cx: &mut Context<'_, impl Host>,
    ) -> Result<Option<u64>, Unreadable> {
        let Some(id) = self.reads.remove(&token) else { return Ok(None) };
        let Some(sending) = self.sending.get_mut(&id) else { return Ok(None) };
        let why = match (result, &sending.file) {
            (Ok(DiskDone::Read(bytes)), &FilePosition::Reading(offset)) => {
                let is_last = (bytes.len() as u64) < READ_BYTES;
                sending.checker.push(&bytes);
                sending.file = if is_last { FilePosition::End } else { FilePosition::At(offset + READ_BYTES) };
                sending.left = bytes;
                if !is_last || sending.checker.is_whole() {
                    return Ok(self.advance(id, cx));
                }
                "it is damaged".to_string()
            }
            (result, _) => result.err().map(|error| error.to_string()).unwrap_or_default(),
        };
        let unreadable = Unreadable { to: sending.to, index: sending.index, why };
        self.sending.remove(&id);
        cx.stream(id, StreamOp::Reset("the snapshot cannot be read".into()));
        Err(unreadable)
    }

    /// Writes as far as the credit allows, and reads on. Returns the receiving replica if the snapshot is now
    /// completely sent.
    fn advance(&mut self, id: StreamId, cx: &mut Context<'_, impl Host>) -> Option<u64> {
        let sending = self.sending.get_mut(&id)?;
        while !sending.left.is_empty() {
            let length = sending.left.len().min(CHUNK_BYTES).min(sending.writable.try_into().unwrap_or(usize::MAX));
            if length == 0 {
                return None;
            }
            sending.writable -= length as u64;
            cx.stream(id, StreamOp::Write(sending.left.split_to(length)));
        }
        match sending.file {
            FilePosition::At(offset) => {
                sending.file = FilePosition::Reading(offset);
                let read = DiskOp::Read { name: snapshot_name(sending.index), offset, bytes: READ_BYTES };
                self.reads.insert(cx.disk(read), id);
                None
            }
            FilePosition::Reading(_) => None,
            FilePosition::End => {
                cx.stream(id, StreamOp::Finish);
                sending.file = FilePosition::Sent;
                self.advance(id, cx)
            }
            FilePosition::Sent if sending.writable < WINDOW => None,
            FilePosition::Sent => {
                // The receiver never finishes its side, so only this frees the stream on both nodes.
                cx.stream(id, StreamOp::Reset("the snapshot has arrived".into()));
                self.sending.remove(&id).map(|sending| sending.to)
            }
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
        self.receiving
            .insert(id, Receiving { from, head: Vec::new(), snapshot: Decoder::new(&self.config), length: 0 });
    }

    /// Stores the next bytes of a snapshot; returns false if the snapshot is too long.
    fn chunk(&mut self, id: StreamId, bytes: &[u8]) -> bool {
        let Some(receiving) = self.receiving.get_mut(&id) else { return true };
        receiving.length += bytes.len() as u64;
        let room = receiving.length <= SNAPSHOT_BYTES_MAX;
        if room {
            receiving.push(bytes);
        } else {
            self.receiving.remove(&id);
        }
        room
    }

    /// Handles the end of a stream. Returns the snapshot if it is complete and valid.
    fn finished(&mut self, id: StreamId) -> Option<ReceivedSnapshot> {
        let Receiving { from, head, snapshot, .. } = self.receiving.remove(&id)?;
        let Ok(LogMessage::Engine(group, message)) = postcard::from_bytes(head.get(4..)?) else { return None };
        let (meta, state) = snapshot.finish()?;
        self.counts.1 += 1;
        (message.snapshot() == Some(&meta)).then_some(ReceivedSnapshot { from, group, message, meta, state })
    }
}

/// One follower in [`CatchUps`].
struct CatchUp {
    /// The index of its snapshot; `None` once the entries after that snapshot have exceeded their limit.
    index: Option<u64>,
    /// Whether the link has been too slow for an earlier snapshot.
    is_repeated: bool,
}

/// The followers that were sent a snapshot and have not caught up yet. The leader keeps the entries after their
/// snapshots in memory, up to a limit.
///
/// If writes arrive more slowly than the link can carry them, they add less than the snapshot's size during its
/// transfer. When the transfer begins, the entries after the snapshot may already amount to half of its size. The limit
/// covers both, so each such follower needs only one snapshot.
#[derive(Default)]
pub(super) struct CatchUps {
    followers: BTreeMap<u64, CatchUp>,
    floor: Option<u64>,
}

impl CatchUps {
    /// Records that `replica` is being sent the snapshot at `index`.
    pub(super) fn begin(&mut self, replica: u64, index: u64) {
        let is_repeated = self.followers.get(&replica).is_some_and(|it| it.is_repeated || it.index.is_none());
        self.followers.insert(replica, CatchUp { index: Some(index), is_repeated });
        self.floor = Some(self.floor().min(index));
    }

    pub(super) fn forget(&mut self, replica: u64) {
        self.followers.remove(&replica);
    }

    /// Returns the index after which entries must stay in memory.
    pub(super) fn floor(&self) -> u64 {
        self.floor.unwrap_or(u64::MAX)
    }

    /// Follows the progress of the followers, and gives up those that need more than `bytes_max` of entries.
    pub(super) fn review(&mut self, engine: &Engine, bytes_max: u64) {
        let is_behind = |replica: u64| engine.leads() && engine.matched(replica).is_some_and(|it| it < engine.commit());
        self.followers.retain(|replica, _| is_behind(*replica));
        let needs = |(replica, it): (&u64, &mut CatchUp)| {
            let floor = it.index?.max(engine.matched(*replica)?);
            it.index = it.index.filter(|_| !engine.store().exceeds_after(floor, bytes_max));
            it.index.and(Some(floor))
        };
        self.floor = self.followers.iter_mut().filter_map(needs).min();
    }

    /// Returns the replicas that need one snapshot after another.
    pub(super) fn looping(&self) -> impl Iterator<Item = u64> {
        self.followers.iter().filter(|(_, it)| it.is_repeated).map(|(replica, _)| *replica)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::NodeId;

    #[test]
    fn a_snapshot_larger_than_1_gib_is_received() {
        let (id, mut transfers) = (StreamId(2), SnapshotTransfers::new(Config::default()));
        transfers.opened(id, Incarnation::new(NodeId(1), 1));
        // Invalid bytes are counted, and not kept.
        let chunk = vec![7; 16 << 20];
        for _ in 0..3 * 64 {
            assert!(transfers.chunk(id, &chunk));
        }
        assert_eq!(transfers.receiving[&id].length, 3 << 30);
    }
}
