//! Retires ended origins: all remaining voters deliver the same batches, then delete the origin's state.
//!
//! Once a node knows that an origin has ended, it rejects batches that come directly from that origin.
//! Each voter then *reports* its last stored batch. Further batches can come only from other voters, so
//! the highest report is the origin's last batch. All voters pull up to that batch. When all voters have
//! reported and store that batch, the origin's record, vector entry and clock entry are deleted. So memory
//! stays bounded for any number of restarts. A node answers messages about a retired origin with the last
//! batch number. This answer counts as a report and an acknowledgement, because all voters stored all batches.
//!
//! A relay that was in flight when its sender crashed may still bring a later batch. The receiver acknowledges that
//! batch. The other voters then reopen the origin after its known end, and retire it again. The origin is also reopened
//! if a voter has left a batch out of its report because the batch's cause was missing, and that cause arrives later.

use super::{Broadcast, Cx};
use crate::base::id::{Incarnation, NodeId};
use crate::component::{Lane, To};
use crate::protocol::delivery::message::Message;
use crate::protocol::delivery::origin_log::OriginEnd;
use crate::protocol::delivery::voters::stored_by_all;

/// Number of retired origins per node that a `State` message lists. A new voter must ask for the last batch number of
/// an older origin.
pub(super) const CLOSED_KEPT: usize = 8;

impl Broadcast {
    /// Marks an origin as ended, and sends a report. Reliable delivery also relays the origin's stored batches.
    pub(super) fn end_origin(&mut self, incarnation: Incarnation, cx: Cx<'_, '_>) {
        let Some(origin) = self.origins.get_mut(&incarnation) else { return };
        if origin.ended.is_none() {
            origin.ended = Some(OriginEnd::default());
            self.relay_stored(incarnation, cx);
        }
        self.report(incarnation, cx);
        self.mark_changed(incarnation);
    }

    /// Reports the last stored batch of an ended origin to all voters, once.
    /// The report waits until this node has joined, because its state counts only then.
    fn report(&mut self, incarnation: Incarnation, cx: Cx<'_, '_>) {
        let (joined, vouches) = (self.joining.joined, self.vouches());
        let Some(origin) = self.origins.get_mut(&incarnation) else { return };
        let have = origin.vouched(vouches);
        if let Some(ended) = origin.ended.as_mut().filter(|ended| joined && !ended.reported) {
            ended.reported = true;
            let again = ended.reopened;
            origin.last_ack_sent = have.max(origin.last_ack_sent);
            self.send_to_voters(&Message::Report { origin: incarnation, have, again }, cx);
        }
    }

    /// Sends the reports that were delayed until this node joined.
    pub(super) fn report_all(&mut self, cx: Cx<'_, '_>) {
        let ended: Vec<Incarnation> = self
            .origins
            .iter()
            .filter(|(_, origin)| origin.ended.is_some())
            .map(|(incarnation, _)| *incarnation)
            .collect();
        for incarnation in ended {
            self.report(incarnation, cx);
        }
    }

    /// Handles a voter's report that `have` is its last batch of the ended `origin`. With `again`, the voter has
    /// reopened the origin, and needs this node's report once more.
    pub(super) fn report_arrived(
        &mut self,
        from: Incarnation,
        slot: usize,
        origin: Incarnation,
        have: u64,
        again: bool,
        cx: Cx<'_, '_>,
    ) {
        if self.origin_log_up_to(origin, have, cx).is_none() {
            self.send_end_if_retired(from, origin, cx);
            return;
        }
        self.learned_of_end(origin, cx);
        self.ack_arrived(slot, origin, have, cx);
        let vouches = self.vouches();
        if let Some(record) = self.origins.get_mut(&origin) {
            record.report(slot);
            if again && record.ended.as_ref().is_some_and(|ended| ended.reported) {
                let report = Message::Report { origin, have: record.vouched(vouches), again: false };
                cx.send(To::Incarnation(from), Lane::Control, &report);
            }
        }
        self.mark_changed(origin);
    }

    /// Informs the peer `to` if this node has retired `origin`.
    pub(super) fn send_end_if_retired(&self, to: Incarnation, origin: Incarnation, cx: Cx<'_, '_>) {
        if let Some(end) = self.retired_at(origin) {
            cx.send(To::Incarnation(to), Lane::Control, &Message::Closed { origin, end });
        }
    }

