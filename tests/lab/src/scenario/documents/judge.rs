//! Properties that the document store must have in every run. They are numbered as in the design:
//!
//! - (1) exactly once
//! - (2) and (3) linearizability
//! - (4) uniqueness and atomicity
//! - (5) sessions, (6) watch, (7) pages, (8) indexes
//! - (9) and (10) replicas

use super::collection_watcher::{WatchedState, Watcher};
use super::users::{
    ACCOUNTS, EACH, ReadKind, ReadRecord, StoreUsers, UserWrite, WriteRecord, amount, by_id, retag, value_of,
};
use crate::scenario::log::judge::replicas;
use nodewright::error::Effect;
use nodewright::service::documents::{Document, FoundDocument, StoreError};
use nodewright::sim::check::{Object, TimedCall, Violation, all_hold, linearizable};
use nodewright::sim::{NodeIndex, World};
use std::collections::{BTreeMap, BTreeSet};

/// States that the search for an order may visit.
const STATES_MAX: usize = 200_000;

/// Checks all properties.
pub(super) fn judge(
    world: &World,
    users: &StoreUsers,
    watcher: &Watcher,
    wiped: &[NodeIndex],
) -> Result<(), Violation> {
    atomicity(users)?;
    one_holder(users)?;
    exactly_once(users)?;
    sessions(users)?;
    known(users)?;
    let others = list(users).and_then(|()| watch_order(watcher)).and_then(|()| states(users, watcher));
    all_hold([registers(users), others.and_then(|()| by_filter(users, watcher)), replicas(world, wiped)])
}

fn fail(property: &'static str, why: String) -> Result<(), Violation> {
    Err(Violation::new(property, why))
}

/// Checks that the sum of all account balances is constant.
fn atomicity(users: &StoreUsers) -> Result<(), Violation> {
    for seen in users.seen.iter().filter(|seen| matches!(seen.reading, ReadKind::Bank)) {
        let sum: u64 = seen.found.iter().map(amount).sum();
        if !seen.found.is_empty() && (sum, seen.found.len()) != (ACCOUNTS as u64 * EACH, ACCOUNTS) {
            return fail("atomicity", format!("the sum is {sum} at {}: {:?}", seen.at, seen.found));
        }
    }
    Ok(())
}

/// Checks that all documents have different values in a unique index.
fn one_holder(users: &StoreUsers) -> Result<(), Violation> {
    for seen in users.seen.iter().filter(|seen| matches!(seen.reading, ReadKind::People)) {
        let mails: BTreeSet<String> = seen.found.iter().map(|it| it.document.value()["mail"].to_string()).collect();
        if mails.len() < seen.found.len() {
            return fail("one holder", format!("at {}: {:?}", seen.at, seen.found));
        }
    }
    Ok(())
}

fn appended(found: &FoundDocument) -> Vec<u64> {
    let value = found.document.value();
    let by = value["by"].as_array().cloned().unwrap_or_default();
    by.iter().filter_map(serde_json::Value::as_u64).collect()
}

/// Checks that every acknowledged append is stored exactly once, and that rejected appends are absent.
fn exactly_once(users: &StoreUsers) -> Result<(), Violation> {
    let counters = users.seen.iter().flat_map(|seen| seen.found.iter().map(move |it| (seen, it)));
    let counters: Vec<_> = counters.filter(|(_, found)| found.id == "counter").collect();
    for (seen, counter) in &counters {
        let mut once = BTreeSet::new();
        if let Some(twice) = appended(counter).into_iter().find(|number| !once.insert(*number)) {
            return fail("exactly once", format!("{twice} is done twice at {}", seen.at));
        }
    }
    let Some((last, counter)) = counters.iter().max_by_key(|(seen, _)| seen.at) else { return Ok(()) };
    let there: BTreeSet<u64> = appended(counter).into_iter().collect();
    let mut done = BTreeSet::new();
    let mut refused = BTreeSet::new();
    for outcome in &users.outcomes {
        let UserWrite::Append(number) = &outcome.wrote else { continue };
        match &outcome.result {
            Ok(index) if *index <= last.at => _ = done.insert(*number),
            // done, though its answer is lost
            Err(error) if error.effect() == Effect::Done && outcome.answered < last.asked => _ = done.insert(*number),
            Err(error) if error.effect() == Effect::NotDone => _ = refused.insert(*number),
            _ => _ = done.contains(number),
        }
    }
    if let Some(lost) = done.difference(&there).next() {
        return fail("durability", format!("{lost} was acknowledged, and is not there at {}", last.at));
    }
    // A write sent twice with the same idempotency key may be rejected once and succeed once.
    let asked_once = |number: &u64| {
        users.outcomes.iter().filter(|it| matches!(&it.wrote, UserWrite::Append(it) if it == number)).count() == 1
    };
    match refused.intersection(&there).find(|number| asked_once(number)) {
        Some(number) => fail("not done", {
            let told = users.outcomes.iter().filter(|it| matches!(&it.wrote, UserWrite::Append(it) if it == number));
            format!("{number} was refused, and is there: {:?}", told.map(|it| &it.result).collect::<Vec<_>>())
        }),
        None => Ok(()),
    }
}

