//! Broadcasts and reconfiguration requests of this node, and what happens at each tick.

use super::component::{NAME, ReplicaPhase, ReplicatedLog, Timer};
use super::engine::Engine;
use super::members::{GroupMember, ReplicaHello};
use super::message::{LogMessage, Message, ReplicaStatus};
use super::proposals::{Proposal, Proposer};
use super::reconfiguration::{PendingReconfig, ReconfigRequest};
use crate::codec::Batch;
use crate::component::{Context, FailureReason, Lane, Target, To};
use crate::error::CallError;
use crate::id::{Kind, NodeId};

/// Ticks between two rounds of repeated requests. Different from the ticks between two quorum checks, because the engine
/// has just forgotten which replicas answered then.
pub(super) const TICKS_PER_ROUND: u64 = 17;
/// Ticks after which writes are tried again for which the disk had no room: 1 s.
const WRITE_AGAIN_TICKS: u64 = 40;

/// How far one component's broadcasts have come.
#[derive(Default)]
pub(super) struct BroadcastProgress {
    pub(super) requested: u64,
    pub(super) done: u64,
    pub(super) released_bytes: u64,
    pub(super) failed: Option<crate::component::FailedRange>,
    pub(super) dirty: bool,
}

impl ReplicatedLog {
    /// Looks up the replica id of `node`. The outer option is `None` while this replica has no group.
    pub(super) fn replica_of(&self, node: NodeId) -> Option<Option<u64>> {
        let ReplicaPhase::Running(replica) = &self.phase else { return None };
        let members = &replica.state.as_ref()?.members;
        Some(members.iter().find(|(_, it)| **it == node).map(|(id, _)| *id))
    }

    /// Sends the pending reconfiguration requests to all members. A leader also handles them locally.
    pub(super) fn resend_requests(&mut self, cx: &mut Context<'_, Self>) {
        let me = cx.me().node;
        let ReplicaPhase::Running(replica) = &mut self.phase else { return };
        let leader = replica.leader(me);
        if let Some(state) = &replica.state {
            self.wishes.retain(|asked| {
                let so = asked.wish.is_true(state, leader);
                if so {
                    asked.reply.clone().send(Ok(()), cx);
                }
                !so
            });
        }
        let join = ReconfigRequest::Join(GroupMember { replica: replica.id, node: me });
        let outside = (replica.engine.is_some() && replica.state.is_none()).then_some(join);
        for wish in self.wishes.iter().map(|asked| asked.wish).chain(outside) {
            if replica.engine.as_ref().is_some_and(Engine::leads) {
                replica.apply_reconfiguration(&wish);
            }
            // Send to all members, because this node may not know the current leader.
            for incarnation in cx.members().possible_voters() {
                if let Some(group) = self.hellos.get(&incarnation.node).and_then(ReplicaHello::group) {
                    cx.send(To::Incarnation(incarnation), Lane::Control, &Message(LogMessage::Wish(group, wish)));
                }
            }
        }
        replica.promote();
    }

    /// A component's broadcast.
    pub(super) fn request(&mut self, from: Kind, target: Target, batch: Batch, cx: &mut Context<'_, Self>) {
        let (messages, bytes) = (batch.count(), batch.run().clone());
        let broadcasts = self.broadcasts.entry(from).or_default();
        let first = broadcasts.requested + 1;
        if target != Target::All {
            // The log only broadcasts to all nodes. Other targets always fail, and are counted separately.
            let last = u64::from(messages);
            let failed = crate::component::FailedRange { first: 1, last, why: FailureReason::Target };
            let released_bytes = bytes.len() as u64;
            let progress = crate::component::Progress {
                via: Kind::of(NAME),
                target,
                delivered: last,
                stable: last,
                released_bytes,
                failed: Some(failed),
            };
            return cx.progress(from, progress);
        }
        broadcasts.requested += u64::from(messages);
        let asker = Proposer::Broadcast;
        let proposal = Proposal { asker, key: None, channel: from, messages, body: bytes };
        // the requester's own window bounds it
        if matches!(self.phase, ReplicaPhase::Unusable(_)) || self.proposals.add(proposal, u64::MAX).is_err() {
            broadcasts.fail(first, FailureReason::NotAVoter);
        }
    }

    pub(super) fn tick(&mut self, cx: &mut Context<'_, Self>) {
        cx.set_timer(Timer::Tick, self.config.tick);
        self.ticks += 1;
        if let ReplicaPhase::Running(replica) = &mut self.phase
            && let Some(engine) = &mut replica.engine
        {
            engine.tick();
        }
        let loads = matches!(self.phase, ReplicaPhase::Idle | ReplicaPhase::Loading(_) | ReplicaPhase::Making(..));
        for (reply, timeout) in self.reads().overdue(cx.now()) {
            reply.send(Err(if loads { CallError::NotReady } else { CallError::TimedOut(timeout) }), cx);
        }
        for (reply, timeout, not_done) in self.proposals.overdue(cx.now()) {
            let error = match not_done {
                true => CallError::Refused(format!("no leader within {timeout:?}: is a majority of the voters up?")),
                false => CallError::TimedOut(timeout),
            };
            reply.send(Err(error), cx);
        }
        let now = cx.now();
        for PendingReconfig { reply, timeout, .. } in self.wishes.extract_if(.., |asked| asked.reply.deadline() <= now)
        {
            reply.send(Err(CallError::TimedOut(timeout)), cx);
        }
        if self.ticks.is_multiple_of(TICKS_PER_ROUND) {
            self.resend_requests(cx);
            self.request_hellos(cx);
            self.send_clock(cx);
            if let ReplicaPhase::Running(replica) = &mut self.phase {
                replica.count_period(cx.me(), now);
            }
        }
        if self.ticks.is_multiple_of(WRITE_AGAIN_TICKS) {
            self.write_again(cx);
        }
    }

    pub(super) fn status(&self) -> ReplicaStatus {
        let ReplicaPhase::Running(replica) = &self.phase else {
            let unusable = match &self.phase {
                ReplicaPhase::Unusable(why) => Some(why.clone()),
                _ => None,
            };
            return ReplicaStatus { unusable, ..ReplicaStatus::default() };
        };
        replica.status()
    }
}

impl BroadcastProgress {
    fn fail(&mut self, first: u64, why: FailureReason) {
        self.failed = Some(crate::component::FailedRange { first, last: self.requested, why });
        self.done = self.requested;
        self.dirty = true;
    }
}
