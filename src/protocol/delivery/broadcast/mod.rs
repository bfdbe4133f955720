//! The broadcast component: accepts requests, sends each batch once, stores batches,
//! and delivers them when the delivery guarantee is met.
//!
//! Input handlers only record arrivals. After a run of inputs, [`NetComponent::flush`]
//! broadcasts, delivers, releases, acknowledges and reports once. So the cost
//! is per batch and per flush, not per message.
//!
//! The child modules hold the parts of the algorithm. [The parent module](super) shows how they work together.

mod backpressure;
mod deliver;
mod ended_origins;
mod explain;
mod join;
mod observing;
mod receive;
mod repair;
#[cfg(test)]
mod tests;
mod voter_changes;

#[cfg(feature = "lab")]
use super::Mutant;
use super::best_effort::{BestEffort, InFlightBatch};
use super::config::Config;
use super::flow_control::FlowControl;
use super::inquiry::{Hole, Inquiry, OldCauses};
use super::message::{Message, StoredBatch};
use super::observers::{ObserverState, ObserverStreams};
use super::origin_log::{OriginLog, Vouches};
use super::progress::DeliveryProgress;
use super::voters::{CONFIGURED, JoinState, PendingVoterSets, VoterTable};
use super::{Delivery, Guarantee, Order};
use crate::base::codec::{Batch, BatchBuilder};
use crate::base::error::Fault;
use crate::base::event::EventType;
use crate::base::id::{Incarnation, Kind, MessageId, NodeId};
use crate::component::{
    Capability, Context, FailureReason, Input, Inspection, Lane, Manifest, Members, ModelState, NetComponent,
    NotCompared, PeerChange, PeerRole, RequestNumber, RequestState, RestartPolicy, RunMode, StartInfo, Target, To,
};
use crate::protocol::failure_detector::Suspicion;
use crate::protocol::membership::{MemberSet, RemovedFromLog};
use crate::protocol::ordering::causal::{Causal, OlderEnds, Waiting};
use std::collections::{BTreeMap, BTreeSet};

type Cx<'a, 'b> = &'a mut Context<'b, Broadcast>;

/// The component that implements one delivery guarantee. Its name is
/// [`Delivery::name`](super::Delivery::name).
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Broadcast {
    config: NotCompared<Config>,
    guarantee: Guarantee,
    kind: Kind,
    #[cfg(feature = "lab")]
    mutant: Option<Mutant>,
    me: Incarnation,
    /// Whether this node is listed, as a voter or a learner. An observer receives only from its sync source.
    voter: bool,
    voters: VoterTable,
    voter_sets: PendingVoterSets,
    origins: BTreeMap<Incarnation, OriginLog>,
    /// The most recently retired origins of each node, with their last batch numbers.
    /// All their other state is deleted.
    closed: BTreeMap<Incarnation, u64>,
    /// The last batch numbers of older retired origins, which no longer fit into `closed`.
    older_ends: OlderEnds,
    /// Whether a new origin was ignored because the table of origins was full. The next flush then restarts the node.
    has_missed_origin: bool,
    causal: Option<Causal>,
    joining: JoinState,
    flow_control: FlowControl,
    receipts: DeliveryProgress,
    best_effort: BestEffort,
    observer_streams: ObserverStreams,
    as_observer: ObserverState,
    dropped: NotCompared<Dropped>,
    /// Origins to look at in the next flush.
    dirty: Vec<Incarnation>,
    /// The number of delivered batches.
    deliveries: u64,
    /// For a planted bug: the batches that it has delivered ahead of their turn.
    delivered_early: BTreeSet<(Incarnation, u64)>,
    scratch: NotCompared<Vec<u64>>,
    /// Bytes sent so far that the links keep queued for voters that have never connected.
    bytes_for_absent: NotCompared<u64>,
    /// Whether [`Timer::Repair`] is set.
    is_repair_scheduled: bool,
    /// The last question about causes beyond the known end of a retired origin.
    lost_causes: Inquiry<Waiting>,
    /// The last question about causes whose sender this node has never met.
    unmet_causes: Inquiry<Incarnation>,
    /// The last question about batches that a peer has released.
    holes: Inquiry<Hole>,
    old_causes: OldCauses,
    requests: Vec<BroadcastRequest>,
    next_seq: u64,
}

/// The component's timers.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    /// Starts a round of repair.
    Repair,
    /// Checks whether lagging peers have made progress.
    Patience,
    /// Ends the wait for voters that have never connected.
    Absent,
    /// Ends the wait for the states of the surviving voters in a cold start.
    ColdStart,
    /// Ends the wait for answers about released batches.
    Answers,
}

