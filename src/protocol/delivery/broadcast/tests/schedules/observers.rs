//! Tests of observers and their sync sources.

use super::{has, id};
use crate::base::codec::{BatchBuilder, put_head, put_item};
use crate::base::id::{Incarnation, NodeId};
use crate::component::{ErasedInput, FailureReason, PeerChange, PeerRole, Target, Timestamps};
use crate::protocol::delivery::broadcast::ended_origins::CLOSED_KEPT;
use crate::protocol::delivery::broadcast::tests::cluster::{CHANNEL, Cluster};
use crate::protocol::delivery::message::{Message, StoredBatch};
use crate::protocol::delivery::observers::QUEUED_NOTICES;
use crate::protocol::delivery::{Delivery, Mutant};
use crate::protocol::ordering::dependencies::Dependencies;
use std::time::Duration;

#[test]
fn an_observer_hears_its_sync_source_and_cannot_broadcast() {
    for delivery in [Delivery::BestEffort, Delivery::ReliableFifo, Delivery::UniformCausal] {
        let mut cluster = Cluster::started(delivery, 3, 4);
        cluster.broadcast(0, 10);
        cluster.heal();
        cluster.start_as(9, PeerRole::Observer);
        cluster.link(NodeId(1), NodeId(9));
        cluster.run_for(Duration::from_secs(1));
        for node in 0..3 {
            cluster.broadcast(node, 10);
        }
        cluster.heal();
        assert_eq!(cluster.of(9).delivered.len(), 3, "{delivery}");
        cluster.request(9, Target::All, 10, 1);
        let failed = cluster.of(9).progress.and_then(|progress| progress.failed).map(|failed| failed.why);
        assert_eq!(failed, Some(FailureReason::NotAVoter));
        // The sync source crashes, and another voter continues the stream.
        let sync_source = cluster.core(9).as_observer.sync_source().expect("has one");
        cluster.crash(sync_source.node.0);
        for node in [0, 1, 2, 9].into_iter().filter(|node| *node != sync_source.node.0) {
            cluster.end_at(node, sync_source);
        }
        cluster.run_for(Duration::from_secs(1));
        let before = cluster.of(9).delivered.len();
        let sender = (0..3).find(|node| *node != sync_source.node.0).expect("two are left");
        cluster.broadcast(sender, 10);
        cluster.heal();
        assert_eq!(cluster.of(9).delivered.len(), before + 1, "{delivery}");
        assert_eq!(cluster.core(sender).held_bytes(), 0, "stability never waits for an observer");
    }
}

/// While an observer is cut off, its sync source broadcasts and restarts. The new incarnation must send
/// the last batch number of the retired origin, so that the observer detects the gap.
#[test]
fn an_observer_is_told_what_it_lacks_of_an_incarnation_that_ended() {
    for delivery in [Delivery::ReliableFifo, Delivery::UniformCausal] {
        let mut cluster = Cluster::started(delivery, 3, 4);
        cluster.start_as(9, PeerRole::Observer);
        let (sync_source, observer) = (NodeId(1), NodeId(9));
        cluster.cut.extend([(NodeId(0), observer), (NodeId(2), observer)]);
        cluster.run_for(Duration::from_secs(1));
        cluster.broadcast(1, 10);
        cluster.run_for(Duration::from_secs(1));
        cluster.cut.insert((sync_source, observer));
        cluster.broadcast(1, 10);
        cluster.run_for(Duration::from_secs(1));
        let old = cluster.crash(1);
        cluster.lose_from(old);
        cluster.start(1);
        cluster.run_for(Duration::from_secs(60));
        assert!(cluster.core(1).closed.contains_key(&old), "{delivery}: nothing is left of it");
        cluster.cut.remove(&(sync_source, observer));
        cluster.run_for(Duration::from_secs(1));
        let (history, last) = (cluster.of(9), id(delivery, old, 2));
        assert!(has(history, id(delivery, old, 1)), "{delivery}: {:?}", history.delivered);
        assert!(!has(history, last), "{delivery}: it was cut off");
        let told = history.gaps.iter().any(|gap| gap.origin == old && (gap.from..=gap.to).contains(&2));
        assert!(told, "{delivery}: {:?}", history.gaps);
    }
}

