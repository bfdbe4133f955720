//! Supervision of child processes: the nodes of a cluster on this machine.
//!
//! No child outlives this process, even after `kill -9`. A child exits when its standard input closes, and the kernel
//! kills it when the thread that started it dies. A child is restarted only after it has exited, not while it is
//! paused (SIGSTOP).

mod respawn;
mod supervisor;

pub use supervisor::{ChildEvent, Restart, Supervisor, WATCH_INTERVAL};

use super::process::signal;
use rustix::process::Signal;
use socket2::{Domain, Socket, Type};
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
            // Ctrl-C reaches this process only, which then stops the others.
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

    fn tell(&mut self, line: &str) -> io::Result<()> {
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
}
