//! `nodewright docs up`: a document store of several processes on this machine.

use super::target::{ClusterFile, ClusterNode};
use crate::cli::CliError;
use crate::cli::local_cluster::{LocalCluster, PagePort, refuse_node_variables};
use crate::cli::rest_args::OriginArgs;
use crate::cli::store_folder::{Layout, START_TIMEOUT, check_stopped};
use crate::cli::supervise::{ChildEvent, Restart};
use crate::cli::terminal::Terminal;
use crate::service::documents::http::HttpClient;
use crate::web::BearerToken;
use serde_json::json;
use std::collections::VecDeque;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Run a cluster of processes on this machine
#[derive(clap::Args)]
#[command(after_help = "\
The nodes' addresses are written to DIR/cluster.json, and the token for clients to DIR/client.token. The other commands
find both with --dir DIR. A cluster that is restarted on the same directory keeps all acknowledged writes.

Examples:
  nodewright docs up --nodes 3 --dir cluster
  nodewright docs up --nodes 5 --dir cluster --base-port 8080 --restart
      HTTP at 8080 to 8084, links at 8085 to 8089; nodes that die are started again")]
pub struct Args {
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=5))]
    nodes: u16,
    /// Directory for the data and logs of all nodes
    #[arg(long)]
    dir: PathBuf,
    /// First port to use; default: the system chooses free ports
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=65_000))]
    base_port: Option<u16>,
    /// Restart nodes that exit
    #[arg(long)]
    restart: bool,
    /// Serve clients without a token. Each user of this machine can then read and change all data
    #[arg(long, env = "NODEWRIGHT_INSECURE")]
    insecure: bool,
    #[command(flatten)]
    origins: OriginArgs,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

/// The nodes of a document store on this machine; killed when dropped.
pub struct DocsCluster {
    nodes: Vec<ClusterNode>,
    pub local: LocalCluster,
}

impl DocsCluster {
    /// Creates or opens a cluster directory. Does not start the nodes. If `insecure`, clients need no token.
    pub fn open(dir: &Path, nodes: u16, base_port: Option<u16>, insecure: bool) -> Result<Self, CliError> {
        let mut local = LocalCluster::claim(dir, Layout::Docs)?;
        let before = ClusterFile::load(dir)?;
        if let Some(before) = before.as_ref().filter(|it| it.nodes.len() != usize::from(nodes)) {
            let (count, dir) = (before.nodes.len(), dir.display());
            return Err(CliError::usage(format!("{dir} is a cluster of {count} nodes: use --nodes {count}")));
        }
        check_stopped(dir, (1..=nodes).map(|number| format!("n{number}")))?;
        local.provide_credentials(None, insecure)?;
        let mut addresses = Vec::new();
        for number in 0..nodes {
            let name = format!("n{}", number + 1);
            let mut reserve = |offset: u16| {
                let port = base_port.map_or(0, |base| base + offset);
                let refused = |error| CliError::failed(format!("port {port} of {name}: {error}"));
                local.reserve_port((Ipv4Addr::LOCALHOST, port)).map_err(refused)
            };
            let (http, listen) = (reserve(number)?, reserve(nodes + number)?);
            addresses.push((name, http, listen.to_string()));
        }
        let peers = Vec::from_iter(addresses.iter().map(|(.., listen)| listen.as_str())).join(",");
        let mut file = ClusterFile::default();
        for (name, http, listen) in addresses {
            let folder = local.folder_options(&name);
            local
                .add_node("docs", &name, PagePort::Shared(http))?
                .args(["--json", "--name", &name, "--listen", &listen, "--peers", &peers])
                .args(folder)
                .args(insecure.then_some("--insecure"));
            file.nodes.push(ClusterNode { name, http: http.to_string(), listen });
        }
        file.save(dir).map_err(|error| CliError::failed(format!("{}: {error}", dir.display())))?;
        Ok(DocsCluster { nodes: file.nodes, local })
    }

    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// Returns the HTTP addresses of all nodes.
    #[cfg(feature = "lab")]
    pub fn addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.http.clone()).collect()
    }

    fn client(&self, node: &ClusterNode, timeout: Duration) -> Result<HttpClient, CliError> {
        let token = self.local.token_file().map(BearerToken::load).transpose().map_err(CliError::usage)?;
        Ok(token.into_iter().fold(HttpClient::new([&node.http]), HttpClient::token).timeout(timeout))
    }

    fn running(&self) -> impl Iterator<Item = &ClusterNode> {
        self.nodes
            .iter()
            .enumerate()
            .filter(|(number, _)| self.local.processes.is_running(*number))
            .map(|(_, node)| node)
    }

    /// Waits until a leader is known to all nodes that run.
    #[cfg(feature = "lab")]
    pub fn ready(&self) -> Result<(), CliError> {
        self.ready_unless(|| false).map(drop)
    }

    /// Waits until a leader is known to all nodes that run. Returns false if the wait `is_stopped` first.
    fn ready_unless(&self, is_stopped: impl Fn() -> bool) -> Result<bool, CliError> {
        let connect = |node| Ok((node, self.client(node, Duration::from_secs(5))?));
        let mut waiting = self.running().map(connect).collect::<Result<VecDeque<_>, CliError>>()?;
        let ready = self.local.await_ready(is_stopped, || {
            while let Some((ClusterNode { name, listen, .. }, client)) = waiting.front_mut() {
                if client.status().ok().is_none_or(|status| status["log"]["leader"].is_null()) {
                    return Err(format!(
                        "{name} knows no leader within {START_TIMEOUT:?}, so the cluster is stopped. While it starts, \
                         `nodewright status --at {listen} --secret-file DIR/cluster.secret` tells the cause"
                    ));
                }
                waiting.pop_front();
            }
            Ok(())
        });
        Ok(ready?.is_some())
    }

    /// Returns the index of the leader, as reported by a running node.
    #[cfg(feature = "lab")]
    pub fn leader(&self) -> Option<usize> {
        self.running().find_map(|node| {
            let status = self.client(node, Duration::from_secs(1)).ok()?.status().ok()?;
            let name = status["log"]["leader"].as_str()?.to_string();
            let at = self.nodes.iter().position(|it| it.name == name)?;
            self.local.processes.is_running(at).then_some(at)
        })
    }
}

