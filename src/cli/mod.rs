//! The `nodewright` command. Arguments are parsed into typed options once. Each subcommand is a module with `Args` and
//! `run`. The doc comments of `Args` are its help text.
//!
//! The subcommands share these modules:
//!
//! | module | job |
//! |---|---|
//! | `arguments` `values` `absent` | parsing; durations and sizes; commands that this build lacks |
//! | `terminal` `escape` `several` | output; harmless text for terminals and spreadsheets; the summary of several items |
//! | `input_file` `steady_file` | inputs, also those that another program is writing |
//! | `output_file` `scratch_file` | results that get their name only when complete; temporary files |
//! | `serving` `rest_args` `tls` `s3` | the options and the life of every server |
//! | `local_cluster` `supervise` `process` | the `up` commands; child processes; system calls of this process |
//! | `store_folder` `cluster_args` `new_group` | one store in each folder; finding a cluster; the first index after a restore |
//! | `node_control` `payload` `records` | the lines, test messages and records of `node` and `mesh` |
//!
//! Exit status: 0 success, 1 a verdict failed or a node is unhealthy, 2 the usage or the configuration is wrong
//! (nothing was started). The help of each subcommand lists its further statuses.

mod absent;
mod arguments;
mod escape;
#[cfg(any(feature = "http", feature = "ring"))]
mod input_file;
#[cfg(any(feature = "http", feature = "ring", feature = "stego_service"))]
pub mod local_cluster;
#[cfg(any(feature = "http", feature = "ring"))]
mod new_group;
mod node_control;
mod output_file;
pub mod payload;
pub mod process;
pub mod records;
#[cfg(feature = "http")]
mod rest_args;
#[cfg(feature = "s3")]
mod s3;
mod scratch_file;
mod serving;
#[cfg(any(feature = "ring", feature = "stego"))]
mod several;
#[cfg(any(feature = "http", feature = "ring"))]
mod steady_file;
#[cfg(feature = "replicated_log")]
#[cfg_attr(not(feature = "cloud"), allow(dead_code, reason = "each command needs some of the calls"))]
mod store_folder;
#[cfg_attr(not(feature = "cloud"), allow(dead_code, unused_imports, reason = "each command needs some of the calls"))]
pub mod supervise;
pub mod terminal;
#[cfg(any(feature = "pages", feature = "ring", feature = "stego_service"))]
mod tls;
pub mod traces;
pub mod values;
pub mod verdict;

#[cfg(feature = "actors")]
mod actors;
#[cfg(feature = "cloud")]
pub mod cloud;
#[cfg(feature = "ring")]
mod cluster;
mod cluster_args;
#[cfg(feature = "cloud")]
mod demo;
#[cfg(feature = "http")]
pub mod docs;
mod health;
mod keygen;
#[cfg(feature = "replicated_log")]
mod levels;
#[cfg(feature = "pages")]
mod login;
pub mod mesh;
mod node;
#[cfg(feature = "cloud")]
mod peer;
mod plan;
#[cfg(feature = "ring")]
pub mod ring;
mod status;
#[cfg(feature = "stego")]
pub mod stego;

use clap::{Parser, Subcommand};
use std::fmt;
use std::process::ExitCode;
use terminal::Terminal;

#[derive(Parser)]
#[command(name = "nodewright", version = VERSION, about = "Runs nodes, clusters and their services; tests them under faults", after_help = EXAMPLES)]
struct Cli {
    #[command(subcommand)]
    command: CliCommand,
}

const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (cluster levels 1 to 4)");
#[cfg(feature = "replicated_log")]
const _: () = assert!(crate::protocol::replicated_log::LEVEL_MAX == 4, "VERSION names the levels");

const EXAMPLES: &str = "\
Examples:
  nodewright mesh --kill 2@5s --restart 2@10s
      Four nodes on this machine, one of them killed and restarted, with a verdict at the end
  nodewright keygen --secret cluster.secret
      The secret that all nodes of a cluster share
  nodewright node --config alpha.toml
      One node

  nodewright docs up --nodes 3 --dir cluster
      A replicated document store of three processes
  nodewright ring up
      Files in parts on a ring of five processes, with a gateway
  nodewright demo sharing
      A cluster and three people who share pictures with a limited number of views

Exit status: 0 ok, 1 a verdict failed or a node is unhealthy, 2 wrong usage or configuration";

