//! Reads objects.

use super::super::bodies::{ResponseBody, streamed, whole};
use super::super::failover_read::FailoverRead;
use super::super::headers::{CONTENT_HEADERS, describe, set};
use super::super::range::{ByteRange, wanted};
use super::conditions::is_unmodified;
use super::error::{BAD_RANGE, OVERTAKEN, S3Error, S3Result};
use super::metadata::{checksum_of, etag, set_checksum, set_own};
use super::request::{Object, S3Request};
use super::response::{Response, of_error, of_xml};
use super::store::Store;
use super::xml::Xml;
use crate::service::ring::catalog::Description;
use crate::service::ring::text::SIZE_MAX;
use bytes::{Bytes, BytesMut};
use hyper::header::{self, HeaderValue};
use hyper::{Method, StatusCode};

/// A range of at most so many bytes is read whole before its response begins.
const SMALL_BYTES: u64 = 64 << 10;
/// Maximum number of attempts to read an object that is being replaced.
const TRIES_MAX: usize = 5;

/// Answers `GET` and `HEAD`.
pub(super) async fn get(store: &Store, request: &S3Request) -> S3Result<Response> {
    let object = request.object()?;
    for _ in 1..TRIES_MAX {
        match attempt(store, request, &object).await {
            Err(error) if error.code == OVERTAKEN => {}
            answer => return answer,
        }
    }
    attempt(store, request, &object).await
}

/// Returns the range to ask for at once, unless the answer must first depend on the object.
fn likely_range(request: &S3Request) -> Option<(u64, u64)> {
    let may_send_less =
        ["if-none-match", "if-modified-since", "if-range"].iter().any(|it| request.header(it).is_some());
    let range = request.header("range");
    // A range that counts from the end moves with the size.
    let [first, second] = [2 * SIZE_MAX, 4 * SIZE_MAX].map(|size| wanted(range, size).within(size));
    first.filter(|it| request.method == Method::GET && !may_send_less && second.is_some_and(|other| other.0 == it.0))
}

async fn attempt(store: &Store, request: &S3Request, object: &Object) -> S3Result<Response> {
    let opened = match likely_range(request) {
        Some(range) => Some(store.open(object, range).await),
        None => None,
    };
    let (file, reading) = match opened.filter(|it| !it.as_ref().is_err_and(|error| error.code == BAD_RANGE)) {
        Some(opened) => opened.map(|(file, reading)| (file, Some(reading)))?,
        None => (store.describe(object).await?, None),
    };
    if is_unmodified(request, "", &file)? {
        return Ok(headed(request, &file, None, whole(Bytes::new())));
    }
    let is_same = request.header("if-range").is_none_or(|given| given == etag(&file));
    let range = wanted(request.header("range").filter(|_| is_same), file.size);
    let Some((offset, length)) = range.within(file.size) else {
        let why = format!("the object has {} bytes", file.size);
        let mut response = of_error(&S3Error::new(StatusCode::RANGE_NOT_SATISFIABLE, BAD_RANGE, why));
        set(response.headers_mut(), header::CONTENT_RANGE, format!("bytes */{}", file.size));
        return Ok(response);
    };
    let body = match reading {
        _ if request.method == Method::HEAD || length == 0 => whole(Bytes::new()),
        Some(reading) => body_of(reading, length).await?,
        None => body_of(store.read(&object.name, (offset, length), file.version).await?, length).await?,
    };
    Ok(headed(request, &file, Some(range), body))
}

async fn body_of(mut reading: FailoverRead, length: u64) -> S3Result<ResponseBody> {
    if length > SMALL_BYTES {
        return Ok(streamed(reading));
    }
    let mut all = BytesMut::with_capacity(length as usize);
    while let Some(bytes) = reading.next().await? {
        all.extend_from_slice(&bytes);
    }
    Ok(whole(all))
}

fn headed(request: &S3Request, file: &Description, range: Option<ByteRange>, body: ResponseBody) -> Response {
    let mut response = describe(file, range, body);
    let headers = response.headers_mut();
    set(headers, header::ETAG, etag(file));
    if range.is_none() {
        return response;
    }
    headers.entry(header::CONTENT_TYPE).or_insert(HeaderValue::from_static("binary/octet-stream"));
    set_own(headers, &file.labels);
    for (parameter, value) in &request.query {
        let name = CONTENT_HEADERS.into_iter().find(|name| parameter.strip_prefix("response-") == Some(name));
        name.into_iter().for_each(|name| set(headers, name, value));
    }
    // A client would compare the checksum with the bytes of its range.
    if range == Some(ByteRange::Whole) && request.header("x-amz-checksum-mode") == Some("ENABLED") {
        set_checksum(headers, checksum_of(&file.labels).as_ref());
    }
    response
}

/// No object has tags. Clients ask before they copy a large one.
pub(super) async fn tagging(store: &Store, object: &Object) -> S3Result<Response> {
    store.describe(object).await.map(|_| of_xml(Xml::new("Tagging").with_all([Xml::new("TagSet")])))
}
