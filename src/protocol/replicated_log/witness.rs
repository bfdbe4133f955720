//! Detects a directory that was rolled back to an older state, for example by restoring a disk snapshot.
//!
//! Raft assumes that a disk keeps what it has synced. A replica cannot check that alone, because an older directory
//! looks like one after a crash. So its peers act as *witnesses*:
//!
//! 1. The replica attaches its [`Mark`], the synced end of its log, to its Raft messages and positions. Each peer
//!    stores the newest mark within a second.
//! 2. At the first contact, a peer returns the mark that it has stored. The replica sends that peer newer marks only if
//!    its [lineage](super::witness_file::Lineage) contains the returned one.
//! 3. After a start, the replica takes no part in Raft until all voters have answered, or for 3 s.
//! 4. If the lineage lacks a returned mark, the replica stores that [`Doubt`], and restarts into
//!    [quarantine](super::quarantine).
//!
//! The replica also reads its own file every few seconds. If the file is a copy or names another run, the directory was
//! exchanged while the node ran, and the node restarts to check it.
//!
//! A peer also reports if it knows a later replica on the same node. That proves a rollback as well.
//!
//! A replica that has had a leader since its start only warns, so that a cloned cluster cannot stop the real one.
//! [`super::divergence`] then finds any difference between them, and the side without a majority stops. But if the
//! witness is not a member in the replica's state, that state lists too few voters, and the replica enters quarantine
//! at once.

use super::config::Config;
use super::record::WalPosition;
use super::signal::{Halt, Host};
use super::witness_file::{Doubt, FileFacts, MARKS_MAX, Mark, Record, WITNESS, WitnessFile};
use crate::base::error::Fault;
use crate::base::id::NodeId;
use crate::component::{Context, DiskDone, DiskOp, Token};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// Ticks for which a starting replica waits for the voters: 3 s.
const WAIT_TICKS: u32 = 120;
/// Ticks from the write of a mark to its sync, and between two attempts to create the file: 0.8 s.
const SYNC_TICKS: u32 = 32;
/// Ticks between two readings of the file: 5 s.
const READ_TICKS: u32 = 200;
/// On a slow disk, two syncs of the file are at least the duration of this many log writes apart.
const WRITES_PER_SYNC: u32 = 20;

/// The marks that travel in the body of a `Position` or `Standing` message. Version 0.3.0 sends none, and ignores them.
#[derive(Serialize, Deserialize, Default)]
struct MarkReport {
    own: Option<Mark>,
    /// The receiver's replica id, and the mark that the sender holds of it.
    seen: Option<(u64, Mark)>,
    /// The sender's applied index, if its state lists another replica on the receiver's node.
    replaced_at: Option<u64>,
}

/// The parts of this replica's state that are needed to check one peer's [`MarkReport`].
#[derive(Clone, Copy)]
pub(super) struct OwnView {
    /// `None` while the replica has no state.
    pub(super) applied: Option<u64>,
    /// Whether the peer's node is not a member in the state. A new epoch normally makes the marks of earlier epochs
    /// acceptable. That does not hold for such a peer, because it was not asked when this directory was allowed to
    /// continue despite a possible loss.
    pub(super) is_stranger: bool,
}

/// The result of checking the mark that a peer stores for this directory.
#[derive(Clone, Copy, PartialEq)]
enum Answer {
    NoMark,
    Match,
    Mismatch,
}

/// Both roles of a replica: it keeps the marks of its peers, and checks the marks that they keep of it.
#[derive(Default)]
pub(super) struct Witness {
    record: Record,
    file: WitnessFile,
    facts: Option<Arc<dyn FileFacts>>,
    /// Whether the record belongs on the disk. A command that only reads the directory stores nothing.
    is_stored: bool,
    has_unwritten: bool,
    /// Ticks since the file was last read, and the read that is under way.
    unread_ticks: u32,
    reading: Option<Token>,
    /// Ticks since the first write that is not synced, or since the file could not be written.
    unsynced_ticks: Option<u32>,
    /// Whether the current run is recorded on the disk. No mark is sent before that: after a crash, the lineage would
    /// lack its run, which looks like a rollback.
    is_run_durable: bool,
    /// The current mark as it is sent; empty while there is none.
    encoded_mark: Vec<u8>,
    answers: BTreeMap<NodeId, Answer>,
    /// The highest epoch among the marks that did not fit.
    highest_epoch: u64,
    wait_ticks: u32,
    has_had_leader: bool,
    /// Whether a peer may lack a mark of the current run.
    has_news: bool,
    #[cfg(feature = "lab")]
    mutant: Option<super::config::Mutant>,
}

