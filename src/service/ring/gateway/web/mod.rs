//! Serves HTTP clients.
//!
//! | request | does |
//! |---|---|
//! | `GET`, `HEAD /files/<name>` | the file; `Range` of one range (206, 416), `If-Range`; its BLAKE3 root is the `ETag`, so `If-None-Match` (304). Also the time, and the type and other headers of its upload |
//! | `PUT`, `POST /files/<name>` | stores the body; `If-None-Match: *` only where nothing is, `If-Match: "<root>"` only over that; 412 otherwise |
//! | `DELETE /files/<name>` | deletes it; with `If-Match` only that content, 412 otherwise |
//! | `GET /files?prefix=&after=&limit=` | `{"files":[..],"after":<name or null>}`; with `delimiter=/` also `"folders":[..]` |
//! | `GET /netmap` | `{"7000":"Alive",..}`, five states |
//! | `GET /health` | 200 while a node is alive |
//! | `GET /livez`, `/readyz` | 200; 200 while most nodes are alive. Both need no token, and have no body |
//! | `GET /metrics` | the load of this port and its refusals, for Prometheus |
//! | `GET /api/nodes`, `/netmap/get`; `GET /api/files`, `/file/list`; `POST /api/upload`, `/file/push` with `X-Filename`; `GET /file/pull/<name>`; `POST /network/heal` | as in the gateway of OuroborosFS |
//!
//! Names are percent-encoded in paths. Nothing is spooled. If a body breaks off, or differs from the length in
//! `Content-Length` or `X-File-Size`, nothing is stored. A write is refused if it has a query parameter, or if a
//! header asks for something else than the table shows, such as a copy, a part or a checksum.
//!
//! Requests of web pages are refused, except from the origins in
//! [`GatewayOptions::origins`](super::GatewayOptions::origins) (CORS, with preflight requests).
//!
//! Error responses have the body `{"code":..,"message":..,"state":"done"|"not_done"|"unknown"}`.

mod files;
mod problem;

use super::bodies::{ResponseBody, discard, json, whole};
use super::metrics;
use super::state::GatewayState;
use crate::service::ring::name::{FileName, percent_decode};
use crate::service::ring::netmap::{Netmap, NodeStatus};
use crate::service::ring::text::{ClientError, RingRequest};
use crate::web::server::auth::{self, AccessError};
use crate::web::server::connections::AcceptedConnection;
use crate::web::server::exchange::{self, AfterClose, ExchangeRules};
use crate::web::server::listener::Client;
use crate::web::server::meaning::{self, OtherMeaning};
use crate::web::server::origins;
use crate::web::server::probes::Probe;
use crate::web::server::socket::Socket;
use axum::body::Body;
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body as _, Frame};
use hyper::header::{self, CONTENT_LENGTH};
use hyper::{Method, Request, Response, StatusCode};
use problem::{GatewayProblem, HttpResult};
use serde_json::{Map, Value, json};
use std::io;
use std::sync::Arc;

/// Returns whether the first line is an HTTP request line, which ends in ` HTTP/1.` and a digit. The method does not
/// matter, because a web page can choose any method for its own host name.
pub(super) fn is_http_request(received: &[u8]) -> bool {
    let line = received.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let line = line.strip_suffix(b"\r").unwrap_or(line);
    line.split_last().is_some_and(|(minor, rest)| minor.is_ascii_digit() && rest.ends_with(b" HTTP/1."))
}

/// Serves an HTTP connection. `received` contains the bytes that were already read.
pub(super) async fn serve(
    socket: Socket,
    received: Bytes,
    client: &Client,
    gateway: &Arc<GatewayState>,
) -> io::Result<()> {
    let rules = ExchangeRules {
        head_timeout: gateway.limits.head_timeout,
        idle_timeout: gateway.limits.idle_timeout,
        write_timeout: gateway.limits.stall_timeout,
        after_close: AfterClose::by_method,
    };
    let answer = |request| serve_request(request, client, gateway);
    exchange::serve_after(socket, received, client, rules, answer).await
}

