//! Tests of messages whose causes are lost or late.

use super::id;
use crate::base::id::{MessageId, NodeId};
use crate::component::Lane;
use crate::protocol::delivery::broadcast::ended_origins::CLOSED_KEPT;
use crate::protocol::delivery::broadcast::tests::cluster::Cluster;
use crate::protocol::delivery::{Delivery, GapReason, Mutant};
use std::time::Duration;

/// Starts three voters. Only n2 has the mutant.
fn three(via: Delivery, mutant: Option<Mutant>, seed: u64) -> Cluster {
    let mut cluster = Cluster::new(via, 3, seed);
    for (node, mutant) in [(0, None), (1, None), (2, mutant)] {
        cluster.mutant = mutant;
        cluster.start(node);
    }
    cluster.mutant = None;
    cluster.heal();
    cluster
}

/// The question of n0 reaches only n1. The answer of n1 reaches n2, which has had no time to pull the question.
fn answer_without_question(cluster: &mut Cluster) -> [MessageId; 2] {
    cluster.cut.insert((NodeId(0), NodeId(2)));
    let messages = [0, 1].map(|node| {
        cluster.broadcast(node, 10);
        while cluster.arrive() {}
        id(cluster.config.delivery, cluster.incarnation(node), 1)
    });
    assert_eq!(cluster.of(1).delivered, messages);
    messages
}

fn restart_both(cluster: &mut Cluster) {
    for node in [0, 1] {
        let ended = cluster.crash(node);
        cluster.lose_from(ended);
        cluster.start(node);
    }
    cluster.heal();
}

#[track_caller]
fn all_go_on(cluster: &mut Cluster) {
    (0..3).for_each(|node| cluster.broadcast(node, 10));
    cluster.heal();
    for node in 0..3 {
        let new = cluster.of(node).delivered.iter().filter(|id| cluster.incarnation(id.origin.node.0) == id.origin);
        assert_eq!(
            (new.count(), cluster.core(node).held_bytes(), cluster.core(node).origins.len()),
            (3, 0, 3),
            "n{node}"
        );
    }
}

#[test]
fn an_answer_is_lost_with_its_question() {
    for via in [Delivery::ReliableCausal, Delivery::UniformCausal] {
        for (seed, mutant) in (0..20).flat_map(|seed| [(seed, None), (seed, Some(Mutant::LostCauseSkipped))]) {
            let mut cluster = three(via, mutant, seed);
            let [_, answer] = answer_without_question(&mut cluster);
            assert_eq!(cluster.core(2).explain_message(answer), "waiting for 1 from n0");
            restart_both(&mut cluster);
            assert_eq!(cluster.of(2).delivered, Vec::from_iter(mutant.map(|_| answer)), "{via}, seed {seed}");
            if via == Delivery::UniformCausal && mutant.is_none() {
                let gaps = Vec::from_iter(cluster.of(2).gaps.iter().map(|gap| (gap.origin, gap.from, gap.to, gap.why)));
                assert_eq!(gaps, [(answer.origin, 1, 1, GapReason::NobodyHolds)]);
            }
            all_go_on(&mut cluster);
        }
    }
}

#[test]
fn an_answer_outlives_its_sender_if_the_question_does() {
    for seed in 0..20 {
        let mut cluster = three(Delivery::ReliableCausal, None, seed);
        let both = answer_without_question(&mut cluster);
        let answerer = cluster.crash(1);
        cluster.end_at(2, answerer);
        cluster.run_for(Duration::from_secs(60));
        assert_eq!(cluster.of(2).delivered, []);
        cluster.heal();
        assert_eq!(cluster.of(2).delivered, both, "seed {seed}");
    }
}

/// n2 has retired the asker without its question. A restarted n1 gets the question from the excluded asker, and answers.
/// Only the answer reaches n2, and the message that names the question is late by a minute.
#[test]
fn silence_does_not_prove_that_a_question_is_lost() {
    let via = Delivery::ReliableCausal;
    for seed in 0..20 {
        let mut cluster = three(via, None, seed);
        let asker = cluster.incarnation(0);
        cluster.cut.extend([(NodeId(0), NodeId(1)), (NodeId(0), NodeId(2))]);
        cluster.broadcast(0, 10);
        [1, 2].into_iter().for_each(|node| cluster.end_at(node, asker));
        cluster.run_for(Duration::from_secs(1));
        assert_eq!(cluster.core(2).closed.get(&asker), Some(&0));
        cluster.crash(1);
        let answerer = cluster.start(1);
        cluster.run_for(Duration::from_secs(1));
        cluster.cut = [(NodeId(0), NodeId(2)), (NodeId(1), NodeId(2))].into();
        cluster.run_for(Duration::from_secs(1));
        cluster.crash(0);
        cluster.broadcast(1, 10);
        let both = [id(via, asker, 1), id(via, answerer, 1)];
        assert_eq!(cluster.of(1).delivered, both);
        cluster.arrive_on((answerer, cluster.incarnation(2), Lane::Data as u8), 100);
        cluster.run_for(Duration::from_secs(60));
        assert_eq!(cluster.core(2).explain_message(both[1]), "waiting for 1 from n0");
        cluster.heal();
        assert_eq!(cluster.of(2).delivered, both, "seed {seed}");
    }
}

