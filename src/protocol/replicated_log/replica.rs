//! A running replica: connects the consensus engine with the parts that write, send and apply.
//!
//! [`Replica::run_until_idle`] is the main loop. The other methods pass inputs to these parts.

use super::applier::Applier;
use super::back_pressure::BackPressure;
use super::callers::Callers;
use super::calls::{CompactLog, LogFigures};
use super::config::Config;
use super::disk_space::{DiskReserve, Indexes, InterruptedCompaction, ManualCompaction, VoterSpace};
use super::divergence::{DivergenceDetector, StateHashes};
use super::engine::{DurableState, ElectionBackoff, Engine, EngineReady};
use super::entry::EntryHeader;
use super::event::{FileDamaged, LogApplied, SnapshotInstalled, StateDiverged, TornTail};
use super::extent::Extent;
use super::first_writes::FirstWrites;
use super::group::{BootstrapStep, Group, name};
use super::health::{DiskProbe, NeededFile, Scrubber};
use super::leadership::{LeaderClock, Leadership, send_clock};
use super::level::{LEVEL_MIN, LevelStatus, RULES, Rules, difference};
use super::load_directory::{LoadedDirectory, LoadedState, SNAPSHOTS, snapshot_name};
use super::marker_files::{DirectoryMarkers, IDENTITY, Names, write_format, write_identity};
use super::members::{GroupMember, InitialMembers, ReconfigRequest};
use super::message::{LogMessage, Message, ProposalReply, Readiness, ReplicaStatus, Room, Standing};
use super::persist_queue::{PersistQueue, Round};
use super::pieces::Pieces;
use super::queries::Queries;
use super::reads::Reads;
use super::reconfiguration::{self, Backlog, Reconfigurations};
use super::reconfiguration::{LastChange, Liveness};
use super::recovery::RecoveredLog;
use super::signal::{Halt, Host, JobEnd, Timer};
use super::snapshot_transfer::{CatchUps, ReceivedSnapshot, SnapshotTransfers, TransferEnd, Unreadable};
use super::snapshots::{AfterSnapshot, DurableSnapshot, Snapshots};
use super::state::ReplicatedState;
use super::time_slice::TimeSlice;
use super::wal::Start;
use super::wire::{EntryKind, SnapshotMeta, WireEntry, WireMessage};
use super::witness::OwnView;
use super::witness_file::Mark;
use super::{MOVE_ASIDE, health, new_group};
use crate::base::error::Fault;
use crate::base::id::{Incarnation, NodeId};
use crate::component::{
    ClusterClaim, Context, DiskDone, DiskOp, Inspection, Lane, Reply, StreamId, StreamInput, To, Token,
};
use bytes::Bytes;
use std::io;

/// Ticks between two rounds of periodic work, such as repeated requests. It differs from the period of the engine's
/// quorum check, which resets the record of active replicas: a round right after it would see none.
pub(super) const TICKS_PER_ROUND: u64 = 17;
/// Ticks after which writes are tried again for which the disk had no space: 1 s.
const WRITE_AGAIN_TICKS: u64 = 40;
/// The same for a snapshot: 10 s. A snapshot can be large, and every try writes as much of it as fits.
const SNAPSHOT_AGAIN_TICKS: u64 = 400;

/// A replica with its log on the disk.
pub(super) struct Replica {
    id: u64,
    seed: u64,
    config: Config,
    /// `None` until a group is found. A joining replica has an engine, but no state.
    engine: Option<Engine>,
    log: PersistQueue,
    applier: Applier,
    pressure: BackPressure,
    reserve: DiskReserve,
    interrupted_compaction: InterruptedCompaction,
    voter_space: VoterSpace,
    snapshots: Snapshots,
    manual_compaction: ManualCompaction,
    transfers: SnapshotTransfers,
    catch_ups: CatchUps,
    markers: DirectoryMarkers,
    scrubber: Scrubber,
    disk_probe: DiskProbe,
    histories: DivergenceDetector,
    hashes: StateHashes,
    leadership: Leadership,
    backlog: Backlog,
    queries: Queries,
    election_backoff: ElectionBackoff,
    liveness: Liveness,
    names: Names,
    /// A leader whose state is at least as new has said that this replica is no member.
    is_removed: bool,
    /// A leader's snapshot that the engine has yet to accept.
    arrived: Option<LoadedState>,
    has_new_hellos: bool,
    /// The ticks left in which an existing cluster can claim this node, before the replica founds a group or serves as
    /// an unused group of one: see [`Config::claim_wait`].
    claim_ticks: u128,
    /// The term at the start of this incarnation, and whether a service's write of a later term has been applied since.
    /// The flag becomes `ClusterClaim::has_written`, for the check for a split brain.
    writes: (u64, bool),
    last_change: LastChange,
    /// Messages of the engine that leave at the end of the flush.
    outgoing: Vec<WireMessage>,
}

impl Replica {
    // --- start ---

