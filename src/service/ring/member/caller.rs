//! Clients inside the process. All replies to a call are collected and returned together.

use crate::base::error::{CallError, Effect};
use crate::base::time::Time;
use crate::component::Reply as ReplyTo;
use crate::service::ring::text::RingRequest;
use crate::service::ring::text::reply::RingReply;
use bytes::{Bytes, BytesMut};

/// Maximum length of all replies to one call, in bytes.
const BYTES_MAX: usize = 64 << 20;

/// Runs one request of the text protocol, and returns its replies: at most 64 MiB.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Execute {
    /// The request.
    pub request: RingRequest,
    /// The bytes that follow a push; otherwise empty.
    pub body: Bytes,
}

/// Sends everything that a client would send on one connection, as text. Returns all replies as
/// text, at most 64 MiB, when the last request is done.
///
/// The simulator has no sockets. Its clients use this call.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Talk(pub Bytes);

/// The node ended a request before its answer was complete. Nothing of the answer is returned.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the answer is not complete: {0}")]
pub struct ConnectionReset(pub String);

impl ConnectionReset {
    /// Returns [`Effect::Unknown`]: the request may have taken effect.
    pub fn effect(&self) -> Effect {
        Effect::Unknown
    }
}

/// Why a call to the ring has no complete answer.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[allow(unnameable_types, reason = "appears only in a conversion that users never call")]
pub enum RingCallError {
    /// The answer is not complete.
    #[error(transparent)]
    Cut(#[from] ConnectionReset),
    /// The ring did not answer.
    #[error(transparent)]
    NoAnswer(#[from] CallError),
}

/// The end of a call: all its replies, or why they are incomplete.
pub(super) type Ending = Result<Vec<RingReply>, RingCallError>;

/// Collects the replies to one call.
pub(super) struct Caller {
    deadline: Time,
    replies: Vec<RingReply>,
    bytes: usize,
    reply: Form,
}

/// How a caller reads its replies.
pub(super) enum Form {
    /// As values.
    Typed(ReplyTo<Execute>),
    /// As the text that a client on a connection reads.
    Text(ReplyTo<Talk>),
}

impl Caller {
    pub(super) fn new(reply: Form, deadline: Time) -> Self {
        Caller { deadline, replies: Vec::new(), bytes: 0, reply }
    }

    pub(super) fn deadline(&self) -> Time {
        self.deadline
    }

    /// Stores a reply. Only its length is counted once there is more than [`BYTES_MAX`].
    pub(super) fn add(&mut self, reply: RingReply) {
        if let RingReply::Bytes(bytes) = &reply {
            self.bytes = self.bytes.saturating_add(bytes.len());
        }
        if self.bytes <= BYTES_MAX {
            self.replies.push(reply);
        }
    }

    /// Ends the call, with an error if it was `cut` for this reason.
    pub(super) fn end(self, cut: Option<&str>) -> (Form, Ending) {
        let too_long = (self.bytes > BYTES_MAX).then_some("the answer has more than 64 MiB: read the file in ranges");
        (self.reply, cut.or(too_long).map_or(Ok(self.replies), |why| Err(ConnectionReset(why.into()).into())))
    }
}

/// Returns the replies as a client on a connection reads them.
pub(super) fn text(replies: Vec<RingReply>) -> Bytes {
    let mut text = BytesMut::new();
    replies.into_iter().for_each(|reply| text.extend_from_slice(&reply.into_text()));
    text.freeze()
}
