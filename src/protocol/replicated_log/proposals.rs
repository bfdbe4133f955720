//! Tracks this incarnation's proposals, from the call to the outcome.
//!
//! While there is no leader, a proposal waits unnumbered. At this stage it can still fail as "not done".
//! Numbered proposals are sent in order. All open proposals are resent when the leader changes or progress
//! stalls. A numbered proposal stays open until this replica applies it.
//!
//! Nobody waits for a proposal after its deadline, and the leader drops it if it arrives that late
//! ([`super::leadership`]). Its number is still needed, because proposals are applied in the order of their numbers:
//! the proposal is resent as a no-op entry with that number.
//!
//! A caller that has gone may since have written newer data through another node. So its proposal also becomes a no-op
//! before it is resent. A copy that a leader has already received may still take effect.

use super::calls::Propose;
use super::entry::{EntryHeader, NO_EFFECT, RequestKey};
use super::level::RULES;
use super::message::Room;
use crate::base::id::{Incarnation, Kind};
use crate::base::time::Time;
use crate::component::Reply;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Time without an outcome after which all open proposals are resent.
const AGAIN_AFTER: Duration = Duration::from_millis(1000);
/// `AGAIN_AFTER` doubles with each resend, up to this many times, because on a slow disk the duplicates would only
/// lengthen the wait.
const DOUBLINGS_MAX: u32 = 2;
/// Large proposals may only be waiting for a slow link. So the resend timeout is at least one `AGAIN_AFTER` per this
/// many bytes of open proposals.
const PATIENT_BYTES: u64 = 128 << 10;
/// The longest resend timeout, as a multiple of `AGAIN_AFTER`.
const PATIENCE_MAX: u64 = 16;
/// Maximum bytes of proposals that are sent but not yet applied.
const SENT_BYTES_MAX: u64 = 4 << 20;

/// The receiver of a proposal's outcome.
#[derive(Debug)]
pub(super) enum Proposer {
    /// A caller and its timeout.
    Call(Reply<Propose>, Duration),
    /// A component's broadcast.
    Broadcast,
    /// Nobody waits: the caller has given up, or the log itself has proposed.
    Gone,
}

pub(super) struct Proposal {
    pub(super) proposer: Proposer,
    pub(super) key: Option<RequestKey>,
    pub(super) channel: Kind,
    /// See [`EntryHeader::messages`].
    pub(super) messages: u32,
    pub(super) body: Bytes,
}

impl Proposal {
    /// Until when the leader may append it; `None`: at any time.
    fn deadline(&self) -> Option<Time> {
        match &self.proposer {
            Proposer::Call(reply, _) => Some(reply.deadline()),
            Proposer::Broadcast | Proposer::Gone => None,
        }
    }

    fn is_abandoned(&self) -> bool {
        matches!(&self.proposer, Proposer::Call(reply, _) if reply.is_abandoned())
    }
}

/// All proposals that wait for their outcome.
#[derive(Default)]
pub(super) struct Proposals {
    waiting: VecDeque<Proposal>,
    /// Broadcasts that wait for a slow consumer, while there is one. Commands overtake them.
    held: Option<VecDeque<Proposal>>,
    /// Commands that wait for disk space, and the later commands of the same channels.
    awaiting_space: VecDeque<Proposal>,
    /// Whether only the commands of the log itself get a number: see [`super::upgrade`].
    holds_writes: bool,
    /// The numbered proposals that have no outcome yet. The first one has the number `first`.
    open: VecDeque<Proposal>,
    first: u64,
    /// Bytes of all commands. Broadcasts are not counted: the requester's own window bounds them.
    bytes: u64,
    open_bytes: u64,
    /// How many proposals at the front of `open` were sent to the leader and term in `sent_to`. A resend resets it.
    sent: usize,
    sent_to: Option<(u64, u64)>,
    moved_at: Time,
    /// How often the proposals were resent to this leader since the last outcome.
    repeats: u32,
    /// A histogram of write latency: the count of applied calls for each rounded duration in microseconds.
    write_times: BTreeMap<u64, u64>,
    refused: u64,
}

impl Proposals {
    /// Queues a broadcast. The requester's own window bounds the bytes.
    pub(super) fn add_broadcast(&mut self, proposal: Proposal) {
        self.held.as_mut().unwrap_or(&mut self.waiting).push_back(proposal);
    }

