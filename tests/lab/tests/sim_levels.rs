//! Versions, levels and limits of the replicated log, in hand-written schedules.

use bytes::Bytes;
use nodewright::component::ComponentStack;
use nodewright::error::CallError;
use nodewright::id::Kind;
use nodewright::protocol::replicated_log::{
    Config, Consistency, LIMITS, LevelRequest, LevelStatus, LogId, NAME, Propose, Query, QueryOutcome, ReadStatus,
    RemoveMember, ReplicatedLog, StateMachine,
};
use nodewright::sim::{NodeIndex, SurvivingDisk, World};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const SHELF: Kind = Kind(5);
const RAISE: LevelRequest = LevelRequest::Raise { accept_limits: false };
/// For this item, the shelf stores the cluster level.
const THE_LEVEL: u8 = 200;
const WAIT: Duration = Duration::from_secs(8);

/// Stores bytes while it has room.
struct Shelf {
    items: Vec<u8>,
    program: Program,
    undecodable: u64,
    refused: u64,
    level: u8,
}

impl StateMachine for Shelf {
    fn apply(&mut self, _: LogId, command: &[u8]) -> Bytes {
        self.undecodable += u64::from(!self.can_decode(command));
        let fits = self.can_decode(command) && (self.items.len() as u64) < self.program.room;
        self.refused += u64::from(!fits);
        self.items.extend(fits.then_some(if command[0] == THE_LEVEL { self.level } else { command[0] }));
        vec![u8::from(fits)].into()
    }
    fn query(&self, _: u64, _: &[u8]) -> QueryOutcome {
        QueryOutcome::Now(self.items.clone().into())
    }
    fn snapshot(&self, out: &mut Vec<u8>) {
        out.extend(&self.items);
    }
    fn restore(&mut self, _: u64, snapshot: &[u8]) -> Result<(), String> {
        self.items = snapshot.into();
        Ok(())
    }
    fn hash(&self) -> u64 {
        self.items.iter().fold(1, |hash, item| hash.wrapping_mul(257) ^ u64::from(*item))
    }
    fn can_decode(&self, command: &[u8]) -> bool {
        command[0] <= self.program.item_max
    }
    fn undecodable(&self) -> u64 {
        self.undecodable
    }
    fn refused_for_room(&self) -> u64 {
        self.refused
    }
    fn set_level(&mut self, level: u8) {
        self.level = level;
    }
    fn limits(&self) -> Vec<(&'static str, u64)> {
        vec![("room", self.program.room)]
    }
    fn set_limit(&mut self, _: &str, value: u64) -> bool {
        self.program.room = value;
        true
    }
}

#[derive(Clone, Copy)]
struct Program {
    level_max: u8,
    room: u64,
    item_max: u8,
    has_shelf: bool,
    keeps_limits: bool,
}

const TODAY: Program = Program { level_max: 3, room: 100, item_max: 200, has_shelf: true, keeps_limits: false };
/// A program whose level needs an operator's request.
const NEXT: Program = Program { level_max: 4, ..TODAY };
/// Old releases, which serve to write old directories.
const LEVEL_1: Program = Program { level_max: 1, ..TODAY };
const LEVEL_2: Program = Program { level_max: 2, ..TODAY };

struct Cluster {
    world: World,
    programs: Arc<Mutex<[Program; 3]>>,
}

impl Cluster {
    fn new(seed: u64, programs: [Program; 3]) -> Self {
        let (mut world, programs) = (World::new(seed), Arc::new(Mutex::new(programs)));
        for (at, name) in ["alpha", "beta", "gamma"].into_iter().enumerate() {
            let programs = programs.clone();
            let log = move || {
                let program = programs.lock().expect("no panic")[at];
                let Program { level_max, keeps_limits, .. } = program;
                let config = Config { level_max, keeps_limits, segment_bytes: 4096, ..Config::default() };
                let shelf =
                    move || Box::new(Shelf { items: vec![], program, undecodable: 0, refused: 0, level: 0 }) as _;
                ReplicatedLog::new(if program.has_shelf { config.machine(SHELF, shelf) } else { config })
            };
            world.add_node(name, ComponentStack::new(log));
        }
        world.run_for(WAIT / 2);
        Cluster { world, programs }
    }

    fn restart_with(&mut self, nodes: &[usize], program: Program, disk: SurvivingDisk) {
        for &node in nodes {
            self.programs.lock().expect("no panic")[node] = program;
            self.world.crash(NodeIndex(node));
            self.world.restart_with(NodeIndex(node), disk);
        }
        self.world.run_for(WAIT / 2);
    }

