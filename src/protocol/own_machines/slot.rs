//! One user's machine on one replica.
//!
//! The *base* is the last snapshot of the machine that a majority has confirmed, and the *journal* holds the later
//! commands. The live state is built from both. [`Checks`] decides when a new snapshot becomes the base.

use super::digest::Digest;
use super::entry::{FIRST_LEVEL, Outcome, encoded};
use super::instance::{Encoded, Instance, MachineType};
use super::machine::Applied;
use crate::base::codec::{Undecodable, put_head};
use crate::base::encoding::{Layout, join};
use crate::base::error::texts::{Cause, STATES_DIFFER};
use crate::base::id::NodeId;
use crate::protocol::replicated_log::{Fields, Pieces};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Why a replica has no live state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Stop {
    pub(super) index: u64,
    pub(super) why: String,
}

/// A command in the journal.
#[derive(Serialize, Deserialize, Clone)]
struct Kept {
    index: u64,
    time_ms: u64,
    /// The command. Above the first level, [`LEVEL_FOLLOWS`] and the level come before it.
    body: Bytes,
}

/// Marks a journal entry whose next byte is the cluster level. It cannot be mistaken for a command, because no CBOR
/// value begins with this byte.
const LEVEL_FOLLOWS: u8 = 0xff;

/// In a snapshot, a journal entry with this index holds the layouts of the reports instead of a command. No command has
/// this index.
const LAYOUTS_INDEX: u64 = 0;

impl Kept {
    fn new(index: u64, level: u8, time_ms: u64, command: &[u8]) -> Self {
        let prefix: &[u8] = if level > FIRST_LEVEL { &[LEVEL_FOLLOWS, level] } else { &[] };
        Kept { index, time_ms, body: [prefix, command].concat().into() }
    }

    fn level_and_command(&self) -> (u8, &[u8]) {
        match &self.body[..] {
            [LEVEL_FOLLOWS, level, command @ ..] => (*level, command),
            command => (FIRST_LEVEL, command),
        }
    }
}

/// What a snapshot of the log holds of a machine, besides the bytes of the base.
#[derive(Serialize, Deserialize, Clone, Default)]
pub(super) struct Stored {
    checks: Checks,
    /// The index of the base; 0 for the machine's first state.
    base_index: u64,
    journal: Vec<Kept>,
}

impl Stored {
    /// Appends the encoded value. Long commands are shared, not copied.
    pub(super) fn write(mut self, out: &mut Pieces) {
        let layouts = self.checks.layouts();
        if !layouts.is_empty() {
            self.journal.push(Kept { index: LAYOUTS_INDEX, time_ms: 0, body: encoded(&layouts) });
        }
        out.put(|out| put_head(out, &(self.checks, self.base_index, self.journal.len())));
        for Kept { index, time_ms, body } in self.journal {
            out.put(|out| put_head(out, &(index, time_ms, body.len())));
            out.push(body);
        }
    }

    pub(super) fn read(&mut self, fields: &mut Fields<'_, '_>) -> Result<(), Undecodable> {
        fields.value(&mut self.checks)?;
        fields.value(&mut self.base_index)?;
        fields.elements(|kept| self.journal.push(kept))?;
        if let Some(layouts) = self.journal.pop_if(|kept| kept.index == LAYOUTS_INDEX) {
            self.checks.restore_layouts(postcard::from_bytes(&layouts.body)?);
        }
        Ok(())
    }
}

/// The base, the journal and the live state of one machine.
pub(super) struct Slot {
    /// `None` if this node's program lacks the machine.
    kind: Option<MachineType>,
    stored: Stored,
    base: Encoded,
    journal_bytes: u64,
    live: Result<Box<dyn Instance>, Stop>,
    /// The level of the last command in the live state.
    level: u8,
    /// This replica's state at the last check. The bytes move into the base once the check is confirmed.
    candidate: Option<(Encoded, Digest)>,
}

