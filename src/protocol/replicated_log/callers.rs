//! The open requests of this node. Requests may arrive before the log is loaded, and outlive a disabled replica.

use super::calls::{Propose, ProposeDated, ReadDate};
use super::message::{ProposalReply, Room};
use super::proposals::{Proposal, Proposals, Proposer};
use super::reads::Reads;
use super::reconfiguration::Reconfigurations;
use super::signal::Host;
use super::state::ReplicatedState;
use super::{NAME, fence};
use crate::base::codec::Batch;
use crate::base::error::CallError;
use crate::base::error::texts::{NO_LEADER, NO_ROOM, OWN_DISK_FULL, REPLY_LOST};
use crate::base::id::Kind;
use crate::base::time::Time;
use crate::component::{Context, FailureReason, Reply, Target};
use crate::protocol::delivery::progress::DeliveryProgress;
use std::collections::VecDeque;

/// One queue for each kind of request. The component owns them, and lends them to the replica.
#[derive(Default)]
pub(super) struct Callers {
    pub(super) proposals: Proposals,
    pub(super) broadcasts: Broadcasts,
    pub(super) reads: Reads,
    pub(super) dated: DatedCalls,
    pub(super) reconfigurations: Reconfigurations,
}

type Outcome = Result<ProposalReply, CallError>;

impl Callers {
    /// Answers the proposal `number`, which this replica has applied.
    pub(super) fn settle(&mut self, number: u64, outcome: Outcome, cx: &mut Context<'_, impl Host>) {
        if let Some(proposal) = self.proposals.settle(number, cx.now()) {
            self.answer(proposal, outcome, cx);
        }
    }

    /// Answers the proposals up to `number`, whose entries a snapshot has replaced.
    pub(super) fn settle_unseen(&mut self, number: u64, cx: &mut Context<'_, impl Host>) {
        for proposal in self.proposals.settle_through(number, cx.now()) {
            self.answer(proposal, Err(CallError::Failed(REPLY_LOST.into())), cx);
        }
    }

    fn answer(&mut self, proposal: Proposal, outcome: Outcome, cx: &mut Context<'_, impl Host>) {
        match proposal.proposer {
            Proposer::Call(reply, _) => reply.send(outcome, cx),
            Proposer::Broadcast => self.broadcasts.done(&proposal),
            Proposer::Gone => {}
        }
    }

    /// Holds back or refuses the commands that add data, if the voters lack disk space.
    pub(super) fn screen(&mut self, room: Room, state: &ReplicatedState, cx: &mut Context<'_, impl Host>) {
        let needs_room = |proposal: &Proposal| {
            let command = fence::unwrap(proposal.channel, &proposal.body);
            // The retry of a write that was already applied must get its stored outcome, and not "not done".
            proposal.key.is_none_or(|key| state.outcome(key.key).is_none())
                && command
                    .is_some_and(|(_, channel, body)| state.machine(channel).is_some_and(|it| it.needs_room(body)))
        };
        for reply in self.proposals.screen(room, cx.now(), needs_room) {
            reply.send(Err(CallError::Refused(NO_ROOM.into())), cx);
        }
    }

    /// Refuses all new commands because this node's disk is full. The replica can append no entries, so it would never
    /// learn their outcomes.
    pub(super) fn refuse_commands(&mut self, cx: &mut Context<'_, impl Host>) {
        for reply in self.proposals.screen(Room::None, cx.now(), |_| true) {
            reply.send(Err(CallError::Refused(OWN_DISK_FULL.into())), cx);
        }
    }

    /// Fails the proposals whose deadline has passed while writes wait for a higher cluster level. Those that were
    /// never sent are refused with the reason `why`; the others time out.
    pub(super) fn expire_held_writes(&mut self, why: &str, cx: &mut Context<'_, impl Host>) {
        for (reply, timeout, not_done) in self.proposals.overdue(cx.now()) {
            reply.send(Err(if not_done { CallError::Refused(why.into()) } else { CallError::TimedOut(timeout) }), cx);
        }
    }

    /// Answers the calls whose deadline has passed. `conflict` is a known reason for which there may be no leader.
    pub(super) fn expire(&mut self, is_loading: bool, conflict: Option<&str>, cx: &mut Context<'_, impl Host>) {
        for (reply, timeout) in self.reads.overdue(cx.now()) {
            reply.send(Err(if is_loading { CallError::NotReady } else { CallError::TimedOut(timeout) }), cx);
        }
        let why = conflict.unwrap_or("is a majority of the voters up?");
        self.dated.expire(why, cx);
        for (reply, timeout, not_done) in self.proposals.overdue(cx.now()) {
            let error = match not_done {
                // The call has used up its time before it reached the log.
                true if timeout.is_zero() => CallError::Refused(format!("{NO_LEADER} in time: {why}")),
                true => CallError::Refused(format!("{NO_LEADER} within {timeout:?}: {why}")),
                false => CallError::TimedOut(timeout),
            };
            reply.send(Err(error), cx);
        }
        for (reply, timeout) in self.reconfigurations.overdue(cx.now()) {
            reply.send(Err(CallError::TimedOut(timeout)), cx);
        }
    }
}

