//! Runs a node as a child process and captures its output and log.

use serde_json::Value;
use socket2::{Domain, Socket, Type};
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

pub(crate) const DEADLINE: Duration = Duration::from_secs(60);

/// Returns the command with the defaults that users get. It lacks the variables that steer the tests, because a server
/// refuses variables that it does not know.
pub(crate) fn program() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_nodewright"));
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("NODEWRIGHT_")) {
        command.env_remove(name);
    }
    command
}

/// Returns the command for tests that are not about access. Its servers demand only the credentials that they are given.
pub(crate) fn insecure_program() -> Command {
    let mut command = program();
    command.env("NODEWRIGHT_INSECURE", "true");
    command
}

/// Reserves a system-assigned port by binding it without listening. Only an explicit bind can reuse the port.
pub(crate) struct Port {
    pub(crate) address: SocketAddr,
    _socket: Socket,
}

impl Port {
    pub(crate) fn keep() -> Self {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
        socket.set_reuse_address(true).expect("as listeners do");
        socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into()).expect("a port");
        let address = socket.local_addr().ok().and_then(|address| address.as_socket()).expect("bound");
        Port { address, _socket: socket }
    }
}

/// A running `nodewright node --json`; killed when dropped.
pub(crate) struct Process {
    child: Child,
    orders: Option<ChildStdin>,
    lines: Receiver<Value>,
    log: Arc<Mutex<String>>,
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill(); // it may be gone already
        let _ = self.child.wait();
    }
}

impl Process {
    pub(crate) fn start(args: &[&str]) -> Process {
        Self::spawn(Self::command(args).stdin(Stdio::null()))
    }

    /// Starts a node that accepts commands on standard input, with the given environment variables.
    /// The process dies with the thread that started it.
    pub(crate) fn supervised(args: &[&str], variables: &[(&str, &str)]) -> Process {
        let mut command = Self::command(args);
        Self::spawn(command.arg("--supervised").stdin(Stdio::piped()).envs(variables.iter().copied()))
    }

    fn command(args: &[&str]) -> Command {
        let mut command = insecure_program();
        command.args(["node", "--json"]).args(args).env("RUST_LOG", "info");
        command
    }

    fn spawn(command: &mut Command) -> Process {
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the command starts");
        let orders = child.stdin.take();
        let (sender, lines) = channel();
        let (stdout, stderr) = (child.stdout.take().expect("piped"), child.stderr.take().expect("piped"));
        std::thread::spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                if let Ok(line) = serde_json::from_str(&line) {
                    let _ = sender.send(line); // the receiver is gone after the test
                }
            }
        });
        let log = Arc::<Mutex<String>>::default();
        let logged = log.clone();
        std::thread::spawn(move || {
            for line in BufReader::new(stderr).lines().map_while(Result::ok) {
                *logged.lock().expect("no panic") += &(line + "\n");
            }
        });
        Process { child, orders, lines, log }
    }

    /// Reads output lines until a line satisfies `holds`.
    #[track_caller]
    pub(crate) fn wait_for(&self, what: &str, mut holds: impl FnMut(&Value) -> bool) {
        let deadline = Instant::now() + DEADLINE;
        loop {
            match self.lines.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(line) if holds(&line) => return,
                Ok(_) => {}
                Err(RecvTimeoutError::Timeout) => panic!("not in time: {what}\n{}", self.log()),
                Err(RecvTimeoutError::Disconnected) => panic!("it ended before: {what}\n{}", self.log()),
            }
        }
    }

    /// Waits until the node reports the state `standing` for `peer`.
    #[track_caller]
    pub(crate) fn wait_for_peer(&self, peer: &str, standing: &str) {
        self.wait_for(&format!("{peer} {standing}"), |line| line["peer"] == peer && line["standing"] == standing);
    }

    /// Returns the node's log so far.
    pub(crate) fn log(&self) -> String {
        self.log.lock().expect("no panic").clone()
    }

    /// Returns the output lines that have not been read yet.
    pub(crate) fn printed(&self) -> impl Iterator<Item = Value> {
        self.lines.try_iter()
    }

    /// Sends a command to a supervised node.
    pub(crate) fn order(&mut self, order: &str) {
        let orders = self.orders.as_mut().expect("it is supervised");
        writeln!(orders, "{order}").unwrap_or_else(|error| panic!("it is gone: {error}\n{}", self.log()));
    }

    pub(crate) fn signal(&self, signal: rustix::process::Signal) {
        rustix::process::kill_process(rustix::process::Pid::from_child(&self.child), signal).expect("it runs");
    }

    /// Stops it as Ctrl-C does, and waits for its orderly end.
    pub(crate) fn stop(self) {
        self.signal(rustix::process::Signal::INT);
        self.ended();
    }

    /// Waits for its orderly end.
    pub(crate) fn ended(mut self) {
        let status = self.child.wait().expect("it ends");
        assert!(status.success(), "{status}: {}", self.log());
    }
}
