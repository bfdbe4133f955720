//! Broadcasts of whole nodes, mostly with voters from a real log.

use nodewright::component::ComponentStack;
use nodewright::id::Kind;
use nodewright::protocol::replicated_log::{RemoveMember, ReplicaDisabled};
use nodewright::sim::recorded::against;
use nodewright::sim::{NodeIndex, SimTraceEvent, World};
use nodewright::{Delivery, Node};
use std::ops::Range;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const FIRST: NodeIndex = NodeIndex(0);
const LAST: NodeIndex = NodeIndex(2);

/// Leaves the callbacks out, so that the simulator is the user.
pub(crate) fn stack(node: &mut Node) -> ComponentStack {
    let mut stack = node.stack().expect("a valid node");
    stack.factories.retain(|factory| factory.manifest().kind() != Kind::of("app"));
    stack
}

fn worlds() -> impl Iterator<Item = (World, Delivery)> {
    (0..).zip([Delivery::ReliableCausal, Delivery::UniformCausal].repeat(8)).map(|(seed, delivery)| {
        let mut world = World::new(seed);
        for name in ["a", "b", "c"] {
            world.add_node(name, stack(Node::new(name, 0, 8).has_delivery(delivery).has_replicated_log("data")));
        }
        (world, delivery)
    })
}

#[test]
fn an_observer_that_asks_before_its_voter_is_listed_gets_the_messages() {
    for (mut world, delivery) in worlds() {
        let observer = world.add_observer("o", stack(Node::new("o", 0, 8).has_delivery(delivery)), LAST);
        for count in 1..=2 {
            world.run_for(4 * SECOND);
            world.broadcast(FIRST, delivery.kind(), "news");
            world.run_for(SECOND);
            assert_eq!(world.delivered(observer).count(), count, "{delivery}");
            world.crash(LAST);
            world.restart(LAST, true);
        }
    }
}

#[test]
fn a_voter_that_restarts_behind_a_partition_keeps_its_messages_for_the_others() {
    for (mut world, delivery) in worlds() {
        world.run_for(4 * SECOND);
        world.partition(&[LAST]);
        world.crash(LAST);
        world.restart(LAST, true);
        world.run_for(SECOND);
        world.broadcast(LAST, delivery.kind(), "question");
        world.run_for(20 * SECOND);
        world.heal();
        world.run_for(4 * SECOND);
        assert_eq!(world.delivered(FIRST).count(), 1, "{delivery}");
    }
}

#[test]
fn a_removed_node_calls_no_message_stable_that_the_others_lack() {
    for (mut world, delivery) in worlds() {
        world.run_for(4 * SECOND);
        world.partition(&[LAST]);
        world.call(FIRST, RemoveMember { node: world.incarnation(LAST).node }, 10 * SECOND).unwrap();
        world.run_for(SECOND);
        world.broadcast(LAST, delivery.kind(), "cut off");
        world.run_for(SECOND / 10);
        world.heal();
        assert!(world.run_until(|world| world.events::<ReplicaDisabled>(LAST).count() > 0, 10 * SECOND));
        world.broadcast(LAST, delivery.kind(), "too late");
        world.run_for(3 * SECOND);
        let has_failed = world.trace().records().iter().any(|record| {
            matches!(&record.what, SimTraceEvent::Progressed(it) if it.failed.is_some_and(|range| range.first == 1))
        });
        assert!(has_failed || world.delivered(FIRST).count() > 0, "{delivery}");
    }
}

fn running(delivery: Delivery, voters: usize, has_log: bool) -> World {
    seeded(voters as u64 + u64::from(has_log), delivery, voters, has_log)
}

fn seeded(seed: u64, delivery: Delivery, voters: usize, has_log: bool) -> World {
    let mut world = World::new(seed);
    for name in &["a", "b", "c", "d", "e"][..voters] {
        let mut node = Node::new(*name, 0, 8);
        if has_log {
            node.has_replicated_log("data");
        }
        world.add_node(name, stack(node.has_delivery(delivery)));
    }
    world.run_for(4 * SECOND);
    world
}

