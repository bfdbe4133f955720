//! File uploads.

use super::super::bodies::{discard, json, next};
use super::super::headers::{CONTENT_HEADERS, labels_of};
use super::super::node_connection::NodeConnection;
use super::super::options::GatewayLimits;
use super::super::state::GatewayState;
use super::files::{expected, stat, tag};
use super::problem::{GatewayProblem, HttpResult};
use crate::service::ring::catalog::Labels;
use crate::service::ring::client_rules::{broken, frame_head, push_request};
use crate::service::ring::name::FileName;
use crate::service::ring::text::client_replies::{PushReceipt, accepted};
use crate::service::ring::text::reply::ErrorCode;
use crate::service::ring::text::{ClientError, ExpectedVersion, RingRequest as Line, SIZE_MAX};
use axum::body::{Body, HttpBody};
use bytes::{Bytes, BytesMut};
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::{Request, StatusCode};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// A body without a declared length becomes a stream unless it ends within this time.
const HOLD_TIME: Duration = Duration::from_millis(500);

pub(super) async fn put(shared: &Arc<GatewayState>, name: FileName, request: Request<Body>) -> HttpResult {
    let (head, mut body) = request.into_parts();
    let answer = store(shared, name, (&head.headers, &mut body)).await;
    if answer.is_err() {
        discard(Request::from_parts(head, body)).await;
    }
    answer
}

async fn store(shared: &Arc<GatewayState>, name: FileName, (headers, body): (&HeaderMap, &mut Body)) -> HttpResult {
    check_plain(headers)?;
    let labels = kept_headers(headers)?;
    let Prepared { expected, size, early, is_new, may_be_empty, mut link } =
        prepare(shared, &name, headers, body).await?;
    let (line, end) = push_request(name.clone(), size, expected, &labels);
    let pushed = push(&mut link, (&line, &end), (early, body), may_be_empty, &shared.limits).await?;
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

/// What an upload needs before its first line goes to a node.
struct Prepared {
    expected: Option<ExpectedVersion>,
    size: Option<u64>,
    /// The bytes of the body that were read already.
    early: Bytes,
    is_new: bool,
    /// False if the body has no declared length, and would replace content. See [`empty_stream`].
    may_be_empty: bool,
    link: NodeConnection,
}

async fn prepare(
    shared: &GatewayState,
    name: &FileName,
    headers: &HeaderMap,
    body: &mut Body,
) -> Result<Prepared, GatewayProblem> {
    let expected = expected(shared, name, headers).await?;
    let declared = declared(headers, body)?;
    let (size, early) = match declared {
        Some(size) => (Some(size), Bytes::new()),
        None => hold(body, &shared.limits).await?,
    };
    // Some programs mark a folder by an empty file with its name.
    if name.as_str().ends_with('/') && size != Some(0) {
        let why = format!("'{name}' is a folder: add the file's name behind the last /");
        return Err(GatewayProblem::new(StatusCode::BAD_REQUEST, "name", why));
    }
    // A client that creates a file gets 201. Versions do not tell this: they are positions in the log.
    let (is_new, has_content) = match &expected {
        Some(ExpectedVersion::Nothing) => (true, false),
        Some(_) if size.is_some_and(|size| size > 0) => (false, true),
        _ => match stat(shared, name).await {
            Err(trouble) if trouble.code() == Some(ErrorCode::NotFound) => (true, false),
            found => (false, found.ok().is_none_or(|file| file.size > 0)),
        },
    };
    let may_be_empty = declared.is_some() || !has_content;
    if size == Some(0) && !may_be_empty {
        return Err(empty_stream().into());
    }
    let link = shared.nodes.open(&mut shared.nodes.order(Some(name))).await?;
    Ok(Prepared { expected, size, early, is_new, may_be_empty, link })
}

/// Returns the refusal of an empty body without a declared length. `curl -T -` sends such a body if the program that
/// writes its input fails at once, and that must not empty a stored file.
fn empty_stream() -> ClientError {
    let why = "the chunked body is empty, so it does not replace the stored file";
    ClientError::Local(format!("{why}: to empty the file, send Content-Length: 0 or X-File-Size: 0"))
}

/// Returns the headers that a download will get again. Refuses the upload if one of them cannot be kept exactly.
fn kept_headers(headers: &HeaderMap) -> Result<Labels, GatewayProblem> {
    // curl and other clients send this type for any body, if the user has named none.
    let is_given = |value: &HeaderValue| value != "application/x-www-form-urlencoded";
    // Only encodings that change nothing come this far.
    let is_kept = |name: &str| {
        CONTENT_HEADERS.contains(&name) && name != "content-encoding" && headers.get_all(name).iter().all(is_given)
    };
    labels_of(headers, is_kept).map_err(|why| GatewayProblem::new(StatusCode::BAD_REQUEST, "header", why))
}

/// Refuses a type of body that wraps the file's content, or a part of it.
fn check_plain(headers: &HeaderMap) -> Result<(), GatewayProblem> {
    const WRAPPERS: [&str; 6] = [
        "multipart/form-data",
        "multipart/byteranges",
        "message/byterange",
        "application/offset+octet-stream",
        "application/partial-upload",
        "application/x-sabredav-partialupdate",
    ];
    let mut kinds = headers.get_all(header::CONTENT_TYPE).iter().map(|kind| kind.as_bytes().to_ascii_lowercase());
    if kinds.any(|kind| WRAPPERS.iter().any(|wrapper| kind.starts_with(wrapper.as_bytes()))) {
        let why = "a form or a part is not unpacked: send the file itself as the body, as `curl -T FILE` does";
        return Err(GatewayProblem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "content", why));
    }
    Ok(())
}

