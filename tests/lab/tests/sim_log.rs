//! The replicated log in the simulator: batches of random runs, and hand-written schedules.

use crate::worlds::worlds;
use nodewright::component::{ComponentStack, Factory};
use nodewright::error::CallError;
use nodewright::id::Kind;
use nodewright::protocol::replicated_log::{
    Config, Mutant, NAME, Propose, ReadOutcome, ReadStatus, RemoveMember, ReplicaDisabled, ReplicaStatus,
    ReplicatedLog, SnapshotInstalled, TransferLeadership,
};
use nodewright::sim::{DiskFault, DiskFaults, FaultPlan, NodeIndex, RecurringFault, Setup, SurvivingDisk, World};
use nodewright_lab::scenario;
use std::time::Duration;

const NODES: [NodeIndex; 3] = [NodeIndex(0), NodeIndex(1), NodeIndex(2)];

fn log() -> Kind {
    Kind::of(NAME)
}

fn seconds(n: u64) -> Duration {
    Duration::from_secs(n)
}

fn world(seed: u64, config: fn() -> Config) -> World {
    let mut world = World::new(seed);
    for name in ["alpha", "beta", "gamma"] {
        world.add_node(name, ComponentStack { factories: vec![Factory::new(move || ReplicatedLog::new(config()))] });
    }
    world.run_for(seconds(4));
    world
}

fn status(world: &mut World, node: NodeIndex) -> ReplicaStatus {
    world.call(node, ReadStatus, seconds(1)).expect("it answers")
}

fn leader(world: &mut World) -> NodeIndex {
    let leads = |world: &mut World, node| world.is_up(node) && status(world, node).leads;
    NODES.into_iter().find(|node| leads(world, *node)).expect("one leads")
}

/// Returns the messages delivered by the node's current incarnation.
fn delivered(world: &World, node: NodeIndex) -> Vec<String> {
    let incarnation = world.incarnation(node);
    world
        .delivered(node)
        .filter(|(by, ..)| *by == incarnation)
        .map(|(_, _, body)| String::from_utf8_lossy(body).into())
        .collect()
}

#[test]
fn what_is_acknowledged_stays_whatever_fails() {
    let scenario = scenario::find("log").expect("shipped");
    let goals: Vec<&str> = scenario.goals().iter().map(|goal| goal.what).collect();
    let batch = worlds("sim_log::what_is_acknowledged_stays_whatever_fails", 200, &goals);
    let setup = Setup::default();
    let counts = batch.start_with(setup, scenario.smallest()).explore(|setup| scenario.run(setup, None));
    match counts {
        Ok(counts) => println!("{counts:?}"),
        Err(failure) => panic!("{failure}"),
    }
}

#[test]
fn broadcasts_are_delivered_in_one_order_and_again_by_the_next_incarnation() {
    let mut world = world(1, Config::default);
    for n in 0..30 {
        world.broadcast(NODES[n % 3], log(), format!("m{n}"));
        world.run_for(Duration::from_millis(3));
    }
    world.run_for(seconds(2));
    let order = delivered(&world, NODES[0]);
    assert_eq!(order.len(), 30);
    for from in 0..3 {
        let own: Vec<usize> = order.iter().filter_map(|it| it[1..].parse().ok()).filter(|n| n % 3 == from).collect();
        assert!(own.is_sorted(), "a sender's are in its order: {own:?}");
    }
    NODES.iter().for_each(|node| world.crash(*node));
    NODES.iter().for_each(|node| world.restart(*node, true));
    world.run_for(seconds(4));
    for node in NODES {
        assert_eq!(delivered(&world, node), order, "the history on the disk is delivered to the next life");
    }
}

