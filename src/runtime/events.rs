//! Events that the runtime itself publishes.

use crate::base::event::Event;
use crate::base::id::Incarnation;

/// A component failed and was restarted, while the rest of the node kept running.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ComponentRestarted {
    /// Name of the restarted component.
    pub component: String,
    /// The reason for the failure.
    pub why: String,
}

impl Event for ComponentRestarted {
    const NAME: &'static str = "restarted";
}

/// The node started a new incarnation. All components were created again, and the send windows of the old
/// incarnation failed. This event is retained.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeRestarted {
    /// The incarnation that ended; `None` at the start of the node.
    pub old: Option<Incarnation>,
    /// The incarnation that starts.
    pub new: Incarnation,
    /// The reason for the start or restart.
    pub why: String,
}

impl Event for NodeRestarted {
    const NAME: &'static str = "new_life";
    const RETAINED: bool = true;
}
