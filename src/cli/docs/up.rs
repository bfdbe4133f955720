//! A cluster of processes on this machine.

use super::target::{ClusterFile, ClusterNode};
use crate::cli::CliError;
use crate::cli::origins::OriginArgs;
use crate::cli::pages::{self, ChildPage};
use crate::cli::serving::folder_access::{provide_secret, provide_token};
use crate::cli::store_folder::{FolderClaim, Layout, START_TIMEOUT, check_stopped};
use crate::cli::supervise::{self, ChildEvent, LOOK, Restart, Supervisor, keep};
use crate::cli::terminal::Terminal;
use crate::service::documents::http::HttpClient;
use crate::web::BearerToken;
use serde_json::json;
use socket2::Socket;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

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

/// Processes of a cluster; killed when dropped.
pub struct DocsCluster {
    nodes: Vec<ClusterNode>,
    processes: Supervisor,
    /// `None` if clients need no token.
    token_file: Option<PathBuf>,
    /// Bound sockets that do not listen. They reserve the ports, even while a node is down.
    _ports: Vec<Socket>,
    claim: FolderClaim,
}

impl DocsCluster {
    /// Creates or opens a cluster directory. Does not start the nodes. If `insecure`, clients need no token.
    pub fn open(dir: &Path, nodes: u16, base_port: Option<u16>, insecure: bool) -> Result<Self, CliError> {
        let claim = FolderClaim::take(dir, Layout::Docs)?;
        let before = ClusterFile::load(dir)?;
        if let Some(before) = before.as_ref().filter(|it| it.nodes.len() != usize::from(nodes)) {
            let (count, dir) = (before.nodes.len(), dir.display());
            return Err(CliError::usage(format!("{dir} is a cluster of {count} nodes: use --nodes {count}")));
        }
        check_stopped(dir, (1..=nodes).map(|number| format!("n{number}")))?;
        let (secret, token_file) = (provide_secret(dir)?, (!insecure).then(|| provide_token(dir)).transpose()?);
        let (mut members, mut ports) = (Vec::new(), Vec::new());
        for number in 0..nodes {
            let name = format!("n{}", number + 1);
            let base = base_port.map_or(0, |base| base + number);
            let links = base_port.map_or(0, |base| base + nodes + number);
            let refused = |port: u16, error: io::Error| CliError::failed(format!("port {port} of {name}: {error}"));
            let keep = |port| keep((Ipv4Addr::LOCALHOST, port).into()).map_err(|error| refused(port, error));
            let ((http, http_address), (listen, listen_address)) = (keep(base)?, keep(links)?);
            let node = ClusterNode { name, http: http_address.to_string(), listen: listen_address.to_string() };
            members.push(node);
            ports.extend([http, listen]);
        }
        let file = ClusterFile { nodes: members };
        file.save(dir).map_err(|error| CliError::failed(format!("{}: {error}", dir.display())))?;
        let peers: Vec<_> = file.nodes.iter().map(|node| node.listen.as_str()).collect();
        let mut processes = Supervisor::default();
        for ClusterNode { name, http, listen } in &file.nodes {
            let mut command = supervise::node_command().map_err(CliError::failed)?;
            command.args([
                "docs",
                "serve",
                "--supervised",
                "--json",
                "--name",
                name,
                "--listen",
                listen,
                "--http",
                http,
            ]);
            command
                .args(["--peers", &peers.join(",")])
                .arg("--dir")
                .arg(dir.join(name))
                .arg("--secret-file")
                .arg(&secret);
            match &token_file {
                Some(file) => command.arg("--token-file").arg(file),
                None => command.arg("--insecure"),
            };
            processes.add(name, command, dir.join(format!("{name}.log")));
        }
        Ok(DocsCluster { nodes: file.nodes, processes, token_file, _ports: ports, claim })
    }

    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// Returns the HTTP addresses of all nodes.
    #[cfg(feature = "lab")]
    pub fn addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.http.clone()).collect()
    }

    /// Starts a node's process and waits until it listens. From the main thread only:
    /// the child dies with the thread that started it.
    pub fn start(&mut self, number: usize) -> io::Result<()> {
        self.processes.start(number)
    }

    fn client(&self, node: &ClusterNode, timeout: Duration) -> Result<HttpClient, CliError> {
        let token = self.token_file.as_ref().map(BearerToken::load).transpose().map_err(CliError::usage)?;
        Ok(token.into_iter().fold(HttpClient::new([&node.http]), HttpClient::token).timeout(timeout))
    }

    fn running(&self) -> impl Iterator<Item = &ClusterNode> {
        self.nodes.iter().enumerate().filter(|(number, _)| self.processes.is_running(*number)).map(|(_, node)| node)
    }

    /// Waits until a leader is known to all nodes that run.
    #[cfg(feature = "lab")]
    pub fn ready(&self) -> Result<(), CliError> {
        self.ready_unless(|| false).map(drop)
    }

    /// Waits until a leader is known to all nodes that run. Returns false if the wait `is_stopped` first.
    fn ready_unless(&self, is_stopped: impl Fn() -> bool) -> Result<bool, CliError> {
        let until = Instant::now() + START_TIMEOUT;
        for node in self.running() {
            let mut client = self.client(node, Duration::from_secs(5))?;
            while client.status().ok().is_none_or(|status| status["log"]["leader"].is_null()) {
                if is_stopped() {
                    return Ok(false);
                }
                if Instant::now() > until {
                    let ClusterNode { name, listen, .. } = node;
                    return Err(CliError::failed(format!(
                        "{name} knows no leader within {START_TIMEOUT:?}, so the cluster is stopped. While it starts, \
                         `nodewright status --at {listen} --secret-file DIR/cluster.secret` tells the cause"
                    )));
                }
                std::thread::sleep(LOOK);
            }
        }
        self.claim.ready();
        Ok(true)
    }

    /// Returns the index of the leader, as reported by a running node.
    #[cfg(feature = "lab")]
    pub fn leader(&self) -> Option<usize> {
        self.running().find_map(|node| {
            let status = self.client(node, Duration::from_secs(1)).ok()?.status().ok()?;
            let name = status["log"]["leader"].as_str()?.to_string();
            let at = self.nodes.iter().position(|it| it.name == name)?;
            self.processes.is_running(at).then_some(at)
        })
    }

    #[cfg(feature = "lab")]
    pub fn kill(&mut self, number: usize) -> io::Result<()> {
        self.processes.kill(number)
    }
}