    fn restart(&mut self, nodes: &[usize], program: Program) {
        self.restart_with(nodes, program, SurvivingDisk::All);
    }

    fn put(&mut self, node: usize, item: u8) -> Result<bool, CallError> {
        let propose = Propose { channel: SHELF, command: vec![item].into(), key: None };
        self.world.call(NodeIndex(node), propose, WAIT).map(|done| done.reply[0] == 1)
    }

    fn items(&mut self, node: usize, level: Consistency) -> Result<Vec<u8>, CallError> {
        let query = Query { channel: SHELF, query: Bytes::new(), level };
        self.world.call(NodeIndex(node), query, WAIT).map(|answer| answer.reply.into())
    }

    #[track_caller]
    fn all_hold(&mut self, items: &[u8]) {
        for node in 0..3 {
            assert_eq!(self.items(node, Consistency::Linearizable).as_deref(), Ok(items), "node {node}");
        }
    }

    fn ask(&mut self, node: usize, request: LevelRequest) -> Result<LevelStatus, CallError> {
        self.world.call(NodeIndex(node), request, WAIT)
    }

    #[track_caller]
    fn refuses(&mut self, request: LevelRequest, words: &str) {
        let answer = self.ask(0, request);
        assert!(matches!(&answer, Err(CallError::Refused(why)) if why.contains(words)), "{answer:?}");
    }

    fn level(&mut self, node: usize) -> Option<u8> {
        self.ask(node, LevelRequest::ReadLatest).expect("a status").level
    }

    /// Checks that a write through the node is refused at its deadline, and that the node's status has the same reason.
    #[track_caller]
    fn holds_writes(&mut self, node: usize, words: &str) {
        let answer = self.put(node, 99);
        assert!(matches!(&answer, Err(CallError::Refused(why)) if why.contains(words)), "{answer:?}");
        assert_eq!(self.ask(node, LevelRequest::Read).unwrap().writes_wait.map(CallError::Refused), answer.err());
    }

    /// Returns why the node is disabled, or an empty text.
    fn disabled(&mut self, node: usize) -> String {
        self.world.call(NodeIndex(node), ReadStatus, WAIT).expect("a status").unusable.unwrap_or_default()
    }
}

#[test]
fn a_new_group_has_the_highest_level_that_all_founders_know() {
    for (programs, level) in [([NEXT; 3], 4), ([TODAY, NEXT, NEXT], 3), ([NEXT, NEXT, TODAY], 3)] {
        assert_eq!(Cluster::new(1, programs).ask(1, LevelRequest::Read).unwrap().level, Some(level));
    }
}

#[test]
fn a_refused_upgrade_names_the_node_and_leaves_the_way_back_open() {
    let mut cluster = Cluster::new(2, [NEXT, NEXT, TODAY]);
    assert_eq!(cluster.put(0, 1), Ok(true));
    cluster.refuses(RAISE, "gamma runs a version that does not know level 4");
    cluster.restart(&[2], NEXT);
    cluster.world.crash(NodeIndex(1));
    cluster.refuses(RAISE, "beta does not answer");
    cluster.restart(&[0, 1, 2], TODAY);
    cluster.all_hold(&[1]);
}

#[test]
fn a_crash_or_an_older_program_at_any_moment_of_an_upgrade_loses_nothing() {
    let mut seen = std::collections::BTreeSet::new();
    for (moment, victims) in (0..20).flat_map(|moment| [&[0][..], &[1], &[0, 1, 2]].map(|it| (moment, it))) {
        let mut cluster = Cluster::new(moment, [NEXT, NEXT, TODAY]);
        cluster.restart(&[2], NEXT);
        assert_eq!(cluster.put(1, 1), Ok(true));
        cluster.world.call_later(NodeIndex(0), RAISE, WAIT);
        cluster.world.run_for(Duration::from_millis(10 * moment));
        cluster.restart(victims, TODAY);
        let is_refused = cluster.disabled(victims[0]).contains("use a newer program");
        cluster.restart(&[0, 1, 2], NEXT);
        seen.insert((cluster.ask(2, LevelRequest::ReadLatest).unwrap().level, is_refused));
        assert_eq!(cluster.ask(2, RAISE).map(|status| status.level), Ok(Some(4)));
        assert_eq!(cluster.put(0, 2), Ok(true));
        cluster.all_hold(&[1, 2]);
    }
    // The older program never opens a directory of level 4.
    assert_eq!(Vec::from_iter(seen), [(Some(3), false), (Some(3), true), (Some(4), true)]);
}

