//! Topics: publish typed messages under a name, and get them on each node that subscribes to it.
//!
//! Add [`Node::has_topics`](nodewright::Node::has_topics), and use a [`Topic`]. [The guide](nodewright::guide::topics) has
//! a complete program and the guarantees.

// The idea. Each node tells its peers which topics it subscribes to, and a publisher sends each message directly to
// those peers. Nothing is stored, and a publisher never waits for a subscriber.
//
// The guarantee. A subscriber gets the messages of each publisher in order and at most once. Wherever messages may be
// missing, it gets a `Missed` in their place.
//
// | file | contents |
// |---|---|
// | `handle` | the settings, and the handle that publishes and subscribes |
// | `component` | the protocol between nodes, and flow control for each peer |
// | `subscribers` | the subscribers of this node, by topic |
// | `subscription` | the queue to one subscriber, and its blocking and asynchronous ends |
//
// This module uses only the public API of the crate, as a user's service would. `tests/outside` checks that by
// compiling it in another crate.

mod component;
mod handle;
mod subscribers;
mod subscription;

pub use handle::{Topic, Topics};
pub use subscription::{AsyncSubscription, Missed, MissedReason, Subscription};

#[cfg(test)]
pub(crate) use component::Message;
