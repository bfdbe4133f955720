//! Supervision of child processes: starts the nodes of a cluster on this machine, notices their exit, and restarts
//! them.
//!
//! No child outlives this process, even after `kill -9`. A child exits when its standard input closes, and the kernel
//! kills it when the thread that started it dies. A child is restarted only after it has exited, not while it is
//! paused (SIGSTOP).

use super::process::signal;
use rustix::process::Signal;
use socket2::{Domain, Socket, Type};
use std::collections::VecDeque;
use std::ffi::OsStr;
use std::fs::OpenOptions;
use std::io::{self, BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// Time limit for processes to stop before they are killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// Number of log lines that are shown when a child ends unexpectedly.
const LOG_LINES: usize = 5;
/// Polling interval.
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Reserves a port by binding it without listening. Only a process that binds exactly this port can use it. The
/// reservation remains while that process is down. Port 0 lets the system choose.
pub fn reserve_port(address: SocketAddr) -> io::Result<(Socket, SocketAddr)> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    let address = socket.local_addr()?.as_socket().ok_or(io::ErrorKind::AddrNotAvailable)?;
    Ok((socket, address))
}

/// A child process that exits with its parent, and is killed on drop.
pub struct Supervised {
    child: Child,
    /// Closing this pipe asks the child to exit.
    stdin: Option<ChildStdin>,
    log: PathBuf,
}

impl Supervised {
    /// Starts `command` and appends its standard error to `log`. The calling thread must run as long as the child.
    pub fn start(command: &mut Command, log: &Path) -> io::Result<(Self, ChildStdout)> {
        let stderr = OpenOptions::new().create(true).append(true).open(log)?;
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(stderr)
            // Give the child its own process group, so that Ctrl-C reaches only this process, which then stops the
            // children.
            .process_group(0)
            .spawn()?;
        let (Some(stdin), Some(stdout)) = (child.stdin.take(), child.stdout.take()) else {
            return Err(io::ErrorKind::BrokenPipe.into());
        };
        Ok((Supervised { child, stdin: Some(stdin), log: log.to_path_buf() }, stdout))
    }

    /// Like `start`, but waits for the child's first line of output.
    #[cfg(any(feature = "lab", test))]
    pub fn start_up(command: &mut Command, log: &Path, name: &str) -> io::Result<Self> {
        Supervised::start_up_with_line(command, log, name).map(|(started, _)| started)
    }

    /// Like `start`, but waits for the first line of the child's output, and returns that line.
    pub fn start_up_with_line(command: &mut Command, log: &Path, name: &str) -> io::Result<(Self, String)> {
        let (mut started, stdout) = Supervised::start(command, log)?;
        let mut line = String::new();
        BufReader::new(stdout).read_line(&mut line)?;
        if line.is_empty() {
            let status = started.child.wait()?;
            return Err(io::Error::other(started.did_not_start(name, status)));
        }
        Ok((started, line))
    }

