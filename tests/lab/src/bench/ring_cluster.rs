//! Starts the processes of the ring benchmarks: the real ring with its gateway, and the baseline.

use super::children::Child;
use super::plain_log::PlainLog;
use super::ring_client::RingClient;
use nodewright::cli::supervise::{POLL_INTERVAL, Supervised, reserve_port};
use nodewright::runtime::transport::keys::ClusterSecret;
use nodewright::service::ring::durability::Durability;
use std::io;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

/// Nodes of a ring.
pub(super) const NODES: usize = 5;
/// Time limit for a ring to become ready or to restore all copies.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);
/// Bytes of an entry of the log, about as many as a manifest of five parts has.
const ENTRY_BYTES: usize = 512;

/// The real ring: five nodes and a gateway.
pub(super) struct RingCluster {
    /// Sockets that reserve the ports, also while a node is down.
    _ports: Vec<socket2::Socket>,
    pub(super) addresses: Vec<String>,
    nodes: Vec<Option<Supervised>>,
    gateway: Option<Supervised>,
    pub(super) at_gateway: String,
    pub(super) dir: PathBuf,
    level: Durability,
    min_part: u64,
}

impl RingCluster {
    /// Starts five nodes and a gateway, and waits until they are ready.
    pub(super) fn start(level: Durability, min_part: u64) -> io::Result<Self> {
        let kept =
            (0..=NODES).map(|_| reserve_port((Ipv4Addr::LOCALHOST, 0).into())).collect::<io::Result<Vec<_>>>()?;
        let (ports, addresses): (Vec<_>, Vec<_>) = kept.into_iter().unzip();
        let mut addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        let at_gateway = addresses.pop().unwrap_or_default();
        let dir = dir("ours", &at_gateway);
        std::fs::create_dir_all(&dir)?;
        let secret = dir.join("cluster.secret");
        ClusterSecret::generate().and_then(|made| made.create(&secret)).map_err(io::Error::other)?;
        let nodes = (0..NODES).map(|_| None).collect();
        let mut cluster =
            RingCluster { _ports: ports, addresses, nodes, gateway: None, at_gateway, dir, level, min_part };
        for number in 0..NODES {
            cluster.start_node(number)?;
        }
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["ring", "gateway", "--supervised", "--json", "--poll", "1s", "--listen", &cluster.at_gateway]);
        command.args(["--nodes", &cluster.addresses.join(",")]);
        cluster.gateway = Some(Supervised::start_up(&mut command, &cluster.dir.join("gateway.log"), "the gateway")?);
        cluster.ready()?;
        Ok(cluster)
    }

    /// Starts a node. Call this from the main thread only: the process dies with the thread that started it.
    pub(super) fn start_node(&mut self, number: usize) -> io::Result<()> {
        let address = &self.addresses[number];
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(["ring", "serve", "--insecure", "--supervised", "--json", "--undo", "1s", "--listen", address])
            .args(["--peers", &self.addresses.join(","), "--durability", self.level.name()])
            // The baselines write two copies, too.
            .args(["--replicas", "2", "--min-part", &self.min_part.to_string()])
            .arg("--dir")
            .arg(self.dir.join(number.to_string()))
            .arg("--secret-file")
            .arg(self.dir.join("cluster.secret"));
        let log = self.dir.join(format!("{number}.log"));
        self.nodes[number] = Some(Supervised::start_up(&mut command, &log, address)?);
        Ok(())
    }

    pub(super) fn kill(&mut self, number: usize) -> io::Result<()> {
        self.nodes[number].take().map_or(Ok(()), |mut node| node.kill())
    }

    /// Returns the node that leads the log.
    pub(super) fn leader(&self) -> io::Result<usize> {
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(["status", "--json", "--at", &self.addresses[0], "--secret-file"])
            .arg(self.dir.join("cluster.secret"));
        let mut leader = None;
        within("led", || {
            let overview: serde_json::Value = serde_json::from_slice(&command.output()?.stdout)?;
            let leading = overview["nodes"].as_array().into_iter().flatten().find(|node| node["leads"] == true);
            leader = leading.and_then(|node| self.addresses.iter().position(|address| node["name"] == **address));
            Ok(leader.is_some())
        })?;
        Ok(leader.unwrap_or_default())
    }

    /// Waits until every node sees all nodes as alive and can read the map.
    pub(super) fn ready(&self) -> io::Result<()> {
        for address in &self.addresses {
            within("ready", || {
                let mut client = RingClient::open(address)?;
                let lines = client.ask("NETMAP GET-ALL")?;
                client.ask("FILE LIST - - 1")?;
                Ok(lines.iter().filter(|line| line.ends_with("=Alive")).count() == NODES)
            })?;
        }
        Ok(())
    }

    /// Deletes a file, and waits until its bytes have left all disks.
    pub(super) fn forget(&self, name: &str) -> io::Result<()> {
        RingClient::open(&self.addresses[0])?.ask(&format!("FILE DELETE {name}"))?;
        let gone = |number: usize| {
            let files = |directory| std::fs::read_dir(self.dir.join(number.to_string()).join(directory));
            let chunks = (0..16).map(|folder| format!("ring/chunks/{folder:x}"));
            let mut directories = ["content", "backup", "stage"].map(String::from).into_iter().chain(chunks);
            directories.all(|directory| files(directory).map_or(0, Iterator::count) == 0)
        };
        within("empty", || Ok((0..NODES).all(gone)))
    }

    /// Returns the highest peak resident memory of the running nodes, in bytes.
    pub(super) fn resident_bytes_max(&self) -> Option<u64> {
        let each = self.nodes.iter().flatten().filter_map(|node| {
            let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).ok()?;
            let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
            line.trim().trim_end_matches(" kB").parse::<u64>().ok().map(|kib| kib << 10)
        });
        each.max()
    }
}

