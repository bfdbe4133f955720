//! Moves expensive work away from the server thread, which serves many connections: large bodies, and regular expressions.
//!
//! A handler starts on the server thread, because changing threads costs more than a small request. The size of an
//! answer is known only later, so a handler can move in the middle of its work.

use super::problem::Problem;
use crate::service::documents::{
    ChangeKind, CommandResult, Document, DocumentChange, DocumentChanges, DocumentError, QueryAnswer,
};
use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};

/// Maximum bytes of JSON that the server thread parses or writes for one request.
pub(super) const INLINE_BYTES_MAX: usize = 64 << 10;
/// One request of the process compiles at a time, so that patterns take at most one core, and the memory of one compiler.
pub(super) static COMPILER: Semaphore = Semaphore::const_new(1);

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

/// Runs a handler whose request has regular expressions, on a worker thread and with the permit of [`COMPILER`]. Even a
/// short pattern can take a fifth of a second to compile. For use inside [`run`].
pub(super) async fn with_compiler_permit<T>(
    time_limit: Duration,
    handler: impl Future<Output = Result<T, Problem>>,
) -> Result<T, Problem> {
    let waited = tokio::time::timeout(time_limit, COMPILER.acquire()).await;
    let mut turn = Some(waited.map_err(|_| DocumentError::Overloaded("too many patterns wait to be compiled".into()))?);
    move_if_large(usize::MAX).await;
    let mut handler = pin!(handler);
    poll_fn(|cx| {
        // A handler parses its filters before it first waits, so the permit is released after the first poll.
        let _turn = turn.take();
        handler.as_mut().poll(cx)
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_request_compiles_on_a_worker_and_waits_for_the_store_without_its_turn() {
        let (time_limit, server) = (Duration::from_secs(600), std::thread::current().id());
        let inner = async move { with_compiler_permit(time_limit, async { Ok(std::thread::current().id()) }).await };
        let compiled_on = run(async move {
            with_compiler_permit(time_limit, async {
                tokio::task::yield_now().await;
                inner.await
            })
            .await
        });
        assert!(compiled_on.await.is_ok_and(|thread| thread != server));
    }
}