/// A user sees nothing older than what it saw or wrote before.
fn sessions(users: &StoreUsers) -> Result<(), Violation> {
    for seen in &users.seen {
        if let ReadKind::Session(user, token) = &seen.reading
            && seen.at < *token
        {
            return fail("sessions", format!("user {user} knew {token}, and reads at {}", seen.at));
        }
    }
    Ok(())
}

/// Checks that a linearizable call takes effect after every index that a user had seen before the call.
fn known(users: &StoreUsers) -> Result<(), Violation> {
    let linearizable = |seen: &&ReadRecord| match &seen.reading {
        ReadKind::Page(..) | ReadKind::Session(..) => false,
        _ => seen.at < seen.known,
    };
    if let Some(seen) = users.seen.iter().find(linearizable) {
        let why = format!("{:?} at index {} when {} was known", seen.reading, seen.at, seen.known);
        return fail("linearizability", why);
    }
    let early = |it: &&WriteRecord| {
        !matches!(it.wrote, UserWrite::Append(_) | UserWrite::Other)
            && it.result.as_ref().is_ok_and(|index| *index <= it.known)
    };
    match users.outcomes.iter().find(early) {
        Some(it) => fail("linearizability", format!("{:?} is done before it was asked: {}", it.wrote, it.known)),
        None => Ok(()),
    }
}

/// Models a single document as a register; 0 means that the document does not exist.
struct DocumentRegister;

#[derive(Debug)]
enum RegisterCall {
    Put(u64),
    /// Compare-and-set: expected value, new value, and whether it succeeded (`None` if unknown).
    Swap(u64, u64, Option<bool>),
    Delete,
    Read(u64),
}

impl Object for DocumentRegister {
    type State = u64;
    type Call = RegisterCall;

    fn begin() -> u64 {
        0
    }

    fn is_read(call: &RegisterCall) -> bool {
        matches!(call, RegisterCall::Read(_) | RegisterCall::Swap(_, _, Some(false)))
    }

    fn step(state: &u64, call: &RegisterCall) -> Option<u64> {
        match call {
            RegisterCall::Put(value) => Some(*value),
            RegisterCall::Delete => Some(0),
            RegisterCall::Swap(from, to, Some(true)) => (state == from).then_some(*to),
            RegisterCall::Swap(from, _, Some(false)) => (state != from).then_some(*state),
            RegisterCall::Swap(from, to, None) => Some(if state == from { *to } else { *state }),
            RegisterCall::Read(value) => (state == value).then_some(*state),
        }
    }
}

/// Each document by itself is linearizable.
fn registers(users: &StoreUsers) -> Result<(), Violation> {
    let mut histories: BTreeMap<u64, Vec<TimedCall<RegisterCall>>> = BTreeMap::new();
    for outcome in &users.outcomes {
        let fate = outcome.result.as_ref().err().map(|error| error.effect());
        let judged = match &outcome.result {
            Ok(_) => Some(true),
            Err(error)
                if matches!(error.refusal(), Some(StoreError::Revision { .. } | StoreError::NoDocument { .. })) =>
            {
                Some(false)
            }
            Err(_) => None,
        };
        let (id, call) = match &outcome.wrote {
            UserWrite::Put(id, value) => (id, RegisterCall::Put(*value)),
            UserWrite::Delete(id) => (id, RegisterCall::Delete),
            UserWrite::Swap(id, from, to) => (id, RegisterCall::Swap(*from, *to, judged)),
            _ => continue,
        };
        if fate == Some(Effect::NotDone) && judged != Some(false) {
            continue;
        }
        let answered = judged.map(|_| outcome.answered);
        histories.entry(*id).or_default().push(TimedCall { asked: outcome.asked, answered, call });
    }
    for seen in &users.seen {
        if let ReadKind::Register(id) = &seen.reading {
            let call = RegisterCall::Read(seen.found.first().map_or(0, value_of));
            let answered = Some(seen.answered);
            histories.entry(*id).or_default().push(TimedCall { asked: seen.asked, answered, call });
        }
    }
    all_hold(histories.iter().map(|(id, history)| {
        linearizable::<DocumentRegister>(history, STATES_MAX)
            .map_err(|violation| Violation::new(violation.property, format!("d{id}: {}", violation.what)))
    }))
}

