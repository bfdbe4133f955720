//! Texts for `inspect` and `explain`: the state of the component and of a single message.

use super::Broadcast;
use crate::base::id::{Incarnation, MessageId};
use crate::component::{Inspection, RequestNumber, RequestState};
use crate::protocol::delivery::Guarantee;
use crate::protocol::delivery::origin_log::OriginLog;
use crate::protocol::delivery::voters::{VoterTable, stored_by_all};
use crate::protocol::ordering::causal::FLOOR;
use std::fmt::Write;

impl Broadcast {
    pub(super) fn describe(&self, into: &mut Inspection) {
        if self.config.voters_from_log && !self.voter {
            let why =
                if self.awaits_voter_set() { "waiting for the log's voter set" } else { "this node does not vote" };
            into.row("joined", format!("no: {why}"));
        } else if !self.voter {
            let sync_source =
                self.as_observer.sync_source().map_or_else(|| "none".into(), |incarnation| self.name(incarnation));
            into.row("observer, sync source", sync_source);
            into.row("stream has begun", self.as_observer.has_begun());
            for (origin, mark) in self.as_observer.marks() {
                into.row(format!("received from {}", self.name(*origin)), mark);
            }
        } else if self.stores_batches() {
            let joined = match (self.joining.joined, self.joining.joined_version) {
                (true, _) => "yes",
                (false, 0) => "no: restarted; waiting for state from more voters",
                (false, _) => "no: waiting for voters of the previous set to switch",
            };
            into.row("joined", joined);
            into.row("voters seen", format!("{} of {}", self.voters.seen(), self.voters.configured));
            if let Some(list) = &self.voters.list {
                into.row("voters listed", format!("by entry {} of the log", list.version));
                if !list.learners.is_empty() {
                    into.row("members without a vote", list.learners.len());
                }
            }
            into.row("held unstable", format!("{} B", self.held_bytes()));
        } else {
            into.row("in flight", format!("{} B", self.best_effort.bytes()));
        }
        for origin in self.origins.values() {
            let over = if origin.ended.is_some() { ", ended" } else { "" };
            let row = format!(
                "stable {}, delivered {}, held {}, early {}, {} B{over}",
                origin.released,
                origin.delivered,
                origin.have(),
                origin.early(),
                origin.bytes
            );
            into.row(format!("origin {}", self.name(origin.incarnation)), row);
        }
        if let Some(causal) = &self.causal {
            into.row("waiting for causal predecessors", causal.held_back());
        }
        into.row("delivered, not consumed", format!("{} B", self.flow_control.backlog()));
        if self.flow_control.is_paused() {
            into.row("acknowledging", "no: a consumer here is slow");
        }
        if self.observer_streams.len() > 0 {
            into.row("observers served", self.observer_streams.len());
        }
        let dropped = &self.dropped;
        let counts = [
            ("dropped: unknown or earlier incarnation", dropped.unknown),
            ("dropped: malformed", dropped.malformed),
            ("dropped: duplicate", dropped.duplicates),
            ("dropped: no room, asked for again", dropped.no_room),
        ];
        for (name, count) in counts.into_iter().filter(|(_, count)| *count > 0) {
            into.row(name, count);
        }
    }

    pub(super) fn explain_message(&self, message: MessageId) -> String {
        let (incarnation, seq) = (message.origin, message.batch);
        if !self.voter {
            let heard = self.as_observer.marks().get(&incarnation).is_some_and(|mark| seq <= *mark);
            return if heard { "delivered, or reported as a gap" } else { "never seen" }.into();
        }
        if !self.stores_batches() {
            let sent = incarnation == self.me && seq < self.next_seq;
            let seen = sent || self.best_effort.has_seen(incarnation, seq);
            return if seen { "delivered here; best effort keeps nothing" } else { "never seen" }.into();
        }
        let Some(origin) = self.origins.get(&incarnation) else {
            let closed = self.retired_at(incarnation).is_some();
            return if closed { "its sender has ended and has no batches left to deliver" } else { "never seen" }
                .into();
        };
        if seq <= origin.released {
            "stable on all voters".into()
        } else if seq <= origin.delivered {
            format!("delivered here; not stable: {} lacks it", self.lacking(origin, seq))
        } else if seq <= origin.have() {
            self.waiting_in_prefix(origin, seq)
        } else if origin.knows(seq) {
            format!("waiting for {} from {}", origin.have() + 1, self.name(incarnation))
        } else if seq <= Broadcast::highest_known(origin) {
            format!("not here yet; held by {}", self.holders(origin, seq).join(", "))
        } else {
            "never seen".into()
        }
    }

