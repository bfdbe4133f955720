//! A collection: documents by id, their indexes, and a hash of the contents. A clone shares unchanged data with
//! the original.

use super::command::CollectionOptions;
use super::document::Document;
use super::error::StoreError;
use super::index::{BuildProgress, Index, IndexKeys};
use super::query::lean::LeanValue;
use super::query::text::{WantedFields, names};
use super::store_query::CollectionStats;
use super::work::BUILD_BYTES;
use crate::base::lifetime::MARGIN;
use crate::base::shared_tree::SharedTree;
use serde_json::Value;
use std::borrow::Cow;
use std::cmp::Ordering;
use std::ops::Deref;
use std::sync::Arc;

/// Memory overhead of a document, in bytes: the tree slot, two counters and handles, and allocator padding.
const DOCUMENT_BYTES: u64 = 144;
/// Number of documents from which prefetching pays. A smaller tree stays in the CPU cache.
const PREFETCH_FROM: usize = 10_000;
/// Maximum number of pairs of duplicates in a log line.
const DUPLICATES_SHOWN: usize = 100;
/// Maximum number of field names that [`OddNames`] reads in a document: as many as a table can have columns. This bounds the work of a write.
const NAMES_MAX: usize = 16_384;

/// A document with its revision and write time.
#[derive(Clone, Debug)]
pub(super) struct StoredDocument {
    pub(super) revision: u64,
    /// Time of the last write on the store's clock, in milliseconds.
    pub(super) written: u64,
    pub(super) document: Document,
}

/// The documents and indexes of one collection.
#[derive(Clone)]
pub(super) struct Collection {
    pub(super) name: Arc<str>,
    pub(super) options: CollectionOptions,
    /// Index of the log entry that created the collection.
    pub(super) created: u64,
    /// Index of the last log entry that changed documents or the set of usable indexes.
    pub(super) changed: u64,
    pub(super) documents: SharedTree<DocumentKey, StoredDocument>,
    /// Sorted by name.
    pub(super) indexes: Vec<Index>,
    /// Documents ordered by write time. Used only if documents expire.
    by_age: SharedTree<(u64, Arc<str>), ()>,
    odd_names: OddNames,
    pub(super) bytes: u64,
    hash: u64,
}

/// All collections of a store, by name.
pub(super) type Collections = std::collections::BTreeMap<Arc<str>, Arc<Collection>>;

/// A document of a collection, under its key.
pub(super) type Found<'c> = (&'c DocumentKey, &'c StoredDocument);

/// A change of one document that is validated but not yet applied.
pub(super) struct PreparedChange {
    id: Arc<str>,
    document: Option<Document>,
    /// For each affected index: its position, the old keys and the new keys.
    keys: Vec<(usize, IndexKeys, IndexKeys)>,
    /// Bytes of the new and of the old document, each with the index entries that were compared.
    pub(super) new_bytes: u64,
    pub(super) old_bytes: u64,
}

/// A document as it was before a change.
pub(super) struct Undo {
    pub(super) collection: Arc<str>,
    id: Arc<str>,
    before: Option<StoredDocument>,
    changed: u64,
}

impl PreparedChange {
    pub(super) fn id(&self) -> Arc<str> {
        self.id.clone()
    }

    /// For the mutant `IndexStale`.
    pub(super) fn forget_indexes(&mut self) {
        self.keys.clear();
    }
}

impl Collection {
    pub(super) fn new(name: Arc<str>, options: CollectionOptions, at: u64) -> Self {
        Collection {
            name,
            options,
            created: at,
            changed: at,
            documents: SharedTree::default(),
            indexes: Vec::new(),
            by_age: SharedTree::default(),
            odd_names: OddNames::default(),
            bytes: 0,
            hash: 0,
        }
    }

    pub(super) fn odd_names(&self) -> &OddNames {
        &self.odd_names
    }

