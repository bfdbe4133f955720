//! Downloads, deletes and lists files.

use super::super::failover_read::FailoverRead;
use super::super::node_request::{ask, ask_line};
use super::super::state::GatewayState;
use super::problem::{GatewayProblem, HttpResult};
use super::range::{ByteRange, wanted};
use super::replies::{ResponseBody, json, whole};
use crate::service::ring::client::{FolderEntry, ListPage, ReadPosition};
use crate::service::ring::name::{FileName, percent_decode};
use crate::service::ring::text::client_replies::{FileRow, FileStat, version};
use crate::service::ring::text::reply::ErrorCode;
use crate::service::ring::text::{ClientError, ExpectedVersion, ListRequest, RingRequest as Line};
use bytes::Bytes;
use http_body_util::BodyExt;
use http_body_util::channel::{Channel, Sender};
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, Response, StatusCode};
use serde_json::{Value, json};
use std::sync::Arc;

/// Maximum number of attempts to read a file that is being overwritten.
const TRIES_MAX: u32 = 5;
/// Maximum number of rows per page.
const PAGE_MAX: u32 = 1000;

/// Returns the metadata of a file.
pub(super) async fn stat(shared: &GatewayState, name: &FileName) -> Result<FileStat, ClientError> {
    FileStat::read(&ask_line(&shared.nodes, &Line::Stat(name.clone())).await?)
}

/// Returns the `ETag` for a root hash.
pub(super) fn tag(root: &str) -> String {
    format!("\"{root}\"")
}

/// Whether a line of the header `name` names this tag. Clients also quote a `*`, or leave out the quotes of a tag. If
/// those named nothing, `If-None-Match` would protect nothing.
fn names(headers: &HeaderMap, name: header::HeaderName, tag: &str) -> bool {
    let mut given = headers.get_all(name).into_iter().flat_map(|line| line.to_str().unwrap_or_default().split(','));
    given.any(|one| ["*", tag.trim_matches('"')].contains(&one.trim().trim_start_matches("W/").trim_matches('"')))
}

fn check_match(headers: &HeaderMap, tag: &str) -> Result<(), GatewayProblem> {
    match headers.contains_key(header::IF_MATCH) && !names(headers, header::IF_MATCH, tag) {
        true => Err(conflict("the file has different content")),
        false => Ok(()),
    }
}

fn conflict(why: &str) -> GatewayProblem {
    GatewayProblem::new(StatusCode::PRECONDITION_FAILED, "conflict", why)
}

/// Checks `If-Match` and `If-None-Match` of a write. Returns the version for which they hold, if there is a condition.
pub(super) async fn expected(
    shared: &GatewayState,
    name: &FileName,
    headers: &HeaderMap,
) -> Result<Option<ExpectedVersion>, GatewayProblem> {
    let needs_file = headers.contains_key(header::IF_MATCH);
    if !needs_file && !headers.contains_key(header::IF_NONE_MATCH) {
        return Ok(None);
    }
    match stat(shared, name).await {
        Ok(stat) if names(headers, header::IF_NONE_MATCH, &tag(&stat.root)) => {
            Err(conflict("the file exists, and If-None-Match names it"))
        }
        Ok(stat) => check_match(headers, &tag(&stat.root)).map(|()| Some(ExpectedVersion::Version(stat.version))),
        Err(trouble) if trouble.code() != Some(ErrorCode::NotFound) => Err(trouble.into()),
        Err(_) if needs_file => Err(conflict("the file does not exist")),
        Err(_) => Ok(Some(ExpectedVersion::Nothing)),
    }
}

pub(super) async fn get(shared: &Arc<GatewayState>, name: FileName, request: &Parts) -> HttpResult {
    let headers = &request.headers;
    for _ in 0..TRIES_MAX {
        let stat = stat(shared, &name).await?;
        let tag = tag(&stat.root);
        check_match(headers, &tag)?;
        if names(headers, header::IF_NONE_MATCH, &tag) {
            return Ok(headed(StatusCode::NOT_MODIFIED, &stat, None, whole(Bytes::new())));
        }
        let same = headers.get(header::IF_RANGE).is_none_or(|given| given.as_bytes() == tag.as_bytes());
        let range = headers.get(header::RANGE).and_then(|value| value.to_str().ok()).filter(|_| same);
        let (status, offset, length) = match wanted(range, stat.size) {
            ByteRange::Whole => (StatusCode::OK, 0, stat.size),
            ByteRange::Part(offset, length) => (StatusCode::PARTIAL_CONTENT, offset, length),
            ByteRange::Beyond => return Err(GatewayProblem::range(stat.size)),
        };
        if request.method == Method::HEAD || length == 0 {
            return Ok(headed(status, &stat, Some((offset, length)), whole(Bytes::new())));
        }
        let position = ReadPosition::new(name.clone(), (offset, length), Some(stat.version));
        let reading = match FailoverRead::begin(shared.nodes.clone(), position).await {
            // The file was overwritten after `stat`.
            Err(ClientError::Changed) => continue,
            reading => reading?,
        };
        let (sender, body) = Channel::new(1);
        tokio::spawn(pass_on(reading, sender));
        return Ok(headed(status, &stat, Some((offset, length)), body.boxed_unsync()));
    }
    Err(ClientError::Changed.into())
}