    /// Builds the error message for a failed start, with the last lines of the child's log.
    fn did_not_start(&self, name: &str, status: ExitStatus) -> String {
        format!("{name} did not start ({status}):{}", log_tail(&self.log))
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the exit status, or `None` if the child is still running.
    pub fn ended(&mut self) -> io::Result<Option<ExitStatus>> {
        self.child.try_wait()
    }

    fn signal(&self, what: Signal) -> io::Result<()> {
        signal(&self.child, what)
    }

    fn send_line(&mut self, line: &str) -> io::Result<()> {
        self.stdin.as_mut().map_or(Ok(()), |stdin| writeln!(stdin, "{line}"))
    }

    /// Asks the child to exit, and waits for its end.
    fn wait(&mut self) -> io::Result<ExitStatus> {
        self.stdin = None;
        self.child.wait()
    }

    pub fn kill(&mut self) -> io::Result<()> {
        self.child.kill()?;
        self.child.wait().map(|_| ())
    }
}

impl Drop for Supervised {
    fn drop(&mut self) {
        if let Err(error) = self.kill() {
            log::warn!("process {} cannot be killed: {error}", self.child.id());
        }
    }
}

/// Returns the last lines of a log, each indented on a new line.
fn log_tail(log: &Path) -> String {
    let log = std::fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<_> = log.lines().collect();
    lines[lines.len().saturating_sub(LOG_LINES)..].iter().map(|line| format!("\n    {line}")).collect()
}

/// Asks all processes to exit, and kills any that still run after the time limit.
pub fn stop(mut all: Vec<Supervised>) {
    for process in &mut all {
        // A paused process would not notice that its input has closed.
        let _ = process.signal(Signal::CONT);
        process.stdin = None;
    }
    let until = Instant::now() + STOP_TIMEOUT;
    while all.iter_mut().any(|process| matches!(process.ended(), Ok(None))) && Instant::now() < until {
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Interval between two calls of [`Supervisor::poll`].
pub const WATCH_INTERVAL: Duration = Duration::from_millis(100);

/// What happens to a child that ends by itself.
#[derive(Copy, Clone, Debug)]
pub enum Restart {
    Never,
    AtOnce,
    /// Restart with exponential backoff. A child that has exited more than `limit` times within two minutes is
    /// restarted after `then`, or stays down if that is `None`.
    WithPauses {
        limit: usize,
        then: Option<Duration>,
    },
}

/// A change that [`Supervisor::poll`] has noticed.
#[derive(Debug)]
pub enum ChildEvent {
    /// A restarted child has printed its first line.
    Up,
    Ended {
        status: String,
        /// The time until the next start; `None` if the child stays down.
        again_in: Option<Duration>,
        /// The message for a child that has ended before it was up, with the end of its log.
        failure: Option<String>,
    },
}

struct ChildSlot {
    name: String,
    command: Command,
    log: PathBuf,
    process: Option<Supervised>,
    /// Exists until the child is up. Receives a value after the child's first line.
    starting: Option<flume::Receiver<()>>,
    backoff: RestartBackoff,
    again_at: Option<Instant>,
}

/// Child processes by their number; killed when dropped. Use it only on the main thread, because a child dies with the
/// thread that started it.
#[derive(Default)]
pub struct Supervisor {
    children: Vec<ChildSlot>,
}

impl Supervisor {
    /// Adds a child without starting it. Its standard error is appended to `log`. Returns its command.
    pub fn add(&mut self, name: impl Into<String>, command: Command, log: PathBuf) -> &mut Command {
        let (name, backoff) = (name.into(), RestartBackoff::default());
        let child = ChildSlot { name, command, log, process: None, starting: None, backoff, again_at: None };
        &mut self.children.push_mut(child).command
    }

    /// Appends arguments to the commands of all children.
    pub fn add_arguments(&mut self, arguments: &[impl AsRef<OsStr>]) {
        self.children.iter_mut().for_each(|child| _ = child.command.args(arguments));
    }

    /// Starts a child, and waits for its first line.
    pub fn start(&mut self, number: usize) -> io::Result<()> {
        self.children[number].spawn()?;
        self.children[number].wait_until_up()
    }

    /// Starts all children at the same time, and waits for their first lines.
    pub fn start_all(&mut self) -> io::Result<()> {
        self.children.iter_mut().try_for_each(ChildSlot::spawn)?;
        self.children.iter_mut().try_for_each(ChildSlot::wait_until_up)
    }

    /// Starts a child whose output the caller reads.
    pub fn start_with_output(&mut self, number: usize) -> io::Result<ChildStdout> {
        self.children[number].start()
    }

    /// Returns the process id of a child that runs.
    pub fn pid(&self, number: usize) -> Option<u32> {
        self.children[number].process.as_ref().map(Supervised::pid)
    }

    pub fn is_running(&self, number: usize) -> bool {
        self.children[number].process.is_some()
    }

    /// Whether the child runs and has printed its first line.
    pub fn is_up(&self, number: usize) -> bool {
        self.is_running(number) && self.children[number].starting.is_none()
    }

    /// Whether all children have ended, and none will start again.
    pub fn all_stay_down(&self) -> bool {
        self.children.iter().all(|child| child.process.is_none() && child.again_at.is_none())
    }

    /// Returns the last lines of a child's log, each indented on a new line.
    pub fn log_tail(&self, number: usize) -> String {
        log_tail(&self.children[number].log)
    }

    /// Kills a child, which then stays down.
    pub fn kill(&mut self, number: usize) -> io::Result<()> {
        self.children[number].process.take().map_or(Ok(()), |mut process| process.kill())
    }

    /// Sends a signal to a child, if it runs.
    pub fn signal(&self, number: usize, signal: Signal) -> io::Result<()> {
        self.children[number].process.as_ref().map_or(Ok(()), |process| process.signal(signal))
    }

    /// Writes a line to a child's standard input, if the child runs.
    pub fn send_line(&mut self, number: usize, line: &str) -> io::Result<()> {
        self.children[number].process.as_mut().map_or(Ok(()), |process| process.send_line(line))
    }

    /// Asks a child to exit, and waits without a time limit. Returns `None` if the child did not run.
    pub fn wait(&mut self, number: usize) -> io::Result<Option<ExitStatus>> {
        self.children[number].process.take().map(|mut process| process.wait()).transpose()
    }

    /// Notices which children have ended or have come up, and restarts those that are due by `rule`. Returns each event
    /// with the number of its child. Call it every [`WATCH_INTERVAL`].
    pub fn poll(&mut self, rule: Restart) -> Vec<(usize, ChildEvent)> {
        let children = self.children.iter_mut().enumerate();
        children.filter_map(|(number, child)| Some((number, child.advance(rule)?))).collect()
    }

    /// Asks all children to exit, and kills those that still run after the time limit.
    pub fn stop(&mut self) {
        stop(self.children.iter_mut().filter_map(|child| child.process.take()).collect());
    }
}

impl ChildSlot {
    fn start(&mut self) -> io::Result<ChildStdout> {
        (self.starting, self.again_at) = (None, None);
        let (process, stdout) = Supervised::start(&mut self.command, &self.log)?;
        self.process = Some(process);
        Ok(stdout)
    }

    /// Starts the process. A thread waits for its first line, so that a slow start does not delay the other children.
    fn spawn(&mut self) -> io::Result<()> {
        let (stdout, (up, starting)) = (self.start()?, flume::bounded(1));
        self.starting = Some(starting);
        let read = move || {
            if let Some(Ok(_)) = BufReader::new(stdout).lines().next() {
                let _ = up.send(()); // the supervisor may have killed the child
            }
        };
        std::thread::Builder::new().name(format!("start of {}", self.name)).spawn(read).map(drop)
    }

    fn wait_until_up(&mut self) -> io::Result<()> {
        if self.starting.take().is_some_and(|starting| starting.recv().is_err())
            && let Some(mut process) = self.process.take()
        {
            let status = process.wait()?;
            return Err(io::Error::other(process.did_not_start(&self.name, status)));
        }
        Ok(())
    }

    /// Notices that the child has come up or has exited, or restarts it if that is due.
    fn advance(&mut self, rule: Restart) -> Option<ChildEvent> {
        // Check for the first line before the exit: a child that has printed it and then exited has started
        // successfully.
        if self.starting.take_if(|starting| starting.try_recv().is_ok()).is_some() {
            return Some(ChildEvent::Up);
        }
        let (status, failure) = match &mut self.process {
            Some(process) => {
                let status = process.ended().ok()??;
                let failed = self.starting.take().is_some_and(|starting| starting.recv().is_err());
                (status.to_string(), failed.then(|| process.did_not_start(&self.name, status)))
            }
            None => {
                self.again_at.filter(|at| *at <= Instant::now())?;
                let error = self.spawn().err()?;
                (error.to_string(), Some(format!("{} did not start: {error}", self.name)))
            }
        };
        let now = Instant::now();
        let again_in = match rule {
            Restart::Never => None,
            Restart::AtOnce => Some(Duration::ZERO),
            Restart::WithPauses { limit, then } => self.backoff.record_exit(limit, now).or(then),
        };
        (self.process, self.again_at) = (None, again_in.map(|pause| now + pause));
        Some(ChildEvent::Ended { status, again_in, failure })
    }
}

/// Delay after the first exit. The delay doubles with each further recent exit.
const FIRST_DELAY: Duration = Duration::from_millis(100);
/// The longest wait.
const DELAY_MAX: Duration = Duration::from_secs(10);
/// Exits older than this are forgotten.
const EXIT_WINDOW: Duration = Duration::from_secs(120);

/// Recent exits of one process.
#[derive(Clone, Debug, Default)]
struct RestartBackoff {
    exits: VecDeque<Instant>,
}

impl RestartBackoff {
    /// Records an exit. Returns the delay before the restart, or `None` after more than `limit` exits in two minutes.
    fn record_exit(&mut self, limit: usize, now: Instant) -> Option<Duration> {
        while self.exits.front().is_some_and(|at| now.saturating_duration_since(*at) > EXIT_WINDOW) {
            self.exits.pop_front();
        }
        self.exits.push_back(now);
        let before = u32::try_from(self.exits.len() - 1).unwrap_or(u32::MAX);
        let wait = FIRST_DELAY.saturating_mul(2u32.saturating_pow(before)).min(DELAY_MAX);
        (self.exits.len() <= limit).then_some(wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cat(dir: &Path) -> Supervised {
        Supervised::start(&mut Command::new("cat"), &dir.join("log")).expect("starts").0
    }

    fn is_there(pid: u32) -> bool {
        Path::new(&format!("/proc/{pid}")).exists()
    }

    #[test]
    fn processes_end_when_asked_also_paused_ones_and_when_dropped() {
        let dir = std::env::temp_dir().join(format!("nodewright-supervise-{}", std::process::id()));
        std::fs::create_dir_all(&dir).expect("a directory");
        let (one, two, three) = (cat(&dir), cat(&dir), cat(&dir));
        signal(&two.child, Signal::STOP).expect("it runs");
        let pids = [one.pid(), two.pid(), three.pid()];
        stop(vec![one, two]);
        assert_eq!(pids.map(is_there), [false, false, true]);
        drop(three);
        assert!(!is_there(pids[2]));
        let failed =
            Supervised::start_up(Command::new("sh").args(["-c", "echo why >&2; exit 3"]), &dir.join("log"), "x");
        let why = failed.err().expect("it ends").to_string();
        assert!(why.contains("x did not start") && why.contains("why") && why.contains('3'), "{why}");
        std::fs::remove_dir_all(dir).expect("is removed");
    }

    #[test]
    fn a_kept_port_is_kept() {
        let (_kept, address) = reserve_port(SocketAddr::from(([127, 0, 0, 1], 0))).expect("a port");
        let listens = std::net::TcpListener::bind(address).expect("who asks for it gets it");
        assert!(reserve_port(address).is_err(), "while somebody listens there it is taken");
        drop(listens);
    }

    /// Returns the events of a child that is up in its first two lives only, until it stays down or has ended 3 times.
    fn events(name: &str, rule: Restart) -> Vec<String> {
        let dir = std::env::temp_dir().join(format!("nodewright-supervisor-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&dir).expect("a directory");
        let (mut supervisor, mut command, mut seen) = (Supervisor::default(), Command::new("sh"), Vec::new());
        command.args(["-c", "if mkdir 1 || mkdir 2; then echo up; else echo broken >&2; exit 3; fi"]).current_dir(&dir);
        supervisor.add("x", command, dir.join("log"));
        supervisor.start_all().expect("starts");
        while seen.len() < 3 && !supervisor.all_stay_down() {
            for (_, event) in supervisor.poll(rule) {
                if let ChildEvent::Ended { again_in, failure, .. } = event {
                    let shows_log = failure.is_some_and(|it| it.ends_with("broken"));
                    seen.push(format!("{again_in:?}{}", if shows_log { " broken" } else { "" }));
                }
            }
            std::thread::sleep(WATCH_INTERVAL);
        }
        std::fs::remove_dir_all(dir).expect("is removed");
        seen
    }

    #[test]
    fn each_rule_decides_on_the_next_start_and_a_failed_start_shows_its_log() {
        let pauses = |then| Restart::WithPauses { limit: 2, then };
        assert_eq!(events("never", Restart::Never), ["None"]);
        assert_eq!(events("once", Restart::AtOnce), ["Some(0ns)", "Some(0ns)", "Some(0ns) broken"]);
        assert_eq!(events("limit", pauses(None)), ["Some(100ms)", "Some(200ms)", "None broken"]);
        assert_eq!(events("then", pauses(Some(Duration::from_secs(9))))[2], "Some(9s) broken");
    }

    #[test]
    fn waits_double_up_to_a_bound_and_the_limit_gives_up() {
        let (mut backoff, now) = (RestartBackoff::default(), Instant::now());
        let waits: Vec<_> = (0..10).map(|n| backoff.record_exit(9, now + Duration::from_secs(n))).collect();
        let expected = [100, 200, 400, 800, 1600, 3200, 6400, 10_000, 10_000].map(Duration::from_millis);
        assert_eq!(waits[..9], expected.map(Some));
        assert_eq!(waits[9], None);
    }

    #[test]
    fn what_is_long_ago_is_forgotten() {
        let (mut backoff, now) = (RestartBackoff::default(), Instant::now());
        assert_eq!(backoff.record_exit(1, now), Some(FIRST_DELAY));
        assert_eq!(backoff.record_exit(1, now + EXIT_WINDOW * 2), Some(FIRST_DELAY));
        assert_eq!(backoff.record_exit(1, now + EXIT_WINDOW * 2 + FIRST_DELAY), None);
    }
}
