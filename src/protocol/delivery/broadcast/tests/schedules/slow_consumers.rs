//! Tests of flow control, while a consumer or a voter is slow.

use crate::base::id::{Kind, NodeId};
use crate::component::{ErasedInput, PeerRole, Target};
use crate::protocol::delivery::Delivery;
use crate::protocol::delivery::broadcast::tests::cluster::{CHANNEL, Cluster};
use crate::protocol::delivery::origin_log::EARLY_MAX;
use std::time::Duration;

#[test]
fn a_slow_consumer_slows_the_senders_and_nothing_is_lost() {
    for delivery in [Delivery::BestEffort, Delivery::Reliable, Delivery::Uniform] {
        let mut cluster = Cluster::new(delivery, 3, 4);
        cluster.config.consumed_backlog_bytes_max = 5_000;
        for node in 0..3 {
            cluster.start(node);
        }
        cluster.heal();
        cluster.up.get_mut(&NodeId(2)).expect("is up").consumes = false;
        for _ in 0..20 {
            cluster.broadcast(0, 1000);
            while cluster.arrive() {}
        }
        let released = cluster.of(0).progress.map_or(0, |progress| progress.released_bytes);
        assert!(released < 10_000, "{delivery}: {released} released while one is slow");
        cluster.up.get_mut(&NodeId(2)).expect("is up").consumes = true;
        cluster.step(NodeId(2), vec![ErasedInput::Consumed { channel: CHANNEL, bytes: 20 * 1100 }]);
        cluster.heal();
        assert_eq!(cluster.of(2).delivered.len(), 20, "{delivery}");
        let progress = cluster.of(0).progress.expect("reported");
        assert_eq!((progress.stable, progress.delivered), (20, 20), "{delivery}");
    }
}

/// Starts `voters` nodes, which pause at a backlog of five messages.
fn with_small_limits(delivery: Delivery, voters: u64, seed: u64) -> Cluster {
    let mut cluster = Cluster::new(delivery, voters, seed);
    (cluster.config.consumed_backlog_bytes_max, cluster.config.unstable_bytes_max) = (5_000, 5_000);
    (0..voters).for_each(|node| _ = cluster.start(node));
    cluster.heal();
    cluster
}

/// Sends 20 messages while `slow` consumes nothing, and returns how many the sender may forget.
fn flood(cluster: &mut Cluster, sender: u64, target: Target, slow: u64) -> u64 {
    cluster.up.get_mut(&NodeId(slow)).expect("is up").consumes = false;
    for number in 1..=20 {
        cluster.request(sender, target, 1000, number);
        while cluster.arrive() {}
    }
    cluster.of(sender).progress.map_or(0, |progress| progress.stable)
}

fn consume(cluster: &mut Cluster, node: u64, bytes: u64) {
    cluster.step(NodeId(node), vec![ErasedInput::Consumed { channel: CHANNEL, bytes }]);
}

#[test]
fn best_effort_pauses_each_kind_of_sender() {
    let to = |node| Target::Node(NodeId(node));
    // Node 9 is an observer.
    let cases = [(1, 0, Target::All, 0), (2, 0, to(0), 0), (2, 0, to(9), 9), (2, 9, to(0), 0)];
    for (seed, (voters, sender, target, slow)) in (0..20).zip(cases.into_iter().cycle()) {
        let mut cluster = with_small_limits(Delivery::BestEffort, voters, seed);
        cluster.start_as(9, PeerRole::Observer);
        cluster.heal();
        let stable = flood(&mut cluster, sender, target, slow);
        assert!(stable < 10, "seed {seed}: {sender} has got rid of {stable} messages, although {slow} is slow");
        consume(&mut cluster, slow, 20 * 1100);
        cluster.heal();
        assert_eq!(cluster.of(sender).progress.map(|progress| progress.stable), Some(20), "seed {seed}");
    }
}

#[test]
fn best_effort_pauses_a_sender_that_starts_during_the_pause() {
    for seed in 0..5 {
        let mut cluster = with_small_limits(Delivery::BestEffort, 2, seed);
        flood(&mut cluster, 0, Target::All, 1);
        cluster.crash(0);
        cluster.start(0);
        cluster.heal();
        assert!(flood(&mut cluster, 0, Target::All, 1) < 3, "seed {seed}");
        consume(&mut cluster, 1, 40 * 1100);
        cluster.heal();
        assert_eq!(cluster.of(0).progress.map(|progress| progress.stable), Some(20), "seed {seed}");
    }
}