/// Answers probes and `/metrics` at once, and any other request when it has got a slot.
async fn serve_request(request: Request<Body>, client: &Client, gateway: &Arc<GatewayState>) -> Response<Body> {
    // Probes bypass the limits. Otherwise a supervisor would restart a busy gateway, and break its transfers.
    if let Some(probe) = Probe::of(&request) {
        return answer_probe(probe, gateway).map(Body::new);
    }
    if metrics::is_requested(&request) {
        let (head, _) = request.into_parts();
        let answer =
            metrics::answer(&head.headers, client, gateway.token.as_ref(), &gateway.nodes, &gateway.meter).await;
        return answer.unwrap_or_else(|denial| GatewayProblem::from(denial).into_response()).map(Body::new);
    }
    let Ok(in_progress) = gateway.begin_transfer(client).await else {
        let why = "too many other requests are being answered: nothing was done, try again";
        return GatewayProblem::new(StatusCode::SERVICE_UNAVAILABLE, "connections", why).into_response().map(Body::new);
    };
    respond(request, client, gateway).await.map(|body| Body::new(in_progress.until_sent(body)))
}

/// Answers a request. Pages of an allowed origin are treated as programs of this machine, and may read the answer.
async fn respond(mut request: Request<Body>, client: &Client, gateway: &Arc<GatewayState>) -> Response<ResponseBody> {
    let page = gateway.origins.find_with_links(request.headers());
    let mut response = match &page {
        Some(_) if origins::is_preflight(&request) => origins::preflight(request.headers()),
        _ => {
            if page.is_some() {
                // The origin is allowed. Remove the headers that mark a browser request, because the access check of a
                // gateway without a token refuses them.
                request.headers_mut().remove("origin");
                request.headers_mut().remove("sec-fetch-site");
            }
            answer(request, client, gateway).await.unwrap_or_else(GatewayProblem::into_response)
        }
    };
    gateway.origins.expose(response.headers_mut(), page, "ETag, X-Version, Content-Range");
    response
}

async fn answer(request: Request<Body>, client: &Client, gateway: &Arc<GatewayState>) -> HttpResult {
    if !gateway.is_within_rate(client.address.ip()) {
        let why = format!("more than {} requests a second", gateway.limits.requests_per_second);
        return Err(GatewayProblem::new(StatusCode::TOO_MANY_REQUESTS, "rate", why));
    }
    let token = gateway.token.as_ref();
    let by_token = auth::admit(token, request.headers());
    let Some(text) = auth::key_in(token, request.headers()).filter(|_| token.is_some() || by_token.is_ok()) else {
        by_token?;
        return route(request, gateway).await;
    };
    let key = text.to_owned();
    route_with_key(request, &key, &client.connection, gateway).await
}

