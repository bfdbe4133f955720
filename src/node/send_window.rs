//! Send windows: limit the user's bytes in flight and track the progress of sent messages.
//!
//! Requests are numbered from 1 for each pair of delivery and target. The delivery reports cumulative counts
//! ([`Progress`]). The bytes in flight are the requested bytes minus the released bytes. At the limit, the *user's*
//! call blocks or is refused. Components never wait for a window.
//!
//! Request numbers are valid within one incarnation of this node. When the incarnation ends, its windows close and
//! pending receipts report an unknown outcome. The next incarnation starts with empty windows.

use super::error::SendError;
use crate::base::codec::Batch;
use crate::base::error::CallError;
use crate::base::id::{Incarnation, Kind};
use crate::base::time::CENTURY;
use crate::component::{FailedRange, FailureReason, Progress, Target};
use crate::protocol::delivery::{Delivery, Guarantee};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

/// The progress of a message, as its receipt reports it.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum DeliveryStage {
    /// The delivery's guarantee is met for the message.
    Delivered,
    /// All live nodes have the message. With best effort, this covers only the nodes that have connected to this node.
    /// In total order, it means that a majority has synced the message, and the other nodes get it from the log.
    Stable,
}

/// How long a send may wait for room.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum WaitPolicy {
    Forever,
    None,
}

/// Maximum number of stored ranges of failed requests. Receipts up to the end of the last discarded range report
/// an unknown outcome.
const FAILED_RANGES_MAX: usize = 256;

/// Room beyond a best-effort window that only callbacks may use. A callback cannot wait, and a thread that floods the same
/// window would leave no room for its replies.
const CALLBACK_RESERVE_BYTES: u64 = 12 << 20;

#[derive(Default)]
struct SendWindow {
    requested: u64,
    requested_bytes: u64,
    /// The threads that wait for room, each by its number from `WindowState::next_wait`. The first has waited longest.
    senders: BTreeSet<u64>,
    progress: Option<Progress>,
    failed: VecDeque<FailedRange>,
    /// The last request number of the discarded failed ranges.
    forgotten: u64,
    /// Callers that wait for the outcome of a request.
    waiting: WindowWaiters,
}

/// Waiting threads and tasks, ordered by stage and request number. A progress report wakes only the waiters whose
/// requests it completes. With a single queue, every report would wake every waiter.
#[derive(Default)]
struct WindowWaiters(BTreeMap<(DeliveryStage, u64, u64), WindowWaiter>);

/// A thread or an asynchronous task that waits for a receipt.
enum WindowWaiter {
    Thread(Arc<Condvar>),
    Task(Waker),
}

impl WindowWaiter {
    /// To be called without the lock: waking a task runs code of the program's executor.
    fn wake(self) {
        match self {
            WindowWaiter::Thread(waiter) => waiter.notify_one(),
            WindowWaiter::Task(waker) => waker.wake(),
        }
    }
}

impl WindowWaiters {
    /// Removes and returns the callers that wait for the stage `outcome` of a request with a number up to `through`.
    fn settled(&mut self, outcome: DeliveryStage, through: u64) -> Vec<WindowWaiter> {
        self.0
            .extract_if((outcome, 0, 0)..=(outcome, through, u64::MAX), |_, _| true)
            .map(|(_, waiter)| waiter)
            .collect()
    }
}

impl SendWindow {
    fn outstanding_bytes(&self) -> u64 {
        self.requested_bytes.saturating_sub(self.progress.map_or(0, |progress| progress.released_bytes))
    }

    fn outcome(&self, number: u64) -> Option<Result<DeliveryStage, CallError>> {
        if let Some(failed) = self.failed.iter().find(|failed| (failed.first..=failed.last).contains(&number)) {
            return Some(Err(match failed.why {
                FailureReason::Ended => CallError::PeerGone("the target ended, or this node lost its vote".into()),
                FailureReason::NotAVoter => CallError::Refused("this node has no vote and cannot broadcast".into()),
                FailureReason::Target => CallError::Refused("this delivery cannot send to a single node".into()),
            }));
        }
        if number <= self.forgotten {
            let why = format!("the receipt is too old: only the last {FAILED_RANGES_MAX} failures are stored");
            return Some(Err(CallError::PeerGone(why)));
        }
        let progress = self.progress?;
        match () {
            () if progress.stable >= number => Some(Ok(DeliveryStage::Stable)),
            () if progress.delivered >= number => Some(Ok(DeliveryStage::Delivered)),
            () => None,
        }
    }
}

