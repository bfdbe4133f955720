//! Tells a component whether the user behind a call still waits for the answer.

use std::panic::RefUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The place where a user waits for an answer.
pub(super) trait Awaited: Send + Sync + RefUnwindSafe {
    fn is_abandoned(&self) -> bool;
}

/// Travels with a call. The default stands for a calling component, which waits until its deadline.
#[derive(Clone, Default)]
pub(crate) struct Waiter(Option<Arc<dyn Awaited>>);

impl Waiter {
    pub(super) fn of(place: Arc<dyn Awaited>) -> Self {
        Waiter(Some(place))
    }

    pub(crate) fn has_gone(&self) -> bool {
        self.0.as_ref().is_some_and(|place| place.is_abandoned())
    }
}

/// Stands for a caller in another process. Its [`Waiter`]s have gone once it is dropped.
#[derive(Default)]
pub(crate) struct RemoteCaller(Arc<AtomicBool>);

impl Awaited for AtomicBool {
    fn is_abandoned(&self) -> bool {
        self.load(Ordering::Relaxed)
    }
}

impl RemoteCaller {
    pub(crate) fn waiter(&self) -> Waiter {
        Waiter::of(self.0.clone())
    }
}

impl Drop for RemoteCaller {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
