//! `nodewright ring join`: adds a member to a running ring.

use super::serve;
use crate::cli::CliError;
use crate::cli::terminal::Terminal;
use clap::Parser;
use std::ffi::OsString;

/// Run a node that joins a running ring (same as `ring serve --join`)
#[derive(clap::Args)]
#[command(after_help = "\
Existing files stay on their nodes until you run `ring rebalance`. New files also use the new node.

Examples:
  nodewright ring join 127.0.0.1:7000 --listen 127.0.0.1:7005 --dir nodes/7005 --secret-file nodes/cluster.secret \\
      --token-file nodes/client.token
      Join a ring started by `ring up`")]
#[command(mut_arg("peers", |it| it.hide(true)), mut_arg("join", |it| it.hide(true)))]
#[group(skip)]
pub(super) struct Args {
    /// Addresses of one or more members of the ring
    #[arg(value_name = "HOST:PORT", value_delimiter = ',', required = true, conflicts_with_all = ["peers", "join"])]
    members: Vec<String>,
    /// More options, as before the `--`
    #[arg(last = true)]
    more: Vec<OsString>,
    #[command(flatten)]
    serve: serve::Args,
}

/// The arguments of `ring join`, read as from a command line.
#[derive(Parser)]
struct JoinArgs {
    #[command(flatten)]
    args: Args,
}

pub(super) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    if args.more.is_empty() {
        return serve::run_joining(&args.serve, &args.members, terminal);
    }
    // The word `join` takes the place of the program's name.
    let words = std::env::args_os().skip(2).filter(|word| word != "--");
    let args = JoinArgs::try_parse_from(words).map_err(CliError::usage)?.args;
    serve::run_joining(&args.serve, &args.members, terminal)
}
