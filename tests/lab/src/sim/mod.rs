//! `nodewright-lab sim`: the shipped scenarios, many seeds on all cores.
//!
//! For a failing seed, prints the replay command. Then shrinks the run, and prints the command and transcript
//! of the smallest run with the same failure. Except for the rate, the output is independent of the number of threads.

mod failure;
pub mod hunt;
mod summary;

use crate::scenario::{self, PlantedBug, Scenario};
use failure::{FailedSeed, ReplayCommand};
use nodewright::cli::terminal::{Colour, Terminal};
use nodewright::cli::values::duration;
use nodewright::cli::{CliError, traces};
use nodewright::sim::{FaultClasses, ParallelRun, RunResult, SeedSummary, Setup, recorded};
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use summary::Summary;

/// A batch with at least this many worlds must reach every goal.
const GOALS_FROM: u64 = 200;

/// Runs scenarios in the simulator and checks their properties.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  nodewright-lab sim --scenario uniform.causal --nodes 5 --seeds 0..2000
      Run two thousand worlds with all faults, and check every property of the delivery guarantee
  nodewright-lab sim --scenario uniform --seed 17 --trace out.trace
      Run one world and save its trace, for nodewright trace and nodewright check
  nodewright-lab sim --scenario uniform --mutant first-copy --seeds 0..500
      Enable a mutant, find a failing seed and shrink the run
  nodewright-lab sim --hunt --for 10m
      Run all scenarios in all their sizes from a random first seed, and list every violation
  nodewright-lab sim --hunt --scenario 'uniform*,voters' --nodes 3,5 --worlds 10000 --first-seed 7
      Run ten thousand worlds of each of these scenarios; the same first seed gives the same worlds
  nodewright-lab sim --list
      List the scenarios and their mutants

Exit status: 0 all properties hold, 1 one does not or a goal was never reached, 2 wrong usage,
3 no violation, but a check has left a world undecided.
A hunt checks no goals, and counts a panic as a violation")]
#[command(group = clap::ArgGroup::new("limit").multiple(true).requires("hunt"))]
pub struct Args {
    /// The scenario to run; see --list; default: uniform. A hunt takes several, also as `core.*`; default: all
    #[arg(long = "scenario", alias = "what", value_name = "NAME", value_delimiter = ',')]
    what: Vec<String>,
    /// Number of voters; default: 5. A hunt takes several; default: all that a scenario supports
    #[arg(long, value_delimiter = ',')]
    nodes: Vec<usize>,
    /// Search new worlds for violations, and go on after a violation; requires --for or --worlds
    #[arg(long, requires = "limit", conflicts_with_all = ["seeds", "seed", "trace", "list"])]
    hunt: bool,
    /// End the hunt after this time, such as 90s or 2h; the scenarios share it equally
    #[arg(long = "for", value_name = "TIME", group = "limit", value_parser = duration)]
    run_for: Option<Duration>,
    /// End the hunt after this many worlds of each scenario
    #[arg(long, value_name = "N", group = "limit", value_parser = clap::value_parser!(u64).range(1..))]
    worlds: Option<u64>,
    /// The first seed of the hunt; default: a random one, which is printed
    #[arg(long, value_name = "SEED", requires = "hunt")]
    first_seed: Option<u64>,
    /// Range of seeds; the end is exclusive
    #[arg(long, default_value = "0..1000", value_parser = range, conflicts_with = "seed")]
    seeds: Range<u64>,
    /// Run only this seed
    #[arg(long)]
    seed: Option<u64>,
    /// Classes of faults: all, none, or some of delay,loss,duplication,reordering,cut,partition,pause,crash,jump
    #[arg(long, default_value = "all")]
    faults: FaultClasses,
    /// Number of operations in the chaos phase
    #[arg(long = "operations", alias = "calls", value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    calls: u32,
    /// Length of the chaos phase, in percent of the scenario's default
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
    chaos: u32,
    /// Enable this mutant (a deliberate bug), to demonstrate a failure
    #[arg(long)]
    mutant: Option<String>,
    /// Save the trace to this file, for `nodewright trace` and `nodewright check`; requires --seed
    #[arg(long, value_name = "FILE", requires = "seed")]
    trace: Option<PathBuf>,
    /// Number of threads; 0 means one per core
    #[arg(long, default_value_t = 0)]
    threads: usize,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    /// List the scenarios and their mutants
    #[arg(long, conflicts_with_all = ["seeds", "seed", "mutant", "trace", "json"])]
    list: bool,
}

/// Reads a half-open range of numbers: `0..2000`.
pub fn range(text: &str) -> Result<std::ops::Range<u64>, String> {
    let wrong = || format!("'{text}' is no range: write 0..2000, the last one is left out");
    let (from, to) = text.split_once("..").ok_or_else(wrong)?;
    let range = from.parse().map_err(|_| wrong())?..to.parse().map_err(|_| wrong())?;
    if range.is_empty() { Err(format!("'{text}' is empty")) } else { Ok(range) }
}

