//! A build without TLS. No value of these types exists, so all code that needs one is unreachable.

use super::error::{HandshakeError, TlsError};
use std::path::Path;

/// A server's certificate. Needs the feature `tls`.
#[derive(Clone, Debug)]
pub enum ServerCertificate {}

impl ServerCertificate {
    /// Returns [`TlsError::NotBuilt`].
    pub fn load(_cert: impl AsRef<Path>, _key: impl AsRef<Path>) -> Result<Self, TlsError> {
        Err(TlsError::NotBuilt)
    }

    pub(crate) fn refusal(&self) -> Option<String> {
        match *self {}
    }

    pub(crate) fn warning(&self) -> Option<String> {
        match *self {}
    }

    #[cfg(feature = "pages")]
    pub(crate) fn names(&self, _host: &str) -> bool {
        match *self {}
    }
}

#[derive(Clone)]
pub(crate) enum Acceptor {}

#[cfg(feature = "pages")]
impl Acceptor {
    pub(crate) fn start(certificate: ServerCertificate) -> Self {
        match certificate {}
    }

    pub(crate) async fn accept<S>(&self, _stream: S) -> std::io::Result<S> {
        match *self {}
    }
}

/// The certificate authorities that a client trusts. Needs the feature `tls`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum TrustedRoots {}

impl TrustedRoots {
    /// Returns [`TlsError::NotBuilt`].
    pub fn load(_path: impl AsRef<Path>) -> Result<Self, TlsError> {
        Err(TlsError::NotBuilt)
    }
}

pub(super) fn handshake_blocking<S>(
    _stream: S,
    _host: &str,
    _roots: Option<&TrustedRoots>,
) -> Result<S, HandshakeError> {
    let cause = "this program was built without TLS".into();
    Err(HandshakeError::Refused { cause, remedy: "build it with the feature 'tls', which is on by default" })
}

pub(super) async fn handshake<S>(stream: S, host: &str, roots: Option<&TrustedRoots>) -> Result<S, HandshakeError> {
    handshake_blocking(stream, host, roots)
}
