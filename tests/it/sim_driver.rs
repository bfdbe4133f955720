//! The simulator drives a component by the contract: calls, timers, events,
//! jobs, disk, peers. One seed, one trace.

use nodewright::component::{
    Answers, Call, ComponentStack, Context, DeliveredBatch, DiskDone, DiskOp, Factory, Input, Lane, Manifest,
    NetComponent, PeerChange, Reply, Timestamps, To,
};
use nodewright::error::{CallError, Fault};
use nodewright::event::{Event, EventType};
use nodewright::id::{Incarnation, Kind, MessageId};
use nodewright::sim::{FaultPlan, NodeIndex, RecurringFault, World};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Sends what it is asked to broadcast to each peer once and delivers what
/// arrives: best effort at most.
pub struct Naive {
    batches: u64,
}

pub const NAIVE: &str = "naive";

#[derive(Serialize, Deserialize)]
pub struct Batch {
    channel: Kind,
    number: u64,
    count: u32,
}

pub fn naive() -> ComponentStack {
    ComponentStack { factories: vec![Factory::new(|| Naive { batches: 0 })] }
}

impl NetComponent for Naive {
    const NAME: &'static str = NAIVE;
    type Message = Batch;
    type Signal = ();

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        let (origin, channel, number, batch) = match input {
            Input::Request { from, batch, .. } => {
                self.batches += 1;
                let head = Batch { channel: from, number: self.batches, count: batch.count() };
                cx.send_with(To::All, Lane::Data, &head, batch.run());
                (cx.me(), from, self.batches, batch)
            }
            Input::Message { from, head, body } => {
                let Some(batch) = nodewright::base::codec::Batch::checked(body, head.count) else { return Ok(()) };
                (from, head.channel, head.number, batch)
            }
            _ => return Ok(()),
        };
        let via = Kind::of(NAIVE);
        let id = MessageId { origin, delivery: via, batch: number, index: 0 };
        cx.deliver(channel, DeliveredBatch { id, via, stamp: Timestamps::default(), batch });
        Ok(())
    }
}

fn five(seed: u64) -> (World, Vec<NodeIndex>) {
    let mut world = World::new(seed);
    let nodes = ["alpha", "beta", "gamma", "delta", "epsilon"].map(|name| world.add_node(name, naive()));
    (world, nodes.to_vec())
}

#[test]
fn a_broadcast_reaches_everyone_in_a_calm_world() {
    let (mut world, nodes) = five(1);
    for n in 0..20 {
        world.broadcast(nodes[n % 5], Kind::of(NAIVE), format!("m{n}"));
        world.run_for(Duration::from_millis(3));
    }
    world.run_for(Duration::from_secs(1));
    for node in nodes {
        assert_eq!(world.delivered(node).count(), 20, "{}", world.trace().transcript());
    }
}

fn chaotic(seed: u64) -> World {
    let (mut world, nodes) = five(seed);
    world.set_faults(FaultPlan::all());
    for n in 0..100 {
        world.broadcast(nodes[n % 5], Kind::of(NAIVE), format!("m{n}"));
        world.run_for(Duration::from_millis(100));
    }
    world.heal();
    world.restart_all();
    world.run_for(Duration::from_secs(30));
    world
}

#[test]
fn after_the_chaos_every_crashed_node_runs_again() {
    let often = |lasting| Some(RecurringFault { every: Duration::from_millis(200), lasting });
    for seed in 0..200 {
        let (mut world, nodes) = five(seed);
        let pauses = often(Duration::from_millis(500));
        let crashes = often(Duration::from_millis(100));
        world.set_faults(FaultPlan {
            pauses,
            crashes,
            crashes_between_effects: true,
            down_max: 3,
            ..FaultPlan::none()
        });
        world.run_for(Duration::from_secs(2));
        world.heal();
        world.run_for(Duration::from_secs(1));
        let down: Vec<_> = nodes.into_iter().filter(|node| !world.is_up(*node)).collect();
        assert_eq!(down, [], "seed {seed}\n{}", world.trace().transcript());
    }
}

