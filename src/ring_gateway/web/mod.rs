//! Serves HTTP clients.
//!
//! | request | does |
//! |---|---|
//! | `GET`, `HEAD /files/<name>` | the file; `Range` of one range (206, 416), `If-Range`; its BLAKE3 root is the `ETag`, so `If-None-Match` (304) |
//! | `PUT`, `POST /files/<name>` | stores the body; `If-None-Match: *` only where nothing is, `If-Match: "<root>"` only over that; 412 otherwise |
//! | `DELETE /files/<name>` | deletes it |
//! | `GET /files?prefix=&after=&limit=` | `{"files":[..],"after":<name or null>}` |
//! | `GET /netmap` | `{"7000":"Alive",..}`, five states |
//! | `GET /health` | 200 while a node is alive |
//! | `GET /api/nodes`, `/netmap/get`; `GET /api/files`, `/file/list`; `POST /api/upload`, `/file/push` with `X-Filename`; `GET /file/pull/<name>`; `POST /network/heal` | as the original's gateway has them |
//!
//! Names are percent-encoded in paths. A push must begin with its size, and nothing is spooled. A body is streamed if
//! `Content-Length` or `X-File-Size` declares its length. Other bodies are buffered up to 256 KiB; larger ones get
//! status 411. If a body differs from its declared length, nothing is stored.
//!
//! Requests of web pages are refused, except from the origins in
//! [`GatewayOptions::origins`](super::GatewayOptions::origins) (CORS, with preflight requests).
//!
//! Error responses have the body `{"code":..,"message":..,"state":"done"|"not_done"|"unknown"}`.

mod files;
mod problem;
mod range;
mod routes;
mod upload;

use super::node_request::GatewayError;
use super::server::GatewayState;
use crate::http::connections::AcceptedConnection;
use crate::http::origins;
use crate::http::write_timeout::WriteTimeout;
use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode, header};
use hyper_util::rt::{TokioIo, TokioTimer};
use problem::GatewayProblem;
use serde::Serialize;
use std::convert::Infallible;
use std::io::{self, Cursor};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

/// Longest head of a request, in bytes.
const HEAD_BYTES_MAX: usize = 64 << 10;

pub(super) type ResponseBody = UnsyncBoxBody<Bytes, GatewayError>;
type HttpResult = Result<Response<ResponseBody>, GatewayProblem>;

/// Returns whether the first line is an HTTP request line, which ends in ` HTTP/1.` and a digit. The method does not
/// matter, because a web page can choose any method for its own host name.
pub(super) fn speaks_http(said: &[u8]) -> bool {
    let line = said.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let line = line.strip_suffix(b"\r").unwrap_or(line);
    line.split_last().is_some_and(|(minor, rest)| minor.is_ascii_digit() && rest.ends_with(b" HTTP/1."))
}

/// Serves an HTTP connection. `said` contains the bytes that were already read.
pub(super) async fn serve(
    stream: TcpStream,
    said: Bytes,
    from: SocketAddr,
    connection: &AcceptedConnection,
    shared: &Arc<GatewayState>,
) -> io::Result<()> {
    let (read, write) = stream.into_split();
    let rewound = tokio::io::join(Cursor::new(said).chain(read), write);
    let mut http = hyper::server::conn::http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(shared.limits.head_timeout)
        .max_buf_size(HEAD_BYTES_MAX)
        // netcat closes its write side before the response arrives.
        .half_close(true);
    let service = service_fn(|request: Request<Incoming>| async move {
        let Ok(in_progress) = connection.request() else {
            let why = "too many other requests are being answered: nothing was done, try again";
            return Ok::<_, Infallible>(
                GatewayProblem::new(StatusCode::SERVICE_UNAVAILABLE, "connections", why).into_response(),
            );
        };
        let response = respond(request, from, shared).await;
        Ok(response.map(|body| in_progress.until_sent(body).boxed_unsync()))
    });
    let io = TokioIo::new(WriteTimeout::new(rewound, connection.clone(), shared.limits.stall_timeout));
    let mut http = std::pin::pin!(http.serve_connection(io, service));
    let mut stopping = shared.stopping.clone();
    let ended = tokio::select! {
        ended = http.as_mut() => ended,
        _ = stopping.changed() => {
            http.as_mut().graceful_shutdown();
            http.await
        }
    };
    ended.map_err(io::Error::other)
}

/// Answers a request. Pages of an allowed origin are treated as programs of this machine, and may read the answer.
async fn respond(
    mut request: Request<Incoming>,
    from: SocketAddr,
    shared: &Arc<GatewayState>,
) -> Response<ResponseBody> {
    let page = shared.origins.find_with_links(request.headers());
    let mut response = match &page {
        Some(_) if origins::is_preflight(&request) => origins::preflight(request.headers()),
        _ => {
            if page.is_some() {
                // The access check would refuse a request with these headers.
                request.headers_mut().remove("origin");
                request.headers_mut().remove("sec-fetch-site");
            }
            answer(request, from, shared).await.unwrap_or_else(GatewayProblem::into_response)
        }
    };
    shared.origins.expose(response.headers_mut(), page, "ETag, X-Version, Content-Range");
    response
}

async fn answer(request: Request<Incoming>, from: SocketAddr, shared: &Arc<GatewayState>) -> HttpResult {
    if !shared.may(from) {
        let why = format!("more than {} requests a second", shared.limits.requests_per_second);
        return Err(GatewayProblem::new(StatusCode::TOO_MANY_REQUESTS, "rate", why));
    }
    crate::http::auth::admit(shared.token.as_ref(), request.headers()).map_err(GatewayProblem::from)?;
    routes::answer(request, shared).await
}

/// Creates a response body from bytes in memory.
fn whole(bytes: impl Into<Bytes>) -> ResponseBody {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

/// A JSON answer.
fn json(status: StatusCode, value: &impl Serialize) -> Response<ResponseBody> {
    let mut response = Response::new(whole(serde_json::to_vec(value).unwrap_or_default()));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static("application/json"));
    response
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
