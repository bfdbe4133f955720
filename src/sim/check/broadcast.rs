//! The properties of broadcasts, each checked on a [`DeliveryHistory`].

use super::{DeliveryHistory, Violation};
use crate::base::id::Incarnation;
use std::collections::{BTreeMap, BTreeSet, HashSet};

/// Validity: if an incarnation that stays up broadcasts a message, all incarnations that stay up deliver it.
///
/// Checks the broadcasts of correct incarnations, and of late incarnations after the world had settled.
/// [The module](super) defines which incarnations must deliver a message. Holds for every delivery guarantee; uniform
/// guarantees need a majority of the voters to be up at the end.
///
/// # Errors
/// The first broadcast that a checked incarnation never delivers.
pub fn validity(history: &DeliveryHistory) -> Result<(), Violation> {
    let owed = history.broadcasts.iter().enumerate().filter(|(_, broadcast)| {
        let after = history.settled.is_some_and(|settled| broadcast.at > settled);
        history.correct.contains(&broadcast.origin) || after && history.late.contains(&broadcast.origin)
    });
    history.all_deliver("validity", owed.map(|(m, broadcast)| (m, broadcast.origin)))
}

/// No duplication: an incarnation delivers each message at most once.
///
/// Checks every incarnation, including ended incarnations. After a restart, a node may deliver a message again.
///
/// # Errors
/// The first message that an incarnation delivers twice, compared by id and by body.
pub fn no_duplication(history: &DeliveryHistory) -> Result<(), Violation> {
    let mut ids: Vec<_> = history.deliveries.iter().map(|delivery| (delivery.incarnation, delivery.id)).collect();
    let mut bodies: Vec<_> = history.deliveries.iter().map(|delivery| (delivery.incarnation, &delivery.body)).collect();
    ids.sort_unstable();
    bodies.sort_unstable();
    if ids.is_sorted_by(|a, b| a < b) && bodies.is_sorted_by(|a, b| a < b) {
        return Ok(()); // fast path; the code below finds the first duplicate
    }
    let mut ids = HashSet::new();
    let mut bodies = HashSet::new();
    for delivery in &history.deliveries {
        let new =
            ids.insert((delivery.incarnation, delivery.id)) & bodies.insert((delivery.incarnation, &delivery.body));
        if !new {
            let (incarnation, text) = (history.name(delivery.incarnation), DeliveryHistory::text(&delivery.body));
            return Err(Violation::new(
                "no duplication",
                format!("{incarnation} delivers '{text}' ({}) again", delivery.id),
            ));
        }
    }
    Ok(())
}

/// No creation: every delivered message was broadcast before, by the incarnation that it names as its origin.
///
/// Checks every delivery of every incarnation.
///
/// # Errors
/// The first delivery without a broadcast before it.
pub fn no_creation(history: &DeliveryHistory) -> Result<(), Violation> {
    match history.deliveries.iter().find(|delivery| delivery.broadcast.is_none()) {
        None => Ok(()),
        Some(delivery) => {
            let (incarnation, text) = (history.name(delivery.incarnation), DeliveryHistory::text(&delivery.body));
            let origin = history.name(delivery.id.origin);
            Err(Violation::new(
                "no creation",
                format!("{incarnation} delivers '{text}', which {origin} never broadcast"),
            ))
        }
    }
}

/// Agreement: if an incarnation that stays up delivers a message, all incarnations that stay up deliver it.
///
/// Checks the deliveries of correct and late incarnations. Correct incarnations must also deliver the messages that a
/// late incarnation delivers, because they were up at the time of the broadcast. See [the module](super) for the
/// messages that late incarnations must deliver. Deliveries of an observer are ignored: the message may come from a
/// sync source that crashed. Holds for the reliable delivery guarantees, with any number of failures.
///
/// # Errors
/// The first message that one checked incarnation delivers and another never delivers.
pub fn agreement(history: &DeliveryHistory) -> Result<(), Violation> {
    let judged = |delivery: &&super::DeliveryEvent| {
        let incarnation = delivery.incarnation;
        !history.is_observer(incarnation)
            && (history.correct.contains(&incarnation) || history.late.contains(&incarnation))
    };
    let owed = history.deliveries.iter().filter(judged);
    history.all_deliver("agreement", owed.filter_map(|delivery| Some((delivery.broadcast?, delivery.incarnation))))
}

/// Uniform agreement: if any incarnation delivers a message, even just before a crash, all incarnations that stay up
/// deliver the message.
///
/// Checks every delivery in the trace. [The module](super) defines which incarnations must deliver a message.
/// Holds for the uniform delivery guarantees while at most a minority of the voters is down or not yet joined.
///
/// # Errors
/// The first message that some incarnation delivers and a checked incarnation never delivers.
pub fn uniform_agreement(history: &DeliveryHistory) -> Result<(), Violation> {
    let owed = history.deliveries.iter().filter_map(|delivery| Some((delivery.broadcast?, delivery.incarnation)));
    history.all_deliver("uniform agreement", owed)
}