    /// Returns the broadcasts that have no outcome yet.
    pub(super) fn broadcasts(&self) -> impl Iterator<Item = &Proposal> {
        let all = self.open.iter().chain(&self.waiting).chain(self.held.iter().flatten());
        all.filter(|it| matches!(it.proposer, Proposer::Broadcast))
    }

    /// Queues a command. Returns false if the queue is full.
    #[must_use]
    pub(super) fn add(&mut self, proposal: Proposal, bytes_max: u64) -> bool {
        debug_assert!(!matches!(proposal.proposer, Proposer::Broadcast), "a broadcast takes no room of the commands");
        if self.bytes + proposal.body.len() as u64 > bytes_max && self.bytes > 0 {
            self.refused += 1;
            return false;
        }
        self.bytes += proposal.body.len() as u64;
        self.waiting.push_back(proposal);
        true
    }

    /// Returns the number of commands that have found the queue full.
    pub(super) fn refused(&self) -> u64 {
        self.refused
    }

    /// Holds all broadcasts that have no number yet, or lets them go on.
    pub(super) fn hold_broadcasts(&mut self, holds: bool) {
        if let Some(mut held) = self.held.take_if(|_| !holds) {
            self.waiting.append(&mut held);
        } else if holds && self.held.is_none() {
            let (held, commands) = self.waiting.drain(..).partition(|it| matches!(it.proposer, Proposer::Broadcast));
            (self.held, self.waiting) = (Some(held), commands);
        }
    }

    /// Holds all proposals without a number, except the commands of the log itself, or lets them go on.
    pub(super) fn hold_writes(&mut self, holds: bool) {
        self.holds_writes = holds;
    }

    /// Returns whether a command of the log itself has no outcome yet.
    pub(super) fn has_rule_change(&self) -> bool {
        self.open.iter().chain(&self.waiting).any(|proposal| proposal.channel == RULES)
    }

    /// Handles a lack of disk space for the commands that have no number yet: holds them back while space is short, and
    /// removes them if there is none. Returns the callers of the removed ones.
    pub(super) fn screen(
        &mut self,
        room: Room,
        now: Time,
        needs_room: impl Fn(&Proposal) -> bool,
    ) -> Vec<Reply<Propose>> {
        // This comes before their release: the caller may have written newer data through another node meanwhile.
        let mut refused = self.refuse_awaiting_space(|reply| reply.is_abandoned() || reply.deadline() <= now);
        if room != Room::Short {
            self.awaiting_space.drain(..).rev().for_each(|proposal| self.waiting.push_front(proposal));
        }
        if room == Room::Enough {
            return refused;
        }
        for proposal in std::mem::take(&mut self.waiting) {
            // A deletion must not overtake the write that it deletes.
            let is_behind = room == Room::Short && self.awaiting_space.iter().any(|it| it.channel == proposal.channel);
            let must_wait = proposal.deadline().is_some() && (is_behind || needs_room(&proposal));
            (if must_wait { &mut self.awaiting_space } else { &mut self.waiting }).push_back(proposal);
        }
        refused.extend(self.refuse_awaiting_space(|reply| room == Room::None || reply.deadline() <= now));
        refused
    }

    /// Removes the commands that wait for disk space and whose call `is_over`. Returns their callers.
    fn refuse_awaiting_space(&mut self, is_over: impl Fn(&Reply<Propose>) -> bool) -> Vec<Reply<Propose>> {
        let mut refused = Vec::new();
        self.awaiting_space.retain(|proposal| match &proposal.proposer {
            Proposer::Call(reply, _) if is_over(reply) => {
                self.bytes -= proposal.body.len() as u64;
                refused.push(reply.clone());
                false
            }
            _ => true,
        });
        refused
    }

    /// Returns the number of held broadcasts.
    pub(super) fn held(&self) -> usize {
        self.held.as_ref().map_or(0, VecDeque::len)
    }

    /// Queues a command of the log itself, before all proposals that have no number yet.
    pub(super) fn add_first(&mut self, channel: Kind, body: Bytes) {
        self.bytes += body.len() as u64;
        self.waiting.push_front(Proposal { proposer: Proposer::Gone, key: None, channel, messages: 0, body });
    }

