//! Following a collection: its state, and every change after it.

use super::handle::DocumentsHandle;
use crate::base::error::Effect;
use crate::protocol::replicated_log::Consistency;
use crate::service::documents::{
    ANSWER_MAX, DocumentChange, DocumentChanges, DocumentError, DocumentPage, Find, FoundDocument, StoreError,
};

/// An item of a [`CollectionStream`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CollectionEvent {
    /// A part of the collection's state at one log index. Changes follow after the last part.
    State {
        /// The documents in this part.
        documents: Vec<FoundDocument>,
        /// The index, the same for all parts.
        at: u64,
        /// Whether it is the last part.
        last: bool,
    },
    /// All changes up to a log index. The index is a token for resuming the stream on any node.
    Changes {
        /// The changes, in log order.
        changes: Vec<DocumentChange>,
        /// All changes up to and including this index have been reported.
        through: u64,
    },
    /// The next changes are no longer stored. Discard the data received so far: the stream sends the whole state again.
    Gone,
}

/// Follows a collection without a gap: see [`DocumentsHandle::follow`].
#[derive(Clone, Debug)]
pub struct CollectionStream {
    documents: DocumentsHandle,
    collection: String,
    stage: StreamPosition,
}

#[derive(Clone, Debug)]
enum StreamPosition {
    Begin,
    /// The cursor for the next page of the state.
    State(String),
    /// The stream continues after this index.
    Changes(u64),
}

impl DocumentsHandle {
    /// Returns a stream with the current state of a collection, followed by every later change. With the `token` of
    /// an earlier stream, returns only the changes after that token.
    ///
    /// ```no_run
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let node = nodewright::Node::new("alpha", 0, 5).has_documents("data/alpha").start()?;
    /// let mut follow = node.documents().follow("people", None);
    /// loop {
    ///     if let Some(event) = follow.next()? {
    ///         println!("{event:?}; resume after {:?}", follow.token());
    ///     }
    /// }
    /// # }
    /// ```
    pub fn follow(&self, collection: impl Into<String>, token: Option<u64>) -> CollectionStream {
        let stage = token.map_or(StreamPosition::Begin, StreamPosition::Changes);
        CollectionStream { documents: self.clone(), collection: collection.into(), stage }
    }
}

impl CollectionStream {
    /// Returns a token with which another stream can resume, on any node. Returns `None` while the initial state
    /// is being read.
    pub fn token(&self) -> Option<u64> {
        match self.stage {
            StreamPosition::Changes(through) => Some(through),
            _ => None,
        }
    }

    /// Blocks until the next event. Returns `None` if no change arrives within [`DocumentsHandle::timeout`].
    ///
    /// # Errors
    /// The read failed. The stream keeps its position, so you can call this method again.
    #[expect(clippy::should_implement_trait, reason = "not an iterator: `None` means a timeout, not the end")]
    pub fn next(&mut self) -> Result<Option<CollectionEvent>, DocumentError> {
        let find = Find::default().limit(ANSWER_MAX as u32);
        let page = match &self.stage {
            StreamPosition::Changes(after) => return self.changes(*after),
            StreamPosition::Begin => self.documents.find(&self.collection, find),
            // A stale read is enough, because the cursor identifies the state to read.
            StreamPosition::State(cursor) => {
                self.documents.consistency(Consistency::Stale).find(&self.collection, find.resume_at(cursor.as_str()))
            }
        };
        match page {
            Ok(page) => {
                let DocumentPage { documents, at, cursor, .. } = page.value;
                let last = cursor.is_none();
                self.stage = cursor.map_or(StreamPosition::Changes(at), StreamPosition::State);
                Ok(Some(CollectionEvent::State { documents, at, last }))
            }
            Err(error) if matches!(error.refusal(), Some(StoreError::CursorExpired { .. })) => {
                self.stage = StreamPosition::Begin;
                Ok(Some(CollectionEvent::Gone))
            }
            Err(error) => Err(error),
        }
    }

    fn changes(&mut self, after: u64) -> Result<Option<CollectionEvent>, DocumentError> {
        match self.documents.watch(Some(&self.collection), after) {
            Ok(got) => match got.value {
                DocumentChanges::Changes { changes, through } => {
                    self.stage = StreamPosition::Changes(through);
                    Ok(Some(CollectionEvent::Changes { changes, through }))
                }
                DocumentChanges::Gone { .. } => {
                    self.stage = StreamPosition::Begin;
                    Ok(Some(CollectionEvent::Gone))
                }
            },
            Err(error) if error.effect() == Effect::Unknown => Ok(None),
            Err(error) => Err(error),
        }
    }
}
