//! Progress of a client: a bar on a terminal, else a line from time to time.

use super::send_report::SentRequest;
use crate::cli::progress::styled_bar;
use crate::cli::terminal::Terminal;
use flume::{Receiver, RecvTimeoutError};
use indicatif::ProgressBar;
use std::time::{Duration, Instant};

/// Interval between progress lines if no bar is shown.
const LINE_EVERY: Duration = Duration::from_secs(10);
/// Time between two updates of the bar's clock.
const TICK: Duration = Duration::from_secs(1);

/// Shows how many requests have ended.
pub(super) struct SendProgress<'t> {
    terminal: &'t Terminal,
    bar: ProgressBar,
    total: u64,
    begun: Instant,
    shown: Instant,
}

impl<'t> SendProgress<'t> {
    /// Starts the progress display.
    pub(super) fn new(total: u64, terminal: &'t Terminal) -> Self {
        let bar = styled_bar(Some(total), "{bar:40} {pos}/{len} {msg} {elapsed}", false);
        bar.enable_steady_tick(TICK);
        if bar.is_hidden() {
            terminal.complain(&format!("sending {total} requests"));
        }
        let begun = Instant::now();
        SendProgress { terminal, bar, total, begun, shown: begun }
    }

    /// Waits for the next result, and returns `None` after the last one. The inner value is `None` if it is
    /// time to show the progress again.
    pub(super) fn wait(&self, results: &Receiver<(u64, SentRequest)>) -> Option<Option<(u64, SentRequest)>> {
        match results.recv_timeout(LINE_EVERY) {
            Ok(result) => Some(Some(result)),
            Err(RecvTimeoutError::Timeout) => Some(None),
            Err(RecvTimeoutError::Disconnected) => None,
        }
    }

    /// Shows how many requests have ended, and how.
    pub(super) fn show(&mut self, ended: u64, summary: &str) {
        self.bar.set_position(ended);
        self.bar.set_message(summary.to_string());
        if self.bar.is_hidden() && self.shown.elapsed() >= LINE_EVERY {
            self.shown = Instant::now();
            let seconds = self.begun.elapsed().as_secs();
            self.terminal.complain(&format!("{ended} of {} requests after {seconds} s: {summary}", self.total));
        }
    }

    /// Removes the bar.
    pub(super) fn end(&self) {
        self.bar.finish_and_clear();
    }
}
