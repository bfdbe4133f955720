//! Checks the sender of each incoming message, and dispatches the message.

use super::{Broadcast, Cx};
use crate::base::id::Incarnation;
use crate::component::PeerRole;
use crate::protocol::delivery::message::{BatchHeader, DeliveryState, Message, StoredBatch};
use crate::protocol::delivery::origin_log::{Insertion, OriginEnd, OriginLog};
use crate::protocol::delivery::voters::{LastState, promised};
use crate::protocol::ordering::causal::OLDER_ENDS_KEPT;
use bytes::Bytes;

/// Number of origin records allowed per member: for its current incarnation, and for ended ones that retire soon.
const ORIGINS_PER_VOTER: usize = 16;
/// Room for further origin records. No origin retires while a voter is silent, and a node in a crash loop adds an
/// origin with each start.
pub(super) const SPARE_ORIGINS: usize = 4096;
const _: () = assert!(2 * SPARE_ORIGINS <= OLDER_ENDS_KEPT, "origins that retire together keep their ends");

impl Broadcast {
    pub(super) fn receive(&mut self, from: Incarnation, message: Message, body: Bytes, cx: Cx<'_, '_>) {
        if let Message::Moved(under) | Message::State(DeliveryState { under, .. }) = &message
            && let Some(slot) =
                self.voters.index_of_node(from.node).filter(|slot| self.voters.slots[*slot].incarnation == Some(from))
        {
            self.moved(slot, *under); // first, because the checks below use the sender's voter entry
        }
        // The checks below may drop this `State`. But its sender has not retired the origins that it lists, so the
        // dependencies of causal broadcasts must keep naming them (see `OldCauses`).
        if let Message::State(state) = &message {
            state.holdings.iter().for_each(|holding| self.old_causes.listed(holding.origin));
        }
        let linked = cx.members().current(from).map(|peer| peer.role);
        match (message, linked) {
            (_, None) => self.dropped.unknown += 1,
            (Message::Data(head), Some(_)) if !self.stores_batches() => self.best_effort_arrived(from, head, body, cx),
            (Message::Pause(paused), Some(_)) => {
                let hold = self.flow_control.is_paused();
                self.best_effort.pause(from, paused, hold, &mut self.receipts);
            }
            (Message::Listen, Some(PeerRole::Observer)) => self.observer_streams.ask(from),
            (Message::FeedAck { bytes }, Some(PeerRole::Observer)) => self.observer_streams.acked(from, bytes),
            (
                message @ (Message::FeedStart(_) | Message::Feed { .. } | Message::FeedEnd { .. }),
                Some(PeerRole::Voter),
            ) if !self.voter => self.receive_from_sync_source(from, message, body, cx),
            (message, Some(PeerRole::Voter | PeerRole::Joiner)) if self.stores_batches() => {
                match self.voters.index_of(from) {
                    _ if self.answers_from_outside() => self.receive_while_leaving(from, message, cx),
                    Some(slot) if self.voter => match self.without_unknown_incarnations(slot, message) {
                        Some(message) => self.receive_from_voter(from, slot, message, body, cx),
                        None => self.dropped.unknown += 1,
                    },
                    _ => self.receive_from_non_voter(from, message),
                }
            }
            _ => self.dropped.unknown += 1,
        }
    }

    fn best_effort_arrived(&mut self, from: Incarnation, head: BatchHeader, body: Bytes, cx: Cx<'_, '_>) {
        // A sender that has started during the pause does not know of it. So check at each batch whether its sender has
        // been asked to pause.
        if self.flow_control.is_paused() {
            self.best_effort.ask_to_pause(from, true, cx);
        }
        match StoredBatch::arrived(&head, body) {
            Some(held) if self.best_effort.admit(from, head.seq, planted!(self.mutant, DropDedupe)) => {
                self.deliver_to_channel(from, head.seq, held, cx)
            }
            Some(_) => self.dropped.duplicates += 1,
            None => self.dropped.malformed += 1,
        }
    }

    /// Handles a message from a node outside of the current voter set. The node may vote in another set,
    /// so the set in its `State` is recorded. Its stored ranges are requested when this node installs that set.
    pub(super) fn receive_from_non_voter(&mut self, from: Incarnation, message: Message) {
        let slot =
            self.voters.index_of_node(from.node).filter(|slot| self.voters.slots[*slot].incarnation == Some(from));
        match (slot, message) {
            (Some(_), Message::Moved(_)) => {}
            (Some(slot), Message::State(DeliveryState { under, joined, round, cold, holdings, .. })) => {
                let deferred = promised(holdings, joined);
                self.voters.slots[slot].last_state = Some(LastState {
                    list: under.list,
                    joined,
                    round,
                    has_left: cold.contains(&from),
                    holdings: Vec::new(),
                    deferred,
                });
            }
            _ => self.dropped.unknown += 1,
        }
    }

