//! An operator puts back older copies of some directories, while the cluster is stopped.
//!
//! This can undo acknowledged writes, so it happens after all other properties are judged. The property
//! "one history": all nodes that serve afterwards have the same state. If a minority was put back, all nodes serve.

use crate::scenario::stacks::millis;
use nodewright::id::Kind;
use nodewright::protocol::replicated_log::{NAME, ReadOutcome, ReadStatus};
use nodewright::sim::check::Violation;
use nodewright::sim::{EventCounts, NodeIndex, SurvivingDisk, World};
use std::collections::BTreeSet;

/// Runs this on a whole, idle cluster in which all nodes vote.
pub fn put_back(world: &mut World, counts: &mut EventCounts) -> Result<(), Violation> {
    let mut nodes: Vec<NodeIndex> = world.all().collect();
    world.rng().shuffle(&mut nodes);
    let (older, newer) = nodes.split_at(world.rng().usize(1..=nodes.len()));
    // Each start takes the copy. Both histories then begin with an election, often in the same term.
    nodes.iter().for_each(|node| world.crash(*node));
    nodes.iter().for_each(|node| world.restart(*node, true));
    write(world, older[0]);
    nodes.iter().for_each(|node| world.crash(*node));
    older.iter().for_each(|node| world.restart_with(*node, SurvivingDisk::Older));
    write(world, older[0]);
    newer.iter().for_each(|node| world.restart(*node, true));
    world.run_for(millis(8000));

    let (mut states, mut serving) = (BTreeSet::new(), 0);
    let statuses: Vec<_> = nodes.iter().map(|node| world.call(*node, ReadStatus, millis(100))).collect();
    for (node, status) in nodes.iter().zip(statuses) {
        match status {
            Ok(status) if status.unusable.is_some() => _ = counts.insert("other histories refused", 1),
            Ok(status) if world.call(*node, ReadOutcome { key: 0 }, millis(3000)).is_ok() => {
                states.insert((status.applied, status.hash));
                serving += 1;
            }
            status => {
                return Err(Violation::new("one history", format!("{node:?} neither serves nor says why: {status:?}")));
            }
        }
    }
    let expected = if 2 * older.len() > nodes.len() { older.len() } else { nodes.len() };
    if states.len() > 1 || serving < expected {
        let why = format!("after {older:?} were put back, {serving} nodes serve, with the states {states:?}");
        return Err(Violation::new("one history", why));
    }
    Ok(())
}

fn write(world: &mut World, node: NodeIndex) {
    world.run_for(millis(3000));
    for _ in 0..world.rng().u32(..5) {
        world.broadcast(node, Kind::of(NAME), "a write");
        world.run_for(millis(100));
    }
}
