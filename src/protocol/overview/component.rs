//! The component: observes the local node, collects the reports of all nodes for a caller, and answers the calls.
//!
//! During a collection, the timers show its stage: [`Timer::Reports`] is set while reports may arrive, and
//! [`Timer::Answer`] until the callers have their answer.

use super::census::{Census, FileList};
use super::gauges::{GAUGES_MAX, Gauges, NodeGauges};
use super::history::{HISTORY_BYTES_MAX, History, Totals};
use super::local_view::{Contacts, Proofs};
use super::report::{
    Content, Fact, InventoryPage, InventoryRequest, LinkFacts, Message, NodeReport, Route, ServiceFacts, Shortage,
};
use super::survey::{Composition, Round, Survey};
use super::values::{
    ClusterHistory, ClusterVerdict, ComponentOverview, CopiesPage, Health, HistorySpan, MachineUsage, Overview,
    Situation, TimelineEvent,
};
use super::{describe, elapsed_ms};
use crate::base::error::{CallError, Fault};
use crate::base::event::{AnyEvent, EventType};
use crate::base::id::{Incarnation, Kind, NodeId};
use crate::base::time::Time;
use crate::component::{
    Answers, AnyCall, Call, Context, EndReason, Finding, Input, Inspection, Lane, Manifest, NetComponent, PeerChange,
    Proof, Reply, Suspicion, To, Zones,
};
use crate::protocol::election::{LeaderElected, LeaderLost};
use crate::protocol::request::{ComponentRoute, HandlerReply, Request};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The component's name.
pub const NAME: &str = "overview";
/// Time for the local services to answer. The report must still arrive within its round.
const PROBE_TIMEOUT: Duration = Duration::from_millis(300);
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(150);
const REPORTS_TIMEOUT: Duration = Duration::from_millis(400);
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
/// A census without progress for this time is dropped. A large census continues after the answer, for later callers.
const CENSUS_TIMEOUT: Duration = Duration::from_secs(3);
/// Name of the request for an [`Overview`], which the gauges follow. With the parameter `copies_after`, the answer is a
/// [`CopiesPage`].
pub const REQUEST: &str = "nodewright.overview";
/// Maximum number of callers that wait for one collection.
const CALLERS_MAX: usize = 1024;

pub type Cx<'a, 'b> = &'a mut Context<'b, ClusterMonitor>;
/// Calls a local service with the given deadline. The outcome must arrive as [`Signal::Fact`].
pub type Probe = fn(Time, Cx<'_, '_>);
/// Answers one caller at the end of a collection.
type Caller = Box<dyn FnOnce(&ClusterMonitor, &Overview, Cx<'_, '_>) + Send>;

/// The calls to the file ring.
#[derive(Copy, Clone)]
pub struct FileSource {
    /// Reads a page of files, from a state that includes the log index. The outcome is [`Signal::Files`].
    pub list: fn(census: u64, after: Option<Bytes>, index: u64, members: BTreeSet<NodeId>, Cx<'_, '_>),
    /// Lists a page of the local parts, starting after the push `after`. The outcome is [`Signal::Inventory`].
    pub inventory: fn(InventoryRequest, after: Option<(Incarnation, u64)>, Cx<'_, '_>),
}

/// The calls to the other services of the node.
#[derive(Clone, Default)]
pub struct Sources {
    pub probes: Vec<Probe>,
    pub files: Option<FileSource>,
}

/// Measurements that need the operating system or the runtime.
pub trait Host: Send + Sync {
    /// Returns the milliseconds since 1970.
    fn wall_ms(&self) -> u64;
    fn machine(&self) -> MachineUsage;
    fn shortage(&self) -> Option<Shortage>;
    /// Returns why the TLS certificate needs an operator.
    fn certificate_warning(&self) -> Option<String>;
    /// Returns which limit of peers keeps this node from another one.
    fn peer_limit_warning(&self) -> Option<String>;
    /// Returns what the web servers have refused for lack of room, if anything.
    fn overload(&self) -> Option<Gauges>;
    fn links(&self) -> LinkFacts;
    /// Returns the number of broadcast messages that the user has received.
    fn delivered(&self) -> u64;
    fn components(&self) -> Vec<ComponentOverview>;
}

