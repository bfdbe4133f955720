//! A second cluster in the place of a member: which side goes on.

use nodewright::component::{ComponentStack, Factory};
use nodewright::protocol::replicated_log::{
    Config, GroupSource, LevelRequest, Mutant, NewGroup, Propose, ReadStatus, RemoveMember, ReplicaDisabled,
    ReplicaStatus, ReplicatedLog,
};
use nodewright::protocol::replicated_map::{self as map, MapState, Transaction};
use nodewright::sim::{NodeIndex, World};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const A: NodeIndex = NodeIndex(0);
const B: NodeIndex = NodeIndex(1);
const C: NodeIndex = NodeIndex(2);

struct Cluster {
    world: World,
    /// The settings of the next starts.
    config: Arc<Mutex<Config>>,
}

impl Cluster {
    /// The first node founds the cluster alone, and the others join it.
    fn new(seed: u64, nodes: usize, mutant: Option<Mutant>) -> Self {
        let config = Config { mutant, ..Config::default() }.machine(map::CHANNEL, || Box::new(MapState::default()));
        let mut cluster = Cluster { world: World::new(seed), config: Arc::new(Mutex::new(config)) };
        for name in &["a", "b", "c"][..nodes] {
            let (world, config) = (&mut cluster.world, cluster.config.clone());
            let log = Factory::new(move || ReplicatedLog::new(config.lock().expect("no panic").clone()));
            let stack = ComponentStack { factories: vec![log] };
            _ = if *name == "a" { world.add_node(name, stack) } else { world.add_joiner(name, stack) };
        }
        cluster.world.run_for(6 * SECOND);
        assert!(cluster.writes(A));
        cluster.world.run_for(SECOND);
        cluster
    }

    fn set(&self, change: impl FnOnce(&mut Config)) {
        change(&mut self.config.lock().expect("no panic"));
    }

    fn writes(&mut self, node: NodeIndex) -> bool {
        self.puts(node, "key")
    }

    fn puts(&mut self, node: NodeIndex, key: &'static str) -> bool {
        let command = postcard::to_vec(&Transaction::default().put(key, "x")).expect("bytes").into();
        self.world.call(node, Propose { channel: map::CHANNEL, command, key: None }, 6 * SECOND).is_ok()
    }

    fn status(&mut self, node: NodeIndex) -> ReplicaStatus {
        self.world.call(node, ReadStatus, SECOND).expect("a log")
    }

    fn restart(&mut self, nodes: &[NodeIndex], keeps_disk: bool) {
        nodes.iter().for_each(|node| self.world.crash(*node));
        nodes.iter().for_each(|node| self.world.restart(*node, keeps_disk));
        self.world.run_for(2 * SECOND);
    }

    /// Makes a the only member of a new cluster, out of reach of the others.
    fn refound(&mut self, replaces: bool) {
        let replaces = replaces.then_some(self.status(A).group);
        self.world.partition(&[A]);
        self.set(|it| it.new_group = Some(NewGroup { index: Some(999), source: GroupSource::Log, replaces }));
        self.restart(&[A], true);
        self.set(|it| it.new_group = None);
    }

    /// Lets all meet, and returns who takes a write.
    fn meet(&mut self) -> [bool; 3] {
        self.world.heal();
        self.world.run_for(5 * SECOND);
        [A, B, C].map(|node| self.writes(node))
    }
}

#[test]
fn a_fence_stops_only_a_side_without_writes_and_a_trial_never_stops_its_source() {
    for seed in 0..32 {
        let [replaces, old_has_stopped, new_is_used] = [1, 2, 4].map(|bit| seed & bit != 0);
        let mut cluster = Cluster::new(seed, 3, None);
        cluster.refound(replaces);
        assert!(!new_is_used || cluster.writes(A));
        match old_has_stopped {
            true => cluster.restart(&[B, C], true),
            false => [B, C].into_iter().for_each(|node| cluster.restart(&[node], true)),
        }
        let old_serves = !(replaces && old_has_stopped);
        let serving = [new_is_used || !old_serves, old_serves, old_serves];
        assert_eq!(cluster.meet(), serving, "seed {seed}");
        for node in [A, B, C] {
            let rival = cluster.world.call(node, LevelRequest::Read, SECOND).unwrap().rival;
            assert_eq!(rival.is_some(), serving == [true; 3] && (replaces || node == A), "seed {seed}");
        }
        cluster.world.partition(&[A]);
        cluster.restart(&[A, B, C], true);
        assert_eq!([A, B, C].map(|node| cluster.writes(node)), serving, "seed {seed}, apart");
    }
}

