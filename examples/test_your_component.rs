//! Tests a custom component against your own property, in thousands of simulated worlds with partitions, loss and
//! pauses. A second run adds a bug: the simulator finds the failure, shrinks it and prints it.
//!
//! `cargo run --release --example test_your_component`
#![expect(clippy::print_stdout, reason = "an example shows its point")]

use nodewright::component::{Answers, Call, ComponentStack, Context, Input, Lane, NetComponent, Reply, To};
use nodewright::error::{CallError, Fault};
use nodewright::id::NodeId;
use nodewright::sim::check::Violation;
use nodewright::sim::{EventCounts, Setup, Smallest, World, seeds};
use std::collections::BTreeMap;
use std::time::Duration;

/// A replicated counter. Each node counts its own increments and gossips all counts that it knows. The total is
/// the sum of these counts.
#[derive(Default)]
struct Counter {
    known: BTreeMap<NodeId, u64>,
    told: BTreeMap<NodeId, u64>,
    bug: bool,
}

/// Adds one on this node.
struct Increment;

/// Returns the sum of all increments that this node knows.
struct Total;

impl Call for Increment {
    type To = Counter;
    type Reply = ();
    type Error = CallError;
}

impl Call for Total {
    type To = Counter;
    type Reply = u64;
    type Error = CallError;
}

impl Answers<Increment> for Counter {
    fn answer(&mut self, Increment: Increment, reply: Reply<Increment>, cx: &mut Context<'_, Self>) {
        *self.known.entry(cx.me().node).or_insert(0) += 1;
        reply.send(Ok(()), cx);
    }
}

impl Answers<Total> for Counter {
    fn answer(&mut self, Total: Total, reply: Reply<Total>, cx: &mut Context<'_, Self>) {
        reply.send(Ok(self.known.values().sum()), cx);
    }
}

impl NetComponent for Counter {
    const NAME: &'static str = "counter";
    type Message = BTreeMap<NodeId, u64>;
    type Signal = ();

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Message { head, .. } => {
                for (node, count) in head {
                    let known = self.known.entry(node).or_insert(0);
                    *known = count.max(*known); // the maximum makes duplicate and late messages harmless
                }
            }
            Input::Started(_) | Input::Signal(()) => {
                // The bug: sending only after a change. Gossip can be lost, so it must be repeated.
                if !self.bug || self.told != self.known {
                    self.told = self.known.clone();
                    cx.send(To::All, Lane::Probe, &self.known);
                }
                cx.set_timer((), ms(100));
            }
            _ => {}
        }
        Ok(())
    }
}

/// Increments the counter under random faults without crashes, then checks that every node has the full total.
fn run(setup: &Setup, bug: bool) -> (World, Result<(), Violation>) {
    let mut world = World::new(setup.seed);
    let stack = || ComponentStack::new(move || Counter { bug, ..Counter::default() });
    let nodes: Vec<_> = (0..setup.nodes).map(|n| world.add_node(&format!("n{n}"), stack())).collect();
    let faults = setup.draw(&mut world.rng().fork(), 0); // at most 0 nodes are down at a time
    world.set_faults(faults);
    for _ in 0..setup.calls {
        let node = nodes[world.rng().usize(..nodes.len())];
        world.call_later(node, Increment, ms(10_000));
        world.run_for(setup.chaos(ms(100)));
    }
    world.heal();
    world.run_for(ms(1000));
    for node in nodes {
        let total = world.call(node, Total, ms(1000));
        if total != Ok(setup.calls as u64) {
            let what = format!("{node:?} shows {total:?} after {} increments", setup.calls);
            return (world, Err(Violation::new("every increment counts once", what)));
        }
    }
    (world, Ok(()))
}

fn explore(bug: bool) -> Result<EventCounts, String> {
    seeds("counter", 0..2000)
        .replayed_by("cargo run --example test_your_component")
        .must_happen(&["partitions", "pauses", "frames lost", "frames duplicated", "frames reordered"])
        .start_with(Setup { nodes: 4, calls: 10, ..Setup::default() }, Smallest { nodes: 2, calls: 1 })
        .explore(|setup| run(setup, bug))
}

fn main() -> Result<(), String> {
    let counts = explore(false)?;
    let count = |what| counts.get(what).copied().unwrap_or(0); // a replay is one world, perhaps without partitions
    println!("2000 worlds, {} partitions, {} frames lost: right", count("partitions"), count("frames lost"));
    match explore(true) {
        Ok(_) => Err("the bug was not found".to_string()),
        Err(failure) => {
            println!("with a bug, seed by seed:\n{failure}");
            Ok(())
        }
    }
}

fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}