/// The first voter dies, and `restarts` others restart before they have excluded it.
fn becomes_stable(delivery: Delivery, voters: usize, has_log: bool, restarts: usize) -> bool {
    let mut world = running(delivery, voters, has_log);
    world.crash(FIRST);
    for node in (1..=restarts).map(NodeIndex) {
        world.stop(node);
        world.restart(node, true);
        world.run_for(3 * SECOND);
    }
    world.broadcast(LAST, delivery.kind(), "news");
    world.run_for(80 * SECOND);
    world.progress(LAST, delivery.kind()).is_some_and(|it| it.stable == 1)
}

#[test]
fn restarted_voters_exclude_a_dead_one_that_they_have_never_met() {
    let stable = [
        becomes_stable(Delivery::ReliableCausal, 3, false, 1),
        becomes_stable(Delivery::ReliableCausal, 3, true, 1),
        becomes_stable(Delivery::ReliableCausal, 3, true, 2),
        becomes_stable(Delivery::UniformCausal, 5, true, 2),
    ];
    assert_eq!(stable, [true; 4]);
}

/// The first voter restarts, meets only the next `met` voters, and dies.
fn after_a_short_life(delivery: Delivery, voters: usize, has_log: bool, met: usize) -> World {
    let mut world = running(delivery, voters, has_log);
    for node in (met + 1..voters).map(NodeIndex) {
        world.block(FIRST, node);
        world.block(node, FIRST);
    }
    world.crash(FIRST);
    world.restart(FIRST, true);
    world.run_for(SECOND);
    world.crash(FIRST);
    world.heal();
    world
}

fn next_broadcast_is_stable(mut world: World, delivery: Delivery) -> bool {
    world.broadcast(LAST, delivery.kind(), "news");
    world.run_for(100 * SECOND);
    assert_eq!(nodewright::sim::check::decided_by_majority(world.trace(), &world.voters(), &against), Ok(()));
    world.progress(LAST, delivery.kind()).is_some_and(|it| it.stable == 1)
}

#[test]
fn voters_exclude_a_dead_one_of_which_they_know_different_incarnations() {
    for delivery in [Delivery::ReliableCausal, Delivery::UniformCausal] {
        for (voters, has_log) in [(3, false), (3, true), (5, false), (5, true)] {
            let world = after_a_short_life(delivery, voters, has_log, voters / 2);
            assert!(next_broadcast_is_stable(world, delivery), "{delivery}, {voters} voters, log: {has_log}");
        }
    }
}

#[test]
fn voters_exclude_a_dead_incarnation_that_was_only_announced() {
    for has_log in [false, true] {
        let mut world = after_a_short_life(Delivery::UniformCausal, 5, has_log, 1);
        world.crash(NodeIndex(1));
        world.restart(NodeIndex(1), true);
        assert!(next_broadcast_is_stable(world, Delivery::UniformCausal), "log: {has_log}");
    }
}

/// Blocks or unblocks both ways between `node` and its `peers`.
fn link(world: &mut World, node: NodeIndex, peers: Range<usize>, change: fn(&mut World, NodeIndex, NodeIndex)) {
    for peer in peers.map(NodeIndex) {
        change(world, peer, node);
        change(world, node, peer);
    }
}

fn send(world: &mut World, delivery: Delivery, count: usize) {
    for _ in 0..count {
        world.broadcast(FIRST, delivery.kind(), "news");
        world.run_for(SECOND / 5);
    }
}

/// The last voter leaves, and returns to the `first` voters only. It loses them, and meets the others, which have
/// released the first voter's messages. Returns how many of these it lacks in the end.
fn missed_after_return(
    mut world: World,
    delivery: Delivery,
    first: usize,
    early: usize,
    then: fn(&mut World),
) -> usize {
    let returned = NodeIndex(world.len() - 1);
    world.stop(returned);
    world.run_for(SECOND);
    link(&mut world, returned, first..returned.0, World::block);
    world.restart(returned, true);
    world.run_for(3 * SECOND);
    send(&mut world, delivery, early);
    link(&mut world, returned, 0..first, World::block);
    send(&mut world, delivery, 5);
    then(&mut world);
    world.run_for(SECOND);
    link(&mut world, returned, first..returned.0, World::unblock);
    world.run_for(3 * SECOND);
    world.heal();
    world.run_for(20 * SECOND);
    early + 5 - world.delivered(returned).count()
}

