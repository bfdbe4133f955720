//! The component: the state of a server, and the dispatch of its inputs.

use super::assignment::Wanted;
use super::clients::TaskConnections;
use super::config::Config;
use super::dispatch::ReplyRecipient;
use super::forward::Forwarded;
use super::history::TaskHistory;
use super::history_sync::MapAnswer;
use super::jobs::JobResult;
use super::message::Message;
use super::servers::{LeaderState, ServerLoad, StegoServers};
use super::stats::StegoStats;
use super::task::TaskId;
use super::workers::Workers;
use crate::base::error::Fault;
use crate::base::event::EventType;
use crate::base::id::Incarnation;
use crate::component::{
    Context, Input, Inspection, Lane, LoadSample, Manifest, NetComponent, PeerChange, RestartPolicy, RunMode, StreamId,
    To, Token,
};
use crate::protocol::election::{ActiveTasks, LeaderElected, LeaderLost, score::score};
use crate::protocol::failure_detector::Suspicion;
use crate::protocol::replicated_log::ReplicaDisabled;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The component's name.
pub const NAME: &str = "steganography";
/// Possible first bytes of a client's connection: the most significant byte of a frame's length.
const DIALECT: [&[u8]; 8] = [&[0], &[1], &[2], &[3], &[4], &[5], &[6], &[7]];

/// The component's timers.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum Timer {
    /// Publishes this server's load.
    Publish,
    /// Checks for tasks of failed servers.
    Look,
    /// Reads the task history from the map again.
    Again,
    /// A request forwarded to the leader has timed out.
    Forwarded(u64),
    /// Jobs that found no memory run again.
    Memory,
    /// A client has been silent for too long.
    Client(StreamId),
}

pub(super) type Cx<'a, 'b> = &'a mut Context<'b, StegoService>;

/// See [the module](super).
pub struct StegoService {
    pub(super) config: Config,
    pub(super) me: Incarnation,
    pub(super) stats: StegoStats,
    pub(super) clients: TaskConnections,
    pub(super) servers: StegoServers,
    pub(super) history: TaskHistory,
    pub(super) workers: Workers,
    /// The last known leader.
    pub(super) leader: Option<LeaderElected>,
    /// Set while this incarnation is the leader.
    pub(super) leading: Option<LeaderState>,
    /// A watch of the history is in flight.
    pub(super) watches: bool,
    /// Assignments whose map transactions are in flight, with their waiting callers.
    pub(super) assigning: BTreeMap<TaskId, super::assignment::PendingAssignment>,
    pub(super) forwarded: Forwarded,
    sample: Option<LoadSample>,
    told_active: u32,
    /// Without its log, this server cannot look a task up.
    is_disabled: bool,
    /// Of a planted bug.
    pub(super) planted_results: BTreeMap<u64, bytes::Bytes>,
}

impl StegoService {
    /// A server with these settings.
    pub fn new(config: Config) -> Self {
        let stats = StegoStats {
            address: config.address.clone(),
            queued_max: config.queue_max,
            workers: config.workers,
            ..StegoStats::default()
        };
        StegoService {
            clients: TaskConnections::new(config.clients_max),
            workers: Workers::new(config.workers, config.queue_max),
            stats,
            config,
            me: Incarnation::new(crate::base::id::NodeId(0), 0),
            servers: StegoServers::default(),
            history: TaskHistory::default(),
            leader: None,
            leading: None,
            watches: false,
            assigning: BTreeMap::new(),
            forwarded: Forwarded::default(),
            sample: None,
            told_active: 0,
            is_disabled: false,
            planted_results: BTreeMap::new(),
        }
    }

    pub(super) fn leader_address(&self) -> Option<(LeaderElected, String)> {
        let elected = self.leader.clone()?;
        if elected.leader == self.me {
            return Some((elected, self.config.address.clone()));
        }
        let mut rows = self.servers.rows();
        rows.find(|(incarnation, ..)| *incarnation == elected.leader)
            .map(|(_, load, _)| (elected, load.address.clone()))
    }

