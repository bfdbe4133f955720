//! The newest changes, for watches. They are part of the replicated state, so all replicas report the same
//! changes, also after a restart or a snapshot.

use super::document::{DOCUMENT_BYTES_MAX, Document};
use super::limits::StoreLimits;
use super::store_query::{ANSWER_BYTES, ANSWER_MAX, ChangeKind, DocumentChange, DocumentChanges, WatchQuery};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// Memory overhead of a change, in bytes.
const CHANGE_BYTES: usize = 96;
/// A document above this size, in bytes, counts against `LARGE_BYTES_MAX` instead of the history's usual size limit.
/// Otherwise, one document could push all changes out of the queue.
pub(super) const LARGE_DOCUMENT: usize = 512 << 10;
/// Maximum total size of the changes with large documents, in bytes.
const LARGE_BYTES_MAX: usize = 4 * DOCUMENT_BYTES_MAX + (1 << 20);
/// After this many changes in other collections, a watch gets an empty reply that advances its index.
const OTHERS_MAX: usize = 1024;

/// A change. Shares its id and document with the store's state.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct LoggedChange {
    pub(super) index: u64,
    pub(super) collection: Arc<str>,
    pub(super) what: LoggedChangeKind,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum LoggedChangeKind {
    Put(Arc<str>, Document),
    Deleted(Arc<str>),
    Dropped,
}

impl LoggedChange {
    fn bytes(&self) -> usize {
        CHANGE_BYTES
            + match &self.what {
                LoggedChangeKind::Put(id, document) => id.len() + document.len(),
                LoggedChangeKind::Deleted(id) => id.len(),
                LoggedChangeKind::Dropped => 0,
            }
    }

    pub(super) fn is_large(&self) -> bool {
        matches!(&self.what, LoggedChangeKind::Put(_, document) if document.len() > LARGE_DOCUMENT)
    }

    /// Returns the id of the changed document; `None` if the whole collection was dropped.
    pub(super) fn id(&self) -> Option<&Arc<str>> {
        match &self.what {
            LoggedChangeKind::Put(id, _) | LoggedChangeKind::Deleted(id) => Some(id),
            LoggedChangeKind::Dropped => None,
        }
    }

    pub(super) fn change(&self) -> DocumentChange {
        let what = match &self.what {
            LoggedChangeKind::Put(id, document) => ChangeKind::Put(id.to_string(), document.clone()),
            LoggedChangeKind::Deleted(id) => ChangeKind::Deleted(id.to_string()),
            LoggedChangeKind::Dropped => ChangeKind::Dropped,
        };
        DocumentChange { index: self.index, collection: self.collection.to_string(), what }
    }
}

/// A bounded queue of the newest changes.
#[derive(Default, Clone)]
pub(super) struct ChangeLog {
    changes: VecDeque<LoggedChange>,
    bytes: usize,
    large_bytes: usize,
    /// The index of the last change that holds a document.
    last_put: u64,
    /// The value of `last_put` at the last deletion, and the index of that deletion.
    last_deletion: (u64, u64),
    /// All changes after this index are stored.
    pub(super) from: u64,
    /// Set while the latest drop of changes is one by [`ChangeLog::forget_documents`]. Holds the value of `from` before
    /// that drop, and the last dropped index of each collection. A watch that has missed no change of its own
    /// collection can then continue, even from before `from`. Not stored in snapshots.
    forgotten: Option<(u64, BTreeMap<Arc<str>, u64>)>,
}

impl ChangeLog {
    /// Appends a change without dropping older changes.
    pub(super) fn append(&mut self, change: LoggedChange) {
        *self.counter(&change) += change.bytes();
        match change.what {
            LoggedChangeKind::Put(..) => self.last_put = change.index,
            _ => self.last_deletion = (self.last_put, change.index),
        }
        self.changes.push_back(change);
    }