    /// Returns whether `incarnation` is known under the current voter set or an earlier one.
    pub(super) fn knows_origin(&self, incarnation: Incarnation) -> bool {
        incarnation.node == self.me.node
            || self.origins.contains_key(&incarnation)
            || self.closed.contains_key(&incarnation)
            || self
                .voters
                .index_of(incarnation)
                .is_some_and(|slot| self.voters.slots[slot].announced_set.seat.is_some())
    }

    /// Removes the references to unknown incarnations from `message`. A peer with a newer voter set may
    /// mention its new members. The peer sends its state again when this node installs that set.
    /// Stored ranges stay, because this node may join before that state arrives.
    fn without_unknown_incarnations(&self, slot: usize, message: Message) -> Option<Message> {
        if !self.voters.is_ahead(slot) {
            return Some(message);
        }
        let known = |incarnation: &Incarnation| self.knows_origin(*incarnation);
        let lacks = |incarnation: &Incarnation, end: u64| {
            self.origins.get(incarnation).is_some_and(|origin| origin.have() < end)
        };
        Some(match message {
            Message::Ack(entries) => {
                Message::Ack(entries.into_iter().filter(|(incarnation, _)| known(incarnation)).collect())
            }
            Message::State(state) => Message::State(DeliveryState {
                closed: state
                    .closed
                    .into_iter()
                    .filter(|(incarnation, end)| known(incarnation) && !lacks(incarnation, *end))
                    .collect(),
                ..state
            }),
            Message::Relay { origin, .. }
            | Message::Report { origin, .. }
            | Message::Closed { origin, .. }
            | Message::Pull { origin, .. }
            | Message::Answer { origin, .. }
                if !known(&origin) =>
            {
                return None;
            }
            message => message,
        })
    }

    fn receive_from_voter(&mut self, from: Incarnation, slot: usize, message: Message, body: Bytes, cx: Cx<'_, '_>) {
        match message {
            Message::Data(head) => {
                // An origin stores its own batches, so sending a batch counts as an acknowledgement. If this node
                // has no room for the batch, that may be the only sign that it lacks one.
                match self.origin_log(from, cx) {
                    Some(origin) if origin.ended.is_none() => {
                        origin.ack(slot, head.seq);
                    }
                    // A batch directly from an ended origin would make this node's report wrong.
                    _ => return self.dropped.unknown += 1,
                }
                self.batch_arrived(from, head, body, cx);
            }
            Message::Relay { origin, head } => self.batch_arrived(origin, head, body, cx),
            Message::Ack(entries) if entries.is_empty() => self.voters.slots[slot].progress.0 += 1,
            Message::Ack(entries) => {
                for (origin, upto) in entries {
                    self.ack_arrived(slot, origin, upto, cx);
                }
            }
            Message::NodeRestarted(incarnation) => {
                self.incarnation_seen(incarnation, cx);
                self.report_unmet(incarnation, cx);
            }
            Message::Join { round } => self.send_state(from, round, cx),
            Message::State(state) => self.state_arrived(from, slot, state, cx),
            Message::Moved(_) => {}
            Message::Report { origin, have, again } => self.report_arrived(from, slot, origin, have, again, cx),
            Message::Closed { origin, end } => self.retired_elsewhere(slot, origin, end, cx),
            Message::Pull { origin, from: first, to } => self.answer_pull(from, origin, first, to, cx),
            Message::Answer { origin, base, upto } => self.pull_answered(from, origin, base, upto, cx),
            _ => self.dropped.unknown += 1,
        }
    }

