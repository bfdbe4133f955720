//! A slow observer among restarting voters: each message is delivered or reported as missing, before its effects.

use super::{counted_on, seeds};
use crate::base::id::{MessageId, NodeId};
use crate::component::PeerRole;
use crate::protocol::delivery::broadcast::tests::cluster::{Cluster, History};
use crate::protocol::delivery::{Delivery, GapReason, Order};
use std::time::Duration;

const OBSERVER: u64 = 9;

/// n0 never restarts, so it knows the end of each origin.
fn run(delivery: Delivery, seed: u64) -> Cluster {
    let mut cluster = Cluster::new(delivery, 3, seed);
    cluster.config.feed_window_bytes = 64;
    (0..3).for_each(|node| _ = cluster.start(node));
    cluster.start_as(OBSERVER, PeerRole::Observer);
    cluster.heal();
    for _ in 0..6 {
        let (is_slow, is_cut_off) = (cluster.rng.bool(), cluster.rng.bool());
        cluster.unheard = (0..3).filter(|_| is_slow).map(|voter| (OBSERVER, voter)).collect();
        cluster.cut = (0..3).filter(|_| is_cut_off).map(|voter| (NodeId(voter), NodeId(OBSERVER))).collect();
        for _ in 0..cluster.rng.usize(..20) {
            let node = cluster.rng.u64(..3);
            cluster.broadcast(node, 10);
            (0..cluster.rng.usize(..20)).for_each(|_| _ = cluster.arrive());
            if node > 0 && cluster.rng.bool() && (0..3).all(|voter| counted_on(&cluster, voter)) {
                cluster.crash(node);
                cluster.start(node);
                cluster.run_for(Duration::from_secs(1));
            }
        }
    }
    cluster.unheard.clear();
    cluster.heal();
    cluster.broadcast(0, 10);
    cluster.heal();
    cluster
}

/// Returns how often `id` was delivered or reported before the delivery with the index `at`.
fn mentions(history: &History, id: MessageId, at: usize) -> usize {
    let gaps = history.gaps.iter().zip(&history.gaps_after).filter(|(_, after)| **after <= at);
    gaps.filter(|(gap, _)| gap.origin == id.origin && (gap.from..=gap.to).contains(&id.batch)).count()
        + history.delivered[..at].iter().filter(|delivered| **delivered == id).count()
}

#[test]
fn an_observer_misses_nothing_in_silence() {
    for delivery in [Delivery::ReliableFifo, Delivery::ReliableCausal, Delivery::UniformCausal] {
        let mut was_too_slow = false;
        for seed in 0..seeds() / 6 {
            let cluster = run(delivery, seed);
            let history = cluster.of(OBSERVER);
            for id in &cluster.of(0).delivered {
                assert_eq!(mentions(history, *id, history.delivered.len()), 1, "{delivery}, seed {seed}: {id}");
            }
            for (at, id) in history.delivered.iter().enumerate().filter(|_| delivery.order() == Order::Causal) {
                for cause in &cluster.causes[&(id.origin, id.batch)] {
                    assert_eq!(mentions(history, *cause, at), 1, "{delivery}, seed {seed}: {id} before {cause}");
                }
            }
            was_too_slow |= history.gaps.iter().any(|gap| gap.why == GapReason::TooSlow);
        }
        assert!(was_too_slow, "{delivery}");
    }
}
