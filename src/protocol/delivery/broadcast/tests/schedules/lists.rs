//! Tests of voter set changes.

use super::{has, id};
use crate::base::id::NodeId;
use crate::component::{ErasedInput, FailureReason, PeerRole, Target};
use crate::protocol::delivery::broadcast::tests::cluster::Cluster;
use crate::protocol::delivery::{Delivery, Mutant};
use std::time::Duration;

const VIA: Delivery = Delivery::Uniform;

/// The first voter set is n0, n1 and n2; n3 may join.
fn three_and_one(mutant: Option<Mutant>) -> Cluster {
    let mut cluster = Cluster::new(VIA, 3, 7);
    cluster.mutant = mutant;
    cluster.config.voters_from_log = true;
    let first = cluster.list(&[0, 1, 2]);
    for node in 0..3 {
        cluster.start(node);
        cluster.applies(node, &first);
    }
    cluster.start_as(3, PeerRole::Joiner);
    cluster.heal();
    cluster
}

fn cut(cluster: &mut Cluster, pairs: &[(u64, u64)]) {
    cluster.cut = pairs.iter().map(|(a, b)| (NodeId(*a), NodeId(*b))).collect();
}

fn joined(cluster: &Cluster, node: u64) -> bool {
    let core = cluster.core(node);
    core.voter && core.joining.joined
}

#[test]
fn a_node_that_comes_with_a_list_votes_and_one_that_goes_does_not() {
    let mut cluster = three_and_one(None);
    cluster.broadcast(0, 10);
    cluster.heal();
    assert!(!joined(&cluster, 3) && cluster.of(3).delivered.is_empty());
    let four = cluster.list(&[0, 1, 2, 3]);
    (0..4).for_each(|node| cluster.applies(node, &four));
    cluster.heal();
    assert!((0..4).all(|node| joined(&cluster, node)));
    // Three of four are a majority, two are not.
    cluster.crash(0);
    cluster.broadcast(3, 10);
    cluster.run_for(Duration::from_secs(1));
    let of_four = id(VIA, cluster.incarnation(3), 1);
    assert!((1..4).all(|node| has(cluster.of(node), of_four)));
    cut(&mut cluster, &[(1, 2), (1, 3)]);
    cluster.broadcast(3, 10);
    cluster.run_for(Duration::from_secs(1));
    assert!(!has(cluster.of(3), id(VIA, cluster.incarnation(3), 2)));
    cluster.cut.clear();
    cluster.run_for(Duration::from_secs(1));
    // Without n0, which is down, three are left, and of these two are enough.
    let three = cluster.list(&[1, 2, 3]);
    (1..4).for_each(|node| cluster.applies(node, &three));
    cluster.run_for(Duration::from_secs(1));
    cut(&mut cluster, &[(1, 2), (1, 3)]);
    cluster.broadcast(3, 10);
    cluster.run_for(Duration::from_secs(1));
    assert!(has(cluster.of(2), id(VIA, cluster.incarnation(3), 3)));
}

/// The log of n2 lags. n0 acknowledges a message from n2 after switching sets; n1 and n3 join without the
/// message. After a restart, n2 could join through n1 and n3. If n0 then fails, the message is lost,
/// so n2 must not deliver it.
#[test]
fn what_is_acknowledged_under_a_later_list_counts_under_no_earlier_one() {
    for (mutant, delivers) in [(None, false), (Some(Mutant::CountAcrossLists), true)] {
        let mut cluster = three_and_one(mutant);
        let four = cluster.list(&[0, 1, 2, 3]);
        [0, 1, 3].into_iter().for_each(|node| cluster.applies(node, &four));
        cluster.run_for(Duration::from_secs(1));
        assert!(joined(&cluster, 0) && joined(&cluster, 1) && joined(&cluster, 3));
        cut(&mut cluster, &[(1, 2), (2, 3), (0, 1), (0, 3)]);
        let (sender, message) = (cluster.incarnation(2), id(VIA, cluster.incarnation(2), 1));
        cluster.broadcast(2, 10);
        cluster.run_for(Duration::from_secs(1));
        assert_eq!(has(&cluster.history[&sender], message), delivers);
        cluster.crash(2);
        cluster.start(2);
        cluster.applies(2, &four);
        cut(&mut cluster, &[(0, 1), (0, 2), (0, 3)]);
        for node in [1, 3] {
            cluster.end_at(node, sender);
        }
        cluster.run_for(Duration::from_secs(1));
        assert!(joined(&cluster, 2), "two of the three others vouch for it");
        cluster.crash(0);
        cluster.heal();
        assert!([1, 2, 3].into_iter().all(|node| !has(cluster.of(node), message)), "nobody is left that holds it");
    }
}

