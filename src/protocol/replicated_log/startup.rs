//! Starts a replica: reads or creates the directory, resumes the log, and creates or finds the group.

use super::apply_state::{AfterSnapshot, ApplyState};
use super::background::BackgroundJobs;
use super::component::{REMOVED, ReplicaPhase, ReplicatedLog, VERSION};
use super::engine::{DurableState, Engine};
use super::event::{EntriesSkipped, TornTail};
use super::full_disk::LastWrite;
use super::load_directory::{LoadAction, LoadedDirectory, make, snapshot_name};
use super::local_calls::TICKS_PER_ROUND;
use super::members::{GroupMember, InitialMembers, ReplicaHello};
use super::message::{LogMessage, Message};
use super::outcomes::PeriodClock;
use super::persist_queue::PersistQueue;
use super::proposal_batcher::ProposalBatcher;
use super::record::SegmentHeader;
use super::replica::Replica;
use super::snapshot::SnapshotMeta;
use super::snapshot_transfer::SnapshotTransfers;
use super::state::ReplicatedState;
use super::wal::{Start, Wal};
use crate::component::{Context, DiskDone, DiskOp, Lane, PeerRole, To, Token};
use crate::error::Fault;
use crate::id::Incarnation;
use bytes::Bytes;
use std::io;
use std::time::Duration;

impl ReplicatedLog {
    pub(super) fn disk(
        &mut self,
        token: Token,
        result: io::Result<DiskDone>,
        cx: &mut Context<'_, Self>,
    ) -> Result<(), Fault> {
        let failed = |error: io::Error| Fault::Broken(format!("the log's disk failed: {error}"));
        match &mut self.phase {
            ReplicaPhase::Loading(loader) => match loader.done(result).map_err(failed)? {
                LoadAction::Ask(op) => _ = cx.disk(op),
                LoadAction::Refused(why) => self.unusable(why, cx),
                LoadAction::Loaded(loaded) => self.loaded(*loaded, cx)?,
            },
            ReplicaPhase::Making(replica, made) => {
                result.map_err(failed)?;
                if *made == token {
                    let replica = *replica;
                    self.begin(
                        replica,
                        LoadedDirectory { replica: None, recovered: None, snapshots: vec![], newest: Bytes::new() },
                        cx,
                    )?;
                }
            }
            ReplicaPhase::Running(replica) => {
                let ignored = planted!(self.config.mutant, FailedSyncIgnored);
                if replica.following.was_refused(token, &result, cx) {
                    return Ok(());
                }
                let known = match replica.last_write.finished(token, result) {
                    Err(_) if ignored => Some(token),
                    // The content of the file is unknown: this incarnation does not use it any more.
                    other => other.map_err(failed)?,
                };
                if let Some(token) = known {
                    self.performed(token, cx)?;
                }
            }
            ReplicaPhase::Idle | ReplicaPhase::Unusable(_) => {}
        }
        Ok(())
    }

    pub(super) fn loaded(&mut self, loaded: LoadedDirectory, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        let replica = match loaded.replica {
            Some(replica) if loaded.recovered.is_some() => return self.begin(replica, loaded, cx),
            // Write the identity again, because its earlier sync may have failed. No data depends on it yet.
            Some(replica) => replica,
            None => cx.rng().u64(1..),
        };
        let [format, identity] = make(cx.me().node, replica);
        cx.disk(format);
        self.phase = ReplicaPhase::Making(replica, cx.disk(identity));
        Ok(())
    }

