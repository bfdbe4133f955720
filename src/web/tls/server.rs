//! The certificate of a server, which is replaced without a restart.
//!
//! **Guarantee.** New connections get a new certificate about a second after both files have changed. Open connections
//! stay. Files that cannot be used never replace a certificate in use; they cause one warning.
//!
//! | the files | at the start | as a renewal |
//! |---|---|---|
//! | are damaged, or do not fit each other | the server does not start | unusable |
//! | are refused by all clients | the node serves its cluster, but `health` fails | unusable |
//! | are worse than the previous ones | are used | unusable while the previous certificate is valid |
//!
//! All clients refuse a certificate or an intermediate that is out of date or lacks the usage `serverAuth`, and an
//! intermediate that has not signed the certificate.
//!
//! Files are worse if they lack the certificate's own intermediate, or all previous names except those of loopback, or
//! have a new fault, such as SHA-1, `CA:TRUE` or their own signature. They are also worse if they fail the whole check
//! of a client with this machine's authorities, which the previous files pass. Only that check finds the faults of
//! higher links, and the authorities are read only once.
//!
//! A certificate without a `subjectAltName` causes a warning. So does the last tenth of the life of a certificate or an
//! intermediate, for at most 14 days. A certificate that lacks the node's own address only causes a line in the log.

use super::chain::Chain;
use super::error::TlsError;
use super::pem::PemFile;
use super::provider::provider;
use rustls::ServerConfig;
use rustls::pki_types::UnixTime;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{fmt, io};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// Time between two readings of the files. The content is compared, because copies and links may keep a file's time.
const READ_INTERVAL: Duration = Duration::from_secs(1);

/// A certificate chain with its private key, which is reloaded when its two files change. Clones share the newest usable pair.
#[derive(Clone)]
pub struct ServerCertificate(Arc<Mutex<Reloader>>);

impl ServerCertificate {
    /// Reads both PEM files. Accepts an expired certificate, because a node must be able to start and vote with it.
    ///
    /// # Errors
    /// A file cannot be read or parsed, or the key does not belong to the certificate.
    pub fn load(cert: impl AsRef<Path>, key: impl AsRef<Path>) -> Result<Self, TlsError> {
        let current = KeyPair::parse(PemFile::read(cert.as_ref())?, PemFile::read(key.as_ref())?)?;
        Ok(ServerCertificate(Arc::new(Mutex::new(Reloader { current, read_at: None, warnings: Vec::new() }))))
    }

    fn lock(&self) -> MutexGuard<'_, Reloader> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads the files again if that is due. May block on the disk.
    fn reloaded(&self) -> MutexGuard<'_, Reloader> {
        let mut reloader = self.lock();
        if reloader.read_at.is_none_or(|at| at.elapsed() >= READ_INTERVAL) {
            reloader.read_files();
        }
        reloader
    }

    pub(super) fn config(&self) -> Arc<ServerConfig> {
        self.reloaded().current.config()
    }

    /// Returns why all clients refuse the certificate in use.
    pub(crate) fn refusal(&self) -> Option<String> {
        self.reloaded().refusal()
    }

    /// Returns the most urgent warning about the certificate or its files.
    pub(crate) fn warning(&self) -> Option<String> {
        self.reloaded().warnings.first().cloned()
    }

    /// Returns whether a client that asks for this name or IP address accepts the certificate.
    pub(crate) fn names(&self, host: &str) -> bool {
        self.lock().current.chain().names(host)
    }
}

/// Hides the key.
impl fmt::Debug for ServerCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ServerCertificate({})", self.lock().current.path().display())
    }
}

/// Makes the server's side of handshakes, with the newest usable certificate.
#[derive(Clone)]
pub(crate) struct Acceptor(watch::Receiver<Arc<ServerConfig>>);

impl Acceptor {
    /// Starts a task that reloads the files. The task ends with the runtime of the server thread.
    pub(crate) fn start(certificate: ServerCertificate) -> Self {
        let (sender, receiver) = watch::channel(certificate.config());
        tokio::spawn(reload_regularly(certificate, sender));
        Acceptor(receiver)
    }

    /// Makes the handshake. The caller limits the time.
    pub(crate) async fn accept<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: S) -> io::Result<TlsStream<S>> {
        let config = self.0.borrow().clone();
        TlsAcceptor::from(config).accept(stream).await
    }
}