#[derive(Clone, Default)]
pub struct Config {
    pub has: Composition,
    pub sources: Sources,
    /// `None` in the simulator.
    pub host: Option<Arc<dyn Host>>,
    pub disk_warning_bytes: u64,
}

#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum Timer {
    Sample,
    Probes,
    AskAgain,
    Reports,
    Answer,
    Census,
}

pub enum Signal {
    Timer(Timer),
    /// The outcome of the probe with this deadline.
    Fact(Time, Option<Fact>),
    /// A page of files for the census with this id.
    Files(u64, Option<FileList>),
    Inventory(InventoryRequest, Option<InventoryPage>),
}

impl From<Timer> for Signal {
    fn from(timer: Timer) -> Self {
        Signal::Timer(timer)
    }
}

/// A running query of the local services.
struct Probing {
    deadline: Time,
    open: usize,
    facts: ServiceFacts,
    /// The nodes that wait for the report, each with its round.
    askers: BTreeMap<Route, u64>,
}

/// The component that collects overviews. See [the module](super).
#[derive(Default)]
pub struct ClusterMonitor {
    config: Config,
    /// The fields of the own report that need no measurement.
    identity: NodeReport,
    started: Time,
    log_leader: Option<NodeId>,
    probing: Option<Probing>,
    pinged_at: Option<Time>,
    contacts: Contacts,
    proofs: Proofs,
    history: History,
    callers: Vec<Caller>,
    round: Round,
    /// The running census, and the latest complete census.
    counting: Option<Census>,
    census: Option<Census>,
    /// The situation and the nodes of the latest verdict, and the start of that situation.
    situation: Option<(Situation, Vec<String>, Time)>,
    messages_sent: u64,
    /// The gauges of the nodes that have answered in the last collection.
    gauges: Vec<NodeGauges>,
}

impl ClusterMonitor {
    pub fn new(config: Config) -> Self {
        ClusterMonitor { config, ..ClusterMonitor::default() }
    }

    fn wall_ms(&self, now: Time) -> u64 {
        self.config.host.as_ref().map_or(elapsed_ms(Time::ZERO, now), |host| host.wall_ms())
    }

    fn note(&mut self, health: Health, text: String, now: Time) {
        self.history.add_event(TimelineEvent { at_ms: self.wall_ms(now), health, text });
    }

    fn update_contacts(&mut self, cx: Cx<'_, '_>) {
        for (health, text) in self.contacts.update(cx) {
            self.note(health, text, cx.now());
        }
    }

    /// Measures the round trips to all peers, at most once in two seconds.
    fn ping(&mut self, cx: Cx<'_, '_>) {
        if self.pinged_at.is_none_or(|at| elapsed_ms(at, cx.now()) >= 2000) {
            self.pinged_at = Some(cx.now());
            for node in self.contacts.heard() {
                self.send(Route::direct(node), Content::Ping(cx.now()), cx);
            }
        }
    }

    /// Queries the local services. All askers share a running query.
    fn probe(&mut self, asker: Option<(Route, u64)>, cx: Cx<'_, '_>) {
        let probes = &self.config.sources.probes;
        let probing = self.probing.get_or_insert_with(|| {
            let deadline = cx.now() + PROBE_TIMEOUT;
            probes.iter().for_each(|probe| probe(deadline, cx));
            cx.set_timer(Timer::Probes, PROBE_TIMEOUT);
            let facts = ServiceFacts { missing: probes.len(), ..ServiceFacts::default() };
            Probing { deadline, open: probes.len(), facts, askers: BTreeMap::new() }
        });
        if probing.askers.len() < super::NODES_MAX {
            probing.askers.extend(asker);
        }
        if probing.open == 0 {
            self.finish_probes(cx);
        }
    }

