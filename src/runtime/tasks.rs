//! Runs the user's futures on one thread per node. The thread starts with the first future.
//!
//! Calls are batched. While further tasks are ready, a task's call only enters the mailbox, and the component runs after
//! these tasks were polled. So one run of a component, and one frame, serves the calls of many tasks.
//!
//! **Bound.** `NodeHandle::spawn` limits the number of tasks, and a task is in the queue at most once.

use crate::base::error::CallError;
use crate::component::BoxedTask;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{Builder, JoinHandle};

/// Maximum number of polls of tasks before the components run for the calls that have been batched.
const GATHERED_POLLS_MAX: usize = 32;
const STEPS_IN_A_ROW_MAX: u32 = 64;

/// Identifies a component: the memory address of its `ActiveIncarnation`, and its index in the stack.
type Component = (usize, usize);
type PlannedRun = (Component, Box<dyn FnOnce()>);

thread_local! {
    /// The data pointer of the running task's waker, while other tasks are ready and its calls may thus be batched.
    static GATHERING: Cell<Option<*const ()>> = const { Cell::new(None) };
    static GATHERED: RefCell<Vec<PlannedRun>> = const { RefCell::new(Vec::new()) };
    static RUNS_TASKS: Cell<bool> = const { Cell::new(false) };
    static STEPS: Cell<u32> = const { Cell::new(0) };
}

/// Yields to the thread's other tasks once in `STEPS_IN_A_ROW_MAX` calls. Await it in an operation that may complete
/// without waiting. Otherwise a task that loops over calls which are answered at once would keep the thread for ever.
pub(crate) async fn share_thread() {
    STEPS.set((STEPS.get() + 1) % STEPS_IN_A_ROW_MAX);
    let mut must_yield: bool = STEPS.get() == 0;
    std::future::poll_fn(|cx| {
        if !std::mem::take(&mut must_yield) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Returns whether the current thread runs the tasks of a node.
pub(super) fn on_task_thread() -> bool {
    RUNS_TASKS.get()
}

/// Returns whether a call that is polled with `waker` may leave its component's run to [`run_later`]. That holds only
/// for the running task's own waker. Any other may belong to an executor inside the task, which would block this thread
/// until the answer comes.
pub(super) fn gathers(waker: &Waker) -> bool {
    GATHERING.get() == Some(waker.data())
}

/// Runs a component after the next polls, unless that is planned already.
pub(super) fn run_later(component: Component, run: impl FnOnce() + 'static) {
    GATHERED.with_borrow_mut(|runs| {
        if runs.iter().all(|(other, _)| *other != component) {
            runs.push((component, Box::new(run)));
        }
    });
}

fn run_gathered() {
    GATHERED.take().into_iter().for_each(|(_, run)| run());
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
    let (mut started, mut polls) = (0, 0);
    loop {
        if polls >= GATHERED_POLLS_MAX || queued.is_empty() {
            run_gathered();
            polls = 0;
        }
        let number = match queued.recv() {
            Ok(Work::Start(task)) => {
                started += 1;
                let waker = TaskWaker { task: started, queued: AtomicBool::new(true), queue: queue.clone() };
                tasks.insert(started, (task, Arc::new(waker)));
                started
            }
            Ok(Work::Poll(number)) => number,
            Ok(Work::Stop) | Err(_) => return run_gathered(),
        };
        let Some((task, waker)) = tasks.get_mut(&number) else { continue };
        // Clear the flag before the poll, so that a wake during the poll queues the task again.
        waker.queued.swap(false, Ordering::AcqRel);
        let waker = Waker::from(waker.clone());
        polls += 1;
        GATHERING.set((!queued.is_empty()).then(|| waker.data()));
        let polled = catch_unwind(AssertUnwindSafe(|| task.as_mut().poll(&mut Context::from_waker(&waker))));
        GATHERING.set(None);
        match polled {
            Ok(Poll::Pending) => continue,
            Ok(Poll::Ready(())) => {}
            Err(_) => log::error!(target: "nodewright::runtime", "a spawned task panicked and was dropped"),
        }
        tasks.remove(&number);
    }
}