/// n2 is up but has never connected. n1 must not mistake the end of an observer for the end of n2.
/// Otherwise n1 would release batches that n2 lacks.
#[test]
fn an_ended_observer_does_not_stand_for_a_voter_that_was_never_met() {
    for delivery in [Delivery::Reliable, Delivery::UniformCausal] {
        let mut cluster = Cluster::new(delivery, 3, 4);
        let (unmet, observer) = (NodeId(2), NodeId(9));
        cluster.cut.extend([(NodeId(0), unmet), (NodeId(1), unmet), (NodeId(0), observer), (unmet, observer)]);
        for node in 0..3 {
            cluster.start(node);
        }
        cluster.start_as(9, PeerRole::Observer);
        cluster.run_for(Duration::from_secs(1));
        let gone = cluster.crash(9);
        cluster.end_at(1, gone);
        cluster.broadcast(1, 10);
        cluster.run_for(Duration::from_secs(1));
        let progress = cluster.of(1).progress.expect("reported");
        assert_eq!((progress.delivered, progress.stable), (1, 0), "{delivery}");
        cluster.cut.clear();
        cluster.heal();
        assert!(has(cluster.of(2), id(delivery, cluster.incarnation(1), 1)), "{delivery}");
    }
}

/// A sync source restarts, and its observer subscribes before the source has collected any state.
/// The observer must report a gap for the batches that the source skips later.
#[test]
fn an_observer_is_told_what_its_sync_source_itself_begins_after() {
    for delivery in [Delivery::ReliableFifo, Delivery::UniformCausal] {
        let mut cluster = Cluster::started(delivery, 3, 4);
        cluster.start_as(9, PeerRole::Observer);
        let (sync_source, observer) = (NodeId(1), NodeId(9));
        cluster.cut.extend([(NodeId(0), observer), (NodeId(2), observer)]);
        cluster.run_for(Duration::from_secs(1));
        cluster.broadcast(0, 10);
        cluster.run_for(Duration::from_secs(60));
        let old = cluster.crash(1);
        for node in [0, 2] {
            cluster.end_at(node, old);
        }
        cluster.broadcast(0, 10);
        cluster.run_for(Duration::from_secs(1));
        cluster.cut.extend([(NodeId(0), sync_source), (sync_source, NodeId(2))]);
        cluster.start(1);
        cluster.run_for(Duration::from_secs(1));
        assert!(cluster.of(9).gaps.is_empty(), "{delivery}: nobody knows yet: {:?}", cluster.of(9).gaps);
        cluster.cut.remove(&(NodeId(0), sync_source));
        cluster.cut.remove(&(sync_source, NodeId(2)));
        cluster.heal();
        let told =
            cluster.of(9).gaps.iter().any(|gap| gap.origin == cluster.incarnation(0) && (gap.from, gap.to) == (2, 2));
        assert!(told, "{delivery}: {:?} {:?}", cluster.of(9).delivered, cluster.of(9).gaps);
    }
}

/// An observer whose sync source sends messages that the test makes up.
struct Fed {
    cluster: Cluster,
    held: StoredBatch,
}

impl Fed {
    fn new(delivery: Delivery, mutant: Option<Mutant>) -> Self {
        let mut cluster = Cluster::started(delivery, 3, 4);
        cluster.mutant = mutant;
        cluster.start_as(9, PeerRole::Observer);
        cluster.run_for(Duration::from_secs(1));
        let mut batch = BatchBuilder::default();
        batch.push(|out| out.push(7));
        Fed { cluster, held: StoredBatch::new(CHANNEL, batch.take().expect("one message"), Timestamps::default()) }
    }

    fn feed(&mut self, message: &Message, body: &[u8]) {
        let from = self.cluster.core(9).as_observer.sync_source().expect("has one");
        let mut block = Vec::new();
        put_item(&mut block, |out| {
            put_head(out, message);
            out.extend_from_slice(body);
        });
        self.cluster.step(NodeId(9), vec![ErasedInput::Messages { from, block: block.into() }]);
    }

