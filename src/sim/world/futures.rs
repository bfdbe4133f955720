//! Runs futures in virtual time: takes the orders of handles, and polls tasks as events of the world.
//!
//! Each poll takes a small random time. So the order of tasks differs from seed to seed, and time passes even for a
//! task that repeats a failing call at once.

use super::{NodeIndex, World};
use crate::base::error::CallError;
use crate::base::time::Time;
use crate::component::{AnswerSender, AnyCall, ReplyTo, SLACK};
use crate::sim::port::{Order, Port};
use crate::sim::queue::{SimEvent, TaskEvent};
use crate::sim::randomness::Source;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

/// How long [`World::block_on`] waits for a future that nothing wakes.
const STUCK_AFTER: Duration = Duration::from_secs(3600);
/// How long a node that is down takes to refuse a call.
const REFUSAL_TAKES: Duration = Duration::from_millis(1);
/// The time that [`World::block_on`] lets pass between two polls.
const POLL_TAKES: Duration = Duration::from_micros(1);

#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl World {
    /// Runs the world until `future` is ready, and returns its output.
    ///
    /// The future may wait for the futures of [handles](World::handle), and for other tasks of this world. It must not
    /// wait for real time, threads or sockets.
    ///
    /// # Panics
    /// When nothing wakes the future for an hour of virtual time, or when a task panics.
    pub fn block_on<T>(&mut self, future: impl Future<Output = T>) -> T {
        self.ensure_started();
        let mut future = std::pin::pin!(future);
        let woken = Arc::new(Woken::default());
        let waker = Waker::from(woken.clone());
        loop {
            if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
                return output;
            }
            self.run_for(POLL_TAKES);
            let progress = self.run_until(|_| woken.0.load(Ordering::Relaxed), STUCK_AFTER);
            assert!(progress, "`block_on` is stuck: nothing in this world has woken the future for a virtual hour");
            woken.0.store(false, Ordering::Relaxed);
        }
    }

    /// Starts a task outside of all nodes, like a client on a machine that never fails. The task progresses whenever
    /// the world runs, and its panic fails the run. [`NodeHandle::spawn`](crate::NodeHandle::spawn) starts a task
    /// that pauses and crashes with a node.
    ///
    /// The seed decides the order of all tasks.
    pub fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.orders().push(Order::Spawn { node: None, task: Box::pin(task) });
    }

    pub(crate) fn port(&self, node: NodeIndex) -> Arc<Port> {
        self.tasks.port(node.0).clone()
    }

    /// Moves the clock, for the handles too.
    pub(super) fn set_time(&mut self, now: Time) {
        self.now = now;
        self.tasks.orders().set_time(now);
    }

    /// Carries out what handles and wakers have ordered.
    pub(super) fn take_orders(&mut self) {
        while self.tasks.orders().any() {
            for order in self.tasks.orders().take() {
                self.execute_order(order);
            }
        }
    }

    fn execute_order(&mut self, order: Order) {
        match order {
            Order::Call { node, call, timeout, answer } => self.call_for_handle(node, call, timeout, answer),
            Order::Sleep { node, until, ended } => {
                let sleep = self.tasks.start_sleep(node, until, ended);
                let end = self.nodes[node].world_time(until).max(self.now);
                self.queue.plan(end, SimEvent::Task(TaskEvent::SleepEnds(sleep)));
            }
            Order::Spawn { node: Some(node), .. } if self.nodes[node].dead => {}
            Order::Spawn { node, task } => self.tasks.start(node, task),
            Order::Wake { task } => {
                if self.tasks.wake(task) {
                    let delay = Duration::from_nanos(self.random.of(Source::Tasks).u64(500..80_000));
                    self.queue.plan(self.now + delay, SimEvent::Task(TaskEvent::Poll(task)));
                }
            }
        }
    }

    fn call_for_handle(&mut self, node: usize, call: AnyCall, timeout: Duration, answer: AnswerSender) {
        self.trace.note_call(self.now, self.nodes[node].incarnation(), &call);
        let (token, up) = (self.token(), self.nodes[node].up);
        let call = call.awaited_by(answer.waiter());
        self.tasks.open_call(token.0, up.then_some(node), answer);
        if !up {
            return self.queue.plan(self.now + REFUSAL_TAKES, SimEvent::Task(TaskEvent::Refusal(token.0)));
        }
        let deadline = self.nodes[node].clock(self.now) + timeout;
        self.place_typed(node, ReplyTo { component: ReplyTo::USER, token }, call, deadline);
        // A paused node does not handle its deadline events, but the caller may run outside of that node. So the world
        // also times the call out itself.
        self.queue.plan(self.now + timeout + SLACK, SimEvent::Task(TaskEvent::Timeout(token.0, timeout)));
    }

    pub(super) fn task_event(&mut self, event: TaskEvent) {
        match event {
            TaskEvent::Poll(task) => self.tasks.poll(task, |node| self.nodes[node].paused),
            TaskEvent::SleepEnds(sleep) => self.tasks.end_sleep(sleep),
            TaskEvent::Refusal(token) => self.tasks.answer(token, Err(CallError::Stopping)),
            TaskEvent::Timeout(token, timeout) => {
                if self.tasks.is_open(token) {
                    // Forgets the call, so that a late answer is dropped.
                    for node in &mut self.nodes {
                        node.pending.retain(|(to, _)| (to.component, to.token.0) != (ReplyTo::USER, token));
                    }
                    self.tasks.answer(token, Err(CallError::TimedOut(timeout)));
                }
            }
        }
    }

    /// Ends the sleeps of a node earlier, after its clock has jumped.
    pub(super) fn clock_jumped(&mut self, node: usize) {
        self.tasks.port(node).set_skew(self.nodes[node].skew);
        for (sleep, until) in self.tasks.sleeps_of(node) {
            let end = self.nodes[node].world_time(until).max(self.now);
            self.queue.plan(end, SimEvent::Task(TaskEvent::SleepEnds(sleep)));
        }
    }

    /// Ends the calls of handles to an incarnation that is about to end.
    pub(super) fn end_calls_of_handles(&mut self, node: usize) {
        let of_handle = |to: &ReplyTo| to.component == ReplyTo::USER && self.tasks.is_open(to.token.0);
        self.nodes[node].pending.retain(|(to, _)| !of_handle(to));
        self.tasks.end_calls(node);
        self.tasks.resume(node);
    }

    /// Drops the tasks of a node whose process has ended. As on threads, tasks outlive a restart by the supervisor.
    pub(super) fn end_process(&mut self, node: usize) {
        self.nodes[node].dead = true;
        self.tasks.kill(node);
        // The destructors of the dropped tasks may have queued orders. Execute them while the node is down, so that
        // they do not reach the next incarnation.
        self.take_orders();
    }
}
