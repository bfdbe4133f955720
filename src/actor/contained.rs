//! Keeps a panic in an actor's destructor from its node.

use super::LOG;
use super::definition::Actor;
use nodewright::component::panic_text;
use std::ops::{Deref, DerefMut};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// An actor that may be dropped anywhere: in the component, or while its handler's panic unwinds.
pub(super) struct Contained<A: Actor>(Option<Box<A>>);

impl<A: Actor> Contained<A> {
    pub(super) fn new(actor: A) -> Self {
        Contained(Some(Box::new(actor)))
    }
}

impl<A: Actor> Deref for Contained<A> {
    type Target = A;

    fn deref(&self) -> &A {
        self.0.as_ref().expect("only `drop` takes the actor")
    }
}

impl<A: Actor> DerefMut for Contained<A> {
    fn deref_mut(&mut self) -> &mut A {
        self.0.as_mut().expect("only `drop` takes the actor")
    }
}

impl<A: Actor> Drop for Contained<A> {
    fn drop(&mut self) {
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| drop(self.0.take()))) {
            log::warn!(target: LOG, "an actor {} has panicked in `drop`, without any effect: {}", A::NAME, panic_text(&*panic));
        }
    }
}
