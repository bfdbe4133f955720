//! Writes the output of each engine round. Messages that depend on a write wait until it is durable.

use super::config::Config;
use super::engine::{DurableState, Engine};
use super::event::LogVote;
use super::extent::Extent;
use super::record::WalRecord;
use super::signal::Host;
use super::wal::{DIR, DiskSubmit, Start, Wal};
use super::wire::{WireEntry, WireMessage};
use crate::base::time::Time;
use crate::component::{Context, DiskDone, DiskOp, Token};
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::time::Duration;

/// Ticks after which a write counts as stalled: 10 s.
const STALLED_TICKS: u32 = 400;

/// The log on the disk, and the rounds that wait for it.
pub(super) struct PersistQueue {
    config: Config,
    wal: Wal,
    extent: Extent,
    last_write: LastWrite,
    /// Each round with the number of records that must be durable first.
    waiting: VecDeque<(u64, Round)>,
    /// The engine's newest hard state.
    hard: DurableState,
    /// The newest durable term. A restart recovers at least this term.
    durable_term: u64,
    /// The engine's newest round that is durable.
    durable_round: u64,
    /// The ticks that the present write has taken so far, and those of the write before it.
    write_ticks: (u32, u32),
    write_began: Option<Time>,
    /// The number of finished writes, and their time.
    syncs: (u64, Duration),
    /// The promises (votes and entries) that each write makes durable, with its record number. Kept apart from
    /// `waiting`, because the invariant checks that queue.
    #[cfg(feature = "lab")]
    backed: VecDeque<(u64, super::wire::Promise)>,
}

/// A round of the engine, with the messages that wait for its sync.
#[derive(Default)]
pub(super) struct Round {
    pub(super) number: u64,
    pub(super) messages: Vec<WireMessage>,
    /// The index of the snapshot that this round installs.
    pub(super) installs: Option<u64>,
    pub(super) hard: Option<DurableState>,
}

impl PersistQueue {
    /// `live` lists the segments of the log, each with its highest index. The log ends at the index `last`.
    pub(super) fn new(extent: Extent, config: Config, live: Vec<(u64, u64)>, last: u64, hard: DurableState) -> Self {
        let wal = Wal::new(extent.replica(), config.segment_bytes, live, hard).ending_at(last);
        #[cfg(feature = "lab")]
        let wal = wal.tearing(planted!(config.mutant, SegmentTorn));
        let (last_write, waiting) = (LastWrite::default(), VecDeque::new());
        PersistQueue {
            config,
            wal,
            extent,
            last_write,
            waiting,
            hard,
            durable_term: 0,
            durable_round: 0,
            write_ticks: (0, 0),
            write_began: None,
            syncs: (0, Duration::ZERO),
            #[cfg(feature = "lab")]
            backed: VecDeque::new(),
        }
    }

    /// Performs `first`, continues the log at `start`, and then removes the segments `dead`. All rounds wait for this.
    pub(super) fn start(&mut self, first: Vec<DiskOp>, start: Start, dead: Vec<u64>, cx: &mut Context<'_, impl Host>) {
        self.perform(cx, |wal, disk| {
            first.into_iter().for_each(|op| _ = disk(op));
            wal.start(start, dead, disk);
        });
        self.waiting.push_back((self.wal.wanted(), Round { hard: Some(self.hard), ..Round::default() }));
    }

