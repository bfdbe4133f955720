//! File uploads.

use super::super::node_connection::NodeConnection;
use super::super::node_request::GatewayError;
use super::super::state::GatewayState;
use super::files::{expected, stat, tag};
use super::problem::{GatewayProblem, HttpResult};
use super::replies::json;
use crate::service::ring::name::FileName;
use crate::service::ring::text::client_replies::{OK, PushReceipt, accepted};
use crate::service::ring::text::reply::ErrorCode;
use crate::service::ring::text::{ExpectedVersion, RingRequest as Line, SIZE_MAX};
use axum::body::{Body, HttpBody};
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::header::{self, HeaderMap};
use hyper::{Request, StatusCode};
use serde_json::json;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Time limit for reading the rest of a rejected body. Closing while the client still sends would reset the connection
/// and discard the response.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Lines of the reply to a push.
const PUSHED_LINES: usize = 3;

pub(super) async fn put(shared: &Arc<GatewayState>, name: FileName, request: Request<Body>) -> HttpResult {
    let (head, mut body) = request.into_parts();
    // A client that waits for `100 Continue` has sent no body, and reading would make it send one.
    let waits = head.headers.contains_key(header::EXPECT);
    let answer = store(shared, name, &head.headers, &mut body).await;
    if answer.is_err() && !waits {
        let rest = async { while let Some(Ok(_)) = body.frame().await {} };
        let _ = timeout(DRAIN_TIMEOUT, rest).await; // as much as there is time for
    }
    answer
}

async fn store(shared: &Arc<GatewayState>, name: FileName, headers: &HeaderMap, body: &mut Body) -> HttpResult {
    check_plain(headers)?;
    let expected = expected(shared, &name, headers).await?;
    let stall = shared.limits.stall_timeout;
    let (size, early) = match declared(headers, body)? {
        Some(size) => (size, Bytes::new()),
        None => {
            let held = hold(body, shared.limits.unsized_body_bytes, stall).await?;
            (held.len() as u64, held)
        }
    };
    // A client that creates a file gets 201. Versions do not tell this: they are positions in the log.
    let is_new = match &expected {
        Some(expected) => *expected == ExpectedVersion::Nothing,
        None => stat(shared, &name).await.is_err_and(|trouble| trouble.code() == Some(ErrorCode::NotFound)),
    };
    let line = match expected {
        Some(expected) => Line::PushIf { expected, size, name: name.clone() },
        None => Line::Push { size, name: name.clone() },
    };
    let order = shared.nodes.order(Some(name.as_str().as_bytes()));
    let mut link = shared.nodes.open(order).await.map_err(GatewayError::Nobody)?;
    let mut sent = UploadRest { size, bytes: 0 };
    let within = shared.limits.answer_timeout;
    let pushed = push(&mut link, &line, early, body, &mut sent, stall, within).await.map_err(|trouble| {
        match trouble {
            // Only a completely sent push can have taken effect.
            GatewayError::Broken { .. } if sent.is_whole() => GatewayProblem::unknown(&trouble),
            trouble => trouble.into(),
        }
    })?;
    let PushReceipt { size, root, version, copies, durability, .. } = pushed;
    let told = json!({
        "name": name.as_str(), "size": size, "root": root, "version": version, "copies": copies,
        "durability": durability.name(),
    });
    let mut response = json(if is_new { StatusCode::CREATED } else { StatusCode::OK }, &told);
    if let Ok(tag) = tag(&root).parse() {
        response.headers_mut().insert(header::ETAG, tag);
    }
    Ok(response)
}

/// Refuses a body that is not the whole, plain content of the file.
fn check_plain(headers: &HeaderMap) -> Result<(), GatewayProblem> {
    let text = |name| headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).to_ascii_lowercase());
    let wrapped = |why: &str| Err(GatewayProblem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "content", why));
    if text(header::CONTENT_RANGE).is_some_and(|range| !is_whole(&range, text(header::CONTENT_LENGTH))) {
        let why = "an upload cannot be continued or sent in parts: send the whole file, without Content-Range";
        return Err(GatewayProblem::new(StatusCode::BAD_REQUEST, "range", why));
    }
    if text(header::CONTENT_TYPE).is_some_and(|kind| kind.starts_with("multipart/form-data")) {
        return wrapped("a form is not unpacked: send the file itself as the body, as `curl -T FILE` does");
    }
    if text(header::CONTENT_ENCODING).is_some_and(|coding| coding != "identity") {
        return wrapped("a compressed body is not unpacked: leave out Content-Encoding to store these very bytes");
    }
    Ok(())
}

