//! Access keys on each route.

use super::{ROUTES, ask_with, refused, serve};
use crate::base::access_key::{AccessKey, KeyRing, Right};
use crate::service::documents::http::{HttpOptions, HttpServer};
use crate::web::{BearerToken, KeyChecker, KeySource, KeysFuture};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

const TOKEN: &str = "0123456789abcdef";

/// The weakest right for each route, and whether a key for the collection `people` is enough. The table is written by
/// hand, so a new route fails the test until somebody has decided about it.
const RULES: [(&str, Right, bool); 6] = [
    ("openapi", Right::Monitor, true),
    ("status members", Right::Monitor, false),
    ("outcome list_collections changes watch_all", Right::Read, false),
    (
        "read_collection list_indexes get_document find count distinct group explain watch_collection create_watch_token",
        Right::Read,
        true,
    ),
    (
        "create_collection drop_collection create_index drop_index add_documents put_document patch_document \
         delete_document find_and_update find_and_delete patch_where delete_where batch",
        Right::Write,
        true,
    ),
    ("remove_member", Right::Operate, false),
];

struct Fixed(Vec<AccessKey>);

impl KeySource for Fixed {
    fn read_keys(&self, _: bool, _: Duration) -> KeysFuture {
        let by_name = BTreeMap::from_iter(self.0.iter().map(|key| (key.name(), key)));
        Box::pin(std::future::ready(KeyRing::decode(&postcard::to_vec(&by_name).expect("plain values"))))
    }
}

fn key(right: Right, collection: Option<&str>) -> AccessKey {
    let name = format!("{}-{}", right.name(), collection.unwrap_or("all"));
    AccessKey::new(&name, [9; 32], right, Vec::from_iter(collection.map(String::from)), Vec::new()).expect("valid")
}

fn serve_keys(keys: &[AccessKey], token: Option<&str>) -> HttpServer {
    let (token, keys) = (token.map(|it| BearerToken::new(it).expect("valid")), KeyChecker::new(Fixed(keys.to_vec())));
    serve(HttpOptions { token, keys: Some(keys), ..HttpOptions::default() })
}

fn ask_as(server: &HttpServer, key: &str, method: &str, path: &str, body: &str) -> (u16, Value) {
    ask_with(server.local_addr(), method, path, &format!("authorization: Bearer {key}\r\n"), body)
}

#[test]
fn each_route_takes_exactly_the_keys_of_its_rule() {
    let whole = [Right::Monitor, Right::Read, Right::Write, Right::Operate].map(|right| key(right, None));
    let limited = [Right::Read, Right::Write].map(|right| ["people", "others"].map(|name| key(right, Some(name))));
    let keys = [&whole[..], limited.as_flattened()].concat();
    let server = serve_keys(&keys, Some(TOKEN));
    for route in ROUTES {
        let rule = RULES.iter().find(|(names, ..)| names.split_whitespace().any(|name| name == route.name));
        let (_, right, may_be_limited) = rule.unwrap_or_else(|| panic!("{} has no rule here", route.name));
        let path = route.path.replace("{collection}", "people").replace(['{', '}'], "");
        // This position ends a watch at once.
        let path = if route.name.starts_with("watch") { path + "?after=99" } else { path };
        let status = |key: &str| ask_as(&server, key, &route.method.to_uppercase(), &path, route.body).0;
        for key in &keys {
            let has_place = match key.places().0 {
                [] => true,
                [name] => *may_be_limited && (name == "people" || route.name == "openapi"),
                _ => unreachable!("each key has one collection"),
            };
            let expected = if key.right() >= *right && has_place { status(TOKEN) } else { 403 };
            assert_eq!(status(&key.text()), expected, "{} with {key:?}", route.name);
        }
        assert!(![401, 403].contains(&status(TOKEN)), "{}", route.name);
    }
}

#[test]
fn a_batch_needs_the_right_for_each_of_its_collections() {
    let key = key(Right::Write, Some("people"));
    let server = serve_keys(std::slice::from_ref(&key), Some(TOKEN));
    let batch =
        r#"{"writes":[{"op":"delete","collection":"people","id":"a"},{"op":"delete","collection":"pay","id":"a"}]}"#;
    assert!(refused(ask_as(&server, &key.text(), "POST", "/v1/batch", batch), 403, "forbidden").contains("pay"));
}

#[test]
fn a_key_counts_also_on_a_server_without_a_token() {
    let key = key(Right::Read, None);
    let server = serve_keys(std::slice::from_ref(&key), None);
    refused(ask_as(&server, &key.text(), "PUT", "/v1/collections/people", ""), 403, "forbidden");
    refused(ask_as(&server, &key.without_secret().text(), "GET", "/v1/collections", ""), 401, "unauthorized");
}

#[test]
fn a_watch_token_of_a_key_opens_only_its_watch_and_ends_with_the_key() {
    let key = key(Right::Write, Some("people"));
    let server = serve_keys(std::slice::from_ref(&key), Some(TOKEN));
    refused(ask_as(&server, &key.text(), "POST", "/v1/watch_tokens", "{}"), 403, "forbidden");
    let made = ask_as(&server, &key.text(), "POST", "/v1/watch_tokens", r#"{"collection":"people"}"#).1;
    let token = made["token"].as_str().expect("a token");
    let status = |server: &HttpServer, path: &str| {
        ask_with(server.local_addr(), "GET", &format!("{path}?after=99&watch_token={token}"), "", "").0
    };
    assert_eq!(status(&server, "/v1/collections/people/watch"), 400, "admitted, and the position is in the future");
    assert_eq!(["/v1/watch", "/v1/collections/people"].map(|path| status(&server, path)), [401, 401]);
    assert_eq!(status(&serve_keys(&[], Some(TOKEN)), "/v1/collections/people/watch"), 401);
}
