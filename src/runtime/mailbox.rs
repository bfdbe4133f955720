//! A component's mailbox. The component runs on its own thread, or inline on the thread that sends an item.
//!
//! **Bound.** The channel is unbounded, because each kind of input is limited at its source:
//!
//! - messages from peers by the window of their link;
//! - deliveries by the credit that `consumed` returns;
//! - answers by the outstanding calls, jobs and disk operations;
//! - timers by their number, and events by their causes.
//!
//! Only external senders (users' calls and socket readers) can add items freely. They block in [`Mailbox::wait_for_room`]
//! while [`EXTERNAL_ITEMS_MAX`] items or [`EXTERNAL_BYTES_MAX`] bytes are queued. This cannot deadlock, because
//! components do their work without waiting for external senders.
//!
//! **Inline runs.** Waking a sleeping thread costs about 20 us, more than most steps. A thread that sends an item
//! to a `RunMode::Inline` component therefore processes the mailbox itself:
//!
//! 1. Always send the item through the channel first. The single queue keeps each producer's items in order.
//! 2. `try_lock` the *cell*, the mutex around the component. If that fails, the lock's holder will handle the item.
//! 3. Drain the mailbox and unlock the cell.
//! 4. Check the mailbox again. If it contains items, return to step 2.
//!
//! No item is forgotten: if step 2 fails, the item was sent before the lock holder finished step 3, so the holder
//! finds it in step 4. After [`ROUNDS_MAX`] rounds, or if inline runs are not allowed, the sender wakes the
//! component's thread. That thread repeats the same steps until the mailbox is empty, and then parks.
//!
//! Cells cannot deadlock. Only a component's own thread blocks on its cell, and it holds no other cell then.
//! Step 2 fails for a component that is already running further up the same stack.
//! At most [`DEPTH_MAX`] components run on one stack.

use super::counters::count;
use super::dead_letters::{self, RetainedInput};
use super::outbox::{ComponentOutbox, Deadline, OutboxState};
use super::router::Router;
use crate::base::error::{CallError, Fault};
use crate::base::id::Kind;
use crate::base::time::Time;
use crate::component::{
    AnyComponent, ComponentName, ErasedInput, Manifest, RestartPolicy, RunMode, StreamId, StreamInput, Token,
    panic_text,
};
use std::cell::Cell as Local;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, OnceLock, PoisonError, TryLockError};
use std::thread::Thread;
use std::time::Duration;

/// Number of queued items at which external senders block.
const EXTERNAL_ITEMS_MAX: usize = 1024;
/// Queued bytes of blocks and batches at which external senders block.
const EXTERNAL_BYTES_MAX: usize = 8 << 20;
/// How many components may run on one stack, the one at its bottom included.
const DEPTH_MAX: u32 = 3;

/// Maximum number of inline rounds before the component's thread takes over.
const ROUNDS_MAX: usize = 4;
/// Maximum number of items sent together that are handled inline. More items justify waking the thread.
const INLINE_ITEMS_MAX: usize = 8;
/// Number of pending items at which `Mailbox::gather` stops batching, and runs the component.
const GATHERED_ITEMS_MAX: usize = 128;
/// Maximum number of items handled between two flushes.
const DRAIN_ITEMS_MAX: usize = 256;
/// Maximum bytes of blocks and batches handled between two flushes. Without this limit, acknowledgements would
/// wait for a whole window.
const DRAIN_BYTES_MAX: usize = 256 << 10;
/// Minimum time between two progress reports of a consumer to the delivery components; see `show_progress`.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Mailbox {
    sender: flume::Sender<ErasedInput>,
    /// Only the thread that has locked the cell takes items out. Any thread may check whether the channel is empty.
    pub(super) receiver: flume::Receiver<ErasedInput>,
    /// The component's thread, which parks while the mailbox is empty. Set before the first item can arrive.
    thread: OnceLock<Thread>,
    /// Items sent and not yet handled.
    pending: AtomicUsize,
    /// Size of the pending items, in bytes.
    bytes: AtomicUsize,
    /// Number of restarts of the component.
    pub(super) restarts: AtomicUsize,
    may_run_inline: bool,
    /// Whether a sender has promised to call [`Mailbox::run_gathered`].
    is_gathering: AtomicBool,
    /// The component. The lock ensures that only one thread runs it at a time: its own thread or an inline sender.
    cell: Mutex<ComponentCell>,
    waiting: AtomicUsize,
    closed: AtomicBool,
    /// Lock for `room`, on which external senders wait.
    room_lock: Mutex<()>,
    /// Held while an external sender numbers and sends an item, so that the numbers match the mailbox order.
    numbering: Mutex<()>,
    room: Condvar,
}

