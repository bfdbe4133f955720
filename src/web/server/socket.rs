//! A client's connection, as the fronts see it.

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use socket2::SockRef;
use std::future::poll_fn;
use std::io;
use std::ops::DerefMut;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Sleep, sleep};

/// Time for a client to read the last data and close its connection.
const LINGER: Duration = Duration::from_secs(2);

pub(crate) type Socket = Box<dyn ByteStream>;

/// Bytes in both directions, on top of TCP. Written bytes may stay in a buffer until a flush.
pub(crate) trait ByteStream: AsyncRead + AsyncWrite + Unpin + Send {
    /// Returns the TCP connection, for socket options.
    fn tcp(&self) -> &TcpStream;
}

impl ByteStream for TcpStream {
    fn tcp(&self) -> &TcpStream {
        self
    }
}

#[cfg(feature = "tls")]
impl ByteStream for tokio_rustls::server::TlsStream<TcpStream> {
    fn tcp(&self) -> &TcpStream {
        self.get_ref().0
    }
}

/// Writes all of `bytes`, and flushes them.
pub(crate) async fn send(to: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    to.write_all(bytes).await?;
    to.flush().await
}

/// Shuts down the write side, and waits for the client to close. Closing while the client still sends would reset the
/// connection and discard data that the client has not read yet.
pub(crate) async fn linger(socket: &mut Socket) {
    let ended = async {
        SockRef::from(socket.tcp()).set_linger(None)?;
        socket.shutdown().await?;
        tokio::io::copy(socket, &mut tokio::io::sink()).await
    };
    let _ = tokio::time::timeout(LINGER, ended).await; // close in any case
}

/// How often a socket with unread bytes is polled for its close. Such a socket is always readable, so no event reports it.
const CLOSE_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The poll event that reports that the client has closed its write side, even if unread bytes remain.
#[cfg(target_os = "linux")]
const INPUT_ENDS: PollFlags = PollFlags::RDHUP;
#[cfg(not(target_os = "linux"))]
const INPUT_ENDS: PollFlags = PollFlags::HUP;

/// A socket that hyper reads and writes, while the request in progress watches it for a close. Clones share the socket.
pub(crate) struct SharedSocket<S = Socket>(Arc<Mutex<S>>);

impl<S> Clone for SharedSocket<S> {
    fn clone(&self) -> Self {
        SharedSocket(self.0.clone())
    }
}

impl<S: DerefMut<Target = dyn ByteStream>> SharedSocket<S> {
    pub(crate) fn new(socket: S) -> Self {
        SharedSocket(Arc::new(Mutex::new(socket)))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, S> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether the client has closed its write side, or has reset the connection.
    pub(crate) fn has_closed(&self) -> bool {
        self.shows(INPUT_ENDS)
    }

    /// Returns whether the client has reset the connection. A read does not tell, while earlier bytes are still buffered.
    #[cfg(all(feature = "ring", feature = "http"))]
    pub(crate) fn was_reset(&self) -> bool {
        self.shows(PollFlags::ERR)
    }

    fn shows(&self, event: PollFlags) -> bool {
        let socket = self.lock();
        poll(&mut [PollFd::new(socket.tcp(), event)], Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
    }

    /// Waits until [`SharedSocket::has_closed`]. Only the task that reads the socket may call this, because a socket wakes
    /// one reader.
    pub(crate) async fn closes(&self) {
        let mut next_poll: Option<Pin<Box<Sleep>>> = None;
        poll_fn(|cx| {
            let unread: io::Result<usize> = ready!(self.lock().tcp().poll_peek(cx, &mut ReadBuf::new(&mut [0])));
            if !matches!(unread, Ok(1..)) || self.has_closed() {
                return Poll::Ready(());
            }
            while next_poll.as_mut().is_none_or(|it| it.as_mut().poll(cx).is_ready()) {
                next_poll = Some(Box::pin(sleep(CLOSE_POLL_INTERVAL)));
            }
            Poll::Pending
        })
        .await
    }
}

impl<S: DerefMut<Target = dyn ByteStream>> AsyncRead for SharedSocket<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut **self.lock()).poll_read(cx, buffer)
    }
}

impl<S: DerefMut<Target = dyn ByteStream>> AsyncWrite for SharedSocket<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut **self.lock()).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut **self.lock()).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.lock().is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut **self.lock()).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut **self.lock()).poll_shutdown(cx)
    }
}
