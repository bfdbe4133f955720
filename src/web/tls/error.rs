//! Why TLS cannot be used.

use crate::base::error::Effect;
use std::io;
use std::path::PathBuf;
use thiserror::Error;

/// Why a certificate, a key or a list of authorities cannot be used.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum TlsError {
    /// The file cannot be read.
    #[error("{} cannot be read: {error}", path.display())]
    File {
        /// Path of the file.
        path: PathBuf,
        /// The underlying I/O error.
        error: io::Error,
    },
    /// The content of the file cannot be used.
    #[error("{} {problem}", path.display())]
    Content {
        /// Path of the file.
        path: PathBuf,
        /// What is wrong, and what the file must contain.
        problem: String,
    },
    /// The program was built without the feature `tls`.
    #[error("this program was built without TLS: build it with the feature 'tls', which is on by default")]
    NotBuilt,
}

impl TlsError {
    /// Returns [`Effect::NotDone`]: this error never changes data.
    pub fn effect(&self) -> Effect {
        Effect::NotDone
    }
}

/// Why a client has no encrypted connection. The client has sent no request.
#[derive(Debug, Error)]
pub(crate) enum HandshakeError {
    /// Another attempt fails in the same way, until somebody changes a certificate or an address.
    #[error("{cause}: {remedy}")]
    Refused { cause: String, remedy: &'static str },
    /// The connection broke or stalled.
    #[error("the TLS handshake did not finish ({0})")]
    Broken(io::Error),
}

/// A refusal gets the kind `InvalidData`, so that callers do not try again.
impl From<HandshakeError> for io::Error {
    fn from(error: HandshakeError) -> Self {
        match error {
            HandshakeError::Refused { .. } => io::Error::new(io::ErrorKind::InvalidData, error),
            HandshakeError::Broken(_) => io::Error::other(error),
        }
    }
}
