//! The servers that a client knows, and the order in which it tries them.

use super::client::TrustedRoots;
use super::endpoint::Endpoint;
use std::collections::VecDeque;
use std::net::SocketAddr;

/// Number of failures that a client remembers.
const FAILURES_MAX: usize = 64;

/// A client's list of servers. A server that fails moves to the end, so a client that keeps failing tries all in turn.
///
/// A host name may resolve to several IP addresses, each of them another node. These are ordered by the same rule.
/// Whether a request may be sent again depends on the protocol, so each client decides that itself.
#[derive(Clone)]
pub(crate) struct Endpoints {
    /// As the user has written them.
    addresses: Vec<String>,
    /// `None` stands for the system's authorities.
    roots: Option<TrustedRoots>,
    /// The IP addresses that have failed, the most recent last.
    failed: VecDeque<SocketAddr>,
}

impl Endpoints {
    /// Takes addresses in the forms of [`Endpoint::new`].
    pub(crate) fn new<A: Into<String>>(addresses: impl IntoIterator<Item = A>) -> Self {
        Endpoints { addresses: addresses.into_iter().map(Into::into).collect(), roots: None, failed: VecDeque::new() }
    }

    /// Trusts only these authorities. Addresses without a scheme then use TLS too.
    pub(crate) fn trust(&mut self, roots: TrustedRoots) {
        self.roots = Some(roots);
    }

    /// Returns the addresses as the user has written them, in the order in which to try them.
    pub(crate) fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// Iterates over the endpoints, in the order in which to try them.
    #[cfg(any(feature = "http", feature = "ring"))]
    pub(crate) fn iter(&self) -> impl Iterator<Item = Endpoint> {
        self.addresses.iter().map(|address| self.endpoint(address))
    }

    /// Returns the endpoint of any address, with this client's authorities.
    pub(crate) fn endpoint(&self, address: &str) -> Endpoint {
        Endpoint::new(address, self.roots.as_ref())
    }

    /// Moves a server that has failed to the end of the list.
    #[cfg(any(feature = "http", feature = "ring"))]
    pub(crate) fn demote(&mut self, failed: &Endpoint) {
        let (roots, failed) = (self.roots.as_ref(), failed.to_string());
        self.addresses.sort_by_cached_key(|address| Endpoint::new(address, roots).to_string() == failed);
    }

    /// Moves an IP address that has failed behind the other addresses of its host name.
    pub(crate) fn demote_ip(&mut self, failed: SocketAddr) {
        self.failed.push_back(failed);
        self.failed.drain(..self.failed.len().saturating_sub(FAILURES_MAX));
    }

    /// Returns the IP addresses of a host name in the order in which to try them.
    pub(crate) fn order_ips(&self, resolved: impl Iterator<Item = SocketAddr>) -> Vec<SocketAddr> {
        let mut resolved = Vec::from_iter(resolved);
        resolved.sort_by_key(|address| self.failed.iter().rposition(|failed| failed == address));
        resolved
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_keeps_failing_tries_each_server_in_turn() {
        let all = ["a:1", "http://b", "https://c:3/"];
        let mut endpoints = Endpoints::new(all);
        for expected in all.into_iter().cycle().take(7) {
            assert_eq!(endpoints.addresses()[0], expected);
            endpoints.demote(&endpoints.endpoint(expected));
        }
    }

    #[test]
    fn a_client_that_keeps_failing_tries_each_ip_address_in_turn() {
        let (all, mut endpoints) =
            ([1, 2, 3].map(|port| SocketAddr::from(([127, 0, 0, 1], port))), Endpoints::new(["nodes:1"]));
        for expected in all.into_iter().cycle().take(2 * FAILURES_MAX) {
            assert_eq!(endpoints.order_ips(all.into_iter())[0], expected);
            endpoints.demote_ip(expected);
        }
    }
}
