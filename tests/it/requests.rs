//! Tests requests in the simulator. Despite faults, each request gets a correct outcome and runs at most once.

use bytes::Bytes;
use nodewright::component::{
    self, Answers, AnyCall, Call, ComponentStack, Context, Factory, Input, Manifest, NetComponent, RestartPolicy,
};
use nodewright::error::{CallError, Fault};
use nodewright::id::Kind;
use nodewright::protocol::failure_detector::{self, Detector};
use nodewright::protocol::membership::{self, Membership};
use nodewright::protocol::request::{
    ComponentRoute, Config, HandlerReply, OutgoingRequest, Request, RequestTarget, Requests,
};
use nodewright::sim::{CallTicket, FaultPlan, NodeIndex, World};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Counts how often each request body was executed. A world has one thread,
/// but the lock is needed because all incarnations of all nodes share the handler.
type Done = Arc<Mutex<BTreeMap<Bytes, u32>>>;

fn carry_out(done: &Done, request: &Request) -> HandlerReply {
    let mut done = done.lock().expect("no handler panics");
    *done.entry(request.body.clone()).or_insert(0) += 1;
    HandlerReply::Done(request.body.clone())
}

/// A component that takes its time: it answers in the order of asking, 20 ms
/// after each request.
struct Slow {
    done: Done,
    waiting: VecDeque<(Request, component::Reply<Serve>)>,
}

struct Serve(Request);

impl Call for Serve {
    type To = Slow;
    type Reply = HandlerReply;
    type Error = CallError;
}

impl Answers<Serve> for Slow {
    fn answer(&mut self, Serve(request): Serve, reply: component::Reply<Serve>, cx: &mut Context<'_, Self>) {
        self.waiting.push_back((request, reply));
        if !cx.has_timer(&()) {
            cx.set_timer((), Duration::from_millis(20));
        }
    }
}

impl NetComponent for Slow {
    const NAME: &'static str = "slow";
    type Message = ();
    type Signal = ();

    fn manifest(&self) -> Manifest {
        Manifest { restart_policy: RestartPolicy::RestartComponent, ..Manifest::new("slow") }
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        if let Input::Signal(()) = input {
            if let Some((request, reply)) = self.waiting.pop_front() {
                let done = carry_out(&self.done, &request);
                reply.send(Ok(done), cx);
            }
            if !self.waiting.is_empty() {
                cx.set_timer((), Duration::from_millis(20));
            }
        }
        Ok(())
    }
}

fn stack(done: &Done) -> ComponentStack {
    let (in_place, slow) = (done.clone(), done.clone());
    let route = ComponentRoute { component: Kind::of("slow"), wrap: |request| AnyCall::new(Serve(request)) };
    let config = Config::default()
        .handle_inline("fast", move |request| carry_out(&in_place, request))
        .handle_inline("deny", |_| HandlerReply::Refused("never".into()))
        .handle_by_component("slow", route);
    ComponentStack {
        factories: vec![
            Factory::new(|| Detector::new(failure_detector::Config::default())),
            Factory::new(|| Membership::new(membership::Config::new(Duration::from_secs(2)))),
            Factory::new(move || Requests::new(config.clone())),
            Factory::new(move || Slow { done: slow.clone(), waiting: VecDeque::new() }),
        ],
    }
}

fn world(seed: u64) -> (World, Vec<NodeIndex>, Done) {
    let done = Done::default();
    let mut world = World::new(seed);
    let nodes = ["alpha", "beta", "gamma"].map(|name| world.add_node(name, stack(&done)));
    (world, nodes.to_vec(), done)
}

fn ask(
    world: &mut World,
    from: NodeIndex,
    to: NodeIndex,
    name: &str,
    body: Bytes,
    within: Duration,
) -> CallTicket<OutgoingRequest> {
    let to = RequestTarget::Node(world.incarnation(to).node);
    let ask = OutgoingRequest { to, name: name.into(), version: 1, params: vec![], body };
    world.call_later(from, ask, within)
}

