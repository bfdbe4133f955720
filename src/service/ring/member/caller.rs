//! Clients inside the process. All replies to a call are collected and returned together.

use super::component::{Cx, RingMember};
use super::connections::ConnectionReset;
use crate::component::{Answers, Call, Reply as ReplyTo};
use crate::error::CallError;
use crate::service::ring::text::reply::RingReply;
use crate::service::ring::text::{RequestParser, RingRequest};
use crate::time::Time;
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

impl Call for Execute {
    type To = RingMember;
    type Reply = Vec<RingReply>;
    type Error = RingCallError;
}

impl Call for Talk {
    type To = RingMember;
    type Reply = Bytes;
    type Error = RingCallError;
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

impl Answers<Execute> for RingMember {
    fn answer(&mut self, Execute { request, body }: Execute, reply: ReplyTo<Execute>, cx: Cx<'_, '_>) {
        self.called(Caller::new(Form::Typed(reply)), RequestParser::of(request), body, cx);
    }
}

impl Answers<Talk> for RingMember {
    fn answer(&mut self, Talk(bytes): Talk, reply: ReplyTo<Talk>, cx: Cx<'_, '_>) {
        self.called(Caller::new(Form::Text(reply)), RequestParser::default(), bytes, cx);
    }
}

/// How a caller reads its replies.
enum Form {
    /// As values.
    Typed(ReplyTo<Execute>),
    /// As the text that a client on a connection reads.
    Text(ReplyTo<Talk>),
}

/// The replies to one call.
pub(super) struct Caller {
    form: Form,
    replies: Vec<RingReply>,
    bytes: usize,
}

impl Caller {
    fn new(form: Form) -> Self {
        Caller { form, replies: Vec::new(), bytes: 0 }
    }

    /// Returns the deadline of the call.
    pub(super) fn deadline(&self) -> Time {
        match &self.form {
            Form::Typed(reply) => reply.deadline(),
            Form::Text(reply) => reply.deadline(),
        }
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

    /// Answers the call with all replies.
    pub(super) fn finish(self, cx: Cx<'_, '_>) {
        if self.bytes > BYTES_MAX {
            return self.cut("the answer has more than 64 MiB: read the file in ranges", cx);
        }
        match self.form {
            Form::Typed(reply) => reply.send(Ok(self.replies), cx),
            Form::Text(reply) => {
                let mut text = BytesMut::new();
                self.replies.into_iter().for_each(|reply| text.extend_from_slice(&reply.into_text()));
                reply.send(Ok(text.freeze()), cx);
            }
        }
    }

    /// Answers the call with an error.
    pub(super) fn cut(self, why: &str, cx: Cx<'_, '_>) {
        let cut = ConnectionReset(why.into());
        match self.form {
            Form::Typed(reply) => reply.send(Err(cut.into()), cx),
            Form::Text(reply) => reply.send(Err(cut.into()), cx),
        }
    }
}