    /// Creates the replica of a loaded directory. It needs [`Replica::start`] before any input.
    pub(super) fn new(
        id: u64,
        config: &Config,
        mut loaded: LoadedDirectory,
        reads: &mut Reads,
        cx: &mut Context<'_, impl Host>,
    ) -> Result<(Self, FirstWrites), Halt> {
        let seed = cx.rng().u64(..);
        let guards = match config.new_group {
            Some(group) => new_group::found(group, id, &mut loaded, cx).map_err(Halt::Disabled)?,
            None => Vec::new(),
        };
        let RecoveredLog { mut hard, snapshot, entries, start, live, dead, torn, .. } =
            loaded.recovered.unwrap_or_else(RecoveredLog::empty);
        if planted!(config.mutant, TermForgotten) {
            let floor = entries.last().map(|entry| entry.term).or(snapshot.as_ref().map(|it| it.term));
            hard = DurableState { term: floor.unwrap_or(0), vote: 0, ..hard };
        }
        if torn {
            cx.publish(TornTail);
        }
        let (mut engine, mut applier, mut newest) = (None, Applier::new(config.clone()), 0);
        let (state_bytes, applied_bytes) =
            loaded.state.as_ref().map_or((0, 0), |it| (it.stored_bytes, it.applied_bytes));
        let (mut markers, mut files) = (loaded.markers, loaded.snapshots);
        let begins_log = matches!(&start, Start::Begin { header, .. } if header.after.is_none());
        let mut first = FirstWrites::new(guards, start, dead);
        if let Some((meta, LoadedState { state, snapshot: file, stored, .. })) = snapshot.zip(loaded.state) {
            if !state.conf.has(id) {
                cx.publish(state.seats.list());
                cx.publish(state.listed());
                return Err(Halt::Removed);
            }
            newest = file.index;
            if markers.replay_from() == Some(newest) {
                // Later snapshots may come from a replay with other limits.
                let later = files.extract_if(.., |index| *index > newest);
                first.add(later.map(|index| DiskOp::Remove { name: snapshot_name(index) }));
                first.add([DiskOp::SyncDir { name: SNAPSHOTS.into() }]);
            }
            first.add(markers.start(&state, meta.index + entries.len() as u64));
            // If the log depends on this snapshot alone, write it again, because an earlier sync of its directory entry
            // may have failed. A large snapshot is not rewritten if entries follow it, because they prove that a sync
            // has succeeded.
            let is_doubtful = files.len() == 1 && (stored.is_some() || entries.is_empty());
            if (is_doubtful || begins_log) && (stored.is_some() || meta == file) {
                first.add_snapshot(file.clone(), encoded(stored, &state), config, cx);
            }
            let last_change = entries.iter().rfind(|it| it.kind == EntryKind::Change && it.index <= hard.commit);
            applier.replay_until(last_change.map_or(0, |entry| entry.index));
            // Loading may have applied entries beyond the snapshot file. The engine starts at the state (`meta`), but
            // must offer followers the snapshot that is on disk (`file`).
            engine.insert(Engine::new(id, seed, hard, meta, &entries)?).compact(file, 0);
            applier.replace(state, cx);
        }
        let (extent, last) = (loaded.extent.unwrap_or(Extent::new(id, None)), engine.as_ref().map_or(0, Engine::last));
        let mut log = PersistQueue::new(extent, config.clone(), live, last, hard);
        if let Some(state) = applier.state() {
            log.set_group(state.founders.group());
        }
        let mut reserve = DiskReserve::new(config);
        if loaded.ends_small {
            // The free space may come from a released reserve, and a segment of the full size would use it up.
            reserve.keep_segments_small(cx.now(), &mut log);
        }
        *reads = std::mem::take(reads).of(id, seed);
        let replica = Replica {
            id,
            seed,
            config: config.clone(),
            engine,
            log,
            applier,
            pressure: BackPressure::default(),
            reserve,
            interrupted_compaction: InterruptedCompaction::default(),
            voter_space: VoterSpace::default(),
            snapshots: Snapshots::new(config.clone(), newest, state_bytes, applied_bytes, files),
            markers,
            scrubber: Scrubber::new(id, config),
            disk_probe: DiskProbe::default(),
            histories: DivergenceDetector::default(),
            transfers: SnapshotTransfers::new(config.clone()),
            catch_ups: CatchUps::default(),
            manual_compaction: ManualCompaction::default(),
            hashes: StateHashes::default(),
            leadership: Leadership::default(),
            backlog: Backlog::default(),
            queries: Queries::new(config.scans_max),
            election_backoff: ElectionBackoff::default(),
            liveness: Liveness::default(),
            names: loaded.names,
            is_removed: false,
            arrived: None,
            has_new_hellos: false,
            claim_ticks: config.claim_wait.as_nanos() / config.tick.as_nanos(),
            writes: (hard.term, false),
            last_change: LastChange::default(),
            outgoing: Vec::new(),
        };
        Ok((replica, first))
    }

    /// Resumes the recovered log or starts a new log, and greets the peers.
    pub(super) fn start(
        &mut self,
        first: FirstWrites,
        peers: &mut Group,
        cx: &mut Context<'_, impl Host>,
    ) -> Result<(), Halt> {
        first.start(&mut self.log, cx);
        self.introduce(peers, cx);
        self.meet(&peers.replicas().collect::<Vec<_>>(), peers, cx)
    }

    /// Tells all peers this replica's id, group and level.
    fn introduce(&self, peers: &mut Group, cx: &mut Context<'_, impl Host>) {
        peers.introduce(self.id, self.applier.state(), cx);
    }

    /// Handles the new hellos of `replicas`: sends them this replica's log position, or founds or joins a group if this
    /// replica has none.
    pub(super) fn meet(
        &mut self,
        replicas: &[u64],
        peers: &mut Group,
        cx: &mut Context<'_, impl Host>,
    ) -> Result<(), Halt> {
        if let (Some(engine), Some(state)) = (&self.engine, self.applier.state()) {
            // Send the position before the first Raft message, so that the peer checks for divergence before it
            // follows.
            self.histories.greet(replicas, engine, state, peers, cx);
            self.has_new_hellos = true;
            return Ok(());
        }
        match peers.bootstrap_step(self.id, self.engine.is_some(), self.config.limits(), cx) {
            // A repaired directory is empty, but its extent names an existing group. It must not found another one.
            BootstrapStep::Found(founders, _)
                if self.log.extent().group().is_some_and(|own| own != founders.group()) => {}
            BootstrapStep::Found(founders, _) if self.claim_ticks > 0 && peers.may_be_missed(&founders) => {}
            BootstrapStep::Found(founders, rules) => {
                self.log.set_group(founders.group());
                self.found(founders, rules, cx)?;
                self.introduce(peers, cx);
            }
            BootstrapStep::Join if peers.awaits_operator() && self.log.extent().group().is_none() => {}
            BootstrapStep::Join => {
                self.engine = Some(Engine::new(self.id, self.seed, self.log.hard(), SnapshotMeta::default(), &[])?);
            }
            BootstrapStep::Wait => {}
        }
        Ok(())
    }

    fn found(&mut self, founders: InitialMembers, rules: Rules, cx: &mut Context<'_, impl Host>) -> Result<(), Halt> {
        if !founders.is_valid() {
            return Err(Halt::Disabled("two nodes have the same data directory, or there are too many voters".into()));
        }
        let (meta, hard) = (founders.meta(), self.log.hard());
        let hard = DurableState { term: hard.term.max(meta.term), commit: meta.index, ..hard };
        let state = ReplicatedState::founded(founders, rules, &self.config);
        let bytes = (state.snapshot().0)();
        self.snapshots.adopt(meta.clone(), bytes, AfterSnapshot::Begin, self.markers.adopt(&state), cx);
        // After a crash, entries without the group's first snapshot would be a corrupt log.
        self.log.hold();
        self.engine = Some(Engine::new(self.id, self.seed, hard, meta, &[])?);
        self.applier.replace(state, cx);
        Ok(())
    }

    // --- inputs ---