/// Counts the total-order broadcasts of this node's components, and reports their progress to them.
#[derive(Default)]
pub(super) struct Broadcasts {
    receipts: DeliveryProgress,
    is_disabled: bool,
}

impl Broadcasts {
    /// Takes a batch of the component `from`, and adds it to the `proposals`.
    pub(super) fn request(&mut self, from: Kind, target: Target, batch: &Batch, proposals: &mut Proposals) {
        let (messages, body) = (batch.count(), batch.run().clone());
        let first = self.receipts.requested(from, target, messages);
        if target != Target::All || self.is_disabled {
            let why = if target == Target::All { FailureReason::NotAVoter } else { FailureReason::Target };
            return self.receipts.failed((from, target), first, messages, body.len() as u64, why);
        }
        proposals.add_broadcast(Proposal { proposer: Proposer::Broadcast, key: None, channel: from, messages, body });
    }

    /// Counts a broadcast that this replica has applied.
    pub(super) fn done(&mut self, proposal: &Proposal) {
        self.receipts.delivered(proposal.channel, Target::All, proposal.messages);
        self.receipts.stable(proposal.channel, Target::All, proposal.messages, proposal.body.len() as u64);
    }

    /// Refuses all later broadcasts, and gives up those among the `proposals`. The other nodes may still deliver them.
    pub(super) fn disable(&mut self, proposals: &Proposals) {
        if !std::mem::replace(&mut self.is_disabled, true) {
            for open in proposals.broadcasts() {
                self.receipts.lost((open.channel, Target::All), open.messages, open.body.len() as u64, false);
            }
        }
    }

    /// Tells each component whose progress has changed.
    pub(super) fn report(&mut self, cx: &mut Context<'_, impl Host>) {
        self.receipts.drain(Kind::of(NAME), |channel, progress| cx.progress(channel, progress));
    }
}

/// The memory of a [`DatedCall`], without its command.
const CALL_BYTES: u64 = 256;

pub(super) enum DatedCall {
    Read(Reply<ReadDate>),
    Propose(ProposeDated, Reply<Propose>),
}

impl DatedCall {
    fn bytes(&self) -> u64 {
        CALL_BYTES + if let DatedCall::Propose(call, _) = self { call.bytes } else { 0 }
    }

    fn deadline(&self) -> Time {
        match self {
            DatedCall::Read(reply) => reply.deadline(),
            DatedCall::Propose(_, reply) => reply.deadline(),
        }
    }

    pub(super) fn refuse(self, error: CallError, cx: &mut Context<'_, impl Host>) {
        match self {
            DatedCall::Read(reply) => reply.send(Err(error), cx),
            DatedCall::Propose(_, reply) => reply.send(Err(error), cx),
        }
    }
}

/// The calls that need the [cluster's time](super::cluster_time). They wait in their order of arrival while it is
/// unknown.
#[derive(Default)]
pub(super) struct DatedCalls {
    waiting: VecDeque<DatedCall>,
    bytes: u64,
    refused: u64,
}

impl DatedCalls {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn add(&mut self, call: DatedCall, bytes_max: u64, cx: &mut Context<'_, impl Host>) {
        if self.bytes > bytes_max {
            self.refused += 1;
            let why = format!("{} calls wait for the cluster's time", self.waiting.len());
            return call.refuse(CallError::Overloaded(why), cx);
        }
        self.bytes += call.bytes();
        self.waiting.push_back(call);
    }

    /// Returns the number of calls that have found the queue full.
    pub(super) fn refused(&self) -> u64 {
        self.refused
    }

    pub(super) fn take(&mut self) -> Option<DatedCall> {
        self.waiting.pop_front().inspect(|call| self.bytes -= call.bytes())
    }

    /// Refuses the calls whose deadline has passed. `why` is the likely cause.
    pub(super) fn expire(&mut self, why: &str, cx: &mut Context<'_, impl Host>) {
        self.bytes = 0;
        for call in std::mem::take(&mut self.waiting) {
            match call.deadline() <= cx.now() {
                true => call.refuse(CallError::Refused(format!("{NO_LEADER} in time: {why}")), cx),
                false => self.add(call, u64::MAX, cx),
            }
        }
    }
}
