//! The nodes of a mesh as child processes.
//!
//! A child reads commands from its standard input and writes reports to its standard output, one per line. The child
//! exits when its input closes. It also asks the kernel to kill it when this process dies, so no node is ever left
//! running.

use super::plan::MeshPlan;
use crate::cli::report::NodeReport;
use crate::cli::supervise::{Supervisor, reserve_port};
use socket2::Socket;
use std::io::{self, BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;

/// Settings for glibc's allocator that let the nodes return memory to the system.
///
/// One arena: messages queued for a killed node are allocated and freed on different threads, and new links start new
/// threads. With one arena per thread, each arena would stay at its peak size.
///
/// Fixed thresholds: by default, glibc allocates large buffers on the heap after the first one was freed. Buffers from
/// an outage would then sit between long-lived allocations and never be returned.
const ALLOCATOR: &str =
    "glibc.malloc.arena_max=1:glibc.malloc.mmap_threshold=131072:glibc.malloc.trim_threshold=131072";

/// An event from a child process or from the user.
#[derive(Debug)]
pub(super) enum MeshInput {
    /// A report from a child, with the child's index and start count.
    Report(usize, u32, NodeReport),
    /// A child's output ended.
    Closed(usize, u32),
    /// Ctrl-C.
    Interrupt,
}

/// A command for a child, sent as one line.
#[derive(Copy, Clone, Debug)]
pub(super) enum NodeCommand {
    /// Stop broadcasting, and report when no messages are in flight.
    Hush,
    /// Stop.
    Stop,
    /// Cut connections.
    Cut,
}

impl NodeCommand {
    /// Returns the text that is sent to the child.
    fn line(self) -> &'static str {
        match self {
            NodeCommand::Hush => "hush",
            NodeCommand::Stop => "stop",
            NodeCommand::Cut => "cut",
        }
    }
}

/// A node of the mesh.
pub(super) struct MeshProcess {
    /// The node's name.
    pub(super) name: String,
    address: SocketAddr,
    /// A bound socket that does not listen. It reserves the port, even while the node is down: only a process that
    /// binds exactly this port (the child) gets it.
    _port: Socket,
    /// Number of times the node was started.
    pub(super) starts: u32,
}

/// All nodes of a mesh.
pub(super) struct Children {
    /// The nodes.
    pub(super) nodes: Vec<MeshProcess>,
    /// The processes, in the order of the nodes.
    pub(super) processes: Supervisor,
    events: flume::Sender<MeshInput>,
}

const NAMES: [&str; 12] =
    ["alpha", "beta", "gamma", "delta", "epsilon", "zeta", "eta", "theta", "iota", "kappa", "lambda", "mu"];

impl Children {
    /// Chooses names and ports. Does not start the nodes.
    pub(super) fn new(
        plan: &MeshPlan,
        dir: &Path,
        secret: &Path,
        traces: Option<&Path>,
        events: flume::Sender<MeshInput>,
    ) -> io::Result<Self> {
        let mut nodes = Vec::new();
        for number in 0..plan.nodes {
            let (port, address) = reserve_port((Ipv4Addr::LOCALHOST, 0).into())?;
            let name = NAMES.get(number).map_or_else(|| format!("node{}", number + 1), ToString::to_string);
            nodes.push(MeshProcess { name, address, _port: port, starts: 0 });
        }
        // `nodewright status --dir` reads this file.
        let addresses: Vec<_> = nodes.iter().map(|node| node.address.to_string()).collect();
        std::fs::write(dir.join("mesh.json"), serde_json::json!({ "nodes": addresses }).to_string())?;
        let peers: Vec<_> = nodes.iter().map(|node| format!("{}@{}", node.name, node.address)).collect();
        let common = [
            "--peers",
            &peers.join(","),
            "--secret-file",
            &secret.display().to_string(),
            "--record",
            &dir.display().to_string(),
            "--delivery",
            plan.delivery.name(),
            "--rate",
            &plan.rate.to_string(),
            "--size",
            &plan.size.to_string(),
            "--json",
            "--supervised",
        ];
        let mut common = common.map(String::from).to_vec();
        common.extend(plan.show_messages.then(|| "--show-messages".to_string()));
        common.extend(traces.into_iter().flat_map(|dir| ["--trace".to_string(), dir.display().to_string()]));
        let token_file = format!("--http-token-file={}", dir.join("pages.token").display());
        let mut page =
            plan.http.as_ref().map(|address| vec![format!("--http={address}"), token_file]).unwrap_or_default();
        page.extend(plan.plain_http.then(|| "--plain-http".to_string()));
        let mut processes = Supervisor::default();
        for (number, node) in nodes.iter().enumerate() {
            let mut command = Command::new(std::env::current_exe()?);
            command.args(["node", "--name", &node.name, "--listen", &node.address.to_string()]).args(&common);
            command.args(page.iter().filter(|_| number == 0)).env("GLIBC_TUNABLES", ALLOCATOR);
            processes.add(&node.name, command, dir.join(format!("{}.log", node.name)));
        }
        Ok(Children { nodes, processes, events })
    }

    /// Starts a node's process. Must be called from the main thread: the
    /// child dies with the thread that started it.
    pub(super) fn start(&mut self, number: usize) -> io::Result<()> {
        let stdout = self.processes.start_with_output(number)?;
        let node = &mut self.nodes[number];
        node.starts += 1;
        let (events, starts) = (self.events.clone(), node.starts);
        std::thread::Builder::new().name(format!("reports of {}", node.name)).spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                match serde_json::from_str(&line) {
                    Ok(report) => {
                        if events.send(MeshInput::Report(number, starts, report)).is_err() {
                            return;
                        }
                    }
                    Err(error) => log::warn!("a node reports '{line}': {error}"),
                }
            }
            // The receiver is gone if the run has ended.
            let _ = events.send(MeshInput::Closed(number, starts));
        })?;
        Ok(())
    }

    /// Sends a command to a node. A node that has just ended does not receive the command;
    /// its end is reported separately.
    pub(super) fn order(&mut self, number: usize, order: NodeCommand) {
        if let Err(error) = self.processes.tell(number, order.line()) {
            log::debug!("{} did not receive '{}': {error}", self.nodes[number].name, order.line());
        }
    }
}
