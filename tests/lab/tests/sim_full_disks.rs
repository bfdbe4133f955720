//! Hand-written schedules in which writers fill the disk of a log.

use nodewright::component::{ComponentStack, DiskDone, DiskOp};
use nodewright::id::Kind;
use nodewright::protocol::replicated_log::{Config, NAME, Propose, ReplicatedLog};
use nodewright::protocol::replicated_map::{CHANNEL, MapState, ReplicatedMap, Transaction};
use nodewright::sim::{NodeIndex, World};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(15);
const SEGMENT_BYTES: u64 = 128 << 10;

fn put(world: &mut World, node: NodeIndex, key: u32) -> bool {
    let put = Transaction::default().put(key.to_string(), vec![7; 4000]);
    let command = postcard::to_stdvec(&put).expect("plain values").into();
    world.call(node, Propose { channel: CHANNEL, command, key: None }, PATIENCE).is_ok()
}

fn filled(seed: u64, space: u64) -> (World, NodeIndex) {
    let mut world = World::new(seed);
    let config = Config { segment_bytes: SEGMENT_BYTES, snapshot_bytes: 20_000, ..Config::default() }
        .machine(CHANNEL, || Box::new(MapState::default()));
    let log = move || ReplicatedLog::new(config.clone());
    let node = world.add_node("alpha", ComponentStack::default().with(log).with(ReplicatedMap::default));
    world.set_disk_space(node, Some(space));
    world.run_for(Duration::from_secs(3));
    assert!((0..1000).any(|key| !put(&mut world, node, key)));
    world.run_for(PATIENCE);
    (world, node)
}

fn files(world: &mut World, node: NodeIndex, folder: &str) -> Vec<(String, u64)> {
    match world.use_disk(node, Kind::of(NAME), DiskOp::List { name: folder.into() }) {
        Ok(DiskDone::List(files)) => files,
        other => panic!("{other:?}"),
    }
}

/// Room runs out at each distance from an ordinary snapshot.
#[test]
fn an_ordinary_snapshot_does_not_take_the_room_of_the_compaction() {
    for (seed, space) in (0..).zip((220_000..320_000).step_by(2500)) {
        let (mut world, node) = filled(seed, space);
        let snapshots = files(&mut world, node, "snapshot");
        assert_eq!(snapshots.len(), 1, "{space} bytes: {snapshots:?}");
    }
}

/// Free space after a restart may be the room of a released ballast, which a whole segment would take.
#[test]
fn segments_stay_small_after_a_restart_on_a_full_disk() {
    for (seed, space) in (0..).zip((400_000..600_000).step_by(20_000)) {
        let (mut world, node) = filled(seed, space);
        world.crash(node);
        world.set_disk_space(node, Some(10 * space));
        world.restart(node, true);
        world.run_for(PATIENCE);
        assert!((1000..1040).all(|key| put(&mut world, node, key)));
        let segments = files(&mut world, node, "log");
        assert!(segments.iter().all(|(_, bytes)| *bytes < SEGMENT_BYTES), "{space} bytes: {segments:?}");
    }
}
