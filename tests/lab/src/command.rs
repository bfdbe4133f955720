//! The command `nodewright-lab`.

use crate::{bench, notes, sim, soak};
use clap::{Parser, Subcommand};
use nodewright::cli;
use std::path::{Path, PathBuf};
use std::process::{Command as Process, ExitCode};
use std::sync::OnceLock;

#[derive(Parser)]
#[command(name = "nodewright-lab", about = "Simulates, measures and soaks Nodewright", after_help = EXAMPLES)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

const EXAMPLES: &str = "\
Examples:
  nodewright-lab sim --scenario uniform.causal --seeds 0..2000
      Simulate two thousand clusters with all faults, and check their properties
  nodewright-lab bench uniform
      Measure broadcasts per second, compared with plain TCP
  nodewright-lab soak mesh --for 10m
      Kill nodes of a mesh under load, and check whether memory use grows

All other commands are those of `nodewright`: benchmarks start nodes as processes of this program.

Exit status: 0 ok, 1 a property does not hold or a run failed, 2 wrong usage";

#[derive(Subcommand)]
enum Command {
    Sim(sim::Args),
    Bench(bench::Args),
    Soak(soak::Args),
    #[command(hide = true)]
    BenchChild(bench::ChildArgs),
    #[command(hide = true)]
    Notes(notes::Args),
}

/// Subcommands and flags that `nodewright-lab` handles; all others are passed to `nodewright`.
const OWN: [&str; 11] = ["sim", "bench", "soak", "notes", bench::CHILD, "help", "-h", "--help", "-V", "--version", ""];

/// Runs the command with the arguments of the process.
pub fn main() -> ExitCode {
    let first = std::env::args().nth(1).unwrap_or_default();
    if !OWN.contains(&first.as_str()) {
        return cli::main();
    }
    cli::run(|terminal| match Cli::parse().command {
        Command::Sim(args) => sim::run(&args, terminal),
        Command::Bench(args) => bench::run(&args, terminal),
        Command::Soak(args) => soak::run(args, terminal),
        Command::BenchChild(args) => bench::run_child(&args),
        Command::Notes(args) => notes::run(&args),
    })
}

/// Returns the path of the `nodewright-lab` executable, for use in tests. Rebuilds it if its sources have changed.
///
/// Cargo tells a test the path of its own package's commands only. So the root package declares `main.rs` as an example.
pub fn built() -> PathBuf {
    example("nodewright-lab")
}

/// Returns the path of an example of the root package, for use in tests. The first call builds all examples,
/// unless the variable `EXAMPLES_ARE_BUILT` is set.
///
/// # Panics
/// Panics if the build fails.
pub fn example(name: &str) -> PathBuf {
    static BUILT: OnceLock<()> = OnceLock::new();
    let test = std::env::current_exe().expect("the path of this test");
    // How deep a test lies in that folder is Cargo's own affair.
    let is_profile = |folder: &&Path| ["build", "examples"].iter().all(|name| folder.join(name).is_dir());
    let folder: &Path = test.ancestors().find(is_profile).expect("a test is below target/PROFILE");
    BUILT.get_or_init(|| {
        if std::env::var_os("EXAMPLES_ARE_BUILT").is_some() {
            return;
        }
        let mut cargo = Process::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
        // Build scripts watch the variables that Cargo sets for a test. Inherited values would rebuild the whole crate.
        for name in std::env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
            if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
                cargo.env_remove(name);
            }
        }
        let profile = folder.file_name().filter(|name| *name != "debug").unwrap_or("dev".as_ref());
        cargo.args(["build", "--offline", "--quiet", "--examples", "--profile"]).arg(profile);
        let status = cargo.status().expect("cargo starts");
        assert!(status.success(), "the examples do not build");
    });
    folder.join("examples").join(name)
}
