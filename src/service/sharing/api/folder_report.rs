//! What the watcher of the folder tells the peer's other threads.

use super::folder_plan::{FileContent, FolderHistory};
use crate::service::sharing::identity::PictureId;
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
    history: FolderHistory,
}

impl FolderReport {
    pub(super) fn status(&self) -> FolderStatus {
        self.lock().status.clone()
    }

    /// Returns whether the folder has the file of this picture.
    pub(super) fn has_file(&self, picture: PictureId, source: SourceFile) -> bool {
        let folder = self.lock();
        folder.files.get(&source.name) == Some(&FileContent::Read(folder.history.present(picture, source).content))
    }

    pub(super) fn set_files(&self, files: BTreeMap<u64, FileContent>, history: &FolderHistory) {
        let mut folder = self.lock();
        (folder.files, folder.history) = (files, history.clone());
    }

    pub(super) fn change_status<T>(&self, change: impl FnOnce(&mut FolderStatus) -> T) -> T {
        change(&mut self.lock().status)
    }

    fn lock(&self) -> MutexGuard<'_, ReportedFolder> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
