//! The answer to a request that its handler gives later.

use crate::protocol::request::HandlerReply;
use std::fmt;

/// Sends the reply to one request.
pub(super) type Respond = Box<dyn FnOnce(HandlerReply) + Send + Sync>;

/// Answers one request of [`Node::on_deferred_request`](crate::Node::on_deferred_request), from any thread or task.
///
/// If it is dropped without an answer, the caller gets [`CallError::Failed`](crate::CallError::Failed) at once.
/// Until then the request counts towards the handler's limit, even if the caller has given up.
#[must_use = "the request fails when its responder is dropped"]
pub struct Responder<R> {
    respond: Option<Respond>,
    encode: fn(Result<R, String>) -> HandlerReply,
}

impl<R> Responder<R> {
    pub(super) fn new(respond: Respond, encode: fn(Result<R, String>) -> HandlerReply) -> Self {
        Responder { respond: Some(respond), encode }
    }

    /// Sends the answer. An `Err` refuses the request: the caller learns that nothing was done.
    ///
    /// The answer is dropped if the caller has given up, or if either node has stopped or restarted.
    pub fn send(mut self, answer: Result<R, String>) {
        let reply = (self.encode)(answer);
        if let Some(respond) = self.respond.take() {
            respond(reply);
        }
    }
}

impl<R> Drop for Responder<R> {
    fn drop(&mut self) {
        if let Some(respond) = self.respond.take() {
            // The handler may have done a part of its work, so this is no refusal.
            respond(HandlerReply::Failed("the handler dropped its responder without an answer".into()));
        }
    }
}

impl<R> fmt::Debug for Responder<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Responder({})", std::any::type_name::<R>())
    }
}
