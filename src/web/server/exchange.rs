//! HTTP/1.1 on one connection: one request at a time.

use super::connections::AcceptedConnection;
use super::limits::HttpLimits;
use super::listener::Client;
use super::socket::{SharedSocket, Socket};
use axum_core::body::Body;
use axum_core::extract::Request;
use axum_core::response::Response;
use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use hyper::http::{HeaderValue, header};
use hyper_util::rt::{TokioIo, TokioTimer};
use socket2::SockRef;
use std::io;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;
use tokio::time::{Sleep, sleep};

/// Longest head of a request, in bytes.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// The header that makes nginx pass each event of a stream on at once. By default, nginx fills a buffer first.
pub(crate) const UNBUFFERED: [(&str, &str); 1] = [("x-accel-buffering", "no")];
/// The type of a response with server-sent events.
pub(crate) const EVENT_STREAM: &str = "text/event-stream";
/// How long a reading request may still take after its client has closed its side of the connection.
const READ_AFTER_CLOSE: Duration = Duration::from_secs(1);

/// When a connection ends.
#[derive(Clone, Copy)]
pub(crate) struct ExchangeRules {
    /// Timeout for the head of the first request.
    pub(crate) head_timeout: Duration,
    /// Timeout from a response to the head of the next request.
    pub(crate) idle_timeout: Duration,
    /// Timeout for a client that stops reading its response.
    pub(crate) write_timeout: Duration,
    /// Tells what happens to a request if its client closes its side of the connection.
    pub(crate) after_close: fn(&Request) -> AfterClose,
}

impl ExchangeRules {
    pub(crate) fn new(limits: &HttpLimits, after_close: fn(&Request) -> AfterClose) -> Self {
        let HttpLimits { head_timeout, idle_timeout, write_timeout, .. } = *limits;
        ExchangeRules { head_timeout, idle_timeout, write_timeout, after_close }
    }
}

/// What becomes of a request whose client closes its side. TCP does not tell whether that client has gone, or only has no
/// more to say and waits for the response, as netcat does (RFC 9112, section 9.6).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AfterClose {
    /// Cancels the request. For a write: the client may have given up and sent a newer one, which this must not overwrite.
    Cancel,
    /// Sends the response if it begins within a second. For a read: netcat gets its answer, and abandoned reads end.
    AnswerSoon,
}

impl AfterClose {
    /// The rule for a front whose methods tell reads from writes.
    pub(crate) fn by_method(request: &Request) -> Self {
        if request.method().is_safe() { AfterClose::AnswerSoon } else { AfterClose::Cancel }
    }

    /// Waits until the request has to end.
    async fn ends(self, socket: &SharedSocket) {
        match self {
            AfterClose::Cancel => socket.closes().await,
            AfterClose::AnswerSoon => {
                socket.closes().await;
                sleep(READ_AFTER_CLOSE).await;
            }
        }
    }

    /// Makes the body of `response` end when the client closes, if producing that body is work: a watch, or a long write
    /// that sends keep-alive bytes. A download needs no such help, because sending to a client that has gone fails.
    fn watch_body(self, response: Response, socket: &SharedSocket) -> Response {
        if response.body().size_hint().exact().is_some() || self != AfterClose::Cancel && !has_events(&response) {
            return response;
        }
        let socket = socket.clone();
        response.map(|body| Body::new(UntilClosed { body, closes: Box::pin(async move { socket.closes().await }) }))
    }
}

/// A body that breaks off if its client closes while it waits for more content.
struct UntilClosed {
    body: Body,
    closes: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl HttpBody for UntilClosed {
    type Data = Bytes;
    type Error = axum_core::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        match Pin::new(&mut self.body).poll_frame(cx) {
            Poll::Pending => self.closes.as_mut().poll(cx).map(|()| Some(Err(axum_core::Error::new(client_closed())))),
            frame => frame,
        }
    }
}

fn has_events(response: &Response) -> bool {
    response.headers().get(header::CONTENT_TYPE).is_some_and(|it| it == EVENT_STREAM)
}

