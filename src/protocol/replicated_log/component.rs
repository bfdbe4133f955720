//! The component. It holds the replica's phase (loading, quarantined, running or disabled), and dispatches inputs and
//! calls.
//!
//! Proposals and reads that arrive before the log is loaded wait for it. [`ReadStatus`] is always answered at once.

use super::callers::{Callers, DatedCall};
use super::calls::{
    ClientRequest, CompactLog, Consistency, LevelRequest, LogFigures, Propose, ProposeDated, Query, ReadChannels,
    ReadDate, ReadFigures, ReadNames, ReadOutcome, ReadStatus, RemoveMember, RunsAlone, TakeWriteTimes,
    TransferLeadership,
};
use super::cluster_time::{ClusterTime, Moment};
use super::config::Config;
use super::disk_space::remove_reserve;
use super::event::ReplicaDisabled;
use super::extent::Extent;
use super::first_writes::FirstWrites;
use super::group::{Group, name};
use super::level::{LevelStatus, RULES};
use super::load_directory::{DirectoryLoader, LoadAction, LoadedDirectory};
use super::marker_files::{IDENTITY, write_format, write_identity};
use super::members::ReconfigRequest;
use super::message::{LogMessage, Message, ProposalReply, QueryReply, ReplicaStatus, Standing};
use super::proposals::{Proposal, Proposer};
use super::quarantine::Quarantine;
use super::reads::ReadRequest;
use super::repair::Repair;
use super::replica::{Replica, TICKS_PER_ROUND};
use super::signal::{Halt, Host, Signal, Timer};
use super::snapshots::remove_unfinished;
use super::split_brain::SplitBrainGuard;
use super::state_machine::StateMachine;
use super::upgrade::{AutomaticRaise, LevelRaise, TICKS_PER_STEP, Upgrade};
use super::visit::Visit;
use super::witness::Witness;
use super::witness_file::Doubt;
use super::{NAME, fence};
use crate::base::error::texts::{DISABLED, NEEDS_LEVEL, NO_LEADER, NO_MACHINE, NO_ROOM, REMOVED};
use crate::base::error::{CallError, Fault};
use crate::base::event::EventType;
use crate::base::id::{Incarnation, Kind, NodeId};
use crate::component::{
    Answers, AnyCall, Call, ClusterClaim, ClusterMet, Context, Input, Inspection, Lane, Manifest, NetComponent,
    PeerChange, Reply, RequestNumber, RequestState, RestartPolicy, RunMode, RunsTwice, StreamInput, StreamOp, To,
    Token,
};
use crate::protocol::membership::RemovedFromLog;
use crate::protocol::request::{ComponentRoute, HandlerReply};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

/// Longest command, in bytes.
const COMMAND_BYTES_MAX: usize = 1 << 20;

/// See [the module](super).
pub struct ReplicatedLog {
    config: Config,
    phase: Phase,
    peers: Group,
    callers: Callers,
    split_brain: SplitBrainGuard,
    time: ClusterTime,
    /// Whether the next flush must check again for a split brain, and update the cluster's time.
    has_evidence: bool,
    automatic_raise: AutomaticRaise,
    upgrade: Option<Upgrade>,
    /// Replaces a replica that is disabled because its files are damaged.
    repair: Option<Repair>,
    /// An empty state machine for each channel. They check commands, also before the log is loaded.
    checkers: BTreeMap<Kind, Box<dyn StateMachine>>,
    /// The status whose conflicts and warnings were logged last.
    logged: LevelStatus,
    ticks: u64,
    junk: u64,
}

/// The phase of the replica in this incarnation.
enum Phase {
    /// Before the first input.
    Idle,
    /// Reading the directory.
    Loading(Box<DirectoryLoader>),
    /// The directory may have been rolled back or copied. The replica waits for the other voters.
    Quarantined(Box<Quarantine>),
    /// The missing marker files are being written. Holds the replica id, and the token of the last write.
    CreatingMarkers(u64, Token, Box<LoadedDirectory>),
    /// A large snapshot is written before the replica starts.
    Saving(Box<(Replica, FirstWrites)>),
    Running(Box<Replica>),
    /// The replica is disabled for this reason: it neither votes nor answers.
    Disabled {
        why: String,
        is_removed: bool,
    },
}

type Cx<'a, 'b> = &'a mut Context<'b, ReplicatedLog>;

impl ReplicatedLog {
    /// A replica with this configuration.
    pub fn new(config: Config) -> Self {
        let (peers, callers) = (Group::default(), Callers::default());
        let checkers = config.machines.iter().map(|(channel, make)| (*channel, make())).collect();
        let logged = LevelStatus::default();
        ReplicatedLog {
            automatic_raise: AutomaticRaise::new(config.level_min()),
            config,
            phase: Phase::Idle,
            peers,
            callers,
            split_brain: SplitBrainGuard::default(),
            time: ClusterTime::default(),
            has_evidence: true,
            upgrade: None,
            repair: None,
            checkers,
            logged,
            ticks: 0,
            junk: 0,
        }
    }

