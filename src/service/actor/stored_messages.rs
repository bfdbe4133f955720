//! The stored messages of the shards that this node owns. Connects the [`Outbox`] and the [`Inbox`] with the log, by
//! turning incoming batches, finished deliveries and failures into changes to store.
//!
//! A message is sent, or reaches a handler, only after its change is stored. Otherwise a crash could undo the cause of
//! a message that has already had an effect.

use super::commit_queue::{Caller, Change};
use super::inbox::{Attempt, Inbox, MessageBatch};
use super::ledger::{Mail, MailChange, Number, Received, StoredMessage};
use super::outbox::{Allowances, Delivery, Outbox, Receiver, Run};
use super::retries::ParkedMessage;
use super::settings::Limits;
use super::wire::{Outcome, RequestKind, records};
use nodewright::component::Time;
use nodewright::error::texts;
use nodewright::{Bytes, CallError};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

/// Maximum size of the requests that wait for their shard.
pub(super) const REQUEST_BYTES_MAX: usize = 32 << 20;

/// The actors that are [full](super::inbox), as far as this node knows.
pub(super) type FullReceivers = Arc<BTreeSet<Receiver>>;

pub(super) struct StoredMessages {
    limits: Limits,
    inbox: Inbox,
    outbox: Outbox,
    requests: VecDeque<(Caller, RequestKind, Box<[u8]>)>,
    request_bytes: usize,
    newly_parked: Vec<ParkedMessage>,
}

impl StoredMessages {
    pub(super) fn new(limits: Limits) -> Self {
        let (outbox, requests, newly_parked) = Default::default();
        StoredMessages { limits, inbox: Inbox::new(limits), outbox, requests, request_bytes: 0, newly_parked }
    }

    /// Returns the numbers of the messages that wait for a receiver or a handler, and of the parked ones.
    pub(super) fn counts(&self) -> (usize, usize) {
        let (waiting, parked) = self.inbox.counts();
        (waiting + self.outbox.waiting(), parked)
    }

    /// Returns the receivers that are full, or `None` if there are none.
    pub(super) fn full_receivers(&self) -> Option<FullReceivers> {
        let full = BTreeSet::from_iter(self.outbox.full_keys().cloned());
        (!full.is_empty()).then(|| Arc::new(full))
    }

    /// See [`Inbox::failing`].
    pub(super) fn failing(&self) -> usize {
        self.inbox.failing()
    }

    /// See [`Outbox::stuck`].
    pub(super) fn stuck(&self, now: Time) -> Option<String> {
        self.outbox.stuck(now)
    }

    pub(super) fn take_parked(&mut self) -> Vec<ParkedMessage> {
        std::mem::take(&mut self.newly_parked)
    }

    pub(super) fn open(&mut self, shard: u16, epoch: u64, mail: Mail, now: Time) {
        for change in mail.into_changes() {
            match change {
                MailChange::Mark(..) if planted!(self.limits.mutant, MarksForgotten) => {}
                MailChange::Mark(stream, number) => self.inbox.mark(shard, stream, number),
                MailChange::Keep(number, received) => self.inbox.restore(shard, number, received, now),
                other => self.stored(shard, epoch, other, now),
            }
        }
    }

    /// Ends a shard's epoch, and returns the callers that still wait.
    pub(super) fn close(&mut self, shard: u16) -> Vec<Caller> {
        self.inbox.close(shard);
        self.outbox.close(shard);
        Vec::from_iter(self.take_requests(|it| it == shard).into_iter().map(|(caller, ..)| caller))
    }

    /// Takes a change of an open shard once it is stored. Marks and parked messages need nothing here: the inbox has
    /// known them since they were staged.
    pub(super) fn stored(&mut self, shard: u16, epoch: u64, change: MailChange, now: Time) {
        match change {
            MailChange::Send(to_type, number, message) => self.outbox.add((shard, epoch, to_type), number, message),
            MailChange::Keep(number, it) if it.parked.is_none() => self.inbox.add(shard, number, it, now),
            _ => {}
        }
    }

    /// Keeps a request for [`StoredMessages::run_requests`].
    ///
    /// # Errors
    /// The reason to refuse it.
    pub(super) fn request(&mut self, caller: Caller, kind: RequestKind, body: &[u8]) -> Result<(), String> {
        if !self.limits.is_durable {
            return Err("the receivers are not durable, so they store no messages: add `.durable()`".into());
        }
        if self.request_bytes >= REQUEST_BYTES_MAX {
            return Err(texts::busy("too many stored messages reach the actor's node"));
        }
        self.request_bytes += request_bytes(body);
        self.requests.push_back((caller, kind, body.into()));
        Ok(())
    }