pub fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    supervise::refuse_node_variables()?;
    let interrupted = crate::cli::serving::stop_requests(false)?;
    let origins = args.origins.checked(!args.insecure)?;
    let mut cluster = DocsCluster::open(&args.dir, args.nodes, args.base_port, args.insecure)?;
    origins.iter().for_each(|origin| cluster.processes.add_arguments(&["--allow-origin", origin]));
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
        cluster.start(number).map_err(CliError::failed)?;
        let (node, pid) = (&cluster.nodes[number], cluster.processes.pid(number));
        say("up", node, json!({ "pid": pid }), format!("{} answers at http://{}", node.name, node.http));
    }
    if !cluster.ready_unless(|| !interrupted.is_empty())? {
        cluster.processes.stop();
        return Ok(());
    }
    let page = |node: &ClusterNode| {
        let page = ChildPage::new(&args.dir, node.name.clone(), node.http.clone());
        // A page on the port of the REST API has the API's token.
        ChildPage { token_file: cluster.token_file.clone().unwrap_or(page.token_file), ..page }
    };
    let pages = pages::announce(terminal, args.json, cluster.nodes.iter().map(page).collect());
    if args.json {
        terminal.json(&json!({ "event": "ready", "nodes": cluster.node_count(), "dir": args.dir, "pages": pages }));
    } else {
        let dir = args.dir.display();
        terminal.line(&format!("ready: nodewright docs list --dir {dir}; Ctrl-C stops the cluster"));
    }
    let rule = if args.restart { Restart::AtOnce } else { Restart::Never };
    let watched = cluster.processes.watch(rule, &interrupted, |processes, event| {
        let Some((number, event)) = event else { return Ok(()) };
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
    });
    cluster.processes.stop();
    watched
}
