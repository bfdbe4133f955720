//! Tells a node's successful response from that of any other web server.
//!
//! A status proves nothing: a maintenance page has status 200. A node's answer has a header of its own. Where a route has
//! none, or a proxy has removed it, the body must have the members that the route has had in all releases.

use super::super::{INDEX, RECEIPT};
use axum::http::HeaderMap;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;

/// The member `receipt` in the answer to a write.
#[derive(Deserialize)]
pub(super) struct ReceiptBody {
    pub(super) term: u64,
    pub(super) index: u64,
    pub(super) synced: usize,
}

/// What the answer to a request must show.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Proof {
    Receipt,
    /// The header with a read's log index, or else a JSON body with these members.
    Members(&'static [&'static str]),
    /// No proof is needed: the request is for a web page, or its answer has no body.
    Nothing,
}

impl Proof {
    pub(super) fn of(method: &str, path: &str) -> Self {
        let path = path.split('?').next().unwrap_or_default();
        // A proxy may serve the API below a prefix.
        let Some((_, route)) = path.split_once("/v1/") else { return Proof::Nothing };
        Proof::Members(match (method, &Vec::from_iter(route.split('/'))[..]) {
            ("GET", ["openapi.json"]) => &["openapi", "paths"],
            ("GET", ["status"]) => &["node", "log", "store"],
            ("GET", ["members"]) => &["members", "term", "applied"],
            ("GET", ["outcome", _]) => &["known", "state"],
            ("GET", ["changes"]) => &["changes", "through"],
            ("GET", ["collections"]) => &["collections", "index"],
            ("GET", ["collections", _]) => &["name", "documents", "indexes"],
            ("GET", ["collections", _, "documents", _]) => &["revision", "document"],
            ("GET", _) => &["index"],
            ("POST", ["collections", _, "find"]) => &["documents", "at", "cursor"],
            ("POST", ["collections", _, "count"]) => &["count", "index"],
            ("POST", ["collections", _, "distinct"]) => &["values", "index"],
            ("POST", ["collections", _, "group"]) => &["groups", "index"],
            ("POST", ["collections", _, "explain"]) => &["plan", "index"],
            ("POST", ["watch_tokens"]) => &["token", "expires_at_ms"],
            ("DELETE", ["members", _]) => &["removed"],
            ("HEAD" | "OPTIONS", _) => return Proof::Nothing,
            _ => return Proof::Receipt,
        })
    }

    pub(super) fn is_in(self, headers: &HeaderMap, body: &[u8]) -> bool {
        #[derive(Deserialize)]
        struct Acknowledged {
            receipt: ReceiptBody,
        }
        // A proxy that replaces the body may keep the headers.
        let is_marked = |name| headers.contains_key(name) && body.starts_with(b"{") && body.ends_with(b"}");
        match self {
            Proof::Nothing => true,
            Proof::Receipt => {
                is_marked(RECEIPT) || serde_json::from_slice::<Acknowledged>(body).is_ok_and(|it| it.receipt.index > 0)
            }
            Proof::Members(names) => {
                let has_all = |all: BTreeMap<String, IgnoredAny>| names.iter().all(|name| all.contains_key(*name));
                is_marked(INDEX) || serde_json::from_slice(body).is_ok_and(has_all)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::routes::{NO_SCHEMA, ROUTES, RouteKind};
    use super::*;

    #[test]
    fn each_route_gives_the_proof_that_the_client_demands() {
        let schemas: serde_json::Value = serde_json::from_str(include_str!("../schemas.json")).unwrap();
        for route in ROUTES.iter().filter(|route| route.response_schema != NO_SCHEMA) {
            match Proof::of(&route.method.to_uppercase(), route.path) {
                Proof::Members(names) if route.kind != RouteKind::Writes => {
                    let required = schemas[route.response_schema]["required"].as_array().unwrap();
                    assert!(names.iter().all(|name| required.contains(&(*name).into())), "{}", route.name);
                }
                proof => assert!(proof == Proof::Receipt && route.kind == RouteKind::Writes, "{}", route.name),
            }
        }
    }
}
