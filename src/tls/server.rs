//! The certificate of a server, which is replaced without a restart.
//!
//! **Guarantee.** New connections get a new certificate about a second after both files have changed. Open connections
//! stay. Files that cannot be used never replace a certificate in use; they cause one warning.

use super::error::TlsError;
use super::pem::PemFile;
use super::provider::provider;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, RootCertStore, ServerConfig};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// Time between two readings of the files. The content is compared, because copies and links may keep a file's time.
pub(super) const READ_INTERVAL: Duration = Duration::from_secs(1);

/// A certificate chain with its private key, as read from two files.
#[derive(Clone)]
pub struct ServerCertificate {
    cert: PemFile,
    key: PemFile,
    /// The server's own certificate, the first of the chain.
    leaf: CertificateDer<'static>,
    config: Arc<ServerConfig>,
}

impl ServerCertificate {
    /// Reads both PEM files. Accepts an expired certificate, because a node must be able to start and vote with it.
    ///
    /// # Errors
    /// A file cannot be read or parsed, or the key does not belong to the certificate.
    pub fn load(cert: impl AsRef<Path>, key: impl AsRef<Path>) -> Result<Self, TlsError> {
        Self::parse(PemFile::read(cert.as_ref())?, PemFile::read(key.as_ref())?)
    }

    fn parse(cert: PemFile, key: PemFile) -> Result<Self, TlsError> {
        let chain = cert.certificates()?;
        let leaf = chain[0].clone();
        let builder = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("the provider has ciphers for the default versions");
        let config = builder.with_no_client_auth().with_single_cert(chain, key.private_key()?);
        let config = config.map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => key.wrong(format!(
                "is not the key of the first certificate in {}: name the key that was made with that certificate",
                cert.path().display()
            )),
            rustls::Error::InvalidCertificate(why) => {
                cert.wrong(format!("cannot be used ({why}): expected X.509 version 3, with a subjectAltName"))
            }
            _ => key.wrong("cannot be used: expected RSA with 2048 to 4096 bits, ECDSA P-256 or P-384, or Ed25519"),
        })?;
        Ok(ServerCertificate { cert, key, leaf, config: Arc::new(config) })
    }

    /// Fails if the certificate has expired, or is not valid yet.
    fn check_dates(&self) -> Result<(), TlsError> {
        // Without roots the verification always fails, but it checks the dates before it looks for the issuer.
        let (roots, algorithms) = (RootCertStore::empty(), provider().signature_verification_algorithms.all);
        let verified = ParsedCertificate::try_from(&self.leaf).and_then(|leaf| {
            verify_server_cert_signed_by_trust_anchor(&leaf, &roots, &[], UnixTime::now(), algorithms)
        });
        match verified {
            Err(rustls::Error::InvalidCertificate(CertificateError::ExpiredContext { .. })) => {
                Err(self.cert.wrong("has expired: replace it with a new certificate"))
            }
            Err(rustls::Error::InvalidCertificate(CertificateError::NotValidYetContext { .. })) => {
                Err(self.cert.wrong("is not valid yet: check this machine's clock"))
            }
            _ => Ok(()),
        }
    }

    /// Returns the certificate that the files contain now, if they have changed.
    fn successor(&self) -> Result<Option<Self>, TlsError> {
        let (cert, key) = (PemFile::read(self.cert.path())?, PemFile::read(self.key.path())?);
        if cert == self.cert && key == self.key {
            return Ok(None);
        }
        let successor = Self::parse(cert, key)?;
        successor.check_dates()?;
        Ok(Some(successor))
    }
}

/// Hides the key.
impl fmt::Debug for ServerCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ServerCertificate({})", self.cert.path().display())
    }
}

/// Makes the server's side of handshakes, with the newest usable certificate.
#[derive(Clone)]
pub(crate) struct Acceptor(watch::Receiver<Arc<ServerConfig>>);

impl Acceptor {
    /// Starts a task that follows the files. The task ends with the runtime of the server thread.
    pub(crate) fn start(certificate: ServerCertificate) -> Self {
        let (sender, receiver) = watch::channel(certificate.config.clone());
        tokio::spawn(follow(Follower::new(certificate), sender));
        Acceptor(receiver)
    }

    /// Makes the handshake. The caller limits the time.
    pub(crate) async fn accept(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let config = self.0.borrow().clone();
        TlsAcceptor::from(config).accept(stream).await
    }
}

async fn follow(mut follower: Follower, in_use: watch::Sender<Arc<ServerConfig>>) {
    loop {
        // A slow disk must not stop the thread that serves all connections.
        let read = tokio::task::spawn_blocking(move || {
            follower.read_files();
            follower
        });
        let Ok(read) = read.await else { return };
        follower = read;
        in_use.send_replace(follower.config());
        tokio::time::sleep(READ_INTERVAL).await;
    }
}

/// The newest usable certificate of two files.
#[derive(Debug)]
pub(super) struct Follower {
    current: ServerCertificate,
    warned: Vec<String>,
}

impl Follower {
    pub(super) fn new(current: ServerCertificate) -> Self {
        Follower { current, warned: Vec::new() }
    }

    pub(super) fn config(&self) -> Arc<ServerConfig> {
        self.current.config.clone()
    }

    /// Takes a new certificate from the files, and logs each problem once.
    pub(super) fn read_files(&mut self) {
        let mut warnings: Vec<String> = Vec::new();
        match self.current.successor() {
            Ok(None) => {}
            Ok(Some(successor)) => {
                log::info!(target: "nodewright::tls", "now using the new certificate in {}", successor.cert.path().display());
                self.current = successor;
            }
            Err(error) => warnings.push(format!("the previous certificate stays in use, because {error}")),
        }
        if let Err(error) = self.current.check_dates() {
            warnings.push(format!("clients will refuse this server, because the certificate from {error}"));
        }
        for warning in warnings.iter().filter(|warning| !self.warned.contains(warning)) {
            log::warn!(target: "nodewright::tls", "{warning}");
        }
        self.warned = warnings;
    }
}