#[test]
fn an_older_program_with_an_empty_directory_is_named_and_stays_outside() {
    let mut cluster = Cluster::new(3, [NEXT; 3]);
    cluster.restart_with(&[2], TODAY, SurvivingDisk::Nothing);
    assert_eq!(cluster.put(0, 1), Ok(true));
    assert!(cluster.ask(0, LevelRequest::Read).unwrap().conflicts[0].starts_with("gamma runs version"));
    assert!(cluster.items(2, Consistency::Stale).is_err());
    cluster.restart(&[2], NEXT);
    cluster.all_hold(&[1]);
    cluster.restart(&[2], TODAY);
    assert!(cluster.disabled(2).contains("the directory is of version 4"));
}

#[test]
fn no_local_limit_changes_an_outcome() {
    for program in [LEVEL_1, TODAY] {
        let mut cluster = Cluster::new(4, [2, 3, 4].map(|room| Program { room, ..program }));
        let stored: Vec<u8> = (0..6).filter(|item| cluster.put(usize::from(*item) % 3, *item).unwrap()).collect();
        assert!((2..=4).contains(&stored.len()));
        for room in [1, 50] {
            cluster.restart(&[2], Program { room: room + 1, ..program });
            cluster.restart(&[0, 1], Program { room, ..program });
            cluster.restart_with(&[1], Program { room, ..program }, SurvivingDisk::Nothing);
            assert_eq!(cluster.put(1, 9), Ok(false));
            cluster.all_hold(&stored);
            assert!(cluster.ask(0, LevelRequest::Read).unwrap().warnings[0].contains("has no effect"));
        }
    }
}

#[test]
fn a_changed_limit_holds_for_later_writes_only() {
    let mut cluster = Cluster::new(5, [Program { room: 1, ..TODAY }; 3]);
    assert_eq!((cluster.put(0, 1), cluster.put(0, 2)), (Ok(true), Ok(false)));
    cluster.refuses(LevelRequest::SetLimit("rooms".into(), 2), "no limit");
    assert_eq!(cluster.ask(1, LevelRequest::SetLimit("room".into(), 2)).unwrap().limits["room"], 2);
    assert_eq!((cluster.put(2, 3), cluster.put(2, 4)), (Ok(true), Ok(false)));
    cluster.restart(&[0, 1, 2], Program { room: 1, ..TODAY });
    let status = cluster.ask(0, LevelRequest::ReadLatest).unwrap();
    assert_eq!((status.limits["room"], status.warnings), (2, vec![]), "the unchanged setting undoes nothing");
    cluster.all_hold(&[1, 3]);
}

#[test]
fn a_changed_setting_holds_for_later_writes_once_all_voters_have_it() {
    let mut cluster = Cluster::new(5, [Program { room: 1, ..TODAY }; 3]);
    assert_eq!((cluster.put(0, 1), cluster.put(0, 2)), (Ok(true), Ok(false)));
    for node in 0..3 {
        assert_eq!(cluster.put(node, 3), Ok(false));
        cluster.restart(&[node], TODAY);
    }
    assert_eq!((cluster.put(0, 4), cluster.put(1, 5)), (Ok(true), Ok(true)));
    cluster.restart(&[0, 1, 2], Program { room: 7, keeps_limits: true, ..TODAY });
    assert_eq!(cluster.ask(0, LevelRequest::ReadLatest).unwrap().limits["room"], TODAY.room);
    cluster.restart(&[0, 1, 2], Program { room: 1, ..TODAY });
    assert_eq!(cluster.put(2, 6), Ok(false));
    cluster.all_hold(&[1, 4, 5]);
}

#[test]
fn a_setting_that_changes_together_with_the_program_holds_only_for_new_writes() {
    let mut cluster = Cluster::new(5, [Program { room: 1, ..LEVEL_1 }; 3]);
    assert_eq!((cluster.put(0, 1), cluster.put(0, 2)), (Ok(true), Ok(false)));
    cluster.restart(&[0, 1, 2], TODAY);
    assert_eq!(cluster.put(0, 3), Ok(true));
    cluster.all_hold(&[1, 3]);
}

