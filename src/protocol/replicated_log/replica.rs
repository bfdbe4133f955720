//! A running replica: handles requests from peers and reports its status.

use super::apply_state::ApplyState;
use super::background::BackgroundJobs;
use super::engine::{DurableState, Engine};
use super::entry::EntryHeader;
use super::full_disk::LastWrite;
use super::leader_clock::LeaderClock;
use super::members::{ConfChange, GroupMember};
use super::message::ReplicaStatus;
use super::outcomes::PeriodClock;
use super::persist_queue::PersistQueue;
use super::proposal_batcher::ProposalBatcher;
use super::reads::Reads;
use super::reconfiguration::{ReconfigAction, ReconfigRequest, act, promotable};
use super::snapshot_transfer::SnapshotTransfers;
use super::state::ReplicatedState;
use super::wal::Wal;
use super::wire::WireMessage;
use crate::id::{Incarnation, NodeId};
use crate::time::Time;
use bytes::Bytes;

/// A replica with its log on the disk.
pub(super) struct Replica {
    pub(super) id: u64,
    pub(super) seed: u64,
    pub(super) wal: Wal,
    pub(super) last_write: LastWrite,
    pub(super) hard: DurableState,
    /// A group member has both `engine` and `state`. A joining replica has only an engine.
    pub(super) engine: Option<Engine>,
    pub(super) state: Option<ReplicatedState>,
    pub(super) rounds: PersistQueue,
    pub(super) following: ApplyState,
    pub(super) gathered: ProposalBatcher,
    pub(super) reads: Reads,
    pub(super) transfers: SnapshotTransfers,
    pub(super) elsewhere: BackgroundJobs,
    /// The newest time that a leader sent.
    pub(super) leader_clock: Option<LeaderClock>,
    pub(super) periods: PeriodClock,
}

impl Replica {
    /// Passes a peer's message to the engine. Returns false if the message is invalid.
    pub(super) fn step(&mut self, message: &WireMessage) -> bool {
        let Some(engine) = &mut self.engine else { return true };
        if message.answers_read().is_some_and(|context| !self.reads.expects(context)) {
            return true; // an answer to an expired attempt
        }
        engine.step(message)
    }

    /// Takes a peer's proposal for the log, unless its deadline has passed; returns false
    /// if it is junk.
    pub(super) fn forwarded(&mut self, from: Incarnation, entry: &Bytes, deadline: Option<Time>, now: Time) -> bool {
        let sound = EntryHeader::decode(entry).is_some_and(|(head, _)| head.origin == from && head.number > 0);
        let in_time = deadline.is_none_or(|deadline| now < deadline);
        if let (true, Some(engine)) = (sound && in_time, &mut self.engine) {
            self.gathered.add(entry.to_vec(), engine);
        }
        sound
    }

    /// Appends an entry for each period in which this replica led, while there are keys to
    /// be forgotten.
    pub(super) fn count_period(&mut self, me: Incarnation, now: Time) {
        let (Some(engine), Some(state)) = (&self.engine, &self.state) else { return };
        if engine.leads() && self.periods.has_ended(engine.term(), now) && state.has_outcomes() {
            self.gathered.add(EntryHeader::period(me).encode(&[]), engine);
        }
    }

    pub(super) fn snapshot_ended(&mut self, to: u64, arrived: bool) {
        if let Some(engine) = &mut self.engine {
            engine.report_snapshot(to, arrived);
        }
    }

    /// Handles a reconfiguration request, if this replica leads.
    pub(super) fn apply_reconfiguration(&mut self, wish: &ReconfigRequest) {
        let (Some(engine), Some(state)) = (&mut self.engine, &self.state) else { return };
        if !engine.leads() || engine.is_changing() {
            return;
        }
        match act(wish, self.id, state, engine) {
            ReconfigAction::Change(change) => drop(engine.propose_change(&change)),
            ReconfigAction::Transfer(to) => engine.transfer(to),
            ReconfigAction::Nothing => {}
        }
    }

    /// Promotes a learner that has caught up, or leaves a joint configuration that remains from an earlier leader.
    pub(super) fn promote(&mut self) {
        let (Some(engine), Some(state)) = (&mut self.engine, &self.state) else { return };
        if !engine.leads() || engine.is_changing() {
            return;
        }
        if state.conf.auto_leave {
            engine.propose_change(&ConfChange::default());
        } else if let Some(change) = promotable(state, engine) {
            engine.propose_change(&change);
        }
    }

    /// The leader's node, as far as it is known.
    pub(super) fn leader(&self, me: NodeId) -> Option<NodeId> {
        let engine = self.engine.as_ref()?;
        if engine.leads() {
            return Some(me);
        }
        self.state.as_ref()?.members.get(&engine.leader()).copied()
    }

    pub(super) fn status(&self) -> ReplicaStatus {
        let (Some(engine), Some(state)) = (&self.engine, &self.state) else {
            return ReplicaStatus { replica: self.id, ..ReplicaStatus::default() };
        };
        let member = |id: &u64| state.members.get(id).map(|node| GroupMember { replica: *id, node: *node });
        ReplicaStatus {
            replica: self.id,
            group: state.founders.group(),
            leads: engine.leads(),
            leader: state.members.get(&engine.leader()).copied(),
            term: engine.term(),
            commit: engine.commit(),
            applied: state.applied,
            voters: state.conf.voters.iter().filter_map(member).collect(),
            learners: state.conf.learners.iter().filter_map(member).collect(),
            hash: state.hash(),
            unusable: None,
        }
    }
}