    pub(super) fn find(&self, id: &str) -> Option<Found<'_>> {
        self.documents.get(DocumentKey::search(id))
    }

    pub(super) fn get(&self, id: &str) -> Option<&StoredDocument> {
        self.find(id).map(|(_, stored)| stored)
    }

    /// Brings the tree nodes for these ids into the CPU cache, because their lookups follow soon.
    pub(super) fn prefetch<'i>(&self, ids: impl Iterator<Item = Cow<'i, str>>) {
        if self.documents.len() >= PREFETCH_FROM {
            self.documents.prefetch(&Vec::from_iter(ids.map(|id| id_prefix(&id))), DocumentKey::prefix);
        }
    }

    /// Validates a change of one document. `found` is its current version, and `document` its new version, or `None` to
    /// delete it. With `skips_unique`, unique indexes are not checked; an undo and the mutant `UniqueBlind` set it.
    pub(super) fn prepare(
        &self,
        id: &str,
        found: Option<Found<'_>>,
        document: Option<Document>,
        skips_unique: bool,
    ) -> Result<PreparedChange, StoreError> {
        let (key, before) = found.unzip();
        let mut prepared = PreparedChange {
            id: key.map_or_else(|| id.into(), |key| key.id().clone()),
            new_bytes: document.as_ref().map_or(0, |document| size(id, document)),
            old_bytes: before.map_or(0, |stored| size(id, &stored.document)),
            keys: Vec::new(),
            document: None,
        };
        let names: WantedFields<'_> =
            self.indexes.iter().filter(|it| it.covers(id)).flat_map(|it| &*it.paths).collect();
        let both = before.zip(document.as_ref());
        if !names.is_empty() && both.is_none_or(|(old, new)| !names.are_same(old.document.as_bytes(), new.as_bytes())) {
            let old = before.map(|stored| stored.document.fields(&names));
            let new = document.as_ref().map(|document| document.fields(&names));
            for (at, index) in self.indexes.iter().enumerate().filter(|(_, index)| index.covers(id)) {
                let keys = |value: &Option<LeanValue>| {
                    value.as_ref().map_or(Ok(IndexKeys::default()), |it| index.keys(id, it.root()))
                };
                let (old_keys, new_keys) = (keys(&old)?, keys(&new)?);
                prepared.new_bytes += new_keys.size();
                prepared.old_bytes += old_keys.size();
                if old_keys == new_keys {
                    continue;
                }
                if let Some(new) = &new
                    && !skips_unique
                    && let Some(holder) = index.holder(&old_keys, &new_keys)
                {
                    return Err(index.violation(holder, new.root()));
                }
                prepared.keys.push((at, old_keys, new_keys));
            }
        }
        prepared.document = document;
        Ok(prepared)
    }

    /// Applies a prepared change, and returns its undo record.
    pub(super) fn perform(&mut self, prepared: PreparedChange, at: u64, clock: u64) -> Undo {
        let PreparedChange { id, document, keys, new_bytes, old_bytes } = prepared;
        for (place, old, new) in keys {
            self.indexes[place].replace(&id, &old, new);
        }
        let undo = self.set(id, document.map(|document| StoredDocument { revision: at, written: clock, document }));
        self.bytes = (self.bytes + new_bytes).saturating_sub(old_bytes);
        self.changed = at;
        undo
    }

    /// Reverts the last change.
    pub(super) fn undo(&mut self, Undo { id, before, changed, .. }: Undo) {
        // Both versions of the document have passed the checks before.
        if let Ok(change) =
            self.prepare(&id, self.find(&id), before.as_ref().map(|stored| stored.document.clone()), true)
        {
            let (revision, written) = before.map_or((0, 0), |stored| (stored.revision, stored.written));
            self.perform(change, revision, written);
        }
        self.changed = changed;
    }

    /// Restarts the lifetime of a document after a write that left it unchanged.
    pub(super) fn renew(&mut self, id: &str, clock: u64) -> Option<Undo> {
        let (key, stored) = self.find(id).filter(|(_, stored)| stored.written != clock)?;
        Some(self.set(key.id().clone(), Some(StoredDocument { written: clock, ..stored.clone() })))
    }

    /// Replaces or removes a document, and updates the hash and the expiry order. The caller updates the indexes.
    fn set(&mut self, id: Arc<str>, stored: Option<StoredDocument>) -> Undo {
        let written = stored.as_ref().map(|stored| stored.written);
        let before = match stored {
            Some(stored) => self.put(&id, stored),
            None => self.documents.remove(DocumentKey::search(&id)),
        };
        if let Some(before) = &before {
            self.odd_names.remove(&before.document);
            self.hash = self.hash.wrapping_sub(hash(&id, before));
            if self.options.expire_after_ms.is_some() && written != Some(before.written) {
                self.by_age.remove(|(written, it)| (*written, it).cmp(&(before.written, &id)));
            }
        }
        Undo { collection: self.name.clone(), id, before, changed: self.changed }
    }

    fn put(&mut self, id: &Arc<str>, stored: StoredDocument) -> Option<StoredDocument> {
        self.odd_names.add(&stored.document);
        self.hash = self.hash.wrapping_add(hash(id, &stored));
        if self.options.expire_after_ms.is_some() {
            self.by_age.insert((stored.written, id.clone()), ());
        }
        self.documents.insert(id.clone().into(), stored)
    }

    /// Adds a document from a snapshot.
    pub(super) fn restore(&mut self, id: Arc<str>, stored: StoredDocument) {
        self.bytes += size(&id, &stored.document);
        self.put(&id, stored);
    }

    /// Rebuilds the index entries after a snapshot was read. An index from an earlier release may break the current
    /// rules, for example with duplicates in a unique index; that is logged as a warning.
    pub(super) fn fill_indexes(&mut self) {
        for index in &mut self.indexes {
            let filled = index.fill(self.documents.iter().map(|(key, stored)| (key.id(), &stored.document)));
            self.bytes += index.bytes();
            let (collection, name) = (&self.name, &index.spec.name);
            if let Err(why) = filled {
                log::warn!(
                    target: "nodewright::documents",
                    "the index '{name}' of '{collection}' comes from an earlier version and has no effect now; all \
                     documents are kept: {why}; then create the index again"
                );
            }
            let pairs: Vec<_> =
                index.duplicates().take(DUPLICATES_SHOWN).map(|(a, b)| format!("{a:?} and {b:?}")).collect();
            if !pairs.is_empty() {
                log::warn!(
                    target: "nodewright::documents",
                    "the unique index '{name}' of '{collection}' holds values that differed in an earlier version and \
                     are equal now; all documents are kept, and new duplicates are refused: change or delete one \
                     document of each pair ({} in all): {}",
                    index.duplicates().count(), pairs.join(", ")
                );
            }
        }
    }

    /// Returns the ids of documents that have expired when the store's clock shows
    /// `clock`, up to `most` ids.
    pub(super) fn due(&self, clock: u64, most: usize) -> Vec<Arc<str>> {
        let Some(after) = self.options.expire_after_ms else { return Vec::new() };
        let after = after.saturating_add(MARGIN);
        let due = self.by_age.iter().take_while(|((written, _), ())| written.saturating_add(after) <= clock);
        due.take(most).map(|((_, id), ())| id.clone()).collect()
    }

    /// Adds the next documents to the first index that is being built: at most `step` documents, and about
    /// [`BUILD_BYTES`]. `room` is what remains of the store's memory budget. Returns whether the build has failed for
    /// lack of room.
    pub(super) fn build(&mut self, at: u64, step: usize, room: u64) -> bool {
        let Collection { indexes, documents, bytes, changed, .. } = self;
        for index in indexes {
            let BuildProgress::Building(through) = index.progress.clone() else { continue };
            let is_done = |key: &DocumentKey| through.as_ref().is_some_and(|through| key.id() <= through);
            let mut next = documents.from(is_done);
            let (mut read, mut added) = (0, 0);
            for (id, stored) in next.by_ref().take(step) {
                added += index.add_next(id, &stored.document, room - added);
                read += stored.document.len() as u64;
                if index.has_failed() || read.max(added) >= BUILD_BYTES {
                    break;
                }
            }
            *bytes += added;
            match index.progress {
                BuildProgress::Failed { .. } | BuildProgress::Refused(_) => {
                    *bytes = bytes.saturating_sub(index.bytes());
                    index.entries = SharedTree::default();
                    *changed = at;
                }
                _ if next.next().is_none() => {
                    index.progress = BuildProgress::Ready;
                    *changed = at; // query plans may differ from now on
                }
                _ => {}
            }
            return index.lacked_room();
        }
        false
    }

    pub(super) fn is_building(&self) -> bool {
        self.indexes.iter().any(|index| matches!(index.progress, BuildProgress::Building(_)))
    }

    pub(super) fn stats(&self) -> CollectionStats {
        CollectionStats {
            name: self.name.to_string(),
            options: self.options.clone(),
            created: self.created,
            changed: self.changed,
            documents: self.documents.len() as u64,
            bytes: self.bytes,
            indexes: self.indexes.iter().map(|index| index.stats(|id| Some(&self.get(id)?.document))).collect(),
        }
    }

    /// Compares the collection with one that is built from its documents.
    #[cfg(feature = "lab")]
    pub(super) fn check_invariants(&self) {
        let mut rebuilt = Collection::new(self.name.clone(), self.options.clone(), self.created);
        self.documents.iter().for_each(|(key, stored)| rebuilt.restore(key.id().clone(), stored.clone()));
        rebuilt.indexes.extend(self.indexes.iter().map(|it| Index::unfilled((*it.spec).clone(), it.progress.clone())));
        rebuilt.fill_indexes();
        for (index, right) in self.indexes.iter().zip(&rebuilt.indexes) {
            invariant!(
                EQUALS_RECOUNT,
                index.has_entries_of(right),
                "the index '{}' of '{}'",
                index.spec.name,
                self.name
            );
        }
        invariant!(EQUALS_RECOUNT, self.odd_names == rebuilt.odd_names, "the odd names of '{}'", self.name);
        let [kept, right] = [self, &rebuilt].map(|it| (it.bytes, it.hash, it.by_age.len()));
        invariant!(EQUALS_RECOUNT, kept == right, "bytes, hash and ages of '{}': {kept:?}, not {right:?}", self.name);
    }

    /// Returns a hash of the collection's contents.
    pub(super) fn hash(&self) -> u64 {
        let mut all = mix(self.hash ^ u64::from(crc32c::crc32c(self.name.as_bytes())) ^ self.created.rotate_left(32));
        for index in &self.indexes {
            let state = match &index.progress {
                BuildProgress::Ready => 1,
                BuildProgress::Building(_) => 2,
                BuildProgress::Failed { .. } | BuildProgress::Refused(_) => 3,
            };
            let name = u64::from(crc32c::crc32c(index.spec.name.as_bytes()));
            all = mix(all ^ name ^ (index.entries.len() as u64).rotate_left(34) ^ (state << 60));
        }
        all
    }
}

