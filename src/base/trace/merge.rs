//! Merges several traces of one run. The records of each incarnation keep their order, and a cause precedes its effect
//! even if the nodes' clocks disagree.
//!
//! All other records are ordered by time. Across machines, this order is only as accurate as the clocks, so no checker
//! relies on it.

use super::causes::{match_arrivals, match_deliveries};
use super::{TimeBase, Trace, TraceEnd, TraceEvent, TraceHeader, TraceRecord};
use crate::base::id::{Incarnation, NodeId};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

/// Merges traces of one run. Where a node's recording breaks off (its process
/// was killed), that is marked: [`TraceEvent::Cut`].
///
/// # Errors
/// `traces` is empty, or contains a simulated trace together with other traces.
pub fn merge(traces: Vec<Trace>) -> Result<Trace, String> {
    if traces.len() > 1 && traces.iter().any(|trace| trace.header.clock == TimeBase::Virtual) {
        return Err("a simulated world is one trace: it cannot be merged with others".into());
    }
    let epoch = traces.iter().map(|trace| trace.header.epoch_unix_ns).min().ok_or("no trace was given")?;
    let mut header = TraceHeader { epoch_unix_ns: epoch, kinds: Vec::new(), ..traces[0].header.clone() };
    let mut streams: Vec<Vec<TraceRecord>> = Vec::new();
    let mut tail = TraceEnd::Finished;
    let several = traces.len() > 1;
    let mut abouts = Vec::new();
    for mut trace in traces {
        header.kinds.append(&mut trace.header.kinds);
        header.command = header.command.or(trace.header.command.take());
        let later = trace.header.epoch_unix_ns - epoch;
        trace.records.iter_mut().for_each(|record| record.at = record.at.saturating_add(later));
        match trace.header.clock {
            TimeBase::Wall => trace.records.extend(cut(&trace)),
            TimeBase::Virtual => tail = trace.tail,
        }
        if !abouts.contains(&trace.header.about) {
            abouts.push(trace.header.about); // a node that was restarted has several traces
        }
        streams.push(trace.records);
    }
    header.kinds.sort();
    header.kinds.dedup();
    if several {
        header.about = abouts.join(", ");
        let most = (0..=200).rev().find(|at| header.about.is_char_boundary(*at)).unwrap_or(0);
        header.about.truncate(most);
    }
    let records = if several { interleaved(streams) } else { streams.concat() };
    Ok(Trace { header, records, tail })
}

/// Returns the [`TraceEvent::Cut`] records for a trace without a footer: one for each node, because the trace may be a merged one.
fn cut(trace: &Trace) -> Vec<TraceRecord> {
    let Some(last) = trace.records.last().filter(|_| trace.tail != TraceEnd::Finished) else { return Vec::new() };
    let starts = trace.records.iter().filter(|record| matches!(record.what, TraceEvent::Started { .. }));
    let newest: BTreeMap<NodeId, Incarnation> = starts.map(|it| (it.incarnation.node, it.incarnation)).collect();
    newest.into_values().map(|incarnation| TraceRecord { at: last.at, incarnation, what: TraceEvent::Cut }).collect()
}

