//! Tells a Tokio runtime that is shutting down. Handlers then fail through no fault of their own.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// Maximum number of probes that wait: as tasks in a runtime that nobody drives, or for a busy blocking pool.
const WAITING_MAX: usize = 1 << 16;

/// Each probe that waits holds a clone of the counter for its kind.
#[derive(Default)]
pub(super) struct Probes {
    tasks: Arc<()>,
    jobs: Arc<()>,
}

impl Probes {
    /// A runtime closes its tasks and its blocking pool in either order. Each cancels new work at once from then on.
    pub(super) fn is_shutting_down(&self, runtime: &Handle) -> bool {
        let [task, job] =
            [&self.tasks, &self.jobs].map(|it| (Arc::strong_count(it) <= WAITING_MAX).then(|| it.clone()));
        // Tokio panics if the system refuses a thread, which is not the handler's fault either.
        let pool_is_closed = || job.is_some_and(|job| is_cancelled(runtime.spawn_blocking(|| drop(job))));
        task.is_some_and(|task| is_cancelled(runtime.spawn(async { drop(task) })))
            || catch_unwind(AssertUnwindSafe(pool_is_closed)).unwrap_or(true)
    }
}

fn is_cancelled(probe: JoinHandle<()>) -> bool {
    // This may run inside a task of Tokio that has used up its budget, where each poll would be pending.
    let mut probe = tokio::task::unconstrained(probe);
    matches!(Pin::new(&mut probe).poll(&mut Context::from_waker(Waker::noop())), Poll::Ready(Err(_)))
}