fn size(id: &str, document: &Document) -> u64 {
    (id.len() + document.len()) as u64 + DOCUMENT_BYTES
}

/// Hashes one document. The collection sums these hashes, so a change needs to hash only the changed document.
fn hash(id: &str, stored: &StoredDocument) -> u64 {
    let name = crc32c::crc32c(id.as_bytes());
    let text = crc32c::crc32c_append(name, stored.document.as_bytes());
    mix(u64::from(name) << 32 ^ u64::from(text) ^ mix(stored.revision))
}

/// Spreads a value's bits (the finaliser of splitmix64).
pub(super) fn mix(mut value: u64) -> u64 {
    value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

/// The key of a document in its tree: the id, with a copy of its first bytes. They decide most comparisons, so a search seldom follows the pointer to the id,
/// which in a large collection is a cache miss.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct DocumentKey {
    prefix: u64,
    id: Arc<str>,
}

/// Returns the first eight bytes, padded with zeros. Ids with different prefixes are in the order of their prefixes.
fn id_prefix(id: &str) -> u64 {
    let (mut bytes, length) = ([0; 8], id.len().min(8));
    bytes[..length].copy_from_slice(&id.as_bytes()[..length]);
    u64::from_be_bytes(bytes)
}

impl DocumentKey {
    /// Returns a function that compares keys with `id`.
    pub(super) fn search(id: &str) -> impl Fn(&DocumentKey) -> Ordering {
        let wanted = id_prefix(id);
        move |key| key.prefix.cmp(&wanted).then_with(|| (*key.id).cmp(id))
    }

