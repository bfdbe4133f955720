//! A write that is held up has no effect after the end of its session. Writes of the same moment all succeed.

use super::{NAMES, RingWorld, stack};
use nodewright::ring::Ring;
use nodewright::service::ring::member::{Config, Mutant};
use nodewright::sim::{NodeIndex, World};
use std::time::Duration;

const DELETE: &str = "FILE DELETE f\n";
const PUSH: &str = "FILE PUSH 4 f\nlate";
const SESSION: &str = "FILE JSON {\"session\":7}\n";
const END: &str = "FILE JSON {\"end_session\":7}\n";

/// Returns a ring with the file `f`, its leader, and a follower.
fn ring_with_file(seed: u64, settings: &Ring) -> (RingWorld, usize, usize) {
    with_file(RingWorld::built(seed, 3, settings))
}

fn with_file(mut ring: RingWorld) -> (RingWorld, usize, usize) {
    (0..3).for_each(|node| _ = ring.store(node, "f", b"old"));
    ring.wait(2);
    let leader = ring.leader();
    (ring, leader, (leader + 1) % 3)
}

/// Holds the write `late` of a session up at a follower, while the leader answers `later`. Returns the late answer, and the file afterwards.
fn overtake(mut ring: RingWorld, (leader, follower): (usize, usize), late: &str, later: &str) -> [String; 2] {
    ring.world.partition(&[NodeIndex(follower)]);
    let held_up = ring.begin(follower, [SESSION, late].concat().into());
    ring.wait(2);
    let answer = ring.text(leader, later);
    assert!(!answer.contains("UNAVAILABLE"), "{answer}");
    ring.world.heal();
    let answer = ring.end(&held_up);
    ring.wait(10);
    [answer, ring.text(leader, "FILE PULL f\n")]
}

#[test]
fn a_write_at_a_cut_off_node_does_not_undo_what_follows_its_session() {
    let (usual, without_undo) = (Ring::default(), Ring::default().undo(Duration::ZERO));
    let (new, missing) = ("FILE PUSH 3 f\nnew", "ERR file not found\n");
    let cases = [
        (&usual, DELETE, new, "new"),
        (&usual, "FILE UNDO f\n", new, "new"),
        (&usual, PUSH, new, "new"),
        (&usual, "FILE PUSH stream f\n4\nlate0\n", new, "new"),
        (&usual, "FILE DELETE other\nFILE DELETE f\n", new, "new"),
        (&usual, PUSH, DELETE, missing),
        (&without_undo, PUSH, DELETE, missing),
        (&usual, PUSH, "", "old"),
        (&usual, DELETE, "", "old"),
    ];
    for (seed, (settings, late, later, wanted)) in (0..).zip(cases.iter().cycle().take(3 * cases.len())) {
        let (ring, leader, follower) = ring_with_file(seed, settings);
        let [answer, file] = overtake(ring, (leader, follower), late, &[END, later].concat());
        assert_eq!(file, *wanted, "seed {seed}: {late:?} got {answer:?}");
        assert!(answer.contains("ERR "), "seed {seed}: {answer}");
    }
}

#[test]
fn a_write_that_arrives_minutes_after_the_end_of_its_session_has_no_effect() {
    let (mut ring, ..) = ring_with_file(0, &Ring::default());
    assert!(ring.text(0, &[SESSION, PUSH, PUSH].concat()).matches("STORED").count() == 2);
    (0..3).for_each(|node| assert_eq!(ring.text(node, END), "OK\n", "each node can repeat the end"));
    ring.store(1, "f", b"new");
    ring.wait(120);
    for late in [PUSH, DELETE] {
        let answer = ring.text(2, &[SESSION, late].concat());
        assert!(answer.starts_with("OK\nERR CONFLICT") && answer.contains("nothing was done"), "{answer}");
    }
    assert_eq!(ring.text(0, "FILE PULL f\n"), "new");
}

#[test]
fn without_its_session_a_late_write_undoes_the_later_one() {
    for (late, wrong) in [(DELETE, "ERR file not found\n"), (PUSH, "late")] {
        let run = |seed, mutant| {
            let mut ring = RingWorld { world: World::new(seed) };
            NAMES[..3]
                .iter()
                .for_each(|name| _ = ring.world.add_node(name, stack(Config { mutant, ..Config::default() })));
            ring.until_alive(3);
            let (ring, leader, follower) = with_file(ring);
            overtake(ring, (leader, follower), late, &[END, "FILE PUSH 3 f\nnew"].concat())
        };
        // In some worlds, the late write fails by itself before it reaches the log.
        let mut outcomes = Vec::new();
        let seed = (0..12).find(|seed| {
            outcomes.push(run(*seed, Some(Mutant::IgnoresSession)));
            outcomes.last().is_some_and(|[_, file]| file == wrong)
        });
        let seed = seed.unwrap_or_else(|| panic!("{late:?} has never undone the later write: {outcomes:?}"));
        assert_eq!(run(seed, None)[1], "new", "seed {seed}");
    }
}

#[test]
fn a_push_at_a_cut_off_node_does_not_undo_the_deletion_that_found_nothing() {
    for seed in 0..3 {
        let (mut ring, leader, follower) = ring_with_file(seed, &Ring::default());
        ring.text(leader, DELETE);
        ring.wait(1);
        let [answer, file] = overtake(ring, (leader, follower), PUSH, &[END, DELETE].concat());
        assert_eq!(file, "ERR file not found\n", "seed {seed}: {answer}");
    }
}

#[test]
fn a_write_without_a_session_at_a_cut_off_node_succeeds_if_its_file_has_not_changed() {
    let (mut ring, leader, follower) = ring_with_file(0, &Ring::default());
    ring.world.partition(&[NodeIndex(follower)]);
    let held_up = ring.begin(follower, DELETE.into());
    ring.wait(2);
    ring.store(leader, "other", b"new");
    ring.world.heal();
    let answer = ring.end(&held_up);
    assert!(answer.starts_with("OK v"), "{answer}");
    assert_eq!(ring.text(leader, "FILE PULL f\n"), "ERR file not found\n");
}

#[test]
fn a_write_at_a_cut_off_node_succeeds_while_its_session_is_open() {
    let (ring, leader, follower) = ring_with_file(0, &Ring::default());
    let [answer, file] = overtake(ring, (leader, follower), DELETE, "FILE PUSH 3 other\nnew");
    assert!(answer.starts_with("OK\nOK v") && file == "ERR file not found\n", "{answer} {file}");
}

#[test]
fn writes_of_one_file_at_the_same_moment_all_succeed_even_if_they_are_slow() {
    for (seed, bytes) in (0..).zip([3, 3, 3, 1 << 20]) {
        let (mut ring, ..) = ring_with_file(seed, &Ring::default());
        for (from, to) in (0..3).flat_map(|from| [(from, (from + 1) % 3), (from, (from + 2) % 3)]) {
            ring.world.set_bandwidth(NodeIndex(from), NodeIndex(to), 2 << 20);
        }
        let push = [format!("FILE PUSH {bytes} f\n").into_bytes(), vec![7; bytes]].concat();
        for pending in Vec::from_iter((0..12).map(|at| ring.begin(at % 3, push.clone()))) {
            let answer = ring.end(&pending);
            assert!(answer.contains("STORED "), "seed {seed}: {answer}");
        }
    }
}
