//! Tests the replicated map under random faults. Users compare-and-set, read and list a few keys on all nodes.
//! The results must be linearizable.
//!
//! Each write has a unique value and is conditional on the value that its user saw last.
//! This makes the search for a valid order feasible.

use super::stacks::{NAMES, chosen, millis};
use super::{Goal, PlantedBug, Scenario};
use bytes::Bytes;
use nodewright::base::time::Time;
use nodewright::component::{Call, ComponentStack, Factory};
use nodewright::error::CallError;
use nodewright::protocol::replicated_log::{Config, Consistency, LogId, QueryOutcome, ReplicatedLog, StateMachine};
use nodewright::protocol::replicated_map::{
    CHANNEL, Commit, Condition, Get, KeyPage, KeyValue, List, MapState, ReadResult, ReplicatedMap, Transaction,
    TxnOutcome,
};
use nodewright::sim::check::{Object, TimedCall, Violation, all_hold, linearizable};
use nodewright::sim::{CallTicket, EventCounts, FaultClass, NodeIndex, RunResult, Setup, World};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

/// The one scenario.
pub(super) fn scenarios() -> Vec<Box<dyn Scenario>> {
    vec![Box::new(MapScenario)]
}

struct MapScenario;

const GOALS: [Goal; 7] = [
    Goal { what: "swaps done", by: &[] },
    Goal { what: "swaps refused", by: &[] },
    Goal { what: "reads", by: &[] },
    Goal { what: "lists", by: &[] },
    Goal { what: "unknown outcomes", by: &[FaultClass::Crash, FaultClass::Partition] },
    Goal { what: "crashes", by: &[FaultClass::Crash] },
    Goal { what: "partitions", by: &[FaultClass::Partition] },
];

/// Mutants that the linearizability check must find.
#[derive(Copy, Clone, PartialEq)]
enum MapMutant {
    ConditionsIgnored,
    ListFromOne,
}

/// States that the search for an order of one key's calls may visit.
const STATES_MAX: usize = 1_000_000;

/// Models a single key as a register with an optional number.
struct MapRegister;

/// An operation on the register.
#[derive(Debug)]
enum RegisterOperation {
    /// A compare-and-set from the first value to the second value.
    Swapped(Option<u64>, u64),
    /// A read that returned this value.
    Read(Option<u64>),
}

impl Object for MapRegister {
    type State = Option<u64>;
    type Call = RegisterOperation;

    fn begin() -> Option<u64> {
        None
    }

    fn is_read(call: &RegisterOperation) -> bool {
        matches!(call, RegisterOperation::Read(_))
    }

    fn step(state: &Option<u64>, call: &RegisterOperation) -> Option<Option<u64>> {
        match call {
            RegisterOperation::Swapped(from, to) => (from == state).then_some(Some(*to)),
            RegisterOperation::Read(seen) => (seen == state).then_some(*state),
        }
    }
}

const PROPERTY: &str = "linearizability";

const MUTANTS: [(PlantedBug, MapMutant); 2] = [
    (
        PlantedBug {
            name: "conditions-ignored",
            property: PROPERTY,
            about: "a transaction is done whatever its conditions",
        },
        MapMutant::ConditionsIgnored,
    ),
    (
        PlantedBug { name: "list-from-one", property: PROPERTY, about: "a list is what one replica has" },
        MapMutant::ListFromOne,
    ),
];

const PLANTED: [PlantedBug; 2] = [MUTANTS[0].0, MUTANTS[1].0];

/// A table that compares nothing.
struct UncheckedTable(MapState);

impl StateMachine for UncheckedTable {
    fn apply(&mut self, at: LogId, command: &[u8]) -> Bytes {
        let asked = postcard::from_bytes::<Transaction>(command).unwrap_or_default();
        let done = postcard::to_vec(&Transaction { conditions: Vec::new(), ..asked }).unwrap_or_default();
        self.0.apply(at, &done)
    }
    fn query(&self, applied: u64, query: &[u8]) -> QueryOutcome {
        self.0.query(applied, query)
    }
    fn snapshot(&self, out: &mut Vec<u8>) {
        self.0.snapshot(out);
    }
    fn restore(&mut self, index: u64, snapshot: &[u8]) -> Result<(), String> {
        self.0.restore(index, snapshot)
    }
    fn hash(&self) -> u64 {
        self.0.hash()
    }
}

