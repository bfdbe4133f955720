//! Tells a deleted file from a file that has not been copied back yet.
//!
//! A file counts as deleted only if it was seen in the present filling of the folder. A file with an unchanged time
//! stamp is the witness that the filling is still the same, also across a restart.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::SystemTime;

/// The size of a file, and the time of its last change in seconds and nanoseconds. A copy gets a new time.
pub(super) type FileStamp = (u64, i64, i64);
/// The device, the inode and the time of creation. A new directory may get the inode of a deleted one.
pub(super) type DirectoryId = (u64, u64, Option<SystemTime>);

/// Names are hashes.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct SeenFiles {
    stamps: BTreeMap<u64, FileStamp>,
    /// Not stored, because the numbers of devices change when a machine starts.
    #[serde(skip)]
    directory: Option<DirectoryId>,
}

impl SeenFiles {
    pub(super) fn contains(&self, name: u64) -> bool {
        self.stamps.contains_key(&name)
    }

    /// Takes in one scan. Only files that were read completely count as seen. Returns whether the folder seems to be
    /// replaced: no file is left untouched, and that is more than the edit of its only file.
    pub(super) fn update(
        &mut self,
        directory: DirectoryId,
        present: &[(u64, FileStamp)],
        is_read: impl Fn(u64) -> bool,
    ) -> bool {
        let has_witness = present.iter().any(|(name, stamp)| self.stamps.get(name) == Some(stamp));
        let is_replaced = !has_witness && (self.stamps.len() > 1 || self.directory.is_some_and(|it| it != directory));
        let is_same_filling = match self.directory.replace(directory) {
            // The deletion of the only file leaves no witness.
            Some(earlier) => earlier == directory && (has_witness || self.stamps.len() == 1),
            None => has_witness,
        };
        if !is_same_filling {
            self.stamps.clear();
        }
        self.stamps.extend(present.iter().copied().filter(|(name, _)| is_read(*name)));
        is_replaced
    }

    pub(super) fn retain(&mut self, is_needed: impl Fn(u64) -> bool) {
        self.stamps.retain(|name, _| is_needed(*name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_file_stays_seen_only_in_the_same_filling() {
        for (restarts, inode, time, stays) in
            [(false, 1, 1, true), (false, 2, 1, false), (false, 1, 2, false), (true, 2, 1, true), (true, 1, 2, false)]
        {
            let mut seen = SeenFiles::default();
            seen.update((0, 1, None), &[(7, (9, 1, 0)), (8, (9, 1, 0))], |_| true);
            seen.directory.take_if(|_| restarts);
            assert_eq!(seen.update((0, inode, None), &[(8, (9, time, 0))], |_| true), time != 1);
            assert_eq!((seen.contains(7), seen.contains(8)), (stays, true), "{restarts} {inode} {time}");
        }
    }
}
