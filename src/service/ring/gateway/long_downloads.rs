//! Knows the files that clients are downloading through this gateway.

use crate::service::ring::name::FileName;
use crate::service::ring::part_layout::BLOCK_BYTES;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The number of running downloads of each file. Clones share the numbers.
#[derive(Clone, Default)]
pub(super) struct LongDownloads(Arc<Mutex<BTreeMap<FileName, usize>>>);

/// Counts as one download until it is dropped.
pub(super) struct LongDownload {
    all: LongDownloads,
    name: FileName,
}

impl LongDownloads {
    /// Returns `None` for at most one block: the node that the name selects may have the whole of such a file.
    pub(super) fn begin(&self, name: &FileName, bytes: u64) -> Option<LongDownload> {
        (bytes > BLOCK_BYTES).then(|| {
            *self.counts().entry(name.clone()).or_default() += 1;
            LongDownload { all: self.clone(), name: name.clone() }
        })
    }

    pub(super) fn contains(&self, name: &FileName) -> bool {
        self.counts().contains_key(name)
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<FileName, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for LongDownload {
    fn drop(&mut self) {
        let mut counts = self.all.counts();
        if let Some((name, count @ 2..)) = counts.remove_entry(&self.name) {
            counts.insert(name, count - 1);
        }
    }
}