enum WindowPhase {
    /// The node is starting or restarting.
    Closed,
    Open(Incarnation),
    /// The node has stopped permanently.
    Over,
}

struct WindowState {
    phase: WindowPhase,
    /// The incarnation to which the numbers in `windows` belong.
    counted: Option<Incarnation>,
    windows: BTreeMap<(Kind, Target), SendWindow>,
    /// Counts waits, to distinguish waiters for the same request.
    waits: u64,
}

impl WindowState {
    /// Resets the windows if `incarnation` is new. Returns the waiters that must be woken.
    fn count_for(&mut self, incarnation: Incarnation) -> Vec<WindowWaiter> {
        if self.counted.replace(incarnation) == Some(incarnation) {
            return Vec::new();
        }
        let waiting = self.all_waiting();
        self.windows.clear();
        waiting
    }

    /// Removes and returns all waiters, so that they can be woken to check their requests again.
    fn all_waiting(&mut self) -> Vec<WindowWaiter> {
        self.windows.values_mut().flat_map(|window| std::mem::take(&mut window.waiting.0).into_values()).collect()
    }

    /// Returns the result for a caller that waits for `ticket` to reach `wanted`, or `None` if it must keep waiting.
    fn result(&self, ticket: WindowTicket, wanted: DeliveryStage) -> Option<Result<DeliveryStage, CallError>> {
        if self.counted != Some(ticket.incarnation) {
            return Some(Err(CallError::PeerGone("this node restarted".into())));
        }
        let window = self.windows.get(&(ticket.via, ticket.target));
        match window.and_then(|window| window.outcome(ticket.number)) {
            Some(Ok(outcome)) if outcome < wanted => {}
            Some(known) => return Some(known),
            None => {}
        }
        if matches!(self.phase, WindowPhase::Over) {
            return Some(Err(CallError::PeerGone("this node stopped".into())));
        }
        let waits_for_itself = "a callback cannot wait for a receipt: it would wait for itself";
        // The message was sent, so the error must not say "not done".
        IN_CALLBACK.get().then(|| Err(CallError::Waiting { after: Duration::ZERO, reason: waits_for_itself.into() }))
    }

    /// Registers `waiter` until `ticket` reaches `wanted`. `wait` distinguishes waiters for the same request.
    fn insert(&mut self, ticket: WindowTicket, wanted: DeliveryStage, wait: u64, waiter: WindowWaiter) {
        let window = self.windows.entry((ticket.via, ticket.target)).or_default();
        window.waiting.0.insert((wanted, ticket.number, wait), waiter);
    }

    fn remove(&mut self, ticket: WindowTicket, wanted: DeliveryStage, wait: u64) {
        if let Some(window) = self.windows.get_mut(&(ticket.via, ticket.target)) {
            window.waiting.0.remove(&(wanted, ticket.number, wait));
        }
    }

    fn next_wait(&mut self) -> u64 {
        self.waits += 1;
        self.waits
    }
}

/// All send windows of a node. The `app` component reports progress here, and the user's threads wait for it.
pub(super) struct SendWindows {
    /// A single lock, because a restart resets all windows at once. The lock is taken twice per batch and once per
    /// report, and the user's threads wait on it. Component code and user code always run outside the lock.
    state: Mutex<WindowState>,
    /// Wakes the senders that wait for space in a window.
    has_room: Condvar,
    bytes_max: u64,
}

/// Space in a window, reserved for one batch.
#[derive(Copy, Clone, Debug)]
pub(super) struct WindowReservation {
    incarnation: Incarnation,
    key: (Kind, Target),
    bytes: u64,
    count: u64,
}

/// Identifies the request of a receipt.
#[derive(Copy, Clone, Debug)]
pub(super) struct WindowTicket {
    incarnation: Incarnation,
    pub(super) via: Kind,
    pub(super) target: Target,
    pub(super) number: u64,
}

