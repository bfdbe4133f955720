//! All serving commands in one table: they take the same options, file and variables, keep their identity, and word
//! their errors alike.

mod access;

use crate::cli_docs::Directory;
use crate::process::Port;
use crate::wait;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::process::{Child, Command, Output, Stdio};

/// `ring join` is the last command, and gets the address of a member.
const COMMANDS: [&str; 6] = ["node", "docs serve", "ring serve", "stego serve", "cloud serve", "ring join"];

/// A folder in which commands run. It has the files `secret` and `token`.
pub struct Site(pub Directory, Servers);

/// Whether the servers of a [`Site`] demand credentials.
#[derive(Clone, Copy, PartialEq)]
enum Servers {
    Insecure,
    Guarded,
}

/// A server's process; killed when dropped.
pub struct Server(pub Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill(); // it may be gone
        let _ = self.0.wait();
    }
}

impl Site {
    /// A site for tests that are not about access. Its servers demand only the credentials that they are given.
    pub fn new() -> Self {
        Site::with(Servers::Insecure)
    }

    /// A site whose servers have the defaults that users get.
    pub fn guarded() -> Self {
        Site::with(Servers::Guarded)
    }

    fn with(servers: Servers) -> Self {
        let site = Site(Directory::new(), servers);
        assert!(site.run("keygen --secret secret").status.success());
        site.write("token", "a-token-of-sufficient-length");
        site
    }

    pub fn write(&self, name: &str, text: &str) {
        std::fs::write(self.0.path(name), text).expect("is written");
    }

    /// Reads a line as a shell does: variables, then arguments.
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_nodewright"));
        let (variables, words): (Vec<_>, Vec<_>) =
            line.split_whitespace().partition(|it| it.starts_with("NODEWRIGHT_"));
        command.env_clear().envs(variables.iter().filter_map(|it| it.split_once('=')));
        command.env("NODEWRIGHT_DISK_WARNING_BYTES", "1").args(words).current_dir(self.0.path(""));
        command.envs((self.1 == Servers::Insecure).then_some(("NODEWRIGHT_INSECURE", "true"))).stdin(Stdio::null());
        command
    }

    pub fn run(&self, line: &str) -> Output {
        let child = self.command(line).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        wait::output(line, child.expect("the command starts"))
    }

    pub fn start(&self, line: &str) -> Server {
        Server(self.command(line).stdout(Stdio::null()).spawn().expect("the command starts"))
    }

    /// Repeats a command until it ends with `status` and its output contains `text`. Returns the output.
    #[track_caller]
    pub fn until(&self, line: &str, status: i32, text: &str) -> String {
        said(&self.repeat(line, status, text))
    }

    /// As [`Site::until`] with `--json`. Standard error is no part of the result, because a warning can appear there.
    #[track_caller]
    pub fn until_json(&self, line: &str, status: i32, text: &str) -> Value {
        serde_json::from_slice(&self.repeat(&format!("{line} --json"), status, text).stdout).expect("one object")
    }

    #[track_caller]
    fn repeat(&self, line: &str, status: i32, text: &str) -> Output {
        wait::state(line, || self.run(line), |it| it.status.code() == Some(status) && said(it).contains(text))
    }
}

pub fn said(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

/// Runs `check` for all commands at the same time. `member` is the address for `ring join`.
fn for_all(member: &str, check: impl Fn(&str) + Sync) {
    let commands = COMMANDS.map(|it| if it == "ring join" { format!("{it} {member}") } else { it.into() });
    std::thread::scope(|scope| commands.iter().for_each(|command| _ = scope.spawn(|| check(command))));
}

/// A ring node once derived its id from its address, so a ring that moved to other addresses was disabled.
#[test]
#[ignore = "slow"]
fn options_override_variables_override_the_file_and_the_folder_keeps_the_identity() {
    let (seed, member) = (Site::new(), Port::keep());
    let _member = seed.start(&format!("ring serve --dir data --secret-file secret --listen {}", member.address));
    for_all(&member.address.to_string(), |command| {
        let (site, ports) = (Site::new(), [Port::keep(), Port::keep()]);
        let [first, second] = ports.each_ref().map(|port| port.address);
        let secret = seed.0.path("secret");
        site.write(
            "node.toml",
            &format!(
                "name = 'filed'\nlisten = '{first}'\nsecret_file = '{secret}'\ntoken_file = 'token'\ndir = 'data'\n\
                 has_replicated_log = 'data'\nheartbeat = '100ms'\n"
            ),
        );
        let id_at = |address, name: &str| {
            site.until(&format!("status --at {address} --secret-file {secret}"), 0, "All is well");
            let health = site.until_json(&format!("health --addr {address} --secret-file {secret}"), 0, "");
            assert_eq!(health["node"], name, "{command}");
            let identity = std::fs::read_to_string(site.0.path("data/replicated_log/IDENTITY"));
            identity.expect("the folder has an identity")
        };
        let server = site.start(&format!("NODEWRIGHT_NAME=varied {command} --config node.toml --http 127.0.0.1:0"));
        let id = id_at(first, "varied");
        drop(server);
        let moved = format!("--name flagged --listen {second} --advertise {second} --http 127.0.0.1:0");
        let _server = site.start(&format!("NODEWRIGHT_NAME=varied {command} --config node.toml {moved}"));
        assert_eq!(id_at(second, "flagged"), id, "{command}");
    });
}

#[test]
fn a_mistake_is_named_as_it_was_written() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let taken = taken.local_addr().expect("bound");
    for_all(&taken.to_string(), |command| {
        let site = Site::guarded();
        site.write("open.toml", "listen = '0.0.0.0:0'");
        site.write("typo.toml", "lisen = '127.0.0.1:0'");
        let http = "--token-file token --http 127.0.0.1:0";
        let local = format!("--listen 127.0.0.1:0 {http}");
        // A lone node would make its own secret.
        let joins = format!("NODEWRIGHT_JOIN={taken} {http}");
        for (options, status, expected) in [
            (format!("--listen 0.0.0.0:0 {joins}"), 2, ["--listen 0.0.0.0:0: others can reach", "fix: --secret-file"]),
            (format!("-c open.toml {joins}"), 2, ["open.toml: listen = \"0.0.0.0:0\": others", "fix: secret_file = "]),
            (format!("-c typo.toml {http}"), 2, ["typo.toml: unknown key 'lisen'", "did you mean 'listen'"]),
            (format!("NODEWRIGHT_SECRET_FILE=none {local}"), 2, ["NODEWRIGHT_SECRET_FILE=none: ", "keygen"]),
            (format!("--advertise none {local}"), 2, ["--advertise none: ", "fix: --advertise 127"]),
            (format!("--key-file token --listen 127.0.0.1:0 {joins}"), 2, ["--key-file token: ", "fix: --secret-file"]),
            (format!("--heartbeat 0s {local}"), 2, ["--heartbeat 0ms: ", "fix: --heartbeat 500ms"]),
            (format!("--exclude-after 1ms {local}"), 2, ["--exclude-after 1ms: ", "fix: --exclude-after 30s"]),
            (
                format!("--listen 127.0.0.1:0 --secret-file secret --token-file token --http {taken}"),
                2,
                ["1. --http 127", "fix: --http 127"],
            ),
            (
                format!("--listen {taken} --secret-file secret {http}"),
                1,
                ["cannot listen on", "choose another with --listen host:port"],
            ),
        ] {
            let line = format!("{command} --name alpha --dir data {options}");
            let output = site.run(&line);
            assert_eq!(output.status.code(), Some(status), "{line}: {}", said(&output));
            assert!(expected.iter().all(|text| said(&output).contains(text)), "{line}: {}", said(&output));
        }
    });
}