#[test]
fn trap_5_a_wiped_voter_is_another_replica_and_takes_part_again() {
    let mut world = world(2, Config::default);
    let (gone, before) = (NODES[1], status(&mut world, NODES[1]).replica);
    world.broadcast(NODES[0], log(), "kept");
    world.run_for(seconds(1));
    world.crash(gone);
    world.restart_with(gone, SurvivingDisk::Nothing);
    world.run_for(seconds(10));
    let after = status(&mut world, gone);
    assert_ne!(after.replica, before);
    let ids: Vec<u64> = after.voters.iter().map(|member| member.replica).collect();
    assert!(ids.contains(&after.replica) && !ids.contains(&before), "{after:?}");
    assert_eq!(world.events::<SnapshotInstalled>(gone).count(), 1);
}

#[test]
fn a_replica_takes_part_although_its_first_hellos_were_lost() {
    let mut world = world(3, || Config { mutant: Some(Mutant::FirstHellosLost), ..Config::default() });
    leader(&mut world);
    let new = NODES[1];
    world.crash(new);
    world.restart_with(new, SurvivingDisk::Nothing);
    world.run_for(seconds(10));
    let status = status(&mut world, new);
    assert!(status.voters.iter().any(|member| member.replica == status.replica), "{status:?}");
}

#[test]
fn a_new_voter_still_votes_after_all_nodes_have_restarted_without_a_write() {
    for absent in [NODES[0], NODES[2]] {
        let mut world = world(3, Config::default);
        let new = NODES[1];
        world.crash(new);
        world.restart_with(new, SurvivingDisk::Nothing);
        world.run_for(seconds(10));
        assert_eq!(status(&mut world, new).voters.len(), 3);
        NODES.into_iter().for_each(|node| world.crash(node));
        NODES.into_iter().filter(|node| *node != absent).for_each(|node| world.restart(node, true));
        world.run_for(seconds(10));
        let status = status(&mut world, new);
        assert!(status.leader.is_some() && status.voters.len() == 3, "{status:?}");
    }
}

#[test]
fn trap_4_a_leader_that_is_to_be_removed_hands_over_and_stops() {
    for at in NODES {
        let mut world = world(3 + at.0 as u64, Config::default);
        let leader = leader(&mut world);
        let node = world.incarnation(leader).node;
        let removed = world.call(at, RemoveMember { node }, seconds(30));
        if at != leader {
            assert_eq!(removed, Ok(()));
        }
        world.run_for(seconds(5));
        let other = NODES.into_iter().find(|it| *it != leader).expect("three");
        let now = status(&mut world, other);
        assert_eq!(now.voters.len(), 2);
        assert!(now.leader.is_some_and(|it| it != node));
        assert!(world.events::<ReplicaDisabled>(leader).any(|(_, _, it)| it.why.contains("removed")), "it stopped");
        world.broadcast(other, log(), "the others go on");
        world.run_for(seconds(2));
        assert_eq!(delivered(&world, other), ["the others go on"]);
    }
}

/// One of three nodes is down. Removing a running node would leave the group without a majority.
#[test]
fn none_is_removed_that_the_majority_of_the_others_needs() {
    let mut world = world(5, Config::default);
    let leads = leader(&mut world);
    let others: Vec<NodeIndex> = NODES.into_iter().filter(|node| *node != leads).collect();
    world.crash(others[0]);
    world.run_for(seconds(4));
    let node = world.incarnation(others[1]).node;
    let refused = world.call(leads, RemoveMember { node }, seconds(10));
    assert!(matches!(refused, Err(CallError::TimedOut(_))), "{refused:?}");
    assert_eq!(status(&mut world, leads).voters.len(), 3);
    world.restart(others[0], true);
    assert_eq!(world.call(leads, RemoveMember { node }, seconds(30)), Ok(()));
    world.run_for(seconds(1));
    assert_eq!(status(&mut world, leads).voters.len(), 2);
    world.crash(others[1]);
    let gone = world.incarnation(others[0]).node;
    world.crash(others[0]);
    world.run_for(seconds(4));
    let refused = world.call(leads, RemoveMember { node: gone }, seconds(5));
    assert!(refused.is_err(), "a group of two cannot agree that the other is gone: {refused:?}");
}

