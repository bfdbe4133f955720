//! A client's connection, as the fronts see it.

use socket2::SockRef;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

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
