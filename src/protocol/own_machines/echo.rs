//! Tells a repeated command from another one that has the same idempotency key and the same digest.
//!
//! The log compares digests, which take 0, `null`, `false` and `""` for one value. That must stay, because a retry may
//! come from another version. So an exact hash follows the entry, where replicas of level 2 ignore it. From level 3
//! on it also follows the reply, and the proposer compares it with its own.

use crate::base::encoding::{fingerprint, outline};
use serde::Serialize;

pub(super) const ECHO_BYTES: usize = 8;

/// Four bytes each of a command's outline and fingerprint.
#[derive(Copy, Clone)]
pub(super) struct Echo([[u8; 4]; 2]);

impl Echo {
    pub(super) fn of(command: &impl Serialize) -> Result<Self, String> {
        let hashes = [outline(command)?, fingerprint(command).map_err(|why| why.to_string())?];
        Ok(Echo(hashes.map(|hash| (hash as u32).to_le_bytes())))
    }

    pub(super) fn bytes(&self) -> &[u8] {
        self.0.as_flattened()
    }

    /// Returns whether `echoed` stands for another value. A type that has gained a field proves nothing.
    pub(super) fn contradicts(self, echoed: &[u8]) -> bool {
        echoed.starts_with(&self.0[0]) && echoed != self.bytes()
    }
}