    /// The score without the tasks, in tenths.
    fn tenths(&self) -> Option<u16> {
        let score = score(&self.sample?, 0)?;
        Some((score * 10.0).round() as u16)
    }

    fn load(&self) -> ServerLoad {
        let most = if self.is_disabled { 0 } else { self.config.workers.saturating_add(self.config.queue_max) };
        ServerLoad { address: self.config.address.clone(), tenths: self.tenths(), active: self.workers.active(), most }
    }

    pub(super) fn stats(&self) -> StegoStats {
        let active = self.workers.active();
        StegoStats {
            server: self.me.node.0,
            load: self.sample.and_then(|sample| score(&sample, active)),
            running: self.workers.running(),
            queued: self.workers.queued(),
            open: self.history.len() as u64,
            leader: self.leader.as_ref().map(|elected| elected.leader.node.0),
            epoch: self.leader.as_ref().map(|elected| elected.epoch.number),
            clients: self.clients.len() as u64,
            ..self.stats.clone()
        }
    }

    /// Sends this server's load to the other servers.
    fn publish(&mut self, cx: Cx<'_, '_>) {
        let load = self.load();
        self.servers.hear(self.me, load.clone(), cx.now(), cx.now());
        cx.send(To::All, Lane::Probe, &Message::Load(load, cx.now()));
        cx.set_timer(Timer::Publish, self.config.publish_every);
    }

    /// Reports the number of active tasks to the election, which includes it in the score.
    fn tell_election(&mut self, cx: Cx<'_, '_>) {
        let active = self.workers.active();
        if active != self.told_active {
            self.told_active = active;
            cx.call_and_forget(ActiveTasks(active), cx.now() + Duration::from_secs(10));
        }
    }

    fn message(&mut self, from: Incarnation, message: Message, cx: Cx<'_, '_>) {
        if from.node.is_client() {
            self.stats.forged += 1; // only servers may send these messages
            return;
        }
        match message {
            Message::Load(load, clock) => self.servers.hear(from, load, clock, cx.now()),
            Message::Assign { deadline, .. } if self.is_late(deadline, cx) => {}
            Message::Assign { token, task, image, refused, owner, deadline } => {
                if task.is_sound() {
                    self.assign(
                        Wanted { task, image, refused, owner },
                        deadline,
                        ReplyRecipient::Peer(from, token),
                        cx,
                    );
                }
            }
            Message::Move { task, attempt } => self.move_on(&task, attempt, cx),
            Message::Assigned { token, decision } => self.leader_answered(token, decision, cx),
        }
    }

    fn event(&mut self, event: &crate::base::event::AnyEvent, cx: Cx<'_, '_>) {
        if let Some(suspicion) = event.get::<Suspicion>() {
            self.servers.suspect(suspicion.incarnation, suspicion.suspected);
            self.look_after(cx);
        } else if event.get::<ReplicaDisabled>().is_some() {
            self.is_disabled = true;
        } else if let Some(elected) = event.get::<LeaderElected>() {
            if self.leader.as_ref().is_none_or(|leader| leader.leader != elected.leader) {
                self.give_up_forwarded(cx);
            }
            self.leader = Some(elected.clone());
            let again = self.leading.is_some_and(|leading| leading.epoch == elected.epoch);
            if elected.leader != self.me {
                self.leading = None;
            } else if !again {
                self.leading = Some(LeaderState { epoch: elected.epoch, since: cx.now() });
                // The watch reports only changes. List the history to confirm that it is complete up to this epoch,
                // even if no task changes.
                self.list_history(None, cx);
            }
            self.look_after(cx);
        } else if let Some(lost) = event.get::<LeaderLost>()
            && self.leader.as_ref().is_some_and(|leader| leader.epoch == lost.epoch)
        {
            self.leader = None;
            self.leading = None;
            self.give_up_forwarded(cx);
        }
    }
}

/// The component's own inputs.
pub enum Signal {
    /// A timer has fired.
    Timer(Timer),
    /// The replicated map has answered.
    Answer(MapAnswer),
    /// A job is done.
    Done(Token, Option<JobResult>),
}

