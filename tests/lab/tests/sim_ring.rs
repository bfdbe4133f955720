//! The ring's file store under all faults, in virtual time.

use crate::worlds::worlds;
use nodewright::sim::{Setup, seeds};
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

/// The world damages one copy of a part and loses another node's disk only if a third copy
/// exists. In this world, the damaged node did not report whether the damage happened.
#[test]
fn a_world_destroys_fewer_copies_than_a_part_has() {
    let scenario = find("ring").expect("shipped");
    let batch = seeds("sim_ring::a_world_destroys_fewer_copies_than_a_part_has", 62..63)
        .must_happen(&["disks kept because of unreported damage"]);
    let setup = Setup { nodes: 3, calls: 12, chaos: 50, ..Setup::default() };
    let run = batch.start_with(setup, scenario.smallest()).explore(|setup| scenario.run(setup, None));
    if let Err(failure) = run {
        panic!("{failure}");
    }
}

/// In this world, a compaction moves a needless chunk each time before its wait for deletion ends.
#[test]
fn compactions_do_not_keep_garbage() {
    let scenario = find("ring").expect("shipped");
    let batch = seeds("sim_ring::compactions_do_not_keep_garbage", 97_191_423_945_509..97_191_423_945_510);
    batch.start_with(Setup::default(), scenario.smallest()).explore(|setup| scenario.run(setup, None)).unwrap();
}
