//! Compiles the regular expressions (patterns) of a committed entry on the worker pool, before the log applies the entry.
//!
//! The log applies entries on the thread that sends its heartbeats, and the patterns of one entry can take as long to
//! compile as an election timeout. Preparing changes only the speed: an entry has the same result without it.

use super::collection::Collections;
use super::command::{BatchWrite, StoreCommand};
use super::entry::{PreparedCommand, StoreEntry};
use crate::protocol::replicated_log::Preparation;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

/// The entry that was prepared last. It keeps its compiled patterns, whatever the cache of patterns drops meanwhile.
#[derive(Default)]
pub(super) struct PreparedEntry(Arc<Mutex<Option<(Bytes, StoreEntry)>>>);

impl PreparedEntry {
    /// Returns the job that decodes the entry made of `parts` and compiles its patterns. `history_from` is the log
    /// index after which the change history is complete.
    pub(super) fn job(&self, parts: Vec<Bytes>, collections: &Collections, history_from: u64) -> Preparation {
        let place = self.0.clone();
        let quiet_since = collections.iter().map(|(name, it)| (name.clone(), it.changed.max(history_from))).collect();
        Box::new(move || {
            let bytes = Bytes::from(parts.concat());
            let Some(entry) = StoreEntry::decode(&bytes) else { return };
            if let Some(prepared) = entry.command() {
                compile_needed(prepared, &quiet_since);
            }
            *place.lock().unwrap_or_else(PoisonError::into_inner) = Some((bytes, entry));
        })
    }

    /// Returns what [`StoreEntry::decode`] returns, without its work if `bytes` were prepared.
    pub(super) fn decode(&self, bytes: &[u8]) -> Option<StoreEntry> {
        let prepared = self.0.lock().unwrap_or_else(PoisonError::into_inner).take_if(|(known, _)| known == bytes);
        prepared.map(|(_, entry)| entry).or_else(|| StoreEntry::decode(bytes))
    }
}

/// Compiles the patterns that the replica may have to match while it applies the command. Later writes wait meanwhile,
/// so a filter is skipped if the entry lists its matches and the collection cannot have changed since they were found:
/// see [`super::by_filter`]. `quiet_since` has, for each collection, a log index after which the collection is known to
/// be unchanged.
fn compile_needed(prepared: &PreparedCommand, quiet_since: &BTreeMap<Arc<str>, u64>) {
    let StoreCommand::Write(steps) = &prepared.command else { return };
    let (mut searches, mut written) = (prepared.matched.iter(), BTreeSet::new());
    for BatchWrite { collection, write } in steps {
        let is_first = written.insert(collection);
        if let Some(patch) = write.patch() {
            patch.compile_patterns();
        }
        let Some(filter) = write.filter() else { continue };
        let is_settled = searches.next().is_some_and(|search| {
            let is_left_to_replicas = search.stopped_after.is_some() && search.ids.as_ref().is_ok_and(Vec::is_empty);
            is_first && !is_left_to_replicas && quiet_since.get(&**collection).is_none_or(|since| *since <= search.at)
        });
        if !is_settled {
            filter.compile_patterns();
        }
    }
}