    fn add_fact(&mut self, deadline: Time, fact: Option<Fact>, cx: Cx<'_, '_>) {
        // The log returns each write time once, so late answers count too.
        if let Some(Fact::WriteTimes(times)) = &fact {
            self.history.add_writes(times);
        }
        let Some(Probing { open, facts, .. }) = self.probing.as_mut().filter(|it| it.deadline == deadline) else {
            return;
        };
        *open -= 1;
        facts.missing -= usize::from(fact.is_some());
        match fact {
            Some(Fact::Log(log)) => facts.log = Some(log),
            Some(Fact::Rules { conflicts, doubt, wrong_clock, writes_wait }) => {
                (facts.conflicts, facts.doubt, facts.wrong_clock) = (conflicts, doubt, wrong_clock);
                facts.writes_wait = writes_wait;
            }
            Some(Fact::Ring(ring, pause, gauges)) => {
                (facts.ring, facts.ring_pause, facts.ring_gauges) = (Some(ring), pause, gauges);
            }
            Some(Fact::Tasks(tasks)) => facts.tasks = Some(tasks),
            Some(Fact::Collections(collections, budget)) => {
                (facts.collections, facts.budget) = (Some(collections), budget)
            }
            Some(Fact::Names(names)) => facts.names = names,
            Some(Fact::WriteTimes(_)) | None => {}
        }
        if *open == 0 {
            self.finish_probes(cx);
        }
    }

    fn finish_probes(&mut self, cx: Cx<'_, '_>) {
        let Some(Probing { facts, askers, .. }) = self.probing.take() else { return };
        cx.cancel_timer(&Timer::Probes);
        self.update_contacts(cx);
        self.note_leader(&facts, cx);
        if self.history.is_sample_due(cx.now()) {
            self.sample(&facts, cx.now());
        }
        if !askers.is_empty() {
            let report = Box::new(self.own_report(facts, cx.now()));
            for (route, round) in askers {
                self.send(route, Content::Report { round, report: report.clone() }, cx);
            }
        }
    }

    fn own_report(&mut self, services: ServiceFacts, now: Time) -> NodeReport {
        let machine = self.config.host.as_ref().map(|host| host.machine()).unwrap_or_default();
        let warning_bytes = (machine.disk_bytes.unwrap_or(0) / 20).min(1 << 30).max(self.config.disk_warning_bytes);
        let overload = self.config.host.as_ref().and_then(|host| host.overload());
        let shortage = self.config.host.as_ref().and_then(|host| host.shortage());
        NodeReport {
            shortage,
            certificate_warning: self.config.host.as_ref().and_then(|host| host.certificate_warning()),
            peer_limit_warning: self.config.host.as_ref().and_then(|host| host.peer_limit_warning()),
            links: self.config.host.as_ref().map(|host| host.links()).unwrap_or_default(),
            proofs: Some(self.proofs.report(now)),
            up_for_ms: elapsed_ms(self.started, now),
            steady_ms: elapsed_ms(self.contacts.changed_at.max(self.started), now),
            contacts: self.contacts.report(),
            disk_is_low: shortage.is_some() || machine.disk_free_bytes.is_some_and(|free| free < warning_bytes),
            disk_full_in_ms: machine.disk_free_bytes.and_then(|free| self.history.disk_full_in_ms(free, now)),
            settled_index: self.history.settled_index(),
            gauges: services.ring_gauges.iter().chain(&overload).chain(&self.identity.gauges).cloned().collect(),
            machine,
            services,
            ..self.identity.clone()
        }
    }

    fn sample(&mut self, facts: &ServiceFacts, at: Time) {
        let own_health = match &facts.ring {
            _ if facts.missing > 0 => Health::Unknown,
            Some(ring) if ring.repair.is_some() => Health::Busy,
            _ => Health::Well,
        };
        self.history.add_state(&self.identity.name, own_health);
        self.contacts.states().for_each(|(name, health)| self.history.add_state(&name, health));
        // A replica reports 0 while it loads. The jump after the load is no rate.
        let applied = facts.log.as_ref().map(|log| log.applied).filter(|applied| *applied > 0);
        self.history.sample(Totals { at, applied, delivered: self.config.host.as_ref().map(|host| host.delivered()) });
    }

