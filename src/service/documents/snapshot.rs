//! The snapshot format: a sequence of length-prefixed items, starting with the format version. Index entries are
//! not stored; they are rebuilt from the documents.

use super::change_log::{ChangeLog, LoggedChange, LoggedChangeKind};
use super::collection::{Collection, Collections, StoredDocument};
use super::command::{CollectionOptions, IndexSpec};
use super::document::Document;
use super::index::{BuildProgress, Index};
use super::upload::StagedUploads;
use crate::codec::{Items, put_head, put_item};
use crate::protocol::replicated_log::Pieces;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Version of the snapshot format. Snapshots with a newer version are rejected.
const FORMAT: u32 = 2;

#[derive(Serialize, Deserialize)]
enum SnapshotItem {
    Head {
        format: u32,
        clock: u64,
        history_from: u64,
    },
    Collection {
        name: String,
        options: CollectionOptions,
        created: u64,
        changed: u64,
    },
    /// A document of the preceding collection.
    Document {
        id: String,
        revision: u64,
        written: u64,
        document: Document,
    },
    /// An index of the preceding collection. Follows the collection's documents.
    Index {
        spec: IndexSpec,
        progress: BuildProgress,
    },
    Change {
        index: u64,
        collection: String,
        what: SnapshotChange,
    },
    Uploads(StagedUploads),
}

#[derive(Serialize, Deserialize)]
enum SnapshotChange {
    Put(String, Document),
    Deleted(String),
    Dropped,
}

struct DocumentText(Document);

