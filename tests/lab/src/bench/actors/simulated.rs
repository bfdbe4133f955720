//! A large cluster with actors in the simulator.

use super::super::node::name;
use super::shoppers::Cart;
use nodewright::Node;
use nodewright::actor::Actors;
use nodewright::protocol::replicated_log::ReadStatus;
use nodewright::sim::{NodeIndex, World};
use std::io;
use std::time::Duration;

const VOTERS: usize = 3;
const IDLE_TIME: Duration = Duration::from_secs(60);
const PATIENCE: Duration = Duration::from_secs(60);

/// What a cluster of one size costs, in simulated time.
pub(super) struct Costs {
    /// From the start of the further nodes until all shards have arrived.
    pub(super) growth: Duration,
    /// The frames per second that each node sends without calls.
    pub(super) frames: f64,
    /// The entries per second without calls.
    pub(super) entries: f64,
}

/// Grows a cluster to `nodes`, checks that its carts survive this, and lets it idle.
pub(super) fn costs(nodes: usize, progress: impl Fn(&str)) -> io::Result<Costs> {
    let mut world = World::new(1);
    let stack = |index| {
        let mut node = Node::new(name(index), 0, nodes);
        node.has_replicated_log("data").has_actors(Actors::new(|_| Cart::default()).durable().shards(1024));
        node.stack().map_err(io::Error::other)
    };
    for index in 0..VOTERS {
        world.add_node(&name(index), stack(index)?);
    }
    add_to_carts(&mut world, NodeIndex(0), 1)?;
    let begin = world.now();
    for index in VOTERS..nodes {
        world.add_joiner(&name(index), stack(index)?);
    }
    let row = |world: &mut World, name| world.inspect_row(NodeIndex(0), "actor.cart", name).unwrap_or_default();
    while row(&mut world, "hosts") != nodes.to_string() || row(&mut world, "moving shards") != "0" {
        let (passed, hosts) = (world.now().since(begin), row(&mut world, "hosts"));
        let joined = format!("{hosts} of {nodes} simulated nodes have joined after {passed:.1?}");
        if passed > PATIENCE {
            return Err(io::Error::other(format!("only {joined}")));
        }
        progress(&joined);
        world.run_for(Duration::from_millis(100));
    }
    let growth = world.now().since(begin);
    progress(&format!("simulating {nodes} nodes"));
    add_to_carts(&mut world, NodeIndex(nodes - 1), 2)?;
    let totals = |world: &mut World| {
        let applied = world.call(NodeIndex(0), ReadStatus, PATIENCE).map_err(io::Error::other)?.applied;
        io::Result::Ok([world.counts().get("frames").copied().unwrap_or(0), applied])
    };
    let before = totals(&mut world)?;
    world.run_for(IDLE_TIME);
    let after = totals(&mut world)?;
    let [frames, entries] = [0, 1].map(|at| (after[at] - before[at]) as f64 / IDLE_TIME.as_secs_f64());
    Ok(Costs { growth, frames: frames / nodes as f64, entries })
}

fn add_to_carts(world: &mut World, node: NodeIndex, expected: u64) -> io::Result<()> {
    let carts = world.handle(node).actors::<Cart>();
    for cart in 0..100 {
        match world.block_on(carts.ask_async(&format!("cart {cart}"), Some("tea".into()), PATIENCE)) {
            Ok(items) if items == expected => {}
            other => return Err(io::Error::other(format!("cart {cart} should have {expected} items: {other:?}"))),
        }
    }
    Ok(())
}
