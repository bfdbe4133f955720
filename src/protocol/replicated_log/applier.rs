//! Applies committed entries to the replicated state, delivers broadcasts, and answers proposers.

use super::back_pressure::{OVERHEAD_BYTES, Unhandled};
use super::callers::Callers;
use super::config::Config;
use super::engine::Engine;
use super::entry::EntryHeader;
use super::event::{EntriesSkipped, LogMembers};
use super::fence;
use super::message::ProposalReply;
use super::signal::{Halt, Host, Signal};
use super::state::{ApplyOutcome, ReplicatedState, decode_change, read_change};
use super::state_machine::{LogId, Preparation};
use super::wire::{EntryKind, WireEntry};
use crate::base::error::{CallError, Fault};
use crate::base::id::{Kind, MessageId, NodeId};
use crate::component::{Context, Crowd, DeliveredBatch, Timestamps, Token};
use crate::protocol::delivery::{Delivery, Gap, GapReason};
use bytes::Bytes;
use std::collections::VecDeque;

/// Applying this many bytes of entries takes much longer than sending a message.
const SLOW_BYTES: u64 = 64 << 10;

/// The progress of the [preparation](super::StateMachine::preparation) of the next committed entry.
#[derive(Clone, Copy, PartialEq)]
enum NextEntry {
    Unprepared,
    Preparing(Token),
    Prepared,
}

/// Owns the replicated state, and the queue of committed entries that are not applied yet.
pub(super) struct Applier {
    config: Config,
    /// `None` until the replica is a member of a group.
    state: Option<ReplicatedState>,
    committed: VecDeque<WireEntry>,
    committed_bytes: u64,
    next: NextEntry,
    unhandled: Unhandled,
    events: MemberEvents,
}

impl Applier {
    pub(super) fn new(config: Config) -> Self {
        let (committed, unhandled) = (VecDeque::new(), Unhandled::default());
        Applier {
            config,
            state: None,
            committed,
            committed_bytes: 0,
            next: NextEntry::Unprepared,
            unhandled,
            events: MemberEvents::default(),
        }
    }

    pub(super) fn state(&self) -> Option<&ReplicatedState> {
        self.state.as_ref()
    }

    /// Replaces the state with that of a snapshot, which includes all queued entries. Publishes which entries and
    /// broadcasts this replica skips.
    pub(super) fn replace(&mut self, state: ReplicatedState, cx: &mut Context<'_, impl Host>) {
        let (applied, broadcasts) = self.state.as_ref().map_or((0, 0), |old| (old.applied, old.broadcasts_hash()));
        if state.applied > 1 {
            cx.publish(EntriesSkipped { through: state.applied });
        }
        if state.broadcasts_hash() != broadcasts {
            let (delivery, origin, why) = (Delivery::Total, cx.me(), GapReason::ReplacedBySnapshot);
            cx.publish(Gap { delivery, origin, from: applied + 1, to: state.applied, why });
        }
        self.committed.clear();
        self.committed_bytes = 0;
        self.next = NextEntry::Unprepared;
        self.state = Some(state);
    }

    pub(super) fn commit(&mut self, mut entries: Vec<WireEntry>) {
        if planted!(self.config.mutant, EmptyEntriesDropped) {
            entries.retain(|entry| entry.kind == EntryKind::Change || !entry.payload.is_empty());
        }
        self.committed_bytes += entries.iter().map(memory).sum::<u64>();
        self.committed.extend(entries);
    }

    pub(super) fn consumed(&mut self, bytes: u64) {
        self.unhandled.remove(bytes);
    }

    /// Returns the memory of the delivered broadcasts that their components have not handled yet.
    pub(super) fn unhandled_bytes(&self) -> u64 {
        self.unhandled.memory()
    }

    /// Returns whether applying waits for the consumers of broadcasts. See [`super::back_pressure`].
    fn waits(&self) -> bool {
        self.unhandled.memory() / 4 >= self.config.unhandled_bytes_max
    }

    /// Returns whether the queue of committed entries is so long that the replica must accept no more entries. It grows
    /// while consumers of broadcasts are slow, or while applying is paused between two time slices.
    pub(super) fn is_full(&self) -> bool {
        self.committed_bytes / 2 >= self.config.unhandled_bytes_max
    }