    fn batch(&mut self, origin: Incarnation, seq: u64) {
        let held = self.held.clone();
        self.feed(&Message::Feed { origin, head: held.head(seq) }, held.body());
    }

    fn end(&mut self, origin: Incarnation, end: u64) {
        self.feed(&Message::FeedEnd { origin, end }, &[]);
    }

    fn gaps(&self) -> Vec<(Incarnation, u64, u64)> {
        self.cluster.of(9).gaps.iter().map(|gap| (gap.origin, gap.from, gap.to)).collect()
    }

    fn delivered(&self) -> Vec<u64> {
        self.cluster.of(9).delivered.iter().map(|id| id.batch).collect()
    }
}

fn past(incarnation_number: u64) -> Incarnation {
    Incarnation::new(NodeId(0), 100 + incarnation_number)
}

/// States no longer list an origin, because many later incarnations have ended.
/// The observer must drop that origin's batches if a sync source sends them again.
#[test]
fn what_an_observer_has_heard_and_forgotten_does_not_come_again() {
    let mut fed = Fed::new(Delivery::UniformCausal, None);
    fed.batch(past(0), 1);
    for incarnation_number in 0..=CLOSED_KEPT as u64 {
        fed.end(past(incarnation_number), 1);
    }
    fed.batch(past(0), 1);
    assert_eq!(fed.delivered(), [1]);
}

/// The voters retired an origin without two batches that its observer had. One voter still stored these batches,
/// so the next sync source first named the low end, and then sent the batches. The observer delivered them again.
#[test]
fn a_low_end_of_an_origin_makes_an_observer_forget_nothing() {
    let delivered = |delivery, mutant| {
        let mut fed = Fed::new(delivery, mutant);
        (1..=3).for_each(|seq| fed.batch(past(0), seq));
        fed.end(past(0), 1);
        fed.end(past(0), 0); // from a further sync source
        (1..=4).for_each(|seq| fed.batch(past(0), seq));
        fed.delivered()
    };
    for delivery in Delivery::ALL {
        assert_eq!(delivered(delivery, None), [1, 2, 3, 4], "{delivery}");
        assert_eq!(delivered(delivery, Some(Mutant::TrustFeedEnd)), [1, 2, 3, 1, 2, 3, 4], "{delivery}");
    }
}

#[test]
fn an_observer_is_told_when_the_end_of_a_retired_origin_rises() {
    let mut fed = Fed::new(Delivery::ReliableFifo, None);
    fed.batch(past(0), 1);
    fed.end(past(0), 1);
    fed.end(past(0), 3);
    assert_eq!(fed.gaps(), [(past(0), 2, 3)]);
}

#[test]
fn an_observer_reports_a_cause_that_an_older_sync_source_has_dropped() {
    let mut fed = Fed::new(Delivery::ReliableCausal, None);
    fed.held = fed.held.clone().after(&Dependencies::of([(past(0), 2)]));
    fed.batch(past(1), 1);
    assert_eq!((fed.gaps(), &fed.cluster.of(9).gaps_after[..]), (vec![(past(0), 1, 2)], &[0][..]));
    fed.batch(past(0), 2);
    assert_eq!(fed.delivered(), [1]);
}

#[test]
fn an_observer_reports_the_batches_of_an_origin_that_is_too_old_to_order() {
    let mut fed = Fed::new(Delivery::ReliableCausal, None);
    (1..=CLOSED_KEPT as u64).for_each(|number| fed.end(past(number), 0));
    (1..=2).for_each(|seq| fed.batch(past(0), seq));
    assert_eq!((fed.delivered(), fed.gaps()), (vec![], vec![(past(0), 1, 1), (past(0), 2, 2)]));
}

#[test]
fn an_observer_gets_no_private_message_of_its_sync_source() {
    for delivery in [Delivery::BestEffort, Delivery::BestEffortFifo] {
        let mut cluster = Fed::new(delivery, None).cluster;
        let source = cluster.core(9).as_observer.sync_source().expect("has one").node;
        for node in 0..3 {
            cluster.request(node, Target::Node(source), 10, 1);
            cluster.request(node, Target::All, 10, 2);
        }
        cluster.heal();
        assert_eq!(cluster.of(source.0).delivered.len(), 6);
        assert_eq!(Vec::from_iter(cluster.of(9).delivered.iter().map(|id| id.batch)), [2, 2, 2], "{delivery}");
    }
}

