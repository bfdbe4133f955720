//! `nodewright status`: the overview of a cluster in a terminal.

mod tables;

use super::CliError;
use super::terminal::Terminal;
use crate::error::CallError;
use crate::node::NodeClient;
use crate::service::overview::{Health, Overview, Situation};
use crate::transport::Security;
use crate::transport::client::ClientLink;
use crate::transport::keys::ClusterSecret;
use serde_json::{Value, json};
use std::io::{IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Exit status if no majority is known to run.
const NO_MAJORITY: u8 = 2;

/// Show how a cluster is, and which nodes may be stopped
#[derive(clap::Args)]
#[command(after_help = "\
Any node answers for the whole cluster. Use the port on which the nodes reach each other, not an HTTP port.

Examples:
  nodewright status --dir cluster --watch
  nodewright status --at 172.28.0.2:8888 --secret-file cluster.secret --json

Exit status: 0 healthy, 1 needs a look, 2 no majority, no answer or wrong usage")]
pub(crate) struct Args {
    /// Addresses of nodes, separated by commas; the first node that answers is asked
    #[arg(long, env = "NODEWRIGHT_LISTEN", value_name = "HOST:PORT", value_delimiter = ',')]
    #[arg(default_value = "127.0.0.1:8888")]
    at: Vec<String>,
    /// File with the cluster secret, if the nodes use one
    #[arg(long, env = "NODEWRIGHT_SECRET_FILE", value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Directory of `mesh`, or of the `up` command of docs, ring, stego or cloud; replaces --at and --secret-file
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Repeat once a second, until Ctrl-C
    #[arg(long)]
    watch: bool,
    /// List each file with its copies instead
    #[arg(long, conflicts_with = "watch")]
    copies: bool,
    /// Print one JSON object for each overview or file
    #[arg(long)]
    json: bool,
}

/// Runs the subcommand.
pub(crate) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let mut cluster = Cluster::locate(args)?;
    if args.watch {
        watch(&mut cluster, args.json, terminal);
        return Ok(());
    }
    let no_answer = |error| CliError { status: NO_MAJORITY, message: unanswered(&error) };
    let overview = cluster.settled_overview().map_err(no_answer)?;
    match &mut cluster.client {
        Some(client) if args.copies => list_copies(client, &overview, args.json, terminal).map_err(CliError::failed)?,
        _ => terminal.line(&shown(&overview, args.json, terminal)),
    }
    match (overview.verdict.situation, overview.verdict.health) {
        (Situation::MajorityLost, _) => Err(CliError { status: NO_MAJORITY, message: String::new() }),
        (_, Health::Well) => Ok(()),
        _ => Err(CliError::told()),
    }
}

fn shown(overview: &Overview, json: bool, terminal: &Terminal) -> String {
    if json { serde_json::to_string(overview).unwrap_or_default() } else { tables::overview(overview, terminal) }
}

fn unanswered(error: &CallError) -> String {
    format!("no node answers: {error}. Start the cluster, or check --dir, --at and --secret-file")
}

/// Prints overviews until standard output is closed.
fn watch(cluster: &mut Cluster, json: bool, terminal: &Terminal) {
    let clear_screen = if !json && std::io::stdout().is_terminal() { "\x1b[H\x1b[J" } else { "" };
    loop {
        let text = match cluster.overview() {
            Ok(overview) => shown(&overview, json, terminal),
            Err(error) if json => json!({ "unreachable": error.to_string() }).to_string(),
            Err(error) => unanswered(&error),
        };
        if writeln!(std::io::stdout(), "{clear_screen}{text}").is_err() {
            return;
        }
        std::thread::sleep(Duration::from_secs(1));
    }
}

fn list_copies(client: &mut NodeClient, overview: &Overview, json: bool, terminal: &Terminal) -> Result<(), CallError> {
    let mut after = String::new();
    loop {
        let mut page = client.copies(&after)?;
        if json {
            page.files.iter().for_each(|file| terminal.json(file));
        } else {
            terminal.line(&tables::copies(&page.files, overview.at_ms));
        }
        let Some(last) = page.files.pop().filter(|_| page.more) else { return Ok(()) };
        after = last.name;
    }
}

struct Cluster {
    addresses: Vec<String>,
    security: Security,
    client: Option<NodeClient>,
}

impl Cluster {
    fn locate(args: &Args) -> Result<Self, CliError> {
        let (addresses, secret_file) = match &args.dir {
            Some(dir) => {
                let missing = || CliError::usage(format!("{} has no cluster: start one, or use --at", dir.display()));
                (addresses_in(dir).ok_or_else(missing)?, Some(dir.join("cluster.secret")))
            }
            None => (args.at.clone(), args.secret_file.clone()),
        };
        let security = match secret_file {
            Some(path) => ClientLink::credentials(ClusterSecret::load(&path).map_err(CliError::usage)?)
                .map_err(CliError::failed)?,
            None => Security::LoopbackOnly,
        };
        Ok(Cluster { addresses, security, client: None })
    }

    /// Asks the connected node. After a failure, the next call connects again.
    fn overview(&mut self) -> Result<Overview, CallError> {
        let mut client = match self.client.take() {
            Some(client) => client,
            None => NodeClient::connect(&self.addresses, self.security.clone())?.timeout(Duration::from_secs(5)),
        };
        let overview = client.overview()?;
        self.client = Some(client);
        Ok(overview)
    }

    /// Asks at least twice, because the first request starts the measurement of round trips and the count of copies.
    fn settled_overview(&mut self) -> Result<Overview, CallError> {
        let mut overview = self.overview()?;
        for _ in 0..6 {
            overview = self.overview()?;
            if overview.files.as_ref().is_none_or(|files| files.health != Health::Unknown) {
                break;
            }
        }
        Ok(overview)
    }
}

/// Reads the addresses of the nodes from the file that the starting command has written.
fn addresses_in(dir: &Path) -> Option<Vec<String>> {
    let read = |name| std::fs::read_to_string(dir.join(name)).ok();
    if let Some(text) = ["cluster.json", "ring.json", "cloud.json", "mesh.json"].into_iter().find_map(read) {
        let file: Value = serde_json::from_str(&text).ok()?;
        let nodes = file.get("nodes").or(file.get("listen"))?.as_array()?;
        return nodes.iter().map(|node| node.get("listen").unwrap_or(node).as_str().map(String::from)).collect();
    }
    let file: toml::Table = read("client.toml")?.parse().ok()?;
    let servers = file.get("client")?.get("server_addresses")?.as_array()?;
    servers.iter().map(|server| server.as_str().map(String::from)).collect()
}
