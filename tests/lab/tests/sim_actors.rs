//! Durable actors under random faults, in virtual time.

use crate::worlds::worlds;
use nodewright::sim::Setup;
use nodewright_lab::scenario::find;

#[test]
fn each_key_is_linearizable_while_nodes_come_and_go() {
    let scenario = find("actors").expect("shipped");
    let goals: Vec<_> = scenario.goals().iter().map(|goal| goal.what).collect();
    let batch = worlds("sim_actors::each_key_is_linearizable_while_nodes_come_and_go", 24, &goals);
    let run = batch.start_with(Setup::default(), scenario.smallest()).explore(|setup| scenario.run(setup, None));
    match run {
        Ok(counts) => println!("{counts:?}"),
        Err(failure) => panic!("{failure}"),
    }
}