    /// Handles a peer's message other than a hello. Returns false if the message is invalid.
    pub(super) fn receive(
        &mut self,
        from: Incarnation,
        message: LogMessage,
        body: &Bytes,
        peers: &mut Group,
        reads: &Reads,
        cx: &mut Context<'_, impl Host>,
    ) -> bool {
        let Some(hello) = peers.hello(from.node) else { return true };
        // A joining replica has no group yet.
        let Some(group) = self.group().or(hello.group()) else { return true };
        if hello.group().is_some_and(|of| of != group) || message.group() != Some(group) {
            return false;
        }
        let sender = GroupMember { replica: hello.replica, node: from.node };
        match message {
            LogMessage::Position(_, position) => {
                let mark = peers.witness_mut().hear(from.node, body, self.view_of(from.node), cx);
                self.keep_mark(sender.replica, mark, peers, cx);
                self.histories.record(sender.replica, position);
                if let (Some(engine), Some(state)) = (&self.engine, self.applier.state()) {
                    self.histories.compare(sender.replica..=sender.replica, engine, state, peers, cx);
                }
            }
            LogMessage::Differs(_, index) => self.histories.told(sender.replica, index),
            _ if self.histories.differs(sender.replica) => {}
            LogMessage::Prepare(_, level) => {
                if let Some(answer) = self.prepare(level, cx) {
                    peers.tell(sender.replica, LogMessage::Prepared(group, answer), cx);
                }
            }
            LogMessage::Engine(..) if peers.witness().holds_replica() => {}
            LogMessage::Engine(_, message) => {
                self.keep_mark(sender.replica, postcard::from_bytes(body).ok(), peers, cx);
                let is_expired = message.answers_read().is_some_and(|context| !reads.expects(context));
                // Drop appends while the apply queue or the disk is full. The leader notices the missing entries at a
                // later heartbeat, and sends them again.
                let must_wait = message.carries_entries() && (self.applier.is_full() || self.log.lacks_room());
                return message.from == sender.replica && (is_expired || must_wait || self.step(&message));
            }
            LogMessage::Propose(_, deadline) => {
                if !EntryHeader::decode(body).is_some_and(|(head, _)| head.origin == from && head.number > 0) {
                    return false;
                }
                let deadline = deadline.filter(|_| !planted!(self.config.mutant, DeadlineIgnored));
                if let Some(engine) = self.engine.as_ref().filter(|_| deadline.is_none_or(|end| cx.now() < end))
                    && let Some(state) = self.applier.state()
                {
                    self.leadership.accept(body, engine, state);
                }
            }
            LogMessage::Wish(_, ReconfigRequest::Join(member)) if member != sender => return false,
            LogMessage::Wish(_, request) => self.reconfigure(&request),
            LogMessage::Hash { index, hash, .. } => return self.hashes.record(sender.replica, index, hash),
            LogMessage::Clock(_, sent) => {
                self.leadership.set_clock(LeaderClock { leader: from, sent, received: cx.now() });
            }
            // A replica with a rolled-back directory ignores its removal: its node is still a member, and repairs
            // itself.
            LogMessage::Removed(..) if peers.witness().doubt().is_some() => {}
            // A leader that lags may not know yet that this replica was added.
            LogMessage::Removed(_, index) => self.is_removed |= self.state().is_some_and(|own| own.applied <= index),
            LogMessage::Behind(_, is_behind) => self.pressure.record(sender.replica, is_behind),
            LogMessage::Room(_, room) => self.voter_space.record(sender.replica, room),
            LogMessage::Hello(_)
            | LogMessage::HelloRequest
            | LogMessage::Prepared(..)
            | LogMessage::AskDate(_)
            | LogMessage::Date(_)
            | LogMessage::Standing(..)
            | LogMessage::Claim(_) => {}
        }
        true
    }

    pub(super) fn view_of(&self, peer: NodeId) -> OwnView {
        let state = self.state();
        OwnView { applied: state.map(|it| it.applied), is_stranger: state.is_some_and(|it| !it.has_node(peer)) }
    }

    fn keep_mark(&self, replica: u64, mark: Option<Mark>, peers: &mut Group, cx: &mut Context<'_, impl Host>) {
        if let Some(mark) = mark {
            let votes = |replica: u64| self.state().is_some_and(|state| state.conf.votes(replica));
            peers.witness_mut().keep((replica, mark), votes, cx);
        }
    }

    /// Writes `level` to `FORMAT`, if one is given. Returns how far this replica is prepared for a level raise, or
    /// `None` while it cannot tell yet whether its recorded limits are right.
    pub(super) fn prepare(&mut self, level: Option<u8>, cx: &mut Context<'_, impl Host>) -> Option<Readiness> {
        if self.markers.awaits_replay() {
            return None;
        }
        let folder_level = self.markers.mark(level.filter(|level| *level <= self.config.level_max), cx);
        Some(Readiness { folder_level, doubts_limits: self.markers.doubt().is_some() })
    }

    fn step(&mut self, message: &WireMessage) -> bool {
        self.engine.as_mut().is_none_or(|engine| engine.step(message))
    }

    /// Handles the stream of a snapshot. Returns false if an invalid snapshot has arrived.
    pub(super) fn stream(
        &mut self,
        id: StreamId,
        input: StreamInput,
        peers: &Group,
        cx: &mut Context<'_, impl Host>,
    ) -> Result<bool, Halt> {
        match self.transfers.handle(id, input, cx) {
            Some(TransferEnd::Sent { to, arrived }) => self.report_snapshot(to, arrived),
            Some(TransferEnd::Received(snapshot)) => return self.offer(*snapshot, peers),
            Some(TransferEnd::Invalid) => return Ok(false),
            None => {}
        }
        Ok(true)
    }

    /// Offers a leader's snapshot to the engine. Returns false if the snapshot is invalid.
    fn offer(&mut self, snapshot: ReceivedSnapshot, peers: &Group) -> Result<bool, Halt> {
        let ReceivedSnapshot { from, group, message, meta, state: content } = snapshot;
        let is_ours = self.group().is_none_or(|own| own == group) && !self.histories.differs(message.from);
        if peers.incarnation(message.from) != Some(from) || !is_ours {
            return Ok(false);
        }
        // A new member of level 1 takes the limits of its group, not those of its configuration.
        let rules = self.state().map(ReplicatedState::first_rules).or(peers.first_rules(group));
        let limits = rules.map_or(self.markers.limits(), |rules| &rules.limits);
        let arrived = LoadedState::restored(meta, content, limits, &self.config).map_err(Halt::Disabled)?;
        if arrived.state.founders.group() != group {
            return Ok(false);
        }
        self.arrived = Some(arrived);
        Ok(self.step(&message))
    }

    fn report_snapshot(&mut self, to: u64, arrived: bool) {
        if let Some(engine) = &mut self.engine {
            engine.report_snapshot(to, arrived);
        }
    }

    pub(super) fn peer_ended(&mut self, peer: Incarnation) {
        for to in self.transfers.ended(peer) {
            self.report_snapshot(to, false);
        }
    }

    /// Forgets what this replica knew about the directory of a peer that has ended.
    pub(super) fn forget(&mut self, replica: u64) {
        self.histories.forget(replica);
        self.catch_ups.forget(replica);
        self.pressure.record(replica, false);
        self.voter_space.record(replica, Room::Enough);
        if let Some(engine) = &mut self.engine {
            engine.forget_progress(replica);
        }
    }

