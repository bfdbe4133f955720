//! Detects replicas of one group whose logs or states have diverged.
//!
//! Raft assumes that a majority keeps what it has synced. If older copies of their directories are restored, the same
//! index and term can hold two different entries, and the engine does not notice. So each replica reports its
//! [`Position`] at the first contact, and in each round after a change (in a large cluster, in every second round).
//! Only voters decide, so two learners report no changes to each other. Two replicas have diverged if:
//!
//! - they have committed different entries at one index, or
//! - a leader lacks an entry that was committed in its own or an earlier term, or
//! - their states have different hashes at one index.
//!
//! Diverged replicas exchange no entries and no votes, so both keep their data. The side with a majority continues, and
//! the other side is disabled. A difference within entries that a snapshot has replaced shows only in the hashes, which
//! [`StateHashes`] also compares at fixed indexes.

use super::engine::Engine;
use super::group::Group;
use super::message::{LogMessage, Message, Position};
use super::signal::Host;
use super::state::ReplicatedState;
use crate::component::{Context, Lane, SMALL_CLUSTER_MAX, To};
use std::collections::BTreeMap;
use std::ops::RangeBounds;

/// Rounds after which a replica without a leader yields to a side that has one. A leader without a majority resigns
/// within 3 rounds, and an election takes up to 4.
const ROUNDS_TO_YIELD: u32 = 10;

/// The positions that the peers have reported, and the peers that have diverged from this replica.
#[derive(Default)]
pub(super) struct DivergenceDetector {
    /// The newest report of each replica.
    positions: BTreeMap<u64, Position>,
    /// For each replica, a reported index that this replica has yet to apply, and the hash there.
    awaited: BTreeMap<u64, (u64, u64)>,
    /// The replicas that differ, each with the index at which this was found.
    differing: BTreeMap<u64, u64>,
    reported: Option<Position>,
    skips_round: bool,
    rounds_outside: u32,
}

fn position(engine: &Engine, state: &ReplicatedState) -> Position {
    Position {
        term: engine.term(),
        has_leader: engine.leader() != 0,
        commit: engine.commit(),
        entry: engine.fingerprint(engine.commit()),
        state: (!state.is_undecided()).then(|| (state.applied, state.hash())),
    }
}

impl DivergenceDetector {
    /// Sends this replica's position to these replicas now, as at a first contact.
    pub(super) fn greet(
        &mut self,
        replicas: &[u64],
        engine: &Engine,
        state: &ReplicatedState,
        peers: &Group,
        cx: &mut Context<'_, impl Host>,
    ) {
        let now = position(engine, state);
        // The next round must report to this peer too, even if the position returns to the last reported one.
        self.reported.take_if(|reported| *reported != now);
        for replica in replicas {
            peers.tell_position(*replica, now, state, cx);
        }
    }

    /// Sends the position of the replica `me` to its peers, if it has changed.
    pub(super) fn report(
        &mut self,
        me: u64,
        engine: &Engine,
        state: &ReplicatedState,
        peers: &Group,
        cx: &mut Context<'_, impl Host>,
    ) {
        let now = position(engine, state);
        // In a large cluster, lease renewals change the position in every round, so report only in every second one.
        self.skips_round = state.members.len() > SMALL_CLUSTER_MAX && !self.skips_round;
        if self.skips_round || self.reported.replace(now) == Some(now) {
            return;
        }
        // Never count the leader as a learner: a replica that lags may not have applied the leader's promotion yet.
        let is_learner = |id: u64| state.members.contains_key(&id) && !state.conf.votes(id) && id != engine.leader();
        for replica in peers.replicas().filter(|replica| !is_learner(me) || !is_learner(*replica)) {
            peers.tell_position(replica, now, state, cx);
        }
    }

    /// Makes the next round report to all peers.
    pub(super) fn repeat_report(&mut self) {
        self.reported = None;
    }

    /// Returns whether `replica` has reported that it has applied the entry at `index`.
    pub(super) fn has_applied(&self, replica: u64, index: u64) -> bool {
        self.positions.get(&replica).is_some_and(|it| it.state.map_or(it.commit, |(applied, _)| applied) >= index)
    }

    /// Records a peer's report for the next comparison.
    pub(super) fn record(&mut self, replica: u64, position: Position) {
        self.positions.insert(replica, position);
        // Keep an older awaited index, because a replica that lags under load would never reach the newest one.
        if let Some(state) = position.state {
            self.awaited.entry(replica).or_insert(state);
        }
    }

    /// Records a difference that the peer has found.
    pub(super) fn told(&mut self, replica: u64, index: u64) {
        self.differing.entry(replica).or_insert(index);
    }

    /// Forgets a peer that has ended. It may return with another directory.
    pub(super) fn forget(&mut self, replica: u64) {
        self.positions.remove(&replica);
        self.awaited.remove(&replica);
        self.differing.remove(&replica);
    }

    /// Compares the log and the state with the newest reports of these replicas.
    pub(super) fn compare(
        &mut self,
        replicas: impl RangeBounds<u64>,
        engine: &Engine,
        state: &ReplicatedState,
        peers: &Group,
        cx: &mut Context<'_, impl Host>,
    ) {
        let conflict = |theirs: &Position| {
            let must_have = theirs.commit <= engine.commit() || engine.leads() && theirs.term <= engine.term();
            if must_have && (theirs.commit > engine.last() || engine.fingerprint(theirs.commit).differs(theirs.entry)) {
                return Some(theirs.commit);
            }
            theirs.state.is_some_and(|theirs| contradicts(state, theirs)).then_some(state.applied)
        };
        let found: Vec<_> =
            self.positions.range(replicas).filter_map(|(id, theirs)| Some((*id, conflict(theirs)?))).collect();
        for (replica, index) in found {
            self.found(replica, index, state, peers, cx);
        }
        self.applied(state, peers, cx);
    }