    pub(super) fn remember_retired(&mut self, incarnation: Incarnation, end: u64) {
        self.closed.insert(incarnation, end);
        self.observer_streams.close(incarnation, end);
        let mut incarnations = self.retired_incarnations(incarnation.node);
        if let Some(oldest) = incarnations.next().filter(|_| incarnations.count() >= CLOSED_KEPT)
            && let Some(end) = self.closed.remove(&oldest)
            && !planted!(self.mutant, ForgetsEnds)
        {
            self.older_ends.keep(oldest, end);
        }
    }

    /// Returns the last batch number of a retired origin. Returns `Some(None)` if that number was
    /// discarded, because many later incarnations of the same node are retired too.
    pub(super) fn retired_at(&self, incarnation: Incarnation) -> Option<Option<u64>> {
        let end = self.closed.get(&incarnation).copied().or_else(|| self.older_ends.get(incarnation));
        let is_forgotten = self.older_ends.may_have_dropped(incarnation)
            || (planted!(self.mutant, ForgetsEnds) && self.precedes_listed(incarnation));
        (end.is_some() || is_forgotten).then_some(end)
    }

    /// Returns whether `incarnation` is too old for a state to list its end. Such an origin has ended.
    pub(super) fn precedes_listed(&self, incarnation: Incarnation) -> bool {
        self.retired_incarnations(incarnation.node).filter(|listed| incarnation < *listed).count() >= CLOSED_KEPT
    }

    fn retired_incarnations(&self, node: NodeId) -> impl Iterator<Item = Incarnation> + use<> {
        let (first, last) = (Incarnation::new(node, 0), Incarnation::new(node, u64::MAX));
        let incarnations: Vec<Incarnation> =
            self.closed.range(first..=last).map(|(incarnation, _)| *incarnation).collect();
        incarnations.into_iter()
    }

    /// Handles a peer's report that `origin` has ended. A connected origin may still send batches,
    /// so this node waits for the local notification of its end instead.
    pub(super) fn learned_of_end(&mut self, origin: Incarnation, cx: Cx<'_, '_>) {
        if origin == self.me || self.voters.linked().any(|(_, incarnation)| incarnation == origin) {
            return;
        }
        if let Some(slot) = self.voters.index_of(origin).filter(|slot| self.voters.slots[*slot].listed) {
            self.voters.slots[slot].last_ended = Some(origin.number); // announced, but never met
            self.reset_voter(slot, cx);
            self.mark_all_changed();
        }
        self.end_origin(origin, cx);
    }

    /// Handles a voter's notice that it has retired `origin` with the last batch `end`.
    pub(super) fn retired_elsewhere(&mut self, slot: usize, origin: Incarnation, end: Option<u64>, cx: Cx<'_, '_>) {
        let Some(record) = self.origins.get(&origin) else { return };
        // Without `end`, the peer has forgotten the origin's last batch number, and has no batches to offer. Assume
        // that it got as far as this node or its own acknowledgement. A higher number from a third voter would count as
        // released at the peer, and this node could skip batches that still exist.
        let end = end.unwrap_or(record.vouched(self.vouches()).max(record.acked_by(slot)));
        self.learned_of_end(origin, cx);
        if let Some(record) = self.origins.get_mut(&origin) {
            record.ack(slot, end);
            record.report(slot);
        }
        self.released_elsewhere(slot, origin, end, cx);
        self.mark_changed(origin);
    }

    /// Retires an ended origin when all voters have reported and store all its batches,
    /// and this node has delivered the batches.
    pub(super) fn retire_if_settled(&mut self, incarnation: Incarnation, cx: Cx<'_, '_>) {
        let Some(origin) = self.origins.get(&incarnation) else { return };
        let Some(ended) = &origin.ended else { return };
        let end = origin.vouched_by_any(self.vouches());
        let reported = ended.reported
            && !self.voters.awaits_absent()
            && self.voters.awaited().all(|(slot, _)| origin.reported.get(slot).copied().unwrap_or(false));
        let held = stored_by_all(&self.voters, incarnation, &origin.acked) >= end && origin.delivered >= end;
        let eldest = self.origins.range(Incarnation::new(incarnation.node, 0)..incarnation).next().is_none();
        if reported && held && eldest {
            self.retire(incarnation, cx);
        }
    }
}
