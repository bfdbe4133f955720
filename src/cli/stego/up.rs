//! `nodewright stego up`: the servers of the steganography service as processes on this machine.

use crate::cli::CliError;
use crate::cli::local_cluster::{LocalCluster, PagePort, refuse_node_variables};
use crate::cli::serving::folder_access::read_token;
use crate::cli::serving::stop_requests;
use crate::cli::store_folder::{Layout, START_TIMEOUT, check_stopped};
use crate::cli::supervise::{ChildEvent, Restart};
use crate::cli::terminal::Terminal;
use crate::runtime::transport::private;
use crate::service::stego::api::StegoClient;
use serde_json::json;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

/// Set up and run a cluster of servers on this machine
#[derive(clap::Args)]
#[command(after_help = "\
Writes server1.toml and so on, a cluster secret, client.token and client.toml into DIR, and starts a process for each
server. `stego send` finds the token beside client.toml. The clients of CloudP2P send no token, so they need --insecure.
The timeouts suit one machine: a failed leader is replaced within about a second. A cluster that is restarted on the
same directory keeps its task history.

Examples:
  nodewright stego up --servers 3 --dir cluster
  nodewright stego send --config cluster/client.toml --image photo.jpg --report")]
pub struct Args {
    /// Number of servers
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=15))]
    servers: u16,
    /// Directory for the configuration, data and logs of all servers
    #[arg(long, default_value = "stego-cluster")]
    dir: PathBuf,
    /// First port to use; default: the system chooses free ports
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=65_000))]
    base_port: Option<u16>,
    /// Worker threads per server
    #[arg(long, default_value_t = 4)]
    workers: u32,
    /// Detect failures after 3 s, as in the configuration files of existing servers
    #[arg(long)]
    as_in_files: bool,
    /// Restart servers that exit
    #[arg(long)]
    restart: bool,
    /// Serve clients without a token. Each user of this machine can then read and change all data
    #[arg(long, env = "NODEWRIGHT_INSECURE")]
    insecure: bool,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

/// Heartbeat interval and timeouts of the servers, in seconds.
#[derive(Copy, Clone)]
pub struct ElectionTiming {
    heartbeat: f64,
    failure: f64,
    election: f64,
}

impl ElectionTiming {
    /// Fast timing for a cluster on one machine.
    pub const QUICK: ElectionTiming = ElectionTiming { heartbeat: 0.1, failure: 0.5, election: 0.4 };
    /// Timing from the configuration files of existing servers.
    pub const AS_IN_FILES: ElectionTiming = ElectionTiming { heartbeat: 1.0, failure: 3.0, election: 2.0 };
}

/// The servers on this machine; killed when dropped.
pub struct StegoCluster {
    addresses: Vec<String>,
    pub local: LocalCluster,
    /// `None` if clients need no token.
    token: Option<String>,
}

impl StegoCluster {
    /// Creates or opens a cluster directory. Does not start the servers. If `insecure`, clients need no token.
    pub fn open(
        dir: &Path,
        servers: u16,
        base_port: Option<u16>,
        workers: u32,
        timing: ElectionTiming,
        insecure: bool,
    ) -> Result<Self, CliError> {
        let mut local = LocalCluster::claim(dir, Layout::Stego)?;
        check_stopped(dir, (1..=servers).map(|number| format!("server{number}")))?;
        local.provide_credentials(None, insecure)?;
        let mut cluster = StegoCluster { addresses: Vec::new(), token: read_token(local.token_file())?, local };
        for number in 0..servers {
            let port = base_port.map_or(0, |base| base + number);
            let refused = |error| CliError::failed(format!("port {port} of server{}: {error}", number + 1));
            let address = cluster.local.reserve_port((Ipv4Addr::LOCALHOST, port)).map_err(refused)?;
            cluster.addresses.push(address.to_string());
        }
        for number in 0..cluster.server_count() {
            let (name, file) = (format!("server{}", number + 1), cluster.file(number));
            let folder = cluster.local.folder_options(&name);
            cluster.local.add_node("stego", &name, PagePort::Own)?.args(["--json", "--config"]).arg(file).args(folder);
        }
        cluster
            .write_files(workers, timing)
            .map_err(|error| CliError::failed(format!("{}: {error}", dir.display())))?;
        Ok(cluster)
    }

