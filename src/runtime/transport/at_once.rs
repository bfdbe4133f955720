//! Writes to a blocking socket without waiting. Another thread may wait in a read on it, so its mode cannot change.

use socket2::SockRef;
use std::io::{self, ErrorKind};
use std::net::TcpStream;

/// Returns how many of the `bytes` the socket has taken, which is 0 if its buffer is full.
///
/// # Errors
/// The connection is broken.
pub(crate) fn send_at_once(socket: &TcpStream, bytes: &[u8]) -> io::Result<usize> {
    match SockRef::from(socket).send_with_flags(bytes, libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL) {
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => Ok(0),
        result => result,
    }
}
