//! Tests of restarts that lose all stored batches.

use super::{has, id};
use crate::base::id::{Incarnation, NodeId};
use crate::component::ErasedInput;
use crate::protocol::delivery::broadcast::tests::cluster::Cluster;
use crate::protocol::delivery::message::{DeliveryState, VoterSetRef};
use crate::protocol::delivery::{Delivery, Mutant};
use std::time::Duration;

/// n0 and n2 acknowledge, n1 delivers; n1, then n0 restart without memory; n2
/// crashes. The message would be lost if the restarted nodes acknowledged before receiving the state of n2.
#[test]
fn a_rolling_restart_without_disk_loses_nothing() {
    let delivery = Delivery::Uniform;
    let mut cluster = Cluster::started(delivery, 3, 9);
    let sender = cluster.incarnation(1);
    // Stability is kept from everyone: n0's acknowledgements do not reach n2.
    cluster.cut.insert((NodeId(0), NodeId(2)));
    cluster.broadcast(1, 10);
    while cluster.arrive() {}
    let message = id(delivery, sender, 1);
    assert!(has(cluster.of(1), message));
    cluster.crash(1);
    cluster.start(1);
    cluster.run_for(Duration::from_secs(2));
    cluster.crash(0);
    cluster.cut.clear();
    cluster.start(0);
    cluster.run_for(Duration::from_secs(2));
    cluster.crash(2);
    cluster.run_for(Duration::from_secs(30));
    assert!(has(cluster.of(1), message), "the first to restart was told before it was counted on");
    let told = cluster.of(0).gaps.iter().any(|gap| gap.origin == sender);
    let closed = cluster.core(0).closed.get(&sender) == Some(&1);
    assert!(told || closed || has(cluster.of(0), message), "what was stable by then is known to have been");
}

/// n1 acknowledges only to the sender, restarts, and joins through three nodes that lack the message.
/// Then n2 receives and acknowledges the message. n2 must first report the restart of n1, which the sender
/// has not seen. Otherwise the sender would count three copies among five voters. Only two copies exist,
/// and both nodes may crash.
#[test]
fn word_of_a_new_incarnation_comes_before_the_acknowledgement_that_would_count_with_the_old_one() {
    let delivery = Delivery::Uniform;
    let mut cluster = Cluster::started(delivery, 5, 1);
    let (sender, old) = (cluster.incarnation(0), cluster.incarnation(1));
    let others = [NodeId(2), NodeId(3), NodeId(4)];
    cluster.cut.extend(others.iter().flat_map(|other| [(NodeId(0), *other), (NodeId(1), *other)]));
    cluster.broadcast(0, 10);
    while cluster.arrive() {}
    let message = id(delivery, sender, 1);
    assert_eq!(cluster.core(0).explain_message(message), "2 of 5 voters store it (n1, this node), 3 are needed");
    cluster.crash(1);
    cluster.lose_from(old);
    cluster.cut.retain(|(a, _)| *a == NodeId(0));
    cluster.cut.insert((NodeId(0), NodeId(1)));
    cluster.start(1);
    cluster.run_for(Duration::from_secs(2));
    assert!(cluster.core(1).joining.joined && !has(cluster.of(1), message));
    cluster.cut.remove(&(NodeId(0), NodeId(2)));
    while cluster.arrive() {}
    let account = "2 of 5 voters store it (n2, this node), 3 are needed; not connected: n1";
    assert_eq!(cluster.core(0).explain_message(message), account);
    assert!(cluster.of(0).delivered.is_empty());
    cluster.heal();
    for node in 0..5 {
        assert!(has(cluster.of(node), message), "n{node}");
    }
}

/// The sender reaches one peer, and restarts before any detector notices.
#[test]
fn a_sender_that_reached_one_and_restarted_is_delivered_by_all_or_none() {
    for delivery in [Delivery::Reliable, Delivery::ReliableCausal, Delivery::Uniform, Delivery::UniformFifo] {
        for reaches in [true, false] {
            let mut cluster = Cluster::started(delivery, 3, 5);
            let sender = cluster.incarnation(0);
            cluster.broadcast(0, 10);
            if reaches {
                for link in cluster.links_between(sender, cluster.incarnation(1)) {
                    cluster.arrive_on(link, 8);
                }
            }
            cluster.crash(0);
            cluster.lose_from(sender);
            cluster.start(0);
            cluster.heal();
            for node in [1, 2] {
                assert_eq!(has(cluster.of(node), id(delivery, sender, 1)), reaches, "{delivery} at n{node}");
            }
            assert!(cluster.core(1).origins.len() <= 3, "the ended origin's record is gone");
        }
    }
}