    fn note_leader(&mut self, facts: &ServiceFacts, cx: Cx<'_, '_>) {
        let Some(log) = facts.log.as_ref().filter(|log| log.leader != self.log_leader) else { return };
        self.log_leader = log.leader;
        let (health, name) = match log.leader {
            Some(leader) if leader == cx.me().node => (Health::Well, self.identity.name.as_str()),
            Some(leader) => (Health::Well, self.contacts.name(leader).unwrap_or("Another node")),
            None => (Health::Look, "Nobody"),
        };
        self.note(health, format!("{name} leads"), cx.now());
    }

    fn event(&mut self, event: &AnyEvent, cx: Cx<'_, '_>) {
        if let Some(proof) = event.get::<Proof>().filter(|_| !planted!(self.config.has.mutant, ProofsIgnored)) {
            return self.proofs.add(proof, cx.now());
        }
        if let Some(zones) = event.get::<Zones>() {
            return self.identity.zone = zones.of(cx.me().node).map(String::from);
        }
        if let Some(new) = event.get::<Gauges>().map(Gauges::limited) {
            let own = &mut self.identity.gauges;
            own.retain(|old| (&old.kind, &old.name) != (&new.kind, &new.name));
            return own.extend((own.len() < GAUGES_MAX).then_some(new));
        }
        if let Some(elected) = event.get::<LeaderElected>() {
            self.identity.has_won_election = elected.leader == cx.me();
        } else if event.get::<LeaderLost>().is_some_and(|lost| lost.leader == cx.me()) {
            self.identity.has_won_election = false;
        }
        self.update_contacts(cx);
    }

    fn peer_changed(&mut self, change: &PeerChange, cx: Cx<'_, '_>) {
        self.update_contacts(cx);
        if let PeerChange::Ended { incarnation, why } = change
            && let Some(name) = self.contacts.name(incarnation.node)
        {
            let (health, text) = match why {
                EndReason::Restarted => (Health::Busy, format!("{name} has restarted")),
                EndReason::Excluded => (Health::Down, format!("The others agree that {name} is gone")),
                EndReason::Left => (Health::Down, format!("{name} was stopped")),
            };
            self.note(health, text, cx.now());
        }
    }

    fn tick(&mut self, cx: Cx<'_, '_>) {
        // Ticks at whole seconds give each step of the history exactly one sample.
        let into_second = cx.now().since(Time::ZERO).subsec_nanos();
        cx.set_timer(Timer::Sample, Duration::from_millis(1001) - Duration::from_nanos(into_second.into()));
        self.census.take_if(|census| census.is_expired(cx.now()));
        self.probe(None, cx);
    }

    /// Adds a caller to the running collection, or starts a collection.
    fn collect(&mut self, caller: Caller, cx: Cx<'_, '_>) {
        self.callers.push(caller);
        if self.callers.len() == 1 {
            self.round.start(cx.rng().u64(..));
            cx.set_timer(Timer::AskAgain, ASK_AGAIN_AFTER);
            cx.set_timer(Timer::Reports, REPORTS_TIMEOUT);
            cx.set_timer(Timer::Answer, ANSWER_TIMEOUT);
        }
    }

    fn advance(&mut self, cx: Cx<'_, '_>) {
        if cx.has_timer(&Timer::Reports) {
            let (me, mut heard) = (cx.me().node, self.contacts.heard());
            heard.push(me);
            for route in self.round.open_routes(me, &heard) {
                if self.round.ask_once(route) {
                    self.send(route, Content::AskReport { round: self.round.id }, cx);
                }
            }
            if self.round.open_routes(me, &heard).is_empty() {
                self.finish_round(cx);
            }
        }
        if !self.callers.is_empty() && !cx.has_timer(&Timer::Reports) && self.counting.is_none() {
            self.answer_callers(cx);
        }
    }

