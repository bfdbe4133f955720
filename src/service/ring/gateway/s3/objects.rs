//! The operations on whole objects: get, put, copy and delete.

use super::super::bodies::{ResponseBody, streamed, whole};
use super::super::failover_read::FailoverRead;
use super::super::headers::{ByteRange, CONTENT_HEADERS, describe, requested_range, set};
use super::conditions::{self, is_unmodified};
use super::error::{ABORTED, BAD_RANGE, CONFLICT, NO_KEY, S3Error, S3Result};
use super::metadata::{
    checksum_of, etag, labels_of, of_whole, quoted, set_checksum, set_own, with_checksum, with_sums,
};
use super::payload::{Incoming, Payload, Source, Sums, announced_size, named_algorithm};
use super::request::{Bucket, Object, S3Request};
use super::response::{Response, empty, of_error, of_xml, timestamp};
use super::store::Store;
use super::xml::{Element, Xml, malformed};
use crate::base::access_key::Right;
use crate::service::ring::catalog::{Description, Labels};
use crate::service::ring::name::{FileName, NAME_BYTES_MAX};
use crate::service::ring::text::json::{JsonRequest, LabelledPush, PushTarget};
use crate::service::ring::text::{ClientError, ExpectedVersion, RingRequest, SIZE_MAX};
use crate::web::server::auth::since_1970;
use bytes::{Bytes, BytesMut};
use hyper::header::{self, HeaderValue};
use hyper::{Method, StatusCode};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

/// A range of at most so many bytes is read whole before its response begins.
const SMALL_BYTES: u64 = 64 << 10;
/// Maximum number of attempts to read or copy an object that is being replaced.
const TRIES_MAX: usize = 5;
/// For an object above this size, the bucket is looked up before the body is read, so that the client does not upload
/// it all to a missing bucket.
const CHECKED_ABOVE_BYTES: u64 = 256 << 10;
/// Maximum number of objects in one request.
const DELETES_MAX: usize = 1000;
/// Number of objects that one request deletes in parallel.
const PARALLEL_DELETES: usize = 16;
/// Limits these deletions for all requests together. Each needs a connection, and a node takes only 200.
static DELETE_PERMITS: Semaphore = Semaphore::const_new(32);

/// Answers `GET` and `HEAD`.
pub(super) async fn get(store: &Store, request: &S3Request) -> S3Result<Response> {
    let object = request.object()?;
    for _ in 1..TRIES_MAX {
        match get_once(store, request, &object).await {
            Err(error) if error.code == ABORTED => {}
            answer => return answer,
        }
    }
    get_once(store, request, &object).await
}

/// Returns the range if it can be requested together with the metadata, which saves a round trip. Returns `None` if the
/// bytes to send depend on the object's size or on a condition.
fn likely_range(request: &S3Request) -> Option<(u64, u64)> {
    let may_send_less =
        ["if-none-match", "if-modified-since", "if-range"].iter().any(|it| request.header(it).is_some());
    let range = request.header("range");
    // Detect a suffix range by resolving it for two sizes: only its offset depends on the size.
    let [first, second] = [2 * SIZE_MAX, 4 * SIZE_MAX].map(|size| requested_range(range, size).within(size));
    first.filter(|it| request.method == Method::GET && !may_send_less && second.is_some_and(|other| other.0 == it.0))
}

async fn get_once(store: &Store, request: &S3Request, object: &Object) -> S3Result<Response> {
    let opened = match likely_range(request) {
        Some(range) => Some(store.open(object, range).await),
        None => None,
    };
    let (file, reading) = match opened.filter(|it| !it.as_ref().is_err_and(|error| error.code == BAD_RANGE)) {
        Some(opened) => opened.map(|(file, reading)| (file, Some(reading)))?,
        None => (store.describe(object).await?, None),
    };
    if is_unmodified(request, "", &file)? {
        return Ok(with_file_headers(request, &file, None, whole(Bytes::new())));
    }
    let is_same = request.header("if-range").is_none_or(|given| given == etag(&file));
    let range = requested_range(request.header("range").filter(|_| is_same), file.size);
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
    Ok(with_file_headers(request, &file, Some(range), body))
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

fn with_file_headers(
    request: &S3Request,
    file: &Description,
    range: Option<ByteRange>,
    body: ResponseBody,
) -> Response {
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
    // Only for the whole object, because a client would compare the checksum with the bytes of its range.
    if range == Some(ByteRange::Whole) && request.header("x-amz-checksum-mode") == Some("ENABLED") {
        set_checksum(headers, checksum_of(&file.labels).as_ref());
    }
    response
}

/// Answers `GetObjectTagging` with an empty set. This server stores no S3 tags, but clients ask for them before they
/// copy a large object.
pub(super) async fn tagging(store: &Store, object: &Object) -> S3Result<Response> {
    store.describe(object).await.map(|_| of_xml(Xml::new("Tagging").with_all([Xml::new("TagSet")])))
}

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
    conditions::explain_conflict(store, request, object, pushed).await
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

/// Copies an object by reading and writing its bytes, because the ring has no reference counts for sharing them between
/// files. A copy onto itself changes only the labels, unless it names a checksum algorithm.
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
            Err(error) if [CONFLICT, ABORTED].contains(&error.code) => {}
            done => return done,
        }
    }
    // Clients retry after status 503, but not after 409. So a conflict in the last attempt is reported as 503.
    let aborted = |error: S3Error| if error.code == CONFLICT { S3Error::from(ClientError::Changed) } else { error };
    copy_once(store, request, &target, labels).await.map_err(aborted)
}

