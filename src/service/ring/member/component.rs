//! The ring member component, which dispatches all inputs.

use super::cleanup::Expiry;
use super::cluster_commands::ClusterCommand;
use super::commands::PendingCommand;
use super::config::Config;
use super::connections::ClientConnections;
use super::forgetting::{Forgetting, Question};
use super::meeting::Invited;
use super::message::{Message, PartRequest, ReplyWithBytes};
use super::metadata_client::{
    MetadataCaller, MetadataClient, MetadataReply, MetadataRequest, PendingMetadataRequest, TIMEOUT,
};
use super::part_client::{PartClient, ReplyTarget, RequestSource};
use super::pull_session::PullSession;
use super::push::Push;
use super::rebalance::Rebalance;
use super::reconciler::{Doing, Reconciler};
use super::repair::Repairs;
use super::roster::Roster;
use super::topology::{NodeHealth, Topology};
use super::unknown::Unknown;

use super::{ClientId, part_store};
use crate::component::{
    Context, Input, Inspection, Manifest, NetComponent, PeerChange, RestartPolicy, StreamId, StreamInput,
};
use crate::error::{CallError, Fault};
use crate::event::EventType;
use crate::id::NodeId;
use crate::protocol::failure_detector::Suspicion;
use crate::protocol::membership::VoterSet;
use crate::protocol::replicated_log::{
    LogLeader, LogMembers, MembersOverdue, RemoveMember, ReplicaDisabled, ReplicaStatus,
};
use crate::protocol::replicated_map::List;
use crate::service::ring::manifest::FileManifest;
use crate::service::ring::part_log::PartId;
use crate::service::ring::part_store::{PartCallError, StoredPartInfo};
use crate::service::ring::text::RingRequest;
use crate::service::ring::text::reply::RingReply;
use crate::time::Time;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The component's name.
pub const NAME: &str = "ring";
/// Interval between deadline checks.
const TICK: Duration = Duration::from_millis(100);

/// The component's timers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Timer {
    /// Checks deadlines.
    Tick,
    /// Retries requests to the map.
    Again,
}

/// The component that serves the ring's clients on one node. See [the module](super).
pub struct RingMember {
    pub(super) config: Config,
    pub(super) name: Arc<str>,
    pub(super) clients: ClientConnections,
    pub(super) pushes: BTreeMap<ClientId, Push>,
    pub(super) readings: BTreeMap<ClientId, PullSession>,
    pub(super) verbs: BTreeMap<ClientId, PendingCommand>,
    pub(super) chores: BTreeMap<ClientId, ClusterCommand>,
    pub(super) pushed: u64,
    pub(super) asking: PartClient,
    pub(super) mapping: MetadataClient,
    pub(super) health: NodeHealth,
    pub(super) topology: Topology,
    pub(super) roster: Roster,
    pub(super) forgetting: Forgetting,
    pub(super) following: Reconciler,
    pub(super) expiry: Expiry,
    pub(super) refills: Repairs,
    pub(super) unknown: Unknown,
    pub(super) rebalance: Rebalance,
    pub(super) invited: Invited,
    /// Requests that arrived before this node knew the ring's members.
    pub(super) early: Vec<(ClientId, RingRequest)>,
    pub(super) started: Time,
    /// How many nodes are configured.
    pub(super) voters: usize,
    /// Clients that wait for memory, in order of arrival.
    pub(super) queue: VecDeque<ClientId>,
    /// This node has applied its own removal from the log.
    pub(super) is_removed: bool,
    pub(super) knows_leader: bool,
    /// The voters of the log, without those that a warning has named since the voters last changed.
    pub(super) unreported_voters: BTreeSet<NodeId>,
}

pub(super) type Cx<'a, 'b> = &'a mut Context<'b, RingMember>;

impl RingMember {
    /// Creates a member with these settings.
    pub fn new(config: Config) -> Self {
        RingMember {
            config,
            name: Arc::from(""),
            clients: ClientConnections::default(),
            pushes: BTreeMap::new(),
            readings: BTreeMap::new(),
            verbs: BTreeMap::new(),
            chores: BTreeMap::new(),
            pushed: 0,
            asking: PartClient::default(),
            mapping: MetadataClient::default(),
            health: NodeHealth::default(),
            topology: Topology::default(),
            roster: Roster::default(),
            forgetting: Forgetting::default(),
            following: Reconciler::default(),
            expiry: Expiry::default(),
            refills: Repairs::default(),
            unknown: Unknown::default(),
            rebalance: Rebalance::default(),
            invited: Invited::default(),
            early: Vec::new(),
            started: Time::ZERO,
            voters: 0,
            queue: VecDeque::new(),
            is_removed: false,
            knows_leader: false,
            unreported_voters: BTreeSet::new(),
        }
    }

