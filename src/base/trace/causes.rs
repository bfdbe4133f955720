//! Matches the effects in a trace to their causes.

use super::{FrameId, TraceEvent, TraceLane, TraceRecord};
use crate::base::id::{Incarnation, Kind, MessageId};
use std::collections::BTreeMap;

/// Returns the index of the matching broadcast for each delivery record, and `None` for other records.
///
/// A broadcast is recorded before it has an id, so matching uses origin, delivery and body. Messages that are equal in
/// all three are matched in order: the lowest id belongs to the first broadcast.
/// The result is exact if all bodies are unique, as in runs that are made for checking.
/// With equal bodies, an undelivered message shifts the matches of later messages.
pub fn match_deliveries(records: &[TraceRecord]) -> Vec<Option<usize>> {
    type Key<'a> = (Incarnation, Kind, &'a str);
    let mut broadcasts: BTreeMap<Key<'_>, Vec<usize>> = BTreeMap::new();
    let mut ids: BTreeMap<Key<'_>, Vec<MessageId>> = BTreeMap::new();
    for (place, record) in records.iter().enumerate() {
        match &record.what {
            TraceEvent::Broadcast { via, body, .. } => {
                broadcasts.entry((record.incarnation, Kind::of(via), body)).or_default().push(place);
            }
            TraceEvent::Delivered { id, body, .. } => ids.entry((id.origin, id.delivery, body)).or_default().push(*id),
            _ => {}
        }
    }
    for ids in ids.values_mut() {
        ids.sort_unstable();
        ids.dedup();
    }
    let pair = |record: &TraceRecord| {
        let TraceEvent::Delivered { id, body, .. } = &record.what else { return None };
        let key = (id.origin, id.delivery, body.as_str());
        let (places, rank) = (broadcasts.get(&key)?, ids.get(&key)?.binary_search(id).ok()?);
        places.get(rank).or(places.last()).copied()
    };
    records.iter().map(pair).collect()
}

/// Returns the index of the matching send record for each frame arrival, and `None` for other records.
/// A retransmitted frame matches its last send before the arrival.
pub fn match_arrivals(records: &[TraceRecord]) -> Vec<Option<usize>> {
    let mut sent: BTreeMap<(Incarnation, Incarnation, TraceLane, u64), Vec<usize>> = BTreeMap::new();
    for (place, record) in records.iter().enumerate() {
        if let TraceEvent::Sent(FrameId { peer, lane, number, .. }) = record.what {
            sent.entry((record.incarnation, peer, lane, number)).or_default().push(place);
        }
    }
    let pair = |record: &TraceRecord| {
        let TraceEvent::Arrived(FrameId { peer, lane, number, .. }) = record.what else { return None };
        let places = sent.get(&(peer, record.incarnation, lane, number))?;
        places.iter().rev().find(|place| records[**place].at <= record.at).or(places.first()).copied()
    };
    records.iter().map(pair).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::NodeId;
    use crate::base::trace::TraceTimestamps;

    #[test]
    fn equal_bodies_are_paired_in_the_order_of_their_ids() {
        let incarnation = Incarnation::new(NodeId(1), 1);
        let id = |batch| MessageId { origin: incarnation, delivery: Kind::of("uniform"), batch, index: 0 };
        let broadcast = || TraceEvent::Broadcast { via: "uniform".into(), to: None, body: "m".into() };
        let delivered =
            |batch| TraceEvent::Delivered { id: id(batch), body: "m".into(), stamp: TraceTimestamps::default() };
        let whats = [broadcast(), broadcast(), delivered(5), delivered(2), delivered(2), delivered(9)];
        let records = whats.map(|what| TraceRecord { at: 0, incarnation, what });
        assert_eq!(
            match_deliveries(&records),
            [None, None, Some(1), Some(0), Some(0), Some(1)],
            "a third id is made up"
        );
    }

    #[test]
    fn an_arrival_is_of_the_last_sending_before_it() {
        let [a, b] = [1, 2].map(|node| Incarnation::new(NodeId(node), 1));
        let frame = |peer| FrameId { peer, lane: TraceLane::Data, number: 1, component: 0, bytes: 1 };
        let records = [
            TraceRecord { at: 1, incarnation: a, what: TraceEvent::Sent(frame(b)) },
            TraceRecord { at: 5, incarnation: a, what: TraceEvent::Sent(frame(b)) },
            TraceRecord { at: 6, incarnation: b, what: TraceEvent::Arrived(frame(a)) },
            TraceRecord { at: 9, incarnation: a, what: TraceEvent::Sent(frame(b)) },
        ];
        assert_eq!(match_arrivals(&records), [None, None, Some(1), None]);
    }
}