fn client_closed() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the client has closed")
}

/// A socket that discards its unsent bytes if its connection is cut. The system would still deliver them.
struct ResetIfCut<'a> {
    socket: SharedSocket,
    connection: &'a AcceptedConnection,
}

impl Drop for ResetIfCut<'_> {
    fn drop(&mut self) {
        if self.connection.is_cut() {
            // The socket closes in any case.
            let _ = SockRef::from(self.socket.lock().tcp()).set_linger(Some(Duration::ZERO));
        }
    }
}

/// Calls `answer` for each request. When the server stops, the request in progress is the last one.
pub(crate) async fn serve<F: Future<Output = Response> + Send>(
    socket: Socket,
    client: &Client,
    rules: ExchangeRules,
    answer: impl Fn(Request) -> F + Send,
) -> io::Result<()> {
    let guarded = ResetIfCut { socket: SharedSocket::new(socket), connection: &client.connection };
    serve_stream(guarded.socket.clone(), &guarded.socket, client, rules, answer).await
}

/// Like [`serve`], for a socket from which the bytes `said` were read already.
#[cfg(all(feature = "ring", feature = "http"))]
pub(crate) async fn serve_after<F: Future<Output = Response> + Send>(
    socket: Socket,
    said: Bytes,
    client: &Client,
    rules: ExchangeRules,
    answer: impl Fn(Request) -> F + Send,
) -> io::Result<()> {
    let socket = SharedSocket::new(socket);
    let (read, write) = (socket.clone(), socket.clone());
    let guarded = ResetIfCut { socket, connection: &client.connection };
    let rewound = tokio::io::join(tokio::io::AsyncReadExt::chain(io::Cursor::new(said), read), write);
    serve_stream(rewound, &guarded.socket, client, rules, answer).await
}

async fn serve_stream<F: Future<Output = Response> + Send>(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send,
    socket: &SharedSocket,
    client: &Client,
    rules: ExchangeRules,
    answer: impl Fn(Request) -> F + Send,
) -> io::Result<()> {
    let has_begun = &AtomicBool::new(false);
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        has_begun.store(true, Ordering::Relaxed);
        let (request, unread) = UnreadBody::track(request);
        let (after_close, response) = ((rules.after_close)(&request), answer(request));
        async move {
            let mut response = tokio::select! {
                // The close is checked first: a write may have waited in the socket until its client gave up.
                biased;
                () = after_close.ends(socket) => return Err(client_closed()),
                response = response => response,
            };
            unread.settle(&mut response).await;
            let is_watch = has_events(&response);
            if is_watch {
                // Watches have their own limit, so they never take the places of other clients.
                client.connection.release_place();
            }
            if is_watch || client.connection.is_displaced() {
                response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            Ok(after_close.watch_body(response, socket))
        }
    });
    let mut http = hyper::server::conn::http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(rules.idle_timeout).max_buf_size(HEAD_BYTES_MAX).half_close(true);
    let io = TokioIo::new(WriteTimeout::new(stream, client.connection.clone(), rules.write_timeout));
    let mut http = pin!(http.serve_connection(io, service));
    let stays_silent = async {
        sleep(rules.head_timeout).await;
        if has_begun.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
    };
    let mut stopping = client.stopping.clone();
    let ended = tokio::select! {
        biased;
        ended = http.as_mut() => ended,
        () = stays_silent => return Err(io::ErrorKind::TimedOut.into()),
        _ = stopping.changed() => {
            http.as_mut().graceful_shutdown();
            http.await
        }
    };
    ended.map_err(io::Error::other)
}

/// Maximum size of an unread request body that the server drains to keep the connection open, in bytes.
const REST_BYTES_MAX: usize = 64 << 10;
/// Maximum delay of a response while the rest of the request's body is read.
const REST_TIMEOUT: Duration = Duration::from_secs(1);