    /// Returns the histogram of write latency, from rounded microseconds to counts, and resets it.
    pub(super) fn take_write_times(&mut self) -> BTreeMap<u64, u64> {
        std::mem::take(&mut self.write_times)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len() + self.held() + self.awaiting_space.len() + self.open.len()
    }

    /// Returns the size of the proposals that have a number, and no outcome yet.
    pub(super) fn open_bytes(&self) -> u64 {
        self.open_bytes
    }

    /// Sends the open proposals to the leader of this term. `send` gets an entry and its
    /// deadline, and returns whether the entry was sent.
    pub(super) fn send(
        &mut self,
        me: Incarnation,
        level: u8,
        leader: (u64, u64),
        now: Time,
        mut send: impl FnMut(Vec<u8>, Option<Time>) -> bool,
    ) {
        self.first = self.first.max(1);
        let patience = (self.open_bytes / PATIENT_BYTES).clamp(1 << self.repeats, PATIENCE_MAX) as u32;
        let stuck = !self.open.is_empty() && now.since(self.moved_at) > AGAIN_AFTER * patience;
        if self.sent_to != Some(leader) || stuck {
            self.repeats = if self.sent_to == Some(leader) { DOUBLINGS_MAX.min(self.repeats + 1) } else { 0 };
            (self.sent_to, self.sent, self.moved_at) = (Some(leader), 0, now);
            // Do not resend proposals whose callers have gone. After a pause of the process, the new leader can be
            // known before the next call of `overdue` has dropped them. Their replies need not be sent.
            self.give_up(Proposal::is_abandoned);
        }
        loop {
            if self.sent == self.open.len() {
                if self.open_bytes > SENT_BYTES_MAX {
                    return;
                }
                let place = self.waiting.iter().position(|next| !self.holds_writes || next.channel == RULES);
                let Some(next) = place.and_then(|place| self.waiting.remove(place)) else { return };
                if self.open.is_empty() {
                    self.moved_at = now;
                }
                self.open_bytes += next.body.len() as u64;
                self.open.push_back(next);
            }
            let Some(proposal) = self.open.get(self.sent) else { return };
            let Proposal { key, channel, messages, body, .. } = proposal;
            let head = EntryHeader {
                origin: me,
                number: self.first + self.sent as u64,
                key: (*key).into(),
                channel: *channel,
                messages: *messages,
            };
            if !send(head.encode(level, body), proposal.deadline()) {
                return;
            }
            self.sent += 1;
        }
    }

    /// For the mutant `AckBeforeMajority`: takes the callers of all sent proposals, as if these were committed.
    pub(super) fn assume_committed(&mut self) -> Vec<Reply<Propose>> {
        let sent = self.open.iter_mut().take(self.sent);
        let calls = sent.filter(|it| matches!(it.proposer, Proposer::Call(..)));
        calls
            .filter_map(|it| match std::mem::replace(&mut it.proposer, Proposer::Gone) {
                Proposer::Call(reply, _) => Some(reply),
                _ => None,
            })
            .collect()
    }

    /// Removes and returns the proposal `number`, which this replica has applied.
    pub(super) fn settle(&mut self, number: u64, now: Time) -> Option<Proposal> {
        if number != self.first {
            return None;
        }
        let done = self.open.pop_front()?;
        if let Proposer::Call(reply, timeout) = &done.proposer {
            let micros = now.since(reply.deadline() - *timeout).as_micros() as u64;
            // Five significant bits limit the table to 1,000 rows, with an error below 7 %.
            let dropped_bits = micros.max(1).ilog2().saturating_sub(4);
            *self.write_times.entry((micros >> dropped_bits) << dropped_bits).or_default() += 1;
        }
        self.first += 1;
        self.sent = self.sent.saturating_sub(1);
        (self.moved_at, self.repeats) = (now, 0);
        self.open_bytes -= done.body.len() as u64;
        if !matches!(done.proposer, Proposer::Broadcast) {
            self.bytes -= done.body.len() as u64;
        }
        Some(done)
    }

