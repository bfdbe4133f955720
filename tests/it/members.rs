//! Tests failure detectors and membership in the simulator: suspicions, exclusions, and protection of healthy nodes.

use nodewright::component::{ComponentStack, EndReason, Factory};
use nodewright::error::Fault;
use nodewright::id::{Incarnation, NodeId};
use nodewright::protocol::failure_detector::{self, Detector, SelfPaused, Suspicion};
use nodewright::protocol::membership::{self, Membership, View};
use nodewright::sim::{FaultPlan, NodeIndex, SimTraceEvent, World};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const NAMES: [&str; 5] = ["alpha", "beta", "gamma", "delta", "epsilon"];
const SHORT: Duration = Duration::from_millis(400);
const LONG: Duration = Duration::from_secs(10);
const HOUR: Duration = Duration::from_secs(3600);

fn detectors() -> [failure_detector::Config; 3] {
    let (period, second) = (Duration::from_millis(200), Duration::from_secs(1));
    [
        failure_detector::Config::fixed(2 * second, period),
        failure_detector::Config::growing(second, second, period),
        failure_detector::Config::default(),
    ]
}

fn stack(detector: failure_detector::Config, exclude_after: Duration) -> ComponentStack {
    let membership = membership::Config::new(exclude_after);
    ComponentStack {
        factories: vec![
            Factory::new(move || Detector::new(detector)),
            Factory::new(move || Membership::new(membership)),
        ],
    }
}

fn world(seed: u64, voters: usize, detector: failure_detector::Config) -> (World, Vec<NodeIndex>) {
    excluding(seed, voters, detector, LONG)
}

fn excluding(
    seed: u64,
    voters: usize,
    detector: failure_detector::Config,
    exclude_after: Duration,
) -> (World, Vec<NodeIndex>) {
    let mut world = World::new(seed);
    let nodes = NAMES[..voters].iter().map(|name| world.add_node(name, stack(detector, exclude_after))).collect();
    (world, nodes)
}

fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

/// Returns the peers that the node's current incarnation suspects. Ignores ended incarnations,
/// because a detector may report a suspicion just before it learns of the end.
fn suspects(world: &World, node: NodeIndex) -> BTreeSet<Incarnation> {
    let me = world.incarnation(node);
    let (mut suspected, mut over) = (BTreeSet::new(), BTreeSet::new());
    for record in world.trace().records().iter().filter(|record| record.incarnation == me) {
        match &record.what {
            SimTraceEvent::Published(event) => {
                if let Some(suspicion) = event.get::<Suspicion>() {
                    if suspicion.suspected {
                        suspected.insert(suspicion.incarnation);
                    } else {
                        suspected.remove(&suspicion.incarnation);
                    }
                }
            }
            SimTraceEvent::Ended(incarnation, _) => drop(over.insert(*incarnation)),
            _ => {}
        }
    }
    suspected.difference(&over).copied().collect()
}

/// Returns each notified node and ended incarnation, for ends with the reason `why`.
fn ended(world: &World, why: EndReason) -> Vec<(NodeId, Incarnation)> {
    let records = world.trace().records().iter();
    let ended = records.filter_map(|record| match record.what {
        SimTraceEvent::Ended(incarnation, because) if because == why => Some((record.incarnation.node, incarnation)),
        _ => None,
    });
    ended.collect()
}

/// Returns the voter incarnations in a node's latest view.
fn viewed(world: &World, node: NodeIndex) -> Vec<Incarnation> {
    let me = world.incarnation(node);
    let views = world.events::<View>(node).filter(|(_, incarnation, _)| *incarnation == me);
    views.last().map(|(.., view)| view.voters.iter().map(|member| member.incarnation).collect()).unwrap_or_default()
}

/// Checks that all nodes are running, have the same view, and suspect no peer.
fn check_whole(world: &World, context: &str) {
    let mut incarnations: Vec<Incarnation> = world.all().map(|node| world.incarnation(node)).collect();
    incarnations.sort();
    for node in world.all() {
        assert!(world.is_up(node), "{context}: {node:?} is down");
        assert_eq!(viewed(world, node), incarnations, "{context}: the view of {node:?}");
        assert_eq!(suspects(world, node), BTreeSet::new(), "{context}: suspected by {node:?}");
    }
}

