//! One world of each scenario. The test `lab` runs many, which needs an optimised build.

use nodewright::sim::Setup;
use nodewright_lab::scenario::scenarios;

#[test]
fn one_world_of_each_scenario_holds_its_properties() {
    for scenario in scenarios() {
        let setup = Setup { nodes: 3.max(*scenario.nodes().start()), ..Setup::default() };
        assert_eq!(scenario.run(&setup, None).result, Ok(()), "--scenario {} {setup}", scenario.name());
    }
}
