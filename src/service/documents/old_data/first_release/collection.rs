//! A collection with the indexes of the first release: a document has one key in an index, also for an array.

use super::filter::{Filter, Range};
use super::value::{Path, field_key, fields};
use crate::base::shared_tree::SharedTree;
use crate::service::documents::collection::{Collection, mix};
use crate::service::documents::command::IndexSpec;
use crate::service::documents::document::Document;
use crate::service::documents::error::StoreError;
use crate::service::documents::index::{BuildProgress, Index, shown_values};
use crate::service::documents::query::ID;
use crate::service::documents::query_plan::id_key;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

const ENTRY_BYTES: u64 = 80;
const INDEXES_MAX: u64 = 32;
const EXAMINED_MAX: u64 = 100_000;
const WRITTEN_MAX: u64 = 10_000;

#[derive(Clone)]
pub(super) struct FirstCollection {
    /// Has no indexes. The sizes and hashes of documents have not changed since the first release.
    plain: Collection,
    indexes: BTreeMap<String, FirstIndex>,
}

#[derive(Clone)]
struct FirstIndex {
    spec: Arc<IndexSpec>,
    paths: Arc<[Path]>,
    /// A key consists of the encoded values and the id.
    entries: SharedTree<Arc<[u8]>, Arc<str>>,
    bytes: u64,
    progress: BuildProgress,
}

impl FirstCollection {
    /// Takes over a collection whose indexes have no entries yet, and builds them up to their progress.
    pub(super) fn new(mut plain: Collection) -> Self {
        let mut indexes = BTreeMap::new();
        for saved in std::mem::take(&mut plain.indexes) {
            let mut index = FirstIndex::new(saved.spec.clone(), saved.progress.clone());
            for (id, stored) in plain.documents.iter().take_while(|(id, _)| saved.covers(id)) {
                index.replace(id, None, index.key(id, &fields(&stored.document)));
            }
            indexes.insert(saved.spec.name.clone(), index);
        }
        FirstCollection { plain, indexes }
    }

    /// Returns the collection for a snapshot of today's format, which needs no index entries.
    pub(super) fn current(&self) -> Collection {
        let unfilled = |it: &FirstIndex| Index::unfilled((*it.spec).clone().of_first_release(), it.progress.clone());
        let mut collection = self.plain.clone();
        collection.indexes = self.indexes.values().map(unfilled).collect();
        collection
    }

    pub(super) fn plain(&self) -> &Collection {
        &self.plain
    }

    pub(super) fn bytes(&self) -> u64 {
        self.plain.bytes + self.indexes.values().map(|index| index.bytes).sum::<u64>()
    }

    pub(super) fn hash(&self) -> u64 {
        self.indexes.iter().fold(self.plain.hash(), |all, (name, index)| {
            let state: u64 = match index.progress {
                BuildProgress::Ready => 1,
                BuildProgress::Building(_) => 2,
                _ => 3,
            };
            let name = u64::from(crc32c::crc32c(name.as_bytes()));
            mix(all ^ name ^ (index.entries.len() as u64).rotate_left(34) ^ (state << 60))
        })
    }

    /// Stores or deletes a document, if `charge` accepts the bytes that the change takes and frees.
    pub(super) fn put(
        &mut self,
        id: &str,
        document: Option<Document>,
        (at, clock): (u64, u64),
        charge: impl FnOnce(u64, u64) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let parsed = |document: Option<&Document>| document.filter(|_| !self.indexes.is_empty()).map(fields);
        let (old, new) = (parsed(self.plain.get(id).map(|it| &it.document)), parsed(document.as_ref()));
        let change = self.plain.prepare(id, self.plain.find(id), document, false)?;
        let (mut takes, mut gives, mut keys) = (change.new_bytes, change.old_bytes, Vec::new());
        for index in self.indexes.values_mut().filter(|index| index.progress.covers(id)) {
            let [old_key, new_key] = [&old, &new].map(|value| index.key(id, value.as_ref()?));
            if let Some((holder, values)) = new.as_ref().and_then(|new| index.conflict(id, new)) {
                return Err(StoreError::Unique { index: index.spec.name.clone(), holder, values });
            }
            takes += size(&new_key);
            gives += size(&old_key);
            keys.push((index, old_key, new_key));
        }
        charge(takes, gives)?;
        keys.into_iter().for_each(|(index, old, new)| index.replace(&change.id(), old, new));
        self.plain.perform(change, at, clock);
        Ok(())
    }

    pub(super) fn create_index(&mut self, at: u64, spec: IndexSpec) -> Result<bool, StoreError> {
        if let Some(index) = self.indexes.get(&spec.name) {
            return if *index.spec == spec { Ok(false) } else { Err(StoreError::Differs(spec.name)) };
        }
        check_count("indexes of a collection", self.indexes.len() + 1, INDEXES_MAX)?;
        self.indexes.insert(spec.name.clone(), FirstIndex::new(spec.into(), BuildProgress::Building(None)));
        self.plain.changed = at;
        Ok(true)
    }

    pub(super) fn drop_index(&mut self, at: u64, name: &str) -> bool {
        self.indexes.remove(name).inspect(|_| self.plain.changed = at).is_some()
    }

    pub(super) fn is_building(&self) -> bool {
        self.indexes.values().any(FirstIndex::is_building)
    }

