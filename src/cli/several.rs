//! Commands that work on several files. One bad file does not stop the others.

use super::CliError;
use super::terminal::Terminal;
use crate::words::counted;

/// The exit status of a request that may have been done.
const UNKNOWN: u8 = 3;
/// The exit status if no node answers. Each further file would wait as long, in vain.
const UNREACHABLE: u8 = 4;

/// The outcomes of the files of one command.
pub(super) struct Outcomes<'t> {
    terminal: &'t Terminal,
    total: usize,
    done: usize,
    failed: usize,
    /// The exit status so far: that of the first failure, unless an outcome is unknown.
    status: u8,
}

impl<'t> Outcomes<'t> {
    pub(super) fn new(total: usize, terminal: &'t Terminal) -> Self {
        Outcomes { terminal, total, done: 0, failed: 0, status: 0 }
    }

    /// Counts the outcome for the file `name`, and prints an error. Returns whether the next file is worth a try.
    pub(super) fn add(&mut self, name: &str, outcome: Result<(), CliError>) -> bool {
        let Err(CliError { status, message }) = outcome else {
            self.done += 1;
            return true;
        };
        let is_clear = self.total == 1 || message.is_empty() || message.contains(name);
        self.terminal.complain(&if is_clear { message } else { format!("{name}: {message}") });
        self.failed += 1;
        if self.status == 0 || status == UNKNOWN {
            self.status = status;
        }
        status != UNREACHABLE
    }

    /// Returns a sentence such as "2 of 5 files stored, 1 failed, 2 not tried". `done` is its verb.
    pub(super) fn sum(&self, done: &str) -> String {
        let rest = [(self.failed, "failed"), (self.total - self.done - self.failed, "not tried")];
        let rest = rest.into_iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!(", {count} {what}"));
        format!("{} of {} {done}{}", self.done, counted(self.total as u64, "file"), String::from_iter(rest))
    }

    /// Returns the result of the command. After a failure, the message has the sum and `advice`.
    pub(super) fn finish(self, done: &str, advice: &str) -> Result<(), CliError> {
        match (self.status, self.total) {
            (0, _) => Ok(()),
            (status, 1) => Err(CliError { status, message: String::new() }),
            (status, _) => Err(CliError { status, message: format!("{}: {advice}", self.sum(done)) }),
        }
    }
}
