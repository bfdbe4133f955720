//! [`World`]: its state, and the API with which a test adds nodes, runs the world, makes calls and reads the results.
//!
//! The child modules add the other methods:
//!
//! | file | content |
//! |---|---|
//! | `event_loop` | takes the next event, steps components and performs their effects |
//! | `links`, `streams` | sessions and frames; byte streams |
//! | `disks` | disk operations, and faults of disks |
//! | `fault_injection` | crashes, pauses, partitions and clock faults, on request or at random |
//! | `futures` | tasks, and the calls and sleeps of handles |

mod disks;
mod event_loop;
mod fault_injection;
mod futures;
mod links;
mod streams;

use super::faults::FaultPlan;
use super::network::SimNetwork;
use super::node::{APP, CellBody, NodeIndex, SimNode};
use super::queue::EventQueue;
use super::randomness::{Randomness, Source};
use super::recorder::EffectRecorder;
use super::tasks::Tasks;
use super::trace::{SimTrace, SimTraceEvent};
use crate::base::codec::BatchBuilder;
use crate::base::envelope::Content;
use crate::base::error::{CallError, Fault};
use crate::base::event::Event;
use crate::base::id::{Incarnation, Kind, MessageId, NodeId};
use crate::base::time::Time;
use crate::component::call::outcome;
use crate::component::{
    AnyCall, Call, ComponentStack, Erased, ErasedInput, Inspection, LoadSample, Progress, ReplyTo, SLACK, Target,
    Token, description,
};
use crate::protocol::link;
use bytes::Bytes;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

/// Names a [call](crate::component::Call) that the test made, until its outcome is taken.
pub struct CallTicket<Q> {
    node: NodeIndex,
    token: Token,
    call: PhantomData<fn(Q)>,
}

/// Decides whether a node's current incarnation counts as ready.
type ReadyCheck = Arc<dyn Fn(&mut World, NodeIndex) -> bool + Send + Sync>;

/// How often each event happened, by name. Used for `must_happen` goals.
pub type EventCounts = BTreeMap<&'static str, u64>;

thread_local! {
    /// Whether worlds of this thread show messages from their start.
    static SHOWS_MESSAGES: Cell<bool> = const { Cell::new(false) };
}

/// Runs `run` with worlds that show the messages of components.
pub(super) fn with_messages<R>(run: impl FnOnce() -> R) -> R {
    SHOWS_MESSAGES.set(true);
    let result = run();
    SHOWS_MESSAGES.set(false);
    result
}

/// A simulated cluster with its network and virtual clock: see
/// [the module](super).
pub struct World {
    now: Time,
    random: Randomness,
    queue: EventQueue,
    nodes: Vec<SimNode>,
    by_id: BTreeMap<NodeId, usize>,
    network: SimNetwork,
    faults: FaultPlan,
    /// The node of the faulty machine while its file damage is still to come; `None` afterwards.
    awaits_damage: Option<NodeIndex>,
    faulty_machine: Option<NodeIndex>,
    /// Increases whenever a chaos phase starts or ends. Random faults are injected while this is odd.
    phase: u32,
    trace: SimTrace,
    recorder: EffectRecorder,
    counts: EventCounts,
    started: bool,
    ready_when: Option<ReadyCheck>,
    tasks: Tasks,
    next_token: u64,
}

impl World {
    /// Creates an empty world. The run depends only on `seed` and on the test's actions.
    pub fn new(seed: u64) -> Self {
        World::with(Randomness::shared(seed))
    }

    /// Creates an empty world in which each node, disk, link and kind of fault has its own random numbers, as has the
    /// test. One more message then moves no partition, pause or call of the test. So a failing seed often
    /// still fails after an unrelated change of a component. The run differs from that of [`World::new`].
    pub fn with_separate_randomness(seed: u64) -> Self {
        World::with(Randomness::separate(seed))
    }

