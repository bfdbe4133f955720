//! Leadership of the log by load, in virtual time.

use crate::worlds::worlds;
use nodewright::sim::Setup;
use nodewright_lab::scenario::find;

#[test]
fn moves_have_a_reason_and_are_seldom_and_the_idlest_leads_in_the_end() {
    let scenario = find("steering").expect("shipped");
    let batch = worlds("sim_steering::moves_have_a_reason_and_are_seldom_and_the_idlest_leads_in_the_end", 40, &[]);
    let run = batch.start_with(Setup::default(), scenario.smallest()).explore(|setup| scenario.run(setup, None));
    match run {
        Ok(counts) => println!("{counts:?}"),
        Err(failure) => panic!("{failure}"),
    }
}
