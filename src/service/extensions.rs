//! Gives the node its calls for actors and topics. A crate outside would use an extension trait instead.

#[cfg(feature = "actors")]
use crate::service::actor::{Actor, ActorHandle, Actors};
use crate::service::topic::{Topic, Topics};
use crate::{Node, NodeHandle, Running};
use serde::Serialize;
use serde::de::DeserializeOwned;

impl Node {
    /// Adds one type of [actors](crate::guide::actors). [`Running::actors`] returns their handle.
    ///
    /// The node needs [`Node::has_replicated_log`]. A node can have several types, and a running
    /// cluster can get a new one node by node. A majority of the voters must have the type.
    #[cfg(feature = "actors")]
    pub fn has_actors<A: Actor>(&mut self, actors: Actors<A>) -> &mut Self {
        self.as_call(".has_actors(..)", |node| actors.add_to(node))
    }

    /// Adds [topics](crate::guide::topics), with their callbacks. [`Running::topic`] returns the handle of a topic.
    ///
    /// The node must not be an observer, which [joins](Node::join) without a log.
    pub fn has_topics(&mut self, topics: Topics) -> &mut Self {
        const CALL: &str = ".has_topics(..)";
        self.needs_full_mesh(CALL).as_call(CALL, |node| topics.add_to(node))
    }
}

impl Running {
    /// Returns the handle of one type of actors. Without [`Node::has_actors`], all its calls are refused.
    #[cfg(feature = "actors")]
    pub fn actors<A: Actor>(&self) -> ActorHandle<A> {
        ActorHandle::new(self.node_handle())
    }

    /// Returns the handle of a topic. Without [`Node::has_topics`], all its calls are refused.
    pub fn topic<T: Serialize + DeserializeOwned + 'static>(&self, name: &str) -> Topic<T> {
        Topic::new(self.node_handle(), name)
    }
}

impl NodeHandle {
    /// Returns the handle of one type of actors, as [`Running::actors`] does.
    #[cfg(feature = "actors")]
    pub fn actors<A: Actor>(&self) -> ActorHandle<A> {
        ActorHandle::new(self.clone())
    }

    /// Returns the handle of a topic, as [`Running::topic`] does.
    pub fn topic<T: Serialize + DeserializeOwned + 'static>(&self, name: &str) -> Topic<T> {
        Topic::new(self.clone(), name)
    }
}

#[cfg(test)]
mod topic_bytes {
    crate::base::codec::pinned::pinned!(topics: crate::service::topic::Message);
}

#[cfg(all(test, feature = "actors"))]
mod actor_bytes {
    use crate::service::actor::{
        Batch, Command, HeldWrite, MessageBatch, RequestExtension, RequestHead, Response, ShardWrite, WholeWrite,
    };

    crate::base::codec::pinned::pinned!(actors: Batch, RequestHead, Response, Command, ShardWrite, HeldWrite, RequestExtension, MessageBatch, WholeWrite);
}

#[cfg(all(test, feature = "actors", feature = "cli"))]
mod actor_service_bytes {
    crate::base::codec::pinned::pinned!(actor_service: crate::service::actor::ServiceRequest, crate::service::actor::ServiceAnswer);
}
