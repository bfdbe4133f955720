//! `nodewright ring`: the ring's file store from the command line.
//!
//! | file | content |
//! |---|---|
//! | `serve` `up` `gateway` | one member; a ring of processes; one port in front of the ring |
//! | `ouroboros_compat` | `set-network` and `run`, with the flags of OuroborosFS |
//! | `target` | makes the client, and turns its errors into exit statuses |
//! | `push` `pull` `transfer` | upload and download of files and folders; the steps that they share |
//! | `parallel` | the worker threads, the progress bar and the summary of `-r` |
//! | `file_labels` | times and modes of local files |
//! | `files` | list, rm, undo, stat, explain |
//! | `uploads` | lists and aborts the unfinished uploads of S3 clients |
//! | `nodes` | topology, heal, scrub, whatif, drain, forget, rebuild, rebalance |
//! | `status` | the ring as a picture |
//!
//! Commands that do not run a server use [`Client`](crate::ring::Client). They connect to a node or to a gateway.

mod file_labels;
mod files;
#[cfg(feature = "http")]
mod gateway;
mod nodes;
pub(super) mod ouroboros_compat;
mod parallel;
mod pull;
mod push;
mod serve;
mod status;
mod target;
mod transfer;
mod up;
mod uploads;

use super::CliError;
use super::terminal::Terminal;
use clap::Subcommand;

/// Store files in replicated parts on a ring of nodes
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  nodewright ring up
      Five nodes as processes of this machine, and a gateway; Ctrl-C ends them
  nodewright ring push photo.jpg --at 127.0.0.1:8000
  nodewright ring pull photo.jpg --at 127.0.0.1:8000
  nodewright ring push -r photos
  nodewright ring status --at 127.0.0.1:8000
      Show node states, backups and missing parts
  printf 'FILE PULL photo.jpg\\n' | nc 127.0.0.1 8000 > photo.jpg

Exit status: 0 done, 1 refused (not done), 2 wrong usage, 3 unknown whether done, 4 no node is reachable, too few
nodes answer, or a part has no copy that answers (not done), 5 there is no such file, 6 done but not reported")]
pub(crate) struct Args {
    #[command(subcommand)]
    what: RingCommand,
}

#[derive(Subcommand)]
enum RingCommand {
    Up(up::Args),
    Serve(serve::Args),
    Join(serve::JoinArgs),
    #[cfg(feature = "http")]
    Gateway(gateway::Args),
    Push(push::Args),
    Pull(pull::Args),
    List(files::ListArgs),
    Rm(files::RmArgs),
    Undo(files::UndoArgs),
    Stat(files::StatArgs),
    Explain(files::ExplainArgs),
    Uploads(uploads::Args),
    Status(status::Args),
    Topology(nodes::TopologyArgs),
    Heal(nodes::HealArgs),
    Scrub(nodes::ScrubArgs),
    Whatif(nodes::WhatifArgs),
    Drain(nodes::DrainArgs),
    Forget(nodes::ForgetArgs),
    Rebuild(nodes::RebuildArgs),
    Rebalance(nodes::RebalanceArgs),
}

impl Args {
    pub(super) fn writes(&self) -> bool {
        use RingCommand::*;
        match &self.what {
            Uploads(args) => args.abort,
            Rebalance(args) => !args.status,
            other => matches!(other, Push(_) | Rm(_) | Undo(_) | Drain(_) | Forget(_) | Rebuild(_)),
        }
    }
}

/// Runs the subcommand.
pub(crate) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    match &args.what {
        RingCommand::Up(args) => up::run(args, terminal),
        RingCommand::Serve(args) => serve::run(args, terminal),
        RingCommand::Join(args) => serve::join(args, terminal),
        #[cfg(feature = "http")]
        RingCommand::Gateway(args) => gateway::run(args, terminal),
        RingCommand::Push(args) => push::run(args, terminal),
        RingCommand::Pull(args) => pull::run(args, terminal),
        RingCommand::List(args) => files::list(args, terminal),
        RingCommand::Rm(args) => files::rm(args, terminal),
        RingCommand::Undo(args) => files::undo(args, terminal),
        RingCommand::Stat(args) => files::stat(args, terminal),
        RingCommand::Explain(args) => files::explain(args, terminal),
        RingCommand::Uploads(args) => uploads::run(args, terminal),
        RingCommand::Status(args) => status::run(args, terminal),
        RingCommand::Topology(args) => nodes::topology(args, terminal),
        RingCommand::Heal(args) => nodes::heal(args, terminal),
        RingCommand::Scrub(args) => nodes::scrub(args, terminal),
        RingCommand::Whatif(args) => nodes::whatif(args, terminal),
        RingCommand::Drain(args) => nodes::drain(args, terminal),
        RingCommand::Forget(args) => nodes::forget(args, terminal),
        RingCommand::Rebuild(args) => nodes::rebuild(args, terminal),
        RingCommand::Rebalance(args) => nodes::rebalance(args, terminal),
    }
}
