//! Request bodies that a front has not read, usually because it refused the request.
//!
//! A connection cannot carry the next request before the body has passed. So the server reads a small rest itself, or
//! else tells the client that the connection ends (RFC 9112, section 9.3).

use axum_core::body::Body;
use axum_core::extract::Request;
use axum_core::response::Response;
use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use hyper::http::{HeaderValue, header};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::oneshot;

/// The largest rest that is read to keep a connection, in bytes.
const REST_BYTES_MAX: usize = 64 << 10;
/// Maximum delay of a response while the rest of the request's body is read.
const REST_TIMEOUT: Duration = Duration::from_secs(1);

/// Receives what a front leaves of a body.
pub(super) struct UnreadBody {
    /// `None` if the request has no body.
    rest: Option<oneshot::Receiver<Incoming>>,
    /// The client may wait for `100 Continue`, and reading would make it send a body that nobody wants.
    expects_continue: bool,
}

impl UnreadBody {
    /// Returns the request for a front, and the receiver of its rest.
    pub(super) fn track(request: Request<Incoming>) -> (Request, Self) {
        let expects_continue = request.headers().contains_key(header::EXPECT);
        if request.body().is_end_stream() {
            return (request.map(Body::new), UnreadBody { rest: None, expects_continue });
        }
        let (owner, rest) = oneshot::channel();
        let unread = UnreadBody { rest: Some(rest), expects_continue };
        (request.map(|body| Body::new(LentBody(Some((body, owner))))), unread)
    }

    /// Reads the rest, or marks `response` as the last one of its connection.
    pub(super) async fn settle(self, response: &mut Response) {
        if !self.keeps_connection().await {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
    }

    async fn keeps_connection(self) -> bool {
        // hyper sends no `100 Continue` for an empty body. HTTP allows that, but botocore 1.40 then misreads the next
        // response on the same connection, waits for its timeout, and sends that request again.
        let Some(mut rest) = self.rest else { return !self.expects_continue };
        let Ok(rest) = rest.try_recv() else { return true };
        let is_worth_reading = !self.expects_continue && rest.size_hint().lower() <= REST_BYTES_MAX as u64;
        let read = tokio::time::timeout(REST_TIMEOUT, Limited::new(rest, REST_BYTES_MAX).collect());
        is_worth_reading && matches!(read.await, Ok(Ok(_)))
    }
}

/// A body that goes back to its owner if it is dropped before its end. `None` after the end.
struct LentBody(Option<(Incoming, oneshot::Sender<Incoming>)>);

impl HttpBody for LentBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let Some((body, _)) = &mut self.0 else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(body).poll_frame(cx));
        if !matches!(frame, Some(Ok(_))) {
            self.0 = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|(body, _)| body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or(SizeHint::with_exact(0), |(body, _)| body.size_hint())
    }
}

impl Drop for LentBody {
    fn drop(&mut self) {
        if let Some((body, owner)) = self.0.take().filter(|(body, _)| !body.is_end_stream()) {
            let _ = owner.send(body); // the connection may have ended
        }
    }
}
