//! Durable actors in schedules that random worlds seldom have.

use crate::mutants::Row;
use nodewright::Node;
use nodewright::actor::{Actor, ActorContext, Actors, Mutant};
use nodewright::sim::{FaultPlan, NodeIndex, World};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const WAIT: Duration = Duration::from_secs(10);

/// Remembers how many nanoseconds after its time the timer has fired.
#[derive(Serialize, Deserialize, Default)]
struct Alarm(Option<i64>);

#[derive(Serialize, Deserialize)]
enum Order {
    Set,
    Ring { due_ns: u64 },
    Read,
}

impl Actor for Alarm {
    const NAME: &str = "alarm";
    type Message = Order;
    type Answer = Option<i64>;

    async fn handle(&mut self, order: Order, cx: &mut ActorContext<Self>) -> Option<i64> {
        let now = cx.node().now();
        match order {
            Order::Set => cx.set_timer("ring", WAIT, Order::Ring { due_ns: (now + WAIT).0 }),
            Order::Ring { due_ns } => self.0 = Some(now.0 as i64 - due_ns as i64),
            Order::Read => {}
        }
        self.0
    }
}

/// Sets timers on a fast network, and moves shards on a slow one. The command by which a new owner learns the
/// cluster's time is overtaken by later writes, and gets their time. Returns the smallest lateness in nanoseconds.
fn least_lateness(mutant: Option<Mutant>, seed: u64) -> i64 {
    let mut world = World::new(seed);
    for name in ["alpha", "beta", "gamma"] {
        let alarms =
            Actors::new(|_| Alarm::default()).durable().shards(24).lease(Duration::from_secs(2)).planted(mutant);
        world.add_node(
            name,
            Node::new(name, 0, 3).has_replicated_log("data").has_actors(alarms).stack().expect("valid"),
        );
    }
    world.run_for(Duration::from_secs(5));
    let ask_all = |world: &mut World, order: fn() -> Order| -> Vec<Option<i64>> {
        let alarms = world.handle(NodeIndex(0)).actors::<Alarm>();
        (0..48)
            .map(|key| world.block_on(alarms.ask_async(&key.to_string(), order(), WAIT)).expect("an answer"))
            .collect()
    };
    ask_all(&mut world, || Order::Set);
    world.set_faults(FaultPlan { delay: (Duration::ZERO, Duration::from_millis(100)), ..FaultPlan::none() });
    // Each move is one more chance for the last command of the new owner to be overtaken.
    let hand_over = world.handle(NodeIndex(2)).actors::<Alarm>().hand_over_async(WAIT);
    world.spawn(async { _ = hand_over.await });
    for step in 0..300 {
        for node in world.all() {
            let set = world.handle(node).actors::<Alarm>().ask_async(&format!("{node:?} {step}"), Order::Set, WAIT);
            world.spawn(async { _ = set.await });
        }
        world.run_for(Duration::from_millis(15));
    }
    // A timer is stored again before it fires, so a slow network would hide that it is early.
    world.set_faults(FaultPlan::none());
    world.run_for(WAIT);
    ask_all(&mut world, || Order::Read)
        .into_iter()
        .map(|it| it.expect("each timer has fired"))
        .min()
        .expect("some keys")
}

#[test]
fn no_timer_is_early_after_a_move_to_a_slower_owner() {
    rows();
}

pub fn rows() -> Vec<Row> {
    let is_early = |mutant, seed| least_lateness(mutant, seed) < 0;
    // About four worlds of five have the case.
    let seeds = Vec::from_iter((0..10).filter(|seed| is_early(Some(Mutant::TimersEarly), *seed)).take(3));
    assert_eq!(seeds.len(), 3, "the mutant is seldom found: {seeds:?}");
    seeds.iter().for_each(|seed| assert!(!is_early(None, *seed), "seed {seed}: a timer is early"));
    vec![Row {
        property: "actors: no timer is early",
        mutant: "a timer fires too early after a move (timers-early)".into(),
        caught_by: "a schedule in actor_schedules".into(),
        needed: format!("{} seeds", seeds[0] + 1),
    }]
}
