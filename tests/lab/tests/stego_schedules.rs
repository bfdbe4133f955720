//! The steganography service in single simulated runs with chosen faults.

use nodewright::base::time::Time;
use nodewright::component::LoadSample;
use nodewright::service::stego::service::{
    Mutant, OwnerKey, StegoStats, TaskId, TaskRejection, TaskReply, TaskRequest,
};
use nodewright::sim::{NodeIndex, World};
use nodewright_lab::scenario::stacks::{NAMES, millis};
use nodewright_lab::scenario::stego::{judge, stack};
use std::time::Duration;

const KEY: OwnerKey = OwnerKey([7; 32]);
const TIMEOUT: Duration = Duration::from_secs(5);

/// Three servers. The first one returned leads the service and also the log, so a cut between the other
/// two and the leader never separates the service's leader from the log's.
fn three(mutant: Option<Mutant>) -> (World, [NodeIndex; 3]) {
    let mut worlds = (11..50).map(|seed| {
        let mut world = World::new(seed);
        for name in &NAMES[..3] {
            let node = world.add_node(name, stack(name, mutant));
            world.set_load(node, LoadSample { cpu_percent: 10.0, memory_percent: 10.0 });
        }
        assert!(world.run_until(|world| judge::leader(world).is_some(), millis(10_000)), "a leader is elected");
        world.run_for(millis(1000)); // the servers learn the leader's clock
        let leader = judge::leader(&world).expect("it still leads");
        let leads_log = world.inspect_row(leader, "replicated_log", "role").as_deref() == Some("leads");
        leads_log.then_some((world, leader))
    });
    let (world, leader) = worlds.find_map(|it| it).expect("in one of these worlds, one node leads both");
    let mut others = world.all().filter(|node| *node != leader);
    let (Some(a), Some(b)) = (others.next(), others.next()) else { panic!("three servers") };
    (world, [leader, a, b])
}

fn ask(world: &mut World, server: NodeIndex, request: TaskRequest) -> TaskReply {
    world.call(server, request, TIMEOUT).expect("every request is answered")
}

fn task() -> TaskId {
    TaskId { client: "client".into(), request: 1 }
}

fn assign() -> TaskRequest {
    TaskRequest::Assign { task: task(), image: None, refused: None, owner: Some(KEY.hash()) }
}

fn ack(key: OwnerKey) -> TaskRequest {
    TaskRequest::Ack { task: task(), key: Some(key) }
}

fn stats(world: &mut World, server: NodeIndex) -> StegoStats {
    match ask(world, server, TaskRequest::Stats) {
        TaskReply::Stats(stats) => *stats,
        other => panic!("{other:?}"),
    }
}

/// A client asks a server that is cut off from the leader, then finishes the task through another server.
/// Returns how many tasks are open after the cut is over. `swapped` exchanges the two servers.
fn open_after_a_cut(swapped: bool, mutant: Option<Mutant>) -> u64 {
    let (mut world, [leader, a, b]) = three(mutant);
    let (cut_off, other) = if swapped { (b, a) } else { (a, b) };
    world.block(cut_off, leader);
    assert_eq!(ask(&mut world, cut_off, assign()), TaskReply::Unknown, "the leader may have received the request");
    // The log may need a new leader after the cut: a client asks again.
    while !matches!(ask(&mut world, other, assign()), TaskReply::Assigned(_)) {
        assert!(world.now() < Time::ZERO + Duration::from_secs(30), "the task is assigned in the end");
        world.run_for(millis(100));
    }
    while !matches!(
        ask(&mut world, other, ack(KEY)),
        TaskReply::Acked(_) | TaskReply::Refused(TaskRejection::NoSuchTask)
    ) {
        assert!(world.now() < Time::ZERO + Duration::from_secs(30), "the task is acknowledged in the end");
        world.run_for(millis(100));
    }
    world.unblock(cut_off, leader);
    world.run_for(millis(3000));
    stats(&mut world, other).open
}

#[test]
fn a_finished_task_does_not_begin_again_after_a_cut() {
    let open = |mutant| [false, true].map(|swapped| open_after_a_cut(swapped, mutant));
    assert!(open(Some(Mutant::LateRequestsAccepted)).contains(&1), "a late request reaches the leader");
    assert_eq!(open(None), [0, 0]);
}

#[test]
fn an_acknowledgement_without_an_answer_is_reported_as_unknown() {
    let (mut world, [_, server, other]) = three(None);
    assert!(matches!(ask(&mut world, server, assign()), TaskReply::Assigned(_)));
    world.run_for(millis(500));
    // Block messages to the server. Its own messages still arrive.
    for node in world.all().filter(|node| *node != server).collect::<Vec<_>>() {
        world.block(node, server);
    }
    assert_eq!(ask(&mut world, server, ack(KEY)), TaskReply::Unknown);
    assert_eq!(stats(&mut world, other).open, 0, "it was done");
}

#[test]
fn only_the_client_that_started_a_task_can_acknowledge_it() {
    let (mut world, [leader, server, _]) = three(None);
    assert!(matches!(ask(&mut world, server, assign()), TaskReply::Assigned(_)));
    let stranger = OwnerKey([8; 32]);
    for node in [leader, server] {
        assert_eq!(ask(&mut world, node, ack(stranger)), TaskReply::Refused(TaskRejection::OtherClient));
        let other = TaskRequest::Assign { task: task(), image: None, refused: Some(1), owner: Some(stranger.hash()) };
        assert_eq!(ask(&mut world, node, other), TaskReply::Refused(TaskRejection::OtherClient));
    }
    assert_eq!(stats(&mut world, leader).open, 1);
    assert_eq!(ask(&mut world, server, ack(KEY)), TaskReply::Acked(true));
}
