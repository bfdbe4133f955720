//! Saves, finds and merges trace files.

use super::CliError;
use super::output_file::{OutputFile, protect_input, unwritten};
use crate::base::id::Incarnation;
use crate::base::text::Decoder;
use crate::base::trace::{TimeBase, Trace, TraceEvent, merge};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Write};
use std::path::{Path, PathBuf};

/// Extension of traces in a directory.
pub const EXTENSION: &str = "trace";

/// Writes `trace` to `path` through a temporary file, so that `path` never contains a partial trace.
pub fn save(trace: &Trace, path: &Path) -> Result<(), CliError> {
    replace(path, |out| trace.save(out).map(drop))
}

/// Atomically replaces `path` with the output of `write`.
pub fn replace(path: &Path, write: impl FnOnce(&mut dyn Write) -> std::io::Result<()>) -> Result<(), CliError> {
    let written = OutputFile::create(path, |path| path.with_added_extension("part")).and_then(|mut out| {
        write(&mut out)?;
        out.finish()
    });
    written.map_err(|error| unwritten(path, &error))
}

/// Loads the traces at `paths` (a directory stands for all `*.trace` in it)
/// and merges them. Equal traces count once. Also returns the empty files of the directories, which are left out.
pub fn load(paths: &[PathBuf]) -> Result<(Trace, Vec<PathBuf>), CliError> {
    let (mut files, mut empty): (Vec<PathBuf>, Vec<PathBuf>) = Default::default();
    for path in paths {
        if !path.is_dir() {
            files.push(path.clone());
            continue;
        }
        let wrong = |error| CliError::usage(format!("{}: {error}", path.display()));
        let before = files.len();
        for entry in std::fs::read_dir(path).map_err(wrong)? {
            let file = entry.map_err(wrong)?.path();
            if file.extension().is_none_or(|extension| extension != EXTENSION) {
                continue;
            }
            // A node that is killed at its start leaves such a file.
            match file.metadata().is_ok_and(|it| it.len() == 0) {
                true => {
                    log::warn!("{} is empty, and is left out", file.display());
                    empty.push(file);
                }
                false => files.push(file),
            }
        }
        if files.len() == before {
            return Err(CliError::usage(format!("{}: there is no *.{EXTENSION} in it", path.display())));
        }
        files[before..].sort();
    }
    let (mut traces, mut recorded) = (Vec::new(), BTreeMap::<Incarnation, &Path>::new());
    for file in &files {
        let trace: Trace = read(file)?;
        if traces.contains(&trace) {
            continue;
        }
        let is_live: bool = trace.header.clock == TimeBase::Wall;
        // Two recordings of one incarnation would look like duplicated messages.
        for start in trace.records.iter().filter(|record| is_live && matches!(record.what, TraceEvent::Started { .. }))
        {
            if let Some(other) = recorded.insert(start.incarnation, file).filter(|other| other != file) {
                return Err(CliError::usage(format!(
                    "{} and {} record the same node at the same time (nothing was done): name either a merged trace \
                     or its parts",
                    other.display(),
                    file.display()
                )));
            }
        }
        traces.push(trace);
    }
    Ok((merge(traces).map_err(CliError::usage)?, empty))
}

fn read(path: &Path) -> Result<Trace, CliError> {
    protect_input(path);
    let file = File::open(path).map_err(|error| CliError::usage(format!("{}: {error}", path.display())))?;
    Trace::load(BufReader::new(Decoder::lossy(file)))
        .map_err(|error| CliError::usage(format!("{}, {error}", path.display())))
}