/// Streams the file as the response body. A failure aborts the connection before `Content-Length` is reached.
async fn pass_on(mut reading: FailoverRead, mut sender: Sender<Bytes, ClientError>) {
    loop {
        match reading.next().await {
            Ok(Some(bytes)) => {
                if sender.send_data(bytes).await.is_err() {
                    return; // the client is gone
                }
            }
            Ok(None) => return,
            Err(trouble) => {
                log::warn!(target: "nodewright::ring_gateway", "aborting a response: {trouble}");
                return sender.abort(trouble);
            }
        }
    }
}

fn headed(
    status: StatusCode,
    stat: &FileStat,
    range: Option<(u64, u64)>,
    body: ResponseBody,
) -> Response<ResponseBody> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    let insert = |headers: &mut HeaderMap, name: header::HeaderName, value: String| {
        if let Ok(value) = value.parse() {
            headers.insert(name, value);
        }
    };
    insert(headers, header::ETAG, tag(&stat.root));
    insert(headers, header::ACCEPT_RANGES, "bytes".into());
    insert(headers, header::HeaderName::from_static("x-version"), stat.version.to_string());
    if let Some((offset, length)) = range {
        insert(headers, header::CONTENT_TYPE, "application/octet-stream".into());
        // Browsers must never render an uploaded file as a page of this host.
        insert(headers, header::X_CONTENT_TYPE_OPTIONS, "nosniff".into());
        insert(headers, header::CONTENT_LENGTH, length.to_string());
        if status == StatusCode::PARTIAL_CONTENT {
            let range = format!("bytes {offset}-{}/{}", offset + length.max(1) - 1, stat.size);
            insert(headers, header::CONTENT_RANGE, range);
        }
    }
    response
}

/// Deletes a file. The log compares the version again, because a push may come between the check and the deletion.
pub(super) async fn delete(shared: &Arc<GatewayState>, name: FileName, headers: &HeaderMap) -> HttpResult {
    let request = match expected(shared, &name, headers).await? {
        None => Line::Delete(name),
        Some(ExpectedVersion::Version(version)) => Line::DeleteIf { version, name },
        Some(ExpectedVersion::Nothing) => {
            return Err(GatewayProblem::new(StatusCode::NOT_FOUND, "no_file", "file not found"));
        }
    };
    let line = match ask_line(&shared.nodes, &request).await {
        Err(ClientError::Refused(why)) if why.text.starts_with("unknown FILE command") => {
            let why = "a node is too old to delete under a condition: upgrade all nodes";
            return Err(GatewayProblem::new(StatusCode::NOT_IMPLEMENTED, "refused", why));
        }
        line => line?,
    };
    Ok(json(StatusCode::OK, &json!({ "version": version(&line)? })))
}

fn row(row: &FileRow) -> Value {
    let FileRow { name, start, size, version, parts, copies, mtime_ms, root } = row;
    json!({ "name": name, "start": start, "size": size, "version": version, "parts": parts, "copies": copies,
        "mtime_ms": mtime_ms, "root": root })
}

async fn page(shared: &GatewayState, listing: ListRequest) -> Result<ListPage, ClientError> {
    ListPage::read(&ask(&shared.nodes, &Line::ListPage(listing)).await?.0)
}

pub(super) async fn list(shared: &Arc<GatewayState>, query: &str) -> HttpResult {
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
    let (by_folder, ListPage { entries, after }) = (listing.by_folder, page(shared, listing).await?);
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

/// A file as the dashboard of OuroborosFS reads it: `start` is a number.
fn old_row(file: &FileRow) -> Value {
    let mut row = row(file);
    if let Ok(port) = file.start.parse::<u16>() {
        row["start"] = port.into();
    }
    row
}

/// Streams all files as one JSON array, page by page.
pub(super) async fn all(shared: &Arc<GatewayState>) -> HttpResult {
    // Once the stream has begun, a key that lacks the right could not be told so.
    if shared.nodes.has_key() {
        page(shared, ListRequest { prefix: Vec::new(), after: Vec::new(), limit: 1, by_folder: false }).await?;
    }
    let (mut sender, body) = Channel::<Bytes, ClientError>::new(1);
    let shared = shared.clone();
    tokio::spawn(async move {
        let mut after = Vec::new();
        let mut before = "[";
        loop {
            let listing = ListRequest { prefix: Vec::new(), after, limit: PAGE_MAX, by_folder: false };
            let ListPage { entries, after: next } = match page(&shared, listing).await {
                Ok(page) => page,
                Err(trouble) => return sender.abort(trouble),
            };
            let mut text = String::new();
            for entry in &entries {
                let FolderEntry::File(file) = entry else { continue };
                text.push_str(before);
                text.push_str(&old_row(file).to_string());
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