    fn dispatch(&mut self, input: Input<'_, Self>, cx: Cx<'_, '_>) -> Result<(), Halt> {
        #[cfg(feature = "lab")]
        self.peers.lose_hellos(
            planted!(self.config.mutant, FirstHellosLost) && (self.config.tick * self.ticks as u32).as_secs() == 0,
        );
        if let Input::Disk { token, .. } = &input {
            self.split_brain.disk_done(*token)?;
        }
        match (input, &mut self.phase) {
            (Input::Started(start), _) => {
                self.peers = Group::new(start, &self.config);
                self.peers.publish_zones(cx);
                let (loader, first) = DirectoryLoader::new(start.me.node, &self.config);
                cx.disk(first);
                self.phase = Phase::Loading(Box::new(loader));
                cx.set_timer(Timer::Tick, self.config.tick);
            }
            (Input::Disk { token, result }, _) if self.peers.witness().awaits(token) => {
                self.peers.witness_mut().finished(token, result, cx)?
            }
            (Input::Disk { result, .. }, Phase::Loading(loader)) => match loader.done(result)? {
                LoadAction::Ask(op) => {
                    cx.disk(op);
                    if let Some(progress) = loader.progress() {
                        cx.publish(progress);
                    }
                }
                LoadAction::Refused(why) => return Err(Halt::Disabled(why)),
                LoadAction::Damaged(why, damage) => {
                    self.repair = Some(Repair::new(damage, cx));
                    return Err(Halt::Disabled(why));
                }
                LoadAction::Loaded(loaded) => self.loaded(loaded, cx)?,
            },
            (Input::Disk { token, result }, Phase::CreatingMarkers(id, last, loaded)) => {
                result?;
                if token == *last {
                    let (id, loaded) = (*id, std::mem::take(&mut **loaded));
                    self.run(id, loaded, cx)?;
                }
            }
            (Input::Disk { result, .. }, Phase::Quarantined(quarantine)) => quarantine.disk_done(result, cx)?,
            (Input::Disk { result, .. }, Phase::Disabled { .. }) => {
                self.repair.as_mut().map_or(Ok(()), |repair| repair.disk_done(result, cx))?;
            }
            (Input::Disk { token, result }, Phase::Saving(waiting)) => {
                waiting.1.disk_done(token, result, cx)?;
                self.start_if_saved(cx)?;
            }
            (Input::Disk { token, result }, Phase::Running(replica)) => replica.disk_done(token, result, cx)?,
            (Input::Message { from, head, body }, _) => self.receive(from, head.0, &body, cx)?,
            (Input::Stream { id, input }, Phase::Running(replica)) => {
                self.junk += u64::from(!replica.stream(id, input, &self.peers, cx)?);
            }
            (Input::Stream { id, input: StreamInput::Opened { .. } }, _) => {
                cx.stream(id, StreamOp::Reset("this replica does not run".into()));
            }
            (Input::Request { from, target, batch }, _) => {
                self.callers.broadcasts.request(from, target, &batch, &mut self.callers.proposals);
            }
            (Input::Consumed { bytes, .. }, Phase::Running(replica)) => replica.consumed(bytes),
            (Input::Stop, _) => {
                self.peers.witness_mut().stop(cx);
                // Log now, because a short-lived CLI command may stop the node before the next round.
                self.log_news(cx);
            }
            (Input::Peer(change), _) => self.peer_changed(change, cx),
            (Input::Signal(Signal::Done(job, result)), Phase::Running(replica)) => replica.query_done(job, result, cx),
            (Input::Signal(Signal::Prepared(job)), Phase::Running(replica)) => replica.prepared(job),
            (Input::Signal(Signal::Encoded(job, state)), Phase::Running(replica)) => replica.encoded(job, state, cx)?,
            (Input::Signal(Signal::Timer(Timer::Gather)), Phase::Running(replica)) => replica.gathered(),
            (Input::Signal(Signal::Timer(Timer::Tick)), _) => self.tick(cx)?,
            (Input::Event(event), _) => {
                event.get::<ClusterMet>().into_iter().for_each(|met| self.split_brain.met(met.clone(), cx.now()));
                event
                    .get::<RunsTwice>()
                    .map_or(Ok(()), |RunsTwice(refusal)| self.split_brain.runs_twice(refusal, cx))?;
                self.has_evidence = true;
            }
            (Input::Signal(Signal::UpgradeStep(outcome)), _) => {
                if let Some(upgrade) = &mut self.upgrade {
                    upgrade.step_done(outcome, cx.now());
                }
            }
            (Input::Signal(Signal::CaughtUp(propose, reply, true)), _) => self.propose(propose, true, reply, cx),
            (Input::Signal(Signal::CaughtUp(_, reply, false)), _) => {
                reply
                    .send(Err(CallError::Refused(format!("{NO_LEADER} in time: is a majority of the voters up?"))), cx);
            }
            (Input::Signal(Signal::ForClient(reply, outcome)), _) => reply.send(Ok(for_client(outcome)), cx),
            _ => {}
        }
        Ok(())
    }

    fn tick(&mut self, cx: Cx<'_, '_>) -> Result<(), Halt> {
        cx.set_timer(Timer::Tick, self.config.tick);
        self.ticks += 1;
        self.has_evidence |= self.time.date(moment(cx)).is_none() || self.ticks.is_multiple_of(TICKS_PER_ROUND);
        match &mut self.phase {
            Phase::Running(replica) => {
                if let Some(why) = self.automatic_raise.why_writes_wait(replica).filter(|_| replica.has_leader()) {
                    self.callers.expire_held_writes(&why, cx);
                }
                self.callers.expire(false, self.logged.conflicts.first().map(String::as_str), cx);
                replica.tick(self.ticks, &mut self.peers, &mut self.callers, cx)?;
                if self.ticks.is_multiple_of(TICKS_PER_STEP) {
                    self.automatic_raise.advance(replica, &mut self.callers.proposals, &self.peers, cx);
                }
            }
            Phase::Disabled { why, .. } => self.callers.expire(false, Some(why), cx),
            Phase::Quarantined(quarantine) => {
                let cause: Option<String> = quarantine.cause(self.peers.witness());
                self.callers.expire(cause.is_none(), cause.as_deref(), cx);
                if self.ticks % TICKS_PER_ROUND == 1 {
                    quarantine.count_round(self.ticks / TICKS_PER_ROUND, &self.peers, cx);
                }
                self.end_quarantine(cx)?;
            }
            _ => self.callers.expire(true, None, cx),
        }
        self.advance_upgrade(cx);
        if self.ticks.is_multiple_of(TICKS_PER_ROUND) {
            self.log_news(cx);
            if let Some(repair) = &mut self.repair {
                repair.ask(self.ticks / TICKS_PER_ROUND, &self.peers, cx);
            }
        }
        Ok(())
    }

