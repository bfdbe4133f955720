//! Applies committed entries, delivers broadcasts, and answers callers.

use super::apply_state::HASH_EVERY;
use super::background::BackgroundJob;
use super::component::{ReplicaPhase, ReplicatedLog};
use super::entry::EntryHeader;
use super::event::LogApplied;
use super::members::ConfChange;
use super::message::{LogMessage, Message, ProposalReply, QueryReply};
use super::proposals::{Proposal, Proposer};
use super::reads::{Attempt, ReadRequest};
use super::state::ApplyOutcome;
use super::state_machine::QueryOutcome;
use super::wire::{EntryKind, WireEntry};
use crate::component::{Context, DeliveredBatch, Lane, Timestamps, To};
use crate::error::{CallError, Fault};
use crate::id::{Kind, MessageId};
use bytes::Bytes;

type Cx<'a, 'b> = &'a mut Context<'b, ReplicatedLog>;

impl ReplicatedLog {
    /// Applies committed entries, as long as the consumers keep up.
    pub(super) fn apply(&mut self, cx: Cx<'_, '_>) -> Result<bool, Fault> {
        let mut moved = false;
        while self.unhandled < self.config.unhandled_bytes_max
            && let ReplicaPhase::Running(replica) = &mut self.phase
            && let Some(entry) = replica.following.committed.pop_front()
        {
            self.apply_one(entry, cx)?;
            moved = true;
        }
        if let (true, ReplicaPhase::Running(replica)) = (moved, &mut self.phase)
            && let (Some(engine), Some(state)) = (&mut replica.engine, &replica.state)
        {
            engine.applied(state.applied);
        }
        self.snapshot_if_due(cx);
        Ok(moved)
    }

    pub(super) fn apply_one(&mut self, entry: WireEntry, cx: Cx<'_, '_>) -> Result<(), Fault> {
        let traced = self.config.traced;
        let ReplicaPhase::Running(replica) = &mut self.phase else { return Ok(()) };
        let (Some(engine), Some(state)) = (&mut replica.engine, &mut replica.state) else {
            return Err(Fault::Broken("the engine commits without a state".into()));
        };
        let at = super::LogId { index: entry.index, term: entry.term };
        replica.following.applied_bytes += entry.payload.len() as u64 + 64;
        let mut applied = ApplyOutcome::Junk;
        match entry.kind {
            EntryKind::Normal if entry.payload.is_empty() => state.applied = entry.index,
            EntryKind::Normal => applied = state.apply(at, &entry.payload),
            EntryKind::Change => {
                let change =
                    match entry.payload.is_empty() {
                        true => None,
                        false => Some(postcard::from_bytes::<ConfChange>(&entry.payload).map_err(|_| {
                            Fault::Broken("a committed change of the membership does not decode".into())
                        })?),
                    };
                let conf = engine.apply_change(change.as_ref())?;
                state.change(entry.index, change.as_ref(), conf);
                replica.following.publish_voter_set(&state.seats, cx);
            }
        }
        if let Some(why) = state.failure() {
            self.unusable(why.into(), cx);
            return Ok(());
        }
        if traced {
            let hard = (replica.rounds.durable.term, engine.commit());
            let (index, term, state) = (entry.index, entry.term, state.hash());
            cx.publish(LogApplied { index, term, entry: crc32c::crc32c(&entry.payload), state, hard });
        }
        if entry.index.is_multiple_of(HASH_EVERY) {
            let (index, hash, group) = (entry.index, state.hash(), state.founders.group());
            replica.following.record_hash(replica.id, index, hash);
            for incarnation in state.members.keys().filter_map(|id| self.incarnations.get(id)) {
                cx.send(
                    To::Incarnation(*incarnation),
                    Lane::Control,
                    &Message(LogMessage::Hash { group, index, hash }),
                );
            }
        }
        let synced = state.conf.voters.len() / 2 + 1;
        let (removed, origin) = (!state.conf.has(replica.id), EntryHeader::decode(&entry.payload));
        let mine = origin.filter(|(head, _)| entry.kind == EntryKind::Normal && head.origin == cx.me());
        match applied {
            ApplyOutcome::Replied(first, reply) => {
                let done = ProposalReply { term: first.term, index: first.index, synced, reply };
                if let Some(proposal) = mine.and_then(|(head, _)| self.proposals.settle(head.number, cx.now())) {
                    self.settled(proposal, Ok(done), cx);
                }
            }
            ApplyOutcome::Deliver(head, batch) => {
                self.unhandled += batch.run().len() as u64;
                let via = Kind::of(super::NAME);
                let id = MessageId { origin: head.origin, delivery: via, batch: head.number, index: 0 };
                cx.deliver(head.channel, DeliveredBatch { id, via, stamp: Timestamps::default(), batch });
                let done = ProposalReply { term: at.term, index: at.index, synced, reply: Bytes::new() };
                if let Some(proposal) = mine.and_then(|(head, _)| self.proposals.settle(head.number, cx.now())) {
                    self.settled(proposal, Ok(done), cx);
                }
            }
            ApplyOutcome::Refused(why) => {
                if let Some(proposal) = mine.and_then(|(head, _)| self.proposals.settle(head.number, cx.now())) {
                    self.settled(proposal, Err(CallError::Refused(why.text().into())), cx);
                }
            }
            // The entry was skipped: it was applied before, or it overtook an earlier proposal of
            // this node. Sending all open proposals again, in order, is safe.
            ApplyOutcome::Skipped if mine.is_some() => self.proposals.again(),
            ApplyOutcome::Skipped | ApplyOutcome::Own | ApplyOutcome::Junk => {}
        }
        if removed {
            self.unusable(super::component::REMOVED.into(), cx);
        }
        Ok(())
    }

