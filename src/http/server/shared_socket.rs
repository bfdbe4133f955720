//! A socket that carries requests, while their handlers can see whether the client has closed its side.

use super::socket::Socket;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Time between two looks at the socket. Only its reader can wait for an event.
const LOOK_PAUSE: Duration = Duration::from_millis(20);
/// Shows the end of the input, also behind unread bytes.
#[cfg(target_os = "linux")]
const INPUT_ENDS: PollFlags = PollFlags::RDHUP;
#[cfg(not(target_os = "linux"))]
const INPUT_ENDS: PollFlags = PollFlags::HUP;

/// See the module. Clones share the socket.
#[derive(Clone)]
pub(crate) struct SharedSocket(Arc<Mutex<Socket>>);

impl SharedSocket {
    pub(crate) fn new(socket: Socket) -> Self {
        SharedSocket(Arc::new(Mutex::new(socket)))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Socket> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether the client has closed its write side, or has reset the connection.
    pub(crate) fn has_closed(&self) -> bool {
        let socket = self.lock();
        poll(&mut [PollFd::new(socket.tcp(), INPUT_ENDS)], Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
    }

    /// Waits until [`SharedSocket::has_closed`].
    pub(crate) async fn closes(&self) {
        while !self.has_closed() {
            tokio::time::sleep(LOOK_PAUSE).await;
        }
    }
}

impl AsyncRead for SharedSocket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.lock()).poll_read(cx, buffer)
    }
}

impl AsyncWrite for SharedSocket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.lock()).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.lock()).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.lock().is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.lock()).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.lock()).poll_shutdown(cx)
    }
}
