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
//! | `GET /api/nodes`, `/netmap/get`; `GET /api/files`, `/file/list`; `POST /api/upload`, `/file/push` with `X-Filename`; `GET /file/pull/<name>`; `POST /network/heal` | as the original's gateway has them |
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
mod keyed;
mod problem;
mod routes;
mod upload;

use super::bodies::ResponseBody;
use super::metrics;
use super::state::GatewayState;
use crate::web::server::auth;
use crate::web::server::exchange::{self, AfterClose, ExchangeRules};
use crate::web::server::listener::Client;
use crate::web::server::origins;
use crate::web::server::probes::Probe;
use crate::web::server::socket::Socket;
use axum::body::Body;
use bytes::Bytes;
use hyper::{Request, Response, StatusCode};
use problem::{GatewayProblem, HttpResult};
use std::io;
use std::sync::Arc;

/// Returns whether the first line is an HTTP request line, which ends in ` HTTP/1.` and a digit. The method does not
/// matter, because a web page can choose any method for its own host name.
pub(super) fn speaks_http(said: &[u8]) -> bool {
    let line = said.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let line = line.strip_suffix(b"\r").unwrap_or(line);
    line.split_last().is_some_and(|(minor, rest)| minor.is_ascii_digit() && rest.ends_with(b" HTTP/1."))
}

/// Serves an HTTP connection. `said` contains the bytes that were already read.
pub(super) async fn serve(socket: Socket, said: Bytes, client: &Client, shared: &Arc<GatewayState>) -> io::Result<()> {
    let rules = ExchangeRules {
        head_timeout: shared.limits.head_timeout,
        idle_timeout: shared.limits.idle_timeout,
        write_timeout: shared.limits.stall_timeout,
        after_close: AfterClose::by_method,
    };
    let answer = |request| let_in(request, client, shared);
    exchange::serve_after(socket, said, client, rules, answer).await
}

/// Answers a request, if its client may send one now.
async fn let_in(request: Request<Body>, client: &Client, shared: &Arc<GatewayState>) -> Response<Body> {
    // A busy gateway is alive, and a restart would break its transfers.
    if let Some(probe) = Probe::of(&request) {
        return routes::probe(probe, shared).map(Body::new);
    }
    if metrics::is_asked(&request) {
        let (head, _) = request.into_parts();
        let answer = metrics::answer(&head.headers, client, shared.token.as_ref(), &shared.nodes, &shared.meter).await;
        return answer.unwrap_or_else(|stranger| GatewayProblem::from(stranger).into_response()).map(Body::new);
    }
    let Ok(in_progress) = shared.begin_transfer(client).await else {
        let why = "too many other requests are being answered: nothing was done, try again";
        return GatewayProblem::new(StatusCode::SERVICE_UNAVAILABLE, "connections", why).into_response().map(Body::new);
    };
    respond(request, client, shared).await.map(|body| Body::new(in_progress.until_sent(body)))
}

/// Answers a request. Pages of an allowed origin are treated as programs of this machine, and may read the answer.
async fn respond(mut request: Request<Body>, client: &Client, shared: &Arc<GatewayState>) -> Response<ResponseBody> {
    let page = shared.origins.find_with_links(request.headers());
    let mut response = match &page {
        Some(_) if origins::is_preflight(&request) => origins::preflight(request.headers()),
        _ => {
            if page.is_some() {
                // The access check would refuse a request with these headers.
                request.headers_mut().remove("origin");
                request.headers_mut().remove("sec-fetch-site");
            }
            answer(request, client, shared).await.unwrap_or_else(GatewayProblem::into_response)
        }
    };
    shared.origins.expose(response.headers_mut(), page, "ETag, X-Version, Content-Range");
    response
}

async fn answer(request: Request<Body>, client: &Client, shared: &Arc<GatewayState>) -> HttpResult {
    if !shared.is_within_rate(client.address.ip()) {
        let why = format!("more than {} requests a second", shared.limits.requests_per_second);
        return Err(GatewayProblem::new(StatusCode::TOO_MANY_REQUESTS, "rate", why));
    }
    let token = shared.token.as_ref();
    let by_token = auth::admit(token, request.headers());
    let Some(text) = auth::key_in(token, request.headers()).filter(|_| token.is_some() || by_token.is_ok()) else {
        by_token?;
        return routes::answer(request, shared).await;
    };
    let key = text.to_owned();
    keyed::answer(request, &key, &client.connection, shared).await
}

#[cfg(test)]
mod tests {
    use super::speaks_http;

    #[test]
    fn a_request_line_of_http_is_known_by_its_end_whatever_the_method() {
        for line in
            ["GET / HTTP/1.1\r\n", "HACK /files HTTP/1.1\r\nHost: x\r\n", "FILE /a HTTP/1.0\n", "AUTH / HTTP/1.1"]
        {
            assert!(speaks_http(line.as_bytes()), "{line}");
        }
        for line in ["", "FILE LIST\n", "FILE LIST\nGET / HTTP/1.1\n", "PRI * HTTP/2.0\r\n", "HTTP/1.1\n", "GET /\n"] {
            assert!(!speaks_http(line.as_bytes()), "{line}");
        }
    }
}
