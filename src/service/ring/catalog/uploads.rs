//! Uploads: contents that are built from several pushes, because their length is unknown or their parts come in any order.
//!
//! An upload into an S3 bucket cannot be completed after the bucket's last file is gone. Released versions keep such an
//! *orphan*, and `apply` must give the same results as they do. So `apply` does not remove an orphan. Each replica
//! notes it outside the replicated state and hides it from clients, and the leader proposes an `AbortUpload` for it.

use super::content::Labels;
use super::query::{PAGE_ROWS_MAX, Page, UploadRow};
use super::table::{Rows, Table, entry_key, numbered_key, push_in, push_key};
use crate::base::id::Incarnation;
use crate::service::ring::ids::PushId;
use crate::service::ring::name::FileName;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// An upload that follows no push ends after this many milliseconds without a new extent: seven days.
const IDLE_MS: u64 = 7 * 24 * 3600 * 1000;

/// An upload without its extents.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Upload {
    pub(super) name: FileName,
    pub(super) labels: Labels,
    /// When the upload expires, on the catalog's clock; `None` if it ends with its push.
    until: Option<u64>,
}

/// The number, the tag and the push of an extent.
pub(super) type NumberedExtent = (u16, Option<String>, PushId);

/// The unfinished uploads.
#[derive(Clone, Default)]
pub(super) struct Uploads {
    by_id: Table<Upload>,
    extents: Table<NumberedExtent>,
    /// The uploads that end with their push, by id.
    following: Table<PushId>,
    /// The other uploads, ordered by the time at which they expire.
    deadlines: Table<(u64, PushId)>,
    // The rest is not replicated, so `apply` must not decide by it.
    /// The length of the extents of each upload, and their sum.
    sizes: BTreeMap<PushId, u64>,
    bytes: u64,
    orphans: BTreeSet<PushId>,
}

fn deadline_key(until: u64, id: PushId) -> Vec<u8> {
    [&until.to_be_bytes()[..], &push_key(id)].concat()
}

impl Uploads {
    /// The caller must add the [sizes](Uploads::resize) and the [orphans](Uploads::add_orphan).
    pub(super) fn from_tables([by_id, extents, following, deadlines]: [Rows; 4]) -> Self {
        Uploads {
            by_id: by_id.into(),
            extents: extents.into(),
            following: following.into(),
            deadlines: deadlines.into(),
            ..Uploads::default()
        }
    }

    pub(super) fn tables(&self) -> [&Rows; 4] {
        [self.by_id.rows(), self.extents.rows(), self.following.rows(), self.deadlines.rows()]
    }

    pub(super) fn get(&self, id: PushId) -> Option<Upload> {
        self.by_id.get(&push_key(id))
    }

    /// Returns an upload for `name` whose parts a client sends. The upload of a stream belongs to its node.
    pub(super) fn of_client(&self, id: PushId, name: &FileName) -> Option<Upload> {
        self.get(id).filter(|upload| upload.until.is_some() && upload.name == *name && !self.orphans.contains(&id))
    }

    pub(super) fn ids(&self) -> Vec<PushId> {
        self.by_id.after(&[]).filter_map(|(key, _)| push_in(key)).collect()
    }

    /// Counts an extent of `added` bytes in place of one of `removed` bytes. The sums wrap, as those of all totals do.
    pub(super) fn resize(&mut self, id: PushId, added: u64, removed: u64) {
        for sum in [self.sizes.entry(id).or_default(), &mut self.bytes] {
            *sum = sum.wrapping_add(added).wrapping_sub(removed);
        }
    }

