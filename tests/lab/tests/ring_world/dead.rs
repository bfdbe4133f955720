//! Nodes that stay dead, and entry nodes that are taken for dead.

use super::{DEADLINE, RingWorld};
use nodewright::service::ring::chunk_store::Rot;
use nodewright::service::ring::member::Config;
use nodewright::sim::NodeIndex;
use std::time::Duration;

const REPAIR_AFTER: Duration = Duration::from_secs(20);

fn ring(repair_after: Option<Duration>) -> RingWorld {
    let mut ring = RingWorld::start(5, &Config { repair_after, ..Config::default() });
    ring.store(0, "file", b"five parts");
    ring
}

/// Returns how many copies of the file answer.
fn copies(ring: &mut RingWorld) -> usize {
    ring.text(0, "FILE EXPLAIN file\n").matches(" there ").count()
}

#[test]
fn other_nodes_get_the_copies_of_a_dead_node_which_gives_its_own_up_when_it_returns() {
    for (repair_after, repaired) in [(Some(REPAIR_AFTER), 10), (None, 8)] {
        let mut ring = ring(repair_after);
        ring.crash(&[4]);
        ring.world.run_for(REPAIR_AFTER / 2);
        assert_eq!(copies(&mut ring), 8, "a short absence moves nothing");
        ring.world.run_for(REPAIR_AFTER * 2);
        assert_eq!(copies(&mut ring), repaired);
        ring.restart(&[4]);
        ring.world.run_for(Duration::from_secs(120));
        assert_eq!((ring.chunks(), ring.parts(4)), (10, 10 - repaired));
        assert!(ring.push(0, "later", b"five parts").contains("STORED") && ring.parts(4) > 10 - repaired);
    }
}

#[test]
fn a_returning_node_keeps_the_last_good_copy() {
    let mut ring = RingWorld::start(5, &Config { copies: 1, repair_after: Some(REPAIR_AFTER), ..Config::default() });
    ring.store(0, "file", b"five parts");
    ring.crash(&[4]);
    ring.world.run_for(REPAIR_AFTER * 3);
    assert!(ring.text(0, "FILE PULL file\n").starts_with("ERR UNAVAILABLE part"));
    ring.restart(&[4]);
    ring.until(0, "FILE PULL file\n", |answer| answer == "five parts");
}

#[test]
fn a_returning_node_keeps_a_replaced_copy_until_the_new_holders_have_theirs() {
    let mut ring =
        RingWorld::start(5, &Config { min_part: 1 << 20, repair_after: Some(REPAIR_AFTER), ..Config::default() });
    ring.store(4, "file", b"two parts");
    let holders = |ring: &mut RingWorld| Vec::from_iter((0..4).filter(|node| ring.parts(*node) > 0));
    assert_eq!((holders(&mut ring).len(), ring.parts(4)), (1, 2));
    ring.crash(&[4]);
    ring.world.run_for(REPAIR_AFTER * 2);
    for node in holders(&mut ring) {
        (0..2).for_each(|nth| _ = ring.world.call(NodeIndex(node), Rot(nth), DEADLINE));
    }
    assert!(ring.text(0, "FILE PULL file\n").starts_with("ERR UNAVAILABLE part"), "all new copies are damaged");
    ring.restart(&[4]);
    ring.until(0, "FILE SCRUB\n", |answer| answer.ends_with(" bad=0\n"));
    ring.world.run_for(Duration::from_secs(120));
    assert_eq!((ring.text(0, "FILE PULL file\n").as_str(), ring.parts(4), ring.chunks()), ("two parts", 0, 4));
}

#[test]
fn an_entry_node_that_was_only_cut_off_takes_pushes_again() {
    let mut ring = ring(None);
    let entry = (0..5).find(|node| !ring.log(*node).leads).expect("a follower");
    ring.store(entry, "before", b"content");
    ring.world.partition(&[NodeIndex(entry)]);
    ring.world.run_for(Duration::from_secs(40));
    ring.world.heal();
    ring.store(entry, "after", b"content");
    assert_eq!(ring.text(0, "FILE PULL after\n"), "content");
}
