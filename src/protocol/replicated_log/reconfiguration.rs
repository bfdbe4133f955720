//! Membership changes and leadership transfers: requested by any replica, or begun by the leader for a silent member.
//!
//! A request is sent to all members repeatedly (by default every 0.4 s), until it has taken effect or timed out.
//! Duplicate and late requests are harmless, even with different leaders.

use super::VOTERS_MAX;
use super::calls::RemoveMember;
use super::config::Config;
use super::divergence::DivergenceDetector;
use super::engine::{Engine, ProbeRound};
use super::event::MembersOverdue;
use super::group::Group;
use super::members::{ConfChange, GroupMember, ReconfigRequest};
use super::signal::Host;
use super::state::ReplicatedState;
use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::component::{Context, Reply, Zones};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// A replica has caught up if it is at most this many entries behind the leader.
const BEHIND_MAX: u64 = 64;
/// A leader that is to be removed first leads for this many ticks, in which the others repeat their requests twice.
/// Otherwise voters that leave together would pass the leadership around, and nobody would be removed.
const LEADING_TICKS_MIN: usize = 40;
/// The removal of a voter waits this many ticks for the others to answer its quorum probe. A repeated request starts a
/// new probe.
const PROBE_TICKS: usize = 40;

impl ReconfigRequest {
    /// Returns whether the request has taken effect, according to this replica's state.
    fn has_taken_effect(&self, state: &ReplicatedState, leader: Option<NodeId>) -> bool {
        match self {
            ReconfigRequest::Join(member) => state.members.contains_key(&member.replica),
            ReconfigRequest::Remove(replica) => !state.members.contains_key(replica),
            ReconfigRequest::Lead(node) => leader == Some(*node),
        }
    }
}

/// The requests of this node, each with its caller and with how long the caller waits.
#[derive(Default)]
pub(super) struct Reconfigurations(Vec<(ReconfigRequest, Reply<RemoveMember>, Duration)>);

impl Reconfigurations {
    pub(super) fn add(&mut self, request: ReconfigRequest, reply: Reply<RemoveMember>, now: Time) {
        let timeout = reply.deadline().since(now);
        self.0.push((request, reply, timeout));
    }

    pub(super) fn requests(&self) -> impl Iterator<Item = ReconfigRequest> {
        self.0.iter().map(|(request, ..)| *request)
    }

    /// Removes the requests that have taken effect, and returns their callers.
    pub(super) fn take_done(&mut self, state: &ReplicatedState, leader: Option<NodeId>) -> Vec<Reply<RemoveMember>> {
        self.0
            .extract_if(.., |(request, ..)| request.has_taken_effect(state, leader))
            .map(|(_, reply, _)| reply)
            .collect()
    }

    /// Removes the requests to remove `replica`, and returns their callers.
    pub(super) fn take_removals(&mut self, replica: u64) -> Vec<Reply<RemoveMember>> {
        let removals = self.0.extract_if(.., |(request, ..)| *request == ReconfigRequest::Remove(replica));
        removals.map(|(_, reply, _)| reply).collect()
    }

    /// Removes the requests whose deadline has passed.
    pub(super) fn overdue(&mut self, now: Time) -> Vec<(Reply<RemoveMember>, Duration)> {
        let over = self.0.extract_if(.., |(_, reply, _)| reply.deadline() <= now);
        over.map(|(_, reply, timeout)| (reply, timeout)).collect()
    }
}

/// A request in the [`Backlog`].
struct Waiting {
    request: ReconfigRequest,
    /// For the removal of a voter: the quorum probe that the others must answer, and the leader's tick when it began.
    /// Without the probe, a voter that failed just before the request would count towards the remaining majority.
    quorum_probe: Option<(ProbeRound, usize)>,
}

impl Waiting {
    fn is_ready(&self, me: u64, state: &ReplicatedState, engine: &Engine) -> bool {
        let (ReconfigRequest::Remove(removed), Some((round, _))) = (self.request, self.quorum_probe) else {
            return true;
        };
        // `act` drops the request to remove the last voter.
        state.conf.voters == [removed]
            || is_majority_without(removed, state, |id| id == me || engine.has_answered(id, round))
    }

    fn is_recent(&self, engine: &Engine) -> bool {
        self.quorum_probe.is_none_or(|(_, tick)| (tick..tick + PROBE_TICKS).contains(&engine.led_ticks()))
    }
}

/// The requests that wait on the leader for the end of another change, or for a quorum probe. Without this queue, nodes
/// that start together would join only as fast as they repeat their requests.
#[derive(Default)]
pub(super) struct Backlog(VecDeque<Waiting>);

