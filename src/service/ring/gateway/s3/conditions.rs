//! The conditions of reads and writes (RFC 9110, section 13).

use super::super::headers::{compare_time, matches_etag};
use super::error::{CONFLICT, NO_KEY, S3Error, S3Result};
use super::metadata::etag;
use super::request::{Object, S3Request};
use super::store::Store;
use crate::service::ring::catalog::Description;
use crate::service::ring::text::ExpectedVersion;
use std::cmp::Ordering;

/// Checks the conditions of a read, whose headers have this `prefix`. Returns whether the client's copy is current.
pub(super) fn is_unmodified(request: &S3Request, prefix: &str, file: &Description) -> S3Result<bool> {
    let matches = |name: &str| {
        let name = format!("{prefix}{name}");
        request.headers.contains_key(&name).then(|| matches_etag(&request.headers, &name, &etag(file)))
    };
    let is_older = |name: &str| {
        let order: Ordering = compare_time(file, &request.headers, &format!("{prefix}{name}"))?;
        // An undo restores the old modification time. So a file that was not written through S3 may have changed
        // although it is older than the given date.
        Some(order.is_eq() || order.is_lt() && file.labels.tag.is_some())
    };
    // An ETag condition takes precedence: the date is compared only if the corresponding ETag header is missing.
    if matches("if-match").or_else(|| is_older("if-unmodified-since")) == Some(false) {
        return Err(S3Error::failed_condition());
    }
    Ok(matches("if-none-match").or_else(|| is_older("if-modified-since")) == Some(true))
}

/// Checks the conditions of a write. Returns the checked version, which the log compares again.
pub(super) async fn expected(store: &Store, request: &S3Request, object: &Object) -> S3Result<Option<ExpectedVersion>> {
    if request.headers.contains_key("if-match") || request.headers.contains_key("if-none-match") {
        let found = store.find(&object.name).await?;
        store.or_no_bucket(&object.bucket, expected_of(request, found.as_ref())).await
    } else {
        Ok(None)
    }
}

/// Like [`expected`], for an object that was looked up already.
pub(super) fn expected_of(request: &S3Request, found: Option<&Description>) -> S3Result<Option<ExpectedVersion>> {
    let (headers, needs_object) = (&request.headers, request.headers.contains_key("if-match"));
    let Some(file) = found else {
        return if needs_object { Err(S3Error::no_key()) } else { Ok(Some(ExpectedVersion::Nothing)) };
    };
    if matches_etag(headers, "if-none-match", &etag(file))
        || needs_object && !matches_etag(headers, "if-match", &etag(file))
    {
        return Err(S3Error::failed_condition());
    }
    Ok(Some(ExpectedVersion::Version(file.version)))
}

/// Chooses the status of a write that the log has refused because the object has changed since the check. It is 412 if
/// the request's conditions fail now. Otherwise it is 409, and the client may repeat the write.
pub(super) async fn explain_conflict<T>(
    store: &Store,
    request: &S3Request,
    object: &Object,
    result: S3Result<T>,
) -> S3Result<T> {
    match result {
        Err(error) if error.code == CONFLICT && request.header("if-none-match") == Some("*") => {
            Err(S3Error::failed_condition())
        }
        Err(error) if [CONFLICT, NO_KEY].contains(&error.code) => {
            expected(store, request, object).await.and(Err(error))
        }
        result => result,
    }
}