impl Witness {
    /// Takes the `record` of a directory whose log has this `end`.
    pub(super) fn new(mut record: Record, end: WalPosition, config: &Config) -> Self {
        record.lineage.reach(end);
        if config.new_group.is_some() {
            (record.doubt, record.marks) = (None, BTreeMap::new());
        }
        Witness {
            facts: config.files.clone(),
            is_stored: !config.only_reads(),
            wait_ticks: if record.replica == 0 || config.new_group.is_some() { 0 } else { WAIT_TICKS },
            record,
            #[cfg(feature = "lab")]
            mutant: config.mutant,
            ..Witness::default()
        }
    }

    // --- this replica's directory ---

    pub(super) fn doubt(&self) -> Option<Doubt> {
        self.record.doubt
    }

    /// Stores a doubt, so that a restart does not end it.
    pub(super) fn raise_doubt(&mut self, doubt: Doubt, cx: &mut Context<'_, impl Host>) {
        self.record.doubt = self.record.doubt.max(Some(doubt));
        self.store(cx);
    }

    /// Lets a directory continue although no witness has confirmed it, by starting a new epoch. That epoch is above
    /// `told`, the highest one that a peer has reported.
    pub(super) fn accept_loss(&mut self, told: u64, cx: &Context<'_, impl Host>) {
        self.record.lineage.begin_epoch(self.highest_epoch.max(told).saturating_add(1).max(cx.wall_ms()));
    }

    pub(super) fn epoch(&self) -> u64 {
        self.record.lineage.epoch()
    }

    /// Begins a run of `replica`. This precedes the first write of its log.
    pub(super) fn begin_run(&mut self, replica: u64, cx: &mut Context<'_, impl Host>) {
        (self.record.replica, self.record.doubt) = (replica, None);
        self.record.lineage.begin_run(cx.rng().u32(..));
        self.answers.clear();
        if self.is_stored {
            self.file.create(&self.record, cx);
        }
    }

    /// Takes the synced end of the log.
    pub(super) fn synced(&mut self, end: WalPosition) {
        let before = self.record.lineage.mark();
        self.record.lineage.reach(end);
        let mark = self.record.lineage.mark().filter(|_| self.is_run_durable);
        if let Some(mark) = mark.filter(|_| mark != before || self.encoded_mark.is_empty()) {
            self.has_news |= self.encoded_mark.is_empty();
            self.encoded_mark = postcard::to_vec(&mark).unwrap_or_default();
        }
    }

    /// Returns whether the replica must not take part in Raft now.
    pub(super) fn holds_replica(&self) -> bool {
        self.doubt().is_some() || self.wait_ticks > 0 && !planted!(self.mutant, VotesBeforeWitnesses)
    }

    /// Ends the wait after the start, because all voters have answered.
    pub(super) fn end_wait(&mut self) {
        self.wait_ticks = 0;
    }

    pub(super) fn note_leader(&mut self) {
        self.has_had_leader = true;
    }

    pub(super) fn has_answered(&self, node: NodeId) -> bool {
        self.answers.contains_key(&node)
    }

    /// Returns whether `node` holds a mark of this replica that fits.
    pub(super) fn is_confirmed_by(&self, node: NodeId) -> bool {
        self.answers.get(&node) == Some(&Answer::Match)
    }

    /// Lists the peers that know a later state of this directory.
    pub(super) fn peers_with_later_state(&self) -> impl Iterator<Item = NodeId> {
        self.answers.iter().filter(|(_, answer)| **answer == Answer::Mismatch).map(|(node, _)| *node)
    }

