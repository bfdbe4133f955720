//! Executes a plan: starts the nodes, injects faults, waits for messages in flight, stops, and checks the records.
//!
//! Each node is a child process, which reads commands from its standard input and writes reports to its standard
//! output, one per line. It exits when its input closes or this process dies, so no node is ever left running.
//!
//! With `--trace`, each node records its own trace, and this process records the injected faults. All traces are merged
//! at the end.

use super::{FaultAction, MeshPlan};
use crate::base::id::{Incarnation, NodeId};
use crate::base::trace::{self, TimeBase, Trace, TraceEnd, TraceEvent, TraceHeader, TraceRecord};
use crate::cli::node_control::{NodeCommand, NodeReport, ReportEvent, seconds};
use crate::cli::records::PeerState;
use crate::cli::supervise::{Supervisor, reserve_port};
use crate::cli::terminal::{Colour, Terminal};
use crate::cli::verdict::{Finding, NodeTotals, Verdict, judge, load};
use crate::cli::{CliError, traces};
use crate::runtime::stop_signals::on_stop_signal;
use crate::runtime::transport::keys::ClusterSecret;
use rustix::process::Signal;
use socket2::Socket;
use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Time limit for all nodes to connect to each other.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for messages in flight to arrive after the last broadcast.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for all nodes to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// How often the state of the mesh is shown.
const SHOW_EVERY: Duration = Duration::from_secs(5);
/// Capacity of the report queue. A full queue blocks the reader threads, and then the nodes' output.
const EVENTS_MAX: usize = 4096;

/// Result of a run.
pub struct MeshResult {
    /// The verdict.
    pub verdict: Verdict,
    /// Totals for each incarnation.
    pub totals: Vec<NodeTotals>,
    /// Problems found in the run.
    pub findings: Vec<Finding>,
    /// Recorded histories of all incarnations.
    #[cfg(feature = "lab")]
    pub histories: crate::cli::verdict::Histories,
}

/// Executes `plan` and checks the records that the nodes wrote.
///
/// # Errors
/// When the nodes cannot be started.
pub fn run_plan(plan: &MeshPlan, terminal: &Terminal, json: bool) -> Result<MeshResult, CliError> {
    let (dir, temporary) = directory(plan)?;
    let secret = dir.join("cluster.secret");
    ClusterSecret::generate().and_then(|made| made.create(&secret)).map_err(CliError::failed)?;
    let (sender, events) = flume::bounded(EVENTS_MAX);
    let interrupt = sender.clone();
    let handled = on_stop_signal(move || {
        // If the queue is full, the main loop is draining it, so the next Ctrl-C gets through.
        let _ = interrupt.try_send(MeshInput::Interrupt);
    });
    if let Err(error) = handled {
        log::warn!("Ctrl-C will not stop the nodes in order: {error}");
    }
    let tracing = plan.trace.as_ref().map(|path| Tracing::new(path, &dir, plan.nodes)).transpose()?;
    let traces = tracing.as_ref().map(Tracing::dir);
    let children = Children::new(plan, &dir, &secret, traces, sender).map_err(|error| cannot("find ports", &error))?;
    let nodes = vec![NodeProgress::default(); plan.nodes];
    let started = Instant::now();
    let mut run = MeshRun {
        plan,
        terminal,
        json,
        children,
        events,
        nodes,
        started,
        findings: Vec::new(),
        interrupted: false,
        connected: false,
        tracing,
    };
    run.start()?;
    run.act()?;
    run.drain();
    run.stop();
    let findings = std::mem::take(&mut run.findings);
    let tracing = run.tracing.take();
    drop(run);
    terminal.progress_done();
    if let Some((path, records)) = tracing.map(Tracing::finish).transpose()? {
        log::info!("{}: {records} records", path.display());
        if !json {
            terminal.line(&terminal.paint(Colour::Dim, &format!("trace {}: {records} records", path.display())));
        }
    }
    let histories = load(&dir).map_err(CliError::failed)?;
    let (mut verdict, totals, mut judged) = judge(&histories, Some(plan.nodes));
    if !findings.is_empty() {
        verdict.verdict = "failed";
        judged.splice(0..0, findings);
    }
    if temporary && verdict.ok() {
        if let Err(error) = std::fs::remove_dir_all(&dir) {
            log::warn!("cannot remove {}: {error}", dir.display());
        }
    } else if temporary {
        terminal.complain(&format!("the nodes' records and logs are kept in {}", dir.display()));
    }
    Ok(MeshResult {
        verdict,
        totals,
        findings: judged,
        #[cfg(feature = "lab")]
        histories,
    })
}

