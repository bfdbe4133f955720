//! Verdicts on histories written by hand: a good run, and one planted defect
//! each.

use super::*;
use crate::base::id::{Incarnation, NodeId};
use crate::cli::records::{DeliveryRecord, HistoryRecord, PeerState, header};

const ALPHA: Incarnation = Incarnation { node: NodeId(1), number: crate::base::id::IncarnationNumber(10) };
const BETA: Incarnation = Incarnation { node: NodeId(2), number: crate::base::id::IncarnationNumber(20) };
const GAMMA: Incarnation = Incarnation { node: NodeId(3), number: crate::base::id::IncarnationNumber(30) };

fn b(n: u64) -> HistoryRecord {
    HistoryRecord::Broadcast { n }
}

fn d(origin: Incarnation, n: u64) -> HistoryRecord {
    HistoryRecord::Delivered(DeliveryRecord { origin, batch: n, index: 0, payload: Some((origin, n)) })
}

/// Alpha broadcasts 1, which beta delivers before it broadcasts its own 1;
/// alpha then broadcasts 2.
fn good() -> Vec<(Incarnation, Vec<HistoryRecord>)> {
    vec![
        (ALPHA, vec![b(1), d(ALPHA, 1), d(BETA, 1), b(2), d(ALPHA, 2), HistoryRecord::End]),
        (BETA, vec![d(ALPHA, 1), b(1), d(BETA, 1), d(ALPHA, 2), HistoryRecord::End]),
        (GAMMA, vec![d(ALPHA, 1), d(BETA, 1), d(ALPHA, 2), HistoryRecord::End]),
    ]
}

fn verdict(delivery: Delivery, run: &[(Incarnation, Vec<HistoryRecord>)]) -> (Verdict, Vec<&'static str>) {
    let mut histories = Histories::default();
    for (incarnation, records) in run {
        let number = histories.open(&header(*incarnation, &format!("node{}", incarnation.node.0), delivery)).unwrap();
        histories.add(number, &HistoryRecord::Voters(3)).unwrap();
        for record in records {
            histories.add(number, record).unwrap();
        }
    }
    let (verdict, _, findings) = judge(&histories, None);
    (verdict, findings.into_iter().map(|finding| finding.finding).collect())
}

/// The counts lost, duplicated, out of order, and the sorts of findings.
fn counts(delivery: Delivery, run: &[(Incarnation, Vec<HistoryRecord>)]) -> (u64, u64, u64, Vec<&'static str>) {
    let (verdict, findings) = verdict(delivery, run);
    assert_eq!(verdict.ok(), findings.iter().all(|finding| *finding == "unjudged"));
    (verdict.lost, verdict.duplicated, verdict.out_of_order, findings)
}

#[test]
fn a_good_run_is_ok_and_the_keys_stand_in_order() {
    let (verdict, findings) = verdict(Delivery::UniformCausal, &good());
    assert_eq!(findings, Vec::<&str>::new());
    assert_eq!(
        serde_json::to_string(&verdict).unwrap(),
        "{\"verdict\":\"ok\",\"nodes\":3,\"broadcasts\":3,\"deliveries\":9,\"lost\":0,\"duplicated\":0,\
         \"out_of_order\":0,\"suspected\":0,\"restored\":0,\"rss_bytes_max\":0}"
    );
}

#[test]
fn a_run_that_no_node_has_survived_is_not_ok() {
    let mut run = good();
    run.iter_mut().for_each(|(_, records)| _ = records.pop());
    let (verdict, findings) = verdict(Delivery::Uniform, &run);
    assert_eq!((verdict.verdict, findings), ("failed", vec!["unjudged"]));
}

#[test]
fn a_node_that_was_stopped_owes_later_messages_only_if_nobody_has_seen_it_leave_before_them() {
    for (left_at, lost) in [(3, 0), (4, 1)] {
        let mut run = good();
        run[2].1.remove(2);
        run[0].1.insert(left_at, HistoryRecord::Peer { incarnation: GAMMA, standing: PeerState::Left });
        assert_eq!(counts(Delivery::Uniform, &run).0, lost);
    }
}

#[test]
fn a_lost_message_is_caught() {
    let mut run = good();
    run[2].1.remove(1);
    assert_eq!(counts(Delivery::UniformCausal, &run), (1, 0, 0, vec!["lost"]));
}

#[test]
fn a_broadcast_that_no_one_delivered_is_lost() {
    let mut run = good();
    run[0].1.insert(5, b(3));
    let lost = counts(Delivery::UniformCausal, &run);
    assert_eq!(lost, (1, 0, 0, vec!["lost"; 3]));
    // A rejected broadcast does not count.
    run[0].1.insert(6, HistoryRecord::Refused { n: 3 });
    assert_eq!(counts(Delivery::UniformCausal, &run), (0, 0, 0, vec![]));
}

