//! Creates, lists and deletes buckets.

use super::super::headers::set;
use super::error::{CONFLICT, NO_KEY, S3Error, S3Result};
use super::incoming::Incoming;
use super::request::{Bucket, ROOT, S3Request};
use super::response::{Response, empty, of_xml, owner, timestamp};
use super::store::Store;
use super::xml::Xml;
use crate::base::access_key::Right;
use crate::service::ring::catalog::ListEntry;
use crate::service::ring::text::json::JsonRequest;
use crate::service::ring::text::{ExpectedVersion, RingRequest};
use hyper::{StatusCode, header};

/// Maximum number of buckets in one answer.
const LISTED_MAX: usize = 10_000;

/// Lists the buckets in which the key may read anything.
pub(super) async fn list(store: &Store, request: &S3Request) -> S3Result<Response> {
    let (limit, prefix) = (request.number("max-buckets")?.unwrap_or(LISTED_MAX), request.parameter("prefix"));
    let mut after = request.parameter("continuation-token").map(|name| format!("{ROOT}{name}/")).unwrap_or_default();
    let (mut buckets, mut has_more, limit) = (Vec::new(), true, limit.clamp(1, LISTED_MAX));
    while has_more && buckets.len() <= limit {
        let rows;
        (rows, has_more) = store.folders(ROOT.into(), after.clone()).await?;
        for row in rows {
            after = match row {
                ListEntry::File(name, _) => name.into(),
                ListEntry::Folder(folder) => folder,
            };
            let name = after.strip_prefix(ROOT).and_then(|name| name.strip_suffix('/'));
            let bucket = name.filter(|name| name.starts_with(prefix.unwrap_or_default())).map(Bucket::new);
            buckets.extend(bucket.and_then(Result::ok).filter(|it| store.check_within(Right::Read, it).is_ok()));
        }
    }
    let mut rows = Vec::new();
    for bucket in buckets.iter().take(limit) {
        let row = |ms| Xml::new("Bucket").with("Name", bucket.name()).with("CreationDate", timestamp(ms));
        rows.extend(store.created(bucket).await?.map(row));
    }
    let next = (buckets.len() > limit).then(|| buckets[limit - 1].name());
    let xml = Xml::new("ListAllMyBucketsResult").with_all([owner("Owner"), Xml::new("Buckets").with_all(rows)]);
    Ok(of_xml(xml.with_any("ContinuationToken", next).with_any("Prefix", prefix)))
}

pub(super) async fn create(store: &Store, bucket: &Bucket, incoming: Incoming<'_>) -> S3Result<Response> {
    store.check_within(Right::Write, bucket)?;
    if incoming.size() > 0 {
        // Every region is this one.
        incoming.xml("CreateBucketConfiguration").await?.check_children(|name| name == "LocationConstraint")?;
    }
    let exists = || S3Error::new(StatusCode::CONFLICT, "BucketAlreadyOwnedByYou", "the bucket exists");
    // Clients create their bucket before a write. They accept this answer, also with a key for a part of the bucket.
    if store.check(Right::Write, bucket.folder().as_str()).is_err() && store.created(bucket).await?.is_some() {
        return Err(exists());
    }
    match store.ask(RingRequest::push(bucket.folder().clone(), Some(0), Some(ExpectedVersion::Nothing))).await {
        Err(error) if error.code == CONFLICT => return Err(exists()),
        stored => stored?,
    };
    let mut response = empty(StatusCode::OK);
    set(response.headers_mut(), header::LOCATION, format!("/{}", bucket.name()));
    Ok(response)
}

pub(super) async fn delete(store: &Store, bucket: &Bucket) -> S3Result<Response> {
    match store.call(JsonRequest::DeleteFolder(bucket.folder().clone())).await {
        Err(error) if error.code == NO_KEY => Err(S3Error::no_bucket()),
        deleted => deleted.map(|_| empty(StatusCode::NO_CONTENT)),
    }
}

pub(super) async fn head(store: &Store, bucket: &Bucket) -> S3Result<Response> {
    store.check_exists(bucket).await.map(|()| empty(StatusCode::OK))
}

/// Answers for a setting that no bucket has: the empty element means the default.
pub(super) async fn default_setting(store: &Store, bucket: &Bucket, element: &'static str) -> S3Result<Response> {
    store.check_exists(bucket).await.map(|()| of_xml(Xml::new(element)))
}