fn cannot(what: &str, error: &io::Error) -> CliError {
    CliError::failed(format!("cannot {what}: {error}"))
}

/// Creates the directory of the run. Returns its path and whether it is temporary.
fn directory(plan: &MeshPlan) -> Result<(PathBuf, bool), CliError> {
    let make =
        |dir: &Path| std::fs::create_dir_all(dir).map_err(|error| cannot(&format!("make {}", dir.display()), &error));
    if let Some(dir) = &plan.dir {
        make(dir)?;
        let used = std::fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some());
        if used {
            return Err(CliError::usage(format!("{} is not empty: name a new directory", dir.display())));
        }
        return Ok((dir.clone(), false));
    }
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    let name = format!("nodewright-mesh-{}-{}", std::process::id(), since.as_millis());
    let dir = std::env::temp_dir().join(name);
    make(&dir)?;
    Ok((dir, true))
}

/// Last known state of a node.
#[derive(Clone, Default)]
struct NodeProgress {
    linked: BTreeSet<String>,
    delivered: u64,
    broadcasts: u64,
    quiet: bool,
    stopped: bool,
    paused: bool,
    suspected: u64,
}

struct MeshRun<'a> {
    plan: &'a MeshPlan,
    terminal: &'a Terminal,
    json: bool,
    children: Children,
    events: flume::Receiver<MeshInput>,
    nodes: Vec<NodeProgress>,
    /// Start time of the processes; reset when all nodes are connected.
    started: Instant,
    findings: Vec<Finding>,
    interrupted: bool,
    /// Whether all nodes were connected to each other once.
    connected: bool,
    tracing: Option<Tracing>,
}

