//! A replica's files lose synced data: at a stop, or while it runs.

use nodewright::component::{ComponentStack, DiskDone, DiskOp, Factory, Proof};
use nodewright::error::CallError;
use nodewright::id::Kind;
use nodewright::protocol::replicated_log::{
    Config, Consistency, FileDamaged, GroupFounded, GroupSource, Mutant, NAME, NewGroup, Propose, Query, ReadStatus,
    ReplicaStatus, ReplicatedLog,
};
use nodewright::protocol::replicated_map::{self as map, KeyValue, MapQuery, MapState, Transaction};
use nodewright::sim::{DiskFault, NodeIndex, World};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const LOG: Kind = Kind::of(NAME);
const A: NodeIndex = NodeIndex(0);
const B: NodeIndex = NodeIndex(1);
const C: NodeIndex = NodeIndex(2);
const SNAPSHOT: &str = "snapshot/0000000000000001";

#[derive(Clone, Copy, Debug)]
enum Harm {
    Cut,
    Remove,
    Flip,
    BadSector,
}

/// Each harm to each file that a start needs. `log` stands for the newest segment.
fn cases() -> impl Iterator<Item = (u64, (&'static str, Harm))> {
    let harms = [Harm::Cut, Harm::Remove, Harm::Flip, Harm::BadSector];
    let files = ["log", "log/0000000000000001", "log/0000000000000002", SNAPSHOT, "EXTENT", "IDENTITY"];
    (0..).zip(files.into_iter().flat_map(move |file| harms.map(|harm| (file, harm))).chain([("FORMAT", Harm::Cut)]))
}

struct Cluster {
    world: World,
    /// The settings of the next starts.
    config: Arc<Mutex<Config>>,
    written: u32,
}

impl Cluster {
    fn new(seed: u64, voters: usize, joiners: usize) -> Self {
        let mut cluster = Cluster::unfounded(seed, voters, joiners);
        cluster.world.run_for(6 * SECOND);
        cluster.write(20);
        cluster
    }

    fn unfounded(seed: u64, voters: usize, joiners: usize) -> Self {
        let config = Config { segment_bytes: 1024, scrub_every: 60 * SECOND, ..Config::default() };
        let config = Arc::new(Mutex::new(config.machine(map::CHANNEL, || Box::new(MapState::default()))));
        let mut world = World::new(seed);
        for (at, name) in ["a", "b", "c"][..voters + joiners].iter().enumerate() {
            let config = config.clone();
            let log = Factory::new(move || ReplicatedLog::new(config.lock().expect("no panic").clone()));
            let stack = ComponentStack { factories: vec![log] };
            _ = if at < voters { world.add_node(name, stack) } else { world.add_joiner(name, stack) };
        }
        Cluster { world, config, written: 0 }
    }

    fn write(&mut self, count: u32) {
        for _ in 0..count {
            self.written += 1;
            let command = postcard::to_vec(&Transaction::default().put(self.written.to_string(), "x")).expect("bytes");
            let propose = Propose { channel: map::CHANNEL, command: command.into(), key: None };
            self.world.call(A, propose, 10 * SECOND).expect("a majority");
        }
    }

    /// Returns the number of keys that a linearizable read finds.
    fn keys(&mut self, node: NodeIndex) -> Result<u32, CallError> {
        let keys = Vec::from_iter((1..=self.written).map(|number| number.to_string().into()));
        let query = postcard::to_vec(&MapQuery::Get(keys)).expect("bytes").into();
        let read = Query { channel: map::CHANNEL, query, level: Consistency::Linearizable };
        let found: Vec<Option<KeyValue>> =
            postcard::from_bytes(&self.world.call(node, read, 10 * SECOND)?.reply).expect("values");
        Ok(found.iter().flatten().count() as u32)
    }

    fn status(&mut self, node: NodeIndex) -> ReplicaStatus {
        self.world.call(node, ReadStatus, SECOND).expect("a log")
    }

    fn files(&mut self, node: NodeIndex, folder: &str) -> Vec<(String, u64)> {
        let listed = self.world.use_disk(node, LOG, DiskOp::List { name: folder.into() });
        if let Ok(DiskDone::List(files)) = listed { files } else { panic!("{listed:?}") }
    }

    fn harm(&mut self, node: NodeIndex, file: &str, harm: Harm) {
        let newest = self.files(node, "log").pop().expect("a segment").0;
        // Of a segment, the header stays.
        let at = if file.starts_with("log") { 70 } else { 10 };
        let name = if file == "log" { format!("log/{newest}") } else { file.into() };
        match harm {
            Harm::Cut => assert!(self.world.use_disk(node, LOG, DiskOp::Allocate { name, bytes: at }).is_ok()),
            Harm::Remove => assert!(self.world.use_disk(node, LOG, DiskOp::Remove { name }).is_ok()),
            Harm::Flip => {
                assert!(self.world.flip_bit(node, LOG, &name, 8 * at));
                assert!(file != "EXTENT" || self.world.flip_bit(node, LOG, &name, 8 * (512 + at)), "its second slot");
            }
            Harm::BadSector => self.world.fail_reads(node, LOG, &name, at..at + 1, 5),
        }
    }

    fn start(&mut self, nodes: &[NodeIndex]) {
        nodes.iter().for_each(|node| self.world.restart(*node, true));
        self.world.run_for(8 * SECOND);
    }

    /// Only a and b have the last writes. Then b is damaged, and starts with c.
    fn lose_one_of_two_copies(&mut self, file: &str, harm: Harm) {
        self.world.stop(C);
        self.write(10);
        [A, B].into_iter().for_each(|node| self.world.stop(node));
        self.harm(B, file, harm);
        self.start(&[B, C]);
    }
}

#[test]
fn a_damaged_replica_decides_nothing_and_repairs_itself_when_the_others_run() {
    for (seed, (file, harm)) in cases() {
        let mut cluster = Cluster::new(seed, 3, 0);
        let old = cluster.status(B).replica;
        cluster.lose_one_of_two_copies(file, harm);
        let (refused, segments) = (cluster.keys(B), cluster.files(B, "log"));
        assert!(matches!(&refused, Err(CallError::Refused(why)) if why.contains("corrupt")), "{file} {harm:?}");
        assert!(cluster.keys(C).is_err() && !segments.is_empty(), "{file} {harm:?}");
        cluster.start(&[A]);
        cluster.world.stop(A);
        assert_eq!(cluster.keys(B), Ok(30), "{file} {harm:?}");
        let new = cluster.status(B).replica;
        let kept = [old, new].map(|id| cluster.files(B, &format!("damaged/{id:016x}/log"))).concat();
        assert!(new != old && kept == segments, "{file} {harm:?}");
    }
}

#[test]
fn a_power_cut_after_a_restart_keeps_the_extent_of_the_last_process() {
    let end = |cluster: &mut Cluster| {
        let read = cluster.world.use_disk(A, LOG, DiskOp::Read { name: "EXTENT".into(), offset: 0, bytes: 1024 });
        let Ok(DiskDone::Read(bytes)) = read else { panic!("{read:?}") };
        let last_index = |slot: usize| u64::from_le_bytes(bytes[slot + 32..][..8].try_into().unwrap());
        last_index(0).max(last_index(512))
    };
    for seed in 0..12 {
        let mut cluster = Cluster::new(seed, 1, 0);
        cluster.world.stop(A);
        let written = end(&mut cluster);
        cluster.world.restart(A, true);
        cluster.world.run_for(SECOND / 2);
        cluster.world.crash(A);
        assert!(end(&mut cluster) >= written, "seed {seed}");
    }
}

#[test]
fn without_its_extent_a_shortened_log_loses_acknowledged_writes() {
    for (seed, harm) in (0..3).flat_map(|seed| [(seed, Harm::Cut), (seed, Harm::Remove)]) {
        let mut cluster = Cluster::new(seed, 3, 0);
        cluster.config.lock().unwrap().mutant = Some(Mutant::ExtentIgnored);
        cluster.lose_one_of_two_copies("log", harm);
        assert!(cluster.keys(B).unwrap() < 30, "seed {seed}");
    }
}

/// The node's configuration names no peer, so an empty directory would make it a cluster of its own.
#[test]
fn the_first_node_returns_to_its_cluster_after_a_crash_at_any_step_of_its_repair() {
    for operations in 0..90 {
        let mut cluster = Cluster::new(operations, 1, 2);
        cluster.world.stop(A);
        cluster.harm(A, "log", Harm::Cut);
        cluster.world.restart(A, true);
        let end = cluster.world.disk_operations(A) + operations;
        cluster.world.run_until(|world| world.disk_operations(A) >= end, 10 * SECOND);
        cluster.world.crash(A);
        cluster.world.partition(&[A]);
        cluster.start(&[A]);
        assert!(cluster.keys(A).is_err(), "alone, after {operations} operations");
        cluster.world.heal();
        cluster.start(&[]);
        assert_eq!(cluster.keys(A), Ok(20), "after {operations} operations");
    }
}

#[test]
fn a_cluster_is_founded_although_a_voter_is_damaged_while_it_waits_for_the_last() {
    for (file, harm) in [("log", Harm::BadSector), ("log", Harm::Remove), ("IDENTITY", Harm::Flip)] {
        for operations in 0..40 {
            let mut cluster = Cluster::unfounded(operations, 3, 0);
            cluster.world.crash(C);
            cluster.start(&[]);
            cluster.world.stop(B);
            cluster.harm(B, file, harm);
            cluster.start(&[B]);
            assert!(cluster.status(B).unusable.is_some(), "{file} {harm:?}: one witness proves nothing");

            cluster.world.restart(C, true);
            let end = cluster.world.disk_operations(B) + operations;
            cluster.world.run_until(|world| world.disk_operations(B) >= end, 10 * SECOND);
            cluster.world.crash(B);
            cluster.start(&[B]);
            cluster.write(3);
            assert_eq!(cluster.keys(B), Ok(3), "{file} {harm:?}, after {operations} operations");
        }
    }
}

#[test]
fn a_damaged_replica_with_data_does_not_give_way_to_voters_with_empty_disks() {
    for (seed, (file, harm)) in cases() {
        let mut cluster = Cluster::new(seed, 3, 0);
        [A, B, C].into_iter().for_each(|node| cluster.world.stop(node));
        cluster.harm(B, file, harm);
        let segments = cluster.files(B, "log");
        [A, C].into_iter().for_each(|node| cluster.world.restart(node, false));
        cluster.start(&[B]);
        assert!([A, B, C].into_iter().all(|node| cluster.keys(node).is_err()), "{file} {harm:?}");
        assert_eq!(cluster.files(B, "log"), segments, "{file} {harm:?}");
    }
}

#[test]
fn running_replicas_write_damaged_files_anew_even_if_all_are_hit() {
    for (seed, (file, harm)) in cases() {
        let mut cluster = Cluster::new(seed, [1, 3, 2][seed as usize % 3], 0);
        let nodes = Vec::from_iter(cluster.world.all());
        cluster.world.run_for(2 * SECOND);
        nodes.iter().for_each(|node| cluster.harm(*node, file, harm));
        cluster.world.run_for(130 * SECOND);
        assert_eq!(cluster.world.events::<FileDamaged>(A).count(), 1, "{file} {harm:?}");
        cluster.write(1);
        nodes.iter().for_each(|node| cluster.world.crash(*node));
        cluster.start(&nodes);
        assert!(nodes.iter().all(|node| cluster.keys(*node) == Ok(21)), "{file} {harm:?}");
    }
}

#[test]
fn an_idle_replica_notices_a_disk_that_hangs_or_has_lost_its_files() {
    let works = |world: &World| *world.events::<Proof>(B).last().unwrap().2 == Proof::works("log");
    for seed in 0..3 {
        let mut cluster = Cluster::new(seed, 3, 0);
        cluster.config.lock().unwrap().scrub_every = 3600 * SECOND;
        cluster.world.stop(B);
        cluster.start(&[B]);
        cluster.world.run_for(30 * SECOND);
        assert!(works(&cluster.world));

        cluster.harm(B, "IDENTITY", Harm::Remove);
        cluster.world.run_for(15 * SECOND);
        assert_eq!(cluster.world.events::<FileDamaged>(B).count(), 1);

        cluster.world.fail_next_disk(B, LOG, DiskFault::Write);
        assert!(cluster.world.run_until(|world| !works(world), 15 * SECOND));
        cluster.world.run_for(5 * SECOND);
        assert!(works(&cluster.world));
    }
}

#[test]
fn a_lone_replica_waits_for_a_recovery_that_names_its_loss() {
    for (seed, (file, harm)) in cases().filter(|(_, (file, _))| ![SNAPSHOT, "IDENTITY"].contains(file)) {
        let mut cluster = Cluster::new(seed, 1, 0);
        cluster.world.stop(A);
        cluster.harm(A, file, harm);
        for source in [None, Some(GroupSource::Log), Some(GroupSource::Remains)] {
            cluster.config.lock().unwrap().new_group =
                source.map(|source| NewGroup { index: Some(999), source, replaces: None });
            cluster.start(&[A]);
            let why = cluster.status(A).unusable.unwrap_or_default();
            assert_eq!(why.contains("cluster recover"), source != Some(GroupSource::Remains), "{file} {harm:?}: {why}");
            cluster.world.stop(A);
        }
        let lost = cluster.world.events::<GroupFounded>(A).last().unwrap().2.lost;
        assert_eq!(lost.map(|lost| lost > 0), (file != "EXTENT").then(|| file.starts_with("log")), "{file} {harm:?}");
        cluster.config.lock().unwrap().new_group = None;
        cluster.start(&[A]);
        assert_eq!(cluster.keys(A), Ok(20_u32.saturating_sub(lost.unwrap_or(0) as u32)), "{file} {harm:?}");
    }
}

#[test]
fn a_lack_of_permission_is_no_damage() {
    let mut cluster = Cluster::new(0, 3, 0);
    let replica = cluster.status(B).replica;
    for bytes in [0..1, 0..0] {
        cluster.world.stop(B);
        cluster.world.fail_reads(B, LOG, SNAPSHOT, bytes, 13);
        cluster.start(&[B]);
    }
    assert_eq!((cluster.keys(B), cluster.status(B).replica), (Ok(20), replica));
}

#[test]
fn an_interrupted_recovery_leaves_no_voter_with_a_short_log() {
    for operations in 0..50 {
        let mut cluster = Cluster::new(operations, 3, 0);
        let group = cluster.status(B).group;
        cluster.world.all().for_each(|node| cluster.world.stop(node));
        ["log", "EXTENT"].into_iter().for_each(|file| cluster.harm(B, file, Harm::Cut));
        cluster.config.lock().unwrap().new_group =
            Some(NewGroup { index: Some(999), source: GroupSource::Remains, replaces: None });
        cluster.world.restart(B, true);
        let end = cluster.world.disk_operations(B) + operations;
        cluster.world.run_until(|world| world.disk_operations(B) >= end, SECOND);
        cluster.world.stop(B);
        cluster.config.lock().unwrap().new_group = None;
        cluster.start(&[B]);
        assert_ne!(cluster.status(B).group, group, "after {operations} operations");
    }
}

#[test]
fn a_snapshot_without_its_log_is_not_read_as_a_backup() {
    let mut cluster = Cluster::new(0, 1, 0);
    cluster.world.stop(A);
    cluster.harm(A, "EXTENT", Harm::Remove);
    cluster.world.remove_files(A, LOG, "log");
    cluster.config.lock().unwrap().new_group = Some(NewGroup { index: None, source: GroupSource::Log, replaces: None });
    cluster.start(&[A]);
    assert!(cluster.status(A).unusable.is_some_and(|why| why.contains("the log is lost")));
}

#[test]
fn one_of_two_voters_keeps_its_vote_if_its_file_comes_back() {
    for seed in 0..6 {
        let mut cluster = Cluster::new(seed, 2, 0);
        for _ in 0..2 {
            cluster.world.stop(B);
            cluster.harm(B, "IDENTITY", Harm::Flip);
            cluster.start(&[B]);
        }
        assert_eq!((cluster.keys(B), cluster.status(A).voters.len()), (Ok(20), 2), "seed {seed}");
    }
}
