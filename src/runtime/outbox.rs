//! A component's outbox in the threaded driver, with the component's timers and open calls.
//!
//! Messages are encoded straight into the open block, and requests into the open batch. All other effects are queued.
//! The queue is performed in order after the component has flushed, or as soon as a block is full. This combines as
//! many messages as possible, and still gives the links work early.
//!
//! A block or batch enters the queue only when it is sealed, so its messages may follow effects that were requested
//! after them. Timers, `announce`, `note_claim` and `restart_above` bypass the queue, and take effect at once.
//!
//! **Bound.** The queue holds the effects of one drain of the mailbox; see [`super::mailbox`].

use super::router::Router;
use crate::base::codec::{Batch, BatchBuilder, put_item};
use crate::base::error::CallError;
use crate::base::error::texts::NO_SUCH_COMPONENT;
use crate::base::event::AnyEvent;
use crate::base::id::{Incarnation, Kind};
use crate::base::time::Time;
use crate::component::effect::ErasedJob;
use crate::component::{
    AnyCall, ClusterClaim, DeliveredBatch, DiskOp, Erased, ErasedInput, FailedRange, Lane, Outbox, Progress, ReplyTo,
    SENT_BYTES_MAX, SLACK, StreamId, StreamOp, Target, TimerId, To, Token, Unsent,
};
use bytes::Bytes;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::time::Duration;

/// A block or batch is sealed when it reaches this size. With its header and the
/// cipher's tag it fills one record of 65,535 bytes.
const SEAL_BYTES: usize = 64_000;
/// Sealed blocks below this size are copied to a buffer of their exact size. Larger blocks keep their buffer.
const COPY_BYTES_MAX: usize = 4096;
/// The ids of calls, jobs, disk operations and streams carry the component's restart count above this many bits.
/// This identifies answers to requests that were made before a restart.
const TOKEN_BITS: u32 = 48;
const OWN: u64 = (1 << TOKEN_BITS) - 1;

/// Combines an id chosen by a component with its restart count.
pub(super) fn tag(own: u64, restarts: u64) -> u64 {
    own & OWN | restarts << TOKEN_BITS
}

/// An effect that waits to be performed.
pub(super) enum PendingEffect {
    Block { to: To, lane: Lane, block: Bytes },
    Item(usize, ErasedInput),
    Publish(AnyEvent),
    Answer(ReplyTo, Result<Erased, CallError>),
    Job(Token, ErasedJob),
    Disk(Token, DiskOp),
    Stream(StreamId, StreamOp),
    Exclude(Incarnation),
}

/// Outbox state that is kept between two runs of a component: timers, open calls and reusable buffers.
pub(super) struct OutboxState {
    me: usize,
    kind: Kind,
    restarts: u64,
    /// The time at which the current run started.
    pub(super) now: Time,
    pub(super) timers: Timers,
    /// Open calls and their timeouts. Bounded by the number of calls that the component makes.
    pub(super) calls: BTreeMap<Token, Duration>,
    deferred: VecDeque<PendingEffect>,
    block: Vec<u8>,
    /// Length of the complete messages in the open block. Further bytes belong to a message whose encoding panicked.
    whole: usize,
    addressed: Option<(To, Lane)>,
    batch: BatchBuilder,
    requested: Option<(Kind, usize, Target)>,
    counted: RequestTotals,
}

impl OutboxState {
    pub(super) fn new(me: usize, kind: Kind) -> Self {
        OutboxState {
            me,
            kind,
            restarts: 0,
            now: Time::ZERO,
            timers: Timers::default(),
            calls: BTreeMap::new(),
            deferred: VecDeque::new(),
            block: Vec::new(),
            whole: 0,
            addressed: None,
            batch: BatchBuilder::default(),
            requested: None,
            counted: RequestTotals::default(),
        }
    }

    /// Discards the timers and open calls of a failed component. Late answers will not reach the new instance.
    pub(super) fn reset_after_failure(&mut self) {
        self.restarts += 1;
        self.timers = Timers::default();
        self.calls.clear();
        self.block.truncate(self.whole);
        self.seal_batch();
        self.counted.reset_after_failure();
    }

    /// Converts a progress report to the counts since the component's last restart.
    pub(super) fn own_progress(&self, progress: Progress) -> Progress {
        self.counted.own(progress)
    }

    pub(super) fn me(&self) -> usize {
        self.me
    }

    pub(super) fn restarts(&self) -> u64 {
        self.restarts
    }

    fn tagged(&self, token: Token) -> Token {
        Token(tag(token.0, self.restarts))
    }

