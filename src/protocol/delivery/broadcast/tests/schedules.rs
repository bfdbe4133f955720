//! Tests with fixed schedules. Each test describes the failure that it guards against.

mod causes;
mod crash_loops;
mod lists;
mod observers;
mod receipts;
mod restarts;
mod slow_consumers;
mod switches;

use super::cluster::{CHANNEL, Cluster, History};
use crate::base::id::{Incarnation, MessageId, NodeId};
use crate::component::{ErasedInput, FailureReason, Target};
use crate::protocol::delivery::{Delivery, GapReason, Guarantee};
use std::time::Duration;

fn id(delivery: Delivery, origin: Incarnation, batch: u64) -> MessageId {
    MessageId { origin, delivery: delivery.kind(), batch, index: 0 }
}

fn has(history: &History, id: MessageId) -> bool {
    history.delivered.contains(&id)
}

#[test]
fn every_rung_delivers_to_all_and_reports_progress() {
    for delivery in Delivery::ALL {
        for voters in 1..5 {
            let mut cluster = Cluster::started(delivery, voters, voters);
            for round in 0..3 {
                for node in 0..voters {
                    cluster.broadcast(node, 100 * round);
                }
            }
            cluster.heal();
            for node in 0..voters {
                let history = cluster.of(node);
                assert_eq!(history.delivered.len() as u64, 3 * voters, "{delivery} {voters}");
                let progress = history.progress.expect("reported");
                assert_eq!((progress.delivered, progress.stable), (3, 3), "{delivery} {voters}");
                assert_eq!(cluster.core(node).held_bytes(), 0);
                assert!(history.gaps.is_empty(), "{delivery} {voters}: {:?}", history.gaps);
            }
        }
    }
}

/// A peer is down for an hour; senders continue as far as their windows allow.
#[test]
fn a_peer_down_for_long_holds_back_no_more_than_the_ceiling() {
    for delivery in [Delivery::Reliable, Delivery::UniformCausal] {
        let mut cluster = Cluster::new(delivery, 3, 3);
        cluster.config.unstable_bytes_max = 20_000;
        for node in 0..3 {
            cluster.start(node);
        }
        cluster.heal();
        let gone = cluster.crash(2);
        // Imitates the user's window: stop sending while too many bytes are unreleased.
        for _ in 0..100 {
            let released = cluster.of(0).progress.map_or(0, |progress| progress.released_bytes);
            let sent = cluster.core(0).held_bytes() + released;
            if sent < 30_000 + released {
                cluster.broadcast(0, 1000);
            }
            cluster.run_for(Duration::from_secs(36));
            assert!(cluster.core(0).held_bytes() < 40_000 && cluster.core(1).held_bytes() < 40_000);
        }
        let exclusion_votes =
            |node| cluster.of(node).holding.iter().any(|word| word.incarnation == gone && word.holding);
        assert!(exclusion_votes(0) && exclusion_votes(1), "both report the stalled peer");
        for node in [0, 1] {
            cluster.end_at(node, gone);
        }
        cluster.heal();
        assert_eq!(cluster.core(0).held_bytes() + cluster.core(1).held_bytes(), 0);
        cluster.start(2);
        cluster.heal();
        let gaps = &cluster.of(2).gaps;
        assert!(
            gaps.iter().any(|gap| gap.origin == cluster.incarnation(0) && gap.why == GapReason::BeforeThisIncarnation),
            "{delivery}"
        );
        cluster.broadcast(0, 10);
        cluster.heal();
        assert_eq!(cluster.of(2).delivered.len(), 1, "{delivery}: it is back");
    }
}