impl Drop for RingCluster {
    fn drop(&mut self) {
        self.gateway = None; // stop the processes before their files are deleted
        self.nodes.clear();
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

/// The baseline ring, with its relay and log.
pub(super) struct BaselineRing {
    nodes: Vec<Child>,
    _relay: Child,
    _log: PlainLog,
    pub(super) addresses: Vec<String>,
    pub(super) at_relay: String,
    pub(super) dir: PathBuf,
}

impl BaselineRing {
    pub(super) fn start(level: Durability, parts: usize) -> io::Result<Self> {
        let dir = dir("bare", level.name());
        let log = PlainLog::of(NODES, ENTRY_BYTES, dir.join("log"))?;
        let start = |number: usize| {
            let own = dir.join(number.to_string()).to_string_lossy().into_owned();
            let (number, parts) = (number.to_string(), parts.to_string());
            let pairs = [("--dir", own.as_str()), ("--index", &number), ("--parts", &parts), ("--level", level.name())];
            let arguments = pairs.into_iter().chain([("--log", log.first.greeting.as_str())]);
            Child::start(["ring"].into_iter().chain(arguments.flat_map(|(name, value)| [name, value])))
        };
        let mut nodes = (0..NODES).map(start).collect::<io::Result<Vec<_>>>()?;
        let ports = nodes.iter().map(|node| node.greeting.clone()).collect::<Vec<_>>();
        for node in &mut nodes {
            node.ask(&format!("ports {}", ports.join(",")))?;
        }
        let relay = Child::start(["ring-relay", ports[0].as_str()])?;
        let address = |port: &String| format!("127.0.0.1:{port}");
        let (addresses, at_relay) = (ports.iter().map(address).collect(), address(&relay.greeting));
        Ok(BaselineRing { nodes, _relay: relay, _log: log, addresses, at_relay, dir })
    }
}

impl BaselineRing {
    /// Waits until the committed parts have left `stage`, then deletes all stored files.
    pub(super) fn forget(&self) -> io::Result<()> {
        let files = |number: usize, directory| std::fs::read_dir(self.dir.join(number.to_string()).join(directory));
        within("settled", || Ok((0..NODES).all(|node| files(node, "stage").map_or(0, Iterator::count) == 0)))?;
        for file in (0..NODES).map(|node| files(node, "content")).collect::<io::Result<Vec<_>>>()?.into_iter().flatten()
        {
            std::fs::remove_file(file?.path())?;
        }
        Ok(())
    }
}

impl Drop for BaselineRing {
    fn drop(&mut self) {
        self.nodes.clear(); // stop the nodes before their files are deleted
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

fn dir(whose: &str, of: &str) -> PathBuf {
    let name = format!("nodewright-bench-ring-{whose}-{}-{}", std::process::id(), of.replace(':', "-"));
    std::env::temp_dir().join(name)
}

/// Polls `so` until it returns true. Fails after `PATIENCE`.
pub(super) fn within(what: &str, mut so: impl FnMut() -> io::Result<bool>) -> io::Result<()> {
    let until = Instant::now() + PATIENCE;
    loop {
        match so() {
            Ok(true) => return Ok(()),
            other if Instant::now() > until => {
                return Err(io::Error::other(format!("the ring is not {what} within {PATIENCE:?}: {other:?}")));
            }
            _ => std::thread::sleep(POLL_INTERVAL), // polling interval
        }
    }
}
