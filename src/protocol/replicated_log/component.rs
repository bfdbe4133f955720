//! The component: dispatches each input to its handler.

use super::config::Config;
use super::event::ReplicaDisabled;
use super::load_directory::DirectoryLoader;
use super::local_calls::BroadcastProgress;
use super::members::ReplicaHello;
use super::message::Message;
use super::proposals::Proposals;
use super::reads::Reads;
use super::reconfiguration::PendingReconfig;
use super::replica::Replica;
use super::wire::WireMessage;
use crate::component::{
    Context, Input, Inspection, Manifest, NetComponent, RequestNumber, RequestState, RestartPolicy, RunMode, StartInfo,
    Token,
};
use crate::error::{CallError, Fault};
use crate::id::{Incarnation, Kind, NodeId};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The component's name.
pub const NAME: &str = "replicated_log";
/// Version of the messages.
pub(super) const VERSION: u8 = 2;
/// The reason why a removed replica is disabled.
pub(super) const REMOVED: &str = "it was removed from the group: empty its directory to rejoin";

/// The component's timers.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum Timer {
    /// Advances the engine's clock by one tick.
    Tick,
    /// A proposal batch has waited long enough for more proposals.
    Gather,
}

/// See [the module](super).
pub struct ReplicatedLog {
    pub(super) config: Config,
    pub(super) boot: Option<StartInfo>,
    pub(super) hellos: BTreeMap<NodeId, ReplicaHello>,
    /// The incarnation that runs each replica, according to its hello.
    pub(super) incarnations: BTreeMap<u64, Incarnation>,
    pub(super) phase: ReplicaPhase,
    /// Reads that arrived before the log was loaded.
    pub(super) early: Reads,
    pub(super) proposals: Proposals,
    pub(super) broadcasts: BTreeMap<Kind, BroadcastProgress>,
    pub(super) wishes: Vec<PendingReconfig>,
    /// Messages of the engine that leave at the end of the flush.
    pub(super) outgoing: Vec<WireMessage>,
    pub(super) unhandled: u64,
    pub(super) ticks: u64,
    pub(super) junk: u64,
}

/// The phase of the replica in this incarnation.
pub(super) enum ReplicaPhase {
    /// Before the first input.
    Idle,
    /// Reading the directory.
    Loading(Box<DirectoryLoader>),
    /// A new directory's identity is on its way to the disk.
    Making(u64, Token),
    Running(Box<Replica>),
    /// The replica is disabled for this reason: it neither votes nor answers.
    Unusable(String),
}

impl ReplicatedLog {
    /// A replica with this configuration.
    pub fn new(config: Config) -> Self {
        ReplicatedLog {
            config,
            boot: None,
            hellos: BTreeMap::new(),
            incarnations: BTreeMap::new(),
            phase: ReplicaPhase::Idle,
            early: Reads::default(),
            proposals: Proposals::default(),
            broadcasts: BTreeMap::new(),
            wishes: Vec::new(),
            outgoing: Vec::new(),
            unhandled: 0,
            ticks: 0,
            junk: 0,
        }
    }

    pub(super) fn running(&mut self) -> Option<&mut Replica> {
        match &mut self.phase {
            ReplicaPhase::Running(replica) => Some(replica),
            _ => None,
        }
    }

    pub(super) fn reads(&mut self) -> &mut Reads {
        match &mut self.phase {
            ReplicaPhase::Running(replica) => &mut replica.reads,
            _ => &mut self.early,
        }
    }

    pub(super) fn unusable(&mut self, why: String, cx: &mut Context<'_, Self>) {
        log::error!(target: "nodewright::replicated_log", "{}: this replica is disabled: {why}", cx.me());
        cx.publish(ReplicaDisabled { why: why.clone() });
        for reply in self.reads().take_all() {
            reply.send(Err(disabled(&why)), cx);
        }
        self.phase = ReplicaPhase::Unusable(why);
    }
}

/// Returns the error for all calls of a replica that is disabled because of `why`.
pub(super) fn disabled(why: &str) -> CallError {
    CallError::Refused(format!("this replica is disabled: {why}"))
}