#[test]
fn a_returned_voter_skips_nothing_that_a_silent_sender_keeps_for_it() {
    let meshes = [(Delivery::ReliableCausal, 3, 1), (Delivery::Reliable, 4, 2), (Delivery::UniformCausal, 5, 3)];
    for (delivery, voters, first) in meshes {
        for (has_log, early) in [(false, 0), (false, 5), (true, 0), (true, 5)] {
            let world = running(delivery, voters, has_log);
            assert_eq!(missed_after_return(world, delivery, first, early, |_| ()), 0, "{delivery}, log: {has_log}");
        }
    }
}

#[test]
fn a_returned_voter_skips_nothing_of_an_ended_sender_that_a_silent_peer_keeps_for_it() {
    let restart = |world: &mut World| {
        world.crash(FIRST);
        world.restart(FIRST, true);
    };
    for end in [restart, |world: &mut World| world.stop(FIRST)] {
        for delivery in [Delivery::Reliable, Delivery::ReliableCausal] {
            for (has_log, early) in [(false, 0), (false, 2), (true, 0), (true, 2)] {
                let world = running(delivery, 4, has_log);
                assert_eq!(missed_after_return(world, delivery, 2, early, end), 0, "{delivery}, log: {has_log}");
            }
        }
    }
}

/// Two voters restart and meet each other first. One of them dies, and too few have joined to exclude it.
#[test]
fn a_restarted_voter_does_not_wait_for_a_dead_peer_to_skip_what_the_sender_has_released() {
    let (returned, dead) = (NodeIndex(2), NodeIndex(3));
    for (delivery, has_log) in
        [(Delivery::UniformCausal, false), (Delivery::Reliable, false), (Delivery::Uniform, true)]
    {
        let mut world = running(delivery, 4, has_log);
        send(&mut world, delivery, 1);
        for node in [returned, dead] {
            world.crash(node);
            link(&mut world, node, 0..2, World::block);
        }
        [returned, dead].into_iter().for_each(|node| world.restart(node, true));
        world.run_for(2 * SECOND);
        world.crash(dead);
        link(&mut world, returned, 0..2, World::unblock);
        world.run_for(4 * SECOND);
        let before = world.delivered(returned).count();
        send(&mut world, delivery, 1);
        world.run_for(3 * SECOND);
        assert_eq!(world.delivered(returned).count(), before + 1, "{delivery}");
    }
}

/// The sender dies in the moment in which the restarted voter meets it. Its exclusion needs that voter.
#[test]
fn a_restarted_voter_joins_although_a_sender_dies_before_it_has_sent_its_state() {
    let (delivery, returned) = (Delivery::Uniform, NodeIndex(3));
    for pause in 0..12 {
        let mut world = running(delivery, 4, true);
        send(&mut world, delivery, 1);
        world.stop(returned);
        world.run_for(SECOND / 2);
        world.restart(returned, true);
        world.run_for(Duration::from_millis(pause));
        world.crash(FIRST);
        world.run_for(SECOND);
        world.broadcast(LAST, delivery.kind(), "news");
        assert!(world.run_until(|world| world.delivered(LAST).count() == 2, 60 * SECOND), "after {pause} ms");
    }
}

