//! A cluster that grows from one voter: a batch of random runs, and a hand-written schedule.

use crate::worlds::worlds;
use nodewright::component::ComponentStack;
use nodewright::id::Kind;
use nodewright::protocol::replicated_log::{Config, Mutant, NAME, ReadStatus, ReplicatedLog, SnapshotInstalled};
use nodewright::sim::{NodeIndex, Setup, World};
use nodewright_lab::scenario;
use std::time::Duration;

#[test]
fn a_lone_voter_and_its_learners_keep_one_history() {
    let scenario = scenario::find("log.growth").expect("shipped");
    let goals: Vec<&str> = scenario.goals().iter().map(|goal| goal.what).collect();
    let batch = worlds("sim_growth::a_lone_voter_and_its_learners_keep_one_history", 25, &goals);
    let counts = batch.start_with(Setup::default(), scenario.smallest()).explore(|setup| scenario.run(setup, None));
    counts.unwrap_or_else(|failure| panic!("{failure}"));
}

/// The voter leads once with a disk that hangs, and once with a healthy one. Returns what it and its learner deliver.
fn delivered_after_a_lost_term(mutant: Option<Mutant>) -> [Vec<String>; 2] {
    let stack = || ComponentStack::new(move || ReplicatedLog::new(Config { mutant, ..Config::default() }));
    let mut world = World::new(1);
    let voter = world.add_node("alpha", stack());
    world.run_for(Duration::from_secs(4));
    let learner = world.add_joiner("beta", stack());
    let has_state = |world: &World| world.events::<SnapshotInstalled>(learner).next().is_some();
    assert!(world.run_until(has_state, Duration::from_secs(5)));
    for (sync_time, message) in [(Duration::from_secs(60), "lost"), (Duration::ZERO, "kept")] {
        world.crash(voter);
        world.set_sync_time(voter, Duration::ZERO);
        world.restart(voter, true);
        // The node has loaded its directory by then, and has not started an election yet.
        world.run_for(Duration::from_millis(400));
        assert_eq!(world.call(voter, ReadStatus, Duration::from_secs(1)).unwrap().learners.len(), 1);
        world.set_sync_time(voter, sync_time);
        world.broadcast(voter, Kind::of(NAME), message);
        world.run_for(Duration::from_secs(5));
    }
    let texts =
        |node: NodeIndex| world.delivered(node).map(|(.., body)| String::from_utf8_lossy(body).into()).collect();
    [voter, learner].map(texts)
}

#[test]
fn a_lone_voter_never_leads_one_term_twice() {
    assert_eq!(delivered_after_a_lost_term(None), [["kept"], ["kept"]]);
    // With the fault, the learner has another entry of the same index and term, and never gets the acknowledged one.
    assert_eq!(delivered_after_a_lost_term(Some(Mutant::LeadsEarly)), [vec!["kept"], vec![]]);
}
