use super::verdict::State;
use super::*;
use crate::base::id::{Incarnation, Kind, MessageId, NodeId};
use crate::base::trace::{TimeBase, TraceEnd, TraceEvent, TraceHeader, TraceRecord};

const NAMES: [&str; 3] = ["alpha", "beta", "gamma"];

fn first(name: &str) -> Incarnation {
    Incarnation::new(NodeId::from_name(name), 1)
}

fn record(ms: u64, name: &str, what: TraceEvent) -> TraceRecord {
    TraceRecord { at: ms * 1_000_000, incarnation: first(name), what }
}

fn start(ms: u64, name: &str, number: u64) -> TraceRecord {
    let started = record(ms, name, TraceEvent::Started { name: name.into(), voter: true });
    TraceRecord { incarnation: Incarnation::new(first(name).node, number), ..started }
}

/// Returns a run of 9 s in which alpha broadcasts `m1` after one second.
fn run(receivers: &[&str], more: &[TraceRecord]) -> Trace {
    let id = MessageId { origin: first("alpha"), delivery: Kind::of("uniform"), batch: 1, index: 0 };
    let delivered = TraceEvent::Delivered { id, body: "m1".into(), stamp: Default::default() };
    let mut records = NAMES.map(|name| start(0, name, 1)).to_vec();
    records.push(record(1000, "alpha", TraceEvent::Broadcast { via: "uniform".into(), to: None, body: "m1".into() }));
    records.extend(receivers.iter().map(|name| record(1010, name, delivered.clone())));
    records.extend_from_slice(more);
    records.push(record(9000, "beta", TraceEvent::Healed));
    records.sort_by_key(|record| record.at);
    Trace { header: TraceHeader::new(TimeBase::Virtual, 0, ""), records, tail: TraceEnd::Finished }
}

#[track_caller]
fn expect(trace: &Trace, state: State, headline: &str) {
    let verdict = Replay::of(trace).verdict;
    assert_eq!((verdict.state, verdict.headline.as_str()), (state, headline));
}

#[test]
fn a_missing_delivery_is_a_loss_only_if_the_node_was_seen_to_stay_up() {
    let calm = "Three nodes ran for 9.0 s, and none went down.";
    expect(&run(&NAMES, &[]), State::Well, calm);
    expect(&run(&NAMES[..2], &[]), State::Down, "m1 was lost: gamma never got it.");
    for (what, state, headline) in [
        (TraceEvent::Crashed, State::Well, "gamma crashed at 1.20 s, and stayed down."),
        (TraceEvent::Stopped, State::Unknown, calm),
        (TraceEvent::Paused, State::Unknown, "gamma was paused for 7.8 s."),
        (TraceEvent::Cut, State::Unknown, "The recording of gamma breaks off at 1.20 s."),
        (TraceEvent::Dropped { records: 1 }, State::Unknown, "The recording of gamma has a gap at 1.20 s."),
    ] {
        expect(&run(&NAMES[..2], &[record(1200, "gamma", what)]), state, headline);
    }
    let crash = [record(1001, "alpha", TraceEvent::Crashed), start(3400, "alpha", 2)];
    expect(&run(&[], &crash), State::Look, "alpha crashed, and was back after 2.4 s.");
}

#[test]
fn a_failed_or_incomplete_run_is_never_green() {
    let mut failed = run(&NAMES, &[]);
    failed.header.violation = Some("order is violated: m2 came first".into());
    expect(&failed, State::Down, "order is violated.");
    expect(&Trace { tail: TraceEnd::Torn, ..run(&NAMES, &[]) }, State::Unknown, "The recording breaks off at 9.00 s.");
    expect(&Trace { records: Vec::new(), ..run(&[], &[]) }, State::Unknown, "The recording shows no start of a node.");
    let stranger = record(5, "alpha", TraceEvent::Joined { peer: first("delta") });
    expect(&run(&NAMES, &[stranger]), State::Unknown, "One node of this run was not recorded.");
    let mut two_runs = run(&NAMES, &NAMES.map(|name| record(2000, name, TraceEvent::Stopped)));
    two_runs.records.push(start(9000, "alpha", 2));
    two_runs.header.clock = TimeBase::Wall;
    expect(&two_runs, State::Unknown, "These files are of different runs, or all nodes were restarted.");
}

#[test]
fn partitions_are_told_with_their_direction() {
    for (paths, headline) in [
        (&[(2, 0), (2, 1)][..], "Nobody heard gamma for 7.0 s."),
        (&[(0, 2), (1, 2)], "gamma heard nobody for 7.0 s."),
        (&[(0, 1)], "beta could not hear alpha for 7.0 s."),
        (&[(2, 0), (2, 1), (0, 2), (1, 2)], "gamma was cut off from alpha and beta for 7.0 s."),
        (&[(2, 0), (2, 1), (0, 2), (1, 2), (0, 1), (1, 0)], "The cluster was in three parts for 7.0 s."),
        (&[(0, 1), (1, 2)], "2 paths between the nodes were blocked for 7.0 s."),
    ] {
        let block =
            |&(from, to): &(usize, usize)| record(2000, NAMES[from], TraceEvent::Parted { to: first(NAMES[to]).node });
        expect(&run(&NAMES, &paths.iter().map(block).collect::<Vec<_>>()), State::Well, headline);
    }
}

#[test]
fn a_repeated_delivery_makes_no_message_late() {
    let repeated = TraceRecord { at: 5_000_000_000, ..run(&NAMES, &[]).records.remove(4) };
    assert!(matches!(repeated.what, TraceEvent::Delivered { .. }));
    assert_eq!(Replay::of(&run(&NAMES, &[repeated])).outcomes[0].took, Some(10_000_000));
}

#[test]
fn one_fact_is_one_step() {
    let peer = first("gamma");
    let pause = [
        record(2000, "gamma", TraceEvent::Paused),
        record(3000, "alpha", TraceEvent::Suspected { peer }),
        record(3100, "beta", TraceEvent::Suspected { peer }),
        record(4000, "gamma", TraceEvent::Resumed),
        record(4100, "alpha", TraceEvent::Restored { peer }),
        record(4200, "beta", TraceEvent::Restored { peer }),
    ];
    let replay = Replay::of(&run(&NAMES, &pause));
    let steps: Vec<_> = replay.steps.iter().map(|step| (step.at / 1_000_000, step.text.as_str())).collect();
    let expected = [
        (0, "Three nodes start"),
        (2000, "gamma is paused"),
        (3000, "The others suspect gamma"),
        (4000, "gamma runs again"),
        (4200, "gamma is no longer suspected"),
    ];
    assert_eq!((steps.as_slice(), replay.opening), (&expected[..], 3_000_000_000));
}

#[test]
fn text_from_a_trace_is_never_markup() {
    let evil = "</script><evil><!--";
    let broadcast = TraceEvent::Broadcast { via: evil.into(), to: None, body: evil.into() };
    let failure = TraceEvent::Failed { why: evil.into() };
    let mut trace = run(&[], &[start(0, evil, 1), record(1, evil, broadcast), record(2, evil, failure)]);
    trace.header =
        TraceHeader { about: evil.into(), command: Some(evil.into()), violation: Some(evil.into()), ..trace.header };
    let page = Replay::of(&trace).html();
    assert!(!page.contains("<evil") && !page.contains("%%"));
    assert_eq!(page.matches("</script>").count(), 2);
}
