//! The commands of the host, as the log stores them, and their replies.

use super::digest::Digest;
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
    /// A user's command, with the proposer's wall clock. If it is the machine's first command, `initial` becomes the
    /// first state, unless it is empty. So a later program with another first state changes no result.
    Command { time_ms: u64, body: &'a [u8], initial: &'a [u8] },
    /// Begins a comparison that needs `majority` reports. It has no effect unless the last one began at `after`.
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

/// Encodes an entry or a reply, and appends the [echo](super::echo) of a command or the layout of a report.
pub(super) fn with_tail(value: &impl Serialize, tail: &[u8]) -> Bytes {
    // Encoding plain values into memory cannot fail.
    let mut bytes = postcard::to_vec(value).unwrap_or_default();
    bytes.reserve_exact(tail.len());
    bytes.extend_from_slice(tail);
    bytes.into()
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
