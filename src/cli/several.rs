//! Commands that work on several files, pictures or requests. One bad item does not stop the others.

use super::CliError;
use crate::base::words::counted;

/// The exit status of a request that may have been done.
const UNKNOWN: u8 = 3;
/// The exit status if no node answers. The command then stops, because each further item would wait for the same
/// timeout.
const UNREACHABLE: u8 = 4;

/// The outcomes of the items of one command.
pub(super) struct Outcomes {
    /// The name of one item, such as "file".
    noun: &'static str,
    total: usize,
    done: usize,
    failed: usize,
    unknown: usize,
    /// The exit status so far: that of the first failure, unless an outcome is unknown.
    status: u8,
    must_stop: bool,
}

impl Outcomes {
    pub(super) fn new(total: usize, noun: &'static str) -> Self {
        Outcomes { noun, total, done: 0, failed: 0, unknown: 0, status: 0, must_stop: false }
    }

    /// Counts the outcome for the item `name`. Returns the outcome, with an error that names the item.
    pub(super) fn add<T>(&mut self, name: &str, outcome: Result<T, CliError>) -> Result<T, CliError> {
        self.done += usize::from(outcome.is_ok());
        outcome.map_err(|CliError { status, message }| {
            *(if status == UNKNOWN { &mut self.unknown } else { &mut self.failed }) += 1;
            if self.status == 0 || status == UNKNOWN {
                self.status = status;
            }
            self.must_stop = status == UNREACHABLE;
            let is_clear = message.is_empty() || message.contains(name);
            CliError { status, message: if is_clear { message } else { format!("{name}: {message}") } }
        })
    }

    /// Returns whether the next item is worth a try.
    pub(super) fn should_continue(&self) -> bool {
        !self.must_stop
    }

    /// Returns a sentence such as "2 of 5 files stored, 1 failed, 2 not tried". `done` is its verb.
    pub(super) fn summary(&self, done: &str) -> String {
        let rest = [
            (self.failed, "failed"),
            (self.unknown, "with an unknown outcome"),
            (self.total - self.done - self.failed - self.unknown, "not tried"),
        ];
        let rest = rest.into_iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!(", {count} {what}"));
        format!("{} of {} {done}{}", self.done, counted(self.total as u64, self.noun), String::from_iter(rest))
    }

    /// Returns the result of the command. After a failure, the message has the summary and `advice`.
    pub(super) fn finish(self, done: &str, advice: &str) -> Result<(), CliError> {
        match (self.status, self.total) {
            (0, _) => Ok(()),
            (status, 1) => Err(CliError { status, message: String::new() }),
            (status, _) => Err(CliError { status, message: format!("{}: {advice}", self.summary(done)) }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_goes_on_after_a_refusal_but_not_without_the_cluster() {
        let end = |statuses: &[u8]| {
            let mut outcomes = Outcomes::new(statuses.len(), "file");
            for &status in statuses {
                let outcome = if status == 0 { Ok(()) } else { Err(CliError { status, message: "no".into() }) };
                assert!(outcomes.add("a", outcome).err().is_none_or(|error| error.message == "a: no"));
                if !outcomes.should_continue() {
                    break;
                }
            }
            outcomes.finish("done", "repeat").err().map(|error| format!("{} {}", error.status, error.message))
        };
        assert_eq!((end(&[0, 0]), end(&[1]).as_deref()), (None, Some("1 ")));
        assert_eq!(end(&[2, 0, 1]).as_deref(), Some("2 1 of 3 files done, 2 failed: repeat"));
        assert_eq!(
            end(&[1, 3, 0]).as_deref(),
            Some("3 1 of 3 files done, 1 failed, 1 with an unknown outcome: repeat")
        );
        assert_eq!(end(&[0, 4, 0]).as_deref(), Some("4 1 of 3 files done, 1 failed, 1 not tried: repeat"));
    }
}
