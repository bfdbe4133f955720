//! The user's tasks: the type in which both drivers store them, and the limit on their number.

use crate::base::error::CallError;
use std::pin::Pin;
use std::sync::Arc;

/// Maximum number of unfinished tasks of one node.
const TASKS_MAX: usize = 1 << 16;

/// A future that a driver runs.
pub(crate) type BoxedTask = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Counts the unfinished tasks of one node: each holds one reference.
#[derive(Default)]
pub(crate) struct TaskLimit(Arc<()>);

impl TaskLimit {
    pub(crate) fn has_room(&self) -> bool {
        Arc::strong_count(&self.0) <= TASKS_MAX
    }

    /// Counts `task` until it ends or is dropped.
    pub(crate) fn admit(&self, task: BoxedTask) -> Result<BoxedTask, CallError> {
        if !self.has_room() {
            return Err(TaskLimit::refusal());
        }
        let counted = self.0.clone();
        Ok(Box::pin(async move {
            task.await;
            drop(counted);
        }))
    }

    pub(crate) fn refusal() -> CallError {
        CallError::Refused(format!("the node has {TASKS_MAX} unfinished tasks: let some end first"))
    }
}
