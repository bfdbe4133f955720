//! Downcasts of trait objects and of panic payloads.

use std::any::Any;

/// A supertrait for traits whose objects [`with_type`] can downcast.
#[allow(unnameable_types, reason = "every type has it, so nobody needs to name it")]
pub trait Typed: Any {}

impl<T: Any> Typed for T {}

/// Returns the value, if it is a `T`.
pub(crate) fn with_type<T: 'static>(value: &dyn Typed) -> Option<&T> {
    (value as &dyn Any).downcast_ref()
}

/// Returns the message of a panic that [`std::panic::catch_unwind`] has caught, for components that run users' code.
pub fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().copied().or(panic.downcast_ref::<String>().map(String::as_str));
    text.unwrap_or("without a message").to_owned()
}
