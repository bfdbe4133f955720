//! Runs a ring of processes on this machine, and restarts processes that exit.
//!
//! ```text
//!   start all  -> each node reports that it is up -> ready when each knows the others
//!   node exits -> restarted on the same directory after 100 ms, 200 ms, .. 10 s
//!   too often  -> no more restarts; the other nodes continue
//!   Ctrl-C     -> the gateway stops, then all nodes
//! ```
//!
//! Only a process that has exited is restarted. A paused or unresponsive process still holds the lock on its
//! directory, so no second process is started for it.

use super::target::{DEFAULT_DIR, RingFile};
use crate::cli::CliError;
use crate::cli::local_cluster::{LocalCluster, PagePort, refuse_node_variables};
use crate::cli::serving::stop_requests;
use crate::cli::store_folder::{Layout, START_TIMEOUT};
use crate::cli::supervise::{ChildEvent, Restart, Supervisor, WATCH_INTERVAL, reserve_port};
use crate::cli::terminal::{Colour, Terminal};
use crate::cli::values::{duration, show};
use crate::node::credentials::{SECRET_FILE, TOKEN_FILE};
use crate::service::ring::client::Client;
use crate::service::ring::durability::Durability;
use crate::service::ring::netmap::{Netmap, NodeStatus};
use crate::service::ring::text::{ListRequest, RingRequest};
use serde_json::{Value, json};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Timeout for checking whether a node is ready.
const READY_TIMEOUT: Duration = Duration::from_secs(1);

/// Run a ring of processes on this machine, with a gateway
#[derive(clap::Args, Clone)]
#[command(after_help = "\
A ring that is restarted on the same directory keeps all acknowledged files. A node that exits is restarted, unless it
exits too often. The other commands find the ring and its token in nodes/, or with --dir DIR. Other clients send the
token in DIR/client.token.

Examples:
  nodewright ring up
      Five nodes at 7000 to 7004, the gateway at 8000, everything in nodes/
  nodewright ring up --nodes 3 --base-port 9000 --gateway-port 9100 --dir ring --poll 1s
  nodewright ring up --s3
      Also for rclone, restic and the AWS libraries, at 9000
  nodewright ring up --exact-split --replicas 3")]
pub(super) struct Args {
    /// Number of nodes
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=64))]
    pub(super) nodes: u16,
    /// The first node's port, the others follow; 0 lets the system choose
    #[arg(long, value_name = "PORT", default_value_t = 7000)]
    pub(super) base_port: u16,
    /// The gateway's port; 0 lets the system choose
    #[arg(long, value_name = "PORT", default_value = "8000")]
    pub(super) gateway_port: Option<u16>,
    /// Do not start a gateway
    #[arg(long, conflicts_with_all = ["gateway_port", "poll"])]
    pub(super) no_gateway: bool,
    /// How often the gateway asks for the nodes' states
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration)]
    pub(super) poll: Duration,
    /// Data directory; each node uses DIR/PORT
    #[arg(long, default_value = DEFAULT_DIR)]
    pub(super) dir: PathBuf,
    /// Number of copies of each part; default: 3 in a ring that was founded by five or more nodes, otherwise 2
    #[arg(long)]
    pub(super) replicas: Option<u8>,
    /// Store a file even if only one node can take it
    #[arg(long)]
    pub(super) allow_one_copy: bool,
    /// Minimum size of a part; small files are split into fewer parts
    #[arg(long, value_name = "BYTES", default_value_t = 0, value_parser = crate::cli::values::size::<u64>)]
    pub(super) min_part: u64,
    /// Split files into parts of equal length, to the byte
    #[arg(long)]
    pub(super) exact_split: bool,
    /// When to acknowledge a push. strict: all copies are synced to disk; group: all copies are written, and synced
    /// within 100 ms; none: all copies are written
    #[arg(long, value_name = "LEVEL", default_value = "strict")]
    pub(super) durability: Durability,
    /// Interval between heartbeats
    #[arg(long, value_name = "TIME", default_value = "500ms", value_parser = duration)]
    pub(super) wait_time: Duration,
    /// Local IP address that the nodes and the gateway listen on
    #[arg(long, default_value = "127.0.0.1")]
    pub(super) host: IpAddr,
    /// Allow a --host that other machines can reach. The token and the files then cross the network unencrypted; for
    /// TLS, use `ring serve` and `ring gateway`
    #[arg(long)]
    pub(super) plain_http: bool,
    /// File with the token that clients must send; default: DIR/client.token, which the first start creates
    #[arg(long, value_name = "FILE")]
    pub(super) token_file: Option<PathBuf>,
    /// Serve clients without a token. Each user of this machine can then read and change all data
    #[arg(long, env = "NODEWRIGHT_INSECURE")]
    pub(super) insecure: bool,
    /// Web origins that may use the gateway, such as http://localhost:5173
    #[cfg(feature = "http")]
    #[arg(long, value_name = "ORIGIN", value_delimiter = ',')]
    pub(super) allow_origin: Vec<crate::service::ring::gateway::WebOrigin>,
    #[cfg(feature = "s3")]
    #[command(flatten)]
    pub(super) s3: crate::cli::s3::S3Args,
    /// Reject files larger than this
    #[arg(long, value_name = "BYTES", value_parser = crate::cli::values::size::<u64>)]
    pub(super) max_file_size: Option<u64>,
    /// Delete the directory first.
    #[arg(skip)]
    pub(super) overwrite: bool,
    /// Stop restarting a node that exits more often than this within two minutes
    #[arg(long, value_name = "TIMES", default_value_t = 10)]
    pub(super) respawn_limit: usize,
    /// Print one JSON object per line
    #[arg(long)]
    pub(super) json: bool,
}

