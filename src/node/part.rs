//! What a service contributes to a node, and when the node asks for it.
//!
//! To add a service, write one file with its settings, its `has_X` call and a [`Part`]. Then add one line to `parts!`
//! in `mod.rs`. Every node has a value of every part: the default value contributes nothing, and `has_X` fills it
//! through `self.parts`. A service on the replicated log also calls `Node::log_at`.

use super::builder::Node;
use super::callback_host::NodeState;
use super::running::Running;
use super::stats::StatsCollector;
use crate::base::settings::{Section, Wrong};
#[cfg(any(feature = "documents", feature = "ring"))]
use crate::base::time::Time;
use crate::component::{RequestedComponent, WiringFault};
use crate::protocol::overview::Composition;
#[cfg(feature = "replicated_log")]
use crate::protocol::replicated_log;
use crate::protocol::request;
use std::path::Path;

/// A service in a node under construction. The node calls each method on all parts, in the order of `parts!`.
///
/// A node may be composed several times, for example for its plan and for its start. So the methods change nothing.
pub(crate) trait Part {
    /// Names the part's tables in a configuration file.
    fn tables(_tables: &mut impl Tables)
    where
        Self: Sized,
    {
    }

    /// Returns all settings that cannot be used, alone or with the rest of the node.
    fn check(&self, _node: &Node) -> Vec<Wrong> {
        Vec::new()
    }

    /// Returns the faults that depend on this machine, such as a host name without an address. The plan and the
    /// simulator skip this check.
    fn check_host(&self, _node: &Node) -> Vec<WiringFault> {
        Vec::new()
    }

    /// Returns whether the part's settings name a token for its clients.
    fn has_token(&self) -> bool {
        false
    }

    /// Returns whether the part has clients, but its settings name no token for them.
    fn lacks_token(&self) -> bool {
        false
    }

    /// Returns why the node must not join a group for the first time with the data in `dir`.
    fn objection_to_joining(&self, _dir: &Path) -> Option<String> {
        None
    }

    /// Adds the part's state machines. Called only if the node has a log.
    #[cfg(feature = "replicated_log")]
    fn add_machines(&self, _node: &Node, _driver: Driver, log: replicated_log::Config) -> replicated_log::Config {
        log
    }

    /// Adds the part's components.
    fn add_components(&self, _node: &Node, _assembly: &mut Assembly<'_>) {}

    /// Adds the requests of other nodes and of clients that the part's components answer.
    fn add_routes(&self, routes: request::Config) -> request::Config {
        routes
    }

    /// Tells the overview that the service exists, so that the overview asks the service's sources.
    fn add_sources(&self, _overview: &mut Composition) {}

    /// Binds the part's own ports before the node starts.
    fn bind(&self, _node: &Node) -> Result<Option<Serve>, Vec<WiringFault>> {
        Ok(None)
    }
}

/// Starts to serve on the ports of [`Part::bind`], once the node runs.
pub(crate) type Serve = Box<dyn FnOnce(&Running) -> std::io::Result<()> + Send + Sync>;

/// Visits the tables of a configuration file.
pub(crate) trait Tables {
    /// `add` is the builder call that takes the settings of the table.
    fn table<S: Section + Default>(&mut self, add: fn(&mut Node, S) -> &mut Node);
}

/// What will run the components.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
pub(crate) enum Driver {
    /// Threads and sockets. The plan describes this composition.
    Threads,
    /// Virtual time. A component that reads the machine's clock would make a run unrepeatable.
    Simulator,
}

#[cfg(any(feature = "documents", feature = "ring"))]
impl Driver {
    /// Returns the wall clock, in milliseconds since 1970. In the simulator, virtual time begins in 1970.
    pub(crate) fn wall_ms(self) -> fn(Time) -> u64 {
        match self {
            Driver::Threads => |_| std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64,
            Driver::Simulator => |now| now.since(Time::ZERO).as_millis() as u64,
        }
    }
}

/// Collects the components of the parts, and shows the parts what the node's components share.
pub(crate) struct Assembly<'a> {
    driver: Driver,
    shared: &'a NodeState,
    stats: &'a StatsCollector,
    services: Vec<RequestedComponent>,
    last: Vec<RequestedComponent>,
}

impl<'a> Assembly<'a> {
    pub(crate) fn new(driver: Driver, shared: &'a NodeState, stats: &'a StatsCollector) -> Self {
        Assembly { driver, shared, stats, services: Vec::new(), last: Vec::new() }
    }

    pub(crate) fn driver(&self) -> Driver {
        self.driver
    }

    pub(crate) fn shared(&self) -> &NodeState {
        self.shared
    }

    pub(crate) fn stats(&self) -> &StatsCollector {
        self.stats
    }

    /// Adds a component before the election, the clocks and the user's components.
    #[cfg(feature = "replicated_log")]
    pub(crate) fn add(&mut self, factory: crate::component::Factory, call: &str) {
        self.services.push(RequestedComponent::new(factory, call));
    }

    /// Adds a component after all others.
    pub(crate) fn add_last(&mut self, component: RequestedComponent) {
        self.last.push(component);
    }

    /// Returns all components, with `between` in its place.
    pub(crate) fn around(self, between: Vec<RequestedComponent>) -> impl Iterator<Item = RequestedComponent> + use<> {
        self.services.into_iter().chain(between).chain(self.last)
    }
}

/// Defines `Parts` with one field for each part. The order of the fields is the order of the calls.
macro_rules! parts {
    ($($(#[$gate:meta])* $name:ident: $part:ty,)*) => {
        /// The parts of a node under construction.
        #[derive(Default)]
        pub(crate) struct Parts {
            $($(#[$gate])* pub(crate) $name: $part,)*
        }

        impl Parts {
            fn iter(&self) -> impl Iterator<Item = &dyn part::Part> {
                [$($(#[$gate])* (&self.$name as &dyn part::Part),)*].into_iter()
            }

            fn tables(tables: &mut impl part::Tables) {
                $($(#[$gate])* <$part as part::Part>::tables(tables);)*
            }
        }
    };
}
pub(crate) use parts;

#[cfg(all(test, feature = "sharing"))]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn only_the_simulator_takes_the_date_from_the_virtual_time() {
        let now = Time::ZERO + Duration::from_millis(2500);
        assert_eq!(Driver::Simulator.wall_ms()(now), 2500);
        let year_2020 = 1_577_836_800;
        assert!(Driver::Threads.wall_ms()(now) > year_2020 * 1000);
    }
}
