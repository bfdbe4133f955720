//! A component's outbox in the threaded driver.
//!
//! Messages are encoded straight into the open block, and requests into the
//! open batch. All other effects are queued. The queue is performed in order after
//! the component has flushed, or as soon as a block is full. This combines as many
//! messages as possible, and still gives the links work early.
//!
//! **Bound.** The queue holds the effects of one drain of the mailbox; see
//! [`super::cell`].

use super::active_incarnation::ActiveIncarnation;
use super::node::SupervisorEvent;
use super::request_totals::RequestTotals;
use super::timers::{Deadline, Timers};
use crate::base::codec::{BatchBuilder, put_item};
use crate::base::error::CallError;
use crate::base::error::texts::NO_SUCH_COMPONENT;
use crate::base::event::AnyEvent;
use crate::base::id::{Incarnation, Kind};
use crate::base::time::Time;
use crate::component::{
    AnyCall, ClusterClaim, DeliveredBatch, DiskOp, Erased, ErasedInput, Lane, Outbox, Progress, ReplyTo,
    SENT_BYTES_MAX, SLACK, StreamId, StreamOp, Target, TimerId, To, Token, Unsent, effect::ErasedJob,
};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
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
    pub(super) fn own(&self, tagged: u64) -> Option<u64> {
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

    /// The message from `start` on makes the open block too large for a link. Moves the message into a block of its
    /// own, or discards it if no block can hold it.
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
    pub(super) fn perform(&mut self, live: &ActiveIncarnation) {
        self.seal_batch();
        self.seal_block();
        while let Some(effect) = self.deferred.pop_front() {
            match effect {
                PendingEffect::Block { to, lane, block } => live.network().push(to, lane, self.kind, block),
                PendingEffect::Item(to, item) => {
                    let deferred = &mut self.deferred;
                    let rest = std::iter::from_fn(|| {
                        let neighbour = matches!(deferred.front(), Some(PendingEffect::Item(next, _)) if *next == to);
                        match neighbour.then(|| deferred.pop_front()).flatten() {
                            Some(PendingEffect::Item(_, item)) => Some(item),
                            _ => None,
                        }
                    });
                    live.send_and_run(to, &mut std::iter::once(item).chain(rest));
                }
                PendingEffect::Publish(event) => live.publish(event),
                PendingEffect::Answer(to, answer) => live.answer(to, answer),
                PendingEffect::Job(token, job) => live.job(self.me, token, job),
                PendingEffect::Disk(token, op) => {
                    let mut ops = vec![(token, op)];
                    while let Some(PendingEffect::Disk(token, op)) =
                        self.deferred.pop_front_if(|next| matches!(next, PendingEffect::Disk(..)))
                    {
                        ops.push((token, op));
                    }
                    live.disk(self.me, ops);
                }
                PendingEffect::Stream(id, op) => live.stream(self.me, id, op),
                PendingEffect::Exclude(incarnation) => live.network().exclude(incarnation),
            }
        }
    }
}

/// The outbox of one run of a component.
pub(super) struct ComponentOutbox<'a> {
    pub(super) state: &'a mut OutboxState,
    pub(super) live: &'a ActiveIncarnation,
}

impl ComponentOutbox<'_> {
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
        if self.live.index(to).is_some() {
            self.item(to, item(reply_to));
        } else {
            let refused = CallError::Refused(format!("this node {NO_SUCH_COMPONENT}"));
            self.defer(PendingEffect::Answer(reply_to, Err(refused)));
        }
    }

    fn item(&mut self, to: Kind, item: ErasedInput) {
        match self.live.index(to) {
            Some(to) => {
                self.state.seal_batch();
                self.defer(PendingEffect::Item(to, item));
            }
            None => self.live.unaddressed(to),
        }
    }
}

impl Outbox for ComponentOutbox<'_> {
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
            self.state.perform(self.live);
        }
        (after - before) as u64
    }

    fn deliver(&mut self, channel: Kind, batch: DeliveredBatch) {
        let (via, bytes) = (batch.via, batch.batch.run().len() as u64);
        self.live.mark_as_delivery(self.state.me);
        self.item(channel, ErasedInput::Delivered(batch));
        if self.live.index(channel).is_none() {
            self.consumed(via, channel, bytes); // The batch is dropped, so no consumer will report it.
        }
    }

    fn consumed(&mut self, via: Kind, channel: Kind, bytes: u64) {
        self.item(via, ErasedInput::Consumed { channel, bytes });
    }

    fn request(&mut self, via: Kind, target: Target, write: &mut dyn FnMut(&mut Vec<u8>)) {
        let Some(to) = self.live.index(via) else {
            self.live.unaddressed(via);
            return self.publish(AnyEvent::new(Unsent::no_delivery(self.live.manifest(self.state.me).name)));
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
        // As items, the answers for one component arrive together, and wake its thread once.
        self.defer(match self.live.index(to.component).filter(|_| to.component != ReplyTo::USER) {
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
        self.state.perform(self.live);
    }

    fn wall_ms(&self, _: Time) -> u64 {
        std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
    }

    fn announce(&mut self, claim: &ClusterClaim) {
        if let Some(links) = self.live.network().links() {
            links.announce(claim.clone());
        }
    }

    fn note_claim(&mut self, peer: Incarnation, claim: &ClusterClaim) {
        if let Some(links) = self.live.network().links() {
            links.note_claim(peer, claim);
        }
    }

    fn restart_above(&mut self, earlier: Incarnation) {
        let why = format!("the log knows its earlier run {earlier}, whose clock was ahead of today's");
        let (incarnation, at_least) = (self.live.me, earlier.number.0.saturating_add(1));
        self.live.node.notify(SupervisorEvent::Superseded { incarnation, at_least, why });
    }

    fn last_heard(&self, incarnation: Incarnation) -> Option<Time> {
        self.live.network().last_heard(incarnation)
    }
}
