//! Counts the names in a collection that look like the syntax of paths, such as `PM2.5`, `Town, land` and `$ net`.
//!
//! The counts follow from the documents alone, so they are in no snapshot, and equal on all replicas.

use super::document::Document;
use super::query::text::names;
use crate::base::shared_tree::SharedTree;
use serde_json::Value;

/// Only so many names of a document are read: as many as a table has columns. This bounds the work of a write.
const NAMES_MAX: usize = 16_384;

/// How often each odd name occurs, by its hash. Most collections have none.
#[derive(Clone, Default)]
pub(super) struct OddNames(SharedTree<u32, u32>);

impl OddNames {
    pub(super) fn is_empty(&self) -> bool {
        self.0.len() == 0
    }

    /// Returns false if no document has this odd name at any depth.
    pub(super) fn may_have(&self, name: &str) -> bool {
        let quoted = Value::from(name).to_string();
        self.count(crc32c::crc32c(&quoted.as_bytes()[1..quoted.len() - 1])) > 0
    }

    pub(super) fn add(&mut self, document: &Document) {
        for hash in hashes(document) {
            self.0.insert(hash, self.count(hash) + 1);
        }
    }

    pub(super) fn remove(&mut self, document: &Document) {
        if self.is_empty() {
            return;
        }
        for hash in hashes(document) {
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

fn hashes(document: &Document) -> impl Iterator<Item = u32> {
    let is_odd = |name: &&[u8]| name.starts_with(b"$") || name.iter().any(|byte| matches!(byte, b'.' | b','));
    names(document.as_bytes()).take(NAMES_MAX).filter(is_odd).map(crc32c::crc32c)
}