impl Backlog {
    /// Performs a request, now or as soon as it is possible, if the replica `me` leads.
    pub(super) fn offer(&mut self, request: ReconfigRequest, me: u64, state: &ReplicatedState, engine: &mut Engine) {
        let removes_voter: bool = matches!(request, ReconfigRequest::Remove(replica) if state.conf.votes(replica));
        // A leadership transfer blocks all writes. Requests are not queued during one, so that a failed transfer is not
        // followed by the next at once.
        let must_wait = engine.leads() && (engine.is_changing() || removes_voter) && !engine.is_transferring();
        if !must_wait {
            perform(&request, me, state, engine);
        } else if self.0.len() < super::MEMBERS_MAX && self.0.iter().all(|waiting| waiting.request != request) {
            let quorum_probe = removes_voter.then(|| (engine.probe_quorum(), engine.led_ticks()));
            self.0.push_back(Waiting { request, quorum_probe });
        }
    }

    /// Goes on with the waiting requests, until a change begins. Returns whether the engine may have new work.
    pub(super) fn resume(&mut self, me: u64, zones: &Zones, state: &ReplicatedState, engine: &mut Engine) -> bool {
        if !engine.leads() {
            self.0.clear();
        }
        if self.0.is_empty() || engine.is_changing() {
            return false;
        }
        self.0.retain(|waiting| waiting.is_recent(engine) || waiting.is_ready(me, state, engine));
        if !self.0.iter().any(|waiting| waiting.is_ready(me, state, engine)) {
            return false;
        }
        // Promote first. Otherwise a series of removals would leave the data on few voters, although learners are
        // ready.
        promote(zones, state, engine);
        while !engine.is_changing()
            && let Some(place) = self.0.iter().position(|waiting| waiting.is_ready(me, state, engine))
            && let Some(waiting) = self.0.remove(place)
        {
            perform(&waiting.request, me, state, engine);
        }
        true
    }
}

/// Takes the next step for a request, if the replica `me` leads.
pub(super) fn perform(request: &ReconfigRequest, me: u64, state: &ReplicatedState, engine: &mut Engine) {
    if engine.leads() && !engine.is_changing() {
        match act(request, me, state, engine) {
            ReconfigAction::Change(change) => _ = engine.propose_change(&change, state.rules().level),
            ReconfigAction::Transfer(to) => engine.transfer(to),
            ReconfigAction::Nothing => {}
        }
    }
}

/// Promotes a learner that has caught up, or leaves a joint configuration that remains from an earlier leader.
pub(super) fn promote(zones: &Zones, state: &ReplicatedState, engine: &mut Engine) {
    if engine.leads()
        && !engine.is_changing()
        && let Some(change) =
            state.conf.auto_leave.then(ConfChange::default).or_else(|| promotable(zones, state, engine))
    {
        engine.propose_change(&change, state.rules().level);
    }
}

/// Demotes a voter to a learner, if another learner is ready to be promoted in its place. Two changes of one vote each
/// keep the majorities of consecutive voter sets overlapping.
fn demote(replica: u64, me: u64, state: &ReplicatedState, engine: &mut Engine) {
    if !engine.is_changing()
        && state.conf.voters_outgoing.is_empty()
        && state.conf.learners.iter().any(|id| has_caught_up(*id, engine))
        && has_majority_without(replica, me, state, engine)
        && let Some(&node) = state.members.get(&replica)
    {
        let change = ConfChange { learners: vec![GroupMember { replica, node }], ..ConfChange::default() };
        engine.propose_change(&change, state.rules().level);
    }
}

/// Evens out the voters over the zones: demotes a voter whose zone has at least two more voters than the zone of a
/// ready learner. Only if the replica `me` leads, and all voters have caught up.
pub(super) fn spread_votes(me: u64, zones: &Zones, state: &ReplicatedState, engine: &mut Engine) {
    let others = || state.conf.voters.iter().copied().filter(|id| *id != me);
    let is_calm = engine.leads() && others().all(|id| has_caught_up(id, engine));
    if is_calm
        && state.conf.voters.len() == VOTERS_MAX
        && let Some((fewest, _)) = best_learner(zones, state, engine)
        && let voters = Vec::from_iter(state.voting())
        && let Some((most, voter)) =
            others().filter_map(|id| Some((zones.beside(*state.members.get(&id)?, &voters), id))).max()
        && most >= fewest + 2
    {
        demote(voter, me, state, engine);
    }
}

/// Passes the leadership to the most up-to-date of the active voters that `may_lead`, if this replica leads.
pub(super) fn hand_over(may_lead: impl Fn(u64) -> bool, state: &ReplicatedState, engine: &mut Engine) {
    let others = state.conf.voters.iter().filter(|id| may_lead(**id) && engine.is_active(**id));
    if let Some(successor) = others.max_by_key(|id| engine.matched(**id)) {
        engine.transfer(*successor);
    }
}

