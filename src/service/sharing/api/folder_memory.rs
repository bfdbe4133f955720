//! Stores what the watched folder must remember across restarts.

use super::folder_plan::FolderHistory;
use super::profile_folder::replace;
use super::seen_files::SeenFiles;
use crate::service::sharing::error::SharingError;
use crate::service::sharing::invitation::{checked, with_checksum};
use crate::service::sharing::secret::encode;
use std::path::{Path, PathBuf};

const FILE: &str = "folder.history";
const SEEN_FILE: &str = "folder.seen";

pub(super) struct FolderMemory {
    profile: PathBuf,
    history: FolderHistory,
    seen: SeenFiles,
}

impl FolderMemory {
    /// A missing or damaged file gives an empty history. The next scan recognises moved files again.
    pub(super) fn load(profile: &Path) -> Self {
        FolderMemory {
            profile: profile.into(),
            history: load(&profile.join(FILE)),
            seen: load(&profile.join(SEEN_FILE)),
        }
    }

    pub(super) fn seen(&self) -> &SeenFiles {
        &self.seen
    }

    pub(super) fn store_seen(&mut self, seen: &SeenFiles) -> Result<(), SharingError> {
        if *seen != self.seen {
            replace(&self.profile, SEEN_FILE, &with_checksum(encode(seen)))?;
            self.seen = seen.clone();
        }
        Ok(())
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

fn load<T: serde::de::DeserializeOwned + Default>(path: &Path) -> T {
    let saved = std::fs::read(path).unwrap_or_default();
    checked(&saved).and_then(|bytes| postcard::from_bytes(bytes).ok()).unwrap_or_default()
}
