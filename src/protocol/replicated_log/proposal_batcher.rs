//! Collects proposals on the leader while the previous batch is being committed.
//!
//! A sync costs the same for one entry and for a hundred. So the leader passes one batch at a time to the
//! engine. Proposals that arrive before its commit form the next batch.
//!
//! After a commit, the callers wake up and propose again, at slightly different times. Without a wait, the
//! callers would split into two alternating groups, each with its own sync. So a batch that lacks many expected
//! proposals waits briefly, about as long as their callers need to wake up. A single caller never waits,
//! and large entries are proposed immediately.

use super::copies::Copies;
use super::engine::Engine;
use super::entry::EntryHeader;
use super::state::ReplicatedState;
use std::time::Duration;

/// A batch of this size is proposed even while another batch is in flight.
const ENOUGH_BYTES: usize = 128 << 10;
/// Waiting time per expected entry. `WAIT_MAX` limits the total.
const WAIT_EACH: Duration = Duration::from_micros(20);
const WAIT_MAX: Duration = Duration::from_micros(500);
/// Maximum bytes of waiting entries. Further entries are dropped, and their proposers resend them.
const BYTES_MAX: usize = 64 << 20;

/// Entries of one term that wait, the oldest first.
#[derive(Default)]
pub(super) struct ProposalBatcher {
    term: u64,
    entries: Vec<Vec<u8>>,
    bytes: usize,
    /// Number of entries in flight.
    flying: u32,
    /// Expected size of the next batch: the last batch plus the entries that arrived during its commit.
    expected: u32,
    wait: BatchWait,
    copies: Copies,
}

/// Whether the present batch has waited for others.
#[derive(Default, PartialEq)]
enum BatchWait {
    #[default]
    No,
    Now,
    Over,
}

impl ProposalBatcher {
    /// Queues an entry, unless it is a large copy. Returns false unless this replica leads and the queue has room.
    pub(super) fn add(&mut self, entry: Vec<u8>, engine: &Engine, state: &ReplicatedState) -> bool {
        self.forget(engine);
        let taken = engine.leads() && self.bytes + entry.len() <= BYTES_MAX;
        if self.entries.is_empty() && state.applied == engine.last() {
            // The state knows better, if an entry has not counted.
            self.copies = Copies::default();
        }
        if taken && EntryHeader::id_of(&entry).is_none_or(|id| self.copies.admit(id, entry.len(), state.done(id.0))) {
            self.bytes += entry.len();
            self.entries.push(entry);
        }
        taken
    }

    /// Proposes the waiting entries, unless a batch is in flight. If the result is a duration,
    /// the caller must call [`ProposalBatcher::waited`] after that time.
    pub(super) fn propose(&mut self, engine: &mut Engine) -> Option<Duration> {
        self.forget(engine);
        let landed = engine.commit() == engine.last();
        if landed && self.flying > 0 {
            self.expected = self.entries.len() as u32 + std::mem::take(&mut self.flying);
        }
        let enough = self.bytes >= ENOUGH_BYTES;
        if self.entries.is_empty() || !landed && !enough {
            return None;
        }
        let few = self.entries.len() * 8 < self.expected as usize * 7;
        match self.wait {
            BatchWait::No if few && !enough => {
                self.wait = BatchWait::Now;
                return Some(WAIT_MAX.min(WAIT_EACH * self.expected));
            }
            BatchWait::Now if few && !enough => return None,
            _ => {}
        }
        // The engine refuses during a leadership transfer, or with too many uncommitted bytes.
        if engine.propose(&self.entries) {
            let flying = self.flying + self.entries.len() as u32;
            let copies = std::mem::take(&mut self.copies);
            *self = ProposalBatcher { term: self.term, flying, copies, ..ProposalBatcher::default() };
        }
        None
    }

    /// Ends the wait for more proposals.
    pub(super) fn waited(&mut self) {
        if self.wait == BatchWait::Now {
            self.wait = BatchWait::Over;
        }
    }

    /// Drops the entries of an earlier leadership. Their proposers resend them to the next leader.
    fn forget(&mut self, engine: &Engine) {
        if self.term != engine.term() || !engine.leads() {
            *self = ProposalBatcher { term: engine.term(), ..ProposalBatcher::default() };
        }
    }
}
