//! Helpers for scenarios that inject faults in addition to the random fault plan, and end the chaos phase.

use nodewright::sim::{EventCounts, NodeIndex, World};

/// Crashes all nodes at the same moment and restarts them with their disks.
pub(super) fn crash_all(world: &mut World, counts: &mut EventCounts) {
    let all: Vec<NodeIndex> = world.all().collect();
    all.iter().for_each(|node| world.crash(*node));
    all.iter().for_each(|node| world.restart(*node, true));
    counts.insert("all crashed at once", 1);
}

/// Stops all faults and restarts the nodes that are down.
pub(super) fn end(world: &mut World) {
    world.heal();
    for node in world.all() {
        world.restart(node, true);
    }
}

/// Runs the world in time slices and calls `after` after each slice, so that replies are collected promptly.
pub(super) fn run_sliced(
    world: &mut World,
    mut time: std::time::Duration,
    slice: std::time::Duration,
    mut after: impl FnMut(&mut World),
) {
    while !time.is_zero() {
        let slice = time.min(slice);
        world.run_for(slice);
        after(world);
        time -= slice;
    }
}