impl Slot {
    pub(super) fn new(kind: Option<MachineType>, stored: Stored, base: Encoded) -> Self {
        let journal_bytes = size(&stored.journal);
        let live = Err(Stop { index: stored.base_index, why: "this node's program lacks the machine".into() });
        let mut slot = Slot { kind, stored, base, journal_bytes, live, level: FIRST_LEVEL, candidate: None };
        slot.rebuild();
        slot
    }

    /// Builds the live state from the base and the journal.
    fn rebuild(&mut self) {
        let Some(kind) = &self.kind else { return };
        let (index, check) = (self.stored.base_index, self.stored.checks.last());
        self.live =
            kind.state((index > 0 || self.base.len() > 0).then_some(&self.base)).map_err(|why| Stop { index, why });
        self.level = FIRST_LEVEL;
        let journal = std::mem::take(&mut self.stored.journal);
        let (before, after) = journal.split_at(journal.partition_point(|kept| kept.index < check));
        before.iter().for_each(|kept| _ = self.run(kept));
        if check > index {
            self.capture();
        }
        after.iter().for_each(|kept| _ = self.run(kept));
        self.stored.journal = journal;
    }

    fn run(&mut self, kept: &Kept) -> Outcome {
        let state = match &mut self.live {
            Ok(state) => state,
            Err(stop) => return Outcome::Kept(stop.to_string()),
        };
        let (level, command) = kept.level_and_command();
        self.level = level;
        match state.run(applied(kept.index, level, kept.time_ms), command) {
            Ok(output) => Outcome::done(level, kept.time_ms, output.map(Bytes::from)),
            Err(why) => {
                let stop = Stop { index: kept.index, why };
                let outcome = Outcome::Kept(stop.to_string());
                self.live = Err(stop);
                outcome
            }
        }
    }

    pub(super) fn command(&mut self, index: u64, level: u8, time_ms: u64, body: &[u8]) -> Outcome {
        let time_ms = match self.stored.checks.admit(time_ms, body.len()) {
            Ok(time_ms) => time_ms,
            Err(why) => return Outcome::Refused(why),
        };
        let kept = Kept::new(index, level, time_ms, body);
        let outcome = self.run(&kept);
        self.journal_bytes += size(std::slice::from_ref(&kept));
        self.stored.journal.push(kept);
        outcome
    }

    pub(super) fn check(&mut self, index: u64, after: u64, majority: u32) {
        if !self.stored.checks.begin(index, after, majority) {
            return;
        }
        self.candidate = None;
        // After a difference, the live state may be the wrong one.
        if self.stored.checks.diverged().is_some() { self.rebuild() } else { self.capture() }
    }

    fn capture(&mut self) {
        if let (Some(kind), Ok(state)) = (&self.kind, &self.live) {
            match kind.encode(state.as_ref(), self.level) {
                Ok(candidate) => self.candidate = Some(candidate),
                Err(why) => self.live = Err(Stop { index: self.stored.checks.last(), why }),
            }
        }
    }

    pub(super) fn report(&mut self, check: u64, node: NodeId, digest: Digest, bytes: u64) {
        let Stored { checks, base_index, journal } = &mut self.stored;
        checks.report(check, node, digest, bytes);
        // A replica that disagrees with the majority keeps its older base, from which a corrected program continues.
        if let Some((encoded, own)) = &self.candidate
            && *base_index < checks.last()
            && checks.is_confirmed()
            && !checks.contradicts(own)
        {
            (self.base, *base_index) = (encoded.clone(), checks.last());
            journal.retain(|kept| kept.index > *base_index);
            self.journal_bytes = size(journal);
        }
    }

    /// Returns the live state, or why it must not be used.
    pub(super) fn state(&self) -> Result<&dyn Instance, Stop> {
        match self.stored.checks.diverged() {
            Some(index) if self.live.is_ok() => Err(Stop { index, why: STATES_DIFFER.into() }),
            None if self.live.is_ok() && self.disagrees() => {
                let why = "the replicas have different states: this program gives earlier commands another result";
                Err(Stop { index: self.stored.checks.last(), why: why.into() })
            }
            _ => self.live.as_deref().map_err(Stop::clone),
        }
    }