/// Without `labels`, the target gets those of the source.
async fn copy_once(store: &Store, request: &S3Request, target: &Object, labels: Option<Labels>) -> S3Result<Xml> {
    let ((source, file), algorithm) = (source_of(store, request).await?, named_algorithm(request)?);
    let is_itself = source == *target;
    if is_itself && labels.is_none() {
        return Err(S3Error::bad("InvalidRequest", "a copy onto itself needs x-amz-metadata-directive: REPLACE"));
    }
    let expected = match is_itself {
        // Always demand the version that was read. Otherwise the old bytes could overwrite a concurrent write.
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

/// Deletes a file if it has the `expected` version. Returns whether there was one; in S3, deleting a missing object
/// succeeds.
async fn delete_file(store: &Store, name: FileName, expected: Option<ExpectedVersion>) -> S3Result<bool> {
    let request = match expected {
        None => RingRequest::Delete(name),
        Some(ExpectedVersion::Version(version)) => RingRequest::DeleteIf { version, name },
        Some(ExpectedVersion::Nothing) => return Ok(false),
    };
    match store.ask(request).await {
        Err(error) if error.code == NO_KEY => Ok(false),
        deleted => deleted.map(|_| true),
    }
}

pub(super) async fn delete(store: &Store, request: &S3Request) -> S3Result<Response> {
    let object = request.object()?;
    store.check(Right::Write, object.name.as_str())?;
    let deleted = delete_file(store, object.name.clone(), conditions::expected(store, request, &object).await?).await;
    if !conditions::explain_conflict(store, request, &object, deleted).await? {
        store.check_exists(&object.bucket).await?;
    }
    Ok(empty(StatusCode::NO_CONTENT))
}

/// Returns the key of one object of a request, and the ETag that it must have.
fn object_to_delete(object: &Element) -> S3Result<(String, Option<String>)> {
    object.check_children(|name| ["Key", "ETag", "VersionId"].contains(&name))?;
    if object.text_of("VersionId")?.is_some_and(|version| !["", "null"].contains(&version)) {
        return Err(S3Error::unsupported("versions"));
    }
    let key = object.text_of("Key")?.ok_or_else(|| malformed("an object has no key"))?;
    // The answer repeats each key, so an overlong key would inflate it.
    if key.len() > NAME_BYTES_MAX {
        return Err(S3Error::bad("KeyTooLongError", format!("a key has more than {NAME_BYTES_MAX} bytes")));
    }
    Ok((key.into(), object.text_of("ETag")?.map(|tag| tag.trim_matches('"').into())))
}

async fn delete_one_of_many(store: Store, bucket: Bucket, key: String, tag: Option<String>) -> S3Result<()> {
    let name = bucket.object(&key)?.name;
    store.check(Right::Write, name.as_str())?;
    let _turn = DELETE_PERMITS.acquire().await;
    let Some(tag) = tag else { return delete_file(&store, name, None).await.map(drop) };
    let file = store.find(&name).await?.ok_or_else(S3Error::no_key)?;
    if tag != "*" && etag(&file).trim_matches('"') != tag {
        return Err(S3Error::failed_condition());
    }
    let deleted = delete_file(&store, name, Some(ExpectedVersion::Version(file.version))).await;
    deleted.map(drop).map_err(|error| if error.code == CONFLICT { S3Error::failed_condition() } else { error })
}

/// Deletes the objects independently of each other, and reports the result of each. A failure of the ring fails the
/// whole request.
pub(super) async fn delete_many(store: &Store, bucket: &Bucket, incoming: Incoming<'_>) -> S3Result<Response> {
    store.check_within(Right::Write, bucket)?;
    let root = incoming.xml("Delete").await?;
    root.check_children(|name| name == "Object" || name == "Quiet")?;
    let objects = root.all("Object").map(object_to_delete).collect::<S3Result<Vec<_>>>()?;
    let is_idle = root.text_of("Quiet")?.is_some_and(|quiet| quiet.trim().eq_ignore_ascii_case("true"));
    if !(1..=DELETES_MAX).contains(&objects.len()) {
        return Err(malformed(format!("it must name 1 to {DELETES_MAX} objects")));
    }
    store.check_exists(bucket).await?;
    let mut results = vec![Ok(()); objects.len()];
    let (mut waiting, mut running, mut may_go_on) = (objects.iter().cloned().enumerate(), JoinSet::new(), true);
    loop {
        // Stop after a server error. Without a majority, each further object would wait for seconds.
        while may_go_on
            && running.len() < PARALLEL_DELETES
            && let Some((at, (key, tag))) = waiting.next()
        {
            let deletion = delete_one_of_many(store.clone(), bucket.clone(), key, tag);
            running.spawn(async move { (at, deletion.await) });
        }
        let Some(ended) = running.join_next().await else { break };
        let (at, result) = ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()));
        may_go_on &= !result.as_ref().is_err_and(|error| error.status.is_server_error());
        results[at] = result;
    }
    // After a server error, fail the whole request. Clients retry a failed request, but many overlook the errors listed
    // in a response with status 200.
    if !may_go_on {
        let why = "the ring has failed, and only some objects may be deleted: repeat the request";
        return Err(S3Error { status: StatusCode::INTERNAL_SERVER_ERROR, code: "InternalError", message: why.into() });
    }
    let row = |((key, _), result): (&(String, _), S3Result<()>)| match result {
        Ok(()) => (!is_idle).then(|| Xml::new("Deleted").with("Key", key)),
        Err(error) => Some(Xml::new("Error").with("Key", key).with("Code", error.code).with("Message", error.message)),
    };
    Ok(of_xml(Xml::new("DeleteResult").with_all(objects.iter().zip(results).filter_map(row))))
}