    pub(super) fn prefix(&self) -> u64 {
        self.prefix
    }

    pub(super) fn id(&self) -> &Arc<str> {
        &self.id
    }
}

impl From<Arc<str>> for DocumentKey {
    fn from(id: Arc<str>) -> Self {
        DocumentKey { prefix: id_prefix(&id), id }
    }
}

impl Deref for DocumentKey {
    type Target = Arc<str>;

    fn deref(&self) -> &Arc<str> {
        &self.id
    }
}

/// Counts the field names in a collection that look like the syntax of paths, such as `PM2.5`, `Town, land` and `$ net`, by their
/// hashes. Most collections have none, and so skip the check for [misread paths](super::misread_paths).
///
/// The counts follow from the documents alone, so they are in no snapshot, and equal on all replicas.
#[derive(Clone, Default)]
pub(super) struct OddNames(SharedTree<u32, u32>);

impl OddNames {
    pub(super) fn is_empty(&self) -> bool {
        self.0.len() == 0
    }

    /// Returns whether a document may have this odd name, at any depth. A hash collision can give a false positive.
    pub(super) fn may_have(&self, name: &str) -> bool {
        let quoted = Value::from(name).to_string();
        self.count(crc32c::crc32c(&quoted.as_bytes()[1..quoted.len() - 1])) > 0
    }

