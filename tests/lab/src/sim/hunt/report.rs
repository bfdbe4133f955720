//! The command line of a hunt: its arguments and its output.

use super::{Find, Ground, Hunt, Tally};
use crate::scenario::{self, Scenario};
use crate::sim::{Args, exit_status, mutant, sizes};
use nodewright::cli::CliError;
use nodewright::cli::terminal::{Colour, Terminal};
use nodewright::sim::Setup;
use serde_json::{Value, json};
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Runs `sim --hunt`. `setup` holds the settings that all worlds share.
pub(in crate::sim) fn run(args: &Args, setup: Setup, terminal: &Terminal) -> Result<(), CliError> {
    let scenarios = chosen(&args.what)?;
    let mut grounds = Vec::new();
    for scenario in scenarios.iter().map(Box::as_ref) {
        let planted = args.mutant.as_deref().map(|name| mutant(scenario, name)).transpose()?;
        grounds.push(Ground { scenario, planted, sizes: sizes(scenario, &args.nodes)? });
    }
    // 48 bits: two hunts hardly overlap, and programs that read JSON numbers as floats keep every digit.
    let seed = args.first_seed.unwrap_or_else(|| RandomState::new().hash_one(()) >> 16);
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let hunt = Hunt {
        grounds,
        first: setup.seeded(seed),
        time: args.run_for.unwrap_or(Duration::MAX),
        worlds: args.worlds.unwrap_or(u64::MAX),
        threads: if args.threads == 0 { cores } else { args.threads },
    };
    let names: Vec<String> = scenarios.iter().map(|scenario| scenario.name()).collect();
    let text = format!("first seed {seed}; --first-seed {seed} runs the same worlds again");
    terminal.report(args.json, &json!({"first_seed": seed, "scenarios": names}), &text);

    let (began, shown) = (Instant::now(), AtomicU64::new(0));
    let tallies = hunt.run(|tallies, find| {
        if let Some((at, find)) = find {
            terminal.progress_done();
            terminal.report(args.json, &find_json(&names[at], find), &find_text(&names[at], find, terminal));
        }
        let seconds = began.elapsed().as_secs();
        if shown.swap(seconds, Ordering::Relaxed) != seconds {
            let (worlds, violations) = totals(tallies);
            let limit = args.run_for.map(|time| format!(" of {}", time.as_secs())).unwrap_or_default();
            terminal.progress(&format!("{seconds}{limit} s: worlds {worlds}, violations {violations}"));
        }
    });
    terminal.progress_done();

    for (name, tally) in names.iter().zip(&tallies) {
        terminal.report(args.json, &tally_json(name, tally), &tally_text(name, tally));
    }
    let ((worlds, violations), seconds) = (totals(&tallies), began.elapsed().as_secs());
    let undecided: u64 = tallies.iter().map(|tally| tally.undecided.len() as u64).sum();
    let (colour, verdict) = match (violations, undecided) {
        (0, 0) => (Colour::Green, "ok"),
        (0, _) => (Colour::Red, "undecided"),
        _ => (Colour::Red, "failed"),
    };
    let verdict = terminal.paint(colour, verdict);
    terminal.report(
        args.json,
        &json!({"first_seed": seed, "worlds": worlds, "violations": violations, "undecided": undecided, "seconds": seconds}),
        &format!("hunt: {verdict}: worlds {worlds}, violations {violations}, undecided {undecided}, {seconds} s, first seed {seed}"),
    );
    exit_status(violations > 0, undecided)
}

/// Returns the scenarios with these names, or all if there is no name. A final `*` stands for any text.
fn chosen(names: &[String]) -> Result<Vec<Box<dyn Scenario>>, CliError> {
    let matches = |name: &String, scenario: &dyn Scenario| {
        let name = name.replace('_', "-");
        name.strip_suffix('*').map_or(scenario.name() == name, |start| scenario.name().starts_with(start))
    };
    let mut all = scenario::scenarios();
    for unknown in names.iter().filter(|name| !all.iter().any(|scenario| matches(name, &**scenario))) {
        scenario::find(unknown).map_err(CliError::usage)?;
    }
    all.retain(|scenario| names.is_empty() || names.iter().any(|name| matches(name, &**scenario)));
    Ok(all)
}

/// Returns the numbers of worlds and of violations.
fn totals(tallies: &[Tally]) -> (u64, usize) {
    (tallies.iter().map(Tally::worlds).sum(), tallies.iter().map(|tally| tally.violations.len()).sum())
}

/// Returns the worlds per second and thread.
fn rate(tally: &Tally) -> f64 {
    (tally.worlds() as f64 / tally.spent.as_secs_f64() * 10.0).round() / 10.0
}

fn find_json(scenario: &str, Find { setup, violation, replay }: &Find) -> Value {
    json!({
        "what": scenario, "seed": setup.seed, "nodes": setup.nodes,
        "property": violation.property, "violation": violation.what, "replay": replay,
    })
}

fn find_text(scenario: &str, Find { setup, violation, replay }: &Find, terminal: &Terminal) -> String {
    // Some violations describe all nodes. The replay shows the rest.
    let violation = format!("{:.300}", violation.to_string().lines().next().unwrap_or_default());
    format!("{scenario}, seed {}: {}\nreplay: {replay}", setup.seed, terminal.paint(Colour::Red, &violation))
}

fn tally_json(scenario: &str, tally: &Tally) -> Value {
    let replays: Vec<&str> = tally.violations.iter().map(|find| &*find.replay).collect();
    json!({
        "what": scenario, "worlds": tally.worlds(), "worlds_by_nodes": tally.sizes, "worlds_per_s": rate(tally),
        "violations": replays.len(), "undecided": tally.undecided.len(), "replays": replays,
    })
}

fn tally_text(scenario: &str, tally: &Tally) -> String {
    let sizes = tally.sizes.keys().map(usize::to_string).collect::<Vec<_>>().join(",");
    let (worlds, rate, violations) = (tally.worlds(), rate(tally), tally.violations.len());
    let head = format!("{scenario:<22} worlds {worlds:>8}  {rate:>7.1}/s  violations {violations}  nodes {sizes}");
    let finds = tally
        .violations
        .iter()
        .chain(&tally.undecided)
        .map(|find| format!("\n    {}: {}", find.violation.property, find.replay));
    head + &finds.collect::<String>()
}
