//! Background work with a bounded queue.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

type BackgroundTask = Box<dyn FnOnce() + Send>;

/// Runs tasks in the order of their arrival. The threads end after the value is dropped.
pub(super) struct TaskQueue {
    queue: flume::Sender<BackgroundTask>,
    pending: Arc<AtomicUsize>,
}

impl TaskQueue {
    pub(super) fn start(name: &str, threads: usize, queued_max: usize) -> io::Result<Self> {
        let (queue, tasks) = flume::bounded::<BackgroundTask>(queued_max);
        let pending = Arc::new(AtomicUsize::new(0));
        for _ in 0..threads {
            let (tasks, pending) = (tasks.clone(), pending.clone());
            std::thread::Builder::new().name(name.into()).spawn(move || {
                for task in tasks {
                    // A panic in an image decoder must not end the thread. The panic hook has reported the panic.
                    let _ = catch_unwind(AssertUnwindSafe(task));
                    pending.fetch_sub(1, Ordering::SeqCst);
                }
            })?;
        }
        Ok(TaskQueue { queue, pending })
    }

    /// Queues a task. Returns `false` if the queue is full.
    pub(super) fn push(&self, task: BackgroundTask) -> bool {
        self.pending.fetch_add(1, Ordering::SeqCst);
        self.queue.try_send(task).inspect_err(|_| _ = self.pending.fetch_sub(1, Ordering::SeqCst)).is_ok()
    }

    /// Returns the number of queued and running tasks.
    pub(super) fn pending(&self) -> usize {
        self.pending.load(Ordering::SeqCst)
    }
}

pub(super) fn lock<T>(state: &Mutex<T>) -> MutexGuard<'_, T> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}
