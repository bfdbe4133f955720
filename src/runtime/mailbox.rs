//! A component's mailbox. The component runs on its own thread, or inline on the thread that sends an item.
//!
//! **Bound.** The channel is unbounded, because each kind of input is limited at its source:
//!
//! - messages from peers by the window of their link;
//! - deliveries by the credit that `consumed` returns;
//! - answers by the outstanding calls, jobs and disk operations;
//! - timers by their number, and events by their causes.
//!
//! Only external senders (users' calls and socket readers) can add items freely. They block in [`Mailbox::room`]
//! while [`EDGE_ITEMS_MAX`] items or [`EDGE_BYTES_MAX`] bytes are queued. This cannot deadlock, because
//! components do their work without waiting for external senders.
//!
//! **Inline runs.** Waking a sleeping thread costs about 20 us, more than most steps. A thread that sends an item
//! to a `RunMode::Inline` component therefore processes the mailbox itself:
//!
//! 1. Always send the item through the channel first. The single queue keeps each producer's items in order.
//! 2. `try_lock` the cell. If that fails, the thread that runs the component will handle the item.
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

use super::active_incarnation::ActiveIncarnation;
use super::cell::ComponentCell;
use crate::component::{ErasedInput, Manifest, RunMode, StreamInput};
use std::cell::Cell as Local;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, OnceLock, PoisonError, TryLockError};
use std::thread::Thread;

/// Number of queued items at which external senders block.
const EDGE_ITEMS_MAX: usize = 1024;
/// Queued bytes of blocks and batches at which external senders block.
const EDGE_BYTES_MAX: usize = 8 << 20;
/// How many components may run on one stack, the one at its bottom included.
const DEPTH_MAX: u32 = 3;

/// Maximum number of inline rounds before the component's thread takes over.
const ROUNDS_MAX: usize = 4;
/// Maximum number of items sent together that are handled inline. More items justify waking the thread.
const IN_PLACE_ITEMS_MAX: usize = 8;
/// Maximum number of items that wait for a run together.
const GATHERED_ITEMS_MAX: usize = 128;

pub(super) struct Mailbox {
    sender: flume::Sender<ErasedInput>,
    /// Read only while the cell is locked.
    pub(super) receiver: flume::Receiver<ErasedInput>,
    /// The component's thread, which parks while the mailbox is empty. Set before the first item can arrive.
    thread: OnceLock<Thread>,
    /// Items sent and not yet handled.
    pending: AtomicUsize,
    /// Size of the pending items, in bytes.
    bytes: AtomicUsize,
    /// Number of restarts of the component.
    pub(super) restarts: AtomicUsize,
    in_place: bool,
    /// Whether a sender has promised to call [`Mailbox::run_gathered`].
    is_gathering: AtomicBool,
    /// The component. The lock ensures that only one thread runs it at a time: its own thread or an inline sender.
    cell: Mutex<ComponentCell>,
    waiting: AtomicUsize,
    closed: AtomicBool,
    /// Lock for `room`, on which external senders wait.
    edge: Mutex<()>,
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
            in_place: manifest.run_mode == RunMode::Inline,
            is_gathering: AtomicBool::new(false),
            cell: Mutex::new(cell),
            waiting: AtomicUsize::new(0),
            closed: AtomicBool::new(false),
            edge: Mutex::new(()),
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
        self.bytes.fetch_add(weight(&item), Ordering::SeqCst);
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
    pub(super) fn send_and_run(&self, live: &ActiveIncarnation, items: &mut dyn Iterator<Item = ErasedInput>) {
        let mut sent = 0;
        for item in items {
            self.send(item);
            sent += 1;
        }
        self.run_or_wake(live, sent);
    }

    /// Sends an external sender's item, and leaves it for a run together with later items. If the result is true,
    /// somebody must call [`Mailbox::run_gathered`] soon.
    pub(super) fn gather(&self, live: &ActiveIncarnation, item: ErasedInput) -> bool {
        // The promised run may be this thread's. So gathered items alone must never make a sender wait for room.
        if self.pending() >= GATHERED_ITEMS_MAX || self.is_full() {
            self.room();
            self.send(item);
            self.run_or_wake(live, 1);
            return false;
        }
        self.send(item);
        true
    }

    /// Returns whether the sender must call [`Mailbox::run_gathered`], because no other has promised that.
    pub(super) fn promise_run(&self) -> bool {
        !self.is_gathering.swap(true, Ordering::SeqCst)
    }

    pub(super) fn run_gathered(&self, live: &ActiveIncarnation) {
        // Before the run, so that an item which the run misses gets a run of its own.
        self.is_gathering.store(false, Ordering::SeqCst);
        self.run_or_wake(live, 1);
    }

    fn run_or_wake(&self, live: &ActiveIncarnation, sent: usize) {
        if self.in_place && DEPTH.get() < DEPTH_MAX && sent <= IN_PLACE_ITEMS_MAX {
            for _ in 0..ROUNDS_MAX {
                let mut cell = match self.cell.try_lock() {
                    Ok(cell) => cell,
                    Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
                    Err(TryLockError::WouldBlock) => return,
                };
                let up = cell.in_place(live, self);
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
    pub(super) fn own(&self) -> MutexGuard<'_, ComponentCell> {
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
        self.pending() >= EDGE_ITEMS_MAX || self.bytes.load(Ordering::SeqCst) >= EDGE_BYTES_MAX
    }

    /// Blocks while the mailbox is full. Returns immediately on a thread that runs a component, because that
    /// thread may be needed to drain the mailbox.
    pub(super) fn room(&self) {
        if !self.is_full() || ComponentGuard::here() {
            return;
        }
        let mut edge = self.edge.lock().unwrap_or_else(PoisonError::into_inner);
        self.waiting.fetch_add(1, Ordering::SeqCst);
        while self.is_full() && !self.closed.load(Ordering::SeqCst) {
            edge = self.room.wait(edge).unwrap_or_else(PoisonError::into_inner);
        }
        self.waiting.fetch_sub(1, Ordering::SeqCst);
    }

    /// Calls `number` and sends the item in one atomic step, then runs or wakes the component. No component runs
    /// on this thread before `number` has returned, so the closure may take the user's locks.
    pub(super) fn send_numbered<T>(
        &self,
        live: &ActiveIncarnation,
        item: ErasedInput,
        number: impl FnOnce() -> T,
    ) -> T {
        let numbering = self.numbering.lock().unwrap_or_else(PoisonError::into_inner);
        let number = number();
        self.send(item);
        drop(numbering);
        self.run_or_wake(live, 1);
        number
    }

    /// Marks the mailbox as closed and releases all blocked senders.
    pub(super) fn close(&self) {
        self.closed.store(true, Ordering::SeqCst);
        self.release();
        self.wake();
    }

    fn release(&self) {
        drop(self.edge.lock().unwrap_or_else(PoisonError::into_inner));
        self.room.notify_all();
    }
}

/// How many bytes of blocks and batches an item holds.
pub(super) fn weight(item: &ErasedInput) -> usize {
    match item {
        ErasedInput::Messages { block, .. } => block.len(),
        ErasedInput::Delivered(delivered) => delivered.batch.run().len(),
        ErasedInput::Request { batch, .. } => batch.run().len(),
        ErasedInput::Stream { input: StreamInput::Chunk(chunk), .. } => chunk.len(),
        _ => 0,
    }
}
