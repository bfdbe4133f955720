//! An index: an ordered map from field values to document ids.
//!
//! A key consists of the encoded fields followed by the id, so equal values are adjacent and sorted by id.
//! A document has one key for each element of an array field.
//! The index is built in id order: each log entry after its creation adds some documents. During the build, writes
//! update the index only for ids that the build has already reached.
//!
//! A unique index of the first release may hold *duplicates*: values that differed then and are equal now, such as null
//! and a missing field. Such an index keeps all documents, serves queries, and refuses further duplicates.

use super::command::{INDEX_FIELDS_MAX, IndexSpec};
use super::document::Document;
use super::error::StoreError;
use super::query::lean::Lean;
use super::query::order::{BEYOND, after, encode_text, encoded_len};
use super::query::{Direction, Path, Range};
use super::store_query::{IndexState, IndexStats};
use crate::base::error::texts::{Cause, INDEX_OVER_BUDGET};
use crate::base::shared_tree::SharedTree;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

/// Memory overhead of an entry, in bytes: the tree slot, two counters and handles.
const ENTRY_BYTES: u64 = 80;
/// Maximum number of entries of one document in one index.
const ENTRIES_MAX: u64 = 100_000;
/// Maximum size of these entries' keys, in bytes.
const KEY_BYTES_MAX: u64 = 16 << 20;

/// A secondary index of a collection.
#[derive(Clone)]
pub(super) struct Index {
    pub(super) spec: Arc<IndexSpec>,
    pub(super) paths: Arc<[Path]>,
    pub(super) entries: SharedTree<Arc<[u8]>, Arc<str>>,
    pub(super) progress: BuildProgress,
    /// For each field, the number of documents with several values. The planner needs these numbers.
    with_many_values: [u64; INDEX_FIELDS_MAX],
    /// The encoded values that were duplicates when the index was restored.
    duplicates: Arc<BTreeSet<Vec<u8>>>,
}

/// The build state of an index.
#[derive(serde::Serialize, serde::Deserialize, Clone, PartialEq, Debug)]
pub(super) enum BuildProgress {
    Ready,
    /// Documents up to and including this id are indexed; `None` before the first document.
    Building(Option<Arc<str>>),
    Failed {
        holders: (String, String),
        values: String,
    },
    Refused(String),
}

/// The keys of one document in one index.
#[derive(Default, PartialEq)]
pub(super) struct IndexKeys {
    /// Sorted, without duplicates.
    keys: Vec<Arc<[u8]>>,
    /// Length of the encoded id at the end of each key.
    id_bytes: usize,
    has_many_values: [bool; INDEX_FIELDS_MAX],
}

impl BuildProgress {
    /// Returns whether the build has reached this document.
    pub(super) fn covers(&self, id: &str) -> bool {
        match self {
            BuildProgress::Ready => true,
            BuildProgress::Building(through) => through.as_ref().is_some_and(|through| id <= &**through),
            BuildProgress::Failed { .. } | BuildProgress::Refused(_) => false,
        }
    }
}

impl Index {
    /// Creates an index without entries. If the build has begun, [`Index::fill`] must follow.
    pub(super) fn unfilled(spec: IndexSpec, progress: BuildProgress) -> Self {
        Index {
            paths: spec.paths().unwrap_or_default().into(),
            spec: spec.into(),
            entries: SharedTree::default(),
            progress,
            with_many_values: Default::default(),
            duplicates: Arc::default(),
        }
    }

