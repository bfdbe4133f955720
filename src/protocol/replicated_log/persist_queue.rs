//! Writes the output of each engine round. Messages that depend on a write wait until it is durable.

use super::config::Config;
use super::engine::{DurableState, Engine};
use super::event::LogVote;
use super::extent::Extent;
use super::full_disk::LastWrite;
use super::record::WalRecord;
use super::signal::Host;
use super::wal::{DiskSubmit, Start, Wal};
use super::wire::{WireEntry, WireMessage};
use crate::base::time::Time;
use crate::component::{Context, DiskDone, DiskOp, Token};
use std::collections::VecDeque;
use std::io;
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
    /// What each write backs, with its number. The invariant must not rely on `waiting`, which it checks.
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

    /// Performs a batch of the log, and records its end before anything is acknowledged.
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

    /// Returns whether a write waits for room.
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

    /// Returns whether the disk is more than slow: it is full, or hangs.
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

    /// Repeats a write for which the disk had no room. Returns whether there was such a write.
    pub(super) fn write_again(&mut self, cx: &mut Context<'_, impl Host>) -> bool {
        self.last_write.write_again(cx)
    }

    /// Handles the end of a disk operation. Returns its token if the operation has succeeded and is not the log's.
    ///
    /// # Errors
    /// The disk failed for another reason than lack of room for the log.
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

    /// Starts a new log behind a leader's snapshot, which is durable now.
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
