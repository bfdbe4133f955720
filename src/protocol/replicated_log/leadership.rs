//! Takes proposals to the leader's engine: forwards them from a follower, and batches them on the leader.
//!
//! Also holds the periodic duties of a leader, and publishes who leads.

use super::engine::Engine;
use super::entry::EntryHeader;
use super::event::LogLeader;
use super::group::Group;
use super::level::{Limits, RULES, RuleChange};
use super::message::{LogMessage, Message};
use super::outcomes::PeriodClock;
use super::proposals::Proposals;
use super::signal::{Host, Timer};
use super::state::ReplicatedState;
use crate::base::id::{Incarnation, NodeId};
use crate::base::time::Time;
use crate::component::{Context, Lane, To};
use std::collections::BTreeMap;
use std::time::Duration;

/// What a replica knows about the current leader, and its own queue of proposals while it leads.
#[derive(Default)]
pub(super) struct Leadership {
    batcher: ProposalBatcher,
    /// The newest clock reading that a leader has sent, for converting deadlines to its time.
    clock: Option<LeaderClock>,
    periods: PeriodClock,
    /// Whether a large proposal may be in flight on the data lane. Small ones then take that lane too: if one overtook
    /// the large one, it would be skipped, and the node would resend both.
    is_on_data_lane: bool,
    /// The last published leader and its term.
    published: Option<(u64, u64)>,
    /// How many leaders were published.
    leaders: u64,
    /// Whether this incarnation has proposed `EndFirstRelease`, and `AddLimits`.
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

    /// Queues the log's own rule changes in front of this node's proposals. A node's proposals are applied in order, so
    /// each rule change precedes the commands that depend on it.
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

    /// Appends an entry at the end of each period in which this replica led. These entries expire idempotency keys: see
    /// [`super::outcomes`].
    pub(super) fn count_period(&mut self, engine: &Engine, state: &ReplicatedState, me: Incarnation, now: Time) {
        let has_ended = engine.leads() && self.periods.has_ended(engine.term(), state.rules().level, now);
        if has_ended && state.has_outcomes() && state.takes_writes() && !state.is_undecided() {
            self.batcher.add(EntryHeader::period(me).encode(state.rules().level, &[]), engine, state);
        }
    }

    pub(super) fn leaders(&self) -> u64 {
        self.leaders
    }

    /// Returns whether the current leader and term were published.
    pub(super) fn is_published(&self, engine: &Engine) -> bool {
        self.published == Some((engine.leader(), engine.term()))
    }