    /// Returns the incarnations of the ring members that have answered.
    fn ring_nodes(&self) -> BTreeMap<NodeId, u64> {
        let members = self.round.fresh().filter(|received| received.report.services.ring.is_some());
        members.map(|received| (received.route.node, received.report.incarnation)).collect()
    }

    /// Ends the wait for reports, and starts a census if necessary.
    fn finish_round(&mut self, cx: Cx<'_, '_>) {
        cx.cancel_timer(&Timer::AskAgain);
        cx.cancel_timer(&Timer::Reports);
        let nodes = self.ring_nodes();
        self.counting.take_if(|census| census.nodes != nodes);
        self.census.take_if(|census| !census.covers(&nodes) || census.is_expired(cx.now()));
        if self.counting.is_none() && self.census.as_ref().is_none_or(|census| census.is_due(cx.now())) {
            let routes = self.round.fresh().map(|received| received.route);
            let awaited = routes.filter(|route| nodes.contains_key(&route.node)).collect();
            self.counting = Some(Census::new(self.round.id, cx.now(), nodes, awaited));
            self.list_files(self.round.id, None, cx);
        }
    }

    fn list_files(&mut self, census: u64, after: Option<Bytes>, cx: Cx<'_, '_>) {
        let ring = self.round.reports.get(&cx.me().node).and_then(|own| own.report.services.ring.as_ref());
        let (Some(source), Some(ring)) = (self.config.sources.files, ring) else {
            self.counting = None;
            return;
        };
        // Read at the highest log index that any node reports. A replica that is behind would omit files, and stopping
        // a node would wrongly seem safe.
        let logs = self.round.fresh().filter_map(|received| received.report.services.log.as_ref());
        (source.list)(census, after, logs.map(|log| log.applied).max().unwrap_or(0), ring.members.clone(), cx);
        cx.set_timer(Timer::Census, CENSUS_TIMEOUT);
    }

    fn files_listed(&mut self, id: u64, page: Option<FileList>, cx: Cx<'_, '_>) {
        let Some(census) = self.counting.as_mut().filter(|census| census.id == id) else { return };
        let Some(FileList { files, next }) = page else {
            self.counting = None;
            return;
        };
        census.add_files(files);
        if next.is_some() {
            return self.list_files(id, next, cx);
        }
        for route in census.awaited.clone() {
            self.send(route, Content::AskInventory { census: id }, cx);
        }
    }

    /// Sends a page of the local parts, and reads the next one.
    fn send_inventory(&mut self, request: InventoryRequest, page: InventoryPage, cx: Cx<'_, '_>) {
        let InventoryPage { parts, next } = page;
        self.send(request.asker, Content::Inventory { census: request.census, parts, more: next.is_some() }, cx);
        if let (Some(source), Some(_)) = (self.config.sources.files, next) {
            (source.inventory)(request, next, cx);
        }
    }

