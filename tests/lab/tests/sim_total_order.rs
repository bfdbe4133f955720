//! Broadcasts in total order: log indexes, gaps, and slow consumers.

use nodewright::component::{
    ComponentStack, Context, Factory, FailedRange, FailureReason, Input, Manifest, NetComponent,
};
use nodewright::error::Fault;
use nodewright::id::Kind;
use nodewright::protocol::delivery::{Delivery, Gap, GapReason};
use nodewright::protocol::replicated_log::{
    Config, NAME, Propose, ReadStatus, RemoveMember, ReplicaStatus, ReplicatedLog,
};
use nodewright::protocol::replicated_map::{CHANNEL, MapState, Transaction};
use nodewright::sim::{NodeIndex, World};
use std::time::Duration;

const LOG: Kind = Kind::of(NAME);
const SECOND: Duration = Duration::from_secs(1);

/// Returns a world, its leader and a follower.
fn cluster(seed: u64, snapshot_bytes: u64, unhandled_bytes_max: u64) -> (World, NodeIndex, NodeIndex) {
    let config = Config { segment_bytes: 1 << 20, snapshot_bytes, unhandled_bytes_max, ..Config::default() }
        .machine(CHANNEL, || Box::new(MapState::default()));
    let mut world = World::new(seed);
    for name in ["alpha", "beta", "gamma"] {
        let config = config.clone();
        let factories = vec![Factory::new(move || ReplicatedLog::new(config.clone()))];
        world.add_node(name, ComponentStack { factories });
    }
    world.run_for(4 * SECOND);
    let leader = world.all().find(|node| status(&mut world, *node).leads).expect("the cluster works");
    (world, leader, NodeIndex((leader.0 + 1) % 3))
}

fn status(world: &mut World, node: NodeIndex) -> ReplicaStatus {
    world.call(node, ReadStatus, SECOND).expect("the cluster works")
}

/// Writes to the map, and returns the entry's index.
fn put(world: &mut World, node: NodeIndex, bytes: usize) -> u64 {
    let command =
        postcard::to_vec(&Transaction::default().put("key", vec![0; bytes])).expect("the cluster works").into();
    world.call(node, Propose { channel: CHANNEL, command, key: None }, SECOND).expect("the cluster works").index
}

fn take_snapshots(world: &mut World, leader: NodeIndex) {
    for _ in 0..2 {
        put(world, leader, 5000);
        world.run_for(SECOND);
    }
}

fn send(world: &mut World, node: NodeIndex, numbers: std::ops::Range<u32>) {
    for number in numbers {
        assert!(world.broadcast(node, LOG, format!("{number:01000}")));
        world.run_for(Duration::from_millis(5));
    }
}

/// Returns the numbers that the node's present incarnation has delivered.
fn delivered(world: &World, node: NodeIndex) -> Vec<u32> {
    let own = world.delivered(node).filter(|(by, ..)| *by == world.incarnation(node));
    own.map(|(_, _, body)| str::from_utf8(body).expect("the cluster works").parse().expect("the cluster works"))
        .collect()
}

fn gaps(world: &World, node: NodeIndex) -> Vec<Gap> {
    world.events::<Gap>(node).filter(|(_, by, _)| *by == world.incarnation(node)).map(|(.., gap)| *gap).collect()
}

fn row(world: &mut World, node: NodeIndex, name: &str) -> u64 {
    world.inspect_row(node, NAME, name).expect("the cluster works").parse().expect("the cluster works")
}

fn restart(world: &mut World, node: NodeIndex) {
    world.crash(node);
    world.restart(node, true);
    world.run_for(4 * SECOND);
}

#[test]
fn a_restart_replays_the_broadcasts_or_reports_a_gap() {
    let (mut world, leader, node) = cluster(1, 5000, 20_000);
    take_snapshots(&mut world, leader);
    send(&mut world, leader, 0..1);
    world.run_for(SECOND);
    restart(&mut world, node);
    assert_eq!((delivered(&world, node), gaps(&world, node)), (vec![0], vec![]), "no snapshot replaced a broadcast");
    take_snapshots(&mut world, leader);
    send(&mut world, leader, 1..2);
    restart(&mut world, node);
    let (origin, to) = (world.incarnation(node), row(&mut world, node, "newest snapshot"));
    let gap = Gap { delivery: Delivery::Total, origin, from: 1, to, why: GapReason::ReplacedBySnapshot };
    assert_eq!((delivered(&world, node), gaps(&world, node)), (vec![1], vec![gap]));
}

#[test]
fn a_received_snapshot_is_a_gap_if_it_replaces_a_broadcast() {
    for misses in [false, true] {
        let (mut world, leader, node) = cluster(2, 5000, 20_000);
        send(&mut world, leader, 0..1);
        world.run_for(SECOND);
        put(&mut world, leader, 1); // makes the broadcast's commit durable
        world.run_for(SECOND);
        let applied = status(&mut world, node).applied;
        world.crash(node);
        send(&mut world, leader, 1..1 + u32::from(misses));
        take_snapshots(&mut world, leader);
        send(&mut world, leader, 2..3);
        world.restart(node, true);
        world.run_for(10 * SECOND);
        assert_eq!(delivered(&world, node), [0, 2]);
        let to = row(&mut world, node, "newest snapshot");
        let gaps = gaps(&world, node);
        assert!(to > applied && gaps.len() == usize::from(misses), "{to}, {gaps:?}");
        assert!(gaps.iter().all(|gap| (applied..=applied + 1).contains(&gap.from) && gap.to == to), "{gaps:?}");
    }
}