    /// Returns the length of all extents of all uploads.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_id.rows().len() == 0
    }

    /// Notes that the bucket of an upload is gone. The upload of a stream needs no bucket.
    pub(super) fn add_orphan(&mut self, id: PushId) {
        if self.get(id).is_some_and(|upload| upload.until.is_some()) {
            self.orphans.insert(id);
        }
    }

    pub(super) fn first_orphan(&self) -> Option<PushId> {
        self.orphans.first().copied()
    }

    /// Returns the uploads of clients whose names begin with `folder`. It reads all uploads.
    pub(super) fn below(&self, folder: &FileName) -> Vec<PushId> {
        let is_inside = |upload: &Upload| upload.until.is_some() && upload.name.as_str().starts_with(folder.as_str());
        self.by_id.after(&[]).filter(|(_, upload)| is_inside(upload)).filter_map(|(key, _)| push_in(key)).collect()
    }

    /// Reads one page of all uploads, and returns those of clients whose names begin with `prefix`. Also returns the id
    /// after which the next page begins.
    pub(super) fn list(&self, prefix: &str, after: Option<PushId>, clock: u64) -> (Vec<UploadRow>, Option<PushId>) {
        let after = after.map(push_key).unwrap_or_default();
        let rows = self.by_id.after(&after).filter_map(|(key, upload)| Some((push_in(key)?, upload)));
        let Page { rows, has_more } = Page::of(rows, PAGE_ROWS_MAX);
        let next = rows.last().map(|(id, _)| *id).filter(|_| has_more);
        let row = |(id, Upload { name, labels, until }): (PushId, Upload)| {
            let idle_ms = Some(clock.saturating_add(IDLE_MS).saturating_sub(until?));
            let bytes = Some(self.sizes.get(&id).copied().unwrap_or(0));
            Some(UploadRow { id, name, tag: labels.tag, bytes, idle_ms })
        };
        let is_listed = |row: &UploadRow| row.name.as_str().starts_with(prefix) && !self.orphans.contains(&row.id);
        (rows.into_iter().filter_map(row).filter(is_listed).collect(), next)
    }

    /// Iterates over the extents after the number `after`.
    pub(super) fn extents(&self, id: PushId, after: u16) -> impl Iterator<Item = NumberedExtent> {
        let (after, prefix) = (numbered_key(id, after), push_key(id));
        let rows = self.extents.seek(move |key| *key <= *after);
        rows.take_while(move |(key, _)| key.starts_with(&prefix)).map(|(_, extent)| extent)
    }

    /// Begins an upload. With a `clock`, it expires [`IDLE_MS`] later. Without one, it ends with its push.
    pub(super) fn begin(&mut self, id: PushId, name: FileName, labels: Labels, clock: Option<u64>) {
        let until = clock.map(|clock| clock.saturating_add(IDLE_MS));
        match until {
            Some(until) => self.deadlines.insert(&deadline_key(until, id), &(until, id)),
            None => self.following.insert(&push_key(id), &id),
        }
        self.by_id.insert(&push_key(id), &Upload { name, labels, until });
    }

    /// Adds an extent, and returns the push that it replaces.
    pub(super) fn add(&mut self, id: PushId, extent: &NumberedExtent, clock: u64) -> Option<PushId> {
        if let Some(Upload { name, labels, until: Some(until) }) = self.get(id) {
            self.deadlines.remove(&deadline_key(until, id));
            self.begin(id, name, labels, Some(clock));
        }
        let key = numbered_key(id, extent.0);
        let replaced = self.extents.remove(&key);
        self.extents.insert(&key, extent);
        replaced.map(|(.., push)| push)
    }

    /// Ends an upload, and returns the pushes of its extents.
    pub(super) fn remove(&mut self, id: PushId) -> Vec<PushId> {
        if let Some(until) = self.by_id.remove(&push_key(id)).and_then(|upload| upload.until) {
            self.deadlines.remove(&deadline_key(until, id));
        }
        self.following.remove(&push_key(id));
        self.orphans.remove(&id);
        self.bytes = self.bytes.wrapping_sub(self.sizes.remove(&id).unwrap_or(0));
        let extents = Vec::from_iter(self.extents(id, 0));
        extents.iter().for_each(|(number, ..)| _ = self.extents.remove(&numbered_key(id, *number)));
        extents.into_iter().map(|(.., push)| push).collect()
    }

    /// Returns the uploads that end with a push of this entry node.
    pub(super) fn following(&self, entry: Incarnation) -> Vec<PushId> {
        self.following.below(&entry_key(entry)).map(|(_, id)| id).collect()
    }

    pub(super) fn waits_for_clock(&self) -> bool {
        self.deadlines.rows().len() > 0
    }

    /// Returns an upload that has been idle for too long.
    pub(super) fn due(&self, clock: u64) -> Option<PushId> {
        self.deadlines.after(&[]).next().and_then(|(_, (until, id))| (until <= clock).then_some(id))
    }
}
