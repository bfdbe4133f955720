//! The futures of a world: its tasks, and the calls and sleeps that they wait for.

use super::port::{Order, Orders, Port, TaskWaker};
use crate::base::error::CallError;
use crate::base::time::Time;
use crate::component::{AnswerSender, BoxedTask, CallResult, ComponentStack};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Waker};

struct Task {
    future: BoxedTask,
    waker: Waker,
    /// The node with which the task pauses and crashes.
    node: Option<usize>,
    /// Whether the task's next poll is planned, or waits for the end of a pause.
    due: bool,
}

struct Sleep {
    node: usize,
    /// The end of the sleep, on the node's clock.
    until: Time,
    ended: flume::Sender<()>,
}

/// The tasks, sleeps and open calls of a world. Each has a number, by which scheduled events refer to it.
#[derive(Default)]
pub(super) struct Tasks {
    orders: Arc<Orders>,
    ports: Vec<Arc<Port>>,
    numbered: u64,
    tasks: BTreeMap<u64, Task>,
    sleeps: BTreeMap<u64, Sleep>,
    /// By token: the node that was called, and the caller.
    calls: BTreeMap<u64, (Option<usize>, AnswerSender)>,
}

impl Tasks {
    pub(super) fn orders(&self) -> &Orders {
        &self.orders
    }

    pub(super) fn add_node(&mut self, name: &str, stack: &ComponentStack) {
        self.ports.push(Port::new(self.ports.len(), name, stack, self.orders.clone()));
    }

    pub(super) fn port(&self, node: usize) -> &Arc<Port> {
        &self.ports[node]
    }

    /// Adds a task and wakes it, so that the world schedules its first poll.
    pub(super) fn start(&mut self, node: Option<usize>, future: BoxedTask) {
        self.numbered += 1;
        let waker = Waker::from(Arc::new(TaskWaker { task: self.numbered, orders: self.orders.clone() }));
        waker.wake_by_ref();
        self.tasks.insert(self.numbered, Task { future, waker, node, due: false });
    }

    /// Marks a task as woken. Returns whether a poll must be planned.
    pub(super) fn wake(&mut self, task: u64) -> bool {
        self.tasks.get_mut(&task).is_some_and(|task| !std::mem::replace(&mut task.due, true))
    }

    /// Polls a task, unless its node is paused: then it stays due until [`Tasks::resume`].
    pub(super) fn poll(&mut self, number: u64, is_paused: impl Fn(usize) -> bool) {
        let Some(task) = self.tasks.get_mut(&number).filter(|task| !task.node.is_some_and(is_paused)) else { return };
        task.due = false;
        if task.future.as_mut().poll(&mut Context::from_waker(&task.waker)).is_ready() {
            self.tasks.remove(&number);
        }
    }

    /// Wakes the tasks that a pause of `node` has held back.
    pub(super) fn resume(&mut self, node: usize) {
        for (number, task) in self.tasks.iter_mut().filter(|(_, task)| task.node == Some(node) && task.due) {
            task.due = false;
            self.orders.push(Order::Wake { task: *number });
        }
    }

    /// Drops the tasks of a node whose process has ended.
    pub(super) fn kill(&mut self, node: usize) {
        self.tasks.retain(|_, task| task.node != Some(node));
    }

    pub(super) fn start_sleep(&mut self, node: usize, until: Time, ended: flume::Sender<()>) -> u64 {
        self.numbered += 1;
        self.sleeps.insert(self.numbered, Sleep { node, until, ended });
        self.numbered
    }

    /// Returns the sleeps on the clock of `node`, each with its end.
    pub(super) fn sleeps_of(&self, node: usize) -> impl Iterator<Item = (u64, Time)> {
        self.sleeps.iter().filter(move |(_, sleep)| sleep.node == node).map(|(number, sleep)| (*number, sleep.until))
    }

    pub(super) fn end_sleep(&mut self, number: u64) {
        if let Some(sleep) = self.sleeps.remove(&number) {
            // The sleeper may be gone.
            let _ = sleep.ended.try_send(());
        }
    }

    /// Registers an open call, with the sender for its answer. `node` is `None` if the called node was down.
    pub(super) fn open_call(&mut self, token: u64, node: Option<usize>, answer: AnswerSender) {
        self.calls.insert(token, (node, answer));
    }

    pub(super) fn is_open(&self, token: u64) -> bool {
        self.calls.contains_key(&token)
    }

    pub(super) fn answer(&mut self, token: u64, result: CallResult) {
        if let Some((_, answer)) = self.calls.remove(&token) {
            answer.send(result);
        }
    }

    /// Ends the calls to an incarnation that has ended. They may have taken effect.
    pub(super) fn end_calls(&mut self, node: usize) {
        for (_, (_, answer)) in self.calls.extract_if(.., |_, (called, _)| *called == Some(node)) {
            answer.send(Err(CallError::PeerGone("the node has ended".into())));
        }
    }
}

impl Drop for Tasks {
    fn drop(&mut self) {
        self.orders.close();
        // Open calls may have taken effect, but a dropped sender would report "not done". So fail them with an unknown
        // outcome.
        (0..self.ports.len()).for_each(|node| self.end_calls(node));
    }
}