#[test]
fn a_voter_that_has_just_stalled_does_not_count_for_a_removal() {
    let stops_writing = |seed: u64, config: fn() -> Config| {
        let mut world = world(seed, config);
        // The engine forgets at each quorum check who has answered, so the moment matters.
        world.run_for(Duration::from_millis(100 * seed));
        let leads = leader(&mut world);
        let others: Vec<NodeIndex> = NODES.into_iter().filter(|node| *node != leads).collect();
        world.pause(others[0]);
        world.run_for(Duration::from_millis(50));
        let node = world.incarnation(others[1]).node;
        let _removal = world.call(leads, RemoveMember { node }, seconds(5));
        world.broadcast(leads, log(), "written");
        world.run_for(seconds(5));
        delivered(&world, leads).is_empty()
    };
    assert_eq!((0..10).find(|seed| stops_writing(*seed, Config::default)), None);
    assert!(
        (0..10).any(|seed| stops_writing(seed, || Config { mutant: Some(Mutant::NoQuorumProbe), ..Config::default() }))
    );
}

#[test]
fn leadership_moves_where_it_is_asked_to() {
    let mut world = world(7, Config::default);
    let to = NODES.into_iter().find(|node| *node != leader(&mut world)).expect("three");
    let node = world.incarnation(to).node;
    let moved = world.call(NODES[0], TransferLeadership { to: node }, seconds(30));
    assert_eq!(moved, Ok(()));
    assert_eq!(leader(&mut world), to);
}

#[test]
fn without_a_majority_nothing_is_done_and_that_is_told_apart() {
    let mut world = world(11, || Config::default().machine(Kind(5), || Box::new(Null)));
    let propose = || Propose { channel: Kind(5), command: "x".into(), key: None };
    let others: Vec<NodeIndex> = NODES.into_iter().filter(|node| *node != NODES[0]).collect();
    others.iter().for_each(|node| world.crash(*node));
    world.run_for(seconds(5)); // whoever led has noticed
    let error = world.call(NODES[0], propose(), seconds(2)).expect_err("there is no majority");
    assert!(error.to_string().contains("not done"), "{error}");
    others.iter().for_each(|node| world.restart(*node, true));
    world.run_for(seconds(5));
    let answer = world.call(NODES[0], propose(), seconds(2));
    assert!(answer.is_ok(), "{answer:?}");
}

#[test]
fn a_read_that_arrives_during_the_start_waits_until_the_log_is_loaded() {
    let mut world = world(13, Config::default);
    world.crash(NODES[0]);
    world.restart(NODES[0], true);
    let answer = world.call(NODES[0], ReadOutcome { key: 1 }, seconds(10)).expect("the others are up");
    assert!(answer.reply.is_empty() && answer.applied > 0, "{answer:?}");
}

/// Creates a single-node group with an empty state machine, for disk failure tests.
fn alone(seed: u64, mutant: Option<Mutant>) -> World {
    let mut world = World::new(seed);
    let config =
        move || Config { mutant, segment_bytes: 4096, ..Config::default() }.machine(Kind(5), || Box::new(Null));
    world.add_node("alpha", ComponentStack { factories: vec![Factory::new(move || ReplicatedLog::new(config()))] });
    world.run_for(seconds(4));
    world
}

/// Proposes a command on the only node, and returns whether it was acknowledged.
fn proposed(world: &mut World) -> bool {
    let command = vec![b'x'; 700].into(); // a few of them fill a segment
    world.call(NODES[0], Propose { channel: Kind(5), command, key: None }, seconds(1)).is_ok()
}

#[test]
fn an_acknowledgement_never_follows_a_failed_write_or_sync_and_the_replica_stops_at_it() {
    for (seed, fault) in (0..10).flat_map(|seed| [(seed, DiskFault::Write), (seed, DiskFault::Sync)]) {
        let mut world = alone(seed, None);
        let incarnation = world.incarnation(NODES[0]);
        world.fail_next_disk(NODES[0], log(), fault);
        assert!(!proposed(&mut world), "{fault:?}, seed {seed}: acknowledged, and not durable");
        assert_eq!(world.component_faults(NODES[0]).len(), 1, "{fault:?}: it stopped once");
        world.run_for(seconds(4));
        assert_ne!(world.incarnation(NODES[0]), incarnation, "{fault:?}: a new life goes on from what is on the disk");
        assert!(proposed(&mut world), "{fault:?}, seed {seed}: it was written anew");
    }
    let mut world = alone(0, Some(Mutant::FailedSyncIgnored));
    world.fail_next_disk(NODES[0], log(), DiskFault::Sync);
    assert!(proposed(&mut world), "the planted bug is seen by this test");
}

