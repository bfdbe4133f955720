//! The open calls of this node: routes them to the owners, and repeats them after a move.
//!
//! **Order.** The calls of one shard form a *lane*, and leave in the order of their numbers. A lane switches to a new
//! owner only when the former owner has responded to all its calls, or seems to be gone.

use super::placement::{Placement, shard_of};
use super::settings::Limits;
use super::tells::ThreadFailures;
use super::wire::{
    BatchWriter, OpenCalls, Outcome, RequestExtension, RequestHead, RequestKind, Response, Ticket, hash,
};
use nodewright::component::Time;
use nodewright::error::texts;
use nodewright::id::Incarnation;
use nodewright::{Bytes, CallError};
use serde::Serialize;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Limits of all open calls. Above half of a limit, a tell waits for its outcome.
const CALLS_MAX: usize = 1 << 16;
pub(super) const CALL_BYTES_MAX: usize = 64 << 20;
/// Maximum distance between the numbers of a lane's oldest open call, its *floor*, and its newest. The ledger keeps the
/// receipts of a durable actor's calls from the floor on, so one stuck call must not let them pile up.
const SPAN_MAX: u64 = 1 << 16;

pub(super) const NO_HOST: &str =
    "no node hosts these actors: start or restart one, with `.durable()` if any host ever had that";
/// A window does not shrink below this capacity.
const WINDOW_CAPACITY_MIN: usize = 16;

/// A message for an actor.
pub(super) struct Envelope {
    pub(super) key: Box<str>,
    pub(super) message: Vec<u8>,
    pub(super) idempotency_key: Option<u128>,
    pub(super) extension: RequestExtension,
    pub(super) is_tell: bool,
    /// The thread of a blocking tell.
    pub(super) thread: Option<ThreadFailures>,
    pub(super) timeout: Duration,
    /// See [`Origin::deadline`](super::origin::Origin::deadline).
    pub(super) safe_until: Option<Time>,
}

impl Envelope {
    /// Creates a request for the owner of `key`.
    pub(super) fn request(kind: RequestKind, key: &str, content: &impl Serialize, timeout: Duration) -> Self {
        let message = postcard::to_vec(content).expect("requests hold only plain values");
        let extension = RequestExtension { kind, ..RequestExtension::default() };
        Envelope {
            key: key.into(),
            message,
            idempotency_key: None,
            extension,
            is_tell: false,
            thread: None,
            timeout,
            safe_until: None,
        }
    }
}

/// A call that has ended, with its waiter `W`.
pub(super) struct Ended<W> {
    pub(super) waiter: W,
    pub(super) key: Box<str>,
    pub(super) result: Result<Bytes, CallError>,
}

struct Open<W> {
    envelope: Envelope,
    key_hash: u64,
    waiter: W,
    deadline: Time,
    is_sent: bool,
    /// A former owner may have handled the call.
    may_be_done: bool,
}

#[derive(Clone, Copy)]
struct Route {
    owner: Incarnation,
    epoch: u64,
    is_durable: bool,
    /// The owner has answered that the shard has moved, and takes no more requests in this epoch.
    is_closed: bool,
}

struct Lane<W> {
    route: Option<Route>,
    calls: Window<Open<W>>,
    /// The number and the size of the open calls for each hash of a key.
    per_key: BTreeMap<u64, (usize, usize)>,
    /// The calls from this number on have not been sent on the current route.
    unsent_from: u64,
    sent: usize,
    /// Whether the lane is in [`Sender::listed`].
    is_listed: bool,
    /// A call that was resent after a move has timed out, but its request may still be queued at the new owner, which
    /// may not have read the receipts yet. If this node reported a higher floor now, the ledger could drop the call's
    /// receipt first, and the handler would run twice. So no floor is reported until a call of this lane succeeds.
    needs_receipts: bool,
}

pub(super) struct Sender<W> {
    limits: Limits,
    lanes: Vec<Lane<W>>,
    /// The lanes that may have calls to send.
    listed: Vec<u16>,
    calls: usize,
    bytes: usize,
    /// The number of calls that were refused because of an overload.
    refused: u64,
    ended: Vec<Ended<W>>,
}