    fn survey(&self, cx: Cx<'_, '_>) -> Survey<'_> {
        Survey::new(cx.me().node, cx.now(), &self.config.has, &self.round)
    }

    fn answer_callers(&mut self, cx: Cx<'_, '_>) {
        cx.cancel_timer(&Timer::Answer);
        // The failure detector may have suspected a node during the wait.
        self.update_contacts(cx);
        if let Some(own) = self.round.reports.get_mut(&cx.me().node) {
            own.report.contacts = self.contacts.report();
            own.report.steady_ms = own.report.steady_ms.min(elapsed_ms(self.contacts.changed_at, cx.now()));
        }
        let survey = self.survey(cx);
        let mut overview = describe::overview(&survey, self.census.as_ref().map(|it| it.tally(&survey)).as_ref());
        overview.verdict.for_ms = self.follow_verdict(&overview.verdict, cx.now());
        overview.at_ms = self.wall_ms(cx.now());
        overview.events = self.history.events.iter().cloned().collect();
        overview.components = self.config.host.as_ref().map(|host| host.components()).unwrap_or_default();
        overview.nodes.iter().for_each(|node| self.history.add_state(&node.name, node.health));
        let reports = self.round.fresh().map(|received| &received.report);
        let gauges = reports
            .flat_map(|it| it.gauges.iter().map(|gauges| NodeGauges { node: it.name.clone(), gauges: gauges.clone() }));
        self.gauges = gauges.collect();
        self.gauges.sort_by_cached_key(|it| (it.gauges.kind.clone(), it.gauges.name.clone(), it.node.clone()));
        for caller in std::mem::take(&mut self.callers) {
            caller(self, &overview, cx);
        }
    }

    /// Adds a changed verdict to the timeline. Returns the duration of the situation.
    fn follow_verdict(&mut self, verdict: &ClusterVerdict, now: Time) -> u64 {
        use Situation::{Alone, MajorityLost, NodesDown, OneWay, TwoParts, Unanswered, Well};
        // Nodes watch their links even without callers, so they know when a situation that concerns links has begun.
        // Other situations are dated from the first collection that shows them.
        let is_about_links = matches!(verdict.situation, Alone | MajorityLost | NodesDown | OneWay | TwoParts | Well);
        let steady_ms = self.round.fresh().map(|received| received.report.steady_ms).min().filter(|_| is_about_links);
        let since = match &self.situation {
            // A slow answer is no change of the cluster.
            _ if verdict.situation == Unanswered => return 0,
            Some((situation, nodes, since)) if (*situation, nodes) == (verdict.situation, &verdict.nodes) => *since,
            None if is_about_links => Time::ZERO,
            _ => {
                self.note(verdict.health, verdict.headline.trim_end_matches('.').into(), now);
                if is_about_links && verdict.situation < Alone { Time::ZERO } else { now }
            }
        };
        self.situation = Some((verdict.situation, verdict.nodes.clone(), since));
        elapsed_ms(since, now).min(steady_ms.unwrap_or(u64::MAX))
    }

    fn send(&mut self, route: Route, content: Content, cx: Cx<'_, '_>) {
        let message = Message { from: cx.me().node, to: route.node, content };
        match route.through.unwrap_or(route.node) {
            next if next == cx.me().node => self.receive(next, message, cx),
            next => self.transmit(next, &message, cx),
        }
    }

    fn transmit(&mut self, next: NodeId, message: &Message, cx: Cx<'_, '_>) {
        let Some(peer) = cx.members().get(next).filter(|peer| peer.connected) else { return };
        let lane = match message.content {
            Content::AskInventory { .. } => Lane::Control,
            Content::Inventory { .. } => Lane::Data,
            // Requests for a silent node must not pile up in the link.
            _ => Lane::Probe,
        };
        self.messages_sent += 1;
        let body = if let Content::Report { report, .. } = &message.content { report.body() } else { Vec::new() };
        cx.send_with(To::Incarnation(peer.incarnation), lane, message, &body);
    }

    fn receive(&mut self, sender: NodeId, message: Message, cx: Cx<'_, '_>) {
        let back = Route { node: message.from, through: (sender != message.from).then_some(sender) };
        if message.to != cx.me().node {
            // A message is forwarded at most once, so it cannot circle.
            if back.through.is_none() {
                self.transmit(message.to, &message, cx);
            }
            return;
        }
        match message.content {
            Content::Ping(sent) => self.send(back, Content::Pong(sent), cx),
            Content::Pong(sent) => self.contacts.measured(sender, cx.now().since(sent)),
            Content::AskReport { round } => {
                self.ping(cx);
                self.probe(Some((back, round)), cx);
            }
            // The census covers only the nodes that have answered during the round.
            Content::Report { round, report } if round == self.round.id && cx.has_timer(&Timer::Reports) => {
                self.round.receive(back, *report, cx.now());
            }
            Content::Report { .. } => {}
            Content::AskInventory { census } => {
                if let Some(source) = self.config.sources.files {
                    (source.inventory)(InventoryRequest { asker: back, census }, None, cx);
                }
            }
            Content::Inventory { census: id, parts, more } => {
                let Some(census) = self.counting.as_mut().filter(|census| census.id == id) else { return };
                census.add_inventory(back.node, parts, more);
                if census.awaited.is_empty() {
                    self.census = self.counting.take();
                } else {
                    cx.set_timer(Timer::Census, CENSUS_TIMEOUT);
                }
            }
        }
    }

    fn after_collection<Q: Call<Error = CallError>>(
        &mut self,
        reply: Reply<Q>,
        cx: Cx<'_, '_>,
        answer: impl FnOnce(&Self, &Overview, Cx<'_, '_>) -> Result<Q::Reply, CallError> + Send + 'static,
    ) {
        if self.callers.len() >= CALLERS_MAX {
            return reply.send(Err(CallError::Refused("too many callers wait for the overview: try again".into())), cx);
        }
        self.collect(Box::new(move |monitor, overview, cx| reply.send(answer(monitor, overview, cx), cx)), cx);
    }

    fn copies(&self, after: &str, limit: usize, cx: Cx<'_, '_>) -> Result<CopiesPage, CallError> {
        match &self.census {
            Some(census) => Ok(census.page(after, limit, &self.survey(cx))),
            None if self.config.has.files => {
                Err(CallError::Refused("the copies are not counted yet: try again".into()))
            }
            None => Ok(CopiesPage::default()),
        }
    }
}