/// If the sync of a snapshot's name fails, the snapshot exists only until the machine crashes. Regression test:
/// an incarnation found such a snapshot and deleted the data that it replaced. The next incarnation had lost both.
#[test]
fn a_snapshot_whose_name_may_be_lost_is_not_rested_on_alone() {
    let mut failed = 0;
    for (seed, moment) in (0..40).flat_map(|moment| [(0, moment), (1, moment)]) {
        let mut world = World::new(seed);
        let config = || {
            let small = Config { segment_bytes: 4096, snapshot_bytes: 3000, ..Config::default() };
            small.machine(Kind(5), || Box::new(Null))
        };
        world.add_node("alpha", ComponentStack { factories: vec![Factory::new(move || ReplicatedLog::new(config()))] });
        // The sync fails during the creation of the group, or during normal operation.
        world.run_for(if moment < 20 { Duration::from_micros(700 * moment) } else { seconds(4) });
        (20..moment).for_each(|_| assert!(proposed(&mut world)));
        world.fail_next_disk(NODES[0], log(), DiskFault::Sync);
        world.run_for(seconds(4));
        let mut acknowledged = 0;
        for _ in 0..12 {
            acknowledged += u64::from(proposed(&mut world));
            world.run_for(Duration::from_millis(300));
        }
        failed += usize::from(!world.component_faults(NODES[0]).is_empty());
        let applied = status(&mut world, NODES[0]).applied;
        world.crash(NODES[0]);
        world.restart(NODES[0], true);
        world.run_for(seconds(4));
        let after = status(&mut world, NODES[0]);
        assert_eq!(after.unusable, None, "seed {seed}, moment {moment}");
        assert!(after.applied >= applied && acknowledged > 0, "seed {seed}, moment {moment}: {after:?}");
        assert!(proposed(&mut world));
    }
    assert!(failed > 60, "{failed} lives failed");
}

#[test]
fn a_full_disk_acknowledges_nothing_and_loses_nothing() {
    let mut world = alone(1, None);
    assert!(proposed(&mut world));
    let before = status(&mut world, NODES[0]).applied;
    let full = Some(RecurringFault { every: Duration::from_millis(50), lasting: seconds(3) });
    world.set_faults(FaultPlan { disk: DiskFaults { full, ..DiskFaults::none() }, down_max: 1, ..FaultPlan::none() });
    let mut acknowledged = 0;
    for _ in 0..20 {
        acknowledged += u64::from(proposed(&mut world));
        world.run_for(Duration::from_millis(100));
    }
    world.heal();
    world.run_for(seconds(10));
    world.restart(NODES[0], true);
    world.run_for(seconds(5));
    world.crash(NODES[0]);
    world.restart(NODES[0], true);
    world.run_for(seconds(5));
    assert!(world.counts().get("disk full").is_some_and(|count| *count > 0), "{:?}", world.counts());
    assert!(status(&mut world, NODES[0]).applied >= before + acknowledged);
    assert!(proposed(&mut world), "there is room again");
}

/// A state machine without state.
struct Null;

impl nodewright::protocol::replicated_log::StateMachine for Null {
    fn apply(&mut self, _: nodewright::protocol::replicated_log::LogId, _: &[u8]) -> bytes::Bytes {
        bytes::Bytes::new()
    }
    fn query(&self, _: u64, _: &[u8]) -> nodewright::protocol::replicated_log::QueryOutcome {
        nodewright::protocol::replicated_log::QueryOutcome::NotYet
    }
    fn snapshot(&self, _: &mut Vec<u8>) {}
    fn restore(&mut self, _: u64, _: &[u8]) -> Result<(), String> {
        Ok(())
    }
    fn hash(&self) -> u64 {
        0
    }
}

