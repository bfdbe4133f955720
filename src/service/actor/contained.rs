//! Gives an actor's destructor its Tokio runtime, and keeps its panic from the node.

use super::LOG;
use nodewright::component::panic_text;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::ops::{Deref, DerefMut};
use std::panic::{AssertUnwindSafe, catch_unwind};
use tokio::runtime::Handle;

/// An actor that may be dropped anywhere: in the component, or while its handler's panic unwinds.
///
/// It keeps the runtime in which it was created, because connections of a pool spawn a task when they are dropped.
pub(super) struct Contained<A>(Option<Box<(A, Option<Handle>)>>);

impl<A> Contained<A> {
    pub(super) fn new(actor: A) -> Self {
        Contained(Some(Box::new((actor, Handle::try_current().ok()))))
    }
}

impl<A> Deref for Contained<A> {
    type Target = A;

    fn deref(&self) -> &A {
        &self.0.as_ref().expect("only `drop` takes the actor").0
    }
}

impl<A> DerefMut for Contained<A> {
    fn deref_mut(&mut self) -> &mut A {
        &mut self.0.as_mut().expect("only `drop` takes the actor").0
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
        let Some(mut boxed) = self.0.take() else { return };
        let runtime: Option<Handle> = boxed.1.take();
        let in_runtime = || {
            let _entered = runtime.as_ref().map(Handle::enter);
            drop(boxed);
        };
        if let Err(panic) = catch_unwind(AssertUnwindSafe(in_runtime)) {
            log::warn!(target: LOG, "an actor {} has panicked in `drop`, without any effect: {}", std::any::type_name::<A>(), panic_text(&*panic));
        }
    }
}