    /// Submits the disk operations of `write`, followed by the write that records the log's new end in `EXTENT`. So
    /// that end is recorded before anything is acknowledged.
    fn perform(&mut self, cx: &mut Context<'_, impl Host>, write: impl FnOnce(&mut Wal, DiskSubmit<'_>)) {
        if self.last_write.perform(cx, |disk| write(&mut self.wal, disk)) {
            self.write_began = Some(cx.now());
            self.last_write.confirm(cx, |count| self.extent.confirm(self.wal.end(), count));
        }
    }

    pub(super) fn wal(&self) -> &Wal {
        &self.wal
    }

    pub(super) fn extent(&self) -> &Extent {
        &self.extent
    }

    /// Records the replica's group with the next write.
    pub(super) fn set_group(&mut self, group: u64) {
        self.extent.set_group(group);
    }

    pub(super) fn hard(&self) -> DurableState {
        self.hard
    }

    pub(super) fn durable_term(&self) -> u64 {
        self.durable_term
    }

    pub(super) fn durable_round(&self) -> u64 {
        self.durable_round
    }

    pub(super) fn syncs(&self) -> (u64, Duration) {
        self.syncs
    }

    pub(super) fn segments(&self) -> usize {
        self.wal.segments()
    }

    pub(super) fn tick(&mut self, cx: &mut Context<'_, impl Host>) {
        self.write_ticks.0 = self.write_ticks.0.saturating_add(u32::from(self.wal.wanted() > self.wal.durable()));
        if let Some(sync) = self.extent.tick(self.write_ticks()) {
            cx.disk(sync);
        }
    }

    /// Returns how many ticks a write takes at present.
    pub(super) fn write_ticks(&self) -> u32 {
        self.write_ticks.0.max(self.write_ticks.1)
    }

    /// Returns whether a write waits for space.
    pub(super) fn lacks_room(&self) -> bool {
        self.last_write.lacks_room()
    }

    pub(super) fn set_segment_bytes(&mut self, bytes: u64) {
        self.wal.set_segment_bytes(bytes);
    }

    /// See [`Wal::close_segment`].
    pub(super) fn close_segment(&mut self) {
        self.wal.close_segment();
    }

    /// Returns whether the disk is full or hangs.
    pub(super) fn is_stalled(&self) -> bool {
        self.last_write.lacks_room() || self.write_ticks.0 >= STALLED_TICKS
    }

    /// Queues the records of a round. After a round that installs a snapshot, writing waits for [`Self::restart`].
    pub(super) fn push(&mut self, round: Round, entries: Vec<WireEntry>, must_sync: bool) {
        #[cfg(feature = "lab")]
        let promises = self.new_promises(&round, &entries);
        self.hard = round.hard.unwrap_or(self.hard);
        if let Some(index) = round.installs {
            self.wal.forget();
            self.wal.hold();
            self.wal.push(WalRecord::Hard(DurableState { commit: index, ..self.hard }), true);
        }
        let forgets = planted!(self.config.mutant, VoteNotPersisted);
        let hard = round.hard.map(|hard| if forgets { DurableState { vote: 0, ..hard } } else { hard });
        self.wal.push_round(hard, entries, must_sync);
        self.waiting.push_back((self.wal.wanted(), round));
        #[cfg(feature = "lab")]
        if crate::base::invariants::are_watched() {
            self.backed.retain(|(wanted, _)| *wanted > self.wal.durable());
            self.backed.extend(promises.into_iter().flatten().map(|promise| (self.wal.wanted(), promise)));
        }
    }

    #[cfg(feature = "lab")]
    fn new_promises(&self, round: &Round, entries: &[WireEntry]) -> [Option<super::wire::Promise>; 2] {
        use super::wire::Promise;
        let DurableState { term, vote, .. } = round.hard.unwrap_or(self.hard);
        let first = round.installs.or(entries.first().map(|entry| entry.index));
        let is_new_vote = (term, vote) != (self.hard.term, self.hard.vote);
        [is_new_vote.then_some(Promise::Vote { term, vote }), first.map(|index| Promise::Stored { term, index })]
    }

    /// Returns whether the disk has everything that `message` promises.
    #[cfg(feature = "lab")]
    pub(super) fn backs(&self, message: &WireMessage) -> bool {
        self.backed.iter().all(|(wanted, promise)| *wanted <= self.wal.durable() || !message.makes(*promise))
    }

    /// Returns whether the disk has this replica's vote in `term`, if there is one.
    #[cfg(feature = "lab")]
    pub(super) fn has_synced_vote(&self, term: u64) -> bool {
        let mut unsynced = self.backed.iter().filter(|(wanted, _)| *wanted > self.wal.durable());
        !unsynced.any(|(_, promise)| matches!(promise, super::wire::Promise::Vote { term: of, .. } if *of == term))
    }

    /// Begins the next write, if none is under way.
    pub(super) fn write(&mut self, cx: &mut Context<'_, impl Host>) {
        self.perform(cx, Wal::write);
    }

    /// Repeats a write for which the disk had no space. Returns whether there was such a write.
    pub(super) fn write_again(&mut self, cx: &mut Context<'_, impl Host>) -> bool {
        self.last_write.write_again(cx)
    }

    /// Handles the end of a disk operation. Returns its token if the operation has succeeded and is not the log's.
    ///
    /// # Errors
    /// The disk failed for another reason than lack of space for the log.
    pub(super) fn finished(
        &mut self,
        token: Token,
        result: io::Result<DiskDone>,
        cx: &mut Context<'_, impl Host>,
    ) -> io::Result<Option<Token>> {
        let known = match self.last_write.finished(token, result) {
            Err(_) if planted!(self.config.mutant, FailedSyncIgnored) => Some(token),
            other => other?,
        };
        if known.is_some_and(|token| self.wal.done(token, &mut |op| cx.disk(op))) {
            self.write_ticks = (0, self.write_ticks.0);
            self.last_write.allocated().into_iter().for_each(|bytes| self.wal.allocated(bytes));
            if let Some(began) = self.write_began.take() {
                self.syncs = (self.syncs.0 + 1, self.syncs.1 + cx.now().since(began));
            }
            return Ok(None);
        }
        Ok(known)
    }

    /// Completes the durable rounds, and moves their messages to `outgoing`. Returns whether there were such rounds.
    pub(super) fn release(
        &mut self,
        engine: &mut Engine,
        outgoing: &mut Vec<WireMessage>,
        cx: &mut Context<'_, impl Host>,
    ) -> bool {
        let durable = if planted!(self.config.mutant, SyncDropped) { u64::MAX } else { self.wal.durable() };
        let mut moved = false;
        while let Some((_, round)) = self.waiting.pop_front_if(|(wanted, _)| *wanted <= durable) {
            engine.persisted(round.number);
            self.durable_round = round.number;
            if let Some(DurableState { term, vote, .. }) = round.hard {
                self.durable_term = term;
                if self.config.traced {
                    cx.publish(LogVote { term, vote });
                }
            }
            if let Some(index) = round.installs {
                engine.applied(index);
            }
            outgoing.extend(round.messages);
            moved = true;
        }
        moved
    }

    /// Pauses writing until [`Self::resume`].
    pub(super) fn hold(&mut self) {
        self.wal.hold();
    }

    pub(super) fn resume(&mut self) {
        self.wal.release();
    }

    /// Starts a new log after a leader's snapshot, which is durable now.
    pub(super) fn restart(&mut self, index: u64, cx: &mut Context<'_, impl Host>) {
        self.perform(cx, |wal, disk| wal.restart(index, disk));
    }

    /// Replaces all segments. `entries` are all that follow the durable snapshot at `index`.
    pub(super) fn rewrite(&mut self, index: u64, entries: Vec<WireEntry>, cx: &mut Context<'_, impl Host>) {
        self.wal.forget();
        self.wal.push_round(Some(self.hard), entries, true);
        self.restart(index, cx);
    }

    /// Deletes the segments that have no entries after `index`.
    pub(super) fn truncate(&mut self, index: u64, cx: &mut Context<'_, impl Host>) {
        self.wal.remove_through(index, &mut |op| cx.disk(op));
    }
}