    /// Publishes the leader, which runs on `node`, after each change. Returns whether there was a change.
    pub(super) fn publish(&mut self, engine: &Engine, node: Option<NodeId>, cx: &mut Context<'_, impl Host>) -> bool {
        let (leader, term) = (engine.leader(), engine.term());
        let before = self.published.replace((leader, term));
        // Several terms in a row without a leader are published only once.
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

/// A batch of this size is proposed even while another batch is in flight.
const ENOUGH_BYTES: usize = 128 << 10;
/// How long an incomplete batch waits for more proposals, per entry that it is expected to have. `WAIT_MAX` limits the
/// total.
const WAIT_EACH: Duration = Duration::from_micros(20);
const WAIT_MAX: Duration = Duration::from_micros(500);
/// Maximum bytes of waiting entries. Further entries are dropped, and their proposers resend them.
const BYTES_MAX: usize = 64 << 20;

/// Collects proposals on the leader while the previous batch is being committed.
///
/// A sync costs the same for one entry and for a hundred. So the leader passes one batch at a time to the
/// engine. Proposals that arrive before its commit form the next batch.
///
/// After a commit, the callers wake up and propose again, at slightly different times. Without a wait, the
/// callers would split into two alternating groups, each with its own sync. So a batch that lacks many expected
/// proposals waits briefly, about as long as their callers need to wake up. A single caller never waits,
/// and large entries are proposed immediately.
#[derive(Default)]
pub(super) struct ProposalBatcher {
    term: u64,
    entries: Vec<Vec<u8>>,
    bytes: usize,
    /// Number of entries in flight.
    in_flight: u32,
    /// Expected size of the next batch: the last batch plus the entries that arrived during its commit.
    expected: u32,
    wait: BatchWait,
    duplicates: DuplicateFilter,
}

/// Whether the current batch has waited for others.
#[derive(Default, PartialEq)]
enum BatchWait {
    #[default]
    No,
    Now,
    Over,
}

impl ProposalBatcher {
    /// Queues an entry, unless it is a duplicate of a large proposal. Returns false unless this replica leads and the
    /// queue has space.
    pub(super) fn add(&mut self, entry: Vec<u8>, engine: &Engine, state: &ReplicatedState) -> bool {
        self.forget(engine);
        let taken = engine.leads() && self.bytes + entry.len() <= BYTES_MAX;
        if self.entries.is_empty() && state.applied == engine.last() {
            // Everything is applied, so start again from the numbers in the state. The filter may have counted an entry
            // that was then skipped.
            self.duplicates = DuplicateFilter::default();
        }
        if taken && EntryHeader::id_of(&entry).is_none_or(|id| self.duplicates.admit(id, entry.len(), state.done(id.0)))
        {
            self.bytes += entry.len();
            self.entries.push(entry);
        }
        taken
    }

    /// Proposes the waiting entries, unless a batch is in flight. If the result is a duration,
    /// the caller must call [`ProposalBatcher::waited`] after that time.
    pub(super) fn propose(&mut self, engine: &mut Engine) -> Option<Duration> {
        self.forget(engine);
        let is_committed = engine.commit() == engine.last();
        if is_committed && self.in_flight > 0 {
            self.expected = self.entries.len() as u32 + std::mem::take(&mut self.in_flight);
        }
        let enough = self.bytes >= ENOUGH_BYTES;
        if self.entries.is_empty() || !is_committed && !enough {
            return None;
        }
        let few = self.entries.len() * 8 < self.expected as usize * 7;
        match self.wait {
            BatchWait::No if few && !enough => {
                self.wait = BatchWait::Now;
                return Some(WAIT_MAX.min(WAIT_EACH * self.expected));
            }
            BatchWait::Now if few && !enough => return None,
            _ => {}
        }
        // The engine refuses during a leadership transfer, or with too many uncommitted bytes.
        if engine.propose(&self.entries) {
            let in_flight = self.in_flight + self.entries.len() as u32;
            let duplicates = std::mem::take(&mut self.duplicates);
            *self = ProposalBatcher { term: self.term, in_flight, duplicates, ..ProposalBatcher::default() };
        }
        None
    }

    /// Ends the wait for more proposals.
    pub(super) fn waited(&mut self) {
        if self.wait == BatchWait::Now {
            self.wait = BatchWait::Over;
        }
    }

    /// Drops the entries of an earlier leadership. Their proposers resend them to the next leader.
    fn forget(&mut self, engine: &Engine) {
        if self.term != engine.term() || !engine.leads() {
            *self = ProposalBatcher { term: engine.term(), ..ProposalBatcher::default() };
        }
    }
}

/// The size from which the leader filters out duplicate proposals. Smaller duplicates cost little, so they are
/// appended, and skipped when they are applied.
const LARGE_BYTES: usize = 4096;

/// Keeps duplicates of large proposals out of the leader's log. Proposers resend when the log is slow, and each
/// duplicate would make it slower still and fill the disks.
///
/// Holds, for each node, the number up to which the leader has all its proposals without a gap.
#[derive(Default)]
pub(super) struct DuplicateFilter(BTreeMap<NodeId, (Incarnation, u64)>);

impl DuplicateFilter {
    /// Records a proposal, and returns whether the log needs it. `done` is the last applied number of its origin.
    fn admit(&mut self, (origin, number): (Incarnation, u64), bytes: usize, done: u64) -> bool {
        let known = self.0.entry(origin.node).or_insert((origin, done));
        let last = if known.0 == origin { known.1.max(done) } else { done };
        *known = (origin, last + u64::from(number == last + 1));
        number > last || bytes < LARGE_BYTES
    }
}

/// The newest clock reading that the leader has sent. It converts the deadlines of proposals to the leader's time.
///
/// A broken link can delay a proposal until its caller has given up, and a newer write has been applied. So the leader
/// drops a forwarded proposal that arrives after its deadline. It does not check again while the proposal waits for its
/// batch.
///
/// The monotonic clocks of two nodes cannot be compared. So the leader periodically sends its time to all members, and
/// a proposer adds the time between that message's arrival and the deadline. The result is early by the message's
/// latency and never late, provided that both clocks run at the same speed until the next message.
pub(super) struct LeaderClock {
    pub(super) leader: Incarnation,
    /// In the leader's time.
    pub(super) sent: Time,
    /// In this node's time.
    pub(super) received: Time,
}

impl LeaderClock {
    /// This node's `deadline` in the leader's time.
    pub(super) fn convert(&self, deadline: Time) -> Time {
        self.sent + deadline.since(self.received)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_is_never_later_in_the_leader_s_time() {
        // The leader's clock is 50 ahead, and its message travelled for 7.
        let clock = LeaderClock { leader: Incarnation::new(NodeId(1), 1), sent: Time(150), received: Time(107) };
        assert_eq!(clock.convert(Time(200)), Time(243), "truly 250");
        assert_eq!(clock.convert(Time(90)), Time(150), "over before the message arrived: over for the leader");
    }

    #[test]
    fn a_large_proposal_is_taken_again_only_if_it_has_overtaken_another() {
        let (mut copies, origin) = (
            DuplicateFilter::default(),
            Incarnation { node: NodeId(1), number: crate::base::id::IncarnationNumber(1) },
        );
        let admitted = [5, 6, 8, 6, 7, 8, 8].map(|number| copies.admit((origin, number), LARGE_BYTES, 5));
        assert_eq!(admitted, [false, true, true, false, true, true, false]);
    }
}