/// FIFO order: an incarnation delivers the messages of each origin in the order of their broadcast, without gaps.
///
/// Checks every incarnation, including ended incarnations up to their end. A node's first incarnation must start with
/// the first message of each origin. A later incarnation may start anywhere, and may skip messages that it reports as
/// missing.
///
/// # Errors
/// The first delivery that is out of order or skips a message.
pub fn fifo_order(history: &DeliveryHistory) -> Result<(), Violation> {
    let mut next: BTreeMap<_, u64> = BTreeMap::new();
    for delivery in &history.deliveries {
        let Some(broadcast) = delivery.broadcast.map(|m| &history.broadcasts[m]) else { continue };
        let key = (delivery.incarnation, broadcast.origin);
        let expected = match next.get(&key) {
            Some(next) => *next,
            None if history.first.contains(&delivery.incarnation) => 1,
            None => broadcast.number,
        };
        let excused = |number| {
            history.numbered(broadcast.origin, number).is_some_and(|m| history.excused(delivery.incarnation, m))
        };
        if broadcast.number < expected || !(expected..broadcast.number).all(excused) {
            let (incarnation, origin) = (history.name(delivery.incarnation), history.name(broadcast.origin));
            let text = DeliveryHistory::text(&broadcast.body);
            let number = broadcast.number;
            return Err(Violation::new(
                "FIFO order",
                format!(
                    "{incarnation} delivers '{text}', number {number} of {origin}, where number {expected} is next"
                ),
            ));
        }
        next.insert(key, broadcast.number + 1);
    }
    Ok(())
}

/// For each origin, the number of its broadcasts in the causal past.
type CausalPast = BTreeMap<Incarnation, u64>;

/// Caches the results of [`DeliveryHistory::begins`], because each needs a pass over all broadcasts.
type Begins = BTreeMap<(Incarnation, Incarnation), Option<u64>>;

