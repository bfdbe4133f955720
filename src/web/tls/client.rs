//! The client's side of TLS: the trusted authorities, and the messages for failed handshakes.

use super::error::{HandshakeError, TlsError};
use super::pem::PemFile;
use super::provider::{provider, system_roots};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::net::TcpStream;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::{fmt, io};

/// The certificate authorities that a client trusts, in place of the system's. Needs the feature `tls`.
///
/// The client accepts a server only if one of these authorities has signed the server's certificate, the certificate
/// is valid now, and it names the host of the address. Otherwise it names the cause, and tries the next node.
/// Clones share their data.
#[derive(Clone)]
#[non_exhaustive]
pub struct TrustedRoots(Arc<ClientConfig>);

// The settings never change, so a panic cannot leave them half changed. Clients that hold them keep these traits.
impl std::panic::UnwindSafe for TrustedRoots {}
impl std::panic::RefUnwindSafe for TrustedRoots {}

impl TrustedRoots {
    /// Reads a PEM file with the certificates of one or more authorities.
    ///
    /// # Errors
    /// The file cannot be read, contains no certificate, or contains a damaged one.
    pub fn load(path: impl AsRef<Path>) -> Result<Self, TlsError> {
        let (file, mut store) = (PemFile::read(path.as_ref())?, RootCertStore::empty());
        for certificate in file.certificates()? {
            store.add(certificate).map_err(|error| file.wrong(format!("contains a damaged certificate ({error})")))?;
        }
        Ok(Self::of(store))
    }

    fn of(store: RootCertStore) -> Self {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("the provider has ciphers for the default versions");
        TrustedRoots(Arc::new(builder.with_root_certificates(store).with_no_client_auth()))
    }

    fn system() -> &'static Self {
        static SYSTEM: OnceLock<TrustedRoots> = OnceLock::new();
        // On a system without authorities, each handshake fails with the advice to name one.
        SYSTEM.get_or_init(|| Self::of(system_roots().clone()))
    }
}

impl fmt::Debug for TrustedRoots {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TrustedRoots(..)")
    }
}

pub(super) fn handshake_blocking(
    mut stream: TcpStream,
    host: &str,
    roots: Option<&TrustedRoots>,
) -> Result<StreamOwned<ClientConnection, TcpStream>, HandshakeError> {
    let connection = ClientConnection::new(config(roots), server_name(host)?);
    let mut connection = connection.map_err(|error| explain(io::Error::other(error)))?;
    while connection.is_handshaking() {
        connection.complete_io(&mut stream).map_err(explain)?;
    }
    Ok(StreamOwned::new(connection, stream))
}

#[cfg(feature = "http")]
pub(super) async fn handshake(
    stream: tokio::net::TcpStream,
    host: &str,
    roots: Option<&TrustedRoots>,
) -> Result<tokio_rustls::client::TlsStream<tokio::net::TcpStream>, HandshakeError> {
    let connector = tokio_rustls::TlsConnector::from(config(roots));
    connector.connect(server_name(host)?, stream).await.map_err(explain)
}

fn config(roots: Option<&TrustedRoots>) -> Arc<ClientConfig> {
    roots.unwrap_or_else(|| TrustedRoots::system()).0.clone()
}

fn server_name(host: &str) -> Result<ServerName<'static>, HandshakeError> {
    ServerName::try_from(host.to_owned()).map_err(|_| HandshakeError::Refused {
        cause: format!("no certificate can name the host '{host}'"),
        remedy: "use a DNS name or an IP address",
    })
}

/// The variants of `rustls::Error` that a user can act on, each with its cause and its remedy. The first match counts.
/// tokio-rustls wraps the error in an `io::Error`, and rustls has no variant of its own for `CaUsedAsEndEntity`; the
/// names appear in the debug text in both cases.
const CAUSES: [(&str, &str, &str); 7] = [
    (
        "NotValidForName",
        "the server's certificate is not for this host",
        "use a name from its subjectAltName, or add this host there",
    ),
    ("Expired", "the server's certificate has expired", "renew it, or correct this machine's clock"),
    ("NotValidYet", "the server's certificate is not valid yet", "check the clocks of both machines"),
    ("UnknownIssuer", UNTRUSTED, NAME_AUTHORITY),
    // Another authority has the same name.
    ("BadSignature", UNTRUSTED, NAME_AUTHORITY),
    // `openssl req -x509` makes such certificates by default.
    (
        "CaUsedAsEndEntity",
        "the server uses the certificate of an authority",
        "give the server one with basicConstraints=CA:FALSE",
    ),
    (
        "InvalidMessage",
        "the server does not speak TLS",
        "write http://, or start the server with --tls-cert and --tls-key",
    ),
];
const UNTRUSTED: &str = "the server's certificate is not signed by a trusted authority";
const NAME_AUTHORITY: &str = "name the authority's certificate with --tls-ca, or with HttpClient::trust";

/// Translates the error of a handshake into its cause and its remedy.
fn explain(error: io::Error) -> HandshakeError {
    match error.kind() {
        // Only errors of the protocol have this kind.
        io::ErrorKind::InvalidData => {}
        // A blocking socket reports a timeout in this way.
        io::ErrorKind::WouldBlock => return HandshakeError::Broken(io::ErrorKind::TimedOut.into()),
        _ => return HandshakeError::Broken(error),
    }
    let details = format!("{error:?}");
    match CAUSES.into_iter().find(|(variant, ..)| details.contains(variant)) {
        Some((_, cause, remedy)) => HandshakeError::Refused { cause: cause.into(), remedy },
        None => HandshakeError::Refused {
            cause: format!("the TLS handshake failed ({error})"),
            remedy: "the server must offer TLS 1.2 or 1.3, with a certificate for servers",
        },
    }
}