/// Whether a `Content-Range` covers a whole file of this `Content-Length`. Some clients always send such a range.
fn is_whole(range: &str, length: Option<String>) -> bool {
    let length = length.and_then(|text| text.parse::<u64>().ok()).filter(|length| *length > 0);
    length.is_some_and(|length| range == format!("bytes 0-{}/{length}", length - 1))
}

/// Returns the body length, if the client declared it.
fn declared(headers: &HeaderMap, body: &Body) -> Result<Option<u64>, GatewayProblem> {
    let told = headers.get("x-file-size").map(|value| {
        let number = value.to_str().ok().and_then(|text| text.parse::<u64>().ok());
        number.ok_or_else(|| GatewayProblem::new(StatusCode::BAD_REQUEST, "size", "X-File-Size: a number of bytes"))
    });
    let size = match (body.size_hint().exact(), told.transpose()?) {
        (Some(length), Some(told)) if length != told => {
            let why = format!("Content-Length is {length}, X-File-Size {told}");
            return Err(GatewayProblem::new(StatusCode::BAD_REQUEST, "size", why));
        }
        (length, told) => length.or(told),
    };
    match size {
        Some(size) if size > SIZE_MAX => {
            Err(GatewayProblem::new(StatusCode::PAYLOAD_TOO_LARGE, "size", format!("at most {SIZE_MAX} bytes")))
        }
        size => Ok(size),
    }
}

/// The next bytes of a body.
async fn next(body: &mut Body, within: Duration) -> Result<Option<Bytes>, GatewayError> {
    loop {
        match timeout(within, body.frame()).await {
            Err(_) => return Err(GatewayError::Client(format!("no body data arrived for {within:?}"))),
            Ok(None) => return Ok(None),
            Ok(Some(Err(error))) => return Err(GatewayError::Client(format!("cannot read the body: {error}"))),
            Ok(Some(Ok(frame))) => {
                if let Ok(bytes) = frame.into_data() {
                    return Ok(Some(bytes));
                }
            }
        }
    }
}

/// Buffers a body without a declared length, up to `most` bytes.
async fn hold(body: &mut Body, most: usize, stall: Duration) -> Result<Bytes, GatewayProblem> {
    let mut held = BytesMut::new();
    while let Some(bytes) = next(body, stall).await? {
        if held.len() + bytes.len() > most {
            let why = format!(
                "a body of more than {most} bytes needs its length beforehand: Content-Length, or X-File-Size with a chunked one"
            );
            return Err(GatewayProblem::new(StatusCode::LENGTH_REQUIRED, "length", why));
        }
        held.extend_from_slice(&bytes);
    }
    Ok(held.freeze())
}

/// Number of bytes of a push that were sent, and its total size.
struct UploadRest {
    size: u64,
    bytes: u64,
}

impl UploadRest {
    fn is_whole(&self) -> bool {
        self.bytes == self.size
    }
}

/// Sends a push and reads its receipt. Holds back the last chunk until the body has ended with the declared length.
async fn push(
    link: &mut NodeConnection,
    line: &Line,
    early: Bytes,
    body: &mut Body,
    sent: &mut UploadRest,
    stall: Duration,
    within: Duration,
) -> Result<PushReceipt, GatewayError> {
    let node = link.node.clone();
    let broken = |error: io::Error| GatewayError::Broken { node: node.clone(), error };
    link.say(format!("{line}\n")).await.map_err(broken)?;
    let mut held = early;
    loop {
        // A node may reject the push before it has received the whole body.
        let more = tokio::select! {
            biased;
            more = next(body, stall) => more?,
            answer = link.line() => {
                accepted(&answer.map_err(broken)?)?;
                return Err(GatewayError::Client("the node answered before the upload was complete".into()));
            }
        };
        let Some(more) = more else { break };
        if sent.bytes + held.len() as u64 + more.len() as u64 > sent.size {
            return Err(GatewayError::Client(format!("the body is longer than {} bytes", sent.size)));
        }
        let before = std::mem::replace(&mut held, more);
        sent.bytes += before.len() as u64;
        link.say(&before).await.map_err(broken)?;
    }
    if sent.bytes + held.len() as u64 != sent.size {
        let got = sent.bytes + held.len() as u64;
        return Err(GatewayError::Client(format!(
            "the body is shorter than it should be: {got} of {} bytes",
            sent.size
        )));
    }
    sent.bytes = sent.size;
    link.say(&held).await.map_err(broken)?;
    let lines = timeout(within, link.lines(PUSHED_LINES, |line| line == OK)).await;
    let lines = lines.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).map_err(broken)?;
    Ok(PushReceipt::read(&lines)?)
}
