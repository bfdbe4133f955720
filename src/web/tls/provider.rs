//! The algorithms of both sides, and the authorities that this machine trusts.

use rustls::crypto::CryptoProvider;
use std::sync::Arc;

/// Returns the algorithms of `ring`. They are passed on explicitly, so that a program may install another default.
#[allow(deprecated, reason = "rustls prefers aws-lc for its post-quantum key exchange; the links already need ring")]
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Returns the system's authorities, which are read once. `SSL_CERT_FILE` and `SSL_CERT_DIR` replace them.
pub(super) fn system_roots() -> &'static rustls::RootCertStore {
    static SYSTEM: std::sync::OnceLock<rustls::RootCertStore> = std::sync::OnceLock::new();
    SYSTEM.get_or_init(|| {
        let (found, mut store) = (rustls_native_certs::load_native_certs(), rustls::RootCertStore::empty());
        for error in found.errors {
            log::warn!(target: "nodewright::tls", "some of the system's certificate authorities are missing: {error}");
        }
        store.add_parsable_certificates(found.certs);
        store
    })
}