    /// Resumes the recovered log, or starts a new log.
    pub(super) fn begin(&mut self, id: u64, loaded: LoadedDirectory, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        let seed = cx.rng().u64(..);
        let mut hard = loaded.recovered.as_ref().map(|it| it.hard).unwrap_or_default();
        if planted!(self.config.mutant, TermForgotten) {
            let floor = loaded.recovered.as_ref().and_then(|it| it.entries.last().map(|entry| entry.term));
            let floor = floor.or(loaded.recovered.as_ref().and_then(|it| it.snapshot.as_ref().map(|it| it.0.term)));
            hard = DurableState { term: floor.unwrap_or(0), vote: 0, ..hard };
        }
        let (mut engine, mut state) = (None, None);
        let mut start = Start::Begin { segment: 1, header: SegmentHeader::default(), records: Vec::new() };
        let (mut live, mut dead) = (Vec::new(), Vec::new());
        let mut newest = SnapshotMeta::default();
        if let Some(recovered) = loaded.recovered {
            if recovered.torn {
                cx.publish(TornTail);
            }
            (start, live, dead) = (recovered.start, recovered.live, recovered.dead);
            if let Some((meta, bytes)) = recovered.snapshot {
                match ReplicatedState::restored(meta.index, meta.conf.clone(), &bytes, &self.config.machines) {
                    Ok(restored) => state = Some(restored),
                    Err(why) => {
                        self.unusable(format!("its snapshot was written by another program: {why}"), cx);
                        return Ok(());
                    }
                }
                newest = meta.clone();
                engine = Some(Engine::new(id, seed, hard, meta, &recovered.entries)?);
            }
        }
        if let Some(state) = state.as_ref().filter(|state| !state.conf.has(id)) {
            cx.publish(state.seats.list());
            self.unusable(REMOVED.into(), cx);
            return Ok(());
        }
        // No other snapshot connects with the log. An earlier sync of this one's name may have failed.
        let replaces_log = matches!(&start, Start::Begin { header, .. } if header.after.is_none());
        let again = !loaded.newest.is_empty() && (loaded.snapshots.len() == 1 || replaces_log);
        let mut wal = Wal::new(id, self.config.segment_bytes, live, hard);
        let mut last_write = LastWrite::default();
        last_write.perform(cx, |disk| {
            if again {
                disk(DiskOp::Replace { name: snapshot_name(newest.index), bytes: loaded.newest.clone() });
            }
            wal.start(start, dead, disk);
        });
        #[cfg(feature = "lab")]
        let state = state.map(|state| state.apply_twice(planted!(self.config.mutant, ApplyTwice)));
        if let Some(state) = state.as_ref().filter(|state| state.applied > 1) {
            cx.publish(EntriesSkipped { through: state.applied });
        }
        let following = ApplyState::new(newest.index, loaded.snapshots, loaded.newest);
        let reads = std::mem::take(&mut self.early).of(id, seed);
        let (rounds, transfers) = (PersistQueue::new(wal.wanted(), hard), SnapshotTransfers::default());
        self.phase = ReplicaPhase::Running(Box::new(Replica {
            id,
            seed,
            wal,
            last_write,
            hard,
            engine,
            state,
            rounds,
            following,
            gathered: ProposalBatcher::default(),
            reads,
            transfers,
            elsewhere: BackgroundJobs::default(),
            leader_clock: None,
            periods: PeriodClock::default(),
        }));
        self.send_hello(None, cx);
        self.form_group(cx)
    }

    /// Sends this replica's id and group to one peer, or to all.
    pub(super) fn send_hello(&mut self, to: Option<Incarnation>, cx: &mut Context<'_, Self>) {
        let ReplicaPhase::Running(replica) = &self.phase else { return };
        if planted!(self.config.mutant, FirstHellosLost)
            && Duration::from_secs(1) > self.config.tick * self.ticks as u32
        {
            return;
        }
        let founders = replica.state.as_ref().map(|state| state.founders.clone());
        let hello = Message(LogMessage::Hello(ReplicaHello { version: VERSION, replica: replica.id, founders }));
        match to {
            Some(incarnation) => _ = cx.send(To::Incarnation(incarnation), Lane::Control, &hello),
            None => {
                for incarnation in cx.members().possible_voters() {
                    cx.send(To::Incarnation(incarnation), Lane::Control, &hello);
                }
            }
        }
    }