/// The leader's next step for a reconfiguration request.
#[derive(Debug, PartialEq)]
enum ReconfigAction {
    Change(ConfChange),
    Transfer(u64),
    Nothing,
}

/// Chooses the next step of the leader `me` for the request `request`.
fn act(request: &ReconfigRequest, me: u64, state: &ReplicatedState, engine: &Engine) -> ReconfigAction {
    let replicas_of = |node: NodeId| state.members.iter().filter(move |(_, it)| **it == node).map(|(id, _)| *id);
    match request {
        ReconfigRequest::Join(member) if !state.members.contains_key(&member.replica) => {
            let removed: Vec<u64> = replicas_of(member.node).collect();
            if removed.contains(&me) {
                return ReconfigAction::Nothing; // the leader's own replica cannot be replaced
            }
            // Do not replace the node's old replica unless the other voters are a majority. The change could not commit
            // and would stay in the log, and if the old replica returned, it would commit its own removal.
            let others = state.conf.voters.iter().filter(|id| !removed.contains(id)).count();
            if 2 * others <= state.conf.voters.len() {
                return ReconfigAction::Nothing;
            }
            if state.members.len() >= super::MEMBERS_MAX {
                return ReconfigAction::Nothing;
            }
            ReconfigAction::Change(ConfChange { learners: vec![*member], removed, ..ConfChange::default() })
        }
        ReconfigRequest::Join(_) => ReconfigAction::Nothing,
        ReconfigRequest::Remove(replica) if !state.members.contains_key(replica) => ReconfigAction::Nothing,
        ReconfigRequest::Remove(replica) if *replica == me && engine.led_ticks() < LEADING_TICKS_MIN => {
            ReconfigAction::Nothing
        }
        // A leader transfers its leadership before its removal. The last voter cannot be removed.
        ReconfigRequest::Remove(replica) if *replica == me => {
            best_other(me, state, engine).map_or(ReconfigAction::Nothing, ReconfigAction::Transfer)
        }
        ReconfigRequest::Remove(replica) if !has_majority_without(*replica, me, state, engine) => {
            ReconfigAction::Nothing
        }
        ReconfigRequest::Remove(replica) => {
            ReconfigAction::Change(ConfChange { removed: vec![*replica], ..ConfChange::default() })
        }
        ReconfigRequest::Lead(node) => {
            let fits = |id: &u64| state.conf.votes(*id) && *id != me && has_caught_up(*id, engine);
            replicas_of(*node).find(fits).map_or(ReconfigAction::Nothing, ReconfigAction::Transfer)
        }
    }
}

/// Returns the active voter with the highest match index, other than `me`.
fn best_other(me: u64, state: &ReplicatedState, engine: &Engine) -> Option<u64> {
    let others = state.conf.voters.iter().copied().filter(|id| *id != me && engine.is_active(*id));
    others.max_by_key(|id| (engine.matched(*id), *id))
}

/// Returns whether a majority of the remaining voters is active. Otherwise the removal would stop the group.
fn has_majority_without(removed: u64, me: u64, state: &ReplicatedState, engine: &Engine) -> bool {
    is_majority_without(removed, state, |id| id == me || engine.is_active(id))
}

fn is_majority_without(removed: u64, state: &ReplicatedState, counts: impl Fn(u64) -> bool) -> bool {
    let left = || state.conf.voters.iter().copied().filter(|id| *id != removed);
    2 * left().filter(|id| counts(*id)).count() > left().count()
}

/// Returns whether the replica is active and has nearly the whole log. This keeps a leadership
/// transfer short, during which proposals wait.
fn has_caught_up(id: u64, engine: &Engine) -> bool {
    engine.is_active(id) && engine.matched(id).is_some_and(|it| it > 0 && it + BEHIND_MAX >= engine.last())
}

/// Returns the change that promotes a learner that has caught up, if the group has space for a voter.
fn promotable(zones: &Zones, state: &ReplicatedState, engine: &Engine) -> Option<ConfChange> {
    if state.conf.voters.len() >= VOTERS_MAX || !state.conf.voters_outgoing.is_empty() {
        return None;
    }
    Some(ConfChange { voters: vec![best_learner(zones, state, engine)?.1], ..ConfChange::default() })
}

/// Returns the learner that has caught up and has the fewest voters in its zone, with their number.
fn best_learner(zones: &Zones, state: &ReplicatedState, engine: &Engine) -> Option<(usize, GroupMember)> {
    let voters = Vec::from_iter(state.voting());
    let ready = state.conf.learners.iter().filter(|id| has_caught_up(**id, engine));
    let members = ready.filter_map(|id| Some(GroupMember { replica: *id, node: *state.members.get(id)? }));
    members.map(|member| (zones.beside(member.node, &voters), member)).min_by_key(|(beside, _)| *beside)
}

