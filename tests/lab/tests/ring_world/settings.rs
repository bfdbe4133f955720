//! The settings of one node must not endanger files that were stored with other settings.

use super::RingWorld;
use nodewright::service::ring::durability::Durability;
use nodewright::service::ring::member::Config;
use nodewright::sim::{NodeIndex, SurvivingDisk};
use std::time::Duration;

#[test]
fn a_file_with_one_copy_on_one_node_survives_the_drain_of_that_node() {
    let mut ring = RingWorld::start(3, &Config { copies: 1, min_part: 1 << 20, ..Config::default() });
    ring.store(0, "file", b"content");
    assert_eq!(ring.text(1, "NODE DRAIN alpha\n"), "OK\n");
    ring.crash(&[0]);
    ring.until(1, "FILE PULL file\n", |answer| answer == "content");
}

#[test]
fn a_leader_that_wants_fewer_copies_moves_no_file_to_too_few_nodes() {
    let of = |copies| Config { copies, min_part: 1 << 20, ..Config::default() };
    let mut ring = RingWorld::start_each(&[of(4), of(1), of(1), of(1), of(1)]);
    ring.store(0, "file", b"content");
    ring.crash(&[0]);
    ring.crash(&[4]);
    ring.until(1, "NETMAP GET\n", |netmap| netmap.matches("=Dead").count() == 2);
    ring.until(1, "NODE FORGET alpha\n", |answer| answer == "OK\n");
    ring.world.run_for(Duration::from_secs(30));
    ring.restart(&[4]);
    ring.until(1, "FILE EXPLAIN file\n", |explained| explained.matches(" there ").count() == 4 * 4);
}

#[test]
fn a_move_syncs_the_new_copies_at_every_level_of_durability() {
    let of = |durability| Config { durability, undo: Duration::ZERO, min_part: 1 << 20, ..Config::default() };
    let careless = of(Durability::None);
    let mut ring = RingWorld::start_each(&[of(Durability::Strict), careless.clone(), careless.clone(), careless]);
    ring.store(0, "file", b"content");
    ring.crash(&[0]);
    ring.until(1, "NODE FORGET alpha\n", |answer| answer == "OK\n");
    ring.until(1, "FILE EXPLAIN file\n", |explained| explained.matches(" there ").count() == 4);
    ring.world.run_for(Duration::from_secs(5));
    // Only synced data survives.
    (1..4).for_each(|node| ring.world.snapshot_disk(NodeIndex(node)));
    ring.crash(&[1, 2, 3]);
    (1..4).for_each(|node| ring.world.restart_with(NodeIndex(node), SurvivingDisk::Older));
    ring.until(1, "FILE PULL file\n", |answer| answer == "content");
}

#[test]
fn a_push_that_meets_a_stopped_node_does_not_blame_a_disk() {
    // Only a push that has begun to send its data cannot choose other nodes.
    let answers = [0, 2, 4, 8, 16, 32].map(|millis| {
        let mut ring = RingWorld::start(5, &Config::default());
        ring.store(0, "first", b"content");
        let follower = (1..5).find(|node| !ring.log(*node).leads).expect("one of four");
        let push = ring.begin(0, [b"FILE PUSH 8388608 file\n", &vec![7; 8 << 20][..]].concat());
        ring.world.run_for(Duration::from_millis(millis));
        ring.crash(&[follower]);
        ring.end(&push)
    });
    let answer = answers.iter().find(|answer| !answer.contains("STORED")).expect("one push meets the crash");
    assert!(answer.contains("has stopped or does not answer: nothing was stored"), "{answer}");
}

#[test]
fn one_wrong_clock_does_not_set_the_time_of_a_file() {
    const HOUR_MS: u64 = 3_600_000;
    let right = Config::default();
    let clock = right.wall_ms.clone();
    let ahead = Config { wall_ms: std::sync::Arc::new(move |now| clock(now) + HOUR_MS), ..Config::default() };
    let mut ring = RingWorld::start_each(&[ahead, right.clone(), right]);
    ring.wait(2);
    ring.store(0, "file", b"content");
    let stat = ring.text(1, "FILE STAT file\n");
    let time = stat.split(' ').find_map(|word| word.strip_prefix("mtime=")?.parse::<u64>().ok());
    assert!(time.is_some_and(|ms| (2000..HOUR_MS).contains(&ms)), "{stat}");
}