    /// Returns whether this replica's state at the last check contradicts a report, perhaps its own earlier one.
    pub(super) fn disagrees(&self) -> bool {
        self.candidate.as_ref().is_some_and(|(_, own)| self.stored.checks.contradicts(own))
    }

    /// Returns the digest and the size that `node` has yet to report for the last check.
    pub(super) fn unreported(&self, node: NodeId) -> Option<(Digest, u64)> {
        let (encoded, digest) = self.candidate.as_ref().filter(|_| !self.stored.checks.has_reported(node))?;
        Some((digest.clone(), encoded.len()))
    }

    /// Returns whether the live state comes from a migration of the base.
    pub(super) fn is_migrated(&self) -> bool {
        self.live.is_ok() && self.kind.as_ref().is_some_and(|kind| kind.migrates(&self.base))
    }

    pub(super) fn checks(&self) -> &Checks {
        &self.stored.checks
    }

    /// Returns whether this replica has stopped, and cannot keep more of the commands that the others apply.
    pub(super) fn overflows(&self) -> bool {
        self.live.is_err() && self.journal_bytes / 2 > self.stored.checks.journal_bytes_max()
    }

    pub(super) fn stored(&self) -> (Stored, Encoded) {
        (self.stored.clone(), self.base.clone())
    }
}

impl Stop {
    pub(super) fn is_difference(&self) -> bool {
        Cause::StatesDiffer.is_in(&self.why)
    }
}

impl std::fmt::Display for Stop {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "stopped at index {}: {}", self.index, self.why)
    }
}

pub(super) fn applied(index: u64, level: u8, time_ms: u64) -> Applied {
    Applied { index, time: Duration::from_millis(time_ms), level }
}

fn size(journal: &[Kept]) -> u64 {
    journal.iter().map(|kept| kept.level_and_command().1.len() as u64 + COMMAND_BYTES).sum()
}

/// Bytes of commands that may wait for a confirmed snapshot, in addition to twice the size of the state.
const UNCONFIRMED_BYTES_MAX: u64 = 64 << 20;
/// Memory of a stored command, without its body.
const COMMAND_BYTES: u64 = 64;

/// The part of a user's machine that the log alone determines: its time, and the comparison of the replicas' states. It
/// is equal on all replicas, whichever program they run.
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
    fn admit(&mut self, time_ms: u64, bytes: usize) -> Result<u64, String> {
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
    fn layouts(&self) -> Vec<(NodeId, Layout)> {
        let known = self.reports.iter().filter(|(_, digest)| !digest.layout.bytes().is_empty());
        known.map(|(node, digest)| (*node, digest.layout.clone())).collect()
    }

    fn restore_layouts(&mut self, layouts: Vec<(NodeId, Layout)>) {
        for (node, layout) in layouts {
            self.reports.entry(node).and_modify(|digest| digest.layout = layout);
        }
    }

    fn has_reported(&self, node: NodeId) -> bool {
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

    fn journal_bytes_max(&self) -> u64 {
        UNCONFIRMED_BYTES_MAX.saturating_add(self.state_bytes.saturating_mul(2))
    }

    pub(super) fn hash(&self) -> u64 {
        [self.time_ms, self.bytes, self.confirmed_bytes, self.last, self.diverged.unwrap_or(0)]
            .into_iter()
            .fold(0, join)
    }
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(machine_snapshot: Stored);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::replicated_log::FieldPlace;

    #[test]
    fn a_journal_in_pieces_has_the_pinned_encoding() {
        let kept = |length: usize| Kept { index: 300, time_ms: 1 << 40, body: vec![7; length].into() };
        let stored = Stored { checks: Checks::default(), base_index: 200, journal: [0, 5, 4000].map(kept).into() };
        let (bytes, mut pieces, mut read) = (postcard::to_vec(&stored).unwrap(), Pieces::default(), Stored::default());
        stored.write(&mut pieces);
        assert_eq!(pieces.into_vec(), bytes);
        assert_eq!(FieldPlace::default().read(&mut &bytes[..], true, |fields| read.read(fields)), Ok(true));
        assert_eq!(postcard::to_vec(&read).unwrap(), bytes);
    }
}