impl From<Timer> for Signal {
    fn from(timer: Timer) -> Self {
        Signal::Timer(timer)
    }
}

impl NetComponent for StegoService {
    const NAME: &'static str = NAME;
    const HAS_PINNED_MESSAGES: bool = true;
    type Message = Message;
    type Signal = Signal;

    fn manifest(&self) -> Manifest {
        Manifest {
            provides: vec![NAME],
            requires: vec!["replicated_map", "election", "failure_detector"],
            subscribes: vec![
                EventType::of::<Suspicion>(),
                EventType::of::<LeaderElected>(),
                EventType::of::<LeaderLost>(),
                EventType::of::<ReplicaDisabled>(),
            ],
            run_mode: RunMode::Thread,
            restart_policy: RestartPolicy::RestartComponent,
            wants_load: true,
            client_protocols: DIALECT.to_vec(),
            guarantee: "a task that was assigned is done at least once and recorded at most once, while a majority of \
                        the voters is eventually up and its client keeps retrying; only one leader assigns",
            memory_ceiling: Some(|_| 1 << 30),
            ..Manifest::new(NAME)
        }
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Started(boot) => {
                self.me = boot.me;
                self.stats.server = boot.me.node.0;
                self.stats.name = boot.name.to_string();
                self.list_history(None, cx);
                self.publish(cx);
                cx.set_timer(Timer::Look, self.config.look_every);
            }
            Input::Message { from, head, .. } => self.message(from, head, cx),
            Input::Event(event) => self.event(event, cx),
            // A new peer learns this node's load and clock at once, not at the next period.
            Input::Peer(PeerChange::Known { incarnation, .. }) if !incarnation.node.is_client() => {
                cx.send(To::Incarnation(*incarnation), Lane::Probe, &Message::Load(self.load(), cx.now()));
            }
            Input::Peer(PeerChange::Ended { incarnation, .. }) => {
                self.servers.ended(*incarnation);
                self.look_after(cx);
            }
            Input::Signal(Signal::Timer(Timer::Publish)) => self.publish(cx),
            Input::Signal(Signal::Timer(Timer::Look)) => {
                self.look_after(cx);
                cx.set_timer(Timer::Look, self.config.look_every);
            }
            Input::Signal(Signal::Timer(Timer::Again)) => self.list_history(None, cx),
            Input::Signal(Signal::Timer(Timer::Memory)) => self.job_ended(cx),
            Input::Signal(Signal::Timer(Timer::Forwarded(token))) => self.leader_silent(token, cx),
            Input::Signal(Signal::Timer(Timer::Client(id))) => self.client_silent(id, cx),
            Input::Signal(Signal::Answer(signal)) => self.map_answered(signal, cx),
            Input::Signal(Signal::Done(token, done)) => self.job_done(token, done, cx),
            Input::Stream { id, input } => self.client_input(id, input, cx),
            Input::Load(sample) => self.sample = Some(sample),
            _ => {}
        }
        Ok(())
    }

    fn flush(&mut self, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        self.tell_election(cx);
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        let stats = self.stats();
        into.row("tasks", format!("{} run, {} wait of {} at most", stats.running, stats.queued, stats.queued_max));
        into.row("results", format!("{} given, {} failed, {} found no room", stats.served, stats.failed, stats.full));
        into.row("open in the history", self.history.len());
        into.row("leads", self.leading.map_or("no".to_string(), |it| format!("since epoch {}", it.epoch)));
        into.row("clients", self.clients.len());
        for (incarnation, load, up) in self.servers.rows() {
            let standing = if up { "up" } else { "failed" };
            into.row(format!("server {incarnation}"), format!("{standing}, {} active of {}", load.active, load.most));
        }
    }
}

/// Returns a factory that creates servers with this configuration.
#[cfg(feature = "lab")]
pub fn factory(config: Config) -> crate::component::Factory {
    let config = Arc::new(config);
    crate::component::Factory::new(move || StegoService::new((*config).clone()))
}
