//! The open requests of this node. Requests may arrive before the log is loaded, and outlive a disabled replica.

use super::broadcasts::Broadcasts;
use super::dates::DatedCalls;
use super::fence;
use super::message::{ProposalReply, Room};
use super::proposals::{Proposal, Proposals, Proposer};
use super::reads::Reads;
use super::reconfiguration::Reconfigurations;
use super::signal::Host;
use super::state::ReplicatedState;
use crate::base::error::CallError;
use crate::base::error::texts::{NO_LEADER, NO_ROOM, OWN_DISK_FULL, REPLY_LOST};
use crate::component::Context;

/// One machine for each kind of request. The component lends them to the replica.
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
        match proposal.asker {
            Proposer::Call(reply, _) => reply.send(outcome, cx),
            Proposer::Broadcast => self.broadcasts.done(&proposal),
            Proposer::Gone => {}
        }
    }

    /// Holds or refuses the commands that need more `room` than the voters have.
    pub(super) fn screen(&mut self, room: Room, state: &ReplicatedState, cx: &mut Context<'_, impl Host>) {
        let needs_room = |proposal: &Proposal| {
            let command = fence::unwrap(proposal.channel, &proposal.body);
            // The repetition of a write that is done must get its outcome, and not "not done".
            proposal.key.is_none_or(|key| state.outcome(key.key).is_none())
                && command
                    .is_some_and(|(_, channel, body)| state.machine(channel).is_some_and(|it| it.needs_room(body)))
        };
        for reply in self.proposals.screen(room, cx.now(), needs_room) {
            reply.send(Err(CallError::Refused(NO_ROOM.into())), cx);
        }
    }

    /// Refuses the new commands of a replica that stores no entries, and so would never learn their outcomes.
    pub(super) fn refuse_commands(&mut self, cx: &mut Context<'_, impl Host>) {
        for reply in self.proposals.screen(Room::None, cx.now(), |_| true) {
            reply.send(Err(CallError::Refused(OWN_DISK_FULL.into())), cx);
        }
    }

    /// Answers the proposals whose deadline has passed while they waited for a higher level, because of `why`.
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
