//! A state that is far larger than the entries between two snapshots would be: it is read item by item, and its long log
//! is applied while it is read.

use nodewright::component::{ComponentStack, Factory};
use nodewright::protocol::replicated_log::Consistency;
use nodewright::protocol::replicated_log::{
    CompactLog, Config, GroupSource, LevelRequest, NAME, NewGroup, ReadStatus, RemoveMember, ReplicaStatus,
    ReplicatedLog, SnapshotInstalled,
};
use nodewright::protocol::replicated_map::{CHANNEL, Commit, List, MapState, ReplicatedMap, Transaction};
use nodewright::sim::{DiskFaults, FaultPlan, NodeIndex, World};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const ALPHA: NodeIndex = NodeIndex(0);
const VALUE_BYTES: usize = 3000;
const SNAPSHOT_BYTES: u64 = 4000;

fn stack() -> ComponentStack {
    founding_stack(Arc::default())
}

/// Returns a stack that founds `group` at its first start after that is set.
fn founding_stack(group: Arc<OnceLock<NewGroup>>) -> ComponentStack {
    let config = Config { segment_bytes: 8192, snapshot_bytes: SNAPSHOT_BYTES, ..Config::default() }
        .machine(CHANNEL, || Box::new(MapState::default()));
    let log = Factory::new(move || ReplicatedLog::new(Config { new_group: group.get().copied(), ..config.clone() }));
    ComponentStack { factories: vec![log, Factory::new(ReplicatedMap::default)] }
}

struct Cluster {
    world: World,
    /// Number of acknowledged keys.
    keys: usize,
    new_group: Arc<OnceLock<NewGroup>>,
}

impl Cluster {
    /// Starts one voter, and fills it until it has just written a snapshot of at least 40 keys.
    fn new(seed: u64) -> Self {
        let mut cluster = Cluster { world: World::new(seed), keys: 0, new_group: Arc::default() };
        cluster.world.add_node("alpha", founding_stack(cluster.new_group.clone()));
        cluster.world.run_for(4 * SECOND);
        (0..40).for_each(|_| cluster.put());
        cluster.put_until_snapshot();
        cluster
    }

    fn commit(&self) -> Commit {
        Commit {
            transaction: Transaction::default().put(format!("{:04}", self.keys), vec![self.keys as u8; VALUE_BYTES]),
            key: None,
        }
    }

    fn put(&mut self) {
        self.world.call(ALPHA, self.commit(), 10 * SECOND).expect("the cluster works");
        self.keys += 1;
        self.world.run_for(SECOND / 10);
    }

    /// Returns the number of new keys.
    fn put_until_snapshot(&mut self) -> usize {
        let (newest, keys) = (self.row(ALPHA, "newest snapshot"), self.keys);
        while self.row(ALPHA, "newest snapshot") == newest {
            self.put();
        }
        self.keys - keys
    }

    fn row(&mut self, node: NodeIndex, row: &str) -> u64 {
        self.world.inspect_row(node, NAME, row).and_then(|text| text.parse().ok()).expect("a number")
    }

    fn status(&mut self, node: NodeIndex) -> ReplicaStatus {
        self.world.call(node, ReadStatus, SECOND).expect("the node runs")
    }

    /// Crashes and restarts a node after so many further operations of its disk. Unsynced writes may be lost.
    fn crash_after(&mut self, node: NodeIndex, operations: u64) -> bool {
        let end = self.world.disk_operations(node) + operations;
        let is_reached = self.world.run_until(|world| world.disk_operations(node) >= end, 5 * SECOND);
        let disk = DiskFaults { spared: 0.5, reordered: 0.5, torn: 0.5, ..DiskFaults::none() };
        self.world.set_faults(FaultPlan { disk, ..FaultPlan::none() });
        self.world.crash(node);
        self.world.restart(node, true);
        is_reached
    }

    #[track_caller]
    fn assert_nothing_is_lost(&mut self, node: NodeIndex) {
        self.world.run_for(15 * SECOND);
        let list = List { prefix: "".into(), after: None, limit: 1000, level: Consistency::Linearizable };
        let entries = self.world.call(node, list, 10 * SECOND).expect("the node serves").value.entries;
        let is_whole = |at: usize| entries.get(at).is_some_and(|entry| entry.value == vec![at as u8; VALUE_BYTES]);
        assert!((0..self.keys).all(is_whole), "{} of {} keys", entries.len(), self.keys);
        assert_eq!(self.status(node).hash, self.status(ALPHA).hash);
        assert!(self.world.component_faults(node).is_empty());
    }
}

#[test]
fn a_crash_after_each_disk_operation_of_a_snapshot_loses_nothing() {
    let interval = Cluster::new(1).put_until_snapshot();
    let crashes = (1..).take_while(|operations| {
        let mut cluster = Cluster::new(1);
        (1..interval).for_each(|_| cluster.put());
        cluster.world.call_later(ALPHA, cluster.commit(), SECOND);
        let is_reached = cluster.crash_after(ALPHA, *operations);
        cluster.assert_nothing_is_lost(ALPHA);
        is_reached
    });
    assert!(crashes.count() >= 8, "an entry and a snapshot take more operations");
}

