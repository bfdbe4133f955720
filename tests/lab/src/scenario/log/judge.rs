//! Properties that the log must have in every run.

use super::{LogOperation, UserCall};
use nodewright::error::CallError;
use nodewright::protocol::replicated_log::{
    FileDamaged, LogApplied, LogLeader, LogVote, ReplicaDisabled, StateDiverged,
};
use nodewright::sim::check::Violation;
use nodewright::sim::{NodeIndex, World};
use std::collections::{BTreeMap, BTreeSet};

/// Checks all properties.
pub(super) fn judge(world: &World, operations: &[LogOperation], wiped: &[NodeIndex]) -> Result<(), Violation> {
    let order = last_order(operations);
    durability(&order, operations)?;
    no_duplication(&order, operations)?;
    linearizability(&order, operations)?;
    replicas(world, wiped)
}

/// Checks the replica properties that are independent of the state machine.
pub(in crate::scenario) fn replicas(world: &World, wiped: &[NodeIndex]) -> Result<(), Violation> {
    votes_are_kept(world, wiped)?;
    one_leader_a_term(world)?;
    terms_only_rise(world, wiped)?;
    log_agreement(world)?;
    damage(world, wiped)
}

/// Checks that a replica votes at most once per term, even across restarts.
fn votes_are_kept(world: &World, wiped: &[NodeIndex]) -> Result<(), Violation> {
    for node in world.all().filter(|node| !wiped.contains(node)) {
        let mut last = (0, 0);
        for (_, incarnation, LogVote { term, vote }) in world.events::<LogVote>(node) {
            if *term == last.0 && last.1 != 0 && *vote != last.1 {
                let why = format!("{incarnation} has the vote {vote:x} in term {term}, after {:x}", last.1);
                return Err(Violation::new("votes are kept", why));
            }
            last = (*term, *vote);
        }
    }
    Ok(())
}

/// No two nodes lead in one term.
fn one_leader_a_term(world: &World) -> Result<(), Violation> {
    let mut leaders = BTreeMap::new();
    for node in world.all() {
        for (_, incarnation, LogLeader { node, term }) in world.events::<LogLeader>(node) {
            let Some(leader) = node.filter(|leader| *leader == incarnation.node) else { continue };
            let first = *leaders.entry(*term).or_insert(leader);
            if first != leader {
                return Err(Violation::new("one leader a term", format!("{first} and {leader} lead in term {term}")));
            }
        }
    }
    Ok(())
}

/// Checks that all incarnations apply the same entry at each index and reach the same state.
fn log_agreement(world: &World) -> Result<(), Violation> {
    let mut known: BTreeMap<u64, (u64, u32, u64)> = BTreeMap::new();
    for node in world.all() {
        for (_, incarnation, applied) in world.events::<LogApplied>(node) {
            let this = (applied.term, applied.entry, applied.state);
            let first = *known.entry(applied.index).or_insert(this);
            if first != this {
                let why = format!("index {} at {incarnation}: {this:?}, elsewhere {first:?}", applied.index);
                return Err(Violation::new("log agreement", why));
            }
        }
        if let Some((_, incarnation, StateDiverged { index })) = world.events::<StateDiverged>(node).next() {
            return Err(Violation::new("log agreement", format!("{incarnation} diverged at {index}")));
        }
    }
    Ok(())
}

/// Checks that term and commit index never decrease within an incarnation.
/// The term must also survive a restart with the same disk.
fn terms_only_rise(world: &World, wiped: &[NodeIndex]) -> Result<(), Violation> {
    for node in world.all().filter(|node| !wiped.contains(node)) {
        let (mut last, mut of) = ((0, 0), None);
        for (_, incarnation, applied) in world.events::<LogApplied>(node) {
            let (term, commit) = applied.hard;
            let same = of.replace(incarnation) == Some(incarnation);
            // Term 0 means that this incarnation has no durable state yet.
            if term > 0 && term < last.0 || same && commit < last.1 {
                let why = format!("{incarnation}: term and commit {:?} after {last:?}", applied.hard);
                return Err(Violation::new("terms only rise", why));
            }
            last = (term.max(last.0), commit);
        }
        let mut last = 0;
        for (_, incarnation, LogLeader { term, .. }) in world.events::<LogLeader>(node) {
            if *term < last {
                return Err(Violation::new("terms only rise", format!("{incarnation} is in term {term} after {last}")));
            }
            last = *term;
        }
    }
    Ok(())
}

