//! The options for TLS: a certificate for servers, and an authority for clients. A build without TLS hides them, and
//! refuses them with the reason.

use super::CliError;
use crate::service::config::Config;
use crate::web::tls::{ServerCertificate, TrustedRoots};
use std::path::PathBuf;

const IS_ABSENT: bool = cfg!(not(feature = "tls"));

#[derive(clap::Args, Clone, Debug, Default)]
pub(super) struct ServerTlsArgs {
    /// PEM file with a certificate chain: HTTP then needs TLS; on the port of a node, clients may use it. Read again when it changes
    #[arg(long, value_name = "FILE", requires = "tls_key", hide = IS_ABSENT)]
    pub(super) tls_cert: Option<PathBuf>,
    /// PEM file with the private key of --tls-cert
    #[arg(long, value_name = "FILE", requires = "tls_cert", hide = IS_ABSENT)]
    pub(super) tls_key: Option<PathBuf>,
}

impl ServerTlsArgs {
    /// Sets the keys of the table `[tls]`.
    pub(super) fn apply(&self, config: &mut Config) {
        config.flag("--tls-cert", "tls.cert", self.tls_cert.as_ref().map(|path| path.display()));
        config.flag("--tls-key", "tls.key", self.tls_key.as_ref().map(|path| path.display()));
    }

    /// Reads the files, if the options name them.
    pub(super) fn certificate(&self) -> Result<Option<ServerCertificate>, CliError> {
        let (Some(cert), Some(key)) = (&self.tls_cert, &self.tls_key) else { return Ok(None) };
        let wrong = |error| CliError::usage(format!("--tls-cert and --tls-key: {error} (nothing was started)"));
        ServerCertificate::load(cert, key).map(Some).map_err(wrong)
    }
}

#[derive(clap::Args, Clone, Debug, Default)]
pub(super) struct ClientTlsArgs {
    /// PEM file with the authorities to trust, in place of the system's; addresses without http:// then use TLS
    #[arg(long, value_name = "FILE", hide = IS_ABSENT)]
    tls_ca: Option<PathBuf>,
}

impl ClientTlsArgs {
    /// Reads the file, if the option names one.
    pub(super) fn roots(&self) -> Result<Option<TrustedRoots>, CliError> {
        let wrong = |error| CliError::usage(format!("--tls-ca: {error} (nothing was done)"));
        self.tls_ca.as_ref().map(TrustedRoots::load).transpose().map_err(wrong)
    }
}
