//! The broadcast component: accepts requests, sends each batch once, stores batches,
//! and delivers them when the delivery guarantee is met.
//!
//! Input handlers only record arrivals. After a run of inputs, [`NetComponent::flush`]
//! broadcasts, delivers, releases, acknowledges and reports once. So the cost
//! is per batch and per flush, not per message.

use super::best_effort::BestEffort;
use super::config::Config;
use super::flow_control::FlowControl;
use super::inquiry::{Hole, Inquiry};
use super::join::JoinState;
use super::message::Message;
use super::observers::{ObserverState, ObserverStreams};
use super::old_causes::OldCauses;
use super::origin_log::{OriginLog, Vouches};
use super::progress::DeliveryProgress;
use super::requests::BroadcastRequest;
use super::voter_changes::PendingVoterSets;
use super::voters::{CONFIGURED, VoterTable};
use super::{Guarantee, Order, manifest};
use crate::base::error::Fault;
use crate::base::id::{Incarnation, Kind, MessageId, NodeId};
use crate::component::{
    Context, Input, Inspection, Manifest, Members, ModelState, NetComponent, NotCompared, PeerChange, PeerRole,
    RequestNumber, RequestState, StartInfo,
};
use crate::protocol::failure_detector::Suspicion;
use crate::protocol::membership::{MemberSet, RemovedFromLog};
use crate::protocol::ordering::causal::{Causal, Waiting};
use crate::protocol::ordering::older_ends::OlderEnds;
use std::collections::{BTreeMap, BTreeSet};

pub(super) type Cx<'a, 'b> = &'a mut Context<'b, Broadcast>;

/// The component that implements one delivery guarantee. Its name is
/// [`Delivery::name`](super::Delivery::name).
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Broadcast {
    pub(super) config: NotCompared<Config>,
    pub(super) guarantee: Guarantee,
    pub(super) kind: Kind,
    #[cfg(feature = "lab")]
    pub(super) mutant: Option<super::Mutant>,
    pub(super) me: Incarnation,
    /// Whether this node is listed, as a voter or a learner. An observer receives only from its sync source.
    pub(super) voter: bool,
    pub(super) voters: VoterTable,
    pub(super) lists: PendingVoterSets,
    pub(super) origins: BTreeMap<Incarnation, OriginLog>,
    /// The most recently retired origins of each node, with their last batch numbers.
    /// All their other state is deleted.
    pub(super) closed: BTreeMap<Incarnation, u64>,
    /// The entries that have left `closed`.
    pub(super) older_ends: OlderEnds,
    /// Whether an origin has found no room. The next flush then ends this incarnation.
    pub(super) has_missed_origin: bool,
    pub(super) causal: Option<Causal>,
    pub(super) joining: JoinState,
    pub(super) pressure: FlowControl,
    pub(super) receipts: DeliveryProgress,
    pub(super) best_effort: BestEffort,
    pub(super) feeds: ObserverStreams,
    pub(super) listening: ObserverState,
    pub(super) dropped: NotCompared<Dropped>,
    /// Origins to look at in the next flush.
    pub(super) dirty: Vec<Incarnation>,
    pub(super) deliveries: u64,
    /// What the mutants delivered too early.
    pub(super) already: BTreeSet<(Incarnation, u64)>,
    pub(super) scratch: NotCompared<Vec<u64>>,
    /// The bytes that the links may keep for voters that have never connected.
    pub(super) bytes_for_absent: NotCompared<u64>,
    pub(super) repair_set: bool,
    /// The last question about causes beyond the known end of a retired origin.
    pub(super) lost_causes: Inquiry<Waiting>,
    /// The last question about causes whose sender this node has never met.
    pub(super) unmet_causes: Inquiry<Incarnation>,
    /// The last question about batches that a peer has released.
    pub(super) holes: Inquiry<Hole>,
    pub(super) old_causes: OldCauses,
    pub(super) requests: Vec<BroadcastRequest>,
    pub(super) next_seq: u64,
}

/// Named timers.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    Repair,
    Patience,
    Absent,
    ColdStart,
    Answers,
}

