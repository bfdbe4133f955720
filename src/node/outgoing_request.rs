//! The calling side of typed requests: their receiver, their form on the wire, and their answer.

use super::handle::NodeHandle;
use super::message_body::{BodyType, EXPECTED_ANSWER, MessageBody, decode, encode};
use crate::base::error::CallError;
use crate::base::id::{Incarnation, NodeId};
use crate::protocol::request::{Addressee, PatientRequest};
use bytes::Bytes;
use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

/// Identifies a node. A name, an id or an incarnation converts into this type.
#[derive(Copy, Clone, Debug)]
pub enum NodeRef<'a> {
    /// The node with this name.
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

impl From<NodeRef<'_>> for Addressee {
    fn from(node: NodeRef<'_>) -> Self {
        match node {
            NodeRef::Name(name) => Addressee::Name(name.into()),
            NodeRef::Id(id) => Addressee::Id(id),
        }
    }
}

/// Encodes a request. The request names the expected answer type `R`, so that it is refused before the handler runs if
/// that handler answers with another type.
pub(super) fn typed_request<Q: MessageBody, R: MessageBody>(
    to: NodeRef<'_>,
    request: &Q,
) -> Result<PatientRequest, CallError> {
    let (_, body) = encode(request).map_err(|error| CallError::Refused(error.to_string()))?;
    Ok(PatientRequest {
        to: to.into(),
        name: BodyType::of::<Q>().request_name().into(),
        version: Q::VERSION,
        params: vec![(EXPECTED_ANSWER.into(), BodyType::of::<R>().label())],
        body: body.into(),
    })
}

/// Decodes the answer to a [`typed_request`].
pub(super) fn typed_answer<R: MessageBody>(answer: Result<Bytes, CallError>) -> Result<R, CallError> {
    let undecodable = |why| CallError::Failed(format!("done, but cannot decode '{}': {why}", R::KIND));
    decode(&answer?).map_err(undecodable)
}

/// The future of [`NodeHandle::request_async`]. It works on any executor.
#[must_use = "the request is sent when the future is first polled"]
pub struct RequestFuture<R> {
    bytes: Pin<Box<dyn Future<Output = Result<Bytes, CallError>> + Send>>,
    answer: PhantomData<fn() -> R>,
}

impl<R: MessageBody> Future for RequestFuture<R> {
    type Output = Result<R, CallError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.bytes.as_mut().poll(cx).map(typed_answer)
    }
}

impl<R> fmt::Debug for RequestFuture<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RequestFuture({})", std::any::type_name::<R>())
    }
}

impl NodeHandle {
    /// Sends a typed request and blocks until the answer arrives, as [`Running::request`](crate::Running::request).
    ///
    /// If answers usually arrive within 0.2 ms, the caller busy-waits for them instead of sleeping. That saves the time
    /// to wake its thread, and costs processor time.
    ///
    /// # Errors
    /// As [`Running::request`](crate::Running::request) and [`NodeHandle::call`].
    pub fn request<'w, Q: MessageBody, R: MessageBody>(
        &self,
        to: impl Into<NodeRef<'w>>,
        request: &Q,
        timeout: Duration,
    ) -> Result<R, CallError> {
        typed_answer(self.call(typed_request::<Q, R>(to.into(), request)?, timeout))
    }

    /// Sends a typed request without blocking the thread. The request is sent at the future's first poll, and
    /// `timeout` counts from then. Dropping the future later does not cancel the request.
    ///
    /// # Errors
    /// As [`Running::request`](crate::Running::request).
    pub fn request_async<'w, Q: MessageBody, R: MessageBody>(
        &self,
        to: impl Into<NodeRef<'w>>,
        request: &Q,
        timeout: Duration,
    ) -> RequestFuture<R> {
        let call = typed_request::<Q, R>(to.into(), request).map(|request| self.call_async(request, timeout));
        RequestFuture { bytes: Box::pin(async move { call?.await }), answer: PhantomData }
    }
}