    /// Answers the requests for the shards that are ready.
    pub(super) fn run_requests(&mut self, is_ready: impl Fn(u16) -> bool, stored_bytes: u64) -> Vec<Change> {
        if self.requests.is_empty() {
            return Vec::new();
        }
        let requests = self.take_requests(is_ready);
        let run = |(caller, kind, body): (Caller, RequestKind, Box<[u8]>)| {
            let (shard, epoch) = (caller.1.ticket.shard, caller.1.ticket.epoch);
            let (outcome, mail) = match self.run(shard, epoch, kind, &body, stored_bytes) {
                Ok((mail, allowances)) => (Outcome::accepted(!mail.is_empty(), &allowances), mail),
                Err(why) => (Outcome::Refused(why.into()), Vec::new()),
            };
            Change { mail, ..Change::new((shard, epoch), Arc::default(), Some(caller), outcome) }
        };
        requests.into_iter().map(run).collect()
    }

    fn run(
        &mut self,
        shard: u16,
        epoch: u64,
        kind: RequestKind,
        body: &[u8],
        stored_bytes: u64,
    ) -> Result<(Vec<MailChange>, Allowances), &'static str> {
        const MALFORMED: &str = "the request cannot be read: run the same release on all nodes";
        if kind != RequestKind::Accept {
            let id: u128 = records(body).next().ok_or(MALFORMED)?;
            return Ok((self.inbox.unpark(shard, epoch, id, kind == RequestKind::Retry), Allowances::new()));
        }
        let batch: MessageBatch = records(body).next().ok_or(MALFORMED)?;
        // Messages beyond the limit stay with their senders. Here they would use up the budget that handlers need to
        // work off the backlog.
        if !self.inbox.has_room(shard, &batch, stored_bytes) {
            return Err("the receivers are behind with their stored messages");
        }
        // Handlers may store up to twice the budget. A type that sends to itself must be able to receive beyond that,
        // or its outbox could never drain. So batches are accepted up to three times the budget.
        if stored_bytes > self.limits.stored_bytes.saturating_mul(3) {
            return Err("the receivers have used their budget: raise `Actors::stored_bytes`, or drop parked messages");
        }
        let allowances: Allowances = self.inbox.allowances(shard, &batch, stored_bytes);
        Ok((self.inbox.accept(shard, epoch, batch), allowances))
    }

    fn take_requests(&mut self, is_wanted: impl Fn(u16) -> bool) -> VecDeque<(Caller, RequestKind, Box<[u8]>)> {
        let (taken, kept): (VecDeque<_>, _) = self.requests.drain(..).partition(|it| is_wanted(it.0.1.ticket.shard));
        self.requests = kept;
        self.request_bytes -= taken.iter().map(|(.., body)| request_bytes(body)).sum::<usize>();
        taken
    }

    /// See [`Inbox::next`].
    pub(super) fn next(&self) -> Option<(Time, u16, Number, &StoredMessage)> {
        self.inbox.next()
    }

    /// Notes that the message of [`StoredMessages::next`] is now in its mailbox, or must wait until this time.
    pub(super) fn settle_next(&mut self, waits_until: Option<Time>) {
        match waits_until {
            Some(until) => self.inbox.defer_next(until),
            None => self.inbox.begin_next(),
        }
    }

    /// Takes the outcome of a stored message's handler. Returns a change if the message must be parked.
    pub(super) fn ended(&mut self, place: (u16, u64), key: Arc<str>, attempt: Attempt, now: Time) -> Option<Change> {
        let (number, parked) = self.inbox.ended((place.0, key.clone()), attempt, now)?;
        self.newly_parked.push(ParkedMessage::of(&parked));
        let mail = vec![MailChange::Keep(number, parked)];
        Some(Change { mail, ..Change::new(place, key, None, Outcome::Done(Bytes::new())) })
    }

    /// Parks the message of a timer. The result must be stored in the change that removes the timer.
    pub(super) fn park_timer(&mut self, (shard, epoch): (u16, u64), timer: Received, why: &str) -> MailChange {
        let number = self.inbox.next_number(epoch);
        let parked = self.inbox.park(shard, number, timer, why);
        self.newly_parked.push(ParkedMessage::of(&parked));
        MailChange::Keep(number, parked)
    }

    /// See [`Outbox::start_deliveries`].
    pub(super) fn start_deliveries(&mut self, now: Time) -> Vec<(Delivery, Vec<Run>)> {
        self.outbox.start_deliveries(now)
    }

    /// Takes the outcome of a delivery, and returns the changes that confirm it.
    pub(super) fn delivered(
        &mut self,
        delivery: Delivery,
        outcome: &Result<Allowances, CallError>,
        now: Time,
    ) -> Vec<Change> {
        let confirm = |((shard, epoch, to_type), last)| Change {
            mail: vec![MailChange::Confirm(to_type, last)],
            ..Change::new((shard, epoch), Arc::default(), None, Outcome::Done(Bytes::new()))
        };
        self.outbox.ended(delivery, outcome, now).into_iter().map(confirm).collect()
    }
}

fn request_bytes(body: &[u8]) -> usize {
    size_of::<(Caller, RequestKind, Box<[u8]>)>() + body.len()
}
