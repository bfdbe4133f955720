//! The way of a proposal to the leader's engine, and the duties that only a leader has.

use super::engine::Engine;
use super::entry::EntryHeader;
use super::event::LogLeader;
use super::group::Group;
use super::leader_clock::LeaderClock;
use super::level::{Limits, RULES, RuleChange};
use super::message::{LogMessage, Message};
use super::outcomes::PeriodClock;
use super::proposal_batcher::ProposalBatcher;
use super::proposals::Proposals;
use super::signal::{Host, Timer};
use super::state::ReplicatedState;
use crate::base::id::{Incarnation, NodeId};
use crate::base::time::Time;
use crate::component::{Context, Lane, To};

/// See the module.
#[derive(Default)]
pub(super) struct Leadership {
    batcher: ProposalBatcher,
    /// The newest time that a leader sent.
    clock: Option<LeaderClock>,
    periods: PeriodClock,
    /// Whether a large proposal may be under way. A small one that overtook it would make the node send both again.
    is_on_data_lane: bool,
    /// The last published leader and its term.
    published: Option<(u64, u64)>,
    /// How many leaders were published.
    leaders: u64,
    /// Whether this incarnation has proposed these commands of the log itself.
    has_ended_first_release: bool,
    has_added_limits: bool,
    /// The changed settings that were proposed, and have not become limits yet.
    proposed_settings: Limits,
}

impl Leadership {
    /// Passes this node's proposals to the known leader, which may be this replica.
    pub(super) fn forward(
        &mut self,
        proposals: &mut Proposals,
        engine: &Engine,
        state: &ReplicatedState,
        peers: &Group,
        cx: &mut Context<'_, impl Host>,
    ) {
        self.propose_rules(proposals, state, peers, cx.me().node);
        proposals.hold_writes(!state.takes_writes());
        if proposals.is_empty() {
            self.is_on_data_lane = false;
            return;
        }
        let (leader, group) = (peers.incarnation(engine.leader()), state.founders.group());
        let clock = self.clock.as_ref().filter(|clock| Some(clock.leader) == leader);
        proposals.send(cx.me(), state.rules().level, (engine.leader(), engine.term()), cx.now(), |entry, deadline| {
            if engine.leads() {
                return self.batcher.add(entry, engine, state);
            }
            let Some(leader) = leader else { return false };
            // A proposal with a deadline waits until the leader's time is known. A new leader sends its time at once.
            let in_leader_time = deadline.and_then(|deadline| Some(clock?.convert(deadline)));
            if deadline.is_some() && in_leader_time.is_none() {
                return false;
            }
            self.is_on_data_lane |= entry.len() >= 4096;
            let lane = if self.is_on_data_lane { Lane::Data } else { Lane::Control };
            cx.send_with(To::Incarnation(leader), lane, &Message(LogMessage::Propose(group, in_leader_time)), &entry);
            true
        });
    }

    /// The proposals of a node keep their order. So these entries precede every command that depends on them.
    fn propose_rules(&mut self, proposals: &mut Proposals, state: &ReplicatedState, peers: &Group, me: NodeId) {
        if state.is_undecided() && !std::mem::replace(&mut self.has_ended_first_release, true) {
            proposals.add_first(RULES, RuleChange::EndFirstRelease.encode());
        }
        if !state.takes_writes() {
            return;
        }
        if !state.unagreed_limits().is_empty() && !std::mem::replace(&mut self.has_added_limits, true) {
            proposals.add_first(RULES, RuleChange::AddLimits(state.unagreed_limits().clone()).encode());
        }
        let settings = peers.common_changes(state, me);
        if !settings.is_empty() && settings != self.proposed_settings {
            proposals.add_first(RULES, RuleChange::Configure(settings.clone()).encode());
        }
        self.proposed_settings = settings;
    }

    /// Takes a peer's proposal, if this replica leads.
    pub(super) fn accept(&mut self, entry: &[u8], engine: &Engine, state: &ReplicatedState) {
        self.batcher.add(entry.to_vec(), engine, state);
    }

    /// Passes the next batch to the engine, when it is due.
    pub(super) fn propose(&mut self, engine: &mut Engine, cx: &mut Context<'_, impl Host>) {
        if let Some(wait) = self.batcher.propose(engine) {
            cx.set_timer(Timer::Gather, wait);
        }
    }

    /// Handles [`Timer::Gather`].
    pub(super) fn gathered(&mut self) {
        self.batcher.waited();
    }

    pub(super) fn set_clock(&mut self, clock: LeaderClock) {
        self.clock = Some(clock);
    }

    /// Appends an entry for each period in which this replica led, while there are keys to be forgotten.
    pub(super) fn count_period(&mut self, engine: &Engine, state: &ReplicatedState, me: Incarnation, now: Time) {
        let has_ended = engine.leads() && self.periods.has_ended(engine.term(), state.rules().level, now);
        if has_ended && state.has_outcomes() && state.takes_writes() && !state.is_undecided() {
            self.batcher.add(EntryHeader::period(me).encode(state.rules().level, &[]), engine, state);
        }
    }

    pub(super) fn leaders(&self) -> u64 {
        self.leaders
    }

    /// Returns whether the present leader and term were published.
    pub(super) fn is_published(&self, engine: &Engine) -> bool {
        self.published == Some((engine.leader(), engine.term()))
    }

    /// Publishes the leader, which runs on `node`, after each change. Returns whether there was a change.
    pub(super) fn publish(&mut self, engine: &Engine, node: Option<NodeId>, cx: &mut Context<'_, impl Host>) -> bool {
        let (leader, term) = (engine.leader(), engine.term());
        let before = self.published.replace((leader, term));
        // A new term without a leader is no news after a term without a leader.
        if before.is_some_and(|before| before.0 == leader && (leader == 0 || before.1 == term)) {
            return false;
        }
        cx.publish(LogLeader { node, term });
        self.leaders += u64::from(leader != 0);
        match node {
            Some(node) => log::info!(target: "nodewright::replicated_log", "{node} leads in term {term}"),
            None => log::info!(target: "nodewright::replicated_log", "no leader in term {term}"),
        }
        true
    }
}

/// The leader sends its time to all replicas, which need it for the deadlines of their proposals.
pub(super) fn send_clock(engine: &Engine, state: &ReplicatedState, peers: &Group, cx: &mut Context<'_, impl Host>) {
    if engine.leads() {
        let time = Message(LogMessage::Clock(state.founders.group(), cx.now()));
        for peer in peers.incarnations() {
            cx.send(To::Incarnation(peer), Lane::Control, &time);
        }
    }
}