    /// Adds `step` documents to the first unfinished index. A build ignored the memory budget.
    pub(super) fn build(&mut self, at: u64, step: usize) {
        let Some(index) = self.indexes.values_mut().find(|index| index.is_building()) else { return };
        let mut next = self.plain.documents.from(|id| index.progress.covers(id));
        for (id, stored) in next.by_ref().take(step) {
            let document = fields(&stored.document);
            if let Some((holder, values)) = index.conflict(id, &document) {
                let failed = BuildProgress::Failed { holders: (holder, id.to_string()), values };
                *index = FirstIndex::new(index.spec.clone(), failed);
                self.plain.changed = at;
                return;
            }
            index.replace(id, None, index.key(id, &document));
            index.progress = BuildProgress::Building(Some(id.id().clone()));
        }
        if next.next().is_none() {
            index.progress = BuildProgress::Ready;
            self.plain.changed = at;
        }
    }

    /// Returns the sorted ids of the matching documents.
    pub(super) fn matching(&self, filter: &Filter) -> Result<Vec<Arc<str>>, StoreError> {
        let mut ids = self.candidates(filter);
        if ids.len() as u64 > EXAMINED_MAX {
            let fix = "make an index on a field of the filter, or narrow it".into();
            return Err(StoreError::Scan { collection: self.plain.name.to_string(), max: EXAMINED_MAX, fix });
        }
        ids.retain(|id| self.plain.get(id).is_some_and(|stored| filter.matches(&fields(&stored.document))));
        ids.sort_unstable();
        check_count("documents pass a write's filter", ids.len(), WRITTEN_MAX).map(|()| ids)
    }

    /// Returns the documents on the access path of the first release, which decides whether a search was too long.
    fn candidates(&self, filter: &Filter) -> Vec<Arc<str>> {
        let mut keys = filter.key_ranges(&[Path::new(ID)]);
        let (mut best_rank, mut best) = ((2 * keys.fields, 2 * keys.points, true), None);
        for index in self.indexes.values().filter(|index| index.progress == BuildProgress::Ready) {
            let found = filter.key_ranges(&index.paths);
            let is_sorted = found.ranges.len() <= 1 && found.points == index.paths.len();
            let rank = (found.fields, found.points + usize::from(index.spec.unique), is_sorted);
            if found.fields > 0 && rank > best_rank && !(index.spec.sparse && filter.allows_missing(&index.paths[0])) {
                (best_rank, best, keys) = (rank, Some(index), found);
            }
        }
        let mut ids = Vec::new();
        for Range { from, to, .. } in &keys.ranges {
            let room = EXAMINED_MAX as usize + 1 - ids.len();
            match best {
                Some(index) => {
                    let entries = index.entries.from(|key| **key < **from).take_while(|(key, _)| ***key < **to);
                    ids.extend(entries.map(|(_, id)| id.clone()).take(room));
                }
                None => {
                    let following = self.plain.documents.from(|id| id_key(id) < *from).map(|(key, _)| key.id().clone());
                    ids.extend(following.take_while(|id| id_key(id) < *to).take(room));
                }
            }
        }
        ids
    }
}

impl FirstIndex {
    fn new(spec: Arc<IndexSpec>, progress: BuildProgress) -> Self {
        let paths = spec.fields.iter().map(|field| Path::new(field)).collect();
        FirstIndex { spec, paths, entries: SharedTree::default(), bytes: 0, progress }
    }

    fn is_building(&self) -> bool {
        matches!(self.progress, BuildProgress::Building(_))
    }

    fn key(&self, id: &str, document: &Value) -> Option<Vec<u8>> {
        let is_skipped = self.spec.sparse && self.paths.first()?.get(document).is_none();
        let values = self.paths.iter().flat_map(|path| field_key(path.get(document)));
        (!is_skipped).then(|| values.chain(id.bytes()).collect())
    }

    /// For a unique index, returns another document with the same values, and these values as text.
    fn conflict(&self, id: &str, document: &Value) -> Option<(String, String)> {
        let values = self.spec.unique.then(|| self.key("", document))??;
        let mut same = self.entries.from(|key| **key < *values).take_while(|(key, _)| key.starts_with(&values));
        let (_, holder) = same.find(|(_, holder)| &***holder != id)?;
        let values = self.paths.iter().map(|path| path.get(document).cloned().unwrap_or_default());
        Some((holder.to_string(), shown_values(values.map(|value| value.to_string()))))
    }

    fn replace(&mut self, id: &Arc<str>, old: Option<Vec<u8>>, new: Option<Vec<u8>>) {
        self.bytes = (self.bytes + size(&new)).saturating_sub(size(&old));
        if let Some(old) = old {
            self.entries.remove(|key| (**key).cmp(&old));
        }
        if let Some(new) = new {
            self.entries.insert(new.into(), id.clone());
        }
    }
}

fn size(key: &Option<Vec<u8>>) -> u64 {
    key.as_ref().map_or(0, |key| key.len() as u64 + ENTRY_BYTES)
}

pub(super) fn check_count(what: &str, count: usize, max: u64) -> Result<(), StoreError> {
    if count as u64 > max { Err(StoreError::TooMany { what: what.into(), asked: count as u64, max }) } else { Ok(()) }
}
