//! Works on many files at once, with one progress bar and one summary.

use super::target::RingTarget;
use super::transfer::{CopyCounts, progress};
use crate::base::words::{counted, number, size};
use crate::cli::CliError;
use crate::cli::several::Outcomes;
use crate::service::ring::text::ClientError;
use crate::service::ring::text::client_replies::FileStat;
use crate::service::ring::text::reply::{ErrorCode, error_with_code};
use indicatif::ProgressBar;
use serde_json::Value;
use std::borrow::Cow;
use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// Options for folders
#[derive(clap::Args)]
pub(super) struct FolderArgs {
    /// Take folders with everything in them
    #[arg(long, short)]
    pub(super) recursive: bool,
    /// Number of files at once; default: 16
    #[arg(long, short, requires = "recursive", value_name = "N", value_parser = clap::value_parser!(u8).range(1..=64))]
    jobs: Option<u8>,
}

/// A file that a command works on.
pub(super) trait Job: Sync {
    /// The name by which the user knows the file.
    fn name(&self) -> Cow<'_, str>;
    fn bytes(&self) -> u64;
}

/// A file of the ring's list.
pub(super) struct Listed {
    pub(super) name: String,
    pub(super) stat: FileStat,
}

impl Listed {
    /// Returns the files whose names begin with `prefix`, sorted. A folder without files does not exist.
    pub(super) fn in_folder(target: &RingTarget<'_>, prefix: &str) -> Result<Vec<Self>, CliError> {
        let listed = |(name, stat)| Listed { name, stat };
        let files: Vec<_> =
            target.or_fail(target.client.list(prefix).map(|row| Ok(listed(row?.into_stat()))).collect())?;
        if files.is_empty() && !prefix.is_empty() {
            let advice = "`nodewright ring list --by-folder` shows the folders, and a single file needs no -r";
            let text = format!("no name begins with '{prefix}' (nothing was done): {advice}");
            return target.or_fail(Err(error_with_code(ErrorCode::NotFound, &text).into()));
        }
        Ok(files)
    }
}

impl Job for Listed {
    fn name(&self) -> Cow<'_, str> {
        self.name.as_str().into()
    }

    fn bytes(&self) -> u64 {
        self.stat.size
    }
}

/// What became of a file, with its line for `--json`. If the line has `copies`, the summary shows them.
pub(super) enum Done {
    Changed(Value),
    Equal(Value),
}

/// One file's share of the progress bar.
pub(super) struct FileProgress<'b> {
    bar: &'b ProgressBar,
    bytes: u64,
    shown: Cell<u64>,
}

impl FileProgress<'_> {
    /// Shows that so many bytes are done. The bar never goes back, also if a transfer begins again.
    pub(super) fn reach(&self, bytes: u64) {
        let bytes = bytes.min(self.bytes).max(self.shown.get());
        self.bar.inc(bytes - self.shown.replace(bytes));
    }
}

/// Runs `work` for all jobs until `is_stopped`, and reports the outcomes. `verb` is a word such as "stored".
pub(super) fn run<J: Job>(
    (target, args): (&RingTarget<'_>, &FolderArgs),
    (jobs, verb): (&[J], &str),
    is_stopped: impl Fn() -> bool + Sync,
    work: impl Fn(&J, &FileProgress<'_>) -> Result<Done, ClientError> + Sync,
) -> Result<(), CliError> {
    let bar = progress(Some(jobs.iter().map(J::bytes).fold(0, u64::saturating_add)), verb, target.json);
    let (next, must_stop, workers) = (AtomicUsize::new(0), AtomicBool::new(false), args.jobs.unwrap_or(16));
    let (mut outcomes, mut files, mut bytes, mut equal) = (Outcomes::new(jobs.len(), "file"), 0, 0, 0);
    let mut copies = CopyCounts::default();
    std::thread::scope(|scope| {
        let (sender, ended) = flume::bounded(workers.into());
        for sender in std::iter::repeat_n(sender, workers.into()) {
            let (bar, next, must_stop, is_stopped, work) = (&bar, &next, &must_stop, &is_stopped, &work);
            scope.spawn(move || {
                while !must_stop.load(Ordering::Relaxed)
                    && !is_stopped()
                    && let Some(job) = jobs.get(next.fetch_add(1, Ordering::Relaxed))
                {
                    let share = FileProgress { bar, bytes: job.bytes(), shown: Cell::new(0) };
                    let done = work(job, &share);
                    share.reach(job.bytes());
                    must_stop.fetch_or(done.as_ref().is_err_and(concerns_all), Ordering::Relaxed);
                    let _ = sender.send((job, done)); // the receiver stays until all senders are gone
                }
            });
        }
        for (count, (job, done)) in (1..).zip(ended) {
            bar.set_message(format!("{}/{} files", number(count), number(jobs.len() as u64)));
            // Ctrl-C makes the reads of local files fail. These files count as not tried.
            if is_stopped() && matches!(done, Err(ClientError::Local(_))) {
                continue;
            }
            let name = job.name();
            let report = match outcomes.add(&name, done.map_err(|error| target.failed(&error, Some(&name)))) {
                Ok(Done::Changed(report)) => {
                    (files, bytes) = (files + 1, bytes + job.bytes());
                    report
                }
                Ok(Done::Equal(report)) => {
                    equal += 1;
                    report
                }
                Err(error) => {
                    bar.suspend(|| target.terminal.complain(&error.message));
                    continue;
                }
            };
            report["copies"].as_u64().into_iter().for_each(|real| copies.add(real));
            if target.json {
                target.terminal.json(&report);
            }
        }
    });
    bar.finish_and_clear();
    if !target.json {
        let equal = if equal > 0 { format!(", {} equal", number(equal)) } else { String::new() };
        target.terminal.line(&format!(
            "{} {verb} ({}){equal}{}",
            counted(files, "file"),
            size(bytes),
            copies.summary()
        ));
    }
    copies.note_shortfall(target);
    match is_stopped() {
        true => Err(CliError::interrupted(format!(
            "interrupted: {}; repeat the command to continue",
            outcomes.summary("done")
        ))),
        false => outcomes.finish("done", "remove the causes, and repeat the command"),
    }
}

/// Returns whether the other files would fail in the same way.
fn concerns_all(error: &ClientError) -> bool {
    let is_denied = matches!(error, ClientError::Denied(_)) || error.code() == Some(ErrorCode::Auth);
    is_denied || error.is_temporary() && !error.lacks_part()
}
