//! The bodies of HTTP requests and responses.

use super::failover_read::FailoverRead;
use crate::service::ring::text::ClientError;
use crate::web::server::meaning::check_headers;
use axum::body::Body;
use bytes::Bytes;
use http_body_util::channel::{Channel, Sender};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::{Method, Request, Response, StatusCode, header};
use serde::Serialize;
use std::time::Duration;
use tokio::time::timeout;

/// Time limit for reading the rest of a rejected body. Closing while the client still sends would reset the connection
/// and discard the response.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) type ResponseBody = UnsyncBoxBody<Bytes, ClientError>;

/// Creates a response body from bytes in memory.
pub(super) fn whole(bytes: impl Into<Bytes>) -> ResponseBody {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

/// A JSON answer.
pub(super) fn json(status: StatusCode, value: &impl Serialize) -> Response<ResponseBody> {
    let mut response = Response::new(whole(serde_json::to_vec(value).unwrap_or_default()));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static("application/json"));
    response
}

/// Streams a file as a response body. A failure aborts the connection before `Content-Length` is reached.
pub(super) fn streamed(reading: FailoverRead) -> ResponseBody {
    let (sender, body) = Channel::new(1);
    tokio::spawn(forward(reading, sender));
    body.boxed_unsync()
}

async fn forward(mut reading: FailoverRead, mut sender: Sender<Bytes, ClientError>) {
    loop {
        match reading.next().await {
            Ok(Some(bytes)) => {
                if sender.send_data(bytes).await.is_err() {
                    return; // the client is gone
                }
            }
            Ok(None) => return,
            Err(failure) => {
                log::warn!(target: "nodewright::ring_gateway", "aborting a response: {failure}");
                return sender.abort(failure);
            }
        }
    }
}

/// Returns the next bytes of a body, or `None` at its end. Never returns an empty block, because a node takes an empty
/// frame for the end of a streamed push.
pub(super) async fn next(body: &mut Body, within: Duration) -> Result<Option<Bytes>, ClientError> {
    loop {
        match timeout(within, body.frame()).await {
            Err(_) => return Err(ClientError::Local(format!("no body data arrived for {within:?}"))),
            Ok(None) => return Ok(None),
            Ok(Some(Err(error))) => return Err(ClientError::Local(format!("cannot read the body: {error}"))),
            Ok(Some(Ok(frame))) => {
                // A client may send a checksum as a trailer without announcing it in a `Trailer` header. The gateway
                // does not verify trailers, so it refuses the same fields here as in the headers.
                if let Some(Err(other)) = frame.trailers_ref().map(|fields| check_headers(&Method::PUT, fields)) {
                    return Err(ClientError::Local(format!("{}: {}", other.cause, other.remedy)));
                }
                if let Some(bytes) = frame.into_data().ok().filter(|bytes| !bytes.is_empty()) {
                    return Ok(Some(bytes));
                }
            }
        }
    }
}

/// Reads and drops the remaining body of a refused request, for at most `DRAIN_TIMEOUT`.
pub(super) async fn discard(mut request: Request<Body>) {
    // A client that waits for `100 Continue` has sent no body, and reading would make it send one.
    if !request.headers().contains_key(header::EXPECT) {
        let rest = async { while let Some(Ok(_)) = request.body_mut().frame().await {} };
        let _ = timeout(DRAIN_TIMEOUT, rest).await; // as much as there is time for
    }
}
