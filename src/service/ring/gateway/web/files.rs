//! The HTTP routes for files: download, delete, list and upload.

use super::super::bodies::{ResponseBody, discard, json, next, streamed, whole};
use super::super::failover_read::FailoverRead;
use super::super::headers::{
    ByteRange, CONTENT_HEADERS, compare_time, describe, labels_of, matches_etag, requested_range, set,
};
use super::super::node_connection::NodeConnection;
use super::super::options::GatewayLimits;
use super::super::state::GatewayState;
use super::problem::{GatewayProblem, HttpResult};
use crate::service::ring::catalog::{Description, Labels};
use crate::service::ring::client_rules::{FolderEntry, ListPage, ReadPosition, broken, frame_head, push_request};
use crate::service::ring::name::{FileName, percent_decode};
use crate::service::ring::text::client_replies::{FileRow, PushReceipt, accepted, version};
use crate::service::ring::text::json::{JsonRequest, description_in};
use crate::service::ring::text::reply::ErrorCode;
use crate::service::ring::text::{ClientError, ExpectedVersion, ListRequest, RingRequest, SIZE_MAX};
use axum::body::{Body, HttpBody};
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use http_body_util::channel::Channel;
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, StatusCode};
use serde_json::{Value, json};
use std::cmp::Ordering;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Maximum number of attempts to read a file that is being overwritten.
const TRIES_MAX: u32 = 5;
/// Maximum number of rows per page.
const PAGE_MAX: u32 = 1000;
/// A body without a declared length becomes a stream unless it ends within this time.
const BUFFER_TIME: Duration = Duration::from_millis(500);

/// Returns the metadata of a file.
async fn stat(gateway: &GatewayState, name: &FileName) -> Result<Description, ClientError> {
    description_in(&gateway.nodes.ask(&RingRequest::Json(JsonRequest::Describe(name.clone()))).await?.0)
}

/// Returns the `ETag` for a root hash.
fn tag(root: &str) -> String {
    format!("\"{root}\"")
}

fn check_match(headers: &HeaderMap, tag: &str) -> Result<(), GatewayProblem> {
    match headers.contains_key(header::IF_MATCH) && !matches_etag(headers, header::IF_MATCH, tag) {
        true => Err(conflict("the file has different content")),
        false => Ok(()),
    }
}

fn conflict(why: &str) -> GatewayProblem {
    GatewayProblem::new(StatusCode::PRECONDITION_FAILED, "conflict", why)
}

/// Checks `If-Match` and `If-None-Match` of a write. Returns the version for which they hold, if there is a condition.
async fn expected(
    gateway: &GatewayState,
    name: &FileName,
    headers: &HeaderMap,
) -> Result<Option<ExpectedVersion>, GatewayProblem> {
    let needs_file = headers.contains_key(header::IF_MATCH);
    if !needs_file && !headers.contains_key(header::IF_NONE_MATCH) {
        return Ok(None);
    }
    match stat(gateway, name).await {
        Ok(stat) if matches_etag(headers, header::IF_NONE_MATCH, &tag(&stat.root)) => {
            Err(conflict("the file exists, and If-None-Match names it"))
        }
        Ok(stat) => check_match(headers, &tag(&stat.root)).map(|()| Some(ExpectedVersion::Version(stat.version))),
        Err(failure) if failure.code() != Some(ErrorCode::NotFound) => Err(failure.into()),
        Err(_) if needs_file => Err(conflict("the file does not exist")),
        Err(_) => Ok(Some(ExpectedVersion::Nothing)),
    }
}

pub(super) async fn get(gateway: &Arc<GatewayState>, name: FileName, request: &Parts) -> HttpResult {
    let headers = &request.headers;
    for _ in 0..TRIES_MAX {
        let stat = stat(gateway, &name).await?;
        let tag = tag(&stat.root);
        check_match(headers, &tag)?;
        // An undo restores the old modification time. So a file that is older than the given date may still have
        // changed, and a resumed download would mix two contents.
        let is_changed = |order: Ordering| order.is_gt() || order.is_lt() && headers.contains_key(header::RANGE);
        if !headers.contains_key(header::IF_MATCH)
            && compare_time(&stat, headers, "if-unmodified-since").is_some_and(is_changed)
        {
            return Err(conflict("the file has changed since that date"));
        }
        if matches_etag(headers, header::IF_NONE_MATCH, &tag) {
            return Ok(with_file_headers(&stat, None, whole(Bytes::new())));
        }
        let same = headers.get(header::IF_RANGE).is_none_or(|given| given.as_bytes() == tag.as_bytes());
        let range = headers.get(header::RANGE).and_then(|value| value.to_str().ok()).filter(|_| same);
        let range = requested_range(range, stat.size);
        let (offset, length) = range.within(stat.size).ok_or_else(|| GatewayProblem::range(stat.size))?;
        if request.method == Method::HEAD || length == 0 {
            return Ok(with_file_headers(&stat, Some(range), whole(Bytes::new())));
        }
        let position = ReadPosition::new(name.clone(), (offset, length), Some(stat.version));
        let reading = match FailoverRead::begin(gateway.nodes.clone(), position).await {
            // The file was overwritten after `stat`.
            Err(ClientError::Changed) => continue,
            reading => reading?,
        };
        return Ok(with_file_headers(&stat, Some(range), streamed(reading)));
    }
    Err(ClientError::Changed.into())
}