#[test]
fn a_duplicated_message_is_caught_and_is_not_called_out_of_order() {
    let mut run = good();
    run[1].1.insert(4, d(ALPHA, 1));
    assert_eq!(counts(Delivery::UniformCausal, &run), (0, 1, 0, vec!["duplicated"]));
}

#[test]
fn a_senders_messages_swapped_are_caught_where_an_order_is_promised() {
    let mut run = good();
    run[2].1 = vec![d(ALPHA, 2), d(ALPHA, 1), d(BETA, 1), HistoryRecord::End];
    assert_eq!(counts(Delivery::UniformFifo, &run), (0, 0, 1, vec!["out_of_order"]));
    assert_eq!(counts(Delivery::Uniform, &run), (0, 0, 0, vec![]));
    // Beta's message is also in the causal past of alpha's second message.
    assert_eq!(counts(Delivery::UniformCausal, &run), (0, 0, 2, vec!["out_of_order"; 2]));
}

#[test]
fn an_effect_before_its_cause_is_caught_by_causal_order_only() {
    let mut run = good();
    run[2].1 = vec![d(BETA, 1), d(ALPHA, 1), d(ALPHA, 2), HistoryRecord::End];
    assert_eq!(counts(Delivery::UniformCausal, &run), (0, 0, 1, vec!["out_of_order"]));
    assert_eq!(counts(Delivery::UniformFifo, &run), (0, 0, 0, vec![]));
}

#[test]
fn what_an_origin_delivered_after_a_broadcast_is_not_in_its_past() {
    let mut run = good();
    // Alpha delivered beta's message after its own first and before its own
    // second: gamma may deliver alpha's first before beta's or after it.
    run[2].1 = vec![d(ALPHA, 1), d(BETA, 1), d(ALPHA, 2), HistoryRecord::End];
    assert_eq!(counts(Delivery::UniformCausal, &run).2, 0);
    let other = Incarnation::new(NodeId(4), 40);
    run[0].1 = vec![b(1), d(other, 1), d(ALPHA, 1), d(BETA, 1), b(2), d(ALPHA, 2), HistoryRecord::End];
    run[1].1.insert(2, d(other, 1));
    run[2].1.insert(2, d(other, 1));
    run.push((other, vec![b(1), d(other, 1), d(ALPHA, 1), d(BETA, 1), d(ALPHA, 2), HistoryRecord::End]));
    assert_eq!(counts(Delivery::UniformCausal, &run), (0, 0, 0, vec![]));
}

#[test]
fn a_cause_is_followed_through_incarnations_that_delivered_only_its_effect() {
    // Alpha 1 -> beta 1 -> gamma 1. Gamma's second incarnation missed alpha 1, and delta missed beta 1.
    // Alpha 1 still arrives too late at delta.
    let again = Incarnation::new(GAMMA.node, 31);
    let run = vec![
        (ALPHA, vec![b(1), d(ALPHA, 1), d(BETA, 1), d(again, 1), HistoryRecord::End]),
        (BETA, vec![d(ALPHA, 1), b(1), d(BETA, 1), d(again, 1), HistoryRecord::End]),
        (again, vec![d(BETA, 1), b(1), d(again, 1), HistoryRecord::End]),
        (Incarnation::new(NodeId(4), 40), vec![d(again, 1), d(ALPHA, 1), HistoryRecord::End]),
    ];
    assert_eq!(verdict(Delivery::UniformCausal, &run).0.out_of_order, 1);
    assert_eq!(verdict(Delivery::UniformFifo, &run).0.out_of_order, 0);
}

#[test]
fn a_killed_incarnation_accuses_no_one_of_what_it_did_not_record() {
    let mut run = good();
    // Beta was killed: neither its end nor its last deliveries are on record.
    run[1].1.truncate(2);
    assert_eq!(counts(Delivery::UniformCausal, &run), (0, 0, 0, vec![]));
    // Its own broadcast may be missing from its records too.
    run[1].1.truncate(1);
    assert_eq!(counts(Delivery::UniformCausal, &run), (0, 0, 0, vec![]));
}

#[test]
fn what_a_killed_incarnation_delivered_binds_the_others_under_a_uniform_delivery() {
    let mut run = good();
    run[1].1 = vec![d(ALPHA, 1), b(1), d(BETA, 1), b(2), d(BETA, 2)];
    assert_eq!(counts(Delivery::UniformCausal, &run), (1, 0, 0, vec!["lost"; 2]));
    assert_eq!(counts(Delivery::ReliableCausal, &run), (0, 0, 0, vec![]));
}

