//! TLS for the clients of all servers. Nodes talk to each other through `transport`.
//!
//! | file | what |
//! |---|---|
//! | `server` `chain` | a server's certificate, which is reloaded when its files change; checks of its dates and names |
//! | `node_port` | sessions of the ring's and the image service's clients |
//! | `client` | the authorities that a client trusts; its handshake, and why a handshake failed |
//! | `endpoint` `endpoints` | a server's address, and whether it needs TLS; a client's list of servers, and the order in which it tries them |
//! | `pem` `provider` `error` | reads certificate files; the algorithms; errors |
//! | `absent` | replaces `server` and `client` without the feature `tls`: asking for TLS is then an error |
//!
//! **Guarantee.** Neither side ever falls back to an unencrypted connection.

#[cfg(not(feature = "tls"))]
mod absent;
#[cfg(feature = "tls")]
mod chain;
#[cfg(feature = "tls")]
mod client;
mod endpoint;
#[cfg(any(feature = "http", feature = "ring", feature = "stego_service"))]
mod endpoints;
mod error;
#[cfg(feature = "tls")]
mod node_port;
#[cfg(feature = "tls")]
mod pem;
#[cfg(feature = "tls")]
mod provider;
#[cfg(feature = "tls")]
mod server;

#[cfg(not(feature = "tls"))]
use {absent as client, absent as server};

pub use client::TrustedRoots;
pub(crate) use endpoint::{BlockingStream, Endpoint};
#[cfg(any(feature = "http", feature = "ring", feature = "stego_service"))]
pub(crate) use endpoints::Endpoints;
pub(crate) use error::HandshakeError;
pub use error::TlsError;
#[cfg(feature = "tls")]
pub(crate) use node_port::PortCipher;
pub(crate) use server::Acceptor;
pub use server::ServerCertificate;

/// The first byte that a TLS client sends: the type of a handshake record. No line of text begins with it.
pub(crate) const FIRST_BYTE: u8 = 0x16;