/// Returns a group of three that so many further nodes begin to join.
fn crowd(joiners: usize) -> World {
    let mut world = world(3, Config::default);
    for number in 0..joiners {
        let stack = ComponentStack { factories: vec![Factory::new(|| ReplicatedLog::new(Config::default()))] };
        world.add_joiner(&format!("joiner-{number}"), stack);
    }
    world
}

fn members(world: &mut World) -> usize {
    let ReplicaStatus { voters, learners, .. } = status(world, NODES[0]);
    voters.len() + learners.len()
}

#[test]
fn many_nodes_join_and_are_removed_without_waiting_for_repeated_requests() {
    let mut world = crowd(20);
    world.run_for(seconds(2));
    assert_eq!(members(&mut world), 23);
    for joiner in 3..23 {
        let node = world.incarnation(NodeIndex(joiner)).node;
        let _removal = world.call_later(NODES[0], RemoveMember { node }, seconds(30));
    }
    world.run_for(seconds(2));
    assert_eq!(members(&mut world), 3);
}

#[test]
fn a_replica_that_is_removed_while_it_joins_does_not_stay_a_member() {
    let mut hits = 0;
    // The leader must have taken a snapshot for the joiner, and that snapshot must not have arrived yet.
    for delay_ms in 0..20 {
        let (mut world, joiner) = (crowd(1), NodeIndex(3));
        while members(&mut world) < 4 {
            world.run_for(Duration::from_millis(1));
        }
        world.run_for(Duration::from_millis(delay_ms));
        NODES.iter().for_each(|node| world.block(*node, joiner));
        let node = world.incarnation(joiner).node;
        world.call(NODES[0], RemoveMember { node }, seconds(5)).expect("removed");
        world.run_for(seconds(1));
        let is_added_again = members(&mut world) == 4;
        NODES.iter().for_each(|node| world.unblock(*node, joiner));
        world.run_for(seconds(5));
        if status(&mut world, joiner).unusable.is_some() {
            assert_eq!(members(&mut world), 3, "after {delay_ms} ms");
            hits += u32::from(is_added_again);
        }
    }
    assert!(hits > 0, "no repeated request has added a replica that then applied its removal");
}

/// Lets each of these nodes ask for its own removal, at the same time.
fn leave_together(world: &mut World, nodes: impl IntoIterator<Item = NodeIndex>) {
    for at in nodes {
        let _removal = world.call_later(at, RemoveMember { node: world.incarnation(at).node }, seconds(30));
    }
}

#[test]
fn leaders_that_leave_together_do_not_pass_the_leadership_around() {
    for seed in 0..10 {
        let mut world = world(seed, Config::default);
        leave_together(&mut world, NODES);
        world.run_for(seconds(3));
        let staying = NODES.into_iter().filter(|node| status(&mut world, *node).unusable.is_none()).count();
        assert_eq!(staying, 1, "seed {seed}");
    }
}

#[test]
fn learners_get_the_votes_while_voters_leave_together() {
    let mut world = crowd(6);
    world.run_for(seconds(4));
    let leader = leader(&mut world);
    let ReplicaStatus { voters, .. } = status(&mut world, leader);
    let votes = |at: &NodeIndex| voters.iter().any(|voter| voter.node == world.incarnation(*at).node);
    let leaving: Vec<NodeIndex> = world.all().filter(votes).filter(|at| *at != leader).collect();
    assert_eq!(leaving.len(), 4);
    leave_together(&mut world, leaving);
    for _ in 0..1000 {
        world.run_for(Duration::from_millis(1));
        assert!(status(&mut world, leader).voters.len() >= 4);
    }
    let ReplicaStatus { voters, learners, .. } = status(&mut world, leader);
    assert_eq!((voters.len(), learners.len()), (5, 0));
}

