//! `nodewright status`: the overview of a cluster in a terminal.

mod tables;

use super::CliError;
use super::cluster_args::{ClusterArgs, connect, unanswered};
use super::terminal::Terminal;
use crate::base::error::CallError;
use crate::node::NodeClient;
use crate::protocol::overview::{Health, NodeGauges, Overview, Situation};
use crate::runtime::transport::Security;
use serde_json::json;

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
    #[command(flatten)]
    cluster: ClusterArgs,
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
        watch(&mut cluster, args, terminal);
        return Ok(());
    }
    let no_answer = |error| CliError { status: NO_MAJORITY, message: unanswered(&error) };
    let overview = cluster.settled_overview().map_err(no_answer)?;
    match &mut cluster.client {
        Some(client) if args.copies => list_copies(client, &overview, args.json, terminal).map_err(CliError::failed)?,
        _ => terminal.line(&cluster.show(&overview, args.json, terminal)),
    }
    match (overview.verdict.situation, overview.verdict.health) {
        (Situation::MajorityLost, _) => Err(CliError { status: NO_MAJORITY, message: String::new() }),
        (_, Health::Well) => Ok(()),
        _ => Err(CliError::told()),
    }
}

/// Prints overviews until standard output is closed.
fn watch(cluster: &mut Cluster, args: &Args, terminal: &Terminal) {
    let json = args.json;
    while !terminal.has_failed() {
        let mut overview = cluster.overview();
        // A rotation of the secret ends the connection, and changes the file.
        if overview.is_err()
            && let Some(security) = args.cluster.present_security()
        {
            cluster.security = security;
            overview = cluster.overview();
        }
        // Another node may still have a majority.
        cluster.client.take_if(|_| overview.as_ref().is_ok_and(|it| it.verdict.situation == Situation::MajorityLost));
        let text = match overview {
            Ok(overview) => cluster.show(&overview, json, terminal),
            Err(error) if json => json!({ "unreachable": error.to_string() }).to_string(),
            Err(error) => unanswered(&error),
        };
        if json {
            terminal.line(&text)
        } else {
            terminal.screen(&text)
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
    /// Those that came with the last overview.
    gauges: Vec<NodeGauges>,
}

impl Cluster {
    fn locate(args: &Args) -> Result<Self, CliError> {
        let (addresses, security) = args.cluster.locate()?;
        Ok(Cluster { addresses, security, client: None, gauges: Vec::new() })
    }

    /// Asks the connected node. After a failure, the next call connects again.
    fn overview(&mut self) -> Result<Overview, CallError> {
        let mut client = match self.client.take() {
            Some(client) => client,
            None => connect(&self.addresses, &self.security)?.timeout(Duration::from_secs(5)),
        };
        let (overview, gauges) = client.overview_with_gauges()?;
        (self.client, self.gauges) = (Some(client), gauges);
        Ok(overview)
    }

    /// Returns the overview as text, with the cluster level if the node knows levels.
    fn show(&mut self, overview: &Overview, json: bool, terminal: &Terminal) -> String {
        #[derive(serde::Serialize)]
        struct Status<'a> {
            #[serde(flatten)]
            overview: &'a Overview,
            #[cfg(feature = "replicated_log")]
            #[serde(skip_serializing_if = "Option::is_none")]
            levels: Option<crate::protocol::replicated_log::LevelStatus>,
            #[serde(skip_serializing_if = "<[_]>::is_empty")]
            gauges: &'a [NodeGauges],
        }
        let status = Status {
            overview,
            #[cfg(feature = "replicated_log")]
            levels: self.client.as_mut().and_then(|client| client.level_status().ok()),
            gauges: &self.gauges,
        };
        if json {
            return serde_json::to_string(&status).unwrap_or_default();
        }
        let text = tables::overview(overview, status.gauges, terminal);
        #[cfg(feature = "replicated_log")]
        if let Some(levels) = &status.levels {
            return format!("{text}\n\n{}", super::levels::describe(levels));
        }
        text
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