/// Automatic removals never leave fewer voters than this. A group of two would lose its quorum at the next crash, and
/// could not be repaired.
const VOTERS_KEPT: usize = 3;

/// Tracks on the leader how long each member has been silent. A silent voter loses its vote to a learner after
/// [`Config::replace_after`], and a member that is down is removed after [`Config::forget_after`].
///
/// Only the leader hears from all members. So the timers restart with each new leader, and never expire early.
#[derive(Default)]
pub(super) struct Liveness {
    silent_since: BTreeMap<u64, Time>,
}

impl Liveness {
    /// Demotes or removes a replica that has been silent for too long. Runs once per round on the replica `me`.
    pub(super) fn review(
        &mut self,
        me: u64,
        config: &Config,
        state: &ReplicatedState,
        engine: &mut Engine,
        cx: &mut Context<'_, impl Host>,
    ) {
        let is_silent = |id: &u64| engine.leads() && *id != me && !engine.is_active(*id);
        let since = |id: u64| (id, self.silent_since.get(&id).copied().unwrap_or(cx.now()));
        self.silent_since = state.members.keys().copied().filter(is_silent).map(since).collect();

        if state.conf.voters.len() == VOTERS_MAX
            && let Some(voter) = self.silent_for(config.replace_after, cx.now()).find(|id| state.conf.votes(*id))
        {
            demote(voter, me, state, engine);
        }
        // Remove only disconnected nodes. A node whose disk is full or hangs is silent too, but must stay a member.
        let is_away = |id: &u64| {
            state.members.get(id).and_then(|node| cx.members().get(*node)).is_none_or(|peer| !peer.connected)
        };
        let is_spare = |id: &u64| !state.conf.votes(*id) || state.conf.voters.len() > VOTERS_KEPT;
        let Some(after) = config.forget_after else { return };
        let overdue: Vec<u64> = self.silent_for(after, cx.now()).filter(is_away).filter(is_spare).collect();
        let Some(first) = overdue.first() else { return };
        if config.asks_before_forgetting {
            cx.publish(MembersOverdue(overdue.iter().filter_map(|id| state.members.get(id).copied()).collect()));
        } else {
            perform(&ReconfigRequest::Remove(*first), me, state, engine);
        }
    }

    fn silent_for(&self, time: Duration, now: Time) -> impl Iterator<Item = u64> {
        self.silent_since.iter().filter(move |(_, since)| now.since(**since) >= time).map(|(id, _)| *id)
    }
}

/// Tracks the newest committed membership change, to decide when a removed voter may stop.
///
/// A removed replica stops for good. If a crash then made the others forget that the removal was committed, they would
/// still count on its vote, and might never have a majority again. So the voter does not apply its own removal, and
/// keeps answering votes. Each remaining voter reports its position once it has synced the commit index. When a
/// majority has done so, the leader tells the removed replica.
#[derive(Default)]
pub(super) struct LastChange {
    /// The engine's round that has committed the change, and the index of its entry.
    round: u64,
    index: u64,
    is_synced: bool,
    is_synced_on_majority: bool,
}

impl LastChange {
    pub(super) fn new(round: u64, index: u64) -> Self {
        LastChange { round, index, ..LastChange::default() }
    }

    /// Returns whether this replica has applied and synced the change. It reports no position before that.
    pub(super) fn is_synced(&self) -> bool {
        self.is_synced
    }

    /// Returns whether a leader may tell former members of their removal.
    pub(super) fn is_synced_on_majority(&self) -> bool {
        self.is_synced_on_majority
    }

    /// Notes when this replica and then a majority have synced the change, and sends the resulting messages. The rounds
    /// of the replica `me` are durable up to `durable_round`.
    pub(super) fn advance(
        &mut self,
        (me, durable_round): (u64, u64),
        histories: &mut DivergenceDetector,
        (engine, state): (&Engine, &ReplicatedState),
        peers: &Group,
        cx: &mut Context<'_, impl Host>,
    ) {
        if !self.is_synced && self.round <= durable_round && self.index <= state.applied {
            self.is_synced = true;
            if self.index > 0 && state.conf.votes(me) {
                histories.greet(&[engine.leader()], engine, state, peers, cx);
            }
        }
        if self.is_synced && !self.is_synced_on_majority && engine.leads() {
            let voters = &state.conf.voters;
            let synced = voters.iter().filter(|id| **id == me || histories.has_applied(**id, self.index)).count();
            self.is_synced_on_majority = 2 * synced > voters.len();
            if self.is_synced_on_majority {
                peers.tell_removed(state, cx);
            }
        }
    }
}
