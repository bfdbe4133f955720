//! One certificate chain with its private key.

use super::chain::Chain;
use super::error::TlsError;
use super::pem::PemFile;
use super::provider::provider;
use rustls::ServerConfig;
use rustls::pki_types::UnixTime;
use std::path::Path;
use std::sync::Arc;

pub(super) struct KeyPair {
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
    pub(super) fn successor(&self) -> Result<Option<Self>, TlsError> {
        let (cert, key) = (PemFile::read(self.cert.path())?, PemFile::read(self.key.path())?);
        if cert == self.cert && key == self.key {
            return Ok(None);
        }
        let successor = Self::parse(cert, key)?;
        let (chain, now) = (&successor.chain, UnixTime::now().as_secs());
        // A certificate that nobody accepts any more is not worth keeping.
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
