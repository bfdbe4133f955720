//! Encryption for the clients of other protocols on the node's port. The node supplies it; links never use it.

use std::fmt::Debug;
use std::io::{self, Read};
use std::net::TcpStream;
use std::time::Instant;

/// Begins encrypted sessions.
pub trait ClientCipher: Debug + Send + Sync {
    /// Returns whether a connection that begins with this byte wants encryption.
    fn is_asked_by(&self, first: u8) -> bool;

    /// Makes the server's side of a handshake.
    ///
    /// # Errors
    /// The handshake has failed, or has not ended by `deadline`.
    fn accept(&self, socket: &TcpStream, deadline: Instant) -> io::Result<Box<dyn ClientSession>>;
}

/// An encrypted session. One thread may read while another one writes.
pub trait ClientSession: Send + Sync {
    /// Reads plain bytes; 0 only after the client has ended the session properly.
    ///
    /// # Errors
    /// The socket has failed, or its bytes are invalid.
    fn read(&self, socket: &TcpStream, plain: &mut [u8]) -> io::Result<usize>;

    /// Returns the bytes for the socket that carry `plain`.
    fn seal(&self, plain: &[u8]) -> Vec<u8>;

    /// Returns the bytes for the socket that end the session properly.
    fn finish(&self) -> Vec<u8>;
}

/// The connection of a client that speaks another protocol than the links.
pub struct ClientConnection {
    /// The socket.
    pub socket: TcpStream,
    /// The session, if the connection is encrypted.
    pub session: Option<Box<dyn ClientSession>>,
}

/// Reads the plain bytes of a socket, with or without a session.
pub struct PlainBytes<'a>(pub &'a TcpStream, pub Option<&'a dyn ClientSession>);

impl Read for PlainBytes<'_> {
    fn read(&mut self, plain: &mut [u8]) -> io::Result<usize> {
        match self.1 {
            Some(session) => session.read(self.0, plain),
            None => self.0.read(plain),
        }
    }
}
