//! Chooses among the IP addresses of a name. Each may be another node.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::{TcpStream, lookup_host};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// An address has so long to answer before the next one is dialled too (RFC 8305).
const HEAD_START: Duration = Duration::from_millis(250);
const LEFT_MAX: usize = 64;

/// Remembers which addresses have failed.
#[derive(Default)]
pub(super) struct Dialler {
    /// The addresses that the client has left, the most recent last.
    left: VecDeque<SocketAddr>,
    /// The address of the last connection.
    current: Option<SocketAddr>,
    has_choice: bool,
}

impl Dialler {
    /// Resolves `name`, and connects to the first address that answers. The caller limits the time.
    pub(super) async fn dial(&mut self, name: &str) -> io::Result<TcpStream> {
        let mut addresses = Vec::from_iter(lookup_host(name).await?);
        addresses.sort_by_key(|address| self.left.iter().rposition(|left| left == address));
        self.has_choice = addresses.len() > 1;
        let (mut waiting, mut dials) = (addresses.into_iter(), JoinSet::new());
        let mut failure = io::Error::other("the name has no address");
        loop {
            if let Some(address) = waiting.next() {
                dials.spawn(TcpStream::connect(address));
            }
            let Ok(ended) = timeout(HEAD_START, dials.join_next()).await else { continue };
            match ended.ok_or(failure)?.map_err(io::Error::other)? {
                Ok(stream) => {
                    self.current = stream.peer_addr().ok();
                    return Ok(stream);
                }
                Err(error) => failure = error,
            }
        }
    }

    /// Returns whether the last name had several addresses.
    pub(super) fn has_choice(&self) -> bool {
        self.has_choice
    }

    /// Puts the address of the last connection behind the others.
    pub(super) fn leave(&mut self) {
        self.left.extend(self.current.take());
        self.left.drain(..self.left.len().saturating_sub(LEFT_MAX));
    }
}
