//! Applies committed entries to the replicated state, delivers broadcasts, and answers proposers.

use super::callers::Callers;
use super::config::Config;
use super::engine::Engine;
use super::entry::EntryHeader;
use super::level::take_mark;
use super::members::ConfChange;
use super::message::ProposalReply;
use super::signal::{Halt, Host};
use super::state::{ApplyOutcome, ReplicatedState, undecodable};
use super::state_machine::LogId;
use super::wire::{EntryKind, WireEntry};
use crate::component::{Context, DeliveredBatch, Timestamps};
use crate::error::{CallError, Fault};
use crate::id::{Kind, MessageId};
use bytes::Bytes;
use std::collections::VecDeque;

/// The only machine that changes the replicated state.
pub(super) struct Applier {
    config: Config,
    /// `None` until the replica is a member of a group.
    state: Option<ReplicatedState>,
    committed: VecDeque<WireEntry>,
    /// Bytes of delivered broadcasts that their components have not handled yet.
    unhandled_bytes: u64,
    /// Version of the last published voter set.
    published_voters: u64,
}

impl Applier {
    pub(super) fn new(config: Config) -> Self {
        Applier { config, state: None, committed: VecDeque::new(), unhandled_bytes: 0, published_voters: 0 }
    }

    pub(super) fn state(&self) -> Option<&ReplicatedState> {
        self.state.as_ref()
    }

    /// Continues from the state of a snapshot, which includes all waiting entries.
    pub(super) fn replace(&mut self, state: ReplicatedState) {
        self.committed.clear();
        self.state = Some(state);
    }

    pub(super) fn commit(&mut self, entries: Vec<WireEntry>) {
        self.committed.extend(entries);
    }

    pub(super) fn consumed(&mut self, bytes: u64) {
        self.unhandled_bytes = self.unhandled_bytes.saturating_sub(bytes);
    }

    /// Removes the next committed entry, as long as the consumers of broadcasts keep up.
    pub(super) fn next_entry(&mut self) -> Option<WireEntry> {
        self.committed.pop_front_if(|_| self.unhandled_bytes < self.config.unhandled_bytes_max)
    }

    /// Applies an entry. Returns its outcome for [`Self::hand_over`], and the new state.
    pub(super) fn apply(
        &mut self,
        entry: &WireEntry,
        engine: &mut Engine,
        cx: &mut Context<'_, impl Host>,
    ) -> Result<(ApplyOutcome, &ReplicatedState), Halt> {
        let state = self.state.as_mut().ok_or_else(|| Fault::Broken("the engine commits without a state".into()))?;
        let mut outcome = ApplyOutcome::Own;
        match entry.kind {
            EntryKind::Normal if entry.payload.is_empty() => state.applied = entry.index,
            EntryKind::Normal => {
                outcome = state
                    .apply(LogId { index: entry.index, term: entry.term }, &entry.payload)
                    .map_err(Halt::Disabled)?
            }
            EntryKind::Change => {
                let (level, mark) = take_mark(&entry.payload);
                let change = postcard::from_bytes::<ConfChange>(&entry.payload[mark..]).ok();
                // The engine's own change, which leaves a joint configuration, is empty.
                if change.is_none() && !entry.payload.is_empty() || level > state.rules().level {
                    return Err(Halt::Disabled(undecodable(entry.index)));
                }
                state.change(entry.index, change.as_ref(), engine.apply_change(change.as_ref())?);
                // Subscribers must see every set, also if the next entry changes the voters again.
                publish_voters(state, &mut self.published_voters, cx);
            }
        }
        Ok((outcome, state))
    }

    /// Delivers an applied broadcast, and answers the caller if this incarnation has proposed the entry.
    pub(super) fn hand_over(
        &mut self,
        entry: &WireEntry,
        outcome: ApplyOutcome,
        callers: &mut Callers,
        cx: &mut Context<'_, impl Host>,
    ) {
        let synced = self.state.as_ref().map_or(0, |state| state.conf.voters.len() / 2 + 1);
        let answer = match outcome {
            ApplyOutcome::Replied(LogId { term, index }, reply) => {
                Some(Ok(ProposalReply { term, index, synced, reply }))
            }
            ApplyOutcome::Deliver(head, batch) => {
                self.unhandled_bytes += batch.run().len() as u64;
                let via = Kind::of(super::NAME);
                let id = MessageId { origin: head.origin, delivery: via, batch: head.number, index: 0 };
                cx.deliver(head.channel, DeliveredBatch { id, via, stamp: Timestamps::default(), batch });
                Some(Ok(ProposalReply { term: entry.term, index: entry.index, synced, reply: Bytes::new() }))
            }
            ApplyOutcome::Refused(why) => Some(Err(CallError::Refused(why.text().into()))),
            ApplyOutcome::Skipped => None,
            ApplyOutcome::Own | ApplyOutcome::Junk => return,
        };
        let Some((head, _)) = EntryHeader::decode(&entry.payload).filter(|(head, _)| head.origin == cx.me()) else {
            return;
        };
        match answer {
            Some(answer) => callers.settle(head.number, answer, cx),
            // The entry was applied before, or it overtook an earlier proposal of this node.
            // Sending all open proposals again, in order, is safe.
            None => callers.proposals.again(),
        }
    }

    /// Publishes the voter set if it has changed.
    pub(super) fn publish_voters(&mut self, cx: &mut Context<'_, impl Host>) {
        if let Some(state) = &self.state {
            publish_voters(state, &mut self.published_voters, cx);
        }
    }
}

fn publish_voters(state: &ReplicatedState, published: &mut u64, cx: &mut Context<'_, impl Host>) {
    if state.seats.version > *published {
        *published = state.seats.version;
        cx.publish(state.seats.list());
    }
}
