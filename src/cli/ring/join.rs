//! `nodewright ring join`: adds a member to a running ring.

use super::serve;
use crate::cli::CliError;
use crate::cli::terminal::Terminal;
use clap::Parser;
use std::ffi::OsString;
use std::path::PathBuf;

/// Run a node that joins a running ring (same as `ring serve --join`)
#[derive(clap::Args)]
#[command(after_help = "\
Existing files stay on their nodes until you run `ring rebalance`. New files also use the new node.

Examples:
  nodewright ring join 127.0.0.1:7000 --listen 127.0.0.1:7005 --dir nodes/7005 --secret-file nodes/cluster.secret
      Join a ring started by `ring up`")]
pub(super) struct Args {
    /// Addresses of one or more members of the ring
    #[arg(value_name = "HOST:PORT", value_delimiter = ',', required = true)]
    members: Vec<String>,
    /// Address to listen on for clients and other members
    #[arg(long, value_name = "HOST:PORT")]
    listen: String,
    /// Data directory
    #[arg(long)]
    dir: PathBuf,
    /// File with the cluster secret; required unless the node listens on loopback only
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    /// More arguments of `ring serve`
    #[arg(last = true)]
    more: Vec<OsString>,
}

/// The arguments of `ring serve`, read as from a command line.
#[derive(Parser)]
struct ServeArgs {
    #[command(flatten)]
    args: serve::Args,
}

pub(super) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let mut words: Vec<OsString> = ["serve", "--listen", &args.listen, "--dir"].map(Into::into).into();
    words.extend([args.dir.clone().into(), "--join".into(), args.members.join(",").into()]);
    if let Some(file) = &args.secret_file {
        words.extend(["--secret-file".into(), file.into()]);
    }
    if args.json {
        words.push("--json".into());
    }
    words.extend(args.more.iter().cloned());
    serve::run(&ServeArgs::try_parse_from(words).map_err(CliError::usage)?.args, terminal)
}
