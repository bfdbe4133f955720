//! A best-effort message is stable only after it has arrived, whatever else its link has carried.

use crate::base::codec::BatchBuilder;
use crate::base::id::NodeId;
use crate::component::{EndReason, ErasedInput, FailedRange, FailureReason, Lane, PeerChange, PeerRole, Target};
use crate::protocol::delivery::Delivery;
use crate::protocol::delivery::broadcast::tests::cluster::{CHANNEL, Cluster};

fn stable(cluster: &Cluster, node: u64) -> u64 {
    cluster.of(node).progress.map_or(0, |progress| progress.stable)
}

/// Lets the messages of one lane arrive, and no others.
fn drain(cluster: &mut Cluster, (from, to): (u64, u64), lane: Lane, count: usize) {
    let link = (cluster.incarnation(from), cluster.incarnation(to), lane as u8);
    if cluster.links_between(link.0, link.1).contains(&link) {
        cluster.arrive_on(link, count);
    }
}

#[test]
fn the_first_messages_for_a_late_voter_acknowledge_no_later_one() {
    for early in 1..6 {
        let mut cluster = Cluster::new(Delivery::BestEffort, 3, early);
        cluster.start(0);
        (0..early).for_each(|_| cluster.broadcast(0, 1000));
        for late in [1, 2] {
            cluster.start(late);
            cluster.heal();
            assert_eq!(cluster.of(late).delivered.len() as u64, early);
        }
        (0..2).for_each(|_| cluster.broadcast(0, 10));
        [1, 2].into_iter().for_each(|to| drain(&mut cluster, (0, to), Lane::Data, 1));
        assert_eq!(stable(&cluster, 0), early + 1);
        cluster.heal();
        assert_eq!(stable(&cluster, 0), early + 2);
    }
}

#[test]
fn a_voter_that_stays_away_gets_limited_room_and_a_restarted_one_no_old_messages() {
    let mut cluster = Cluster::new(Delivery::BestEffort, 3, 0);
    cluster.config.origin_bytes_max = 25_000;
    cluster.start(0);
    (0..10).for_each(|_| cluster.broadcast(0, 10_000));
    for expected in [3, 0] {
        cluster.start(1);
        cluster.heal();
        assert_eq!(cluster.of(1).delivered.len(), expected);
        cluster.crash(1);
    }
}

#[test]
fn pauses_and_acknowledgements_that_overtake_a_message_do_not_acknowledge_it() {
    // Voter 1 sends pauses, and observer 9 acknowledges its stream.
    for (voters, sender, role) in [(2, 1, PeerRole::Voter), (1, 9, PeerRole::Observer)] {
        let mut cluster = Cluster::new(Delivery::BestEffort, voters, sender);
        cluster.config.consumed_backlog_bytes_max = 1500;
        cluster.start(0);
        cluster.start_as(sender, role);
        cluster.heal();
        cluster.up.get_mut(&NodeId(sender)).expect("is up").consumes = false;
        cluster.request(sender, Target::Node(NodeId(0)), 0, 1);
        for _ in 0..30 {
            for _ in 0..3 {
                cluster.broadcast(0, 1000);
                drain(&mut cluster, (0, sender), Lane::Data, usize::MAX);
            }
            let bytes = cluster.core(sender).flow_control.backlog();
            cluster.step(NodeId(sender), vec![ErasedInput::Consumed { channel: CHANNEL, bytes }]);
            drain(&mut cluster, (sender, 0), Lane::Control, usize::MAX);
        }
        assert_eq!(stable(&cluster, sender), 0, "{role:?}");
        cluster.heal();
        assert_eq!(stable(&cluster, sender), 1, "{role:?}");
    }
}

#[test]
fn a_private_message_fails_if_its_receiver_ends_before_it_is_sent() {
    for (before, after) in [(1, 0), (3, 0), (1, 1), (2, 2)] {
        let mut cluster = Cluster::started(Delivery::BestEffort, 2, 0);
        let request = |_| {
            let mut batch = BatchBuilder::default();
            batch.push(|out| out.push(7));
            let batch = batch.take().expect("one message");
            ErasedInput::Request { from: CHANNEL, target: Target::Node(NodeId(1)), batch }
        };
        let end = ErasedInput::Peer(PeerChange::Ended { incarnation: cluster.crash(1), why: EndReason::Left });
        cluster.step(NodeId(0), (0..before).map(request).chain([end]).chain((0..after).map(request)).collect());
        let failed = cluster.of(0).progress.and_then(|progress| progress.failed);
        assert_eq!(failed, Some(FailedRange { first: 1, last: before + after, why: FailureReason::Ended }));
    }
}

/// Three members of a log. Node 2 is cut off, and lacks two broadcasts of node 0.
fn waiting_for_a_member() -> Cluster {
    let mut cluster = Cluster::new(Delivery::BestEffort, 3, 0);
    cluster.config.voters_from_log = true;
    (0..3).for_each(|node| _ = cluster.start(node));
    let first = cluster.list(&[0, 1, 2]);
    (0..3).for_each(|node| cluster.applies(node, &first));
    cluster.heal();
    (0..2).for_each(|_| cluster.broadcast(0, 10));
    drain(&mut cluster, (0, 1), Lane::Data, usize::MAX);
    assert_eq!(stable(&cluster, 0), 0);
    cluster
}

#[test]
fn the_broadcasts_of_a_removed_sender_are_not_stable() {
    let mut cluster = waiting_for_a_member();
    let without_sender = cluster.list(&[1, 2]);
    cluster.applies(0, &without_sender);
    let failed = cluster.of(0).progress.and_then(|progress| progress.failed);
    assert_eq!(failed, Some(FailedRange { first: 1, last: 2, why: FailureReason::Ended }));
    cluster.broadcast(0, 10);
    cluster.heal();
    assert_eq!(cluster.of(0).progress.map(|progress| (progress.delivered, progress.stable)), Some((3, 3)));
}

#[test]
fn a_broadcast_does_not_wait_for_a_removed_receiver() {
    let mut cluster = waiting_for_a_member();
    let without_receiver = cluster.list(&[0, 1]);
    cluster.applies(0, &without_receiver);
    assert_eq!(cluster.of(0).progress.map(|progress| (progress.stable, progress.failed)), Some((2, None)));
}