    /// Removes the restart count from an id. Returns `None` if the id is from before the last restart.
    pub(super) fn untagged(&self, tagged: u64) -> Option<u64> {
        (tag(tagged, self.restarts) == tagged).then_some(tagged & OWN)
    }

    fn seal_block(&mut self) {
        let Some((to, lane)) = self.addressed.take() else { return };
        self.whole = 0;
        if self.block.is_empty() {
            return;
        }
        let block = if self.block.len() < COPY_BYTES_MAX {
            let copy = Bytes::copy_from_slice(&self.block);
            self.block.clear();
            copy
        } else {
            let capacity = self.block.capacity().min(SEAL_BYTES + COPY_BYTES_MAX);
            Bytes::from(std::mem::replace(&mut self.block, Vec::with_capacity(capacity)))
        };
        self.deferred.push_back(PendingEffect::Block { to, lane, block });
    }

    /// Called when the last message, which begins at the offset `start`, has made the open block too large for a link.
    /// Moves the message into a block of its own, or discards it if no block can hold it.
    #[cold]
    fn overflow(&mut self, start: usize, addressed: (To, Lane)) {
        let message = self.block.split_off(start);
        self.seal_block();
        self.addressed = Some(addressed);
        self.block = if message.len() as u64 <= SENT_BYTES_MAX { message } else { Vec::new() };
    }

    fn seal_batch(&mut self) {
        let Some((via, to, target)) = self.requested.take() else { return };
        if let Some(batch) = self.batch.take() {
            self.counted.add(via, target, &batch);
            self.deferred.push_back(PendingEffect::Item(to, ErasedInput::Request { from: self.kind, target, batch }));
        }
    }

    /// Seals the open block and batch, and performs all queued effects in order.
    /// Consecutive items for one component are sent together.
    pub(super) fn perform(&mut self, router: &impl Router) {
        self.seal_batch();
        self.seal_block();
        while let Some(effect) = self.deferred.pop_front() {
            match effect {
                PendingEffect::Block { to, lane, block } => router.network().push(to, lane, self.kind, block),
                PendingEffect::Item(to, item) => {
                    let deferred = &mut self.deferred;
                    let rest = std::iter::from_fn(|| {
                        let neighbour = matches!(deferred.front(), Some(PendingEffect::Item(next, _)) if *next == to);
                        match neighbour.then(|| deferred.pop_front()).flatten() {
                            Some(PendingEffect::Item(_, item)) => Some(item),
                            _ => None,
                        }
                    });
                    router.send_and_run(to, &mut std::iter::once(item).chain(rest));
                }
                PendingEffect::Publish(event) => router.publish(event),
                PendingEffect::Answer(to, answer) => router.answer(to, answer),
                PendingEffect::Job(token, job) => router.job(self.me, token, job),
                PendingEffect::Disk(token, op) => {
                    let mut ops = vec![(token, op)];
                    while let Some(PendingEffect::Disk(token, op)) =
                        self.deferred.pop_front_if(|next| matches!(next, PendingEffect::Disk(..)))
                    {
                        ops.push((token, op));
                    }
                    router.disk(self.me, ops);
                }
                PendingEffect::Stream(id, op) => router.stream(self.me, id, op),
                PendingEffect::Exclude(incarnation) => router.network().exclude(incarnation),
            }
        }
    }
}

/// The outbox of one run of a component.
pub(super) struct ComponentOutbox<'a, R> {
    pub(super) state: &'a mut OutboxState,
    pub(super) router: &'a R,
}

impl<R: Router> ComponentOutbox<'_, R> {
    fn defer(&mut self, effect: PendingEffect) {
        self.state.deferred.push_back(effect);
    }

    /// Sends a call to the component `to`. The caller waits for `timeout` and then for `slack`.
    fn place(
        &mut self,
        to: Kind,
        token: Token,
        (timeout, slack): (Duration, Duration),
        item: impl FnOnce(ReplyTo) -> ErasedInput,
    ) {
        let tagged = self.state.tagged(token);
        let reply_to = ReplyTo { component: self.state.kind, token: tagged };
        self.state.timers.set(Deadline::Call(tagged), self.state.now + timeout + slack);
        self.state.calls.insert(tagged, timeout);
        if self.router.index(to).is_some() {
            self.item(to, item(reply_to));
        } else {
            let refused = CallError::Refused(format!("this node {NO_SUCH_COMPONENT}"));
            self.defer(PendingEffect::Answer(reply_to, Err(refused)));
        }
    }

    fn item(&mut self, to: Kind, item: ErasedInput) {
        match self.router.index(to) {
            Some(to) => {
                self.state.seal_batch();
                self.defer(PendingEffect::Item(to, item));
            }
            None => self.router.unaddressed(to),
        }
    }
}

