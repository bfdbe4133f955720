//! Moves work on large bodies away from the server thread, which serves many connections.
//!
//! A handler starts on the server thread, because changing threads costs more than a small request. The size of an
//! answer is known only later, so a handler can move in the middle of its work.

use super::problem::Problem;
use crate::service::documents::{
    ChangeKind, CommandResult, Document, DocumentChange, DocumentChanges, DocumentError, QueryAnswer,
};
use std::cell::Cell;
use std::future::poll_fn;
use std::task::Poll;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// Maximum bytes of JSON that the server thread parses or writes for one request.
pub(super) const INLINE_BYTES_MAX: usize = 64 << 10;

thread_local! {
    /// Set by [`move_if_large`], and taken by [`run`] at the end of the same poll.
    static WANTS_WORKER: Cell<bool> = const { Cell::new(false) };
}

/// Runs `work` on this thread, and on a worker thread from the first call of [`move_if_large`] with a large size.
/// Each request and each watch has at most one worker.
pub(super) async fn run<T: Send + 'static>(
    work: impl Future<Output = Result<T, Problem>> + Send + 'static,
) -> Result<T, Problem> {
    let mut work = Box::pin(work);
    let inline = poll_fn(|cx| match work.as_mut().poll(cx) {
        Poll::Pending if WANTS_WORKER.take() => Poll::Ready(None),
        polled => polled.map(Some),
    });
    if let Some(result) = inline.await {
        return result;
    }
    let (mut sender, receiver) = oneshot::channel();
    let finish = async move {
        tokio::select! {
            result = work => drop(sender.send(result)),
            // Otherwise clients that disconnect would leave waiting threads behind.
            () = sender.closed() => {}
        }
    };
    tokio::task::spawn_blocking(move || Handle::current().block_on(finish));
    receiver.await.unwrap_or_else(|_| Err(DocumentError::Unknown("the request's thread has failed".into()).into()))
}

/// Continues on a worker thread if `bytes` of JSON are too much for the server thread. For use inside [`run`].
pub(super) async fn move_if_large(bytes: usize) {
    if bytes > INLINE_BYTES_MAX {
        WANTS_WORKER.set(true);
        tokio::task::yield_now().await;
    }
}

/// Returns the bytes of the documents in an answer.
pub(super) fn answer_bytes(answer: &QueryAnswer) -> usize {
    let change_bytes = |change: &DocumentChange| match &change.what {
        ChangeKind::Put(_, document) => document.len(),
        ChangeKind::Deleted(id) => id.len(),
        ChangeKind::Dropped => 0,
    };
    match answer {
        QueryAnswer::Documents(found) => found.iter().flatten().map(|found| found.document.len()).sum(),
        QueryAnswer::Page(page) => page.documents.iter().map(|found| found.document.len()).sum(),
        QueryAnswer::Watched(DocumentChanges::Changes { changes, .. }) => changes.iter().map(change_bytes).sum(),
        QueryAnswer::Rows(rows) => rows.len(),
        _ => 0,
    }
}

/// Returns the bytes of the documents in the result of a command.
pub(super) fn result_bytes(result: &CommandResult) -> usize {
    let CommandResult::Written(writes) = result else { return 0 };
    writes.iter().flat_map(|write| &write.document).map(Document::len).sum()
}
