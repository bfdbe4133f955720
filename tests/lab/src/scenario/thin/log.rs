//! The replicated log on thin links.

use super::meter::{Meter, draw_rate, progress};
use crate::scenario::log::status;
use crate::scenario::stacks::{NAMES, millis};
use nodewright::component::{ComponentStack, Factory};
use nodewright::protocol::replicated_log::{Config, Consistency, ReplicatedLog, SnapshotInstalled};
use nodewright::protocol::replicated_map::{CHANNEL, Commit, Get, MapState, ReplicatedMap, Transaction};
use nodewright::sim::check::Violation;
use nodewright::sim::{NodeIndex, World};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(10);
const VALUE_BYTES: usize = 25_000;

fn stack(snapshot_bytes: u64) -> ComponentStack {
    let config = Config { snapshot_bytes, segment_bytes: 1 << 20, ..Config::default() };
    let config = config.machine(CHANNEL, || Box::new(MapState::default()));
    let log = Factory::new(move || ReplicatedLog::new(config.clone()));
    ComponentStack { factories: vec![log, Factory::new(ReplicatedMap::default)] }
}

/// Returns a write of the values with these numbers.
fn commit(numbers: std::ops::Range<usize>) -> Commit {
    let put = |transaction: Transaction, number: usize| transaction.put(number.to_string(), vec![7; VALUE_BYTES]);
    Commit { transaction: numbers.fold(Transaction::default(), put), key: None }
}

/// Starts the voters, and returns their leader.
fn start(world: &mut World, nodes: usize, snapshot_bytes: u64) -> Result<NodeIndex, Violation> {
    NAMES[..nodes].iter().for_each(|name| _ = world.add_node(name, stack(snapshot_bytes)));
    for node in world.all() {
        world.call(node, commit(0..0), 3 * TIMEOUT).map_err(progress)?;
    }
    world.all().find(|node| status(world, *node).is_some_and(|it| it.leads)).ok_or_else(|| progress("no leader"))
}

/// Writers keep the links to some or all followers full, beside a reader.
pub(super) fn entries(world: &mut World, nodes: usize) -> Result<(), Violation> {
    let leader = start(world, nodes, Config::default().snapshot_bytes)?;
    let (rate, term) = (draw_rate(world), status(world, leader).map(|it| it.term));
    let followers = Vec::from_iter(world.all().filter(|node| *node != leader));
    let thin = &followers[..world.rng().usize(1..nodes)];
    let meter = Meter::start(world, thin, rate);
    // No heartbeat overtakes a message that has begun, so one write must pass well within an election timeout.
    let values = world.rng().usize(1..=(rate as usize / 4).min(900_000) / VALUE_BYTES);
    let (writers, writes) = (world.rng().usize(1..=8), 8.max(100 / values));
    let origin = if world.rng().bool() { leader } else { followers[0] };
    let (mut open, mut begun) = (Vec::new(), 0);
    while begun < writes || !open.is_empty() {
        while begun < writes && open.len() < writers {
            open.push(world.call_later(origin, commit(0..values), TIMEOUT));
            begun += 1;
        }
        world.call_later(leader, Get { keys: vec!["absent".into()], level: Consistency::Linearizable }, TIMEOUT);
        world.run_for(millis(50));
        for ticket in std::mem::take(&mut open) {
            if world.outcome(&ticket).transpose().map_err(progress)?.is_none() {
                open.push(ticket);
            }
        }
    }
    world.run_for(TIMEOUT / 2);
    let end = status(world, leader).map(|it| it.applied);
    for node in world.all() {
        if status(world, node).map(|it| (it.term, it.applied)) != term.zip(end) {
            return Err(progress(format!("{} lags, or the leader has changed", NAMES[node.0])));
        }
        meter.judge(world, Some(node), writes * values * VALUE_BYTES)?;
    }
    Ok(())
}

/// A node joins or returns while writes use a part of its link. One snapshot must be enough.
pub(super) fn snapshot(world: &mut World, nodes: usize) -> Result<(), Violation> {
    const RATE: usize = 1_000_000;
    const SNAPSHOT_BYTES: u64 = 100_000;
    let returns = world.rng().bool();
    let voters = nodes.min(3) - usize::from(!returns);
    let leader = start(world, voters, SNAPSHOT_BYTES)?;
    let absent = NodeIndex((leader.0 + 1) % voters);
    if returns {
        world.crash(absent);
    }
    let tens = world.rng().usize(4..=8);
    for ten in 0..tens {
        world.call(leader, commit(10 * ten..10 * ten + 10), TIMEOUT).map_err(progress)?;
    }
    let node = if returns { absent } else { world.add_joiner(NAMES[voters], stack(SNAPSHOT_BYTES)) };
    if returns {
        world.restart(node, true);
    }
    let meter = Meter::start(world, &[node], RATE as u64);
    let percent = world.rng().usize(30..=70);
    let (pause, began) = (millis((VALUE_BYTES * 100_000 / (RATE * percent)) as u64), world.now());
    let mut written = 10 * tens * VALUE_BYTES;
    let applied = |world: &mut World, node| status(world, node).map_or(0, |it| it.applied);
    while applied(world, node) + 4 < applied(world, leader) {
        if world.now().since(began) > 3 * TIMEOUT {
            return Err(progress(format!("no end, while writes use {percent} % of the link")));
        }
        world.call_later(leader, commit(0..1), TIMEOUT);
        written += VALUE_BYTES;
        world.run_for(pause);
    }
    world.run_for(TIMEOUT / 5);
    match world.events::<SnapshotInstalled>(node).filter(|(at, ..)| *at > began).count() {
        0 | 1 => meter.judge(world, Some(node), written),
        count => Err(Violation::new("sent once", format!("{count} snapshots were installed"))),
    }
}