    fn with(random: Randomness) -> Self {
        let mut world = World {
            now: Time::ZERO,
            network: SimNetwork::new(),
            random,
            queue: EventQueue::default(),
            nodes: Vec::new(),
            by_id: BTreeMap::new(),
            faults: FaultPlan::none(),
            awaits_damage: None,
            faulty_machine: None,
            phase: 0,
            trace: SimTrace::default(),
            recorder: EffectRecorder::default(),
            counts: EventCounts::new(),
            started: false,
            ready_when: None,
            tasks: Tasks::default(),
            next_token: 0,
        };
        if SHOWS_MESSAGES.get() {
            world.show_messages();
        }
        world
    }

    /// Adds more detail to the [transcript](SimTrace::transcript): the messages of all components (as JSON), the user's
    /// calls, and lost frames.
    /// Messages without content, such as heartbeats, are left out. Costs time and memory, so it is off by default;
    /// [`seeds`](super::seeds) turns it on to show a run that fails.
    ///
    /// A message that has no JSON form, such as a map with structs as keys, appears as the name of its type. Calls appear
    /// without their values. Losses on [`Lane::Probe`](crate::component::Lane::Probe) are not shown.
    ///
    /// ```
    /// use nodewright::Node;
    /// use nodewright::sim::World;
    /// use std::time::Duration;
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let mut world = World::new(7);
    /// world.show_messages();
    /// for name in ["alpha", "beta"] {
    ///     world.add_node(name, Node::new(name, 0, 1).has_uniform_reliable_delivery().stack()?);
    /// }
    /// world.run_for(Duration::from_secs(1));
    /// println!("{}", world.trace().transcript());
    /// # assert!(world.trace().diagram("").contains("receives uniform"));
    /// # assert!(world.trace().transcript().contains("beta.1    receives uniform {\"State\""));
    /// # Ok(())
    /// # }
    /// ```
    pub fn show_messages(&mut self) {
        self.recorder.shows = true;
        self.trace.shows_messages = true;
    }

    /// Adds a voter. All voters must be there before the world first runs:
    /// their number is part of the configuration.
    ///
    /// # Panics
    /// When the world already ran.
    pub fn add_node(&mut self, name: &str, stack: ComponentStack) -> NodeIndex {
        assert!(!self.started, "the voters are the configured list: add them before the world runs");
        self.add(name, stack, None)
    }

    /// Gives a node that is down another program, as a deployment does. Its disk and its handles stay.
    ///
    /// # Panics
    /// When the node is up.
    pub fn replace_stack(&mut self, node: NodeIndex, stack: ComponentStack) {
        assert!(!self.is_up(node), "a running node keeps its program: stop it first");
        stack.factories.iter().for_each(|factory| self.trace.name_kind(factory.manifest().name));
        self.tasks.port(node.0).serve(&stack);
        self.nodes[node.0].stack = stack;
    }

    /// Adds an observer, which connects only to `sync_source` and has no vote. May be called at any time.
    pub fn add_observer(&mut self, name: &str, stack: ComponentStack, sync_source: NodeIndex) -> NodeIndex {
        let at = self.add(name, stack, Some(sync_source.0));
        if self.started {
            self.add_link(sync_source.0, at.0);
            self.start_incarnation(at.0, 0);
        }
        at
    }

    /// Adds a joining node, which no configuration lists. The node connects to all voters and joining nodes, and votes
    /// only in protocols that add it as a member. May be called at any time.
    pub fn add_joiner(&mut self, name: &str, stack: ComponentStack) -> NodeIndex {
        let at = self.add(name, stack, Some(usize::MAX));
        (self.nodes[at.0].sync_source, self.nodes[at.0].joiner) = (None, true);
        if self.started {
            for other in 0..at.0 {
                if self.linkable(other, at.0) {
                    self.add_link(other, at.0);
                }
            }
            self.start_incarnation(at.0, 0);
        }
        at
    }

