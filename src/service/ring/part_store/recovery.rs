//! Recovery at startup: matches the files in the directory with the records in the log.
//!
//! ```text
//!   read parts.log -> list the six directories -> finish moves -> rewrite parts.log
//! ```
//!
//! Renames are atomic, even in a crash. A path that contains a push id identifies its part directly. Paths in
//! `content/` and `backup/` contain only the file's name. Such a path belongs to the content whose part is in no other
//! folder. Among several candidates the newest wins, because older contents are durably moved away first.
//!
//! The log is replaced as a whole. This removes a torn tail. Data that a failed sync left only in memory is
//! written again, to a new file.

use super::super::part_log::{PartId, PartLocation, Scanner};
use super::part_index::{
    BACKUP, CONTENT, LOG, OLD, PartIndex, QUARANTINE, STAGE, ScanSummary, StoredPart, UNLISTED, file,
};
use super::unlisted::Unlisted;
use crate::component::{DiskDone, DiskOp};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::io;

/// Reads the directory.
pub(super) struct Recovery {
    scanner: Scanner,
    offset: u64,
    shelf: PartIndex,
    scanned: ScanSummary,
    listing: VecDeque<&'static str>,
    files: BTreeMap<String, u64>,
    /// Paths of lost parts. Each path is checked for a directory that occupies it.
    probing: VecDeque<(PartId, String)>,
    booted: Option<Box<RecoveredStore>>,
}

/// The next step of the recovery.
pub(super) enum RecoveryAction {
    Ask(DiskOp),
    Done(Box<RecoveredStore>),
    /// The log has a record of a later format at this offset. The directory is unchanged.
    Newer(u64),
}

/// The result of reading the directory.
pub(super) struct RecoveredStore {
    pub(super) shelf: PartIndex,
    pub(super) scanned: ScanSummary,
    /// Parts that are in the log but missing from the disk.
    pub(super) lost: Vec<(PartId, StoredPart)>,
    pub(super) unlisted: Unlisted,
    /// Parts whose path is occupied by a directory.
    pub(super) blocked: std::collections::BTreeSet<PartId>,
    /// The committed pushes that have lost parts.
    places: std::collections::BTreeSet<super::super::manifest::PushId>,
    /// Length of the rewritten log, in bytes.
    pub(super) log_bytes: u64,
    /// Disk operations that must finish before calls are answered.
    pub(super) ops: Vec<DiskOp>,
}

impl Recovery {
    pub(super) fn begin() -> (Self, DiskOp) {
        let boot = Recovery {
            scanner: Scanner::default(),
            offset: 0,
            shelf: PartIndex::default(),
            scanned: ScanSummary::default(),
            listing: [STAGE, CONTENT, BACKUP, OLD, QUARANTINE, UNLISTED].into(),
            files: BTreeMap::new(),
            probing: VecDeque::new(),
            booted: None,
        };
        let first = boot.read();
        (boot, first)
    }

    fn read(&self) -> DiskOp {
        DiskOp::Read { name: LOG.into(), offset: self.offset, bytes: DiskOp::READ_BYTES_MAX }
    }

    /// Handles the result of a disk operation and returns the next step.
    ///
    /// # Errors
    /// Returns the disk's error. A missing log is accepted, because the directory may be new.
    pub(super) fn done(&mut self, result: io::Result<DiskDone>) -> io::Result<RecoveryAction> {
        if self.booted.is_some() {
            return self.probed(result);
        }
        let done = match result {
            Err(error) if error.kind() == io::ErrorKind::NotFound => DiskDone::Read(Bytes::new()),
            other => other?,
        };
        match done {
            DiskDone::Read(bytes) if !bytes.is_empty() => {
                self.offset += bytes.len() as u64;
                self.scanner.push(&bytes);
                self.scan();
                return Ok(RecoveryAction::Ask(self.read()));
            }
            DiskDone::Read(_) => {
                self.scanner.end();
                self.scan();
            }
            DiskDone::List(files) => {
                let directory = self.listing.pop_front().unwrap_or_default();
                self.files.extend(files.into_iter().map(|(name, bytes)| (format!("{directory}/{name}"), bytes)));
            }
            DiskDone::Ok => {}
        }
        if let Some(at) = self.scanned.newer {
            return Ok(RecoveryAction::Newer(at));
        }
        Ok(match self.listing.front() {
            Some(directory) => RecoveryAction::Ask(DiskOp::List { name: (*directory).into() }),
            None => {
                let booted = self.booted();
                let lost = booted.lost.iter().filter_map(|(id, part)| {
                    let [content, backup] =
                        [PartLocation::Content, PartLocation::Backup].map(|place| (*id, part.file(*id, place)));
                    booted.places.contains(&id.push).then_some([content, backup])
                });
                self.probing = lost.flatten().collect();
                self.booted = Some(Box::new(booted));
                self.probe()
            }
        })
    }

    fn probe(&mut self) -> RecoveryAction {
        match (self.probing.front(), self.booted.take()) {
            (Some((_, name)), booted) => {
                self.booted = booted;
                RecoveryAction::Ask(DiskOp::Read { name: name.clone(), offset: 0, bytes: 1 })
            }
            (None, Some(booted)) => RecoveryAction::Done(booted),
            (None, None) => RecoveryAction::Ask(self.read()), // unreachable: there is no call after `Done`
        }
    }

