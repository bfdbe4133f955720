//! A client's TCP connection, which notes how long its bytes may have waited for this server.
//!
//! A server that is short of processor time never stands still for long, but reads its requests late all the same.

use super::pauses::StallMeter;
use crate::transport::arrivals::{Arrivals, LOOK_EVERY, is_empty};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep};

/// See the module.
pub(super) struct DatedSocket {
    tcp: TcpStream,
    arrivals: Arrivals,
    /// The server waits for bytes. Otherwise these wait for an earlier request, or for the room to take them.
    is_awaited: bool,
    next_look: Pin<Box<Sleep>>,
    meter: StallMeter,
}

impl DatedSocket {
    /// Takes a connection that has waited in a listener with these `arrivals`.
    pub(super) fn new(tcp: TcpStream, arrivals: Arrivals, meter: StallMeter) -> Self {
        DatedSocket { tcp, arrivals, is_awaited: true, next_look: Box::pin(sleep(LOOK_EVERY)), meter }
    }

    pub(super) fn tcp(&self) -> &TcpStream {
        &self.tcp
    }

    /// Notes that the client cannot have sent a request yet.
    pub(super) fn restart(&mut self) {
        self.arrivals.restart();
    }

    /// Notes that the server has got its bytes. TLS reads ahead until the socket is empty, although nobody waits for more.
    pub(super) fn stop_awaiting(&mut self) {
        self.is_awaited = false;
    }
}

impl AsyncRead for DatedSocket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this: &mut Self = self.get_mut();
        if !this.is_awaited {
            this.arrivals.restart();
        }
        let filled: usize = buffer.filled().len();
        let read: Poll<io::Result<()>> = Pin::new(&mut this.tcp).poll_read(cx, buffer);
        this.is_awaited = read.is_pending();
        if buffer.filled().len() > filled {
            this.meter.has_read(this.arrivals.earliest());
        }
        if read.is_ready() {
            return read;
        }
        while this.next_look.as_mut().poll(cx).is_ready() {
            this.arrivals.look(|| is_empty(&this.tcp));
            this.next_look.as_mut().reset(Instant::now() + LOOK_EVERY);
        }
        Poll::Pending
    }
}

impl AsyncWrite for DatedSocket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.tcp).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.tcp).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.tcp.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::super::pauses::Pauses;
    use super::*;
    use std::io::Write;
    use std::sync::Arc;
    use std::time::Duration;
    use tokio::io::AsyncReadExt;

    #[tokio::test]
    async fn bytes_that_are_read_late_count_as_a_stall_although_the_process_has_none() {
        let (listener, pauses) = (std::net::TcpListener::bind("127.0.0.1:0").unwrap(), Arc::new(Pauses::new()));
        let (arrivals, meter) = (Arrivals::new(pauses.clock()), StallMeter::start(&pauses));
        let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        client.write_all(b"xy").unwrap();
        for _ in 0..10 {
            sleep(Duration::from_millis(220)).await;
            pauses.count();
        }
        let tcp = listener.accept().unwrap().0;
        tcp.set_nonblocking(true).unwrap();
        let mut socket = DatedSocket::new(TcpStream::from_std(tcp).unwrap(), arrivals, meter.clone());
        socket.read_u8().await.unwrap();
        assert!(meter.waited() >= Duration::from_millis(2200));
        meter.request_begins();
        assert!(meter.age().is_late());

        // A head can take a second read, which is not late itself.
        socket.read_u8().await.unwrap();
        meter.request_begins();
        for has_closed in [false, true] {
            meter.watch(Arc::new(move || has_closed));
            assert_eq!(meter.is_given_up(), has_closed);
        }
    }
}