/// Merges the streams by time, but holds each record back until its cause has been emitted.
fn interleaved(streams: Vec<Vec<TraceRecord>>) -> Vec<TraceRecord> {
    let ends: Vec<usize> = streams
        .iter()
        .scan(0, |end, stream| {
            *end += stream.len();
            Some(*end)
        })
        .collect();
    let mut records: Vec<Option<TraceRecord>> = Vec::new();
    let causes = {
        let all = streams.concat();
        let causes: Vec<Option<usize>> = match_deliveries(&all)
            .into_iter()
            .zip(match_arrivals(&all))
            .map(|(delivery, arrival)| delivery.or(arrival))
            .collect();
        records.extend(all.into_iter().map(Some));
        causes
    };
    let mut next: Vec<usize> = ends.iter().scan(0, |start, end| Some(std::mem::replace(start, *end))).collect();
    let at = |records: &[Option<TraceRecord>], place: usize| records[place].as_ref().map_or(0, |record| record.at);
    // Streams whose next record can be emitted, earliest first. The other streams wait for the record of a cause.
    let mut ready: BinaryHeap<Reverse<(u64, usize)>> = BinaryHeap::new();
    let mut waiting: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    let mut stuck: BTreeSet<usize> = BTreeSet::new();
    let mut out = Vec::with_capacity(records.len());
    let offer = |stream: usize, place: usize, records: &[Option<TraceRecord>]| Reverse((at(records, place), stream));
    let mut queue: Vec<usize> = (0..ends.len()).collect();
    loop {
        for stream in queue.drain(..) {
            let place = next[stream];
            if place == ends[stream] {
                continue;
            }
            match causes[place].filter(|cause| records[*cause].is_some() && *cause != place) {
                Some(cause) => {
                    waiting.entry(cause).or_default().push(stream);
                    stuck.insert(stream);
                }
                None => ready.push(offer(stream, place, &records)),
            }
        }
        // Streams can wait for each other only in damaged traces. Continue with the first stream then.
        let stream = match ready.pop() {
            Some(Reverse((_, stream))) => stream,
            None => match stuck.pop_first() {
                Some(stream) => stream,
                None => return out,
            },
        };
        let place = next[stream];
        next[stream] += 1;
        waiting.values_mut().for_each(|streams| streams.retain(|other| *other != stream));
        out.extend(records[place].take());
        queue.push(stream);
        for freed in waiting.remove(&place).unwrap_or_default() {
            stuck.remove(&freed);
            queue.push(freed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::{Kind, MessageId};
    use crate::base::trace::TraceTimestamps;

    fn incarnation(name: &str) -> Incarnation {
        Incarnation::new(NodeId::from_name(name), 1)
    }

    fn live(name: &str, epoch: u64, tail: TraceEnd, whats: &[(u64, TraceEvent)]) -> Trace {
        let started = (0, TraceEvent::Started { name: name.into(), voter: true });
        let whats = [started].into_iter().chain(whats.iter().cloned());
        let records = whats.map(|(at, what)| TraceRecord { at, incarnation: incarnation(name), what });
        Trace { header: TraceHeader::new(TimeBase::Wall, epoch, name), records: records.collect(), tail }
    }

    fn broadcast() -> TraceEvent {
        TraceEvent::Broadcast { via: "uniform".into(), to: None, body: "m".into() }
    }

    fn delivered() -> TraceEvent {
        let id = MessageId { origin: incarnation("a"), delivery: Kind::of("uniform"), batch: 1, index: 0 };
        TraceEvent::Delivered { id, body: "m".into(), stamp: TraceTimestamps::default() }
    }

    #[test]
    fn a_cause_comes_before_its_effect_whatever_the_clocks_say() {
        let a = live("a", 1000, TraceEnd::Finished, &[(500, broadcast()), (600, delivered())]);
        let b = live("b", 900, TraceEnd::Finished, &[(10, delivered()), (20, TraceEvent::Stopped)]); // its clock is late
        let merged = merge(vec![b, a]).unwrap();
        let place = |incarnation: Incarnation, what: &TraceEvent| {
            merged.records.iter().position(|record| record.incarnation == incarnation && record.what == *what).unwrap()
        };
        assert!(place(incarnation("a"), &broadcast()) < place(incarnation("b"), &delivered()));
        assert!(
            place(incarnation("b"), &delivered()) < place(incarnation("b"), &TraceEvent::Stopped),
            "its own order is kept"
        );
        assert_eq!((merged.header.epoch_unix_ns, merged.records.len()), (900, 6));
        assert_eq!(merged.records[place(incarnation("a"), &broadcast())].at, 600, "counted from the earliest epoch");
    }

    #[test]
    fn where_a_recording_breaks_off_is_marked() {
        let merged = merge(vec![live("a", 1, TraceEnd::Torn, &[(5, broadcast())])]).unwrap();
        assert_eq!(merged.records.last().map(|it| (it.at, &it.what)), Some((5, &TraceEvent::Cut)));

        let both = merge(["a", "b"].map(|name| live(name, 1, TraceEnd::Finished, &[])).into()).unwrap();
        let shortened = merge(vec![Trace { tail: TraceEnd::Torn, ..both }]).unwrap();
        assert_eq!(shortened.records.iter().filter(|it| it.what == TraceEvent::Cut).count(), 2);
    }

    #[test]
    fn a_simulated_world_stands_alone() {
        let virtual_one =
            Trace { header: TraceHeader::new(TimeBase::Virtual, 0, ""), ..live("a", 0, TraceEnd::Finished, &[]) };
        assert!(merge(vec![virtual_one.clone(), live("b", 0, TraceEnd::Finished, &[])]).is_err());
        assert_eq!(merge(vec![virtual_one.clone()]), Ok(virtual_one));
        assert!(merge(Vec::new()).is_err());
    }
}
