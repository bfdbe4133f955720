//! Nodes that leave the ring.

use super::RingWorld;
use nodewright::service::ring::member::Config;
use nodewright::sim::NodeIndex;
use std::time::Duration;

const FILES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// Nodes whose small files are only on as many nodes as there are copies.
fn ring(nodes: usize) -> RingWorld {
    let undo = Duration::from_secs(20);
    RingWorld::start(nodes, &Config { min_part: 1 << 20, undo, ..Config::default() })
}

/// The name by which the ring knows a node.
fn address(node: usize) -> &'static str {
    super::NAMES[node]
}

#[test]
fn nodes_that_were_drained_can_be_switched_off_one_after_the_other() {
    let mut ring = ring(5);
    for (at, name) in FILES.into_iter().enumerate() {
        ring.store(at % 5, name, name.as_bytes());
    }
    ring.store(4, "replaced", b"older");
    ring.store(4, "replaced", b"newer");
    for gone in 0..2 {
        let drain = format!("NODE DRAIN {}\n", address(gone));
        let answer = ring.until(4, &drain, |answer| !answer.starts_with("ERR BUSY"));
        assert_eq!(answer, "OK\n");
        ring.crash(&[gone]);
        for name in FILES {
            ring.until(4, &format!("FILE PULL {name}\n"), |answer| answer == name);
        }
    }
}

#[test]
fn a_drain_says_how_many_parts_are_left_until_all_copies_are_elsewhere() {
    let mut ring = ring(4);
    for (at, name) in FILES.into_iter().enumerate() {
        ring.store(at % 4, name, name.as_bytes());
    }
    // Copies to or from the crashed node fail.
    let (drained, deaf) = (0, 2);
    ring.crash(&[deaf]);
    let drain = format!("NODE DRAIN {}\n", address(drained));
    for _ in 0..2 {
        let answer = ring.text(1, &drain);
        let left = answer.strip_prefix("ERR BUSY ").and_then(|rest| rest.split(' ').next()?.parse::<u64>().ok());
        assert!(left.is_some_and(|left| left > 0) && answer.contains(" parts are left "), "{answer}");
    }
    ring.restart(&[deaf]);
    assert_eq!(ring.until(1, &drain, |answer| !answer.starts_with("ERR BUSY")), "OK\n");
}

#[test]
fn a_drain_also_moves_what_an_undo_needs() {
    let mut ring = RingWorld::start(4, &Config { min_part: 1 << 20, ..Config::default() });
    ring.store(0, "replaced", b"older");
    ring.store(0, "replaced", b"newer");
    assert_eq!(ring.text(1, "NODE DRAIN beta\n"), "OK\n");
    assert_eq!(ring.text(2, "NODE DRAIN alpha\n"), "OK\n");
    ring.crash(&[0, 1]);
    ring.until(2, "FILE UNDO replaced\n", |answer| answer.starts_with("OK"));
    assert_eq!(ring.text(3, "FILE PULL replaced\n"), "older");
}

#[test]
fn a_push_that_begins_as_a_node_dies_takes_other_nodes() {
    let mut ring = RingWorld::start(4, &Config::default());
    let leader = ring.log(0).leader;
    let dying = (1..4).find(|node| Some(ring.world.incarnation(NodeIndex(*node)).node) != leader).expect("a follower");
    ring.crash(&[dying]);
    let since = ring.world.now();

    let living = (0..4).filter(|node| *node != dying);
    let pushes: Vec<_> = living.map(|node| ring.begin(node, format!("FILE PUSH 2 f{node}\nhi").into_bytes())).collect();
    for push in pushes {
        let answer = ring.end(&push);
        assert!(answer.contains("STORED ") && answer.contains("copies=2"), "{answer}");
    }
    assert!(ring.world.now().since(since).as_secs() < 15);
}

#[test]
fn the_ring_never_has_fewer_nodes_than_copies() {
    let mut ring = ring(3);
    ring.store(0, "file", b"content");
    assert_eq!(ring.until(0, "NODE DRAIN gamma\n", |answer| !answer.starts_with("ERR BUSY")), "OK\n");
    for request in ["NODE DRAIN beta\n", "NODE DRAIN alpha\n", "NODE FORGET beta\n"] {
        let answer = ring.text(0, request);
        assert!(answer.starts_with("ERR CONFLICT the ring has 2 nodes and keeps 2 copies: nothing was changed"));
    }
    let netmap = ring.text(0, "NETMAP GET\n");
    assert!(netmap.contains("alpha=Alive") && netmap.contains("beta=Alive"), "{netmap}");
    assert_eq!(ring.text(1, "FILE PULL file\n"), "content");
}

#[test]
fn a_file_that_is_uploaded_during_a_drain_keeps_its_copies() {
    let content = vec![7; 3 << 20];
    let request = [format!("FILE PUSH {} large\n", content.len()).as_bytes(), &content].concat();
    // the drain begins before and after the upload has chosen its nodes
    for millis in [0, 1, 2, 4, 8, 16] {
        let mut ring = ring(3);
        ring.store(0, "small", b"content");
        let upload = ring.begin(0, request.clone());
        ring.world.run_for(Duration::from_millis(millis));
        assert_eq!(ring.until(2, "NODE DRAIN beta\n", |answer| !answer.starts_with("ERR BUSY")), "OK\n");
        ring.crash(&[1]);
        let answer = ring.end(&upload);
        assert!(answer.contains("\nSTORED "), "after {millis} ms: {answer}");
        assert!(ring.bytes(2, b"FILE PULL large\n".to_vec()) == content, "after {millis} ms");
    }
}