    pub(super) fn wall_ms(&self, cx: Cx<'_, '_>) -> u64 {
        (self.config.wall_ms)(cx.now())
    }

    /// Passes the replies of part stores to the operations that wait for them.
    fn hear_answers(&mut self, cx: Cx<'_, '_>) {
        while let Some((why, node, got)) = self.asking.next_answer() {
            if got.is_none() {
                self.health.doubt(node, cx.now());
            }
            self.hear(why, node, got, cx);
        }
    }

    fn hear(&mut self, why: ReplyTarget, node: NodeId, got: Option<ReplyWithBytes>, cx: Cx<'_, '_>) {
        match why {
            ReplyTarget::Push(client, step) => self.push_heard(client, step, node, got, cx),
            ReplyTarget::Read(client, asked) => self.reading_heard(client, asked, node, got, cx),
            ReplyTarget::Refill(asked) => self.refill_heard(asked, node, got, cx),
            ReplyTarget::Move(asked) => self.move_heard(asked, node, got, cx),
            ReplyTarget::Scrub(client) => self.scrub_heard(client, node, got, cx),
            ReplyTarget::Drain(client, part) => self.drain_heard(client, part, got, cx),
            ReplyTarget::Forgetting(part) => self.forgetting.answer(part, got.is_some_and(|got| got.has_copy())),
            ReplyTarget::Sweep(client) => self.heal_heard(client, node, cx),
            ReplyTarget::Nothing => {}
        }
    }

    /// Passes a reply of the map to the client's running operation.
    pub(super) fn client_metadata_reply(&mut self, client: ClientId, told: MetadataReply, cx: Cx<'_, '_>) {
        if self.pushes.contains_key(&client) {
            self.push_told(client, told, cx);
        } else if self.readings.contains_key(&client) {
            self.reading_told(client, told, cx);
        } else if self.chores.contains_key(&client) {
            self.chore_told(client, told, cx);
        } else {
            self.verb_told(client, told, cx);
        }
    }

    fn stream(&mut self, id: StreamId, input: StreamInput, cx: Cx<'_, '_>) {
        match input {
            StreamInput::Opened { peer: None, name } => self.connected(id, &name, cx),
            StreamInput::Opened { peer: Some(_), .. } => {
                cx.stream(id, crate::component::StreamOp::Reset("ring members must send messages, not streams".into()));
            }
            StreamInput::Chunk(bytes) => self.client_said(id, bytes, cx),
            StreamInput::Writable(bytes) => self.client_takes(id, bytes, cx),
            StreamInput::Finished => self.client_finished(id, cx),
            StreamInput::Reset(_) => self.client_gone(id, cx),
        }
    }

    fn signal(&mut self, signal: Signal, cx: Cx<'_, '_>) {
        match signal {
            Signal::Timer(Timer::Tick) => self.tick(cx),
            Signal::Timer(Timer::Again) => self.wish_again(cx),
            Signal::Map(open, told) => self.map_answered(open, told, cx),
            Signal::Served(from, got) => self.served(from, got, cx),
            Signal::Inventory(stock) => self.has_inventory(stock, cx),
            Signal::Followed(doing, answer) => self.follow_answered(doing, answer, cx),
            Signal::Counted(stock) => self.counted(stock, cx),
            Signal::Refilled(part, done) => self.refilled(part, done, cx),
            Signal::LogStatus(status) => self.log_known(status),
            Signal::Contents(contents) => self.contents_known(contents, cx),
            Signal::Rebuild(client, files) => self.rebuild(client, files, cx),
            Signal::Vote(client, answer) => self.vote_told(client, answer, cx),
        }
    }

    /// Dispatches replies and reads further requests until no work is left.
    pub(super) fn advance(&mut self, cx: Cx<'_, '_>) {
        self.hear_answers(cx);
        while self.serve_ready(cx) {
            self.hear_answers(cx);
        }
        while let Some(question) = self.forgetting.next(cx.now()) {
            match question {
                Question::Map(List { prefix, after, limit, level }) => {
                    let request = MetadataRequest::List { prefix, after, limit, level };
                    self.send_metadata_request(MetadataCaller::Forgetting, request, TIMEOUT, cx);
                }
                Question::Has(node, part) => {
                    let (request, target) = (PartRequest::Has(part), ReplyTarget::Forgetting(part));
                    self.send_part_request(node, request, bytes::Bytes::new(), target, TIMEOUT, cx);
                }
            }
        }
    }

    fn tick(&mut self, cx: Cx<'_, '_>) {
        let now = cx.now();
        self.asking.late(now);
        self.topology_tick(cx);
        self.meeting_tick(cx);
        self.early_tick(cx);
        self.clients_tick(cx);
        self.memory_tick(cx);
        self.following_tick(cx);
        self.expiry_tick(cx);
        self.refill_tick(cx);
        self.unknown_tick(cx);
        self.rebalance_tick(cx);
        self.drain_tick(cx);
        self.vote_tick(cx);
        cx.set_timer(Timer::Tick, TICK);
    }
}