impl<W> Sender<W> {
    pub(super) fn new(limits: Limits) -> Self {
        let (lanes, listed, ended) = (Vec::new(), Vec::new(), Vec::new());
        Sender { limits, lanes, listed, calls: 0, bytes: 0, refused: 0, ended }
    }

    pub(super) fn len(&self) -> usize {
        self.calls
    }

    /// Returns the number of calls that were refused because of an overload.
    pub(super) fn refused(&self) -> u64 {
        self.refused
    }

    /// Returns whether calls wait for a new owner, or for a link.
    pub(super) fn is_waiting(&self) -> bool {
        !self.listed.is_empty()
    }

    pub(super) fn take_ended(&mut self) -> Vec<Ended<W>> {
        std::mem::take(&mut self.ended)
    }

    /// Returns for each shard the number below which no owner needs a receipt.
    pub(super) fn floors(&self) -> impl Iterator<Item = u64> {
        self.lanes.iter().map(|lane| if lane.needs_receipts { 0 } else { lane.calls.floor() })
    }

    /// Returns the echo for a probe from `owner`: the open calls routed to it that may be duplicates. See `arrivals`.
    pub(super) fn echo(&self, owner: Incarnation, now: Time) -> OpenCalls {
        let lanes = (0..).zip(&self.lanes).filter(|(_, lane)| lane.route.is_some_and(|route| route.owner == owner));
        let calls =
            lanes.flat_map(|(shard, lane)| lane.calls.iter().map(move |(number, call)| ((shard, number), call)));
        let duplicates = calls.filter(|(_, call)| call.may_be_done || call.envelope.idempotency_key.is_some());
        // `collect` would compile a sort for each type of actor.
        let mut open = OpenCalls::new();
        open.extend(duplicates.map(|(name, call)| (name, call.left_ms(now))));
        open
    }

    /// Looks at all lanes again, after a change of the placement.
    pub(super) fn reconsider(&mut self, placement: &Placement) {
        let lane = || Lane {
            route: None,
            calls: Window::new(),
            per_key: BTreeMap::new(),
            unsent_from: 0,
            sent: 0,
            is_listed: false,
            needs_receipts: false,
        };
        self.lanes.resize_with(placement.places().len(), lane);
        (0..self.lanes.len() as u16).for_each(|shard| self.list(shard));
    }

    /// Opens a call. `waiter` creates its waiter, and gets `true` if so many calls are open that a tell must wait for
    /// its outcome (backpressure).
    ///
    /// # Errors
    /// The node or the key has too many open calls. The error is the reason.
    pub(super) fn open(
        &mut self,
        envelope: Envelope,
        deadline: Time,
        waiter: impl FnOnce(bool) -> W,
    ) -> Result<(), String> {
        let key_hash = hash(envelope.key.as_bytes());
        let shard = shard_of(key_hash, self.lanes.len()).ok_or("no node has ever hosted these actors")?;
        let lane = &mut self.lanes[usize::from(shard)];
        let span = lane.calls.next_number() - lane.calls.floor();
        if self.calls >= CALLS_MAX || self.bytes >= CALL_BYTES_MAX || (self.limits.is_durable && span >= SPAN_MAX) {
            self.refused += 1;
            return Err(texts::busy("this node has too many open calls to actors; try again later"));
        }
        let (for_key, key_bytes) = lane.per_key.entry(key_hash).or_default();
        let is_key_full = *for_key >= self.limits.mailbox;
        // One key may take as many bytes as are still free, so never more than half. A batch of stored messages is
        // exempt, because it also has messages for other keys.
        let has_used_share = *key_bytes > CALL_BYTES_MAX - self.bytes && envelope.extension.kind != RequestKind::Accept;
        // A tell for a key at its mailbox limit waits instead of failing. But any number of tasks can each have one
        // such tell waiting, so their number has a limit too.
        if has_used_share || is_key_full && (!envelope.is_tell || *for_key >= self.limits.mailbox + 1024) {
            self.refused += 1;
            return Err(texts::busy(format_args!(
                "{for_key} messages of this node wait for {:?}; try again later",
                envelope.key
            )));
        }
        let is_node_full = self.calls >= CALLS_MAX / 2 || self.bytes >= CALL_BYTES_MAX / 2;
        let must_wait = is_key_full || *key_bytes >= CALL_BYTES_MAX / 8 || is_node_full;
        *for_key += 1;
        *key_bytes += envelope.message.len();
        self.calls += 1;
        self.bytes += envelope.message.len();
        let waiter: W = waiter(must_wait);
        lane.calls.push(Open { envelope, key_hash, waiter, deadline, is_sent: false, may_be_done: false });
        self.list(shard);
        Ok(())
    }