#[test]
fn best_effort_owes_nothing_for_a_killed_sender() {
    let mut run = good();
    run[1].1.truncate(2);
    run[2].1.remove(1);
    assert_eq!(counts(Delivery::BestEffort, &run), (0, 0, 0, vec![]));
    assert_eq!(counts(Delivery::Reliable, &run), (1, 0, 0, vec!["lost"]));
}

#[test]
fn a_restarted_node_owes_nothing_of_what_it_missed() {
    let mut run = good();
    run[2].1.truncate(1);
    run.push((Incarnation::new(GAMMA.node, 31), vec![d(ALPHA, 2), HistoryRecord::End]));
    assert_eq!(counts(Delivery::UniformCausal, &run), (0, 0, 0, vec![]));
    // But it has to deliver something.
    run[3].1.remove(0);
    assert_eq!(counts(Delivery::UniformCausal, &run), (0, 0, 0, vec!["silent"]));
}

#[test]
fn a_message_that_nobody_broadcast_is_caught() {
    let mut run = good();
    for (_, records) in &mut run {
        records.insert(records.len() - 1, d(BETA, 2));
    }
    let (verdict, findings) = verdict(Delivery::UniformCausal, &run);
    assert!(!verdict.ok());
    assert_eq!(findings, ["created"; 3]);
}

#[test]
fn a_damaged_payload_is_caught() {
    let mut run = good();
    let damaged = HistoryRecord::Delivered(DeliveryRecord { origin: ALPHA, batch: 9, index: 0, payload: None });
    run[0].1.insert(0, damaged);
    assert_eq!(counts(Delivery::UniformCausal, &run), (0, 0, 0, vec!["damaged"]));
}

#[test]
fn a_node_without_records_and_a_run_without_any_fail() {
    let mut run = good();
    run.pop();
    assert_eq!(counts(Delivery::UniformCausal, &run).3, ["silent"]);
    assert!(!verdict(Delivery::UniformCausal, &[]).0.ok());
}

#[test]
fn suspicions_and_findings_are_counted() {
    let mut run = good();
    let peer = |standing| HistoryRecord::Peer { incarnation: BETA, standing };
    run[0].1.splice(0..0, [peer(PeerState::Suspected), peer(PeerState::Restored), peer(PeerState::Suspected)]);
    let (result, _) = verdict(Delivery::UniformCausal, &run);
    assert!(result.ok());
    assert_eq!((result.suspected, result.restored), (2, 1));
    for n in 3..20 {
        run[0].1.insert(0, b(n));
    }
    let (result, findings) = verdict(Delivery::Uniform, &run);
    assert_eq!(result.lost, 17);
    assert_eq!(findings.len(), LISTED_MAX + 1);
}

#[test]
fn a_restarted_node_may_begin_late_but_must_not_stop_hearing() {
    for (heard, lost) in [(2, 0), (1, 1)] {
        let mut run = good();
        run[2].1.clear();
        run.push((Incarnation::new(GAMMA.node, 31), vec![d(ALPHA, heard), HistoryRecord::End]));
        assert_eq!(counts(Delivery::Reliable, &run).0, lost);
    }
}

#[test]
fn a_restarted_node_owes_what_is_sent_after_it_has_connected() {
    let again = Incarnation::new(GAMMA.node, 31);
    // Alpha broadcasts three times, and meets the new gamma after `met_after` of them.
    let findings = |met_after: Option<usize>, heard: &[u64], speaks: bool| {
        let ending = |heard: &[u64]| {
            let delivered = heard.iter().map(|n| d(ALPHA, *n)).chain(speaks.then(|| d(again, 1)));
            Vec::from_iter(delivered.chain([HistoryRecord::End]))
        };
        let mut alpha = [vec![b(1), b(2), b(3)], ending(&[1, 2, 3])].concat();
        if let Some(at) = met_after {
            alpha.insert(at, HistoryRecord::Peer { incarnation: again, standing: PeerState::Joined });
        }
        let gamma = [Vec::from_iter(speaks.then(|| b(1))), ending(heard)].concat();
        counts(Delivery::Reliable, &[(ALPHA, alpha), (BETA, ending(&[1, 2, 3])), (GAMMA, vec![]), (again, gamma)]).3
    };
    for speaks in [false, true] {
        assert_eq!(findings(None, &[], speaks), ["silent"]);
        assert_eq!(findings(Some(2), &[], speaks), ["lost", "silent"]);
        assert_eq!(findings(Some(0), &[1, 3], speaks), ["lost"]);
        assert!(findings(Some(3), &[], speaks).is_empty());
        assert!(findings(Some(1), &[2, 3], speaks).is_empty());
    }
}
