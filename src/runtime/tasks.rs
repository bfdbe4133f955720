//! Runs the user's futures on one thread per node. The thread starts with the first future.
//!
//! **Bound.** `NodeHandle::spawn` limits the number of tasks, and a task is in the queue at most once.

use crate::component::BoxedTask;
use crate::error::CallError;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{Builder, JoinHandle};

thread_local! {
    static RUNS_TASKS: Cell<bool> = const { Cell::new(false) };
}

/// Returns whether the current thread runs the tasks of a node.
pub(super) fn on_task_thread() -> bool {
    RUNS_TASKS.get()
}

enum Work {
    Start(BoxedTask),
    Poll(u64),
    Stop,
}

#[derive(Default)]
enum Phase {
    #[default]
    Unused,
    Running(flume::Sender<Work>, JoinHandle<()>),
    Stopped,
}

/// The tasks of one node.
#[derive(Default)]
pub(super) struct Tasks {
    phase: Mutex<Phase>,
}

impl Tasks {
    /// Starts a task on the thread of the node `name`.
    pub(super) fn spawn(&self, name: &str, task: BoxedTask) -> Result<(), CallError> {
        let mut phase = self.phase.lock().unwrap_or_else(PoisonError::into_inner);
        if let Phase::Unused = *phase {
            let (queue, queued) = flume::unbounded();
            let for_wakers = queue.clone();
            let thread = Builder::new().name(format!("nw-{name}-tasks")).spawn(move || run(&queued, &for_wakers));
            let thread = thread.map_err(|why| CallError::Refused(format!("cannot start the tasks' thread: {why}")))?;
            *phase = Phase::Running(queue, thread);
        }
        let Phase::Running(queue, _) = &*phase else { return Err(CallError::Stopping) };
        queue.send(Work::Start(task)).map_err(|_| CallError::Stopping)
    }

    /// Drops all tasks, and refuses further ones.
    pub(super) fn stop(&self) {
        let before = std::mem::replace(&mut *self.phase.lock().unwrap_or_else(PoisonError::into_inner), Phase::Stopped);
        if let Phase::Running(queue, thread) = before {
            let _ = queue.send(Work::Stop);
            // Only the destructor of a task can panic there, and that panic has been printed.
            let _ = thread.join();
        }
    }
}

struct TaskWaker {
    task: u64,
    queued: AtomicBool,
    queue: flume::Sender<Work>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        if !self.queued.swap(true, Ordering::AcqRel) {
            // Fails only after the stop.
            let _ = self.queue.send(Work::Poll(self.task));
        }
    }
}

fn run(queued: &flume::Receiver<Work>, queue: &flume::Sender<Work>) {
    RUNS_TASKS.set(true);
    let mut tasks = BTreeMap::new();
    let mut started = 0;
    loop {
        let number = match queued.recv() {
            Ok(Work::Start(task)) => {
                started += 1;
                let waker = TaskWaker { task: started, queued: AtomicBool::new(true), queue: queue.clone() };
                tasks.insert(started, (task, Arc::new(waker)));
                started
            }
            Ok(Work::Poll(number)) => number,
            Ok(Work::Stop) | Err(_) => return,
        };
        let Some((task, waker)) = tasks.get_mut(&number) else { continue };
        // Before the poll, so that a wake during the poll is not lost.
        waker.queued.swap(false, Ordering::AcqRel);
        let waker = Waker::from(waker.clone());
        match catch_unwind(AssertUnwindSafe(|| task.as_mut().poll(&mut Context::from_waker(&waker)))) {
            Ok(Poll::Pending) => continue,
            Ok(Poll::Ready(())) => {}
            Err(_) => log::error!(target: "nodewright::runtime", "a spawned task panicked and was dropped"),
        }
        tasks.remove(&number);
    }
}