#[test]
fn a_majority_starts_without_the_others_and_a_latecomer_joins() {
    for delivery in [Delivery::Uniform, Delivery::UniformCausal] {
        let mut cluster = Cluster::new(delivery, 4, 1);
        cluster.start(0);
        cluster.start(1);
        cluster.broadcast(0, 10);
        cluster.run_for(Duration::from_secs(5));
        assert!(!cluster.core(0).joining.joined && cluster.of(0).delivered.is_empty(), "two of four are no majority");
        cluster.start(2);
        cluster.run_for(Duration::from_secs(5));
        assert!(has(cluster.of(2), id(delivery, cluster.incarnation(0), 1)));
        cluster.start(3);
        cluster.run_for(Duration::from_secs(5));
        assert!(has(cluster.of(3), id(delivery, cluster.incarnation(0), 1)), "voters not seen yet are waited for");
        cluster.heal();
        assert_eq!(cluster.core(0).held_bytes(), 0);
    }
}

/// Two of three nodes restart together, which is more than a minority. The batches on the third node
/// survive, and all nodes make progress.
#[test]
fn two_simultaneous_restarts_neither_block_nor_lose_what_the_third_holds() {
    let delivery = Delivery::Uniform;
    for seed in 0..50 {
        let mut cluster = Cluster::started(delivery, 3, seed);
        let sender = cluster.incarnation(2);
        cluster.broadcast(2, 10);
        let later = cluster.rng.usize(..12);
        for _ in 0..later {
            cluster.arrive();
        }
        cluster.crash(0);
        cluster.crash(1);
        cluster.start(0);
        cluster.start(1);
        cluster.broadcast(0, 10);
        cluster.heal();
        assert!(has(cluster.of(2), id(delivery, sender, 1)), "seed {seed}");
        assert!(has(cluster.of(2), id(delivery, cluster.incarnation(0), 1)), "seed {seed}");
        for node in [0, 1] {
            let told = cluster.of(node).gaps.iter().any(|gap| gap.origin == sender);
            assert!(told || has(cluster.of(node), id(delivery, sender, 1)), "seed {seed}");
        }
    }
}

/// n1 still stores an old origin of n2, which is unknown to the restarted n0. The state of n2 no longer lists that
/// origin. It may have retired there without the batch, so n0 may skip the batch only if a state names that end.
#[test]
fn a_new_incarnation_skips_only_to_an_end_that_it_was_told() {
    use crate::base::codec::{put_head, put_item};
    use crate::protocol::delivery::broadcast::ended_origins::CLOSED_KEPT;
    use crate::protocol::delivery::message::{Message, StoredRange};
    let mut cluster = Cluster::new(Delivery::UniformCausal, 3, 1);
    cluster.incarnations.insert(NodeId(2), CLOSED_KEPT as u64 + 1);
    for node in 0..3 {
        cluster.start(node);
    }
    cluster.link(NodeId(0), NodeId(1));
    cluster.link(NodeId(0), NodeId(2));
    let past = |incarnation_number| Incarnation::new(NodeId(2), incarnation_number);
    let forgotten = StoredRange { origin: past(1), base: 0, have: 1, over: true };
    let state = |closed, holdings| {
        Message::State(DeliveryState {
            round: 0,
            under: VoterSetRef { list: 1, seat: None },
            joined: 1,
            cold: vec![],
            incarnations: vec![],
            closed,
            holdings,
        })
    };
    let closed: Vec<(Incarnation, u64)> =
        (2..2 + CLOSED_KEPT as u64).map(|incarnation_number| (past(incarnation_number), 0)).collect();
    let told = state(vec![(past(1), 1)], vec![]);
    // As long as n1 stores the batch, it can still supply it.
    for (from, message, skipped) in [
        (1, state(vec![], vec![forgotten]), false),
        (2, state(closed, vec![]), false),
        (2, told.clone(), false),
        (1, told, true),
    ] {
        let mut block = Vec::new();
        put_item(&mut block, |out| put_head(out, &message));
        let from = cluster.incarnation(from);
        cluster.step(NodeId(0), vec![ErasedInput::Messages { from, block: block.into() }]);
        assert_eq!(cluster.of(0).gaps.iter().any(|gap| gap.origin == past(1)), skipped, "{message:?}");
    }
}

