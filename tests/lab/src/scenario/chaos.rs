//! Helpers for scenarios that inject faults in addition to the random fault plan, and end the chaos phase.

use nodewright::sim::{EventCounts, FaultClass, NodeIndex, Setup, World};

/// In a third of the worlds, gives one of the first `voters` nodes a faulty machine. All others must keep their disks.
pub(super) fn faulty_machine(world: &mut World, setup: &Setup, voters: usize) -> Option<NodeIndex> {
    let node = NodeIndex(fastrand::Rng::with_seed(setup.seed).usize(..voters));
    has_faulty_machine(setup, voters).then_some(node).inspect(|node| world.set_faulty_machine(*node))
}

pub(super) fn has_faulty_machine(setup: &Setup, voters: usize) -> bool {
    voters >= 3 && setup.faults.has(FaultClass::Crash) && setup.seed % 3 == 2
}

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
