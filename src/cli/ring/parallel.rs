//! Transfers many files at once, with one progress bar and one sum.

use super::target::RingTarget;
use super::transfer::progress;
use crate::cli::CliError;
use crate::cli::several::Outcomes;
use crate::service::ring::text::ClientError;
use crate::service::ring::text::reply::ErrorCode;
use crate::words::{counted, number, size};
use indicatif::ProgressBar;
use serde_json::Value;
use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// Options for folders
#[derive(clap::Args)]
pub(super) struct FolderArgs {
    /// Take folders with everything in them, and skip files that are equal
    #[arg(long, short)]
    pub(super) recursive: bool,
    /// Number of files that are transferred at once; default: 16
    #[arg(long, short, requires = "recursive", value_name = "N", value_parser = clap::value_parser!(u8).range(1..=64))]
    jobs: Option<u8>,
}

/// A file that is to be transferred.
pub(super) trait Job: Sync {
    /// The name by which the user knows the file.
    fn name(&self) -> std::borrow::Cow<'_, str>;
    fn bytes(&self) -> u64;
}

/// What became of a file, with its line for `--json`.
pub(super) enum Done {
    Transferred(Value),
    Equal(Value),
}

/// One file's share of the progress bar.
pub(super) struct Share<'b> {
    bar: &'b ProgressBar,
    bytes: u64,
    shown: Cell<u64>,
}

impl Share<'_> {
    /// Shows that so many bytes are done. The bar never goes back, also if a transfer begins again.
    pub(super) fn reach(&self, bytes: u64) {
        let bytes = bytes.min(self.bytes).max(self.shown.get());
        self.bar.inc(bytes - self.shown.replace(bytes));
    }
}

/// Runs `work` for all jobs until `is_stopped`, and reports the outcomes. `verb` is "stored" or "fetched".
pub(super) fn run<J: Job>(
    (target, args): (&RingTarget<'_>, &FolderArgs),
    (jobs, verb): (&[J], &str),
    is_stopped: impl Fn() -> bool + Sync,
    work: impl Fn(&J, &Share<'_>) -> Result<Done, ClientError> + Sync,
) -> Result<(), CliError> {
    let bar = progress(Some(jobs.iter().map(J::bytes).fold(0, u64::saturating_add)), verb, target.json);
    let (next, is_hopeless, workers) = (AtomicUsize::new(0), AtomicBool::new(false), args.jobs.unwrap_or(16));
    let (mut outcomes, mut files, mut bytes, mut equal) = (Outcomes::new(jobs.len(), "file"), 0, 0, 0);
    std::thread::scope(|scope| {
        let (sender, ended) = flume::bounded(workers.into());
        for sender in std::iter::repeat_n(sender, workers.into()) {
            let (bar, next, is_hopeless, is_stopped, work) = (&bar, &next, &is_hopeless, &is_stopped, &work);
            scope.spawn(move || {
                while !is_hopeless.load(Ordering::Relaxed)
                    && !is_stopped()
                    && let Some(job) = jobs.get(next.fetch_add(1, Ordering::Relaxed))
                {
                    let share = Share { bar, bytes: job.bytes(), shown: Cell::new(0) };
                    let done = work(job, &share);
                    share.reach(job.bytes());
                    is_hopeless.fetch_or(done.as_ref().is_err_and(concerns_all), Ordering::Relaxed);
                    let _ = sender.send((job, done)); // the receiver stays until all senders are gone
                }
            });
        }
        for (count, (job, done)) in (1..).zip(ended) {
            bar.set_message(format!("{}/{} files", number(count), number(jobs.len() as u64)));
            // A stop fails the files that are being read.
            if is_stopped() && matches!(done, Err(ClientError::Local(_))) {
                continue;
            }
            let name = job.name();
            let told = match outcomes.add(&name, done.map_err(|error| target.failed(&error, Some(&name)))) {
                Ok(Done::Transferred(told)) => {
                    (files, bytes) = (files + 1, bytes + job.bytes());
                    told
                }
                Ok(Done::Equal(told)) => {
                    equal += 1;
                    told
                }
                Err(error) => {
                    bar.suspend(|| target.terminal.complain(&error.message));
                    continue;
                }
            };
            if target.json {
                target.terminal.json(&told);
            }
        }
    });
    bar.finish_and_clear();
    if !target.json {
        target.terminal.line(&format!("{} {verb} ({}), {} equal", counted(files, "file"), size(bytes), number(equal)));
    }
    match is_stopped() {
        true => {
            Err(CliError::interrupted(format!("interrupted: {}; repeat the command to continue", outcomes.sum("done"))))
        }
        false => outcomes.finish("done", "repeat the command to continue"),
    }
}

/// Returns whether the other files would fail in the same way. A part without a copy concerns only its file.
fn concerns_all(error: &ClientError) -> bool {
    let lacks_part = matches!(error, ClientError::Refused(why) if why.text.starts_with("part "));
    error.is_temporary() && !lacks_part
        || matches!(error, ClientError::Denied(_))
        || error.code() == Some(ErrorCode::Auth)
}
