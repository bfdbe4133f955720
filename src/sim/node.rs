//! A simulated node: its current incarnation, its knowledge of peers, and the state that survives a restart.

use super::disk::Storage;
use super::faults::SurvivingDisk;
use super::queue::SimEvent;
use super::stream::SimStreams;
use crate::base::codec::BatchBuilder;
use crate::base::error::{CallError, Fault};
use crate::base::event::{AnyEvent, EventType};
use crate::base::id::{Incarnation, Kind, NodeId};
use crate::base::time::Time;
use crate::component::{
    AnyComponent, ComponentStack, Erased, ErasedInput, LoadSample, Members, PeerRole, Progress, ReplyTo, Target,
    TimerId,
};
use crate::protocol::link::Link;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of frames that wait for a paused node. Further frames are lost.
const HELD_FRAMES_MAX: usize = 4096;
/// The name of the user's component.
pub(super) const APP: &str = "app";

/// The code that runs in a cell.
pub(super) enum CellBody {
    /// A component of the stack.
    Component(Box<dyn AnyComponent>),
    /// The simulated user.
    App(Box<SimulatedUser>),
}

/// A *cell*: one component with its mailbox. The mailbox needs no limit of its own, because the component's outstanding
/// requests and the flow control of deliveries and links bound its length.
pub(super) struct SimCell {
    pub(super) kind: Kind,
    pub(super) body: CellBody,
    pub(super) mailbox: VecDeque<ErasedInput>,
    pub(super) scheduled: bool,
    pub(super) subscriptions: Vec<EventType>,
    pub(super) wants_credit: bool,
    pub(super) wants_load: bool,
    /// The pending timers, each with its deadline on the node's clock.
    pub(super) timers: Vec<(TimerId, Time)>,
    /// Time at which the disk finishes all operations requested so far.
    pub(super) disk_free_at: Time,
}

/// This node's half of the link to a peer.
pub(super) struct LinkHalf {
    pub(super) link: Link,
    pub(super) transmitting: bool,
    pub(super) tick_at: Option<Time>,
}

/// A planned crash of a node.
#[derive(Copy, Clone)]
pub(super) struct PlannedCrash {
    /// The restart that follows the crash; `None` if the test restarts the node.
    pub(super) restart: Option<Restart>,
}

/// A planned restart of a crashed node.
#[derive(Copy, Clone)]
pub(super) struct Restart {
    /// Earliest time of the restart.
    pub(super) at: Time,
    /// The part of the disk's content that the node still has.
    pub(super) kept: SurvivingDisk,
}

/// A node of the cluster and its current incarnation.
pub(super) struct SimNode {
    pub(super) name: Arc<str>,
    pub(super) id: NodeId,
    pub(super) stack: ComponentStack,
    pub(super) voter: bool,
    pub(super) sync_source: Option<usize>,
    /// Whether this is a joining node: added at run time, and connected to all members.
    pub(super) joiner: bool,
    /// The current incarnation number, or the last number while the node is down.
    pub(super) incarnation_number: u64,
    /// Incremented whenever an incarnation ends, to invalidate its scheduled events.
    pub(super) run: u32,
    pub(super) up: bool,
    /// Whether the node's process has ended. False while the supervisor only replaces an incarnation, because the
    /// node's tasks survive such a restart.
    pub(super) dead: bool,
    pub(super) started_at: Time,
    pub(super) paused: bool,
    pub(super) pauses: u32,
    /// Events that wait until the node resumes.
    pub(super) held: Vec<SimEvent>,
    held_frames: usize,
    /// Whether the components are frozen. The links keep running.
    pub(super) hung: bool,
    /// The crash that is due between two effects of the next step.
    pub(super) planned_crash: Option<PlannedCrash>,
    /// The machine load that the test has set. Survives restarts.
    pub(super) load: Option<LoadSample>,
    /// How far its clock has jumped, in nanoseconds.
    pub(super) skew: u64,
    pub(super) wall_clock: WallClock,
    pub(super) cells: Vec<SimCell>,
    /// This node's half of the link to each other node, by that node's index. `None` if the two never connect.
    pub(super) links: Vec<Option<LinkHalf>>,
    /// For each peer, the highest incarnation number that this node refuses.
    pub(super) refused: BTreeMap<NodeId, u64>,
    pub(super) retained: BTreeMap<(EventType, u64), AnyEvent>,
    /// The calls that wait for an answer, each with its timeout.
    pub(super) pending: Vec<(ReplyTo, Duration)>,
    /// The outcomes of the test's calls by token, until the test takes them.
    pub(super) answers: BTreeMap<u64, Result<Erased, CallError>>,
    pub(super) members: Members,
    /// When each peer was last heard from, by this node's clock.
    pub(super) heard: BTreeMap<Incarnation, Time>,
    pub(super) streams: SimStreams,
    /// The disk. Survives restarts; only a machine crash loses unsynced data.
    pub(super) storage: Storage,
    /// Extra latency of each sync, in addition to the random latency of every disk operation.
    pub(super) sync_time: std::time::Duration,
    /// Times of the recent restarts that component faults caused.
    pub(super) recent_restarts: VecDeque<Time>,
    pub(super) faults: Vec<(Incarnation, Fault)>,
}

