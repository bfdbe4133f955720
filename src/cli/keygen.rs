//! `nodewright keygen`: the cluster's secret, a node's key pair, and the clients' token.

use super::CliError;
use super::output_file::{Destination, write_error};
use super::terminal::Terminal;
use crate::node::credentials;
use crate::runtime::transport::keys::{self, ClusterSecret, KeyPair};
use std::io::Write;
use std::path::{Path, PathBuf};

/// Generate a cluster secret, a node's key pair or a token for clients, in files that only you can read
#[derive(clap::Args)]
#[command(after_help = "\
All nodes share the cluster secret. A private key never leaves its node; add the printed public key to the allow lists
or pins of the other nodes. Existing files are never overwritten.

Examples:
  nodewright keygen
      cluster.secret and node.key in this directory
  nodewright keygen --secret /etc/nodewright/cluster.secret
      The secret only
  nodewright keygen --secret cluster.secret --token client.token
      The two files that all nodes of a service need
  nodewright keygen --key alpha.key --json
      A key pair only: {\"key\":\"alpha.key\",\"public\":\"nwp1-...\"}

Exit status: 0 done, 2 a file already exists or cannot be written")]
pub(crate) struct Args {
    /// Output file for the cluster secret; '-' is standard output
    #[arg(long, value_name = "FILE")]
    secret: Option<PathBuf>,
    /// Output file for the private key; '-' is standard output
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// Output file for the token of clients; '-' is standard output
    #[arg(long, value_name = "FILE")]
    token: Option<PathBuf>,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

/// Runs the subcommand.
pub(crate) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let both = args.secret.is_none() && args.key.is_none() && args.token.is_none();
    let named = |given: &Option<PathBuf>, usual: &str| given.clone().or_else(|| both.then(|| PathBuf::from(usual)));
    let (secret, key) = (named(&args.secret, "cluster.secret"), named(&args.key, "node.key"));
    // Check all paths first, so that no file is created if one exists.
    let open = |path: PathBuf| match Destination::open(&path) {
        Ok(Destination::File(file)) if file.exists() => Err(CliError::usage(format!(
            "{} exists and is not overwritten: name another file or move it away",
            path.display()
        ))),
        Ok(destination) => Ok((path, destination)),
        Err(error) => Err(CliError::usage(format!("{}: {error}", path.display()))),
    };
    let (secret, key) = (secret.map(open).transpose()?, key.map(open).transpose()?);
    let token = args.token.clone().map(open).transpose()?;
    if let Some((path, destination)) = secret {
        let secret = ClusterSecret::generate().map_err(CliError::usage)?;
        match destination {
            Destination::File(file) => secret.create(&file).map_err(CliError::usage)?,
            Destination::Stream(mut out) => writeln!(out, "{secret}").map_err(|error| write_error(&path, &error))?,
        }
        report(terminal, args.json, "secret", &path, None);
    }
    if let Some((path, destination)) = key {
        let pair = KeyPair::generate().map_err(CliError::usage)?;
        match destination {
            Destination::File(file) => pair.create(&file).map_err(CliError::usage)?,
            Destination::Stream(mut out) => {
                writeln!(out, "{}", pair.private_line()).map_err(|error| write_error(&path, &error))?;
            }
        }
        report(terminal, args.json, "key", &path, Some(pair.public().to_string()));
    }
    if let Some((path, destination)) = token {
        let token = credentials::new_token().map_err(CliError::usage)?;
        match destination {
            Destination::File(file) => keys::create(&file, &token).map_err(CliError::usage)?,
            Destination::Stream(mut out) => writeln!(out, "{token}").map_err(|error| write_error(&path, &error))?,
        }
        report(terminal, args.json, "token", &path, None);
    }
    Ok(())
}

fn report(terminal: &Terminal, json: bool, what: &str, path: &Path, public: Option<String>) {
    let path = path.display().to_string();
    match (json, public) {
        (true, None) => terminal.json(&serde_json::json!({ what: path })),
        (true, Some(public)) => terminal.json(&serde_json::json!({ what: path, "public": public })),
        (false, None) if what == "token" => terminal.line(&format!("token           {path}")),
        (false, None) => terminal.line(&format!("cluster secret  {path}")),
        (false, Some(public)) => terminal.line(&format!("private key     {path}\npublic key      {public}")),
    }
}