impl AsRef<[u8]> for DocumentText {
    fn as_ref(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

/// The content of a snapshot. Shares its memory with the store's state.
#[derive(Default)]
pub(super) struct SnapshotContent {
    pub(super) clock: u64,
    pub(super) collections: Collections,
    pub(super) history: ChangeLog,
    pub(super) uploads: StagedUploads,
}

impl SnapshotContent {
    /// Appends the state.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        self.each_item(|item| put_item(out, |out| put_head(out, item)));
    }

    /// Appends the same bytes as [`Self::write`], but shares the text of long documents with the state.
    pub(super) fn write_pieces(&self, out: &mut Pieces) {
        let mut bytes = Vec::new();
        self.each_item(|item| {
            bytes.clear();
            put_item(&mut bytes, |out| put_head(out, item));
            match item {
                // The text is the end of these items.
                SnapshotItem::Document { document, .. }
                | SnapshotItem::Change { what: SnapshotChange::Put(_, document), .. }
                    if document.len() >= Pieces::SHARED_BYTES_MIN =>
                {
                    out.put(|out| out.extend_from_slice(&bytes[..bytes.len() - document.len()]));
                    out.push(Bytes::from_owner(DocumentText(document.clone())));
                }
                _ => out.put(|out| out.extend_from_slice(&bytes)),
            }
        });
    }

    fn each_item(&self, mut put: impl FnMut(&SnapshotItem)) {
        put(&SnapshotItem::Head { format: FORMAT, clock: self.clock, history_from: self.history.from });
        put(&SnapshotItem::Uploads(self.uploads.clone()));
        for collection in self.collections.values() {
            put(&SnapshotItem::Collection {
                name: collection.name.to_string(),
                options: collection.options.clone(),
                created: collection.created,
                changed: collection.changed,
            });
            for (id, held) in collection.documents.iter() {
                let StoredDocument { revision, written, document } = held.clone();
                put(&SnapshotItem::Document { id: id.to_string(), revision, written, document });
            }
            for index in &collection.indexes {
                put(&SnapshotItem::Index { spec: (*index.spec).clone(), progress: index.progress.clone() });
            }
        }
        for LoggedChange { index, collection, what } in self.history.iter() {
            let what = match what {
                LoggedChangeKind::Put(id, document) => SnapshotChange::Put(id.to_string(), document.clone()),
                LoggedChangeKind::Deleted(id) => SnapshotChange::Deleted(id.to_string()),
                LoggedChangeKind::Dropped => SnapshotChange::Dropped,
            };
            put(&SnapshotItem::Change { index: *index, collection: collection.to_string(), what });
        }
    }

    /// Reads a snapshot of either release. The indexes have no entries yet.
    ///
    /// # Errors
    /// Fails if the snapshot is corrupt or has a newer format.
    pub(super) fn read(snapshot: &[u8]) -> Result<Self, String> {
        let mut store = SnapshotContent::default();
        let mut open: Option<Collection> = None;
        let mut items = Items::new(snapshot);
        for (_, bytes) in items.by_ref() {
            match postcard::from_bytes::<SnapshotItem>(bytes).map_err(|_| "corrupt item in the document snapshot")? {
                SnapshotItem::Head { format, .. } if format > FORMAT => {
                    return Err(format!(
                        "the documents were written by a newer version (format {format}, this program reads up to \
                         {FORMAT}): start that version"
                    ));
                }
                SnapshotItem::Head { clock, history_from, .. } => {
                    store.clock = clock;
                    store.history.from = history_from;
                }
                SnapshotItem::Uploads(uploads) => store.uploads = uploads,
                SnapshotItem::Collection { name, options, created, changed } => {
                    keep(&mut store, open.take());
                    let mut next = Collection::new(name.into(), options, created);
                    next.changed = changed;
                    open = Some(next);
                }
                SnapshotItem::Document { id, revision, written, document } => {
                    let collection = open.as_mut().ok_or("a document precedes its collection in the snapshot")?;
                    collection.restore(id.into(), StoredDocument { revision, written, document });
                }
                SnapshotItem::Index { spec, progress } => {
                    let collection = open.as_mut().ok_or("an index precedes its collection in the snapshot")?;
                    collection.indexes.push(Index::unfilled(spec, progress));
                }
                SnapshotItem::Change { index, collection, what } => {
                    keep(&mut store, open.take());
                    let told = told(&store, index, collection, what);
                    store.history.append(told);
                }
            }
        }
        keep(&mut store, open);
        if items.malformed() { Err("a snapshot of the documents ends too early".into()) } else { Ok(store) }
    }
}

fn keep(store: &mut SnapshotContent, collection: Option<Collection>) {
    if let Some(collection) = collection {
        store.collections.insert(collection.name.clone(), Arc::new(collection));
    }
}

/// Restores a change. Shares the document with the state if the document is still current.
fn told(store: &SnapshotContent, index: u64, collection: String, what: SnapshotChange) -> LoggedChange {
    let state = store.collections.get(&*collection);
    let collection = state.map_or_else(|| collection.into(), |state| state.name.clone());
    let what = match what {
        SnapshotChange::Put(id, document) => {
            // A batch can write a document twice, so an equal revision is not enough.
            let held = state.and_then(|state| state.get(&id)).filter(|held| held.document == document);
            LoggedChangeKind::Put(id.into(), held.map_or(document, |held| held.document.clone()))
        }
        SnapshotChange::Deleted(id) => LoggedChangeKind::Deleted(id.into()),
        SnapshotChange::Dropped => LoggedChangeKind::Dropped,
    };
    LoggedChange { index, collection, what }
}

#[cfg(test)]
crate::codec::pinned::pinned!(documents_snapshot: SnapshotItem);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_that_share_long_documents_have_the_same_bytes() {
        let (mut content, mut collection) =
            (SnapshotContent::default(), Collection::new("c".into(), CollectionOptions::default(), 1));
        for length in [0, 600, 70_000] {
            let document = Document::new(&serde_json::json!({"text": "x".repeat(length)})).unwrap();
            let what = LoggedChangeKind::Put("a".into(), document.clone());
            content.history.append(LoggedChange { index: 2 + length as u64, collection: "c".into(), what });
            collection.restore(length.to_string().into(), StoredDocument { revision: 2, written: 3, document });
        }
        keep(&mut content, Some(collection));
        let (mut bytes, mut pieces) = (Vec::new(), Pieces::default());
        content.write(&mut bytes);
        content.write_pieces(&mut pieces);
        assert!(bytes.len() > 140_000 && pieces.into_vec() == bytes);
    }
}
