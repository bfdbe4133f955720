//! Writes and copies whole objects.

use super::super::headers::set;
use super::conditions::{self, is_unmodified};
use super::error::{CONFLICT, OVERTAKEN, S3Error, S3Result};
use super::incoming::{Incoming, Source};
use super::metadata::{checksum_of, etag, labels_of, of_whole, quoted, set_checksum, with_checksum, with_sums};
use super::payload::{Payload, Sums, announced_size, named_algorithm};
use super::request::{Object, S3Request};
use super::response::{Response, empty, timestamp};
use super::store::Store;
use super::xml::Xml;
use crate::base::access_key::Right;
use crate::service::ring::catalog::{Description, Labels};
use crate::service::ring::text::json::{JsonRequest, LabelledPush, PushTarget};
use crate::service::ring::text::{ClientError, ExpectedVersion};
use crate::web::server::auth::since_1970;
use hyper::{StatusCode, header};

/// The bucket of a longer object is checked before the body, too.
const CHECKED_ABOVE_BYTES: u64 = 256 << 10;
/// Maximum number of attempts of a copy whose objects are being replaced.
const TRIES_MAX: usize = 5;

pub(super) async fn put(store: &Store, request: &S3Request, incoming: Incoming<'_>) -> S3Result<Response> {
    let (object, labels) = (request.object()?, labels_of(request)?);
    store.check(Right::Write, object.name.as_str())?;
    let expected = conditions::expected(store, request, &object).await?;
    write(store, request, (&object, expected), labels, incoming).await.map(|sums| stored(&sums))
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
    (object, expected): (&Object, Option<ExpectedVersion>),
    labels: Labels,
    incoming: Incoming<'_>,
) -> S3Result<Sums> {
    if incoming.size() > CHECKED_ABOVE_BYTES {
        store.check_exists(&object.bucket).await?;
    }
    let push = LabelledPush {
        name: object.name.clone(),
        size: Some(incoming.size()),
        expected,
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

/// Copies the bytes, because the ring counts no references. A copy onto itself changes only the labels, if it can.
pub(super) async fn copy(store: &Store, request: &S3Request) -> S3Result<Xml> {
    let target = request.object()?;
    store.check(Right::Write, target.name.as_str())?;
    let labels = match request.header("x-amz-metadata-directive") {
        None | Some("COPY") => None,
        Some("REPLACE") => Some(labels_of(request)?),
        Some(_) => return Err(S3Error::argument("x-amz-metadata-directive is COPY or REPLACE")),
    };
    for _ in 1..TRIES_MAX {
        match copy_once(store, request, &target, labels.clone()).await {
            Err(error) if [CONFLICT, OVERTAKEN].contains(&error.code) => {}
            done => return done,
        }
    }
    // Clients repeat a request after status 503, but not after a conflict.
    let overtaken = |error: S3Error| if error.code == CONFLICT { S3Error::from(ClientError::Changed) } else { error };
    copy_once(store, request, &target, labels).await.map_err(overtaken)
}

/// Without `labels`, the target gets those of the source.
async fn copy_once(store: &Store, request: &S3Request, target: &Object, labels: Option<Labels>) -> S3Result<Xml> {
    let ((source, file), algorithm) = (source_of(store, request).await?, named_algorithm(request)?);
    let is_itself = source == *target;
    if is_itself && labels.is_none() {
        return Err(S3Error::bad("InvalidRequest", "a copy onto itself needs x-amz-metadata-directive: REPLACE"));
    }
    let expected = match is_itself {
        // Always the version that was read. Otherwise the old bytes could replace a write that comes in between.
        true => conditions::expected_of(request, Some(&file))?,
        false => conditions::expected(store, request, target).await?,
    };
    let (checksum, labels) = (checksum_of(&file.labels), labels.unwrap_or_else(|| file.labels.clone()));
    if is_itself && algorithm.is_none() {
        let labels = with_sums(labels, file.labels.tag.clone(), checksum);
        let (version, replaces) = (file.version, file.labels.digest());
        store.call(JsonRequest::Relabel { name: source.name, version, replaces, labels }).await?;
        return Ok(copied("CopyObjectResult", &etag(&file)));
    }
    let payload = Payload::of_size(file.size).summing(algorithm.or(checksum.map(|it| it.algorithm)))?;
    let reading = store.read(&source.name, (0, file.size), file.version).await?;
    let sums =
        write(store, request, (target, expected), labels, Incoming::new(Source::Ring(reading.into()), payload)).await?;
    Ok(with_checksum(copied("CopyObjectResult", &quoted(&sums.md5)), sums.checksum.as_ref()))
}