/// Messages that were dropped, by reason.
#[derive(Clone, Debug, Default)]
struct Dropped {
    /// Messages from or about an unknown or earlier incarnation.
    unknown: u64,
    malformed: u64,
    duplicates: u64,
    /// Batches that were too far ahead or exceeded the memory limit. Repair requests them later.
    no_room: u64,
}

impl Broadcast {
    /// The delivery component that `config` describes.
    pub fn new(config: Config) -> Self {
        let causal = config.delivery.order() == Order::Causal;
        Broadcast {
            guarantee: config.delivery.guarantee(),
            kind: config.delivery.kind(),
            #[cfg(feature = "lab")]
            mutant: None,
            me: Incarnation::new(NodeId(0), 0),
            voter: true,
            voters: VoterTable::default(),
            voter_sets: PendingVoterSets::default(),
            origins: BTreeMap::new(),
            closed: BTreeMap::new(),
            older_ends: OlderEnds::default(),
            has_missed_origin: false,
            causal: causal.then(Causal::default),
            joining: JoinState::default(),
            flow_control: FlowControl::default(),
            receipts: DeliveryProgress::default(),
            best_effort: BestEffort::default(),
            observer_streams: ObserverStreams::default(),
            as_observer: ObserverState::default(),
            dropped: NotCompared::default(),
            dirty: Vec::new(),
            deliveries: 0,
            delivered_early: BTreeSet::new(),
            scratch: NotCompared::default(),
            bytes_for_absent: NotCompared(0),
            is_repair_scheduled: false,
            lost_causes: Inquiry::default(),
            unmet_causes: Inquiry::default(),
            holes: Inquiry::default(),
            old_causes: OldCauses::default(),
            requests: Vec::new(),
            next_seq: 1,
            config: NotCompared(config),
        }
    }

    /// Returns whether this delivery guarantee stores batches until they are stable.
    fn stores_batches(&self) -> bool {
        self.guarantee != Guarantee::BestEffort
    }

    /// Returns which batches this node acknowledges and reports.
    fn vouches(&self) -> Vouches {
        let may_lose_causes = self.guarantee == Guarantee::Reliable && self.causal.is_some();
        if may_lose_causes && !planted!(self.mutant, LostCauseSkipped) { Vouches::Delivered } else { Vouches::Stored }
    }

    /// Creates the component with a planted bug.
    #[cfg(feature = "lab")]
    pub fn mutant(config: Config, mutant: Mutant) -> Self {
        let mut broadcast = Broadcast { mutant: Some(mutant), ..Broadcast::new(config) };
        match mutant {
            Mutant::DeliverOnArrival => broadcast.causal = None,
            Mutant::LamportForVectors => broadcast.causal = broadcast.causal.map(|_| Causal::by_one_number()),
            Mutant::ForgetsEnds => broadcast.causal = broadcast.causal.map(|_| Causal::forgetting_ends()),
            Mutant::CountAcrossLists => broadcast.voters.counts_all = true,
            _ => {}
        }
        broadcast
    }

    fn started(&mut self, boot: &StartInfo, cx: Cx<'_, '_>) {
        self.me = boot.me;
        self.config.clocks.begin(boot.me);
        if !self.stores_batches() {
            self.best_effort.joined(boot.me);
        }
        if self.config.voters_from_log {
            self.voter = false;
            return; // wait for the voter set from the log
        }
        self.voter = boot.voter;
        (self.voters.configured, self.voters.version) = (boot.voters, CONFIGURED);
        if self.voter && !self.stores_batches() {
            self.best_effort.await_voters(boot.voters.saturating_sub(1), self.config.origin_bytes_max);
        }
        self.begin_in_voter_set(cx);
    }

    /// Starts operating under the current voter set, after a node start or a switch of sets.
    fn begin_in_voter_set(&mut self, cx: Cx<'_, '_>) {
        let counts = self.guarantee == Guarantee::Uniform && self.voter;
        let at_once = planted!(self.mutant, MoveAtOnce) && self.joining.joined_version > 0;
        self.joining.joined = !counts || at_once || planted!(self.mutant, CountAmnesiacAcks);
        if self.joining.joined && self.voter {
            self.joining.joined_version = self.voters.version;
        }
        if self.stores_batches() && self.voter {
            self.origins.entry(self.me).or_insert_with(|| OriginLog::new(self.me));
            if self.voters.awaits_absent() {
                cx.set_timer(Timer::Absent, self.config.absent_after);
            }
        }
    }