impl SimNode {
    pub(super) fn new(name: &str, stack: ComponentStack, sync_source: Option<usize>) -> Self {
        SimNode {
            name: name.into(),
            id: NodeId::from_name(name),
            stack,
            voter: sync_source.is_none(),
            sync_source,
            joiner: false,
            incarnation_number: 0,
            run: 0,
            up: false,
            dead: false,
            started_at: Time::ZERO,
            paused: false,
            pauses: 0,
            held: Vec::new(),
            held_frames: 0,
            hung: false,
            planned_crash: None,
            load: None,
            skew: 0,
            wall_clock: WallClock::default(),
            cells: Vec::new(),
            links: Vec::new(),
            refused: BTreeMap::new(),
            retained: BTreeMap::new(),
            pending: Vec::new(),
            answers: BTreeMap::new(),
            members: Members::default(),
            heard: BTreeMap::new(),
            streams: SimStreams::default(),
            storage: Storage::default(),
            sync_time: std::time::Duration::ZERO,
            recent_restarts: VecDeque::new(),
            faults: Vec::new(),
        }
    }

    /// Returns the node's role as its peers see it.
    pub(super) fn role(&self) -> PeerRole {
        match (self.voter, self.joiner) {
            (true, _) => PeerRole::Voter,
            (_, true) => PeerRole::Joiner,
            (_, false) => PeerRole::Observer,
        }
    }

    pub(super) fn incarnation(&self) -> Incarnation {
        Incarnation::new(self.id, self.incarnation_number)
    }

    /// Converts world time to this node's local time.
    pub(super) fn clock(&self, now: Time) -> Time {
        Time(now.0 + self.skew)
    }

    /// When, in the world's time, this node's clock shows `at`.
    pub(super) fn world_time(&self, at: Time) -> Time {
        Time(at.0.saturating_sub(self.skew))
    }

    pub(super) fn cell(&self, kind: Kind) -> Option<usize> {
        self.cells.iter().position(|cell| cell.kind == kind)
    }

    /// Keeps an event for the end of the pause.
    pub(super) fn hold(&mut self, event: SimEvent) {
        if matches!(event, SimEvent::Frame { .. }) {
            if self.held_frames == HELD_FRAMES_MAX {
                return;
            }
            self.held_frames += 1;
        }
        self.held.push(event);
    }

    /// Takes the events that waited during the pause, in order.
    pub(super) fn release(&mut self) -> Vec<SimEvent> {
        self.held_frames = 0;
        std::mem::take(&mut self.held)
    }

    /// Drops all in-memory state of the current incarnation.
    pub(super) fn lose_memory(&mut self) {
        self.up = false;
        self.run += 1;
        self.paused = false;
        self.hung = false;
        self.planned_crash = None;
        self.cells.clear();
        self.links.clear();
        self.refused.clear();
        self.retained.clear();
        self.heard.clear();
        self.members = Members::default();
        self.streams = SimStreams::default();
        self.release();
        for (reply_to, _) in self.pending.drain(..) {
            if reply_to.component == ReplyTo::USER {
                self.answers.insert(reply_to.token.0, Err(CallError::Stopping));
            }
        }
    }
}

/// The error of a machine's wall clock, which survives restarts. Until the clock is set, it shows the virtual time,
/// which begins in 1970.
#[derive(Clone, Copy, Default)]
pub(super) struct WallClock {
    error_ms: i64,
    drift: f64,
    set_at: Time,
}

impl WallClock {
    pub(super) fn new(error_ms: i64, drift: f64, set_at: Time) -> Self {
        WallClock { error_ms, drift, set_at }
    }

    /// Returns how many milliseconds the clock is ahead at the world's time `now`.
    pub(super) fn error_ms(&self, now: Time) -> i64 {
        self.error_ms.saturating_add(((now.0 - self.set_at.0) as f64 * self.drift / 1e6) as i64)
    }
}

/// Stands in for the user of one incarnation if its stack has no component `app`: broadcasts the test's messages, and
/// receives the deliveries.
#[derive(Default)]
pub(super) struct SimulatedUser {
    /// The messages broadcast since the last step, collected in batches.
    outgoing: Vec<(Kind, Target, BatchBuilder)>,
    pub(super) progress: BTreeMap<(Kind, Target), Progress>,
    /// How long the user takes to handle its inputs.
    pub(super) slowness: Duration,
}

impl SimulatedUser {
    pub(super) fn broadcast(&mut self, via: Kind, target: Target, body: &[u8]) {
        let at = self.outgoing.iter().position(|(to, whom, _)| (*to, *whom) == (via, target)).unwrap_or_else(|| {
            self.outgoing.push((via, target, BatchBuilder::default()));
            self.outgoing.len() - 1
        });
        self.outgoing[at].2.push(|out| out.extend_from_slice(body));
    }

    /// Takes the broadcasts since the last step, as requests to the delivery components.
    pub(super) fn requests(&mut self) -> Vec<(Kind, ErasedInput)> {
        let taken = self.outgoing.drain(..).filter_map(|(via, target, mut builder)| {
            let batch = builder.take()?;
            Some((via, ErasedInput::Request { from: Kind::of(APP), target, batch }))
        });
        taken.collect()
    }
}

/// A node's index in its world.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct NodeIndex(pub usize);
