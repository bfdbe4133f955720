//! One certificate chain with its private key, and the checks that a server can make on its own certificate.

use super::error::TlsError;
use super::pem::PemFile;
use super::provider::provider;
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, RootCertStore, ServerConfig};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The end is near in the last tenth of a certificate's life, but not earlier than this.
const NEAR_END_SECONDS: u64 = 14 * 24 * 3600;

pub(super) struct KeyPair {
    cert: PemFile,
    key: PemFile,
    /// The server's own certificate, the first of the chain.
    leaf: CertificateDer<'static>,
    config: Arc<ServerConfig>,
}

impl KeyPair {
    pub(super) fn parse(cert: PemFile, key: PemFile) -> Result<Self, TlsError> {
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
        Ok(KeyPair { cert, key, leaf, config: Arc::new(config) })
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
        successor.check_dates()?;
        Ok(Some(successor))
    }

    /// Fails if the certificate has expired, or is not valid yet.
    pub(super) fn check_dates(&self) -> Result<(), TlsError> {
        match self.fault_at(UnixTime::now().as_secs()) {
            Some(CertificateError::ExpiredContext { .. }) => {
                Err(self.cert.wrong("has expired: replace it with a new certificate"))
            }
            Some(CertificateError::NotValidYetContext { .. }) => {
                Err(self.cert.wrong("is not valid yet: check this machine's clock"))
            }
            _ => Ok(()),
        }
    }

    /// Returns a warning if the certificate expires soon. The text changes only once a day.
    pub(super) fn near_end(&self) -> Option<String> {
        let CertificateError::ExpiredContext { not_after, .. } = self.fault_at(u64::MAX)? else { return None };
        let begin = match self.fault_at(0) {
            Some(CertificateError::NotValidYetContext { not_before, .. }) => not_before.as_secs(),
            _ => 0,
        };
        let days = days_left(begin, not_after.as_secs(), UnixTime::now().as_secs())?;
        let days = crate::words::counted(days, "day");
        Some(format!("the certificate from {} expires within {days}: replace it", self.path().display()))
    }

    /// Verifies the certificate at a time in seconds since 1970. Without roots the verification always fails, but it
    /// checks the dates before it looks for the issuer. The error then has the date.
    fn fault_at(&self, time: u64) -> Option<CertificateError> {
        let (roots, algorithms) = (RootCertStore::empty(), provider().signature_verification_algorithms.all);
        let (leaf, time) = (ParsedCertificate::try_from(&self.leaf).ok()?, Duration::from_secs(time));
        match verify_server_cert_signed_by_trust_anchor(
            &leaf,
            &roots,
            &[],
            UnixTime::since_unix_epoch(time),
            algorithms,
        ) {
            Err(rustls::Error::InvalidCertificate(fault)) => Some(fault),
            _ => None,
        }
    }

    pub(super) fn names(&self, host: &str) -> bool {
        let both = ParsedCertificate::try_from(&self.leaf).ok().zip(ServerName::try_from(host).ok());
        both.is_some_and(|(leaf, host)| verify_server_name(&leaf, &host).is_ok())
    }
}

/// Returns the days until `end`, rounded up, if the end is near.
fn days_left(begin: u64, end: u64, now: u64) -> Option<u64> {
    let left = end.checked_sub(now)?;
    (left < NEAR_END_SECONDS.min(end.saturating_sub(begin) / 10)).then(|| left / (24 * 3600) + 1)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_end_is_near_in_the_last_tenth_and_at_most_for_two_weeks() {
        let in_hours = |life: u64, age: u64| super::days_left(1000, 1000 + life * 3600, 1000 + age * 3600);
        assert_eq!([in_hours(24, 16), in_hours(24, 22), in_hours(24, 25)], [None, Some(1), None]);
        assert_eq!([in_hours(365 * 24, 350 * 24), in_hours(365 * 24, 352 * 24 + 1)], [None, Some(13)]);
    }
}