impl MeshRun<'_> {
    /// Starts all nodes and waits until each is connected to all others.
    fn start(&mut self) -> Result<(), CliError> {
        for number in 0..self.plan.nodes {
            self.children.start(number).map_err(|error| cannot("start a node", &error))?;
        }
        let others = self.plan.nodes - 1;
        let deadline = Instant::now() + START_TIMEOUT;
        let all_linked = |run: &Self| run.nodes.iter().all(|node| node.linked.len() >= others);
        // A node that ends now cannot connect any more: waiting longer would not help.
        self.listen_until(deadline, |run| run.interrupted || !run.findings.is_empty() || all_linked(run));
        if self.findings.is_empty() && (self.interrupted || self.nodes.iter().all(|node| node.linked.len() >= others)) {
            if !self.interrupted {
                let text = format!("all {} nodes are connected to each other", self.plan.nodes);
                self.say("", &text, Colour::Green);
            }
            self.connected = true;
            self.started = Instant::now();
            return Ok(());
        }
        let ended = self.findings.iter().map(|finding| format!("\n  {}", finding.what)).collect::<String>();
        if ended.is_empty() {
            let connected = self.nodes.iter().filter(|node| node.linked.len() >= others).count();
            let (nodes, timeout) = (self.plan.nodes, START_TIMEOUT.as_secs());
            return Err(CliError::failed(format!(
                "only {connected} of {nodes} nodes are connected to all others after {timeout} s: the machine may be too \
                 slow, try fewer nodes"
            )));
        }
        Err(CliError::failed(format!("the nodes did not connect to one another, because some ended:{ended}")))
    }

    /// Executes the fault script while the nodes broadcast.
    fn act(&mut self) -> Result<(), CliError> {
        let end = self.started + self.plan.run_for;
        let mut script = self.plan.script.iter().peekable();
        let mut cut = self.plan.cut_links.map(|every| self.started + every);
        let mut show = self.started + SHOW_EVERY;
        while !self.interrupted && Instant::now() < end {
            let act = script.peek().map(|(when, _)| self.started + *when);
            let next = [act, cut, Some(show), Some(end)].into_iter().flatten().min().unwrap_or(end);
            self.listen_until(next, |run| run.interrupted);
            // Nobody sees the run any more, so it ends as after Ctrl-C.
            self.interrupted |= self.terminal.has_failed();
            let now = Instant::now();
            if let Some((_, action)) = script.next_if(|(when, _)| self.started + *when <= now) {
                self.perform(*action)?;
            }
            if let (Some(at), Some(every)) = (cut, self.plan.cut_links)
                && at <= now
            {
                for number in 0..self.plan.nodes {
                    self.children.send(number, NodeCommand::Cut);
                }
                cut = Some(at + every);
            }
            if show <= now {
                self.show();
                show += SHOW_EVERY;
            }
        }
        Ok(())
    }

    /// Stops the broadcasts and waits for messages in flight.
    fn drain(&mut self) {
        for number in 0..self.plan.nodes {
            if std::mem::take(&mut self.nodes[number].paused) {
                self.mark(number, trace::TraceEvent::Resumed);
                self.signal(number, Signal::CONT);
            }
            self.children.send(number, NodeCommand::StopBroadcasting);
        }
        self.say("", "no more broadcasts; waiting for messages in flight", Colour::Dim);
        let all_quiet = |run: &Self| {
            (0..run.plan.nodes).all(|number| run.nodes[number].quiet || !run.children.processes.is_running(number))
        };
        self.listen_until(Instant::now() + DRAIN_TIMEOUT, all_quiet);
        for number in 0..self.plan.nodes {
            if self.children.processes.is_running(number) && !self.nodes[number].quiet {
                let timeout = DRAIN_TIMEOUT.as_secs();
                self.add_finding("unquiet", number, format!("its broadcasts did not all arrive within {timeout} s"));
            }
        }
    }

    /// Stops the nodes.
    fn stop(&mut self) {
        for number in 0..self.plan.nodes {
            self.children.send(number, NodeCommand::Stop);
        }
        let down = |run: &Self| (0..run.plan.nodes).all(|number| !run.children.processes.is_running(number));
        self.listen_until(Instant::now() + STOP_TIMEOUT, down);
        for number in 0..self.plan.nodes {
            // A node that is not quiet has its finding already, and still waits for its messages.
            if self.children.processes.is_running(number) && self.nodes[number].quiet {
                self.add_finding("crashed", number, format!("it did not stop within {} s", STOP_TIMEOUT.as_secs()));
            }
        }
    }

    /// Handles events until `deadline` passes or `done` returns true.
    fn listen_until(&mut self, deadline: Instant, done: impl Fn(&Self) -> bool) {
        while !done(self) {
            match self.events.recv_deadline(deadline) {
                Ok(MeshInput::Report(number, starts, report)) if starts == self.children.nodes[number].starts => {
                    self.report(number, report);
                }
                Ok(MeshInput::Closed(number, starts)) if starts == self.children.nodes[number].starts => {
                    self.closed(number)
                }
                // A late event from a killed process.
                Ok(MeshInput::Report(..) | MeshInput::Closed(..)) => {}
                Ok(MeshInput::Interrupt) if self.interrupted => {
                    self.add_finding("crashed", 0, "interrupted twice: the nodes are killed".to_string());
                    for number in 0..self.plan.nodes {
                        self.kill(number);
                    }
                }
                Ok(MeshInput::Interrupt) => self.interrupted = true,
                Err(_) => return,
            }
            // `recv_deadline` ignores the deadline while events are queued, and the queue may never become empty.
            if Instant::now() >= deadline {
                return;
            }
        }
    }

    fn report(&mut self, number: usize, mut report: NodeReport) {
        let node = &mut self.nodes[number];
        match &report.what {
            ReportEvent::Peer { peer, standing: PeerState::Joined, .. } => {
                node.linked.insert(peer.clone());
            }
            ReportEvent::Peer { standing: PeerState::Suspected, .. } => node.suspected += 1,
            ReportEvent::Up { incarnation_number } => {
                if let Some(tracing) = &mut self.tracing {
                    tracing.incarnations[number] =
                        Some(Incarnation::new(NodeId::from_name(&report.node), *incarnation_number));
                }
            }
            ReportEvent::Peer { .. } | ReportEvent::Notice { .. } | ReportEvent::Page { .. } => {}
            ReportEvent::Status { broadcasts, delivered, .. } => {
                (node.broadcasts, node.delivered) = (*broadcasts, *delivered);
            }
            ReportEvent::Quiet { .. } => node.quiet = true,
            ReportEvent::Leader { .. } | ReportEvent::Received { .. } => {}
            ReportEvent::Stopped => node.stopped = true,
        }
        report.at_ms = self.elapsed_ms();
        // During the start, single connections are not printed: 4 nodes would give 12 lines. One line reports when all
        // are connected.
        let is_detail = match &report.what {
            ReportEvent::Status { .. } | ReportEvent::Quiet { .. } => true,
            ReportEvent::Peer { standing: PeerState::Joined, .. } => !self.connected,
            _ => false,
        };
        if self.json {
            self.terminal.json(&report);
        } else if !is_detail {
            self.terminal.progress_done();
            self.terminal.line(&report.human(self.terminal));
        }
        self.progress();
    }

    fn closed(&mut self, number: usize) {
        let ended = match self.children.processes.wait(number) {
            Ok(Some(status)) if status.success() && self.nodes[number].stopped => return,
            Ok(Some(status)) => format!("its process ended by itself ({status})"),
            Ok(None) => return,
            Err(error) => format!("cannot wait for its process: {error}"),
        };
        let log = self.children.processes.log_tail(number);
        self.add_finding("crashed", number, format!("{ended}{log}"));
    }

    fn perform(&mut self, action: FaultAction) -> Result<(), CliError> {
        let name = |number: usize| self.children.nodes[number].name.clone();
        match action {
            FaultAction::Kill(number) => {
                self.say(&name(number), "is killed (SIGKILL)", Colour::Red);
                self.kill(number);
            }
            FaultAction::Restart(number) => {
                self.say(&name(number), "is started again", Colour::Green);
                self.nodes[number] = NodeProgress::default();
                self.children.start(number).map_err(|error| cannot("restart a node", &error))?;
            }
            FaultAction::Pause(number) => {
                self.say(&name(number), "is paused (SIGSTOP)", Colour::Yellow);
                self.nodes[number].paused = true;
                self.signal(number, Signal::STOP);
                self.mark(number, trace::TraceEvent::Paused);
            }
            FaultAction::Resume(number) => {
                self.say(&name(number), "is resumed (SIGCONT)", Colour::Green);
                self.nodes[number].paused = false;
                self.mark(number, trace::TraceEvent::Resumed);
                self.signal(number, Signal::CONT);
            }
        }
        Ok(())
    }

    fn kill(&mut self, number: usize) {
        match self.children.processes.kill(number) {
            // Recorded after the kill, so that no event of the process has a later time.
            Ok(()) => self.mark(number, trace::TraceEvent::Crashed),
            Err(error) => self.add_finding("crashed", number, format!("it cannot be killed: {error}")),
        }
    }

    fn mark(&mut self, number: usize, what: trace::TraceEvent) {
        if let Some(tracing) = &mut self.tracing {
            tracing.mark(number, what);
        }
    }

    fn signal(&mut self, number: usize, signal: Signal) {
        if let Err(error) = self.children.processes.signal(number, signal) {
            self.add_finding("crashed", number, format!("it cannot be signalled: {error}"));
        }
    }

    fn add_finding(&mut self, finding: &'static str, number: usize, what: String) {
        let node = self.children.nodes[number].name.clone();
        self.findings.push(Finding { finding, node, what });
    }

    /// Time since all nodes were connected; 0 before.
    fn elapsed_ms(&self) -> u64 {
        if !self.connected {
            return 0;
        }
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Prints a notice about an action of this command.
    fn say(&self, node: &str, text: &str, paint: Colour) {
        if self.json {
            let what = ReportEvent::Notice { text: text.to_string() };
            self.terminal.json(&NodeReport { node: node.to_string(), at_ms: self.elapsed_ms(), what });
            return;
        }
        self.terminal.progress_done();
        let time = self.terminal.paint(Colour::Dim, &seconds(self.elapsed_ms()));
        self.terminal.line(&format!("{time} {node:<8} {}", self.terminal.paint(paint, text)));
    }

    /// Prints one line with the state of all nodes.
    fn show(&self) {
        if self.json {
            return;
        }
        let of = |(number, node): (usize, &NodeProgress)| {
            let name = &self.children.nodes[number].name;
            match (self.children.processes.is_running(number), node.paused) {
                (false, _) => format!("{name} {}", self.terminal.paint(Colour::Red, "down")),
                (true, true) => format!("{name} {}", self.terminal.paint(Colour::Yellow, "paused")),
                (true, false) => format!("{name} {}", node.delivered),
            }
        };
        let nodes: Vec<_> = self.nodes.iter().enumerate().map(of).collect();
        self.say("", &format!("messages received so far: {}", nodes.join(", ")), Colour::Dim);
    }

    fn progress(&self) {
        if self.json {
            return;
        }
        let up = (0..self.plan.nodes).filter(|number| self.children.processes.is_running(*number)).count();
        let delivered: u64 = self.nodes.iter().map(|node| node.delivered).sum();
        let suspected: u64 = self.nodes.iter().map(|node| node.suspected).sum();
        self.terminal.progress(&format!(
            "{:.0} of {:.0} s, {up} nodes up, {delivered} messages received, {suspected} suspicions",
            self.started.elapsed().as_secs_f64(),
            self.plan.run_for.as_secs_f64(),
        ));
    }
}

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
enum MeshInput {
    /// A report from a child, with the child's index and start count.
    Report(usize, u32, NodeReport),
    /// A child's output ended.
    Closed(usize, u32),
    /// Ctrl-C.
    Interrupt,
}

