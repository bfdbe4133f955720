//! The Tokio runtime in which a node was built. The node's tasks run on its own thread, but in the context of that runtime.

use crate::component::BoxedTask;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

pub(super) struct TokioRuntime {
    handle: Handle,
    /// A task that never completes, so it counts as finished only once the runtime has shut down. Tokio's `Handle`
    /// cannot tell whether its runtime still exists.
    sentinel: JoinHandle<()>,
    ran_at_start: bool,
}

impl TokioRuntime {
    pub(super) fn new(handle: Handle) -> Self {
        let sentinel: JoinHandle<()> = handle.spawn(std::future::pending());
        TokioRuntime { ran_at_start: !sentinel.is_finished(), sentinel, handle }
    }

    pub(super) fn is_lost(&self) -> bool {
        self.ran_at_start && self.sentinel.is_finished()
    }

    /// Returns `None` once the runtime has shut down.
    pub(super) fn handle(&self) -> Option<&Handle> {
        (!self.sentinel.is_finished()).then_some(&self.handle)
    }

    /// Returns a task that polls and drops `task` in the context of the runtime.
    pub(super) fn around(&self, task: BoxedTask) -> BoxedTask {
        Box::pin(InRuntime { task: Some(task), handle: self.handle.clone() })
    }
}

impl Drop for TokioRuntime {
    fn drop(&mut self) {
        self.sentinel.abort();
    }
}

struct InRuntime {
    task: Option<BoxedTask>,
    handle: Handle,
}

impl Future for InRuntime {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let InRuntime { task, handle } = self.get_mut();
        let _entered = handle.enter();
        task.as_mut().map_or(Poll::Ready(()), |task| task.as_mut().poll(cx))
    }
}

/// Drops the task inside the runtime, because destructors may use it: a pooled connection spawns a task there.
impl Drop for InRuntime {
    fn drop(&mut self) {
        let _entered = self.handle.enter();
        self.task = None;
    }
}