#[test]
fn a_slow_consumer_holds_the_broadcasts_but_no_command() {
    const MAX: u64 = 3 << 20; // a sender has up to 4 MiB in flight
    for (seed, slow, sender) in [(0, 0, 1), (1, 1, 0), (2, 1, 2)] {
        let (mut world, leader, _) = cluster(seed, 2 << 20, MAX);
        let [slow, sender] = [slow, sender].map(|behind| NodeIndex((leader.0 + behind) % 3));
        let term = status(&mut world, leader).term;
        world.set_consumer_delay(slow, 5 * SECOND);
        let mut most = 0;
        for number in 0..1500 {
            if number < 400 {
                assert!(world.broadcast(sender, LOG, format!("{number:060000}")));
            }
            world.run_for(Duration::from_millis(10));
            if number % 20 == 0 {
                put(&mut world, sender, 1);
                put(&mut world, slow, 1);
                most = most.max(row(&mut world, slow, "bytes delivered and not handled"));
            }
        }
        assert!((MAX..4 * MAX).contains(&most), "seed {seed}: {most} bytes");
        world.run_for(60 * SECOND);
        for node in world.all() {
            assert_eq!(delivered(&world, node), Vec::from_iter(0..400), "seed {seed}");
            assert_eq!((status(&mut world, node).term, gaps(&world, node)), (term, vec![]), "seed {seed}");
        }
    }
}

#[test]
fn broadcasts_go_on_when_the_slow_consumer_is_cut_off() {
    let (mut world, leader, slow) = cluster(5, 1 << 30, 20_000);
    world.set_consumer_delay(slow, 1000 * SECOND);
    send(&mut world, leader, 0..100);
    world.run_for(10 * SECOND);
    assert!(delivered(&world, leader).len() < 50);
    world.partition(&[slow]);
    world.run_for(10 * SECOND);
    assert_eq!(delivered(&world, leader).len(), 100);
}

#[test]
fn a_slow_consumer_that_catches_up_takes_only_the_entries_that_it_has_room_for() {
    let (mut world, leader, slow) = cluster(6, 1 << 30, 20_000);
    let term = status(&mut world, leader).term;
    world.crash(slow);
    send(&mut world, leader, 0..100);
    (0..100).for_each(|_| _ = put(&mut world, leader, 60_000));
    world.restart(slow, true);
    world.run_for(Duration::from_millis(1));
    world.set_consumer_delay(slow, 20 * SECOND);
    world.run_for(10 * SECOND);
    // Entries are in flight before the replica is full, so the load goes on afterwards.
    let before = row(&mut world, slow, "entries in memory");
    (0..20).for_each(|_| _ = put(&mut world, leader, 60_000));
    assert_eq!(row(&mut world, slow, "entries in memory"), before);
    world.set_consumer_delay(slow, Duration::ZERO);
    world.run_for(200 * SECOND);
    assert_eq!(delivered(&world, slow), Vec::from_iter(0..100));
    let (ours, theirs) = (status(&mut world, slow), status(&mut world, leader));
    assert_eq!((ours.applied, ours.term), (theirs.applied, term));
}

/// Broadcasts once at its start, and publishes the log index of each message.
struct Indexes;

#[derive(Clone, Debug)]
struct Seen(Option<u64>);

impl nodewright::event::Event for Seen {
    const NAME: &'static str = "seen";
}

impl NetComponent for Indexes {
    const NAME: &'static str = "indexes";
    type Message = ();
    type Signal = ();

    fn manifest(&self) -> Manifest {
        Manifest::new(Self::NAME)
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Started(_) => _ = cx.request(LOG, nodewright::component::Target::All, |out| out.push(1)),
            Input::Delivered(message) => cx.publish(Seen(message.log_index())),
            _ => {}
        }
        Ok(())
    }
}

#[test]
fn each_message_has_the_index_of_its_entry() {
    let mut world = World::new(7);
    for name in ["alpha", "beta", "gamma"] {
        let factories = vec![Factory::new(|| ReplicatedLog::new(Config::default())), Factory::new(|| Indexes)];
        world.add_node(name, ComponentStack { factories });
    }
    world.run_for(8 * SECOND);
    for node in world.all() {
        let last = status(&mut world, node).applied;
        let seen: Vec<_> = world.events::<Seen>(node).map(|(.., seen)| seen.0).collect();
        assert_eq!(seen, [Some(last - 2), Some(last - 1), Some(last)]);
    }
}

#[test]
fn the_open_broadcasts_of_a_removed_node_fail() {
    for seed in 0..5 {
        let (mut world, leader, node) = cluster(seed, 1 << 20, 1 << 20);
        send(&mut world, node, 0..2);
        world.run_for(SECOND);
        world.partition(&[node]);
        send(&mut world, node, 2..5);
        let removal = RemoveMember { node: world.incarnation(node).node };
        world.call(leader, removal, 10 * SECOND).expect("two of three voters answer");
        world.heal();
        world.run_for(20 * SECOND);
        let failed = |world: &mut World| world.progress(node, LOG).and_then(|progress| progress.failed);
        assert_eq!(failed(&mut world), Some(FailedRange { first: 3, last: 5, why: FailureReason::Ended }));
        send(&mut world, node, 5..6);
        assert_eq!(failed(&mut world), Some(FailedRange { first: 6, last: 6, why: FailureReason::NotAVoter }));
        assert!(world.progress(node, LOG).is_some_and(|progress| progress.released_bytes >= 6000));
    }
}