#[derive(Subcommand)]
#[allow(clippy::large_enum_variant, reason = "a process has one value of this type")]
enum CliCommand {
    Mesh(mesh::Args),
    Node(node::Args),
    Plan(plan::Args),
    Config(plan::ConfigArgs),
    #[cfg(feature = "stego")]
    Stego(stego::Args),
    #[cfg(feature = "pages")]
    Login(login::Args),
    Keygen(keygen::Args),
    Health(health::Args),
    Status(status::Args),
    #[cfg(feature = "ring")]
    Cluster(cluster::Args),
    #[cfg(feature = "actors")]
    Actors(actors::Args),
    #[cfg(feature = "replicated_log")]
    Upgrade(levels::UpgradeArgs),
    #[cfg(feature = "replicated_log")]
    Limits(levels::LimitsArgs),
    Verdict(verdict::Args),
    Check(traces::CheckArgs),
    Trace(traces::TraceArgs),
    #[cfg(feature = "http")]
    Docs(docs::Args),
    #[cfg(feature = "ring")]
    Ring(ring::Args),
    #[cfg(feature = "cloud")]
    Cloud(cloud::Args),
    #[cfg(feature = "cloud")]
    Peer(peer::Args),
    #[cfg(feature = "cloud")]
    Demo(demo::Args),
    #[cfg(feature = "ring")]
    SetNetwork(ring::ouroboros_compat::SetNetworkArgs),
    #[cfg(feature = "ring")]
    Run(ring::ouroboros_compat::RunArgs),
}

impl CliCommand {
    /// Returns whether the command changes data. For such a command, exit status 1 promises that nothing was changed,
    /// so a failure to print the result after a change must give `UNREPORTED` instead.
    fn promises_effect(&self) -> bool {
        match self {
            #[cfg(feature = "http")]
            CliCommand::Docs(args) => args.writes(),
            #[cfg(feature = "ring")]
            CliCommand::Ring(args) => args.writes(),
            #[cfg(feature = "ring")]
            CliCommand::Cluster(args) => args.writes(),
            #[cfg(feature = "cloud")]
            CliCommand::Cloud(args) => args.writes(),
            #[cfg(feature = "actors")]
            CliCommand::Actors(args) => args.writes(),
            #[cfg(feature = "cloud")]
            CliCommand::Peer(args) => args.writes(),
            #[cfg(feature = "replicated_log")]
            CliCommand::Upgrade(_) => true,
            #[cfg(feature = "replicated_log")]
            CliCommand::Limits(args) => args.set.is_some(),
            _ => false,
        }
    }
}

/// Runs the command with the arguments of the process.
pub fn main() -> ExitCode {
    run(|terminal| {
        let name = std::env::args_os().nth(1).and_then(|name| name.into_string().ok()).unwrap_or_default();
        if absent::LAB_COMMANDS.contains(&name.as_str()) {
            return Err(absent::start_lab(&name));
        }
        if let Some(answer) = absent::explain(&name) {
            return Err(CliError::usage(answer));
        }
        let command = arguments::parse::<Cli>()?.command;
        let promises_effect = command.promises_effect();
        if promises_effect && let Err(error) = crate::runtime::stop_signals::before_death(warn_of_sent_change) {
            log::debug!("Ctrl-C will end the command without a message: {error}");
        }
        match command {
            CliCommand::Mesh(args) => mesh::run(args, terminal),
            CliCommand::Node(args) => node::run(args, terminal),
            CliCommand::Plan(args) => plan::run(&args, terminal),
            CliCommand::Config(args) => plan::example(&args, terminal),
            #[cfg(feature = "stego")]
            CliCommand::Stego(args) => stego::run(&args, terminal),
            #[cfg(feature = "pages")]
            CliCommand::Login(args) => login::run(&args, terminal),
            CliCommand::Keygen(args) => keygen::run(&args, terminal),
            CliCommand::Health(args) => health::run(&args, terminal),
            CliCommand::Status(args) => status::run(&args, terminal),
            #[cfg(feature = "ring")]
            CliCommand::Cluster(args) => cluster::run(&args, terminal),
            #[cfg(feature = "actors")]
            CliCommand::Actors(args) => actors::run(&args, terminal),
            #[cfg(feature = "replicated_log")]
            CliCommand::Upgrade(args) => levels::upgrade(&args, terminal),
            #[cfg(feature = "replicated_log")]
            CliCommand::Limits(args) => levels::limits(&args, terminal),
            CliCommand::Verdict(args) => verdict::run(&args, terminal),
            CliCommand::Check(args) => traces::run_check(&args, terminal),
            CliCommand::Trace(args) => traces::run_trace(&args, terminal),
            #[cfg(feature = "http")]
            CliCommand::Docs(args) => docs::run(args, terminal),
            #[cfg(feature = "ring")]
            CliCommand::Ring(args) => ring::run(&args, terminal),
            #[cfg(feature = "cloud")]
            CliCommand::Cloud(args) => cloud::run(&args, terminal),
            #[cfg(feature = "cloud")]
            CliCommand::Peer(args) => peer::run(args, terminal),
            #[cfg(feature = "cloud")]
            CliCommand::Demo(args) => demo::run(&args, terminal),
            #[cfg(feature = "ring")]
            CliCommand::SetNetwork(args) => ring::ouroboros_compat::set_network(&args, terminal),
            #[cfg(feature = "ring")]
            CliCommand::Run(args) => ring::ouroboros_compat::run(&args, terminal),
        }?;
        match terminal.error().filter(|_| promises_effect) {
            Some(error) => Err(CliError { status: UNREPORTED, ..write_error(error, "changes were made as usual") }),
            None => Ok(()),
        }
    })
}

