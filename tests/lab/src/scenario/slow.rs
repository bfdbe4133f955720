//! Slow networks and slow disks: the log must make progress, and keep its leader.
//!
//! A world has round trips of up to 450 ms, syncs of up to 2 s on some or all nodes, or both. They are slow from the
//! first start, or become so later. Each node writes and reads; then the leader crashes, and the others do so again.

use super::log::status;
use super::stacks::{NAMES, millis, no_fault};
use super::{Goal, PlantedBug, Scenario};
use nodewright::Node;
use nodewright::protocol::replicated_log::Consistency;
use nodewright::protocol::replicated_map::{Commit, Get, Transaction};
use nodewright::sim::check::Violation;
use nodewright::sim::{EventCounts, FaultPlan, NodeIndex, RunResult, Setup, World};
use std::ops::RangeInclusive;
use std::time::Duration;

const ROUND_TRIP_MAX: Duration = Duration::from_millis(450);
const SYNC_MAX: Duration = Duration::from_secs(2);
/// The default timeout of clients.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// A first start alone takes about 20 syncs.
const LEADER_TIMEOUT: Duration = Duration::from_secs(120);
/// Terms that one election may take.
const TERMS_MAX: u64 = 8;

const GOALS: [Goal; 3] = [
    Goal { what: "slowest networks", by: &[] },
    Goal { what: "slowest disks", by: &[] },
    Goal { what: "both", by: &[] },
];

/// The one scenario.
pub(super) fn scenarios() -> Vec<Box<dyn Scenario>> {
    vec![Box::new(SlowScenario)]
}

struct SlowScenario;

impl Scenario for SlowScenario {
    fn name(&self) -> String {
        "slow".into()
    }

    fn about(&self) -> &'static str {
        "reads and writes succeed under one leader, with round trips of 450 ms and syncs of 2 s"
    }

    fn nodes(&self) -> RangeInclusive<usize> {
        3..=5
    }

    fn goals(&self) -> &'static [Goal] {
        &GOALS
    }

    fn mutants(&self) -> &'static [PlantedBug] {
        &[]
    }

    fn play(&self, setup: &Setup, _: Option<&PlantedBug>) -> RunResult {
        let (mut world, mut counts) = (World::with_separate_randomness(setup.seed), EventCounts::new());
        for name in &NAMES[..setup.nodes] {
            world.add_node(name, Node::new(*name, 0, 8).has_replicated_log("data").stack().expect("a valid node"));
        }
        let result = run(&mut world, &mut counts);
        let mut outcome = RunResult::from((world, result));
        outcome.counts.append(&mut counts);
        outcome
    }
}

fn run(world: &mut World, counts: &mut EventCounts) -> Result<(), Violation> {
    let mut rng = world.rng().fork();
    // The limits themselves matter most.
    let mut draw = |most: Duration| [Duration::ZERO, most.mul_f64(rng.f64()), most, most][rng.usize(..4)];
    let (round_trip, sync) = (draw(ROUND_TRIP_MAX), draw(SYNC_MAX));
    let slowest = [round_trip == ROUND_TRIP_MAX, sync == SYNC_MAX, (round_trip, sync) == (ROUND_TRIP_MAX, SYNC_MAX)];
    counts.extend(GOALS.iter().zip(slowest).map(|(goal, is_met)| (goal.what, u64::from(is_met))));
    let mut term = 1;
    if rng.bool() {
        term = await_leader(world, term)?.1;
    }
    world.set_faults(FaultPlan { delay: (round_trip / 2, round_trip / 2 + millis(2)), ..FaultPlan::none() });
    let are_all_slow = rng.bool();
    for node in world.all().filter(|_| are_all_slow || rng.bool()) {
        world.set_sync_time(node, sync);
    }
    for _ in 0..2 {
        let leader;
        (leader, term) = await_leader(world, term)?;
        serve(world, term)?;
        no_fault(world)?;
        world.crash(leader);
    }
    Ok(())
}

/// Waits until all running nodes have applied an entry of a running leader. Returns that leader and its term.
fn await_leader(world: &mut World, earlier_term: u64) -> Result<(NodeIndex, u64), Violation> {
    let began = world.now();
    while world.now().since(began) < LEADER_TIMEOUT {
        let up: Vec<NodeIndex> = world.all().filter(|node| world.is_up(*node)).collect();
        let leader = up.iter().find_map(|node| Some((*node, status(world, *node).filter(|it| it.leads)?.term)));
        if let Some((leader, term)) = leader
            && up.iter().all(|node| write(world, *node, "first").is_ok())
            && status(world, leader).is_some_and(|it| it.leads && it.term == term)
        {
            return match term - earlier_term <= TERMS_MAX {
                true => Ok((leader, term)),
                false => Err(Violation::new("stable leader", format!("the term rose from {earlier_term} to {term}"))),
            };
        }
        world.run_for(millis(500));
    }
    Err(Violation::new("progress", format!("no write succeeded on all nodes within {LEADER_TIMEOUT:?}")))
}

fn write(world: &mut World, node: NodeIndex, value: &str) -> Result<(), String> {
    let commit = Commit { transaction: Transaction::default().put("key", value.to_owned()), key: None };
    world.call(node, commit, CALL_TIMEOUT).map(drop).map_err(|error| error.to_string())
}

/// Writes on each running node, and reads the value on the next one, beside other writes. The term must stay.
fn serve(world: &mut World, term: u64) -> Result<(), Violation> {
    let up: Vec<NodeIndex> = world.all().filter(|node| world.is_up(*node)).collect();
    for (at, node) in up.iter().enumerate() {
        let other = up[(at + 1) % up.len()];
        let noise = || Commit { transaction: Transaction::default().put("other", "x"), key: None };
        let failed = |what: &str, why: String| Violation::new("progress", format!("a {what} has failed: {why}"));
        let value = format!("{term}.{at}");
        world.call_later(other, noise(), CALL_TIMEOUT);
        world.run_for(millis(100));
        write(world, *node, &value).map_err(|why| failed("write", why))?;
        world.call_later(*node, noise(), CALL_TIMEOUT);
        let get = Get { keys: vec!["key".into()], level: Consistency::Linearizable };
        let read = world.call(other, get, CALL_TIMEOUT).map_err(|why| failed("read", why.to_string()))?;
        if read.value[0].as_ref().is_none_or(|entry| entry.value != value) {
            return Err(Violation::new("linearizability", format!("{value} was written, and {read:?} was read")));
        }
    }
    match up.into_iter().filter_map(|node| status(world, node)).map(|it| it.term).max() {
        Some(now) if now != term => Err(Violation::new("stable leader", format!("the term rose from {term} to {now}"))),
        _ => Ok(()),
    }
}