    pub(super) fn add(&mut self, document: &Document) {
        for hash in odd_name_hashes(document) {
            self.0.insert(hash, self.count(hash) + 1);
        }
    }

    pub(super) fn remove(&mut self, document: &Document) {
        if self.is_empty() {
            return;
        }
        for hash in odd_name_hashes(document) {
            match self.count(hash) {
                ..=1 => self.0.remove(|it| it.cmp(&hash)),
                count => self.0.insert(hash, count - 1),
            };
        }
    }

    fn count(&self, hash: u32) -> u32 {
        self.0.get(|it| it.cmp(&hash)).map_or(0, |(_, count)| *count)
    }
}

impl PartialEq for OddNames {
    fn eq(&self, other: &Self) -> bool {
        self.0.iter().eq(other.0.iter())
    }
}

fn odd_name_hashes(document: &Document) -> impl Iterator<Item = u32> {
    let is_odd = |name: &&[u8]| name.starts_with(b"$") || name.iter().any(|byte| matches!(byte, b'.' | b','));
    names(document.as_bytes()).take(NAMES_MAX).filter(is_odd).map(crc32c::crc32c)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_the_order_of_their_ids() {
        let ids = ["a", "a\0", "a\0\0b", "ab", "abcdefgh", "abcdefgh\0", "abcdefghi", "abcdefgé", "b", "é"];
        let key = |id: &str| DocumentKey::from(Arc::from(id));
        for (a, b) in ids.iter().flat_map(|a| ids.map(|b| (*a, b))) {
            assert_eq!([key(a).cmp(&key(b)), DocumentKey::search(b)(&key(a))], [a.cmp(b); 2], "{a:?} {b:?}");
        }
    }
}
