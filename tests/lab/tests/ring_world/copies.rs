//! Pushes that get fewer copies than wanted. Once, one copy was stored, and all reports claimed two.

use super::{DEADLINE, NAMES, RingWorld, stack};
use nodewright::component::NetComponent;
use nodewright::protocol::overview::ReadOverview;
use nodewright::protocol::replicated_log::TransferLeadership;
use nodewright::ring::Ring;
use nodewright::service::ring::member::{Config, RingMember};
use nodewright::sim::{NodeIndex, World};
use std::time::Duration;

/// Returns a ring in which only the first node has room for a file of some megabytes.
fn cramped(allows_one_copy: bool) -> RingWorld {
    let mut ring = RingWorld::start(3, &Config { allows_one_copy, ..Config::default() });
    (1..3).for_each(|node| ring.world.set_disk_space(NodeIndex(node), Some(2_500_000)));
    ring
}

#[test]
fn one_copy_is_refused_until_there_is_room() {
    let (mut ring, video) = (cramped(false), vec![1; 4 << 20]);
    for entry in 0..3 {
        let answer = ring.push(entry, "video", &video);
        assert!(answer.starts_with("ERR FULL") && answer.contains("ring.allow_one_copy"), "{answer}");
    }
    assert!(ring.text(0, "FILE STAT video\n").starts_with("ERR NOT-FOUND"));
    ring.world.set_disk_space(NodeIndex(1), None);
    assert!(ring.push(0, "video", &video).contains(" copies=2 "));
}

#[test]
fn a_setting_allows_one_copy() {
    let mut ring = cramped(true);
    assert!(ring.push(0, "video", &vec![1; 4 << 20]).contains(" copies=1 "));
    assert!(ring.text(0, "FILE STAT video\n").contains(" copies=1 "));
}

#[test]
fn every_report_shows_a_shortfall_until_its_repair() {
    for seed in 0..2 {
        let mut ring = RingWorld::built(seed, 3, &Ring::default().copies(3));
        ring.store(0, "early", b"content");
        ring.crash(&[2]);
        ring.until_alive(2);
        ring.store(0, "file", b"content");
        for (request, wanted) in [
            ("NODE COPIES", "OK wanted=3"),
            ("FILE STAT file", " copies=2 "),
            ("FILE LIST file", ",2,2,"),
            ("FILE EXPLAIN file", "part 1 backup - unplaced "),
            ("FILE SCRUB", " silent=3 unplaced=2 bad=0"),
            ("NODE WHATIF alpha,beta", " unreadable=2 "),
            ("NODE HEAL", "ERR heal walk timed out: 2 files with too few copies"),
        ] {
            let answer = ring.text(1, &format!("{request}\n"));
            assert!(answer.contains(wanted), "{request}: {answer}");
        }
        ring.restart(&[2]);
        ring.until(1, "NODE HEAL\n", |answer| answer.starts_with("OK"));
        assert!(ring.text(1, "FILE STAT file\n").contains(" copies=3 "));
    }
}

#[test]
fn the_first_founder_is_no_ring_of_one() {
    for seed in 0..4 {
        let mut ring = RingWorld { world: World::new(seed) };
        NAMES[..3].iter().for_each(|name| _ = ring.world.add_node(name, stack(Config::default())));
        ring.crash(&[1, 2]);
        ring.wait(7);
        ring.restart(&[1, 2]);
        let mut pushes = Vec::new();
        for _ in 0..60 {
            pushes.push(ring.begin(0, "FILE PUSH 1 a\nx".into()));
            ring.world.run_for(Duration::from_millis(50));
        }
        let answers = String::from_iter(pushes.iter().map(|push| ring.end(push)));
        assert!(answers.contains(" copies=2 ") && !answers.contains(" copies=1 "), "{answers}");
    }
}

