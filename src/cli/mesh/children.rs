//! The nodes of a mesh as child processes.
//!
//! A child reads commands from its standard input and writes reports to its standard output, one per line. The child
//! exits when its input closes. It also asks the kernel to kill it when this process dies, so no node is ever left
//! running.

use super::plan::MeshPlan;
use crate::cli::process::signal;
use crate::cli::report::NodeReport;
use rustix::process::Signal;
use socket2::{Domain, Socket, Type};
use std::fs::OpenOptions;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};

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

/// A node and, while it runs, its process.
pub(super) struct MeshProcess {
    /// The node's name.
    pub(super) name: String,
    address: SocketAddr,
    /// A bound socket that does not listen. It reserves the port, even while the node is down: only a process that
    /// binds exactly this port (the child) gets it.
    _port: Socket,
    process: Option<(Child, ChildStdin)>,
    /// Number of times the node was started.
    pub(super) starts: u32,
}

/// All nodes of a mesh.
pub(super) struct Children {
    /// The nodes.
    pub(super) nodes: Vec<MeshProcess>,
    dir: PathBuf,
    common: Vec<String>,
    /// Further arguments of the first node.
    page: Vec<String>,
    events: flume::Sender<MeshInput>,
}

/// Number of log lines that are shown when a node exits unexpectedly.
const LOG_LINES: usize = 5;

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
            let port = Socket::new(Domain::IPV4, Type::STREAM, None)?;
            port.set_reuse_address(true)?;
            port.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into())?;
            let address = port.local_addr()?.as_socket().ok_or(io::ErrorKind::AddrNotAvailable)?;
            let name = NAMES.get(number).map_or_else(|| format!("node{}", number + 1), ToString::to_string);
            nodes.push(MeshProcess { name, address, _port: port, process: None, starts: 0 });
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
        let page = plan.http.as_ref().map(|address| vec![format!("--http={address}"), token_file]).unwrap_or_default();
        Ok(Children { nodes, dir: dir.to_path_buf(), common, page, events })
    }

    /// Starts a node's process. Must be called from the main thread: the
    /// child dies with the thread that started it.
    pub(super) fn start(&mut self, number: usize) -> io::Result<()> {
        let log = OpenOptions::new().create(true).append(true).open(self.log_of(number))?;
        let node = &mut self.nodes[number];
        let mut child = Command::new(std::env::current_exe()?)
            .args(["node", "--name", &node.name, "--listen", &node.address.to_string()])
            .args(&self.common)
            .args(self.page.iter().filter(|_| number == 0))
            .env("GLIBC_TUNABLES", ALLOCATOR)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log)
            // Ctrl-C reaches this process only, which then stops the nodes in order.
            .process_group(0)
            .spawn()?;
        let (Some(stdin), Some(stdout)) = (child.stdin.take(), child.stdout.take()) else {
            return Err(io::ErrorKind::BrokenPipe.into());
        };
        node.starts += 1;
        node.process = Some((child, stdin));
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

    /// Returns whether the node has a process.
    pub(super) fn is_up(&self, number: usize) -> bool {
        self.nodes[number].process.is_some()
    }

    /// Kills a node.
    pub(super) fn kill(&mut self, number: usize) -> io::Result<()> {
        if let Some((mut child, _stdin)) = self.nodes[number].process.take() {
            child.kill()?;
            child.wait()?;
        }
        Ok(())
    }

    /// Sends a node's process a signal.
    pub(super) fn signal(&self, number: usize, what: Signal) -> io::Result<()> {
        match &self.nodes[number].process {
            Some((child, _)) => signal(child, what),
            None => Ok(()),
        }
    }

    /// Sends a command to a node. A node that has just ended does not receive the command;
    /// its end is reported separately.
    pub(super) fn order(&mut self, number: usize, order: NodeCommand) {
        if let Some((_, stdin)) = &mut self.nodes[number].process
            && let Err(error) = writeln!(stdin, "{}", order.line())
        {
            log::debug!("{} did not receive '{}': {error}", self.nodes[number].name, order.line());
        }
    }

    /// Returns the last lines of a node's log, indented for display.
    pub(super) fn log_tail(&self, number: usize) -> String {
        let log = std::fs::read_to_string(self.log_of(number)).unwrap_or_default();
        let lines: Vec<_> = log.lines().collect();
        lines[lines.len().saturating_sub(LOG_LINES)..].iter().map(|line| format!("\n    {line}")).collect()
    }

    fn log_of(&self, number: usize) -> PathBuf {
        self.dir.join(format!("{}.log", self.nodes[number].name))
    }

    /// Waits for a node whose output has closed, and returns its exit status.
    pub(super) fn collect(&mut self, number: usize) -> io::Result<Option<ExitStatus>> {
        match self.nodes[number].process.take() {
            Some((mut child, stdin)) => {
                drop(stdin);
                child.wait().map(Some)
            }
            None => Ok(None),
        }
    }
}

impl Drop for Children {
    fn drop(&mut self) {
        for number in 0..self.nodes.len() {
            if let Err(error) = self.kill(number) {
                log::warn!("{} cannot be killed: {error}", self.nodes[number].name);
            }
        }
    }
}
