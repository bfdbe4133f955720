//! A payment has one effect or an error: through failures, full budgets and long outages, in virtual time.

mod budget;
mod clocks;
mod flushes;
mod keys;
mod timers;
mod values;

use super::{NAMES, T};
use nodewright::actor::{Actor, ActorContext, Actors};
use nodewright::overview::Gauges;
use nodewright::sim::{NodeIndex, World};
use nodewright::{CallError, Node};
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const SEEDS: [u64; 2] = [1, 2];

thread_local! {
    /// What handlers have done outside the cluster: the id of each message, and the balance that it saw.
    static OUTSIDE: RefCell<Vec<(u128, u64)>> = const { RefCell::new(Vec::new()) };
    static IS_BROKEN: Cell<bool> = const { Cell::new(false) };
}

#[derive(Serialize, Deserialize, Default)]
struct Account<const TYPE: usize> {
    balance: u64,
    note: String,
}

type Payer = Account<0>;
type Broker = Account<1>;
type Shop = Account<2>;

#[derive(Serialize, Deserialize, Clone, Debug)]
enum Step {
    Add(u64),
    AddAll(HashSet<u64>),
    /// Sets a timer of so many seconds.
    Later(u64, Vec<Step>),
    /// The same with a second timer, whose name sorts first. It is a microsecond longer.
    Also(u64, Vec<Step>),
    Sleep(u64),
    /// Ends the handler unless the balance is 0.
    IfZero,
    ActOutside,
    /// Adds 100 at the shop, with the message's id as the key. An error adds 1 here.
    Pay,
    PayInTask,
    PayInTaskAfter(u64),
    AskBroker(Vec<Step>),
    AskBrokerWith(u128, Vec<Step>),
    /// Asks the broker without a key to pay with this message's id.
    PayThroughBroker,
    PayWith(u128),
    PanicIfBroken,
    FailIfBroken,
    OverflowIfBroken,
    SleepIfBroken(u64),
}

impl<const TYPE: usize> Actor for Account<TYPE> {
    const NAME: &'static str = ["payer", "broker", "shop"][TYPE];
    type Message = Vec<Step>;
    type Answer = u64;

    async fn handle(&mut self, steps: Vec<Step>, cx: &mut ActorContext<Self>) -> u64 {
        for step in steps {
            let (node, id) = (cx.node().clone(), if let Step::PayWith(id) = step { id } else { cx.message_id() });
            let pay = move || node.actors::<Shop>().ask_with_key_async("a", id, vec![Step::Add(100)], T);
            match step {
                Step::Add(amount) => self.balance += amount,
                Step::AddAll(amounts) => self.balance += amounts.iter().sum::<u64>(),
                Step::Later(seconds, steps) => cx.set_timer("later", Duration::from_secs(seconds), steps),
                Step::Also(seconds, steps) => cx.set_timer("also", Duration::new(seconds, 1000), steps),
                Step::IfZero if self.balance > 0 => break,
                Step::IfZero => {}
                Step::PanicIfBroken | Step::FailIfBroken | Step::OverflowIfBroken | Step::SleepIfBroken(_)
                    if !IS_BROKEN.get() => {}
                Step::Sleep(seconds) | Step::SleepIfBroken(seconds) => {
                    cx.node().sleep(Duration::from_secs(seconds)).await
                }
                Step::ActOutside => OUTSIDE.with_borrow_mut(|acts| acts.push((id, self.balance))),
                Step::Pay | Step::PayWith(_) => self.balance += u64::from(pay().await.is_err()),
                Step::PayInTask => cx.node().spawn(async move { _ = pay().await }).expect("room for a task"),
                Step::PayInTaskAfter(seconds) => {
                    let pause = cx.node().sleep(Duration::from_secs(seconds));
                    let task = async move {
                        pause.await;
                        _ = pay().await
                    };
                    cx.node().spawn(task).expect("room for a task")
                }
                Step::AskBroker(steps) => _ = cx.node().actors::<Broker>().ask_with_key_async("a", id, steps, T).await,
                Step::AskBrokerWith(key, steps) => {
                    _ = cx.node().actors::<Broker>().ask_with_key_async("a", key, steps, T).await
                }
                Step::PayThroughBroker => {
                    _ = cx.node().actors::<Broker>().ask_async("a", vec![Step::PayWith(id)], T).await
                }
                Step::FailIfBroken => cx.fail("the provider is down"),
                Step::PanicIfBroken => panic!("my bug"),
                Step::OverflowIfBroken => self.note = "x".repeat(1 << 20),
            }
        }
        self.balance
    }
}

/// The lease outlasts the jumps of [`pass_minutes`]. A timer that fails runs again until the test lets it succeed.
fn accounts<const TYPE: usize>() -> Actors<Account<TYPE>> {
    Actors::new(|_| Account::default()).durable().park_after(u32::MAX).shards(2).lease(3600 * SECOND)
}

fn cluster<const N: usize>(seed: u64, compose: impl Fn(usize, &mut Node) -> &mut Node) -> (World, [NodeIndex; N]) {
    OUTSIDE.take();
    IS_BROKEN.set(false);
    let mut world = World::new(seed);
    let nodes = std::array::from_fn(|at| {
        let stack = compose(at, Node::new(NAMES[at], 0, 8).has_replicated_log("data").small_snapshots()).stack();
        world.add_node(NAMES[at], stack.expect("a valid node"))
    });
    world.run_for(5 * SECOND);
    (world, nodes)
}

/// Lets all clocks jump together, which is cheaper than minutes of heartbeats.
fn pass_minutes(world: &mut World, minutes: u32) {
    for _ in 0..minutes {
        world.all().for_each(|node| world.advance_clock(node, 64 * SECOND));
        world.run_for(SECOND / 2);
    }
}

fn ask<A: Actor>(world: &mut World, node: NodeIndex, message: A::Message) -> Result<A::Answer, CallError> {
    world.block_on(world.handle(node).actors::<A>().ask_async("a", message, T))
}

fn ask_once<A: Actor>(
    world: &mut World,
    node: NodeIndex,
    key: u128,
    message: A::Message,
) -> Result<A::Answer, CallError> {
    world.block_on(world.handle(node).actors::<A>().ask_with_key_async("a", key, message, T))
}

/// Asks the payer without waiting for the answer.
fn begin(world: &mut World, node: NodeIndex, key: Option<u128>, steps: Vec<Step>) {
    let payers = world.handle(node).actors::<Payer>();
    world.spawn(async move {
        _ = match key {
            Some(key) => payers.ask_with_key_async("a", key, steps, T).await,
            None => payers.ask_async("a", steps, T).await,
        }
    });
}

fn restart(world: &mut World, node: NodeIndex) {
    world.crash(node);
    world.restart(node, true);
}

fn gauges<A: Actor>(world: &mut World, node: NodeIndex) -> Gauges {
    world.run_for(2 * SECOND);
    world.events::<Gauges>(node).filter(|it| it.2.name == A::NAME).last().expect("gauges").2.clone()
}
