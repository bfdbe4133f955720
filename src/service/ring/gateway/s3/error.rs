//! Errors, with the codes that S3 clients know.

use crate::base::error::Effect;
use crate::base::error::texts::Cause;
use crate::service::ring::text::ClientError;
use crate::service::ring::text::reply::ErrorCode;
use hyper::StatusCode;
use std::fmt::Display;

pub(super) type S3Result<T> = Result<T, S3Error>;

/// The codes that this server's own code compares, in order to retry or to refine an error.
const NO_BUCKET: &str = "NoSuchBucket";
pub(super) const NO_KEY: &str = "NoSuchKey";
pub(super) const NO_UPLOAD: &str = "NoSuchUpload";
pub(super) const BAD_RANGE: &str = "InvalidRange";
/// The object changed between the check of a condition and the write.
pub(super) const CONFLICT: &str = "ConditionalRequestConflict";
/// The data changed during the request. The client may repeat the request.
pub(super) const ABORTED: &str = "OperationAborted";

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct S3Error {
    pub(super) status: StatusCode,
    pub(super) code: &'static str,
    pub(super) message: String,
}

impl S3Error {
    /// Creates the error of a request that has changed nothing.
    pub(super) fn new(status: StatusCode, code: &'static str, why: impl Display) -> Self {
        S3Error { status, code, message: format!("{why} (nothing was done)") }
    }

    pub(super) fn bad(code: &'static str, why: impl Display) -> Self {
        S3Error::new(StatusCode::BAD_REQUEST, code, why)
    }

    pub(super) fn argument(why: impl Display) -> Self {
        S3Error::bad("InvalidArgument", why)
    }

    pub(super) fn forbidden(code: &'static str, why: impl Display) -> Self {
        S3Error::new(StatusCode::FORBIDDEN, code, why)
    }

    pub(super) fn denied(why: impl Display) -> Self {
        S3Error::forbidden("AccessDenied", why)
    }

    pub(super) fn unsupported(what: impl Display) -> Self {
        S3Error::new(StatusCode::NOT_IMPLEMENTED, "NotImplemented", format!("this server does not offer {what}"))
    }

    pub(super) fn unavailable(why: impl Display) -> Self {
        S3Error::new(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", why)
    }

    pub(super) fn no_bucket() -> Self {
        S3Error::new(StatusCode::NOT_FOUND, NO_BUCKET, "the bucket does not exist: create it first")
    }

    pub(super) fn no_key() -> Self {
        S3Error::new(StatusCode::NOT_FOUND, NO_KEY, "the bucket has no object with this key")
    }

    pub(super) fn no_upload() -> Self {
        let why = "this key has no such upload: it was completed or aborted, or got no part for seven days";
        S3Error::new(StatusCode::NOT_FOUND, NO_UPLOAD, why)
    }

    pub(super) fn failed_condition() -> Self {
        S3Error::new(StatusCode::PRECONDITION_FAILED, "PreconditionFailed", "the object does not meet the condition")
    }
}

impl From<ClientError> for S3Error {
    fn from(error: ClientError) -> Self {
        let text = if let ClientError::Refused(why) = &error { why.text.as_str() } else { "" };
        let is = |cause: Cause| cause.is_in(text);
        let (status, code) = match (&error, error.code()) {
            // A denial quotes a name that the client chose, and `effect` searches the error's text. So match denials
            // first: no name may make one look like an unknown outcome.
            (ClientError::Denied(_), _) | (_, Some(ErrorCode::Auth)) => (StatusCode::FORBIDDEN, "AccessDenied"),
            _ if error.effect() == Effect::Unknown => (StatusCode::INTERNAL_SERVER_ERROR, "InternalError"),
            _ if is(Cause::NoFolder) => return S3Error::no_bucket(),
            _ if is(Cause::NoUpload) => return S3Error::no_upload(),
            _ if is(Cause::FolderNotEmpty) => (StatusCode::CONFLICT, "BucketNotEmpty"),
            _ if is(Cause::FileOutdated) => (StatusCode::SERVICE_UNAVAILABLE, ABORTED),
            (_, Some(ErrorCode::NotFound)) => return S3Error::no_key(),
            (_, Some(ErrorCode::Conflict)) => (StatusCode::CONFLICT, CONFLICT),
            (_, Some(ErrorCode::Full)) => (StatusCode::INSUFFICIENT_STORAGE, "InsufficientStorage"),
            (_, Some(ErrorCode::Range)) => (StatusCode::RANGE_NOT_SATISFIABLE, BAD_RANGE),
            (_, Some(ErrorCode::Busy)) => (StatusCode::SERVICE_UNAVAILABLE, "SlowDown"),
            (ClientError::Changed, _) => (StatusCode::SERVICE_UNAVAILABLE, ABORTED),
            (ClientError::Local(why), _) => return S3Error::bad("IncompleteBody", why),
            (ClientError::Refused(_), None) if is(Cause::TooLong) => (StatusCode::BAD_REQUEST, "EntityTooLarge"),
            (ClientError::Refused(_), None) => (StatusCode::BAD_REQUEST, "InvalidRequest"),
            _ => (StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable"),
        };
        S3Error { status, code, message: error.to_string() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::ring::catalog::Refusal;
    use crate::service::ring::text::reply::{error_with_code, refused};

    #[test]
    fn only_an_unknown_outcome_gets_status_500() {
        let status = |error: ClientError| S3Error::from(error).status.as_u16();
        let broken = |effect| ClientError::Broken { cause: String::new(), effect };
        assert_eq!([Effect::Unknown, Effect::NotDone].map(broken).map(status), [500, 503]);
        let refusals = [Refusal::NoFolder, Refusal::NotEmpty, Refusal::Full { held: 1, budget: 1 }, Refusal::PushEnded];
        assert_eq!(refusals.map(|why| status(refused(&why).into())), [404, 409, 507, 503]);
        assert_eq!(status(error_with_code(ErrorCode::Auth, "no right for 'not known whether'").into()), 403);
    }
}