thread_local! {
    static DEPTH: Local<u32> = const { Local::new(0) };
}

/// Marks the current thread as running a component until it is dropped.
pub(super) struct ComponentGuard;

impl ComponentGuard {
    pub(super) fn enter() -> Self {
        DEPTH.set(DEPTH.get() + 1);
        ComponentGuard
    }

    /// Whether the current thread is running a component, or the user's tasks. Such a thread must not wait.
    pub(super) fn here() -> bool {
        DEPTH.get() > 0 || super::tasks::on_task_thread()
    }
}

impl Drop for ComponentGuard {
    fn drop(&mut self) {
        DEPTH.set(DEPTH.get() - 1);
    }
}

impl Mailbox {
    pub(super) fn new(manifest: &Manifest, cell: ComponentCell) -> Self {
        let (sender, receiver) = flume::unbounded();
        Mailbox {
            sender,
            receiver,
            thread: OnceLock::new(),
            pending: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
            restarts: AtomicUsize::new(0),
            may_run_inline: manifest.run_mode == RunMode::Inline,
            is_gathering: AtomicBool::new(false),
            cell: Mutex::new(cell),
            waiting: AtomicUsize::new(0),
            closed: AtomicBool::new(false),
            room_lock: Mutex::new(()),
            numbering: Mutex::new(()),
            room: Condvar::new(),
        }
    }

    pub(super) fn runs_on(&self, thread: Thread) {
        // Set once, after the thread was spawned.
        let _ = self.thread.set(thread);
    }

    /// Queues an item without running or waking the component.
    fn send(&self, item: ErasedInput) {
        self.bytes.fetch_add(payload_bytes(&item), Ordering::SeqCst);
        self.pending.fetch_add(1, Ordering::SeqCst);
        // The mailbox also owns the receiver, so sending cannot fail.
        let _ = self.sender.send(item);
    }

    /// Sends an item to the component's thread.
    pub(super) fn queue(&self, item: ErasedInput) {
        self.send(item);
        self.wake();
    }

    /// Wakes the component's thread to check for new items, timers set inline, a failure or the incarnation's end.
    pub(super) fn wake(&self) {
        if let Some(thread) = self.thread.get() {
            thread.unpark();
        }
    }

    /// Sends items and runs the component inline if possible. Otherwise wakes its thread.
    pub(super) fn send_and_run(&self, router: &impl Router, items: &mut dyn Iterator<Item = ErasedInput>) {
        let mut sent = 0;
        for item in items {
            self.send(item);
            sent += 1;
        }
        self.run_or_wake(router, sent);
    }

    /// Queues an external sender's item without running the component, so that one run can handle it together with
    /// later items. If the result is true, somebody must call [`Mailbox::run_gathered`] soon. If it is false, too many
    /// items were pending, and the component has been run or woken already.
    pub(super) fn gather(&self, router: &impl Router, item: ErasedInput) -> bool {
        // This thread may be the one that has promised to run the component. If gathered items could fill the mailbox,
        // it would wait for room that only its own run can make. So run the component before that happens.
        if self.pending() >= GATHERED_ITEMS_MAX || self.is_full() {
            self.wait_for_room();
            self.send(item);
            self.run_or_wake(router, 1);
            return false;
        }
        self.send(item);
        true
    }

    /// Makes the caller responsible for calling [`Mailbox::run_gathered`]. Returns false if another sender is
    /// responsible already.
    pub(super) fn promise_run(&self) -> bool {
        !self.is_gathering.swap(true, Ordering::SeqCst)
    }

