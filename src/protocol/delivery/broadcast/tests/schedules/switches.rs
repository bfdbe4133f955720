//! Tests of switches between voter sets in which some nodes are far ahead of others.

use super::{has, id};
use crate::base::event::AnyEvent;
use crate::base::id::NodeId;
use crate::component::{ErasedInput, PeerRole};
use crate::protocol::delivery::broadcast::tests::cluster::Cluster;
use crate::protocol::delivery::{Delivery, Mutant};
use crate::protocol::membership::{MemberSet, RemovedFromLog};
use std::time::Duration;

const VIA: Delivery = Delivery::UniformCausal;
const MOMENT: Duration = Duration::from_secs(1);

/// The first voter set is n0, n1 and n2; n3 and n4 may join.
fn three_and_two(mutant: Option<Mutant>, seed: u64) -> Cluster {
    let mut cluster = Cluster::new(VIA, 3, seed);
    cluster.mutant = mutant;
    cluster.config.voters_from_log = true;
    (0..5).for_each(|node| _ = cluster.start_as(node, if node < 3 { PeerRole::Voter } else { PeerRole::Joiner }));
    let first = cluster.list(&[0, 1, 2]);
    apply(&mut cluster, &first, &[0, 1, 2]);
    cluster.heal();
    cluster
}

fn apply(cluster: &mut Cluster, list: &MemberSet, nodes: &[u64]) {
    nodes.iter().for_each(|node| cluster.applies(*node, list));
    cluster.run_for(MOMENT);
}

/// Returns whether all running nodes deliver the first broadcast of n0.
fn goes_on(cluster: &mut Cluster) -> bool {
    cluster.heal();
    cluster.broadcast(0, 10);
    cluster.heal();
    cluster.up.keys().all(|node| has(cluster.of(node.0), id(VIA, cluster.incarnation(0), 1)))
}

/// Only n0 and n1 join under a set of five, so too few can lead on to the next set. The others skip to that set.
/// They are too few for a cold start, and find nobody who has joined there.
#[test]
fn the_voters_join_although_the_log_has_changed_them_faster_than_they_could_switch() {
    for (seed, mutant) in (0..10).flat_map(|seed| [(seed, None), (seed, Some(Mutant::SkipperIsNew))]) {
        let mut cluster = three_and_two(mutant, seed);
        let lists =
            [cluster.list(&[0, 1, 2, 3]), cluster.list(&[0, 1, 2, 3, 4]), cluster.list_with(&[0, 1, 2, 3, 4], &[4])];
        lists.iter().for_each(|list| apply(&mut cluster, list, &[0, 1]));
        assert_eq!(cluster.core(0).joining.joined_version, lists[1].version, "the last switch waits");
        apply(&mut cluster, &lists[2], &[2, 3, 4]);
        assert_eq!(goes_on(&mut cluster), mutant.is_none(), "seed {seed}, {mutant:?}");
    }
}

/// Nobody hears the learner n3, so the voters release a batch without it. They are two sets ahead when it gets its vote,
/// and n4 needs its state to join.
#[test]
fn a_learner_that_gets_a_vote_skips_what_a_later_set_has_released() {
    for (seed, mutant) in (0..10).flat_map(|seed| [(seed, None), (seed, Some(Mutant::AwaitsReleased))]) {
        let mut cluster = three_and_two(mutant, seed);
        let sender = cluster.incarnation(2);
        cluster.broadcast(2, 10);
        cluster.heal();
        cluster.unheard.extend((0..5).map(|node| (3, node)));
        let learns = cluster.list_with(&[0, 1, 2, 3], &[3]);
        apply(&mut cluster, &learns, &[3, 0, 1, 2]);
        assert!(cluster.core(3).joining.joined);

        cluster.cut.extend((0..3).map(|node| (NodeId(node), NodeId(3))));
        cluster.broadcast(2, 10);
        cluster.run_for(60 * MOMENT);
        assert_eq!((cluster.core(0).origins[&sender].released, cluster.core(3).origins[&sender].have()), (2, 1));
        cluster.crash(2);
        cluster.lose_from(sender);
        cluster.suspect(3, sender, true);

        let (four, five) = (cluster.list(&[0, 1, 2, 3]), cluster.list(&[0, 1, 2, 3, 4]));
        apply(&mut cluster, &four, &[0, 1, 3]);
        apply(&mut cluster, &five, &[0, 1, 3, 4]);
        cluster.unheard.clear();
        assert_eq!(goes_on(&mut cluster), mutant.is_none(), "seed {seed}, {mutant:?}");
    }
}

