//! One connection: one request at a time.

use super::HttpResponse;
use crate::tls::{Endpoint, HandshakeError};
use axum::body::{Body, HttpBody};
use axum::http::{HeaderMap, Request};
use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Timeout for connecting to one address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for the TLS handshake with one address.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest answer, in bytes. The changes of one write may contain several of the largest documents.
const ANSWER_BYTES_MAX: usize = 128 << 20;

pub(super) struct HttpConnection {
    sender: SendRequest<Body>,
}

/// Why there is no answer.
pub(super) enum ConnectionError {
    NotSent(String),
    Sent(String),
    /// The handshake failed, so nothing was sent.
    Tls(HandshakeError),
}

impl HttpConnection {
    pub(super) async fn open(endpoint: &Endpoint, within: Duration) -> Result<Self, ConnectionError> {
        let not_sent = |why: &dyn std::fmt::Display| ConnectionError::NotSent(why.to_string());
        let stream = timeout(within.min(CONNECT_TIMEOUT), TcpStream::connect(endpoint.address())).await;
        let stream = stream.map_err(|_| not_sent(&"no answer in time"))?.map_err(|error| not_sent(&error))?;
        stream.set_nodelay(true).map_err(|error| not_sent(&error))?;
        if !endpoint.is_tls() {
            return Self::over(stream).await;
        }
        let secured = timeout(within.min(HANDSHAKE_TIMEOUT), endpoint.handshake(stream)).await;
        let secured = secured.unwrap_or_else(|_| Err(HandshakeError::Broken(io::ErrorKind::TimedOut.into())));
        Self::over(secured.map_err(ConnectionError::Tls)?).await
    }

    async fn over(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Result<Self, ConnectionError> {
        let opened = handshake(TokioIo::new(stream)).await;
        let (sender, connection) = opened.map_err(|error| ConnectionError::NotSent(error.to_string()))?;
        tokio::spawn(async move {
            if let Err(error) = connection.await {
                log::debug!(target: "nodewright::http", "a connection broke: {error}");
            }
        });
        Ok(HttpConnection { sender })
    }

    pub(super) fn is_open(&self) -> bool {
        !self.sender.is_closed()
    }

    /// Sends a request and waits up to `within` for the response head.
    pub(super) async fn begin(
        &mut self,
        method: &'static str,
        target: &str,
        headers: HeaderMap,
        body: Bytes,
        within: Duration,
    ) -> Result<hyper::Response<Incoming>, ConnectionError> {
        let mut request = Request::new(Body::from(body));
        *request.method_mut() =
            method.parse().map_err(|_| ConnectionError::NotSent(format!("{method} is not a method")))?;
        *request.uri_mut() = target.parse().map_err(|_| ConnectionError::NotSent(format!("{target} is not a path")))?;
        *request.headers_mut() = headers;
        let ready = timeout(within, self.sender.ready()).await;
        match ready {
            Ok(Ok(())) => {}
            Ok(Err(error)) => return Err(ConnectionError::NotSent(error.to_string())),
            Err(_) => return Err(ConnectionError::NotSent("the connection is not ready in time".into())),
        }
        match timeout(within, self.sender.send_request(request)).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(error)) if error.is_canceled() => Err(ConnectionError::NotSent(error.to_string())),
            Ok(Err(error)) => Err(ConnectionError::Sent(error.to_string())),
            Err(_) => Err(ConnectionError::Sent(format!("no answer within {within:?}"))),
        }
    }

    /// Sends a request and reads the whole response.
    pub(super) async fn ask(
        &mut self,
        method: &'static str,
        target: &str,
        headers: HeaderMap,
        body: Bytes,
        within: Duration,
    ) -> Result<HttpResponse, ConnectionError> {
        let response = self.begin(method, target, headers, body, within).await?;
        whole(response, within).await
    }
}

/// Returns the time that a body adds to a timeout: one second for each whole MiB.
pub(super) fn extra_time(bytes: usize) -> Duration {
    Duration::from_secs(bytes as u64 >> 20)
}

/// Reads the whole body of a response.
pub(super) async fn whole(
    response: hyper::Response<Incoming>,
    within: Duration,
) -> Result<HttpResponse, ConnectionError> {
    let (parts, body) = response.into_parts();
    let bytes = body.size_hint().lower().min(ANSWER_BYTES_MAX as u64) as usize;
    match timeout(within + extra_time(bytes), Limited::new(body, ANSWER_BYTES_MAX).collect()).await {
        Ok(Ok(body)) => {
            Ok(HttpResponse { status: parts.status.as_u16(), headers: parts.headers, body: body.to_bytes() })
        }
        Ok(Err(error)) => Err(ConnectionError::Sent(format!("the answer breaks off: {error}"))),
        Err(_) => Err(ConnectionError::Sent("the answer does not end in time".into())),
    }
}