/// Causal order: an incarnation delivers a message only after all of its causal predecessors.
///
/// The checker computes its own exact vector clocks. The predecessors of a broadcast are all messages that its origin
/// has broadcast or delivered before, and their predecessors.
///
/// Checks every incarnation, including ended incarnations up to their end. There are two exceptions:
///
/// - A restarted node may skip messages that it reports as missing. It may also skip an origin's messages before the
///   first that it delivers: they were stable before the node joined.
/// - Any incarnation may skip a message that nobody ever delivers, because its broadcast may have been refused.
///
/// A cause that is lost with the nodes that had it is no exception: its successors must not be delivered either.
///
/// # Errors
/// The first delivery that comes before one of its causes.
pub fn causal_order(history: &DeliveryHistory) -> Result<(), Violation> {
    let mut now: BTreeMap<Incarnation, CausalPast> = BTreeMap::new();
    let mut past: Vec<CausalPast> = Vec::with_capacity(history.broadcasts.len());
    let mut seen: BTreeMap<Incarnation, BTreeSet<usize>> = BTreeMap::new();
    let held: BTreeSet<usize> = history.deliveries.iter().filter_map(|delivery| delivery.broadcast).collect();
    let mut begins = Begins::new();
    // For each receiver and origin: the number up to which the causes are checked. `seen` only grows, so a cause that
    // has passed the check needs no second one.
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
    use super::super::fixtures::{Missing, VIA, history, reporting};
    use super::*;
    use crate::base::id::NodeId;

    #[test]
    fn all_that_stay_up_deliver() {
        let script = "a starts, b starts, c starts, a sends m1, a gets m1, b gets m1, c crashes";
        assert_eq!(validity(&history(script)), Ok(()));
        assert!(validity(&history("a starts, b starts, a sends m1, a gets m1")).is_err());
        assert!(validity(&history("a starts, b starts, a sends m1, b gets m1")).is_err(), "the sender itself too");
    }

    #[test]
    fn a_sender_that_crashes_owes_nothing() {
        assert_eq!(validity(&history("a starts, b starts, a sends m1, a gets m1, a crashes")), Ok(()));
    }

    #[test]
    fn a_late_incarnation_is_owed_what_follows() {
        let before = "a starts, b starts, b crashes, b starts, a sends m1, a gets m1, a sends m2, a gets m2";
        assert_eq!(validity(&history(before)), Ok(()));
        assert_eq!(validity(&history(&format!("{before}, b gets m2"))), Ok(()));
        assert!(validity(&history(&format!("{before}, b gets m1"))).is_err(), "a hole after the first");
        assert!(validity(&history(&format!("{before}, mark settled, a sends m3, a gets m3"))).is_err());
    }

    #[test]
    fn once_a_incarnation() {
        let script = "a starts, b starts, a sends m1, b gets m1";
        assert_eq!(no_duplication(&history(script)), Ok(()));
        assert!(no_duplication(&history(&format!("{script}, b gets m1"))).is_err());
        assert_eq!(no_duplication(&history(&format!("{script}, b crashes, b starts, b gets m1"))), Ok(()));
    }

    #[test]
    fn only_what_was_broadcast_before() {
        assert_eq!(no_creation(&history("a starts, b starts, a sends m1, b gets m1")), Ok(()));
        assert!(no_creation(&history("a starts, b starts, b gets m1")).is_err());
        assert!(no_creation(&history("a starts, b starts, b gets m1, a sends m1")).is_err());
    }

    #[test]
    fn what_one_delivers_all_deliver() {
        let script = "a starts, b starts, c starts, a sends m1, a gets m1, a crashes, b gets m1";
        assert!(agreement(&history(script)).is_err());
        assert_eq!(agreement(&history(&format!("{script}, c gets m1"))), Ok(()));
    }

    #[test]
    fn a_late_incarnation_may_miss_what_it_reports() {
        let script = "a starts, b starts, b crashes, b starts, a sends m1, a sends m2, a sends m3, a gets m1,
        a gets m2, a gets m3, b gets m1, b gets m3";
        assert!(agreement(&history(script)).is_err());
        let reports = |script: &str, node: &str| {
            let (trace, origin) = (reporting(script, node), Incarnation::new(NodeId::from_name("a"), 1));
            agreement(
                &DeliveryHistory::of(&trace, VIA)
                    .reporting(&trace, &|event| Some((origin, event.get::<Missing>()?.0..=2))),
            )
        };
        assert_eq!(reports(script, "b"), Ok(()));
        assert!(reports(&script.replace("b crashes, b starts,", ""), "b").is_err(), "a correct node is not late");
    }

    #[test]
    fn an_observer_follows_and_leads_nobody() {
        let listening = |script: &str| history(script).listening([NodeId::from_name("c")], true);
        let script = "a starts, b starts, c starts, a sends m1, a sends m2, a sends m3";
        assert_eq!(agreement(&listening(&format!("{script}, c gets m2, c gets m3"))), Ok(()), "owed to nobody");
        let both = format!("{script}, a gets m1, a gets m2, a gets m3, b gets m1, b gets m2, b gets m3");
        assert_eq!(agreement(&listening(&format!("{both}, c gets m2, c gets m3"))), Ok(()), "begins anywhere");
        assert!(agreement(&listening(&format!("{both}, c gets m1, c gets m3"))).is_err(), "leaves none out");
        let untold = history(&format!("{both}, c gets m1, c gets m3, mark settled, a sends m4, a gets m4, b gets m4"))
            .listening([NodeId::from_name("c")], false);
        assert!(agreement(&untold).is_err_and(|violation| violation.what.contains("m4")));
    }

    #[test]
    fn what_only_the_dead_delivered_is_owed_to_nobody() {
        assert_eq!(agreement(&history("a starts, b starts, a sends m1, a gets m1, a crashes")), Ok(()));
    }

    #[test]
    fn what_the_dead_delivered_is_owed_to_all() {
        let script = "a starts, b starts, c starts, a sends m1, a gets m1, a crashes";
        assert!(uniform_agreement(&history(script)).is_err());
        assert_eq!(uniform_agreement(&history(&format!("{script}, b gets m1, c gets m1"))), Ok(()));
        assert!(uniform_agreement(&history(&format!("{script}, b gets m1"))).is_err());
    }

    const SENT: &str = "a starts, b starts, a sends m1, a sends m2, a sends m3";

    #[test]
    fn in_the_order_of_the_origin() {
        assert_eq!(fifo_order(&history(&format!("{SENT}, b gets m1, b gets m2"))), Ok(()));
        assert!(fifo_order(&history(&format!("{SENT}, b gets m2, b gets m1"))).is_err());
        assert!(fifo_order(&history(&format!("{SENT}, b gets m1, b gets m3"))).is_err());
        assert!(fifo_order(&history(&format!("{SENT}, b gets m2, b gets m3"))).is_err());
    }

    #[test]
    fn a_late_incarnation_begins_anywhere() {
        let late = format!("{SENT}, b crashes, b starts");
        assert_eq!(fifo_order(&history(&format!("{late}, b gets m2, b gets m3"))), Ok(()));
        assert!(fifo_order(&history(&format!("{late}, b gets m3, b gets m2"))).is_err());
    }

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