    /// Adds a machine outside the cluster. The machine has no links: its components reach other nodes by name, with
    /// [`StreamOp::Connect`](crate::component::StreamOp::Connect). May be called at any time.
    pub fn add_client(&mut self, name: &str, stack: ComponentStack) -> NodeIndex {
        let at = self.add(name, stack, Some(usize::MAX));
        self.nodes[at.0].sync_source = None;
        if self.started {
            self.start_incarnation(at.0, 0);
        }
        at
    }

    /// Crashes an observer and restarts it with another sync source.
    pub fn change_sync_source(&mut self, observer: NodeIndex, sync_source: NodeIndex) {
        self.crash(observer);
        self.nodes[observer.0].sync_source = Some(sync_source.0);
        self.add_link(sync_source.0, observer.0);
        self.restart(observer, true);
    }

    /// Sets the links' timing and windows; before the world first runs.
    #[cfg(feature = "lab")]
    pub fn set_link_config(&mut self, config: link::Config) {
        self.network.link_config = config;
    }

    /// Plants a bug into every link; before the world first runs.
    #[cfg(feature = "lab")]
    pub fn set_link_mutant(&mut self, mutant: link::Mutant) {
        self.network.planted.link = Some(mutant);
    }

    /// Plants a bug into the driver: a link's acknowledgements count as proof that the peer's components are alive.
    #[cfg(feature = "lab")]
    pub fn set_ack_mutant(&mut self) {
        self.network.planted.acks_heard = true;
    }

    /// Starts a chaos phase: from now on, the enabled faults are injected at random.
    pub fn set_faults(&mut self, faults: FaultPlan) {
        self.faults = faults;
        self.begin_chaos();
    }

    /// Sets the condition under which a node counts as ready (see [`FaultPlan::down_max`]), such as having joined.
    /// By default, a node is ready at once after its first start, and five seconds after a restart.
    pub fn set_ready_check(&mut self, ready: impl Fn(&mut World, NodeIndex) -> bool + Send + Sync + 'static) {
        self.ready_when = Some(Arc::new(ready));
    }

    /// Sets how long the simulated user of `node` takes to handle its inputs.
    pub fn set_consumer_delay(&mut self, node: NodeIndex, slowness: Duration) {
        self.ensure_started();
        if let Some(app) = self.app(node) {
            app.slowness = slowness;
        }
    }

    /// Sets the machine load of `node`. Components with `wants_load` in their manifest receive the load now and after
    /// every restart. A test can use fixed values, or random values from [`World::rng`].
    pub fn set_load(&mut self, node: NodeIndex, load: LoadSample) {
        self.nodes[node.0].load = Some(load);
        if self.started {
            self.enqueue_load(node.0);
        }
    }

    /// The world's time.
    pub fn now(&self) -> Time {
        self.now
    }

    /// The world's randomness, for the test's own choices.
    ///
    /// The type is [`fastrand::Rng`](https://docs.rs/fastrand/2/fastrand/struct.Rng.html): for example `u64(0..10)`,
    /// `bool()`, and `fork()` for an independent generator.
    pub fn rng(&mut self) -> &mut fastrand::Rng {
        self.random.of(Source::Test)
    }

    /// How many nodes there are.
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Whether there is no node.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Returns the indexes of all nodes.
    pub fn all(&self) -> impl Iterator<Item = NodeIndex> + use<> {
        (0..self.nodes.len()).map(NodeIndex)
    }

    /// The ids of the voters.
    pub fn voters(&self) -> std::collections::BTreeSet<NodeId> {
        self.nodes.iter().filter(|node| node.voter).map(|node| node.id).collect()
    }

    /// Returns the ids of all nodes without a vote: observers, joining nodes and clients.
    pub fn observers(&self) -> std::collections::BTreeSet<NodeId> {
        self.nodes.iter().filter(|node| !node.voter).map(|node| node.id).collect()
    }

    /// Returns whether a node is running. A paused node counts as running.
    pub fn is_up(&self, node: NodeIndex) -> bool {
        self.nodes[node.0].up
    }

    /// Whether a node is paused.
    pub fn is_paused(&self, node: NodeIndex) -> bool {
        self.nodes[node.0].paused
    }

