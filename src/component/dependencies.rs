//! Values that a program hands to its handlers, such as clients and pools.

use std::any::{Any, type_name};
use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

/// A map from types to values, with at most one value of each type. A service that runs users' code stores the users'
/// dependencies here, such as database clients, and so needs no type parameter for them. Clones share the values.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Dependencies(Vec<(&'static str, Arc<dyn Any + Send + Sync>)>);

impl Dependencies {
    /// Adds a value, in place of an earlier one of its type.
    pub fn insert<T: Send + Sync + 'static>(&mut self, value: T) {
        self.0.retain(|(_, other)| !other.is::<T>());
        self.0.push((type_name::<T>(), Arc::new(value)));
    }

    /// Returns the value of the type `T`.
    pub fn get<T: 'static>(&self) -> Option<&T> {
        self.0.iter().find_map(|(_, value)| value.downcast_ref())
    }
}

/// Shows only the types, because the values may hold passwords.
impl fmt::Debug for Dependencies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|(name, _)| name)).finish()
    }
}

// The values are `Sync` and shared by all threads, so they must already stay usable after one thread has panicked.
impl UnwindSafe for Dependencies {}
impl RefUnwindSafe for Dependencies {}
