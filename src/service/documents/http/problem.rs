//! Error responses, as JSON: `{"code", "message", "state", "hint"}`.

use crate::base::connection_limit::NoRoom;
use crate::base::error::texts::Cause;
use crate::base::error::{Effect, ErrorKind};
use crate::service::documents::query::QueryError;
use crate::service::documents::{DocumentError, StoreError};
use crate::web::server::auth::AccessError;
use crate::web::server::meaning::OtherMeaning;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The code for a numbered key whose outcome is forgotten. Asking again cannot tell more.
pub(super) const SUPERSEDED: &str = "key_superseded";
/// The code for a request that has found no room for its body or its response, or in the store.
pub(super) const BUSY: &str = "busy";

/// The error of a failed request.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Problem {
    /// Machine-readable error code.
    pub code: String,
    /// Human-readable description of the error.
    pub message: String,
    /// Whether the request took effect.
    pub state: Effect,
    /// Advice on how to fix the error.
    pub hint: String,
    /// Position of the failed write in its batch, counted from 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub write: Option<usize>,
    /// The HTTP status code.
    #[serde(default)]
    pub status: u16,
}

impl Problem {
    /// Creates an error for a request that had no effect.
    pub(super) fn new(status: StatusCode, code: &str, message: impl fmt::Display, hint: impl Into<String>) -> Self {
        Problem {
            code: code.into(),
            message: message.to_string(),
            state: Effect::NotDone,
            hint: hint.into(),
            write: None,
            status: status.as_u16(),
        }
    }

    /// Returns whether the request took effect.
    pub fn effect(&self) -> Effect {
        self.state
    }

    /// Returns whether the request has timed out while the store was building its unique index.
    pub(crate) fn is_index_still_building(&self) -> bool {
        Cause::IndexStillBuilding.is_in(&self.message)
    }

    /// Creates a 400 error for an invalid request.
    pub(super) fn bad(code: &str, message: impl fmt::Display) -> Self {
        Problem::new(StatusCode::BAD_REQUEST, code, message, "see /v1/openapi.json for the request format")
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = match self.state {
            Effect::Done => "done",
            Effect::NotDone => "not done",
            Effect::Unknown => "unknown whether done",
        };
        write!(f, "{} ({state})", self.message)?;
        if let Some(write) = self.write {
            write!(f, ", write {write} of the batch")?;
        }
        if self.hint.is_empty() { Ok(()) } else { write!(f, ": {}", self.hint) }
    }
}

impl std::error::Error for Problem {}

/// Returns the HTTP status and the hint for a store error.
fn of_refusal(why: &StoreError) -> (StatusCode, &'static str) {
    match why {
        StoreError::NoCollection(_) => (
            StatusCode::NOT_FOUND,
            "`nodewright docs create NAME`, the option --create of `add` and `import`, or PUT /v1/collections/NAME creates it",
        ),
        StoreError::NoDocument { .. } | StoreError::NoIndex { .. } => (StatusCode::NOT_FOUND, "check the name"),
        StoreError::Exists { .. } | StoreError::Unique { .. } | StoreError::Differs(_) => {
            (StatusCode::CONFLICT, "read what is there, then decide")
        }
        StoreError::Duplicates { .. } => (StatusCode::CONFLICT, "read the two documents, then decide"),
        StoreError::Outdated(_) | StoreError::Interrupted => {
            (StatusCode::CONFLICT, "send it again with a new key, here or at another node")
        }
        StoreError::Work { .. } => (StatusCode::UNPROCESSABLE_ENTITY, "create an index, or split the request"),
        StoreError::Revision { .. } => {
            (StatusCode::PRECONDITION_FAILED, "read the document again, and repeat with its revision")
        }
        StoreError::Full { .. } => {
            (StatusCode::INSUFFICIENT_STORAGE, "make room, then send it again; an idempotency key must be a new one")
        }
        StoreError::Patch { .. } => {
            (StatusCode::UNPROCESSABLE_ENTITY, "read the document, and write a patch that fits it")
        }
        StoreError::TooMany { .. } => (StatusCode::PAYLOAD_TOO_LARGE, "split it"),
        StoreError::TooManyMatches { .. } => {
            (StatusCode::PAYLOAD_TOO_LARGE, "send \"batches\":true, then each answer's 'next' as 'after'")
        }
        StoreError::Memory { .. } | StoreError::IndexEntries { .. } | StoreError::IndexRefused(_) => {
            (StatusCode::UNPROCESSABLE_ENTITY, "nothing was changed")
        }
        StoreError::Scan { fix, .. } if Cause::BoundCanBeRaised.is_in(fix) => (
            StatusCode::UNPROCESSABLE_ENTITY,
            "the bound of a query is 'max_examined', or --max-examined in the command",
        ),
        StoreError::Scan { .. } => (StatusCode::UNPROCESSABLE_ENTITY, "`nodewright docs index` creates an index"),
        StoreError::CursorExpired { .. } => (StatusCode::GONE, "start again without a cursor"),
        StoreError::CursorForeign(_) => (StatusCode::BAD_REQUEST, "start again without a cursor"),
        StoreError::KeyReused => (StatusCode::UNPROCESSABLE_ENTITY, "send the request again with a new key"),
        StoreError::Unreadable => (StatusCode::INTERNAL_SERVER_ERROR, "bring all nodes to one version"),
        _ => (StatusCode::BAD_REQUEST, "correct it; nothing was changed"),
    }
}