    /// Returns a node's current incarnation, or its last incarnation while it is down.
    pub fn incarnation(&self, node: NodeIndex) -> Incarnation {
        self.nodes[node.0].incarnation()
    }

    /// Returns the trace recorded so far.
    pub fn trace(&self) -> &SimTrace {
        &self.trace
    }

    /// How often things happened so far: frames lost, crashes, restarts, ...
    ///
    /// | faults | keys |
    /// |---|---|
    /// | network | `frames lost`, `frames duplicated`, `frames reordered`, `partitions`, `sessions cut`, `reconnects` |
    /// | nodes | `crashes`, `crashes between effects`, `restarts`, `pauses`, `clock jumps`, `component faults` |
    /// | disks | `disk errors`, `disk full`, `bits flipped` |
    ///
    /// Published events are counted under their names. A key is missing while its count is 0, except for `events` and
    /// `retransmissions`. Print the counts to see further keys.
    pub fn counts(&self) -> EventCounts {
        let mut counts = self.counts.clone();
        counts.insert("events", self.queue.planned());
        for half in self.nodes.iter().flat_map(|node| node.links.iter().flatten()) {
            *counts.entry("retransmissions").or_insert(0) += half.link.counters().resent;
        }
        counts
    }

    /// Returns the faults of a node's components, each with its incarnation.
    pub fn component_faults(&self, node: NodeIndex) -> &[(Incarnation, Fault)] {
        &self.nodes[node.0].faults
    }

    /// Bytes that wait in the links of a node.
    pub fn queued_bytes(&self, node: NodeIndex) -> usize {
        let links = self.nodes[node.0].links.iter().flatten();
        links
            .map(|half| crate::component::Lane::ALL.map(|lane| half.link.queued_bytes(lane)).iter().sum::<usize>())
            .sum()
    }

    /// Lets the world run for `time`.
    pub fn run_for(&mut self, time: Duration) {
        self.ensure_started();
        let end = self.now + time;
        while self.queue.next_at().is_some_and(|at| at <= end) {
            self.step();
        }
        self.set_time(end);
    }

    /// Runs the world until `done` returns true, for at most `limit`. Returns the last result of `done`.
    pub fn run_until(&mut self, mut done: impl FnMut(&World) -> bool, limit: Duration) -> bool {
        self.ensure_started();
        let end = self.now + limit;
        loop {
            if done(self) {
                return true;
            }
            if self.queue.next_at().is_none_or(|at| at > end) {
                self.set_time(end);
                return done(self);
            }
            self.step();
        }
    }

    /// Broadcasts a message on behalf of the user. Returns false if the node is down.
    /// Give each message a unique body, because checkers identify messages by their bytes.
    pub fn broadcast(&mut self, node: NodeIndex, via: Kind, body: impl AsRef<[u8]>) -> bool {
        self.send(node, via, Target::All, body)
    }

    /// Like [`World::broadcast`], to `target`.
    pub fn send(&mut self, node: NodeIndex, via: Kind, target: Target, body: impl AsRef<[u8]>) -> bool {
        self.ensure_started();
        if let Some(app) = self.app(node) {
            app.broadcast(via, target, body.as_ref());
        } else if !self.request_for_app(node, via, target, body.as_ref()) {
            return false;
        }
        let body = Bytes::copy_from_slice(body.as_ref());
        let incarnation = self.nodes[node.0].incarnation();
        self.trace.push(self.now, incarnation, SimTraceEvent::Broadcast { via, target, body });
        if let Some(cell) = self.nodes[node.0].cell(Kind::of(APP)) {
            self.wake(node.0, cell);
        }
        true
    }

    /// Sends a request to a delivery on behalf of the stack's own component `app`, whose
    /// messages are [`Content`].
    fn request_for_app(&mut self, node: NodeIndex, via: Kind, target: Target, body: &[u8]) -> bool {
        let from = Kind::of(APP);
        let (Some(_), Some(via)) = (self.nodes[node.0].cell(from), self.nodes[node.0].cell(via)) else { return false };
        let mut builder = BatchBuilder::default();
        builder.push(|out| match target {
            Target::All => Content::Bytes(body).put(out),
            Target::Node(_) => Content::Bytes(body).put_private(out),
        });
        if let Some(batch) = builder.take() {
            self.enqueue(node.0, via, ErasedInput::Request { from, target, batch });
        }
        true
    }

