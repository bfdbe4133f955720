//! The simulator's outbox. Stores effects in a list that a crash can cut anywhere, and their bytes in a reused buffer.

use crate::base::codec::put_varint;
use crate::base::event::AnyEvent;
use crate::base::id::{Incarnation, Kind};
use crate::base::time::Time;
use crate::component::{
    AnyCall, DeliveredBatch, DiskOp, Erased, Lane, Outbox, Progress, ReplyTo, StreamId, StreamOp, Target, TimerId, To,
    Token,
};
use std::collections::BTreeMap;
use std::ops::Range;

/// One effect; bytes are ranges of [`EffectRecorder::bytes`].
pub enum RecordedEffect {
    Send { to: To, lane: Lane, message: Range<u32>, shown: Option<String> },
    Deliver(Kind, DeliveredBatch),
    Consumed { via: Kind, channel: Kind, bytes: u64 },
    Request { via: Kind, target: Target, message: Range<u32> },
    Progress(Kind, Progress),
    Call { token: Token, call: AnyCall, deadline: Time },
    Reply(ReplyTo, Erased),
    Publish(AnyEvent),
    Timer(TimerId, Option<Time>),
    Job(Token, Box<dyn FnOnce() -> Erased + Send>),
    Disk(Token, DiskOp),
    Stream(StreamId, StreamOp),
    Exclude(Incarnation),
}

#[derive(Default)]
pub struct EffectRecorder {
    pub effects: Vec<RecordedEffect>,
    pub bytes: Vec<u8>,
    pub heard: BTreeMap<Incarnation, Time>,
    /// How far the node's wall clock is ahead.
    pub wall_error_ms: i64,
    /// Whether messages are shown in the transcript.
    pub shows: bool,
    /// The text of the message that is sent next.
    next: Option<String>,
    /// Sender and text of each message received in this step.
    pub received: Vec<(Incarnation, String)>,
}

impl EffectRecorder {
    fn encode(&mut self, write: &mut dyn FnMut(&mut Vec<u8>)) -> Range<u32> {
        let start = self.bytes.len();
        write(&mut self.bytes);
        start as u32..self.bytes.len() as u32
    }

    /// The bytes of a recorded message.
    pub fn message(&self, range: &Range<u32>) -> &[u8] {
        &self.bytes[range.start as usize..range.end as usize]
    }
}

/// How many bytes a message takes in a block.
pub fn item_bytes(message_bytes: usize) -> u64 {
    let mut prefix = Vec::new();
    if message_bytes < 0x80 {
        return message_bytes as u64 + 1;
    }
    put_varint(&mut prefix, message_bytes as u64);
    (prefix.len() + message_bytes) as u64
}

impl Outbox for EffectRecorder {
    fn send(&mut self, to: To, lane: Lane, write: &mut dyn FnMut(&mut Vec<u8>)) -> u64 {
        let message = self.encode(write);
        let bytes = item_bytes(message.len());
        self.effects.push(RecordedEffect::Send { to, lane, message, shown: self.next.take() });
        bytes
    }
    fn deliver(&mut self, channel: Kind, batch: DeliveredBatch) {
        self.effects.push(RecordedEffect::Deliver(channel, batch));
    }
    fn consumed(&mut self, via: Kind, channel: Kind, bytes: u64) {
        self.effects.push(RecordedEffect::Consumed { via, channel, bytes });
    }
    fn request(&mut self, via: Kind, target: Target, write: &mut dyn FnMut(&mut Vec<u8>)) {
        let message = self.encode(write);
        self.effects.push(RecordedEffect::Request { via, target, message });
    }
    fn progress(&mut self, to: Kind, progress: Progress) {
        self.effects.push(RecordedEffect::Progress(to, progress));
    }
    fn call(&mut self, token: Token, call: AnyCall, deadline: Time) {
        self.effects.push(RecordedEffect::Call { token, call, deadline });
    }
    fn reply(&mut self, to: ReplyTo, value: Erased) {
        self.effects.push(RecordedEffect::Reply(to, value));
    }
    fn publish(&mut self, event: AnyEvent) {
        self.effects.push(RecordedEffect::Publish(event));
    }
    fn timer(&mut self, timer: TimerId, at: Option<Time>) {
        self.effects.push(RecordedEffect::Timer(timer, at));
    }
    fn job(&mut self, token: Token, job: Box<dyn FnOnce() -> Erased + Send>) {
        self.effects.push(RecordedEffect::Job(token, job));
    }
    fn disk(&mut self, token: Token, op: DiskOp) {
        self.effects.push(RecordedEffect::Disk(token, op));
    }
    fn stream(&mut self, id: StreamId, op: StreamOp) {
        self.effects.push(RecordedEffect::Stream(id, op));
    }
    fn exclude(&mut self, incarnation: Incarnation) {
        self.effects.push(RecordedEffect::Exclude(incarnation));
    }
    fn wall_ms(&self, now: Time) -> u64 {
        (now.0 / 1_000_000).saturating_add_signed(self.wall_error_ms)
    }
    fn last_heard(&self, incarnation: Incarnation) -> Option<Time> {
        self.heard.get(&incarnation).copied()
    }
    fn show_sent(&mut self, text: &dyn Fn() -> Option<String>) {
        if self.shows {
            self.next = text();
        }
    }
    fn show_received(&mut self, from: Incarnation, text: &dyn Fn() -> Option<String>) {
        if let Some(text) = self.shows.then(text).flatten() {
            self.received.push((from, text));
        }
    }
}