thread_local! {
    /// Whether this thread is running a callback. A callback must not wait for progress, because the same thread
    /// reports the progress.
    static IN_CALLBACK: Cell<bool> = const { Cell::new(false) };
    /// The condition variable on which this thread waits for a receipt.
    static OWN_CONDVAR: Arc<Condvar> = Arc::default();
}

/// Runs `callback` with `IN_CALLBACK` set.
#[inline]
pub(super) fn as_callback<R>(callback: impl FnOnce() -> R) -> R {
    IN_CALLBACK.set(true);
    let result = callback();
    IN_CALLBACK.set(false);
    result
}

impl SendWindows {
    pub(super) fn new(bytes_max: u64) -> Self {
        let state = WindowState { phase: WindowPhase::Closed, counted: None, windows: BTreeMap::new(), waits: 0 };
        SendWindows { state: Mutex::new(state), has_room: Condvar::new(), bytes_max }
    }

    /// Locks the state. Poisoning is ignored: no code under the lock panics between two related changes.
    fn state(&self) -> MutexGuard<'_, WindowState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens the windows for an incarnation. If only the `app` component restarted, the windows keep their state.
    pub(super) fn open(&self, incarnation: Incarnation) {
        let mut state = self.state();
        let waiting = state.count_for(incarnation);
        if !matches!(state.phase, WindowPhase::Over) {
            state.phase = WindowPhase::Open(incarnation);
        }
        drop(state);
        self.wake(waiting);
    }

    /// Opens the windows right after the node's start, so that the user can send before `app` has opened them.
    pub(super) fn open_first(&self, incarnation: Incarnation) {
        if self.state().counted.is_none() {
            self.open(incarnation);
        }
    }

    /// Closes the windows when the `app` component of `incarnation` is dropped. The windows stay open if the next
    /// incarnation has already started.
    pub(super) fn close(&self, incarnation: Incarnation) {
        let mut state = self.state();
        if matches!(state.phase, WindowPhase::Open(open) if open == incarnation) {
            state.phase = WindowPhase::Closed;
        }
        let waiting = state.all_waiting();
        drop(state);
        self.wake(waiting);
    }

    /// Wakes the given waiters and all senders that wait for space.
    fn wake(&self, waiting: Vec<WindowWaiter>) {
        waiting.into_iter().for_each(WindowWaiter::wake);
        self.has_room.notify_all();
    }

    /// Closes the windows permanently after the node has stopped, and wakes all waiters.
    pub(super) fn end(&self) {
        let mut state = self.state();
        state.phase = WindowPhase::Over;
        let waiting = state.all_waiting();
        drop(state);
        self.wake(waiting);
    }

    /// Records a progress report of a delivery and wakes the affected waiters.
    pub(super) fn progress(&self, progress: Progress) {
        let mut state = self.state();
        let window = state.windows.entry((progress.via, progress.target)).or_default();
        let (mut delivered, mut stable) = (progress.delivered.max(progress.stable), progress.stable);
        if let Some(failed) = progress.failed.filter(|failed| window.failed.back() != Some(failed)) {
            match window.failed.back_mut() {
                Some(last) if last.first == failed.first && last.why == failed.why => *last = failed,
                _ => window.failed.push_back(failed),
            }
            if window.failed.len() > FAILED_RANGES_MAX
                && let Some(oldest) = window.failed.pop_front()
            {
                window.forgotten = oldest.last;
            }
            (delivered, stable) = (u64::MAX, u64::MAX); // wake all waiters: any of their requests may have failed
        }
        window.progress = Some(progress);
        let mut settled = window.waiting.settled(DeliveryStage::Delivered, delivered);
        settled.append(&mut window.waiting.settled(DeliveryStage::Stable, stable));
        drop(state);
        self.wake(settled);
    }