    fn peer(&mut self, change: &PeerChange, cx: Cx<'_, '_>) {
        match change {
            PeerChange::Known { incarnation, role, name } => {
                if !self.stores_batches() {
                    self.best_effort.joined(*incarnation);
                }
                let joiner = *role == PeerRole::Joiner && self.config.voters_from_log;
                if *role == PeerRole::Voter || joiner {
                    self.best_effort.send_missed(*incarnation, cx);
                    self.voter_joined(*incarnation, name.clone(), cx);
                }
            }
            PeerChange::Connected(_) | PeerChange::Disconnected(_) => {
                self.as_observer.follow_connection(&mut self.best_effort, cx)
            }
            PeerChange::Ended { incarnation, why } => {
                let known = cx.ended_peer().or(cx.members().get(incarnation.node)).map(|peer| peer.role);
                self.best_effort.ended(*incarnation, &mut self.receipts);
                if cx.ended_peer().is_some() {
                    self.fail_requests_for(incarnation.node);
                }
                self.observer_streams.end(*incarnation);
                // An unknown peer must be a voter, because the end of a non-voter is reported only if it was connected.
                let joiner = |role| role == PeerRole::Joiner && self.config.voters_from_log;
                if known.is_none_or(|role| role == PeerRole::Voter || joiner(role)) {
                    self.voter_ended(*incarnation, *why, cx);
                }
            }
        }
    }

    fn suspicion(&mut self, suspicion: &Suspicion, cx: Cx<'_, '_>) {
        let Some(slot) = self.voters.index_of(suspicion.incarnation) else { return };
        self.voters.slots[slot].suspected = suspicion.suspected;
        if suspicion.suspected {
            self.relay_stored(suspicion.incarnation, cx);
        }
        self.mark_all_changed();
    }

    fn timer(&mut self, timer: Timer, cx: Cx<'_, '_>) {
        match timer {
            Timer::Repair => self.repair(cx),
            Timer::Patience => self.check_stalled_peers(cx),
            Timer::Absent => {
                self.voters.absent_given_up = true;
                self.mark_all_changed();
            }
            Timer::ColdStart => self.joining.waited = true,
            Timer::Answers => self.holes.expire(),
        }
    }

    /// Marks an origin for processing in the next flush.
    fn mark_changed(&mut self, incarnation: Incarnation) {
        if let Some(origin) = self.origins.get_mut(&incarnation)
            && !std::mem::replace(&mut origin.dirty, true)
        {
            self.dirty.push(incarnation);
        }
    }

    /// Marks all origins for processing in the next flush, because the voters that count have changed.
    fn mark_all_changed(&mut self) {
        for (incarnation, origin) in &mut self.origins {
            if !std::mem::replace(&mut origin.dirty, true) {
                self.dirty.push(*incarnation);
            }
        }
    }

    /// Sends the requested batches, once per flush. Broadcasts to all nodes wait for the log's first voter set.
    fn broadcast_requested(&mut self, cx: Cx<'_, '_>) {
        let waits = self.awaits_voter_set();
        for request in std::mem::take(&mut self.requests) {
            if waits && request.target == Target::All {
                self.requests.push(request);
            } else {
                self.broadcast(request, cx);
            }
        }
    }

    fn request(&mut self, channel: Kind, target: Target, batch: Batch, members: &Members) {
        let first = self.receipts.requested(channel, target, batch.count());
        let refused = match (target, self.guarantee) {
            (Target::All, _) if !self.voter && !self.awaits_voter_set() => Some(FailureReason::NotAVoter),
            (Target::Node(_), guarantee) if guarantee != Guarantee::BestEffort => Some(FailureReason::Target),
            (Target::Node(node), _) if node != self.me.node && members.get(node).is_none() => {
                Some(FailureReason::Ended)
            }
            _ => None,
        };
        let bytes = batch.run().len();
        if let Some(why) = refused {
            self.receipts.failed((channel, target), first, batch.count(), bytes as u64, why);
            return;
        }
        // Merge only with the last request, to keep the order of requests.
        match self.requests.last_mut() {
            Some(last)
                if last.channel == channel
                    && last.target == target
                    && last.bytes() + bytes <= self.config.batch_bytes =>
            {
                if let Some(one) = last.one.take() {
                    last.joined.append(&one);
                }
                last.joined.append(&batch);
            }
            _ => {
                self.requests.push(BroadcastRequest {
                    channel,
                    target,
                    first,
                    one: Some(batch),
                    joined: BatchBuilder::default(),
                });
            }
        }
    }

