//! The voters of a delivery change as entries of the log, in virtual time.

use crate::worlds::worlds;
use nodewright_lab::scenario;

#[test]
fn what_anyone_delivered_all_deliver_while_the_voters_change() {
    let scenario = scenario::find("voters").expect("a shipped scenario");
    let goals: Vec<_> = scenario.goals().iter().map(|goal| goal.what).collect();
    let batch = worlds("sim_voters::what_anyone_delivered_all_deliver_while_the_voters_change", 30, &goals);
    let explored = batch.explore(|setup| {
        let mut setup = *setup;
        // Only more than five nodes have members without a vote for good.
        setup.nodes += if setup.seed % 3 == 0 { 2 } else { 0 };
        scenario.run(&setup, None)
    });
    explored.unwrap_or_else(|failure| panic!("voters: {failure}"));
}
