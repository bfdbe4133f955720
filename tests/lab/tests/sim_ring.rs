//! The ring's file store under random faults, in virtual time.

use crate::worlds::worlds;
use nodewright::sim::Setup;
use nodewright_lab::scenario::find;

#[test]
fn acknowledged_files_are_there_and_copies_are_repaired() {
    let scenario = find("ring").expect("shipped");
    let batch = worlds("sim_ring::acknowledged_files_are_there_and_copies_are_repaired", 12, &[]);
    let run = batch.start_with(Setup::default(), scenario.smallest()).explore(|setup| scenario.run(setup, None));
    match run {
        Ok(counts) => println!("{counts:?}"),
        Err(failure) => panic!("{failure}"),
    }
}
