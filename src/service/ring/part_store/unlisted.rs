//! Part files without a record. The release 4a6ecef drops the records that later releases have written, and damage
//! of the log loses records, too. Such a file may be the only copy of its part, so nothing deletes it.
//!
//! A file in `content/` or `backup/` moves to `unlisted/`, because any other content of that name would overwrite it.

use super::super::hashing::PartHasher;
use super::super::name::parse_part_file;
use super::super::part_log::{PartId, PartRecord};
use super::call::Find;
use super::part_index::{BACKUP, CONTENT, OLD, PartIndex, STAGE, StoredPart, UNLISTED};
use crate::component::{DiskOp, Reply};
use std::collections::{BTreeMap, BTreeSet};

/// The paths of the files, with their lengths in bytes.
#[derive(Default)]
pub(super) struct Unlisted(BTreeMap<String, u64>);

/// A running search for a part among these files.
pub(super) struct Search {
    pub(super) find: Find,
    pub(super) id: PartId,
    /// The wanted part, without its block hashes.
    pub(super) part: StoredPart,
    /// The files that may be the part. The last one is being read.
    pub(super) paths: Vec<String>,
    pub(super) sums: PartHasher,
    pub(super) reply: Reply<Find>,
}

/// A recognised part that waits for the sync of its record.
pub(super) struct FoundPart {
    pub(super) id: PartId,
    pub(super) part: Box<StoredPart>,
    pub(super) path: String,
    pub(super) reply: Reply<Find>,
}

impl FoundPart {
    pub(super) fn records(&self) -> Vec<PartRecord> {
        PartIndex::staged(self.id, &self.part)
    }
}

impl Unlisted {
    /// Takes the files that no record claims, and adds the moves that protect them to `ops`.
    pub(super) fn collect(files: BTreeMap<String, u64>, ops: &mut Vec<DiskOp>) -> Self {
        let (mut kept, mut touched) = (BTreeMap::new(), BTreeSet::new());
        for (path, bytes) in &files {
            let Some((folder, name)) = path.split_once('/').filter(|(_, name)| parse_part_file(name).is_some()) else {
                continue;
            };
            let to = format!("{UNLISTED}/{name}");
            if [STAGE, OLD, UNLISTED].contains(&folder) {
                kept.insert(path.clone(), *bytes);
            } else if [CONTENT, BACKUP].contains(&folder) && !files.contains_key(&to) && !kept.contains_key(&to) {
                ops.push(DiskOp::Rename { from: path.clone(), to: to.clone() });
                touched.extend([folder, UNLISTED]);
                kept.insert(to, *bytes);
            }
        }
        ops.extend(touched.into_iter().rev().map(|name| DiskOp::SyncDir { name: name.into() }));
        let count = kept.keys().filter(|path| path.starts_with(UNLISTED)).count();
        if count > 0 {
            log::warn!(
                target: "nodewright::ring_holder",
                "{count} part files have no record, and wait in {UNLISTED}/. The node takes back those that stored files \
                 need, and deletes none"
            );
        }
        Unlisted(kept)
    }

    /// Returns whether the file at `path` has no record, and has this length.
    pub(super) fn has(&self, path: &str, bytes: u64) -> bool {
        self.0.get(path) == Some(&bytes)
    }

    /// Gives the file to its part. Returns false if another part has taken it.
    pub(super) fn take(&mut self, path: &str) -> bool {
        self.0.remove(path).is_some()
    }
}
