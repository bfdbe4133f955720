//! What the watcher of the folder tells the peer's other threads.

use super::folder_plan::FileContent;
use crate::service::sharing::peer::FolderStatus;
use crate::service::sharing::records::SourceFile;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Clones share one report. Only the watcher writes.
#[derive(Clone, Default, Debug)]
pub(super) struct FolderReport(Arc<Mutex<ReportedFolder>>);

#[derive(Default, Debug)]
struct ReportedFolder {
    status: FolderStatus,
    /// By the hash of the name.
    files: BTreeMap<u64, FileContent>,
}

impl FolderReport {
    pub(super) fn status(&self) -> FolderStatus {
        self.lock().status.clone()
    }

    /// Returns whether the folder has a file with this name and content.
    pub(super) fn has_file(&self, source: SourceFile) -> bool {
        self.lock().files.get(&source.name) == Some(&FileContent::Read(source.content))
    }

    pub(super) fn set_files(&self, files: BTreeMap<u64, FileContent>) {
        self.lock().files = files;
    }

    pub(super) fn change_status<T>(&self, change: impl FnOnce(&mut FolderStatus) -> T) -> T {
        change(&mut self.lock().status)
    }

    fn lock(&self) -> MutexGuard<'_, ReportedFolder> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