    /// Requests the hello of each peer that has not sent one. A replica without a group also asks the peers that
    /// had none. Without this, one lost hello would shut out a node until its next start.
    pub(super) fn request_hellos(&self, cx: &mut Context<'_, Self>) {
        let ReplicaPhase::Running(replica) = &self.phase else { return };
        let joined = replica.state.is_some();
        let rounds = self.ticks / TICKS_PER_ROUND;
        let enough = |hello: &ReplicaHello| joined || hello.founders.is_some();
        for incarnation in
            cx.members().possible_voters().filter(|peer| !self.hellos.get(&peer.node).is_some_and(enough))
        {
            if rounds >= 16 && rounds.is_power_of_two() {
                log::info!(target: "nodewright::replicated_log", "{}: still waits for the hello of {incarnation}", cx.me());
            }
            cx.send(To::Incarnation(incarnation), Lane::Control, &Message(LogMessage::HelloRequest));
        }
    }

    /// Finds a group for a new replica. Prefers a group with this replica as an initial member, and otherwise joins
    /// an existing group. If no voter has a group, the voter with the lowest id creates a group of all voters.
    ///
    /// Only one voter creates the group, because two voters might list different replicas. For example, a third voter
    /// may lose its disk and return as another replica. The nodes would then be in two groups forever.
    pub(super) fn form_group(&mut self, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        let (Some(boot), ReplicaPhase::Running(replica)) = (&self.boot, &mut self.phase) else { return Ok(()) };
        if replica.state.is_some() {
            return Ok(());
        }
        let groups: Vec<&InitialMembers> = self.hellos.values().filter_map(|hello| hello.founders.as_ref()).collect();
        if let Some(founders) = groups.iter().find(|founders| founders.has(replica.id)) {
            let founders = (*founders).clone();
            return self.start_group(founders, cx);
        }
        if !groups.is_empty() {
            if replica.engine.is_none() {
                replica.engine =
                    Some(Engine::new(replica.id, replica.seed, replica.hard, SnapshotMeta::default(), &[])?);
            }
            return Ok(());
        }
        let configured = |node| cx.members().get(node).is_some_and(|peer| peer.role == PeerRole::Voter);
        let met = || self.hellos.iter().filter(|(node, _)| configured(**node));
        let founds = met().all(|(node, _)| cx.me().node < *node);
        if founds && boot.voter && met().count() + 1 == boot.voters && replica.engine.is_none() {
            let mut members: Vec<GroupMember> =
                met().map(|(node, hello)| GroupMember { replica: hello.replica, node: *node }).collect();
            members.push(GroupMember { replica: replica.id, node: cx.me().node });
            let founders = InitialMembers::new(members);
            if !founders.is_sound() {
                self.unusable("two nodes have the same data directory, or there are too many voters".into(), cx);
                return Ok(());
            }
            return self.start_group(founders, cx);
        }
        Ok(())
    }

    /// Starts as an initial member. Writes the group's empty snapshot first.
    pub(super) fn start_group(&mut self, founders: InitialMembers, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        let state = ReplicatedState::founded(founders.clone(), &self.config.machines);
        #[cfg(feature = "lab")]
        let state = state.apply_twice(planted!(self.config.mutant, ApplyTwice));
        let Some(replica) = self.running() else { return Ok(()) };
        let meta = founders.meta();
        let hard = replica.hard;
        let hard = if hard.term == 0 {
            DurableState { term: 1, vote: 0, commit: 1 }
        } else {
            DurableState { commit: 1, ..hard }
        };
        let bytes = super::snapshot::encode(&meta, &(state.snapshot().0)());
        replica.following.write_snapshot(meta.clone(), bytes, AfterSnapshot::Begin, false, cx);
        replica.wal.hold();
        replica.engine = Some(Engine::new(replica.id, replica.seed, hard, meta, &[])?);
        replica.state = Some(state);
        self.send_hello(None, cx);
        Ok(())
    }
}
