//! A user's value arrives equal on each way, or the call fails. Values that an encoding can carry are not refused.

mod fallbacks;
mod family;
mod own_code;
mod removed_fields;
mod versions;
mod ways;

use nodewright::Node;
use nodewright::sim::{NodeIndex, World};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Starts `N` simulated voters, named `n0`, `n1` and so on.
fn cluster<const N: usize>(seed: u64, compose: impl Fn(usize, &mut Node) -> &mut Node) -> (World, [NodeIndex; N]) {
    let mut world = World::new(seed);
    let nodes = std::array::from_fn(|number| {
        let name = format!("n{number}");
        let stack = compose(number, Node::new(&name, 0, N).has_replicated_log("data")).stack();
        world.add_node(&name, stack.expect("a valid node"))
    });
    world.run_for(Duration::from_secs(5));
    (world, nodes)
}

macro_rules! values {
    ($($item:item)*) => { $(#[derive(serde::Serialize, serde::Deserialize, Clone, PartialEq, Debug)] $item)* };
}
use values;
