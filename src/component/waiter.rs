//! Tells a component whether the user behind a call still waits for the answer.

use std::panic::RefUnwindSafe;
use std::sync::Arc;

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

    pub(super) fn has_gone(&self) -> bool {
        self.0.as_ref().is_some_and(|place| place.is_abandoned())
    }
}
