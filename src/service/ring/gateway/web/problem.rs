//! Error responses in JSON.

use super::super::bodies::{ResponseBody, json};
use crate::base::error::Effect;
use crate::base::error::texts::Cause;
use crate::service::ring::text::ClientError;
use crate::service::ring::text::reply::ErrorCode;
use crate::web::server::auth::AccessError;
use crate::web::server::meaning::OtherMeaning;
use hyper::{Response, StatusCode, header};
use serde_json::json;

pub(super) type HttpResult = Result<Response<ResponseBody>, GatewayProblem>;

#[derive(Debug)]
pub(super) struct GatewayProblem {
    status: StatusCode,
    code: &'static str,
    message: String,
    state: Effect,
    /// File size in bytes, for an unsatisfiable range.
    size: Option<u64>,
}

impl GatewayProblem {
    /// Creates the error for a request that had no effect.
    pub(super) fn new(status: StatusCode, code: &'static str, message: impl Into<String>) -> Self {
        GatewayProblem { status, code, message: message.into(), state: Effect::NotDone, size: None }
    }

    pub(super) fn range(size: u64) -> Self {
        let message = format!("the range is not in the file, which has {size} bytes");
        GatewayProblem { size: Some(size), ..GatewayProblem::new(StatusCode::RANGE_NOT_SATISFIABLE, "range", message) }
    }

    /// Adapts the problem for a client with an access key. A node's refusal then concerns that key, and not the
    /// gateway's token.
    pub(super) fn of_key(self) -> Self {
        match self.code {
            "auth" => GatewayProblem { status: StatusCode::FORBIDDEN, code: "forbidden", ..self },
            // The key passed the first check, but was removed before this request opened a further connection to a
            // node.
            "unavailable" if Cause::AccessKeyUnknown.is_in(&self.message) => AccessError::WrongKey.into(),
            _ => self,
        }
    }

    pub(super) fn into_response(self) -> Response<ResponseBody> {
        let GatewayProblem { status, code, message, state, size } = self;
        let mut response = json(status, &json!({ "code": code, "message": message, "state": state }));
        let headers = response.headers_mut();
        let mut insert = |name, value: &str| {
            if let Ok(value) = value.parse() {
                headers.insert(name, value);
            }
        };
        match status {
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => insert(header::RETRY_AFTER, "1"),
            StatusCode::UNAUTHORIZED => insert(header::WWW_AUTHENTICATE, "Bearer"),
            StatusCode::RANGE_NOT_SATISFIABLE => {
                insert(header::CONTENT_RANGE, &format!("bytes */{}", size.unwrap_or(0)));
            }
            _ => {}
        }
        response
    }
}

impl From<AccessError> for GatewayProblem {
    fn from(denial: AccessError) -> Self {
        let (status, code) = denial.status();
        let origin =
            if denial == AccessError::Browser { "; a web page needs --allow-origin at the gateway" } else { "" };
        GatewayProblem::new(status, code, format!("{denial}: {}{origin}", denial.hint()))
    }
}

impl From<OtherMeaning> for GatewayProblem {
    fn from(OtherMeaning { status, code, cause, remedy }: OtherMeaning) -> Self {
        GatewayProblem::new(status, code, format!("{cause}: {remedy}"))
    }
}

impl From<ClientError> for GatewayProblem {
    fn from(failure: ClientError) -> Self {
        if failure.effect() == Effect::Unknown {
            let message = format!("whether it was done is not known: {failure}");
            return GatewayProblem {
                state: Effect::Unknown,
                ..GatewayProblem::new(StatusCode::GATEWAY_TIMEOUT, "unknown", message)
            };
        }
        let (status, code) = match (&failure, failure.code()) {
            (ClientError::Local(_), _) => (StatusCode::BAD_REQUEST, "request"),
            (_, Some(ErrorCode::NotFound)) => (StatusCode::NOT_FOUND, "no_file"),
            (_, Some(ErrorCode::Conflict)) => (StatusCode::PRECONDITION_FAILED, "conflict"),
            (_, Some(ErrorCode::Full)) => (StatusCode::INSUFFICIENT_STORAGE, "full"),
            (_, Some(ErrorCode::Range)) => (StatusCode::RANGE_NOT_SATISFIABLE, "range"),
            (_, Some(ErrorCode::Auth)) => (StatusCode::BAD_GATEWAY, "auth"),
            (_, Some(ErrorCode::Busy)) => (StatusCode::SERVICE_UNAVAILABLE, "busy"),
            (ClientError::Refused(_), None) => (StatusCode::BAD_REQUEST, "refused"),
            (ClientError::Changed, _) => (StatusCode::CONFLICT, "changed"),
            _ => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
        };
        GatewayProblem::new(status, code, failure.to_string())
    }
}