    pub(super) fn run_gathered(&self, router: &impl Router) {
        // Clear the flag before the run. The sender of an item that the run misses then sees no promise, and makes a
        // new one.
        self.is_gathering.store(false, Ordering::SeqCst);
        self.run_or_wake(router, 1);
    }

    fn run_or_wake(&self, router: &impl Router, sent: usize) {
        if self.may_run_inline && DEPTH.get() < DEPTH_MAX && sent <= INLINE_ITEMS_MAX {
            for _ in 0..ROUNDS_MAX {
                let mut cell = match self.cell.try_lock() {
                    Ok(cell) => cell,
                    Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
                    Err(TryLockError::WouldBlock) => return,
                };
                let up = cell.run_inline(router, self);
                drop(cell);
                if self.receiver.is_empty() {
                    return;
                }
                if !up {
                    break;
                }
            }
        }
        self.wake();
    }

    /// Items sent and not yet handled.
    pub(super) fn pending(&self) -> usize {
        self.pending.load(Ordering::SeqCst)
    }

    /// The cell; only for the component's own thread.
    pub(super) fn lock_cell(&self) -> MutexGuard<'_, ComponentCell> {
        self.cell.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that `items` items with a total size of `bytes` were handled.
    pub(super) fn handled(&self, items: usize, bytes: usize) {
        if items == 0 {
            return;
        }
        self.bytes.fetch_sub(bytes, Ordering::SeqCst);
        self.pending.fetch_sub(items, Ordering::SeqCst);
        if self.waiting.load(Ordering::SeqCst) > 0 && !self.is_full() {
            self.release();
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.pending() >= EXTERNAL_ITEMS_MAX || self.bytes.load(Ordering::SeqCst) >= EXTERNAL_BYTES_MAX
    }

    /// Blocks while the mailbox is full. Returns immediately on a thread that runs a component, because that
    /// thread may be needed to drain the mailbox.
    pub(super) fn wait_for_room(&self) {
        if !self.is_full() || ComponentGuard::here() {
            return;
        }
        let mut room_lock = self.room_lock.lock().unwrap_or_else(PoisonError::into_inner);
        self.waiting.fetch_add(1, Ordering::SeqCst);
        while self.is_full() && !self.closed.load(Ordering::SeqCst) {
            room_lock = self.room.wait(room_lock).unwrap_or_else(PoisonError::into_inner);
        }
        self.waiting.fetch_sub(1, Ordering::SeqCst);
    }

    /// Calls `number` and sends the item in one atomic step, then runs or wakes the component. No component runs
    /// on this thread before `number` has returned, so the closure may take the user's locks.
    pub(super) fn send_numbered<T>(&self, router: &impl Router, item: ErasedInput, number: impl FnOnce() -> T) -> T {
        let numbering = self.numbering.lock().unwrap_or_else(PoisonError::into_inner);
        let number = number();
        self.send(item);
        drop(numbering);
        self.run_or_wake(router, 1);
        number
    }

    /// Marks the mailbox as closed and releases all blocked senders.
    pub(super) fn close(&self) {
        self.closed.store(true, Ordering::SeqCst);
        self.release();
        self.wake();
    }

    fn release(&self) {
        drop(self.room_lock.lock().unwrap_or_else(PoisonError::into_inner));
        self.room.notify_all();
    }
}

/// How many bytes of blocks and batches an item holds.
fn payload_bytes(item: &ErasedInput) -> usize {
    match item {
        ErasedInput::Messages { block, .. } => block.len(),
        ErasedInput::Delivered(delivered) => delivered.batch.run().len(),
        ErasedInput::Request { batch, .. } => batch.run().len(),
        ErasedInput::Stream { input: StreamInput::Chunk(chunk), .. } => chunk.len(),
        _ => 0,
    }
}

/// The reason why a component failed.
#[derive(Clone, Debug)]
pub(super) struct ComponentFailure {
    pub(super) fault: Fault,
}

enum CellState {
    Up(Box<dyn AnyComponent>),
    /// The component failed. Its own thread must handle the failure.
    Down(ComponentFailure),
    Stopped,
}

/// A component with its runtime state. The thread that locks the cell passes items to the component one by one,
/// flushes once, and then performs the effects.
pub(super) struct ComponentCell {
    name: ComponentName,
    role: RestartPolicy,
    state: CellState,
    out: OutboxState,
    /// Time until which the component's thread sleeps.
    armed: Option<Time>,
    /// The inputs that the restarted component handles before its mailbox: the one on which it failed, or the unhandled
    /// rest of that block or batch. Holds at most one item, plus one if the component fails again on the inputs that
    /// are replayed at its restart.
    backlog: VecDeque<ErasedInput>,
    /// Whether the component failed on the first item of `backlog`.
    has_failed_once: bool,
    /// Bytes delivered to the component since its last flush, per delivery component. They are reported as
    /// consumed even if the component fails; otherwise the sender would wait forever.
    unconsumed: Vec<(Kind, u64)>,
    progress_shown: Time,
}

/// Decides whether an item is retried if a restartable component fails on it.
#[derive(Copy, Clone, PartialEq, Eq)]
enum RetryState {
    /// First attempt: the item is retried after a failure.
    First,
    /// Second attempt: the item becomes a dead letter after a failure.
    Second,
    /// The item is not retried, because it belongs to the state of the failed component.
    Lost,
}

/// The next action of the component's thread.
pub(super) enum NextAction {
    /// Sleep until an item arrives, or until the given time.
    Sleep(Option<Time>),
    /// Handle the failure of the component.
    RestartComponent(ComponentFailure),
    /// End the thread.
    End,
}

impl ComponentCell {
    pub(super) fn new(name: ComponentName, role: RestartPolicy, component: Box<dyn AnyComponent>, me: usize) -> Self {
        ComponentCell {
            name,
            role,
            state: CellState::Up(component),
            out: OutboxState::new(me, Kind::of(name)),
            armed: None,
            backlog: VecDeque::new(),
            has_failed_once: false,
            unconsumed: Vec::new(),
            progress_shown: Time::ZERO,
        }
    }