    /// Returns the latest progress report for the user's broadcasts on `node`.
    pub fn progress(&mut self, node: NodeIndex, via: Kind) -> Option<Progress> {
        self.app(node)?.progress.get(&(via, Target::All)).copied()
    }

    /// Calls a component of `node` and lets virtual time pass until it answers: at most
    /// `timeout` and [`SLACK`].
    ///
    /// # Errors
    /// The component's error, or any [`CallError`].
    pub fn call<Q: Call>(&mut self, node: NodeIndex, call: Q, timeout: Duration) -> Result<Q::Reply, Q::Error> {
        let pending = self.call_later(node, call, timeout);
        let there = |world: &World| world.nodes[node.0].answers.contains_key(&pending.token.0);
        self.run_until(there, timeout + SLACK);
        self.outcome(&pending).unwrap_or_else(|| Err(CallError::TimedOut(timeout).into()))
    }

    /// Calls a component of `node`. [`World::outcome`] returns the answer after the world has run.
    pub fn call_later<Q: Call>(&mut self, node: NodeIndex, call: Q, timeout: Duration) -> CallTicket<Q> {
        self.ensure_started();
        let call = AnyCall::new(call);
        self.trace.note_call(self.now, self.nodes[node.0].incarnation(), &call);
        let token = self.token();
        if self.nodes[node.0].up {
            let deadline = self.nodes[node.0].clock(self.now) + timeout;
            let reply_to = ReplyTo { component: ReplyTo::USER, token };
            self.place_typed(node.0, reply_to, call, deadline);
        } else {
            self.nodes[node.0].answers.insert(token.0, Err(CallError::Stopping));
        }
        CallTicket { node, token, call: PhantomData }
    }

    /// Takes the outcome of a call. Returns `None` if the outcome is not known yet, or was already taken.
    pub fn outcome<Q: Call>(&mut self, pending: &CallTicket<Q>) -> Option<Result<Q::Reply, Q::Error>> {
        self.nodes[pending.node.0].answers.remove(&pending.token.0).map(outcome)
    }

    /// Returns the time that a node's clock shows.
    pub fn clock(&self, node: NodeIndex) -> Time {
        self.nodes[node.0].clock(self.now)
    }

    /// The state of a node's components, for people. Takes no virtual time.
    pub fn inspect(&mut self, node: NodeIndex) -> Vec<(&'static str, Inspection)> {
        self.inspect_some(node, |_| true)
    }

    fn inspect_some(&mut self, node: NodeIndex, which: impl Fn(&str) -> bool) -> Vec<(&'static str, Inspection)> {
        let asked = self.ask_all(node, which, &ErasedInput::Inspect);
        asked.into_iter().filter_map(|(name, answer)| Some((name, description(answer)?))).collect()
    }

    /// Returns the text of one row of a component's inspection.
    pub fn inspect_row(&mut self, node: NodeIndex, component: &str, row: &str) -> Option<String> {
        let (_, inspection) = self.inspect_some(node, |name| name == component).pop()?;
        inspection.rows.into_iter().find(|(name, _)| name == row).map(|(_, value)| value)
    }

    /// Returns each component's explanation of a message's state. Takes no virtual time.
    pub fn explain(&mut self, node: NodeIndex, message: MessageId) -> Vec<(&'static str, String)> {
        let asked = self.ask_all(node, |_| true, &|reply_to| ErasedInput::Explain(message, reply_to));
        let known = asked.into_iter().filter_map(|(name, answer)| {
            let said: Option<String> = description(answer)?;
            Some((name, said?))
        });
        known.collect()
    }

