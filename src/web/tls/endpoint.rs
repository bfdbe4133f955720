//! The address of a server, as a client's user writes it.

use super::client::{self, TrustedRoots};
use super::error::HandshakeError;
use crate::runtime::transport::PeerAddr;
use std::fmt;
use std::io::{Read, Write};
use std::net::TcpStream;

/// A blocking connection, with or without TLS. Written bytes may stay in a buffer until a flush.
pub(crate) trait BlockingStream: Read + Write + Send {}

impl<S: Read + Write + Send> BlockingStream for S {}

/// Where a client connects, and whether it uses TLS.
#[derive(Clone, Debug)]
pub(crate) struct Endpoint {
    /// `host:port`
    address: String,
    is_tls: bool,
    /// `None` stands for the system's authorities.
    roots: Option<TrustedRoots>,
}

impl Endpoint {
    /// Reads `https://host[:port]`, `http://host[:port]` or `host:port`. The last form uses TLS if there are `roots`,
    /// because a user who names an authority expects encryption.
    pub(crate) fn new(text: &str, roots: Option<&TrustedRoots>) -> Self {
        let (address, is_tls, default_port) = match text.split_once("://") {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => (rest, true, ":443"),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => (rest, false, ":80"),
            _ => (text, roots.is_some(), ""),
        };
        let address = address.strip_suffix('/').unwrap_or(address);
        let has_port = address.contains(':') && !address.ends_with(']');
        let address = format!("{address}{}", if has_port { "" } else { default_port });
        Endpoint { address, is_tls, roots: roots.cloned() }
    }

    /// Demands TLS if `is_required`, whatever the address says.
    #[cfg(feature = "stego_service")]
    pub(crate) fn requiring_tls(self, is_required: bool) -> Self {
        Endpoint { is_tls: self.is_tls || is_required, ..self }
    }

    /// Returns `host:port`.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    pub(crate) fn is_tls(&self) -> bool {
        self.is_tls
    }

    /// Returns the name or the IP address that the server's certificate must contain.
    fn host(&self) -> String {
        self.address.parse::<PeerAddr>().map_or_else(|_| self.address.clone(), |address| address.host)
    }

    /// Makes the handshake on a new connection, if this endpoint uses TLS. The socket's timeouts apply.
    pub(crate) fn prepare(&self, stream: TcpStream) -> Result<Box<dyn BlockingStream>, HandshakeError> {
        if !self.is_tls {
            return Ok(Box::new(stream));
        }
        Ok(Box::new(client::handshake_blocking(stream, &self.host(), self.roots.as_ref())?))
    }

    /// Makes the handshake on a new connection. The caller limits the time.
    #[cfg(feature = "http")]
    pub(crate) async fn handshake(
        &self,
        stream: tokio::net::TcpStream,
    ) -> Result<impl tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + Sync + use<>, HandshakeError> {
        client::handshake(stream, &self.host(), self.roots.as_ref()).await
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", if self.is_tls { "https://" } else { "" }, self.address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scheme_decides_about_tls_and_the_default_port() {
        for (text, address, host, is_tls) in [
            ("a.example:81", "a.example:81", "a.example", false),
            ("http://a.example/", "a.example:80", "a.example", false),
            ("HTTPS://a.example", "a.example:443", "a.example", true),
            ("https://[::1]", "[::1]:443", "::1", true),
            ("https://[::1]:81/", "[::1]:81", "::1", true),
        ] {
            let endpoint = Endpoint::new(text, None);
            assert_eq!((endpoint.address(), &*endpoint.host(), endpoint.is_tls()), (address, host, is_tls), "{text}");
        }
    }
}