    fn is_up(&self) -> bool {
        matches!(self.state, CellState::Up(_)) && self.backlog.is_empty()
    }

    /// One turn of the component's thread.
    ///
    /// 1. Handle the input left over from a failure, then the timers that are due.
    /// 2. Pass items from the mailbox to the component one by one, up to a budget.
    /// 3. Flush the component.
    /// 4. Seal open blocks and perform the requested effects in order.
    /// 5. Count the items as handled. The next timer determines how long the thread may sleep.
    pub(super) fn turn(&mut self, router: &impl Router, mailbox: &Mailbox) -> NextAction {
        let now = self.clock(router);
        let overdue = self.overdue(router, now); // 1
        if self.drain(router, mailbox, now, overdue) {
            count(&router.counts().wakes);
        }
        self.armed = self.out.timers.next(); // 5
        match &self.state {
            CellState::Up(_) => NextAction::Sleep(self.armed),
            CellState::Down(failure) => NextAction::RestartComponent(failure.clone()),
            CellState::Stopped => NextAction::End,
        }
    }

    /// Runs the component inline, on the sender's thread. Unlike `turn`, wakes the component's thread for timers
    /// and failures. Returns false if that thread must take over.
    fn run_inline(&mut self, router: &impl Router, mailbox: &Mailbox) -> bool {
        if self.is_up() {
            let _running = ComponentGuard::enter();
            let now = self.clock(router);
            if self.drain(router, mailbox, now, false) {
                count(&router.counts().in_place);
            }
            let next = self.out.timers.next();
            let sooner = next.is_some_and(|next| self.armed.is_none_or(|armed| next < armed));
            if sooner {
                self.armed = next;
                mailbox.wake();
            }
        }
        if !self.is_up() {
            mailbox.wake();
        }
        self.is_up()
    }

    fn clock(&mut self, router: &impl Router) -> Time {
        self.out.now = router.now();
        self.out.now
    }

