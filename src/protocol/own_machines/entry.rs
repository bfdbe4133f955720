//! The commands of the host, as the log stores them, and their replies.

use super::digest::Digest;
use crate::base::encoding::{fingerprint, outline};
use crate::base::id::NodeId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The first cluster level with users' machines. Its replies and journals do not name their level, and it has weaker
/// checks of commands, outputs and snapshots.
pub(super) const FIRST_LEVEL: u8 = 2;

/// An entry for the machine `name`.
#[derive(Serialize, Deserialize)]
pub(super) struct Entry<'a> {
    pub(super) name: &'a str,
    pub(super) action: Action<'a>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Action<'a> {
    /// A user's command, with the cluster's time at its proposal. If it is the machine's first command, `initial`
    /// becomes the first state, unless it is empty. So a later program with another first state changes no result.
    Command { time_ms: u64, body: &'a [u8], initial: &'a [u8] },
    /// Begins a check: a comparison of the replicas' states that needs `majority` reports. It has no effect unless the
    /// last check began at the index `after`, so only one of several concurrent proposals counts.
    Check { after: u64, majority: u32 },
    /// The state of a replica at the check with this index, and the size of its snapshot.
    Report { check: u64, node: NodeId, digest: Digest, bytes: u64 },
}

/// The reply to a user's command.
#[derive(Serialize, Deserialize)]
pub(super) enum Outcome {
    /// Done; the error says why the output is missing.
    Done { time_ms: u64, output: Result<Bytes, String> },
    /// The command is stored, but this replica cannot apply it yet.
    Kept(String),
    /// Not done, on any replica.
    Refused(String),
    /// As `Done`, above [`FIRST_LEVEL`].
    DoneAt { level: u8, time_ms: u64, output: Result<Bytes, String> },
}

impl Outcome {
    pub(super) fn done(level: u8, time_ms: u64, output: Result<Bytes, String>) -> Self {
        if level > FIRST_LEVEL { Outcome::DoneAt { level, time_ms, output } } else { Outcome::Done { time_ms, output } }
    }
}

pub(super) fn encoded(value: &impl Serialize) -> Bytes {
    with_tail(value, &[])
}

/// Encodes an entry or a reply, and appends the [`Echo`] of a command or the layout of a report.
pub(super) fn with_tail(value: &impl Serialize, tail: &[u8]) -> Bytes {
    // Encoding plain values into memory cannot fail.
    let mut bytes = postcard::to_vec(value).unwrap_or_default();
    bytes.reserve_exact(tail.len());
    bytes.extend_from_slice(tail);
    bytes.into()
}

pub(super) const ECHO_BYTES: usize = 8;

/// An exact hash of a command, which tells a retry from another command with the same idempotency key and the same
/// digest. It has four bytes each of the command's outline and fingerprint.
///
/// The log compares digests, which treat 0, `null`, `false` and `""` as equal. That must stay, because a retry may come
/// from another version. So this hash is appended to the entry, where replicas of level 2 ignore it. From level 3 on,
/// the reply echoes it, and the proposer compares it with its own.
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

    /// Returns whether `echoed` belongs to another command: the outlines are equal, but the fingerprints differ.
    /// Different outlines prove nothing, because the command's type may have gained a field.
    pub(super) fn contradicts(self, echoed: &[u8]) -> bool {
        echoed.starts_with(&self.0[0]) && echoed != self.bytes()
    }
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(machine_outcome: Outcome);

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[derive(Serialize)]
    struct Account {
        owner: &'static str,
        limit: Option<i32>,
        tags: BTreeSet<u8>,
        history: Vec<(u64, f64)>,
    }

    #[test]
    fn entries_and_digests_keep_their_bytes() {
        let account = Account { owner: "a", limit: Some(-1), tags: [1, 2].into(), history: vec![(3, 0.5)] };
        let digest = Digest::of(&account).unwrap();
        let actions = [
            Action::Command { time_ms: 300, body: b"x", initial: b"y" },
            Action::Check { after: 5, majority: 2 },
            Action::Report { check: 6, node: NodeId(7), digest, bytes: 8 },
        ];
        let hex = |action| encoded(&Entry { name: "m", action }).iter().map(|byte| format!("{byte:02x}")).collect();
        let today: [String; 3] = actions.map(hex);
        assert_eq!(today, ["016d00ac0201780179", "016d010502", "016d02060791eee2d8c295b0dd1adfc9a28ea3d1e480ad0108"]);
    }
}