    pub(super) fn disk_done(
        &mut self,
        token: Token,
        result: io::Result<DiskDone>,
        cx: &mut Context<'_, impl Host>,
    ) -> io::Result<()> {
        if self.transfers.is_reading(token) {
            self.snapshot_read(token, result, cx);
            return Ok(());
        }
        if self.disk_probe.awaits(token) {
            if self.disk_probe.finished(token, &result) {
                self.scrubber.hurry();
            }
            return Ok(());
        }
        if self.scrubber.is_reading(token) {
            if let Some(file) = self.scrubber.read_done(result, self.log.wal(), self.snapshots.newest()) {
                self.repair(file, cx);
            }
            return Ok(());
        }
        let kept = self.markers.replay_from();
        if self.interrupted_compaction.awaits(token) {
            if let Some(index) = self.interrupted_compaction.finished(token, result)? {
                self.snapshots.make_room(index, kept, &self.transfers, cx);
                self.log.truncate(kept.unwrap_or(index), cx);
            }
            return Ok(());
        }
        if self.snapshots.was_refused(token, &result, cx) {
            // A damaged snapshot cannot take the place of the older files.
            let is_stuck = self.reserve.room() != Room::Enough && !self.snapshots.is_repairing();
            if is_stuck && !planted!(self.config.mutant, LeftoversKept) {
                self.interrupted_compaction.renew(self.snapshots.newest(), cx);
            }
            return Ok(());
        }
        if !self.markers.finished(token, &result)
            && !self.names.finished(token)
            && !self.reserve.finished(token, &result, &mut self.log, cx)
            && let Some(token) = self.log.finished(token, result, cx)?
            && let Some(DurableSnapshot { meta, then, obsolete }) =
                self.snapshots.performed(token, kept, &self.transfers, cx)
            && let Some(engine) = &mut self.engine
        {
            let unneeded = obsolete.min(self.catch_ups.floor());
            match then {
                AfterSnapshot::Rewrite if kept.is_none() => {
                    match engine.store().after(meta.index) {
                        Some(entries) => self.log.rewrite(meta.index, entries.map(WireEntry::of).collect(), cx),
                        None => self.snapshots.repair(None),
                    }
                    engine.compact(meta, unneeded);
                }
                AfterSnapshot::Truncate | AfterSnapshot::Rewrite => {
                    engine.compact(meta, unneeded);
                    self.log.truncate(kept.unwrap_or(obsolete), cx);
                }
                AfterSnapshot::Compact => {
                    self.log.truncate(kept.unwrap_or(meta.index), cx);
                    engine.compact(meta, unneeded);
                }
                AfterSnapshot::Restart => self.log.restart(meta.index, cx),
                AfterSnapshot::Begin => self.log.resume(),
            }
        }
        Ok(())
    }

    /// Handles a damaged `file`: schedules a snapshot, which rewrites the log and that file from memory.
    fn repair(&mut self, file: NeededFile, cx: &mut Context<'_, impl Host>) {
        let name = file.name();
        log::error!(target: "nodewright::replicated_log", "{name} is damaged, and is written anew: check this disk");
        cx.publish(FileDamaged { name });
        let level = self.markers.level().max(self.state().map_or(1, ReplicatedState::reader_level));
        self.snapshots.repair(match file {
            NeededFile::Format => Some(write_format(level)),
            NeededFile::Identity => Some(write_identity(IDENTITY, cx.me().node, self.id)),
            NeededFile::Extent => Some(self.log.extent().create()),
            NeededFile::Snapshot(_) | NeededFile::Segment(_) => None,
        });
    }

    fn snapshot_read(&mut self, token: Token, result: io::Result<DiskDone>, cx: &mut Context<'_, impl Host>) {
        match self.transfers.read_done(token, result, cx) {
            Ok(Some(to)) => self.report_snapshot(to, true),
            Ok(None) => {}
            Err(Unreadable { to, index, why }) => {
                // An older snapshot may have been removed during its transfer.
                if index == self.snapshots.newest() {
                    let name = snapshot_name(index);
                    log::warn!(target: "nodewright::replicated_log", "cannot send {name} ({why}): writing a new snapshot");
                    self.snapshots.request();
                }
                self.report_snapshot(to, false);
            }
        }
    }

    /// Handles a query that has ended on the worker pool.
    pub(super) fn query_done(&mut self, token: Token, end: JobEnd, cx: &mut Context<'_, impl Host>) {
        self.queries.finished(token, end, cx);
    }

    /// Handles the end of the next entry's preparation on the worker pool.
    pub(super) fn prepared(&mut self, token: Token) {
        self.applier.prepared(token);
    }

    /// Handles the encoded state from the worker pool. `state` is `None` if the encoding panicked.
    pub(super) fn encoded(
        &mut self,
        token: Token,
        state: Option<Pieces>,
        cx: &mut Context<'_, impl Host>,
    ) -> Result<(), Fault> {
        self.snapshots.encoded(token, state, cx)
    }

    pub(super) fn compact(&mut self, reply: Reply<CompactLog>, cx: &mut Context<'_, impl Host>) {
        self.manual_compaction.add(reply, self.engine.as_ref().map_or(0, Engine::last), &mut self.log, cx);
    }

    pub(super) fn consumed(&mut self, bytes: u64) {
        self.applier.consumed(bytes);
    }

    pub(super) fn gathered(&mut self) {
        self.leadership.gathered();
    }