#[test]
fn a_crash_is_suspected_by_all_and_nobody_else_is() {
    for detector in detectors() {
        let (mut world, nodes) = world(1, 4, detector);
        world.run_for(secs(20));
        check_whole(&world, "before");
        let dead = world.incarnation(nodes[2]);
        world.crash(nodes[2]);
        world.run_for(secs(4));
        for &node in [nodes[0], nodes[1], nodes[3]].iter() {
            assert_eq!(suspects(&world, node), BTreeSet::from([dead]), "{detector:?}");
        }
        world.restart(nodes[2], false);
        world.run_for(secs(4));
        check_whole(&world, "after the restart");
        let back = world.events::<Suspicion>(nodes[0]).last().expect("announced").2.clone();
        assert_eq!((back.incarnation, &*back.name, back.suspected), (world.incarnation(nodes[2]), "gamma", false));
    }
}

#[test]
fn a_paused_node_is_suspected_and_accuses_nobody_when_it_wakes() {
    for detector in detectors() {
        let (mut world, nodes) = world(2, 4, detector);
        world.run_for(secs(10));
        world.pause(nodes[0]);
        world.run_for(secs(6));
        assert!(suspects(&world, nodes[1]).contains(&world.incarnation(nodes[0])), "{detector:?}");
        world.resume(nodes[0]);
        world.run_for(secs(10));
        check_whole(&world, "after the pause");
        assert_eq!(world.events::<Suspicion>(nodes[0]).count(), 0, "{detector:?}");
        assert_eq!(world.events::<SelfPaused>(nodes[0]).count(), 1, "{detector:?}");
    }
}

#[test]
fn a_one_way_cut_is_seen_from_one_side() {
    let (mut world, nodes) = world(3, 3, failure_detector::Config::default());
    world.run_for(secs(10));
    world.block(nodes[0], nodes[1]);
    world.run_for(secs(5));
    assert_eq!(suspects(&world, nodes[1]), BTreeSet::from([world.incarnation(nodes[0])]));
    assert!(suspects(&world, nodes[0]).is_empty() && suspects(&world, nodes[2]).is_empty());
    world.unblock(nodes[0], nodes[1]);
    world.run_for(secs(5));
    check_whole(&world, "after the cut");
}

#[test]
fn a_majority_ends_a_crashed_incarnation_and_its_node_comes_back_as_a_new_one() {
    let (mut world, nodes) = world(4, 4, failure_detector::Config::default());
    world.run_for(secs(5));
    let dead = world.incarnation(nodes[3]);
    world.crash(nodes[3]);
    world.run_for(LONG);
    assert!(ended(&world, EndReason::Excluded).is_empty(), "too soon");
    world.run_for(secs(10));
    let decided: BTreeSet<(NodeId, Incarnation)> = ended(&world, EndReason::Excluded).into_iter().collect();
    let expected = nodes[..3].iter().map(|node| (world.incarnation(*node).node, dead)).collect();
    assert_eq!(decided, expected);
    world.restart(nodes[3], false);
    world.run_for(secs(10));
    check_whole(&world, "after the return");
    assert_eq!(ended(&world, EndReason::Excluded).len(), 3);
}

#[test]
#[ignore = "slow"]
fn a_minority_ends_nobody_and_is_itself_ended() {
    let (mut world, nodes) = world(5, 5, failure_detector::Config::default());
    world.run_for(secs(5));
    let before: Vec<Incarnation> = nodes.iter().map(|node| world.incarnation(*node)).collect();
    world.partition(&nodes[..2]);
    world.run_for(HOUR);
    let decided: BTreeSet<(NodeId, Incarnation)> = ended(&world, EndReason::Excluded).into_iter().collect();
    let expected =
        before[2..].iter().flat_map(|by| before[..2].iter().map(move |incarnation| (by.node, *incarnation))).collect();
    assert_eq!(decided, expected);
    world.heal();
    world.run_for(secs(20));
    check_whole(&world, "after the partition");
    for (at, node) in nodes.iter().enumerate() {
        assert_eq!(world.incarnation(*node) != before[at], at < 2, "only who was cut off begins anew");
    }
}

