//! The description of all routes, as OpenAPI 3.1. The schemas of bodies are in `schemas.json`.

use super::routes::{HttpRoute, NO_SCHEMA, ROUTES, RouteKind};
use super::{HOLD, IDEMPOTENCY_KEY, INDEX, RECEIPT};
use serde_json::{Map, Value, json as value};

const SCHEMAS: &str = include_str!("schemas.json");

/// Returns the OpenAPI document.
pub(super) fn description(secured: bool) -> Value {
    let mut paths = Map::new();
    for route in ROUTES {
        let path = paths.entry(route.path).or_insert_with(|| value!({}));
        path[route.method] = operation(route);
    }
    let schemas: Value = serde_json::from_str(SCHEMAS).unwrap_or_default(); // a test reads it
    let mut description = value!({
        "openapi": "3.1.0",
        "info": {
            "title": "Nodewright documents",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "A replicated document store. A write with a receipt is synced on a majority of the nodes. \
    Every node accepts requests. Every error reports the effect: done, not_done or unknown.",
        },
        "paths": paths,
        "components": {
            "schemas": schemas,
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
        },
    });
    if secured {
        description["security"] = value!([{"token": []}]);
    }
    description
}

fn schema(name: &str) -> Value {
    value!({"$ref": format!("#/components/schemas/{name}")})
}

fn operation(route: &HttpRoute) -> Value {
    let in_path = route.path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
    let described = |name: &str, place: &str| {
        let (meaning, schema) = parameter(name);
        value!({"name": name, "in": place, "required": place == "path", "description": meaning, "schema": schema})
    };
    let mut parameters: Vec<Value> = in_path.map(|name| described(name, "path")).collect();
    parameters.extend(route.kind.query().iter().chain(route.query).map(|name| described(name, "query")));
    let mut headers = Vec::new();
    if route.kind == RouteKind::Writes {
        headers.push(IDEMPOTENCY_KEY);
    }
    if route.query.contains(&"revision") {
        headers.push("if-match");
    }
    if ["put_document", "get_document"].contains(&route.name) {
        headers.push("if-none-match");
    }
    if route.name == "find" {
        headers.push(HOLD);
    }
    if route.response_schema == NO_SCHEMA {
        headers.push("last-event-id");
    }
    parameters.extend(headers.into_iter().map(|name| described(name, "header")));
    let content = match route.response_schema {
        NO_SCHEMA => event_stream(),
        name => value!({"application/json": {"schema": schema(name)}}),
    };
    let text = value!({"type": "string"});
    let headers = match route.kind {
        RouteKind::Writes => value!({RECEIPT: {"schema": text, "description": "term=3,index=41,synced=2"}}),
        RouteKind::Reads => value!({INDEX: {"schema": text, "description": "The index of the state that answered"}}),
        RouteKind::Other => value!({}),
    };
    let done = |description: &str| value!({"description": description, "headers": headers, "content": content});
    let problem = value!({
        "description": "The request failed; 'state' says whether it took effect",
        "content": {"application/json": {"schema": schema("Problem")}},
    });
    let mut operation = value!({
        "operationId": route.name,
        "summary": route.summary,
        "description": route.rule.text(),
        "parameters": parameters,
        "responses": {route.status.to_string(): done("Done"), "default": problem},
    });
    if ["put", "patch"].contains(&route.method) || ["find_and_update", "patch_where"].contains(&route.name) {
        operation["responses"]["201"] = done("Done, and it is new");
    }
    if route.name == "get_document" {
        operation["responses"]["304"] = value!({"description": "The document has the revision of 'if-none-match'"});
    }
    if let Ok(example) = serde_json::from_str::<Value>(route.body) {
        let body = value!({"application/json": {"schema": schema(route.request_schema), "example": example}});
        // Everything in these bodies has a default.
        let optional = ["CollectionOptions", "Query", "CountQuery", "GroupQuery", "WatchTokenOptions"]
            .contains(&route.request_schema);
        operation["requestBody"] = value!({"required": !optional, "content": body});
    }
    operation
}

/// OpenAPI 3.1 has no keyword for the events of a stream, so an extension names the schema of each event's data.
fn event_stream() -> Value {
    let events = value!({
        "document": schema("DocumentEvent"),
        "state": schema("PositionEvent"),
        "change": schema("Change"),
        "through": schema("PositionEvent"),
        "gone": schema("GoneEvent"),
        "problem": schema("Problem"),
    });
    value!({"text/event-stream": {"schema": {"type": "string"}, "x-events": events}})
}

/// The meaning and the schema of a parameter.
fn parameter(name: &str) -> (&'static str, Value) {
    let (text, index) = (value!({"type": "string"}), value!({"type": "integer", "minimum": 0}));
    let tag = value!({"type": "string", "pattern": "^([*]|\"[0-9]{1,19}\")$"});
    let (flag, key) =
        (value!({"type": "boolean"}), "^[0-9a-fA-F]{32}$|^[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}$");
    match name {
        "collection" => ("The collection's name", schema("Name")),
        "index" => ("The index's name", schema("Name")),
        "id" => ("The document's id", schema("Id")),
        "node" => ("The node's name or id", text),
        "key" => ("The idempotency key of the write", value!({"type": "string", "pattern": key})),
        IDEMPOTENCY_KEY => ("A write with the same key is done once", value!({"type": "string", "pattern": key})),
        HOLD => ("With any value on each page, the cursor outlasts all writes", text),
        "within" => {
            let pattern = "^([1-9][0-9]{2,4}ms|[1-9][0-9]?s?|[1-5]m)$";
            ("Timeout: 500ms, 10s, 2m; at most 5m", value!({"type": "string", "pattern": pattern}))
        }
        "level" => {
            let pattern = "^(linearizable|stale|at_least:[0-9]{1,18})$";
            ("linearizable (default), stale, or at_least:INDEX", value!({"type": "string", "pattern": pattern}))
        }
        "projection" => (
            "Fields to show, as name,address.city, or to leave out, as -secret",
            value!({"type": "string", "minLength": 1}),
        ),
        "revision" => ("Only at this revision", index),
        "replace" => ("Only if the document exists", flag),
        "upsert" => ("Create the document if it does not exist", flag),
        "after" => ("Changes after this index", index),
        "state" => ("First all documents, then the changes after that state", flag),
        "filter" => ("A filter as JSON: other documents that change are reported as 'out'", text),
        "watch_token" => ("A token from /v1/watch_tokens, in place of the header 'Authorization'", text),
        "if-match" => (
            "Only at this revision, as the header 'ETag' names it, or at one of a list; '*': only if the document exists",
            tag,
        ),
        "if-none-match" => {
            ("PUT with '*': only if the document does not exist. GET: only if the revision differs", tag)
        }
        "last-event-id" => ("Continue after the event with this id, on any node; overrides 'after' and 'state'", index),
        _ => ("", text),
    }
}