/// The component's own inputs.
pub enum Signal {
    /// A timer has fired.
    Timer(Timer),
    /// A background job is done.
    Done(Token, Option<Bytes>),
}

impl From<Timer> for Signal {
    fn from(timer: Timer) -> Self {
        Signal::Timer(timer)
    }
}

impl NetComponent for ReplicatedLog {
    const NAME: &'static str = NAME;
    type Message = Message;
    type Signal = Signal;

    fn manifest(&self) -> Manifest {
        Manifest {
            provides: vec!["replicated_log", "delivery.total"],
            run_mode: RunMode::Inline,
            restart_policy: RestartPolicy::RestartNode,
            guarantee: "acknowledged entries are synced on a majority, and all nodes deliver them in one order; never \
            lost while a majority of the disks keeps its synced data; writes need a majority up, so two \
            voters stop when one is down",
            memory_ceiling: Some(|peers| {
                let config = Config::default();
                super::outcomes::MEMORY_MAX
                    + 2 * config.snapshot_bytes
                    + config.proposed_bytes_max
                    + (peers as u64 + 1) * (16 << 20)
            }),
            ..Manifest::new(NAME)
        }
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Started(boot) => {
                self.boot = Some(boot.clone());
                let (loader, first) = DirectoryLoader::new(boot.me.node);
                cx.disk(first);
                self.phase = ReplicaPhase::Loading(Box::new(loader));
                cx.set_timer(Timer::Tick, self.config.tick);
            }
            Input::Disk { token, result } => self.disk(token, result, cx)?,
            Input::Message { from, head, body } => self.message(from, head.0, body, cx)?,
            Input::Signal(Signal::Done(token, done)) => self.worked(token, done, cx)?,
            Input::Stream { id, input } => self.stream(id, input, cx)?,
            Input::Request { from, target, batch } => self.request(from, target, batch, cx),
            Input::Consumed { bytes, .. } => self.unhandled = self.unhandled.saturating_sub(bytes),
            Input::Peer(change) => self.peer(change, cx),
            Input::Signal(Signal::Timer(Timer::Tick)) => self.tick(cx),
            Input::Signal(Signal::Timer(Timer::Gather)) => {
                if let Some(replica) = self.running() {
                    replica.gathered.waited();
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// All inputs of a run share one round of the engine, one write, one sync.
    fn flush(&mut self, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        self.run_until_idle(cx)
    }

    fn inspect(&self, into: &mut Inspection) {
        let status = self.status();
        match &self.phase {
            ReplicaPhase::Running(replica) => {
                into.row("replica", format!("{:016x}", replica.id));
                let role = match (&replica.state, status.leads) {
                    (None, _) => "outside: waits for the other voters or to be added",
                    (_, true) => "leads",
                    _ => "follows",
                };
                into.row("role", role);
                into.row("log segments", replica.wal.segments());
                into.row("entries in memory", replica.engine.as_ref().map_or(0, |engine| engine.store().bytes()));
                into.row("newest snapshot", replica.following.newest());
                into.row("reads waiting, on the pool", format!("{}, {}", replica.reads.len(), replica.elsewhere.len()));
            }
            ReplicaPhase::Unusable(why) => into.row("disabled", why),
            _ => into.row("role", "reads its log"),
        }
        into.row("leader", status.leader.map_or("none".to_string(), |node| node.to_string()));
        into.row("term", status.term);
        into.row("committed, applied", format!("{}, {}", status.commit, status.applied));
        into.row("voters, learners", format!("{}, {}", status.voters.len(), status.learners.len()));
        into.row("proposals open", self.proposals.len());
        if self.junk > 0 {
            into.row("messages dropped as junk", self.junk);
        }
    }

    /// Entries have no id before they are committed.
    fn explain_request(&self, _: &RequestNumber) -> Option<RequestState> {
        if self.proposals.is_empty() {
            return None;
        }
        let status = self.status();
        let waits_for = match (status.unusable, status.leader) {
            (Some(why), _) => format!("this replica is disabled: {why}"),
            (None, None) => "the replicated log has no leader: a majority of its voters must be connected".into(),
            (None, Some(_)) => "a majority of the replicated log's voters has not stored it yet".into(),
        };
        Some(RequestState { id: None, waits_for })
    }
}