    /// Sends what can be sent. `reach` tells whether an owner seems to be alive, and whether its link has room.
    pub(super) fn send(
        &mut self,
        placement: &Placement,
        reach: impl Fn(Incarnation) -> (bool, bool),
        now: Time,
        out: &mut BatchWriter,
    ) {
        for shard in std::mem::take(&mut self.listed) {
            let is_current = self.reroute(shard, placement, |owner| reach(owner).0);
            let lane = &mut self.lanes[usize::from(shard)];
            let route = lane.route.filter(|route| is_current && !route.is_closed && reach(route.owner) == (true, true));
            if let Some(route) = route {
                let floor = lane.calls.floor();
                let first: u64 = std::mem::replace(&mut lane.unsent_from, lane.calls.next_number());
                let mut unsent = lane.calls.tail_mut(first);
                let is_reversed = planted!(self.limits.mutant, ResendsReversed);
                while let Some((number, call)) = if is_reversed { unsent.next_back() } else { unsent.next() } {
                    let Envelope { key, message, idempotency_key, extension, is_tell, .. } = &call.envelope;
                    let head = RequestHead {
                        ticket: Ticket { shard, epoch: route.epoch, number },
                        floor,
                        timeout_ms: call.left_ms(now),
                        is_tell: *is_tell,
                        is_repeat: call.may_be_done,
                        idempotency_key: *idempotency_key,
                    };
                    out.request(route.owner, &head, key, message, extension);
                    call.is_sent = true;
                    lane.sent += 1;
                }
            }
            // A lane that cannot send stays listed, and is tried again at each flush. So nobody has to report that a
            // peer or a link has recovered.
            lane.is_listed = route.is_none() && !lane.calls.is_empty();
            self.listed.extend(lane.is_listed.then_some(shard));
        }
    }

    /// Switches a lane to the current owner, unless a live former owner still owes responses. Returns whether the route
    /// is now that of the placement.
    fn reroute(&mut self, shard: u16, placement: &Placement, is_alive: impl Fn(Incarnation) -> bool) -> bool {
        let (lane, place) = (&mut self.lanes[usize::from(shard)], placement.places()[usize::from(shard)]);
        match lane.route {
            Some(route) if route.epoch == place.epoch => return true,
            Some(route) if lane.sent > 0 && is_alive(route.owner) => return false,
            Some(route) => {
                let sent: Vec<u64> = lane.calls.iter().filter(|(_, call)| call.is_sent).map(|it| it.0).collect();
                sent.into_iter().for_each(|number| self.take_back(shard, number, true, route.is_durable));
            }
            None => {}
        }
        let (lane, owner) = (&mut self.lanes[usize::from(shard)], placement.hosts().get(&place.owner));
        let epoch = place.epoch;
        lane.route =
            owner.map(|it| Route { owner: it.incarnation, epoch, is_durable: it.is_durable, is_closed: false });
        lane.unsent_from = 0;
        true
    }

