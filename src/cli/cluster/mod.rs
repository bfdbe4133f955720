//! `nodewright cluster`: members, keys, backups and recovery, for every kind of node with a replicated log.
//!
//! | file | content |
//! |---|---|
//! | `remote` `folder` | reach a running node; open the directory of a stopped one in this process |
//! | `members` `keys` | members, add, remove, lead, compact; access keys |
//! | `backup` `restore` `archive` | write and read a backup; its file format |
//! | `recover` `unfence` | a new cluster from one directory; lets a fenced node serve again |

mod archive;
mod backup;
mod folder;
mod keys;
mod members;
mod recover;
mod remote;
mod restore;
mod unfence;

#[cfg(feature = "s3")]
pub(super) use keys::add_own_key;

use super::CliError;
use super::terminal::Terminal;

/// Manage members, the leader and access keys; compact, back up, restore and recover a cluster
#[derive(clap::Args)]
#[command(after_help = "\
These commands work for documents, rings, image tasks, clouds, and your own programs with a replicated log. They use the
port on which the nodes reach each other, not an HTTP port.

Examples:
  nodewright cluster members --at 10.0.0.1:7400 --secret-file cluster.secret
  nodewright cluster remove alpha --at 10.0.0.2:7400 --secret-file cluster.secret
  nodewright cluster backup monday.nwc --at 10.0.0.1:7400 --secret-file cluster.secret
  nodewright cluster recover --dir data --dry-run

Exit status: 0 done, 1 refused or incomplete, 2 wrong usage, 3 begun and safe to repeat, 4 no node answers (not done),
6 done but not reported")]
pub(super) struct Args {
    #[command(subcommand)]
    command: ClusterCommand,
    /// Print the result as one JSON object
    #[arg(long, global = true)]
    json: bool,
}

#[derive(clap::Subcommand)]
enum ClusterCommand {
    Members(members::ListArgs),
    Add(members::AddArgs),
    Remove(members::RemoveArgs),
    Lead(members::LeadArgs),
    Compact(members::CompactArgs),
    Keys(keys::Args),
    Backup(backup::Args),
    Restore(restore::Args),
    Recover(recover::Args),
    Unfence(unfence::Args),
}

impl Args {
    /// Returns whether the command changes a cluster or a node's folder.
    pub(super) fn writes(&self) -> bool {
        use ClusterCommand::{Add, Backup, Compact, Keys, Lead, Members, Recover, Remove, Restore, Unfence};
        match &self.command {
            Add(_) | Remove(_) | Lead(_) | Compact(_) | Unfence(_) => true,
            Keys(args) => args.writes(),
            Restore(args) => !args.dry_run,
            Recover(args) => !args.dry_run,
            Members(_) | Backup(_) => false,
        }
    }
}

pub(super) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let json = args.json;
    let result = match &args.command {
        ClusterCommand::Members(args) => members::list(args, json, terminal),
        ClusterCommand::Add(args) => members::add(args, json, terminal),
        ClusterCommand::Remove(args) => members::remove(args, json, terminal),
        ClusterCommand::Lead(args) => members::lead(args, json, terminal),
        ClusterCommand::Compact(args) => members::compact(args, json, terminal),
        ClusterCommand::Keys(args) => keys::run(args, json, terminal),
        ClusterCommand::Backup(args) => backup::run(args, json, terminal),
        ClusterCommand::Restore(args) => restore::run(args, json, terminal),
        ClusterCommand::Recover(args) => recover::run(args, json, terminal),
        ClusterCommand::Unfence(args) => unfence::run(args, json, terminal),
    };
    terminal.progress_done();
    if let Some(error) = result.as_ref().err().filter(|error| json && !error.message.is_empty()) {
        terminal.json(&serde_json::json!({ "problem": { "message": error.message, "status": error.status } }));
    }
    result
}