    /// Runs the replica until it is idle. Then checks for a split brain and updates the cluster's time, both with the
    /// newest members.
    fn settle(&mut self, cx: Cx<'_, '_>) -> Result<(), Halt> {
        let Phase::Running(replica) = &mut self.phase else { return Ok(()) };
        replica.run_until_idle(&mut self.peers, &mut self.callers, cx)?;
        if !std::mem::take(&mut self.has_evidence) && self.callers.dated.is_empty() {
            return Ok(());
        }
        if let Some(earlier) = replica.state().and_then(|state| state.above(cx.me())) {
            cx.restart_above(earlier);
        }
        let voters: Vec<NodeId> = replica.state().into_iter().flat_map(|state| state.voting()).collect();
        let entering = || self.peers.entering(|node| self.split_brain.is_fenced(node), cx);
        let claim = replica.claim().unwrap_or_else(|| ClusterClaim { cluster: entering(), ..ClusterClaim::default() });
        if !planted!(self.config.mutant, SplitBrainIgnored) {
            self.split_brain.review(claim, &voters, cx)?;
        }
        self.time.date(moment(cx));
        // Without a leader, the list of voters may be outdated, and may name only this node.
        if replica.has_leader() {
            self.time.review(cx.me().node, &voters);
        }
        self.exchange_evidence(&voters, cx);
        match (self.serve_dated(cx), &mut self.phase) {
            (true, Phase::Running(replica)) => replica.run_until_idle(&mut self.peers, &mut self.callers, cx),
            _ => Ok(()),
        }
    }

    fn exchange_evidence(&mut self, voters: &[NodeId], cx: Cx<'_, '_>) {
        for peer in self.peers.introduced(cx) {
            let asks = voters.contains(&peer.node) && self.time.asks(peer.node, cx.now());
            let claim = self.split_brain.news_for(peer.node).map(LogMessage::Claim);
            for message in claim.into_iter().chain(asks.then_some(LogMessage::AskDate(cx.now()))) {
                cx.send(To::Incarnation(peer), Lane::Control, &Message(message));
            }
        }
    }

    /// Serves the calls that wait for the cluster's time, if it is known. Returns whether there were any.
    fn serve_dated(&mut self, cx: Cx<'_, '_>) -> bool {
        if self.callers.dated.is_empty() || !matches!(self.phase, Phase::Running(_)) {
            return false;
        }
        let moment = moment(cx);
        let date = match self.time.date(moment) {
            _ if planted!(self.config.mutant, OwnClockTrusted) => moment.wall_ms,
            Some(date) => date,
            None => return false,
        };
        while let Some(call) = self.callers.dated.take() {
            match call {
                DatedCall::Read(reply) => reply.send(Ok(date), cx),
                DatedCall::Propose(call, reply) => self.propose((call.make)(date), false, reply, cx),
            }
        }
        true
    }

    fn add_dated(&mut self, call: DatedCall, cx: Cx<'_, '_>) {
        if let Phase::Disabled { why, .. } = &self.phase {
            return call.refuse(disabled(why), cx);
        }
        self.callers.dated.add(call, self.config.proposed_bytes_max, cx);
        self.serve_dated(cx);
    }

    fn advance_upgrade(&mut self, cx: Cx<'_, '_>) {
        let Some(mut upgrade) = self.upgrade.take() else { return };
        let writes_wait = self.why_writes_wait();
        let replica = if let Phase::Running(replica) = &mut self.phase { Some(&mut **replica) } else { None };
        match upgrade.advance(replica, writes_wait, &self.peers, cx) {
            Ok(false) => self.upgrade = Some(upgrade),
            outcome => upgrade.into_caller().send(outcome.map(|_| self.level_status(cx)), cx),
        }
    }

    /// Lists the level raises for which this node collects the answers of the members.
    fn raises(&mut self) -> impl Iterator<Item = &mut LevelRaise> {
        self.upgrade.iter_mut().map(Upgrade::raise).chain([self.automatic_raise.raise()])
    }

    fn why_writes_wait(&self) -> Option<String> {
        let Phase::Running(replica) = &self.phase else { return None };
        self.automatic_raise.why_writes_wait(replica)
    }

    /// Logs each conflict and each warning once.
    fn log_news(&mut self, cx: Cx<'_, '_>) {
        let now = self.level_status(cx);
        for text in now.texts().filter(|text| self.logged.texts().all(|logged| logged != *text)) {
            log::warn!(target: "nodewright::replicated_log", "{text}");
        }
        if let Some(why) = now.wrong_clock.as_ref().filter(|_| self.logged.wrong_clock.is_none()) {
            log::warn!(target: "nodewright::replicated_log", "{why}: compare the clocks of the machines");
        }
        self.logged = now;
    }

