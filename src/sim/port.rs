//! Connects node handles and wakers to a world. They cannot borrow the world, so they queue requests (*orders*), which
//! the world executes after each event.
//!
//! **Bound.** The queue holds only the orders of one event, or those that the test makes while the world is not
//! running.

use crate::base::error::CallError;
use crate::base::id::Kind;
use crate::base::time::Time;
use crate::component::{AnswerReceiver, AnswerSender, AnyCall, BoxedTask, ComponentStack, TaskLimit, answer_slot};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Wake;
use std::time::Duration;

/// What a handle or a waker asks of the world.
pub(super) enum Order {
    Call { node: usize, call: AnyCall, timeout: Duration, answer: AnswerSender },
    Sleep { node: usize, until: Time, ended: flume::Sender<()> },
    Spawn { node: Option<usize>, task: BoxedTask },
    Wake { task: u64 },
}

/// The orders for one world, and its time.
#[derive(Default)]
pub(super) struct Orders {
    queue: Mutex<Vec<Order>>,
    /// Whether the queue has orders. The world checks this after each event, and takes the lock only if it is set.
    waiting: AtomicBool,
    closed: AtomicBool,
    now: AtomicU64,
}

impl Orders {
    fn queue(&self) -> MutexGuard<'_, Vec<Order>> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Leaves an order. Returns false if the world no longer exists.
    pub(super) fn push(&self, order: Order) -> bool {
        let mut queue = self.queue();
        let open = !self.closed.load(Ordering::Relaxed);
        if open {
            queue.push(order);
            self.waiting.store(true, Ordering::Relaxed);
        }
        open
    }

    pub(super) fn any(&self) -> bool {
        self.waiting.load(Ordering::Relaxed)
    }

    pub(super) fn take(&self) -> Vec<Order> {
        let mut queue = self.queue();
        self.waiting.store(false, Ordering::Relaxed);
        std::mem::take(&mut queue)
    }

    /// Drops the queued orders, and refuses later ones. A queued task may hold a handle, which refers to this queue.
    /// That reference cycle would otherwise leak.
    pub(super) fn close(&self) {
        self.closed.store(true, Ordering::Relaxed);
        drop(self.take());
    }

    pub(super) fn set_time(&self, now: Time) {
        self.now.store(now.0, Ordering::Relaxed);
    }
}

/// Wakes a task of a world.
pub(super) struct TaskWaker {
    pub(super) task: u64,
    pub(super) orders: Arc<Orders>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.orders.push(Order::Wake { task: self.task });
    }
}

/// One simulated node, as its handles see it.
pub(crate) struct Port {
    node: usize,
    name: Arc<str>,
    /// The node's components. Behind a lock, because `World::replace_stack` can change them while handles exist.
    components: Mutex<Vec<Kind>>,
    /// How far the node's clock has jumped, in nanoseconds.
    skew: AtomicU64,
    tasks: TaskLimit,
    orders: Arc<Orders>,
}

/// A hook on a stack whose callbacks hold a node handle. The stack is built before its node's port exists, so the world
/// calls the hook with the port when it gets the stack.
pub(crate) struct PortWanted(pub(crate) Box<dyn Fn(Arc<Port>) + Send + Sync>);

impl Port {
    pub(super) fn new(node: usize, name: &str, stack: &ComponentStack, orders: Arc<Orders>) -> Arc<Self> {
        let (components, skew, tasks) = (Mutex::default(), AtomicU64::new(0), TaskLimit::default());
        let port = Arc::new(Port { node, name: name.into(), components, skew, tasks, orders });
        port.serve(stack);
        port
    }

    /// Binds this port to `stack`, in place of the node's earlier stack.
    pub(super) fn serve(self: &Arc<Self>, stack: &ComponentStack) {
        let components = stack.factories.iter().map(|factory| factory.manifest().kind()).collect();
        *self.components.lock().unwrap_or_else(PoisonError::into_inner) = components;
        if let Some(PortWanted(bind)) = stack.attachment() {
            bind(self.clone());
        }
    }

    pub(super) fn set_skew(&self, skew: u64) {
        self.skew.store(skew, Ordering::Relaxed);
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn has(&self, component: Kind) -> bool {
        self.components.lock().unwrap_or_else(PoisonError::into_inner).contains(&component)
    }

    pub(crate) fn now(&self) -> Time {
        Time(self.orders.now.load(Ordering::Relaxed) + self.skew.load(Ordering::Relaxed))
    }

    pub(crate) fn call(&self, call: AnyCall, timeout: Duration) -> AnswerReceiver {
        let (answer, answered) = answer_slot();
        self.orders.push(Order::Call { node: self.node, call, timeout, answer });
        answered
    }

    pub(crate) async fn sleep(&self, time: Duration) {
        let (ended, end) = flume::bounded(1);
        self.orders.push(Order::Sleep { node: self.node, until: self.now() + time, ended });
        // Receiving fails if the world is dropped. Virtual time no longer passes then, so the sleep just ends.
        let _ = end.into_recv_async().await;
    }

    pub(crate) fn spawn(&self, task: BoxedTask) -> Result<(), CallError> {
        let task = self.tasks.admit(task)?;
        self.orders.push(Order::Spawn { node: Some(self.node), task }).then_some(()).ok_or(CallError::Stopping)
    }
}
