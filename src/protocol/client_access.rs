//! Which clients may use a service through the node's port.
//!
//! Clients on the same machine (loopback addresses) need no token by default. All other clients must send
//! the node's token first. A node without a token rejects them.

use crate::access_key::is_same_secret;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

/// The rule for the clients of one service.
#[derive(Clone, Default)]
pub struct ClientAccess {
    token: Option<Arc<str>>,
    token_on_loopback: bool,
}

impl ClientAccess {
    /// Admits clients on other machines if they send this token.
    pub fn with_token(token: impl Into<Arc<str>>) -> Self {
        ClientAccess { token: Some(token.into()), token_on_loopback: false }
    }

    /// Selects whether clients on the same machine need the token, too.
    #[must_use]
    pub fn token_on_loopback(self, token_on_loopback: bool) -> Self {
        ClientAccess { token_on_loopback, ..self }
    }

    /// Returns whether a client needs no token. `address` is `ip:port`, as the driver reports it.
    pub fn admits_address(&self, address: &str) -> bool {
        !self.token_on_loopback
            && address.parse().is_ok_and(|address: SocketAddr| address.ip().to_canonical().is_loopback())
    }

    /// Returns whether `given` is the node's token.
    pub fn admits_token(&self, given: &str) -> bool {
        self.token.as_ref().is_some_and(|token| is_same_secret(token.as_bytes(), given.as_bytes()))
    }
}

/// Does not show the token.
impl fmt::Debug for ClientAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.token.is_some() { "ClientAccess(token)" } else { "ClientAccess(this machine)" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_clients_on_this_machine_need_no_token() {
        let access = ClientAccess::default();
        for own in ["127.0.0.1:7000", "127.8.9.1:1", "[::1]:7000", "[::ffff:127.0.0.1]:7000"] {
            assert!(access.admits_address(own), "{own}");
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