impl<R: Router> Outbox for ComponentOutbox<'_, R> {
    fn send(&mut self, to: To, lane: Lane, write: &mut dyn FnMut(&mut Vec<u8>)) -> u64 {
        if self.state.addressed != Some((to, lane)) {
            self.state.seal_block();
            self.state.addressed = Some((to, lane));
        }
        let before = self.state.block.len();
        put_item(&mut self.state.block, write);
        let after = self.state.block.len();
        if after as u64 > SENT_BYTES_MAX {
            self.state.overflow(before, (to, lane));
        }
        self.state.whole = self.state.block.len();
        if after >= SEAL_BYTES {
            self.state.perform(self.router);
        }
        (after - before) as u64
    }

    fn deliver(&mut self, channel: Kind, batch: DeliveredBatch) {
        let (via, bytes) = (batch.via, batch.batch.run().len() as u64);
        self.router.mark_as_delivery(self.state.me);
        self.item(channel, ErasedInput::Delivered(batch));
        if self.router.index(channel).is_none() {
            self.consumed(via, channel, bytes); // The batch is dropped, so no consumer will report it.
        }
    }

    fn consumed(&mut self, via: Kind, channel: Kind, bytes: u64) {
        self.item(via, ErasedInput::Consumed { channel, bytes });
    }

    fn request(&mut self, via: Kind, target: Target, write: &mut dyn FnMut(&mut Vec<u8>)) {
        let Some(to) = self.router.index(via) else {
            self.router.unaddressed(via);
            return self.publish(AnyEvent::new(Unsent::no_delivery(self.router.manifest(self.state.me).name)));
        };
        if self.state.requested != Some((via, to, target)) {
            self.state.seal_batch();
            self.state.requested = Some((via, to, target));
        }
        self.state.batch.push(write);
        if self.state.batch.bytes() >= SEAL_BYTES {
            self.state.seal_batch();
        }
    }

    fn progress(&mut self, to: Kind, progress: Progress) {
        self.item(to, ErasedInput::Progress(progress));
    }

    fn call(&mut self, token: Token, call: AnyCall, deadline: Time) {
        let timeout = deadline.since(self.state.now);
        self.place(call.to(), token, (timeout, SLACK), |reply_to| ErasedInput::Call { call, reply_to, deadline });
    }

    fn reply(&mut self, to: ReplyTo, value: Erased) {
        // Answers to components are queued as inputs. Consecutive ones then arrive together, and wake the caller's
        // thread only once.
        self.defer(match self.router.index(to.component).filter(|_| to.component != ReplyTo::USER) {
            Some(caller) => PendingEffect::Item(caller, ErasedInput::Reply { token: to.token, value: Ok(value) }),
            None => PendingEffect::Answer(to, Ok(value)),
        });
    }

    fn publish(&mut self, event: AnyEvent) {
        self.defer(PendingEffect::Publish(event));
    }

    fn timer(&mut self, timer: TimerId, at: Option<Time>) {
        match at {
            Some(at) => self.state.timers.set(Deadline::Timer(timer), at),
            None => {
                self.state.timers.cancel(Deadline::Timer(timer));
            }
        }
    }

    fn job(&mut self, token: Token, job: ErasedJob) {
        let token = self.state.tagged(token);
        self.defer(PendingEffect::Job(token, job));
    }

    fn disk(&mut self, token: Token, op: DiskOp) {
        let token = self.state.tagged(token);
        self.defer(PendingEffect::Disk(token, op));
    }

    fn stream(&mut self, id: StreamId, op: StreamOp) {
        let id = StreamId(tag(id.0, self.state.restarts));
        self.defer(PendingEffect::Stream(id, op));
    }

    fn exclude(&mut self, incarnation: Incarnation) {
        self.defer(PendingEffect::Exclude(incarnation));
    }

    fn perform_effects(&mut self) {
        self.state.perform(self.router);
    }

    fn wall_ms(&self, _: Time) -> u64 {
        std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
    }

    fn announce(&mut self, claim: &ClusterClaim) {
        if let Some(links) = self.router.network().links() {
            links.announce(claim.clone());
        }
    }

    fn note_claim(&mut self, peer: Incarnation, claim: &ClusterClaim) {
        if let Some(links) = self.router.network().links() {
            links.note_claim(peer, claim);
        }
    }

    fn restart_above(&mut self, earlier: Incarnation) {
        let why = format!("the log knows its earlier run {earlier}, whose clock was ahead of today's");
        self.router.restart_node(earlier.number.0.saturating_add(1), why);
    }

    fn last_heard(&self, incarnation: Incarnation) -> Option<Time> {
        self.router.network().last_heard(incarnation)
    }
}