    fn waiting_in_prefix(&self, origin: &OriginLog, seq: u64) -> String {
        if !self.joining.joined {
            let account = self.majority_account(origin, seq);
            return format!("{account}; this node has not received the state of enough voters since its start");
        }
        if seq <= origin.offered {
            let cause = self.causal.as_ref().and_then(|causal| causal.missing_dependency(origin.incarnation));
            return match cause {
                Some((floor, FLOOR)) => format!("waiting for all from {} and its earlier starts", self.name(floor)),
                Some((incarnation, count)) => format!("waiting for {count} from {}", self.name(incarnation)),
                None => "about to be delivered".into(),
            };
        }
        match self.guarantee {
            Guarantee::Uniform => self.majority_account(origin, seq),
            _ => format!("held; {} lacks it", self.lacking(origin, seq)),
        }
    }

    /// Says how many voters store a batch, and which voters are missing for a majority.
    fn majority_account(&self, origin: &OriginLog, seq: u64) -> String {
        let mut holders = self.holders(origin, seq);
        holders.push(self.name(self.me));
        let VoterTable { configured, .. } = self.voters;
        let (majority, never_seen) = (self.voters.majority(), configured.saturating_sub(self.voters.seen()));
        let away: Vec<&str> =
            self.voters.listed().filter(|(_, it)| it.seen && !it.linked).map(|(_, it)| &*it.name).collect();
        let no_majority = configured.saturating_sub(away.len() + never_seen) < majority;
        let mut text = if no_majority { "no majority is connected: ".to_string() } else { String::new() };
        // writing to a String cannot fail
        let _ = write!(text, "{} of {configured} voters store it ({})", holders.len(), holders.join(", "));
        let _ = write!(text, ", {majority} are needed");
        if !away.is_empty() {
            let _ = write!(text, "; not connected: {}", away.join(", "));
        }
        if never_seen > 0 {
            let _ = write!(text, "; never connected: {never_seen} of the configured voters");
        }
        text
    }

    /// The state of a broadcast that is not stable yet.
    pub(super) fn request_state(&self, request: &RequestNumber) -> Option<RequestState> {
        let place = if self.stores_batches() { self.find_stored(request) } else { self.best_effort.find(request) };
        let Some((batch, index)) = place else {
            let waits = self.requests.iter().any(|it| (it.channel, it.target) == (request.channel, request.target));
            let waits_for = "the replicated log has not said yet which nodes vote".to_string();
            return waits.then_some(RequestState { id: None, waits_for });
        };
        let id = MessageId { origin: self.me, delivery: self.kind, batch, index };
        let waits_for = if self.stores_batches() {
            self.explain_message(id)
        } else {
            let lacking: Vec<String> =
                self.best_effort.lacking(batch).map(|incarnation| self.name(incarnation)).collect();
            format!("not acknowledged by {}", lacking.join(", "))
        };
        Some(RequestState { id: Some(id), waits_for })
    }

    /// The stored batch of a request, and the place of the request in it. Requests of one channel are
    /// broadcast in order, so it is enough to count messages from the last one that is stable.
    fn find_stored(&self, request: &RequestNumber) -> Option<(u64, u32)> {
        let before = request.number.checked_sub(self.receipts.last_settled(request.channel, request.target) + 1)?;
        let mut before = u32::try_from(before).ok()?;
        let own = self.origins.get(&self.me)?;
        for (seq, held) in own.held_from(0).filter(|(_, held)| held.channel == request.channel) {
            match before.checked_sub(held.count()) {
                Some(rest) => before = rest,
                None => return Some((seq, before)),
            }
        }
        None
    }

    fn holders(&self, origin: &OriginLog, seq: u64) -> Vec<String> {
        let holds =
            |slot: usize, incarnation: Incarnation| incarnation == origin.incarnation || origin.acked_by(slot) >= seq;
        let incarnations = self.voters.incarnations().filter(|(slot, incarnation)| holds(*slot, *incarnation));
        incarnations.map(|(_, incarnation)| self.name(incarnation)).collect()
    }

    fn lacking(&self, origin: &OriginLog, seq: u64) -> String {
        if self.voters.awaits_absent() && stored_by_all(&self.voters, origin.incarnation, &origin.acked) < seq {
            return "a voter that was never seen".into();
        }
        let lacks =
            |slot: usize, incarnation: Incarnation| incarnation != origin.incarnation && origin.acked_by(slot) < seq;
        let incarnations = self.voters.incarnations().filter(|(slot, incarnation)| lacks(*slot, *incarnation));
        let names: Vec<String> = incarnations.map(|(_, incarnation)| self.name(incarnation)).collect();
        if names.is_empty() { "nobody".into() } else { names.join(", ") }
    }

    fn name(&self, incarnation: Incarnation) -> String {
        if incarnation == self.me { "this node".into() } else { self.voters.name(incarnation.node) }
    }
}
