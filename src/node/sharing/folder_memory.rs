//! Stores what the watched folder must remember across restarts.

use super::folder_plan::FolderHistory;
use super::profile_folder::replace;
use crate::service::sharing::error::SharingError;
use crate::service::sharing::invitation::{checked, with_checksum};
use crate::service::sharing::secret::encode;
use std::path::{Path, PathBuf};

const FILE: &str = "folder.history";

pub(super) struct FolderMemory {
    profile: PathBuf,
    history: FolderHistory,
}

impl FolderMemory {
    /// A missing or damaged file gives an empty history. The next scan recognises moved files again.
    pub(super) fn load(profile: &Path) -> Self {
        let saved = std::fs::read(profile.join(FILE)).unwrap_or_default();
        let history = checked(&saved).and_then(|bytes| postcard::from_bytes(bytes).ok()).unwrap_or_default();
        FolderMemory { profile: profile.into(), history }
    }

    pub(super) fn history(&self) -> &FolderHistory {
        &self.history
    }

    pub(super) fn store(&mut self, history: FolderHistory) -> Result<(), SharingError> {
        if history != self.history {
            replace(&self.profile, FILE, &with_checksum(encode(&history)))?;
            self.history = history;
        }
        Ok(())
    }
}