/// Reads of the whole list are linearizable: it only grows.
fn list(users: &StoreUsers) -> Result<(), Violation> {
    let reads: Vec<(&ReadRecord, BTreeSet<u64>)> = users
        .seen
        .iter()
        .filter(|seen| matches!(seen.reading, ReadKind::List))
        .map(|seen| (seen, seen.found.iter().filter_map(|it| it.id[1..].parse().ok()).collect()))
        .collect();
    for (seen, numbers) in &reads {
        for outcome in &users.outcomes {
            let UserWrite::Append(number) = &outcome.wrote else { continue };
            let there = numbers.contains(number);
            if outcome.result.is_ok() && outcome.answered < seen.asked && !there {
                let why = format!("a read at {} lacks {number}, acknowledged before it was asked", seen.at);
                return fail("linearizability", why);
            }
        }
        for (other, more) in &reads {
            if !numbers.is_subset(more) && !more.is_subset(numbers) {
                return fail("linearizability", format!("two reads, at {} and {}, differ", seen.at, other.at));
            }
            if other.asked > seen.answered && more.len() < numbers.len() {
                return fail("linearizability", format!("a read at {} sees less than one before it", other.at));
            }
        }
    }
    Ok(())
}

fn watch_order(watcher: &Watcher) -> Result<(), Violation> {
    for stretch in &watcher.stretches {
        let sorted = stretch.changes.is_sorted_by_key(|change| change.index);
        let behind = stretch.changes.iter().all(|it| stretch.from < it.index && it.index <= stretch.through);
        let twice = stretch.changes.windows(2).find(|pair| pair[0] == pair[1]);
        if !sorted || !behind || twice.is_some() {
            return fail("watch order", format!("{:?}", stretch.changes));
        }
    }
    Ok(())
}

/// Checks that a read at an index matches the state that the watcher reconstructed for that index.
fn states(users: &StoreUsers, watcher: &Watcher) -> Result<(), Violation> {
    for seen in &users.seen {
        let Some(state) = watcher.state_at(seen.at) else { continue };
        let (property, expected): (_, WatchedState) = match &seen.reading {
            ReadKind::Session(..) => ("watch without gap", state),
            ReadKind::Page(..) => ("pages show one state", state),
            ReadKind::Tagged(tag) => {
                let has = |(_, document): &(u64, _)| tagged(document, tag);
                ("index and scan agree", state.into_iter().filter(|(_, it)| has(it)).collect())
            }
            _ => continue,
        };
        let found = by_id(&seen.found);
        if found != expected || found.len() != seen.found.len() {
            let why = format!("{:?} at {}: told {expected:?}, read {:?}", seen.reading, seen.at, seen.found);
            return fail(property, why);
        }
    }
    Ok(())
}

/// A write by filter changes the documents that match at its index, each once, and no others.
fn by_filter(users: &StoreUsers, watcher: &Watcher) -> Result<(), Violation> {
    for outcome in &users.outcomes {
        let (UserWrite::Retag(from, to), Ok(index)) = (&outcome.wrote, &outcome.result) else { continue };
        let (Some(mut expected), Some(after)) = (watcher.state_at(index - 1), watcher.state_at(*index)) else {
            continue;
        };
        for (revision, document) in expected.values_mut().filter(|(_, document)| tagged(document, from)) {
            let patched = retag(to).apply(&document.value()).ok().and_then(|value| Document::new(&value).ok());
            (*revision, *document) = (*index, patched.unwrap_or_else(|| document.clone()));
        }
        if after != expected {
            return fail("writes by filter", format!("{from} to {to} at {index}: {expected:?}, but {after:?}"));
        }
    }
    Ok(())
}

fn tagged(document: &nodewright::service::documents::Document, tag: &str) -> bool {
    document.value()["tag"] == *tag
}
