//! Events about lost messages. On threads, each one also leaves a warning and a dead letter.

use super::manifest::ComponentName;
use crate::base::event::Event;
use crate::base::id::Incarnation;

/// This node has dropped unreadable messages. The sender does not learn of this.
///
/// The node also logs a warning and keeps a [dead letter](crate::Running::dead_letters). A typed message of a kind
/// for which the node has no callback at all is not reported.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Undecodable {
    /// The receiving component; `"app"` for callbacks.
    pub component: ComponentName,
    /// The sender.
    pub origin: Incarnation,
    /// The [`KIND`](crate::MessageBody::KIND) of a typed message, or the Rust type of a component's message.
    pub kind: &'static str,
    /// The sender's [`VERSION`](crate::MessageBody::VERSION); `None` for a component's message.
    pub version: Option<u16>,
    /// Number of messages. Unreadable messages of one batch share one event.
    pub count: u64,
    /// Why the first of the messages cannot be read.
    pub why: String,
}

impl Event for Undecodable {
    const NAME: &'static str = "undecodable";
}

/// A component's message was not sent: it is too large, it would change on the way, or the node lacks the delivery.
///
/// The node also logs a warning and keeps a [dead letter](crate::Running::dead_letters).
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Unsent {
    /// The sending component.
    pub component: ComponentName,
    /// The cause, and how to fix it.
    pub why: String,
}

impl Event for Unsent {
    const NAME: &'static str = "unsent";
}

impl Unsent {
    pub(super) fn too_large(component: ComponentName, bytes: u64, most: u64) -> Self {
        Unsent { component, why: format!("it has {bytes} bytes, but the limit is {most}; split it, or use a stream") }
    }

    pub(crate) fn no_delivery(component: ComponentName) -> Self {
        let why = "this node lacks the delivery; add its `capability()` to `requires` in the component's manifest";
        Unsent { component, why: why.into() }
    }
}
