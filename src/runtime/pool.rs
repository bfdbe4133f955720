//! Worker threads for long work, and the one thread for disk operations.
//!
//! **Bound.** The number of threads is fixed. The queue holds the components' outstanding operations, which are
//! bounded by their tokens.

use std::cell::Cell;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Mutex, PoisonError};
use std::thread::{Builder, JoinHandle};

thread_local! {
    static IS_WORKER: Cell<bool> = const { Cell::new(false) };
}

/// Returns whether the current thread belongs to a pool. Pool threads must not wait for their node to stop.
pub(super) fn on_worker() -> bool {
    IS_WORKER.get()
}

/// A piece of work.
pub(super) type PoolTask = Box<dyn FnOnce() + Send>;

/// A thread pool. With a single thread, tasks run in the order of submission.
pub(super) struct Pool {
    /// `None` tells one thread to end.
    queue: flume::Sender<Option<PoolTask>>,
    /// Locked to start and to stop only.
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl Pool {
    /// Starts `size` threads named `name` and a number. They end when the pool
    /// is stopped or dropped.
    ///
    /// # Errors
    /// Fails if a thread cannot be started.
    pub(super) fn start(name: &str, size: usize) -> io::Result<Self> {
        let (queue, queued) = flume::unbounded::<Option<PoolTask>>();
        let pool = Pool { queue, threads: Mutex::new(Vec::new()) };
        for n in 0..size {
            let queued = queued.clone();
            let worker = Builder::new().name(format!("{name}{n}")).spawn(move || {
                IS_WORKER.set(true);
                while let Ok(Some(work)) = queued.recv() {
                    if catch_unwind(AssertUnwindSafe(work)).is_err() {
                        log::error!(target: "nodewright::runtime", "a task on a worker thread panicked");
                    }
                }
            });
            match worker {
                Ok(worker) => pool.threads.lock().unwrap_or_else(PoisonError::into_inner).push(worker),
                Err(error) => {
                    pool.stop();
                    return Err(error);
                }
            }
        }
        Ok(pool)
    }

    pub(super) fn run(&self, work: PoolTask) {
        // Tasks submitted after `stop` are dropped with the queue.
        let _ = self.queue.send(Some(work));
    }

    /// Stops the threads after they have finished the queued tasks.
    pub(super) fn stop(&self) {
        let threads = std::mem::take(&mut *self.threads.lock().unwrap_or_else(PoisonError::into_inner));
        for _ in &threads {
            let _ = self.queue.send(None);
        }
        for thread in threads {
            // The thread catches the panics of its tasks.
            let _ = thread.join();
        }
    }
}