impl NetComponent for ClusterMonitor {
    const NAME: &'static str = NAME;
    const HAS_PINNED_MESSAGES: bool = true;
    type Message = Message;
    type Signal = Signal;

    fn manifest(&self) -> Manifest {
        Manifest {
            requires: vec!["failure_detector"],
            subscribes: vec![
                EventType::of::<Suspicion>(),
                EventType::of::<LeaderElected>(),
                EventType::of::<LeaderLost>(),
                EventType::of::<Gauges>(),
                EventType::of::<Proof>(),
                EventType::of::<Zones>(),
            ],
            guarantee: "answers within 500 ms; votes and copies count only if their node has answered",
            memory_ceiling: Some(|_| HISTORY_BYTES_MAX),
            ..Manifest::new(NAME)
        }
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Started(start) => {
                self.started = cx.now();
                self.identity.name = start.name.to_string();
                self.identity.incarnation = start.me.number.0;
                self.identity.is_configured_voter = start.voter;
                self.identity.configured_voters = u16::try_from(start.voters).unwrap_or(u16::MAX);
                self.note(Health::Well, format!("{} starts", start.name), cx.now());
                cx.set_timer(Timer::Sample, Duration::from_secs(1));
            }
            Input::Message { from, mut head, body, .. } if !from.node.is_client() => {
                if let Content::Report { report, .. } = &mut head.content {
                    report.read_body(&body);
                }
                self.receive(from.node, head, cx);
            }
            Input::Peer(change) => self.peer_changed(change, cx),
            Input::Event(event) => self.event(event, cx),
            Input::Signal(Signal::Timer(Timer::Sample)) => self.tick(cx),
            Input::Signal(Signal::Timer(Timer::Probes)) => self.finish_probes(cx),
            Input::Signal(Signal::Timer(Timer::AskAgain)) => self.round.retry(),
            Input::Signal(Signal::Timer(Timer::Reports)) => self.finish_round(cx),
            Input::Signal(Signal::Timer(Timer::Answer)) => self.answer_callers(cx),
            Input::Signal(Signal::Timer(Timer::Census)) => self.counting = None,
            Input::Signal(Signal::Fact(deadline, fact)) => self.add_fact(deadline, fact, cx),
            Input::Signal(Signal::Files(census, page)) => self.files_listed(census, page, cx),
            Input::Signal(Signal::Inventory(request, Some(page))) => self.send_inventory(request, page, cx),
            _ => {}
        }
        Ok(())
    }

    fn flush(&mut self, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        self.advance(cx);
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        into.row("messages sent", self.messages_sent);
    }
}

/// Collects the state of all nodes.
pub struct ReadOverview;

