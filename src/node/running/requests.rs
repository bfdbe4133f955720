//! Calls to local components, and requests to the handlers and services of other nodes.

use super::super::error::SendError;
use super::super::message::MessageBody;
use super::super::services::request_name;
use super::Running;
use super::sending::encode;
use crate::component::{Call, NetComponent};
use crate::error::CallError;
use crate::id::{Incarnation, NodeId};
use crate::protocol::request::{OutgoingRequest, Params, RequestTarget, service_name};
use crate::runtime::Pending;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;

/// Identifies a node. A name, an id or an incarnation converts into this type.
#[derive(Copy, Clone, Debug)]
pub enum NodeRef<'a> {
    /// The node with this name. The name is known only after the node has connected.
    Name(&'a str),
    /// The node with this id.
    Id(NodeId),
}

impl<'a> From<&'a str> for NodeRef<'a> {
    fn from(name: &'a str) -> Self {
        NodeRef::Name(name)
    }
}

impl From<NodeId> for NodeRef<'_> {
    fn from(id: NodeId) -> Self {
        NodeRef::Id(id)
    }
}

impl From<Incarnation> for NodeRef<'_> {
    fn from(incarnation: Incarnation) -> Self {
        NodeRef::Id(incarnation.node)
    }
}

impl Running {
    /// Calls a component of this node and blocks until it answers, for at most `timeout` plus
    /// [`SLACK`](crate::component::SLACK). The [calls](crate::component::Call) of a component are types of its module.
    ///
    /// # Errors
    /// The component's own error, or any [`CallError`].
    pub fn call<Q: Call>(&self, call: Q, timeout: Duration) -> Result<Q::Reply, Q::Error> {
        self.requires(<Q::To as NetComponent>::NAME)?;
        self.node.handle.call(call, timeout)
    }

    /// Calls a component of this node without waiting for the answer.
    pub fn call_later<Q: Call>(&self, call: Q, timeout: Duration) -> Pending<Q> {
        self.node.handle.call_later(call, timeout)
    }

    /// Sends a typed request to a node and blocks until the answer arrives or `deadline` has elapsed.
    ///
    /// # Errors
    /// [`CallError::effect`] returns whether the request had no effect or its outcome is unknown.
    pub fn request<'w, Q: MessageBody, R: MessageBody>(
        &self,
        to: impl Into<NodeRef<'w>>,
        request: &Q,
        deadline: Duration,
    ) -> Result<R, CallError> {
        let refused = |error: SendError| CallError::Refused(error.to_string());
        let (_, body) = encode(request).map_err(refused)?;
        let name = request_name(Q::KIND);
        let bytes = self.ask(to.into(), name, Q::VERSION, Params::new(), body.into(), deadline)?;
        postcard::from_bytes(&bytes).map_err(|_| CallError::Failed(format!("done, but cannot decode '{}'", R::KIND)))
    }

    /// Calls a named service of a node.
    ///
    /// # Errors
    /// As [`Running::request`].
    pub fn call_service<'w>(
        &self,
        to: impl Into<NodeRef<'w>>,
        service: &str,
        params: Params,
        data: &[u8],
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        let name = service_name(service).into();
        self.ask(to.into(), name, 1, params, Bytes::copy_from_slice(data), deadline)
    }

    fn ask(
        &self,
        to: NodeRef<'_>,
        name: Arc<str>,
        version: u16,
        params: Params,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, CallError> {
        let to = self.whom(to).map_err(|error| CallError::Refused(error.to_string()))?;
        self.call(OutgoingRequest { to: RequestTarget::Node(to), name, version, params, body }, timeout)
    }

    pub(super) fn whom(&self, whom: NodeRef<'_>) -> Result<NodeId, SendError> {
        match whom {
            NodeRef::Id(id) => Ok(id),
            NodeRef::Name(name) if name == self.node.name => Ok(self.incarnation().node),
            NodeRef::Name(name) => self.node.shared.peer_directory.named(name).ok_or_else(|| {
                let known: Vec<_> = self.peers().iter().map(|peer| peer.name.to_string()).collect();
                SendError::UnknownNode(name.into(), known.join(", "))
            }),
        }
    }
}
