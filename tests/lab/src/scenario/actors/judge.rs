//! Compares the history of the calls with the final lists.

use super::super::stacks::millis;
use super::tab::{FIRED, Order, RELAYED};
use super::users::{Manner, UserCall};
use nodewright::component::{SLACK, Time};
use nodewright::error::Effect;
use nodewright::sim::EventCounts;
use nodewright::sim::check::Violation;
use std::collections::BTreeSet;

pub(super) const LINEARIZABLE: &str = "linearizability";
pub(super) const DURABLE: &str = "durability";
pub(super) const ONCE: &str = "exactly once";
pub(super) const ORDER: &str = "order of a sender";
pub(super) const TIMERS: &str = "timers fire";
pub(super) const NOT_EARLY: &str = "no timer is early";
pub(super) const ENDS: &str = "every call ends";
pub(super) const PAID_ONCE: &str = "one effect outside";

pub(super) fn check(holds: bool, property: &'static str, what: impl FnOnce() -> String) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation::new(property, what())) }
}

impl UserCall {
    fn id(&self) -> Option<u32> {
        match self.order {
            Order::Append(id) | Order::Remind(id) | Order::Relay(id) | Order::Panic(id) => Some(id),
            Order::Fire(_) | Order::Earliness | Order::Count | Order::List => None,
        }
    }

    /// Returns the time of the answer, the length of the list, and the actor's flag.
    fn answer(&self) -> Option<(Time, usize, bool)> {
        let (at, Ok(answer)) = self.ended.as_ref()? else { return None };
        Some((*at, *answer.first()? as usize, answer[1] == 1))
    }

    fn effect(&self) -> Option<Effect> {
        self.ended.as_ref()?.1.as_ref().err().map(|error| error.effect())
    }
}

pub(super) fn judge(calls: &[UserCall], lists: &[Vec<u32>], counts: &mut EventCounts) -> Result<(), Violation> {
    let mut count = |what, wanted: &dyn Fn(&UserCall) -> bool| {
        counts.insert(what, calls.iter().filter(|it| wanted(it)).count() as u64)
    };
    let has_flag = |call: &UserCall| call.answer().is_some_and(|answer| answer.2);
    count("changes answered", &|call| call.id().is_some() && call.answer().is_some());
    count("reads answered", &|call| call.id().is_none() && call.answer().is_some());
    count("relayed", &|call| matches!(call.order, Order::Relay(_)) && has_flag(call));
    count("timers fired", &|call| call.id().is_some_and(|id| lists[call.key].contains(&(id + FIRED))));
    count("panics", &|call| format!("{:?}", call.ended).contains("as ordered"));
    count("unknown outcomes", &|call| !matches!(call.order, Order::Panic(_)) && call.effect() == Some(Effect::Unknown));
    for call in calls {
        let is_in_time =
            call.ended.as_ref().is_some_and(|(at, _)| *at <= call.asked + call.timeout + SLACK + millis(20));
        check(is_in_time, ENDS, || format!("{call:?}"))?;
    }
    for (key, list) in lists.iter().enumerate() {
        let own: Vec<&UserCall> = calls.iter().filter(|call| call.key == key).collect();
        once(&own, list)?;
        durable(&own, list, lists.get(key + 1))?;
        reads_are_fresh(&own)?;
        no_early_entry(&own, list)?;
        in_order(&own, list)?;
    }
    Ok(())
}

fn once(calls: &[&UserCall], list: &[u32]) -> Result<(), Violation> {
    let mut seen = BTreeSet::new();
    for entry in list {
        check(seen.insert(entry) && *entry != FIRED, ONCE, || format!("{entry} took effect twice: {list:?}"))?;
        let may_be_done = |call: &&UserCall| {
            call.id() == Some(*entry) && call.order != Order::Panic(*entry) && call.effect() != Some(Effect::NotDone)
        };
        check(*entry >= RELAYED || calls.iter().any(may_be_done), ONCE, || {
            format!("{entry} was not done, but is stored")
        })?;
    }
    Ok(())
}

/// A call sees at least the list of each answer before it. An append makes that list longer.
fn reads_are_fresh(calls: &[&UserCall]) -> Result<(), Violation> {
    for (later, (_, length, _)) in calls.iter().filter_map(|call| Some((call, call.answer()?))) {
        // A call with an idempotency key takes effect between the first attempt and its answer.
        let first = calls.iter().find(|call| later.id().is_some() && call.id() == later.id()).unwrap_or(later);
        let seen = length - usize::from(later.id().is_some());
        let is_newer =
            |call: &&&UserCall| call.answer().is_some_and(|(at, length, _)| at <= first.asked && length > seen);
        let newer = calls.iter().find(is_newer);
        check(newer.is_none(), if later.id().is_some() { DURABLE } else { LINEARIZABLE }, || {
            format!("{later:?} follows {newer:?}")
        })?;
    }
    Ok(())
}

fn durable(calls: &[&UserCall], list: &[u32], next_list: Option<&Vec<u32>>) -> Result<(), Violation> {
    for (call, (_, length, has_more)) in calls.iter().filter_map(|call| Some((call, call.answer()?))) {
        let is_there = length <= list.len() && call.id().is_none_or(|id| list[length - 1] == id);
        check(is_there, DURABLE, || format!("{call:?} is not in {list:?}"))?;
        match call.order {
            Order::Remind(id) if has_more => {
                check(list.contains(&(id + FIRED)), TIMERS, || format!("that of {call:?} has not"))?
            }
            Order::Relay(id) if has_more => {
                let is_relayed = next_list.is_some_and(|list| list.contains(&(id + RELAYED)));
                check(is_relayed, DURABLE, || format!("the next key lacks the entry of {call:?}"))?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// No answer counts an entry whose call came later.
fn no_early_entry(calls: &[&UserCall], list: &[u32]) -> Result<(), Violation> {
    for (position, entry) in list.iter().enumerate() {
        let Some(first) = calls.iter().find(|call| call.id() == Some(*entry)) else { continue };
        let counts_it =
            |call: &&&UserCall| call.answer().is_some_and(|(at, length, _)| at <= first.asked && length > position);
        let early = calls.iter().find(counts_it);
        check(early.is_none(), LINEARIZABLE, || format!("{early:?} counts {first:?}"))?;
    }
    Ok(())
}

/// A call with an idempotency key can also come from another node, so it has no place in this order.
fn in_order(calls: &[&UserCall], list: &[u32]) -> Result<(), Violation> {
    let plain = |entry: &u32| calls.iter().find(|call| call.id() == Some(*entry) && call.manner != Manner::AskWithKey);
    let stored: Vec<_> = list.iter().filter_map(plain).collect();
    for (at, later) in stored.iter().enumerate() {
        let overtaker = stored[..at].iter().find(|call| call.sender == later.sender && call.id() > later.id());
        check(overtaker.is_none(), ORDER, || format!("{overtaker:?} has overtaken {later:?}"))?;
    }
    Ok(())
}