/// n1 and n2 store a message, and n2 delivers it. Then n1 restarts without memory, and n2 is removed.
/// n0 must wait for the state of n2 before it joins under the new set.
#[test]
fn who_is_removed_is_asked_before_it_is_done_without() {
    let mut cluster = three_and_one(None);
    cut(&mut cluster, &[(0, 1), (0, 2)]);
    let message = id(VIA, cluster.incarnation(2), 1);
    cluster.broadcast(2, 10);
    cluster.run_for(Duration::from_secs(1));
    assert!(has(cluster.of(2), message));
    let before = cluster.crash(1);
    cluster.start(1);
    let first = cluster.lists[0].clone();
    cluster.applies(1, &first);
    let two = cluster.list(&[0, 1]);
    (0..3).for_each(|node| cluster.applies(node, &two));
    cluster.end_at(0, before);
    cut(&mut cluster, &[(0, 2)]);
    cluster.run_for(Duration::from_secs(1));
    assert!(!joined(&cluster, 0), "one of three has gone on, as far as it knows");
    cluster.heal();
    assert!(joined(&cluster, 0) && joined(&cluster, 1));
    assert!(has(cluster.of(0), message));
    assert!(cluster.core(2).origins.is_empty(), "what it held is not needed any more");
}

#[test]
fn a_removed_node_is_told_what_is_unknown_and_what_is_refused() {
    let mut cluster = three_and_one(None);
    cut(&mut cluster, &[(0, 2), (1, 2)]);
    cluster.broadcast(2, 10); // reaches no other node
    let two = cluster.list(&[0, 1]);
    (0..3).for_each(|node| cluster.applies(node, &two));
    let failed = cluster.of(2).progress.and_then(|progress| progress.failed).expect("it failed");
    assert_eq!((failed.first, failed.last, failed.why), (1, 1, FailureReason::Ended));
    cluster.broadcast(2, 10);
    let failed = cluster.of(2).progress.and_then(|progress| progress.failed).expect("it failed");
    assert_eq!((failed.first, failed.last, failed.why), (2, 2, FailureReason::NotAVoter));
    // A node that is added again restarts.
    let three = cluster.list(&[0, 1, 2]);
    cluster.step(NodeId(2), vec![ErasedInput::Event(crate::base::event::AnyEvent::new(three))]);
    assert!(cluster.reborn.contains(&NodeId(2)));
}

/// n2 was cut off during two voter changes, and has just applied the first change.
/// This switch needs voters that have left.
#[test]
fn one_that_was_left_behind_joins_where_the_others_are() {
    let mut cluster = three_and_one(None);
    let four = cluster.list(&[0, 1, 2, 3]);
    cut(&mut cluster, &[(0, 2), (1, 2), (2, 3)]);
    [0, 1, 3].into_iter().for_each(|node| cluster.applies(node, &four));
    cluster.run_for(Duration::from_secs(1));
    let three = cluster.list(&[1, 2, 3]);
    [0, 1, 3].into_iter().for_each(|node| cluster.applies(node, &three));
    cluster.run_for(Duration::from_secs(1));
    cluster.broadcast(3, 10);
    cluster.run_for(Duration::from_secs(1));
    cluster.crash(0);
    cluster.applies(2, &four);
    cluster.applies(2, &three);
    cluster.heal();
    assert!(joined(&cluster, 2) && has(cluster.of(2), id(VIA, cluster.incarnation(3), 1)));
}

/// Before the log's group is created, the receivers of a broadcast to all are unknown.
#[test]
fn what_is_for_one_node_does_not_wait_for_a_list() {
    let mut cluster = Cluster::new(Delivery::BestEffort, 2, 7);
    cluster.config.voters_from_log = true;
    cluster.start(0);
    cluster.start(1);
    cluster.heal();
    cluster.broadcast(0, 10);
    cluster.request(0, Target::Node(NodeId(1)), 10, 1);
    cluster.heal();
    assert_eq!(cluster.of(1).delivered.len(), 1);
    let both = cluster.list(&[0, 1]);
    (0..2).for_each(|node| cluster.applies(node, &both));
    cluster.heal();
    assert_eq!((cluster.of(0).delivered.len(), cluster.of(1).delivered.len()), (1, 2));
}

/// n3 restarts with a log that lags, so it drops what its peers' states say about the removed n0. If n3 took these
/// states as proof that nobody stores the batch of n0, it would deliver the answer first, and then the question.
#[test]
fn a_state_from_before_the_switch_does_not_prove_that_a_cause_is_lost() {
    let via = Delivery::ReliableCausal;
    let mut cluster = Cluster::new(via, 4, 7);
    cluster.config.voters_from_log = true;
    let four = cluster.list(&[0, 1, 2, 3]);
    for node in 0..4 {
        cluster.start(node);
        cluster.applies(node, &four);
    }
    cluster.heal();
    cluster.crash(3);
    let [question, answer] = [0, 1].map(|node| {
        cluster.broadcast(node, 10);
        cluster.run_for(Duration::from_secs(1));
        id(via, cluster.incarnation(node), 1)
    });
    let three = cluster.list(&[1, 2, 3]);
    [1, 2].into_iter().for_each(|node| cluster.applies(node, &three));
    cluster.crash(0);
    cluster.start(0);
    cluster.start(3);
    cluster.applies(3, &four);
    cluster.run_for(Duration::from_secs(1));
    cut(&mut cluster, &[(1, 3), (2, 3)]);
    cluster.applies(3, &three);
    cluster.run_for(Duration::from_secs(5));
    cluster.heal();
    assert_eq!(cluster.of(3).delivered, [question, answer], "{:?}", cluster.of(3).gaps);
}
