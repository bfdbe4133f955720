//! Wraps the consensus engine, so that other modules are independent of `raft` (tikv/raft-rs).
//! Raft: Ongaro and Ousterhout, *In Search of an Understandable Consensus Algorithm*, USENIX ATC 2014.
//! The leader syncs in parallel with sending: Ongaro's thesis, 10.2.1.
//!
//! The engine draws election timeouts from a thread-local random generator. After each call, this wrapper
//! replaces the timeout with a function of seed, replica and term. So runs with the same seed are identical.
//!
//! The wrapper also adapts the engine to slow links ([`Paused`]) and to slow elections ([`ElectionBackoff`]), and checks for
//! a live quorum before a voter is removed ([`QuorumProbe`]).

use super::entry_cache::EntryCache;
use super::level::put_level;
use super::members::ConfChange;
use super::mix;
use super::wire::{Fingerprint, GroupConfig, LocalPosition, SnapshotMeta, WireEntry, WireMessage};
use crate::base::error::Fault;
use raft::eraftpb::{
    ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, Entry, HardState, Message, MessageType,
};
use raft::{Config, Progress, ProgressState, Raft, RawNode, ReadOnlyOption, SnapshotStatus, StateRole, Storage};
use std::collections::BTreeMap;

/// Ticks without a leader before an election: minimum (inclusive) and maximum (exclusive).
const ELECTION_TICKS: (usize, usize) = (20, 60);
const HEARTBEAT_TICKS: usize = 4;
/// Maximum bytes of uncommitted entries that a leader accepts.
const UNCOMMITTED_BYTES: u64 = 64 << 20;

/// Term, vote and commit index, which a replica stores on disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct DurableState {
    pub(super) term: u64,
    pub(super) vote: u64,
    pub(super) commit: u64,
}

impl DurableState {
    fn of(hard: &HardState) -> Self {
        DurableState { term: hard.term, vote: hard.vote, commit: hard.commit }
    }

    fn to_raft(self) -> HardState {
        HardState { term: self.term, vote: self.vote, commit: self.commit, ..HardState::default() }
    }
}

/// The writes, messages and committed entries that one round of the engine produces.
pub(super) struct EngineReady {
    /// Its number: see [`Engine::persisted`].
    pub(super) number: u64,
    /// Messages to send immediately.
    pub(super) messages: Vec<WireMessage>,
    /// Messages to send once this round is durable.
    pub(super) messages_after_sync: Vec<WireMessage>,
    /// Entries to write to the log.
    pub(super) entries: Vec<WireEntry>,
    pub(super) hard: Option<DurableState>,
    /// A leader's snapshot that replaces all state.
    pub(super) install: Option<SnapshotMeta>,
    /// Whether this round must be synced to disk.
    pub(super) must_sync: bool,
    /// Entries to apply, in order.
    pub(super) committed: Vec<WireEntry>,
    /// Contexts of reads, and the index at which each may be answered.
    pub(super) reads: Vec<(Vec<u8>, u64)>,
}

/// A replica's engine.
pub(super) struct Engine {
    raw: RawNode<EntryCache>,
    seed: u64,
    /// The ticks since this replica became the leader.
    led_ticks: usize,
    /// The term and the index of this replica's last successful append response, to detect a repeated one.
    accepted: (u64, u64),
    quorum_probe: QuorumProbe,
}