struct RingProcess {
    address: SocketAddr,
    ready: bool,
}

impl RingProcess {
    fn port(&self) -> u16 {
        self.address.port()
    }
}

struct RingProcesses<'a> {
    args: &'a Args,
    terminal: &'a Terminal,
    members: Vec<RingProcess>,
    /// The ring has run before, so nodes may have left it.
    has_run: bool,
    #[cfg(feature = "s3")]
    s3: Option<crate::cli::s3::LocalS3>,
}

pub(super) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    refuse_node_variables()?;
    if !args.host.is_loopback() && !args.plain_http && !args.insecure {
        return Err(CliError::usage(format!(
            "--host {}: the token and the files would cross the network unencrypted (nothing was started): use `ring \
             serve` and `ring gateway` with certificates, or in a private network add --plain-http",
            args.host
        )));
    }
    let interrupted = stop_requests(false)?;
    if args.overwrite {
        delete_ring(&args.dir)?;
    }
    let mut local = LocalCluster::claim(&args.dir, Layout::Ring)?;
    let members = reserve_ports(args, &mut local)?;
    local.provide_credentials(args.token_file.as_deref(), args.insecure)?;
    // This path is for `ring.json`, which clients read from any working directory.
    let listed_token = match &args.token_file {
        Some(file) => std::path::absolute(file).ok(),
        None => local.token_file().map(|_| TOKEN_FILE.into()),
    };
    let args = &Args { token_file: local.token_file().cloned(), ..args.clone() };
    let mut ring = RingProcesses {
        args,
        terminal,
        members,
        has_run: RingFile::load(&args.dir)?.is_some(),
        #[cfg(feature = "s3")]
        s3: None,
    };
    ring.add_nodes(&mut local)?;
    // A node that exits at the first start is an error, because a restart would fail too.
    local.processes.start_all().map_err(CliError::failed)?;
    (0..ring.members.len()).for_each(|number| ring.report(&local.processes, "up", number, Value::Null, "is up"));
    let gateway = ring.gateway()?;
    let addresses = Vec::from_iter(ring.members.iter().map(|member| member.address.to_string()));
    #[cfg(feature = "s3")]
    {
        ring.s3 = args.s3.start(args.host, addresses.clone(), args.token_file.as_ref())?;
    }
    #[cfg(feature = "http")]
    let address = gateway.as_ref().map(|gateway| gateway.local_addr().to_string());
    #[cfg(not(feature = "http"))]
    let address = gateway.clone();
    let file = RingFile { nodes: addresses, gateway: address, token_file: listed_token };
    file.save(&args.dir).map_err(|error| CliError::failed(format!("{}: {error}", args.dir.display())))?;
    let watched = ring.watch(&mut local, &interrupted, file.gateway.as_deref());
    drop(gateway);
    #[cfg(feature = "s3")]
    drop(ring.s3.take());
    local.processes.stop();
    watched
}

/// Deletes the directory of a ring that is not running.
fn delete_ring(dir: &Path) -> Result<(), CliError> {
    let refused = |why: &str| CliError::usage(format!("{}: {why} (nothing was deleted)", dir.display()));
    if std::fs::read_dir(dir).map_or(true, |mut entries| entries.next().is_none()) {
        return Ok(()); // missing or empty
    }
    if !dir.join(SECRET_FILE).exists() {
        return Err(refused("this is not the directory of a ring: delete it yourself, or name another one"));
    }
    if let Some(other) = Layout::Ring.other_in(dir) {
        return Err(refused(&format!("it holds {other}: name another directory")));
    }
    let nodes = RingFile::load(dir)?.unwrap_or_default().nodes;
    if nodes.iter().filter_map(|node| node.parse().ok()).any(|node| reserve_port(node).is_err()) {
        return Err(refused("its nodes are running: stop them first"));
    }
    std::fs::remove_dir_all(dir).map_err(|error| CliError::failed(format!("{}: {error}", dir.display())))
}