/// Runs the `sim` command.
pub fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    if args.list {
        list(terminal);
        return Ok(());
    }
    if std::env::var_os("RUST_LOG").is_none() {
        log::set_max_level(log::LevelFilter::Off); // thousands of simulated nodes would log their failures
    }
    let setup = Setup { calls: args.calls as usize, faults: args.faults, chaos: args.chaos, ..Setup::default() };
    if args.hunt {
        return hunt::run(args, setup, terminal);
    }
    if args.what.len() > 1 || args.nodes.len() > 1 {
        return Err(CliError::usage("several scenarios or sizes need --hunt: add it, or name only one"));
    }
    let scenario = scenario::find(args.what.first().map_or("uniform", String::as_str)).map_err(CliError::usage)?;
    let scenario = &*scenario;
    let planted = args.mutant.as_deref().map(|name| mutant(scenario, name)).transpose()?;
    let nodes = args.nodes.first().copied().unwrap_or(setup.nodes);
    let setup = Setup { nodes: sizes(scenario, &[nodes])?[0], ..setup };
    let command = ReplayCommand { scenario, planted };
    match args.seed {
        Some(seed) => one(&command, &setup.seeded(seed), args, terminal),
        None => many(&command, &setup, args, terminal),
    }
}

/// Returns the `wanted` cluster sizes that the scenario supports, or all that it supports if none is wanted.
fn sizes(scenario: &dyn Scenario, wanted: &[usize]) -> Result<Vec<usize>, CliError> {
    let sizes: Vec<usize> = scenario.nodes().filter(|size| wanted.is_empty() || wanted.contains(size)).collect();
    if sizes.is_empty() {
        let (least, most) = scenario.nodes().into_inner();
        let wanted = wanted.iter().map(usize::to_string).collect::<Vec<_>>().join(" or ");
        return Err(CliError::usage(format!("{} takes {least} to {most} nodes, not {wanted}", scenario.name())));
    }
    Ok(sizes)
}

fn mutant<'a>(scenario: &'a dyn Scenario, name: &str) -> Result<&'a PlantedBug, CliError> {
    scenario.mutants().iter().find(|planted| planted.name == name).ok_or_else(|| {
        let names: Vec<_> = scenario.mutants().iter().map(|planted| planted.name).collect();
        CliError::usage(format!("{} has no planted bug '{name}': one of {}", scenario.name(), names.join(", ")))
    })
}

fn list(terminal: &Terminal) {
    for scenario in scenario::scenarios() {
        terminal.line(&format!("{:<22} {}", scenario.name(), scenario.about()));
        for PlantedBug { name, property, about } in scenario.mutants() {
            let text = format!("    --mutant {name}: {about} (breaks: {property})");
            terminal.line(&terminal.paint(Colour::Dim, &text));
        }
    }
}

fn many(command: &ReplayCommand<'_>, setup: &Setup, args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let began = Instant::now();
    let worlds = args.seeds.end - args.seeds.start;
    let progress = |done: u64| {
        if done.is_multiple_of((worlds / 200).max(1)) {
            terminal.progress(&format!("{}: {done} of {worlds} worlds", command.scenario.name()));
        }
    };
    let batch = ParallelRun { threads: args.threads, progress: Some(&progress), ..ParallelRun::of(args.seeds.clone()) };
    let tally = batch.run(|seed| command.run(&setup.seeded(seed)));
    terminal.progress_done();
    let seconds = began.elapsed().as_secs_f64();
    if let Some((seed, violation)) = &tally.first_bad {
        FailedSeed { command, setup: setup.seeded(*seed), violation }.show(args.json, terminal);
    }
    let missed = if command.planted.is_none() { missed(command.scenario, setup, &tally) } else { Vec::new() };
    let summary = Summary::new(command, setup, &tally, seconds);
    summary.show(&tally, &missed, args.json, terminal);
    exit_status(tally.violations > 0 || !missed.is_empty(), tally.undecided())
}

fn exit_status(has_failed: bool, undecided: u64) -> Result<(), CliError> {
    match (has_failed, undecided) {
        (true, _) => Err(CliError::already_reported()),
        (false, 0) => Ok(()),
        (false, _) => {
            Err(CliError::undecided("a check has given up, so these worlds prove nothing: use fewer --operations"))
        }
    }
}

/// Goals that a batch large enough never reached.
fn missed(scenario: &dyn Scenario, setup: &Setup, tally: &SeedSummary) -> Vec<&'static str> {
    let goals = scenario.goals().iter().filter(|goal| tally.seeds >= GOALS_FROM && scenario.reaches(goal, setup));
    goals.map(|goal| goal.what).filter(|what| tally.counts.get(what).is_none_or(|count| *count == 0)).collect()
}

fn one(command: &ReplayCommand<'_>, setup: &Setup, args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let began = Instant::now();
    let outcome = command.run(setup);
    let seconds = began.elapsed().as_secs_f64();
    match &args.trace {
        Some(path) => {
            let about = format!("{} {setup}", command.scenario.name());
            let mut trace = recorded::record(&outcome.trace, &about);
            trace.header.command = Some(command.replay(setup));
            // A line of a trace has a size limit.
            trace.header.violation = outcome.result.as_ref().err().map(|why| format!("{:.1000}", why.to_string()));
            traces::save(&trace, path)?;
        }
        None if !args.json => terminal.line(outcome.trace.transcript().trim_end()),
        None => {}
    }
    let RunResult { result, trace, .. } = &outcome;
    if let Err(violation) = result {
        FailedSeed { command, setup: *setup, violation }.tell(args.json, terminal);
    }
    let verdict = |_| RunResult { result: result.clone(), counts: Default::default(), trace: Default::default() };
    let first_bad = result.clone().err().map(|it| (setup.seed, it));
    let tally = SeedSummary { first_bad, trace_hash: trace.hash(), ..ParallelRun::of(0..1).run(verdict) };
    Summary::new(command, setup, &tally, seconds).show(&tally, &[], args.json, terminal);
    exit_status(tally.violations > 0, tally.undecided())
}