/// n1 has retired the first incarnation of n0. The new n2 learns this from n1, but only after it has sent its state to
/// the new n0. n1 crashes. So nobody tells n0 of the origin on which the broadcasts of n2 depend, unless n0 asks.
#[test]
fn a_cause_that_no_peer_has_mentioned_does_not_hold_back_for_ever() {
    let delivery = Delivery::ReliableCausal;
    let mut cluster = Cluster::started(delivery, 3, 1);
    cluster.broadcast(0, 10);
    cluster.heal();
    let first = cluster.crash(0);
    [1, 2].into_iter().for_each(|node| cluster.end_at(node, first));
    cluster.heal();
    cluster.crash(2);
    cluster.cut.extend([(NodeId(0), NodeId(1)), (NodeId(1), NodeId(2))]);
    cluster.start(0);
    cluster.start(2);
    cluster.run_for(Duration::from_secs(1));
    cluster.cut.remove(&(NodeId(1), NodeId(2)));
    cluster.run_for(Duration::from_secs(1));
    assert!(cluster.core(2).closed.contains_key(&first) && !cluster.core(0).closed.contains_key(&first));
    cluster.crash(1);
    cluster.broadcast(2, 10);
    cluster.heal();
    assert!(has(cluster.of(0), id(delivery, cluster.incarnation(2), 1)));
    assert!(cluster.of(0).gaps.iter().any(|gap| gap.origin == first));
}

/// n3 is silent, so nothing becomes stable. n0 has sent more than another node stores of one origin.
#[test]
fn a_restarted_voter_joins_although_the_unstable_batches_exceed_its_limit() {
    for (seed, batches) in (0..3).flat_map(|seed| [(seed, 7), (seed, 15)]) {
        let mut cluster = Cluster::new(Delivery::Uniform, 5, seed);
        (cluster.config.origin_bytes_max, cluster.config.pull_bytes_max) = (100_000, 10_000);
        (0..5).for_each(|node| _ = cluster.start(node));
        cluster.heal();
        cluster.crash(3);
        (0..batches).for_each(|_| cluster.broadcast(0, 10_000));
        cluster.run_for(Duration::from_secs(1));
        cluster.crash(2);
        cluster.start(2);
        cluster.run_for(Duration::from_secs(10));
        assert!(cluster.core(2).joining.joined, "{batches} batches, seed {seed}");
    }
}

/// n0 is silent while n1 restarts, broadcasts, and gives up waiting for it. Then the state of n1 may be the first message
/// that n0 gets. With a small limit, the link of n1 has kept only the first batch, and the others come from n2.
#[test]
fn a_paused_voter_gets_the_first_batches_of_a_restarted_peer() {
    let misses = |(delivery, voters, link_is_full): (Delivery, u64, bool), mutant: Option<Mutant>, seed: u64| {
        let mut cluster = Cluster::new(delivery, voters, seed);
        cluster.mutant = mutant;
        (0..voters).for_each(|node| _ = cluster.start(node));
        cluster.heal();
        cluster.cut.extend((1..voters).map(|node| (NodeId(0), NodeId(node))));
        cluster.crash(1);
        if link_is_full {
            cluster.config.origin_bytes_max = 1000;
        }
        let sender = cluster.start(1);
        (0..3).for_each(|_| cluster.broadcast(1, 1000));
        cluster.run_for(Duration::from_secs(20));
        assert_eq!(cluster.core(1).origins[&sender].released, 3, "{delivery}, seed {seed}");
        cluster.cut.remove(&(NodeId(0), NodeId(1)));
        cluster.run_for(Duration::from_secs(1));
        cluster.heal();
        !cluster.of(0).gaps.is_empty() || !(1..=3).all(|batch| has(cluster.of(0), id(delivery, sender, batch)))
    };
    for case in [
        (Delivery::Reliable, 2, false),
        (Delivery::Reliable, 3, true),
        (Delivery::ReliableCausal, 3, false),
        (Delivery::Uniform, 5, false),
        (Delivery::UniformCausal, 5, true),
    ] {
        (0..20).for_each(|seed| assert!(!misses(case, None, seed), "{case:?}, seed {seed}"));
        assert!((0..20).any(|seed| misses(case, Some(Mutant::TrustsRestartedOrigin), seed)), "{case:?}");
    }
}