/// The second of three messages reaches nobody, and its sender crashes.
#[test]
fn a_message_is_lost_with_an_earlier_one_of_its_sender() {
    for (mutant, batches) in [(None, &[1][..]), (Some(Mutant::DeliverOnArrival), &[1, 3])] {
        let mut cluster = three(Delivery::ReliableFifo, mutant, 0);
        for is_lost in [false, true, false] {
            cluster.broadcast(0, 10);
            if is_lost {
                cluster.lose_from(cluster.incarnation(0));
            }
            while cluster.arrive() {}
        }
        restart_both(&mut cluster);
        assert_eq!(Vec::from_iter(cluster.of(2).delivered.iter().map(|id| id.batch)), batches);
        all_go_on(&mut cluster);
    }
}

/// Starts a crashed node more often than a state lists retired origins.
fn crash_loop(cluster: &mut Cluster, node: u64, uptime: Duration) {
    for start in 0..CLOSED_KEPT + 2 {
        if start > 0 {
            cluster.crash(node);
        }
        cluster.start(node);
        // First, so that its state offers n2 nothing to pull.
        cluster.link(NodeId(node), NodeId(2));
        cluster.run_for(uptime);
    }
}

/// The asker keeps restarting while the answerer is down. So all its origins retire at once, before that of the answer.
#[test]
fn a_crash_loop_does_not_hide_that_a_question_is_lost() {
    for via in [Delivery::ReliableCausal, Delivery::UniformCausal] {
        for (seed, mutant) in (0..10).flat_map(|seed| [(seed, None), (seed, Some(Mutant::ForgetsEnds))]) {
            let mut cluster = three(via, mutant, seed);
            let [question, answer] = answer_without_question(&mut cluster);
            [0, 1].into_iter().for_each(|node| _ = cluster.crash(node));
            cluster.lose_from(question.origin);
            cluster.cut.clear();
            crash_loop(&mut cluster, 0, Duration::from_secs(1));
            cluster.end_at(2, answer.origin);
            cluster.start(1);
            cluster.heal();
            assert_eq!(cluster.of(2).delivered, Vec::from_iter(mutant.map(|_| answer)), "{via}, seed {seed}");
            if mutant.is_none() {
                all_go_on(&mut cluster);
            }
        }
    }
}

/// Only n2 has the answer of n1, and waits for the question of n3. The others retire n1 without the answer, and many of
/// its successors. Then n2 gets the question, and delivers the answer. Its comment is not sent yet.
fn late_answer(mutant: Option<Mutant>, seed: u64) -> (Cluster, [MessageId; 3]) {
    let via = Delivery::ReliableCausal;
    let mut cluster = Cluster::new(via, 4, seed);
    cluster.mutant = mutant;
    let nodes = [0, 1, 2, 3].map(|node| cluster.start(node));
    let [question, answer, comment] = [3, 1, 2].map(|node| id(via, nodes[node], 1));
    cluster.heal();
    // No time passes, so n2 pulls nothing.
    cluster.unheard = vec![(3, 2), (1, 0), (1, 3), (2, 0), (2, 3)];
    for node in [3, 1] {
        cluster.broadcast(node, 10);
        cluster.run_for(Duration::ZERO);
    }
    cluster.crash(1);
    [0, 2, 3].into_iter().for_each(|node| cluster.end_at(node, answer.origin));
    cluster.run_for(Duration::ZERO);
    // The report of n2 overtakes its relay.
    [0, 3].into_iter().for_each(|node| cluster.arrive_on((nodes[2], nodes[node], Lane::Control as u8), 100));
    cluster.unheard.truncate(1);
    crash_loop(&mut cluster, 1, Duration::ZERO);
    cluster.arrive_on((nodes[3], nodes[2], Lane::Data as u8), 100);
    (cluster, [question, answer, comment])
}