    pub(super) fn settled(&mut self, proposal: Proposal, outcome: Result<ProposalReply, CallError>, cx: Cx<'_, '_>) {
        let broadcasts = self.broadcasts.entry(proposal.channel);
        match proposal.asker {
            Proposer::Call(reply, _) => reply.send(outcome, cx),
            Proposer::Gone => {}
            Proposer::Broadcast => {
                let broadcasts = broadcasts.or_default();
                broadcasts.done += u64::from(proposal.messages);
                broadcasts.released_bytes += proposal.body.len() as u64;
                broadcasts.dirty = true;
            }
        }
    }

    /// Answers the reads whose index is applied.
    pub(super) fn answer_reads(&mut self, cx: Cx<'_, '_>) {
        let ReplicaPhase::Running(replica) = &mut self.phase else { return };
        let Some(state) = &replica.state else { return };
        let (applied, elsewhere) = (state.applied, &mut replica.elsewhere);
        replica.reads.answer(applied, |what, is_long, reply| {
            if is_long && !elsewhere.has_room() {
                return Attempt::NoRoom; // without planning the query again
            }
            let queried = match what {
                ReadRequest::Outcome(key) => {
                    QueryOutcome::Now(state.outcome(*key).map_or(Bytes::new(), |(at, reply)| {
                        let mut bytes = [at.term.to_le_bytes(), at.index.to_le_bytes()].concat();
                        bytes.extend_from_slice(&reply);
                        bytes.into()
                    }))
                }
                ReadRequest::Query(channel, query) => match state.query(*channel, query) {
                    Some(queried) => queried,
                    None => {
                        let why = "no state machine of this log has that channel".into();
                        reply.clone().send(Err(CallError::Refused(why)), cx);
                        return Attempt::Answered;
                    }
                },
            };
            match queried {
                QueryOutcome::Now(answer) => reply.clone().send(Ok(QueryReply { applied, reply: answer }), cx),
                QueryOutcome::Later(_) if !elsewhere.has_room() => return Attempt::NoRoom,
                QueryOutcome::Later(work) => elsewhere.take(reply.clone(), applied, BackgroundJob(work), cx),
                QueryOutcome::NotYet => return Attempt::NotYet,
            }
            Attempt::Answered
        });
    }
}
