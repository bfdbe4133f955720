//! Tracing of a run. Each node records its own trace, and this process records the injected faults. All traces are
//! merged at the end.

use crate::base::id::Incarnation;
use crate::base::trace::{TimeBase, Trace, TraceEnd, TraceEvent, TraceHeader, TraceRecord};
use crate::cli::{CliError, traces};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

/// Trace locations and injected faults of a run.
pub(super) struct Tracing {
    /// Output file for the merged trace; `None` if the user gave a directory.
    file: Option<PathBuf>,
    dir: PathBuf,
    epoch_unix_ns: u64,
    marks: Vec<TraceRecord>,
    /// The newest incarnation of each node.
    pub(super) incarnations: Vec<Option<Incarnation>>,
}

/// Trace file for the injected faults.
const PLAN: &str = "plan.trace";

impl Tracing {
    /// Prepares tracing. If `path` is an existing directory, the nodes write their traces there. Otherwise they write
    /// below `dir`, and `path` is the file for the merged trace.
    pub(super) fn new(path: &Path, dir: &Path, nodes: usize) -> Result<Self, CliError> {
        let (file, dir) = match path.is_dir() {
            true => (None, path.to_path_buf()),
            false => (Some(path.to_path_buf()), dir.join("traces")),
        };
        std::fs::create_dir_all(&dir).map_err(|error| CliError::usage(format!("{}: {error}", dir.display())))?;
        Ok(Tracing { file, dir, epoch_unix_ns: unix_ns(), marks: Vec::new(), incarnations: vec![None; nodes] })
    }

    /// Returns the directory for the nodes' traces.
    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Records a fault that was just injected into `node`.
    pub(super) fn mark(&mut self, node: usize, what: TraceEvent) {
        if let Some(incarnation) = self.incarnations[node] {
            let at = unix_ns().saturating_sub(self.epoch_unix_ns);
            self.marks.push(TraceRecord { at, incarnation, what });
        }
    }

    /// Writes the injected faults and, if requested, the merged trace. Returns the path and the number of records.
    pub(super) fn finish(self) -> Result<(PathBuf, usize), CliError> {
        let mut header = TraceHeader::new(TimeBase::Wall, self.epoch_unix_ns, "faults injected by nodewright mesh");
        header.command = Some(command_line());
        let plan = Trace { header, records: self.marks, tail: TraceEnd::Finished };
        traces::save(&plan, &self.dir.join(PLAN))?;
        let (whole, _) = traces::load(std::slice::from_ref(&self.dir))?;
        let records = whole.records.len();
        match self.file {
            Some(file) => traces::save(&whole, &file).map(|()| (file, records)),
            None => Ok((self.dir, records)),
        }
    }
}

/// Returns the arguments of this process as a shell command.
fn command_line() -> String {
    let words = std::env::args_os().skip(1).map(|word| {
        let word = word.to_string_lossy();
        let plain = word.chars().all(|letter| letter.is_alphanumeric() || "-_./@,:=".contains(letter));
        if plain { format!(" {word}") } else { format!(" '{}'", word.replace('\'', r"'\''")) }
    });
    format!("nodewright{}", words.collect::<String>())
}

fn unix_ns() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}