impl Engine {
    /// Creates the engine of replica `id` from the recovered state.
    pub(super) fn new(
        id: u64,
        seed: u64,
        hard: DurableState,
        newest: SnapshotMeta,
        entries: &[WireEntry],
    ) -> Result<Self, Fault> {
        let applied = newest.index;
        let base = (newest.index, newest.term);
        let entries = entries.iter().map(WireEntry::to_raft).collect();
        let store = EntryCache::new(hard.to_raft(), newest, base, entries);
        let config = Config {
            id,
            applied,
            election_tick: ELECTION_TICKS.0,
            min_election_tick: ELECTION_TICKS.0,
            max_election_tick: ELECTION_TICKS.1,
            heartbeat_tick: HEARTBEAT_TICKS,
            max_size_per_msg: MESSAGE_BYTES,
            max_inflight_msgs: INFLIGHT_MIN,
            max_uncommitted_size: UNCOMMITTED_BYTES,
            // Confirm each read by a round of heartbeats. A leader lease would give stale reads after a leadership
            // transfer.
            read_only_option: ReadOnlyOption::Safe,
            check_quorum: true,
            pre_vote: true,
            ..Config::new(id)
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let raw = RawNode::new(&config, store, &logger).map_err(broken)?;
        let mut engine = Engine { raw, seed, led_ticks: 0, accepted: (0, 0), quorum_probe: QuorumProbe::default() };
        engine.settle();
        Ok(engine)
    }

    /// Derives the election timeout from the seed.
    fn settle(&mut self) {
        let raft = &mut self.raw.raft;
        let drawn = mix(self.seed ^ mix(raft.id) ^ mix(raft.term).rotate_left(17)) as usize;
        let (least, less_than) = ELECTION_TICKS;
        raft.set_randomized_election_timeout(least + drawn % (less_than - least));
    }

    pub(super) fn tick(&mut self) {
        self.led_ticks = if self.leads() { self.led_ticks.saturating_add(1) } else { 0 };
        self.quorum_probe.retain(|id| self.raw.raft.prs().get(id).is_some());
        // Delay a new leader's first quorum check. On a link with high latency, it would come before the first
        // heartbeat responses, and depose the leader.
        if (1..=ELECTION_TICKS.0).contains(&self.led_ticks) {
            self.raw.raft.election_elapsed = 0;
        }
        if !self.is_installing() {
            self.raw.tick();
            self.settle();
        }
    }

    /// Whether a leader's snapshot is being written to the disk, and has replaced the log already. Until it is durable,
    /// the replica starts no election: the engine would panic, because the entries before the snapshot are gone. This
    /// can take long on a full disk.
    fn is_installing(&self) -> bool {
        let first = raft::Storage::first_index(self.raw.store()).unwrap_or_default();
        self.raw.raft.raft_log.applied + 1 < first
    }

    /// Passes a peer's message to the engine. Returns false if the message is invalid.
    /// Messages that the engine rejects in its current state are dropped.
    pub(super) fn step(&mut self, message: &WireMessage) -> bool {
        let log = &self.raw.raft.raft_log;
        let here = LocalPosition { id: self.raw.raft.id, last: log.last_index(), commit: log.committed };
        let Some(message) = message.to_raft(&here) else { return false };
        if message.get_msg_type() == MessageType::MsgTimeoutNow && self.is_installing() {
            return true; // the leader keeps its role after a while
        }
        if message.get_msg_type() == MessageType::MsgHeartbeatResponse && message.term == self.term() {
            self.quorum_probe.note_answer(message.from);
        }
        let paused = before_step(&mut self.raw.raft, &message);
        let (is_append, made) = (message.get_msg_type() == MessageType::MsgAppend, self.raw.raft.msgs.len());
        let is_empty = message.entries.is_empty();
        if self.confirms_itself(&message) {
            // This option only makes the engine answer without a round of heartbeats, for this one step. No lease is
            // involved.
            self.raw.raft.read_only.option = ReadOnlyOption::LeaseBased;
        }
        let _ = self.raw.step(message);
        self.raw.raft.read_only.option = ReadOnlyOption::Safe;
        if is_append && self.raw.raft.msgs.len() == made + 1 {
            self.drop_repeated_answer(is_empty && self.commit() > here.commit);
        }
        paused.into_iter().for_each(|paused| keep_paused(&mut self.raw.raft, paused));
        self.settle();
        true
    }

    /// Returns whether this is a request for a read index whose sender and this leader are a majority.
    ///
    /// The sender has sent it after its read began, and only to the leader of its own term. So the request proves as
    /// much as a heartbeat response: neither replica had voted in a later term when the read began.
    fn confirms_itself(&self, message: &Message) -> bool {
        let raft = &self.raw.raft;
        message.get_msg_type() == MessageType::MsgReadIndex
            && self.leads()
            && raft.prs().has_quorum(&[raft.id, message.from].into_iter().collect())
    }

    /// Drops the response to an empty append that has only raised the commit index, if this replica has sent the same
    /// response before. A leader that still needs the response sends another append. That one does not raise the commit
    /// index, so it is answered.
    fn drop_repeated_answer(&mut self, has_only_committed: bool) {
        let accepts = |answer: &&Message| answer.get_msg_type() == MessageType::MsgAppendResponse && !answer.reject;
        let Some(answer) = self.raw.raft.msgs.last().filter(accepts) else { return };
        let before = std::mem::replace(&mut self.accepted, (answer.term, answer.index));
        if has_only_committed && before == self.accepted {
            self.raw.raft.msgs.pop();
        }
    }

    /// Proposes entries as one batch. Returns false unless this replica leads and can accept them now.
    /// Rejects empty entries, because the engine panics on them.
    pub(super) fn propose(&mut self, payloads: &[Vec<u8>]) -> bool {
        if !self.leads() || payloads.is_empty() || payloads.iter().any(Vec::is_empty) {
            return false;
        }
        // Separate proposals would cause one message per entry to every follower.
        let entries = payloads.iter().map(|payload| Entry { data: payload.clone().into(), ..Entry::default() });
        let mut proposal = Message { from: self.raw.raft.id, ..Message::default() };
        proposal.set_msg_type(MessageType::MsgPropose);
        proposal.set_entries(entries.collect());
        self.raw.raft.step(proposal).is_ok()
    }

    /// Asks for an index at which a read is linearizable. May be lost.
    pub(super) fn read_index(&mut self, context: Vec<u8>) {
        self.raw.read_index(context);
    }

    /// Proposes a membership change on the leader. Returns false if that is impossible now.
    pub(super) fn propose_change(&mut self, change: &ConfChange, level: u8) -> bool {
        let mut context = Vec::new();
        put_level(&mut context, level);
        crate::base::codec::put_head(&mut context, change);
        self.leads() && self.raw.propose_conf_change(context, change.to_raft()).is_ok()
    }

    /// Applies a membership change and returns the new configuration.
    pub(super) fn apply_change(&mut self, change: Option<&ConfChange>) -> Result<GroupConfig, Fault> {
        // The engine leaves a joint configuration by an empty change, which arrives here as `None`.
        let change = change.map(ConfChange::to_raft).unwrap_or_default();
        let conf = self.raw.apply_conf_change(&change).map_err(broken)?;
        self.settle();
        Ok(GroupConfig::of(&conf))
    }

    /// Whether a membership change or a leadership transfer is under way.
    pub(super) fn is_changing(&self) -> bool {
        self.raw.raft.has_pending_conf() || self.is_transferring()
    }

    /// Whether this replica is passing its leadership on.
    pub(super) fn is_transferring(&self) -> bool {
        self.raw.raft.lead_transferee.is_some()
    }

    /// Starts a leadership transfer if this replica leads. The transfer may fail silently.
    pub(super) fn transfer(&mut self, to: u64) {
        if self.leads() {
            self.raw.transfer_leader(to);
            self.settle();
        }
    }

    /// Reports whether a snapshot has reached the replica `to`. The engine needs a report for every snapshot.
    pub(super) fn report_snapshot(&mut self, to: u64, arrived: bool) {
        self.raw.report_snapshot(to, if arrived { SnapshotStatus::Finish } else { SnapshotStatus::Failure });
    }

    /// Takes the next `Ready` of the engine, if there is one. This module calls that a *round*.
    pub(super) fn work(&mut self) -> Result<Option<EngineReady>, Fault> {
        if !self.raw.has_ready() {
            return Ok(None);
        }
        let mut ready = self.raw.ready();
        // A request for a read index promises nothing, so it need not wait for the disk.
        let (requests, persisted) = ready
            .take_persisted_messages()
            .into_iter()
            .partition::<Vec<_>, _>(|message| message.get_msg_type() == MessageType::MsgReadIndex);
        let travels = |messages: Vec<raft::eraftpb::Message>| messages.iter().filter_map(WireMessage::of).collect();
        let install = (!ready.snapshot().is_empty()).then(|| SnapshotMeta::of(ready.snapshot()));
        let entries = ready.take_entries();
        if let Some(meta) = &install {
            self.raw.mut_store().install(meta);
        }
        self.raw.mut_store().append(&entries);
        let hard = ready.hs().cloned();
        if let Some(hard) = &hard {
            self.raw.mut_store().set_hard(hard.clone());
        }
        let mut messages = ready.take_messages();
        messages.iter().for_each(|message| fit_window(&mut self.raw.raft, message));
        messages.extend(requests);
        let work = EngineReady {
            number: ready.number(),
            messages: travels(messages),
            messages_after_sync: travels(persisted),
            entries: entries.iter().map(WireEntry::of).collect(),
            hard: hard.as_ref().map(DurableState::of),
            install,
            must_sync: ready.must_sync(),
            committed: ready.take_committed_entries().iter().map(WireEntry::of).collect(),
            reads: ready.take_read_states().into_iter().map(|read| (read.request_ctx, read.index)).collect(),
        };
        self.raw.advance_append_async(ready);
        Ok(Some(work))
    }

    /// Tells the engine that the rounds up to this number are durable.
    pub(super) fn persisted(&mut self, number: u64) {
        self.raw.on_persist_ready(number);
        self.settle();
    }

    /// Tells the engine that the entries up to this index are applied.
    pub(super) fn applied(&mut self, index: u64) {
        self.raw.advance_apply_to(index);
        self.settle();
    }

    /// Drops the cached entries up to `index`, after a snapshot has become durable.
    pub(super) fn compact(&mut self, newest: SnapshotMeta, index: u64) {
        self.raw.mut_store().compact(newest, index);
    }

    /// Drops the oldest cached entries up to `applied`, but leaves at least `bytes` in the cache.
    pub(super) fn trim(&mut self, bytes: u64, applied: u64) {
        self.raw.mut_store().trim(bytes, applied);
    }

    /// The term of the entry at this index, if that is still held.
    pub(super) fn term_at(&self, index: u64) -> Option<u64> {
        raft::Storage::term(self.raw.store(), index).ok()
    }

    /// Describes the entry at this index, even if no round has stored it yet.
    pub(super) fn fingerprint(&self, index: u64) -> Fingerprint {
        let log = &self.raw.raft.raft_log;
        let is_held = (log.first_index()..=log.last_index()).contains(&index);
        let entries = is_held.then(|| log.slice(index, index + 1, None, raft::GetEntriesContext::empty(false)));
        let entry = entries.and_then(|entries| entries.ok()?.first().map(WireEntry::of));
        let checksum = entry.map(|entry| crc32c::crc32c(&entry.payload));
        Fingerprint { term: log.term(index).ok().filter(|term| *term > 0), checksum }
    }

    /// Forgets how much of the log a replica has. It may return with an older copy of its directory.
    pub(super) fn forget_progress(&mut self, id: u64) {
        if id != self.raw.raft.id
            && let Some(progress) = self.raw.raft.mut_prs().get_mut(id)
        {
            if progress.matched > 0 {
                progress.become_probe();
            }
            progress.matched = 0;
        }
    }

    pub(super) fn store(&self) -> &EntryCache {
        self.raw.store()
    }

    pub(super) fn leads(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    /// Returns the ticks since this replica became the leader.
    pub(super) fn led_ticks(&self) -> usize {
        self.led_ticks
    }

    /// Returns whether the election timer has ended, and the next term has not begun.
    fn asks_for_pre_votes(&self) -> bool {
        self.raw.raft.state == StateRole::PreCandidate
    }

    /// Returns the replica id of the known leader, or zero.
    pub(super) fn leader(&self) -> u64 {
        self.raw.raft.leader_id
    }

    pub(super) fn term(&self) -> u64 {
        self.raw.raft.term
    }

    pub(super) fn commit(&self) -> u64 {
        self.raw.raft.raft_log.committed
    }

    pub(super) fn last(&self) -> u64 {
        self.raw.raft.raft_log.last_index()
    }

    /// Returns the match index of the replica `id`: how far its log agrees with the leader's. Only a leader tracks it.
    pub(super) fn matched(&self, id: u64) -> Option<u64> {
        self.raw.raft.prs().get(id).map(|progress| progress.matched)
    }

    /// Returns whether a replica has responded since the last quorum check.
    pub(super) fn is_active(&self, id: u64) -> bool {
        self.raw.raft.prs().get(id).is_some_and(|progress| progress.recent_active)
    }

    /// Sends a heartbeat to all replicas now. Pass the result to [`Engine::has_answered`].
    pub(super) fn probe_quorum(&mut self) -> ProbeRound {
        self.raw.ping();
        self.quorum_probe.begin()
    }

    pub(super) fn has_answered(&self, id: u64, since: ProbeRound) -> bool {
        self.quorum_probe.has_answered(id, since)
    }
}

impl ConfChange {
    fn to_raft(&self) -> ConfChangeV2 {
        let mut change = ConfChangeV2::default();
        let singles = self.steps().into_iter().map(|(id, place)| {
            let mut single = ConfChangeSingle { node_id: id, ..ConfChangeSingle::default() };
            single.set_change_type(match place {
                Some(true) => ConfChangeType::AddNode,
                Some(false) => ConfChangeType::AddLearnerNode,
                None => ConfChangeType::RemoveNode,
            });
            single
        });
        change.set_changes(singles.collect::<Vec<_>>().into());
        change.set_transition(ConfChangeTransition::Auto);
        change
    }
}

fn broken(error: raft::Error) -> Fault {
    Fault::Broken(format!("the consensus engine: {error}"))
}

/// Maximum bytes of entries in one message, unless one entry is larger.
const MESSAGE_BYTES: u64 = 256 << 10;
/// Maximum number of messages with entries in flight to one follower.
const INFLIGHT_MAX: usize = 64;
/// The smallest limit on messages in flight to one follower, which applies to large messages. A follower starts with
/// this window.
const INFLIGHT_MIN: usize = 8;
/// The bytes in flight at which the window aims.
const WINDOW_BYTES: usize = 8 << 20;

/// The progress of a follower whose window is full, saved before the engine handles its heartbeat response.
///
/// raft-rs expects a network that loses messages: at each heartbeat response, it resends entries or widens a full
/// window. But here heartbeats overtake entries and a link loses nothing, so a slow follower would get more and more
/// duplicates. [`keep_paused`] sends it an empty append instead, which follows the entries on their lane. Only the
/// response to that append can prove a loss.
pub(super) struct Paused {
    follower: u64,
    progress: Progress,
    /// The length of the engine's outgoing queue before the step. Later messages come from that step.
    messages: usize,
}

/// Flow control. Call this before the engine handles a peer's `message`, and pass a result to [`keep_paused`]
/// afterwards.
fn before_step<S: Storage>(raft: &mut Raft<S>, message: &Message) -> Option<Paused> {
    if raft.state != raft::StateRole::Leader || message.term != raft.term {
        return None;
    }
    let (follower, messages) = (message.from, raft.msgs.len());
    let progress =
        raft.mut_prs().get_mut(follower).filter(|it| it.is_paused() && it.state != ProgressState::Snapshot)?;
    match message.get_msg_type() {
        MessageType::MsgHeartbeatResponse => return Some(Paused { follower, progress: progress.clone(), messages }),
        // The follower has answered the empty append without the entries before it, so it has dropped them.
        MessageType::MsgAppendResponse if !message.reject && message.index + 1 >= progress.next_idx => {
            progress.resume()
        }
        _ => {}
    }
    None
}

/// Removes the entries that the last step has queued for a paused follower, and restores its progress.
fn keep_paused<S: Storage>(raft: &mut Raft<S>, Paused { follower, progress, messages }: Paused) {
    let is_append = |it: &&mut Message| it.to == follower && it.get_msg_type() == MessageType::MsgAppend;
    let Some(append) = raft.msgs.iter_mut().skip(messages).find(is_append) else { return };
    append.clear_entries();
    if let Some(now) = raft.mut_prs().get_mut(follower) {
        debug_assert!(now.state == progress.state && now.matched == progress.matched, "a heartbeat proves no entry");
        (now.next_idx, now.paused, now.ins) = (progress.next_idx, progress.paused, progress.ins);
    }
}

/// Sizes the window of a follower by the `message` that it has just been sent.
fn fit_window<S: Storage>(raft: &mut Raft<S>, message: &Message) {
    let bytes: usize = message.entries.iter().map(|entry| entry.data.len()).sum();
    if message.get_msg_type() == MessageType::MsgAppend && bytes > 0 {
        raft.adjust_max_inflight_msgs(message.to, (WINDOW_BYTES / bytes).clamp(INFLIGHT_MIN, INFLIGHT_MAX));
    }
}

/// Identifies one broadcast of heartbeats in a [`QuorumProbe`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct ProbeRound(u64);

/// Records which replicas have answered a heartbeat of this leader since a given moment.
///
/// raft-rs counts a silent replica as active until its next quorum check. The removal of a voter needs newer answers,
/// because a group that has lost its majority cannot undo the removal.
#[derive(Default)]
pub(super) struct QuorumProbe {
    latest: ProbeRound,
    /// For each replica, the probe round that was current when its last heartbeat response arrived.
    answers: BTreeMap<u64, ProbeRound>,
}

impl QuorumProbe {
    /// Returns a round in which nobody has answered yet.
    pub(super) fn begin(&mut self) -> ProbeRound {
        self.latest.0 += 1;
        self.latest
    }

    fn note_answer(&mut self, replica: u64) {
        self.answers.insert(replica, self.latest);
    }

    pub(super) fn has_answered(&self, replica: u64, since: ProbeRound) -> bool {
        self.answers.get(&replica).is_some_and(|answer| answer.0 >= since.0)
    }

    /// Forgets the replicas that are no members.
    pub(super) fn retain(&mut self, is_member: impl Fn(u64) -> bool) {
        self.answers.retain(|replica, _| is_member(*replica));
    }
}

/// The largest factor by which the timer is slowed down.
const SLOWDOWN_MAX: u32 = 24;
/// The backoff begins after this many terms of one election. Up to that many are usual, because votes can be split.
const TERMS_USUAL: u32 = 2;
/// The election timer slows down by one more factor for each this many ticks that a sync takes. A vote needs up to four
/// syncs, and four of this length fill the shortest election timeout.
const SYNC_TICKS_USUAL: u32 = 5;
/// The backoff is reset once a leader has lasted this many ticks. An elected leader alone is not enough: if the vote
/// ends just after another replica's timer has expired, that leader lasts for only one round trip.
const SETTLED_TICKS: u32 = 80;

/// Slows the election timer down while a vote is in progress.
///
/// A vote takes a round trip and up to four syncs. A replica whose timer expires earlier starts the next term, and so
/// spoils the vote. Only this wait grows: a follower detects a failed leader as quickly as on a fast machine.
#[derive(Default)]
pub(super) struct ElectionBackoff {
    terms: Terms,
    is_voting: bool,
    skipped: u32,
}

/// Counts the terms that an election has taken so far.
#[derive(Default)]
struct Terms {
    newest: Option<u64>,
    /// The ticks for which the newest term has had a leader.
    led_ticks: u32,
    count: u32,
}

impl Terms {
    /// Returns whether a term has begun since the last tick.
    fn tick(&mut self, term: u64, has_leader: bool) -> bool {
        let has_begun = self.newest.replace(term).is_some_and(|before| before < term);
        if has_begun {
            // Count the terms that had no leader. A series of quick leadership transfers says nothing about the
            // duration of a vote.
            self.count += u32::from(self.led_ticks == 0 || self.count == 0);
            self.led_ticks = 0;
        }
        self.led_ticks = self.led_ticks.saturating_add(has_leader.into());
        if self.led_ticks >= SETTLED_TICKS {
            self.count = 0;
        }
        has_begun
    }
}

impl ElectionBackoff {
    /// Returns whether the engine gets this tick. `sync_ticks` is the time that the own disk takes for a write.
    pub(super) fn ticks(&mut self, engine: &Engine, sync_ticks: u32) -> bool {
        self.is_voting |= self.terms.tick(engine.term(), engine.leader() != 0);
        self.is_voting &= engine.leader() == 0 && !engine.asks_for_pre_votes();
        // Slow disks of other replicas and a slow network show only as failed terms, so back off exponentially with
        // those.
        let by_failures = 1 << self.terms.count.saturating_sub(TERMS_USUAL).min(5);
        let slowdown = (1 + sync_ticks / SYNC_TICKS_USUAL).max(by_failures).min(SLOWDOWN_MAX);
        self.skipped = if self.is_voting && self.skipped + 1 < slowdown { self.skipped + 1 } else { 0 };
        self.skipped == 0
    }
}

/// An entry for tests.
#[cfg(test)]
pub(super) fn normal(term: u64, index: u64, payload: &'static [u8]) -> WireEntry {
    WireEntry { kind: super::wire::EntryKind::Normal, term, index, payload: bytes::Bytes::from_static(payload) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn engine(seed: u64) -> Engine {
        let conf = GroupConfig { voters: vec![1, 2, 3], ..GroupConfig::default() };
        Engine::new(
            1,
            seed,
            DurableState { term: 1, vote: 0, commit: 1 },
            SnapshotMeta { index: 1, term: 1, conf },
            &[],
        )
        .expect("sound")
    }

    /// Ticks until it asks for votes.
    fn patience(engine: &mut Engine) -> usize {
        for n in 1..200 {
            engine.tick();
            if engine.work().expect("sound").is_some_and(|work| !work.messages_after_sync.is_empty()) {
                return n;
            }
        }
        panic!("it never asks for votes");
    }

    #[test]
    fn trap_9_election_timeouts_follow_from_the_seed() {
        let drawn: Vec<usize> = (0..20).map(|seed| patience(&mut engine(seed))).collect();
        let again: Vec<usize> = (0..20).map(|seed| patience(&mut engine(seed))).collect();
        assert_eq!(drawn, again);
        let distinct: std::collections::BTreeSet<_> = drawn.iter().collect();
        assert!(distinct.len() > 8, "a narrow range: {drawn:?}");
    }

    #[test]
    fn a_replica_starts_no_election_before_a_snapshot_is_durable() {
        let mut engine = engine(0);
        let conf = GroupConfig { voters: vec![1, 2, 3], ..GroupConfig::default() };
        let message = |kind| {
            let mut message = Message { from: 2, to: 1, term: 2, ..Message::default() };
            message.set_msg_type(kind);
            message
        };
        let mut snapshot = message(MessageType::MsgSnapshot);
        snapshot.set_snapshot(SnapshotMeta { index: 40, term: 2, conf }.to_raft());
        assert!(engine.step(&WireMessage::of(&snapshot).expect("it travels")));
        let work = engine.work().expect("sound").expect("a snapshot to install");
        assert_eq!(work.install.map(|meta| meta.index), Some(40));
        assert!(engine.step(&WireMessage::of(&message(MessageType::MsgTimeoutNow)).expect("it travels")));
        (0..200).for_each(|_| engine.tick());
        engine.persisted(work.number);
        engine.applied(40);
        assert!(patience(&mut engine) > 1, "elections start again");
    }

    #[test]
    fn a_new_commit_index_needs_no_answer_but_each_question_of_the_leader_gets_one() {
        let mut engine = engine(0);
        let mut answers = |term, (index, log_term), entries: &[u64], commit| {
            let mut append = Message { from: 2, to: 1, term, index, log_term, commit, ..Message::default() };
            append.set_msg_type(MessageType::MsgAppend);
            append.set_entries(entries.iter().map(|index| normal(term, *index, b"x").to_raft()).collect());
            assert!(engine.step(&WireMessage::of(&append).expect("it travels")));
            let work = engine.work().expect("sound").expect("a round");
            assert_eq!(engine.commit(), commit);
            work.messages.len() + work.messages_after_sync.len()
        };
        assert_eq!(answers(2, (1, 1), &[2, 3, 4], 1), 1);
        assert_eq!(answers(2, (4, 2), &[], 2), 0);
        assert_eq!(answers(2, (4, 2), &[], 2), 1, "the leader asks again");
        assert_eq!(answers(3, (4, 2), &[], 3), 1, "a new leader has got no answer yet");
        assert_eq!(answers(3, (4, 2), &[5], 4), 1);
    }

    #[test]
    fn trap_10_an_empty_proposal_is_refused_before_the_engine() {
        let conf = GroupConfig { voters: vec![1], ..GroupConfig::default() };
        let mut alone = Engine::new(
            1,
            0,
            DurableState { term: 1, vote: 0, commit: 1 },
            SnapshotMeta { index: 1, term: 1, conf },
            &[],
        )
        .expect("sound");
        while !alone.leads() {
            alone.tick();
            while let Some(work) = alone.work().expect("sound") {
                alone.persisted(work.number);
            }
        }
        assert!(!alone.propose(&[vec![]]) && alone.propose(&[vec![1], vec![2]]));
    }

    /// Returns the leader 1 of term 2. The other voters have accepted its log up to `accepted`.
    fn leader(conf: GroupConfig, accepted: u64) -> Engine {
        let (voters, hard) = (conf.voters.clone(), DurableState { term: 1, vote: 0, commit: 1 });
        let mut engine = Engine::new(1, 0, hard, SnapshotMeta { index: 1, term: 1, conf }, &[]).expect("sound");
        engine.raw.raft.become_candidate();
        engine.raw.raft.become_leader();
        let round = engine.work().expect("sound").expect("its first entry");
        engine.persisted(round.number);
        for from in voters.into_iter().filter(|id| *id != 1) {
            let mut answer = Message { from, to: 1, term: 2, index: accepted, ..Message::default() };
            answer.set_msg_type(MessageType::MsgAppendResponse);
            assert!(engine.step(&WireMessage::of(&answer).expect("it travels")));
        }
        while engine.work().expect("sound").is_some() {}
        engine
    }

    #[test]
    fn a_read_needs_no_heartbeats_only_if_its_sender_and_the_leader_are_a_majority() {
        let answer = |engine: &mut Engine, from: u64| {
            let mut request = Message { from, to: 1, ..Message::default() };
            request.set_msg_type(MessageType::MsgReadIndex);
            request.set_entries(vec![Entry { data: vec![from as u8].into(), ..Entry::default() }].into());
            match from {
                1 => engine.read_index(vec![1]),
                _ => assert!(engine.step(&WireMessage::of(&request).expect("it travels"))),
            }
            engine.raw.raft.msgs.drain(..).next_back().map(|message| message.get_msg_type())
        };
        let (at_once, later) = (Some(MessageType::MsgReadIndexResp), Some(MessageType::MsgHeartbeat));
        let three = GroupConfig { voters: vec![1, 2, 3], learners: vec![4], ..GroupConfig::default() };
        let mut engine = leader(three.clone(), 2);
        assert_eq!([2, 1, 4, 3].map(|from| answer(&mut engine, from)), [at_once, later, later, at_once]);
        assert!(engine.raw.raft.read_states.is_empty(), "a request confirms no other read");
        assert_eq!(answer(&mut leader(three.clone(), 1), 2), None, "its commit index may be outdated");
        assert_eq!(answer(&mut leader(GroupConfig { voters: vec![1, 2, 3, 5], ..three.clone() }, 2), 2), later);
        let mut joint = leader(GroupConfig { voters_outgoing: vec![1, 3], ..three }, 2);
        assert_eq!([2, 3].map(|from| answer(&mut joint, from)), [later, at_once]);
    }

    #[test]
    fn trap_2_and_3_reads_need_a_quorum_and_votes_have_no_priority() {
        let engine = engine(0);
        assert_eq!(engine.raw.raft.read_only.option, ReadOnlyOption::Safe);
        assert!(engine.raw.raft.check_quorum && engine.raw.raft.pre_vote);
        assert_eq!(engine.raw.raft.priority, 0);
    }

    /// Each term has a leader for this many ticks.
    fn count_after(led_ticks: &[u32]) -> u32 {
        let mut terms = Terms::default();
        for (term, ticks) in (1..).zip(led_ticks) {
            (0..=*ticks).for_each(|tick| _ = terms.tick(term, tick > 0));
        }
        terms.count
    }

    #[test]
    fn only_a_leader_that_lasts_ends_the_back_off() {
        assert_eq!(count_after(&[0, 0, 0, 0, 18, 0]), 4);
        assert_eq!(count_after(&[0, 0, 0, 0, SETTLED_TICKS, 0]), 1);
        assert_eq!(count_after(&[5; 20]), 1);
    }
}