    /// Adds the entries of all documents that the build has reached. The documents come in the order of their ids.
    ///
    /// # Errors
    /// The index comes from the first release, and the current rules refuse it. It then has no effect, and its state
    /// shows the reason.
    pub(super) fn fill<'d>(
        &mut self,
        documents: impl Iterator<Item = (&'d Arc<str>, &'d Document)>,
    ) -> Result<(), StoreError> {
        let filled = self.spec.paths().and_then(|paths| {
            let (wanted, progress) = (paths.iter().collect(), self.progress.clone());
            for (id, document) in documents.take_while(|(id, _)| progress.covers(id)) {
                let keys = self.keys(id, document.fields(&wanted).root())?;
                for values in keys.keys.iter().map(|key| keys.values(key)) {
                    if self.spec.unique && self.holders(values).next().is_some() {
                        Arc::make_mut(&mut self.duplicates).insert(values.to_vec());
                    }
                }
                self.replace(id, &IndexKeys::default(), keys);
            }
            Ok(())
        });
        filled.inspect_err(|why| *self = Index::unfilled((*self.spec).clone(), BuildProgress::Refused(why.to_string())))
    }

    /// Returns the pairs of ids that still share a value in this unique index. For each such value, its first document
    /// is paired with each further one.
    pub(super) fn duplicates(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<str>)> {
        self.duplicates.iter().flat_map(|values| {
            let mut holders = self.holders(values);
            holders.next().into_iter().cycle().zip(holders)
        })
    }

    /// Returns whether writes to this document must update the index.
    pub(super) fn covers(&self, id: &str) -> bool {
        self.progress.covers(id)
    }

    #[cfg(feature = "lab")]
    pub(super) fn has_entries_of(&self, other: &Index) -> bool {
        // No query reads the counters of an index that has failed.
        self.entries.iter().eq(other.entries.iter())
            && (self.with_many_values == other.with_many_values || self.has_failed())
    }

    /// Returns whether the memory budget has ended the build.
    pub(super) fn lacked_room(&self) -> bool {
        matches!(&self.progress, BuildProgress::Refused(why) if Cause::IndexOverBudget.is_in(why))
    }

    pub(super) fn has_failed(&self) -> bool {
        matches!(self.progress, BuildProgress::Failed { .. } | BuildProgress::Refused(_))
    }

    /// Returns whether a document has several values in the field at this position.
    pub(super) fn has_many_values(&self, field: usize) -> bool {
        self.with_many_values.get(field).is_some_and(|documents| *documents > 0)
    }

    /// Returns one key for each combination of the fields' values. A sparse index may have no key for a document.
    pub(super) fn keys(&self, id: &str, document: Lean<'_>) -> Result<IndexKeys, StoreError> {
        let mut found = IndexKeys::default();
        if self.spec.sparse && self.paths.first().is_some_and(|path| !path.exists(document)) {
            return Ok(found);
        }
        let mut encoded_id = Vec::with_capacity(id.len() + 3);
        encode_text(id, &mut encoded_id);
        found.id_bytes = encoded_id.len();
        let mut tails = vec![encoded_id];
        for (path, has_many) in self.paths.iter().zip(&mut found.has_many_values).rev() {
            let mut values = Vec::new();
            path.for_each_key(document, |key| values.extend((values.len() as u64 <= ENTRIES_MAX).then_some(key)));
            let is_cut = values.len() as u64 > ENTRIES_MAX;
            values.sort_unstable();
            values.dedup();
            *has_many = values.len() > 1;
            // The combinations may be huge, so their size is checked before they are built.
            let measure = |keys: &[Vec<u8>]| (keys.len() as u64, keys.iter().map(|key| key.len() as u64).sum::<u64>());
            let ((heads, head_bytes), (rests, rest_bytes)) = (measure(&values), measure(&tails));
            if is_cut || heads * rests > ENTRIES_MAX || head_bytes * rests + rest_bytes * heads > KEY_BYTES_MAX {
                return Err(StoreError::IndexEntries { index: self.spec.name.clone(), id: id.into() });
            }
            tails = values.iter().flat_map(|value| tails.iter().map(|tail| [&value[..], tail].concat())).collect();
        }
        found.keys = tails.into_iter().map(Arc::from).collect();
        Ok(found)
    }

    /// For a unique index, returns the id of another document that already has one of the values in `new`. Values that are also in
    /// `old` are not checked, so a document may keep its duplicates.
    pub(super) fn holder(&self, old: &IndexKeys, new: &IndexKeys) -> Option<&Arc<str>> {
        if !self.spec.unique {
            return None;
        }
        let mut gained = new.keys.iter().filter(|key| old.keys.binary_search(key).is_err());
        gained.find_map(|key| self.holders(new.values(key)).next())
    }

    fn holders<'i>(&'i self, values: &[u8]) -> impl Iterator<Item = &'i Arc<str>> {
        // The encoding is prefix-free, so a matching prefix means equal values.
        self.entries.from(|it| **it < *values).take_while(move |(it, _)| it.starts_with(values)).map(|(_, id)| id)
    }

    pub(super) fn violation(&self, holder: &str, document: Lean<'_>) -> StoreError {
        let (index, holder) = (self.spec.name.clone(), holder.to_string());
        StoreError::Unique { index, holder, values: self.values(document) }
    }

    /// Formats a document's indexed values for an error message.
    fn values(&self, document: Lean<'_>) -> String {
        let text = |path: &Path| match path.get_lean(document) {
            None if path.exists(document) => {
                // The message shows only the first values.
                let mut values = Vec::new();
                let _ = path.try_for_each(document, |value| (values.len() < 200).then(|| values.push(value)).ok_or(()));
                serde_json::to_string(&values).unwrap_or_default()
            }
            value => value.unwrap_or_default().to_string(),
        };
        shown_values(self.paths.iter().map(text))
    }

    /// Replaces the keys of a document. Only the keys that differ change the tree.
    pub(super) fn replace(&mut self, id: &Arc<str>, old: &IndexKeys, new: IndexKeys) {
        for (field, documents) in self.with_many_values.iter_mut().enumerate() {
            *documents += u64::from(new.has_many_values[field]);
            *documents = documents.saturating_sub(old.has_many_values[field].into());
        }
        for key in old.keys.iter().filter(|key| new.keys.binary_search(key).is_err()) {
            self.entries.remove(|it| it.cmp(key));
        }
        for key in new.keys.into_iter().filter(|key| old.keys.binary_search(key).is_err()) {
            self.entries.insert(key, id.clone());
        }
    }

    /// Adds the next document during the build, and returns the size of its entries in bytes. The build fails if the
    /// entries need more than `room` bytes.
    pub(super) fn add_next(&mut self, id: &Arc<str>, document: &Document, room: u64) -> u64 {
        let fields = document.fields(&self.paths.iter().collect());
        let document = fields.root();
        let mut bytes = 0;
        self.progress = match self.keys(id, document) {
            Err(why) => BuildProgress::Refused(why.to_string()),
            Ok(keys) if keys.size() > room => BuildProgress::Refused(INDEX_OVER_BUDGET.into()),
            Ok(keys) => match self.holder(&IndexKeys::default(), &keys) {
                Some(holder) => BuildProgress::Failed {
                    holders: (holder.to_string(), id.to_string()),
                    values: self.values(document),
                },
                None => {
                    bytes = keys.size();
                    self.replace(id, &IndexKeys::default(), keys);
                    BuildProgress::Building(Some(id.clone()))
                }
            },
        };
        bytes
    }

    /// Bytes of all entries, as the budget counts them.
    pub(super) fn bytes(&self) -> u64 {
        self.entries.iter().map(|(key, _)| key.len() as u64 + ENTRY_BYTES).sum()
    }

    /// Returns the state of the build. An index of the first release counts as ready even if it holds duplicates.
    /// Otherwise, a program that creates its indexes at each start would fail.
    pub(super) fn state(&self) -> IndexState {
        match &self.progress {
            BuildProgress::Ready => IndexState::Ready,
            BuildProgress::Refused(why) => IndexState::Refused(why.clone()),
            BuildProgress::Building(_) => IndexState::Building(self.entries.len() as u64),
            BuildProgress::Failed { holders, values } => {
                IndexState::Failed { holders: holders.clone(), values: values.clone() }
            }
        }
    }

    /// Describes the index, with its first duplicate. `document` looks up an id.
    pub(super) fn stats<'d>(&self, document: impl Fn(&str) -> Option<&'d Document>) -> IndexStats {
        let duplicate = self.duplicates().next().and_then(|(first, second)| {
            let values = self.values(document(second)?.fields(&self.paths.iter().collect()).root());
            Some(IndexState::Failed { holders: (first.to_string(), second.to_string()), values })
        });
        let state = duplicate.unwrap_or_else(|| self.state());
        IndexStats { spec: (*self.spec).clone(), entries: self.entries.len() as u64, state }
    }
}