/// Reserves the ports of all nodes. Does not start the nodes.
fn reserve_ports(args: &Args, local: &mut LocalCluster) -> Result<Vec<RingProcess>, CliError> {
    let before = RingFile::load(&args.dir)?.map(|file| file.nodes).filter(|nodes| !nodes.is_empty());
    let mut members = Vec::new();
    for number in 0..args.nodes {
        let earlier = before.as_ref().and_then(|nodes| nodes.get(usize::from(number))?.parse::<SocketAddr>().ok());
        let port = match (args.base_port, earlier) {
            (0, earlier) => earlier.map_or(0, |address| address.port()),
            (base, _) => base.checked_add(number).ok_or_else(|| CliError::usage("there are no ports above 65535"))?,
        };
        let address = local
            .reserve_port((args.host, port))
            .map_err(|error| CliError::failed(format!("cannot bind port {port}: {error} (nothing was started)")))?;
        members.push(RingProcess { address, ready: false });
    }
    let now: Vec<String> = members.iter().map(|member| member.address.to_string()).collect();
    match before {
        Some(before) if before != now => {
            let (dir, count) = (args.dir.display(), before.len());
            Err(CliError::usage(format!(
                "{dir} is a ring of {count} nodes at {}: use its --nodes and --base-port, or another --dir \
                 (nothing was started)",
                before.join(", ")
            )))
        }
        _ => Ok(members),
    }
}