    /// Advances the engine's clock, and repeats what may have been lost. `ticks` counts from the start of the node.
    pub(super) fn tick(
        &mut self,
        ticks: u64,
        peers: &mut Group,
        callers: &mut Callers,
        cx: &mut Context<'_, impl Host>,
    ) -> Result<(), Halt> {
        let mut waits = self.state().is_some_and(|state| peers.awaits_voters(state));
        if self.claim_ticks > 0 {
            self.claim_ticks -= 1;
            waits |= self.claim().is_some_and(|claim| claim.is_alone && claim.is_unused);
            if self.claim_ticks == 0 && self.engine.is_none() {
                self.meet(&[], peers, cx)?;
            }
        }
        self.log.tick(cx);
        let sync_ticks = self.log.write_ticks();
        peers.witness_mut().tick(sync_ticks, self.reserve.room() == Room::Enough && !self.log.lacks_room(), cx);
        waits |= peers.witness().holds_replica();
        if self.snapshots.newest() > 0 && self.config.new_group.is_none() {
            self.scrubber.tick(self.log.wal(), self.snapshots.newest(), cx);
            self.disk_probe.tick(cx);
        }
        if let Some(engine) = self.engine.as_mut().filter(|engine| !waits || engine.leads())
            && self.election_backoff.ticks(engine, sync_ticks)
        {
            engine.tick();
        }
        if ticks.is_multiple_of(TICKS_PER_ROUND) {
            self.send_reconfigurations(&mut callers.reconfigurations, peers, cx);
            peers.request_hellos(ticks / TICKS_PER_ROUND, cx);
            if let (Some(engine), Some(state)) = (&mut self.engine, self.applier.state()) {
                self.liveness.review(self.id, &self.config, state, engine, cx);
                self.names.update(state.members.values().copied(), peers.own_name(), cx);
                if engine.leads() && self.last_change.is_synced_on_majority() {
                    peers.tell_removed(state, cx);
                }
                send_clock(engine, state, peers, cx);
                self.leadership.count_period(engine, state, cx.me(), cx.now());
                if peers.witness_mut().take_news() {
                    self.histories.repeat_report();
                }
                if self.last_change.is_synced() {
                    self.histories.report(self.id, engine, state, peers, cx);
                }
                self.histories.compare(.., engine, state, peers, cx);
                self.histories.count_round(engine);
                self.pressure.count_round(state.founders.group(), peers, cx);
                self.voter_space.repeat(state, peers, cx);
                self.catch_ups.review(engine, self.snapshots.catch_up_limit());
            }
        }
        if ticks.is_multiple_of(WRITE_AGAIN_TICKS) {
            let (room, state) = (self.reserve.room(), self.state());
            let (log, snapshots) = (&self.log, &self.snapshots);
            cx.publish(health::proof(
                (room, &self.config),
                log,
                snapshots,
                &self.scrubber,
                &self.disk_probe,
                &self.catch_ups,
                state,
            ));
        }
        if ticks.is_multiple_of(SNAPSHOT_AGAIN_TICKS) {
            self.snapshots.write_again(cx);
        }
        if ticks.is_multiple_of(WRITE_AGAIN_TICKS)
            && self.log.write_again(cx)
            && let (Some(engine), Some(state)) = (&mut self.engine, self.applier.state())
        {
            // The disk is full, so pass on the leadership. Skip voters whose disks are full too: they could not even
            // store their own vote.
            reconfiguration::hand_over(|id| id != self.id && !self.voter_space.peer_lacks_room(id), state, engine);
        }
        Ok(())
    }

    /// Sends the pending reconfiguration requests to all members. A leader also handles them locally.
    pub(super) fn send_reconfigurations(
        &mut self,
        pending: &mut Reconfigurations,
        peers: &Group,
        cx: &mut Context<'_, impl Host>,
    ) {
        let node = cx.me().node;
        if let Some(state) = self.applier.state() {
            pending.take_done(state, self.leader(node)).into_iter().for_each(|reply| reply.send(Ok(()), cx));
        }
        let is_joining = self.engine.is_some() && self.applier.state().is_none();
        let join = is_joining.then_some(ReconfigRequest::Join(GroupMember { replica: self.id, node }));
        for request in pending.requests().chain(join) {
            self.reconfigure(&request);
            peers.request(request, cx);
        }
        if let (Some(engine), Some(state)) = (&mut self.engine, self.applier.state()) {
            reconfiguration::promote(peers.zones(), state, engine);
            reconfiguration::spread_votes(self.id, peers.zones(), state, engine);
        }
    }

    fn reconfigure(&mut self, request: &ReconfigRequest) {
        if let (Some(engine), Some(state)) = (&mut self.engine, self.applier.state()) {
            if planted!(self.config.mutant, NoQuorumProbe) {
                return reconfiguration::perform(request, self.id, state, engine);
            }
            self.backlog.offer(*request, self.id, state, engine);
        }
    }

    // --- the flush ---

    /// Runs the engine in rounds, until nothing moves.
    ///
    /// 1. Proposals and reads go to the leader.
    /// 2. A leader's messages are sent immediately, in parallel with its sync, once its term is durable.
    ///    Other messages that depend on a write wait for that write.
    /// 3. Durable writes release their waiting messages.
    /// 4. Committed entries are applied, delivered and answered.
    /// 5. The next write begins, if none is under way.
    pub(super) fn run_until_idle(
        &mut self,
        peers: &mut Group,
        callers: &mut Callers,
        cx: &mut Context<'_, impl Host>,
    ) -> Result<(), Halt> {
        let (mut moved, mut slice) = (true, None);
        while std::mem::take(&mut moved) {
            self.ask_leader(peers, callers, cx);
            while let Some(engine) = &mut self.engine
                && let Some(ready) = engine.work()?
            {
                self.take_round(ready, peers, callers, cx)?;
                moved = true;
            }
            moved |= self.engine.as_mut().is_some_and(|engine| self.log.release(engine, &mut self.outgoing, cx));
            peers.witness_mut().synced(self.log.wal().synced());
            // Before slow entries, send the new commit index, so that the followers apply them at the same time.
            // Otherwise they would miss heartbeats while the leader works, and the next write would wait first for the
            // leader and then for them.
            if self.applier.may_be_slow() && self.is_steady() {
                self.send(peers, cx)?;
                self.log.write(cx);
                cx.perform_effects();
            }
            moved |= self.apply(&mut slice, peers, callers, cx)?;
            if let (Some(engine), Some(state)) = (&mut self.engine, self.applier.state()) {
                moved |= self.backlog.resume(self.id, peers.zones(), state, engine);
            }
        }
        // A received snapshot that the engine has not installed by now was ignored. Free it.
        self.arrived = None;
        self.send(peers, cx)?;
        if let (Some(engine), Some(state)) = (&self.engine, self.applier.state())
            && !self.histories.is_in_doubt(engine)
        {
            self.queries.answer(&mut callers.reads, state, cx);
        }
        self.queries.advance(cx);
        self.manage_disk_space(cx);
        self.log.write(cx);
        callers.broadcasts.report(cx);
        self.applier.publish_members(cx);
        if let Some(replica) = self.engine.as_ref().zip(self.applier.state()) {
            self.last_change.advance((self.id, self.log.durable_round()), &mut self.histories, replica, peers, cx);
        }
        self.review_witnesses(peers, cx.me().node)
    }

    /// Ends the wait for the witnesses once all voters have answered. Runs after committed entries are applied, because
    /// the snapshot alone may list too few voters.
    fn review_witnesses(&self, peers: &mut Group, me: NodeId) -> Result<(), Halt> {
        if self.has_leader() {
            peers.witness_mut().note_leader();
        }
        if let Some(state) = self.state().filter(|_| peers.witness().holds_replica())
            && peers.have_reported_marks(state.voting().into_iter().filter(|node| *node != me))
        {
            peers.witness_mut().end_wait();
        }
        peers.witness().check()
    }

    fn manage_disk_space(&mut self, cx: &mut Context<'_, impl Host>) {
        let is_kept = self.config.new_group.is_none() && !planted!(self.config.mutant, NoDiskReserve);
        // No reserve below `LEVEL_MIN`: it frees space by compacting, and such a log may have to stay whole. See
        // `DirectoryMarkers`.
        let state = self.state().filter(|state| is_kept && state.rules().level >= LEVEL_MIN);
        let indexes =
            state.zip(self.engine.as_ref()).map(|(it, engine)| Indexes { last: engine.last(), applied: it.applied });
        self.reserve.advance(indexes, &mut self.log, &mut self.snapshots, cx);
        if let Some(applied) = self.state().map(|state| state.applied) {
            self.manual_compaction.advance(applied, &mut self.snapshots, &mut self.reserve, cx);
        }
    }

