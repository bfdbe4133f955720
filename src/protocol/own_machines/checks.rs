//! The part of a user's machine that the log alone determines: its time, and the comparison of its replicas.

use super::digest::Digest;
use crate::base::encoding::{Layout, join};
use crate::base::error::texts::STATES_DIFFER;
use crate::base::id::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Bytes of commands that may wait for a confirmed snapshot, in addition to twice the size of the state.
const UNCONFIRMED_BYTES_MAX: u64 = 64 << 20;
/// Memory of a stored command, without its body.
pub(super) const COMMAND_BYTES: u64 = 64;

/// Equal on all replicas, whichever program they run.
#[derive(Serialize, Deserialize, Clone, Default)]
pub(super) struct Checks {
    time_ms: u64,
    /// Bytes of all commands: so far, up to the last check, and up to the last confirmed check.
    bytes: u64,
    checked_bytes: u64,
    confirmed_bytes: u64,
    /// The size of the last reported snapshot.
    state_bytes: u64,
    /// The index of the last check; 0 before the first.
    last: u64,
    majority: u32,
    reports: BTreeMap<NodeId, Digest>,
    /// The index of the check that found a difference, until a later check succeeds.
    diverged: Option<u64>,
}

impl Checks {
    /// Counts a command, and returns its time.
    ///
    /// # Errors
    /// The command is refused for this reason.
    pub(super) fn admit(&mut self, time_ms: u64, bytes: usize) -> Result<u64, String> {
        if let Some(index) = self.diverged {
            return Err(format!("stopped at index {index}: {STATES_DIFFER}"));
        }
        if self.is_full() {
            return Err("too many commands wait for a majority of the voters to run this machine: add it there".into());
        }
        self.bytes += bytes as u64 + COMMAND_BYTES;
        self.time_ms = self.time_ms.max(time_ms);
        Ok(self.time_ms)
    }

    /// Returns whether too many commands wait for a confirmed check.
    pub(super) fn is_full(&self) -> bool {
        self.bytes - self.confirmed_bytes > self.journal_bytes_max()
    }

    /// Begins a check at `index`. Returns false if another node's check came first.
    pub(super) fn begin(&mut self, index: u64, after: u64, majority: u32) -> bool {
        if after != self.last {
            return false;
        }
        (self.last, self.majority, self.checked_bytes) = (index, majority, self.bytes);
        self.reports.clear();
        true
    }

    pub(super) fn report(&mut self, check: u64, node: NodeId, digest: Digest, bytes: u64) {
        if check != self.last || self.has_reported(node) {
            return;
        }
        if self.contradicts(&digest) {
            self.diverged = Some(check);
        }
        self.reports.insert(node, digest);
        self.state_bytes = bytes;
        if self.is_confirmed() {
            (self.confirmed_bytes, self.diverged) = (self.checked_bytes, None);
        }
    }

    /// Returns whether a majority has reported for the last check, and no two reports differ.
    pub(super) fn is_confirmed(&self) -> bool {
        self.reports.len() >= self.majority as usize && self.diverged != Some(self.last)
    }

    pub(super) fn contradicts(&self, digest: &Digest) -> bool {
        self.reports.values().any(|other| other.contradicts(digest))
    }

    /// Returns whether the last check is confirmed, and has a report with exactly this digest.
    pub(super) fn confirms(&self, digest: &Digest) -> bool {
        self.is_confirmed() && self.reports.values().any(|other| other.is_same(digest))
    }

    /// Groups the nodes that have reported by their states.
    pub(super) fn sides(&self) -> Vec<Vec<NodeId>> {
        let mut sides = BTreeMap::<u64, Vec<NodeId>>::new();
        self.reports.iter().for_each(|(node, digest)| sides.entry(digest.content).or_default().push(*node));
        sides.into_values().collect()
    }

    /// Returns the known layouts of the reports. The encoding of `self` lacks them.
    pub(super) fn layouts(&self) -> Vec<(NodeId, Layout)> {
        let known = self.reports.iter().filter(|(_, digest)| !digest.layout.bytes().is_empty());
        known.map(|(node, digest)| (*node, digest.layout.clone())).collect()
    }

    pub(super) fn restore_layouts(&mut self, layouts: Vec<(NodeId, Layout)>) {
        for (node, layout) in layouts {
            self.reports.entry(node).and_modify(|digest| digest.layout = layout);
        }
    }

    pub(super) fn has_reported(&self, node: NodeId) -> bool {
        self.reports.contains_key(&node)
    }

    pub(super) fn last(&self) -> u64 {
        self.last
    }

    pub(super) fn diverged(&self) -> Option<u64> {
        self.diverged
    }

    pub(super) fn unchecked_bytes(&self) -> u64 {
        self.bytes - self.checked_bytes
    }

    pub(super) fn state_bytes(&self) -> u64 {
        self.state_bytes
    }

    pub(super) fn journal_bytes_max(&self) -> u64 {
        UNCONFIRMED_BYTES_MAX.saturating_add(self.state_bytes.saturating_mul(2))
    }

    pub(super) fn hash(&self) -> u64 {
        [self.time_ms, self.bytes, self.confirmed_bytes, self.last, self.diverged.unwrap_or(0)]
            .into_iter()
            .fold(0, join)
    }
}
