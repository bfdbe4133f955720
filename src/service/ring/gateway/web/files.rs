//! Downloads, deletes and lists files.

use super::super::bodies::{ResponseBody, json, streamed, whole};
use super::super::failover_read::FailoverRead;
use super::super::headers::{compare_time, describe, names, set};
use super::super::node_request::{ask, ask_line};
use super::super::range::{ByteRange, wanted};
use super::super::state::GatewayState;
use super::problem::{GatewayProblem, HttpResult};
use crate::service::ring::catalog::Description;
use crate::service::ring::client_rules::{FolderEntry, ListPage, ReadPosition};
use crate::service::ring::name::{FileName, percent_decode};
use crate::service::ring::text::client_replies::{FileRow, version};
use crate::service::ring::text::json::{JsonRequest, description_in};
use crate::service::ring::text::reply::ErrorCode;
use crate::service::ring::text::{ClientError, ExpectedVersion, ListRequest, RingRequest as Line};
use bytes::Bytes;
use http_body_util::BodyExt;
use http_body_util::channel::Channel;
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, Response, StatusCode};
use serde_json::{Value, json};
use std::cmp::Ordering;
use std::sync::Arc;

/// Maximum number of attempts to read a file that is being overwritten.
const TRIES_MAX: u32 = 5;
/// Maximum number of rows per page.
const PAGE_MAX: u32 = 1000;

/// Returns the metadata of a file.
pub(super) async fn stat(shared: &GatewayState, name: &FileName) -> Result<Description, ClientError> {
    description_in(&ask(&shared.nodes, &Line::Json(JsonRequest::Describe(name.clone()))).await?.0)
}

/// Returns the `ETag` for a root hash.
pub(super) fn tag(root: &str) -> String {
    format!("\"{root}\"")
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
        // An undo puts the old time back. So a later date may be that of other bytes, which a range would continue.
        let is_changed = |order: Ordering| order.is_gt() || order.is_lt() && headers.contains_key(header::RANGE);
        if !headers.contains_key(header::IF_MATCH)
            && compare_time(&stat, headers, "if-unmodified-since").is_some_and(is_changed)
        {
            return Err(conflict("the file has changed since that date"));
        }
        if names(headers, header::IF_NONE_MATCH, &tag) {
            return Ok(headed(&stat, None, whole(Bytes::new())));
        }
        let same = headers.get(header::IF_RANGE).is_none_or(|given| given.as_bytes() == tag.as_bytes());
        let range = headers.get(header::RANGE).and_then(|value| value.to_str().ok()).filter(|_| same);
        let range = wanted(range, stat.size);
        let (offset, length) = range.within(stat.size).ok_or_else(|| GatewayProblem::range(stat.size))?;
        if request.method == Method::HEAD || length == 0 {
            return Ok(headed(&stat, Some(range), whole(Bytes::new())));
        }
        let position = ReadPosition::new(name.clone(), (offset, length), Some(stat.version));
        let reading = match FailoverRead::begin(shared.nodes.clone(), position).await {
            // The file was overwritten after `stat`.
            Err(ClientError::Changed) => continue,
            reading => reading?,
        };
        return Ok(headed(&stat, Some(range), streamed(reading)));
    }
    Err(ClientError::Changed.into())
}

fn headed(file: &Description, range: Option<ByteRange>, body: ResponseBody) -> Response<ResponseBody> {
    let mut response = describe(file, range, body);
    let headers = response.headers_mut();
    set(headers, header::ETAG, tag(&file.root));
    set(headers, "x-version", file.version.to_string());
    // From the time alone, a cache would guess for how long the file stays the same.
    headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-cache"));
    if range.is_some() {
        headers.entry(header::CONTENT_TYPE).or_insert(HeaderValue::from_static("application/octet-stream"));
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
    let line = ask_line(&shared.nodes, &request).await?;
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