/// Messages that were dropped, by reason.
#[derive(Clone, Debug, Default)]
pub(super) struct Dropped {
    /// Messages from or about an unknown or earlier incarnation.
    pub(super) unknown: u64,
    pub(super) malformed: u64,
    pub(super) duplicates: u64,
    /// Batches that were too far ahead or exceeded the memory limit. Repair requests them later.
    pub(super) no_room: u64,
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
            lists: PendingVoterSets::default(),
            origins: BTreeMap::new(),
            closed: BTreeMap::new(),
            older_ends: OlderEnds::default(),
            has_missed_origin: false,
            causal: causal.then(Causal::default),
            joining: JoinState::default(),
            pressure: FlowControl::default(),
            receipts: DeliveryProgress::default(),
            best_effort: BestEffort::default(),
            feeds: ObserverStreams::default(),
            listening: ObserverState::default(),
            dropped: NotCompared::default(),
            dirty: Vec::new(),
            deliveries: 0,
            already: BTreeSet::new(),
            scratch: NotCompared::default(),
            bytes_for_absent: NotCompared(0),
            repair_set: false,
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
    pub(super) fn stores_batches(&self) -> bool {
        self.guarantee != Guarantee::BestEffort
    }

    /// Returns which batches this node acknowledges and reports.
    pub(super) fn vouches(&self) -> Vouches {
        let may_lose_causes = self.guarantee == Guarantee::Reliable && self.causal.is_some();
        if may_lose_causes && !planted!(self.mutant, LostCauseSkipped) { Vouches::Delivered } else { Vouches::Stored }
    }

    /// Creates the component with a deliberate bug.
    #[cfg(feature = "lab")]
    pub fn mutant(config: Config, mutant: super::Mutant) -> Self {
        let mut broadcast = Broadcast { mutant: Some(mutant), ..Broadcast::new(config) };
        match mutant {
            super::Mutant::DeliverOnArrival => broadcast.causal = None,
            super::Mutant::LamportForVectors => broadcast.causal = broadcast.causal.map(|_| Causal::by_one_number()),
            super::Mutant::ForgetsEnds => broadcast.causal = broadcast.causal.map(|_| Causal::forgetting_ends()),
            super::Mutant::CountAcrossLists => broadcast.voters.counts_all = true,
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
        self.begin_under_list(cx);
    }

    /// Starts operating under the current voter set, after a node start or a switch of sets.
    pub(super) fn begin_under_list(&mut self, cx: Cx<'_, '_>) {
        let counts = self.guarantee == Guarantee::Uniform && self.voter;
        let at_once = planted!(self.mutant, MoveAtOnce) && self.joining.under > 0;
        self.joining.joined = !counts || at_once || planted!(self.mutant, CountAmnesiacAcks);
        if self.joining.joined && self.voter {
            self.joining.under = self.voters.version;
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
                    self.best_effort.greet(*incarnation, cx);
                    self.voter_joined(*incarnation, name.clone(), cx);
                }
            }
            PeerChange::Connected(_) | PeerChange::Disconnected(_) => {
                self.listening.follow_connection(&mut self.best_effort, cx)
            }
            PeerChange::Ended { incarnation, why } => {
                let known = cx.ended_peer().or(cx.members().get(incarnation.node)).map(|peer| peer.role);
                self.best_effort.ended(*incarnation, &mut self.receipts);
                if cx.ended_peer().is_some() {
                    self.fail_requests_for(incarnation.node);
                }
                self.feeds.end(*incarnation);
                // An unknown peer must be a voter: other ends are reported only for connected peers.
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
            self.relay_held(suspicion.incarnation, cx);
        }
        self.touch_all();
    }

    fn timer(&mut self, timer: Timer, cx: Cx<'_, '_>) {
        match timer {
            Timer::Repair => self.repair(cx),
            Timer::Patience => self.check_stalled_peers(cx),
            Timer::Absent => {
                self.voters.absent_given_up = true;
                self.touch_all();
            }
            Timer::ColdStart => self.joining.waited = true,
            Timer::Answers => self.holes.expire(),
        }
    }

    /// Marks an origin for processing in the next flush.
    pub(super) fn mark_changed(&mut self, incarnation: Incarnation) {
        if let Some(origin) = self.origins.get_mut(&incarnation)
            && !std::mem::replace(&mut origin.dirty, true)
        {
            self.dirty.push(incarnation);
        }
    }

    pub(super) fn touch_all(&mut self) {
        for (incarnation, origin) in &mut self.origins {
            if !std::mem::replace(&mut origin.dirty, true) {
                self.dirty.push(*incarnation);
            }
        }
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
        manifest::of(self.config.delivery)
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
                self.best_effort.credit(incarnation, bytes, self.pressure.is_paused(), &mut self.receipts);
            }
            Input::Consumed { channel, bytes } => self.consumed(channel, bytes, cx),
            _ => {}
        }
        Ok(())
    }

    fn flush(&mut self, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        // Nobody repeats what this node has dropped, so it must not go on as if it had everything.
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
        self.watch_memory(cx);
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
