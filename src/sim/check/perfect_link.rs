//! Perfect links: messages between two incarnations arrive exactly once and in order, and no other messages arrive.
//!
//! Checks blocks that the sender numbers from 1, separately for each peer incarnation and lane.
//!
//! - *No creation*: each received block was sent by exactly that incarnation of the peer.
//! - *No duplication*, *link order*: the received numbers are consecutive in the trace.
//! - *Reliable delivery*: all blocks arrive if both incarnations are up at the end. Blocks for an ended incarnation may
//!   be lost.

use super::Violation;
use crate::base::event::AnyEvent;
use crate::base::id::Incarnation;
use crate::component::Lane;
use crate::sim::trace::{SimTrace, SimTraceEvent};
use std::collections::{BTreeMap, BTreeSet};

/// A block that its publisher sent or received.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct Passed {
    /// True if the block was sent, false if it was received.
    pub sent: bool,
    /// The receiver of a sent block, or the sender of a received block.
    pub peer: Incarnation,
    /// The lane that carried the block.
    pub lane: Lane,
    /// Sequence number, starting at 1 for each combination of sender, receiver and lane.
    pub number: u64,
}

/// Checks the properties of perfect links.
///
/// # Errors
/// The first block that violates a property.
pub fn perfect_link(trace: &SimTrace, passed: &dyn Fn(&AnyEvent) -> Option<Passed>) -> Result<(), Violation> {
    let mut up = BTreeSet::new();
    // By sender, receiver and lane: how many were sent, and received.
    let mut sent: BTreeMap<(Incarnation, Incarnation, Lane), u64> = BTreeMap::new();
    let mut received: BTreeMap<(Incarnation, Incarnation, Lane), u64> = BTreeMap::new();
    for record in trace.records() {
        let me = record.incarnation;
        match &record.what {
            SimTraceEvent::Started => drop(up.insert(me)),
            SimTraceEvent::Crashed | SimTraceEvent::Failed(_) | SimTraceEvent::Superseded | SimTraceEvent::Stopped => {
                up.remove(&me);
            }
            SimTraceEvent::Published(event) => match passed(event) {
                Some(it) if it.sent => drop(sent.insert((me, it.peer, it.lane), it.number)),
                Some(it) => {
                    let flow = (it.peer, me, it.lane);
                    let violated = |property| {
                        let (to, from) = (trace.name(me), trace.name(it.peer));
                        let what = format!("{to} receives number {} of {from} on the lane {:?}", it.number, it.lane);
                        Err(Violation::new(property, what))
                    };
                    let last = received.entry(flow).or_insert(0);
                    match it.number {
                        n if sent.get(&flow).is_none_or(|sent| *sent < n) => return violated("link no creation"),
                        n if n <= *last => return violated("link no duplication"),
                        n if n > *last + 1 => return violated("link order"),
                        n => *last = n,
                    }
                }
                None => {}
            },
            _ => {}
        }
    }
    let lost = sent.iter().find(|(flow, sent)| {
        up.contains(&flow.0) && up.contains(&flow.1) && received.get(flow).copied().unwrap_or(0) < **sent
    });
    match lost {
        None => Ok(()),
        Some(((from, to, lane), sent)) => {
            let got = received.get(&(*from, *to, *lane)).copied().unwrap_or(0);
            let (from, to) = (trace.name(*from), trace.name(*to));
            let what = format!("{from} sent {to} {sent} blocks on the lane {lane:?}, which received {got}");
            Err(Violation::new("link reliable delivery", what))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::event::Event;
    use crate::base::id::NodeId;
    use crate::base::time::Time;

    #[derive(Debug)]
    struct Block(Passed);

    impl Event for Block {
        const NAME: &'static str = "block";
    }

    /// `a` sends `b` the numbers up to `sent`; `b` receives these, and is up.
    fn judge(sent: u64, received: &[u64], up: bool) -> Result<(), &'static str> {
        let [a, b] = ["a", "b"].map(|name| Incarnation::new(NodeId::from_name(name), 1));
        let mut trace = SimTrace::with_nodes(&["a", "b"]);
        let block = |sent, peer, number| {
            SimTraceEvent::Published(AnyEvent::new(Block(Passed { sent, peer, lane: Lane::Data, number })))
        };
        trace.push(Time(0), a, SimTraceEvent::Started);
        trace.push(Time(0), b, SimTraceEvent::Started);
        (1..=sent).for_each(|number| trace.push(Time(1), a, block(true, b, number)));
        received.iter().for_each(|number| trace.push(Time(2), b, block(false, a, *number)));
        if !up {
            trace.push(Time(3), b, SimTraceEvent::Crashed);
        }
        let passed = |event: &AnyEvent| event.get::<Block>().map(|block| block.0);
        perfect_link(&trace, &passed).map_err(|violation| violation.property)
    }

    #[test]
    fn each_property_by_its_name() {
        assert_eq!(judge(3, &[1, 2, 3], true), Ok(()));
        assert_eq!(judge(3, &[1, 2, 3, 4], true), Err("link no creation"));
        assert_eq!(judge(3, &[1, 2, 2, 3], true), Err("link no duplication"));
        assert_eq!(judge(3, &[1, 3, 2], true), Err("link order"));
        assert_eq!(judge(3, &[1, 2], true), Err("link reliable delivery"));
        assert_eq!(judge(3, &[1, 2], false), Ok(()), "owed to nobody");
    }
}
