//! Recognises [files without a record](super::unlisted) by their digests.
//!
//! ```text
//!   a fitting name and length -> read and hash -> the manifest's digest -> record synced -> the file moves to stage/
//! ```

use super::super::hashing::{PartHasher, part_digest};
use super::super::part_layout::BLOCK_BYTES;
use super::super::part_log::{PartId, PartLocation};
use super::call::{Find, PartStoreError};
use super::component::{Cx, PartStore};
use super::operations::{AfterDisk, AfterLogSync, refuse};
use super::part_index::{STAGE, StoredPart, UNLISTED};
use super::unlisted::{FoundPart, Search};
use crate::component::{Answers, DiskDone, DiskOp, Reply};
use std::io;

impl Answers<Find> for PartStore {
    fn answer(&mut self, find: Find, reply: Reply<Find>, cx: Cx<'_, '_>) {
        let (id, cuts) = (PartId { push: find.manifest.push, part: find.part }, find.manifest.cuts);
        let Some(&digest) = find.manifest.digests.get(usize::from(id.part).wrapping_sub(1)) else {
            return refuse(reply, PartStoreError::Unknown, cx);
        };
        let part = StoredPart {
            name: find.manifest.name.clone(),
            parts: cuts.parts(),
            bytes: cuts.bytes(id.part),
            digest,
            sums: Vec::new(),
            role: find.role,
            place: PartLocation::Stage,
            checked_ms: None,
        };
        let by_name = find.is_current.then(|| format!("{UNLISTED}/{}", part.name.part_file(id.part, part.parts)));
        let by_push = [PartLocation::Old, PartLocation::Stage].map(|place| part.file(id, place));
        let paths = by_name.into_iter().chain(by_push).filter(|path| self.unlisted.has(path, part.bytes)).collect();
        let sums = PartHasher::new(&cuts, id.part);
        self.search_on(Box::new(Search { find, id, part, paths, sums, reply }), cx);
    }
}

impl PartStore {
    fn search_on(&mut self, search: Box<Search>, cx: Cx<'_, '_>) {
        let Some(name) = search.paths.last().cloned() else { return refuse(search.reply, PartStoreError::Unknown, cx) };
        let offset = search.sums.taken();
        let token = cx.disk(DiskOp::Read { name, offset, bytes: BLOCK_BYTES.min(search.part.bytes - offset) });
        self.work.insert(token, AfterDisk::Searched(search));
    }

    /// Hashes the next block. At the end of a file, takes that file or continues with the next one.
    pub(super) fn searched(&mut self, mut search: Box<Search>, result: io::Result<DiskDone>, cx: Cx<'_, '_>) {
        let block = if let Ok(DiskDone::Read(block)) = result { Some(block) } else { None };
        search.sums.push(block.as_deref().unwrap_or_default());
        if search.sums.taken() < search.part.bytes && block.as_ref().is_some_and(|block| !block.is_empty()) {
            return self.search_on(search, cx);
        }
        let (id, path) = (search.id, search.paths.pop().unwrap_or_default());
        let sums = std::mem::replace(&mut search.sums, PartHasher::new(&search.find.manifest.cuts, id.part)).finish();
        let is_missing = !self.shelf.parts.contains_key(&id) && !self.growing.contains_key(&id);
        if !(block.is_some() && part_digest(&sums) == search.part.digest && is_missing && self.unlisted.take(&path)) {
            return self.search_on(search, cx);
        }
        // The record comes first, because recovery deletes files in `stage/` that have none.
        let Search { part, reply, .. } = *search;
        self.run_or_fail(DiskOp::Sync { name: path.clone() }, cx);
        let found = FoundPart { id, part: Box::new(StoredPart { sums, ..part }), path, reply };
        self.log(&found.records());
        self.waiting.push(AfterLogSync::Found(found));
    }

    /// Makes a recognised file a sealed part.
    pub(super) fn take_in(&mut self, FoundPart { id, part, path, reply }: FoundPart, cx: Cx<'_, '_>) {
        let to = part.file(id, PartLocation::Stage);
        if path != to {
            let folder = path.split_once('/').map_or("", |(folder, _)| folder).to_owned();
            self.run_or_fail(DiskOp::Rename { from: path, to }, cx);
            for name in [STAGE.to_owned(), folder] {
                self.run_or_fail(DiskOp::SyncDir { name }, cx);
            }
        }
        self.shelf.parts.insert(id, *part);
        reply.send(Ok(()), cx);
    }
}
