//! Chooses among the IP addresses of a name. Each may be another node.

use crate::web::tls::{Endpoint, Endpoints, TrustedRoots};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::{TcpStream, lookup_host};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// An address has so long to answer before the next one is dialled too (RFC 8305).
const HEAD_START: Duration = Duration::from_millis(250);

/// Connects to the first of the client's servers.
pub(super) struct Dialler {
    endpoints: Endpoints,
    /// The address of the last connection.
    current: Option<SocketAddr>,
    /// The largest number of addresses that a name has had.
    most_addresses: usize,
}

impl Dialler {
    pub(super) fn new(endpoints: Endpoints) -> Self {
        Dialler { endpoints, current: None, most_addresses: 0 }
    }

    pub(super) fn endpoints(&self) -> &Endpoints {
        &self.endpoints
    }

    pub(super) fn trust(&mut self, roots: TrustedRoots) {
        self.endpoints.trust(roots);
    }

    /// Returns the address in use, or to be tried next, as the user has written it.
    pub(super) fn address(&self) -> &str {
        self.endpoints.addresses().first().map_or("", String::as_str)
    }

    pub(super) fn endpoint(&self) -> Endpoint {
        self.endpoints.endpoint(self.address())
    }

    /// Returns the number of addresses that the user has given.
    pub(super) fn names(&self) -> usize {
        self.endpoints.addresses().len()
    }

    /// Returns the addresses of `name`, the most promising first. The caller limits the time.
    pub(super) async fn resolve(&mut self, name: &str) -> io::Result<Vec<SocketAddr>> {
        let addresses = self.endpoints.order_ips(lookup_host(name).await?);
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

    /// Returns the number of attempts that reach each node behind all names.
    pub(super) fn round(&self) -> usize {
        self.names() * self.most_addresses.max(1)
    }

    /// Puts the current name, and the IP address of the last connection, behind the others.
    pub(super) fn leave(&mut self) {
        self.endpoints.demote(&self.endpoint());
        if let Some(address) = self.current.take() {
            self.endpoints.demote_ip(address);
        }
    }
}