#[test]
fn a_service_that_is_added_later_gets_one_limit_and_cannot_be_dropped() {
    let mut cluster = Cluster::new(6, [Program { has_shelf: false, ..TODAY }; 3]);
    cluster.restart(&[0, 1, 2], Program { room: 1, ..TODAY });
    assert_eq!((cluster.put(0, 1), cluster.put(0, 2)), (Ok(true), Ok(false)));
    cluster.restart(&[0, 1, 2], Program { has_shelf: false, ..TODAY });
    assert!(cluster.disabled(0).contains("a service that this node does not run"));
    cluster.restart(&[0, 1, 2], TODAY);
    cluster.all_hold(&[1]);
}

#[test]
fn a_replica_stops_at_a_command_that_it_cannot_decode() {
    let mut cluster = Cluster::new(7, [TODAY, TODAY, Program { item_max: 10, ..TODAY }]);
    assert!(matches!(cluster.put(2, 11), Err(CallError::Refused(_))));
    assert_eq!(cluster.put(0, 12), Ok(true));
    cluster.world.run_for(WAIT);
    assert!(cluster.disabled(2).contains("cannot decode entry"));
    cluster.restart(&[2], TODAY);
    cluster.all_hold(&[12]);
}

#[test]
fn a_node_with_another_history_answers_no_read_from_it() {
    for new_writes in 0..5 {
        let mut cluster = Cluster::new(8, [TODAY; 3]);
        cluster.restart(&[0, 1, 2], TODAY);
        assert_eq!((cluster.put(2, 101), cluster.put(2, 102)), (Ok(true), Ok(true)));
        cluster.world.crash(NodeIndex(2));
        cluster.restart_with(&[0, 1], TODAY, SurvivingDisk::Older);
        let stored: Vec<u8> = (0..new_writes).filter(|item| cluster.put(0, *item).unwrap()).collect();
        cluster.world.restart(NodeIndex(2), true);
        let read = cluster.items(2, Consistency::Linearizable);
        assert!(matches!(&read, Err(CallError::Refused(why)) if why.contains("Keep this directory")), "{read:?}");
        assert_eq!(cluster.items(0, Consistency::Linearizable), Ok(stored));
        (0..2).for_each(|node| cluster.world.crash(NodeIndex(node)));
        cluster.restart(&[2], TODAY);
        assert!(cluster.items(2, Consistency::Stale).unwrap().starts_with(&[101]), "it has kept its data");
    }
}

#[test]
fn one_older_copy_catches_up_in_an_idle_cluster() {
    let mut cluster = Cluster::new(9, [TODAY; 3]);
    cluster.restart(&[2], TODAY);
    assert_eq!(cluster.put(2, 1), Ok(true));
    cluster.restart_with(&[2], TODAY, SurvivingDisk::Older);
    cluster.all_hold(&[1]);
}

#[test]
fn each_entry_keeps_its_level_in_replays_and_snapshots() {
    for seed in 0..3 {
        let mut cluster = Cluster::new(seed, [LEVEL_1; 3]);
        for program in [LEVEL_2, TODAY, NEXT] {
            cluster.put(0, THE_LEVEL).unwrap();
            cluster.restart(&[0, 1, 2], program);
        }
        assert_eq!(cluster.level(0), Some(3), "a higher level waits for the operator");
        cluster.ask(0, RAISE).unwrap();
        cluster.put(1, THE_LEVEL).unwrap();
        cluster.restart(&[0, 1], NEXT);
        cluster.restart_with(&[2], NEXT, SurvivingDisk::Nothing);
        cluster.put(2, THE_LEVEL).unwrap();
        cluster.all_hold(&[1, 2, 3, 4, 4]);
    }
}

#[test]
fn a_raise_keeps_the_limits_of_the_operator() {
    let mut cluster = Cluster::new(5, [LEVEL_2; 3]);
    cluster.ask(0, LevelRequest::SetLimit("room".into(), 500)).unwrap();
    cluster.restart(&[0, 1, 2], TODAY);
    assert_eq!(cluster.put(0, 1), Ok(true));
    let status = cluster.ask(0, LevelRequest::ReadLatest).unwrap();
    assert_eq!((status.level, status.limits["room"]), (Some(3), 500));
}