/// Timers, and answers of other components.
pub enum Signal {
    /// A timer has fired.
    Timer(Timer),
    /// The replicated map has answered this request.
    Map(PendingMetadataRequest, Result<MetadataReply, CallError>),
    /// The part store has answered a member's request; `None` if the call failed.
    Served(RequestSource, Option<ReplyWithBytes>),
    /// The part store has listed its parts at the start of this node.
    Inventory(Result<Vec<StoredPartInfo>, PartCallError>),
    /// The part store has executed a command of the reconciler.
    Followed(Doing, Result<u16, PartCallError>),
    /// The part store has listed its parts for an inventory check.
    Counted(Result<Vec<StoredPartInfo>, PartCallError>),
    /// The part store has finished a step of the repair of this part.
    Refilled(PartId, Result<(), PartCallError>),
    /// The log has reported its status.
    LogStatus(Result<ReplicaStatus, CallError>),
    /// The part store has listed all contents, for the search for contents that are missing from the map.
    Contents(Result<Vec<FileManifest>, PartCallError>),
    /// The part store has listed its files for a client that restores them.
    Rebuild(ClientId, Result<Vec<FileManifest>, PartCallError>),
    /// The log has answered the last step of a client's drain or forget.
    Vote(ClientId, RingReply),
}

impl From<Timer> for Signal {
    fn from(timer: Timer) -> Self {
        Signal::Timer(timer)
    }
}

impl NetComponent for RingMember {
    const NAME: &'static str = NAME;
    type Message = Message;
    type Signal = Signal;

    fn manifest(&self) -> Manifest {
        Manifest {
            provides: vec![NAME],
            requires: vec!["replicated_map", part_store::NAME, "failure_detector"],
            subscribes: vec![
                EventType::of::<Suspicion>(),
                EventType::of::<LogLeader>(),
                EventType::of::<VoterSet>(),
                EventType::of::<LogMembers>(),
                EventType::of::<MembersOverdue>(),
                EventType::of::<ReplicaDisabled>(),
            ],
            restart_policy: RestartPolicy::RestartNode,
            client_protocols: vec![b""],
            guarantee: "an acknowledged file is synced in all its copies and committed by a majority; a read \
                        returns the pushed bytes, or the connection is reset; writes need a majority, and so do \
                        reads unless the client accepts older content",
            memory_ceiling: Some(|_| super::memory::MEMORY_BYTES_MAX),
            ..Manifest::new(NAME)
        }
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Started(boot) => {
                self.name = boot.name.clone();
                self.started = cx.now();
                self.voters = boot.voters;
                self.start_reconciling(cx);
                cx.set_timer(Timer::Tick, TICK);
            }
            Input::Message { from, head, body } => self.receive_message(from, head, body, cx),
            Input::Peer(PeerChange::Known { incarnation, .. }) => self.health.restarted(incarnation.node),
            Input::Peer(&PeerChange::Ended { incarnation: over, .. }) => self.asking.ended(over),
            Input::Event(event) => {
                if let Some(suspicion) = event.get::<Suspicion>() {
                    self.health.suspicion(suspicion.incarnation, suspicion.suspected, cx.now());
                    if suspicion.suspected {
                        self.asking.suspected(suspicion.incarnation, cx.now());
                    }
                }
                if let Some(leader) = event.get::<LogLeader>() {
                    self.expiry.leads = leader.node == Some(cx.me().node);
                    self.knows_leader = leader.node.is_some();
                }
                if let Some(voters) = event.get::<VoterSet>() {
                    self.unreported_voters = voters.seats.iter().map(|seat| seat.node).collect();
                }
                if let Some(members) = event.get::<LogMembers>() {
                    self.roster.follow(members);
                }
                if let Some(MembersOverdue(nodes)) = event.get()
                    && let Some(node) = self.forgetting.overdue(nodes, cx.now())
                {
                    cx.call_and_forget(RemoveMember { node }, cx.now() + TIMEOUT);
                }
                if let Some(disabled) = event.get::<ReplicaDisabled>() {
                    self.replica_disabled(disabled, cx);
                }
            }
            Input::Signal(signal) => self.signal(signal, cx),
            Input::Stream { id, input } => self.stream(id, input, cx),
            _ => {}
        }
        self.advance(cx);
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        into.row("clients", self.clients.len());
        into.row("pushes", self.pushes.len());
        into.row("reads", self.readings.len());
        into.row("open part requests", self.asking.under_way());
        into.row("members", self.topology.text());
        into.row("pending store actions", self.following.waiting());
        into.row("to be repaired", self.refills.waiting());
        into.row("repaired", self.refills.fetched);
    }
}