    /// Returns the events of type `E` that any incarnation of a node published, with their times.
    pub fn events<E: Event>(&self, node: NodeIndex) -> impl Iterator<Item = (Time, Incarnation, &E)> {
        let id = self.nodes[node.0].id;
        let records = self.trace.records().iter().filter(move |record| record.incarnation.node == id);
        records.filter_map(|record| match &record.what {
            SimTraceEvent::Published(event) => Some((record.at, record.incarnation, event.get::<E>()?)),
            _ => None,
        })
    }

    /// Returns the messages that any incarnation of a node delivered to the user.
    pub fn delivered(&self, node: NodeIndex) -> impl Iterator<Item = (Incarnation, MessageId, &Bytes)> {
        let id = self.nodes[node.0].id;
        let records = self.trace.records().iter().filter(move |record| record.incarnation.node == id);
        records.filter_map(|record| match &record.what {
            SimTraceEvent::Delivered { id, body } => Some((record.incarnation, *id, body)),
            _ => None,
        })
    }

    /// Puts a mark into the trace.
    pub fn mark(&mut self, name: &'static str) {
        let first = self.nodes[0].incarnation();
        self.trace.push(self.now, first, SimTraceEvent::Marked(name));
    }

    fn add(&mut self, name: &str, stack: ComponentStack, sync_source: Option<usize>) -> NodeIndex {
        let node = SimNode::new(name, stack, sync_source);
        assert!(self.by_id.insert(node.id, self.nodes.len()).is_none(), "two nodes have the name '{name}'");
        self.trace.name_node(node.id, node.name.clone(), sync_source.is_none());
        for factory in &node.stack.factories {
            self.trace.name_kind(factory.manifest().name);
        }
        self.tasks.add_node(name, &node.stack);
        self.nodes.push(node);
        self.network.grow(self.nodes.len());
        for node in &mut self.nodes {
            node.links.resize_with(self.network.len(), || None);
        }
        NodeIndex(self.nodes.len() - 1)
    }

    /// Ends the world, and returns its trace.
    pub(super) fn into_trace(self) -> SimTrace {
        self.trace
    }

    fn index_of(&self, node: NodeId) -> Option<usize> {
        self.by_id.get(&node).copied()
    }

    /// Starts the nodes once. Then takes the orders of handles, so that they precede the test's next action.
    fn ensure_started(&mut self) {
        if !self.started {
            self.started = true;
            for node in 0..self.nodes.len() {
                self.start_incarnation(node, 0);
            }
        }
        self.take_orders();
    }

    fn app(&mut self, node: NodeIndex) -> Option<&mut super::node::SimulatedUser> {
        self.nodes[node.0].cells.iter_mut().find_map(|cell| match &mut cell.body {
            CellBody::App(app) => Some(app.as_mut()),
            CellBody::Component(_) => None,
        })
    }

    fn token(&mut self) -> Token {
        self.next_token += 1;
        Token(self.next_token)
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_insert(0) += 1;
    }

    /// Queries components directly, bypassing their mailboxes. All effects except replies are dropped.
    fn ask_all(
        &mut self,
        node: NodeIndex,
        which: impl Fn(&str) -> bool,
        item: &dyn Fn(ReplyTo) -> ErasedInput,
    ) -> Vec<(&'static str, Erased)> {
        self.ensure_started();
        let now = self.nodes[node.0].clock(self.now);
        let mut answers = Vec::new();
        for cell in &mut self.nodes[node.0].cells {
            let CellBody::Component(component) = &mut cell.body else { continue };
            if !which(component.manifest().name) {
                continue;
            }
            let mut recorder = EffectRecorder::default();
            let reply_to = ReplyTo { component: ReplyTo::USER, token: Token(0) };
            if component.step(item(reply_to), now, &mut recorder).is_ok() {
                let name = component.manifest().name;
                answers.extend(recorder.effects.into_iter().filter_map(|act| match act {
                    super::recorder::RecordedEffect::Reply(_, value) => Some((name, value)),
                    _ => None,
                }));
            }
        }
        answers
    }
}