/// Receives the part of a request's body that the front has not read, usually because it refused the request.
///
/// A connection cannot carry the next request before the body has passed. So the server reads a small rest itself, or
/// else tells the client that the connection ends (RFC 9112, section 9.3).
struct UnreadBody {
    /// `None` if the request has no body.
    rest: Option<oneshot::Receiver<Incoming>>,
    /// The client may wait for `100 Continue`, and reading would make it send a body that nobody wants.
    expects_continue: bool,
}

impl UnreadBody {
    /// Wraps the request's body. Returns the request, and the `UnreadBody` that gets whatever the front leaves unread.
    fn track(request: Request<Incoming>) -> (Request, Self) {
        let expects_continue = request.headers().contains_key(header::EXPECT);
        if request.body().is_end_stream() {
            return (request.map(Body::new), UnreadBody { rest: None, expects_continue });
        }
        let (owner, rest) = oneshot::channel();
        let unread = UnreadBody { rest: Some(rest), expects_continue };
        (request.map(|body| Body::new(LentBody(Some((body, owner))))), unread)
    }

    /// Reads the rest, or marks `response` as the last one of its connection.
    async fn settle(self, response: &mut Response) {
        if !self.keeps_connection().await {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
    }

    async fn keeps_connection(self) -> bool {
        // hyper sends no `100 Continue` for an empty body. HTTP allows that, but botocore 1.40 then misreads the next
        // response on the same connection, waits for its timeout, and sends that request again.
        let Some(mut rest) = self.rest else { return !self.expects_continue };
        let Ok(rest) = rest.try_recv() else { return true };
        let is_worth_reading = !self.expects_continue && rest.size_hint().lower() <= REST_BYTES_MAX as u64;
        let read = tokio::time::timeout(REST_TIMEOUT, Limited::new(rest, REST_BYTES_MAX).collect());
        is_worth_reading && matches!(read.await, Ok(Ok(_)))
    }
}

/// A request body that is sent back to its `UnreadBody` if the front drops it before its end. `None` after the end.
struct LentBody(Option<(Incoming, oneshot::Sender<Incoming>)>);

impl HttpBody for LentBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let Some((body, _)) = &mut self.0 else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(body).poll_frame(cx));
        if !matches!(frame, Some(Ok(_))) {
            self.0 = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|(body, _)| body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or(SizeHint::with_exact(0), |(body, _)| body.size_hint())
    }
}

impl Drop for LentBody {
    fn drop(&mut self) {
        if let Some((body, owner)) = self.0.take().filter(|(body, _)| !body.is_end_stream()) {
            let _ = owner.send(body); // the connection may have ended
        }
    }
}

/// A socket whose writes fail after nothing could be written for `write_timeout`. It reports each progress to its
/// [`AcceptedConnection`]. The time for a request's head and body is limited elsewhere.
struct WriteTimeout<S> {
    stream: S,
    connection: AcceptedConnection,
    write_timeout: Duration,
    stalled: Option<Pin<Box<Sleep>>>,
}

impl<S> WriteTimeout<S> {
    fn new(stream: S, connection: AcceptedConnection, write_timeout: Duration) -> Self {
        WriteTimeout { stream, connection, write_timeout, stalled: None }
    }

    fn after_write<T>(&mut self, written: Poll<io::Result<T>>, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        if written.is_ready() {
            self.connection.progress();
        }
        self.limit_stall(written, cx)
    }

    /// Fails if the stream has been pending for `write_timeout`.
    fn limit_stall<T>(&mut self, polled: Poll<io::Result<T>>, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        if polled.is_ready() {
            self.stalled = None;
            return polled;
        }
        let timeout = self.write_timeout;
        let stalled = self.stalled.get_or_insert_with(|| Box::pin(sleep(timeout)));
        ready!(stalled.as_mut().poll(cx));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteTimeout<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        if read.is_ready() {
            self.connection.progress();
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteTimeout<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.after_write(written, cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, bytes);
        self.after_write(written, cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // TLS buffers the end of a response, so a flush and a shutdown can stall, too.
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        self.limit_stall(flushed, cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let closed = Pin::new(&mut self.stream).poll_shutdown(cx);
        self.limit_stall(closed, cx)
    }
}
