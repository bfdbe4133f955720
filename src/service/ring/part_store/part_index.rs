//! The in-memory index of the stored parts and their folders. This module does no disk I/O.

use super::super::hashing::Hash;
use super::super::manifest::{FileManifest, PushId};
use super::super::name::FileName;
use super::super::part_log::{PartId, PartLocation, PartRecord, SUMS_MAX, ScanItem};
use super::call::StoredPartInfo;
use crate::id::{Incarnation, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// The directories.
pub(super) const STAGE: &str = "stage";
pub(super) const CONTENT: &str = "content";
pub(super) const BACKUP: &str = "backup";
pub(super) const OLD: &str = "old";
pub(super) const QUARANTINE: &str = "quarantine";
pub(super) const UNLISTED: &str = "unlisted";
/// The log.
pub const LOG: &str = "parts.log";

/// A complete part.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct StoredPart {
    pub(super) name: FileName,
    pub(super) parts: u16,
    pub(super) bytes: u64,
    pub(super) digest: Hash,
    pub(super) sums: Vec<Hash>,
    pub(super) role: PartLocation,
    /// The folder that currently contains the part.
    pub(super) place: PartLocation,
    /// Time of the last successful scrub, in milliseconds since 1970.
    pub(super) checked_ms: Option<u64>,
}

impl StoredPart {
    /// Returns the part's path in the folder `place`.
    pub(super) fn file(&self, id: PartId, place: PartLocation) -> String {
        file(&self.name, self.parts, id, place)
    }
}

/// Returns a part's path in the folder `place`. Visible parts are named after the file, all others after the push.
pub(super) fn file(name: &FileName, parts: u16, id: PartId, place: PartLocation) -> String {
    match place {
        PartLocation::Content | PartLocation::Backup => {
            format!("{}/{}", directory(place), name.part_file(id.part, parts))
        }
        PartLocation::Stage | PartLocation::Old | PartLocation::Quarantine => {
            format!("{}/{}.part-{:03}-of-{parts:03}", directory(place), id.push, id.part)
        }
    }
}

/// Returns the path of a part that is being written.
pub(super) fn growing(id: PartId) -> String {
    format!("{STAGE}/{}.part-{:03}.new", id.push, id.part)
}

pub(super) fn directory(place: PartLocation) -> &'static str {
    match place {
        PartLocation::Stage => STAGE,
        PartLocation::Content => CONTENT,
        PartLocation::Backup => BACKUP,
        PartLocation::Old => OLD,
        PartLocation::Quarantine => QUARANTINE,
    }
}

/// All complete parts, and the state of their pushes.
#[derive(Default)]
pub(super) struct PartIndex {
    pub(super) parts: BTreeMap<PartId, StoredPart>,
    pub(super) committed: BTreeMap<PushId, FileManifest>,
    /// Contents that were replaced or deleted according to the map.
    pub(super) retired: BTreeSet<PushId>,
    pub(super) quarantined: BTreeSet<PartId>,
    /// All committed contents by their file, the newest last.
    contents: BTreeSet<(FileName, u64, PushId)>,
    /// Block hashes that wait for the `Staged` record of their part.
    sums: BTreeMap<PartId, Vec<Hash>>,
}

impl PartIndex {
    /// Applies a record of the log.
    pub(super) fn take(&mut self, record: PartRecord) {
        match record {
            PartRecord::Sums { id, first, hashes } => {
                let sums = self.sums.entry(id).or_default();
                sums.truncate(first as usize);
                sums.extend(hashes);
            }
            PartRecord::Staged { id, name, parts, bytes, digest, role } => {
                let sums = self.sums.remove(&id).unwrap_or_default();
                // An intact copy replaces the copy in quarantine.
                self.quarantined.remove(&id);
                self.parts.insert(
                    id,
                    StoredPart { name, parts, bytes, digest, sums, role, place: PartLocation::Stage, checked_ms: None },
                );
            }
            PartRecord::Committed(manifest) => {
                // The scanner has reported a manifest that cannot be decoded as a newer record.
                if let Ok(manifest) = FileManifest::decode_whole(&manifest) {
                    self.commit(manifest);
                }
            }
            PartRecord::Moved { id, to: PartLocation::Quarantine } => _ = self.quarantined.insert(id),
            PartRecord::Moved { id, to: PartLocation::Old } => _ = self.retired.insert(id.push),
            PartRecord::Removed(id) => self.forget(id),
            PartRecord::Checked { id, at_ms } => {
                if let Some(part) = self.parts.get_mut(&id) {
                    part.checked_ms = Some(at_ms);
                }
            }
            PartRecord::Moved { .. } => {}
        }
    }

    /// Records the commit of a content. An undo commits the same content again with a higher version.
    pub(super) fn commit(&mut self, manifest: FileManifest) {
        self.retired.remove(&manifest.push);
        self.contents.insert((manifest.name.clone(), manifest.version, manifest.push));
        if let Some(before) = self.committed.insert(manifest.push, manifest.clone())
            && before.version != manifest.version
        {
            self.contents.remove(&(before.name, before.version, before.push));
        }
    }