#[test]
fn the_first_write_after_an_old_release_waits_for_level_3_whenever_a_node_crashes() {
    for (moment, old) in (0..20).flat_map(|moment| [(moment, LEVEL_1), (moment, LEVEL_2)]) {
        let mut cluster = Cluster::new(moment, [old; 3]);
        cluster.put(0, THE_LEVEL).unwrap();
        *cluster.programs.lock().unwrap() = [TODAY; 3];
        (0..3).for_each(|node| cluster.world.crash(NodeIndex(node)));
        (0..3).for_each(|node| cluster.world.restart(NodeIndex(node), true));
        let propose = Propose { channel: SHELF, command: vec![THE_LEVEL].into(), key: None };
        let write = cluster.world.call_later(NodeIndex(0), propose, 2 * WAIT);
        cluster.world.run_for(Duration::from_millis(500 + 50 * moment));
        cluster.restart(&[1], TODAY);
        cluster.world.run_for(WAIT);
        assert!(matches!(cluster.world.outcome(&write), Some(Ok(_))));
        cluster.all_hold(&[old.level_max, 3]);
    }
}

#[test]
fn a_member_that_is_down_is_named_and_changes_nothing_until_it_is_removed() {
    for old in [LEVEL_1, LEVEL_2] {
        let mut cluster = Cluster::new(10, [old; 3]);
        assert_eq!(cluster.put(0, 1), Ok(true));
        let node = cluster.world.incarnation(NodeIndex(2)).node;
        cluster.world.crash(NodeIndex(2));
        cluster.restart(&[0, 1], TODAY);
        cluster.world.broadcast(NodeIndex(0), Kind::of(NAME), "held");
        cluster.holds_writes(0, "gamma does not answer");
        cluster.refuses(LevelRequest::SetLimit("room".into(), 5), "gamma does not answer");
        assert_eq!(cluster.items(1, Consistency::Linearizable), Ok(vec![1]));
        assert_eq!(cluster.world.delivered(NodeIndex(0)).count(), 0);

        cluster.restart(&[0, 1], old);
        assert_eq!((cluster.put(0, 2), cluster.level(0)), (Ok(true), Some(old.level_max)), "the way back is open");

        cluster.restart(&[0, 1], TODAY);
        cluster.world.broadcast(NodeIndex(0), Kind::of(NAME), "held");
        assert_eq!(cluster.world.call(NodeIndex(0), RemoveMember { node }, WAIT), Ok(()));
        assert_eq!(cluster.put(0, THE_LEVEL), Ok(true));
        assert_eq!(cluster.items(1, Consistency::Linearizable), Ok(vec![1, 2, 3]));
        assert_eq!(cluster.world.delivered(NodeIndex(0)).count(), 1);
    }
}

#[test]
fn limits_in_doubt_keep_the_level_until_the_operator_corrects_or_accepts_them() {
    for accepts in [false, true] {
        let mut cluster = Cluster::new(11, [LEVEL_1; 3]);
        assert_eq!((cluster.put(0, 1), cluster.put(0, 2)), (Ok(true), Ok(true)));
        let record = |cluster: &mut Cluster, room: u64| {
            for node in (0..3).map(NodeIndex) {
                cluster.world.crash(node);
                let limits = format!("room = {room}\nreplay_from = 1\n");
                assert!(cluster.world.write_file(node, Kind::of(NAME), LIMITS, limits.into()));
            }
            cluster.restart(&[0, 1, 2], TODAY);
        };
        record(&mut cluster, 1);
        cluster.holds_writes(1, "--accept-limits");
        cluster.refuses(RAISE, "--accept-limits");
        assert_eq!(cluster.level(0), Some(1));
        cluster.all_hold(&[1]);
        match accepts {
            true => _ = cluster.ask(0, LevelRequest::Raise { accept_limits: true }).unwrap(),
            false => record(&mut cluster, 100),
        }
        assert_eq!(cluster.put(2, THE_LEVEL), Ok(true));
        cluster.all_hold(if accepts { &[1, 3] } else { &[1, 2, 3] });
    }
}

#[test]
fn a_peer_that_does_not_know_level_3_is_refused_with_the_upgrade_step() {
    let mut cluster = Cluster::new(12, [LEVEL_2; 3]);
    assert_eq!(cluster.put(0, 1), Ok(true));
    cluster.restart(&[0], TODAY);
    let conflicts = cluster.ask(0, LevelRequest::Read).unwrap().conflicts;
    assert!(conflicts.len() == 2 && conflicts.iter().all(|it| it.contains("stop all nodes")), "{conflicts:?}");
    assert!(cluster.items(0, Consistency::Linearizable).is_err());
    cluster.restart(&[1], TODAY);
    cluster.holds_writes(0, "gamma runs a version that does not know level 3");
    cluster.restart(&[2], TODAY);
    assert_eq!(cluster.put(2, THE_LEVEL), Ok(true));
    cluster.all_hold(&[1, 3]);
}