    /// Performs steps 2 to 4 and the first half of step 5 of `turn`. Returns whether there was any work.
    /// `begun` is true if step 1 had work.
    fn drain(&mut self, router: &impl Router, mailbox: &Mailbox, now: Time, begun: bool) -> bool {
        let (mut items, mut bytes) = (0, 0);
        while self.is_up() && items < DRAIN_ITEMS_MAX && bytes < DRAIN_BYTES_MAX {
            let Ok(item) = mailbox.receiver.try_recv() else { break };
            items += 1;
            bytes += payload_bytes(&item);
            if let (ErasedInput::Delivered(delivered), Some(recorder)) = (&item, router.recorder()) {
                recorder.delivered(now, router.me(), Kind::of(self.name), delivered);
            }
            let is_delivery = matches!(item, ErasedInput::Delivered(_));
            self.step(router, item, now, RetryState::First);
            if is_delivery {
                self.show_progress(router);
            }
        }
        let worked = begun || items > 0;
        if worked {
            self.flush(router, now);
            mailbox.handled(items, bytes);
        }
        worked
    }

    /// Tells all delivery components that this component is still consuming batches. The other nodes exclude a voter
    /// whose consumer makes no progress. Without this report, a delivery component could see no progress for minutes:
    /// during a long run of the consumer, or while its batches wait behind those of another delivery component.
    fn show_progress(&mut self, router: &impl Router) {
        let now = router.now();
        if now.since(self.progress_shown) >= PROGRESS_INTERVAL {
            self.progress_shown = now;
            router.report_consuming(Kind::of(self.name));
        }
    }

    /// Replaces the failed component with a new instance, which receives the inputs in `replayed` first.
    pub(super) fn reset_after_failure(
        &mut self,
        router: &impl Router,
        component: Box<dyn AnyComponent>,
        replayed: Vec<ErasedInput>,
    ) {
        self.state = CellState::Up(component);
        let now = router.now();
        self.out.now = now;
        for item in replayed {
            self.step(router, item, now, RetryState::Lost);
        }
    }

    /// Handles the input left over from a failure and the timers that are due. Returns whether there was any work.
    fn overdue(&mut self, router: &impl Router, now: Time) -> bool {
        let mut any = false;
        while let CellState::Up(_) = self.state
            && let Some(item) = self.backlog.pop_front()
        {
            any = true;
            let attempt =
                if std::mem::take(&mut self.has_failed_once) { RetryState::Second } else { RetryState::First };
            self.step(router, item, now, attempt);
        }
        while let (CellState::Up(_), Some(due)) = (&self.state, self.out.timers.due(now)) {
            any = true;
            let item = match due {
                Deadline::Timer(timer) => ErasedInput::Timer(timer),
                Deadline::Call(token) => {
                    let deadline = self.out.calls.get(&token).copied().unwrap_or_default();
                    ErasedInput::Reply { token, value: Err(CallError::TimedOut(deadline)) }
                }
            };
            self.step(router, item, now, RetryState::Lost);
        }
        any
    }

    fn step(&mut self, router: &impl Router, item: ErasedInput, now: Time, attempt: RetryState) {
        let CellState::Up(component) = &mut self.state else { return };
        let Some(item) = Self::admit(&mut self.out, item) else {
            return count(&router.counts().late_answers);
        };
        let keep = self.role == RestartPolicy::RestartComponent && attempt != RetryState::Lost;
        let kept = if keep { RetainedInput::of(&item) } else { RetainedInput::Nothing };
        if let ErasedInput::Delivered(delivered) = &item {
            self.unconsumed.push((delivered.via, delivered.batch.run().len() as u64));
        }
        let stop = matches!(item, ErasedInput::Stop);
        let mut out = ComponentOutbox { state: &mut self.out, router };
        let done = catch_panic(router, || component.step(item, now, &mut out));
        match done {
            Ok(()) if stop => {
                self.flush(router, now);
                self.state = CellState::Stopped;
            }
            Ok(()) => {}
            Err(fault) => {
                let handled = component.handled();
                self.keep_for_retry(router, kept, handled, attempt, &fault);
                self.fail(router, fault);
            }
        }
    }