    /// Returns the shortest list of records that reproduces the index.
    pub(super) fn records(&self) -> Vec<PartRecord> {
        let mut records = Vec::new();
        for (id, part) in &self.parts {
            records.extend(Self::staged(*id, part));
            records.extend(part.checked_ms.map(|at_ms| PartRecord::Checked { id: *id, at_ms }));
            if self.quarantined.contains(id) {
                records.push(PartRecord::Moved { id: *id, to: PartLocation::Quarantine });
            }
        }
        for (push, manifest) in &self.committed {
            records.push(PartRecord::committed(manifest));
            if self.retired.contains(push) {
                records.push(PartRecord::Moved { id: PartId { push: *push, part: 0 }, to: PartLocation::Old });
            }
        }
        records
    }

    /// The records of one part.
    pub(super) fn staged(id: PartId, part: &StoredPart) -> Vec<PartRecord> {
        let chunks = part.sums.chunks(SUMS_MAX).enumerate();
        let sums =
            chunks.map(|(at, hashes)| PartRecord::Sums { id, first: (at * SUMS_MAX) as u64, hashes: hashes.into() });
        let StoredPart { name, parts, bytes, digest, role, .. } = part.clone();
        sums.chain([PartRecord::Staged { id, name, parts, bytes, digest, role }]).collect()
    }

    /// Lists all complete parts.
    pub(super) fn stock(&self) -> Vec<StoredPartInfo> {
        let stocked = |(id, part): (&PartId, &StoredPart)| {
            let version = self.committed.get(&id.push).map(|manifest| manifest.version);
            let place = if self.quarantined.contains(id) { PartLocation::Quarantine } else { part.place };
            StoredPartInfo { id: *id, place, version, checked_ms: part.checked_ms }
        };
        self.parts.iter().map(stocked).collect()
    }

    /// Returns the current content of each file, according to the local records.
    pub(super) fn files(&self) -> Vec<FileManifest> {
        let is_file = |push: &PushId| {
            !self.retired.contains(push)
                && self.committed.get(push).is_some_and(|own| self.of_file(&own.name).next_back() == Some(*push))
        };
        self.committed.iter().filter(|(push, _)| is_file(push)).map(|(_, manifest)| manifest.clone()).collect()
    }

    pub(super) fn of(&self, push: PushId) -> Vec<PartId> {
        let range = PartId { push, part: 0 }..=PartId { push, part: u16::MAX };
        self.parts.range(range).map(|(id, _)| *id).collect()
    }

    /// Removes a part from the index. Removing the last part of a push also removes the push.
    pub(super) fn forget(&mut self, id: PartId) {
        self.parts.remove(&id);
        self.sums.remove(&id);
        self.quarantined.remove(&id);
        if self.of(id.push).is_empty() {
            if let Some(gone) = self.committed.remove(&id.push) {
                self.contents.remove(&(gone.name, gone.version, gone.push));
            }
            self.retired.remove(&id.push);
        }
    }

    /// Returns the folder where a part belongs. Only the newest committed version of a file is visible; parts of
    /// older versions belong in `old/`.
    pub(super) fn target_location(&self, id: PartId) -> PartLocation {
        let Some(own) = self.committed.get(&id.push) else { return PartLocation::Stage };
        if self.quarantined.contains(&id) {
            PartLocation::Quarantine
        } else if self.retired.contains(&id.push) || self.of_file(&own.name).next_back() != Some(id.push) {
            PartLocation::Old
        } else {
            self.parts.get(&id).map_or(PartLocation::Stage, |part| part.role)
        }
    }

    /// The contents of a file, the newest last.
    pub(super) fn of_file(&self, name: &FileName) -> impl DoubleEndedIterator<Item = PushId> {
        let (first, last) = (Incarnation::new(NodeId(0), 0), Incarnation::new(NodeId(u64::MAX), u64::MAX));
        let from = (name.clone(), 0, PushId { incarnation: first, number: 0 });
        let to = (name.clone(), u64::MAX, PushId { incarnation: last, number: u64::MAX });
        self.contents.range(from..=to).map(|(_, _, push)| *push)
    }

    /// Returns the moves that bring parts to their target folders. The first list frees the paths for the second.
    pub(super) fn moves(&self, parts: impl IntoIterator<Item = PartId>) -> [Vec<(PartId, PartLocation)>; 2] {
        let wrong = |id: PartId| {
            let to = self.target_location(id);
            (self.parts.get(&id)?.place != to).then_some((id, to))
        };
        let away = parts.into_iter().filter_map(wrong);
        let (there, aside) = away.partition(|(_, to)| matches!(to, PartLocation::Content | PartLocation::Backup));
        [aside, there]
    }
}

/// The damage that a scan of the log has found.
#[derive(Default)]
pub(super) struct ScanSummary {
    pub(super) damaged: u64,
    pub(super) torn: bool,
    /// Offset of the first record of a later format.
    pub(super) newer: Option<u64>,
}

impl ScanSummary {
    /// Counts a damaged range, or applies a record to the part index.
    pub(super) fn take(&mut self, found: ScanItem, shelf: &mut PartIndex) {
        match found {
            ScanItem::Record { record, .. } => shelf.take(record),
            ScanItem::Damaged { .. } => self.damaged += 1,
            ScanItem::Torn { .. } => self.torn = true,
            ScanItem::Newer { at } => _ = self.newer.get_or_insert(at),
        }
    }
}
