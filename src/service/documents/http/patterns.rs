//! Requests with regular expressions, which can take a fifth of a second to compile, however short they are.

use super::problem::Problem;
use super::worker;
use crate::service::documents::DocumentError;
use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::Semaphore;

/// One request of the process compiles at a time, so that patterns take at most one core, and the memory of one compiler.
pub(super) static COMPILER: Semaphore = Semaphore::const_new(1);

/// Runs a handler on a worker thread, when it is its turn to compile. For use inside [`worker::run`].
pub(super) async fn in_turn<T>(
    patience: Duration,
    handler: impl Future<Output = Result<T, Problem>>,
) -> Result<T, Problem> {
    let waited = tokio::time::timeout(patience, COMPILER.acquire()).await;
    let mut turn = Some(waited.map_err(|_| DocumentError::Overloaded("too many patterns wait to be compiled".into()))?);
    worker::move_if_large(usize::MAX).await;
    let mut handler = pin!(handler);
    poll_fn(|cx| {
        // A handler parses its filters before it first waits, so the turn ends with the first poll.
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
        let (patience, server) = (Duration::from_secs(600), std::thread::current().id());
        let inner = async move { in_turn(patience, async { Ok(std::thread::current().id()) }).await };
        let compiled_on = worker::run(async move {
            in_turn(patience, async {
                tokio::task::yield_now().await;
                inner.await
            })
            .await
        });
        assert!(compiled_on.await.is_ok_and(|thread| thread != server));
    }
}
