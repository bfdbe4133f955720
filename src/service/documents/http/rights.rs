//! Who has sent a request, and what each route demands of an access key.

use super::problem::Problem;
use crate::base::access_key::{AccessKey, Need, Right};
use axum::http::StatusCode;
use std::fmt;
use std::sync::Arc;

/// The sender of a request.
#[derive(Clone)]
pub(super) enum Caller {
    /// Has the token, or needs none.
    Unlimited,
    Key(Arc<AccessKey>),
}

impl Caller {
    pub(super) fn key(&self) -> Option<&Arc<AccessKey>> {
        if let Caller::Key(key) = self { Some(key) } else { None }
    }

    pub(super) fn check(&self, need: Need<'_>) -> Result<(), Problem> {
        let hint = "`nodewright cluster keys add` makes a key with other rights";
        let refused = |why: String| Problem::new(StatusCode::FORBIDDEN, "forbidden", why, hint);
        self.key().map_or(Ok(()), |key| key.allows(need).map_err(refused))
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Caller::Unlimited => f.write_str("a client with all rights"),
            Caller::Key(key) => write!(f, "the key {}", key.name()),
        }
    }
}

/// What a route demands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Rule {
    /// The right for the whole cluster.
    All(Right),
    /// The right for the collection in the path.
    Path(Right),
    /// The right in any place. If the body names collections, the handler checks each of them.
    Somewhere(Right),
}

impl Rule {
    pub(super) fn need(self, collection: &str) -> Need<'_> {
        match self {
            Rule::All(right) => Need::Everywhere(right),
            Rule::Path(right) => Need::Collection(right, collection),
            Rule::Somewhere(right) => Need::Somewhere(right),
        }
    }

    /// Returns the sentence for the description of the API.
    pub(super) fn text(self) -> String {
        let (right, place) = match self {
            Rule::All(right) => (right, " for the whole cluster"),
            Rule::Path(right) => (right, " for this collection"),
            Rule::Somewhere(right) => (right, ""),
        };
        format!("An access key needs the right to {}{place}.", right.name())
    }
}
