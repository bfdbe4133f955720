//! The snapshot format: a sequence of length-prefixed items, starting with the format version. Index entries are
//! not stored; they are rebuilt from the documents.

use super::change_log::{ChangeLog, LoggedChange, LoggedChangeKind};
use super::collection::{Collection, Collections, DocumentKey, StoredDocument};
use super::command::{CollectionOptions, IndexSpec};
use super::document::Document;
use super::encoding::encoded_size;
use super::index::{BuildProgress, Index};
use super::upload::StagedUploads;
use crate::base::codec::{Items, item_length, put_head, put_item, put_varint};
use crate::base::shared_tree::{Leaf, SharedTree};
use crate::protocol::replicated_log::Pieces;
use serde::{Deserialize, Serialize};
use std::hint::black_box;
use std::ops::Range;
use std::sync::Arc;

/// Version of the snapshot format. Snapshots with a newer version are rejected.
const FORMAT: u32 = 2;
/// Approximate size of the documents that are encoded at once, in bytes.
const RUN_BYTES: usize = 64 << 10;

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

impl SnapshotItem {
    fn put(&self, out: &mut Vec<u8>) {
        put_item(out, |out| put_head(out, self));
    }
}

/// [`SnapshotItem::Document`] with borrowed fields, preceded by the number of that variant.
type DocumentItem<'a> = (u8, &'a str, u64, u64, &'a [u8]);
const DOCUMENT_ITEM: u8 = 2;

fn document_item((id, held): &(DocumentKey, StoredDocument)) -> impl Serialize {
    (DOCUMENT_ITEM, &***id, held.revision, held.written, &held.document)
}

/// Appends the documents in runs. A run shares only its own leaves of the tree, so documents that are replaced during
/// a snapshot are freed as soon as they are written.
fn put_documents(documents: &SharedTree<DocumentKey, StoredDocument>, out: &mut Pieces) {
    let mut run = Run::default();
    for leaf in documents.leaves() {
        for (at, entry) in leaf.entries().iter().enumerate() {
            if run.bytes >= RUN_BYTES {
                std::mem::take(&mut run).put(out);
            }
            match run.parts.last_mut().filter(|_| at > 0) {
                Some((_, positions)) => positions.end += 1,
                None => run.parts.push((leaf.clone(), at..at + 1)),
            }
            run.bytes += item_length(&document_item(entry));
        }
    }
    run.put(out);
}

/// Documents that are encoded at once.
#[derive(Default)]
struct Run {
    parts: Vec<(Leaf<DocumentKey, StoredDocument>, Range<usize>)>,
    bytes: usize,
}

impl Run {
    fn put(self, out: &mut Pieces) {
        out.put_later(self.bytes, move |out| {
            let entries = || self.parts.iter().flat_map(|(leaf, positions)| &leaf.entries()[positions.clone()]);
            // Prefetch the documents, which are scattered in memory. In a loop this short, their cache misses overlap.
            black_box(
                entries().fold(0, |sum, (id, held)| sum ^ touch(id.as_bytes()) ^ touch(held.document.as_bytes())),
            );
            for item in entries().map(document_item) {
                // Compute the length prefix first, so that the encoded item need not be shifted to make room for it.
                put_varint(out, encoded_size(&item) as u64);
                put_head(out, &item);
            }
        });
    }
}

/// Reads one byte from each of the first eight cache lines of `bytes`, to load them into the CPU cache.
fn touch(bytes: &[u8]) -> u8 {
    bytes.iter().step_by(64).take(8).fold(0, |sum, byte| sum ^ byte)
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
        let mut pieces = Pieces::default();
        self.write_pieces(&mut pieces);
        pieces.move_to(out);
    }

    /// Appends the state without a copy of the documents: they are encoded when the snapshot is written.
    pub(super) fn write_pieces(&self, out: &mut Pieces) {
        let put = |out: &mut Pieces, item: SnapshotItem| out.put(|out| item.put(out));
        put(out, SnapshotItem::Head { format: FORMAT, clock: self.clock, history_from: self.history.from });
        put(out, SnapshotItem::Uploads(self.uploads.clone()));
        for collection in self.collections.values() {
            let (name, options) = (collection.name.to_string(), collection.options.clone());
            put(
                out,
                SnapshotItem::Collection { name, options, created: collection.created, changed: collection.changed },
            );
            put_documents(&collection.documents, out);
            for index in &collection.indexes {
                put(out, SnapshotItem::Index { spec: (*index.spec).clone(), progress: index.progress.clone() });
            }
        }
        for LoggedChange { index, collection, what } in self.history.iter() {
            let (what, length) = match what {
                LoggedChangeKind::Put(id, text) => (SnapshotChange::Put(id.to_string(), text.clone()), text.len()),
                LoggedChangeKind::Deleted(id) => (SnapshotChange::Deleted(id.to_string()), 0),
                LoggedChangeKind::Dropped => (SnapshotChange::Dropped, 0),
            };
            let item = SnapshotItem::Change { index: *index, collection: collection.to_string(), what };
            if length < Pieces::SHARED_BYTES_MIN {
                put(out, item)
            } else {
                out.put_later(item_length(&item), move |out| item.put(out))
            }
        }
    }

    /// Reads a snapshot in the current or an older format. The indexes have no entries yet.
    ///
    /// # Errors
    /// Fails if the snapshot is corrupt or has a newer format.
    pub(super) fn read(snapshot: &[u8]) -> Result<Self, String> {
        let (mut reader, mut items) = (ContentReader::default(), Items::new(snapshot));
        items.by_ref().try_for_each(|(_, item)| reader.read(item))?;
        if items.malformed() { Err("a snapshot of the documents ends too early".into()) } else { Ok(reader.finish()) }
    }
}