    fn level_status(&self, cx: &Context<'_, Self>) -> LevelStatus {
        let Phase::Running(replica) = &self.phase else { return LevelStatus::default() };
        let mut status = replica.level_status(&self.peers, cx);
        status.conflicts = self.split_brain.conflicts().chain(status.conflicts).collect();
        status.writes_wait = self.why_writes_wait();
        LevelStatus { wrong_clock: self.time.warning(self.peers.own_name()), rival: self.split_brain.split(), ..status }
    }

    fn loaded(&mut self, mut loaded: Box<LoadedDirectory>, cx: Cx<'_, '_>) -> Result<(), Halt> {
        let group = loaded.state.as_ref().map(|loaded| loaded.state.founders.group());
        if let Some((wanted, group)) = self.config.cluster.zip(group).filter(|(wanted, group)| wanted != group) {
            self.split_brain.retire(Some(group), cx);
            return Err(Halt::Disabled(format!(
                "its directory belongs to the cluster {group:016x}, not to {wanted:016x} (nothing was changed): use the \
                 right directory, or correct `cluster_id`. A recovery or restore gives a cluster a new id"
            )));
        }
        // A fenced directory can still be read, backed up and recovered.
        self.split_brain.load(loaded.fence.clone().filter(|_| self.config.new_group.is_none()), group)?;
        let end = loaded.recovered.as_ref().map(|log| log.end).unwrap_or_default();
        let witness = self.peers.witness_mut();
        *witness = Witness::new(std::mem::take(&mut loaded.witness), end, &self.config);
        let is_restored = loaded.state.is_some() && self.config.is_restored.load(Ordering::Relaxed);
        let Some(doubt) = witness.doubt().max(is_restored.then_some(Doubt::Restored)) else {
            return self.create_markers(loaded, cx);
        };
        witness.raise_doubt(doubt, cx);
        let quarantine = Quarantine::new(loaded, &self.config, witness, cx);
        self.split_brain.announce_quarantine(quarantine.members(), cx);
        self.phase = Phase::Quarantined(Box::new(quarantine));
        Ok(())
    }

    /// Ends the quarantine, if the answers of the peers allow it.
    fn end_quarantine(&mut self, cx: Cx<'_, '_>) -> Result<(), Halt> {
        let Phase::Quarantined(quarantine) = &mut self.phase else { return Ok(()) };
        quarantine.release(self.peers.witness_mut(), cx)?.map_or(Ok(()), |loaded| self.create_markers(loaded, cx))
    }

    /// Writes the marker files that the directory lacks, and then starts its replica.
    fn create_markers(&mut self, loaded: Box<LoadedDirectory>, cx: Cx<'_, '_>) -> Result<(), Halt> {
        let id = loaded.replica.unwrap_or_else(|| cx.rng().u64(1..));
        let extent = loaded.extent.unwrap_or(Extent::new(id, None));
        if !extent.needs_creation() {
            return self.run(id, *loaded, cx);
        }
        // Files that exist are written again, because their earlier sync may have failed. No data depends on them yet.
        if loaded.recovered.is_none() {
            cx.disk(write_format(1));
            cx.disk(write_identity(IDENTITY, cx.me().node, id));
        } else {
            // A crash has torn `EXTENT`, perhaps on a full disk. Free space first, so that the new file fits.
            cx.disk(remove_unfinished());
            cx.disk(remove_reserve());
        }
        self.phase = Phase::CreatingMarkers(id, cx.disk(extent.create()), loaded);
        Ok(())
    }

    fn run(&mut self, id: u64, loaded: LoadedDirectory, cx: Cx<'_, '_>) -> Result<(), Halt> {
        self.config.is_restored.store(false, Ordering::Relaxed);
        self.peers.witness_mut().begin_run(id, cx);
        self.phase = Phase::Saving(Box::new(Replica::new(id, &self.config, loaded, &mut self.callers.reads, cx)?));
        self.start_if_saved(cx)
    }

    fn start_if_saved(&mut self, cx: Cx<'_, '_>) -> Result<(), Halt> {
        self.phase = match std::mem::replace(&mut self.phase, Phase::Idle) {
            Phase::Saving(waiting) if waiting.1.is_ready() => {
                let (mut replica, first) = *waiting;
                replica.start(first, &mut self.peers, cx)?;
                Phase::Running(Box::new(replica))
            }
            phase => phase,
        };
        Ok(())
    }

    fn peer_changed(&mut self, change: &PeerChange, cx: Cx<'_, '_>) {
        match change {
            PeerChange::Known { incarnation, role, .. } if role.may_vote() => {
                self.forget(*incarnation);
                self.peers.greet(*incarnation, cx);
            }
            PeerChange::Ended { incarnation, .. } if cx.ended_peer().is_some_and(|peer| peer.role.may_vote()) => {
                self.forget(*incarnation);
                if let Phase::Running(replica) = &mut self.phase {
                    replica.peer_ended(*incarnation);
                }
            }
            _ => {}
        }
    }

    fn forget(&mut self, peer: Incarnation) {
        self.split_brain.forget(peer.node);
        if let Phase::Quarantined(quarantine) = &mut self.phase {
            quarantine.forget(peer.node);
        }
        let Some(id) = self.peers.forget(peer.node) else { return };
        self.raises().for_each(|raise| raise.forget(id));
        if let Phase::Running(replica) = &mut self.phase {
            replica.forget(id);
        }
    }

