//! Picture sharing and the cloud, with real processes.

mod bad_input;
mod browser;
mod cloud;
mod erased;
mod exact_pictures;
mod grants;
mod journeys;
mod ordinary_use;
mod profiles;
mod refresh;
mod strangers;

use crate::process::DEADLINE;
use crate::wait::eventually;
use nodewright::stego::{Cover, Output};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Instant;

const PROGRAM: &str = env!("CARGO_BIN_EXE_nodewright");

/// A command that keeps running; killed when dropped.
struct Server {
    child: Child,
    events: Receiver<Value>,
}

impl Server {
    #[track_caller]
    fn wait_for(&self, event: &str) -> Value {
        let mut events = std::iter::from_fn(|| self.events.recv_timeout(2 * DEADLINE).ok());
        events.find(|line| line["event"] == event).unwrap_or_else(|| panic!("no event '{event}'"))
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("the process runs");
    }

    fn stop(mut self) {
        self.signal(Signal::INT);
        assert!(self.child.wait().expect("a child").success());
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill(); // the process may have ended
        let _ = self.child.wait();
    }
}

/// The working directory of all commands of one test.
struct Scene(PathBuf);

impl Scene {
    fn new(name: &str) -> Self {
        let dir = std::env::temp_dir().join(format!("nodewright-sharing-{name}-{}", std::process::id()));
        fs::create_dir_all(dir.join("pictures")).expect("a directory");
        Scene(dir)
    }

    fn command(&self, line: &str) -> Command {
        let mut command = crate::process::program();
        command.current_dir(&self.0).args(line.split_whitespace()).stdin(Stdio::null());
        // A busy machine must not turn a slow answer into a failure.
        if line.starts_with("peer") && !line.contains("--timeout") {
            command.args(["--timeout", "60s"]);
        }
        command
    }

    fn start(&self, line: &str) -> Server {
        self.spawn(self.command(line))
    }

    fn spawn(&self, mut command: Command) -> Server {
        let log = File::options().create(true).append(true).open(self.0.join("log")).expect("a file");
        let mut child = command.arg("--json").stdout(Stdio::piped()).stderr(log).spawn().expect("it starts");
        let (lines, (sender, events)) = (BufReader::new(child.stdout.take().expect("piped")).lines(), channel());
        std::thread::spawn(move || lines.map_while(Result::ok).try_for_each(|line| sender.send(json(&line))));
        Server { child, events }
    }

    /// Starts a cloud, and returns it with its invitation and the `up` events of its nodes.
    fn cloud(&self, nodes: usize) -> (Server, String, Vec<Value>) {
        let cloud = self.start(&format!("cloud up --nodes {nodes}"));
        let nodes = (0..nodes).map(|_| cloud.wait_for("up")).collect();
        let invitation = cloud.wait_for("ready")["invitation"].as_str().map(|text| format!("--invitation {text}"));
        (cloud, invitation.unwrap_or_default(), nodes)
    }

    #[track_caller]
    fn peer(&self, profile: &str, arguments: &str) -> Server {
        let peer = self.start(&format!("peer --profile {profile} {arguments}"));
        peer.wait_for("up");
        peer
    }

    /// Returns the exit status, and both outputs.
    fn run(&self, line: &str) -> (i32, String) {
        let output = self.command(line).output().expect("it starts");
        (
            output.status.code().expect("no signal"),
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into(),
        )
    }

    /// Runs a command of a peer. The first word is the profile.
    #[track_caller]
    fn expect(&self, line: &str, status: i32, text: &str) -> String {
        let output = self.run(&format!("peer --profile {line}"));
        assert!(
            output.0 == status && output.1.contains(text),
            "{line}: expected {status} and '{text}', got {output:?}"
        );
        output.1
    }

    #[track_caller]
    fn ok(&self, line: &str) -> Value {
        json(self.expect(&format!("{line} --json"), 0, "").lines().last().expect("a result"))
    }

    #[track_caller]
    fn shows(&self, line: &str, text: &str) {
        eventually(text, || self.expect(line, 0, "").contains(text));
    }

    /// Writes a PNG file of random pixels, and returns its bytes.
    fn picture(&self, path: impl AsRef<Path>, side: u32) -> Vec<u8> {
        let mut pixels = vec![0; (3 * side * side) as usize];
        fastrand::Rng::with_seed(side.into()).fill(&mut pixels);
        let png = Cover::rgb8(side, side, pixels).write(Output::Fast).expect("a picture");
        fs::write(self.0.join(path), &png).expect("a file");
        png
    }

    /// Publishes `a.png` in the profile `owner`, and grants it to `viewer`. The viewer may save it, because tests have no
    /// terminal.
    fn share(&self, grant: &str) -> Vec<u8> {
        let picture = self.picture("a.png", 220);
        self.ok("owner publish a.png");
        self.ok(&format!("owner grant a.png viewer --save {grant}"));
        picture
    }

    fn read(&self, path: impl AsRef<Path>) -> Vec<u8> {
        fs::read(self.0.join(path)).expect("a file")
    }

    /// Returns all regular files in a folder and its subfolders.
    fn files(&self, dir: impl AsRef<Path>) -> Vec<PathBuf> {
        let paths = fs::read_dir(self.0.join(dir)).into_iter().flatten().flatten().map(|entry| entry.path());
        paths.flat_map(|path| if path.is_file() { vec![path] } else { self.files(path) }).collect()
    }

    /// Waits until the viewer has a complete sealed file, and returns its path.
    fn borrowed_file(&self) -> PathBuf {
        let is_complete = |path: &PathBuf| self.run(&format!("peer inspect {}", path.display())).0 == 0;
        eventually("a sealed file", || self.files("viewer/borrowed").iter().any(is_complete));
        self.files("viewer/borrowed").remove(0)
    }

    fn shell(&self, script: &str) {
        assert!(
            Command::new("sh").current_dir(&self.0).args(["-c", script]).output().expect("a shell").status.success(),
            "{script}"
        );
    }
}

impl Drop for Scene {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}", fs::read_to_string(self.0.join("log")).unwrap_or_default());
        }
        let _ = fs::remove_dir_all(&self.0); // a killed node may still write
    }
}

fn json(line: &str) -> Value {
    serde_json::from_str(line).unwrap_or_else(|_| panic!("no JSON: {line}"))
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a text")
}

fn signal(node: &Value, signal: Signal) {
    let pid = node["pid"].as_i64().and_then(|pid| Pid::from_raw(pid as i32));
    kill_process(pid.expect("a process id"), signal).expect("the node runs");
}