#[test]
fn a_request_is_answered_within_a_round_trip() {
    let (mut world, nodes, _) = world(1);
    world.run_for(Duration::from_secs(1));
    for (name, within) in [("fast", 5), ("slow", 25)] {
        let ticket = ask(&mut world, nodes[0], nodes[1], name, Bytes::from_static(b"body"), Duration::from_secs(5));
        world.run_for(Duration::from_millis(within));
        let answer = world.outcome(&ticket).expect("answered in time");
        assert_eq!(answer, Ok(Bytes::from_static(b"body")), "{name}");
    }
    let ticket = ask(&mut world, nodes[0], nodes[1], "none", Bytes::new(), Duration::from_secs(5));
    world.run_for(Duration::from_millis(5));
    let refused = CallError::Refused("beta has no handler for 'none'".into());
    assert_eq!(world.outcome(&ticket), Some(Err(refused)));
}

#[test]
fn a_request_to_the_dead_is_answered_at_its_deadline_or_at_the_end_of_the_incarnation() {
    let (mut world, nodes, done) = world(2);
    world.run_for(Duration::from_secs(1));
    world.crash(nodes[1]);
    let short = ask(&mut world, nodes[0], nodes[1], "fast", Bytes::from_static(b"1"), Duration::from_millis(500));
    let long = ask(&mut world, nodes[0], nodes[1], "fast", Bytes::from_static(b"2"), Duration::from_secs(60));
    world.run_for(Duration::from_millis(501));
    assert!(matches!(world.outcome(&short), Some(Err(CallError::TimedOut(_)))));
    world.run_for(Duration::from_secs(10));
    assert!(matches!(world.outcome(&long), Some(Err(CallError::PeerGone(_)))));
    world.restart(nodes[1], false);
    world.run_for(Duration::from_secs(10));
    assert!(done.lock().expect("one thread").is_empty(), "what was asked of the old life is not done by the new one");
}

/// Runs requests in a world with faults, and counts their outcomes in `totals`.
fn chaos(seed: u64, totals: &mut BTreeMap<&'static str, u32>) {
    let mut drawn = fastrand::Rng::with_seed(seed);
    let (mut world, nodes, done) = world(seed);
    world.run_for(Duration::from_secs(1));
    world.set_faults(FaultPlan::draw(&mut drawn, 1));
    let mut asked = Vec::new();
    for n in 0..300u32 {
        let (from, to) = (nodes[drawn.usize(0..3)], nodes[drawn.usize(0..3)]);
        let name = ["fast", "slow", "deny"][drawn.usize(0..3)];
        let within = Duration::from_millis(drawn.u64(1..2000));
        let body = Bytes::from(n.to_le_bytes().to_vec());
        if world.is_up(from) {
            asked.push((
                ask(&mut world, from, to, name, body.clone(), within),
                world.incarnation(from),
                from,
                name,
                body,
            ));
        }
        world.run_for(Duration::from_millis(drawn.u64(0..60)));
    }
    world.heal();
    world.run_for(Duration::from_secs(30));
    let done = done.lock().expect("one thread").clone();
    for (ticket, incarnation, from, name, body) in asked {
        let times = done.get(&body).copied().unwrap_or(0);
        assert!(times <= 1, "seed {seed}: {name} {body:?} was done {times} times");
        let outcome = match world.outcome(&ticket) {
            Some(Ok(answer)) => {
                assert_eq!((answer, times), (body, 1), "seed {seed}: said to be done");
                "done"
            }
            Some(Err(CallError::Refused(_))) => {
                assert_eq!(times, 0, "seed {seed}: {name} was refused, and done");
                "refused"
            }
            Some(Err(CallError::TimedOut(_))) => "timed out",
            Some(Err(CallError::PeerGone(_))) => "ended",
            Some(Err(CallError::Failed(_))) => "failed",
            other => {
                let alive = world.is_up(from) && world.incarnation(from) == incarnation;
                assert!(!alive, "seed {seed}: {name} {body:?} was never answered: {other:?}");
                "asker crashed"
            }
        };
        *totals.entry(outcome).or_insert(0) += 1;
    }
}

#[test]
fn whatever_happens_an_answer_comes_and_tells_the_truth() {
    let mut totals = BTreeMap::new();
    for seed in 0..40 {
        chaos(seed, &mut totals);
    }
    for goal in ["done", "refused", "timed out", "ended", "asker crashed"] {
        assert!(totals.get(goal).is_some_and(|count| *count > 0), "never seen: {goal} in {totals:?}");
    }
}