    /// Compares the state with the hashes that wait for its index.
    pub(super) fn applied(&mut self, state: &ReplicatedState, peers: &Group, cx: &mut Context<'_, impl Host>) {
        while let Some((&replica, &theirs)) = self.awaited.iter().find(|(_, (index, _))| *index <= state.applied) {
            self.awaited.remove(&replica);
            if contradicts(state, theirs) {
                self.found(replica, state.applied, state, peers, cx);
            }
        }
    }

    fn found(
        &mut self,
        replica: u64,
        index: u64,
        state: &ReplicatedState,
        peers: &Group,
        cx: &mut Context<'_, impl Host>,
    ) {
        if !self.differs(replica) {
            self.differing.insert(replica, index);
            peers.tell(replica, LogMessage::Differs(state.founders.group(), index), cx);
        }
    }

    pub(super) fn differs(&self, replica: u64) -> bool {
        self.differing.contains_key(&replica)
    }

    /// Returns whether this replica may be on the wrong side. It must neither apply nor answer then.
    pub(super) fn is_in_doubt(&self, engine: &Engine) -> bool {
        !self.differing.is_empty() && (engine.leader() == 0 || self.differs(engine.leader()))
    }

    /// Counts the rounds in which only the other side has a leader.
    pub(super) fn count_round(&mut self, engine: &Engine) {
        let others_go_on = self.positions.iter().any(|(replica, it)| it.has_leader && self.differs(*replica));
        self.rounds_outside = if others_go_on && self.is_in_doubt(engine) { self.rounds_outside + 1 } else { 0 };
    }

    /// Returns the index of a difference, if this replica's side cannot have the majority.
    pub(super) fn diverged(&self, voters: &[u64]) -> Option<u64> {
        let index = self.differing.values().min()?;
        let against = voters.iter().filter(|voter| self.differs(**voter)).count();
        (2 * against >= voters.len() || self.rounds_outside >= ROUNDS_TO_YIELD).then_some(*index)
    }

    /// Lists the replicas that differ, each with the index of the difference.
    pub(super) fn differing(&self) -> impl Iterator<Item = (u64, u64)> {
        self.differing.iter().map(|(replica, index)| (*replica, *index))
    }
}

fn contradicts(state: &ReplicatedState, (index, hash): (u64, u64)) -> bool {
    index == state.applied && !state.is_undecided() && hash != state.hash()
}

/// Number of entries between two comparisons of the replicas' states.
const HASH_EVERY: u64 = 64;
/// Indexes for which hashes are kept.
const HASHES_MAX: usize = 16;

/// Compares the hashes of the replicas' states at every 64th index. Holds the newest hashes, by index and replica.
#[derive(Default)]
pub(super) struct StateHashes {
    hashes: BTreeMap<u64, BTreeMap<u64, u64>>,
    /// Whether two hashes for one index have ever differed. Until then, `diverged` returns at once, which spares each
    /// flush a search.
    have_differed: bool,
}

impl StateHashes {
    /// Records the hash of the replica `me`, if its state is at a comparison point. A voter sends its hash to all
    /// members; the hashes of learners decide nothing.
    pub(super) fn share(&mut self, me: u64, state: &ReplicatedState, peers: &Group, cx: &mut Context<'_, impl Host>) {
        if state.applied.is_multiple_of(HASH_EVERY) && !state.is_undecided() {
            let (index, hash, group) = (state.applied, state.hash(), state.founders.group());
            self.record(me, index, hash);
            if !state.conf.votes(me) {
                return;
            }
            for peer in state.members.keys().filter_map(|id| peers.incarnation(*id)) {
                cx.send(To::Incarnation(peer), Lane::Control, &Message(LogMessage::Hash { group, index, hash }));
            }
        }
    }

    /// Records a replica's state hash. Returns false if `index` is not a comparison point.
    pub(super) fn record(&mut self, replica: u64, index: u64, hash: u64) -> bool {
        let sound = index.is_multiple_of(HASH_EVERY);
        if sound {
            let known = self.hashes.entry(index).or_default();
            self.have_differed |= known.values().any(|other| *other != hash);
            known.insert(replica, hash);
            while self.hashes.len() > HASHES_MAX {
                self.hashes.pop_first();
            }
        }
        sound
    }

    /// Returns an index at which a majority agrees on a different hash than this replica.
    /// Also returns an index at which all voters have reported and no hash has a majority.
    pub(super) fn diverged(&self, me: u64, voters: &[u64]) -> Option<u64> {
        if !self.have_differed {
            return None;
        }
        let majority = voters.len() / 2 + 1;
        let against = |hashes: &BTreeMap<u64, u64>| {
            let own = hashes.get(&me).filter(|own| hashes.values().any(|hash| hash != *own))?;
            let agree = |hash: &u64| voters.iter().filter(|voter| hashes.get(voter) == Some(hash)).count();
            let spoken = voters.iter().filter(|voter| hashes.contains_key(voter)).count();
            let outvoted = hashes.values().any(|hash| hash != own && agree(hash) >= majority);
            let split = spoken == voters.len() && agree(own) < majority;
            (outvoted || split).then_some(())
        };
        self.hashes.iter().find(|(_, hashes)| against(hashes).is_some()).map(|(index, _)| *index)
    }
}
