//! Small tools for the futures of this module. They need no runtime, so they also work in the simulator.

use nodewright::component::Time;
use nodewright::{CallError, NodeHandle};
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::Thread;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// Maximum number of pending probes. They pile up in a runtime that nobody drives, or before a busy blocking pool.
const PROBES_MAX: usize = 1 << 16;

pub(super) type Boxed<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Runs futures as tasks of the node, and keeps their results for a component.
///
/// A restarted component creates a new value, and so gets no old results. The caller must limit the number of tasks.
pub(super) struct Background<T> {
    node: NodeHandle,
    /// Tells the component that results can be collected.
    notify: fn(&NodeHandle),
    /// Locked, because the tasks run on another thread.
    done: Arc<Mutex<Vec<T>>>,
    open: usize,
}

impl<T: Send + 'static> Background<T> {
    pub(super) fn new(node: NodeHandle, notify: fn(&NodeHandle)) -> Self {
        Background { node, notify, done: Arc::default(), open: 0 }
    }

    /// `finish` gets the result of `work`, or an error if the node has no room for a task or the task has panicked.
    pub(super) fn start<R, E: From<CallError> + 'static>(
        &mut self,
        work: impl Future<Output = Result<R, E>> + Send + 'static,
        finish: impl FnOnce(Result<R, E>) -> T + Send + 'static,
    ) where
        R: 'static,
    {
        let (done, node, notify) = (self.done.clone(), self.node.clone(), self.notify);
        let mut end = End(Some(Box::new(move |result| {
            let result = finish(result);
            let mut done = done.lock().unwrap_or_else(PoisonError::into_inner);
            done.push(result);
            done.len() == 1
        })));
        self.open += 1;
        // If the node refuses the task, `end` is dropped, which reports the failure.
        let _ = self.node.spawn(async move {
            let result = work.await;
            if end.finish(result) {
                notify(&node);
            }
        });
    }

    pub(super) fn collect(&mut self) -> Vec<T> {
        if self.open == 0 {
            return Vec::new();
        }
        let done = std::mem::take(&mut *self.done.lock().unwrap_or_else(PoisonError::into_inner));
        self.open -= done.len();
        done
    }
}

type Finish<R, E> = Box<dyn FnOnce(Result<R, E>) -> bool + Send>;

/// Gives each task exactly one result.
struct End<R, E: From<CallError>>(Option<Finish<R, E>>);

impl<R, E: From<CallError>> End<R, E> {
    /// Returns whether no other result was waiting, so that the component must be notified.
    fn finish(&mut self, result: Result<R, E>) -> bool {
        self.0.take().is_some_and(|finish| finish(result))
    }
}

impl<R, E: From<CallError>> Drop for End<R, E> {
    fn drop(&mut self) {
        if self.0.is_some() {
            self.finish(Err(CallError::Failed("the node has stopped, or has too many tasks".into()).into()));
        }
    }
}

/// Runs all futures to their ends, and returns the first error.
pub(super) async fn all<T>(
    futures: impl IntoIterator<Item = impl Future<Output = Result<T, CallError>>>,
) -> Result<Vec<T>, CallError> {
    let (mut open, mut results) = (Vec::from_iter(futures.into_iter().map(Box::pin)), Vec::new());
    poll_fn(|cx| {
        open.retain_mut(|future| future.as_mut().poll(cx).map(|result| results.push(result)).is_pending());
        if open.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    results.into_iter().collect()
}

/// Returns `None` if `work` has not ended at `until`.
pub(super) async fn before<T>(node: &NodeHandle, until: Time, work: impl Future<Output = T>) -> Option<T> {
    let (mut work, mut alarm) = (pin!(work), pin!(node.sleep(until.since(node.now()))));
    poll_fn(|cx| match work.as_mut().poll(cx) {
        Poll::Ready(result) => Poll::Ready(Some(result)),
        Poll::Pending => alarm.as_mut().poll(cx).map(|()| None),
    })
    .await
}

/// Blocks until `work` has ended. Make a blocking call first: the node refuses that on threads that must not block.
pub(super) fn block_on<T>(work: impl Future<Output = T>) -> T {
    struct Unpark(Thread);

    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }

    let (mut work, waker) = (pin!(work), Waker::from(Arc::new(Unpark(std::thread::current()))));
    loop {
        match work.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(result) => return result,
            Poll::Pending => std::thread::park(),
        }
    }
}

/// Detects that a Tokio runtime is shutting down, by spawning empty tasks. Handlers then fail through no fault of their
/// own.
///
/// Each pending probe holds a clone of the `Arc` for its kind, which counts them.
#[derive(Default)]
pub(super) struct ShutdownProbes {
    tasks: Arc<()>,
    jobs: Arc<()>,
}

impl ShutdownProbes {
    /// A runtime closes its task list and its blocking pool in either order, so this probes both. Once closed, each
    /// cancels new work at once.
    pub(super) fn is_shutting_down(&self, runtime: &Handle) -> bool {
        let [task, job] = [&self.tasks, &self.jobs].map(|it| (Arc::strong_count(it) <= PROBES_MAX).then(|| it.clone()));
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
