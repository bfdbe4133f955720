//! The operations on buckets: create, list and delete them, and list their objects.

use super::super::headers::set;
use super::error::{CONFLICT, NO_KEY, S3Error, S3Result};
use super::metadata::etag;
use super::payload::Incoming;
use super::request::{Bucket, ROOT, S3Request, encoded_path};
use super::response::{Response, empty, of_xml, owner, timestamp};
use super::store::Store;
use super::xml::Xml;
use crate::base::access_key::Right;
use crate::service::ring::catalog::ListEntry;
use crate::service::ring::name::NAME_BYTES_MAX;
use crate::service::ring::text::json::JsonRequest;
use crate::service::ring::text::{ExpectedVersion, RingRequest};
use data_encoding::BASE64URL_NOPAD;
use hyper::{StatusCode, header};

/// Maximum number of buckets in one answer.
const LISTED_MAX: usize = 10_000;
/// Maximum number of rows in one answer.
pub(super) const ROWS_MAX: u32 = 1000;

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
        // Any region is accepted, and ignored.
        incoming.xml("CreateBucketConfiguration").await?.check_children(|name| name == "LocationConstraint")?;
    }
    let exists = || S3Error::new(StatusCode::CONFLICT, "BucketAlreadyOwnedByYou", "the bucket exists");
    // Many clients create their bucket before a write, and accept "it exists". A key for only a part of the bucket gets
    // this answer too, instead of a refusal.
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

/// Answers the query for a bucket setting that this server does not have. In S3, an empty element means the default.
pub(super) async fn default_setting(store: &Store, bucket: &Bucket, element: &'static str) -> S3Result<Response> {
    store.check_exists(bucket).await.map(|()| of_xml(Xml::new(element)))
}

/// What the lists of objects and of uploads share.
pub(super) struct ListOptions<'r> {
    pub(super) bucket: Bucket,
    pub(super) prefix: &'r str,
    pub(super) delimiter: &'r str,
    pub(super) limit: u32,
    is_encoded: bool,
}

/// Returns a parameter that is a key or a part of one. A missing one is empty.
pub(super) fn key_parameter<'r>(request: &'r S3Request, name: &str) -> S3Result<&'r str> {
    let text = Some(request.parameter(name).unwrap_or_default()).filter(|text| text.len() <= NAME_BYTES_MAX);
    text.ok_or_else(|| S3Error::argument(format!("{name} has more than {NAME_BYTES_MAX} bytes")))
}

impl<'r> ListOptions<'r> {
    /// `limit` names the parameter for the number of rows.
    pub(super) fn of(request: &'r S3Request, limit: &str) -> S3Result<Self> {
        let is_encoded = match request.parameter("encoding-type") {
            None | Some("") => false,
            Some("url") => true,
            Some(_) => return Err(S3Error::argument("encoding-type can only be url")),
        };
        Ok(ListOptions {
            bucket: request.bucket()?,
            prefix: key_parameter(request, "prefix")?,
            delimiter: key_parameter(request, "delimiter")?,
            limit: request.number(limit)?.unwrap_or(ROWS_MAX).min(ROWS_MAX),
            is_encoded,
        })
    }

    /// Returns the name in the ring of a key, or of the start of one.
    pub(super) fn name_of(&self, key: &str) -> String {
        format!("{}{key}", self.bucket.folder())
    }

    /// Returns a key in the encoding that the client wants.
    pub(super) fn shown(&self, key: &str) -> String {
        if self.is_encoded { encoded_path(key) } else { key.into() }
    }

    /// Returns the row for a common prefix.
    pub(super) fn folder_row(&self, key: &str) -> Xml {
        Xml::new("CommonPrefixes").with("Prefix", self.shown(key))
    }

    /// Adds the request's prefix, delimiter and encoding to a response, because S3 echoes them.
    pub(super) fn repeated_in(&self, xml: Xml) -> Xml {
        xml.with("Prefix", self.shown(self.prefix))
            .with_any("Delimiter", (!self.delimiter.is_empty()).then(|| self.shown(self.delimiter)))
            .with_any("EncodingType", self.is_encoded.then_some("url"))
    }
}

/// Returns the rows of one page, and the last key if more follow.
async fn page(
    store: &Store,
    options: &ListOptions<'_>,
    after: &str,
    has_owner: bool,
) -> S3Result<(Vec<Xml>, Option<String>)> {
    let ListOptions { bucket, prefix, delimiter, limit, .. } = options;
    // An empty `after` becomes the name of the bucket's folder. So the list skips the empty file of that name, which
    // marks the bucket and is not an object.
    let (prefix, after) = (options.name_of(prefix), options.name_of(after));
    let (rows, has_more) =
        store.list(JsonRequest::List { prefix, after, delimiter: (*delimiter).into(), limit: *limit }).await?;
    if rows.is_empty() {
        store.check_exists(bucket).await?;
    }
    let (mut objects, mut folders, mut last) = (Vec::new(), Vec::new(), None);
    for row in &rows {
        match row {
            ListEntry::Folder(name) => folders.push(options.folder_row(last.insert(bucket.key_in(name)))),
            ListEntry::File(name, file) => objects.push(
                Xml::new("Contents")
                    .with("Key", options.shown(last.insert(bucket.key_in(name.as_str()))))
                    .with("LastModified", timestamp(file.mtime_ms))
                    .with("ETag", etag(file))
                    .with("Size", file.size)
                    .with_all(has_owner.then(|| owner("Owner")))
                    .with("StorageClass", "STANDARD"),
            ),
        }
    }
    objects.append(&mut folders);
    Ok((objects, last.filter(|_| has_more).map(String::from)))
}

fn list_result(options: &ListOptions<'_>, next: Option<&str>) -> Xml {
    let xml = Xml::new("ListBucketResult").with("Name", options.bucket.name());
    options.repeated_in(xml).with("MaxKeys", options.limit).with("IsTruncated", next.is_some())
}

pub(super) async fn list_objects(store: &Store, request: &S3Request) -> S3Result<Response> {
    let (options, marker) = (ListOptions::of(request, "max-keys")?, key_parameter(request, "marker")?);
    let (rows, next) = page(store, &options, marker, true).await?;
    let xml = list_result(&options, next.as_deref()).with("Marker", options.shown(marker));
    Ok(of_xml(xml.with_any("NextMarker", next.map(|key| options.shown(&key))).with_all(rows)))
}

pub(super) async fn list_objects_v2(store: &Store, request: &S3Request) -> S3Result<Response> {
    let (options, start) = (ListOptions::of(request, "max-keys")?, key_parameter(request, "start-after")?);
    let token = request.parameter("continuation-token").filter(|token| !token.is_empty());
    let key_in = |token: &str| {
        let key = BASE64URL_NOPAD.decode(token.as_bytes()).ok().and_then(|key| String::from_utf8(key).ok());
        key.filter(|key| key.len() <= NAME_BYTES_MAX).ok_or_else(|| S3Error::argument("no list has given this token"))
    };
    let after = token.map(key_in).transpose()?.unwrap_or_else(|| start.into());
    let (rows, next) = page(store, &options, &after, request.parameter("fetch-owner") == Some("true")).await?;
    let xml = list_result(&options, next.as_deref())
        .with("KeyCount", rows.len())
        .with_any("StartAfter", (!start.is_empty()).then(|| options.shown(start)))
        .with_any("ContinuationToken", token)
        .with_any("NextContinuationToken", next.map(|key| BASE64URL_NOPAD.encode(key.as_bytes())));
    Ok(of_xml(xml.with_all(rows)))
}
