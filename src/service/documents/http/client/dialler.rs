//! Chooses among the IP addresses of a name. Each may be another node.

use crate::web::tls::LeftAddresses;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::{TcpStream, lookup_host};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// An address has so long to answer before the next one is dialled too (RFC 8305).
const HEAD_START: Duration = Duration::from_millis(250);

/// Remembers which addresses have failed.
#[derive(Default)]
pub(super) struct Dialler {
    left: LeftAddresses,
    /// The address of the last connection.
    current: Option<SocketAddr>,
    /// The largest number of addresses that a name has had.
    most_addresses: usize,
}

impl Dialler {
    /// Returns the addresses of `name`, the most promising first. The caller limits the time.
    pub(super) async fn resolve(&mut self, name: &str) -> io::Result<Vec<SocketAddr>> {
        let addresses = self.left.order(lookup_host(name).await?);
        self.most_addresses = self.most_addresses.max(addresses.len());
        Ok(addresses)
    }

    /// Connects to the first address that answers. The caller limits the time.
    pub(super) async fn dial(&mut self, addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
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

    /// Returns the number of attempts that reach each node behind so many names.
    pub(super) fn round(&self, names: usize) -> usize {
        names * self.most_addresses.max(1)
    }

    /// Puts the address of the last connection behind the others.
    pub(super) fn leave(&mut self) {
        self.current.take().into_iter().for_each(|address| self.left.add(address));
    }
}