impl From<DocumentError> for Problem {
    fn from(error: DocumentError) -> Self {
        let (state, kind) = (error.effect(), error.kind());
        let (status, code, hint, write) = match &error {
            DocumentError::Refused { step, why, .. } => {
                let (status, hint) = of_refusal(why);
                (status, why.code(), hint, Some(*step).filter(|step| *step > 0))
            }
            DocumentError::NotDone(_) if kind == ErrorKind::NoSpace => (
                StatusCode::INSUFFICIENT_STORAGE,
                "disk_full",
                "keep the idempotency key: an earlier attempt may be done",
                None,
            ),
            DocumentError::NotDone(_) if kind == ErrorKind::ReplicaDisabled => (
                StatusCode::SERVICE_UNAVAILABLE,
                "unavailable",
                "ask another node; `nodewright status` shows them",
                None,
            ),
            DocumentError::NotDone(_) if kind == ErrorKind::TimedOut => {
                let hint = "a slow query needs an index, or more time (--timeout, or 'within'); in a cluster, also check \
                            that a majority of the nodes is up and connected";
                (StatusCode::SERVICE_UNAVAILABLE, "unavailable", hint, None)
            }
            DocumentError::Overloaded(_) => {
                (StatusCode::SERVICE_UNAVAILABLE, BUSY, "try again later, or ask another node", None)
            }
            DocumentError::NotDone(_) => {
                let hint = "ask again, here or at another node: a majority of the nodes must be up and connected";
                (StatusCode::SERVICE_UNAVAILABLE, "unavailable", hint, None)
            }
            DocumentError::Done(_) => {
                let hint = "do not repeat the write; read its documents, or ask GET /v1/outcome/KEY if it had an idempotency key";
                (StatusCode::INTERNAL_SERVER_ERROR, "answer_lost", hint, None)
            }
            DocumentError::Unknown(_) if kind == ErrorKind::KeySuperseded => {
                (StatusCode::CONFLICT, SUPERSEDED, "", None)
            }
            DocumentError::Unknown(_) => {
                let hint = "repeat it with the same idempotency key, or GET /v1/outcome/KEY; without a key read before you repeat";
                (StatusCode::GATEWAY_TIMEOUT, "unknown", hint, None)
            }
        };
        let message = match &error {
            DocumentError::Refused { why, .. } => why.to_string(),
            DocumentError::Overloaded(why) => format!("the node is overloaded: {why}"),
            DocumentError::NotDone(why) | DocumentError::Done(why) | DocumentError::Unknown(why) => why.clone(),
        };
        Problem { state, write, ..Problem::new(status, code, message, hint) }
    }
}

impl From<NoRoom> for Problem {
    fn from(_: NoRoom) -> Self {
        let why = "too many other requests are being answered: nothing was done";
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, "connections", why, "try again, or ask another node")
    }
}

impl From<AccessError> for Problem {
    fn from(stranger: AccessError) -> Self {
        let (status, code) = stranger.status();
        Problem::new(status, code, stranger.to_string(), stranger.hint())
    }
}

impl From<OtherMeaning> for Problem {
    fn from(OtherMeaning { status, code, cause, remedy }: OtherMeaning) -> Self {
        Problem::new(status, code, cause, remedy)
    }
}

impl From<StoreError> for Problem {
    fn from(why: StoreError) -> Self {
        DocumentError::refused(why).into()
    }
}

impl From<QueryError> for Problem {
    fn from(error: QueryError) -> Self {
        StoreError::from(error).into()
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let body = serde_json::to_vec(&self).unwrap_or_default(); // plain values cannot fail
        let mut response = (status, [(header::CONTENT_TYPE, "application/json")], body).into_response();
        let retry = match status {
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => Some("1"),
            _ => None,
        };
        if let Some(after) = retry {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static(after));
        }
        if status == StatusCode::UNAUTHORIZED {
            response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }
}
