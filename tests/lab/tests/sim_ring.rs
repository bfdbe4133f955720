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

/// Regression test. Before sending any data, a read found that its file was overwritten and the old version had
/// expired. The read switched to the new version, but kept the length of the old version.
#[test]
fn a_read_that_looks_again_reads_as_much_as_was_asked_for() {
    let scenario = find("ring").expect("shipped");
    // Changes of the simulator can move the case. Then `sim --scenario ring --mutant old-length` finds a new seed.
    const SEED: u64 = 965;
    let mutant = scenario.mutants().iter().find(|mutant| mutant.name == "old-length");
    assert!(scenario.run(&Setup::default().seeded(SEED), mutant).violates("no wrong byte"), "the seed misses the case");
    let batch = seeds("sim_ring::a_read_that_looks_again_reads_as_much_as_was_asked_for", SEED..SEED + 1);
    let run = batch.start_with(Setup::default(), scenario.smallest()).explore(|setup| scenario.run(setup, None));
    if let Err(failure) = run {
        panic!("{failure}");
    }
}

/// The world damages one copy of a part and loses another node's disk only if a third copy
/// exists. In this world, the damaged node did not report whether the damage happened.
#[test]
fn a_world_destroys_fewer_copies_than_a_part_has() {
    let scenario = find("ring").expect("shipped");
    let batch = seeds("sim_ring::a_world_destroys_fewer_copies_than_a_part_has", 212..213)
        .must_happen(&["disks kept because of unreported damage"]);
    let run = batch.start_with(Setup::default(), scenario.smallest()).explore(|setup| scenario.run(setup, None));
    if let Err(failure) = run {
        panic!("{failure}");
    }
}
