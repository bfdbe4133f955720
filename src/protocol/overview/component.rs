//! The component: dispatches inputs, and observes the local node.

use super::census::{Census, FileList};
use super::contacts::Contacts;
use super::elapsed_ms;
use super::gauges::{GAUGES_MAX, Gauges, NodeGauges};
use super::history::{HISTORY_BYTES_MAX, History, Totals};
use super::proofs::Proofs;
use super::report::{
    Content, Fact, InventoryPage, InventoryRequest, LinkFacts, Message, NodeReport, Route, ServiceFacts, Shortage,
};
use super::round::Round;
use super::survey::Composition;
use super::values::{ComponentOverview, Health, MachineUsage, Overview, Situation, TimelineEvent};
use crate::base::error::Fault;
use crate::base::event::{AnyEvent, EventType};
use crate::base::id::{Incarnation, NodeId};
use crate::base::time::Time;
use crate::component::{
    Context, EndReason, Input, Inspection, Manifest, NetComponent, PeerChange, Proof, Suspicion, Zones,
};
use crate::protocol::election::{LeaderElected, LeaderLost};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The component's name.
pub const NAME: &str = "overview";
/// Time for the local services to answer. The report must still arrive within its round.
const PROBE_TIMEOUT: Duration = Duration::from_millis(300);

pub type Cx<'a, 'b> = &'a mut Context<'b, ClusterMonitor>;
/// Calls a local service with the given deadline. The outcome must arrive as [`Signal::Fact`].
pub type Probe = fn(Time, Cx<'_, '_>);
/// Answers one caller at the end of a collection.
pub(super) type Caller = Box<dyn FnOnce(&ClusterMonitor, &Overview, Cx<'_, '_>) + Send>;

/// The calls to the file ring.
#[derive(Copy, Clone)]
pub struct FileSource {
    /// Reads a page of files, from a state that includes the log index. The outcome is [`Signal::Files`].
    pub list: fn(census: u64, after: Option<Bytes>, index: u64, members: BTreeSet<NodeId>, Cx<'_, '_>),
    /// Lists a page of the local parts, behind a push. The outcome is [`Signal::Inventory`].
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
    pub(super) config: Config,
    /// The fields of the own report that need no measurement.
    identity: NodeReport,
    started: Time,
    log_leader: Option<NodeId>,
    probing: Option<Probing>,
    pinged_at: Option<Time>,
    pub(super) contacts: Contacts,
    pub(super) proofs: Proofs,
    pub(super) history: History,
    pub(super) callers: Vec<Caller>,
    pub(super) round: Round,
    /// The running census, and the latest complete census.
    pub(super) counting: Option<Census>,
    pub(super) census: Option<Census>,
    /// The situation and the nodes of the latest verdict, and the start of that situation.
    pub(super) situation: Option<(Situation, Vec<String>, Time)>,
    pub(super) messages_sent: u64,
    /// The gauges of the nodes that have answered in the last collection.
    pub(super) gauges: Vec<NodeGauges>,
}

impl ClusterMonitor {
    pub fn new(config: Config) -> Self {
        ClusterMonitor { config, ..ClusterMonitor::default() }
    }

    pub(super) fn wall_ms(&self, now: Time) -> u64 {
        self.config.host.as_ref().map_or(elapsed_ms(Time::ZERO, now), |host| host.wall_ms())
    }

    pub(super) fn note(&mut self, health: Health, text: String, now: Time) {
        self.history.add_event(TimelineEvent { at_ms: self.wall_ms(now), health, text });
    }

    pub(super) fn update_contacts(&mut self, cx: Cx<'_, '_>) {
        for (health, text) in self.contacts.update(cx) {
            self.note(health, text, cx.now());
        }
    }

    /// Measures the round trips to all peers, at most once in two seconds.
    pub(super) fn ping(&mut self, cx: Cx<'_, '_>) {
        if self.pinged_at.is_none_or(|at| elapsed_ms(at, cx.now()) >= 2000) {
            self.pinged_at = Some(cx.now());
            for node in self.contacts.heard() {
                self.send(Route::direct(node), Content::Ping(cx.now()), cx);
            }
        }
    }

    /// Queries the local services. All askers share a running query.
    pub(super) fn probe(&mut self, asker: Option<(Route, u64)>, cx: Cx<'_, '_>) {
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