    fn write_files(&self, workers: u32, timing: ElectionTiming) -> io::Result<()> {
        let ElectionTiming { heartbeat, failure, election } = timing;
        for (number, address) in self.addresses.iter().enumerate() {
            let others = self.addresses.iter().enumerate().filter(|(other, _)| *other != number);
            let peers: Vec<String> =
                others.map(|(other, it)| format!("    {{ id = {}, address = \"{}\" }},\n", other + 1, it)).collect();
            let text = format!(
                "[server]\nid = {}\naddress = \"{}\"\n\n[peers]\npeers = [\n{}]\n\n[election]\n\
                 heartbeat_interval_secs = {heartbeat}\nelection_timeout_secs = {election}\n\
                 failure_timeout_secs = {failure}\nmonitor_interval_secs = {heartbeat}\n\n\
                 [encryption]\nthread_pool_size = {workers}\nmax_queue_size = 100\n",
                number + 1,
                address,
                peers.concat(),
            );
            private::replace(&self.file(number), text.as_bytes())?;
        }
        let text = format!(
            "[client]\nname = \"Client\"\nserver_addresses = {:?}\n\n[requests]\nrate_per_second = 10.0\n\
             duration_seconds = 30.0\nrequest_processing_ms = 0\nload_per_request = 0.1\n",
            self.addresses()
        );
        private::replace(&self.local.dir().join("client.toml"), text.as_bytes())
    }

    fn file(&self, number: usize) -> PathBuf {
        self.local.dir().join(format!("server{}.toml", number + 1))
    }

    pub fn server_count(&self) -> usize {
        self.addresses.len()
    }

    /// Returns the addresses of all servers.
    pub fn addresses(&self) -> Vec<String> {
        self.addresses.clone()
    }

    /// Waits until all running servers agree on a running leader, and returns its index.
    #[cfg(feature = "lab")]
    pub fn ready(&self) -> Result<usize, CliError> {
        self.ready_unless(|| false)?.ok_or_else(|| CliError::interrupted("interrupted"))
    }

    /// Waits until all running servers agree on a running leader. Returns its index, or `None` if the wait `is_stopped` first.
    fn ready_unless(&self, is_stopped: impl Fn() -> bool) -> Result<Option<usize>, CliError> {
        self.local.await_ready(is_stopped, || {
            self.leader().ok_or_else(|| {
                format!(
                    "no leader is known to all within {START_TIMEOUT:?}, so the cluster is stopped: use the --servers of \
                     its first start, and read the logs in {}",
                    self.local.dir().display()
                )
            })
        })
    }

    /// Returns the index of the leader, if all running servers agree on a running leader.
    pub fn leader(&self) -> Option<usize> {
        let running = self.addresses.iter().enumerate().filter(|(number, _)| self.local.processes.is_running(*number));
        let addresses: Vec<String> = running.map(|(_, address)| address.clone()).collect();
        let stats = self.token.iter().fold(StegoClient::new("up", addresses), StegoClient::token).stats();
        let mut leaders = stats.iter().map(|(_, stats)| stats.as_ref().ok().and_then(|stats| stats.leader));
        let leader = leaders.next()??;
        let place = usize::try_from(leader).ok()?.checked_sub(1)?;
        let all = leaders.all(|other| other == Some(leader));
        (all && place < self.addresses.len() && self.local.processes.is_running(place)).then_some(place)
    }
}

pub fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    refuse_node_variables()?;
    let interrupted = stop_requests(false)?;
    let timing = if args.as_in_files { ElectionTiming::AS_IN_FILES } else { ElectionTiming::QUICK };
    let mut cluster = StegoCluster::open(&args.dir, args.servers, args.base_port, args.workers, timing, args.insecure)?;
    let say = |event: &str, number: usize, address: &str, pid: Option<u32>, words: &str| {
        let name = format!("server{}", number + 1);
        if args.json {
            terminal.json(&json!({ "event": event, "node": name, "address": address, "pid": pid }));
        } else {
            terminal.line(&format!("{name} {words}"));
        }
    };
    let addresses = cluster.addresses();
    for (number, address) in addresses.iter().enumerate() {
        cluster.local.processes.start(number).map_err(CliError::failed)?;
        say("up", number, address, cluster.local.processes.pid(number), &format!("answers at {address}"));
    }
    let Some(leader) = cluster.ready_unless(|| !interrupted.is_empty())? else {
        cluster.local.processes.stop();
        return Ok(());
    };
    let pages = cluster.local.announce_pages(terminal, args.json);
    if args.json {
        terminal.json(
            &json!({ "event": "ready", "servers": cluster.server_count(), "leader": leader + 1, "dir": args.dir, "pages": pages }),
        );
    } else {
        let file = args.dir.join("client.toml");
        let name = leader + 1;
        terminal.line(&format!(
            "ready, server{name} leads: nodewright stego send --config {} --image FILE; Ctrl-C stops the cluster",
            file.display()
        ));
    }
    let rule = if args.restart { Restart::AtOnce } else { Restart::Never };
    cluster.local.supervise(rule, &interrupted, |processes, number, event| {
        let address = &addresses[number];
        match event {
            ChildEvent::Up => say("up", number, address, processes.pid(number), "is up again"),
            ChildEvent::Ended { failure: Some(why), .. } => return Err(CliError::failed(why)),
            ChildEvent::Ended { status, .. } => {
                say("ended", number, address, None, &format!("ended by itself: {status}"))
            }
        }
        Ok(())
    })
}