pub fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    refuse_node_variables()?;
    let interrupted = crate::cli::serving::stop_requests(false)?;
    let origins = args.origins.checked(!args.insecure)?;
    let mut cluster = DocsCluster::open(&args.dir, args.nodes, args.base_port, args.insecure)?;
    cluster.local.allow_origins(&origins);
    let say = |event: &str, node: &ClusterNode, more: serde_json::Value, words: String| {
        if args.json {
            terminal.json(
                &json!({ "event": event, "node": node.name, "http": node.http, "listen": node.listen, "more": more }),
            );
        } else {
            terminal.line(&words);
        }
    };
    for number in 0..cluster.node_count() {
        cluster.local.processes.start(number).map_err(CliError::failed)?;
        let (node, pid) = (&cluster.nodes[number], cluster.local.processes.pid(number));
        say("up", node, json!({ "pid": pid }), format!("{} answers at http://{}", node.name, node.http));
    }
    if !cluster.ready_unless(|| !interrupted.is_empty())? {
        cluster.local.processes.stop();
        return Ok(());
    }
    let pages = cluster.local.announce_pages(terminal, args.json);
    if args.json {
        terminal.json(&json!({ "event": "ready", "nodes": cluster.node_count(), "dir": args.dir, "pages": pages }));
    } else {
        let dir = args.dir.display();
        terminal.line(&format!("ready: nodewright docs list --dir {dir}; Ctrl-C stops the cluster"));
    }
    let rule = if args.restart { Restart::AtOnce } else { Restart::Never };
    cluster.local.supervise(rule, &interrupted, |processes, number, event| {
        let node = &cluster.nodes[number];
        match event {
            ChildEvent::Up => {
                say("up", node, json!({ "pid": processes.pid(number) }), format!("{} is up again", node.name))
            }
            ChildEvent::Ended { failure: Some(why), .. } => return Err(CliError::failed(why)),
            ChildEvent::Ended { status, .. } => {
                say("ended", node, json!({ "status": status }), format!("{} ended by itself: {status}", node.name));
            }
        }
        Ok(())
    })
}
