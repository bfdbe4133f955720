//! Failure detectors: completeness and eventual accuracy.
//!
//! Checked at the end of the trace, between incarnations that are up. A paused incarnation counts as up, so resume it
//! before the check. An incarnation with frozen components counts as crashed. A node's opinion of a peer is the last
//! opinion that it published. A node has opinions only of peers that have connected to it.

use super::Violation;
use crate::base::event::AnyEvent;
use crate::base::id::Incarnation;
use crate::base::time::Time;
use crate::sim::trace::{SimTrace, SimTraceEvent};
use std::collections::{BTreeMap, BTreeSet};

/// Extracts a failure detector's opinion from an event: the incarnation, and whether it is suspected.
pub type Opinion<'a> = &'a dyn Fn(&AnyEvent) -> Option<(Incarnation, bool)>;

#[derive(Default)]
struct Observed {
    up: BTreeSet<Incarnation>,
    /// Pairs of an incarnation and a peer that has connected to it and has not ended.
    joined: BTreeSet<(Incarnation, Incarnation)>,
    suspected: BTreeSet<(Incarnation, Incarnation)>,
    /// For each such pair, the time when the latest suspicion began.
    since: BTreeMap<(Incarnation, Incarnation), Time>,
}

fn observe(trace: &SimTrace, opinion: Opinion<'_>) -> Observed {
    let mut seen = Observed::default();
    for record in trace.records() {
        let me = record.incarnation;
        match &record.what {
            SimTraceEvent::Started => {
                seen.up.insert(me);
            }
            SimTraceEvent::Crashed
            | SimTraceEvent::Failed(_)
            | SimTraceEvent::Superseded
            | SimTraceEvent::Stopped
            | SimTraceEvent::Marked(super::HUNG) => {
                seen.up.remove(&me);
            }
            SimTraceEvent::Joined(incarnation) => {
                seen.joined.insert((me, *incarnation));
            }
            SimTraceEvent::Ended(incarnation, _) => {
                seen.joined.remove(&(me, *incarnation));
            }
            SimTraceEvent::Published(event) => {
                if let Some((incarnation, suspected)) = opinion(event) {
                    if suspected {
                        seen.suspected.insert((me, incarnation));
                        seen.since.insert((me, incarnation), record.at);
                    } else {
                        seen.suspected.remove(&(me, incarnation));
                    }
                }
            }
            _ => {}
        }
    }
    seen
}

/// Checks strong completeness: every running incarnation that was connected to a crashed incarnation suspects it, or
/// knows that it has ended.
///
/// # Errors
/// The first crashed incarnation that is not suspected.
pub fn completeness(trace: &SimTrace, opinion: Opinion<'_>) -> Result<(), Violation> {
    let seen = observe(trace, opinion);
    let missed = seen.joined.iter().find(|(me, incarnation)| {
        seen.up.contains(me) && !seen.up.contains(incarnation) && !seen.suspected.contains(&(*me, *incarnation))
    });
    match missed {
        None => Ok(()),
        Some((me, incarnation)) => {
            let what = format!("{} crashed and {} does not suspect it", trace.name(*incarnation), trace.name(*me));
            Err(Violation::new("completeness", what))
        }
    }
}

/// Checks eventual accuracy: at the end, no running incarnation suspects another running incarnation.
/// A false suspicion that begins after `from` is also a violation, so faults must stop well before `from`.
///
/// # Errors
/// The first false suspicion.
pub fn eventual_accuracy(trace: &SimTrace, opinion: Opinion<'_>, from: Time) -> Result<(), Violation> {
    let seen = observe(trace, opinion);
    let both_up =
        |(me, incarnation): &(Incarnation, Incarnation)| seen.up.contains(me) && seen.up.contains(incarnation);
    let standing = seen.suspected.iter().find(|pair| both_up(pair) && seen.joined.contains(pair));
    let recent = seen.since.iter().find(|(pair, since)| both_up(pair) && **since > from).map(|(pair, _)| pair);
    match standing.or(recent) {
        None => Ok(()),
        Some((me, incarnation)) => {
            let what = format!("{} suspects {}, which is up", trace.name(*me), trace.name(*incarnation));
            Err(Violation::new("eventual accuracy", what))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::event::Event;
    use crate::base::id::NodeId;

    #[derive(Debug)]
    struct Suspects(Incarnation, bool);

    impl Event for Suspects {
        const NAME: &'static str = "suspects";
    }

    fn opinion(event: &AnyEvent) -> Option<(Incarnation, bool)> {
        event.get::<Suspects>().map(|suspects| (suspects.0, suspects.1))
    }

    fn two(crashed: bool, suspected: &[bool]) -> SimTrace {
        let (a, b) = (Incarnation::new(NodeId::from_name("a"), 1), Incarnation::new(NodeId::from_name("b"), 1));
        let mut trace = SimTrace::with_nodes(&["a", "b"]);
        for (incarnation, what) in
            [(a, SimTraceEvent::Started), (b, SimTraceEvent::Started), (a, SimTraceEvent::Joined(b))]
        {
            trace.push(Time(0), incarnation, what);
        }
        if crashed {
            trace.push(Time(1), b, SimTraceEvent::Crashed);
        }
        for (at, suspected) in suspected.iter().enumerate() {
            trace.push(Time(2 + at as u64), a, SimTraceEvent::Published(AnyEvent::new(Suspects(b, *suspected))));
        }
        trace
    }

    #[test]
    fn the_crashed_are_suspected() {
        assert_eq!(completeness(&two(true, &[true]), &opinion), Ok(()));
        assert!(completeness(&two(true, &[]), &opinion).is_err());
        assert!(completeness(&two(true, &[true, false]), &opinion).is_err());
    }

    #[test]
    fn those_that_are_up_are_not_for_ever() {
        assert_eq!(eventual_accuracy(&two(false, &[true, false]), &opinion, Time(9)), Ok(()));
        assert!(eventual_accuracy(&two(false, &[true]), &opinion, Time(9)).is_err());
        assert!(eventual_accuracy(&two(false, &[true, false]), &opinion, Time(1)).is_err(), "a mistake after `from`");
        assert_eq!(eventual_accuracy(&two(true, &[true]), &opinion, Time(1)), Ok(()));
    }
}