#[test]
fn a_first_node_with_an_empty_folder_stops_when_its_cluster_finds_it() {
    for (seed, mutant) in (0..).zip([None, Some(Mutant::SplitBrainIgnored)].repeat(3)) {
        let mut cluster = Cluster::new(seed, 3, mutant);
        cluster.world.partition(&[A]);
        cluster.restart(&[A], false);
        assert_eq!(cluster.meet(), [mutant.is_some(), true, true], "seed {seed}");
    }
}

#[test]
fn only_the_data_of_users_keeps_a_lone_founder_from_its_fence() {
    for (seed, key) in (0..).zip(["leader", "key"].repeat(3)) {
        let mut cluster = Cluster::new(seed, 3, None);
        cluster.world.partition(&[A]);
        cluster.restart(&[A], false);
        assert!(cluster.puts(A, key));
        assert_eq!(cluster.meet(), [key == "key", true, true], "seed {seed}");
    }
}

#[test]
fn a_first_node_that_waits_founds_nothing_and_returns_with_the_id_of_its_cluster() {
    for seed in 0..6 {
        let mut cluster = Cluster::new(seed, 3, None);
        let group = cluster.status(A).group;
        let waits = seed % 2 == 0;
        if waits {
            cluster.set(|it| it.claim_wait = 5 * SECOND);
            cluster.world.partition(&[A]);
            cluster.restart(&[A], false);
            assert_eq!((cluster.meet(), cluster.status(A).group), ([false, true, true], 0), "seed {seed}");
        }
        cluster.set(|it| it.cluster = Some(group));
        cluster.world.partition(&[A]);
        cluster.restart(&[A], waits);
        assert_eq!((cluster.meet(), cluster.status(A).group), ([true; 3], group), "seed {seed}");
    }
}

#[test]
fn a_first_node_that_was_missed_founds_nothing_when_that_member_stops() {
    for seed in 0..4 {
        let mut cluster = Cluster::new(seed, 3, None);
        cluster.set(|it| it.claim_wait = 5 * SECOND);
        cluster.restart(&[A, B], false);
        cluster.world.run_for(5 * SECOND);
        cluster.world.stop(C);
        cluster.restart(&[B], false);
        cluster.world.run_for(5 * SECOND);
        assert_eq!((cluster.writes(A), cluster.status(A).group), (false, 0), "seed {seed}");
    }
}

#[test]
fn the_last_voter_survives_a_crash_at_the_moment_when_the_removed_one_stops() {
    for seed in 0..20 {
        let mut cluster = Cluster::new(seed, 2, None);
        let (stays, leaves) = if seed % 2 == 0 { (A, B) } else { (B, A) };
        let node = cluster.world.incarnation(leaves).node;
        cluster.world.set_sync_time(stays, SECOND / 10);
        cluster.world.call_later(stays, RemoveMember { node }, 20 * SECOND);
        assert!(cluster.world.run_until(|world| world.events::<ReplicaDisabled>(leaves).count() > 0, 20 * SECOND));
        cluster.restart(&[stays], true);
        assert!(cluster.writes(stays), "seed {seed}");
    }
}

#[test]
fn two_emptied_founders_wait_for_those_that_have_joined_them() {
    for (seed, waits) in (0..).zip([true, false].repeat(3)) {
        let config = Config::default().machine(map::CHANNEL, || Box::new(MapState::default()));
        let mut cluster = Cluster { world: World::new(seed), config: Arc::new(Mutex::new(config)) };
        for name in ["a", "b", "c", "d", "e"] {
            let (world, config) = (&mut cluster.world, cluster.config.clone());
            let log = move || ReplicatedLog::new(Config { zone: Some(name.into()), ..config.lock().unwrap().clone() });
            let stack = ComponentStack { factories: vec![Factory::new(log)] };
            _ = if name < "c" { world.add_node(name, stack) } else { world.add_joiner(name, stack) };
        }
        cluster.world.run_for(10 * SECOND);
        let group = cluster.status(A).group;
        cluster.set(|it| it.claim_wait = 5 * SECOND * u32::from(waits));
        cluster.world.partition(&[A, B]);
        cluster.restart(&[A, B], false);
        assert_eq!(cluster.meet(), [waits, waits, true], "seed {seed}");
        assert_eq!(cluster.status(A).group == group, waits, "seed {seed}");
    }
}
