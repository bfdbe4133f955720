//! A push that arrives while a new ring starts, as that of `cluster restore` does.

use super::{RingWorld, stack};
use nodewright::service::ring::member::{Config, Mutant};
use nodewright::sim::World;
use std::time::Duration;

/// Pushes at many moments of a start on slow disks. Returns how often the ring was open, but had no node.
fn refusals(mutant: Option<Mutant>) -> usize {
    let push = |(sync_ms, seconds)| {
        let mut ring = RingWorld { world: World::new(sync_ms) };
        let node = ring.world.add_node("alpha", stack(Config { copies: 1, mutant, ..Config::default() }));
        ring.world.set_sync_time(node, Duration::from_millis(sync_ms));
        ring.world.run_for(Duration::from_secs(seconds));
        ring.push(0, "file", b"content")
    };
    let cases = (0..1000).step_by(50).flat_map(|sync_ms| (0..20).map(move |seconds| (sync_ms, seconds)));
    cases.map(push).filter(|answer| answer.contains("no node that accepts files")).count()
}

#[test]
fn the_first_push_waits_for_the_first_node() {
    assert_eq!(refusals(None), 0);
    assert_ne!(refusals(Some(Mutant::PlacesAtOnce)), 0, "the worlds miss the case");
}
