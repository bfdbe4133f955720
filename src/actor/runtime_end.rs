//! Tells a Tokio runtime that is shutting down. Handlers then fail through no fault of their own.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// A runtime closes its tasks and its blocking pool in either order. Each cancels new work at once from then on.
pub(super) fn is_shutting_down(runtime: &Handle) -> bool {
    // Tokio panics if the system refuses a thread, which is not the handler's fault either.
    let pool_is_closed = AssertUnwindSafe(|| is_cancelled(runtime.spawn_blocking(|| ())));
    is_cancelled(runtime.spawn(async {})) || catch_unwind(pool_is_closed).unwrap_or(true)
}

fn is_cancelled(probe: JoinHandle<()>) -> bool {
    // This may run inside a task of Tokio that has used up its budget, where each poll would be pending.
    let mut probe = tokio::task::unconstrained(probe);
    matches!(Pin::new(&mut probe).poll(&mut Context::from_waker(Waker::noop())), Poll::Ready(Err(_)))
}
