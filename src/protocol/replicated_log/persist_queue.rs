//! Writes and sends the output of each engine round. Messages that depend on a write wait until it is durable.

use super::apply_state::AfterSnapshot;
use super::component::{ReplicaPhase, ReplicatedLog};
use super::engine::{DurableState, EngineReady};
use super::event::{EntriesSkipped, LogVote, SnapshotInstalled};
use super::message::{LogMessage, Message};
use super::record::WalRecord;
use super::snapshot::SnapshotMeta;
use super::snapshot_transfer::{self};
use super::wire::WireMessage;
use crate::component::{Context, Lane, StreamOp, To};
use crate::error::{CallError, Fault};
use std::collections::VecDeque;

/// A round of the engine, with the messages that wait for its sync.
pub(super) struct UnsyncedReady {
    number: u64,
    wanted: u64,
    messages: Vec<WireMessage>,
    /// The index of the snapshot that this round installs.
    installs: Option<u64>,
    hard: Option<DurableState>,
}

/// Rounds that wait for the disk, in order.
pub(super) struct PersistQueue {
    pub(super) waiting: VecDeque<UnsyncedReady>,
    /// The newest durable hard state. A restart recovers at least this state.
    pub(super) durable: DurableState,
}

impl PersistQueue {
    /// Creates a queue whose rounds wait for the records that are written at startup.
    pub(super) fn new(wanted: u64, hard: DurableState) -> Self {
        let first = UnsyncedReady { number: 0, wanted, messages: Vec::new(), installs: None, hard: Some(hard) };
        PersistQueue { waiting: [first].into(), durable: DurableState::default() }
    }
}

type Cx<'a, 'b> = &'a mut Context<'b, ReplicatedLog>;

impl ReplicatedLog {
    pub(super) fn work(&mut self, work: EngineReady, cx: Cx<'_, '_>) -> Result<(), Fault> {
        let EngineReady { number, messages, messages_after_sync, entries, hard, install, must_sync, committed, reads } =
            work;
        self.outgoing.extend(messages);
        if let Some(hard) = hard
            && let Some(replica) = self.running()
        {
            replica.hard = hard;
        }
        let installs = install.as_ref().map(|meta| meta.index);
        if let Some(meta) = install {
            self.install(meta, cx)?;
        }
        let forgets = planted!(self.config.mutant, VoteNotPersisted);
        let ReplicaPhase::Running(replica) = &mut self.phase else { return Ok(()) };
        if let Some(hard) = hard {
            let hard = if forgets { DurableState { vote: 0, ..hard } } else { hard };
            replica.wal.push(WalRecord::Hard(hard), must_sync && entries.is_empty());
        }
        let last = entries.len();
        for (at, entry) in entries.into_iter().enumerate() {
            replica.wal.push(WalRecord::Entry(entry), at + 1 == last);
        }
        let wanted = replica.wal.wanted();
        replica.rounds.waiting.push_back(UnsyncedReady {
            number,
            wanted,
            messages: messages_after_sync,
            installs,
            hard,
        });
        replica.following.committed.extend(committed);
        for (context, index) in reads {
            replica.reads.indexed(&context, index);
        }
        Ok(())
    }

    /// Completes the rounds that have become durable. Returns whether there were any.
    pub(super) fn release(&mut self, cx: Cx<'_, '_>) -> bool {
        let believes = planted!(self.config.mutant, SyncDropped);
        let mut moved = false;
        while let ReplicaPhase::Running(replica) = &mut self.phase
            && let Some(engine) = &mut replica.engine
            && let Some(round) =
                replica.rounds.waiting.pop_front_if(|it| believes || it.wanted <= replica.wal.durable())
        {
            engine.persisted(round.number);
            if let Some(hard) = round.hard {
                replica.rounds.durable = hard;
                if self.config.traced {
                    cx.publish(LogVote { term: hard.term, vote: hard.vote });
                }
            }
            if let Some(index) = round.installs {
                engine.applied(index);
            }
            self.outgoing.extend(round.messages);
            moved = true;
        }
        moved
    }

    /// Sends the messages of all rounds in this flush, in order.
    pub(super) fn send(&mut self, cx: Cx<'_, '_>) {
        let messages = std::mem::take(&mut self.outgoing);
        let ReplicaPhase::Running(replica) = &mut self.phase else { return };
        let group = replica.state.as_ref().map(|state| state.founders.group());
        let group = group.or_else(|| self.hellos.values().find_map(super::members::ReplicaHello::group)).unwrap_or(0);
        let covered =
            |(at, message): (usize, &WireMessage)| messages[at + 1..].iter().any(|later| message.is_covered_by(later));
        let covered: Vec<bool> = messages.iter().enumerate().map(covered).collect();
        for (message, _) in messages.into_iter().zip(covered).filter(|(_, covered)| !covered) {
            let to = message.to;
            let incarnation = self.incarnations.get(&to).copied();
            if message.snapshot().is_some() {
                for id in replica.transfers.sending_to(to) {
                    cx.stream(id, StreamOp::Reset("a newer snapshot is sent".into()));
                    replica.transfers.cut(id);
                }
                let current = message.snapshot().map(|meta| meta.index) == Some(replica.following.newest);
                match incarnation.filter(|_| current) {
                    Some(incarnation) => {
                        let id =
                            cx.open_stream(StreamOp::OpenPeer { incarnation, name: snapshot_transfer::NAME.into() });
                        replica.transfers.begin(id, incarnation, to, group, message, replica.following.bytes.clone());
                    }
                    None => replica.snapshot_ended(to, false),
                }
            } else if let Some(incarnation) = incarnation {
                let lane = if message.carries_entries() { Lane::Data } else { Lane::Control };
                cx.send(To::Incarnation(incarnation), lane, &Message(LogMessage::Engine(group, message)));
            }
        }
    }

    /// Replaces the log and the state with a leader's snapshot.
    pub(super) fn install(&mut self, meta: SnapshotMeta, cx: Cx<'_, '_>) -> Result<(), Fault> {
        let (me, now) = (cx.me(), cx.now());
        #[cfg(feature = "lab")]
        let twice = planted!(self.config.mutant, ApplyTwice);
        let ReplicaPhase::Running(replica) = &mut self.phase else { return Ok(()) };
        let arrived = replica.following.arrived.take().filter(|(arrived, ..)| *arrived == meta);
        let Some((meta, bytes, state)) = arrived else {
            return Err(Fault::Broken(format!("the engine took a snapshot at {} that did not arrive", meta.index)));
        };
        #[cfg(feature = "lab")]
        let state = state.apply_twice(twice);
        let (index, hard) = (meta.index, replica.hard);
        replica.following.committed.clear();
        replica.following.applied_bytes = 0;
        replica.following.write_snapshot(meta, bytes, AfterSnapshot::Restart, false, cx);
        replica.wal.forget();
        replica.wal.hold();
        replica.wal.push(WalRecord::Hard(DurableState { commit: index, ..hard }), true);
        let done = state.done(me);
        let outside = replica.state.replace(state).is_none();
        cx.publish(SnapshotInstalled { index });
        cx.publish(EntriesSkipped { through: index });
        for proposal in self.proposals.settle_through(done, now) {
            let lost = CallError::Failed(super::REPLY_LOST.into());
            self.settled(proposal, Err(lost), cx);
        }
        if outside {
            // Other joining replicas accept messages only from known members of the group.
            self.send_hello(None, cx);
        }
        Ok(())
    }
}