impl IndexKeys {
    /// Returns one of these keys without its id.
    fn values<'k>(&self, key: &'k [u8]) -> &'k [u8] {
        &key[..key.len() - self.id_bytes]
    }

    /// Returns the size of the index entries in bytes, including overhead.
    pub(super) fn size(&self) -> u64 {
        self.keys.iter().map(|key| key.len() as u64 + ENTRY_BYTES).sum()
    }
}

/// Joins the JSON texts of values to a list, cut after 200 characters.
pub(super) fn shown_values(values: impl Iterator<Item = String>) -> String {
    let text = format!("[{}]", values.collect::<Vec<_>>().join(","));
    match text.char_indices().nth(200) {
        Some((at, _)) => format!("{}..", &text[..at]),
        None => text,
    }
}

type Visitor<'a, 'v> = &'v mut dyn FnMut(&'a [u8], &'a Arc<str>) -> ControlFlow<()>;

/// A scan of some ranges of an index, in any mix of directions.
///
/// An index stores all fields in ascending order. For a descending field, the scan seeks the largest value, reads the entries with
/// that value in the order of the remaining fields, and then seeks the next smaller value. So one index serves `a, -b` as well as
/// `-a, b`, at the cost of two seeks for each value.
pub(super) struct IndexScan<'a, 'r> {
    pub(super) entries: &'a SharedTree<Arc<[u8]>, Arc<str>>,
    /// Disjoint, in ascending order.
    pub(super) ranges: &'r [Range],
}

