//! Finds the access key that has signed a request.

use super::super::node_request::ask;
use super::super::nodes::Nodes;
use super::error::{S3Error, S3Result};
use super::signature::{Claim, mismatch};
use crate::base::access_key::{AccessKey, KeyRing, SignatureVersion, UNCONFIRMED};
use crate::service::ring::text::RingRequest;
use crate::web::server::auth::AccessError;
use crate::web::server::keys::{KeyChecker, KeySource, KeysFuture};
use data_encoding::HEXLOWER;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// Why the last read of the keys has failed, until one succeeds. Locked only to read or set the text.
type LastFailure = Arc<Mutex<Option<String>>>;

/// The signing keys of the cluster, as a majority has confirmed them lately.
pub(super) struct SigningKeys {
    version_2: Arc<KeyChecker>,
    version_4: Arc<KeyChecker>,
}

struct FromNodes {
    nodes: Arc<Nodes>,
    version: SignatureVersion,
    last_failure: LastFailure,
}

impl KeySource for FromNodes {
    fn read_keys(&self, _confirmed: bool, _timeout: Duration) -> KeysFuture {
        let (nodes, request) = (self.nodes.clone(), RingRequest::SigningKeys(self.version));
        let last_failure = self.last_failure.clone();
        Box::pin(async move {
            let read = ask(&nodes, &request).await;
            let failure = read.as_ref().err().map(ToString::to_string);
            // Strangers must not learn addresses of nodes, so only the operator gets the reason.
            let before =
                std::mem::replace(&mut *last_failure.lock().unwrap_or_else(PoisonError::into_inner), failure.clone());
            if let (None, Some(why)) = (before, failure) {
                log::warn!(target: "nodewright::s3", "the access keys cannot be read, so all requests are refused: {why}");
            }
            let (mut lines, link) = read.ok()?;
            nodes.give_back(link);
            lines.pop();
            KeyRing::decode(&HEXLOWER.decode(lines.concat().as_bytes()).ok()?)
        })
    }
}

impl SigningKeys {
    pub(super) fn new(nodes: &Arc<Nodes>) -> Self {
        let last_failure = LastFailure::default();
        let checker =
            |version| KeyChecker::new(FromNodes { nodes: nodes.clone(), version, last_failure: last_failure.clone() });
        SigningKeys { version_2: checker(SignatureVersion::V2), version_4: checker(SignatureVersion::V4) }
    }

    /// Returns the checker of the keys that can sign this claim.
    pub(super) fn checker(&self, claim: &Claim) -> &Arc<KeyChecker> {
        match claim.version() {
            SignatureVersion::V2 => &self.version_2,
            SignatureVersion::V4 => &self.version_4,
        }
    }

    /// Returns the signing key that proves the claim.
    pub(super) async fn signer_of(&self, claim: &Claim) -> S3Result<AccessKey> {
        let is_known = AtomicBool::new(false);
        let proves = |key: &AccessKey| {
            is_known.store(true, Ordering::Relaxed);
            claim.is_signed_by(key.secret())
        };
        self.checker(claim).find(&claim.key_name, proves).await.map_err(|error| match error {
            AccessError::UnconfirmedKey => {
                S3Error::unavailable(format!("{UNCONFIRMED}: try again, or see the server's log"))
            }
            _ if is_known.load(Ordering::Relaxed) => mismatch(),
            _ => S3Error::forbidden("InvalidAccessKeyId", "no access key has this name: see `nodewright cluster keys`"),
        })
    }
}