    /// Saves the unhandled part of an item for a retry. The component completed `handled` messages of the item
    /// and failed on the next one.
    fn keep_for_retry(
        &mut self,
        router: &impl Router,
        kept: RetainedInput,
        handled: u32,
        attempt: RetryState,
        fault: &Fault,
    ) {
        let item = match kept {
            RetainedInput::Copy(item) => item,
            RetainedInput::Call(reply_to) => {
                let ended = CallError::PeerGone(format!("{} failed while handling the call", self.name));
                return router.answer(reply_to, Err(ended));
            }
            RetainedInput::Nothing => return,
        };
        if let ErasedInput::Delivered(_) = item {
            self.unconsumed.pop(); // Remove the whole batch: its parts are counted separately.
        }
        let (done, rest) = dead_letters::split(item, handled);
        self.unconsumed.extend(done.as_ref().and_then(delivered_bytes));
        self.has_failed_once = !(attempt == RetryState::Second && handled == 0);
        let rest = match rest {
            Some(rest) if !self.has_failed_once => {
                let (poison, rest) = dead_letters::split(rest, 1);
                if let Some(poison) = poison {
                    router.dead_letter(self.name, &poison, &fault.to_string());
                    self.unconsumed.extend(delivered_bytes(&poison));
                }
                rest
            }
            rest => rest,
        };
        self.has_failed_once &= rest.is_some();
        if let Some(rest) = rest {
            self.backlog.push_front(rest);
        }
    }

    /// Drops answers that arrive after their deadline, or that were requested before the component restarted.
    fn admit(out: &mut OutboxState, item: ErasedInput) -> Option<ErasedInput> {
        Some(match item {
            ErasedInput::Reply { token, value } => {
                out.calls.remove(&token)?;
                out.timers.cancel(Deadline::Call(token));
                ErasedInput::Reply { token: Token(out.untagged(token.0)?), value }
            }
            ErasedInput::Done { token, done } => ErasedInput::Done { token: Token(out.untagged(token.0)?), done },
            ErasedInput::Disk { token, result } => ErasedInput::Disk { token: Token(out.untagged(token.0)?), result },
            ErasedInput::Stream { id, input } => ErasedInput::Stream { id: StreamId(out.untagged(id.0)?), input },
            ErasedInput::Progress(progress) => ErasedInput::Progress(out.own_progress(progress)),
            other => other,
        })
    }

    fn flush(&mut self, router: &impl Router, now: Time) {
        if let CellState::Up(component) = &mut self.state {
            let mut out = ComponentOutbox { state: &mut self.out, router };
            match catch_panic(router, || component.flush(now, &mut out)) {
                Ok(()) => self.unconsumed.clear(),
                Err(fault) => self.fail(router, fault),
            }
        }
        self.out.perform(router);
    }

    fn fail(&mut self, router: &impl Router, fault: Fault) {
        if let CellState::Up(component) = &mut self.state {
            component.abandon(&mut ComponentOutbox { state: &mut self.out, router });
        }
        self.state = CellState::Down(ComponentFailure { fault });
        // The component's effects stay valid, as if it had crashed after the last one.
        // Its timers and pending answers are discarded.
        self.out.reset_after_failure();
        router.abandon_streams(self.out.me(), self.out.restarts());
        for (via, bytes) in self.unconsumed.drain(..) {
            router.consumed(via, Kind::of(self.name), bytes);
        }
    }
}

/// Returns the delivery component and the size in bytes of a delivered batch.
fn delivered_bytes(item: &ErasedInput) -> Option<(Kind, u64)> {
    let ErasedInput::Delivered(delivered) = item else { return None };
    Some((delivered.via, delivered.batch.run().len() as u64))
}

/// Runs a component's code, and turns a panic into [`Fault::Broken`].
fn catch_panic(router: &impl Router, run: impl FnOnce() -> Result<(), Fault>) -> Result<(), Fault> {
    // The component is dropped after a panic, so its inconsistent state is never used.
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
        count(&router.counts().panics);
        Err(Fault::Broken(format!("panicked: {}", panic_text(&*panic))))
    })
}