#[test]
fn a_voter_is_reported_only_once_its_slow_consumer_stands_still() {
    for (seed, delivery) in (0..6).zip([Delivery::Reliable, Delivery::UniformCausal].into_iter().cycle()) {
        let mut cluster = with_small_limits(delivery, 3, seed);
        // During the start, voters report those that they have not met yet.
        cluster.history.values_mut().for_each(|history| history.holding.clear());
        flood(&mut cluster, 0, Target::All, 2);
        let is_reported = |cluster: &Cluster| [0, 1].map(|node| cluster.of(node).holding.iter().any(|it| it.holding));
        // No bytes stand for the batches of another delivery.
        for bytes in [[100; 15], [0; 15]].concat() {
            consume(&mut cluster, 2, bytes);
            cluster.run_for(Duration::from_secs(2));
        }
        assert_eq!(is_reported(&cluster), [false; 2], "{delivery}, seed {seed}");
        for _ in 0..10 {
            cluster.step(NodeId(2), vec![ErasedInput::Consumed { channel: Kind::of("another"), bytes: 100 }]);
            cluster.run_for(Duration::from_secs(2));
        }
        assert_eq!(is_reported(&cluster), [true; 2], "{delivery}, seed {seed}");
    }
}

#[test]
fn a_voter_gets_all_batches_for_which_it_had_no_room() {
    let count = EARLY_MAX + 200;
    for (seed, delivery) in [Delivery::Reliable, Delivery::ReliableFifo].into_iter().enumerate() {
        let mut cluster = Cluster::new(delivery, 3, seed as u64);
        (cluster.config.origin_bytes_max, cluster.config.pull_bytes_max) = (10_000, 5_000);
        (0..3).for_each(|node| _ = cluster.start(node));
        cluster.heal();
        let silent = cluster.crash(2);
        (1..=count).for_each(|number| cluster.request(0, Target::All, 0, number));
        cluster.run_for(Duration::from_secs(1));
        assert!(cluster.of(1).delivered.len() < 200, "the silent voter keeps the batches unstable");
        [0, 1].into_iter().for_each(|node| cluster.end_at(node, silent));
        (0..10).for_each(|_| cluster.heal());
        assert_eq!(cluster.of(1).delivered.len() as u64, count, "{delivery}");
    }
}

#[test]
fn a_stuck_voter_is_reported_although_large_messages_leave_room_in_the_window() {
    for bytes in [6_000, 11_000, 16_000] {
        let mut cluster = Cluster::new(Delivery::Reliable, 3, bytes);
        (cluster.config.window_bytes, cluster.config.unstable_bytes_max) = (20_000, 20_000);
        (0..3).for_each(|node| _ = cluster.start(node));
        cluster.heal();
        cluster.history.values_mut().for_each(|history| history.holding.clear());
        cluster.crash(2);
        (0..20_000 / bytes).for_each(|_| cluster.broadcast(0, bytes as usize));
        cluster.run_for(Duration::from_secs(20));
        assert_eq!([0, 1].map(|node| cluster.of(node).holding.iter().any(|it| it.holding)), [true; 2], "{bytes} B");
    }
}

#[test]
fn a_voter_whose_memory_a_slow_one_has_filled_is_not_reported() {
    for (seed, delivery) in (0..4).zip([Delivery::ReliableFifo, Delivery::Uniform].into_iter().cycle()) {
        let mut cluster = Cluster::new(delivery, 3, seed);
        let config = &mut cluster.config;
        (config.consumed_backlog_bytes_max, config.unstable_bytes_max, config.origin_bytes_max) = (5_000, 5_000, 8_000);
        (0..3).for_each(|node| _ = cluster.start(node));
        cluster.heal();
        cluster.history.values_mut().for_each(|history| history.holding.clear());
        flood(&mut cluster, 0, Target::All, 2);
        cluster.run_for(Duration::from_secs(30));
        assert!(cluster.of(1).delivered.len() < 20, "{delivery}: voter 1 has no room");
        let reported = Vec::from_iter(cluster.of(0).holding.iter().map(|it| it.incarnation.node));
        assert_eq!(reported, [NodeId(2)], "{delivery}, seed {seed}");
    }
}
