//! The leader of an election, as programs see it.

use super::node_api::{DEADLINE, Mesh};
use crate::wait::{self, eventually};
use nodewright::id::NodeId;
use nodewright::node::{LeaderElection, Node, Running, start_together};
use nodewright::protocol::election::{LeaderElected, RankBy};
use nodewright::sim::World;
use std::sync::mpsc::channel;
use std::time::Duration;

fn textbook() -> LeaderElection {
    LeaderElection::from(RankBy::Id).elect_in_minority(true)
}

/// The leader that all nodes of a calm simulated cluster agree on.
fn elected_in_calm(names: &[&str], node: impl Fn(&str) -> Node) -> String {
    let mut world = World::new(17);
    let nodes: Vec<_> =
        names.iter().map(|name| world.add_node(name, node(name).stack().expect("it composes"))).collect();
    world.run_for(Duration::from_secs(10));
    let last = |node| world.events::<LeaderElected>(node).last().map(|(_, _, elected)| elected.name.to_string());
    let leaders: Vec<_> = nodes.into_iter().map(last).collect();
    assert!(leaders.iter().all(|leader| *leader == leaders[0]), "{leaders:?}");
    leaders[0].clone().expect("there is a leader")
}

#[test]
fn an_election_without_a_log_starts_only_if_two_leaders_are_accepted() {
    let refusal = Node::new("alpha", 0, 5).has_election(RankBy::Id).plan().expect_err("unsafe").to_string();
    assert!(refusal.contains("has_replicated_log") && refusal.contains("elect_in_minority(true)"), "{refusal}");
    assert!(Node::new("alpha", 0, 5).has_election(textbook()).plan().is_ok());
    assert!(Node::new("alpha", 0, 5).has_election(RankBy::Id).has_replicated_log("data").plan().is_ok());
}

#[test]
fn the_highest_name_leads_and_not_the_highest_hash() {
    let by_id = |name: &str| Node::new(name, 0, 5).has_election(textbook()).take();
    let hash = |name| NodeId::from_name(name);
    assert!(hash("beta") > hash("gamma"), "otherwise this test shows nothing");
    assert_eq!(elected_in_calm(&["alpha", "beta", "gamma"], by_id), "gamma");
    assert_eq!(elected_in_calm(&["node-8", "node-9", "node-10"], by_id), "node-10");
}

#[test]
#[ignore = "slow"]
fn two_nodes_without_a_link_do_not_replace_each_other_for_ever() {
    let elections = (0..8).map(|seed| {
        let mut world = World::new(seed);
        let [alpha, beta, gamma] = ["alpha", "beta", "gamma"].map(|name| {
            let stack = Node::new(name, 0, 5).has_replicated_log("data").has_election(RankBy::Id).stack();
            world.add_node(name, stack.expect("it composes"))
        });
        world.run_for(Duration::from_secs(5));
        let before = world.events::<LeaderElected>(alpha).count();
        world.block(beta, gamma);
        world.block(gamma, beta);
        world.run_for(Duration::from_secs(20));
        world.events::<LeaderElected>(alpha).count() - before
    });
    let elections = Vec::from_iter(elections);
    assert!(elections.contains(&1) && elections.iter().all(|count| *count <= 2), "{elections:?}");
}

fn names_of_leaders(nodes: &[Running]) -> Vec<Option<String>> {
    nodes.iter().map(|node| node.leader().map(|leader| leader.name.to_string())).collect()
}

#[test]
fn a_program_asks_who_leads_also_in_a_callback() {
    let (sender, receiver) = channel();
    let timeout = Duration::from_millis(400);
    let names = ["alpha", "beta", "gamma"];
    let nodes = names.map(|name| {
        let sender = sender.clone();
        Node::new(name, 0, 3)
            .has_failure_detector(wait::SILENCE, Duration::from_millis(100))
            .has_election(textbook().timeout(timeout))
            .on_event(move |elected: &LeaderElected| drop(sender.send((name, elected.name.to_string()))))
            .take()
    });
    let mesh = Mesh(start_together(nodes).expect("they start"));
    let agree = |nodes: &[Running]| {
        let leaders = names_of_leaders(nodes);
        leaders[0].is_some() && leaders.iter().all(|leader| *leader == leaders[0])
    };
    eventually("all know one leader", || agree(&mesh.0));
    let leader = mesh.0[0].leader().expect("there is one").name;
    let leads: Vec<&str> = mesh.0.iter().filter(|node| node.is_leader()).map(Running::name).collect();
    assert_eq!(leads, [&*leader], "one node says that it leads");
    receiver.recv_timeout(DEADLINE).expect("the event names the leader, too");

    let (stopped, others): (Vec<Running>, Vec<Running>) = mesh.0.iter().cloned().partition(Running::is_leader);
    stopped[0].stop();
    eventually("a stopped node knows no leader", || stopped[0].leader().is_none() && !stopped[0].is_leader());
    eventually("the others have another leader", || {
        agree(&others) && names_of_leaders(&others)[0].as_deref() != Some(&*leader)
    });
}

#[test]
fn a_node_without_an_election_has_no_leader() {
    let node = Mesh(vec![Node::new("alpha", 0, 1).start().expect("it starts")]);
    assert_eq!((node.0[0].leader(), node.0[0].is_leader()), (None, false));
}

#[test]
fn a_node_whose_restart_waits_for_a_callback_does_not_lead_and_ends_its_calls() {
    use nodewright::component::{Answers, Call, Context, Input, Manifest, NetComponent, Reply, RestartPolicy};
    use nodewright::error::{CallError, Fault};
    struct Fragile;
    struct Break;
    impl Call for Break {
        type To = Fragile;
        type Reply = ();
        type Error = CallError;
    }
    impl Answers<Break> for Fragile {
        fn answer(&mut self, _: Break, _: Reply<Break>, cx: &mut Context<'_, Self>) {
            cx.set_timer((), std::time::Duration::ZERO);
        }
    }
    impl NetComponent for Fragile {
        const NAME: &'static str = "fragile";
        type Message = ();
        type Signal = ();
        fn manifest(&self) -> Manifest {
            Manifest { restart_policy: RestartPolicy::RestartNode, ..Manifest::new(Self::NAME) }
        }
        fn handle(&mut self, input: Input<'_, Self>, _: &mut Context<'_, Self>) -> Result<(), Fault> {
            if matches!(input, Input::Signal(())) { Err(Fault::Broken("as planned".into())) } else { Ok(()) }
        }
    }
    let ((entered, has_entered), (release, released)) = (flume::unbounded(), flume::bounded::<()>(0));
    let hang = move |_: &nodewright::protocol::election::LeaderElected| _ = (entered.send(()), released.recv());
    let node = Node::new("alone", 0, 0)
        .has_election(textbook())
        .has_component(|| Fragile)
        .on_event(hang)
        .start()
        .expect("starts");
    has_entered.recv_timeout(DEADLINE).expect("it is elected");
    crate::wait::eventually("it leads", || node.is_leader());
    assert!(matches!(node.call(Break, DEADLINE), Err(CallError::PeerGone(_))));
    assert!(!node.is_leader());
    assert_eq!(node.call(Break, std::time::Duration::from_millis(50)), Err(CallError::NotReady));
    drop(release);
    node.stop();
}