/// The states of the others reach n0 before its log has added the sender.
#[test]
fn a_voter_with_a_slow_log_takes_over_the_batches_of_a_later_member() {
    for seed in 0..5 {
        let mut cluster = three_and_two(None, seed);
        let lists = [&[0, 1, 2, 3][..], &[0, 1, 2], &[0, 1], &[0]].map(|nodes| cluster.list(nodes));
        let message = id(VIA, cluster.incarnation(3), 1);
        apply(&mut cluster, &lists[0], &[1, 2, 3]);
        cluster.broadcast(3, 10);
        cluster.run_for(MOMENT);
        assert!(has(cluster.of(3), message));
        lists[1..].iter().for_each(|list| apply(&mut cluster, list, &[1, 2, 3]));
        lists.iter().for_each(|list| cluster.applies(0, list));
        cluster.heal();
        assert!(has(cluster.of(0), message), "seed {seed}");
    }
}

/// The states of n1 and n2 reach n3 and n4 before their logs have added them. Then n1 and n2 restart in turn.
#[test]
fn an_added_voter_takes_over_the_batches_of_an_early_state() {
    for seed in 0..5 {
        let mut cluster = three_and_two(None, seed);
        let first = cluster.lists[0].clone();
        apply(&mut cluster, &first, &[3, 4]);
        cluster.crash(0);
        let message = id(VIA, cluster.incarnation(1), 1);
        cluster.broadcast(1, 10);
        cluster.run_for(MOMENT);
        assert!(has(cluster.of(1), message));
        let lists = [&[0, 1, 2, 3][..], &[1, 2, 3], &[1, 2, 3, 4]].map(|nodes| cluster.list(nodes));
        lists.iter().for_each(|list| apply(&mut cluster, list, &[1, 2]));
        [3, 4].into_iter().for_each(|node| cluster.applies(node, &lists[2]));
        while [3, 4].into_iter().any(|node| !cluster.core(node).joining.joined) {
            assert!(cluster.arrive());
        }
        cluster.unheard.extend((0..5).map(|node| (2, node)));
        for node in [1, 2] {
            let ended = cluster.crash(node);
            cluster.lose_from(ended);
            cluster.start(node);
            apply(&mut cluster, &lists[2], &[node]);
            assert!(cluster.core(node).joining.joined);
            cluster.unheard.clear();
        }
        cluster.heal();
        assert!(has(cluster.of(3), message), "seed {seed}");
    }
}

/// n0 hears only n1, whose new entry it does not know yet.
#[test]
fn the_state_of_a_voter_that_was_added_again_ends_no_switch_without_its_batches() {
    let mut cluster = three_and_two(None, 0);
    cluster.cut.extend([1, 2].map(|node| (NodeId(0), NodeId(node))));
    cluster.broadcast(2, 10);
    cluster.run_for(MOMENT);
    let (without, again) = (cluster.list(&[0, 2]), cluster.list_with(&[0, 1, 2], &[1]));
    apply(&mut cluster, &without, &[0, 1, 2]);
    cluster.crash(1);
    cluster.start(1);
    apply(&mut cluster, &again, &[1, 2]);
    cluster.cut.remove(&(NodeId(0), NodeId(1)));
    cluster.run_for(MOMENT);
    assert!(cluster.core(1).joining.joined && !cluster.core(0).joining.joined);
    cluster.applies(0, &again);
    cluster.heal();
    assert!(has(cluster.of(0), id(VIA, cluster.incarnation(2), 1)));
}

/// Only n1 and n2 store the batch. n0 skips to a set without them, and gets the next set before it hears them.
#[test]
fn a_second_skip_does_not_forget_the_removed_voters() {
    for seed in 0..5 {
        let mut cluster = three_and_two(None, seed);
        cluster.unheard.extend([(1, 0), (2, 0)]);
        let message = id(VIA, cluster.incarnation(1), 1);
        cluster.broadcast(1, 10);
        cluster.run_for(MOMENT);
        assert!(has(cluster.of(1), message));
        let lists = [&[0, 1][..], &[0], &[0, 3]].map(|nodes| cluster.list(nodes));
        lists.iter().for_each(|list| apply(&mut cluster, list, &[1, 2]));
        lists[1..].iter().for_each(|list| apply(&mut cluster, list, &[0, 3]));
        assert!(!cluster.core(0).joining.joined, "seed {seed}");
        cluster.unheard.clear();
        cluster.heal();
        assert!(has(cluster.of(0), message), "seed {seed}");
    }
}

/// n2 restarts and is removed, with or without having seen its entry. The others skip a set.
#[test]
fn a_removed_node_without_batches_does_not_block_a_switch() {
    for (seed, sees_entry) in (0..5).flat_map(|seed| [(seed, false), (seed, true)]) {
        let mut cluster = three_and_two(None, seed);
        let lists = [&[0, 1, 2, 3][..], &[0, 1, 3]].map(|nodes| cluster.list(nodes));
        cluster.crash(2);
        cluster.start(2);
        if sees_entry {
            apply(&mut cluster, &lists[0], &[2]);
        }
        cluster.run_for(MOMENT);
        apply(&mut cluster, &lists[1], &[0, 1, 2, 3]);
        cluster.heal();
        assert!([0, 1, 3].into_iter().all(|node| cluster.core(node).joining.joined), "seed {seed}, {sees_entry}");
    }
}