impl RingProcesses<'_> {
    fn report(&self, nodes: &Supervisor, event: &str, number: usize, more: Value, words: &str) {
        let member = &self.members[number];
        if self.args.json {
            let node = member.port().to_string();
            let pid = nodes.pid(number);
            self.terminal
                .json(&json!({ "event": event, "node": node, "listen": member.address, "pid": pid, "more": more }));
        } else {
            self.terminal.line(&format!("{} {words}", member.port()));
        }
    }

    fn add_nodes(&self, local: &mut LocalCluster) -> Result<(), CliError> {
        let args = self.args;
        let peers = Vec::from_iter(self.members.iter().map(|member| member.address.to_string())).join(",");
        for member in &self.members {
            let name = member.port().to_string();
            let folder = local.folder_options(&name);
            local
                .add_node("ring", &name, PagePort::Own)?
                .args(["--json", "--visible-parts", "--listen", &member.address.to_string(), "--peers", &peers])
                .args(["--min-part", &args.min_part.to_string(), "--durability", args.durability.name()])
                .args(["--wait-time", &format!("{}ms", args.wait_time.as_millis())])
                .args(folder)
                .args(args.token_file.is_none().then_some("--insecure"))
                .args(args.allow_one_copy.then_some("--allow-one-copy"))
                .args(args.exact_split.then_some("--exact-split"))
                .args(args.replicas.map(|replicas| format!("--replicas={replicas}")))
                .args(args.max_file_size.map(|bytes| format!("--max-file-size={bytes}")));
        }
        Ok(())
    }

    #[cfg(feature = "http")]
    fn gateway(&self) -> Result<Option<crate::service::ring::gateway::Gateway>, CliError> {
        let port = self.args.gateway_port.filter(|_| !self.args.no_gateway);
        let nodes = self.members.iter().map(|member| member.address.to_string()).collect();
        let listen = |port| SocketAddr::from((self.args.host, port)).to_string();
        let (poll, token, origins) = (self.args.poll, self.args.token_file.as_ref(), self.args.allow_origin.clone());
        port.map(|port| super::gateway::start(&listen(port), nodes, poll, token, origins)).transpose()
    }

    #[cfg(not(feature = "http"))]
    fn gateway(&self) -> Result<Option<String>, CliError> {
        match self.args.no_gateway {
            true => Ok(None),
            false => Err(CliError::usage("this program was built without the feature `http`: use --no-gateway")),
        }
    }

    /// Supervises the nodes until Ctrl-C, or until all nodes have exceeded their restart limit.
    ///
    /// Unlike the other local clusters, a ring restarts nodes while it gets ready, and keeps running if it never does.
    fn watch(
        &mut self,
        local: &mut LocalCluster,
        stop: &flume::Receiver<()>,
        gateway: Option<&str>,
    ) -> Result<(), CliError> {
        let rule = Restart::WithPauses { limit: self.args.respawn_limit, then: None };
        let (mut is_announced, began) = (false, Instant::now());
        loop {
            for (number, event) in local.processes.poll(rule) {
                match event {
                    ChildEvent::Up => self.report(&local.processes, "up", number, Value::Null, "is up"),
                    ChildEvent::Ended { status, again_in, .. } => {
                        self.ended(&local.processes, number, &status, again_in)
                    }
                }
            }
            if local.processes.all_stay_down() {
                return Err(CliError::failed("all nodes died too often"));
            }
            if !is_announced && self.is_ready(&local.processes) {
                is_announced = true;
                local.mark_ready();
                self.announce(local, gateway);
            } else if !is_announced && began.elapsed() > START_TIMEOUT {
                // Commands must be able to inspect a ring that never gets ready.
                local.mark_ready();
            }
            if stop.recv_timeout(WATCH_INTERVAL).is_ok() {
                return Ok(());
            }
        }
    }

    fn ended(&mut self, nodes: &Supervisor, number: usize, status: &str, again_in: Option<Duration>) {
        self.members[number].ready = false;
        match again_in {
            Some(wait) => {
                let words = format!("ended by itself ({status}), and is started again in {}", show(wait));
                self.report(
                    nodes,
                    "ended",
                    number,
                    json!({ "status": status, "again_ms": wait.as_millis() as u64 }),
                    &words,
                );
            }
            None => {
                let log = self.args.dir.join(format!("{}.log", self.members[number].port()));
                let words = format!("died too often ({status}) and is not restarted; its log: {}", log.display());
                self.report(
                    nodes,
                    "given_up",
                    number,
                    json!({ "status": status }),
                    &self.terminal.paint(Colour::Red, &words),
                );
            }
        }
    }

    /// Returns whether every running node of the ring answers, and sees all these nodes as alive.
    fn is_ready(&mut self, nodes: &Supervisor) -> bool {
        let token =
            self.args.token_file.as_ref().and_then(|path| std::fs::read(path).and_then(crate::base::text::decode).ok());
        let running: Vec<_> = (0..self.members.len()).filter(|number| nodes.is_running(*number)).collect();
        for &number in &running {
            let member = &self.members[number];
            if member.ready || !nodes.is_up(number) {
                continue;
            }
            let Some(map) = netmap_if_serving(member.address, token.as_deref().map(str::trim)) else { continue };
            let state = |member: &RingProcess| {
                map.0.get(&member.port().to_string()).or_else(|| map.0.get(&member.address.to_string())).copied()
            };
            let has_left = |member: &RingProcess| self.has_run && state(member).is_none();
            let mut members = running.iter().map(|number| &self.members[*number]);
            if members.all(|member| has_left(member) || state(member) == Some(NodeStatus::Alive)) {
                self.members.iter_mut().for_each(|member| member.ready |= has_left(member));
                self.members[number].ready = true;
            }
        }
        running.iter().all(|number| self.members[*number].ready)
    }

    fn announce(&self, local: &LocalCluster, gateway: Option<&str>) {
        let dir = self.args.dir.display();
        let pages = local.announce_pages(self.terminal, self.args.json);
        #[cfg(feature = "s3")]
        self.s3.iter().for_each(|s3| s3.announce(&self.args.dir, self.args.json, self.terminal));
        if self.args.json {
            let count = self.members.len();
            self.terminal.json(
                &json!({ "event": "ready", "nodes": count, "gateway": gateway, "dir": self.args.dir, "pages": pages }),
            );
        } else {
            let at = gateway.map(|address| format!("the gateway is at {address}; ")).unwrap_or_default();
            self.terminal.line(&format!("ready: {at}nodewright ring status --dir {dir}; Ctrl-C stops the ring"));
        }
    }
}

/// Returns the node's netmap, if the node can also list files.
fn netmap_if_serving(node: SocketAddr, token: Option<&str>) -> Option<Netmap> {
    let client = token.into_iter().fold(Client::new([node.to_string()]).timeout(READY_TIMEOUT), Client::token);
    let lines = client.ask_once(&RingRequest::Netmap { all: true }).ok()?;
    let listing = ListRequest { prefix: Vec::new(), after: Vec::new(), limit: 1, by_folder: false };
    client.ask_once(&RingRequest::ListPage(listing)).ok()?;
    Netmap::from_lines(lines.iter().map(String::as_str)).ok()
}
