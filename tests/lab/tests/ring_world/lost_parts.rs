//! A part that nobody can repair must not hold up a rebalance, nor keep the log busy. A rebalance must not hold up a repair.

use super::{DEADLINE, RingWorld};
use nodewright::ring::Ring;
use nodewright::service::ring::chunk_store::Rot;
use nodewright::service::ring::member::Talk;
use nodewright::sim::NodeIndex;
use std::time::Duration;

const FILES: usize = 8;

/// Returns a ring of five nodes, in which a part of each file had both its holders among the last two, which are forgotten.
fn ring_with_lost_parts(seed: u64) -> RingWorld {
    let mut ring = RingWorld::built(seed, 5, &Ring::from("data").copies(2));
    (0..FILES).for_each(|file| _ = ring.store(0, &format!("file{file}"), &[b'x'; 600]));
    ring.crash(&[3, 4]);
    for name in ["delta", "epsilon"] {
        ring.until(0, &format!("NODE FORGET {name}\n"), |answer| answer == "OK\n");
    }
    ring.wait(30);
    assert!(ring.text(0, "FILE PULL file0\n").starts_with("ERR UNAVAILABLE part"));
    ring
}

fn rebalance(ring: &mut RingWorld) -> String {
    ring.text(0, "NODE REBALANCE\n");
    ring.until(0, "NODE REBALANCE status\n", |status| status.contains("state=done"))
}

fn assert_retries_slowly(ring: &mut RingWorld) {
    ring.wait(30);
    let before = ring.log(0).commit;
    ring.wait(60);
    let entries = ring.log(0).commit - before;
    assert!((1..=18).contains(&entries), "{entries} entries");
}

#[test]
fn a_rebalance_ends_beside_parts_whose_holders_have_left() {
    for seed in 0..3 {
        let mut ring = ring_with_lost_parts(seed);
        add_node(&mut ring, "zeta");
        assert!(rebalance(&mut ring).contains(" left=0 ") && ring.parts(5) > 0);
    }
}

#[test]
fn the_search_for_lost_parts_slows_down() {
    for seed in 0..3 {
        assert_retries_slowly(&mut ring_with_lost_parts(seed));
    }
}

#[test]
fn a_rebalance_gets_its_turn_beside_a_repair_that_always_fails() {
    for seed in 0..3 {
        let mut ring = RingWorld::built(seed, 4, &Ring::from("data"));
        ring.store(0, "file", &[b'x'; 600]);
        ring.crash(&[3]);
        for node in 0..3 {
            (0..2).for_each(|nth| _ = ring.world.call(NodeIndex(node), Rot(nth), DEADLINE));
        }
        ring.until(0, "NODE FORGET delta\n", |answer| answer == "OK\n");
        ring.wait(10);
        assert!(ring.text(0, "FILE PULL file\n").starts_with("ERR UNAVAILABLE part"));
        assert_retries_slowly(&mut ring);
        rebalance(&mut ring);
    }
}

fn add_node(ring: &mut RingWorld, name: &str) {
    let stack = nodewright::Node::new(name, 0, 5).has_ring("data").has_overview().stack();
    ring.world.add_joiner(name, stack.expect("a valid node"));
    ring.until_alive(4);
}

#[test]
fn a_rebalance_that_meets_damaged_files_counts_them_and_moves_the_others() {
    for seed in 0..3 {
        let mut ring = RingWorld::built(seed, 3, &Ring::from("data"));
        (0..2).for_each(|file| _ = ring.store(0, &format!("file{file}"), &[b'x'; 600]));
        for node in 0..3 {
            (0..4).for_each(|nth| _ = ring.world.call(NodeIndex(node), Rot(nth), DEADLINE));
        }
        (0..6).for_each(|file| _ = ring.store(0, &format!("sound{file}"), &[b'x'; 60]));
        add_node(&mut ring, "delta");
        let status = rebalance(&mut ring);
        assert!(!status.contains(" left=0 ") && !status.contains(" moved=0 "), "{status}");
    }
}

#[test]
fn a_slow_rebalance_holds_up_no_drain() {
    for seed in 0..3 {
        let mut ring = RingWorld::built(seed, 3, &Ring::from("data"));
        (0..30).for_each(|file| _ = ring.store(0, &format!("file{file}"), &[b'x'; 600]));
        add_node(&mut ring, "delta");
        ring.text(0, "NODE REBALANCE 10\n");
        ring.wait(5);
        let began = ring.world.now();
        ring.until(0, "NODE DRAIN gamma\n", |answer| answer.starts_with("OK"));
        assert!(ring.world.now().since(began).as_secs() < 90);
    }
}

#[test]
fn the_slow_move_of_a_large_part_holds_up_no_drain() {
    for seed in 0..3 {
        let mut ring = RingWorld::built(seed, 3, &Ring::from("data"));
        ring.store(0, "large", &vec![b'x'; 4 << 20]);
        add_node(&mut ring, "delta");
        ring.text(0, "NODE REBALANCE 100\n");
        ring.wait(5);
        let began = ring.world.now();
        // Two nodes stay, so the new one needs each part.
        for name in ["beta", "gamma"] {
            ring.until(0, &format!("NODE DRAIN {name}\n"), |answer| answer.starts_with("OK"));
        }
        assert!(ring.world.now().since(began).as_secs() < 90);
    }
}

#[test]
fn a_drain_that_cannot_end_counts_its_parts_in_time_and_its_node_is_still_known() {
    for seed in 0..3 {
        let mut ring = RingWorld::built(seed, 3, &Ring::from("data"));
        ring.store(0, "file", &[b'x'; 600]);
        for node in 0..3 {
            (0..2).for_each(|nth| _ = ring.world.call(NodeIndex(node), Rot(nth), DEADLINE));
        }
        let answer = ring.world.call(NodeIndex(0), Talk("NODE DRAIN gamma\n".into()), Duration::from_secs(5));
        assert!(String::from_utf8_lossy(&answer.unwrap()).contains("parts are left"));
        let answer = ring.text(0, "NODE WHATIF gamma\n");
        assert!(answer.ends_with("OK\n"), "{answer}");
    }
}

#[test]
fn a_push_gets_its_missing_copy_during_the_slow_move_of_a_large_part() {
    for seed in 0..2 {
        let mut ring = RingWorld::built(seed, 3, &Ring::from("data"));
        ring.store(0, "large", &vec![b'x'; 6 << 20]);
        let stack = nodewright::Node::new("delta", 0, 5).has_ring(Ring::from("data").copies(4)).has_overview().stack();
        ring.world.add_joiner("delta", stack.expect("a valid node"));
        ring.until_alive(4);
        ring.text(0, "NODE REBALANCE 1000\n");
        ring.wait(5);
        // The new node wants its files on all nodes, but one of them pauses.
        let paused = NodeIndex((ring.leader() + 1) % 3);
        ring.world.pause(paused);
        ring.wait(4);
        assert!(ring.push(3, "new", b"content").contains(" copies=3 "));
        ring.world.resume(paused);
        ring.wait(20);
        let stat = ring.text(0, "FILE STAT new\n");
        assert!(stat.contains(" copies=4 "), "{stat}");
        assert!(ring.text(0, "NODE REBALANCE status\n").contains("state=running"));
    }
}
