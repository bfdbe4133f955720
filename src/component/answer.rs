//! A one-shot channel that carries the answer of a call from a driver to the calling thread or task.
//!
//! A general channel would work, but it allocates several times for each call. It also wakes the caller while it holds
//! its lock, so on a busy machine the caller has to sleep again.

use super::call::{Awaited, CallResult, Waiter};
use crate::base::error::CallError;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::Duration;

#[derive(Default)]
struct Slot {
    content: Mutex<Content>,
    /// True from the arrival of the answer on, also after the caller has taken it. Set while `content` is locked.
    has_ended: AtomicBool,
    /// Set when the [`AnswerReceiver`] is dropped.
    is_abandoned: AtomicBool,
    ended: Condvar,
}

#[derive(Default)]
struct Content {
    answer: Option<CallResult>,
    task: Option<Waker>,
    has_sleeper: bool,
}

impl Slot {
    fn content(&self) -> MutexGuard<'_, Content> {
        self.content.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn end(&self, answer: CallResult) {
        let (task, has_sleeper) = {
            let mut content = self.content();
            content.answer = Some(answer);
            self.has_ended.store(true, Ordering::Release);
            (content.task.take(), content.has_sleeper)
        };
        task.into_iter().for_each(Waker::wake);
        if has_sleeper {
            self.ended.notify_all();
        }
    }
}

impl Content {
    fn take(&mut self) -> CallResult {
        self.answer.take().unwrap_or_else(|| Err(CallError::Failed("the answer was taken before".into())))
    }
}

/// The sending half, which completes one call. If it is dropped without an answer, the caller gets
/// [`CallError::Stopping`].
pub(crate) struct AnswerSender(Arc<Slot>);

/// The receiving half. The first wait returns the answer, and each later wait returns [`CallError::Failed`].
pub(crate) struct AnswerReceiver(Arc<Slot>);

impl Awaited for Slot {
    fn is_abandoned(&self) -> bool {
        self.is_abandoned.load(Ordering::Relaxed)
    }
}

pub(crate) fn answer_slot() -> (AnswerSender, AnswerReceiver) {
    let slot: Arc<Slot> = Arc::default();
    (AnswerSender(slot.clone()), AnswerReceiver(slot))
}

impl AnswerSender {
    /// Sends the answer. Returns whether the caller was still waiting for it.
    pub(crate) fn send(self, answer: CallResult) -> bool {
        let is_wanted: bool = !self.0.is_abandoned();
        self.0.end(answer);
        is_wanted
    }

    pub(crate) fn waiter(&self) -> Waiter {
        Waiter::of(self.0.clone())
    }
}

impl Drop for AnswerSender {
    fn drop(&mut self) {
        if !self.0.has_ended.load(Ordering::Acquire) {
            self.0.end(Err(CallError::Stopping));
        }
    }
}

impl AnswerReceiver {
    /// Returns a receiver that already holds the error, for a call that has failed before it was sent.
    pub(crate) fn failed(why: CallError) -> Self {
        let (sender, receiver) = answer_slot();
        sender.send(Err(why));
        receiver
    }

    pub(crate) fn waiter(&self) -> Waiter {
        Waiter::of(self.0.clone())
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.0.has_ended.load(Ordering::Acquire)
    }

    pub(crate) fn try_take(&self) -> Option<CallResult> {
        self.0.content().answer.take()
    }

    pub(crate) fn wait(&self) -> CallResult {
        let content = self.0.ended.wait_while(self.0.content(), |content| self.must_sleep(content));
        content.unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Returns `None` if the call is still open after `timeout`.
    pub(crate) fn wait_timeout(&self, timeout: Duration) -> Option<CallResult> {
        let waited = self.0.ended.wait_timeout_while(self.0.content(), timeout, |content| self.must_sleep(content));
        let (mut content, _) = waited.unwrap_or_else(PoisonError::into_inner);
        self.has_ended().then(|| content.take())
    }

    pub(crate) async fn answer(self) -> CallResult {
        poll_fn(|cx| {
            let mut content = self.0.content();
            if self.has_ended() {
                return Poll::Ready(content.take());
            }
            content.task = Some(cx.waker().clone());
            Poll::Pending
        })
        .await
    }

    fn must_sleep(&self, content: &mut Content) -> bool {
        content.has_sleeper = true;
        !self.has_ended()
    }
}

impl Drop for AnswerReceiver {
    fn drop(&mut self) {
        self.0.is_abandoned.store(true, Ordering::Relaxed);
        // The sender keeps the slot alive until the call ends, and a waker in the slot would keep its task's memory
        // allocated for that long. So drop the waker now.
        if !self.has_ended() {
            let _task: Option<Waker> = self.0.content().task.take();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::task::{Context, Wake};

    fn number(answer: CallResult) -> Result<u32, CallError> {
        answer.map(|it| *it.downcast().expect("a number"))
    }

    #[test]
    fn one_of_the_waiting_threads_gets_the_answer_and_none_sleeps_on() {
        for round in 0..500 {
            let (sender, receiver) = answer_slot();
            let long = Duration::from_secs(600);
            let results = std::thread::scope(|scope| {
                let threads =
                    [scope.spawn(|| receiver.wait()), scope.spawn(|| receiver.wait_timeout(long).expect("ended"))];
                (0..round % 8).for_each(|_| std::thread::yield_now());
                assert!(sender.send(Ok(Box::new(7u32))));
                threads.map(|thread| number(thread.join().expect("no panic")))
            });
            assert!(
                results.contains(&Ok(7)) && results.iter().any(|it| matches!(it, Err(CallError::Failed(_)))),
                "{results:?}"
            );
        }
    }

    #[test]
    fn a_dropped_sender_wakes_the_task_that_polled_last() {
        #[derive(Default)]
        struct Woken(AtomicBool);
        impl Wake for Woken {
            fn wake(self: Arc<Self>) {
                self.0.store(true, Ordering::SeqCst);
            }
        }
        let ((sender, receiver), tasks) = (answer_slot(), [(); 2].map(|()| Arc::new(Woken::default())));
        assert!(receiver.wait_timeout(Duration::ZERO).is_none() && receiver.try_take().is_none());
        let mut answer = pin!(receiver.answer());
        let mut poll = |task: &Arc<Woken>| answer.as_mut().poll(&mut Context::from_waker(&task.clone().into()));
        assert!(tasks.iter().all(|task| poll(task).is_pending()));
        drop(sender);
        assert_eq!(tasks.each_ref().map(|task| task.0.load(Ordering::SeqCst)), [false, true]);
        assert_eq!(poll(&tasks[1]).map(number), Poll::Ready(Err(CallError::Stopping)));
    }

    #[test]
    fn the_sender_learns_that_the_caller_is_gone() {
        let (sender, receiver) = answer_slot();
        let waiter = receiver.waiter();
        assert!(!waiter.has_gone());
        drop(receiver);
        assert!(waiter.has_gone());
        assert!(!sender.send(Ok(Box::new(()))));
    }
}
