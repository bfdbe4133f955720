//! An index: an ordered map from field values to document ids.
//!
//! A key consists of the encoded fields followed by the id, so equal values are adjacent and sorted by id.
//! The index is built in id order: each log entry after its creation adds some documents. During the build, writes
//! update the index only for ids that the build has already reached.

use super::command::IndexSpec;
use super::error::StoreError;
use super::query::{Path, encode_field};
use super::store_query::{IndexState, IndexStats};
use super::tree::SharedTree;
use serde_json::Value;
use std::sync::Arc;

/// Memory overhead of an entry, in bytes: the tree slot, two counters and handles.
const ENTRY_BYTES: u64 = 80;

/// A secondary index of a collection.
#[derive(Clone)]
pub(super) struct Index {
    pub(super) spec: Arc<IndexSpec>,
    pub(super) paths: Arc<[Path]>,
    pub(super) entries: SharedTree<Arc<[u8]>, Arc<str>>,
    pub(super) progress: BuildProgress,
}

/// The build state of an index.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum BuildProgress {
    Ready,
    /// Documents up to and including this id are indexed; `None` before the first document.
    Building(Option<Arc<str>>),
    Failed {
        holders: (String, String),
        values: String,
    },
}

/// A document's key in an index. The first `values` bytes encode the field values.
pub(super) struct IndexKey {
    values: usize,
    bytes: Vec<u8>,
}

impl Index {
    pub(super) fn new(spec: IndexSpec) -> Result<Self, StoreError> {
        let paths = spec.paths()?.into();
        Ok(Index { spec: spec.into(), paths, entries: SharedTree::default(), progress: BuildProgress::Building(None) })
    }

    /// Returns whether writes to this document must update the index.
    pub(super) fn covers(&self, id: &str) -> bool {
        match &self.progress {
            BuildProgress::Ready => true,
            BuildProgress::Building(through) => through.as_ref().is_some_and(|through| id <= &**through),
            BuildProgress::Failed { .. } => false,
        }
    }

    /// Returns the document's key, or `None` if a sparse index skips the document.
    pub(super) fn key(&self, id: &str, document: &Value) -> Option<IndexKey> {
        if self.spec.sparse && self.paths.first().is_some_and(|path| path.get(document).is_none()) {
            return None;
        }
        let mut bytes = Vec::new();
        self.paths.iter().for_each(|path| encode_field(path.get(document), &mut bytes));
        let values = bytes.len();
        bytes.extend_from_slice(id.as_bytes());
        Some(IndexKey { values, bytes })
    }

    /// For a unique index, returns the id of another document with the same values.
    pub(super) fn holder(&self, id: &str, key: &IndexKey) -> Option<&Arc<str>> {
        if !self.spec.unique {
            return None;
        }
        let values = &key.bytes[..key.values];
        // The encoding is prefix-free, so a matching prefix means equal values.
        let same = self.entries.from(|it| **it < *values).take_while(|(it, _)| it.starts_with(values));
        same.map(|(_, holder)| holder).find(|holder| &***holder != id)
    }

    pub(super) fn violation(&self, holder: &str, document: &Value) -> StoreError {
        let (index, holder) = (self.spec.name.clone(), holder.to_string());
        StoreError::Unique { index, holder, values: self.values(document) }
    }

    /// Formats a document's indexed values for an error message.
    fn values(&self, document: &Value) -> String {
        let values: Vec<&Value> = self.paths.iter().map(|path| path.get(document).unwrap_or(&Value::Null)).collect();
        let text = serde_json::to_string(&values).unwrap_or_default();
        match text.char_indices().nth(200) {
            Some((at, _)) => format!("{}..", &text[..at]),
            None => text,
        }
    }

    pub(super) fn insert(&mut self, id: &Arc<str>, key: IndexKey) {
        self.entries.insert(key.bytes.into(), id.clone());
    }

    pub(super) fn remove(&mut self, key: &IndexKey) {
        self.entries.remove(|it| (**it).cmp(&key.bytes));
    }

    /// Adds the next document during the build, and returns the size of its entry in bytes.
    pub(super) fn take(&mut self, id: &Arc<str>, document: &Value) -> u64 {
        let key = self.key(id, document);
        let holder = key.as_ref().and_then(|key| self.holder(id, key)).map(|it| it.to_string());
        if let Some(holder) = holder {
            self.progress = BuildProgress::Failed { holders: (holder, id.to_string()), values: self.values(document) };
            return 0;
        }
        let bytes = key.as_ref().map_or(0, IndexKey::size);
        if let Some(key) = key {
            self.insert(id, key);
        }
        self.progress = BuildProgress::Building(Some(id.clone()));
        bytes
    }

    /// Bytes of all entries, as the budget counts them.
    pub(super) fn bytes(&self) -> u64 {
        self.entries.iter().map(|(key, _)| key.len() as u64 + ENTRY_BYTES).sum()
    }

    pub(super) fn stats(&self) -> IndexStats {
        let entries = self.entries.len() as u64;
        let state = match &self.progress {
            BuildProgress::Ready => IndexState::Ready,
            BuildProgress::Building(_) => IndexState::Building(entries),
            BuildProgress::Failed { holders, values } => {
                IndexState::Failed { holders: holders.clone(), values: values.clone() }
            }
        };
        IndexStats { spec: (*self.spec).clone(), entries, state }
    }
}

impl IndexKey {
    /// Returns the size of the index entry in bytes, including overhead.
    pub(super) fn size(&self) -> u64 {
        self.bytes.len() as u64 + ENTRY_BYTES
    }

    pub(super) fn is(&self, other: &IndexKey) -> bool {
        self.bytes == other.bytes
    }
}