/// Identifies a timer or the deadline of a call.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Deadline {
    /// A timer of the component.
    Timer(TimerId),
    /// The deadline of a call.
    Call(Token),
}

/// One component's timers and the deadlines of its calls.
///
/// Uses a heap with lazy removal: an entry that no longer matches the map was cancelled or set again, and is
/// skipped. The heap is rebuilt when more than half of it is stale. So a timer that is set repeatedly, as in a
/// failure detector, does not make the heap grow.
#[derive(Debug, Default)]
pub(super) struct Timers {
    heap: BinaryHeap<Reverse<(Time, Deadline)>>,
    set: BTreeMap<Deadline, Time>,
}

impl Timers {
    pub(super) fn set(&mut self, due: Deadline, at: Time) {
        self.set.insert(due, at);
        self.heap.push(Reverse((at, due)));
        if self.heap.len() > 32 && self.heap.len() > 2 * self.set.len() {
            self.heap = self.set.iter().map(|(due, at)| Reverse((*at, *due))).collect();
        }
    }

    /// Cancels `due`. Returns false if it was not set.
    pub(super) fn cancel(&mut self, due: Deadline) -> bool {
        self.set.remove(&due).is_some()
    }

    /// Returns the time of the earliest deadline.
    pub(super) fn next(&mut self) -> Option<Time> {
        while let Some(Reverse((at, due))) = self.heap.peek() {
            if self.set.get(due) == Some(at) {
                return Some(*at);
            }
            self.heap.pop();
        }
        None
    }

    /// Removes and returns the earliest deadline, if it has expired by `now`.
    pub(super) fn due(&mut self, now: Time) -> Option<Deadline> {
        if self.next()? > now {
            return None;
        }
        let Reverse((_, due)) = self.heap.pop()?;
        self.set.remove(&due);
        Some(due)
    }
}

/// Messages and bytes.
type MessageCount = (u64, u64);

/// Counts a component's broadcast requests across its restarts.
///
/// A delivery component counts a channel's requests for the whole incarnation, but a restarted component counts
/// from one again. The difference is subtracted from each progress report.
#[derive(Default)]
pub(super) struct RequestTotals {
    /// Per delivery component and target: the current total, and the total at the last restart.
    counts: BTreeMap<(Kind, Target), (MessageCount, MessageCount)>,
}

impl RequestTotals {
    pub(super) fn add(&mut self, via: Kind, target: Target, batch: &Batch) {
        let ((messages, bytes), _) = self.counts.entry((via, target)).or_default();
        *messages += u64::from(batch.count());
        *bytes += batch.run().len() as u64;
    }

    pub(super) fn reset_after_failure(&mut self) {
        for (all, before) in self.counts.values_mut() {
            *before = *all;
        }
    }

    /// Subtracts the requests made before the last restart from a progress report.
    pub(super) fn own(&self, progress: Progress) -> Progress {
        let Some((_, (messages, bytes))) = self.counts.get(&(progress.via, progress.target)) else { return progress };
        let failed = progress.failed.filter(|failed| failed.last > *messages);
        Progress {
            delivered: progress.delivered.saturating_sub(*messages),
            stable: progress.stable.saturating_sub(*messages),
            released_bytes: progress.released_bytes.saturating_sub(*bytes),
            failed: failed.map(|failed| FailedRange {
                first: failed.first.saturating_sub(*messages).max(1),
                last: failed.last - messages,
                why: failed.why,
            }),
            ..progress
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn come_up_in_order_and_stale_ones_never() {
        let mut timers = Timers::default();
        let timer = |n| Deadline::Timer(TimerId(n));
        timers.set(timer(1), Time(30));
        timers.set(timer(2), Time(10));
        timers.set(timer(3), Time(20));
        timers.set(timer(2), Time(40)); // set again
        assert!(timers.cancel(timer(3)));
        assert!(!timers.cancel(timer(3)));
        assert_eq!(timers.next(), Some(Time(30)));
        assert_eq!(timers.due(Time(29)), None);
        assert_eq!(timers.due(Time(50)), Some(timer(1)));
        assert_eq!(timers.due(Time(50)), Some(timer(2)));
        assert_eq!(timers.due(Time(50)), None);
        assert_eq!(timers.next(), None);
    }

    #[test]
    fn setting_one_timer_for_ever_keeps_the_heap_small() {
        let mut timers = Timers::default();
        for n in 0..10_000 {
            timers.set(Deadline::Timer(TimerId(n % 3)), Time(n));
        }
        assert!(timers.heap.len() <= 64, "{} entries for 3 timers", timers.heap.len());
    }
}
