//! A node that leaves the ring also leaves the replicated log.

use super::{NAMES, RingWorld};
use nodewright::service::ring::member::Config;
use nodewright::sim::NodeIndex;
use std::time::Duration;

fn members(ring: &mut RingWorld, at: usize) -> usize {
    let log = ring.log(at);
    log.voters.len() + log.learners.len()
}

fn leader(ring: &mut RingWorld) -> usize {
    (0..ring.world.len()).find(|node| ring.log(*node).leads).expect("a node leads")
}

#[test]
fn a_ring_whose_nodes_were_all_replaced_survives_a_crash() {
    let mut ring = RingWorld::start(3, &Config::default());
    (0..3).for_each(|node| _ = ring.store(node, NAMES[node], b"content"));
    (0..3).for_each(|_| ring.join(&Config::default()));
    ring.until_alive(6);
    for (old, name) in NAMES[..3].iter().enumerate() {
        // One request is enough: no drain waits for the old copies of the files that it has moved.
        assert_eq!(ring.text(3, &format!("NODE DRAIN {name}\n")), "OK\n", "{name}");
        assert_eq!(members(&mut ring, 3), 5 - old);
        ring.crash(&[old]);
    }
    ring.crash(&[3]);
    for name in &NAMES[..3] {
        ring.until(4, &format!("FILE PULL {name}\n"), |answer| answer == "content");
    }
    ring.store(5, "later", b"content");
}

#[test]
fn leaders_and_followers_can_be_removed_through_any_node() {
    for verb in ["DRAIN", "FORGET"] {
        for (gone, asked) in [(0, 0), (0, 1), (1, 0), (1, 1), (1, 2)] {
            let mut ring = RingWorld::start(4, &Config::default());
            ring.store(0, "file", b"content");
            let leader = leader(&mut ring);
            let [gone, asked, stays] = [gone, asked, 3].map(|after| (leader + after) % 4);
            let request = format!("NODE {verb} {}\n", NAMES[gone]);
            assert_eq!(ring.text(asked, &request), "OK\n", "{request} at {asked}");
            assert_eq!(ring.text(stays, &request), "OK\n", "repeated");
            assert_eq!(members(&mut ring, stays), 3);
            for _ in 0..2 {
                ring.until(gone, "FILE LIST\n", |answer| answer.contains("this node was removed from the ring"));
                ring.crash(&[gone]);
                ring.restart(&[gone]);
            }
        }
    }
}

#[test]
fn a_dead_node_loses_its_vote_when_the_request_is_repeated_after_a_crash() {
    for millis in [0, 2, 5, 10, 20, 50] {
        let mut ring = RingWorld::start(5, &Config::default());
        ring.crash(&[4]);
        ring.store(0, "file", b"content");
        ring.begin(0, b"NODE FORGET epsilon\n".to_vec());
        ring.world.run_for(Duration::from_millis(millis));
        ring.crash(&[0]);
        ring.until(1, "NODE FORGET epsilon\n", |answer| answer == "OK\n");
        assert_eq!(members(&mut ring, 1), 4, "after {millis} ms");
    }
}

/// The first node also stands for a release that leaves every vote.
#[test]
fn a_node_with_other_services_says_that_the_vote_stays_and_a_later_request_can_remove_it() {
    for verb in ["DRAIN", "FORGET"] {
        let shared = Config { shares_log: true, ..Config::default() };
        let mut ring = RingWorld::start_each(&[shared, Config::default(), Config::default(), Config::default()]);
        let request = format!("NODE {verb} delta\n");
        let id = ring.world.incarnation(NodeIndex(3)).node.0;
        let answer = ring.text(0, &request);
        assert!(answer.starts_with("OK ") && answer.contains(&format!("nodewright cluster remove {id}`")), "{answer}");
        assert_eq!(members(&mut ring, 0), 4);
        ring.crash(&[3]);
        ring.until(1, &request, |answer| answer == "OK\n");
        assert_eq!(members(&mut ring, 1), 3);
        ring.until(0, &request, |answer| answer == "OK\n");
    }
}

#[test]
fn a_vote_that_the_majority_needs_stays_and_the_answer_is_not_ok() {
    let mut ring = RingWorld::start(3, &Config::default());
    ring.crash(&[2]);
    ring.store(0, "file", b"content");
    let answer = ring.text(0, "NODE FORGET beta\n");
    assert!(answer.starts_with("ERR UNAVAILABLE") && answer.contains("whether it still votes"), "{answer}");
    assert_eq!(members(&mut ring, 0), 3);
}

#[test]
fn dead_members_are_forgotten_only_while_each_part_has_another_copy() {
    let log = || {
        let forget_after = Some(Duration::from_secs(30));
        super::LogConfig { forget_after, asks_before_forgetting: true, ..Default::default() }
    };
    let mut ring = RingWorld { world: super::World::new(7) };
    super::NAMES[..5].iter().for_each(|name| _ = ring.world.add_node(name, super::stack_with(Config::default(), log)));
    ring.until_alive(5);
    // With one part on each node, two neighbours have both copies of a part. Two of any three nodes are neighbours.
    let content = vec![7; 5000];
    ring.store(0, "file", &content);
    let is_whole = |answer: &str| answer.as_bytes().ends_with(&content);
    let neighbours = [[2, 3], [2, 4], [3, 4]].into_iter().find(|pair| {
        ring.crash(pair);
        ring.world.run_for(Duration::from_secs(5));
        let is_lost = ring.text(0, "FILE PULL file\n").starts_with("ERR UNAVAILABLE part");
        ring.restart(pair);
        ring.until_alive(5);
        is_lost
    });
    let [one, other] = neighbours.expect("two nodes share a part");
    ring.crash(&[one, other]);
    ring.world.run_for(Duration::from_secs(60));
    assert_eq!(members(&mut ring, 0), 5);

    ring.restart(&[one]);
    ring.until(0, "FILE PULL file\n", is_whole);
    ring.world.run_for(Duration::from_secs(60));
    assert_eq!(members(&mut ring, 0), 4);
    ring.crash(&[one]);
    ring.world.run_for(Duration::from_secs(60));
    assert_eq!(members(&mut ring, 0), 3);
    ring.until(0, "FILE PULL file\n", is_whole);
}