/// The last voter returns without meeting the second one, and keeps the messages of the first one, which keeps restarting.
/// The third one restarts, and meets the second one first.
#[test]
fn a_restarted_voter_gets_no_cause_after_its_effect_from_a_voter_that_the_sender_has_not_met() {
    let (delivery, [_, sender, restarted, keeper]) = (Delivery::ReliableCausal, [0, 1, 2, 3].map(NodeIndex));
    for (has_log, restarts) in [(false, 9), (true, 9), (false, 12)] {
        let mut world = running(delivery, 4, has_log);
        world.stop(keeper);
        world.run_for(SECOND);
        link(&mut world, keeper, 1..2, World::block);
        world.restart(keeper, true);
        world.run_for(SECOND);
        for _ in 0..restarts {
            world.broadcast(FIRST, delivery.kind(), "question");
            world.run_for(SECOND / 20);
            world.stop(FIRST);
            world.restart(FIRST, true);
            world.run_for(SECOND / 5);
        }
        world.run_for(SECOND);
        world.stop(restarted);
        [0..1, 3..4].into_iter().for_each(|peers| link(&mut world, restarted, peers, World::block));
        world.restart(restarted, true);
        world.run_for(SECOND / 2);
        world.broadcast(sender, delivery.kind(), "reply");
        world.run_for(SECOND);
        world.heal();
        world.run_for(30 * SECOND);
        let last = |node| world.delivered(node).last().map(|(_, id, _)| id.origin);
        assert_eq!(last(restarted), Some(world.incarnation(sender)), "{restarts} restarts, log: {has_log}");
    }
}

fn delivers_news(world: &mut World, node: NodeIndex, within: Duration) -> bool {
    world.run_until(|world| world.delivered(node).any(|(.., body)| body == "last news"), within)
}

/// The sender dies after it has told the restarted voter of batches that the others have released.
#[test]
fn a_restarted_voter_joins_although_only_a_dead_sender_has_kept_its_next_batches() {
    let (delivery, returned) = (Delivery::Uniform, NodeIndex(3));
    for (seed, count) in (0..).zip([8, 10, 13, 15].repeat(10)) {
        let mut world = seeded(seed, delivery, 4, false);
        send(&mut world, delivery, 1);
        world.stop(returned);
        world.run_for(SECOND / 2);
        world.restart(returned, true);
        for _ in 0..count {
            world.broadcast(FIRST, delivery.kind(), "news");
            world.run_for(SECOND / 5000);
        }
        world.crash(FIRST);
        world.run_for(SECOND);
        world.broadcast(LAST, delivery.kind(), "last news");
        assert!(delivers_news(&mut world, LAST, 60 * SECOND), "seed {seed}");
    }
}

/// All others restart. Only the second voter meets the first one, and hears of its earlier incarnation.
#[test]
fn a_voter_asks_for_the_end_of_a_cause_whose_node_it_has_never_met() {
    let delivery = Delivery::ReliableCausal;
    for (voters, has_log) in [(3, false), (3, true), (5, false), (5, true)] {
        let mut world = running(delivery, voters, has_log);
        send(&mut world, delivery, 1);
        world.crash(FIRST);
        world.restart(FIRST, true);
        world.run_for(2 * SECOND);
        link(&mut world, FIRST, 1..voters, World::block);
        (1..voters).for_each(|node| world.crash(NodeIndex(node)));
        (1..voters).for_each(|node| world.restart(NodeIndex(node), true));
        world.run_for(3 * SECOND);
        link(&mut world, FIRST, 1..2, World::unblock);
        world.run_for(SECOND);
        send(&mut world, delivery, 1);
        world.crash(FIRST);
        world.broadcast(NodeIndex(1), delivery.kind(), "last news");
        assert!(delivers_news(&mut world, LAST, 20 * SECOND), "{voters} voters, log: {has_log}");
    }
}

#[test]
fn a_sender_keeps_a_bounded_number_of_bytes_for_a_voter_that_it_has_never_met() {
    for delivery in [Delivery::BestEffort, Delivery::ReliableCausal, Delivery::Uniform] {
        let (mut world, absent) = (running(delivery, 5, false), NodeIndex(4));
        world.stop(absent);
        world.run_for(SECOND);
        world.crash(FIRST);
        world.restart(FIRST, true);
        for _ in 0..28 {
            world.run_for(SECOND);
            world.broadcast(FIRST, delivery.kind(), vec![7; 1 << 20]);
        }
        world.run_for(SECOND);
        assert!(world.queued_bytes(FIRST) < 18 << 20, "{delivery}: {}", world.queued_bytes(FIRST));
        world.restart(absent, true);
        world.run_for(5 * SECOND);
        world.broadcast(FIRST, delivery.kind(), "last news");
        assert!(delivers_news(&mut world, absent, 20 * SECOND), "{delivery}");
    }
}