/// Returns the body length, if the client declared it.
fn declared(headers: &HeaderMap, body: &Body) -> Result<Option<u64>, GatewayProblem> {
    // HTTP calls such a request empty, but its client may have sent a body all the same.
    if !["content-length", "transfer-encoding", "x-file-size"].iter().any(|name| headers.contains_key(*name)) {
        let why = "send Content-Length, also for an empty file, or a chunked body";
        return Err(GatewayProblem::new(StatusCode::LENGTH_REQUIRED, "size", why));
    }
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

/// Reads the start of a body without a declared length. Also returns the length, if the body ends soon.
async fn hold(body: &mut Body, limits: &GatewayLimits) -> Result<(Option<u64>, Bytes), ClientError> {
    let (mut held, until) = (BytesMut::new(), Instant::now() + HOLD_TIME);
    while held.len() <= limits.unsized_body_bytes
        && let Ok(more) = timeout_at(until, next(body, limits.stall_timeout)).await
    {
        match more? {
            Some(bytes) => held.extend_from_slice(&bytes),
            None => return Ok((Some(held.len() as u64), held.freeze())),
        }
    }
    Ok((None, held.freeze()))
}

/// Sends a push with the `end` behind its body, and reads the receipt. The node gets the last bytes only when the body has ended as it should.
async fn push(
    link: &mut NodeConnection,
    (line, end): (&Line, &str),
    (mut held, body): (Bytes, &mut Body),
    may_be_empty: bool,
    limits: &GatewayLimits,
) -> Result<PushReceipt, ClientError> {
    let (node, is_stream, mut got) = (link.node.clone(), line.has_frames(), held.len() as u64);
    let lost = |error| broken(line, false, &node, error);
    // The line alone completes an empty file.
    if !is_stream && line.body() == 0 {
        return match next(body, limits.stall_timeout).await? {
            None => {
                link.say(format!("{line}\n{end}")).await.map_err(lost)?;
                PushReceipt::read(&link.reply(line, limits.answer_timeout).await?)
            }
            Some(_) => Err(ClientError::Local("the body is longer than 0 bytes".into())),
        };
    }
    link.say(format!("{line}\n")).await.map_err(lost)?;
    let size = line.body();
    loop {
        // An empty frame would complete a stream, and so would the last byte of any other body.
        let ready = held.split_to(held.len() - usize::from(!is_stream && got == size));
        if is_stream && !ready.is_empty() {
            link.say(frame_head(ready.len())).await.map_err(lost)?;
        }
        link.say(&ready).await.map_err(lost)?;
        // A node may reject the push before it has received the whole body.
        let more = tokio::select! {
            biased;
            answer = link.line() => {
                accepted(&answer.map_err(lost)?)?;
                return Err(ClientError::Local("the node answered before the upload was complete".into()));
            }
            more = next(body, limits.stall_timeout) => more?,
        };
        let Some(more) = more else { break };
        (got, held) = (got + more.len() as u64, more);
        if !is_stream && got > size {
            return Err(ClientError::Local(format!("the body is longer than {size} bytes")));
        }
    }
    if got == 0 && !may_be_empty {
        return Err(empty_stream());
    }
    if got < size {
        return Err(ClientError::Local(format!("the body is shorter than it should be: {got} of {size} bytes")));
    }
    let last = if is_stream { frame_head(0).into() } else { held };
    link.say([&last[..], end.as_bytes()].concat()).await.map_err(lost)?;
    PushReceipt::read(&link.reply(line, limits.answer_timeout).await?)
}