async fn reload_regularly(certificate: ServerCertificate, in_use: watch::Sender<Arc<ServerConfig>>) {
    loop {
        // The health check shares the certificate, and may load new files first. This port looks more often than the
        // files are read, so that it has the new certificate soon after `health` reports success.
        tokio::time::sleep(READ_INTERVAL / 4).await;
        // A slow disk must not stop the thread that serves all connections.
        let certificate = certificate.clone();
        let Ok(config) = tokio::task::spawn_blocking(move || certificate.config()).await else { return };
        in_use.send_replace(config);
    }
}

/// The newest usable certificate of two files.
struct Reloader {
    current: KeyPair,
    read_at: Option<Instant>,
    /// The problems at the last reading, the most urgent first.
    warnings: Vec<String>,
}

impl Reloader {
    fn refusal(&self) -> Option<String> {
        let error = self.current.refusal()?;
        Some(format!("clients will refuse this server, because the certificate from {error}"))
    }

    /// Takes a new certificate from the files, and logs each problem once.
    fn read_files(&mut self) {
        let unusable = self.current.successor().map(|successor| {
            if let Some(successor) = successor {
                log::info!(target: "nodewright::tls", "now using the new certificate in {}", successor.path().display());
                for host in successor.chain().lacking(self.current.chain()) {
                    log::warn!(target: "nodewright::tls", "the new certificate lacks {host}: clients cannot use that name");
                }
                self.current = successor;
            }
        });
        let unusable = unusable.err().map(|error| format!("the previous certificate stays in use, because {error}"));
        let warnings: Vec<String> = self.refusal().into_iter().chain(unusable).chain(self.current.warning()).collect();
        for warning in warnings.iter().filter(|warning| !self.warnings.contains(warning)) {
            log::warn!(target: "nodewright::tls", "{warning}");
        }
        (self.warnings, self.read_at) = (warnings, Some(Instant::now()));
    }
}

/// One certificate chain with its private key, as the two files had them at one moment.
struct KeyPair {
    cert: PemFile,
    key: PemFile,
    chain: Chain,
    config: Arc<ServerConfig>,
}

impl KeyPair {
    pub(super) fn parse(cert: PemFile, key: PemFile) -> Result<Self, TlsError> {
        let certificates = cert.certificates()?;
        let chain = Chain::new(&certificates[0], &certificates[1..]);
        let builder = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("the provider has ciphers for the default versions");
        let config = builder.with_no_client_auth().with_single_cert(certificates, key.private_key()?);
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
        Ok(KeyPair { cert, key, chain, config: Arc::new(config) })
    }

    pub(super) fn config(&self) -> Arc<ServerConfig> {
        self.config.clone()
    }

    /// Returns the path of the certificate.
    pub(super) fn path(&self) -> &Path {
        self.cert.path()
    }

    /// Returns the pair that the files contain now, if they have changed.
    fn successor(&self) -> Result<Option<Self>, TlsError> {
        let (cert, key) = (PemFile::read(self.cert.path())?, PemFile::read(self.key.path())?);
        if cert == self.cert && key == self.key {
            return Ok(None);
        }
        let successor = Self::parse(cert, key)?;
        let (chain, now) = (&successor.chain, UnixTime::now().as_secs());
        // Worse files are refused only while clients still accept the present certificate.
        let regression = || self.chain.refusal(now).is_none().then(|| chain.regression(&self.chain, now)).flatten();
        match chain.refusal(now).map(String::from).or_else(regression) {
            Some(why) => Err(successor.cert.wrong(why)),
            None => Ok(Some(successor)),
        }
    }

    /// Returns why clients refuse this pair.
    pub(super) fn refusal(&self) -> Option<TlsError> {
        self.chain.refusal(UnixTime::now().as_secs()).map(|why| self.cert.wrong(why))
    }

    /// Returns what an operator should correct soon.
    pub(super) fn warning(&self) -> Option<String> {
        let what = self.chain.warning(UnixTime::now().as_secs())?;
        Some(format!("the certificate from {} {what}", self.path().display()))
    }

    pub(super) fn chain(&self) -> &Chain {
        &self.chain
    }
}
