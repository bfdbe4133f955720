//! Hand-written schedules in which writers fill the disk of a log.

use nodewright::component::{ComponentStack, DiskDone, DiskOp};
use nodewright::id::Kind;
use nodewright::protocol::replicated_log::{Config, NAME, Propose, ReplicatedLog};
use nodewright::protocol::replicated_map::{CHANNEL, MapState, ReplicatedMap, Transaction};
use nodewright::sim::World;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(15);

/// Room runs out at each distance from an ordinary snapshot.
#[test]
fn an_ordinary_snapshot_does_not_take_the_room_of_the_compaction() {
    for (seed, space) in (0..).zip((220_000..320_000).step_by(2500)) {
        let mut world = World::new(seed);
        let config = Config { segment_bytes: 128 << 10, snapshot_bytes: 20_000, ..Config::default() }
            .machine(CHANNEL, || Box::new(MapState::default()));
        let log = move || ReplicatedLog::new(config.clone());
        let node = world.add_node("alpha", ComponentStack::default().with(log).with(ReplicatedMap::default));
        world.set_disk_space(node, Some(space));
        world.run_for(Duration::from_secs(3));
        for key in 0.. {
            let put = Transaction::default().put(format!("{key}"), vec![7; 4000]);
            let command = postcard::to_stdvec(&put).expect("plain values").into();
            if world.call(node, Propose { channel: CHANNEL, command, key: None }, PATIENCE).is_err() {
                break;
            }
        }
        world.run_for(PATIENCE);
        let listed = world.use_disk(node, Kind::of(NAME), DiskOp::List { name: "snapshot".into() });
        assert!(matches!(&listed, Ok(DiskDone::List(files)) if files.len() == 1), "{space} bytes: {listed:?}");
    }
}