#[test]
#[ignore = "slow"]
fn a_partition_into_halves_ends_nobody_for_ever() {
    let (mut world, nodes) = world(6, 4, failure_detector::Config::default());
    world.run_for(secs(5));
    world.partition(&nodes[..2]);
    world.run_for(HOUR);
    assert!(ended(&world, EndReason::Excluded).is_empty());
    world.heal();
    world.run_for(secs(20));
    check_whole(&world, "after the partition");
}

#[test]
#[ignore = "slow"]
fn two_that_cannot_see_each_other_stay_both() {
    let (mut world, nodes) = world(7, 4, failure_detector::Config::default());
    world.run_for(secs(5));
    world.block(nodes[0], nodes[1]);
    world.block(nodes[1], nodes[0]);
    world.run_for(HOUR);
    assert!(suspects(&world, nodes[0]).contains(&world.incarnation(nodes[1])));
    assert!(ended(&world, EndReason::Excluded).is_empty(), "two opinions of four are no majority");
    world.heal();
    world.run_for(secs(10));
    check_whole(&world, "after the cut");
}

#[test]
fn who_sleeps_too_long_wakes_as_a_new_incarnation_and_ends_nobody() {
    let (mut world, nodes) = world(8, 4, failure_detector::Config::default());
    world.run_for(secs(5));
    let asleep = world.incarnation(nodes[1]);
    world.pause(nodes[1]);
    world.run_for(secs(60));
    world.resume(nodes[1]);
    world.run_for(secs(20));
    check_whole(&world, "awake");
    assert!(world.incarnation(nodes[1]) > asleep);
    assert!(ended(&world, EndReason::Excluded).iter().all(|(_, incarnation)| *incarnation == asleep));
}

#[test]
fn who_leaves_is_over_at_once_and_suspected_by_nobody() {
    let (mut world, nodes) = world(9, 3, failure_detector::Config::default());
    world.run_for(secs(5));
    world.stop(nodes[2]);
    world.run_for(secs(60));
    assert_eq!(ended(&world, EndReason::Left).len(), 2);
    assert!(ended(&world, EndReason::Excluded).is_empty());
    assert!(nodes[..2].iter().all(|node| suspects(&world, *node).is_empty()));
    assert_eq!(viewed(&world, nodes[0]).len(), 2);
    world.restart(nodes[2], true);
    world.run_for(secs(5));
    check_whole(&world, "after the return");
}

#[test]
fn an_observer_is_its_sync_sources_affair() {
    let (mut world, nodes) = world(10, 3, failure_detector::Config::default());
    let ear = world.add_observer("ear", stack(failure_detector::Config::default(), LONG), nodes[0]);
    world.run_for(secs(5));
    let listens = |world: &World| {
        let views = world.events::<View>(nodes[0]);
        views.last().map_or(0, |(.., view)| view.observers.len())
    };
    assert_eq!(listens(&world), 1);
    let asleep = world.incarnation(ear);
    world.pause(ear);
    world.run_for(secs(30));
    assert_eq!(ended(&world, EndReason::Excluded), [(world.incarnation(nodes[0]).node, asleep)]);
    assert_eq!(listens(&world), 0);
    world.resume(ear);
    world.run_for(secs(20));
    assert!(world.incarnation(ear) > asleep);
    assert_eq!(listens(&world), 1);
    // While its sync source is down, the observer repeatedly tries to rejoin.
    let orphan = world.incarnation(ear);
    world.crash(nodes[0]);
    world.run_for(secs(60));
    let faults: Vec<Incarnation> = world.component_faults(ear).iter().map(|(incarnation, _)| *incarnation).collect();
    assert_eq!(faults, [orphan], "a listener that has found no sponsor yet waits");
    assert!(matches!(world.component_faults(ear)[0].1, Fault::Excluded(_)));
    world.restart(nodes[0], false);
    world.run_for(secs(10));
    assert_eq!(listens(&world), 1);
}

