//! Membership changes and leadership transfers. Any replica can request them.
//!
//! A reconfiguration request is sent to all members repeatedly (by default every 0.4 s), until it has
//! taken effect or timed out. Duplicate and late requests are harmless, even with different leaders.

use super::VOTERS_MAX;
use super::calls::RemoveMember;
use super::engine::Engine;
use super::members::{ConfChange, GroupMember};
use super::roll_call::Round;
use super::state::ReplicatedState;
use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::component::{Reply, Zones};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::time::Duration;

/// A replica has caught up if it is at most this many entries behind the leader.
const BEHIND_MAX: u64 = 64;
/// A leader that wants to leave first leads for so many ticks, in which the others repeat their requests twice.
/// Otherwise voters that leave together would pass the leadership around, and nobody would be removed.
const TENURE_TICKS_MIN: usize = 40;
/// For so many ticks, the removal of a voter waits for the answers of the others. A repeated request asks them again.
const ROLL_CALL_TICKS: usize = 40;

/// A requested change of the group.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ReconfigRequest {
    /// Adds this replica, and removes any other replica of the same node.
    Join(GroupMember),
    /// Removes this replica. The request names a replica, because its node may rejoin with a new replica
    /// while the request is still being repeated.
    Remove(u64),
    /// Transfers the leadership to this node.
    Lead(NodeId),
}

impl ReconfigRequest {
    /// Returns whether the request has taken effect, according to this replica's state.
    fn is_true(&self, state: &ReplicatedState, leader: Option<NodeId>) -> bool {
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
        self.0.extract_if(.., |(request, ..)| request.is_true(state, leader)).map(|(_, reply, _)| reply).collect()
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
    /// For the removal of a voter: the round that the others must answer, and the leader's tick at its beginning.
    /// Otherwise a voter that has failed just before the request would count for the remaining majority.
    roll_call: Option<(Round, usize)>,
}

impl Waiting {
    fn is_ready(&self, me: u64, state: &ReplicatedState, engine: &Engine) -> bool {
        let (ReconfigRequest::Remove(removed), Some((round, _))) = (self.request, self.roll_call) else { return true };
        // `act` drops the request to remove the last voter.
        state.conf.voters == [removed]
            || is_majority_without(removed, state, |id| id == me || engine.has_answered(id, round))
    }

    fn is_recent(&self, engine: &Engine) -> bool {
        self.roll_call.is_none_or(|(_, tick)| (tick..tick + ROLL_CALL_TICKS).contains(&engine.led_ticks()))
    }
}

/// The requests that wait at the leader for the end of another change, or for answers. Without them, nodes that start
/// together would join at the pace of their repetitions.
#[derive(Default)]
pub(super) struct Backlog(VecDeque<Waiting>);

impl Backlog {
    /// Performs a request, now or as soon as it is possible, if the replica `me` leads.
    pub(super) fn offer(&mut self, request: ReconfigRequest, me: u64, state: &ReplicatedState, engine: &mut Engine) {
        let removes_voter: bool = matches!(request, ReconfigRequest::Remove(replica) if state.conf.votes(replica));
        // A transfer holds all writes, so a failed one must not be followed by the next at once.
        let must_wait = engine.leads() && (engine.is_changing() || removes_voter) && !engine.is_transferring();
        if !must_wait {
            perform(&request, me, state, engine);
        } else if self.0.len() < super::MEMBERS_MAX && self.0.iter().all(|waiting| waiting.request != request) {
            let roll_call = removes_voter.then(|| (engine.call_roll(), engine.led_ticks()));
            self.0.push_back(Waiting { request, roll_call });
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
        // Otherwise a row of removals would leave the data on few voters, although learners are ready.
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

/// Takes the vote of a voter, if a learner is ready to get it. Two changes of one vote each keep the majorities
/// of consecutive voter sets overlapping.
pub(super) fn make_room(replica: u64, me: u64, state: &ReplicatedState, engine: &mut Engine) {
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

/// Takes a vote from a zone that has two more than the zone of a learner, if the replica `me` leads and all voters answer.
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
        make_room(voter, me, state, engine);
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

/// Chooses the next step of the leader `me` for the request `wish`.
fn act(wish: &ReconfigRequest, me: u64, state: &ReplicatedState, engine: &Engine) -> ReconfigAction {
    let replicas_of = |node: NodeId| state.members.iter().filter(move |(_, it)| **it == node).map(|(id, _)| *id);
    match wish {
        ReconfigRequest::Join(member) if !state.members.contains_key(&member.replica) => {
            let removed: Vec<u64> = replicas_of(member.node).collect();
            if removed.contains(&me) {
                return ReconfigAction::Nothing; // the leader's own replica cannot be replaced
            }
            // Such a change would wait in the log. If the old replica returned, it would commit its own removal.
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
        ReconfigRequest::Remove(replica) if *replica == me && engine.led_ticks() < TENURE_TICKS_MIN => {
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

/// The other voter that has most of the log.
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

/// Returns the change that promotes a learner that has caught up, if the group has room for a voter.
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
