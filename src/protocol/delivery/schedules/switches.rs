//! Tests of switches between voter sets that the usual rules cannot end.

use super::{has, id};
use crate::component::PeerRole;
use crate::id::NodeId;
use crate::protocol::delivery::cluster::Cluster;
use crate::protocol::delivery::{Delivery, Mutant};
use crate::protocol::membership::MemberSet;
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
        assert_eq!(cluster.core(0).joining.under, lists[1].version, "the last switch waits");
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

        let (four, five) = (cluster.list(&[0, 1, 2, 3]), cluster.list(&[0, 1, 2, 3, 4]));
        apply(&mut cluster, &four, &[0, 1, 3]);
        apply(&mut cluster, &five, &[0, 1, 3, 4]);
        cluster.unheard.clear();
        assert_eq!(goes_on(&mut cluster), mutant.is_none(), "seed {seed}, {mutant:?}");
    }
}