/// Prepares the process, runs `command` and returns its exit status.
pub fn run(command: impl FnOnce(&Terminal) -> Result<(), CliError>) -> ExitCode {
    // All files of all commands hold data or secrets: other users of the machine cannot read them.
    rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
    let logger = env_logger::Builder::from_env(env_logger::Env::default().default_filter_or("warn"))
        .format(write_log_line)
        .build();
    log::set_max_level(logger.filter());
    let _ = log::set_boxed_logger(Box::new(escape::EscapedLog(logger))); // a caller's own logger stays
    process::raise_file_limit();
    let terminal = Terminal::new();
    // The message must not say that nothing was done: a command that changes no data of a cluster may still have
    // written local files.
    let failed = |error: &std::io::Error| write_error(error, "the command has run as usual");
    match command(&terminal).and_then(|()| terminal.error().map(failed).map_or(Ok(()), Err)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            terminal.complain(&failure.message);
            ExitCode::from(failure.status)
        }
    }
}

fn warn_of_sent_change() {
    Terminal::new()
        .complain("interrupted: a change that was already sent may still be done. Look before you repeat it");
}

fn write_error(error: &std::io::Error, effect: &str) -> CliError {
    CliError::failed(format!("cannot write standard output: {error}. The output is incomplete; {effect}"))
}

/// Writes `[time level target] message`. Further lines of the message are indented.
fn write_log_line(line: &mut env_logger::fmt::Formatter, record: &log::Record<'_>) -> std::io::Result<()> {
    use std::io::Write;
    use std::time::{SystemTime, UNIX_EPOCH};
    // `humantime` panics on times before 1970, which a wrong system clock can give.
    let time = humantime::format_rfc3339_seconds(SystemTime::now().max(UNIX_EPOCH));
    let style = line.default_level_style(record.level());
    let message = record.args().to_string().replace('\n', "\n    ");
    writeln!(line, "[{time} {style}{:<5}{style:#} {}] {message}", record.level(), record.target())
}

/// The exit status of a change that was made, but whose report is lost.
const UNREPORTED: u8 = 6;
/// The usual exit status after Ctrl-C.
const INTERRUPTED: u8 = 130;

/// Why the command ends with a status other than 0.
#[derive(Debug)]
pub struct CliError {
    status: u8,
    /// Error message for the user; empty if the error was already printed.
    pub message: String,
}

impl CliError {
    /// The usage or the configuration is wrong; nothing was started.
    pub fn usage(message: impl fmt::Display) -> Self {
        CliError { status: 2, message: message.to_string() }
    }

    /// The command ran and failed.
    pub fn failed(message: impl fmt::Display) -> Self {
        CliError { status: 1, message: message.to_string() }
    }

    /// The command could not find out the result.
    #[cfg(feature = "lab")]
    pub fn undecided(message: impl fmt::Display) -> Self {
        CliError { status: 3, message: message.to_string() }
    }

    /// Ctrl-C has stopped the command. The message says how to continue.
    pub fn interrupted(message: impl fmt::Display) -> Self {
        CliError { status: INTERRUPTED, message: message.to_string() }
    }

    /// The command failed and has already printed the reason.
    pub fn already_reported() -> Self {
        CliError { status: 1, message: String::new() }
    }
}

#[cfg(feature = "cloud")]
impl From<crate::sharing::SharingError> for CliError {
    fn from(error: crate::sharing::SharingError) -> Self {
        use crate::sharing::SharingError::*;
        let status = match error {
            Refused(_) | Overtaken(_) | BadPicture(_) | Local(_) => 1,
            Invalid(_) => 2,
            Unknown => 3,
            Unreachable | NotArrived => 4,
        };
        CliError { status, message: error.to_string() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_arguments_are_consistent_and_every_subcommand_shows_an_example() {
        let mut command = Cli::command();
        command.build();
        command.clone().debug_assert();
        for sub in command.get_subcommands().filter(|sub| sub.get_name() != "help") {
            let help = sub.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(help.contains("Example"), "`nodewright {} --help` shows no example", sub.get_name());
        }
    }
}