/// n2 has ended, and n1 skips a set. So neither can end the switch of n0.
#[test]
fn a_switch_does_not_wait_for_an_ended_voter() {
    for seed in 0..5 {
        let mut cluster = three_and_two(None, seed);
        let ended = cluster.crash(2);
        [0, 1, 3, 4].into_iter().for_each(|node| cluster.end_at(node, ended));
        let lists = [
            cluster.list_with(&[0, 1, 2, 3], &[3]),
            cluster.list_with(&[0, 1, 2, 3, 4], &[3, 4]),
            cluster.list_with(&[0, 1, 2, 3, 4], &[4]),
        ];
        lists.iter().for_each(|list| apply(&mut cluster, list, &[0]));
        apply(&mut cluster, &lists[2], &[1, 3, 4]);
        assert!(goes_on(&mut cluster), "seed {seed}");
    }
}

/// n2 skips to a set without n0. That node still waits for n2 in an earlier switch, and the others wait for n0.
#[test]
fn a_node_that_skips_a_set_tells_the_removed_voters() {
    for seed in 0..5 {
        let mut cluster = three_and_two(None, seed);
        let all = [0, 1, 2, 3, 4];
        let lists = [cluster.list(&all[..4]), cluster.list(&all), cluster.list_with(&all, &[4])];
        lists.iter().for_each(|list| apply(&mut cluster, list, &[0, 1]));
        apply(&mut cluster, &lists[2], &[3, 4]);
        let last = cluster.list_with(&all[1..], &[4]);
        apply(&mut cluster, &last, &[2]);
        apply(&mut cluster, &last, &[0, 1, 3, 4]);
        cluster.heal();
        assert!((1..5).all(|node| cluster.core(node).joining.joined), "seed {seed}");
    }
}

/// Only n1 and n2 store the batch. n3 and n4 replace them before they have joined, and so make a cold start.
#[test]
fn a_cold_start_of_added_voters_takes_over_the_batches_of_removed_voters() {
    for seed in 0..5 {
        let mut cluster = three_and_two(None, seed);
        cluster.unheard.extend([(1, 0), (2, 0)]);
        let message = id(VIA, cluster.incarnation(1), 1);
        cluster.broadcast(1, 10);
        cluster.run_for(MOMENT);
        assert!(has(cluster.of(1), message));
        let lists = [&[0, 1, 2, 3][..], &[0, 1, 2, 3, 4], &[0, 2, 3, 4], &[0, 3, 4]].map(|nodes| cluster.list(nodes));
        if seed % 2 == 1 {
            cluster.unheard.extend([(1, 3), (1, 4), (2, 3), (2, 4)]);
        }
        lists.iter().for_each(|list| (0..5).for_each(|node| cluster.applies(node, list)));
        cluster.run_for(2 * MOMENT);
        cluster.unheard.clear();
        cluster.heal();
        assert!(has(cluster.of(0), message), "seed {seed}");
    }
}

/// The log of n2 ends with its removal, and n2 keeps running. The others skip that set.
#[test]
fn a_removed_voter_need_not_reach_a_later_set() {
    let mut cluster = three_and_two(None, 0);
    let lists = [cluster.list(&[0, 1]), cluster.list_with(&[0, 1, 3], &[3]), cluster.list(&[0, 1, 3])];
    apply(&mut cluster, &lists[0], &[2]);
    lists[1..].iter().for_each(|list| apply(&mut cluster, list, &[0, 1, 3]));
    cluster.heal();
    assert!(cluster.core(0).joining.joined);
}

/// n3 waits in a switch for n2, whose new incarnation has never listed n3. The others wait for n3.
#[test]
fn a_restarted_voter_sends_its_state_to_a_removed_voter() {
    for seed in 0..5 {
        let mut cluster = three_and_two(None, seed);
        let lists = [&[0, 1, 2, 3][..], &[0, 1, 2, 3, 4], &[0, 1, 2, 3], &[0, 1, 2]].map(|nodes| cluster.list(nodes));
        apply(&mut cluster, &lists[0], &[0, 1, 2, 3]);
        lists[1..].iter().for_each(|list| (1..5).for_each(|node| cluster.applies(node, list)));
        cluster.crash(2);
        cluster.start(2);
        apply(&mut cluster, &lists[3], &[2, 0]);
        cluster.heal();
        assert!((0..3).all(|node| cluster.core(node).joining.joined), "seed {seed}");
    }
}