    pub(super) fn push(&mut self, change: LoggedChange, limits: &StoreLimits) {
        self.append(change);
        while self.changes.len() > limits.history_max
            || self.bytes > limits.history_bytes_max
            || self.large_bytes > LARGE_BYTES_MAX
        {
            // Drop the changes of one index together, so that a watch never sees a partial batch.
            let Some(index) = self.changes.front().map(|change| change.index) else { break };
            self.drop_through(index);
        }
    }

    /// Returns the log index of the last deletion, if the history still has a copy of a document from before it. That
    /// may be the deleted document, which then still takes space in snapshots.
    pub(super) fn deletion_after_documents(&self) -> Option<u64> {
        let (put, deletion) = self.last_deletion;
        (put > self.from).then_some(deletion)
    }

    /// Frees the documents in the changes before the index `before`: drops all changes up to the last of them that holds one.
    pub(super) fn forget_documents(&mut self, before: u64) {
        let holds_document = |change: &&LoggedChange| matches!(change.what, LoggedChangeKind::Put(..));
        if let Some(last) = self.changes.iter().filter(holds_document).rfind(|change| change.index < before) {
            let (from, last) = (self.from, last.index);
            let dropped = self.changes.iter().take_while(|change| change.index <= last);
            let mut newest = BTreeMap::new();
            newest.extend(dropped.map(|change| (change.collection.clone(), change.index)));
            self.drop_through(last);
            self.forgotten = Some((from, newest));
        }
    }

    fn drop_through(&mut self, index: u64) {
        while let Some(gone) = self.changes.pop_front_if(|change| change.index <= index) {
            *self.counter(&gone) -= gone.bytes();
        }
        (self.from, self.forgotten) = (index, None);
    }

    fn has_missed_changes(&self, watch: &WatchQuery) -> bool {
        match self.forgotten.as_ref().zip(watch.collection.as_deref()) {
            Some(((from, newest), collection)) => watch.after < *newest.get(collection).unwrap_or(from),
            None => watch.after < self.from,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.large_bytes
    }

    fn counter(&mut self, change: &LoggedChange) -> &mut usize {
        if change.is_large() { &mut self.large_bytes } else { &mut self.bytes }
    }

    /// Returns all changes after an index, or `None` if some of them are no longer stored.
    pub(super) fn since(&self, index: u64) -> Option<impl Iterator<Item = &LoggedChange>> {
        let first = self.changes.partition_point(|change| change.index <= index);
        (index >= self.from).then(|| self.changes.range(first..))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &LoggedChange> {
        self.changes.iter()
    }

    /// Returns the reply to a watch; `None` while there is nothing to report. (`late`
    /// is a mutant: the watch resumes one index too late.)
    pub(super) fn watch(&self, applied: u64, watch: &WatchQuery, late: bool) -> Option<DocumentChanges> {
        let after = watch.after + u64::from(late);
        if self.has_missed_changes(watch) {
            return Some(DocumentChanges::Gone { oldest: applied });
        }
        let limit = (watch.limit as usize).clamp(1, ANSWER_MAX);
        let (mut changes, mut bytes, mut through) = (Vec::<DocumentChange>::new(), 0, applied);
        let from = self.changes.partition_point(|change| change.index <= after);
        let others = self.changes.len() - from;
        let concerns =
            |change: &&LoggedChange| watch.collection.as_ref().is_none_or(|name| **name == *change.collection);
        for change in self.changes.range(from..).filter(concerns) {
            let last = changes.last().map_or(0, |last| last.index);
            if (changes.len() >= limit || bytes > ANSWER_BYTES) && change.index != last {
                through = last;
                break;
            }
            bytes += change.bytes();
            changes.push(change.change());
        }
        // A watch on a collection that rarely changes gets an occasional empty reply, so that its index stays within the history.
        let is_due = others >= OTHERS_MAX || watch.after < self.from;
        (!changes.is_empty() || is_due).then_some(DocumentChanges::Changes { changes, through })
    }
}