/// Runs a world with random faults. Checks that each exclusion has a majority, and that the views agree afterwards.
fn chaos(seed: u64, detector: failure_detector::Config) -> World {
    let mut drawn = fastrand::Rng::with_seed(seed);
    let voters = drawn.usize(3..=5);
    let faults = FaultPlan::draw(&mut drawn, (voters - 1) / 2);
    // A short exclusion timeout, so that pauses and partitions cause exclusions.
    let (mut world, nodes) = excluding(seed, voters, detector, SHORT);
    world.run_for(secs(5));
    world.set_faults(faults);
    world.run_for(secs(40));
    world.heal();
    world.restart_all();
    world.run_for(secs(40));
    let context = format!("seed {seed}, {detector:?}");
    check_whole(&world, &context);
    // Eventual accuracy: false suspicions have stopped.
    let now = world.now();
    let mistakes = |world: &World| nodes.iter().map(|node| world.events::<Suspicion>(*node).count()).sum::<usize>();
    let before = mistakes(&world);
    world.run_for(secs(120));
    assert_eq!(mistakes(&world), before, "{context}: still making mistakes {:?} after {now:?}", world.now());
    check_decisions(&world, voters, &context);
    world
}

/// Checks that a majority had lost touch with each excluded incarnation.
///
/// A detector watches only the incarnations that its node has met. So a voter also counts if it has been running for the whole
/// timeout without meeting the accused. Otherwise voters that restart could never exclude a dead one.
fn check_decisions(world: &World, voters: usize, context: &str) {
    let mut suspecting: BTreeMap<Incarnation, BTreeMap<NodeId, Incarnation>> = BTreeMap::new();
    let mut decided = BTreeSet::new();
    let (mut started, mut met) = (BTreeMap::new(), BTreeSet::new());
    for record in world.trace().records() {
        match &record.what {
            SimTraceEvent::Started => _ = started.insert(record.incarnation.node, (record.incarnation, record.at)),
            SimTraceEvent::Joined(peer) => _ = met.insert((record.incarnation, *peer)),
            SimTraceEvent::Published(event) => {
                if let Some(suspicion) = event.get::<Suspicion>().filter(|suspicion| suspicion.suspected) {
                    suspecting
                        .entry(suspicion.incarnation)
                        .or_default()
                        .insert(record.incarnation.node, record.incarnation);
                }
            }
            SimTraceEvent::Ended(incarnation, EndReason::Excluded) if decided.insert(*incarnation) => {
                // The end of a superseded incarnation is forwarded without a vote.
                let succeeded = world.trace().records().iter().any(
                    |other| matches!(&other.what, SimTraceEvent::Ended(over, why) if over == incarnation && *why != EndReason::Excluded),
                );
                let suspects = |node| suspecting.get(incarnation).is_some_and(|nodes| nodes.contains_key(node));
                let misses = |voter, since| !met.contains(&(voter, *incarnation)) && record.at.since(since) >= SHORT;
                let others = started.iter().filter(|(node, _)| **node != incarnation.node);
                let opinions =
                    others.filter(|(node, (voter, since))| suspects(*node) || misses(*voter, *since)).count();
                assert!(
                    succeeded || opinions > voters / 2,
                    "{context}: {incarnation} was ended by {opinions} of {voters}"
                );
            }
            _ => {}
        }
    }
}

#[test]
#[ignore = "slow"]
fn after_any_faults_the_crashed_are_suspected_and_the_living_are_not() {
    let mut totals: BTreeMap<&'static str, u64> = BTreeMap::new();
    for (at, detector) in detectors().into_iter().enumerate() {
        for seed in 0..8 {
            let world = chaos(seed * 3 + at as u64, detector);
            for (what, count) in world.counts() {
                *totals.entry(what).or_insert(0) += count;
            }
            *totals.entry("decisions").or_insert(0) += ended(&world, EndReason::Excluded).len() as u64;
        }
    }
    for goal in ["suspicion", "self_paused", "decisions", "lives outlived", "crashes", "partitions", "frames lost"] {
        assert!(totals.get(goal).is_some_and(|count| *count > 0), "never seen: {goal} in {totals:?}");
    }
}
