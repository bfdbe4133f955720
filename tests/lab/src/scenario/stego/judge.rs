//! Properties that the steganography service must have in every run.

use super::clients::SimulatedClients;
use crate::scenario::stacks::millis;
use nodewright::protocol::election::LeaderElected;
use nodewright::service::stego::service::{TaskAssigned, TaskRecorded, TaskReply, TaskRequest, TaskTaken};
use nodewright::sim::check::Violation;
use nodewright::sim::{EventCounts, NodeIndex, World};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn judge(world: &World, clients: &SimulatedClients) -> Result<(), Violation> {
    no_fault(world)?;
    if let Some(wrong) = clients.wrong.first() {
        return Err(Violation::new("right results", format!("a result hides something else: {wrong}")));
    }
    if let Some(misled) = clients.misled().next() {
        return Err(Violation::new("right results", format!("ended otherwise than it should: {misled}")));
    }
    recorded_at_most_once(world)?;
    none_begins_again(world)?;
    no_lower_epoch(world)?;
    lower_attempts_refused(world)
}

/// Checks that no component failed, except a log whose disk failed.
fn no_fault(world: &World) -> Result<(), Violation> {
    let mut faults = world.all().flat_map(|node| world.component_faults(node));
    let is_of_disk = |why: String| why.contains("the log's disk failed") || why.contains("its damaged replica");
    match faults.find(|(_, fault)| !is_of_disk(fault.to_string())) {
        Some((incarnation, fault)) => Err(Violation::new("no fault", format!("{incarnation}: {fault}"))),
        None => Ok(()),
    }
}

/// Checks that each version of a task is recorded at most once.
fn recorded_at_most_once(world: &World) -> Result<(), Violation> {
    let mut seen = BTreeSet::new();
    for node in world.all() {
        for (at, incarnation, TaskRecorded { task, version }) in world.events::<TaskRecorded>(node) {
            if !seen.insert((task.clone(), *version)) {
                let why = format!("{task} as of {version} is recorded again at {at:?} by {incarnation}");
                return Err(Violation::new("recorded at most once", why));
            }
        }
    }
    Ok(())
}

/// A task whose acknowledgement was recorded is not assigned as a new one.
fn none_begins_again(world: &World) -> Result<(), Violation> {
    let recorded = world.all().flat_map(|node| world.events::<TaskRecorded>(node));
    let recorded: BTreeMap<_, u64> = recorded.map(|(_, _, it)| (it.task.clone(), it.version)).collect();
    for node in world.all() {
        for (at, incarnation, TaskAssigned { task, assignment, version }) in world.events::<TaskAssigned>(node) {
            if assignment.attempt == 1 && recorded.get(task).is_some_and(|recorded| recorded < version) {
                let why =
                    format!("{incarnation} assigned {task} at {at:?}, at index {version}: it was finished before");
                return Err(Violation::new("no finished task begins again", why));
            }
        }
    }
    Ok(())
}

/// A leader assigns nothing once the next epoch has begun in the log.
fn no_lower_epoch(world: &World) -> Result<(), Violation> {
    let elected = world.all().flat_map(|node| world.events::<LeaderElected>(node));
    let epochs: BTreeSet<u64> = elected.map(|(_, _, elected)| elected.epoch.number).collect();
    for node in world.all() {
        for (at, incarnation, TaskAssigned { task, assignment, version }) in world.events::<TaskAssigned>(node) {
            let mine = assignment.epoch.number;
            if let Some(later) = epochs.range(mine + 1..*version).next() {
                let why = format!(
                    "{incarnation} assigned {task} at {at:?} in epoch {mine}, at index {version}: {later} had begun"
                );
                return Err(Violation::new("no assignment of a lower epoch", why));
            }
        }
    }
    Ok(())
}

/// Checks that a server rejects a task if it knows of a later attempt or an assignment to another server.
fn lower_attempts_refused(world: &World) -> Result<(), Violation> {
    for node in world.all() {
        for (at, incarnation, taken) in world.events::<TaskTaken>(node) {
            let Some((server, attempt)) = taken.known else { continue };
            // Clients of the JSON protocol send no attempt number and may contact any server.
            if taken.attempt > 0 && (attempt > taken.attempt || server != incarnation) {
                let why = format!("{incarnation} took {taken:?} in at {at:?}");
                return Err(Violation::new("lower attempts refused", why));
            }
        }
    }
    Ok(())
}

/// Returns the most recently elected leader.
pub fn leader(world: &World) -> Option<NodeIndex> {
    let elected = world.all().flat_map(|node| world.events::<LeaderElected>(node));
    let last = elected.max_by_key(|(_, _, elected)| elected.epoch)?;
    world.all().find(|node| world.incarnation(*node) == last.2.leader)
}

/// Returns the number of open tasks in the history, if all running nodes report the same number.
pub(super) fn open_tasks(world: &mut World) -> Option<usize> {
    let mut open = BTreeSet::new();
    for node in world.all().filter(|node| world.is_up(*node)).collect::<Vec<_>>() {
        match world.call(node, TaskRequest::Stats, millis(100)) {
            Ok(TaskReply::Stats(stats)) => open.insert(stats.open as usize),
            _ => return None,
        };
    }
    (open.len() == 1).then(|| open.into_iter().next()).flatten()
}

pub(super) fn count(world: &World, counts: &mut EventCounts) {
    let assigned = world.all().flat_map(|node| world.events::<TaskAssigned>(node));
    counts.insert("assigned anew", assigned.filter(|(_, _, it)| it.assignment.attempt > 1).count() as u64);
}