fn with_file_headers(file: &Description, range: Option<ByteRange>, body: ResponseBody) -> Response<ResponseBody> {
    let mut response = describe(file, range, body);
    let headers = response.headers_mut();
    set(headers, header::ETAG, tag(&file.root));
    set(headers, "x-version", file.version.to_string());
    // Without this header, a cache would guess a lifetime from `Last-Modified`, and serve stale content.
    headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-cache"));
    if range.is_some() {
        headers.entry(header::CONTENT_TYPE).or_insert(HeaderValue::from_static("application/octet-stream"));
    }
    response
}

/// Deletes a file. The log compares the version again, because a push may come between the check and the deletion.
pub(super) async fn delete(gateway: &Arc<GatewayState>, name: FileName, headers: &HeaderMap) -> HttpResult {
    let request = match expected(gateway, &name, headers).await? {
        None => RingRequest::Delete(name),
        Some(ExpectedVersion::Version(version)) => RingRequest::DeleteIf { version, name },
        Some(ExpectedVersion::Nothing) => {
            return Err(GatewayProblem::new(StatusCode::NOT_FOUND, "no_file", "file not found"));
        }
    };
    let line = gateway.nodes.ask_line(&request).await?;
    Ok(json(StatusCode::OK, &json!({ "version": version(&line)? })))
}

fn row(row: &FileRow) -> Value {
    let FileRow { name, start, size, version, parts, copies, mtime_ms, root } = row;
    json!({ "name": name, "start": start, "size": size, "version": version, "parts": parts, "copies": copies,
        "mtime_ms": mtime_ms, "root": root })
}

async fn page(gateway: &GatewayState, listing: ListRequest) -> Result<ListPage, ClientError> {
    ListPage::read(&gateway.nodes.ask(&RingRequest::ListPage(listing)).await?.0)
}

pub(super) async fn list(gateway: &Arc<GatewayState>, query: &str) -> HttpResult {
    let wrong = |why: String| GatewayProblem::new(StatusCode::BAD_REQUEST, "query", why);
    let mut listing = ListRequest { prefix: Vec::new(), after: Vec::new(), limit: PAGE_MAX, by_folder: false };
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        let value = percent_decode(value.replace('+', " ").as_bytes());
        let value = value.ok_or_else(|| wrong(format!("{key}: a % without two hexadecimal digits after it")))?;
        match key {
            "prefix" => listing.prefix = value,
            "after" => listing.after = value,
            "delimiter" if value == b"/" || value.is_empty() => listing.by_folder = !value.is_empty(),
            "delimiter" => return Err(wrong("delimiter: only / is possible".into())),
            "limit" => {
                let number = std::str::from_utf8(&value).ok().and_then(|text| text.parse().ok());
                let limit: u32 = number.filter(|limit| *limit > 0).ok_or_else(|| wrong("limit: a number".into()))?;
                listing.limit = limit.min(PAGE_MAX);
            }
            _ => return Err(wrong(format!("'{key}' is none of prefix, after, limit, delimiter"))),
        }
    }
    let (by_folder, ListPage { entries, after }) = (listing.by_folder, page(gateway, listing).await?);
    let (mut files, mut folders) = (Vec::new(), Vec::new());
    for entry in entries {
        match entry {
            FolderEntry::File(file) => files.push(row(&file)),
            FolderEntry::Folder(name) => folders.push(name),
        }
    }
    let mut body = json!({ "files": files, "after": after.map(|name| String::from_utf8_lossy(&name).into_owned()) });
    if by_folder {
        body["folders"] = folders.into();
    }
    Ok(json(StatusCode::OK, &body))
}

/// Returns a file's row in the format of the OuroborosFS dashboard, which expects `start` as a port number.
fn legacy_row(file: &FileRow) -> Value {
    let mut row = row(file);
    if let Ok(port) = file.start.parse::<u16>() {
        row["start"] = port.into();
    }
    row
}

