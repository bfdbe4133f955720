//! The steganography service in the simulator: a batch of whole runs.

use crate::worlds::worlds;
use nodewright::sim::Setup;
use nodewright_lab::scenario;

#[test]
fn tasks_are_answered_right_recorded_once_and_never_orphaned() {
    let scenario = scenario::find("stego").expect("shipped");
    let goals: Vec<&str> = scenario.goals().iter().map(|goal| goal.what).collect();
    let test = "sim_stego::tasks_are_answered_right_recorded_once_and_never_orphaned";
    let batch = worlds(test, 16, &goals);
    let setup = Setup::default();
    match batch.start_with(setup, scenario.smallest()).explore(|setup| scenario.run(setup, None)) {
        Ok(counts) => println!("{counts:?}"),
        Err(failure) => panic!("{failure}"),
    }
}
