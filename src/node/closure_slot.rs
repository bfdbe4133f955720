//! Stores the user's closures across the incarnations of a node.
//!
//! A component borrows the closures for one run of inputs and then returns them. So two incarnations never run a
//! closure at the same time, and no lock is taken per message. A new incarnation waits while the previous one is
//! still running a closure.

use std::sync::{Arc, Condvar, Mutex, PoisonError};

/// A slot for the closures. Clones share the same slot.
pub(super) struct ClosureSlot<T> {
    shared: Arc<SlotState<T>>,
}

struct SlotState<T> {
    /// Empty while the closures are borrowed. The threads of two incarnations may compete for this lock, which is
    /// taken twice for each run of inputs.
    place: Mutex<Option<Box<T>>>,
    returned: Condvar,
}

impl<T> Clone for ClosureSlot<T> {
    fn clone(&self) -> Self {
        ClosureSlot { shared: self.shared.clone() }
    }
}

impl<T> ClosureSlot<T> {
    pub(super) fn new(closures: T) -> Self {
        let place = Mutex::new(Some(Box::new(closures)));
        ClosureSlot { shared: Arc::new(SlotState { place, returned: Condvar::new() }) }
    }
}

impl<T: Default> ClosureSlot<T> {
    /// Drops the closures, and all that they have captured. Blocks while an incarnation uses them.
    pub(super) fn clear(&self) {
        let mut borrowed = BorrowedClosures::of(self);
        let closures = std::mem::take(borrowed.get());
        drop(borrowed); // before the user's destructors run
        drop(closures);
    }
}

/// One incarnation's access to the slot. Returns the closures to the slot when dropped.
pub(super) struct BorrowedClosures<T> {
    shelf: ClosureSlot<T>,
    closures: Option<Box<T>>,
}

impl<T> BorrowedClosures<T> {
    pub(super) fn of(shelf: &ClosureSlot<T>) -> Self {
        BorrowedClosures { shelf: shelf.clone(), closures: None }
    }

    /// Borrows the closures. Blocks while another incarnation uses them.
    #[inline]
    pub(super) fn get(&mut self) -> &mut T {
        let shared = &self.shelf.shared;
        self.closures.get_or_insert_with(|| Self::wait_for(shared))
    }

    #[cold]
    fn wait_for(shared: &SlotState<T>) -> Box<T> {
        let mut place = shared.place.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            match place.take() {
                Some(closures) => break closures,
                None => place = shared.returned.wait(place).unwrap_or_else(PoisonError::into_inner),
            }
        }
    }

    /// Returns borrowed closures to the slot.
    pub(super) fn give_back(&mut self) {
        if let Some(closures) = self.closures.take() {
            *self.shelf.shared.place.lock().unwrap_or_else(PoisonError::into_inner) = Some(closures);
            self.shelf.shared.returned.notify_one();
        }
    }
}

impl<T> Drop for BorrowedClosures<T> {
    fn drop(&mut self) {
        self.give_back();
    }
}