#[test]
fn a_restart_ends_a_switch_whose_old_majority_has_lost_its_memory() {
    for (seed, learners) in (0..5).flat_map(|seed| [(seed, &[][..]), (seed, &[3])]) {
        let mut cluster = three_and_two(None, seed);
        let lists = [&[0, 1, 2, 3][..], &[0, 1, 3], &[0, 3]].map(|nodes| cluster.list_with(nodes, learners));
        for ended in [1, 2].map(|node| cluster.crash(node)) {
            [0, 3, 4].into_iter().for_each(|node| cluster.end_at(node, ended));
        }
        lists.iter().for_each(|list| apply(&mut cluster, list, &[0, 3]));
        cluster.heal();
        assert!(cluster.core(0).voters.before.is_some(), "seed {seed}: the switch waits");
        cluster.crash(0);
        cluster.start(0);
        apply(&mut cluster, &lists[2], &[0]);
        cluster.heal();
        assert!([0, 3].into_iter().all(|node| cluster.core(node).joining.joined), "seed {seed}");
    }
}

/// n3 has replaced n2, which returns with the first set. The log of the restarted n0 replays a set that lists n2.
#[test]
fn a_removed_voter_with_an_old_set_causes_no_cold_start() {
    for seed in 0..5 {
        let mut cluster = three_and_two(None, seed);
        cluster.crash(2);
        let first = cluster.lists[0].clone();
        let lists = [cluster.list_with(&[0, 1, 2, 3], &[3]), cluster.list(&[0, 1, 2, 3]), cluster.list(&[0, 1, 3])];
        lists.iter().for_each(|list| apply(&mut cluster, list, &[0, 1, 3]));
        cluster.cut.extend([(0, 3), (1, 3)].map(|(a, b)| (NodeId(a), NodeId(b))));
        let message = id(VIA, cluster.incarnation(1), 1);
        cluster.broadcast(1, 10);
        cluster.run_for(MOMENT);
        assert!(has(cluster.of(1), message));

        cluster.cut.extend([(0, 1), (1, 2)].map(|(a, b)| (NodeId(a), NodeId(b))));
        cluster.crash(0);
        cluster.start(0);
        lists[1..].iter().for_each(|list| cluster.applies(0, list));
        cluster.start(2);
        apply(&mut cluster, &first, &[2]);
        cluster.cut.remove(&(NodeId(0), NodeId(3)));
        cluster.run_for(MOMENT);
        // n1 may crash as soon as n0 no longer counts as failed.
        if cluster.core(0).joining.joined {
            let ended = cluster.crash(1);
            cluster.lose_from(ended);
        }
        cluster.heal();
        assert!(has(cluster.of(3), message), "seed {seed}");
    }
}

/// n2 was down while n3 and n4 were added. It meets only the restarted n0, and they are a majority of the first set.
#[test]
fn a_majority_of_an_earlier_set_makes_no_cold_start() {
    let mut cluster = three_and_two(None, 0);
    cluster.crash(2);
    let lists = [cluster.lists[0].clone(), cluster.list(&[0, 1, 2, 3]), cluster.list(&[0, 1, 2, 3, 4])];
    lists[1..].iter().for_each(|list| apply(&mut cluster, list, &[0, 1, 3, 4]));
    cluster.crash(0);
    cluster.cut.extend([(0, 1), (0, 3), (0, 4), (1, 2), (2, 3), (2, 4)].map(|(a, b)| (NodeId(a), NodeId(b))));
    for (node, list) in [(0, &lists[2]), (2, &lists[0])] {
        cluster.start(node);
        apply(&mut cluster, list, &[node]);
    }
    assert!(!cluster.core(0).joining.joined && !cluster.core(2).joining.joined);
    cluster.applies(2, &lists[2]);
    assert!(goes_on(&mut cluster));
}

/// Only n2 still stores the batch. Its log halts before the set that removes it.
#[test]
fn a_voter_that_misses_the_set_of_its_removal_hands_over_its_batches() {
    for seed in 0..5 {
        let mut cluster = three_and_two(None, seed);
        cluster.unheard.extend([(1, 0), (2, 0)]);
        let message = id(VIA, cluster.incarnation(1), 1);
        cluster.broadcast(1, 10);
        cluster.run_for(MOMENT);
        let ended = cluster.crash(1);
        cluster.lose_from(ended);
        cluster.start(1);
        let without = cluster.list(&[0, 1]);
        apply(&mut cluster, &without, &[0, 1]);
        cluster.step(NodeId(2), vec![ErasedInput::Event(AnyEvent::new(RemovedFromLog))]);
        cluster.unheard.clear();
        cluster.heal();
        assert!(has(cluster.of(0), message) && cluster.core(1).joining.joined, "seed {seed}");
    }
}
