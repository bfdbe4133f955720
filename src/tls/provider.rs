//! The algorithms of both sides.

use rustls::crypto::CryptoProvider;
use std::sync::Arc;

/// Returns the algorithms of `ring`. They are passed on explicitly, so that a program may install another default.
#[allow(deprecated, reason = "rustls prefers aws-lc for its post-quantum key exchange; the links already need ring")]
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