#[test]
fn the_ends_of_a_crash_loop_do_not_pile_up_for_a_stalled_observer() {
    let mut cluster = Cluster::new(Delivery::Reliable, 2, 0);
    cluster.config.feed_window_bytes = 64;
    let source = cluster.start(0);
    cluster.start_as(9, PeerRole::Observer);
    cluster.run_for(Duration::ZERO);
    cluster.unheard = vec![(9, 0)];
    (0..2).for_each(|_| cluster.broadcast(0, 100));
    (0..=QUEUED_NOTICES as u64).for_each(|number| cluster.end_at(0, Incarnation::new(NodeId(1), number + 1)));
    cluster.heal();
    assert_eq!(Vec::from_iter(cluster.of(9).gaps.iter().map(|gap| (gap.origin, gap.from, gap.to))), [(source, 2, 2)]);
    cluster.unheard.clear();
    cluster.broadcast(0, 100);
    cluster.heal();
    assert_eq!(Vec::from_iter(cluster.of(9).delivered.iter().map(|id| id.batch)), [1, 3]);
}

/// No later batch, cause or end shows that the batch of n1 is missing.
#[test]
fn an_observer_reports_the_dropped_last_batch_of_a_running_origin() {
    let mut cluster = Cluster::new(Delivery::ReliableFifo, 3, 0);
    cluster.config.feed_window_bytes = 64;
    (0..3).for_each(|node| _ = cluster.start(node));
    cluster.start_as(9, PeerRole::Observer);
    cluster.heal();
    cluster.unheard = (0..3).map(|voter| (9, voter)).collect();
    for node in [0, 1].into_iter().chain([0; 10]) {
        cluster.broadcast(node, 100);
        cluster.heal();
    }
    cluster.unheard.clear();
    cluster.heal();
    assert!(cluster.of(9).gaps.iter().any(|gap| gap.origin == cluster.incarnation(1)));
}

/// The observer has one connection at a time, and nobody tells it that its sync source has ended.
#[test]
fn an_observer_follows_its_connection_to_another_voter_and_back() {
    for via in [Delivery::BestEffort, Delivery::ReliableFifo, Delivery::UniformCausal] {
        let mut cluster = Cluster::started(via, 3, 4);
        cluster.start_as(9, PeerRole::Observer);
        for (count, source) in (1..).zip([0, 1, 0, 2, 1]) {
            let incarnation = cluster.incarnation(source);
            cluster.cut = (0..3).filter(|it| *it != source).map(|it| (NodeId(it), NodeId(9))).collect();
            cluster.link(NodeId(source), NodeId(9));
            cluster.step(NodeId(9), vec![ErasedInput::Peer(PeerChange::Connected(incarnation))]);
            cluster.run_for(Duration::from_secs(1));
            cluster.broadcast(2, 10);
            cluster.run_for(Duration::from_secs(1));
            assert_eq!(cluster.of(9).delivered.len(), count, "{via}");
            cluster.step(NodeId(9), vec![ErasedInput::Peer(PeerChange::Disconnected(incarnation))]);
        }
        assert_eq!(cluster.of(9).gaps, []);
    }
}

#[test]
fn a_message_that_is_larger_than_the_queue_reaches_an_observer() {
    for (seed, delivery) in (0..6).zip([Delivery::BestEffort, Delivery::UniformCausal].into_iter().cycle()) {
        let mut cluster = Cluster::new(delivery, 1, seed);
        cluster.config.feed_window_bytes = 1000;
        cluster.start(0);
        cluster.start_as(9, PeerRole::Observer);
        cluster.heal();
        // The first one fills the window, so the others must wait in the queue.
        [15_000, 100, 15_000, 100].into_iter().for_each(|bytes| cluster.broadcast(0, bytes));
        cluster.heal();
        assert_eq!((cluster.of(9).delivered.len(), &cluster.of(9).gaps[..]), (4, &[][..]), "{delivery}, seed {seed}");
    }
}