#[test]
fn a_crash_after_each_disk_operation_of_a_transfer_loses_nothing() {
    for crashes_sender in [true, false] {
        let crashes = (1..).take_while(|operations| {
            let mut cluster = Cluster::new(2);
            let joiner = cluster.world.add_joiner("beta", stack());
            let is_reached = cluster.crash_after(if crashes_sender { ALPHA } else { joiner }, *operations);
            cluster.assert_nothing_is_lost(joiner);
            assert!(cluster.world.events::<SnapshotInstalled>(joiner).count() > 0);
            is_reached
        });
        assert!(crashes.count() >= 12, "a snapshot and a new log take more operations");
    }
}

#[test]
fn a_crash_after_each_disk_operation_of_a_recovery_loses_nothing() {
    const INDEX: u64 = 1_000_000;
    let crashes = (1..).take_while(|operations| {
        let mut cluster = Cluster::new(4);
        (0..3).for_each(|_| cluster.put());
        cluster.new_group.get_or_init(|| NewGroup { index: Some(INDEX), source: GroupSource::Log, replaces: None });
        cluster.crash_after(ALPHA, 0);
        let is_reached = cluster.crash_after(ALPHA, *operations);
        cluster.assert_nothing_is_lost(ALPHA);
        assert!(cluster.status(ALPHA).applied > INDEX);
        is_reached
    });
    assert!(crashes.count() >= 20, "reading a directory, a snapshot and a new log take more operations");
}

#[test]
fn a_long_log_with_changes_of_the_members_is_applied_while_it_is_read() {
    let mut cluster = Cluster::new(3);
    let joiner = cluster.world.add_joiner("beta", stack());
    cluster.assert_nothing_is_lost(joiner);
    let (snapshot, node) = (cluster.row(ALPHA, "newest snapshot"), cluster.world.incarnation(joiner).node);
    (0..5).for_each(|_| cluster.put());
    cluster.world.call(ALPHA, RemoveMember { node }, 10 * SECOND).expect("the cluster works");
    (0..12).for_each(|_| cluster.put());
    assert_eq!(cluster.row(ALPHA, "newest snapshot"), snapshot);

    // The second restart finds the same snapshot, because the first has written none.
    for _ in 0..2 {
        let before = cluster.status(ALPHA);
        cluster.crash_after(ALPHA, 0);
        let skipped = |world: &World| {
            let events = world.events::<nodewright::protocol::replicated_log::EntriesSkipped>(ALPHA);
            events.filter(|(_, by, _)| *by == world.incarnation(ALPHA)).map(|(.., it)| it.through).next()
        };
        assert!(cluster.world.run_until(|world| skipped(world).is_some(), SECOND));
        assert!(skipped(&cluster.world) > Some(before.applied - 8), "all but the newest entries");
        cluster.assert_nothing_is_lost(ALPHA);
        assert_eq!(cluster.status(ALPHA).voters, before.voters);
    }
    assert!(cluster.put_until_snapshot() < 17, "the applied entries count towards the next snapshot");
    let joiner = cluster.world.add_joiner("gamma", stack());
    cluster.assert_nothing_is_lost(joiner);
}

#[test]
fn a_link_that_is_slower_than_the_writes_is_named_and_the_kept_entries_stay_bounded() {
    let mut cluster = Cluster::new(5);
    let joiner = cluster.world.add_joiner("beta", stack());
    cluster.world.set_bandwidth(ALPHA, joiner, 20_000);
    let overwrite = || Commit { transaction: Transaction::default().put("0000", vec![0; VALUE_BYTES]), key: None };
    let warnings =
        |cluster: &mut Cluster| cluster.world.call(ALPHA, LevelRequest::Read, SECOND).expect("runs").warnings;
    for _ in 0..2000 {
        cluster.world.call(ALPHA, overwrite(), 10 * SECOND).expect("the cluster works");
        cluster.world.run_for(SECOND / 20);
        assert!(cluster.row(ALPHA, "entries in memory") < 3 * (cluster.keys * VALUE_BYTES) as u64);
        if !warnings(&mut cluster).is_empty() {
            break;
        }
    }
    assert!(warnings(&mut cluster).concat().contains("beta gets one snapshot after the other"));
    cluster.world.set_bandwidth(ALPHA, joiner, 0);
    cluster.assert_nothing_is_lost(joiner);
    assert_eq!(warnings(&mut cluster), [""; 0]);
}

#[test]
fn a_crash_after_each_disk_operation_of_a_requested_compaction_loses_nothing() {
    let crashes = (1..).take_while(|operations| {
        let mut cluster = Cluster::new(6);
        (0..3).for_each(|_| cluster.put());
        cluster.world.call_later(ALPHA, CompactLog, 10 * SECOND);
        let is_reached = cluster.crash_after(ALPHA, *operations);
        cluster.assert_nothing_is_lost(ALPHA);
        is_reached
    });
    assert!(crashes.count() >= 8, "a segment and a snapshot take more operations");
}
