//! A push that arrives while a new ring starts, as that of `cluster restore` does.

use super::{RingWorld, stack};
use nodewright::service::ring::member::{Config, Mutant};
use nodewright::sim::World;
use std::time::Duration;

/// Returns the errors of pushes that arrive in each of the first milliseconds of a ring.
fn errors(mutant: Option<Mutant>) -> Vec<String> {
    let push = |millisecond| {
        let mut ring = RingWorld { world: World::new(millisecond) };
        ring.world.add_node("alpha", stack(Config { copies: 1, mutant, ..Config::default() }));
        ring.world.run_for(Duration::from_millis(millisecond));
        ring.push(0, "file", b"content")
    };
    (0..400).map(push).filter(|answer| !answer.starts_with("STORED")).collect()
}

#[test]
fn the_first_push_waits_for_the_first_node() {
    assert_eq!(errors(None), [""; 0]);
    assert!(errors(Some(Mutant::PlacesAtOnce)).iter().any(|error| error.contains("no node that accepts files")));
}
