//! Tells the replicated log those facts about its files that disk operations do not.

use crate::protocol::replicated_log::{FileFacts, NAME};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

/// The files of the log in a node's directory.
pub(crate) struct LogFiles(PathBuf);

impl LogFiles {
    pub(crate) fn of(node_dir: &Path) -> Self {
        LogFiles(node_dir.join(NAME))
    }
}

impl FileFacts for LogFiles {
    /// A move within one file system keeps this time. Linux lets no program set it.
    fn created(&self, name: &str) -> Option<u64> {
        let created = fs::metadata(self.0.join(name)).and_then(|file| file.created()).ok()?;
        u64::try_from(created.duration_since(UNIX_EPOCH).ok()?.as_nanos()).ok()
    }

    fn bytes_in(&self, folder: &str) -> u64 {
        bytes_below(&self.0.join(folder))
    }
}

fn bytes_below(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let sized = entries.filter_map(|entry| Some((entry.metadata().ok()?, entry)));
    sized.map(|(facts, entry)| if facts.is_dir() { bytes_below(&entry.path()) } else { facts.len() }).sum()
}
