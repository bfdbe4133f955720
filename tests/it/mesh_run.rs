//! Runs `nodewright mesh` until its output shows enough, and then ends it as Ctrl-C does.

use crate::wait;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};

/// A running mesh; killed with its nodes when dropped.
pub(crate) struct MeshRun {
    child: Child,
    lines: Receiver<String>,
    printed: Printed,
}

/// The output of a mesh so far.
#[derive(Default)]
pub(crate) struct Printed {
    pub(crate) text: String,
    /// The lines that are JSON.
    pub(crate) reports: Vec<Value>,
}

impl MeshRun {
    pub(crate) fn start(args: &[&str]) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_nodewright"));
        command.args(["mesh", "--for", "60m"]).args(args).stdin(Stdio::null()).stdout(Stdio::piped());
        let mut child = command.spawn().expect("the command starts");
        let (stdout, (sender, lines)) = (BufReader::new(child.stdout.take().expect("piped")), channel());
        std::thread::spawn(move || stdout.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        MeshRun { child, lines, printed: Printed::default() }
    }

    /// Stops the mesh as soon as `is_enough` holds, and checks its exit status. Returns the whole output.
    #[track_caller]
    pub(crate) fn until(mut self, what: &str, is_enough: impl Fn(&Printed) -> bool) -> Printed {
        wait::until(what, || {
            self.lines.try_iter().for_each(|line| self.printed.add(&line));
            assert_eq!(self.child.try_wait().expect("a child"), None, "it ended before: {what}\n{}", self.printed.text);
            if is_enough(&self.printed) { Ok(()) } else { Err(self.printed.text.clone()) }
        });
        kill_process(Pid::from_child(&self.child), Signal::INT).expect("it runs");
        self.lines.iter().for_each(|line| self.printed.add(&line));
        assert_eq!(self.child.wait().expect("it ends").code(), Some(0), "{}", self.printed.text);
        std::mem::take(&mut self.printed)
    }
}

impl Drop for MeshRun {
    fn drop(&mut self) {
        let _ = self.child.kill(); // it may have ended
        let _ = self.child.wait();
    }
}

impl Printed {
    fn add(&mut self, line: &str) {
        self.text.extend([line, "\n"]);
        self.reports.extend(serde_json::from_str::<Value>(line));
    }

    /// Returns the last value of a counter, `broadcasts` or `delivered`, for the newest incarnation of each node.
    pub(crate) fn counters(&self, counter: &str) -> BTreeMap<&str, u64> {
        let mut last = BTreeMap::new();
        for report in self.reports.iter().filter(|it| it["event"] == "up" || it["event"] == "status") {
            last.insert(report["node"].as_str().expect("a name"), report[counter].as_u64().unwrap_or(0));
        }
        last
    }

    /// Returns the sum of [`Printed::counters`].
    pub(crate) fn total(&self, counter: &str) -> u64 {
        self.counters(counter).values().sum()
    }

    /// Whether the newest incarnation of `node` has delivered a message of another node.
    pub(crate) fn hears_others(&self, node: &str) -> bool {
        self.counters("delivered").get(node) > self.counters("broadcasts").get(node)
    }

    /// Whether `node` has started a second time, and hears others again.
    pub(crate) fn is_back(&self, node: &str) -> bool {
        self.reports.iter().filter(|it| it["node"] == node && it["event"] == "up").count() > 1
            && self.hears_others(node)
    }
}
