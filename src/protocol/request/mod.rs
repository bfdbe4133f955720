//! Request and reply, point to point: one small frame each way.
//!
//! A member or client sends a request with a deadline to one incarnation. A successful request (*done*) returns
//! bytes. A refused request had no effect (*not done*). The effect is *unknown* if the request timed out or
//! failed, or if the target incarnation ended.
//!
//! - *At most once*: links deliver exactly once between two incarnations, and requests are not retried automatically.
//! - *Always completes*: a request ends at its deadline at the latest. The deadline uses the local clock, so it
//!   is independent of the peer.
//! - *No order*: two requests to one peer may be answered in any order.
//!
//! Short requests (health, counters) are handled by an [`InlineHandler`] as soon as they arrive.
//! Other requests go through a [`ComponentRoute`] to a component, which may reply later.
//! This is a remote procedure call with at-most-once
//! semantics: Birrell and Nelson, *Implementing Remote Procedure Calls*, TOCS
//! 2(1), 1984, without its retries.

mod component;
mod config;
mod message;
mod pending;
#[cfg(test)]
mod tests;

pub use component::{DeadlineTimer, Requests};
pub use config::{ComponentRoute, Config, InlineHandler, RequestHandler};
pub use message::{Message, ReplyStatus, lane_for};

use crate::base::error::CallError;
use crate::base::id::{Incarnation, Kind, NodeId};
use crate::component::Call;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;

/// Named text parameters sent with a request's body.
pub type Params = Vec<(String, String)>;

/// The outcome of an [`OutgoingRequest`].
#[cfg(feature = "lab")]
pub type RequestResult = Result<Bytes, CallError>;

/// The request name of a named service on bytes: `service:<service>`.
pub fn service_name(service: &str) -> String {
    format!("service:{service}")
}

/// The receiver of a request.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum RequestTarget {
    /// The node's current incarnation at the time of the request.
    Node(NodeId),
    /// Exactly this incarnation.
    Incarnation(Incarnation),
}

/// Lets a component answer requests of one name from now on.
///
/// The error is [`CallError::Refused`] if another handler answers them.
#[derive(Debug)]
pub struct Register {
    /// Stable name of the requests.
    pub name: Arc<str>,
    /// The component that answers.
    pub route: ComponentRoute,
}

impl Call for Register {
    type To = Requests;
    type Reply = ();
    type Error = CallError;
}

/// Sends a request to a peer, or to this node itself, and returns the answer. The deadline of
/// the call is the deadline of the request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OutgoingRequest {
    /// The receiver of the request.
    pub to: RequestTarget,
    /// The request's stable name. Only its hash is sent.
    pub name: Arc<str>,
    /// Version of the body's encoding.
    pub version: u16,
    /// Named parameters sent with the body.
    pub params: Params,
    /// The body.
    pub body: Bytes,
}

impl Call for OutgoingRequest {
    type To = Requests;
    type Reply = Bytes;
    type Error = CallError;
}

/// A node as the user names it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Addressee {
    /// The node with this name.
    Name(Arc<str>),
    /// The node with this id.
    Id(NodeId),
}

/// A request that waits for a receiver that has never connected, as long as a configured voter is missing.
///
/// Peers can be configured by address only, so any missing voter may turn out to be the receiver. A request to a
/// node that was connected and has ended is refused at once.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PatientRequest {
    /// The receiver of the request.
    pub to: Addressee,
    /// The request's stable name. Only its hash is sent.
    pub name: Arc<str>,
    /// Version of the body's encoding.
    pub version: u16,
    /// Named parameters sent with the body.
    pub params: Params,
    /// The body.
    pub body: Bytes,
}

impl Call for PatientRequest {
    type To = Requests;
    type Reply = Bytes;
    type Error = CallError;
}

/// A request as its handler sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Request {
    /// The requester: a member, a client or this node.
    pub from: Incarnation,
    /// Hash of the request's name.
    pub kind: Kind,
    /// Version of the body's encoding.
    pub version: u16,
    /// Named parameters sent with the body.
    pub params: Params,
    /// The body.
    pub body: Bytes,
    /// How long the requester waits, measured from when it sent the request. A wait of more than 1.5 s at this node may be
    /// subtracted.
    pub timeout: Duration,
}

impl Request {
    /// The parameter named `name`.
    pub fn param(&self, name: &str) -> Option<&str> {
        self.params.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }
}

/// The reply of a handler. Components use this type to answer the call of a [`ComponentRoute`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum HandlerReply {
    /// Done: contains the body of the reply.
    Done(Bytes),
    /// Not done: the request was refused for the given reason.
    Refused(String),
    /// Unknown: the handler failed partway, so the request may have taken effect.
    Failed(String),
}
