//! `nodewright docs`: the document store from the command line.
//!
//! | file | content |
//! |---|---|
//! | `target` | finds the store by address or directory, or opens it in this process; reads all pages of a query |
//! | `read` `write` | commands that read and write documents |
//! | `write_many` | writes by filter, atomically or in batches, and their dry run |
//! | `field_check` | compares a request with the stored fields before it is sent |
//! | `idempotency` `lists` | the options that repeat a write; options with several values |
//! | `import` `export` | read and write files of JSON or CSV |
//! | `backup` `restore` | copy a whole store to a file and back |
//! | `transfer` `differences` | what these four share; compares two versions of a document |
//! | `group` | status, members, outcome |
//! | `serve` `up` | runs one member; runs a cluster of processes |
//!
//! All subcommands use the REST API, even for a store that is opened in this process, so there is only one code path.

mod backup;
mod differences;
mod export;
mod field_check;
mod group;
mod idempotency;
#[cfg(not(feature = "lab"))]
mod import;
#[cfg(feature = "lab")]
pub mod import;
mod lists;
mod read;
mod restore;
mod serve;
mod target;
mod transfer;
pub mod up;
mod write;
mod write_many;

use super::terminal::Terminal;
use super::{CliError, INTERRUPTED};
use crate::base::error::Effect;
use crate::base::text::Decoder;
use crate::protocol::replicated_log::IdempotencyKey;
use crate::service::documents::compact::compact_request;
use crate::service::documents::http::Problem;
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

Exit status: 0 done, 1 refused (not done), 2 wrong usage, 3 unknown whether done, or only a part is done,
4 no node was available (not done), 5 there is no such document, 6 done but not reported")]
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
    Distinct(read::DistinctArgs),
    Group(read::GroupArgs),
    Explain(read::ExplainArgs),
    Patch(write::PatchArgs),
    Delete(write::DeleteArgs),
    FindAndUpdate(write::UpdateFirstArgs),
    FindAndDelete(write::FirstArgs),
    Watch(read::WatchArgs),
    Import(import::ImportArgs),
    Export(export::ExportArgs),
    Backup(backup::BackupArgs),
    Restore(restore::RestoreArgs),
    Status(group::StatusArgs),
    Members(group::MembersArgs),
    Outcome(group::OutcomeArgs),
    Up(up::Args),
    Serve(serve::Args),
}

impl Args {
    pub(super) fn writes(&self) -> bool {
        use DocsCommand::*;
        match &self.what {
            Create(_) | Drop(_) | Index(_) | Add(_) | FindAndUpdate(_) | FindAndDelete(_) | Restore(_) => true,
            Patch(args) => !args.batches.dry_run,
            Delete(args) => !args.batches.dry_run,
            Import(args) => !args.dry_run,
            Members(args) => args.remove.is_some(),
            _ => false,
        }
    }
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
        DocsCommand::Distinct(args) => read::distinct(&args, terminal),
        DocsCommand::Group(args) => read::group(&args, terminal),
        DocsCommand::Explain(args) => read::explain(&args, terminal),
        DocsCommand::Patch(args) => write::patch(&args, terminal),
        DocsCommand::Delete(args) => write::delete(&args, terminal),
        DocsCommand::FindAndUpdate(args) => write::update_first(&args, terminal),
        DocsCommand::FindAndDelete(args) => write::delete_first(&args, terminal),
        DocsCommand::Watch(args) => read::watch(&args, terminal),
        DocsCommand::Import(args) => import::import(&args, terminal),
        DocsCommand::Export(args) => export::export(&args, terminal),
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
        (Effect::Done, _) => 6,
        (_, "unreachable" | "unavailable" | "connections" | "watches" | "rate" | "busy") => 4,
        (_, "no_document") => 5,
        _ => 1,
    }
}

/// Returns the exit status of a command that fails with `status` after it has changed the store. The statuses 1, 4 and 5
/// promise that nothing was changed, so a script could repeat the whole command.
fn status_after_part(status: u8) -> u8 {
    if status == INTERRUPTED { status } else { 3 }
}

/// As [`status_after_part`], for an error. `part` tells what is done.
fn failed_after_part(error: CliError, part: &str) -> CliError {
    let message = if error.message.is_empty() { part.into() } else { format!("{}\n{part}", error.message) };
    CliError { status: status_after_part(error.status), message }
}

/// Returns whether the state machine has refused the write. It remembers that outcome, so a retry with the same
/// idempotency key would get the same refusal.
fn is_of_store(problem: &Problem) -> bool {
    matches!(problem.status, 400 | 404 | 409 | 412 | 413 | 422) || problem.code == "full"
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

/// Names `--batches` if the atomic write with this `body` has exceeded a limit. An upsert has no batches.
fn with_batches_hint(problem: Problem, body: &Value) -> Problem {
    match problem.code.as_str() {
        "too_many" | "scan" | "work" if body["upsert"] != true => {
            Problem { hint: "add --batches, which writes the documents in several atomic steps".into(), ..problem }
        }
        _ => problem,
    }
}

fn key(text: &str) -> Result<IdempotencyKey, String> {
    let digits: String = text.chars().filter(|c| *c != '-').collect();
    let is_key = digits.len() == 32 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_key
        .then(|| IdempotencyKey::from_str_radix(&digits, 16).ok())
        .flatten()
        .ok_or_else(|| format!("'{text}' is not a valid key: use 32 hexadecimal digits, or a UUID"))
}

/// Maximum bytes of JSON from standard input: the limit of a request.
const INPUT_BYTES_MAX: usize = 64 << 20;

/// Parses a filter or a patch from an argument, or from standard input if the argument is `-`. MongoDB's types, such as
/// `{"$date": ..}`, become the values that `docs add` and `docs import` store for them.
fn read_json(what: &str, argument: &str, terminal: &Terminal) -> Result<Value, CliError> {
    let (written, mut conversions) = (read_argument(argument)?, import::Conversions::default());
    let text = compact_json(what, &written)?;
    conversions.count_rounded(&written);
    conversions.lines().for_each(|line| terminal.note(&format!("in {what}: {line}")));
    // Convert with a separate `Conversions`, whose counts are not printed: they would list the operator `$regex` as a
    // MongoDB type that was kept.
    let plain = import::Conversions::default().convert(&text);
    if plain != text {
        terminal.note(&format!("{what} is read as {}", differences::shortened(&plain, write_many::EXAMPLE_BYTES)));
    }
    json::parse(&plain)
        .map_err(|error| CliError::usage(format!("{what} is not valid JSON: {error} (nothing was done)")))
}

/// Returns the text of an argument, or of standard input if the argument is `-`.
fn read_argument(argument: &str) -> Result<Vec<u8>, CliError> {
    if argument != "-" {
        return Ok(argument.into());
    }
    let mut text = Vec::new();
    match Decoder::new(std::io::stdin()).take(INPUT_BYTES_MAX as u64 + 1).read_to_end(&mut text) {
        Ok(0..=INPUT_BYTES_MAX) => Ok(text),
        Ok(_) => Err(CliError::failed(format!(
            "standard input has more than {INPUT_BYTES_MAX} bytes (nothing was done): `docs import` reads large files"
        ))),
        Err(error) => Err(CliError::failed(format!("standard input: {error}"))),
    }
}

fn compact_json(what: &str, text: &[u8]) -> Result<Vec<u8>, CliError> {
    compact_request(text, INPUT_BYTES_MAX)
        .map_err(|fault| CliError::usage(format!("{what} {fault} (nothing was done)")))
}
