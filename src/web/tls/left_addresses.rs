//! Orders the IP addresses of a name. Each may be another node.

use std::collections::VecDeque;
use std::net::SocketAddr;

const LEFT_MAX: usize = 64;

/// The addresses that a client has left after a failure, the most recent last.
#[derive(Clone, Default)]
pub(crate) struct LeftAddresses(VecDeque<SocketAddr>);

impl LeftAddresses {
    pub(crate) fn add(&mut self, address: SocketAddr) {
        self.0.push_back(address);
        self.0.drain(..self.0.len().saturating_sub(LEFT_MAX));
    }

    /// Returns the addresses in the order in which to try them.
    pub(crate) fn order(&self, addresses: impl Iterator<Item = SocketAddr>) -> Vec<SocketAddr> {
        let mut addresses = Vec::from_iter(addresses);
        addresses.sort_by_key(|address| self.0.iter().rposition(|left| left == address));
        addresses
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_leaves_each_address_goes_round() {
        let (all, mut left) =
            ([1, 2, 3].map(|port| SocketAddr::from(([127, 0, 0, 1], port))), LeftAddresses::default());
        for expected in all.into_iter().cycle().take(2 * LEFT_MAX) {
            assert_eq!(left.order(all.into_iter())[0], expected);
            left.add(expected);
        }
    }
}
