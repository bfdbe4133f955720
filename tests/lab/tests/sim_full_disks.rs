//! Hand-written schedules in which writers fill the disk of a log.

use nodewright::component::{ComponentStack, DiskDone, DiskOp};
use nodewright::id::Kind;
use nodewright::protocol::replicated_log::{Config, Consistency, Mutant, NAME, Propose, ReplicatedLog};
use nodewright::protocol::replicated_map::{CHANNEL, Get, MapState, ReplicatedMap, Transaction};
use nodewright::sim::{DiskFault, NodeIndex, World};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(15);
const SEGMENT_BYTES: u64 = 128 << 10;

fn commit(world: &mut World, node: NodeIndex, transaction: Transaction, patience: Duration) -> bool {
    let command = postcard::to_vec(&transaction).expect("plain values").into();
    world.call(node, Propose { channel: CHANNEL, command, key: None }, patience).is_ok()
}

fn put(world: &mut World, node: NodeIndex, key: u32) -> bool {
    commit(world, node, Transaction::default().put(key.to_string(), vec![7; 4000]), PATIENCE)
}

fn started(seed: u64, space: u64, mutant: Option<Mutant>) -> (World, NodeIndex) {
    let mut world = World::new(seed);
    let config = Config { segment_bytes: SEGMENT_BYTES, snapshot_bytes: 20_000, mutant, ..Config::default() }
        .machine(CHANNEL, || Box::new(MapState::default()));
    let log = move || ReplicatedLog::new(config.clone());
    let node = world.add_node("alpha", ComponentStack::default().with(log).with(ReplicatedMap::default));
    world.set_disk_space(node, Some(space));
    world.run_for(Duration::from_secs(3));
    (world, node)
}

