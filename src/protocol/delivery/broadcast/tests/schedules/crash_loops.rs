//! Tests of a node that keeps restarting while another is silent, so that no origin can retire.

use super::{has, id};
use crate::base::codec::{put_head, put_item};
use crate::base::id::{Incarnation, NodeId};
use crate::component::ErasedInput;
use crate::protocol::delivery::broadcast::ended_origins::CLOSED_KEPT;
use crate::protocol::delivery::broadcast::receive::SPARE_ORIGINS;
use crate::protocol::delivery::broadcast::tests::cluster::Cluster;
use crate::protocol::delivery::inquiry::UNPROVEN_MAX;
use crate::protocol::delivery::message::Message;
use crate::protocol::delivery::{Delivery, Mutant};
use std::time::Duration;

/// Returns whether all deliver the broadcasts of all incarnations, and retire the ended origins.
fn recovers(via: Delivery, mutant: Option<Mutant>, seed: u64) -> bool {
    let mut cluster = Cluster::new(via, 3, seed);
    cluster.mutant = mutant;
    (0..3).for_each(|node| _ = cluster.start(node));
    cluster.heal();
    cluster.cut.extend([0, 1].map(|node| (NodeId(node), NodeId(2))));
    let mut sent = Vec::new();
    for _ in 0..60 {
        cluster.crash(1);
        sent.push(id(via, cluster.start(1), 1));
        cluster.broadcast(1, 10);
        cluster.run_for(Duration::from_millis(10));
    }
    cluster.heal();
    let later = [0, 2].map(|node| {
        cluster.broadcast(node, 10);
        id(via, cluster.incarnation(node), 1)
    });
    cluster.heal();
    let has_all = |node| sent.iter().chain(&later).all(|message| has(cluster.of(node), *message));
    (0..3).all(|node| has_all(node) && cluster.core(node).origins.len() == 3)
}

#[test]
fn no_origin_of_a_crash_loop_is_ignored() {
    for via in [Delivery::Reliable, Delivery::ReliableCausal, Delivery::Uniform, Delivery::UniformCausal] {
        for seed in 0..2 {
            assert_eq!(
                [None, Some(Mutant::DropsOrigins)].map(|it| recovers(via, it, seed)),
                [true, false],
                "{via}, seed {seed}"
            );
        }
    }
}

#[test]
fn a_node_without_room_for_an_origin_restarts() {
    for (origins, restarts) in [(SPARE_ORIGINS, false), (SPARE_ORIGINS + 100, true)] {
        let mut cluster = Cluster::started(Delivery::Reliable, 3, 0);
        let ack = Message::Ack((2..).take(origins).map(|number| (Incarnation::new(NodeId(2), number), 1)).collect());
        let mut block = Vec::new();
        put_item(&mut block, |out| put_head(out, &ack));
        cluster.step(NodeId(0), vec![ErasedInput::Messages { from: cluster.incarnation(1), block: block.into() }]);
        assert_eq!(cluster.reborn.contains(&NodeId(0)), restarts);
    }
}

/// n2 stores the answer of n1, but cannot get the question of n3. n1 restarts until a vector would no longer name its
/// first incarnation. Then n0 comments on the answer, and the question frees both messages on n2.
#[test]
fn a_cause_is_named_until_all_voters_have_delivered_it() {
    let via = Delivery::UniformCausal;
    for (seed, mutant) in (0..3).flat_map(|seed| [(seed, None), (seed, Some(Mutant::OldCausesUnnamed))]) {
        let mut cluster = Cluster::new(via, 5, seed);
        cluster.mutant = mutant;
        (0..5).for_each(|node| _ = cluster.start(node));
        cluster.heal();
        // No time passes, so n2 pulls nothing from n0.
        let say = |cluster: &mut Cluster, node| {
            cluster.broadcast(node, 10);
            cluster.run_for(Duration::ZERO);
            id(via, cluster.incarnation(node), 1)
        };
        cluster.unheard = vec![(0, 2), (3, 2), (2, 4), (2, 1)];
        let (question, answer) = (say(&mut cluster, 3), say(&mut cluster, 1));
        for _ in 0..10 {
            cluster.crash(1);
            cluster.start(1);
            cluster.run_for(Duration::ZERO);
        }
        cluster.unheard[0] = (2, 0);
        let comment = say(&mut cluster, 0);
        assert_eq!(cluster.of(2).delivered, []);
        cluster.unheard.clear();
        cluster.heal();
        let order = if mutant.is_none() { [question, answer, comment] } else { [question, comment, answer] };
        assert_eq!(cluster.of(2).delivered, order, "seed {seed}");
        assert!((0..5).all(|node| cluster.core(node).old_causes.len() == 0), "the vectors are short again");
    }
}

