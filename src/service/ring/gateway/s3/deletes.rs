//! Deletes objects. The deletion of a missing object succeeds.

use super::conditions;
use super::error::{CONFLICT, NO_KEY, S3Error, S3Result};
use super::incoming::Incoming;
use super::metadata::etag;
use super::request::{Bucket, S3Request};
use super::response::{Response, empty, of_xml};
use super::store::Store;
use super::xml::{Element, Xml, malformed};
use crate::base::access_key::Right;
use crate::service::ring::name::{FileName, NAME_BYTES_MAX};
use crate::service::ring::text::{ExpectedVersion, RingRequest};
use hyper::StatusCode;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

/// Maximum number of objects in one request.
const OBJECTS_MAX: usize = 1000;
/// Number of objects that one request deletes in parallel.
const AT_ONCE: usize = 16;
/// Limits these deletions for all requests together. Each needs a connection, and a node takes only 200.
static TURNS: Semaphore = Semaphore::const_new(32);

/// Deletes a file if it is as `expected`. Returns whether there was one.
async fn delete(store: &Store, name: FileName, expected: Option<ExpectedVersion>) -> S3Result<bool> {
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

pub(super) async fn one(store: &Store, request: &S3Request) -> S3Result<Response> {
    let object = request.object()?;
    store.check(Right::Write, object.name.as_str())?;
    let deleted = delete(store, object.name.clone(), conditions::expected(store, request, &object).await?).await;
    if !conditions::decided(store, request, &object, deleted).await? {
        store.check_exists(&object.bucket).await?;
    }
    Ok(empty(StatusCode::NO_CONTENT))
}

/// Returns the key of one object of a request, and the ETag that it must have.
fn wanted(object: &Element) -> S3Result<(String, Option<String>)> {
    object.check_children(|name| ["Key", "ETag", "VersionId"].contains(&name))?;
    if object.text_of("VersionId")?.is_some_and(|version| !["", "null"].contains(&version)) {
        return Err(S3Error::unsupported("versions"));
    }
    let key = object.text_of("Key")?.ok_or_else(|| malformed("an object has no key"))?;
    // The answer repeats each key.
    if key.len() > NAME_BYTES_MAX {
        return Err(S3Error::bad("KeyTooLongError", format!("a key has more than {NAME_BYTES_MAX} bytes")));
    }
    Ok((key.into(), object.text_of("ETag")?.map(|tag| tag.trim_matches('"').into())))
}

async fn one_of_many(store: Store, bucket: Bucket, key: String, tag: Option<String>) -> S3Result<()> {
    let name = bucket.object(&key)?.name;
    store.check(Right::Write, name.as_str())?;
    let _turn = TURNS.acquire().await;
    let Some(tag) = tag else { return delete(&store, name, None).await.map(drop) };
    let file = store.find(&name).await?.ok_or_else(S3Error::no_key)?;
    if tag != "*" && etag(&file).trim_matches('"') != tag {
        return Err(S3Error::failed_condition());
    }
    let deleted = delete(&store, name, Some(ExpectedVersion::Version(file.version))).await;
    deleted.map(drop).map_err(|error| if error.code == CONFLICT { S3Error::failed_condition() } else { error })
}

/// Deletes each object by itself, and reports each result. A failure of the ring fails the whole request.
pub(super) async fn many(store: &Store, bucket: &Bucket, incoming: Incoming<'_>) -> S3Result<Response> {
    store.check_within(Right::Write, bucket)?;
    let root = incoming.xml("Delete").await?;
    root.check_children(|name| name == "Object" || name == "Quiet")?;
    let objects = root.all("Object").map(wanted).collect::<S3Result<Vec<_>>>()?;
    let is_quiet = root.text_of("Quiet")?.is_some_and(|quiet| quiet.trim().eq_ignore_ascii_case("true"));
    if !(1..=OBJECTS_MAX).contains(&objects.len()) {
        return Err(malformed(format!("it must name 1 to {OBJECTS_MAX} objects")));
    }
    store.check_exists(bucket).await?;
    let mut results = vec![Ok(()); objects.len()];
    let (mut waiting, mut running, mut may_go_on) = (objects.iter().cloned().enumerate(), JoinSet::new(), true);
    loop {
        // Without a majority, each further object would wait for seconds.
        while may_go_on
            && running.len() < AT_ONCE
            && let Some((at, (key, tag))) = waiting.next()
        {
            let deletion = one_of_many(store.clone(), bucket.clone(), key, tag);
            running.spawn(async move { (at, deletion.await) });
        }
        let Some(ended) = running.join_next().await else { break };
        let (at, result) = ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()));
        may_go_on &= !result.as_ref().is_err_and(|error| error.status.is_server_error());
        results[at] = result;
    }
    // Clients repeat a request that has failed, but many overlook the errors inside a success.
    if !may_go_on {
        let why = "the ring has failed, and only some objects may be deleted: repeat the request";
        return Err(S3Error { status: StatusCode::INTERNAL_SERVER_ERROR, code: "InternalError", message: why.into() });
    }
    let row = |((key, _), result): (&(String, _), S3Result<()>)| match result {
        Ok(()) => (!is_quiet).then(|| Xml::new("Deleted").with("Key", key)),
        Err(error) => Some(Xml::new("Error").with("Key", key).with("Code", error.code).with("Message", error.message)),
    };
    Ok(of_xml(Xml::new("DeleteResult").with_all(objects.iter().zip(results).filter_map(row))))
}
