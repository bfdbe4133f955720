//! Topics: publish typed messages under a name, and get them on each node that subscribes to it.
//!
//! Add [`Node::has_topics`](nodewright::Node::has_topics), and use a [`Topic`]. [The guide](nodewright::guide::topics) has
//! a complete program and the guarantees.

// This module uses only the public API of the crate.

mod component;
mod handle;
mod queue;
mod subscribers;
mod subscription;
mod window;

pub use handle::{Topic, Topics};
pub use queue::{Missed, MissedReason};
pub use subscription::{AsyncSubscription, Subscription};

#[cfg(test)]
pub(crate) use component::Message;