    /// Returns the record of `incarnation`. Creates a missing record if the origin's batches may still matter.
    pub(super) fn origin_log(&mut self, incarnation: Incarnation, cx: Cx<'_, '_>) -> Option<&mut OriginLog> {
        if !self.origins.contains_key(&incarnation) {
            let closed = self.retired_at(incarnation).is_some();
            let future_me = incarnation.node == self.me.node && incarnation.number > self.me.number;
            let listed = self.voters.list.as_ref().map_or(self.voters.configured, |list| list.seats.len());
            if closed || future_me || incarnation.node.is_client() {
                return None;
            }
            let drops = planted!(self.mutant, DropsOrigins);
            if self.origins.len() + self.old_causes.len()
                >= ORIGINS_PER_VOTER * listed.max(1) + if drops { 0 } else { SPARE_ORIGINS }
            {
                self.has_missed_origin = !drops;
                return None;
            }
            self.origins.insert(incarnation, OriginLog::new(incarnation));
            if let Some(causal) = &mut self.causal {
                causal.open(incarnation);
            }
            let gone = !self.voters.votes(incarnation.node) || self.voters.has_ended(incarnation);
            if incarnation.node == self.me.node || gone || self.precedes_listed(incarnation) {
                self.end_origin(incarnation, cx);
            }
        }
        self.origins.get_mut(&incarnation)
    }

    /// Returns the record of an origin that a peer stores up to `have`.
    /// Reopens a retired origin if `have` exceeds its known last batch.
    pub(super) fn origin_log_up_to(
        &mut self,
        incarnation: Incarnation,
        have: u64,
        cx: Cx<'_, '_>,
    ) -> Option<&mut OriginLog> {
        if let Some(Some(end)) = self.retired_at(incarnation)
            && have > end
            && !self.origins.contains_key(&incarnation)
        {
            let mut origin = OriginLog::new(incarnation);
            origin.skip_to(end);
            origin.ended = Some(OriginEnd { reopened: true, ..OriginEnd::default() });
            self.origins.insert(incarnation, origin);
            if let Some(causal) = &mut self.causal {
                causal.skip(incarnation, end, &mut Vec::new());
            }
            self.end_origin(incarnation, cx);
        }
        self.origin_log(incarnation, cx)
    }

    fn batch_arrived(&mut self, incarnation: Incarnation, head: BatchHeader, body: Bytes, cx: Cx<'_, '_>) {
        if head.seq == 0 {
            self.dropped.malformed += 1;
            return;
        }
        let room_for_next = self.room_for_next(incarnation);
        let Some(origin) = self.origin_log(incarnation, cx) else {
            self.dropped.unknown += 1;
            return;
        };
        if origin.knows(head.seq) {
            self.dropped.duplicates += 1;
            if planted!(self.mutant, DropDedupe)
                && let Some(held) = StoredBatch::arrived(&head, body)
            {
                self.deliver_to_channel(incarnation, head.seq, held, cx);
            }
            return;
        }
        let Some(held) = StoredBatch::arrived(&head, body) else {
            self.dropped.malformed += 1;
            return;
        };
        let copy = planted!(self.mutant, DeliverOnArrival).then(|| held.clone());
        let Some(origin) = self.origins.get_mut(&incarnation) else { return };
        let bytes_max = if head.seq == origin.have() + 1 { room_for_next } else { self.config.origin_bytes_max };
        match origin.arrive(head.seq, held, bytes_max) {
            Insertion::Grown => {
                self.relay_arrival(incarnation, head.seq, cx);
                self.mark_changed(incarnation);
            }
            Insertion::Early => {
                if let Some(copy) = copy {
                    self.delivered_early.insert((incarnation, head.seq));
                    self.deliver_to_channel(incarnation, head.seq, copy, cx);
                }
                self.schedule_repair(cx);
            }
            Insertion::Dropped => {
                self.dropped.no_room += 1;
                self.schedule_repair(cx);
            }
            Insertion::Duplicate => self.dropped.duplicates += 1,
        }
    }

    /// Records that the voter `slot` stores the batches of `origin` up to `upto`.
    pub(super) fn ack_arrived(&mut self, slot: usize, origin: Incarnation, upto: u64, cx: Cx<'_, '_>) {
        let Some(record) = self.origin_log_up_to(origin, upto, cx) else {
            if let Some(from) = self.voters.slots[slot].incarnation {
                self.send_end_if_retired(from, origin, cx);
            }
            return;
        };
        let lacking = upto > record.have();
        if record.ack(slot, upto) {
            self.voters.slots[slot].progress.0 += 1;
            self.mark_changed(origin);
            if lacking {
                self.schedule_repair(cx);
            }
        }
    }

    /// Stores this node's own batch in the same way as a received batch.
    pub(super) fn store_own_batch(&mut self, seq: u64, held: StoredBatch) {
        if let Some(origin) = self.origins.get_mut(&self.me) {
            origin.arrive(seq, held, u64::MAX);
        }
        self.mark_changed(self.me);
    }
}