/// Checks that only removed and damaged replicas are disabled. An empty disk, or a disk that keeps its synced data,
/// must work, and must never count as damaged.
fn damage(world: &World, wiped: &[NodeIndex]) -> Result<(), Violation> {
    for node in world.all() {
        let is_damaged = wiped.contains(&node) && world.counts().keys().any(|what| what.starts_with("files "));
        if let Some((_, incarnation, file)) = world.events::<FileDamaged>(node).next().filter(|_| !is_damaged) {
            return Err(Violation::new("honest disks serve", format!("{incarnation} calls {} damaged", file.name)));
        }
        let removed = |it: &ReplicaDisabled| {
            wiped.contains(&node) && it.why.starts_with("it was removed")
                || is_damaged && it.why.contains("repairs itself")
        };
        if let Some((_, incarnation, unusable)) = world.events::<ReplicaDisabled>(node).find(|(_, _, it)| !removed(it))
        {
            return Err(Violation::new("honest disks serve", format!("{incarnation}: {}", unusable.why)));
        }
    }
    Ok(())
}

/// Returns the final content of the register: the longest list that was read.
fn last_order(operations: &[LogOperation]) -> Vec<u64> {
    let longest = operations.iter().filter_map(|operation| match &operation.what {
        UserCall::Read(seen) => seen.as_ref(),
        UserCall::Append(..) => None,
    });
    longest.max_by_key(|seen| seen.len()).cloned().unwrap_or_default()
}

/// Checks that the register is free of duplicate, rejected and invented commands.
fn no_duplication(order: &[u64], operations: &[LogOperation]) -> Result<(), Violation> {
    let mut asked = BTreeSet::new();
    for operation in operations {
        if let UserCall::Append(number, outcome) = &operation.what {
            asked.insert(*number);
            if matches!(outcome, Some(Err(CallError::Refused(_)))) && order.contains(number) {
                return Err(Violation::new("not done", format!("{number} was refused, and is done")));
            }
        }
    }
    let mut seen = BTreeSet::new();
    for number in order {
        if !asked.contains(number) {
            return Err(Violation::new("no creation", format!("{number} was never asked for")));
        }
        if !seen.insert(number) {
            return Err(Violation::new("no duplication", format!("{number} is done twice")));
        }
    }
    Ok(())
}

/// Checks that the final read contains all commands that were acknowledged before it started.
fn durability(order: &[u64], operations: &[LogOperation]) -> Result<(), Violation> {
    let read_at =
        |it: &LogOperation| matches!(&it.what, UserCall::Read(Some(seen)) if seen == order).then_some(it.asked);
    let read_at = operations.iter().filter_map(read_at).max().unwrap_or_default();
    for operation in operations.iter().filter(|operation| operation.answered < read_at) {
        if let UserCall::Append(number, Some(Ok(index))) = &operation.what
            && !order.contains(number)
        {
            return Err(Violation::new("durability", format!("{number}, acknowledged at index {index}, is lost")));
        }
    }
    Ok(())
}

/// Checks that each read returns a prefix of the final order. The prefix must include all writes acknowledged before
/// the read started, and exclude writes started after it ended. No search is needed, because the length of the prefix
/// fixes the read's position among the writes.
fn linearizability(order: &[u64], operations: &[LogOperation]) -> Result<(), Violation> {
    let place: BTreeMap<u64, usize> = order.iter().enumerate().map(|(place, number)| (*number, place)).collect();
    let fail = |why: String| Err(Violation::new("linearizability", why));
    let mut reads = Vec::new();
    for read in operations {
        let UserCall::Read(Some(seen)) = &read.what else { continue };
        if !order.starts_with(seen) {
            return fail(format!("a read at {:?} saw {seen:?}, the order is {order:?}", read.at));
        }
        reads.push((read, seen.len()));
        for write in operations {
            let UserCall::Append(number, outcome) = &write.what else { continue };
            let before = matches!(outcome, Some(Ok(_))) && write.answered < read.asked;
            let sees = place.get(number).is_some_and(|place| *place < seen.len());
            if before && !sees {
                let why = format!(
                    "a read at {:?}, asked at {:?}, lacks {number}, acknowledged by {:?}",
                    read.at, read.asked, write.answered
                );
                return fail(why);
            }
            if sees && write.asked > read.answered {
                return fail(format!("a read at {:?} saw {number} before it was asked for", read.at));
            }
        }
    }
    for (one, saw) in &reads {
        if let Some((other, less)) = reads.iter().find(|(other, less)| other.asked > one.answered && less < saw) {
            return fail(format!("a read at {:?} saw {less} writes after one at {:?} saw {saw}", other.at, one.at));
        }
    }
    let done: Vec<(usize, &LogOperation)> = operations
        .iter()
        .filter_map(|write| match &write.what {
            UserCall::Append(number, Some(Ok(_))) => Some((*place.get(number)?, write)),
            _ => None,
        })
        .collect();
    for (at, write) in &done {
        if let Some((later, _)) = done.iter().find(|(other, it)| other < at && it.asked > write.answered) {
            return fail(format!("write {later} of the order was asked for after write {at} was acknowledged"));
        }
    }
    Ok(())
}