/// The last batch of disk operations of the log, kept so that it can be repeated while the disk is full.
///
/// Until it succeeds, nothing that depends on it is acknowledged. Reads continue, because the replica still has its
/// state. A leader hands its leadership to a voter with free space. Any other disk error ends the node's incarnation.
/// So does a sync that fails for lack of space, because the content of the file is unknown after it.
#[derive(Default)]
pub(super) struct LastWrite {
    /// The operations of the batch. The log waits for the last one.
    operations: Vec<(Token, DiskOp)>,
    /// The original token of the `Wal`'s last operation. A retry gets new tokens, but the `Wal` still waits for this
    /// one.
    awaited: Option<Token>,
    /// The disk had no space for one of the operations.
    refused: bool,
    /// All operations have ended without success: the batch is to be written again.
    ended: bool,
    /// The batch was written again before.
    repeated: bool,
}

impl LastWrite {
    /// Lets `write` submit a batch of disk operations, and remembers them. Returns whether there were any.
    pub(super) fn perform(&mut self, cx: &mut Context<'_, impl Host>, write: impl FnOnce(DiskSubmit<'_>)) -> bool {
        let mut operations = Vec::new();
        write(&mut |operation| {
            let token = cx.disk(operation.clone());
            operations.push((token, operation));
            token
        });
        let Some((token, _)) = operations.last() else { return false };
        *self = LastWrite { awaited: Some(*token), operations, ..LastWrite::default() };
        true
    }

    /// Appends a final operation to the batch that was just submitted. `confirm` builds it from the number of
    /// operations before it, which must all succeed for it to take effect.
    pub(super) fn confirm(&mut self, cx: &mut Context<'_, impl Host>, confirm: impl FnOnce(usize) -> DiskOp) {
        let operation = confirm(self.operations.len());
        self.operations.push((cx.disk(operation.clone()), operation));
    }

    /// Handles the end of an operation. Returns the token by which the log knows it. Returns `None` while the batch is
    /// incomplete, or must be written again.
    ///
    /// # Errors
    /// The disk failed for another reason than lack of space.
    pub(super) fn finished<T>(&mut self, token: Token, result: io::Result<T>) -> io::Result<Option<Token>> {
        let Some(at) = self.operations.iter().position(|(it, _)| *it == token) else {
            return result.map(|_| Some(token));
        };
        let is_full = result.as_ref().is_err_and(|error| error.kind() == ErrorKind::StorageFull);
        match (&self.operations[at].1, result) {
            // Continue without preallocation: the file then grows with each write, as long as there is space. A retry
            // of the allocation would take the space that the reserve has just released, so a harmless read replaces it
            // in the batch.
            (DiskOp::Allocate { .. }, Err(_)) if is_full => self.operations[at].1 = DiskOp::List { name: DIR.into() },
            (DiskOp::WriteAt { .. } | DiskOp::Replace { .. }, Err(_)) if is_full => self.refused = true,
            // The file could not be created, so it cannot be synced either.
            (_, Err(error)) if self.refused && error.kind() == ErrorKind::NotFound => {}
            (_, other) => _ = other?,
        }
        let is_last = at + 1 == self.operations.len();
        self.ended = is_last && self.refused;
        Ok(if is_last && !self.refused { self.awaited } else { None })
    }

    /// Returns the bytes that the batch has allocated, once it has ended.
    pub(super) fn allocated(&self) -> Option<u64> {
        self.operations.iter().find_map(|(_, operation)| match operation {
            DiskOp::Allocate { bytes, .. } => Some(*bytes),
            _ => None,
        })
    }

    /// Returns whether the batch waits for space.
    pub(super) fn lacks_room(&self) -> bool {
        self.refused
    }

    /// Resubmits the batch if it has failed for lack of space. Returns whether it was resubmitted.
    pub(super) fn write_again(&mut self, cx: &mut Context<'_, impl Host>) -> bool {
        let again = std::mem::take(&mut self.ended);
        if again {
            if !std::mem::replace(&mut self.repeated, true) {
                log::error!(target: "nodewright::replicated_log", "the disk is full: writes wait until there is room");
            }
            self.refused = false;
            for (token, operation) in &mut self.operations {
                *token = cx.disk(operation.clone());
            }
        }
        again
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written() -> LastWrite {
        let name = || "log/1".to_string();
        let operations = vec![
            (Token(1), DiskOp::Allocate { name: name(), bytes: 100 }),
            (Token(2), DiskOp::WriteAt { name: name(), offset: 0, bytes: "abc".into() }),
            (Token(3), DiskOp::Sync { name: name() }),
        ];
        LastWrite { awaited: Some(Token(3)), operations, ..LastWrite::default() }
    }

    fn failed(kind: ErrorKind) -> io::Result<()> {
        Err(kind.into())
    }

    #[test]
    fn a_write_without_room_is_not_durable_although_its_sync_succeeds() {
        let mut write = written();
        assert_eq!(write.finished(Token(1), Ok(())).ok(), Some(None));
        assert_eq!(write.finished(Token(2), failed(ErrorKind::StorageFull)).ok(), Some(None));
        assert!(!write.ended, "its operations have not all ended");
        assert_eq!(write.finished(Token(3), Ok(())).ok(), Some(None));
        assert!(write.ended);
        assert_eq!(write.finished(Token(9), Ok(())).ok(), Some(Some(Token(9))), "not of the log");
    }

    #[test]
    fn the_last_free_bytes_are_used_although_no_segment_can_be_allocated() {
        let mut write = written();
        assert_eq!(write.finished(Token(1), failed(ErrorKind::StorageFull)).ok(), Some(None));
        assert_eq!(write.finished(Token(2), Ok(())).ok(), Some(None));
        assert_eq!(write.finished(Token(3), Ok(())).ok(), Some(Some(Token(3))));
    }

    #[test]
    fn other_errors_are_errors() {
        assert!(written().finished(Token(2), failed(ErrorKind::Other)).is_err());
        assert!(written().finished(Token(3), failed(ErrorKind::StorageFull)).is_err(), "a failed sync");
        assert!(written().finished(Token(3), failed(ErrorKind::NotFound)).is_err());
        assert!(written().finished(Token(9), failed(ErrorKind::StorageFull)).is_err());
        assert_eq!(written().finished(Token(3), Ok(())).ok(), Some(Some(Token(3))));
    }
}