/// Reads the gauges of the last collection.
pub struct ReadGauges;

/// Describes a failure for which clients should avoid this node: its log fails, or a service fails that works on
/// another node.
pub struct ReadOwnFailure;

/// Reads the local samples.
pub struct ReadHistory(pub HistorySpan);

/// Lists the copies of the files whose names follow `after`.
pub struct ReadCopies {
    pub after: String,
    pub limit: usize,
}

struct ClientRequest(Request);

/// Returns the route for [`REQUEST`].
pub fn route() -> ComponentRoute {
    ComponentRoute { component: Kind::of(NAME), wrap: |request| AnyCall::new(ClientRequest(request)) }
}

macro_rules! calls {
    ($($call:ty => $reply:ty),*) => {$(
        impl Call for $call {
            type To = ClusterMonitor;
            type Reply = $reply;
            type Error = CallError;
        }
    )*};
}

calls!(ReadOverview => Overview, ReadHistory => ClusterHistory, ReadCopies => CopiesPage, ClientRequest => HandlerReply);
calls!(ReadGauges => Vec<NodeGauges>, ReadOwnFailure => Option<String>);

impl Answers<ReadOverview> for ClusterMonitor {
    fn answer(&mut self, _: ReadOverview, reply: Reply<ReadOverview>, cx: Cx<'_, '_>) {
        self.after_collection(reply, cx, |_, overview, _| Ok(overview.clone()));
    }
}

impl Answers<ReadOwnFailure> for ClusterMonitor {
    fn answer(&mut self, _: ReadOwnFailure, reply: Reply<ReadOwnFailure>, cx: Cx<'_, '_>) {
        let mut failures = self.proofs.report(cx.now());
        failures.retain(|proof| proof.finding == Finding::Fails);
        if failures.is_empty() {
            return reply.send(Ok(None), cx);
        }
        self.after_collection(reply, cx, move |monitor, _, cx| {
            let survey = monitor.survey(cx);
            let counts = |it: &&Proof| it.service == Proof::LOG || survey.all().any(|node| node.serves(&it.service));
            Ok(failures
                .iter()
                .find(counts)
                .map(|it| format!("its {} fails: {}. {}", it.service, it.cause, it.next_step)))
        });
    }
}

impl Answers<ReadCopies> for ClusterMonitor {
    fn answer(&mut self, ReadCopies { after, limit }: ReadCopies, reply: Reply<ReadCopies>, cx: Cx<'_, '_>) {
        self.after_collection(reply, cx, move |monitor, _, cx| monitor.copies(&after, limit, cx));
    }
}

impl Answers<ReadGauges> for ClusterMonitor {
    fn answer(&mut self, _: ReadGauges, reply: Reply<ReadGauges>, cx: Cx<'_, '_>) {
        reply.send(Ok(self.gauges.clone()), cx);
    }
}

impl Answers<ReadHistory> for ClusterMonitor {
    fn answer(&mut self, ReadHistory(span): ReadHistory, reply: Reply<ReadHistory>, cx: Cx<'_, '_>) {
        let start_ms = self.wall_ms(cx.now()).saturating_sub(elapsed_ms(Time::ZERO, cx.now()));
        // Whole seconds keep the time of a point the same in each answer.
        reply.send(Ok(self.history.read(span, start_ms / 1000 * 1000)), cx);
    }
}

impl Answers<ClientRequest> for ClusterMonitor {
    fn answer(&mut self, ClientRequest(request): ClientRequest, reply: Reply<ClientRequest>, cx: Cx<'_, '_>) {
        let after = request.param("copies_after").map(String::from);
        self.after_collection(reply, cx, move |monitor, overview, cx| {
            let encoded = match after {
                Some(after) => postcard::to_vec(&monitor.copies(&after, usize::MAX, cx)?),
                None => postcard::to_vec(&(overview, &monitor.gauges)),
            };
            encoded.map(|bytes| HandlerReply::Done(bytes.into())).map_err(|error| CallError::Failed(error.to_string()))
        });
    }
}
