//! TLS for the clients of the ring and of image tasks, on the node's own port. Each connection has blocking threads.

use super::FIRST_BYTE;
use super::server::ServerCertificate;
use crate::runtime::transport::{ClientCipher, ClientSession};
use rustls::ServerConnection;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

/// Bytes of one read from the socket.
const READ_BYTES: usize = 64 << 10;

/// Accepts TLS sessions on the node's port, with the newest usable certificate.
#[derive(Debug)]
pub(crate) struct PortCipher(ServerCertificate);

struct Session {
    connection: Mutex<ServerConnection>,
    /// Bytes from the socket, and how many of them the connection has taken.
    received: Mutex<(Vec<u8>, usize)>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl PortCipher {
    pub(crate) fn new(certificate: ServerCertificate) -> Self {
        PortCipher(certificate)
    }
}

impl ClientCipher for PortCipher {
    fn is_asked_by(&self, first: u8) -> bool {
        first == FIRST_BYTE
    }

    fn accept(&self, mut socket: &TcpStream, deadline: Instant) -> io::Result<Box<dyn ClientSession>> {
        let mut connection = ServerConnection::new(self.0.config()).map_err(io::Error::other)?;
        connection.set_buffer_limit(None); // the component's write credit is the limit
        while connection.is_handshaking() {
            // Each read gets the rest of the time, so that a client cannot stay by sending single bytes.
            let left = deadline.checked_duration_since(Instant::now()).ok_or(ErrorKind::TimedOut)?;
            socket.set_read_timeout(Some(left))?;
            socket.set_write_timeout(Some(left))?;
            if connection.read_tls(&mut socket)? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            let processed = connection.process_new_packets();
            socket.write_all(&outgoing(&mut connection))?; // after an error, this tells the client why
            processed.map_err(io::Error::other)?;
        }
        Ok(Box::new(Session { connection: Mutex::new(connection), received: Mutex::default() }))
    }
}

impl ClientSession for Session {
    fn read(&self, mut socket: &TcpStream, plain: &mut [u8]) -> io::Result<usize> {
        let (received, taken) = &mut *lock(&self.received);
        loop {
            match lock(&self.connection).reader().read(plain) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                result => return result,
            }
            // The connection is not locked while the socket blocks, so the other thread can write.
            if *taken == received.len() {
                received.resize(READ_BYTES, 0);
                let count = socket.read(received);
                received.truncate(*count.as_ref().unwrap_or(&0));
                *taken = 0;
                count?;
            }
            let mut connection = lock(&self.connection);
            *taken += connection.read_tls(&mut &received[*taken..])?;
            connection.process_new_packets().map_err(io::Error::other)?;
        }
    }

    fn seal(&self, plain: &[u8]) -> Vec<u8> {
        let mut connection = lock(&self.connection);
        let _ = connection.writer().write_all(plain); // a buffer without a limit takes everything
        outgoing(&mut connection)
    }

    fn finish(&self) -> Vec<u8> {
        let mut connection = lock(&self.connection);
        connection.send_close_notify();
        outgoing(&mut connection)
    }
}

fn outgoing(connection: &mut ServerConnection) -> Vec<u8> {
    let mut bytes = Vec::new();
    while connection.wants_write() && connection.write_tls(&mut bytes).is_ok() {}
    bytes
}