fn filled(seed: u64, space: u64) -> (World, NodeIndex) {
    let (mut world, node) = started(seed, space, None);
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

/// Free space after a restart may be the room of a released disk reserve, which a whole segment would take.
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

const KEYS: u32 = 30;

/// Leaves a stopped node as a crash in a compaction does: the older files are there, and the disk reserve's room is used.
fn interrupted(seed: u64, mutant: Option<Mutant>) -> (World, NodeIndex) {
    let (mut world, node) = started(seed, 10 << 20, mutant);
    // Overwriting makes the last two snapshots equally large.
    assert!((0..3 * KEYS + seed as u32 % 10).all(|key| put(&mut world, node, key % KEYS)));
    world.run_for(PATIENCE);
    world.use_disk(node, Kind::of(NAME), DiskOp::SyncDir { name: "snapshot".into() }).expect("a sound disk");
    world.crash(node);
    assert_eq!(files(&mut world, node, "snapshot").len(), 2);
    world.write_file(node, Kind::of(NAME), "ballast", vec![0; SEGMENT_BYTES as usize / 8]);
    let used = ["", "log", "snapshot"].into_iter().flat_map(|folder| files(&mut world, node, folder)).map(|it| it.1);
    let used: u64 = used.sum();
    world.set_disk_space(node, Some(used + 1000));
    (world, node)
}

fn has_all_keys(world: &mut World, node: NodeIndex) -> bool {
    let keys = (0..KEYS).map(|key| key.to_string().into()).collect();
    let found = world.call(node, Get { keys, level: Consistency::Linearizable }, PATIENCE);
    found.is_ok_and(|found| found.value.iter().all(Option::is_some))
}

#[test]
fn deleting_makes_room_after_a_crash_in_a_compaction() {
    let takes_writes = |seed, mutant| {
        let (mut world, node) = interrupted(seed, mutant);
        if seed % 2 == 1 {
            let newest = format!("snapshot/{}", files(&mut world, node, "snapshot")[1].0);
            assert!(world.flip_bit(node, Kind::of(NAME), &newest, 8000));
        }
        world.restart(node, true);
        world.run_for(PATIENCE);
        let deletion = (0..KEYS / 2).fold(Transaction::default(), |all, key| all.delete(key.to_string()));
        let is_deleted = commit(&mut world, node, deletion, PATIENCE);
        world.run_for(PATIENCE);
        is_deleted && put(&mut world, node, 0)
    };
    for seed in 0..10 {
        assert_eq!([None, Some(Mutant::LeftoversKept)].map(|it| takes_writes(seed, it)), [true, false], "{seed}");
    }
}

fn complete_snapshots(world: &mut World, node: NodeIndex) -> Vec<(String, u64)> {
    files(world, node, "snapshot").into_iter().filter(|(name, _)| name != "unfinished").collect()
}

/// Proposes a transaction every 20 ms, until a compaction has put its snapshot beside the older files.
fn run_into_compaction(world: &mut World, node: NodeIndex, transaction: impl Fn(u32) -> Transaction) {
    // Only a compaction releases the disk reserve, and no ordinary snapshot is written after that.
    let mut before: Option<Vec<(String, u64)>> = None;
    for step in 0..200_000 {
        if step % 100 == 0 {
            let command = postcard::to_vec(&transaction(step / 100)).expect("plain values").into();
            let _ = world.call_later(node, Propose { channel: CHANNEL, command, key: None }, PATIENCE);
        }
        world.run_for(Duration::from_micros(200));
        let is_released = |(name, bytes): &(String, u64)| name == "ballast" && *bytes <= SEGMENT_BYTES / 8;
        let Some(before) = &before else {
            before = files(world, node, "").iter().any(is_released).then(|| complete_snapshots(world, node));
            continue;
        };
        let now = complete_snapshots(world, node);
        if now.len() > 1 && now.last() > before.last() {
            return;
        }
    }
    panic!("no compaction has run");
}

/// Crashes a node in its first compaction, or in one after a deletion. Returns the stopped node if the crash has left the
/// new snapshot and an older one, and no room for a further one.
fn crashed_in_compaction(seed: u64, mutant: Option<Mutant>) -> Option<(World, NodeIndex)> {
    let space = 400_000 + 7000 * seed;
    let (mut world, node) = started(seed, space, mutant);
    if seed.is_multiple_of(2) {
        run_into_compaction(&mut world, node, |key| Transaction::default().put(key.to_string(), vec![7; 4000]));
    } else {
        assert!((0..1000).any(|key| !put(&mut world, node, key)));
        world.run_for(PATIENCE);
        run_into_compaction(&mut world, node, |_| Transaction::default().delete("0"));
    }
    let newest = complete_snapshots(&mut world, node).pop()?;
    // The power fails before the folder is synced, or a moment later.
    world.run_for(Duration::from_micros(seed / 2 % 4 * 400));
    world.crash(node);
    let left = complete_snapshots(&mut world, node);
    let all = ["", "log", "snapshot"].into_iter().flat_map(|folder| files(&mut world, node, folder));
    let used: u64 = all.map(|(_, bytes)| bytes).sum();
    // The first compaction often leaves room for a second snapshot. Another program takes it while the node is down.
    let space = if seed.is_multiple_of(2) { space.min(used + newest.1 / 2) } else { space };
    world.set_disk_space(node, Some(space));
    (left.len() > 1 && left.contains(&newest) && used + newest.1 > space).then_some((world, node))
}

#[test]
fn a_crash_on_a_full_disk_between_the_snapshot_of_a_compaction_and_the_removals_loses_no_room() {
    let recovers = |(mut world, node): (World, NodeIndex)| {
        world.restart(node, true);
        world.run_for(PATIENCE);
        // After a small deletion, the next snapshot fits only if the older files go first.
        let is_deleted = commit(&mut world, node, Transaction::default().delete("1"), PATIENCE);
        world.run_for(PATIENCE);
        let is_compacted = complete_snapshots(&mut world, node).len() == 1;
        let deletion = (0..KEYS).fold(Transaction::default(), |all, key| all.delete(key.to_string()));
        let is_deleted = is_deleted && commit(&mut world, node, deletion, PATIENCE);
        world.run_for(PATIENCE);
        is_compacted && is_deleted && (1000..1003).all(|key| put(&mut world, node, key))
    };
    let outcomes = |mutant| {
        Vec::from_iter((0..24).filter_map(|seed| Some((seed, recovers(crashed_in_compaction(seed, mutant)?)))))
    };
    let sound = outcomes(None);
    assert!(sound.iter().all(|(_, has_recovered)| *has_recovered), "{sound:?}");
    for kind in 0..2 {
        assert!(sound.iter().filter(|(seed, _)| seed % 2 == kind).count() >= 3, "too few worlds get there: {sound:?}");
    }
    let planted = outcomes(Some(Mutant::LeftoversKept));
    assert!(planted.iter().any(|(_, has_recovered)| !has_recovered), "the older files are in no world's way");
}

/// Renames the newest snapshot durably. Returns the operation that undoes this.
fn rename_newest(world: &mut World, node: NodeIndex, ending: &str) -> DiskOp {
    let name = format!("snapshot/{}", files(world, node, "snapshot")[1].0);
    let other = format!("{name}{ending}");
    for op in [DiskOp::Rename { from: name.clone(), to: other.clone() }, DiskOp::SyncDir { name: "snapshot".into() }] {
        world.use_disk(node, Kind::of(NAME), op).expect("a sound disk");
    }
    DiskOp::Rename { from: other, to: name }
}

#[test]
fn older_files_go_only_after_the_newest_snapshot_has_a_durable_name() {
    let after_power_cut = |seed, mutant| {
        let (mut world, node) = interrupted(seed, mutant);
        let undo = rename_newest(&mut world, node, ".lost");
        world.use_disk(node, Kind::of(NAME), undo).unwrap();
        world.fail_next_disk(node, Kind::of(NAME), DiskFault::Sync);
        assert!(world.use_disk(node, Kind::of(NAME), DiskOp::SyncDir { name: "snapshot".into() }).is_err());
        let [older, newest] = files(&mut world, node, "snapshot").try_into().unwrap();
        world.restart(node, true);
        // No later snapshot may hide the loss.
        for _ in 0..5000 {
            if !files(&mut world, node, "snapshot").contains(&older) {
                break;
            }
            world.run_for(Duration::from_millis(1));
        }
        world.crash(node);
        let is_kept = files(&mut world, node, "snapshot").contains(&newest);
        world.restart(node, true);
        assert!(has_all_keys(&mut world, node), "{seed}");
        is_kept
    };
    assert!((0..10).all(|seed| after_power_cut(seed, None)));
    assert!(!(0..10).all(|seed| after_power_cut(seed, Some(Mutant::LeftoversKept))), "the name is never lost");
}

#[test]
fn a_start_finds_the_only_snapshot_under_its_second_name() {
    let (mut world, node) = interrupted(0, None);
    let names = files(&mut world, node, "snapshot");
    rename_newest(&mut world, node, ".renamed");
    assert!(world.remove_file(node, Kind::of(NAME), &format!("snapshot/{}", names[0].0)));
    world.restart(node, true);
    assert!(has_all_keys(&mut world, node));
    assert!(files(&mut world, node, "snapshot").iter().all(|(name, _)| !name.ends_with(".renamed")));
}

#[test]
fn a_file_with_the_second_name_replaces_no_snapshot() {
    let (mut world, node) = interrupted(0, None);
    let [older, newest] = files(&mut world, node, "snapshot").try_into().unwrap();
    assert!(world.remove_file(node, Kind::of(NAME), &format!("snapshot/{}", older.0)));
    let second = DiskOp::Replace { name: format!("snapshot/{}.renamed", newest.0), bytes: "x".into() };
    world.use_disk(node, Kind::of(NAME), second).unwrap();
    world.restart(node, true);
    assert!(has_all_keys(&mut world, node));
}

/// The manual's rule for the size of a disk, with all sizes of the log scaled down.
#[test]
fn a_disk_of_six_times_the_data_and_a_fixed_amount_never_fills() {
    let default = Config::default();
    let scale: u64 = default.segment_bytes / SEGMENT_BYTES;
    for keys in [10, 100, 600] {
        let config = Config {
            segment_bytes: SEGMENT_BYTES,
            snapshot_bytes: default.snapshot_bytes / scale,
            ..Config::default()
        }
        .machine(CHANNEL, || Box::new(MapState::default()));
        let mut world = World::new(keys.into());
        let node = world.add_node("alpha", ComponentStack::default().with(move || ReplicatedLog::new(config.clone())));
        let (data, mut peak) = (u64::from(keys) * 4000, 0);
        for write in 0..300 + 3 * keys {
            assert!(put(&mut world, node, write % keys));
            let all = ["", "log", "snapshot"].into_iter().flat_map(|folder| files(&mut world, node, folder));
            peak = all.map(|(_, bytes)| bytes).sum::<u64>().max(peak);
        }
        println!("{data} bytes of data have taken {peak} bytes of disk");
        assert!((4 * data..6 * data + (250 << 20) / scale).contains(&peak), "{peak} bytes for {data}");
    }
}
