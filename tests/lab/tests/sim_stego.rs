//! The steganography service in the simulator: a batch of whole runs.

use nodewright::sim::{Setup, seeds};
use nodewright_lab::scenario;

#[test]
fn tasks_are_answered_right_recorded_once_and_never_orphaned() {
    let scenario = scenario::find("stego").expect("shipped");
    let goals: Vec<&str> = scenario.goals().iter().map(|goal| goal.what).collect();
    let test = "sim_stego::tasks_are_answered_right_recorded_once_and_never_orphaned";
    let batch = seeds(test, 0..16).must_happen(&goals);
    let setup = Setup::default();
    match batch.start_with(setup, scenario.smallest()).explore(|setup| scenario.run(setup, None)) {
        Ok(counts) => println!("{:?}", goals.iter().map(|goal| (goal, counts[goal])).collect::<Vec<_>>()),
        Err(failure) => panic!("{failure}"),
    }
}
