//! Writes and copies whole objects.

use super::super::headers::set;
use super::conditions::{self, is_unmodified};
use super::error::{CONFLICT, S3Error, S3Result};
use super::incoming::{Incoming, Source};
use super::metadata::{checksum_of, etag, labels_of, of_whole, quoted, set_checksum, with_checksum, with_sums};
use super::payload::{Payload, Sums, announced_size, named_algorithm};
use super::request::{Object, S3Request};
use super::response::{Response, empty, timestamp};
use super::store::Store;
use super::xml::Xml;
use crate::access_key::Right;
use crate::http::server::auth::since_1970;
use crate::service::ring::catalog::{Description, Labels};
use crate::service::ring::text::json::{JsonRequest, LabelledPush, PushTarget};
use hyper::{StatusCode, header};

/// The bucket of a longer object is checked before the body, too.
const CHECKED_ABOVE_BYTES: u64 = 256 << 10;
/// Maximum number of attempts to change the labels of an object that is being replaced.
const TRIES_MAX: usize = 5;

pub(super) async fn put(store: &Store, request: &S3Request, incoming: Incoming<'_>) -> S3Result<Response> {
    let (object, labels) = (request.object()?, labels_of(request)?);
    store.check(Right::Write, object.name.as_str())?;
    write(store, request, &object, labels, incoming).await.map(|sums| stored(&sums))
}

/// Returns the answer to the write of an object or a part.
pub(super) fn stored(sums: &Sums) -> Response {
    let mut response = empty(StatusCode::OK);
    set(response.headers_mut(), header::ETAG, quoted(&sums.md5));
    set_checksum(response.headers_mut(), sums.checksum.as_ref());
    response
}

async fn write(
    store: &Store,
    request: &S3Request,
    object: &Object,
    labels: Labels,
    incoming: Incoming<'_>,
) -> S3Result<Sums> {
    if incoming.size() > CHECKED_ABOVE_BYTES {
        store.check_exists(&object.bucket).await?;
    }
    let push = LabelledPush {
        name: object.name.clone(),
        size: Some(incoming.size()),
        expected: conditions::expected(store, request, object).await?,
        target: PushTarget::InFolder(object.bucket.folder().clone()),
    };
    let pushed = store.push(push, incoming, |sums| of_whole(labels, sums)).await;
    conditions::decided(store, request, object, pushed).await
}

/// Finds the object that a copy reads, and checks the conditions on it.
pub(super) async fn source_of(store: &Store, request: &S3Request) -> S3Result<(Object, Description)> {
    if announced_size(request, false)? > Some(0) {
        return Err(S3Error::bad("InvalidRequest", "a copy has no body"));
    }
    let source = request.copy_source()?;
    let file = store.describe(&source).await?;
    match is_unmodified(request, "x-amz-copy-source-", &file)? {
        true => Err(S3Error::failed_condition()),
        false => Ok((source, file)),
    }
}

/// Returns the answer to the copy of an object or a part.
pub(super) fn copied(element: &'static str, etag: &str) -> Xml {
    Xml::new(element).with("LastModified", timestamp(since_1970().as_millis() as u64)).with("ETag", etag)
}

/// Copies the bytes, because the ring counts no references. A copy onto itself changes only the labels.
pub(super) async fn copy(store: &Store, request: &S3Request) -> S3Result<Xml> {
    let (target, algorithm) = (request.object()?, named_algorithm(request)?);
    store.check(Right::Write, target.name.as_str())?;
    let own_labels = match request.header("x-amz-metadata-directive") {
        None | Some("COPY") => None,
        Some("REPLACE") => Some(labels_of(request)?),
        Some(_) => return Err(S3Error::argument("x-amz-metadata-directive is COPY or REPLACE")),
    };
    if request.copy_source()? == target && algorithm.is_none() {
        return relabel(store, request, own_labels).await;
    }
    let (source, file) = source_of(store, request).await?;
    let payload =
        Payload::of_size(file.size).summing(algorithm.or(checksum_of(&file.labels).map(|it| it.algorithm)))?;
    let reading = store.read(&source.name, (0, file.size), file.version).await?;
    let incoming = Incoming::new(Source::Ring(reading.into()), payload);
    let sums = write(store, request, &target, own_labels.unwrap_or(file.labels), incoming).await?;
    Ok(with_checksum(copied("CopyObjectResult", &quoted(&sums.md5)), sums.checksum.as_ref()))
}

async fn relabel(store: &Store, request: &S3Request, labels: Option<Labels>) -> S3Result<Xml> {
    let unchanged = || S3Error::bad("InvalidRequest", "a copy onto itself must replace the metadata");
    let mut tries = 0;
    loop {
        let (object, file) = source_of(store, request).await?;
        conditions::expected_of(request, Some(&file))?;
        let labels =
            with_sums(labels.clone().ok_or_else(unchanged)?, file.labels.tag.clone(), checksum_of(&file.labels));
        tries += 1;
        match store.call(JsonRequest::Relabel { name: object.name, version: file.version, labels }).await {
            Err(error) if error.code == CONFLICT && tries < TRIES_MAX => {}
            done => return done.map(|_| copied("CopyObjectResult", &etag(&file))),
        }
    }
}
