//! A socket that carries requests, while their handlers can see whether the client has closed its side.

use super::pauses::CloseWatch;
use super::socket::{ByteStream, Socket};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::io;
use std::ops::DerefMut;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Time between two looks at the socket. Only its reader can wait for an event.
#[cfg(all(feature = "ring", feature = "http"))]
const LOOK_PAUSE: std::time::Duration = std::time::Duration::from_millis(20);
/// Shows the end of the input, also behind unread bytes.
#[cfg(target_os = "linux")]
const INPUT_ENDS: PollFlags = PollFlags::RDHUP;
#[cfg(not(target_os = "linux"))]
const INPUT_ENDS: PollFlags = PollFlags::HUP;

/// See the module. Clones share the socket.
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

    /// The system still delivers the bytes from before a reset.
    #[cfg(all(feature = "ring", feature = "http"))]
    pub(crate) fn was_reset(&self) -> bool {
        self.shows(PollFlags::ERR)
    }

    fn shows(&self, event: PollFlags) -> bool {
        let socket = self.lock();
        poll(&mut [PollFd::new(socket.tcp(), event)], Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
    }

    /// Waits until [`SharedSocket::has_closed`].
    #[cfg(all(feature = "ring", feature = "http"))]
    pub(crate) async fn closes(&self) {
        while !self.has_closed() {
            tokio::time::sleep(LOOK_PAUSE).await;
        }
    }
}

impl SharedSocket {
    /// Returns a watch that does not keep the connection open.
    pub(super) fn close_watch(&self) -> CloseWatch {
        let socket: Weak<Mutex<Socket>> = Arc::downgrade(&self.0);
        Arc::new(move || socket.upgrade().is_none_or(|socket| SharedSocket(socket).has_closed()))
    }
}

impl<S: DerefMut<Target = dyn ByteStream>> AsyncRead for SharedSocket<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut socket: MutexGuard<'_, S> = self.lock();
        let read: io::Result<()> = ready!(Pin::new(&mut **socket).poll_read(cx, buffer));
        socket.stop_awaiting();
        Poll::Ready(read)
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