#[test]
fn best_effort_reaches_one_node_alone_and_fails_with_its_incarnation() {
    let mut cluster = Cluster::started(Delivery::BestEffort, 3, 1);
    let target = Target::Node(NodeId(2));
    cluster.request(0, target, 10, 1);
    cluster.heal();
    assert_eq!((cluster.of(1).delivered.len(), cluster.of(2).delivered.len()), (0, 1));
    let gone = cluster.incarnation(2);
    cluster.request(0, target, 10, 2);
    cluster.crash(2);
    cluster.end_at(0, gone);
    let progress = cluster.of(0).progress.expect("reported");
    assert_eq!((progress.target, progress.stable), (target, 2));
    assert_eq!(progress.failed.map(|failed| (failed.first, failed.why)), Some((2, FailureReason::Ended)));
    cluster.request(1, Target::Node(NodeId(77)), 10, 1);
    assert!(cluster.of(1).progress.and_then(|progress| progress.failed).is_some());
}

#[test]
fn a_message_is_explained() {
    let delivery = Delivery::Uniform;
    let mut cluster = Cluster::started(delivery, 3, 1);
    let me = cluster.incarnation(0);
    let first = id(delivery, me, 1);
    assert_eq!(cluster.core(0).explain_message(first), "never seen");
    cluster.broadcast(0, 10);
    assert_eq!(cluster.core(0).explain_message(first), "1 of 3 voters store it (this node), 2 are needed");
    cluster.heal();
    assert_eq!(cluster.core(0).explain_message(first), "stable on all voters");
    assert_eq!(cluster.core(2).explain_message(first), "stable on all voters");
}

#[test]
fn junk_from_a_voter_is_counted_and_harmless() {
    use crate::base::codec::{put_head, put_item};
    use crate::protocol::delivery::message::{BatchHeader, DeliveryState, Message, StoredRange, VoterSetRef};
    for delivery in [Delivery::Reliable, Delivery::UniformCausal, Delivery::BestEffort] {
        let mut cluster = Cluster::started(delivery, 3, 1);
        let from = cluster.incarnation(1);
        let stranger = Incarnation::new(NodeId(50), u64::MAX);
        let head =
            |seq| BatchHeader { seq, channel: CHANNEL, count: 7, lamport: Some(u64::MAX), vector: None, deps_bytes: 3 };
        let holding = StoredRange { origin: from, base: u64::MAX, have: u64::MAX, over: true };
        let junk = [
            Message::Data(head(0)),
            Message::Data(head(u64::MAX)),
            Message::Relay { origin: stranger, head: head(u64::MAX - 1) },
            Message::Ack(vec![(from, u64::MAX), (stranger, u64::MAX)]),
            Message::State(DeliveryState {
                round: u32::MAX,
                under: VoterSetRef { list: 1, seat: None },
                joined: 1,
                cold: vec![],
                incarnations: vec![stranger],
                closed: vec![(stranger, u64::MAX)],
                holdings: vec![holding],
            }),
            Message::Moved(VoterSetRef { list: u64::MAX, seat: Some(7) }),
            Message::Pull { origin: from, from: 0, to: u64::MAX },
            Message::Pull { origin: cluster.incarnation(0), from: u64::MAX, to: u64::MAX },
            Message::Answer { origin: from, base: u64::MAX, upto: u64::MAX },
            Message::Closed { origin: from, end: Some(u64::MAX) },
            Message::Report { origin: from, have: u64::MAX, again: true },
            Message::FeedAck { bytes: u64::MAX },
            Message::Listen,
        ];
        let mut block = Vec::new();
        for message in &junk {
            put_item(&mut block, |out| put_head(out, message));
        }
        cluster.step(NodeId(0), vec![ErasedInput::Messages { from, block: block.clone().into() }]);
        cluster.step(NodeId(0), vec![ErasedInput::Messages { from: stranger, block: block.into() }]);
        cluster.run_for(Duration::from_millis(500));
        cluster.broadcast(2, 10);
        cluster.run_for(Duration::from_secs(1));
        assert!(has(cluster.of(0), id(delivery, cluster.incarnation(2), 1)), "{delivery}");
        if delivery.guarantee() != Guarantee::BestEffort {
            assert!(cluster.core(0).dropped.unknown >= junk.len() as u64, "{delivery}: the stranger's");
        }
    }
}
