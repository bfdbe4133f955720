//! Watches a collection: [`Changes`] and [`AsyncChanges`] return its changes, and [`CollectionStream`] its state before them.

use super::handle::DocumentsHandle;
use crate::base::error::Effect;
use crate::base::time::CENTURY;
use crate::protocol::replicated_log::Consistency;
use crate::runtime::Pending;
use crate::service::documents::{
    ANSWER_MAX, DocumentChange, DocumentChanges, DocumentError, DocumentPage, Find, FoundDocument, QueryAnswer,
    RunQuery, StoreError, StoreReadResult,
};
use futures_core::Stream;
use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

type Answered = Result<StoreReadResult<QueryAnswer>, DocumentError>;

/// Every change of a collection, in order and without a gap: see [`DocumentsHandle::changes`].
///
/// Ends when the node stops, and after an error.
pub struct Changes {
    documents: DocumentsHandle,
    collection: String,
    received: VecDeque<Result<DocumentChange, DocumentError>>,
    /// All changes up to this index were received.
    through: u64,
    /// The pending query, if there is one.
    open: Option<Pending<RunQuery>>,
    has_ended: bool,
}

impl DocumentsHandle {
    /// Returns every change of a collection from now on. Blocks until the present index is known, and so does the
    /// iterator until the next change. For asynchronous programs, see [`Changes::into_stream`].
    ///
    /// ```no_run
    /// use nodewright::documents::ChangeKind;
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let node = nodewright::Node::new("alpha", 0, 5).has_documents(nodewright::documents::Documents::from("data/alpha").collections(["people"])).start()?;
    /// for change in node.documents().changes("people")? {
    ///     match change?.what {
    ///         ChangeKind::Put(id, document) => println!("{id} is now {document}"),
    ///         ChangeKind::Deleted(id) => println!("{id} was deleted"),
    ///         ChangeKind::Dropped => println!("the collection was deleted"),
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The present index is not known: no majority is up.
    pub fn changes(&self, collection: impl Into<String>) -> Result<Changes, DocumentError> {
        let index = self.collections()?.applied;
        Ok(self.changes_after(collection, index))
    }

    /// Returns every change of a collection after an index, for example the index of a receipt, or
    /// [`Changes::index`] of an earlier reader on any node. Does not block.
    pub fn changes_after(&self, collection: impl Into<String>, index: u64) -> Changes {
        let (documents, collection) = (self.clone(), collection.into());
        Changes { documents, collection, received: VecDeque::new(), through: index, open: None, has_ended: false }
    }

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

impl Changes {
    /// Returns the index up to which all changes were returned. Another reader can continue from here, on any node.
    /// All changes of a batch share one index, so the next reader receives a partly read batch again in full.
    pub fn index(&self) -> u64 {
        match self.received.front() {
            Some(Ok(next)) => next.index - 1,
            _ => self.through,
        }
    }

    /// Returns the next change, or `None` if there is none within `timeout` or the node has stopped. Blocks until then.
    pub fn next_timeout(&mut self, timeout: Duration) -> Option<Result<DocumentChange, DocumentError>> {
        let end = Instant::now() + timeout.min(CENTURY);
        loop {
            if let Poll::Ready(next) = self.next_received() {
                return next;
            }
            let open = self.pending_query();
            match open.wait_until(end) {
                Some(answer) => self.answered(answer),
                None => {
                    self.open = Some(open); // its answer is for the next call
                    return None;
                }
            }
        }
    }

    /// The same changes as a `futures_core::Stream` for asynchronous programs, with any runtime or none.
    ///
    /// ```no_run
    /// # async fn program(node: nodewright::Running, index: u64) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut changes = node.documents().changes_after("people", index).into_stream();
    /// while let Some(change) = changes.next().await {
    ///     println!("{:?}", change?.what);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn into_stream(self) -> AsyncChanges {
        AsyncChanges { changes: self, open: None }
    }

    /// Returns the next item for the reader, or `Pending` if the reader has to wait for an answer.
    fn next_received(&mut self) -> Poll<Option<Result<DocumentChange, DocumentError>>> {
        match self.received.pop_front() {
            Some(next) => Poll::Ready(Some(next)),
            None if self.has_ended => Poll::Ready(None),
            None => Poll::Pending,
        }
    }

    /// Returns the open query or a new one, for a reader that blocks.
    fn pending_query(&mut self) -> Pending<RunQuery> {
        self.open.take().unwrap_or_else(|| {
            let (node, (call, timeout)) =
                (self.documents.node(), self.documents.watch_call(&self.collection, self.through));
            node.may_block().map_or_else(Pending::failed, |()| node.call_later(call, timeout))
        })
    }

    /// Returns the answer to the open query or to a new one, for a reader that must not block.
    fn future_answer(&mut self) -> Pin<Box<dyn Future<Output = Answered> + Send>> {
        if let Some(open) = self.open.take() {
            return Box::pin(open.answer());
        }
        let (call, timeout) = self.documents.watch_call(&self.collection, self.through);
        Box::pin(self.documents.node().call_async(call, timeout))
    }

    /// Handles the answer to a query.
    fn answered(&mut self, answer: Answered) {
        let error = match answer {
            Ok(StoreReadResult {
                value: QueryAnswer::Watched(DocumentChanges::Changes { changes, through }), ..
            }) => {
                self.received.extend(changes.into_iter().map(Ok));
                self.through = through;
                return;
            }
            Err(_) if self.documents.node().has_stopped() => {
                self.has_ended = true;
                return;
            }
            Err(error) if error.effect() == Effect::Unknown => return, // there was no change in time
            Err(error) => error,
            Ok(StoreReadResult { value: QueryAnswer::Watched(DocumentChanges::Gone { .. }), .. }) => {
                let through = self.through;
                let why = format!(
                    "changes after index {through} are no longer stored, or the index is from another store: read the \
                     collection again"
                );
                DocumentError::NotDone(why)
            }
            Ok(_) => StoreError::Unreadable.into(),
        };
        self.received.push_back(Err(error));
        self.has_ended = true;
    }
}

/// Blocks until the next change.
impl Iterator for Changes {
    type Item = Result<DocumentChange, DocumentError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Poll::Ready(next) = self.next_received() {
                return next;
            }
            let answer = self.pending_query().wait();
            self.answered(answer);
        }
    }
}

/// The changes of a collection as a stream: see [`Changes::into_stream`].
pub struct AsyncChanges {
    changes: Changes,
    /// The future of the pending query.
    open: Option<Pin<Box<dyn Future<Output = Answered> + Send>>>,
}

impl AsyncChanges {
    /// The next change; `None` when the node has stopped, and after an error. No change is lost if the future is
    /// dropped.
    pub async fn next(&mut self) -> Option<Result<DocumentChange, DocumentError>> {
        std::future::poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// See [`Changes::index`].
    pub fn index(&self) -> u64 {
        self.changes.index()
    }
}

impl Stream for AsyncChanges {
    type Item = Result<DocumentChange, DocumentError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let AsyncChanges { changes, open } = self.get_mut();
        loop {
            if let Poll::Ready(next) = changes.next_received() {
                return Poll::Ready(next);
            }
            let answer = ready!(open.get_or_insert_with(|| changes.future_answer()).as_mut().poll(cx));
            *open = None;
            changes.answered(answer);
        }
    }
}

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