    /// Removes the proposals up to `number`. They took effect, but this replica did not see their outcomes.
    pub(super) fn settle_through(&mut self, number: u64, now: Time) -> Vec<Proposal> {
        let mut done = Vec::new();
        while self.first <= number {
            match self.settle(self.first, now) {
                Some(proposal) => done.push(proposal),
                None => break,
            }
        }
        done
    }

    /// Handles an entry that was skipped when it was applied. If it had overtaken its predecessor, all open proposals
    /// are resent. A duplicate of an applied proposal must not cause a resend, because the new duplicates would cause
    /// another.
    pub(super) fn skipped(&mut self, number: u64) {
        if number >= self.first {
            self.sent = 0;
        }
    }

    /// Gives up the calls whose deadline has passed or whose caller has gone. Returns each caller with its timeout, and
    /// with `true` if the proposal was never sent. A proposal that was sent keeps its number, and is resent as an entry
    /// without an effect.
    pub(super) fn overdue(&mut self, now: Time) -> Vec<(Reply<Propose>, Duration, bool)> {
        self.give_up(|proposal| proposal.is_abandoned() || proposal.deadline().is_some_and(|deadline| deadline <= now))
    }

    fn give_up(&mut self, is_over: impl Fn(&Proposal) -> bool) -> Vec<(Reply<Propose>, Duration, bool)> {
        let mut overdue = Vec::new();
        for proposal in self.open.iter_mut().filter(|proposal| is_over(proposal)) {
            if let Proposer::Call(reply, timeout) = std::mem::replace(&mut proposal.proposer, Proposer::Gone) {
                overdue.push((reply, timeout, false));
                let length = proposal.body.len() as u64;
                (self.bytes, self.open_bytes) = (self.bytes - length, self.open_bytes - length);
                (proposal.key, proposal.channel, proposal.body) = (None, NO_EFFECT, Bytes::new());
            }
        }
        let bytes = &mut self.bytes;
        self.waiting.retain(|proposal| {
            let over = is_over(proposal);
            if let (true, Proposer::Call(reply, timeout)) = (over, &proposal.proposer) {
                *bytes -= proposal.body.len() as u64;
                overdue.push((reply.clone(), *timeout, true));
            }
            !over
        });
        overdue
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::NodeId;
    use crate::component::{ReplyTo, Token};

    const ME: Incarnation = Incarnation { node: NodeId(1), number: crate::base::id::IncarnationNumber(1) };

    fn call(token: u64, deadline: u64) -> Proposal {
        let reply_to = ReplyTo { component: ReplyTo::USER, token: Token(token) };
        let proposer = Proposer::Call(Reply::new(reply_to, Time(deadline)), Duration::from_nanos(deadline));
        Proposal { proposer, key: None, channel: Kind(1), messages: 0, body: Bytes::from_static(b"ten bytes!") }
    }

    fn numbers(proposals: &mut Proposals, leader: (u64, u64), now: u64, room: usize) -> Vec<u64> {
        let mut sent = Vec::new();
        proposals.send(ME, 2, leader, Time(now), |entry, _| {
            let room = sent.len() < room;
            if room {
                sent.push(EntryHeader::decode(&entry.into()).expect("a head").0.number);
            }
            room
        });
        sent
    }

    #[test]
    fn trap_7_what_is_open_is_sent_again_in_order_to_a_new_leader_and_when_nothing_moves() {
        let mut proposals = Proposals::default();
        for token in 0..3 {
            assert!(proposals.add(call(token, 1 << 60), 30));
        }
        assert!(!proposals.add(call(3, 1 << 60), 30), "bounded");
        assert_eq!(numbers(&mut proposals, (7, 1), 0, 2), [1, 2]);
        assert_eq!(numbers(&mut proposals, (7, 1), 1, 9), [3], "each once");
        assert_eq!(numbers(&mut proposals, (8, 2), 2, 9), [1, 2, 3], "a new leader");
        assert!(proposals.settle(2, Time(3)).is_none() && proposals.settle(1, Time(3)).is_some());
        assert_eq!(numbers(&mut proposals, (8, 2), 4, 9), [0u64; 0]);
        assert_eq!(numbers(&mut proposals, (8, 2), 2_000_000_000, 9), [2, 3], "nothing moved");
        proposals.skipped(1);
        assert_eq!(numbers(&mut proposals, (8, 2), 2_000_000_001, 9), [0u64; 0], "a copy causes no copies");
        proposals.skipped(3);
        assert_eq!(numbers(&mut proposals, (8, 2), 2_000_000_001, 9), [2, 3]);
        assert_eq!(proposals.settle_through(3, Time(5)).len(), 2);
        assert!(proposals.is_empty());
    }

    #[test]
    fn not_done_and_unknown_are_told_apart_at_the_deadline() {
        let mut proposals = Proposals::default();
        assert!(proposals.add(call(0, 10), 100) && proposals.add(call(1, 10), 100));
        assert_eq!(numbers(&mut proposals, (7, 1), 0, 1), [1]);
        // the second has a number as well, since it was tried
        assert!(proposals.add(call(2, 10), 100));
        let overdue: Vec<_> =
            proposals.overdue(Time(10)).into_iter().map(|(reply, _, not_done)| (reply, not_done)).collect();
        let reply = |token| match call(token, 10).proposer {
            Proposer::Call(reply, _) => reply,
            _ => unreachable!("it is a call"),
        };
        assert_eq!(overdue, [(reply(0), false), (reply(1), false), (reply(2), true)]);
        assert_eq!(proposals.len(), 2, "what has a number stays until it is applied");
    }

    #[test]
    fn a_proposal_whose_caller_has_gone_is_not_tried_again() {
        let awaited = |token| {
            let (mut proposal, (_, caller)) = (call(token, 1 << 60), crate::component::answer_slot());
            if let Proposer::Call(reply, _) = &mut proposal.proposer {
                *reply = reply.clone().awaited_by(caller.waiter());
            }
            (proposal, caller)
        };
        let (mut proposals, [(sent, first), (kept, _second), (unsent, third)]) =
            (Proposals::default(), [0, 1, 2].map(awaited));
        assert!(proposals.add(sent, 100) && proposals.add(kept, 100));
        assert_eq!(numbers(&mut proposals, (7, 1), 0, 9), [1, 2]);
        assert!(proposals.add(unsent, 100));
        drop((first, third));
        let mut channels = Vec::new();
        proposals.send(ME, 2, (8, 2), Time(1), |entry, _| {
            channels.push(EntryHeader::decode(&entry.into()).expect("a head").0.channel);
            true
        });
        assert_eq!(channels, [NO_EFFECT, Kind(1)]);
    }

    #[test]
    fn a_command_whose_call_has_ended_while_it_waited_for_space_is_never_sent() {
        let (mut abandoned, (_, caller)) = (call(0, 1 << 60), crate::component::answer_slot());
        if let Proposer::Call(reply, _) = &mut abandoned.proposer {
            *reply = reply.clone().awaited_by(caller.waiter());
        }
        let mut proposals = Proposals::default();
        for proposal in [abandoned, call(1, 10), call(2, 1 << 60)] {
            assert!(proposals.add(proposal, 100));
        }
        assert!(proposals.screen(Room::Short, Time(0), |_| true).is_empty());
        assert_eq!(numbers(&mut proposals, (7, 1), 0, 9), [0u64; 0], "all wait for space");
        drop(caller);
        assert_eq!(proposals.screen(Room::Enough, Time(10), |_| true).len(), 2);
        assert_eq!(numbers(&mut proposals, (7, 1), 10, 9), [1]);
    }

    #[test]
    fn after_its_deadline_a_proposal_is_sent_again_without_its_effect() {
        let sent = |proposals: &mut Proposals, leader, now| {
            let mut sent = Vec::new();
            proposals.send(ME, 2, leader, Time(now), |entry, deadline| {
                let (head, body) = EntryHeader::decode(&entry.into()).expect("a head");
                sent.push((head.number, head.channel, body.len(), deadline));
                true
            });
            sent
        };
        let mut proposals = Proposals::default();
        assert!(proposals.add(call(0, 10), 15));
        assert_eq!(sent(&mut proposals, (7, 1), 0), [(1, Kind(1), 10, Some(Time(10)))]);
        assert_eq!(proposals.overdue(Time(10)).len(), 1);
        assert_eq!(sent(&mut proposals, (8, 2), 10), [(1, NO_EFFECT, 0, None)]);
        assert!(proposals.add(call(1, 90), 10), "there is room for the next one");
    }
}