    fn receive(&mut self, from: Incarnation, message: LogMessage, body: &Bytes, cx: Cx<'_, '_>) -> Result<(), Halt> {
        if !cx.members().current(from).is_some_and(|peer| peer.role.may_vote()) {
            return Ok(());
        }
        self.has_evidence |= matches!(message, LogMessage::Hello(_) | LogMessage::Date(_) | LogMessage::Claim(_));
        if let LogMessage::Standing(group, theirs) = &message
            && theirs.is_copy
            && theirs.members.values().any(|node| *node == cx.me().node)
        {
            self.peers.meet_copy(from.node, *group);
        }
        match (message, &mut self.phase) {
            (LogMessage::AskDate(asked), _) => {
                let reading = self.time.answer(asked, moment(cx));
                cx.send(To::Incarnation(from), Lane::Control, &Message(LogMessage::Date(reading)));
            }
            (LogMessage::Date(reading), _) => self.time.record(from.node, reading, cx.now()),
            (LogMessage::Claim(claim), _) => {
                cx.note_claim(from, &claim);
                self.split_brain.heard(from.node, name(from.node, cx), claim, cx.now());
            }
            (LogMessage::Hello(hello), phase) => {
                let met = hello.replica;
                let is_valid = self.peers.meet(from, hello, body);
                // Update the zones before `meet`, because the decision to found a group depends on them.
                self.peers.publish_zones(cx);
                if !is_valid {
                    self.junk += 1;
                } else if let Phase::Running(replica) = phase {
                    replica.meet(&[met], &mut self.peers, cx)?;
                }
            }
            (LogMessage::Prepared(_, answer), _) => {
                if let Some(replica) = self.peers.hello(from.node).map(|hello| hello.replica) {
                    self.raises().for_each(|raise| raise.answered(replica, answer));
                }
            }
            (LogMessage::Standing(group, theirs), Phase::Running(replica)) => {
                let witness = self.peers.witness_mut();
                if replica.group() == Some(group) {
                    witness.hear(from.node, body, replica.view_of(from.node), cx);
                }
                if let Some(own) = replica.standing(group).filter(|_| theirs.is_copy) {
                    let own = Standing { moves: [(own.replica, witness.epoch())].into(), ..own };
                    let body = witness.mark_report_for(from.node, theirs.replica, None);
                    cx.send_with(
                        To::Incarnation(from),
                        Lane::Control,
                        &Message(LogMessage::Standing(group, own)),
                        &body,
                    );
                }
            }
            (LogMessage::HelloRequest, _) => self.peers.greet(from, cx),
            (message, Phase::Quarantined(quarantine)) => {
                quarantine.receive(from.node, message, body, self.peers.witness_mut(), cx);
                self.end_quarantine(cx)?;
            }
            (message, Phase::Running(replica)) => {
                self.junk += u64::from(!replica.receive(from, message, body, &mut self.peers, &self.callers.reads, cx));
            }
            // A removed replica still gets Raft messages if a join request that it sent earlier has added it again. The
            // leader would then count on a replica that never answers, so ask for another removal.
            (LogMessage::Engine(_, message), Phase::Disabled { is_removed: true, .. }) => {
                self.peers.request(ReconfigRequest::Remove(message.to), cx);
            }
            (LogMessage::Engine(group, message), Phase::Disabled { .. }) => {
                if let Some(repair) = &mut self.repair {
                    repair.addressed(group, message.to, cx);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Disables the replica, or passes a fault on to the supervisor.
    fn halt(&mut self, halt: Halt, cx: Cx<'_, '_>) -> Result<(), Fault> {
        let (why, is_removed) = match halt {
            Halt::Fault(fault) => return Err(fault),
            Halt::Disabled(why) => (why, false),
            Halt::Removed => (REMOVED.into(), true),
        };
        let leaving = match &self.phase {
            Phase::Running(replica) if is_removed => self.callers.reconfigurations.take_removals(replica.id()),
            _ => Vec::new(),
        };
        let level = if leaving.is_empty() { log::Level::Error } else { log::Level::Info };
        log::log!(target: "nodewright::replicated_log", level, "{}: {DISABLED}: {why}", cx.me());
        leaving.into_iter().for_each(|reply| reply.send(Ok(()), cx));
        cx.publish(ReplicaDisabled { why: why.clone() });
        if is_removed {
            cx.publish(RemovedFromLog);
        }
        self.callers.broadcasts.disable(&self.callers.proposals);
        for reply in self.callers.reads.take_all() {
            reply.send(Err(disabled(&why)), cx);
        }
        while let Some(call) = self.callers.dated.take() {
            call.refuse(disabled(&why), cx);
        }
        self.split_brain.retire(self.repair.as_ref().and_then(Repair::group).or(self.config.cluster), cx);
        if let Some(upgrade) = self.upgrade.take() {
            upgrade.into_caller().send(Err(CallError::Failed(format!("{DISABLED}: {why}"))), cx);
        }
        self.phase = Phase::Disabled { why, is_removed };
        Ok(())
    }

    fn status(&self) -> ReplicaStatus {
        match &self.phase {
            Phase::Running(replica) => replica.status(),
            Phase::Disabled { why, .. } => ReplicaStatus { unusable: Some(why.clone()), ..ReplicaStatus::default() },
            Phase::Quarantined(quarantine) => {
                ReplicaStatus { unusable: quarantine.cause(self.peers.witness()), ..ReplicaStatus::default() }
            }
            _ => ReplicaStatus::default(),
        }
    }

    /// Queues a proposal. If its command needs a higher cluster level than this replica knows, the replica may only be
    /// lagging, so it does a linearizable read and tries again with `has_caught_up` set. Only then is the command
    /// refused.
    fn propose(&mut self, propose: Propose, has_caught_up: bool, reply: Reply<Propose>, cx: Cx<'_, '_>) {
        let level = match &self.phase {
            Phase::Disabled { why, .. } => return reply.send(Err(disabled(why)), cx),
            Phase::Running(replica) => replica.state().map_or(1, |state| state.rules().level),
            _ => 1,
        };
        let refused = match self.check(&propose) {
            Err(why) => why,
            // While the cluster is below the lowest writable level, the proposal waits in the queue.
            Ok(needed) if needed <= level.max(self.config.level_min()) => {
                let Propose { channel, command, key } = propose;
                let proposer = Proposer::Call(reply.clone(), reply.deadline().since(cx.now()));
                let proposal = Proposal { proposer, key, channel, messages: 0, body: command };
                if !self.callers.proposals.add(proposal, self.config.proposed_bytes_max) {
                    reply.send(Err(CallError::Overloaded(format!("{} writes wait", self.callers.proposals.len()))), cx);
                }
                return;
            }
            Ok(needed) if has_caught_up => format!("{NEEDS_LEVEL} {needed}: run `nodewright upgrade` first"),
            // Any linearizable read brings the level up to date.
            Ok(_) => {
                let deadline = reply.deadline();
                return cx
                    .call(ReadOutcome { key: 0 }, deadline, |read| Signal::CaughtUp(propose, reply, read.is_ok()));
            }
        };
        reply.send(Err(CallError::Refused(refused)), cx);
    }

    /// Returns the level that a proposal needs, or why no level accepts it.
    fn check(&self, Propose { channel, command, .. }: &Propose) -> Result<u8, String> {
        // Refuse a command that cannot be decoded: once committed, it would stop every replica.
        const UNDECODABLE: &str = "the state machine cannot decode the command";
        let (_, channel, body) = fence::unwrap(*channel, command).ok_or(UNDECODABLE)?;
        let level = match self.checkers.get(&channel) {
            None if channel == RULES => 1,
            None => return Err(NO_MACHINE.into()),
            Some(machine) if machine.can_decode(body) => machine.level_of(body),
            Some(_) => return Err(UNDECODABLE.into()),
        };
        if command.len() > COMMAND_BYTES_MAX {
            return Err(format!("the command has {} bytes, the limit is {COMMAND_BYTES_MAX}", command.len()));
        }
        Ok(level)
    }

    /// Answers when the replica has applied the entries that `level` asks for.
    fn read(&mut self, what: ReadRequest, level: Consistency, reply: Reply<Query>, cx: Cx<'_, '_>) {
        if let Phase::Disabled { why, .. } = &self.phase {
            return reply.send(Err(disabled(why)), cx);
        }
        let timeout = reply.deadline().since(cx.now());
        if let Err(reply) = self.callers.reads.add(what, level, reply, timeout) {
            reply.send(Err(CallError::Overloaded(format!("{} reads wait", self.callers.reads.len()))), cx);
        }
    }

    fn reconfigure(&mut self, request: ReconfigRequest, reply: Reply<RemoveMember>, cx: Cx<'_, '_>) {
        if let Phase::Disabled { why, .. } = &self.phase {
            return reply.send(Err(disabled(why)), cx);
        }
        self.callers.reconfigurations.add(request, reply, cx.now());
        if let Phase::Running(replica) = &mut self.phase {
            replica.send_reconfigurations(&mut self.callers.reconfigurations, &self.peers, cx);
        }
    }
}

/// Returns the error for all calls of a replica that is disabled because of `why`.
fn disabled(why: &str) -> CallError {
    CallError::Refused(format!("{DISABLED}: {why}"))
}

fn moment(cx: &Context<'_, ReplicatedLog>) -> Moment {
    Moment { now: cx.now(), wall_ms: cx.wall_ms() }
}

impl Host for ReplicatedLog {}

impl NetComponent for ReplicatedLog {
    const NAME: &'static str = NAME;
    const HAS_PINNED_MESSAGES: bool = true;
    type Message = Message;
    type Signal = Signal;

    fn manifest(&self) -> Manifest {
        Manifest {
            provides: vec!["replicated_log", "delivery.total"],
            subscribes: vec![EventType::of::<ClusterMet>(), EventType::of::<RunsTwice>()],
            run_mode: RunMode::Inline,
            restart_policy: RestartPolicy::RestartNode,
            guarantee: "acknowledged entries are synced on a majority, and all nodes deliver them in one order; never \
            lost while a majority of the disks keeps its synced data; writes need a majority up, so two \
            voters stop when one is down",
            memory_ceiling: Some(|peers| {
                let config = Config::default();
                super::outcomes::MEMORY_MAX
                    + 2 * config.snapshot_bytes
                    + config.proposed_bytes_max
                    + (peers as u64 + 1) * (16 << 20)
            }),
            ..Manifest::new(NAME)
        }
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        self.dispatch(input, cx).or_else(|halt| self.halt(halt, cx))
    }

    /// All inputs since the last flush share one round of the engine, one write and one sync.
    fn flush(&mut self, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        self.settle(cx).or_else(|halt| self.halt(halt, cx))?;
        if !matches!(self.phase, Phase::Running(_)) {
            self.callers.broadcasts.report(cx);
            self.exchange_evidence(&[], cx);
        }
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        let status = self.status();
        match &self.phase {
            Phase::Running(replica) => replica.inspect(&self.callers.reads, into),
            Phase::Disabled { why, .. } => into.row("disabled", why),
            Phase::Quarantined(_) => into.row("role", "its directory is in doubt: waits for the other voters"),
            _ => into.row("role", "reads its log"),
        }
        into.row("leader", status.leader.map_or("none".to_string(), |node| node.to_string()));
        into.row("term", status.term);
        into.row("committed, applied", format!("{}, {}", status.commit, status.applied));
        into.row("voters, learners", format!("{}, {}", status.voters.len(), status.learners.len()));
        into.row("proposals open", self.callers.proposals.len());
        if self.callers.proposals.held() > 0 {
            into.row("batches that wait for a slow consumer", self.callers.proposals.held());
        }
        if self.junk > 0 {
            into.row("messages dropped as junk", self.junk);
        }
    }

    /// The result has no message id, because entries get none before they are committed.
    fn explain_request(&self, _: &RequestNumber) -> Option<RequestState> {
        if self.callers.proposals.is_empty() {
            return None;
        }
        let status = self.status();
        let waits_for = match (status.unusable, status.leader) {
            (Some(why), _) => format!("{DISABLED}: {why}"),
            (None, None) => "the replicated log has no leader: a majority of its voters must be connected".into(),
            _ if let Some(why) = self.why_writes_wait() => why,
            _ if matches!(&self.phase, Phase::Running(replica) if replica.lacks_room()) => NO_ROOM.into(),
            (None, Some(_)) if self.callers.proposals.held() > 0 => {
                "a node is slow to handle the messages in total order: new messages wait until it has caught up".into()
            }
            (None, Some(_)) => "a majority of the replicated log's voters has not stored it yet".into(),
        };
        Some(RequestState { id: None, waits_for })
    }
}

impl Call for Propose {
    type To = ReplicatedLog;
    type Reply = ProposalReply;
    type Error = CallError;
}

impl Call for ReadOutcome {
    type To = ReplicatedLog;
    type Reply = QueryReply;
    type Error = CallError;
}

impl Call for Query {
    type To = ReplicatedLog;
    type Reply = QueryReply;
    type Error = CallError;
}

impl Call for RemoveMember {
    type To = ReplicatedLog;
    type Reply = ();
    type Error = CallError;
}

impl Call for TransferLeadership {
    type To = ReplicatedLog;
    type Reply = ();
    type Error = CallError;
}

impl Call for ReadStatus {
    type To = ReplicatedLog;
    type Reply = ReplicaStatus;
    type Error = CallError;
}

impl Call for ReadNames {
    type To = ReplicatedLog;
    type Reply = BTreeMap<NodeId, String>;
    type Error = CallError;
}

impl Answers<ReadNames> for ReplicatedLog {
    fn answer(&mut self, _: ReadNames, reply: Reply<ReadNames>, cx: Cx<'_, '_>) {
        let names = if let Phase::Running(replica) = &self.phase { Some(replica.names().all()) } else { None };
        reply.send(Ok(names.cloned().unwrap_or_default()), cx);
    }
}

impl Call for ReadChannels {
    type To = ReplicatedLog;
    type Reply = Vec<(Kind, bool)>;
    type Error = CallError;
}

impl Answers<ReadChannels> for ReplicatedLog {
    fn answer(&mut self, _: ReadChannels, reply: Reply<ReadChannels>, cx: Cx<'_, '_>) {
        let state = if let Phase::Running(replica) = &self.phase { replica.state() } else { None };
        reply.send(state.map(|state| state.used_channels().collect()).ok_or(CallError::NotReady), cx);
    }
}

impl Call for CompactLog {
    type To = ReplicatedLog;
    type Reply = u64;
    type Error = CallError;
}

impl Answers<CompactLog> for ReplicatedLog {
    fn answer(&mut self, _: CompactLog, reply: Reply<CompactLog>, cx: Cx<'_, '_>) {
        match &mut self.phase {
            Phase::Running(replica) if replica.state().is_some() => replica.compact(reply, cx),
            Phase::Disabled { why, .. } => reply.send(Err(disabled(why)), cx),
            _ => reply.send(Err(CallError::NotReady), cx),
        }
    }
}

impl Call for ReadFigures {
    type To = ReplicatedLog;
    type Reply = LogFigures;
    type Error = CallError;
}

impl Answers<ReadFigures> for ReplicatedLog {
    fn answer(&mut self, _: ReadFigures, reply: Reply<ReadFigures>, cx: Cx<'_, '_>) {
        let Phase::Running(replica) = &self.phase else { return reply.send(Err(CallError::NotReady), cx) };
        reply.send(Ok(LogFigures { clock_offset_ms: self.time.error_ms(), ..replica.figures(&self.callers) }), cx);
    }
}

impl Call for RunsAlone {
    type To = ReplicatedLog;
    type Reply = bool;
    type Error = CallError;
}

impl Answers<RunsAlone> for ReplicatedLog {
    fn answer(&mut self, RunsAlone(limit): RunsAlone, reply: Reply<RunsAlone>, cx: Cx<'_, '_>) {
        let state = if let Phase::Running(replica) = &self.phase { replica.state() } else { None };
        reply.send(Ok(state.is_some_and(|state| state.members.len() == 1 || self.peers.all_lack(limit))), cx);
    }
}

impl Call for TakeWriteTimes {
    type To = ReplicatedLog;
    type Reply = BTreeMap<u64, u64>;
    type Error = CallError;
}

impl Answers<Propose> for ReplicatedLog {
    fn answer(&mut self, propose: Propose, reply: Reply<Propose>, cx: Cx<'_, '_>) {
        let reply = reply.limited(propose.key.map(|_| cx.now() + super::KEYED_TIMEOUT_MAX));
        self.propose(propose, false, reply, cx);
    }
}

impl Call for ProposeDated {
    type To = ReplicatedLog;
    type Reply = ProposalReply;
    type Error = CallError;
}

impl Answers<ProposeDated> for ReplicatedLog {
    fn answer(&mut self, call: ProposeDated, reply: Reply<ProposeDated>, cx: Cx<'_, '_>) {
        self.add_dated(DatedCall::Propose(call, reply.cast()), cx);
    }
}

impl Call for ReadDate {
    type To = ReplicatedLog;
    type Reply = u64;
    type Error = CallError;
}

impl Answers<ReadDate> for ReplicatedLog {
    fn answer(&mut self, _: ReadDate, reply: Reply<ReadDate>, cx: Cx<'_, '_>) {
        self.add_dated(DatedCall::Read(reply), cx);
    }
}

impl Call for Visit {
    type To = ReplicatedLog;
    type Reply = QueryReply;
    type Error = CallError;
}

impl Answers<Visit> for ReplicatedLog {
    fn answer(&mut self, Visit { level, visitor }: Visit, reply: Reply<Visit>, cx: Cx<'_, '_>) {
        self.read(ReadRequest::Visit(visitor), level, reply.cast(), cx);
    }
}

impl Answers<ReadOutcome> for ReplicatedLog {
    fn answer(&mut self, ReadOutcome { key }: ReadOutcome, reply: Reply<ReadOutcome>, cx: Cx<'_, '_>) {
        self.read(ReadRequest::Outcome(key), Consistency::Linearizable, reply.cast(), cx);
    }
}

impl Answers<Query> for ReplicatedLog {
    fn answer(&mut self, Query { channel, query, level }: Query, reply: Reply<Query>, cx: Cx<'_, '_>) {
        self.read(ReadRequest::Query(channel, query), level, reply, cx);
    }
}

impl Answers<RemoveMember> for ReplicatedLog {
    fn answer(&mut self, RemoveMember { node }: RemoveMember, reply: Reply<RemoveMember>, cx: Cx<'_, '_>) {
        let state = match &self.phase {
            Phase::Disabled { why, .. } => return reply.send(Err(disabled(why)), cx),
            Phase::Running(replica) => replica.state(),
            _ => None,
        };
        let Some(state) = state else { return reply.send(Err(CallError::NotReady), cx) };
        match state.members.iter().find(|(_, member)| **member == node) {
            Some((&replica, _)) => self.reconfigure(ReconfigRequest::Remove(replica), reply, cx),
            None => reply.send(Ok(()), cx),
        }
    }
}

impl Answers<TransferLeadership> for ReplicatedLog {
    fn answer(
        &mut self,
        TransferLeadership { to }: TransferLeadership,
        reply: Reply<TransferLeadership>,
        cx: Cx<'_, '_>,
    ) {
        self.reconfigure(ReconfigRequest::Lead(to), reply.cast(), cx);
    }
}

impl Answers<ReadStatus> for ReplicatedLog {
    fn answer(&mut self, ReadStatus: ReadStatus, reply: Reply<ReadStatus>, cx: Cx<'_, '_>) {
        reply.send(Ok(self.status()), cx);
    }
}

impl Answers<TakeWriteTimes> for ReplicatedLog {
    fn answer(&mut self, _: TakeWriteTimes, reply: Reply<TakeWriteTimes>, cx: Cx<'_, '_>) {
        reply.send(Ok(self.callers.proposals.take_write_times()), cx);
    }
}

impl Call for LevelRequest {
    type To = ReplicatedLog;
    type Reply = LevelStatus;
    type Error = CallError;
}

impl Answers<LevelRequest> for ReplicatedLog {
    fn answer(&mut self, request: LevelRequest, reply: Reply<LevelRequest>, cx: Cx<'_, '_>) {
        match (request, &self.phase) {
            (LevelRequest::Read, _) => reply.send(Ok(self.level_status(cx)), cx),
            (_, Phase::Disabled { why, .. }) => reply.send(Err(disabled(why)), cx),
            _ if self.upgrade.is_some() => {
                let why = "another change of the level or a limit is under way: repeat the request afterwards";
                reply.send(Err(CallError::Refused(why.into())), cx);
            }
            (request, _) => self.upgrade = Some(Upgrade::begin(request, reply, self.config.level_max, cx)),
        }
    }
}

/// Returns the route for [`REQUEST`](super::REQUEST).
pub fn route() -> ComponentRoute {
    ComponentRoute { component: Kind::of(NAME), wrap: |request| AnyCall::new(ClientRequest(request.body)) }
}

impl Call for ClientRequest {
    type To = ReplicatedLog;
    type Reply = HandlerReply;
    type Error = CallError;
}

impl Answers<ClientRequest> for ReplicatedLog {
    fn answer(&mut self, ClientRequest(body): ClientRequest, reply: Reply<ClientRequest>, cx: Cx<'_, '_>) {
        match serde_json::from_slice::<LevelRequest>(&body) {
            Ok(request) => cx.call(request, reply.deadline(), move |outcome| Signal::ForClient(reply, outcome)),
            Err(_) => reply.send(Ok(HandlerReply::Refused("this version does not know the request".into())), cx),
        }
    }
}

fn for_client(outcome: Result<LevelStatus, CallError>) -> HandlerReply {
    match outcome {
        Ok(status) => HandlerReply::Done(serde_json::to_vec(&status).unwrap_or_default().into()),
        Err(CallError::Refused(why)) => HandlerReply::Refused(why),
        Err(CallError::NotReady) => HandlerReply::Refused("the node is still loading its log: try again".into()),
        Err(error @ CallError::Overloaded(_)) => HandlerReply::Refused(error.to_string()),
        Err(error) => HandlerReply::Failed(error.to_string()),
    }
}