    /// Marks a sent call as unsent, so that it goes to the next owner. If the former owner may have handled it and the
    /// actor is not durable, no receipt could prevent a second run, so the call fails instead.
    fn take_back(&mut self, shard: u16, number: u64, may_be_done: bool, is_durable: bool) {
        let lane = &mut self.lanes[usize::from(shard)];
        let Some(call) = lane.calls.get_mut(number).filter(|call| call.is_sent) else { return };
        if may_be_done && !is_durable {
            let why = "the actor's node has failed, and the actor is not durable: it starts with a new state";
            return self.end(shard, number, Err(CallError::PeerGone(why.into())));
        }
        (call.is_sent, call.may_be_done) = (false, call.may_be_done || may_be_done);
        lane.sent -= 1;
    }

    pub(super) fn receive(&mut self, from: Incarnation, Response { ticket, outcome }: Response) {
        let Ticket { shard, epoch, number } = ticket;
        let Some(lane) = self.lanes.get_mut(usize::from(shard)) else { return };
        // Ignore responses from an earlier route: a former owner may refuse a call that the current owner handles.
        let Some(route) = lane.route.as_mut().filter(|route| (route.owner, route.epoch) == (from, epoch)) else {
            return;
        };
        let result = match outcome {
            Outcome::Done(answer) => {
                lane.needs_receipts = false;
                Ok(answer)
            }
            Outcome::Refused(why) if lane.calls.get(number).is_some_and(|it| it.may_be_done) => {
                Err(CallError::Failed(why))
            }
            Outcome::Refused(why) => Err(CallError::Refused(why)),
            Outcome::Failed(why) => Err(CallError::Failed(why)),
            Outcome::Moved { may_be_done } => {
                route.is_closed = true;
                let is_durable = route.is_durable;
                self.take_back(shard, number, may_be_done, is_durable);
                return self.list(shard);
            }
        };
        self.end(shard, number, result);
    }

    /// Ends the calls that are overdue, and returns the next deadline. `unrouted` tells why a call has found no owner.
    pub(super) fn expire(&mut self, now: Time, unrouted: &str) -> Option<Time> {
        let (mut overdue, mut next) = (Vec::new(), None::<Time>);
        for (shard, lane) in self.lanes.iter_mut().enumerate() {
            for (number, call) in lane.calls.iter() {
                match call.deadline {
                    deadline if deadline <= now => {
                        lane.needs_receipts |= call.may_be_done;
                        overdue.push((shard as u16, number, call.timeout_error(lane.route, unrouted)))
                    }
                    deadline => next = Some(next.map_or(deadline, |next| next.min(deadline))),
                }
            }
        }
        overdue.into_iter().for_each(|(shard, number, error)| self.end(shard, number, Err(error)));
        next
    }

    fn end(&mut self, shard: u16, number: u64, result: Result<Bytes, CallError>) {
        let lane = &mut self.lanes[usize::from(shard)];
        let Some(Open { envelope, key_hash, waiter, is_sent, .. }) = lane.calls.remove(number) else { return };
        lane.sent -= usize::from(is_sent);
        self.calls -= 1;
        self.bytes -= envelope.message.len();
        match lane.per_key.entry(key_hash) {
            Entry::Occupied(open) if open.get().0 == 1 => _ = open.remove(),
            open => {
                _ = open.and_modify(|(count, bytes)| (*count, *bytes) = (*count - 1, *bytes - envelope.message.len()))
            }
        }
        self.ended.push(Ended { waiter, key: envelope.key, result });
    }

    fn list(&mut self, shard: u16) {
        let lane = &mut self.lanes[usize::from(shard)];
        if !lane.calls.is_empty() && !std::mem::replace(&mut lane.is_listed, true) {
            self.listed.push(shard);
        }
    }
}

impl<W> Open<W> {
    fn left_ms(&self, now: Time) -> u32 {
        self.deadline.since(now).as_micros().div_ceil(1000) as u32
    }

    fn timeout_error(&self, route: Option<Route>, unrouted: &str) -> CallError {
        let Envelope { key, timeout, .. } = &self.envelope;
        let why = match route {
            _ if self.is_sent || self.may_be_done => return CallError::TimedOut(*timeout),
            None => unrouted,
            Some(route) if route.is_closed => "its actor is moving, which needs a majority of the voters: try again",
            Some(_) => "its node does not answer: try again after the lease; if this lasts, see `nodewright status`",
        };
        CallError::Refused(texts::actor_not_reached(key, *timeout, why))
    }
}