    /// Forgets the answer of a peer that has ended. It may return with another directory.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.answers.remove(&node);
    }

    /// Checks a running replica.
    ///
    /// # Errors
    /// The node restarts, because its directory has been rolled back, and that doubt is stored.
    pub(super) fn check(&self) -> Result<(), Halt> {
        if self.doubt().is_none() || !self.file.is_open() || self.file.is_busy() {
            return Ok(());
        }
        let why = "a peer has seen a later state of its directory, as after a restored snapshot (no data was changed)";
        Err(Fault::Excluded(why.into()).into())
    }

    // --- messages ---

    /// Returns the body of a Raft message to `node`: the current mark, or nothing until the mark that this peer stores
    /// has passed its check. Otherwise a new mark would overwrite the proof of a rollback.
    pub(super) fn mark_for(&self, node: NodeId) -> &[u8] {
        let has_passed = self.answers.get(&node).is_some_and(|answer| *answer != Answer::Mismatch);
        if has_passed && self.doubt().is_none() { &self.encoded_mark } else { &[] }
    }

    /// Returns the encoded `MarkReport` for the `replica` on `node`, which is the body of a `Position` or `Standing`
    /// message.
    pub(super) fn mark_report_for(&self, node: NodeId, replica: u64, replaced_at: Option<u64>) -> Vec<u8> {
        let own = self.record.lineage.mark().filter(|_| !self.mark_for(node).is_empty());
        let seen = self.record.marks.get(&replica).map(|mark| (replica, *mark));
        postcard::to_vec(&MarkReport { own, seen, replaced_at }).unwrap_or_default()
    }

    /// Returns whether all peers should get a position, so that they learn the current mark.
    pub(super) fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    /// Checks the mark that `node` has returned in the `body` of a position or a standing. Returns that peer's own mark.
    pub(super) fn hear(
        &mut self,
        node: NodeId,
        body: &[u8],
        view: OwnView,
        cx: &mut Context<'_, impl Host>,
    ) -> Option<Mark> {
        let MarkReport { own, seen, replaced_at } = postcard::from_bytes(body).unwrap_or_default();
        let is_ignored = planted!(self.mutant, MarksIgnored) || planted!(self.mutant, ExtentIgnored);
        let lineage = &self.record.lineage;
        let answer = match seen.filter(|(replica, _)| *replica == self.record.replica && !is_ignored) {
            _ if view.applied.is_some() && replaced_at > view.applied && !is_ignored => Answer::Mismatch,
            None => Answer::NoMark,
            Some((_, mark)) if lineage.holds(mark) || !view.is_stranger && lineage.fits(mark) => Answer::Match,
            Some((_, mark)) => {
                self.highest_epoch = self.highest_epoch.max(mark.epoch());
                Answer::Mismatch
            }
        };
        self.has_news |= self.answers.insert(node, answer).is_none();
        let doubt = if view.is_stranger { Doubt::Outgrown } else { Doubt::RolledBack };
        if answer == Answer::Mismatch && (view.is_stranger || !self.has_had_leader) && self.doubt() < Some(doubt) {
            self.raise_doubt(doubt, cx);
        }
        own
    }

    /// Keeps the mark of a peer's `replica`. If there are too many peers, the marks of voters stay.
    pub(super) fn keep(
        &mut self,
        (replica, mark): (u64, Mark),
        votes: impl Fn(u64) -> bool,
        cx: &mut Context<'_, impl Host>,
    ) {
        let marks = &mut self.record.marks;
        if marks.len() >= MARKS_MAX && !marks.contains_key(&replica) {
            let Some(other) = marks.keys().copied().find(|other| votes(replica) && !votes(*other)) else { return };
            marks.remove(&other);
        }
        match marks.insert(replica, mark) {
            Some(old) if old.is_of_same_run(mark) => self.has_unwritten |= old != mark,
            // The peer has begun a new run, and may run on a copied directory. Sync its mark now, ahead of the log's
            // next sync. Otherwise this replica could acknowledge entries to the copy, crash, and no longer know that
            // the original is outdated.
            _ if self.file.is_open() => self.store(cx),
            _ => self.has_unwritten = true,
        }
    }

    // --- the file ---

    /// Writes and syncs the record now.
    fn store(&mut self, cx: &mut Context<'_, impl Host>) {
        (self.has_unwritten, self.unsynced_ticks) = (false, None);
        if planted!(self.mutant, MarksNotStored) && self.file.is_open() && self.doubt().is_none() {
            return;
        }
        if self.file.is_open() {
            self.file.write(&self.record, cx);
            self.file.sync(cx);
        } else if self.is_stored {
            self.file.create(&self.record, cx);
        }
    }

    /// Writes new marks, and syncs them if that is due. A write of the log takes `write_ticks` at present.
    pub(super) fn tick(&mut self, write_ticks: u32, has_room: bool, cx: &mut Context<'_, impl Host>) {
        self.wait_ticks = self.wait_ticks.saturating_sub(1);
        self.unsynced_ticks = self.unsynced_ticks.map(|ticks| ticks.saturating_add(1));
        self.unread_ticks = self.unread_ticks.saturating_add(1);
        if self.file.is_busy() || self.reading.is_some() {
            return;
        }
        if self.file.is_open() && self.unread_ticks >= READ_TICKS {
            let read = DiskOp::Read { name: WITNESS.into(), offset: 0, bytes: DiskOp::READ_BYTES_MAX };
            (self.unread_ticks, self.reading) = (0, Some(cx.disk(read)));
        }
        let pause = SYNC_TICKS.max(write_ticks.saturating_mul(WRITES_PER_SYNC));
        // Do not create the file while the disk is full: it could take the space that the log needs for a compaction.
        if self.unsynced_ticks.is_some_and(|ticks| ticks >= pause) && (self.file.is_open() || has_room) {
            self.store(cx);
        } else if self.file.is_open() && self.has_unwritten && !planted!(self.mutant, MarksNotStored) {
            self.file.write(&self.record, cx);
            self.has_unwritten = false;
            self.unsynced_ticks.get_or_insert(0);
        }
    }

    /// Syncs the newest marks before the node stops.
    pub(super) fn stop(&mut self, cx: &mut Context<'_, impl Host>) {
        if self.file.is_open() && (self.has_unwritten || self.unsynced_ticks.is_some()) {
            self.store(cx);
        }
    }

    pub(super) fn awaits(&self, token: Token) -> bool {
        self.file.awaits(token) || self.reading == Some(token)
    }

    /// Takes the result of a disk operation. A failure does not stop the replica, because a node on a full disk must run.
    ///
    /// # Errors
    /// The node restarts, because its directory was exchanged.
    pub(super) fn finished(
        &mut self,
        token: Token,
        result: io::Result<DiskDone>,
        cx: &mut Context<'_, impl Host>,
    ) -> Result<(), Halt> {
        if self.reading.take_if(|reading| *reading == token).is_none() {
            self.written(token, result, cx);
        } else if let Ok(DiskDone::Read(bytes)) = result
            && let Some(found) = Record::read(&bytes, self.facts.as_ref().and_then(|facts| facts.created(WITNESS)))
            && (found.doubt == Some(Doubt::Copied) || found.lineage.run() != self.record.lineage.run())
        {
            let why = "the files of its log were replaced or overwritten while it ran, so it reads them again: stop a \
                       node before you change its directory";
            return Err(Fault::Broken(why.into()).into());
        }
        Ok(())
    }

    fn written(&mut self, token: Token, result: io::Result<DiskDone>, cx: &mut Context<'_, impl Host>) {
        if let Err(error) = &result {
            log::debug!(target: "nodewright::replicated_log", "cannot write {WITNESS}, and tries again: {error}");
            self.unsynced_ticks.get_or_insert(0);
        }
        if !self.file.finished(token, result.is_ok()) {
            return;
        }
        self.record.created = self.facts.as_ref().and_then(|facts| facts.created(WITNESS));
        if self.facts.is_some() && self.record.created.is_none() && !self.is_run_durable {
            log::warn!(
                target: "nodewright::replicated_log",
                "the file system of this node's directory records no creation times, so only its peers can notice that \
                 an older copy was put back: start such a copy with --restored"
            );
        }
        // Only a directory in doubt writes the file before its run begins.
        self.is_run_durable |= self.doubt().is_none();
        if self.record.created.is_some() || self.has_unwritten {
            self.file.write(&self.record, cx);
            self.file.sync(cx);
            self.has_unwritten = false;
        }
    }
}