/// Reads a snapshot item by item.
#[derive(Default)]
pub(super) struct ContentReader {
    store: SnapshotContent,
    /// The collection whose items are being read.
    open: Option<Collection>,
}

impl ContentReader {
    pub(super) fn read(&mut self, item: &[u8]) -> Result<(), String> {
        const CORRUPT: &str = "corrupt item in the document snapshot";
        let ContentReader { store, open } = self;
        if item.first() == Some(&DOCUMENT_ITEM) {
            let (_, id, revision, written, text): DocumentItem<'_> = postcard::from_bytes(item).map_err(|_| CORRUPT)?;
            let collection = open.as_mut().ok_or("a document precedes its collection in the snapshot")?;
            collection.restore(id.into(), StoredDocument { revision, written, document: Document::from_bytes(text) });
            return Ok(());
        }
        match postcard::from_bytes::<SnapshotItem>(item).map_err(|_| CORRUPT)? {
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
                keep(store, open.take());
                open.insert(Collection::new(name.into(), options, created)).changed = changed;
            }
            SnapshotItem::Document { .. } => return Err(CORRUPT.into()),
            SnapshotItem::Index { spec, progress } => {
                let collection = open.as_mut().ok_or("an index precedes its collection in the snapshot")?;
                collection.indexes.push(Index::unfilled(spec, progress));
            }
            SnapshotItem::Change { index, collection, what } => {
                keep(store, open.take());
                let change = restored_change(store, index, collection, what);
                store.history.append(change);
            }
        }
        Ok(())
    }

    pub(super) fn finish(mut self) -> SnapshotContent {
        keep(&mut self.store, self.open);
        self.store
    }
}

fn keep(store: &mut SnapshotContent, collection: Option<Collection>) {
    if let Some(collection) = collection {
        store.collections.insert(collection.name.clone(), Arc::new(collection));
    }
}

/// Restores a change. Shares the document with the state if the document is still current.
fn restored_change(store: &SnapshotContent, index: u64, collection: String, what: SnapshotChange) -> LoggedChange {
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
crate::base::codec::pinned::pinned!(documents_snapshot: SnapshotItem);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_holds_each_document_once_and_as_it_was_at_the_beginning() {
        let stored = |length: usize| {
            let document = Document::new(&serde_json::json!({"text": "x".repeat(length)})).unwrap();
            StoredDocument { revision: 2, written: 3, document }
        };
        let (mut content, mut collection) =
            (SnapshotContent::default(), Collection::new("c".into(), CollectionOptions::default(), 1));
        let lengths: Vec<usize> = (0..900).chain([RUN_BYTES, 3 * RUN_BYTES]).collect();
        for &length in &lengths {
            let what = LoggedChangeKind::Put("a".into(), stored(length).document);
            content.history.append(LoggedChange { index: 2 + length as u64, collection: "c".into(), what });
            collection.restore(length.to_string().into(), stored(length));
        }
        keep(&mut content, Some(collection));
        let mut pieces = Pieces::default();
        content.write_pieces(&mut pieces);
        let live = Arc::make_mut(content.collections.values_mut().next().unwrap());
        live.documents.insert(Arc::<str>::from("500").into(), stored(1));
        live.documents.insert(Arc::<str>::from("5000").into(), stored(1));

        let bytes = pieces.into_vec();
        assert_eq!(Items::new(&bytes).count(), 3 + 2 * lengths.len());
        let read = SnapshotContent::read(&bytes).unwrap();
        let documents = &read.collections.values().next().unwrap().documents;
        assert_eq!((documents.len(), read.history.iter().count()), (lengths.len(), lengths.len()));
        assert!(documents.iter().all(|(id, held)| held.document == stored(id.parse().unwrap()).document));
    }
}