    fn ask_leader(&mut self, peers: &Group, callers: &mut Callers, cx: &mut Context<'_, impl Host>) {
        let (Some(engine), Some(state)) = (&mut self.engine, self.applier.state()) else { return };
        let (unhandled, max) = (self.applier.unhandled_bytes(), self.config.unhandled_bytes_max);
        self.pressure.update(unhandled, max, state.founders.group(), peers, cx);
        self.voter_space.update((self.id, self.reserve.room()), state, peers, cx);
        callers.proposals.hold_broadcasts(self.pressure.holds() || self.voter_space.of_majority() != Room::Enough);
        callers.screen(self.voter_space.of_majority(), state, cx);
        if self.reserve.is_used_up() && self.log.lacks_room() {
            callers.refuse_commands(cx);
        }
        if engine.leader() == 0 {
            return;
        }
        // While disk space is short, do not resend large proposals: duplicates would take the last space. Wait until
        // the whole log is applied, which shows which proposals were really lost.
        let is_applied = || state.applied == engine.last() && engine.term_at(state.applied) == Some(engine.term());
        let is_tight = self.log.lacks_room() || self.voter_space.of_majority() != Room::Enough && !is_applied();
        if !is_tight || callers.proposals.open_bytes() < self.config.segment_bytes / 256 {
            self.leadership.forward(&mut callers.proposals, engine, state, peers, cx);
        }
        if planted!(self.config.mutant, AckBeforeMajority) && engine.leads() {
            let done = ProposalReply { term: engine.term(), index: engine.last(), synced: 1, reply: Bytes::new() };
            callers.proposals.assume_committed().into_iter().for_each(|reply| reply.send(Ok(done.clone()), cx));
        }
        if !self.applier.is_full() {
            self.leadership.propose(engine, cx);
        }
        if planted!(self.config.mutant, LeaseRead) && engine.leads() {
            callers.reads.assume_index(state.applied);
        }
        if let Some(context) = callers.reads.attempt(cx.now()) {
            engine.read_index(context);
        } else if let Some(hold) = callers.reads.new_hold(cx.now()) {
            cx.set_timer(Timer::Reads, hold);
        }
    }

    fn take_round(
        &mut self,
        mut ready: EngineReady,
        peers: &mut Group,
        callers: &mut Callers,
        cx: &mut Context<'_, impl Host>,
    ) -> Result<(), Fault> {
        let change = ready.committed.iter().rfind(|entry| entry.kind == EntryKind::Change);
        let changes_members = change.is_some();
        if let Some(entry) = change {
            self.last_change = LastChange::new(ready.number, entry.index);
        }
        // The engine lets a leader send before its sync, because an election has made its term durable. But a lone voter
        // wins without asking anybody. If a crash made it forget the term, it would lead that term again with other
        // entries, and its learners would keep the first ones.
        let may_forget_term = self.engine.as_ref().is_some_and(|it| it.leads() && it.term() > self.log.durable_term())
            && !planted!(self.config.mutant, LeadsEarly);
        match may_forget_term {
            true => ready.messages_after_sync.extend(ready.messages),
            false => self.outgoing.extend(ready.messages),
        }
        // Answer heartbeats without waiting for the sync, so that a slow disk does not look like a failed follower. A
        // stalled disk should look like one, because each answer brings more entries. A full disk takes no entries, so
        // it answers if the majority lacks space too, and reads need its answer for their quorum.
        if !self.log.is_stalled() || self.log.lacks_room() && self.voter_space.of_majority() != Room::Enough {
            self.outgoing.extend(ready.messages_after_sync.extract_if(.., |message| message.answers_heartbeat()));
        }
        #[cfg(feature = "lab")]
        if let Some(hard) = ready.hard.filter(|_| planted!(self.config.mutant, VotesEarly)) {
            let vote = super::wire::Promise::Vote { term: hard.term, vote: hard.vote };
            self.outgoing.extend(ready.messages_after_sync.extract_if(.., |message| message.makes(vote)));
        }
        if let Some(meta) = &ready.install {
            self.install(meta, peers, callers, cx)?;
        }
        let installs = ready.install.map(|meta| meta.index);
        // The commit index is otherwise written only with later entries. After a restart without it, a new voter would
        // count as a learner again, and a majority of the voters might be unable to elect a leader.
        let hard = ready.hard.or(changes_members.then(|| self.log.hard()));
        let round = Round { number: ready.number, messages: ready.messages_after_sync, installs, hard };
        self.log.push(round, ready.entries, ready.must_sync || changes_members);
        self.applier.commit(ready.committed);
        for (context, index) in ready.reads {
            callers.reads.indexed(&context, index);
        }
        Ok(())
    }

    /// Replaces the state with a leader's snapshot.
    fn install(
        &mut self,
        meta: &SnapshotMeta,
        peers: &mut Group,
        callers: &mut Callers,
        cx: &mut Context<'_, impl Host>,
    ) -> Result<(), Fault> {
        let index = meta.index;
        let Some(LoadedState { state, snapshot: meta, stored, .. }) =
            self.arrived.take().filter(|it| it.snapshot == *meta)
        else {
            return Err(Fault::Broken(format!("the engine took a snapshot at {index} that did not arrive")));
        };
        self.snapshots.adopt(meta, encoded(stored, &state), AfterSnapshot::Restart, self.markers.adopt(&state), cx);
        self.log.set_group(state.founders.group());
        let (done, is_news) = (state.done(cx.me()), self.state().is_none_or(|own| own.rules() != state.rules()));
        cx.publish(SnapshotInstalled { index });
        log::info!(target: "nodewright::replicated_log", "received the leader's snapshot at index {index}");
        if self.state().is_none() {
            self.applier.joins(index);
        }
        self.applier.replace(state, cx);
        callers.settle_unseen(done, cx);
        if is_news {
            // Send a new hello, because other joining replicas accept messages only from known members of the group.
            self.introduce(peers, cx);
        }
        Ok(())
    }

