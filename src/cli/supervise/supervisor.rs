//! The nodes of one command: starts them, notices their end, and starts them again by the command's rule.

use super::respawn::Respawn;
use super::{Supervised, log_tail};
use rustix::process::Signal;
use std::ffi::OsStr;
use std::io::{self, BufRead, BufReader};
use std::path::PathBuf;
use std::process::{ChildStdout, Command, ExitStatus};
use std::time::{Duration, Instant};

/// Interval between two calls of [`Supervisor::poll`].
pub const WATCH_INTERVAL: Duration = Duration::from_millis(100);

/// What happens to a child that ends by itself.
#[derive(Copy, Clone, Debug)]
pub enum Restart {
    Never,
    AtOnce,
    /// After growing pauses. A child that has ended more than `limit` times within two minutes waits for the time
    /// `then`, or stays down.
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

struct Child {
    name: String,
    command: Command,
    log: PathBuf,
    process: Option<Supervised>,
    /// Exists until the child is up. Receives a value after the child's first line.
    starting: Option<flume::Receiver<()>>,
    respawn: Respawn,
    again_at: Option<Instant>,
}

/// Child processes by their number; killed when dropped. Use it only on the main thread, because a child dies with the
/// thread that started it.
#[derive(Default)]
pub struct Supervisor {
    children: Vec<Child>,
}

impl Supervisor {
    /// Adds a child without starting it. Its standard error is appended to `log`. Returns its command.
    pub fn add(&mut self, name: impl Into<String>, command: Command, log: PathBuf) -> &mut Command {
        let (name, respawn) = (name.into(), Respawn::default());
        let child = Child { name, command, log, process: None, starting: None, respawn, again_at: None };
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
        self.children.iter_mut().try_for_each(Child::spawn)?;
        self.children.iter_mut().try_for_each(Child::wait_until_up)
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
    pub fn tell(&mut self, number: usize, line: &str) -> io::Result<()> {
        self.children[number].process.as_mut().map_or(Ok(()), |process| process.tell(line))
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
        super::stop(self.children.iter_mut().filter_map(|child| child.process.take()).collect());
    }
}

impl Child {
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

    /// Takes the next step in the child's life, if one is due.
    fn advance(&mut self, rule: Restart) -> Option<ChildEvent> {
        // A child that has ended right after its first line was up, so the line counts first.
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
            Restart::WithPauses { limit, then } => self.respawn.died(limit, now).or(then),
        };
        (self.process, self.again_at) = (None, again_in.map(|pause| now + pause));
        Some(ChildEvent::Ended { status, again_in, failure })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
