//! Checks the delivery order of each receiving incarnation. The check keeps one number per origin, the *floor*: the
//! highest broadcast of that origin in the past of all messages delivered so far. A message at or below its floor is
//! out of order.
//!
//! Delivering the nth broadcast of an origin raises its floor to n (FIFO). Causal order also raises the floors,
//! recursively, for all messages that the origin delivered before that broadcast. Each origin's history is read once
//! per receiver, so the cost is the number of incarnations times the number of deliveries.

use super::history::{HistoryEvent, LifelineNumber, NodeHistory, RecordedMessage};
use crate::protocol::delivery::Order;

/// The messages that `receiver` delivered out of `order`, duplicates excluded.
pub(super) fn out_of_order(incarnations: &[NodeHistory], receiver: &NodeHistory, order: Order) -> Vec<RecordedMessage> {
    if order == Order::None {
        return Vec::new();
    }
    let mut first: Vec<(LifelineNumber, u32, usize)> = deliveries(receiver).map(|(at, (o, n))| (o, n, at)).collect();
    first.sort_unstable();
    let seen_before = |origin, n, at| {
        let found = first.partition_point(|entry| *entry < (origin, n, 0));
        first.get(found).is_some_and(|(o, m, earliest)| (*o, *m) == (origin, n) && *earliest < at)
    };
    let mut past =
        CausalPast { incarnations, order, floor: vec![0; incarnations.len()], walked: vec![0; incarnations.len()] };
    let mut late = Vec::new();
    for (at, (origin, n)) in deliveries(receiver) {
        if n <= past.floor[usize::from(origin)] && !seen_before(origin, n, at) {
            late.push((origin, n));
        }
        past.include((origin, n));
    }
    late
}

fn deliveries(history: &NodeHistory) -> impl Iterator<Item = (usize, RecordedMessage)> {
    history.events.iter().enumerate().filter_map(|(at, event)| match event {
        HistoryEvent::Delivered(origin, n) => Some((at, (*origin, *n))),
        _ => None,
    })
}

struct CausalPast<'a> {
    incarnations: &'a [NodeHistory],
    order: Order,
    floor: Vec<u32>,
    /// How far each origin's history is included.
    walked: Vec<usize>,
}

impl CausalPast<'_> {
    /// Includes a message and its past.
    fn include(&mut self, message: RecordedMessage) {
        let mut open = vec![message];
        while let Some((origin, n)) = open.pop() {
            let origin = usize::from(origin);
            if n <= self.floor[origin] {
                continue;
            }
            self.floor[origin] = n;
            if self.order != Order::Causal {
                continue;
            }
            let events = &self.incarnations[origin].events;
            // A killed origin's history may end before its nth broadcast.
            // All its recorded events then precede that broadcast.
            while let Some(event) = events.get(self.walked[origin]) {
                if matches!(event, HistoryEvent::Broadcast(m) if *m > n) {
                    break;
                }
                self.walked[origin] += 1;
                match *event {
                    HistoryEvent::Broadcast(m) if m == n => break,
                    HistoryEvent::Delivered(o, m) => open.push((o, m)),
                    HistoryEvent::Broadcast(_) | HistoryEvent::Refused(_) => {}
                }
            }
        }
    }
}