/// n2 does not hear n3, so it keeps the question of n1, whose origin n0 retires. A restarted n4 reaches only n2, and
/// pulls both the question and the answer of n0.
#[test]
fn a_cause_is_named_while_a_restarted_voter_can_get_it() {
    let via = Delivery::ReliableCausal;
    let mut cluster = Cluster::started(via, 5, 0);
    let [question, answer] = [1, 0].map(|node| id(via, cluster.incarnation(node), 1));
    cluster.unheard = vec![(3, 2)];
    for _ in 0..3 {
        cluster.broadcast(1, 10);
        cluster.run_for(Duration::from_secs(1));
        cluster.crash(1);
        cluster.start(1);
    }
    for _ in 0..8 {
        cluster.run_for(Duration::from_secs(1));
        cluster.crash(1);
        cluster.start(1);
    }
    cluster.run_for(Duration::from_secs(1));
    cluster.broadcast(0, 10);
    cluster.run_for(Duration::from_secs(1));
    cluster.crash(4);
    cluster.cut.extend([0, 1, 3].map(|node| (NodeId(node), NodeId(4))));
    cluster.start(4);
    cluster.run_for(Duration::from_secs(1));
    let delivered = cluster.of(4).delivered.iter().copied().filter(|id| [question, answer].contains(id));
    assert_eq!(Vec::from_iter(delivered), [question, answer]);
}

/// n3 returns without meeting n1, and so keeps the questions of n0, which n1 retires. A restarted n2 gets the reply of n1
/// before it can get the questions. Returns the cluster, and whether n2 has delivered a question after the reply.
fn after_a_hidden_keeper(mut cluster: Cluster, questions: usize, hears_keeper: bool) -> (Cluster, bool) {
    let via = cluster.config.delivery;
    cluster.config.absent_after = Duration::from_secs(3600);
    (0..4).for_each(|node| _ = cluster.start(node));
    cluster.run_for(Duration::from_secs(1));
    let gone = cluster.crash(3);
    (0..3).for_each(|node| cluster.end_at(node, gone));
    cluster.cut.insert((NodeId(1), NodeId(3)));
    cluster.start(3);
    // The silent incarnations push the others out of the states and the vectors.
    for start in 0..questions + CLOSED_KEPT {
        cluster.run_for(Duration::from_secs(1));
        if start < questions {
            cluster.broadcast(0, 10);
        }
        cluster.run_for(Duration::from_secs(1));
        cluster.crash(0);
        cluster.start(0);
    }
    cluster.run_for(Duration::from_secs(1));
    assert!(cluster.core(1).old_causes.len() <= UNPROVEN_MAX + 1, "a vector stays short while a voter is away");
    cluster.crash(2);
    cluster.cut.extend([0, 1].map(|node| (NodeId(node), NodeId(2))));
    if hears_keeper {
        cluster.unheard = vec![(2, 3)];
    } else {
        cluster.cut.insert((NodeId(2), NodeId(3)));
    }
    cluster.start(2);
    cluster.run_for(Duration::from_secs(1));
    cluster.cut.remove(&(NodeId(1), NodeId(2)));
    cluster.run_for(Duration::from_secs(1));
    cluster.broadcast(1, 10);
    cluster.run_for(Duration::from_secs(5));
    cluster.unheard.clear();
    cluster.cut.remove(&(NodeId(2), NodeId(3)));
    cluster.run_for(Duration::from_secs(5));
    cluster.heal();
    let reply = id(via, cluster.incarnation(1), 1);
    assert!(has(cluster.of(2), reply));
    let is_late = cluster.of(2).delivered.last() != Some(&reply);
    (cluster, is_late)
}

#[test]
fn no_cause_follows_its_effect_from_a_voter_that_the_sender_takes_for_ended() {
    let cases = [(1, true), (1, false), (UNPROVEN_MAX + 8, true), (UNPROVEN_MAX + 8, false)];
    for (seed, (questions, hears_keeper)) in (0..).zip(cases.repeat(2)) {
        for mutant in [None, Some(Mutant::AbsentHoldsNothing)] {
            let mut cluster = Cluster::new(Delivery::ReliableCausal, 4, seed);
            cluster.mutant = mutant;
            let (cluster, is_late) = after_a_hidden_keeper(cluster, questions, hears_keeper);
            assert_eq!(is_late, mutant.is_some(), "{questions} questions, seed {seed}");
            let is_clean = |node| cluster.core(node).old_causes.len() == 0 && cluster.core(node).origins.len() == 4;
            assert!((0..4).all(is_clean), "{questions} questions, seed {seed}");
        }
    }
}