    /// Fails the queued requests for a node that has ended. The counts of receipts are cumulative, so this cannot wait for
    /// the flush: a later refusal would make these requests look stable.
    fn fail_requests_for(&mut self, node: NodeId) {
        for request in self.requests.extract_if(.., |request| request.target == Target::Node(node)) {
            request.fail(FailureReason::Ended, &mut self.receipts);
        }
    }

    fn broadcast(&mut self, mut request: BroadcastRequest, cx: Cx<'_, '_>) {
        let Some(batch) = request.one.take().or_else(|| request.joined.take()) else { return };
        let seq = self.next_seq;
        self.next_seq += 1;
        let stamp = self.config.clocks.stamp(batch.count());
        let held = StoredBatch::new(request.channel, batch, stamp);
        if self.stores_batches() {
            let deps = self
                .causal
                .as_ref()
                .map(|causal| self.old_causes.added_to(causal.dependencies(self.me)))
                .unwrap_or_default();
            let held = held.after(&deps);
            let message = Message::Data(held.head(seq));
            self.send_to_all(Lane::Data, &message, held.body(), cx);
            self.store_own_batch(seq, held);
        } else {
            self.send_best_effort(request.target, request.first, seq, held, cx);
        }
    }

    fn send_best_effort(&mut self, target: Target, first: u64, seq: u64, held: StoredBatch, cx: Cx<'_, '_>) {
        let (channel, messages) = (held.channel, held.count());
        let sent = InFlightBatch::new(channel, target, first, messages, held.run_bytes() as u64);
        let own = match target {
            Target::Node(node) => self.best_effort.send_to(node, (seq, sent, held), &mut self.receipts, cx),
            Target::All => {
                if planted!(self.mutant, StopAtFirstError) {
                    return self.send_until_the_first_error(&Message::Data(held.head(seq)), seq, held, cx);
                }
                let voters = self.voters.linked().map(|(_, voter)| voter);
                self.best_effort.send_to_all(voters, (seq, sent, &held), &mut self.receipts, cx);
                Some(held)
            }
        };
        if let Some(held) = own.filter(|_| !planted!(self.mutant, SkipSelf)) {
            self.deliver_to_channel(self.me, seq, held, cx);
        }
        if target == Target::All {
            self.receipts.delivered(channel, target, messages);
        }
        self.best_effort.credit_own(self.me, self.flow_control.is_paused(), &mut self.receipts);
    }

    /// Planted bug: the loop over the voters stops at the first one that is disconnected or suspected.
    fn send_until_the_first_error(&mut self, message: &Message, seq: u64, held: StoredBatch, cx: Cx<'_, '_>) {
        for (_, voter) in self.voters.listed() {
            match voter.incarnation.filter(|_| voter.linked && !voter.suspected) {
                Some(to) => {
                    self.best_effort.count_sent(to, cx.send_with(To::Incarnation(to), Lane::Data, message, held.body()))
                }
                None => break,
            }
        }
        self.deliver_to_channel(self.me, seq, held, cx);
    }
}

/// The `NotCompared` fields do not affect a model. Settings are constant within a model, models run
/// without the shared clocks, the counters of dropped messages are only statistics, and no model sends enough
/// bytes to reach the limit for absent voters.
impl ModelState for Broadcast {
    type Timer = Timer;
}

impl NetComponent for Broadcast {
    const NAME: &'static str = "broadcast";
    const HAS_PINNED_MESSAGES: bool = true;
    type Message = Message;
    type Signal = Timer;

