//! Keeps a panic in an actor's destructor from its node.

use super::LOG;
use nodewright::component::panic_text;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::ops::{Deref, DerefMut};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// An actor that may be dropped anywhere: in the component, or while its handler's panic unwinds.
pub(super) struct Contained<A>(Option<Box<A>>);

impl<A> Contained<A> {
    pub(super) fn new(actor: A) -> Self {
        Contained(Some(Box::new(actor)))
    }
}

impl<A> Deref for Contained<A> {
    type Target = A;

    fn deref(&self) -> &A {
        self.0.as_ref().expect("only `drop` takes the actor")
    }
}

impl<A> DerefMut for Contained<A> {
    fn deref_mut(&mut self) -> &mut A {
        self.0.as_mut().expect("only `drop` takes the actor")
    }
}

impl<A: Serialize> Serialize for Contained<A> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        A::serialize(self, serializer)
    }
}

/// The check of an encoded state decodes a copy, and drops it.
impl<'de, A: Deserialize<'de>> Deserialize<'de> for Contained<A> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        A::deserialize(deserializer).map(Contained::new)
    }
}

impl<A> Drop for Contained<A> {
    fn drop(&mut self) {
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| drop(self.0.take()))) {
            log::warn!(target: LOG, "an actor {} has panicked in `drop`, without any effect: {}", std::any::type_name::<A>(), panic_text(&*panic));
        }
    }
}