    /// Marks a part as blocked if a directory occupies its path. Disk operations cannot move directories, so a
    /// repaired copy would have no place.
    fn probed(&mut self, result: io::Result<DiskDone>) -> io::Result<RecoveryAction> {
        if let (Some((id, from)), Some(booted)) = (self.probing.pop_front(), &mut self.booted)
            && result.is_err_and(|error| error.kind() == io::ErrorKind::IsADirectory)
        {
            log::error!(target: "nodewright::ring_holder", "{from} is a directory, not a part file: move it away");
            booted.blocked.insert(id);
        }
        Ok(self.probe())
    }

    fn scan(&mut self) {
        while let Some(found) = self.scanner.next_item() {
            self.scanned.take(found, &mut self.shelf);
        }
    }

    fn booted(&mut self) -> RecoveredStore {
        let (mut shelf, mut files) = (std::mem::take(&mut self.shelf), std::mem::take(&mut self.files));
        let (mut lost, mut elsewhere) = (Vec::new(), Vec::new());
        for (id, part) in &mut shelf.parts {
            let named = [PartLocation::Stage, PartLocation::Old, PartLocation::Quarantine];
            let there = |place: &PartLocation| files.get(&part.file(*id, *place)) == Some(&part.bytes);
            match named.into_iter().find(there) {
                Some(place) => {
                    files.remove(&part.file(*id, place));
                    part.place = place;
                }
                None if shelf.committed.contains_key(&id.push) => elsewhere.push(*id),
                None => lost.push(*id),
            }
        }
        // If several contents match one path, the newest content gets it.
        elsewhere.sort_by_key(|id| shelf.committed.get(&id.push).map(|manifest| manifest.version));
        for id in elsewhere.into_iter().rev() {
            let Some(part) = shelf.parts.get_mut(&id) else { continue };
            let place = [part.role, PartLocation::Content, PartLocation::Backup].into_iter();
            let found = place.map(|place| (place, part.file(id, place)));
            match found.into_iter().find(|(_, file)| files.get(file) == Some(&part.bytes)) {
                Some((place, file)) => {
                    files.remove(&file);
                    part.place = place;
                }
                None => lost.push(id),
            }
        }
        let places: std::collections::BTreeSet<_> =
            lost.iter().map(|id| id.push).filter(|push| shelf.committed.contains_key(push)).collect();
        let lost: Vec<(PartId, StoredPart)> =
            lost.into_iter().filter_map(|id| Some((id, shelf.parts.get(&id)?.clone()))).collect();
        lost.iter().for_each(|(id, _)| shelf.forget(*id));
        let mut ops = self.clean(&mut files);
        if self.scanned.damaged == 0 {
            // A recorded part with a wrong length is useless, and its repair replaces it.
            for (id, part) in &lost {
                let paths = [PartLocation::Content, PartLocation::Backup].map(|place| part.file(*id, place));
                paths.iter().filter(|_| places.contains(&id.push)).for_each(|path| _ = files.remove(path));
            }
        }
        let unlisted = Unlisted::collect(files, &mut ops);
        let ids: Vec<PartId> = shelf.parts.keys().copied().collect();
        ops.extend(move_to_final_place(&mut shelf, ids));
        let mut log = Vec::new();
        shelf.records().iter().for_each(|record| record.put(&mut log));
        let log_bytes = log.len() as u64;
        ops.push(DiskOp::Replace { name: LOG.into(), bytes: log.into() });
        let scanned = std::mem::take(&mut self.scanned);
        RecoveredStore { shelf, scanned, lost, unlisted, blocked: Default::default(), places, log_bytes, ops }
    }

    /// Deletes staged files without a record, which were never acknowledged. If the log is damaged, records may be
    /// missing, so only unfinished files are deleted.
    fn clean(&self, left: &mut BTreeMap<String, u64>) -> Vec<DiskOp> {
        let is_staged = |file: &str| file.starts_with(STAGE) && file.as_bytes()[STAGE.len()] == b'/';
        let junk =
            left.extract_if(.., |file, _| is_staged(file) && (self.scanned.damaged == 0 || file.ends_with(".new")));
        junk.map(|(name, _)| DiskOp::Remove { name }).collect()
    }
}

/// Returns the operations that move parts to their target folders. Moves that free a path are done and synced first.
pub(super) fn move_to_final_place(shelf: &mut PartIndex, parts: Vec<PartId>) -> Vec<DiskOp> {
    let mut ops = Vec::new();
    for moves in shelf.moves(parts) {
        if moves.is_empty() {
            continue;
        }
        let mut touched = std::collections::BTreeSet::new();
        for (id, to) in moves {
            let Some(part) = shelf.parts.get_mut(&id) else { continue };
            let from = part.file(id, part.place);
            touched.extend([super::part_index::directory(part.place), super::part_index::directory(to)]);
            ops.push(DiskOp::Rename { from, to: file(&part.name, part.parts, id, to) });
            part.place = to;
        }
        ops.extend(touched.into_iter().map(|name| DiskOp::SyncDir { name: name.into() }));
    }
    ops
}