#[test]
fn a_crash_loop_does_not_hide_a_late_answer() {
    for (seed, mutant) in (0..10).flat_map(|seed| [(seed, None), (seed, Some(Mutant::ForgetsEnds))]) {
        let (mut cluster, [question, answer, comment]) = late_answer(mutant, seed);
        cluster.unheard.clear();
        cluster.broadcast(2, 10);
        cluster.heal();
        assert_eq!(cluster.of(2).delivered, [question, answer, comment], "seed {seed}");
        let expected = if mutant.is_none() { vec![question, answer, comment] } else { vec![question, comment] };
        assert_eq!(cluster.of(0).delivered, expected, "seed {seed}");
    }
}

/// Restarts n1 while nobody hears n2. So n1 learns only of the last retired origins, and not of the late answer.
fn restart_unaware(cluster: &mut Cluster) {
    cluster.unheard = vec![(2, 0), (2, 1), (2, 3)];
    cluster.crash(1);
    cluster.start(1);
    cluster.run_for(Duration::ZERO);
}

fn n0_hears_of_the_answer(cluster: &mut Cluster) {
    cluster.arrive_on((cluster.incarnation(2), cluster.incarnation(0), Lane::Control as u8), 1000);
}

#[test]
fn a_state_without_its_origin_does_not_hide_a_late_answer() {
    for seed in 0..5 {
        let (mut cluster, [question, answer, _]) = late_answer(None, seed);
        n0_hears_of_the_answer(&mut cluster);
        cluster.cut.insert((NodeId(0), NodeId(1)));
        cluster.cut.insert((NodeId(0), NodeId(3)));
        restart_unaware(&mut cluster);
        cluster.heal();
        cluster.unheard.clear();
        cluster.heal();
        assert_eq!(cluster.of(0).delivered, [question, answer], "seed {seed}");
    }
}

/// n1 tells n0 that the origin is retired, without its end, as versions before 0.3.0 do. n2 passes the answer only to n3,
/// and crashes.
#[test]
fn a_voter_that_knows_no_end_does_not_hide_a_late_answer() {
    for seed in 0..5 {
        let (mut cluster, [question, answer, _]) = late_answer(None, seed);
        cluster.mutant = Some(Mutant::ForgetsEnds);
        restart_unaware(&mut cluster);
        n0_hears_of_the_answer(&mut cluster);
        cluster.unheard = vec![(2, 0), (3, 0)];
        cluster.heal();
        let holder = cluster.crash(2);
        [0, 1, 3].into_iter().for_each(|node| cluster.end_at(node, holder));
        cluster.heal();
        cluster.unheard.clear();
        cluster.heal();
        for node in [3, 0] {
            assert_eq!(cluster.of(node).delivered, [question, answer], "n{node}, seed {seed}");
            assert!(!cluster.core(node).origins.contains_key(&answer.origin), "retired at n{node}, seed {seed}");
        }
    }
}

/// The restarted n1 gets the comment, which names an origin that no state lists. The answer is lost if n2 crashes.
#[test]
fn a_restarted_voter_waits_for_a_cause_that_no_state_lists() {
    for (seed, is_lost) in (0..5).flat_map(|seed| [(seed, true), (seed, false)]) {
        let (mut cluster, [_, answer, comment]) = late_answer(None, seed);
        restart_unaware(&mut cluster);
        cluster.broadcast(2, 10);
        cluster.arrive_on((comment.origin, cluster.incarnation(1), Lane::Data as u8), 100);
        if is_lost {
            cluster.crash(2);
            [0, 1, 3].into_iter().for_each(|node| cluster.end_at(node, comment.origin));
        }
        cluster.unheard.clear();
        cluster.heal();
        for node in [0, 1, 3] {
            let delivered = cluster.of(node).delivered.iter().copied().filter(|id| [answer, comment].contains(id));
            let expected = if is_lost { vec![] } else { vec![answer, comment] };
            assert_eq!(Vec::from_iter(delivered), expected, "n{node}, seed {seed}");
            assert_eq!(cluster.core(node).held_bytes(), 0, "n{node}, seed {seed}");
        }
    }
}

#[test]
fn a_restarted_voter_reports_the_messages_of_a_retired_origin() {
    for via in [Delivery::ReliableFifo, Delivery::UniformCausal] {
        let mut cluster = three(via, None, 0);
        let sender = cluster.incarnation(0);
        cluster.broadcast(0, 10);
        for node in [0, 2] {
            cluster.heal();
            cluster.crash(node);
            cluster.start(node);
        }
        cluster.heal();
        let gaps = Vec::from_iter(cluster.of(2).gaps.iter().map(|gap| (gap.origin, gap.from, gap.to)));
        assert_eq!(gaps, [(sender, 1, 1)], "{via}");
    }
}
