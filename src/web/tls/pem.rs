//! Reads files in the PEM format.

use super::error::TlsError;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::path::{Path, PathBuf};

/// The content of a file at one moment.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct PemFile {
    path: PathBuf,
    content: Vec<u8>,
}

impl PemFile {
    pub(super) fn read(path: &Path) -> Result<Self, TlsError> {
        let content = std::fs::read(path).map_err(|error| TlsError::File { path: path.into(), error })?;
        let problem = |error| format!("is no PEM text ({error}); convert a DER or PKCS #12 file with openssl");
        let text = crate::base::text::decode(content)
            .map_err(|error| TlsError::Content { path: path.into(), problem: problem(error) })?;
        Ok(PemFile { path: path.into(), content: text.into_bytes() })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns at least one certificate.
    pub(super) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        match CertificateDer::pem_slice_iter(&self.content).collect::<Result<Vec<_>, _>>() {
            Ok(certificates) if !certificates.is_empty() => Ok(certificates),
            Ok(_) => Err(self.wrong("contains no certificate: expected PEM, with the line 'BEGIN CERTIFICATE'")),
            Err(_) => Err(self.wrong("contains a damaged or incomplete certificate: copy the file again")),
        }
    }

    pub(super) fn private_key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        // Drop the parser's message, because it may quote a line of the private key.
        PrivateKeyDer::from_pem_slice(&self.content)
            .map_err(|_| self.wrong("contains no private key: expected PEM, without a password"))
    }

    /// Returns an error about this file. `problem` continues a sentence that begins with the path.
    pub(super) fn wrong(&self, problem: impl Into<String>) -> TlsError {
        TlsError::Content { path: self.path.clone(), problem: problem.into() }
    }
}
