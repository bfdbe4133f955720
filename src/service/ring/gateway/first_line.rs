//! Reads the line by which a client shows its protocol and its request.

use crate::service::ring::text::HEADER_BYTES_MAX;
use crate::web::server::socket::Socket;
use crate::web::tls;
use bytes::{Bytes, BytesMut};
use std::io;
use tokio::io::AsyncReadExt;

/// Reads until `said` contains a complete line or the input ends.
pub(super) async fn first_line(stream: &mut Socket, said: &mut BytesMut) -> io::Result<()> {
    let mut looked = 0;
    loop {
        // A handshake has no line break to wait for.
        if said.first() == Some(&tls::FIRST_BYTE) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "this port has no TLS"));
        }
        if said[looked..].contains(&b'\n') {
            return Ok(());
        }
        looked = said.len();
        if looked >= HEADER_BYTES_MAX {
            let why = format!("the line is longer than {HEADER_BYTES_MAX} bytes");
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        said.reserve(4 << 10);
        if stream.read_buf(said).await? == 0 {
            return Ok(());
        }
    }
}

/// Splits `said` after its first line break.
pub(super) fn split_line(said: &Bytes) -> (Bytes, Bytes) {
    let end = said.iter().position(|byte| *byte == b'\n').map_or(said.len(), |end| end + 1);
    (said.slice(..end), said.slice(end..))
}