/// Returns the components of a node with a log and a map, tuned for short runs.
fn stack(bug: Option<MapMutant>) -> ComponentStack {
    let config = move || {
        let small = Config { segment_bytes: 4096, snapshot_bytes: 2500, ..Config::default() };
        small.machine(CHANNEL, move || match bug {
            Some(MapMutant::ConditionsIgnored) => Box::new(UncheckedTable(MapState::default())),
            _ => Box::new(MapState::default()),
        })
    };
    let log = Factory::new(move || ReplicatedLog::new(config()));
    ComponentStack { factories: vec![log, Factory::new(ReplicatedMap::default)] }
}

const KEYS: u64 = 3;
const PREFIX: &str = "key/";

fn key(n: u64) -> Bytes {
    Bytes::from(format!("{PREFIX}{n}"))
}

fn number(entry: &KeyValue) -> u64 {
    std::str::from_utf8(&entry.value).ok().and_then(|text| text.parse().ok()).unwrap_or(u64::MAX)
}

impl Scenario for MapScenario {
    fn name(&self) -> String {
        "map".to_string()
    }

    fn about(&self) -> &'static str {
        "compare-and-set, reads and lists of the replicated map are linearizable"
    }

    fn goals(&self) -> &'static [Goal] {
        &GOALS
    }

    fn nodes(&self) -> RangeInclusive<usize> {
        1..=5
    }

    fn mutants(&self) -> &'static [PlantedBug] {
        &PLANTED
    }

    fn play(&self, setup: &Setup, planted: Option<&PlantedBug>) -> RunResult {
        let bug = chosen(&MUTANTS, planted);
        let mut world = World::with_separate_randomness(setup.seed);
        for name in &NAMES[..setup.nodes] {
            world.add_node(name, stack(bug));
        }
        let mut users = MapUsers {
            listed: if bug == Some(MapMutant::ListFromOne) { Consistency::Stale } else { Consistency::Linearizable },
            ..MapUsers::default()
        };
        let settled = users.drive(&mut world, setup);
        let judged = all_hold(users.history.values().map(|calls| linearizable::<MapRegister>(calls, STATES_MAX)));
        let counts = std::mem::take(&mut users.counts);
        let mut outcome = RunResult::from((world, all_hold([judged, settled])));
        outcome.counts.extend(counts);
        outcome
    }
}

enum MapOperation {
    Swap(CallTicket<Commit>, u64, Option<u64>, u64),
    Read(CallTicket<Get>, u64),
    List(CallTicket<List>),
}

/// A call that is waiting for its reply, with its node and start time.
struct PendingMapCall {
    at: NodeIndex,
    when: Time,
    what: MapOperation,
}

/// Simulated users of the map, with their requests and the replies.
#[derive(Default)]
struct MapUsers {
    open: Vec<PendingMapCall>,
    /// The last value of each key that each node's user saw.
    seen: BTreeMap<(NodeIndex, u64), Option<u64>>,
    history: BTreeMap<u64, Vec<TimedCall<RegisterOperation>>>,
    next: u64,
    listed: Consistency,
    counts: EventCounts,
}

const TIMEOUT: Duration = Duration::from_secs(3);

impl MapUsers {
    fn drive(&mut self, world: &mut World, setup: &Setup) -> Result<(), Violation> {
        let faults = setup.draw(&mut world.rng().fork(), setup.nodes);
        world.run_for(millis(4000));
        super::chaos::faulty_machine(world, setup, setup.nodes);
        world.set_faults(faults);
        let longest = setup.chaos(millis(400)).as_nanos() as u64;
        for _ in 0..2 * setup.calls {
            for _ in 0..world.rng().usize(1..4) {
                let at = NodeIndex(world.rng().usize(0..setup.nodes));
                self.ask(world, at);
            }
            let pause = world.rng().u64(0..=longest);
            world.run_for(std::time::Duration::from_nanos(pause));
            self.collect(world);
        }
        world.heal();
        for _ in 0..30 {
            world.all().for_each(|node| world.restart(node, true));
            world.run_for(millis(500));
            self.collect(world);
        }
        for asked in std::mem::take(&mut self.open) {
            if let MapOperation::Swap(_, on, from, to) = asked.what {
                self.add(&asked, on, None, RegisterOperation::Swapped(from, to)); // the outcome stays unknown
            }
        }
        let before = self.told();
        let reads: Vec<NodeIndex> = world.all().collect();
        for node in &reads {
            self.read(world, *node, 0);
        }
        world.run_for(millis(4000));
        self.collect(world);
        match self.told() - before {
            told if told == reads.len() as u64 => Ok(()),
            told => Err(Violation::new("termination", format!("after all faults stopped, {told} reads are answered"))),
        }
    }

