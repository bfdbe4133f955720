//! Leases and locks under random faults, in virtual time.

use crate::worlds::worlds;
use nodewright::sim::Setup;
use nodewright_lab::scenario::find;

#[test]
fn a_lock_has_one_holder_and_the_leases_of_the_dead_end() {
    let scenario = find("locks").expect("shipped");
    let goals: Vec<_> = scenario.goals().iter().map(|goal| goal.what).collect();
    let batch = worlds("sim_locks::a_lock_has_one_holder_and_the_leases_of_the_dead_end", 40, &goals);
    let run = batch.start_with(Setup::default(), scenario.smallest()).explore(|setup| scenario.run(setup, None));
    match run {
        Ok(counts) => println!("{counts:?}"),
        Err(failure) => panic!("{failure}"),
    }
}