/// A node of the mesh.
struct MeshProcess {
    /// The node's name.
    name: String,
    address: SocketAddr,
    /// A bound socket that does not listen. It reserves the port, even while the node is down: only a process that
    /// binds exactly this port (the child) gets it.
    _port: Socket,
    /// Number of times the node was started.
    starts: u32,
}

/// All nodes of a mesh.
struct Children {
    /// The nodes.
    nodes: Vec<MeshProcess>,
    /// The processes, in the order of the nodes.
    processes: Supervisor,
    events: flume::Sender<MeshInput>,
}

const NAMES: [&str; 12] =
    ["alpha", "beta", "gamma", "delta", "epsilon", "zeta", "eta", "theta", "iota", "kappa", "lambda", "mu"];

impl Children {
    /// Chooses names and ports. Does not start the nodes.
    fn new(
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
    fn start(&mut self, number: usize) -> io::Result<()> {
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
    fn send(&mut self, number: usize, command: NodeCommand) {
        if let Err(error) = self.processes.send_line(number, command.line()) {
            log::debug!("{} did not receive '{}': {error}", self.nodes[number].name, command.line());
        }
    }
}

/// Trace locations and injected faults of a run.
struct Tracing {
    /// Output file for the merged trace; `None` if the user gave a directory.
    file: Option<PathBuf>,
    dir: PathBuf,
    epoch_unix_ns: u64,
    marks: Vec<TraceRecord>,
    /// The newest incarnation of each node.
    incarnations: Vec<Option<Incarnation>>,
}

/// Trace file for the injected faults.
const PLAN: &str = "plan.trace";

impl Tracing {
    /// Prepares tracing. If `path` is an existing directory, the nodes write their traces there. Otherwise they write
    /// below `dir`, and `path` is the file for the merged trace.
    fn new(path: &Path, dir: &Path, nodes: usize) -> Result<Self, CliError> {
        let (file, dir) = match path.is_dir() {
            true => (None, path.to_path_buf()),
            false => (Some(path.to_path_buf()), dir.join("traces")),
        };
        std::fs::create_dir_all(&dir).map_err(|error| CliError::usage(format!("{}: {error}", dir.display())))?;
        Ok(Tracing { file, dir, epoch_unix_ns: unix_ns(), marks: Vec::new(), incarnations: vec![None; nodes] })
    }

    /// Returns the directory for the nodes' traces.
    fn dir(&self) -> &Path {
        &self.dir
    }

    /// Records a fault that was just injected into `node`.
    fn mark(&mut self, node: usize, what: TraceEvent) {
        if let Some(incarnation) = self.incarnations[node] {
            let at = unix_ns().saturating_sub(self.epoch_unix_ns);
            self.marks.push(TraceRecord { at, incarnation, what });
        }
    }

    /// Writes the injected faults and, if requested, the merged trace. Returns the path and the number of records.
    fn finish(self) -> Result<(PathBuf, usize), CliError> {
        let mut header = TraceHeader::new(TimeBase::Wall, self.epoch_unix_ns, "faults injected by nodewright mesh");
        header.command = Some(command_line());
        let plan = Trace { header, records: self.marks, tail: TraceEnd::Finished };
        traces::save(&plan, &self.dir.join(PLAN))?;
        let (whole, _) = traces::load(std::slice::from_ref(&self.dir))?;
        let records = whole.records.len();
        match self.file {
            Some(file) => traces::save(&whole, &file).map(|()| (file, records)),
            None => Ok((self.dir, records)),
        }
    }
}

/// Returns the arguments of this process as a shell command.
fn command_line() -> String {
    let words = std::env::args_os().skip(1).map(|word| {
        let word = word.to_string_lossy();
        let plain = word.chars().all(|letter| letter.is_alphanumeric() || "-_./@,:=".contains(letter));
        if plain { format!(" {word}") } else { format!(" '{}'", word.replace('\'', r"'\''")) }
    });
    format!("nodewright{}", words.collect::<String>())
}

fn unix_ns() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}