/// Streams all files as one JSON array, page by page.
pub(super) async fn list_all(gateway: &Arc<GatewayState>) -> HttpResult {
    // Check the key's right first. After the response has begun, its status can no longer report a refusal.
    if gateway.nodes.has_key() {
        page(gateway, ListRequest { prefix: Vec::new(), after: Vec::new(), limit: 1, by_folder: false }).await?;
    }
    let (mut sender, body) = Channel::<Bytes, ClientError>::new(1);
    let gateway = gateway.clone();
    tokio::spawn(async move {
        let mut after = Vec::new();
        let mut before = "[";
        loop {
            let listing = ListRequest { prefix: Vec::new(), after, limit: PAGE_MAX, by_folder: false };
            let ListPage { entries, after: next } = match page(&gateway, listing).await {
                Ok(page) => page,
                Err(failure) => return sender.abort(failure),
            };
            let mut text = String::new();
            for entry in &entries {
                let FolderEntry::File(file) = entry else { continue };
                text.push_str(before);
                text.push_str(&legacy_row(file).to_string());
                before = ",";
            }
            if next.is_none() {
                text.push_str(if before == "[" { "[]" } else { "]" });
            }
            if sender.send_data(text.into()).await.is_err() {
                return; // the client is gone
            }
            match next {
                Some(next) => after = next,
                None => return,
            }
        }
    });
    let mut response = Response::new(body.boxed_unsync());
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(response)
}

pub(super) async fn put(gateway: &Arc<GatewayState>, name: FileName, request: Request<Body>) -> HttpResult {
    let (head, mut body) = request.into_parts();
    let answer = store(gateway, name, (&head.headers, &mut body)).await;
    if answer.is_err() {
        discard(Request::from_parts(head, body)).await;
    }
    answer
}

async fn store(gateway: &Arc<GatewayState>, name: FileName, (headers, body): (&HeaderMap, &mut Body)) -> HttpResult {
    check_plain(headers)?;
    let labels = kept_headers(headers)?;
    let Prepared { expected, size, buffered, is_new, may_be_empty, mut connection } =
        prepare(gateway, &name, headers, body).await?;
    let (line, end) = push_request(name.clone(), size, expected, &labels);
    let pushed = push(&mut connection, (&line, &end), (buffered, body), may_be_empty, &gateway.limits).await?;
    let PushReceipt { size, root, version, copies, durability, .. } = pushed;
    let receipt = json!({
        "name": name.as_str(), "size": size, "root": root, "version": version, "copies": copies,
        "durability": durability.name(),
    });
    let mut response = json(if is_new { StatusCode::CREATED } else { StatusCode::OK }, &receipt);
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
    buffered: Bytes,
    is_new: bool,
    /// Whether an empty body is accepted. False if the body has no declared length and would replace a file that is not
    /// empty. See [`empty_stream`].
    may_be_empty: bool,
    connection: NodeConnection,
}

async fn prepare(
    gateway: &GatewayState,
    name: &FileName,
    headers: &HeaderMap,
    body: &mut Body,
) -> Result<Prepared, GatewayProblem> {
    let expected = expected(gateway, name, headers).await?;
    let declared = declared(headers, body)?;
    let (size, buffered) = match declared {
        Some(size) => (Some(size), Bytes::new()),
        None => buffer_start(body, &gateway.limits).await?,
    };
    // A name that ends in `/` is allowed only for an empty file, which some programs store as a folder marker.
    if name.as_str().ends_with('/') && size != Some(0) {
        let why = format!("'{name}' is a folder: add the file's name behind the last /");
        return Err(GatewayProblem::new(StatusCode::BAD_REQUEST, "name", why));
    }
    // A new file gets status 201. The receipt's version is a position in the log, and does not tell whether the file is
    // new, so look the file up first.
    let (is_new, has_content) = match &expected {
        Some(ExpectedVersion::Nothing) => (true, false),
        Some(_) if size.is_some_and(|size| size > 0) => (false, true),
        _ => match stat(gateway, name).await {
            Err(failure) if failure.code() == Some(ErrorCode::NotFound) => (true, false),
            found => (false, found.ok().is_none_or(|file| file.size > 0)),
        },
    };
    let may_be_empty = declared.is_some() || !has_content;
    if size == Some(0) && !may_be_empty {
        return Err(empty_stream().into());
    }
    let connection = gateway.nodes.open(&mut gateway.nodes.order(Some(name))).await?;
    Ok(Prepared { expected, size, buffered, is_new, may_be_empty, connection })
}

/// Returns the refusal of an empty body without a declared length. `curl -T -` sends such a body if the program that
/// writes its input fails at once, and that must not empty a stored file.
fn empty_stream() -> ClientError {
    let why = "the chunked body is empty, so it does not replace the stored file";
    ClientError::Local(format!("{why}: to empty the file, send Content-Length: 0 or X-File-Size: 0"))
}