#[test]
fn each_command_refuses_what_its_service_cannot_do() {
    let site = Site::new();
    let wildcard = "--secret-file secret --listen 0.0.0.0:7000 --peers 127.0.0.2:7000,127.0.0.3:7000";
    for (line, expected) in [
        ("docs serve", "--dir is missing"),
        ("ring serve --dir data", "--listen is missing"),
        ("stego serve --dir data", "--listen is missing"),
        ("ring serve --dir data --listen 127.0.0.1:0 --replicas 9", "--replicas 9: a part has 1 to 8 copies"),
        ("ring serve --dir data --listen 127.0.0.1:0 --wait-time 0s", "--wait-time 0ms: "),
        ("ring serve --dir data --listen 127.0.0.1:0 --http-token-file token", "has no effect without --http"),
        ("ring join 127.0.0.1:1 --dir data --listen 127.0.0.1:0 --token-file none", "--token-file none: "),
        ("ring join 127.0.0.1:1 --dir data --listen 127.0.0.1:0 -- --token-file none", "--token-file none: "),
        ("docs serve --dir data --collections a/b", "--collections a/b: "),
        ("docs serve --dir data --http 0.0.0.0:0", "fix: --token-file http.token, or a loopback address"),
        ("cloud serve --dir data --http 127.0.0.1:0", "fix: --token-file"),
        ("cloud serve --dir data --allow-origin http://a.example", "--allow-origin has no effect without --http"),
        (&format!("ring serve --dir data {wildcard}"), "add --advertise HOST:PORT"),
    ] {
        let output = site.run(line);
        assert_eq!(output.status.code(), Some(2), "{line}: {}", said(&output));
        assert!(said(&output).contains(expected), "{line}: {}", said(&output));
    }
}

#[test]
fn a_ring_knows_a_node_by_its_advertised_address() {
    let (site, port) = (Site::new(), Port::keep());
    let (listen, advertised) = (port.address, format!("localhost:{}", port.address.port()));
    let _server = site.start(&format!("ring serve --dir data --listen {listen} --advertise {advertised}"));
    site.until(&format!("ring whatif {advertised} --at {listen}"), 0, "");
    assert!(!site.run(&format!("ring whatif {listen} --at {listen}")).status.success());
}

#[test]
fn a_server_under_nohup_outlives_its_terminal() {
    let (site, port) = (Site::new(), Port::keep());
    let mut nohup = Command::new("nohup");
    nohup.args([
        env!("CARGO_BIN_EXE_nodewright"),
        "docs",
        "serve",
        "--insecure",
        "--dir",
        "data",
        "--http",
        &port.address.to_string(),
    ]);
    let mut server = Server(nohup.current_dir(site.0.path("")).stdout(Stdio::null()).spawn().unwrap());
    let pid = Pid::from_child(&server.0);
    let threads = || std::fs::read_dir(format!("/proc/{}/task", server.0.id())).unwrap().flatten();
    wait::eventually("the handler", || {
        threads().any(|it| std::fs::read_to_string(it.path().join("comm")).is_ok_and(|name| name.trim() == "ctrl-c"))
    });
    site.until(&format!("docs create first --at {}", port.address), 0, "");
    kill_process(pid, Signal::HUP).unwrap();
    site.until(&format!("docs create second --at {}", port.address), 0, "");
    kill_process(pid, Signal::TERM).unwrap();
    assert!(server.0.wait().unwrap().success());
}