    fn manifest(&self) -> Manifest {
        manifest_of(self.config.delivery)
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Started(boot) => self.started(boot, cx),
            Input::Request { from, target, batch } => self.request(from, target, batch, cx.members()),
            Input::Message { from, head, body } => self.receive(from, head, body, cx),
            Input::Peer(change) => self.peer(change, cx),
            Input::Event(event) => {
                if let Some(suspicion) = event.get::<Suspicion>() {
                    self.suspicion(suspicion, cx);
                } else if let Some(list) = event.get::<MemberSet>() {
                    self.voter_set_received(list);
                } else if event.get::<RemovedFromLog>().is_some() && self.config.voters_from_log {
                    self.removed_from_log(cx);
                }
            }
            Input::Signal(timer) => self.timer(timer, cx),
            Input::Credit { incarnation, bytes } => {
                self.best_effort.credit(incarnation, bytes, self.flow_control.is_paused(), &mut self.receipts);
            }
            Input::Consumed { channel, bytes } => self.consumed(channel, bytes, cx),
            _ => {}
        }
        Ok(())
    }

    fn flush(&mut self, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        // This node has dropped the batches of an origin, and no peer will send them again. If it went on, it would
        // break agreement. As a new incarnation, it reports them as a gap.
        if self.has_missed_origin {
            return Err(Fault::Excluded(format!(
                "{} incarnations wait for a silent voter, so this node restarts and loses their messages: bring that \
                 voter back, and stop the node that keeps restarting",
                self.origins.len() + self.old_causes.len()
            )));
        }
        self.broadcast_requested(cx);
        self.join_if_ready(cx);
        self.install_pending_voter_sets(cx)?;
        self.announce_joining(cx);
        self.process_changed_origins(cx);
        self.feed(cx);
        self.check_memory_limits(cx);
        self.receipts.drain(self.kind, |channel, progress| cx.progress(channel, progress));
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        self.describe(into);
    }

    fn explain(&self, message: MessageId, _: &Members) -> Option<String> {
        (message.delivery == self.kind).then(|| self.explain_message(message))
    }

    fn explain_request(&self, request: &RequestNumber) -> Option<RequestState> {
        self.request_state(request)
    }
}

/// Requests that will be sent as one batch.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct BroadcastRequest {
    channel: Kind,
    target: Target,
    first: u64,
    /// The first request, kept without a copy until a second one moves both into `joined`.
    one: Option<Batch>,
    joined: BatchBuilder,
}

impl BroadcastRequest {
    /// Returns the number of messages.
    fn count(&self) -> u32 {
        self.joined.count() + self.one.as_ref().map_or(0, Batch::count)
    }

    fn bytes(&self) -> usize {
        self.joined.bytes() + self.one.as_ref().map_or(0, |batch| batch.run().len())
    }

    fn fail(self, why: FailureReason, receipts: &mut DeliveryProgress) {
        receipts.failed((self.channel, self.target), self.first, self.count(), self.bytes() as u64, why);
    }
}

/// The manifest of `delivery`'s component.
fn manifest_of(delivery: Delivery) -> Manifest {
    let (requires, wants): (Vec<Capability>, Vec<Capability>) = match delivery.guarantee() {
        Guarantee::BestEffort => (vec![], vec![]),
        Guarantee::Reliable => (vec!["failure_detector", "membership"], vec![]),
        Guarantee::Uniform => (vec!["membership"], vec!["failure_detector"]),
        Guarantee::UniformAllAck => (vec!["failure_detector.accurate", "membership"], vec![]),
    };
    Manifest {
        provides: vec![delivery.capability()],
        requires,
        wants,
        subscribes: vec![EventType::of::<Suspicion>(), EventType::of::<MemberSet>(), EventType::of::<RemovedFromLog>()],
        run_mode: RunMode::Inline,
        restart_policy: RestartPolicy::RestartNode,
        wants_credit: delivery.guarantee() == Guarantee::BestEffort,
        guarantee: guarantee_text(delivery),
        memory_ceiling: Some(|peers| Config::new(Delivery::Uniform).memory_ceiling(peers)),
        ..Manifest::new(delivery.name())
    }
}

fn guarantee_text(delivery: Delivery) -> &'static str {
    match delivery {
        Delivery::BestEffort => "if the sender stays up, all that stay up deliver; no failure assumption",
        Delivery::BestEffortFifo => "if the sender stays up, all that stay up deliver, in its order",
        Delivery::Reliable => "all that stay up deliver the same, for any number of failures",
        Delivery::ReliableFifo => {
            "all that stay up deliver the same, each sender's in its order; any number of failures"
        }
        Delivery::ReliableCausal => "all that stay up deliver the same, causes first; any number of failures",
        Delivery::Uniform => "what anyone delivered, all that stay up deliver; f < n/2, no detector needed for safety",
        Delivery::UniformFifo => "what anyone delivered, all that stay up deliver, each sender's in its order; f < n/2",
        Delivery::UniformCausal => "what anyone delivered, all that stay up deliver, causes first; f < n/2",
        // The replicated log has its own manifest.
        Delivery::Total => "",
        Delivery::UniformAllAck => {
            "delivered when every node not suspected holds it; any number of failures, but only under synchrony"
        }
    }
}