/// Returns the headers to store with the file, which each download then returns. Refuses the upload if one of them
/// cannot be kept exactly.
fn kept_headers(headers: &HeaderMap) -> Result<Labels, GatewayProblem> {
    // curl and other clients send this content type by default. It says nothing about the file, so it is not stored.
    let is_given = |value: &HeaderValue| value != "application/x-www-form-urlencoded";
    // Any `Content-Encoding` that would change the bytes has been refused before, so that header need not be stored.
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
    // In HTTP, a request without `Content-Length` and `Transfer-Encoding` has no body. Its client may have sent one
    // anyway, and would then store an empty file. So require one of them, or `X-File-Size`.
    if !["content-length", "transfer-encoding", "x-file-size"].iter().any(|name| headers.contains_key(*name)) {
        let why = "send Content-Length, also for an empty file, or a chunked body";
        return Err(GatewayProblem::new(StatusCode::LENGTH_REQUIRED, "size", why));
    }
    let file_size = headers.get("x-file-size").map(|value| {
        let number = value.to_str().ok().and_then(|text| text.parse::<u64>().ok());
        number.ok_or_else(|| GatewayProblem::new(StatusCode::BAD_REQUEST, "size", "X-File-Size: a number of bytes"))
    });
    let size = match (body.size_hint().exact(), file_size.transpose()?) {
        (Some(length), Some(file_size)) if length != file_size => {
            let why = format!("Content-Length is {length}, X-File-Size {file_size}");
            return Err(GatewayProblem::new(StatusCode::BAD_REQUEST, "size", why));
        }
        (length, file_size) => length.or(file_size),
    };
    match size {
        Some(size) if size > SIZE_MAX => {
            Err(GatewayProblem::new(StatusCode::PAYLOAD_TOO_LARGE, "size", format!("at most {SIZE_MAX} bytes")))
        }
        size => Ok(size),
    }
}

/// Reads the start of a body without a declared length. Also returns the length, if the body ends within `BUFFER_TIME`
/// and `unsized_body_bytes`.
async fn buffer_start(body: &mut Body, limits: &GatewayLimits) -> Result<(Option<u64>, Bytes), ClientError> {
    let (mut held, until) = (BytesMut::new(), Instant::now() + BUFFER_TIME);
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

/// Sends a push, its body and the text `end`, and reads the receipt. The bytes that complete the push are held back
/// until the client's body has ended correctly, so a broken upload stores nothing.
async fn push(
    connection: &mut NodeConnection,
    (line, end): (&RingRequest, &str),
    (mut held, body): (Bytes, &mut Body),
    may_be_empty: bool,
    limits: &GatewayLimits,
) -> Result<PushReceipt, ClientError> {
    let (node, is_stream, mut received) = (connection.node.clone(), line.has_frames(), held.len() as u64);
    let lost = |error| broken(line, false, &node, error);
    // For an empty file, the request line completes the push, so it is sent only after the body has proved empty.
    if !is_stream && line.body() == 0 {
        return match next(body, limits.stall_timeout).await? {
            None => {
                connection.send(format!("{line}\n{end}")).await.map_err(lost)?;
                PushReceipt::read(&connection.reply(line, limits.answer_timeout).await?)
            }
            Some(_) => Err(ClientError::Local("the body is longer than 0 bytes".into())),
        };
    }
    connection.send(format!("{line}\n")).await.map_err(lost)?;
    let size = line.body();
    loop {
        // Hold back what would complete the push: the last byte of a body with a size, or an empty frame of a stream.
        let ready = held.split_to(held.len() - usize::from(!is_stream && received == size));
        if is_stream && !ready.is_empty() {
            connection.send(frame_head(ready.len())).await.map_err(lost)?;
        }
        connection.send(&ready).await.map_err(lost)?;
        // A node may reject the push before it has received the whole body.
        let more = tokio::select! {
            biased;
            answer = connection.line() => {
                accepted(&answer.map_err(lost)?)?;
                return Err(ClientError::Local("the node answered before the upload was complete".into()));
            }
            more = next(body, limits.stall_timeout) => more?,
        };
        let Some(more) = more else { break };
        (received, held) = (received + more.len() as u64, more);
        if !is_stream && received > size {
            return Err(ClientError::Local(format!("the body is longer than {size} bytes")));
        }
    }
    if received == 0 && !may_be_empty {
        return Err(empty_stream());
    }
    if received < size {
        return Err(ClientError::Local(format!("the body is shorter than it should be: {received} of {size} bytes")));
    }
    let last = if is_stream { frame_head(0).into() } else { held };
    connection.send([&last[..], end.as_bytes()].concat()).await.map_err(lost)?;
    PushReceipt::read(&connection.reply(line, limits.answer_timeout).await?)
}
