//! Large snapshots of the replicated log: in pieces to the disk, and from the file to a peer.

use bytes::Bytes;
use nodewright::component::{ComponentStack, Factory};
use nodewright::id::Kind;
use nodewright::protocol::replicated_log::{
    Config, LogId, NAME, Propose, QueryOutcome, ReadStatus, ReplicaStatus, ReplicatedLog, SnapshotInstalled,
    SnapshotWork, StateMachine,
};
use nodewright::sim::{NodeIndex, World};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const HEAP: Kind = Kind(5);
const SECOND: Duration = Duration::from_secs(1);

/// Grows by 1 MiB with each command that begins with 1.
struct Heap {
    blocks: Vec<Bytes>,
    lent: Lent,
}

/// The blocks that snapshots have received, and nobody else.
type Lent = Arc<Mutex<Vec<Bytes>>>;

impl StateMachine for Heap {
    fn apply(&mut self, at: LogId, command: &[u8]) -> Bytes {
        self.blocks.extend((command[0] == 1).then(|| vec![at.index as u8; 1 << 20].into()));
        Bytes::new()
    }
    fn query(&self, _: u64, _: &[u8]) -> QueryOutcome {
        QueryOutcome::NotYet
    }
    fn snapshot(&self, out: &mut Vec<u8>) {
        out.extend(self.blocks.concat());
    }
    fn background_snapshot(&self) -> Option<SnapshotWork> {
        let copies: Vec<Bytes> = self.blocks.iter().map(|block| Bytes::copy_from_slice(block)).collect();
        self.lent.lock().expect("the cluster works").extend(copies.clone());
        Some(Box::new(move |out| copies.into_iter().for_each(|block| out.push(block))))
    }
    fn restore(&mut self, _: u64, snapshot: &[u8]) -> Result<(), String> {
        self.blocks = snapshot.chunks(1 << 20).map(Bytes::copy_from_slice).collect();
        Ok(())
    }
    fn hash(&self) -> u64 {
        self.blocks.iter().fold(1, |hash, block| hash.wrapping_mul(257) ^ u64::from(block[block.len() - 1]))
    }
}

struct Cluster {
    world: World,
    lent: Lent,
    leader: NodeIndex,
    follower: NodeIndex,
}

impl Cluster {
    fn new(seed: u64) -> Self {
        let (mut world, lent) = (World::new(seed), Lent::default());
        let shared = lent.clone();
        let config = Config { segment_bytes: 64 << 10, snapshot_bytes: 20_000, ..Config::default() }
            .machine(HEAP, move || Box::new(Heap { blocks: Vec::new(), lent: shared.clone() }));
        for name in ["alpha", "beta", "gamma"] {
            let config = config.clone();
            let factories = vec![Factory::new(move || ReplicatedLog::new(config.clone()))];
            world.add_node(name, ComponentStack { factories });
        }
        world.run_for(4 * SECOND);
        let leader = world
            .all()
            .find(|node| world.call(*node, ReadStatus, SECOND).expect("the cluster works").leads)
            .expect("the cluster works");
        Cluster { world, lent, leader, follower: NodeIndex((leader.0 + 1) % 3) }
    }

    fn propose(&mut self, command: Vec<u8>) {
        let propose = Propose { channel: HEAP, command: command.into(), key: None };
        self.world.call(self.leader, propose, 5 * SECOND).expect("the cluster works");
    }

    fn grow(&mut self, mebibytes: usize) {
        (0..mebibytes).for_each(|_| self.propose(vec![1]));
    }

    /// Appends entries that leave the state as it is.
    fn write(&mut self, mebibytes: usize) {
        (0..2 * mebibytes).for_each(|_| self.propose(vec![0; 1 << 19]));
        self.world.run_for(SECOND);
    }

    fn take_snapshot(&mut self) {
        let before = self.newest(self.leader);
        let is_taken = (0..40).any(|_| {
            self.propose(vec![0; 1 << 19]);
            self.world.run_for(SECOND);
            self.newest(self.leader) != before
        });
        assert!(is_taken, "20 MiB of entries have caused no snapshot");
    }

    /// Lets the leader drop the entries that the follower needs.
    fn leave_follower_behind(&mut self, mebibytes: usize) {
        self.world.crash(self.follower);
        self.grow(mebibytes);
        self.take_snapshot();
        self.take_snapshot();
    }

    fn newest(&mut self, node: NodeIndex) -> u64 {
        self.world
            .inspect_row(node, NAME, "newest snapshot")
            .expect("the cluster works")
            .parse()
            .expect("the cluster works")
    }

    fn status(&mut self, node: NodeIndex) -> ReplicaStatus {
        self.world.call(node, ReadStatus, SECOND).expect("the cluster works")
    }

    #[track_caller]
    fn assert_caught_up(&mut self) {
        self.world.run_for(15 * SECOND);
        let (leader, follower) = (self.status(self.leader), self.status(self.follower));
        assert_eq!((follower.applied, follower.hash), (leader.applied, leader.hash));
        assert!(self.world.all().all(|node| self.world.component_faults(node).is_empty()));
    }

