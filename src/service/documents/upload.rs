//! Large writes pass through the log in parts.
//!
//! A node sends one part at a time, so other writes wait for at most one part of each node. The replicas keep the parts
//! in their state. A last, small entry applies the whole write atomically. Only this entry has the idempotency key, and
//! every failure before this entry means *not done*.

use super::entry::{StoreEntry, UploadId};
use super::query::may_have_patterns;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::time::Duration;

/// Size of a part in bytes. Smaller parts delay other writes less, but each part costs one sync.
const PART_BYTES: usize = 128 << 10;
/// Longest pause between two parts. The pauses add at most 1.3 s to the largest document.
const PAUSE_MAX: Duration = Duration::from_millis(10);
/// Maximum number of parts in an upload: 24 MiB are enough for each valid entry.
const PARTS_MAX: usize = (24 << 20) / PART_BYTES;
/// Maximum size of the large writes that wait on one node, in bytes.
const QUEUED_BYTES_MAX: usize = 128 << 20;
/// Maximum number of unfinished uploads in the replicated state.
const UPLOADS_MAX: usize = 16;
/// The most memory that large writes take, in bytes: those that wait, the unfinished ones, and four copies of the one
/// that is being applied.
pub(super) const MEMORY_MAX: u64 = (QUEUED_BYTES_MAX + (UPLOADS_MAX + 4) * PARTS_MAX * PART_BYTES) as u64;
/// An upload is deleted if it gets no part during this number of entries: its node has probably crashed.
const ABANDONED_AFTER: u64 = 1 << 20;

/// The large writes of this node. `T` identifies the caller.
pub(super) struct UploadQueue<T>(VecDeque<OutgoingUpload<T>>);

struct OutgoingUpload<T> {
    id: UploadId,
    entry: Bytes,
    sent: usize,
    /// Log index of the last applied part.
    applied: u64,
    caller: T,
}

impl<T> UploadQueue<T> {
    pub(super) fn new() -> Self {
        UploadQueue(VecDeque::new())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has_room(&self, entry: &Bytes) -> bool {
        self.0.iter().map(|upload| upload.entry.len()).sum::<usize>() + entry.len() <= QUEUED_BYTES_MAX
    }

    pub(super) fn push(&mut self, id: UploadId, entry: Bytes, caller: T) {
        self.0.push_back(OutgoingUpload { id, entry, sent: 0, applied: 0, caller });
    }

    /// Returns the next entry of the oldest upload: a part, or finally [`StoreEntry::Assemble`].
    pub(super) fn next_entry(&mut self) -> Option<(StoreEntry, &T)> {
        let OutgoingUpload { id, entry, sent, caller, .. } = self.0.front_mut()?;
        let bytes = entry.slice(*sent..entry.len().min(*sent + PART_BYTES));
        *sent += bytes.len();
        let next = match bytes.is_empty() {
            false => StoreEntry::Part { upload: *id, bytes },
            true => StoreEntry::assembling(entry, *id),
        };
        Some((next, caller))
    }

    /// Returns how long to pause after a part that was applied at `index` and `took` this long; `None` if the log has
    /// had no other entry since the previous part. The pause leaves other writers three quarters of the log's time, but
    /// lasts at most `PAUSE_MAX`.
    pub(super) fn pause_after(&mut self, index: u64, took: Duration) -> Option<Duration> {
        let has_others = std::mem::replace(&mut self.0.front_mut()?.applied, index) + 1 < index;
        has_others.then(|| (3 * took).min(PAUSE_MAX))
    }

    /// Removes the oldest upload.
    pub(super) fn finish(&mut self) -> Option<(UploadId, T)> {
        self.0.pop_front().map(|upload| (upload.id, upload.caller))
    }
}

/// The parts that the replicas have received: at most one upload for each node, the least recently used first.
#[derive(Serialize, Deserialize, Clone, Default)]
pub(super) struct StagedUploads(Vec<StagedUpload>);

#[derive(Serialize, Deserialize, Clone)]
struct StagedUpload {
    id: UploadId,
    /// Log index of the newest part.
    changed: u64,
    parts: Vec<Bytes>,
}

impl StagedUploads {
    pub(super) fn add(&mut self, at: u64, id: UploadId, part: Bytes) {
        let mut parts = self.remove(id);
        // A node sends one upload at a time, so it has abandoned any other upload that is still staged.
        self.0.retain(|upload| upload.id.node != id.node);
        if self.0.len() == UPLOADS_MAX {
            self.0.remove(0);
        }
        if parts.len() < PARTS_MAX {
            parts.push(part);
        }
        self.0.push(StagedUpload { id, changed: at, parts });
    }

    /// Returns the parts of an upload, if its entry may have patterns.
    pub(super) fn parts_with_patterns(&self, id: UploadId) -> Option<&[Bytes]> {
        /// `$regex` can straddle two parts, with at most this number of bytes on each side.
        const SEAM: usize = "$regex".len();
        let parts = &self.0.iter().find(|upload| upload.id == id)?.parts;
        let mut seams = parts
            .array_windows()
            .map(|[one, next]| [&one[one.len().saturating_sub(SEAM)..], &next[..next.len().min(SEAM)]].concat());
        (parts.iter().any(|part| may_have_patterns(part)) || seams.any(|seam| may_have_patterns(&seam)))
            .then_some(parts)
    }

    /// Deletes an upload and returns its parts.
    pub(super) fn remove(&mut self, id: UploadId) -> Vec<Bytes> {
        self.0.extract_if(.., |upload| upload.id == id).next().map_or(Vec::new(), |upload| upload.parts)
    }

    /// Deletes an upload and returns its entry; `None` if parts are missing.
    pub(super) fn assemble(&mut self, id: UploadId, length: u64) -> Option<Vec<u8>> {
        let entry = self.remove(id).concat();
        (entry.len() as u64 == length).then_some(entry)
    }

    pub(super) fn drop_abandoned(&mut self, at: u64) {
        self.0.retain(|upload| at.saturating_sub(upload.changed) < ABANDONED_AFTER);
    }

    /// Returns a hash of the uploads; 0 if there are no uploads.
    pub(super) fn hash(&self) -> u64 {
        self.0.iter().fold(0, |hash, upload| hash ^ upload.id.random.wrapping_add(upload.parts.len() as u64))
    }
}
