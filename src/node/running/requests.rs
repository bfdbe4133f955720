//! Calls to local components, and requests to the handlers and services of other nodes.

use super::super::message_body::MessageBody;
use super::super::outgoing_request::{NodeRef, RequestFuture, typed_answer, typed_request};
use super::Running;
use crate::base::error::CallError;
use crate::component::{Call, NetComponent};
use crate::protocol::request::{PatientRequest, service_name};
use crate::runtime::Pending;
use bytes::Bytes;
use std::time::Duration;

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
    /// If the node has never connected, the request waits for it as long as a configured voter is missing. A request
    /// to a node that has ended is refused at once.
    ///
    /// # Errors
    /// [`CallError::effect`] returns whether the request had no effect or its outcome is unknown. A handler whose answer
    /// has another kind, version or encoding than `R` refuses the request.
    pub fn request<'w, Q: MessageBody, R: MessageBody>(
        &self,
        to: impl Into<NodeRef<'w>>,
        request: &Q,
        deadline: Duration,
    ) -> Result<R, CallError> {
        typed_answer(self.call(typed_request::<Q, R>(to.into(), request)?, deadline))
    }

    /// Sends a typed request without blocking the thread: see [`NodeHandle::request_async`](crate::NodeHandle::request_async).
    ///
    /// # Errors
    /// As [`Running::request`].
    pub fn request_async<'w, Q: MessageBody, R: MessageBody>(
        &self,
        to: impl Into<NodeRef<'w>>,
        request: &Q,
        timeout: Duration,
    ) -> RequestFuture<R> {
        self.node_handle().request_async(to, request, timeout)
    }

    /// Calls a named service of a node.
    ///
    /// # Errors
    /// As [`Running::request`].
    pub fn call_service<'w>(
        &self,
        to: impl Into<NodeRef<'w>>,
        service: &str,
        params: Vec<(String, String)>,
        data: &[u8],
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        let (to, name) = (to.into().into(), service_name(service).into());
        self.call(PatientRequest { to, name, version: 1, params, body: Bytes::copy_from_slice(data) }, deadline)
    }
}
