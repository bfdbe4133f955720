//! Values that a program hands to its handlers, such as clients and pools.

use std::any::{Any, type_name};
use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

/// Holds one value of each type. A service that runs users' code keeps their clients here, and so needs no type
/// parameter for them. Clones share the values.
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

/// Lists the types. The values may hold passwords.
impl fmt::Debug for Dependencies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|(name, _)| name)).finish()
    }
}

// All threads share the values, so each one must already survive the panic of another.
impl UnwindSafe for Dependencies {}
impl RefUnwindSafe for Dependencies {}