    /// Returns whether [`Self::next_entry`] would return an entry.
    pub(super) fn has_entries(&self) -> bool {
        !self.committed.is_empty() && !self.waits() && !matches!(self.next, NextEntry::Preparing(_))
    }

    /// Returns whether the entries that are applied next may take long.
    pub(super) fn may_be_slow(&self) -> bool {
        let is_slow = || self.committed_bytes > SLOW_BYTES || self.state().is_some_and(ReplicatedState::may_be_slow);
        self.has_entries() && is_slow()
    }

    /// Returns whether the next committed entry removes the voter `replica`, and is the last change of the members.
    pub(super) fn is_about_to_remove(&self, replica: u64) -> bool {
        let is_change = |entry: &&WireEntry| entry.kind == EntryKind::Change;
        let (Some(entry), Some(ReplicatedState { conf, .. })) =
            (self.committed.front().filter(is_change), self.state())
        else {
            return false;
        };
        let removes = match read_change(entry) {
            Some(change) => change.steps() == [(replica, None)],
            // An empty change leaves the joint configuration, which drops the outgoing voters.
            None => !conf.voters.contains(&replica) && !conf.learners_next.contains(&replica),
        };
        removes && conf.votes(replica) && self.committed.iter().filter(is_change).count() == 1
    }

    /// Returns whether the next entry must wait for the worker pool. Starts its preparation, if `may_start`.
    pub(super) fn awaits_preparation(&mut self, may_start: bool, cx: &mut Context<'_, impl Host>) -> bool {
        if may_start
            && self.next == NextEntry::Unprepared
            && let Some(work) = self.preparation()
        {
            self.next = NextEntry::Preparing(cx.job(work, |token, _| Signal::Prepared(token)));
        }
        matches!(self.next, NextEntry::Preparing(_))
    }

    fn preparation(&self) -> Option<Preparation> {
        let entry = self.committed.front().filter(|entry| entry.kind == EntryKind::Normal && !self.waits())?;
        let (head, body) = EntryHeader::decode(&entry.payload).filter(|(head, _)| head.messages == 0)?;
        let (_, channel, command) = fence::unwrap(head.channel, &body)?;
        self.state()?.machine(channel)?.preparation(command)
    }

    /// Handles the end of a preparation. A snapshot may have replaced its entry meanwhile.
    pub(super) fn prepared(&mut self, token: Token) {
        if self.next == NextEntry::Preparing(token) {
            self.next = NextEntry::Prepared;
        }
    }

    /// Removes the next committed entry, as long as the consumers of broadcasts keep up.
    pub(super) fn next_entry(&mut self) -> Option<WireEntry> {
        if self.waits() {
            return None;
        }
        self.next = NextEntry::Unprepared;
        self.committed.pop_front().inspect(|entry| self.committed_bytes -= memory(entry))
    }

    /// Applies an entry. Returns its outcome for [`Self::hand_over`], and the new state.
    pub(super) fn apply(
        &mut self,
        entry: &WireEntry,
        engine: &mut Engine,
        cx: &mut Context<'_, impl Host>,
    ) -> Result<(ApplyOutcome, &ReplicatedState), Halt> {
        let state = self.state.as_mut().ok_or_else(|| Fault::Broken("the engine commits without a state".into()))?;
        invariant!(NO_GAP, entry.index == state.applied + 1, "entry {} follows {}", entry.index, state.applied);
        let mut outcome = ApplyOutcome::Own;
        match entry.kind {
            EntryKind::Normal if entry.payload.is_empty() => state.applied = entry.index,
            EntryKind::Normal => {
                let (at, level) = (LogId { index: entry.index, term: entry.term }, state.rules().level);
                outcome = state.apply(at, &entry.payload).map_err(Halt::Disabled)?;
                if state.rules().level > level {
                    self.events.publish(state, cx);
                }
            }
            EntryKind::Change => {
                let change = decode_change(entry, state).map_err(Halt::Disabled)?;
                state.change(entry.index, change.as_ref(), engine.apply_change(change.as_ref())?);
                // Publish now and not at the end of the flush: subscribers must see every voter set, even if the next
                // entry changes it again.
                self.events.publish(state, cx);
            }
        }
        Ok((outcome, state))
    }