#[test]
fn one_seed_one_trace() {
    for seed in 0..5 {
        let (one, other) = (chaotic(seed), chaotic(seed));
        assert_eq!(one.trace().hash(), other.trace().hash());
        assert_eq!(one.trace().transcript(), other.trace().transcript());
    }
    assert_ne!(chaotic(1).trace().hash(), chaotic(2).trace().hash());
}

#[test]
fn every_fault_strikes() {
    let world = chaotic(3);
    let counts = world.counts();
    for what in [
        "frames lost",
        "frames lost in partitions",
        "frames duplicated",
        "frames reordered",
        "sessions cut",
        "partitions",
        "pauses",
        "crashes",
        "clock jumps",
        "retransmissions",
        "reconnects",
    ] {
        assert!(counts.get(what).copied().unwrap_or(0) > 0, "no {what} in {counts:?}");
    }
    assert!(world.all().all(|node| world.is_up(node)));
}

/// A test component that reports its timer count, job result, stored value and peers.
#[derive(Default)]
struct Clerk {
    ticks: u64,
    kept: Option<u64>,
    job: Option<u64>,
    peers: Vec<Incarnation>,
    heard: u64,
}

#[derive(Debug)]
struct Ticked(#[expect(dead_code, reason = "shown in transcripts")] u64);

impl Event for Ticked {
    const NAME: &'static str = "ticked";
    const RETAINED: bool = true;
}

/// Returns the state of a [`Clerk`].
struct ReadState;

/// Calls [`Ignore`], and returns whether that call timed out.
struct TimeOut;

/// Is never answered.
struct Ignore;

impl Call for ReadState {
    type To = Clerk;
    type Reply = State;
    type Error = CallError;
}

impl Call for TimeOut {
    type To = Clerk;
    type Reply = bool;
    type Error = CallError;
}

impl Call for Ignore {
    type To = Clerk;
    type Reply = ();
    type Error = CallError;
}

impl Answers<ReadState> for Clerk {
    fn answer(&mut self, ReadState: ReadState, reply: Reply<ReadState>, cx: &mut Context<'_, Self>) {
        let Clerk { ticks, kept, job, heard, .. } = *self;
        reply.send(Ok(State { ticks, kept, job, peers: self.peers.len(), heard }), cx);
    }
}

/// The outcome of [`Ignore`], and the caller that waits for it.
struct Ignored(Reply<TimeOut>, Result<(), CallError>);

impl Answers<TimeOut> for Clerk {
    fn answer(&mut self, TimeOut: TimeOut, reply: Reply<TimeOut>, cx: &mut Context<'_, Self>) {
        cx.call(Ignore, cx.now() + Duration::from_millis(50), |answer| Signal::Answer(Ignored(reply, answer)));
    }
}

impl Answers<Ignore> for Clerk {
    fn answer(&mut self, Ignore: Ignore, _: Reply<Ignore>, _: &mut Context<'_, Self>) {}
}

#[derive(Debug, PartialEq)]
struct State {
    ticks: u64,
    kept: Option<u64>,
    job: Option<u64>,
    peers: usize,
    heard: u64,
}

/// The component's own inputs.
enum Signal {
    /// A timer has fired.
    Timer(()),
    Answer(Ignored),
    Done(Option<u64>),
}

impl From<()> for Signal {
    fn from(timer: ()) -> Self {
        Signal::Timer(timer)
    }
}

impl NetComponent for Clerk {
    const NAME: &'static str = "clerk";
    type Message = ();
    type Signal = Signal;

    fn manifest(&self) -> Manifest {
        Manifest { subscribes: vec![EventType::of::<Ticked>()], ..Manifest::new(Self::NAME) }
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Started(_) => {
                cx.set_timer((), Duration::from_millis(100));
                cx.disk(DiskOp::Read { name: "kept".into(), offset: 0, bytes: 8 });
                cx.job(|| 7 * 7, |_, done| Signal::Done(done));
            }
            Input::Signal(Signal::Timer(())) => {
                self.ticks += 1;
                cx.set_timer((), Duration::from_millis(100));
                let bytes = self.ticks.to_le_bytes().to_vec().into();
                cx.disk(DiskOp::Replace { name: "kept".into(), bytes });
                cx.publish(Ticked(self.ticks));
            }
            Input::Disk { result: Ok(DiskDone::Read(bytes)), .. } => {
                self.kept = bytes.first_chunk().map(|chunk| u64::from_le_bytes(*chunk));
            }
            Input::Signal(Signal::Done(done)) => self.job = done,
            Input::Event(_) => self.heard += 1,
            Input::Peer(PeerChange::Known { incarnation, .. }) => self.peers.push(*incarnation),
            Input::Peer(PeerChange::Ended { incarnation, .. }) => self.peers.retain(|known| known != incarnation),
            Input::Signal(Signal::Answer(Ignored(reply, answer))) => {
                reply.send(Ok(matches!(answer, Err(CallError::TimedOut(_)))), cx);
            }
            _ => {}
        }
        Ok(())
    }
}

fn clerks(seed: u64) -> (World, [NodeIndex; 3]) {
    let mut world = World::new(seed);
    let stack = || ComponentStack { factories: vec![Factory::new(Clerk::default)] };
    let nodes = ["alpha", "beta", "gamma"].map(|name| world.add_node(name, stack()));
    (world, nodes)
}

fn read(world: &mut World, node: NodeIndex) -> Result<State, CallError> {
    world.call(node, ReadState, Duration::from_secs(1))
}

#[test]
fn timers_jobs_disk_events_and_peers_reach_a_component() {
    let (mut world, [alpha, beta, _]) = clerks(4);
    world.run_for(Duration::from_millis(1010));
    let state = read(&mut world, alpha).expect("answered");
    assert_eq!((state.kept, state.job, state.peers), (None, Some(49), 2));
    assert!((9..=11).contains(&state.ticks) && state.heard == state.ticks, "{state:?}");

    world.crash(beta);
    world.run_for(Duration::from_secs(1));
    assert_eq!(read(&mut world, beta), Err(CallError::Stopping));
    world.restart(beta, true);
    world.run_for(Duration::from_millis(50));
    let state = read(&mut world, beta).expect("answered");
    assert!(state.kept.is_some_and(|kept| kept >= 9) && state.peers == 2, "{state:?}");
    let state = read(&mut world, alpha).expect("answered");
    assert_eq!(state.peers, 2, "the old life ended, the new one joined");
}

#[test]
fn a_call_without_an_answer_times_out() {
    let (mut world, [alpha, ..]) = clerks(5);
    assert_eq!(world.call(alpha, TimeOut, Duration::from_secs(5)), Ok(true));
    let nobody = world.add_observer("delta", naive(), alpha);
    let refused = world.call(nobody, ReadState, Duration::from_secs(1));
    assert!(matches!(refused, Err(CallError::Refused(_))), "{refused:?}");
}

#[test]
fn a_jump_lets_timers_fire_and_a_pause_lets_them_wait() {
    let (mut world, [alpha, beta, _]) = clerks(6);
    world.run_for(Duration::from_millis(50));
    world.advance_clock(alpha, Duration::from_secs(10));
    world.pause(beta);
    world.run_for(Duration::from_millis(20));
    assert_eq!(world.events::<Ticked>(alpha).count(), 1);
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.events::<Ticked>(beta).count(), 0);
    world.resume(beta);
    world.run_for(Duration::from_millis(20));
    assert_eq!(world.events::<Ticked>(beta).count(), 1);
}

#[test]
fn a_restarted_leaf_is_told_of_peers_and_retained_events() {
    let (mut world, [alpha, ..]) = clerks(7);
    world.run_for(Duration::from_millis(250));
    world.restart_component(alpha, Kind::of(Clerk::NAME));
    let state = read(&mut world, alpha).expect("answered");
    assert_eq!((state.ticks, state.peers, state.heard), (0, 2, 1), "{state:?}");
}

#[test]
fn batches_join_what_is_broadcast_together() {
    let (mut world, nodes) = five(8);
    for n in 0..50 {
        world.broadcast(nodes[0], Kind::of(NAIVE), format!("m{n}"));
    }
    world.run_for(Duration::from_secs(1));
    let batches: std::collections::BTreeSet<u64> = world.delivered(nodes[1]).map(|(_, id, _)| id.batch).collect();
    assert_eq!((batches.len(), world.delivered(nodes[1]).count()), (1, 50));
}