    /// Applies committed entries. Returns whether there were any.
    fn apply(
        &mut self,
        slice: &mut Option<TimeSlice>,
        peers: &mut Group,
        callers: &mut Callers,
        cx: &mut Context<'_, impl Host>,
    ) -> Result<bool, Halt> {
        let Some(engine) = &mut self.engine else { return Ok(false) };
        // Applying pauses only so that heartbeats are sent and answered in time. Without a leader or a peer there are
        // none, so the replay at a start is never interrupted.
        let may_pause = engine.leader() != 0 && self.applier.state().is_some_and(|state| state.members.len() > 1);
        let mut moved = false;
        let era = |state: &ReplicatedState| (state.rules().level, state.is_undecided());
        let before = self.applier.state().map(era);
        // A voter applies its own removal only once the leader has confirmed it: see `LastChange`.
        let may_leave = self.is_removed || engine.leads() || planted!(self.config.mutant, RemovalAppliedEarly);
        while !self.histories.is_in_doubt(engine)
            && !(may_pause && self.applier.has_entries() && slice.as_ref().is_some_and(|slice| slice.pauses(cx)))
            && (may_leave || !self.applier.is_about_to_remove(self.id))
            && !self.applier.awaits_preparation(may_pause, cx)
            && let Some(entry) = self.applier.next_entry()
        {
            slice.get_or_insert_with(|| TimeSlice::of_entries(cx));
            self.snapshots.count(&entry);
            self.writes.1 = self.writes.1 || entry.term > self.writes.0 && is_write(&entry);
            let (outcome, state) = self.applier.apply(&entry, engine, cx)?;
            if self.config.traced {
                let (index, term, hard) = (entry.index, entry.term, (self.log.durable_term(), engine.commit()));
                cx.publish(LogApplied {
                    index,
                    term,
                    entry: crc32c::crc32c(&entry.payload),
                    state: state.hash(),
                    hard,
                });
            }
            self.hashes.share(self.id, state, peers, cx);
            self.histories.applied(state, peers, cx);
            if !state.conf.has(self.id) {
                return Err(Halt::Removed);
            }
            self.applier.hand_over(&entry, outcome, callers, cx);
            moved = true;
        }
        if let Some(state) = self.applier.state() {
            if moved {
                engine.applied(state.applied);
                if let Some(limit) = self.snapshots.cache_limit() {
                    engine.trim(limit, state.applied.min(self.catch_ups.floor()));
                }
            }
            if before != Some(era(state)) {
                self.snapshots.request();
                peers.introduce(self.id, Some(state), cx);
            }
            self.markers.settle(state, engine.last(), cx);
            self.snapshots.take_if_due(state, engine, &self.markers, cx);
        }
        Ok(moved)
    }

    /// Sends the messages of all rounds in this flush, in order.
    fn send(&mut self, peers: &Group, cx: &mut Context<'_, impl Host>) -> Result<(), Halt> {
        // Publish the leader and check the peers before any message or reply is sent, so that a diverged replica is
        // disabled before anything based on its history leaves the node.
        self.publish_leader(peers, cx);
        self.check_peers(peers, cx)?;
        let own = self.group();
        let mut messages = std::mem::take(&mut self.outgoing).into_iter();
        while let Some(message) = messages.next() {
            invariant!(PROMISES_ARE_DURABLE, self.log.backs(&message), "{} sends {message:?} before its sync", cx.me());
            invariant!(
                LEADER_TERM_IS_DURABLE,
                message.leader_term().is_none_or(|term| self.log.has_synced_vote(term)),
                "{} sends {message:?} before its term is synced",
                cx.me()
            );
            if messages.as_slice().iter().any(|later| message.is_covered_by(later)) {
                continue;
            }
            let peer = peers.incarnation(message.to).filter(|_| !self.histories.differs(message.to));
            let group = own.or_else(|| peers.hello(peer?.node)?.group()).unwrap_or(0);
            if let Some(index) = message.snapshot().map(|meta| meta.index) {
                self.transfers.cancel(message.to, cx);
                match peer.filter(|_| index == self.snapshots.newest()) {
                    Some(peer) => {
                        self.catch_ups.begin(message.to, index);
                        self.transfers.begin(peer, group, message, index, cx);
                    }
                    None => self.report_snapshot(message.to, false),
                }
            } else if let Some(peer) = peer {
                let lane = if message.is_append() { Lane::Data } else { Lane::Control };
                let (message, mark) =
                    (Message(LogMessage::Engine(group, message)), peers.witness().mark_for(peer.node));
                cx.send_with(To::Incarnation(peer), lane, &message, mark);
            }
        }
        Ok(())
    }

    fn publish_leader(&mut self, peers: &Group, cx: &mut Context<'_, impl Host>) {
        let leader = self.leader(cx.me().node);
        // Wait until the term is durable, because a crash could still undo it.
        if let Some(engine) = self.engine.as_ref().filter(|engine| engine.term() == self.log.durable_term())
            && self.leadership.publish(engine, leader, cx)
            && let Some(state) = self.applier.state()
        {
            self.histories.compare(.., engine, state, peers, cx);
            send_clock(engine, state, peers, cx);
        }
    }

    /// Disables this replica if it must not serve beside its peers.
    fn check_peers(&mut self, peers: &Group, cx: &mut Context<'_, impl Host>) -> Result<(), Halt> {
        let Some(state) = self.applier.state() else { return Ok(()) };
        if self.is_removed {
            return Err(Halt::Removed);
        }
        // Checked only here, after committed entries are applied, because the snapshot alone may list too few members.
        if std::mem::take(&mut self.has_new_hellos)
            && let Some(why) = peers.reason_to_yield(state, cx)
        {
            return Err(Halt::Disabled(why));
        }
        let voters = &state.conf.voters;
        let Some(index) = self.histories.diverged(voters).or_else(|| self.hashes.diverged(self.id, voters)) else {
            return Ok(());
        };
        cx.publish(StateDiverged { index });
        // If the peers have other limits, report that cause: it explains the divergence, and its remedy keeps this
        // directory.
        Err(Halt::Disabled(peers.other_limits(state, cx).pop().unwrap_or_else(|| {
            format!(
                "its state at index {index} differs from the other replicas: older copies of directories were put \
                 back, or the nodes run different services or memory budgets. It may hold writes that the others \
                 lack. {MOVE_ASIDE}"
            )
        })))
    }

    // --- questions ---

    /// Returns the replicated state; `None` until the replica is a member of a group.
    pub(super) fn state(&self) -> Option<&ReplicatedState> {
        self.applier.state()
    }

    /// Returns what this replica knows about its cluster; `None` until it has one.
    pub(super) fn claim(&self) -> Option<ClusterClaim> {
        let (engine, state) = self.engine.as_ref().zip(self.state())?;
        let claim = state.claim();
        // Count unapplied entries as writes too. After a restart, the last acknowledged entries are not yet known to be
        // committed.
        let is_unused = claim.is_unused
            && engine.store().after(state.applied).is_some_and(|rest| !rest.map(WireEntry::of).any(|it| is_write(&it)));
        Some(ClusterClaim { is_unused, has_written: self.writes.1, ..claim })
    }

    /// Returns this replica's answer to a quarantined peer of `group`; `None` while it has committed entries to apply.
    pub(super) fn standing(&self, group: u64) -> Option<Standing> {
        let (engine, state) = self.engine.as_ref().zip(self.state())?;
        let (end, commit) = ((engine.term_at(engine.last())?, engine.last()), engine.commit());
        // During a replay, the answer would need a pass over many entries. The peer asks again.
        let rest = engine.store().after(state.applied).filter(|_| state.applied >= commit)?;
        let entries: Vec<WireEntry> = rest.map(WireEntry::of).collect();
        (self.group() == Some(group)).then(|| Standing::new(self.id, state, &entries, end, commit))
    }

