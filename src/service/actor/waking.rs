//! The wakers of suspended handlers.
//!
//! Any thread may call a waker. So a waker only notes the number of its handler, and one task for each type of actors
//! tells the component.

use nodewright::NodeHandle;
use nodewright::component::Time;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Wake, Waker};

/// The wait of one handler, from the first poll that returns `Pending` to the handler's end.
pub(super) struct Wait {
    number: u64,
    start: Time,
    is_woken: AtomicBool,
    wakes: Weak<Wakes>,
}

impl Wait {
    pub(super) fn number(&self) -> u64 {
        self.number
    }

    pub(super) fn start(&self) -> Time {
        self.start
    }

    /// Returns whether the handler needs another poll.
    pub(super) fn is_woken(&self) -> bool {
        self.is_woken.load(Ordering::Acquire)
    }

    /// Returns the waker for a poll that begins now. A wake during that poll asks for the next one.
    pub(super) fn begin_poll(self: &Arc<Self>) -> Waker {
        self.is_woken.swap(false, Ordering::AcqRel);
        Waker::from(self.clone())
    }
}

impl Wake for Wait {
    fn wake(self: Arc<Self>) {
        if !self.is_woken.swap(true, Ordering::AcqRel)
            && let Some(wakes) = self.wakes.upgrade()
        {
            wakes.change(|news| news.woken.push(self.number));
        }
    }
}

/// The woken handlers of one type. The component empties the list at each flush, and a poll adds at most one number.
#[derive(Default)]
pub(super) struct Wakes {
    numbered: AtomicU64,
    news: Mutex<News>,
}

#[derive(Default)]
struct News {
    woken: Vec<u64>,
    /// The waker of the task, while that sleeps.
    task: Option<Waker>,
    /// Set when the component ends: the waiting handlers, for the task to drop.
    remains: Option<Box<dyn Send>>,
}

impl Wakes {
    pub(super) fn begin_wait(self: &Arc<Self>, start: Time) -> Arc<Wait> {
        let number: u64 = self.numbered.fetch_add(1, Ordering::Relaxed);
        Arc::new(Wait { number, start, is_woken: AtomicBool::new(true), wakes: Arc::downgrade(self) })
    }

    pub(super) fn take_woken(&self) -> Vec<u64> {
        std::mem::take(&mut self.news().woken)
    }

    /// The body of the task: calls `notify` while handlers are woken.
    pub(super) fn relay(&self, node: &NodeHandle, notify: fn(&NodeHandle), cx: &Context<'_>) -> Poll<()> {
        let mut news = self.news();
        news.task = Some(cx.waker().clone());
        let (remains, has_woken) = (news.remains.take(), !news.woken.is_empty());
        drop(news);
        if remains.is_some() {
            return Poll::Ready(());
        }
        if has_woken {
            notify(node);
        }
        Poll::Pending
    }

    /// Ends the task, which drops `remains`.
    pub(super) fn close(&self, remains: Box<dyn Send>) {
        self.change(|news| news.remains = Some(remains));
    }

    /// Nobody holds this lock while users' code runs.
    fn news(&self) -> MutexGuard<'_, News> {
        self.news.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut News)) {
        let mut news = self.news();
        change(&mut news);
        let task: Option<Waker> = news.task.take();
        drop(news);
        task.into_iter().for_each(Waker::wake);
    }
}