    /// Waits until the window has space for `batch`, and reserves the space. A batch larger than the window is
    /// accepted when the window is empty.
    pub(super) fn reserve(
        &self,
        via: Delivery,
        target: Target,
        batch: &Batch,
        policy: WaitPolicy,
    ) -> Result<WindowReservation, SendError> {
        let bytes = batch.run().len() as u64;
        let key = (via.kind(), target);
        let has_reserve = IN_CALLBACK.get() && via.guarantee() == Guarantee::BestEffort;
        let window = self.bytes_max.saturating_add(if has_reserve { CALLBACK_RESERVE_BYTES } else { 0 });
        let mut state = self.state();
        let (wait, mut requested_before) = (state.next_wait(), u64::MAX);
        let incarnation = loop {
            match state.phase {
                WindowPhase::Over => return Err(SendError::Stopping),
                WindowPhase::Open(incarnation) => {
                    let counts = state.windows.entry(key).or_default();
                    let later = counts.requested_bytes.saturating_sub(requested_before);
                    let outstanding = counts.outstanding_bytes().saturating_sub(later);
                    if outstanding == 0 || outstanding + bytes <= window {
                        counts.senders.remove(&wait);
                        counts.requested_bytes += bytes;
                        break incarnation;
                    }
                    if policy == WaitPolicy::None || IN_CALLBACK.get() {
                        let in_callback = IN_CALLBACK.get();
                        return Err(SendError::WindowFull { via, outstanding, window, in_callback });
                    }
                    // Smaller messages and callbacks could keep the window full for ever, and starve a large batch. So
                    // the thread that has waited longest ignores the bytes that others reserve from now on. Its one
                    // batch may therefore exceed the window.
                    counts.senders.insert(wait);
                    if counts.senders.first() == Some(&wait) {
                        requested_before = requested_before.min(counts.requested_bytes);
                    }
                }
                WindowPhase::Closed if policy == WaitPolicy::None || IN_CALLBACK.get() => {
                    return Err(SendError::BetweenIncarnations);
                }
                WindowPhase::Closed => {}
            }
            state = self.has_room.wait(state).unwrap_or_else(PoisonError::into_inner);
        };
        Ok(WindowReservation { incarnation, key, bytes, count: u64::from(batch.count()) })
    }

    /// Assigns request numbers to a reserved batch when `incarnation` receives the batch. The node may have restarted
    /// since the reservation.
    pub(super) fn number(&self, reserved: WindowReservation, incarnation: Incarnation) -> WindowTicket {
        let WindowReservation { key, bytes, count, .. } = reserved;
        let mut state = self.state();
        let waiting = state.count_for(incarnation);
        let window = state.windows.entry(key).or_default();
        window.requested += count;
        if incarnation != reserved.incarnation {
            window.requested_bytes += bytes;
        }
        let ticket = WindowTicket { incarnation, via: key.0, target: key.1, number: window.requested };
        drop(state);
        waiting.into_iter().for_each(WindowWaiter::wake);
        ticket
    }

    /// Returns the bytes that were sent with a delivery to a target and are not yet released.
    pub(super) fn outstanding_bytes(&self, via: Kind, target: Target) -> u64 {
        self.state().windows.get(&(via, target)).map_or(0, SendWindow::outstanding_bytes)
    }

    /// Blocks until the request reaches the stage `wanted`, the request fails, or the timeout expires.
    pub(super) fn wait(
        &self,
        ticket: WindowTicket,
        wanted: DeliveryStage,
        timeout: Duration,
    ) -> Result<DeliveryStage, CallError> {
        let deadline = Instant::now() + timeout.min(CENTURY);
        let mut state = self.state();
        loop {
            if let Some(result) = state.result(ticket, wanted) {
                return result;
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(CallError::TimedOut(timeout));
            }
            let (own, wait) = (OWN_CONDVAR.with(Arc::clone), state.next_wait());
            state.insert(ticket, wanted, wait, WindowWaiter::Thread(own.clone()));
            state = own.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0;
            state.remove(ticket, wanted, wait);
        }
    }