async fn route(request: Request<Body>, gateway: &Arc<GatewayState>) -> HttpResult {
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
        let name = name_in_path(text)?;
        return match method {
            Method::GET | Method::HEAD => files::get(gateway, name, &request.into_parts().0).await,
            Method::PUT | Method::POST => files::put(gateway, name, request).await,
            Method::DELETE => files::delete(gateway, name, &request.into_parts().0.headers).await,
            _ => Err(not_allowed("GET, HEAD, PUT, POST, DELETE")),
        };
    }
    if let Some(text) = path.strip_prefix("/file/pull/") {
        return if read {
            files::get(gateway, name_in_path(text)?, &request.into_parts().0).await
        } else {
            Err(not_allowed("GET, HEAD"))
        };
    }
    match path {
        "/files" if read => files::list(gateway, uri.query().unwrap_or_default()).await,
        "/netmap" if read => Ok(netmap(gateway.nodes.netmap(), |status| status)),
        "/health" if read => health(&gateway.nodes.netmap()),
        "/api/nodes" | "/netmap/get" if read => current_netmap(gateway).await,
        "/api/files" | "/file/list" if read => files::list_all(gateway).await,
        "/api/upload" | "/file/push" if method == Method::POST || method == Method::PUT => {
            let given = request.headers().get("x-filename").map(|value| value.as_bytes().to_vec());
            let missing = || GatewayProblem::new(StatusCode::BAD_REQUEST, "name", "the header X-Filename is missing");
            files::put(gateway, of_bytes(&given.ok_or_else(missing)?)?, request).await
        }
        "/network/heal" if method == Method::POST => {
            meaning::check_unconditional(request.headers())?;
            let line = gateway.nodes.ask_line(&RingRequest::Heal).await?;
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

fn name_in_path(text: &str) -> Result<FileName, GatewayProblem> {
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
async fn current_netmap(gateway: &Arc<GatewayState>) -> HttpResult {
    let (lines, _) = gateway.nodes.ask(&RingRequest::Netmap { all: false }).await?;
    let map = Netmap::from_lines(lines.iter().map(String::as_str));
    let map = map.map_err(|why| GatewayProblem::new(StatusCode::BAD_GATEWAY, "odd", why))?;
    Ok(netmap(map, NodeStatus::plain))
}

fn answer_probe(probe: Probe, gateway: &GatewayState) -> hyper::Response<ResponseBody> {
    let map = gateway.nodes.netmap();
    let alive = map.0.values().filter(|status| status.plain() == NodeStatus::Alive).count();
    let mut response = hyper::Response::new(whole(""));
    *response.status_mut() = probe.status(2 * alive > map.0.len());
    response
}

fn health(map: &Netmap) -> HttpResult {
    let alive = map.0.values().filter(|status| status.plain() == NodeStatus::Alive).count();
    let counts = json!({ "nodes": map.0.len(), "alive": alive });
    Ok(json(if alive > 0 { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, &counts))
}

/// Serves a request with an access key. The gateway only forwards the key; the nodes check it and its rights.
async fn route_with_key(
    request: Request<Body>,
    key: &str,
    connection: &AcceptedConnection,
    gateway: &GatewayState,
) -> HttpResult {
    let keyed = gateway.with_key(key).ok_or(AccessError::WrongKey)?;
    // Have a node check the key first: some routes never contact a node, and the body of a push must not be read before
    // the key is known to be valid.
    match keyed.nodes.check_key().await {
        Ok(()) => {}
        Err(ClientError::Denied(_)) => return Err(AccessError::WrongKey.into()),
        Err(unreachable) => return Err(unreachable.into()),
    }
    let mut response = route(request, &keyed).await.map_err(GatewayProblem::of_key)?;
    let Some(cutoff) = keyed.cutoff(connection).map(Arc::new) else { return Ok(response) };
    // `map_frame` hides the body's length from hyper, so the header is set here.
    if let Some(length) = response.body().size_hint().exact().filter(|length| *length > 0) {
        response.headers_mut().insert(CONTENT_LENGTH, length.into());
    }
    let guard = move |frame: Frame<Bytes>| frame.map_data(|content| cutoff.clone().attach(content));
    Ok(response.map(|body| body.map_frame(guard).boxed_unsync()))
}

#[cfg(test)]
mod tests {
    use super::is_http_request;

    #[test]
    fn a_request_line_of_http_is_known_by_its_end_whatever_the_method() {
        for line in
            ["GET / HTTP/1.1\r\n", "HACK /files HTTP/1.1\r\nHost: x\r\n", "FILE /a HTTP/1.0\n", "AUTH / HTTP/1.1"]
        {
            assert!(is_http_request(line.as_bytes()), "{line}");
        }
        for line in ["", "FILE LIST\n", "FILE LIST\nGET / HTTP/1.1\n", "PRI * HTTP/2.0\r\n", "HTTP/1.1\n", "GET /\n"] {
            assert!(!is_http_request(line.as_bytes()), "{line}");
        }
    }
}
