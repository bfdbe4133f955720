//! A composed node before it runs: a list of component factories in start
//! order. The driver creates new components for every incarnation.

use super::adapter::{Adapter, AnyComponent};
use super::{Manifest, NetComponent};
use std::any::Any;
use std::sync::Arc;

/// Creates a component when the node starts or the component restarts.
#[derive(Clone)]
pub struct Factory {
    manifest: Arc<Manifest>,
    make: Arc<dyn Fn(u64) -> Box<dyn AnyComponent> + Send + Sync>,
    /// See [`ComponentStack::attach`].
    attachment: Option<Arc<dyn Any + Send + Sync>>,
}

impl Factory {
    /// A factory from a closure that makes the component.
    pub fn new<C: NetComponent>(make: impl Fn() -> C + Send + Sync + 'static) -> Self {
        let manifest = Arc::new(make().manifest());
        Factory { manifest, make: Arc::new(move |seed| Box::new(Adapter::new(make(), seed))), attachment: None }
    }

    /// Returns the component's manifest.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Creates a component whose random generator is seeded with `seed`.
    pub fn make(&self, seed: u64) -> Box<dyn AnyComponent> {
        (self.make)(seed)
    }
}

impl ComponentStack {
    /// Creates a stack with one component.
    pub fn new<C: NetComponent>(make: impl Fn() -> C + Send + Sync + 'static) -> Self {
        ComponentStack { factories: vec![Factory::new(make)] }
    }

    /// Appends a component to the stack.
    pub fn with<C: NetComponent>(mut self, make: impl Fn() -> C + Send + Sync + 'static) -> Self {
        self.factories.push(Factory::new(make));
        self
    }

    /// Lets the stack carry a value from the builder to the driver. The first factory holds the value.
    pub(crate) fn attach<T: Any + Send + Sync>(&mut self, value: T) {
        if let Some(first) = self.factories.first_mut() {
            first.attachment = Some(Arc::new(value));
        }
    }

    /// Returns the attached value, if it has the type `T`.
    pub(crate) fn attachment<T: Any>(&self) -> Option<&T> {
        self.factories.iter().find_map(|factory| factory.attachment.as_ref()?.downcast_ref())
    }
}

impl std::fmt::Debug for Factory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Factory({})", self.manifest.name)
    }
}

/// The components of one node in start order: providers start before the components that require them.
/// Components stop in reverse order.
#[derive(Clone, Debug, Default)]
pub struct ComponentStack {
    #[cfg(feature = "lab")]
    pub factories: Vec<Factory>,
    #[cfg(not(feature = "lab"))]
    pub(crate) factories: Vec<Factory>,
}