    fn keeps_no_snapshot(&self) -> bool {
        let lent = self.lent.lock().expect("the cluster works");
        !lent.is_empty() && lent.iter().all(Bytes::is_unique)
    }
}

#[test]
fn a_snapshot_of_many_pieces_is_freed_sent_from_its_file_and_loaded() {
    let mut cluster = Cluster::new(1);
    let term = cluster.status(cluster.leader).term;
    cluster.leave_follower_behind(17);
    assert!(cluster.keeps_no_snapshot());
    for _ in 0..2 {
        cluster.world.restart(cluster.follower, true);
        cluster.assert_caught_up();
        assert_eq!(cluster.world.events::<SnapshotInstalled>(cluster.follower).count(), 1);
        cluster.world.crash(cluster.follower);
    }
    assert_eq!(cluster.status(cluster.leader).term, term);
}

#[test]
fn a_leader_replaces_a_damaged_snapshot_that_it_must_send() {
    let mut cluster = Cluster::new(2);
    cluster.leave_follower_behind(3);
    let file = format!("snapshot/{:016x}", cluster.newest(cluster.leader));
    assert!(cluster.world.flip_bit(cluster.leader, Kind::of(NAME), &file, 8_000_000));
    cluster.world.restart(cluster.follower, true);
    cluster.assert_caught_up();
    cluster.world.crash(cluster.leader);
    cluster.world.restart(cluster.leader, true);
    cluster.assert_caught_up();
}

#[test]
fn a_snapshot_without_room_is_freed_and_taken_again() {
    let mut cluster = Cluster::new(3);
    cluster.grow(9);
    cluster.world.set_disk_space(cluster.follower, Some(6 << 20));
    cluster.take_snapshot();
    cluster.assert_caught_up();
    assert_eq!(cluster.newest(cluster.follower), 1);
    cluster.world.run_for(5 * SECOND); // halfway between two tries
    assert!(cluster.keeps_no_snapshot());
    cluster.world.set_disk_space(cluster.follower, None);
    cluster.assert_caught_up();
    assert!(cluster.newest(cluster.follower) > 9);
}

#[test]
fn a_large_state_has_rare_snapshots_and_few_entries_in_memory() {
    let mut cluster = Cluster::new(5);
    cluster.grow(8);
    cluster.take_snapshot();
    let first = cluster.newest(cluster.leader);
    cluster.write(3);
    assert_eq!(cluster.newest(cluster.leader), first);
    for node in cluster.world.all().collect::<Vec<_>>() {
        let cached: u64 = cluster.world.inspect_row(node, NAME, "entries in memory").unwrap().parse().unwrap();
        assert!(cached < 1 << 20, "{cached}");
    }
    cluster.write(2);
    assert!(cluster.newest(cluster.leader) > first);

    // The entries that have left the memory are still on the disk, and the size of the state is known again.
    let (applied, second) = (cluster.status(cluster.leader).applied, cluster.newest(cluster.follower));
    cluster.world.crash(cluster.follower);
    cluster.world.restart(cluster.follower, true);
    cluster.assert_caught_up();
    assert!(second < applied);
    assert_eq!(cluster.newest(cluster.follower), second);
    assert_eq!(cluster.world.events::<SnapshotInstalled>(cluster.follower).count(), 0);
}

#[test]
fn a_follower_behind_the_entries_in_memory_gets_a_new_snapshot() {
    let mut cluster = Cluster::new(6);
    cluster.grow(8);
    cluster.take_snapshot();
    let first = cluster.newest(cluster.leader);
    cluster.world.crash(cluster.follower);
    cluster.write(2);
    cluster.world.run_for(15 * SECOND);
    assert_eq!(cluster.newest(cluster.leader), first, "a stopped follower needs none");
    cluster.world.restart(cluster.follower, true);
    cluster.assert_caught_up();
    let installed: Vec<_> = cluster.world.events::<SnapshotInstalled>(cluster.follower).collect();
    assert_eq!(installed.len(), 1);
    assert!(cluster.newest(cluster.follower) > first);
}

#[test]
fn a_received_snapshot_without_room_is_written_again() {
    let mut cluster = Cluster::new(4);
    cluster.leave_follower_behind(9);
    cluster.world.set_disk_space(cluster.follower, Some(6 << 20));
    cluster.world.restart(cluster.follower, true);
    cluster.world.run_for(15 * SECOND);
    assert_eq!(cluster.world.events::<SnapshotInstalled>(cluster.follower).count(), 1);
    assert_eq!(cluster.newest(cluster.follower), 1);
    cluster.world.set_disk_space(cluster.follower, None);
    cluster.grow(1);
    cluster.assert_caught_up();
    cluster.world.crash(cluster.follower);
    cluster.world.restart(cluster.follower, true);
    cluster.assert_caught_up();
    assert_eq!(cluster.world.events::<SnapshotInstalled>(cluster.follower).count(), 1);
}
