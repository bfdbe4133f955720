//! `nodewright docs`: the document store from the command line.
//!
//! | file | content |
//! |---|---|
//! | `target` | finds the store: by address, by a cluster directory, or by opening it in this process |
//! | `write` `read` | commands that write and read documents |
//! | `import` `transfer` | import and export of JSON files |
//! | `backup` `restore` | copies a whole store to a file and back |
//! | `write_first` `write_many` | writes by filter: the first document; many documents in batches |
//! | `aggregate` | distinct values and groups of documents |
//! | `batch` | writes that take effect together |
//! | `group` | status, members, outcome |
//! | `serve` `up` | runs one member; runs a cluster of processes |
//!
//! All subcommands use the REST API, even for a store that is opened in this process, so there is only one code path.

mod aggregate;
mod backup;
mod batch;
mod group;
mod import;
mod read;
mod restore;
mod serve;
mod target;
mod transfer;
pub mod up;
mod write;
mod write_first;
mod write_many;

use super::CliError;
use super::terminal::Terminal;
use crate::error::Effect;
use crate::http::Problem;
use crate::service::documents::json;
use clap::Subcommand;
use serde_json::{Value, json};
use std::io::Read;

/// Store and query JSON documents, on a cluster or in a directory
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  nodewright docs add people '{\"name\":\"Ada\",\"born\":1815}' --create --dir store
      Needs no server: opens (or creates) a store in a directory, and closes it
  nodewright docs up --nodes 3 --dir cluster
      Three nodes as processes of this machine; the other commands find them by --dir cluster
  nodewright docs find people '{\"born\":{\"$lt\":1900}}' --sort=-born --dir cluster
  nodewright docs watch people --at 127.0.0.1:8080

Exit status: 0 done, 1 refused (not done), 2 wrong usage, 3 unknown whether done, 4 no node was available
(not done), 5 there is no such document")]
pub struct Args {
    #[command(subcommand)]
    what: DocsCommand,
}

#[derive(Subcommand)]
enum DocsCommand {
    Create(write::CreateArgs),
    Drop(write::DropArgs),
    Index(write::IndexArgs),
    List(read::ListArgs),
    Add(write::AddArgs),
    Get(read::GetArgs),
    Find(read::FindArgs),
    Count(read::CountArgs),
    Distinct(aggregate::DistinctArgs),
    Group(aggregate::GroupArgs),
    Explain(read::ExplainArgs),
    Patch(write::PatchArgs),
    Delete(write::DeleteArgs),
    FindAndUpdate(write_first::UpdateFirstArgs),
    FindAndDelete(write_first::FirstArgs),
    Watch(read::WatchArgs),
    Import(import::ImportArgs),
    Export(transfer::ExportArgs),
    Backup(backup::BackupArgs),
    Restore(restore::RestoreArgs),
    Status(group::StatusArgs),
    Members(group::MembersArgs),
    Outcome(group::OutcomeArgs),
    Up(up::Args),
    Serve(serve::Args),
}

/// Runs the subcommand.
pub fn run(args: Args, terminal: &Terminal) -> Result<(), CliError> {
    match args.what {
        DocsCommand::Create(args) => write::create(&args, terminal),
        DocsCommand::Drop(args) => write::drop(&args, terminal),
        DocsCommand::Index(args) => write::index(&args, terminal),
        DocsCommand::List(args) => read::list(&args, terminal),
        DocsCommand::Add(args) => write::add(&args, terminal),
        DocsCommand::Get(args) => read::get(&args, terminal),
        DocsCommand::Find(args) => read::find(&args, terminal),
        DocsCommand::Count(args) => read::count(&args, terminal),
        DocsCommand::Distinct(args) => aggregate::distinct(&args, terminal),
        DocsCommand::Group(args) => aggregate::group(&args, terminal),
        DocsCommand::Explain(args) => read::explain(&args, terminal),
        DocsCommand::Patch(args) => write::patch(&args, terminal),
        DocsCommand::Delete(args) => write::delete(&args, terminal),
        DocsCommand::FindAndUpdate(args) => write_first::update(&args, terminal),
        DocsCommand::FindAndDelete(args) => write_first::delete(&args, terminal),
        DocsCommand::Watch(args) => read::watch(&args, terminal),
        DocsCommand::Import(args) => import::import(&args, terminal),
        DocsCommand::Export(args) => transfer::export(&args, terminal),
        DocsCommand::Backup(args) => backup::backup(&args, terminal),
        DocsCommand::Restore(args) => restore::restore(&args, terminal),
        DocsCommand::Status(args) => group::status(&args, terminal),
        DocsCommand::Members(args) => group::members(&args, terminal),
        DocsCommand::Outcome(args) => group::outcome(&args, terminal),
        DocsCommand::Up(args) => up::run(&args, terminal),
        DocsCommand::Serve(args) => serve::run(&args, terminal),
    }
}

/// Returns the exit status for `problem`.
fn status_of(problem: &Problem) -> u8 {
    match (problem.state, problem.code.as_str()) {
        (Effect::Unknown, _) => 3,
        (_, "unreachable" | "unavailable" | "connections" | "watches" | "rate" | "busy") => 4,
        (_, "no_document") => 5,
        _ => 1,
    }
}

/// Converts `problem` to an error. With `json`, prints the problem as JSON and leaves the message empty.
fn failed(problem: &Problem, json: bool, terminal: &Terminal) -> CliError {
    let status = status_of(problem);
    if json {
        terminal.json(&json!({ "problem": problem }));
        return CliError { status, message: String::new() };
    }
    CliError { status, message: problem.to_string() }
}

/// Parses JSON from an argument, or from standard input if the argument is `-`.
fn read_json(what: &str, text: &str) -> Result<Value, CliError> {
    let read = if text == "-" {
        let mut all = String::new();
        std::io::stdin()
            .read_to_string(&mut all)
            .map_err(|error| CliError::failed(format!("standard input: {error}")))?;
        json::parse(all.as_bytes())
    } else {
        json::parse(text.as_bytes())
    };
    read.map_err(|error| CliError::usage(format!("{what} is not valid JSON: {error} (nothing was done)")))
}
