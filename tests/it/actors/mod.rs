//! Actors by key: in the simulator, and on threads where handlers block or programs are replaced.

mod command;
mod database;
mod deployments;
mod handlers;
mod mail;
mod moves;
mod on_threads;
mod page;
mod payments;
mod reading;
mod restarting;
mod simulated;
mod stopping;
mod versions;

use nodewright::Node;
use nodewright::actor::{Actor, ActorContext, Actors};
use nodewright::component::ComponentStack;
use nodewright::protocol::overview::ReadOverview;
use nodewright::sim::{NodeIndex, World};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const T: Duration = Duration::from_secs(60);
const SECOND: Duration = Duration::from_secs(1);
const NAMES: [&str; 3] = ["alpha", "beta", "gamma"];

#[derive(Serialize, Deserialize, Default)]
struct List(Vec<u64>);

#[derive(Serialize, Deserialize)]
enum Order {
    Push(u64),
    Read,
    PushAndPanic(u64),
    /// Pushes a number after so many seconds.
    Remind(u64, u64),
    Cancel,
    Forget,
    /// Waits so many seconds.
    Wait(u64),
    /// Asks these keys in a chain, and pushes 1 if that has worked.
    Chain(Vec<String>),
    /// Pushes 1 to this key twice, with idempotency keys from the message's id.
    PassOn(String),
    Fill(usize),
    Ignore(String),
    /// Waits so many milliseconds, and then reads that key.
    WaitAndAsk(u64, String),
}

/// A list with this number panics when it is dropped.
const EXPLOSIVE: u64 = 666_666;

impl Drop for List {
    fn drop(&mut self) {
        assert!(!self.0.contains(&EXPLOSIVE), "my bug in drop");
    }
}

impl Actor for List {
    const NAME: &str = "list";
    type Message = Order;
    type Answer = Vec<u64>;

    async fn handle(&mut self, order: Order, cx: &mut ActorContext<Self>) -> Vec<u64> {
        match order {
            Order::Push(number) => self.0.push(number),
            Order::Read | Order::Ignore(_) => {}
            Order::PushAndPanic(number) => {
                self.0.push(number);
                cx.set_timer("reminder", Duration::ZERO, Order::Push(number));
                panic!("my bug");
            }
            Order::Remind(number, after) => cx.set_timer("reminder", Duration::from_secs(after), Order::Push(number)),
            Order::Cancel => cx.cancel_timer("reminder"),
            Order::Forget => cx.forget(),
            Order::Wait(seconds) => cx.node().sleep(Duration::from_secs(seconds)).await,
            Order::WaitAndAsk(ms, key) => {
                cx.node().sleep(Duration::from_millis(ms)).await;
                cx.node().actors::<List>().ask_async(&key, Order::Read, T).await.expect("an answer");
            }
            Order::Chain(mut keys) => {
                if let Some(next) = keys.pop() {
                    let timeout = Duration::from_secs(2 * keys.len() as u64 + 2);
                    let asked = cx.node().actors::<List>().ask_async(&next, Order::Chain(keys), timeout);
                    self.0.push(asked.await.is_ok().into());
                }
            }
            Order::PassOn(key) => {
                for id in [cx.message_id(), cx.message_id() ^ 1] {
                    let asked = cx.node().actors::<List>().ask_with_key_async(&key, id, Order::Push(1), T);
                    asked.await.expect("an answer");
                }
            }
            Order::Fill(count) => {
                self.0 = vec![u64::MAX; count];
                return Vec::new();
            }
        }
        self.0.clone()
    }
}

fn lists() -> Actors<List> {
    Actors::new(|_| List::default()).shards(24).rest_after(2 * T)
}

fn composed(index: usize, add: impl FnOnce(&mut Node)) -> ComponentStack {
    let mut node = Node::new(NAMES[index], 0, 8);
    add(node.has_replicated_log("data").small_snapshots().has_overview());
    node.stack().expect("a valid node")
}

/// Starts three nodes, and waits until the shards have owners.
fn cluster(seed: u64, add: impl Fn(usize, &mut Node)) -> World {
    let mut world = World::new(seed);
    (0..NAMES.len()).for_each(|index| _ = world.add_node(NAMES[index], composed(index, |node| add(index, node))));
    world.run_for(5 * SECOND);
    world
}

/// Returns the verdict with its reasons.
fn reasons(world: &mut World) -> String {
    format!("{:?}", world.call(NodeIndex(0), ReadOverview, T).expect("an overview").verdict)
}