#[test]
fn the_traffic_of_the_log_grows_with_the_learners_and_not_with_their_square() {
    let frames = |nodes: usize| {
        let mut world = crowd(nodes - 3);
        world.run_for(seconds(4));
        assert_eq!(members(&mut world), nodes);
        let before = world.counts()["frames"];
        for _ in 0..20 {
            (0..64).for_each(|_| _ = world.broadcast(NODES[0], log(), "news"));
            world.run_for(Duration::from_millis(450));
        }
        world.counts()["frames"] - before
    };
    let (small, large) = (frames(12), frames(48));
    assert!(large < 6 * small, "{small} frames among 12 nodes, {large} among 48");
}

#[test]
fn a_node_in_nobodys_list_joins_votes_learns_and_leaves() {
    let mut world = world(21, Config::default);
    let stack = || ComponentStack { factories: vec![Factory::new(|| ReplicatedLog::new(Config::default()))] };
    world.broadcast(NODES[0], log(), "before it came");
    world.run_for(seconds(1));
    let joined: Vec<NodeIndex> = ["delta", "epsilon", "zeta"]
        .into_iter()
        .map(|name| {
            let node = world.add_joiner(name, stack());
            world.run_for(seconds(10));
            node
        })
        .collect();
    let now = status(&mut world, joined[2]);
    assert_eq!((now.voters.len(), now.learners.len()), (5, 1), "{now:?}");
    assert_eq!(now.learners[0].node, world.incarnation(joined[2]).node, "the sixth learns");

    // Crash two initial members: the initial voter set alone would have no majority.
    world.crash(NODES[0]);
    world.crash(NODES[1]);
    world.run_for(seconds(10));
    world.broadcast(joined[0], log(), "the joiners go on");
    world.run_for(seconds(5));
    assert!(delivered(&world, joined[1]).contains(&"the joiners go on".to_string()));

    // Restart them first: four voters with two down would have no majority.
    world.restart(NODES[0], true);
    world.restart(NODES[1], true);
    world.run_for(seconds(10));
    let node = world.incarnation(joined[0]).node;
    assert_eq!(world.call(joined[1], RemoveMember { node }, seconds(30)), Ok(()));
    let settled = |world: &mut World| status(world, joined[2]).learners.is_empty();
    for _ in 0..6 {
        if settled(&mut world) {
            break;
        }
        world.run_for(seconds(10));
    }
    let now = status(&mut world, joined[2]);
    assert_eq!((now.voters.len(), now.learners.len()), (5, 0), "the learner took its place: {now:?}");
    assert!(now.voters.iter().all(|it| it.node != node));
    assert!(world.events::<ReplicaDisabled>(joined[0]).any(|(_, _, it)| it.why.contains("removed")), "it stopped");
}

#[test]
fn nodes_join_a_small_group_while_everything_fails() {
    // A waiting node must learn that another waiting node has become a member.
    // With seed 10, such a node used to ignore the leader forever.
    let scenario = scenario::find("log").expect("shipped");
    let batch = worlds(
        "sim_log::nodes_join_a_small_group_while_everything_fails",
        60,
        &["joiners vote", "disks wiped", "members replaced", "crashes"],
    );
    let setup = Setup { nodes: 3, ..Setup::default() };
    if let Err(failure) = batch.start_with(setup, scenario.smallest()).explore(|setup| scenario.run(setup, None)) {
        panic!("{failure}");
    }
}

#[test]
fn a_replay_gives_the_broadcasts_only_its_last_set() {
    let mut world = world(3, Config::default);
    let node = world.incarnation(NODES[2]).node;
    world.call(NODES[0], RemoveMember { node }, seconds(10)).expect("a majority");
    world.run_for(seconds(1));
    world.crash(NODES[0]);
    world.restart(NODES[0], true);
    world.run_for(seconds(1));
    let sets = world.events::<nodewright::protocol::membership::MemberSet>(NODES[0]);
    let sets = sets.filter(|(_, by, _)| *by == world.incarnation(NODES[0]));
    assert_eq!(Vec::from_iter(sets.map(|(_, _, set)| set.seats.len())), [2]);
}
