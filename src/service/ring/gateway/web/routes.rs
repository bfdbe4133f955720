//! Routes HTTP requests by path.

use super::super::bodies::{ResponseBody, discard, json, whole};
use super::super::node_request::{ask, ask_line};
use super::super::state::GatewayState;
use super::problem::{GatewayProblem, HttpResult};
use super::{files, upload};
use crate::service::ring::name::{FileName, percent_decode};
use crate::service::ring::netmap::{Netmap, NodeStatus};
use crate::service::ring::text::RingRequest as Line;
use crate::web::server::meaning::{self, OtherMeaning};
use crate::web::server::probes::Probe;
use axum::body::Body;
use hyper::{Method, Request, StatusCode, header};
use serde_json::{Map, Value, json};
use std::sync::Arc;

pub(super) async fn answer(request: Request<Body>, shared: &Arc<GatewayState>) -> HttpResult {
    let uri = request.uri().clone();
    let path = uri.path();
    let method = request.method().clone();
    let read = method == Method::GET || method == Method::HEAD;
    if matches!(method, Method::PUT | Method::POST | Method::DELETE)
        && let Err(other) = check_meaning(&request)
    {
        discard(request).await;
        return Err(other.into());
    }
    if let Some(text) = path.strip_prefix("/files/").filter(|text| !text.is_empty()) {
        let name = name(text)?;
        return match method {
            Method::GET | Method::HEAD => files::get(shared, name, &request.into_parts().0).await,
            Method::PUT | Method::POST => upload::put(shared, name, request).await,
            Method::DELETE => files::delete(shared, name, &request.into_parts().0.headers).await,
            _ => Err(not_allowed("GET, HEAD, PUT, POST, DELETE")),
        };
    }
    if let Some(text) = path.strip_prefix("/file/pull/") {
        return if read {
            files::get(shared, name(text)?, &request.into_parts().0).await
        } else {
            Err(not_allowed("GET, HEAD"))
        };
    }
    match path {
        "/files" if read => files::list(shared, uri.query().unwrap_or_default()).await,
        "/netmap" if read => Ok(netmap(shared.nodes.netmap(), |status| status)),
        "/health" if read => health(&shared.nodes.netmap()),
        "/api/nodes" | "/netmap/get" if read => fresh(shared).await,
        "/api/files" | "/file/list" if read => files::all(shared).await,
        "/api/upload" | "/file/push" if method == Method::POST || method == Method::PUT => {
            let given = request.headers().get("x-filename").map(|value| value.as_bytes().to_vec());
            let missing = || GatewayProblem::new(StatusCode::BAD_REQUEST, "name", "the header X-Filename is missing");
            upload::put(shared, of_bytes(&given.ok_or_else(missing)?)?, request).await
        }
        "/network/heal" if method == Method::POST => {
            meaning::check_unconditional(request.headers())?;
            let line = ask_line(&shared.nodes, &Line::Heal).await?;
            Ok(json(StatusCode::OK, &json!({ "message": line.trim_start_matches("OK ") })))
        }
        "/files" | "/netmap" | "/health" | "/metrics" | "/api/nodes" | "/netmap/get" | "/api/files" | "/file/list" => {
            Err(not_allowed("GET, HEAD"))
        }
        "/api/upload" | "/file/push" | "/network/heal" => Err(not_allowed("POST")),
        _ => {
            let why = "there is no such path: /files, /files/<name>, /netmap, /health, /metrics, /network/heal";
            Err(GatewayProblem::new(StatusCode::NOT_FOUND, "path", why))
        }
    }
}

/// Refuses a write that asks for more than to replace or delete a whole file.
fn check_meaning(request: &Request<Body>) -> Result<(), OtherMeaning> {
    if let Some(pair) = request.uri().query().unwrap_or_default().split('&').find(|pair| !pair.is_empty()) {
        let name = pair.split_once('=').map_or(pair, |(name, _)| name);
        let cause = format!("the parameter '{name:.64}' is unknown, because a write takes none");
        let remedy = "leave it out. For a condition, send If-Match or If-None-Match";
        return Err(OtherMeaning { status: StatusCode::BAD_REQUEST, code: "query", cause, remedy });
    }
    if let Some(name) = meaning::KEY_HEADERS.into_iter().find(|name| request.headers().contains_key(*name)) {
        let remedy = "send If-Match or If-None-Match instead";
        return Err(OtherMeaning { remedy, ..OtherMeaning::of_header(name, "a memory of earlier attempts") });
    }
    meaning::check_headers(request.method(), request.headers())
}

fn not_allowed(methods: &str) -> GatewayProblem {
    GatewayProblem::new(StatusCode::METHOD_NOT_ALLOWED, "method", format!("this path takes {methods}"))
}

fn name(text: &str) -> Result<FileName, GatewayProblem> {
    let wrong = || GatewayProblem::new(StatusCode::BAD_REQUEST, "name", "a % without two hexadecimal digits after it");
    of_bytes(&percent_decode(text.as_bytes()).ok_or_else(wrong)?)
}

fn of_bytes(bytes: &[u8]) -> Result<FileName, GatewayProblem> {
    FileName::from_bytes(bytes).map_err(|error| GatewayProblem::new(StatusCode::BAD_REQUEST, "name", error.to_string()))
}

fn netmap(map: Netmap, shown: impl Fn(NodeStatus) -> NodeStatus) -> hyper::Response<ResponseBody> {
    let states: Map<String, Value> =
        map.0.into_iter().map(|(port, status)| (port, Value::String(shown(status).to_string()))).collect();
    let mut response = json(StatusCode::OK, &states);
    response.headers_mut().insert(header::CACHE_CONTROL, header::HeaderValue::from_static("no-store"));
    response
}

/// Fetches the current netmap from a node, reduced to the states `Alive` and `Dead`.
async fn fresh(shared: &Arc<GatewayState>) -> HttpResult {
    let (lines, _) = ask(&shared.nodes, &Line::Netmap { all: false }).await?;
    let map = Netmap::from_lines(lines.iter().map(String::as_str));
    let map = map.map_err(|why| GatewayProblem::new(StatusCode::BAD_GATEWAY, "odd", why))?;
    Ok(netmap(map, NodeStatus::plain))
}

pub(super) fn probe(probe: Probe, shared: &GatewayState) -> hyper::Response<ResponseBody> {
    let map = shared.nodes.netmap();
    let alive = map.0.values().filter(|status| status.plain() == NodeStatus::Alive).count();
    let mut response = hyper::Response::new(whole(""));
    *response.status_mut() = probe.status(2 * alive > map.0.len());
    response
}

fn health(map: &Netmap) -> HttpResult {
    let alive = map.0.values().filter(|status| status.plain() == NodeStatus::Alive).count();
    let told = json!({ "nodes": map.0.len(), "alive": alive });
    Ok(json(if alive > 0 { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, &told))
}