    /// Delivers an applied broadcast, and answers the caller if this incarnation has proposed the entry.
    pub(super) fn hand_over(
        &mut self,
        entry: &WireEntry,
        outcome: ApplyOutcome,
        callers: &mut Callers,
        cx: &mut Context<'_, impl Host>,
    ) {
        let synced = self.state.as_ref().map_or(0, |state| state.conf.voters.len() / 2 + 1);
        let answer = match outcome {
            ApplyOutcome::Replied(LogId { term, index }, reply) => {
                Some(Ok(ProposalReply { term, index, synced, reply }))
            }
            ApplyOutcome::Deliver(head, batch) => {
                self.unhandled.add(batch.run().len() as u64);
                let via = Kind::of(super::NAME);
                let id = MessageId { origin: head.origin, delivery: via, batch: head.number, index: 0 };
                let stamp = Timestamps { lamport: Some(entry.index), vector: None };
                cx.deliver(head.channel, DeliveredBatch { id, via, stamp, batch });
                Some(Ok(ProposalReply { term: entry.term, index: entry.index, synced, reply: Bytes::new() }))
            }
            ApplyOutcome::Refused(why) => Some(Err(CallError::Refused(why.text().into()))),
            ApplyOutcome::Skipped => None,
            ApplyOutcome::Own | ApplyOutcome::Junk => return,
        };
        let Some((head, _)) = EntryHeader::decode(&entry.payload).filter(|(head, _)| head.origin == cx.me()) else {
            return;
        };
        match answer {
            Some(answer) => callers.settle(head.number, answer, cx),
            None => callers.proposals.skipped(head.number),
        }
    }

    /// Records that the next state is the first one of a replica that joins.
    pub(super) fn joins(&mut self, index: u64) {
        self.events.joined(index);
    }

    /// See [`MemberEvents::replay_until`].
    pub(super) fn replay_until(&mut self, index: u64) {
        self.events.replay_until(index);
    }

    /// Publishes the members if they have changed.
    pub(super) fn publish_members(&mut self, cx: &mut Context<'_, impl Host>) {
        if let Some(state) = &self.state {
            self.events.publish(state, cx);
        }
    }
}

/// Checks the invariants of the state at each simulated crash, and at the end of a simulation.
#[cfg(feature = "lab")]
impl Drop for Applier {
    fn drop(&mut self) {
        self.state.iter().for_each(ReplicatedState::check_invariants);
    }
}

fn memory(entry: &WireEntry) -> u64 {
    entry.payload.len() as u64 + OVERHEAD_BYTES
}

/// Publishes the voters and the members of the group after each change. The fields hold what was published last.
#[derive(Default)]
pub(super) struct MemberEvents {
    voters: u64,
    listed: u64,
    nodes: Vec<NodeId>,
    crowd: Crowd,
    joined_at: Option<u64>,
    /// The index of the last committed change that the directory had at the start.
    last_change: u64,
}

impl MemberEvents {
    /// Records that this replica has joined its group with the state at `index`.
    pub(super) fn joined(&mut self, index: u64) {
        self.joined_at = Some(index);
    }

    /// Suppresses the member sets for broadcasts until the replay at the start has reached `index`. An old set may list
    /// this node as the only voter, and the broadcast components would then form a group of their own.
    pub(super) fn replay_until(&mut self, index: u64) {
        self.last_change = index;
    }

    /// Publishes the sets that have changed.
    pub(super) fn publish(&mut self, state: &ReplicatedState, cx: &mut Context<'_, impl Host>) {
        let voters = std::mem::replace(&mut self.voters, state.seats.version);
        if voters < state.seats.version {
            cx.publish(state.seats.list());
        }
        if state.applied >= self.last_change
            && std::mem::replace(&mut self.listed, state.listed_version()) < state.listed_version()
        {
            cx.publish(state.listed());
        }
        if !self.nodes.iter().eq(state.members.values()) {
            self.nodes = state.members.values().copied().collect();
            cx.publish(LogMembers { nodes: self.nodes.iter().copied().collect(), joined_at: self.joined_at });
        } else if voters == state.seats.version {
            return;
        }
        let crowd = Crowd::of(self.nodes.len(), state.seats.list().seats.iter().map(|seat| seat.node));
        if crowd != self.crowd {
            self.crowd = crowd.clone();
            cx.publish(crowd);
        }
    }
}