    pub(super) fn lacks_room(&self) -> bool {
        self.voter_space.of_majority() != Room::Enough
    }

    pub(super) fn has_leader(&self) -> bool {
        self.engine.as_ref().is_some_and(|engine| engine.leader() != 0)
    }

    /// Returns whether this replica has a leader and has applied an entry of the current term, so that it knows the
    /// results of all entries of earlier terms. False while the replay of a first-release log is undecided.
    pub(super) fn is_current(&self) -> bool {
        self.engine.as_ref().zip(self.state()).is_some_and(|(engine, state)| {
            engine.leader() != 0 && engine.term_at(state.applied) == Some(engine.term()) && !state.is_undecided()
        })
    }

    pub(super) fn group(&self) -> Option<u64> {
        self.state().map(|state| state.founders.group())
    }

    /// Returns whether messages may be sent before the committed entries are applied. Not after a new hello or a new
    /// leader: their checks in `send` need the members as of the last committed entry.
    fn is_steady(&self) -> bool {
        !self.has_new_hellos && self.engine.as_ref().is_some_and(|engine| self.leadership.is_published(engine))
    }

    /// The leader's node, as far as it is known.
    fn leader(&self, me: NodeId) -> Option<NodeId> {
        let engine = self.engine.as_ref()?;
        if engine.leads() { Some(me) } else { self.state()?.members.get(&engine.leader()).copied() }
    }

    pub(super) fn figures(&self, callers: &Callers) -> LogFigures {
        let ((syncs, sync_time), (snapshots_sent, snapshots_received)) = (self.log.syncs(), self.transfers.counts());
        LogFigures {
            leader_changes: self.leadership.leaders(),
            snapshots_written: self.snapshots.written(),
            snapshots_sent,
            snapshots_received,
            snapshot_loops: self.catch_ups.looping().count() as u64,
            syncs,
            sync_time,
            queries_pooled: self.queries.len() as u64,
            reads_overloaded: callers.reads.refused() + self.queries.counts().overloaded,
            writes_overloaded: callers.proposals.refused() + callers.dated.refused(),
            reads_slow: self.queries.counts().slow_closures,
            queries_cancelled: self.queries.counts().cancelled,
            clock_offset_ms: None,
        }
    }

    pub(super) fn names(&self) -> &Names {
        &self.names
    }

    pub(super) fn id(&self) -> u64 {
        self.id
    }

    pub(super) fn level_status(&self, peers: &Group, cx: &Context<'_, impl Host>) -> LevelStatus {
        let mut conflicts = peers.conflicts(self.state(), self.engine.is_some(), cx);
        let Some(state) = self.state() else { return LevelStatus { conflicts, ..LevelStatus::default() } };
        conflicts.extend(self.histories.differing().filter_map(|(replica, index)| {
            let peer = name(peers.incarnation(replica)?.node, cx);
            Some(format!(
                "{peer} has another history than this node at index {index}: start all nodes; those without a majority \
                 then stop, keep their data, and say what to do"
            ))
        }));
        let Rules { level, limits, .. } = state.rules().clone();
        let (doubt, mut warnings) = (self.markers.doubt().cloned(), Vec::new());
        // A replica that catches up may lack the newest limits. Common settings are about to take effect.
        if self.is_current()
            && peers.common_changes(state, cx.me().node).is_empty()
            && let Some((limit, value, configured)) = difference(&limits, state.changed_settings())
        {
            warnings.push(format!(
                "{limit} is {value} in this cluster. This node's own setting, {configured}, has no effect until all \
                 voters have it"
            ));
        }
        warnings.extend(self.catch_ups.looping().filter_map(|replica| {
            let peer = name(peers.incarnation(replica)?.node, cx);
            Some(format!(
                "{peer} gets one snapshot after the other, because writes are faster than its link or its disk: write \
                 less until it has caught up, or make it faster"
            ))
        }));
        warnings.extend(peers.witness().peers_with_later_state().map(|peer| {
            format!(
                "{} has seen a later state of this node's directory. If that node is a clone, stop it. Otherwise this \
                 directory was rolled back: restart this node while all others run, and it takes their data",
                name(peer, cx)
            )
        }));
        let mut nodes: Vec<_> = state.members.values().map(|node| peers.version_of(*node, &self.names, cx)).collect();
        nodes.sort_by(|one, other| one.name.cmp(&other.name));
        LevelStatus { level: Some(level), limits, nodes, conflicts, doubt, warnings, ..LevelStatus::default() }
    }

    pub(super) fn inspect(&self, reads: &Reads, into: &mut Inspection) {
        into.row("replica", format!("{:016x}", self.id));
        let role = match (self.state(), self.engine.as_ref().is_some_and(Engine::leads)) {
            (None, _) => "outside: waits for the other voters or to be added",
            (_, true) => "leads",
            _ => "follows",
        };
        into.row("role", role);
        into.row("log segments", self.log.segments());
        into.row("entries in memory", self.engine.as_ref().map_or(0, |engine| engine.store().bytes()));
        into.row("bytes delivered and not handled", self.applier.unhandled_bytes());
        into.row("newest snapshot", self.snapshots.newest());
        into.row("reads waiting, on the pool", format!("{}, {}", reads.len(), self.queries.len()));
    }

    pub(super) fn status(&self) -> ReplicaStatus {
        let (Some(engine), Some(state)) = (&self.engine, self.state()) else {
            return ReplicaStatus { replica: self.id, ..ReplicaStatus::default() };
        };
        let member = |id: &u64| state.members.get(id).map(|node| GroupMember { replica: *id, node: *node });
        ReplicaStatus {
            replica: self.id,
            group: state.founders.group(),
            leads: engine.leads(),
            leader: state.members.get(&engine.leader()).copied(),
            term: engine.term(),
            commit: engine.commit(),
            applied: state.applied,
            voters: state.conf.voters.iter().filter_map(member).collect(),
            learners: state.conf.learners.iter().filter_map(member).collect(),
            hash: state.hash(),
            unusable: None,
        }
    }
}

/// Returns whether an entry is for a service, and not for the log itself.
fn is_write(entry: &WireEntry) -> bool {
    entry.kind == EntryKind::Normal
        && EntryHeader::decode(&entry.payload).is_some_and(|(head, _)| head.number > 0 && head.channel != RULES)
}

/// Returns the encoded state of the snapshot from which `state` was restored. The bytes of a large state were not kept
/// (`stored` is `None`), so it is encoded again, piece by piece.
fn encoded(stored: Option<Bytes>, state: &ReplicatedState) -> Pieces {
    stored.map_or_else(|| (state.snapshot().0)(), Pieces::from)
}
