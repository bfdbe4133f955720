//! Durable actors in schedules that random worlds seldom have.

use crate::mutants::Row;
use nodewright::Node;
use nodewright::actor::{Actor, ActorContext, Actors, Mutant};
use nodewright::sim::{FaultPlan, NodeIndex, World};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);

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
            Order::Set => cx.set_timer("ring", MINUTE, Order::Ring { due_ns: (now + MINUTE).0 }),
            Order::Ring { due_ns } => self.0 = Some(now.0 as i64 - due_ns as i64),
            Order::Read => {}
        }
        self.0
    }
}

/// Sets timers on a fast network, and restarts all nodes on a slow one. So the commands by which the new owners learn
/// the cluster's time take longer than those of the old owners. Returns the smallest lateness in nanoseconds.
fn least_lateness(mutant: Option<Mutant>, seed: u64) -> i64 {
    let mut world = World::new(seed);
    for name in ["alpha", "beta", "gamma"] {
        let alarms = Actors::new(|_| Alarm::default()).durable().shards(6).planted(mutant);
        world.add_node(
            name,
            Node::new(name, 0, 3).has_replicated_log("data").has_actors(alarms).stack().expect("valid"),
        );
    }
    world.run_for(Duration::from_secs(5));
    let ask_all = |world: &mut World, order: fn() -> Order| -> Vec<Option<i64>> {
        let alarms = world.handle(NodeIndex(0)).actors::<Alarm>();
        (0..24)
            .map(|key| world.block_on(alarms.ask_async(&key.to_string(), order(), MINUTE)).expect("an answer"))
            .collect()
    };
    ask_all(&mut world, || Order::Set);
    world.all().for_each(|node| world.crash(node));
    world.set_faults(FaultPlan { delay: (Duration::from_millis(40), Duration::from_millis(50)), ..FaultPlan::none() });
    world.all().for_each(|node| world.restart(node, true));
    world.run_for(MINUTE + MINUTE / 4);
    ask_all(&mut world, || Order::Read).into_iter().map(|it| it.expect("each timer has fired")).min().expect("24 keys")
}

#[test]
fn no_timer_is_early_after_a_move_to_a_slower_owner() {
    rows();
}

pub fn rows() -> Vec<Row> {
    for seed in 0..5 {
        let (right, planted) = (least_lateness(None, seed), least_lateness(Some(Mutant::TimersEarly), seed));
        assert!(right >= 0 && planted < 0, "seed {seed}: {right} ns late, and {planted} with the mutant");
    }
    vec![Row {
        property: "actors: no timer is early",
        mutant: "a timer fires too early after a move (timers-early)".into(),
        caught_by: "a schedule in actor_schedules".into(),
        needed: "1 seed".into(),
    }]
}