impl<'a> IndexScan<'a, '_> {
    /// Visits the entries whose keys start with `prefix`.
    ///
    /// `directions` belong to the next fields; later fields ascend. `start` has values for some of the next fields:
    /// the scan leaves out all entries that come before these values.
    pub(super) fn visit(
        &self,
        prefix: &[u8],
        directions: &[Direction],
        start: &[u8],
        visit: Visitor<'a, '_>,
    ) -> ControlFlow<()> {
        let (mut from, mut to) = (prefix.to_vec(), [prefix, &[BEYOND]].concat());
        if !directions.contains(&Direction::Descending) {
            from.extend_from_slice(start);
            return self.ascending(&from, &to).try_for_each(|(key, id)| visit(key, id));
        }
        let descends = directions[0] == Direction::Descending;
        let (first_value, later_values) = start.split_at(encoded_len(start));
        let first_group = [prefix, first_value].concat();
        match descends {
            true if !start.is_empty() => to = after(first_group.clone()).min(to),
            _ => from.clone_from(&first_group),
        }
        loop {
            let key = if descends { self.last(&from, &to) } else { self.ascending(&from, &to).next().map(|it| it.0) };
            let Some(key) = key else { return ControlFlow::Continue(()) };
            let group = &key[..prefix.len() + encoded_len(&key[prefix.len()..])];
            self.visit(group, &directions[1..], if group == first_group { later_values } else { &[] }, visit)?;
            if descends { to = group.to_vec() } else { from = after(group.to_vec()) }
        }
    }

    /// Returns the parts of the ranges between `from` and `to`.
    fn within<'s>(&'s self, from: &'s [u8], to: &'s [u8]) -> impl DoubleEndedIterator<Item = (&'s [u8], &'s [u8])> {
        let ranges = &self.ranges[self.ranges.partition_point(|range| *range.to <= *from)..];
        let ranges = &ranges[..ranges.partition_point(|range| *range.from < *to)];
        ranges.iter().map(move |range| (from.max(&range.from), to.min(&range.to)))
    }

    fn ascending<'s>(&'s self, from: &'s [u8], to: &'s [u8]) -> impl Iterator<Item = (&'a [u8], &'a Arc<str>)> {
        self.within(from, to).flat_map(|(from, to)| {
            self.entries.from(|key| **key < *from).map(|(key, id)| (&**key, id)).take_while(move |(key, _)| *key < to)
        })
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Option<&'a [u8]> {
        self.within(from, to).rev().find_map(|(from, to)| {
            self.entries.last(|key| **key < *to).map(|(key, _)| &**key).filter(|key| *key >= from)
        })
    }
}
