//! Which clients may use a service through the node's port.
//!
//! If a token is set, every client must send it, even one on the same machine.

use crate::base::access_key::is_same_secret;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

/// The rule for the clients of one service.
#[derive(Clone, Default)]
pub enum ClientAccess {
    /// Clients on the same machine (loopback addresses), without a token.
    #[default]
    Loopback,
    /// Clients that send this token first.
    Token(Arc<str>),
    /// No client is admitted by its address or by a token. The ring still accepts access keys.
    Nobody,
}

impl ClientAccess {
    /// Admits the clients that send this token.
    pub fn with_token(token: impl Into<Arc<str>>) -> Self {
        ClientAccess::Token(token.into())
    }

    /// Returns whether a client needs no token. `address` is `ip:port`, as the driver reports it.
    pub fn admits_address(&self, address: &str) -> bool {
        matches!(self, ClientAccess::Loopback)
            && address.parse().is_ok_and(|address: SocketAddr| address.ip().to_canonical().is_loopback())
    }

    /// Returns whether `given` is the node's token.
    pub fn admits_token(&self, given: &str) -> bool {
        matches!(self, ClientAccess::Token(token) if is_same_secret(token.as_bytes(), given.as_bytes()))
    }
}

/// Does not show the token.
impl fmt::Debug for ClientAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ClientAccess::Loopback => "ClientAccess(this machine)",
            ClientAccess::Token(_) => "ClientAccess(token)",
            ClientAccess::Nobody => "ClientAccess(nobody)",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_service_without_a_token_admits_the_clients_on_this_machine() {
        let access = ClientAccess::default();
        for own in ["127.0.0.1:7000", "127.8.9.1:1", "[::1]:7000", "[::ffff:127.0.0.1]:7000"] {
            assert!(access.admits_address(own), "{own}");
            assert!(!ClientAccess::with_token("secret").admits_address(own), "{own}");
            assert!(!ClientAccess::Nobody.admits_address(own), "{own}");
        }
        for other in ["10.0.0.1:7000", "127.0.0.1.example:7000", "[::ffff:10.0.0.1]:7000", "client", ""] {
            assert!(!access.admits_address(other), "{other}");
        }
    }

    #[test]
    fn only_the_whole_token_is_accepted() {
        assert!(!ClientAccess::default().admits_token(""));
        let access = ClientAccess::with_token("secret");
        assert!(access.admits_token("secret"));
        for wrong in ["", "secre", "secrets", "Secret"] {
            assert!(!access.admits_token(wrong), "{wrong}");
        }
        assert!(!format!("{access:?}").contains("secret"));
    }
}
