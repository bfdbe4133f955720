//! Commands that start other processes leave none behind, however they end.

use crate::wait::eventually;
use rustix::process::{Pid, Signal, kill_process};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

/// The running processes that `parent` has started, with their command lines.
pub(crate) fn children(parent: u32) -> BTreeMap<u32, String> {
    let all = std::fs::read_dir("/proc").expect("a list of processes").filter_map(Result::ok);
    let numbers = all.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let theirs = numbers.filter(|pid| {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
        fields.split_whitespace().nth(1) == Some(&parent.to_string())
    });
    theirs.map(|pid| (pid, command_line(pid))).collect()
}

/// Empty for a process that has ended.
fn command_line(pid: u32) -> String {
    std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default().replace('\0', " ")
}

pub(crate) struct Started {
    pub(crate) child: Child,
    pub(crate) dir: PathBuf,
}

impl Drop for Started {
    fn drop(&mut self) {
        let _ = self.child.kill(); // it may have ended
        let _ = self.child.wait();
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

/// Starts a command whose temporary files, and with `with_dir` its data, are in a folder of its own.
pub(crate) fn start(name: &str, args: &[&str], with_dir: bool) -> Started {
    let dir = std::env::temp_dir().join(format!("nodewright-left-{name}-{}", std::process::id()));
    std::fs::create_dir_all(&dir).expect("a directory");
    let benchmark = args.first() == Some(&"bench"); // benchmarks are in the laboratory's command
    let mut command =
        if benchmark { Command::new(nodewright_lab::built()) } else { Command::new(env!("CARGO_BIN_EXE_nodewright")) };
    command.args(args).env("TMPDIR", &dir);
    if with_dir {
        command.arg("--dir").arg(dir.join("data"));
    }
    let child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("the command starts");
    Started { child, dir }
}

/// Ends the command by `signal` once it has `count` processes, one of them with `last` in its command line.
#[track_caller]
fn leaves_none(name: &str, args: &[&str], with_dir: bool, (count, last): (usize, &str), signal: Signal) {
    let mut started = start(name, args, with_dir);
    let mut running = BTreeMap::new();
    eventually("the processes run", || {
        assert!(matches!(started.child.try_wait(), Ok(None)), "{name} ended by itself");
        running = children(started.child.id());
        // During `exec`, the command line is empty, like that of a process that has ended.
        running.retain(|_, line| !line.is_empty());
        running.len() >= count && running.values().any(|line| line.contains(last))
    });
    kill_process(Pid::from_child(&started.child), signal).expect("it runs");
    started.child.wait().expect("it ends");
    eventually("no process is left", || running.iter().all(|(pid, line)| command_line(*pid) != *line));
}

#[cfg(all(feature = "ring", feature = "http"))]
#[test]
fn a_ring_benchmark_that_is_terminated_leaves_no_gateway() {
    leaves_none("bench", &["bench", "ring", "--for", "10m"], false, (6, "gateway"), Signal::TERM);
}

#[test]
fn killed_commands_leave_no_process() {
    leaves_none("mesh", &["mesh", "--nodes", "2", "--for", "10m"], true, (2, "node"), Signal::KILL);
    #[cfg(feature = "http")]
    leaves_none("docs", &["docs", "up", "--nodes", "2"], true, (2, "docs serve"), Signal::KILL);
    #[cfg(all(feature = "ring", feature = "http"))]
    leaves_none(
        "ring",
        &["ring", "up", "--no-gateway", "--nodes", "3", "--base-port", "0"],
        true,
        (3, "ring serve"),
        Signal::KILL,
    );
    #[cfg(feature = "stego_service")]
    leaves_none("stego", &["stego", "up", "--servers", "2"], true, (2, "stego serve"), Signal::KILL);
}
