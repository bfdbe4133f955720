//! `nodewright-lab sim --hunt`: which worlds it runs, and what it reports.

use crate::cli_sim::{arguments, json, sim};
use nodewright::sim::check::Violation;
use nodewright::sim::{RunResult, Setup, World};
use nodewright_lab::scenario::{Goal, PlantedBug, Scenario, scenarios};
use nodewright_lab::sim::hunt::{Ground, Hunt};
use serde_json::{Value, json};
use std::time::Duration;

fn hunt(arguments: &str) -> (Option<i32>, Vec<Value>) {
    let output = sim(&["--hunt", "--json"].into_iter().chain(arguments.split(' ')).collect::<Vec<_>>());
    (output.status.code(), json(&output))
}

#[test]
fn even_the_shortest_hunt_runs_every_scenario() {
    let (status, lines) = hunt("--for 1ms --first-seed 1 --nodes 3 --operations 2");
    assert_eq!(status, Some(0), "{lines:?}");
    for scenario in scenarios() {
        let line = lines.iter().find(|line| line["what"] == scenario.name()).expect("a summary");
        assert!(line["worlds"].as_u64() >= Some(1), "{line}");
    }
}

#[test]
fn the_first_seed_is_random_and_the_sizes_take_turns() {
    let run = || hunt("--scenario core.best-effort*,core.reliable --nodes 2,3,99 --worlds 6").1;
    let (one, other) = (run(), run());
    assert!(one[0]["first_seed"].is_u64() && one[0]["first_seed"] != other[0]["first_seed"]);
    assert_eq!(one[0]["scenarios"], json!(["core.best-effort", "core.best-effort.fifo", "core.reliable"]));
    assert_eq!(one[1]["worlds_by_nodes"], json!({"2": 3, "3": 3}));
    assert_eq!(one.last().map(|last| &last["worlds"]), Some(&json!(18)));
}

#[test]
fn a_hunt_goes_on_after_a_violation_and_each_violation_can_be_repeated() {
    let run = |threads: usize| {
        let (status, lines) = hunt(&format!(
            "--scenario core.best-effort --mutant self-skipped --worlds 20 --first-seed 500 --threads {threads}"
        ));
        assert_eq!(status, Some(1));
        let [.., summary, last] = &lines[..] else { panic!("{lines:?}") };
        let mut finds: Vec<Value> = lines.iter().filter(|line| line["replay"].is_string()).cloned().collect();
        assert_eq!((&last["worlds"], &last["violations"]), (&json!(20), &json!(finds.len())));
        assert_eq!(summary["replays"], finds.iter().map(|find| find["replay"].clone()).collect::<Value>());
        finds.sort_by_key(|find| find["seed"].as_u64());
        finds
    };
    let finds = run(1);
    assert!(finds.len() > 1);
    assert_eq!(run(3), finds);
    let replay = arguments(&finds[1]["replay"]);
    let again = sim(&replay.iter().map(String::as_str).chain(["--json"]).collect::<Vec<_>>());
    assert_eq!(json(&again)[0]["violation"], finds[1]["violation"]);
}

#[test]
fn wrong_usage_runs_nothing() {
    for wrong in [
        "--hunt",
        "--for 1s",
        "--worlds 1",
        "--first-seed 1",
        "--hunt --for soon",
        "--hunt --worlds 0",
        "--hunt --for 1s --seed 1",
        "--hunt --for 1s --scenario uniform,rumour*",
        "--hunt --for 1s --scenario detector --nodes 2",
        "--hunt --for 1s --scenario uniform,link --mutant first-copy",
        "--scenario uniform,link",
        "--nodes 3,5",
    ] {
        let output = sim(&wrong.split(' ').collect::<Vec<_>>());
        assert_eq!((output.status.code(), &*output.stdout), (Some(2), &[][..]), "{wrong}");
    }
}

/// Panics in the world with seed 12, and leaves the next one undecided.
struct Brittle;

impl Scenario for Brittle {
    fn name(&self) -> String {
        "brittle".into()
    }

    fn about(&self) -> &'static str {
        "panics"
    }

    fn goals(&self) -> &'static [Goal] {
        &[]
    }

    fn mutants(&self) -> &'static [PlantedBug] {
        &[]
    }

    fn play(&self, setup: &Setup, _: Option<&PlantedBug>) -> RunResult {
        assert!(setup.seed != 12, "broke at {}", setup.seed);
        (World::new(setup.seed), if setup.seed == 13 { Err(Violation::undecided("too long")) } else { Ok(()) }).into()
    }
}

fn brittle(scenarios: usize, worlds: u64) -> Hunt<'static> {
    let grounds = (0..scenarios).map(|_| Ground { scenario: &Brittle, planted: None, sizes: vec![3] }).collect();
    Hunt { grounds, first: Setup::default().seeded(10), time: Duration::MAX, worlds, threads: 1 }
}

#[test]
fn a_panic_is_a_violation_with_its_seed() {
    let tally = brittle(1, 5).run(|_, _| {}).remove(0);
    let [find] = &tally.violations[..] else { panic!("{tally:?}") };
    assert_eq!((tally.worlds(), find.violation.property, &*find.violation.what), (5, "no panic", "broke at 12"));
    assert_eq!(Vec::from_iter(tally.undecided.iter().map(|find| find.setup.seed)), [13]);
    assert!(find.replay.contains("--scenario brittle --seed 12 --nodes 3"), "{}", find.replay);
}

#[test]
fn the_scenario_with_the_least_time_runs_next() {
    let before = std::sync::Mutex::new(vec![(Duration::ZERO, 0); 3]);
    brittle(3, 50).run(|tallies, _| {
        let mut before = before.lock().unwrap();
        let ran = (0..3).find(|at| tallies[*at].worlds() > before[*at].1).expect("one more world");
        assert!(before.iter().all(|(spent, worlds)| *spent >= before[ran].0 || *worlds == 50), "{before:?}");
        before[ran] = (tallies[ran].spent, tallies[ran].worlds());
    });
}
