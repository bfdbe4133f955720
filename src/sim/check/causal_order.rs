//! Causal order: an incarnation delivers a message only after all of its causal predecessors.
//!
//! The checker computes its own exact vector clocks. The predecessors of a broadcast are all messages that its origin
//! has broadcast or delivered before, and their predecessors.
//!
//! Checks every incarnation, including ended incarnations up to their end. There are two exceptions:
//!
//! - A restarted node may skip messages that it reports as missing. It may also skip an origin's messages before the
//!   first that it delivers: they were stable before the node joined.
//! - Any incarnation may skip a message that nobody ever delivers, because its broadcast may have been refused.
//!
//! A cause that is lost with the nodes that had it is no exception: its successors must not be delivered either.

use super::{DeliveryHistory, Violation};
use crate::base::id::Incarnation;
use std::collections::{BTreeMap, BTreeSet};

/// For each origin, the number of its broadcasts in the causal past.
type CausalPast = BTreeMap<Incarnation, u64>;

/// The answers of [`DeliveryHistory::begins`] so far. Each needs a pass over all broadcasts.
type Begins = BTreeMap<(Incarnation, Incarnation), Option<u64>>;

/// Checks causal order.
///
/// # Errors
/// The first delivery that comes before one of its causes.
pub fn causal_order(history: &DeliveryHistory) -> Result<(), Violation> {
    let mut now: BTreeMap<Incarnation, CausalPast> = BTreeMap::new();
    let mut past: Vec<CausalPast> = Vec::with_capacity(history.broadcasts.len());
    let mut seen: BTreeMap<Incarnation, BTreeSet<usize>> = BTreeMap::new();
    let held: BTreeSet<usize> = history.deliveries.iter().filter_map(|delivery| delivery.broadcast).collect();
    let mut begins = Begins::new();
    // For each receiver and origin. A cause that has passed once passes again, because `seen` only grows.
    let mut passed: BTreeMap<(Incarnation, Incarnation), u64> = BTreeMap::new();
    for delivery in &history.deliveries {
        while let Some(broadcast) = history.broadcasts.get(past.len()).filter(|it| it.at < delivery.at) {
            let clock = now.entry(broadcast.origin).or_default();
            clock.insert(broadcast.origin, broadcast.number);
            past.push(clock.clone());
        }
        let Some(m) = delivery.broadcast else { continue };
        let seen = seen.entry(delivery.incarnation).or_default();
        for (&origin, &upto) in &past[m] {
            let passed: &mut u64 = passed.entry((delivery.incarnation, origin)).or_default();
            for number in (std::mem::replace(passed, upto.max(*passed)) + 1..=upto).rev() {
                let Some(cause) = history.numbered(origin, number) else { continue };
                if cause == m {
                    continue;
                }
                if seen.contains(&cause) {
                    continue;
                }
                if history.delivered(delivery.incarnation, cause)
                    || owed(history, delivery.incarnation, cause, &held, &mut begins)
                {
                    return Err(violation(history, delivery.incarnation, m, cause));
                }
            }
        }
        seen.insert(m);
        let clock = now.entry(delivery.incarnation).or_default();
        for (origin, number) in &past[m] {
            let known = clock.entry(*origin).or_insert(0);
            *known = (*known).max(*number);
        }
    }
    Ok(())
}

/// Returns whether `incarnation`, which never delivers `cause`, was required to deliver it.
fn owed(
    history: &DeliveryHistory,
    incarnation: Incarnation,
    cause: usize,
    held: &BTreeSet<usize>,
    begins: &mut Begins,
) -> bool {
    let cause_is = &history.broadcasts[cause];
    let mut begun = || {
        let first = begins
            .entry((incarnation, cause_is.origin))
            .or_insert_with(|| history.begins(incarnation, cause_is.origin));
        first.is_some_and(|first| first <= cause_is.number)
    };
    held.contains(&cause) && (history.first.contains(&incarnation) || begun() && !history.excused(incarnation, cause))
}

fn violation(history: &DeliveryHistory, incarnation: Incarnation, m: usize, cause: usize) -> Violation {
    let (m, cause) = (&history.broadcasts[m], &history.broadcasts[cause]);
    Violation::new(
        "causal order",
        format!(
            "{} delivers '{}' of {} before '{}' of {}, which happened before it",
            history.name(incarnation),
            DeliveryHistory::text(&m.body),
            history.name(m.origin),
            DeliveryHistory::text(&cause.body),
            history.name(cause.origin),
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::super::hand::history;
    use super::*;

    const CHAIN: &str = "a starts, b starts, c starts, a sends m1, a gets m1, b gets m1, b sends m2, b gets m2";

    #[test]
    fn causes_come_first() {
        assert_eq!(causal_order(&history(&format!("{CHAIN}, c gets m1, c gets m2"))), Ok(()));
        assert!(causal_order(&history(&format!("{CHAIN}, c gets m2, c gets m1"))).is_err());
        assert!(causal_order(&history(&format!("{CHAIN}, c gets m2"))).is_err(), "held by a and b, never by c");
    }

    #[test]
    fn what_is_concurrent_comes_in_any_order() {
        let both = "a starts, b starts, c starts, a sends m1, b sends m2, a gets m1, b gets m2, a gets m2, b gets m1";
        assert_eq!(causal_order(&history(&format!("{both}, c gets m2, c gets m1"))), Ok(()));
    }

    #[test]
    fn a_lost_cause_excuses_nothing() {
        assert_eq!(causal_order(&history(&format!("{CHAIN}, a crashes, b crashes"))), Ok(()));
        assert!(causal_order(&history(&format!("{CHAIN}, a crashes, b crashes, c gets m2"))).is_err());
    }

    #[test]
    fn causes_of_causes_count() {
        let script =
            "a starts, b starts, c starts, a sends m1, b gets m1, b sends m2, a gets m1, a gets m2, a sends m3,
            b gets m2, b gets m3";
        assert!(causal_order(&history(&format!("{script}, c gets m1, c gets m3, c gets m2"))).is_err());
    }
}