/// The open calls of a lane, by their numbers. Most calls end in the order of their start, which a ring buffer makes
/// cheap.
struct Window<T> {
    /// By rising numbers. A removed value leaves a hole, but never at the front, and holes are at most half of the ring.
    entries: VecDeque<(u64, Option<T>)>,
    holes: usize,
    next_number: u64,
}

impl<T> Window<T> {
    fn new() -> Self {
        Window { entries: VecDeque::new(), holes: 0, next_number: 0 }
    }

    fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    fn next_number(&self) -> u64 {
        self.next_number
    }

    /// Returns the lowest number of a present or a future value.
    fn floor(&self) -> u64 {
        self.entries.front().map_or(self.next_number, |(number, _)| *number)
    }

    #[inline]
    fn push(&mut self, value: T) {
        self.entries.push_back((self.next_number, Some(value)));
        self.next_number += 1;
    }

    fn get(&self, number: u64) -> Option<&T> {
        self.entries[self.position(number)?].1.as_ref()
    }

    fn get_mut(&mut self, number: u64) -> Option<&mut T> {
        self.position(number).and_then(|at| self.entries[at].1.as_mut())
    }

    #[inline]
    fn remove(&mut self, number: u64) -> Option<T> {
        let value: T = self.position(number).and_then(|at| self.entries[at].1.take())?;
        self.holes += 1;
        while self.entries.front().is_some_and(|(_, value)| value.is_none()) {
            self.entries.pop_front();
            self.holes -= 1;
        }
        if 2 * self.holes > self.entries.len() {
            self.entries.retain(|(_, value)| value.is_some());
            self.holes = 0;
        }
        if self.entries.capacity() > WINDOW_CAPACITY_MIN.max(8 * self.entries.len()) {
            self.entries.shrink_to(WINDOW_CAPACITY_MIN.max(2 * self.entries.len()));
        }
        Some(value)
    }

    fn iter(&self) -> impl Iterator<Item = (u64, &T)> {
        self.entries.iter().filter_map(|(number, value)| Some((*number, value.as_ref()?)))
    }

    /// Lists the values from the number `first` on.
    fn tail_mut(&mut self, first: u64) -> impl DoubleEndedIterator<Item = (u64, &mut T)> {
        let count: usize = self.entries.iter().rev().take_while(|(number, _)| *number >= first).count();
        let tail = self.entries.range_mut(self.entries.len() - count..);
        tail.filter_map(|(number, value)| Some((*number, value.as_mut()?)))
    }

    fn position(&self, number: u64) -> Option<usize> {
        match self.entries.front()? {
            (first, _) if *first == number => Some(0),
            _ => self.entries.binary_search_by_key(&number, |(number, _)| *number).ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn a_window_equals_a_set_and_stays_small_behind_one_old_value() {
        for seed in 0..20 {
            let (mut rng, mut window, mut set) = (fastrand::Rng::with_seed(seed), Window::new(), BTreeSet::new());
            for step in 0..2000 {
                let next = window.next_number();
                if rng.u32(..10) < [7, 1][step / 250 % 2] {
                    window.push(next);
                    set.insert(next);
                } else {
                    let number = set.iter().skip(seed as usize % 2).nth(rng.usize(..3)).map_or(next + 1, |it| *it);
                    assert_eq!(window.remove(number), set.take(&number));
                    assert_eq!(window.get_mut(number), None);
                }
                assert_eq!(window.floor(), set.first().map_or(window.next_number(), |it| *it));
                assert!(window.iter().map(|(number, _)| number).eq(set.iter().copied()));
                let first = rng.u64(..=next);
                assert!(window.tail_mut(first).map(|(_, value)| *value).eq(set.range(first..).copied()));
                assert!(window.entries.capacity() <= WINDOW_CAPACITY_MIN.max(16 * set.len()));
            }
        }
    }
}