    /// Returns the result if the request has reached `wanted`; otherwise registers the task's waker. `wait` keeps the
    /// key of the registration between calls.
    pub(super) fn poll(
        &self,
        ticket: WindowTicket,
        wanted: DeliveryStage,
        waker: &Waker,
        wait: &mut Option<u64>,
    ) -> Poll<Result<DeliveryStage, CallError>> {
        let mut state = self.state();
        if let Some(result) = state.result(ticket, wanted) {
            return Poll::Ready(result);
        }
        let wait = *wait.get_or_insert_with(|| state.next_wait());
        state.insert(ticket, wanted, wait, WindowWaiter::Task(waker.clone()));
        Poll::Pending
    }

    /// Removes a task from the waiters.
    pub(super) fn leave(&self, ticket: WindowTicket, wanted: DeliveryStage, wait: u64) {
        self.state().remove(ticket, wanted, wait);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::NodeId;

    #[test]
    fn a_callback_can_reply_although_a_thread_has_filled_the_window() {
        let windows = SendWindows::new(1 << 20);
        windows.open(Incarnation::new(NodeId(1), 1));
        let mut batch = crate::base::codec::BatchBuilder::default();
        batch.push(|out| out.resize(out.len() + 1_000_000, 0));
        let (batch, target) = (batch.take().expect("one message"), Target::Node(NodeId(1)));
        let reserve = || windows.reserve(Delivery::BestEffort, target, &batch, WaitPolicy::None).ok();
        let fill = || std::iter::from_fn(reserve).take(100).count();
        assert_eq!((fill(), as_callback(fill)), (1, 12));
    }

    #[test]
    fn a_thread_can_send_although_later_messages_keep_the_window_full() {
        let of_size = |bytes: usize| {
            let mut batch = crate::base::codec::BatchBuilder::default();
            batch.push(|out| out.resize(out.len() + bytes, 0));
            batch.take().expect("one message")
        };
        // Replies of callbacks in their reserve; and small messages of another thread before a large one.
        for (in_callback, other, own) in [(true, 1_000_000, 8), (false, 100, 5_000_000)] {
            let (windows, other, own) = (SendWindows::new(1 << 20), of_size(other), of_size(own));
            windows.open(Incarnation::new(NodeId(1), 1));
            let (via, target) = (Delivery::BestEffort, Target::Node(NodeId(1)));
            let try_other = || windows.reserve(via, target, &other, WaitPolicy::None).is_ok();
            let send_other = || if in_callback { as_callback(try_other) } else { try_other() };
            assert!((0..3).all(|_| send_other()));
            let deadline = Instant::now() + Duration::from_secs(120);
            std::thread::scope(|scope| {
                let thread = scope.spawn(|| windows.reserve(via, target, &own, WaitPolicy::Forever));
                let mut released_bytes = 0;
                while !thread.is_finished() && Instant::now() < deadline {
                    released_bytes += if send_other() { other.run().len() as u64 } else { 0 };
                    let (via, failed) = (via.kind(), None);
                    windows.progress(Progress { via, target, delivered: 0, stable: 0, released_bytes, failed });
                    std::thread::sleep(Duration::from_millis(1));
                }
                windows.end();
                assert!(thread.join().expect("no panic").is_ok());
            });
        }
    }

    #[test]
    fn a_failure_that_is_no_longer_remembered_never_reads_as_delivered() {
        let (incarnation, via) = (Incarnation::new(NodeId(1), 1), Delivery::BestEffort.kind());
        let windows = SendWindows::new(1 << 20);
        windows.open(incarnation);
        let failures = FAILED_RANGES_MAX as u64 + 1;
        for run in 1..=failures {
            let number = 2 * run; // every second one fails
            let failed = Some(FailedRange { first: number, last: number, why: FailureReason::Ended });
            let (delivered, stable, released_bytes) = (number, number, 0);
            windows.progress(Progress { via, target: Target::All, delivered, stable, released_bytes, failed });
        }
        let outcome = |number| {
            windows.wait(
                WindowTicket { incarnation, via, target: Target::All, number },
                DeliveryStage::Delivered,
                Duration::ZERO,
            )
        };
        assert!(matches!(outcome(2), Err(CallError::PeerGone(_))), "the forgotten failure");
        assert!(matches!(outcome(4), Err(CallError::PeerGone(_))), "the oldest remembered one");
        assert_eq!(outcome(5), Ok(DeliveryStage::Stable));
    }
}