    fn told(&self) -> u64 {
        self.counts.get("reads").copied().unwrap_or(0)
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_insert(0) += 1;
    }

    fn ask(&mut self, world: &mut World, at: NodeIndex) {
        let on = world.rng().u64(0..KEYS);
        match world.rng().u32(0..5) {
            0 => self.read(world, at, on),
            1 => {
                let (prefix, level) = (Bytes::from(PREFIX), self.listed);
                let list = List { prefix, after: None, limit: 100, level };
                self.ask_for(world, at, list, MapOperation::List);
            }
            _ => {
                self.next += 1;
                let (from, to) = (self.seen.get(&(at, on)).copied().flatten(), self.next);
                let condition = match from {
                    None => Condition::Absent(key(on)),
                    Some(from) => Condition::Value(key(on), from.to_string().into()),
                };
                let transaction = Transaction::default().when(condition).put(key(on), to.to_string());
                let commit = Commit { transaction, key: None };
                self.ask_for(world, at, commit, |pending| MapOperation::Swap(pending, on, from, to));
            }
        }
    }

    fn read(&mut self, world: &mut World, at: NodeIndex, on: u64) {
        let get = Get { keys: vec![key(on)], level: Consistency::Linearizable };
        self.ask_for(world, at, get, |pending| MapOperation::Read(pending, on));
    }

    fn ask_for<Q: Call>(
        &mut self,
        world: &mut World,
        at: NodeIndex,
        call: Q,
        what: impl FnOnce(CallTicket<Q>) -> MapOperation,
    ) {
        let what = what(world.call_later(at, call, TIMEOUT));
        self.open.push(PendingMapCall { at, when: world.now(), what });
    }

    fn add(&mut self, asked: &PendingMapCall, on: u64, answered: Option<Time>, did: RegisterOperation) {
        self.history.entry(on).or_default().push(TimedCall { asked: asked.when, answered, call: did });
    }

    /// Records that a user saw the value `held` for the key `on`.
    fn told_of(&mut self, asked: &PendingMapCall, on: u64, now: Time, held: Option<u64>) {
        self.seen.insert((asked.at, on), held);
        self.add(asked, on, Some(now), RegisterOperation::Read(held));
    }

    /// Collects the available replies.
    fn collect(&mut self, world: &mut World) {
        let now = world.now();
        for asked in std::mem::take(&mut self.open) {
            let there = match &asked.what {
                MapOperation::Swap(pending, on, from, to) => {
                    world.outcome(pending).map(|answer| self.swapped(&asked, *on, *from, *to, now, answer))
                }
                MapOperation::Read(pending, on) => {
                    world.outcome(pending).map(|answer| self.was_read(&asked, *on, now, answer))
                }
                MapOperation::List(pending) => {
                    world.outcome(pending).map(|answer| self.was_listed(&asked, now, answer))
                }
            };
            if there.is_none() {
                self.open.push(asked);
            }
        }
    }

    fn swapped(
        &mut self,
        asked: &PendingMapCall,
        on: u64,
        from: Option<u64>,
        to: u64,
        now: Time,
        answer: Result<TxnOutcome, CallError>,
    ) {
        match answer {
            Ok(TxnOutcome::Done { .. }) => {
                self.count("swaps done");
                self.seen.insert((asked.at, on), Some(to));
                self.add(asked, on, Some(now), RegisterOperation::Swapped(from, to));
            }
            Ok(TxnOutcome::Failed { found, .. }) => {
                self.count("swaps refused");
                self.told_of(asked, on, now, found.as_ref().map(number));
            }
            // These replies guarantee that the write had no effect.
            Ok(TxnOutcome::Refused(_)) | Err(CallError::Refused(_) | CallError::NotReady) => {}
            Err(_) => {
                self.count("unknown outcomes");
                self.add(asked, on, None, RegisterOperation::Swapped(from, to));
            }
        }
    }

    fn was_read(
        &mut self,
        asked: &PendingMapCall,
        on: u64,
        now: Time,
        answer: Result<ReadResult<Vec<Option<KeyValue>>>, CallError>,
    ) {
        if let Ok(got) = answer {
            self.count("reads");
            self.told_of(asked, on, now, got.value.first().and_then(Option::as_ref).map(number));
        }
    }

    fn was_listed(&mut self, asked: &PendingMapCall, now: Time, answer: Result<ReadResult<KeyPage>, CallError>) {
        if let Ok(got) = answer {
            self.count("lists");
            for on in 0..KEYS {
                let entry = got.value.entries.iter().find(|entry| entry.key == key(on));
                self.told_of(asked, on, now, entry.map(number));
            }
        }
    }
}