#[test]
fn one_copy_needs_the_word_of_the_other_voters_that_they_have_no_ring() {
    for (seed, others_have_rings) in [(0, true), (1, true), (2, false), (3, false)] {
        let mut ring = RingWorld { world: World::new(seed) };
        for (at, name) in NAMES[..3].iter().enumerate() {
            let mut node = nodewright::Node::new(*name, 0, 5);
            let has_ring = at == 0 || others_have_rings;
            let node = if has_ring { node.has_ring(Ring::default()) } else { node.has_replicated_log("data") };
            let mut stack = node.stack().expect("a valid node");
            // Without its member, a founder is late for ever.
            stack.factories.retain(|factory| at == 0 || factory.manifest().name != RingMember::NAME);
            ring.world.add_node(name, stack);
        }
        ring.wait(20);
        let answer = ring.push(0, "file", b"content");
        assert!(answer.contains(if others_have_rings { "at most 1 of 2" } else { " copies=1 " }), "{answer}");
    }
}

#[test]
fn a_ring_repairs_and_frees_space_while_a_node_without_a_ring_leads() {
    const LEADER: usize = 3;
    for dead in 0..3 {
        let mut ring = RingWorld { world: World::new(dead as u64) };
        let soon = Duration::from_secs(5);
        for (at, name) in NAMES[..=LEADER].iter().enumerate() {
            let mut stack = stack(Config { repair_after: Some(soon), undo: soon, ..Config::default() });
            stack.factories.retain(|factory| at != LEADER || factory.manifest().name != RingMember::NAME);
            ring.world.add_node(name, stack);
        }
        ring.until_alive(3);
        let to = ring.world.incarnation(NodeIndex(LEADER)).node;
        ring.world.call(NodeIndex(LEADER), TransferLeadership { to }, 2 * soon).expect("a transfer");
        ring.store(0, "photo", &vec![7; 300_000]);
        ring.crash(&[dead]);
        let entry = (dead + 1) % 3;
        ring.until(entry, "NODE HEAL\n", |answer| answer.starts_with("OK"));
        assert!(ring.text(entry, "FILE DELETE photo\n").starts_with("OK"));
        ring.until(entry, "FILE LIST-DELETED\n", |answer| !answer.contains("photo"));
        assert!(ring.log(LEADER).leads);
    }
}

/// Five voters survive two failures. With two copies, half of the pairs of nodes would take files with them.
#[test]
fn a_new_ring_of_five_keeps_three_copies_and_says_what_its_files_survive() {
    for (nodes, copies, survived) in [(3, 2, "one node"), (5, 3, "two nodes")] {
        let mut ring = RingWorld::built(1, nodes, &Ring::default());
        for node in 0..nodes {
            let receipt = ring.push(node, &format!("file{node}"), &[b'x'; 600]);
            assert!(receipt.contains(&format!(" copies={copies} ")), "{receipt}");
        }
        ring.wait(5);
        let overview = ring.world.call(NodeIndex(0), ReadOverview, DEADLINE).expect("an answer");
        let sentence = overview.files.expect("a ring").sentence;
        assert!(sentence.ends_with(&format!("Files survive the failure of {survived}.")), "{sentence}");
    }
}

#[test]
fn the_default_copies_of_a_ring_stay_when_its_nodes_restart_or_join() {
    for (is_founded_by_default, copies) in [(false, 2), (true, 3)] {
        let by_default = Config { takes_default_copies: true, ..Config::default() };
        let mut ring =
            RingWorld::start(5, &Config { takes_default_copies: is_founded_by_default, ..Config::default() });
        ring.store(0, "first", b"content");
        for node in (0..5).map(NodeIndex) {
            ring.world.crash(node);
            ring.world.replace_stack(node, stack(by_default.clone()));
        }
        (0..5).for_each(|node| ring.world.restart(NodeIndex(node), true));
        ring.join(&by_default);
        ring.until_alive(6);
        ring.wait(10);
        for node in 0..6 {
            let receipt = ring.push(node, "file", &[b'x'; 600]);
            assert!(receipt.contains(&format!(" copies={copies} ")), "{node}: {receipt}");
        }
    }
}
