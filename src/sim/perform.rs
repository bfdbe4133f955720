//! Performs the effects of one step in order. The node may crash after any effect.

use super::queue::SimEvent;
use super::randomness::Source;
use super::recorder::{EffectRecorder, RecordedEffect, item_bytes};
use super::simulated_user::APP;
use super::trace::SimTraceEvent;
use super::world::World;
use crate::base::codec::{BatchBuilder, put_item};
use crate::base::envelope::Content;
use crate::base::error::CallError;
use crate::base::error::texts::NO_SUCH_COMPONENT;
use crate::base::event::AnyEvent;
use crate::base::id::Kind;
use crate::base::time::Time;
use crate::component::{
    AnyCall, DiskOp, EndReason, Erased, ErasedInput, Lane, ReplyTo, SENT_BYTES_MAX, SLACK, Target, To, Unsent,
};
use bytes::Bytes;
use std::time::Duration;

/// A block is sent when it reaches about this length, in bytes.
const BLOCK_BYTES: usize = 64 << 10;

/// Requests are joined up to this length, in bytes, so that their batch fits into a block.
const BATCH_BYTES_MAX: usize = SENT_BYTES_MAX as usize / 2;

/// Collects messages into blocks, with one open block per lane.
#[derive(Default)]
struct Blocks {
    open: [Option<(To, Vec<u8>)>; 4],
}

impl World {
    /// Performs the effects in `recorder`. A node with a planned crash crashes after some of them.
    pub(super) fn perform(&mut self, node: usize, cell: usize, recorder: &mut EffectRecorder) {
        let kind = self.nodes[node].cells[cell].kind;
        let run = self.nodes[node].run;
        let cut = if self.nodes[node].doom.is_some() && !recorder.acts.is_empty() {
            Some(self.random.of(Source::Node(node)).usize(0..=recorder.acts.len()))
        } else {
            None
        };
        let mut acts = std::mem::take(&mut recorder.acts);
        let mut blocks = Blocks::default();
        let mut request: Option<(Kind, Target, BatchBuilder)> = None;
        for (k, act) in acts.drain(..).enumerate() {
            if cut == Some(k) {
                break;
            }
            if self.nodes[node].run != run {
                return;
            }
            match act {
                RecordedEffect::Send { to, lane, message, shown } => {
                    let bytes = item_bytes(message.len());
                    if bytes > SENT_BYTES_MAX {
                        continue;
                    }
                    let is_full =
                        |block: &[u8]| block.len() > BLOCK_BYTES || block.len() as u64 + bytes > SENT_BYTES_MAX;
                    if let Some(text) = shown {
                        self.trace.note_sent(self.now, self.nodes[node].incarnation(), kind, to, &text);
                    }
                    let open = &mut blocks.open[lane as usize];
                    if open.as_ref().is_some_and(|(whom, block)| *whom != to || is_full(block))
                        && let Some((whom, block)) = open.take()
                    {
                        self.push_block(node, kind, whom, lane, block);
                    }
                    let (_, block) = blocks.open[lane as usize].get_or_insert_with(|| (to, Vec::new()));
                    put_item(block, |out| out.extend_from_slice(recorder.message(&message)));
                }
                RecordedEffect::Request { via, target, message } => {
                    let ends_batch = |(to, whom, batch): &(Kind, Target, BatchBuilder)| {
                        (*to, *whom) != (via, target) || batch.bytes() + message.len() > BATCH_BYTES_MAX
                    };
                    if request.as_ref().is_some_and(ends_batch) {
                        self.hand_request(node, kind, request.take());
                    }
                    let (_, _, batch) = request.get_or_insert_with(|| (via, target, BatchBuilder::default()));
                    batch.push(|out| out.extend_from_slice(recorder.message(&message)));
                }
                other => self.act(node, cell, kind, other),
            }
        }
        recorder.acts = acts;
        if self.nodes[node].run != run {
            return;
        }
        self.hand_request(node, kind, request);
        for lane in Lane::ALL {
            if let Some((to, block)) = blocks.open[lane as usize].take() {
                self.push_block(node, kind, to, lane, block);
            }
        }
        if cut.is_some() {
            self.last_breath(node);
            self.count("crashes between effects");
            self.crash(super::NodeIndex(node));
        }
    }

    fn act(&mut self, node: usize, cell: usize, kind: Kind, act: RecordedEffect) {
        let run = self.nodes[node].run;
        match act {
            RecordedEffect::Send { .. } | RecordedEffect::Request { .. } => unreachable!("joined above"),
            RecordedEffect::Deliver(channel, batch) => self.hand_to(node, channel, ErasedInput::Delivered(batch)),
            RecordedEffect::Consumed { via, channel, bytes } => {
                self.hand_to(node, via, ErasedInput::Consumed { channel, bytes })
            }
            RecordedEffect::Progress(to, progress) => self.hand_to(node, to, ErasedInput::Progress(progress)),
            RecordedEffect::Call { token, call, deadline } => {
                self.place_typed(node, ReplyTo { component: kind, token }, call, deadline);
            }
            RecordedEffect::Reply(reply_to, value) => {
                let pending = &mut self.nodes[node].pending;
                if let Some(at) = pending.iter().position(|(waiting, _)| *waiting == reply_to) {
                    pending.swap_remove(at);
                    self.answered(node, reply_to, Ok(value));
                }
            }
            RecordedEffect::Publish(event) => self.publish(node, event),
            RecordedEffect::Timer(id, at) => {
                let it = &mut self.nodes[node];
                it.cells[cell].timers.retain(|(set, _)| *set != id);
                if let Some(at) = at {
                    it.cells[cell].timers.push((id, at));
                    let due = it.world_time(at).max(self.now);
                    self.queue.plan(due, SimEvent::Timer { node: node as u16, run, cell: cell as u16, id });
                }
            }
            RecordedEffect::Job(token, job) => {
                let done = std::panic::catch_unwind(std::panic::AssertUnwindSafe(job)).ok();
                let delay = Duration::from_micros(self.random.of(Source::Node(node)).u64(20..5000));
                let item = Box::new(ErasedInput::Done { token, done });
                self.queue.plan(self.now + delay, SimEvent::Hand { node: node as u16, run, cell: cell as u16, item });
            }
            RecordedEffect::Disk(token, op) => {
                let syncs = match op {
                    DiskOp::Sync { .. } | DiskOp::SyncDir { .. } => 1,
                    DiskOp::Replace { .. } => 2, // the file, and its directory
                    _ => 0,
                };
                let micros =
                    if op.as_confirmation().is_some() { 5 } else { self.random.of(Source::Node(node)).u64(20..2000) };
                let delay = Duration::from_micros(micros) + self.nodes[node].sync_time * syncs;
                let free_at = &mut self.nodes[node].cells[cell].disk_free_at;
                *free_at = self.now.max(*free_at) + delay;
                let event = SimEvent::Disk { node: node as u16, run, cell: cell as u16, op: Box::new((token, op)) };
                self.queue.plan(*free_at, event);
            }
            RecordedEffect::Stream(id, op) => self.stream_act(node, kind, id, op),
            RecordedEffect::Exclude(incarnation) => {
                self.count("lives ended by decision");
                self.forget_peer(node, incarnation, EndReason::Excluded);
            }
        }
    }

    pub(super) fn hand_to(&mut self, node: usize, kind: Kind, item: ErasedInput) {
        match (self.nodes[node].cell(kind), item) {
            (Some(cell), item) => self.hand(node, cell, item),
            (None, ErasedInput::Delivered(dropped)) => {
                self.count("items for no component");
                let bytes = dropped.batch.run().len() as u64; // no component will report them as consumed
                self.hand_to(node, dropped.via, ErasedInput::Consumed { channel: kind, bytes });
            }
            (None, _) => self.count("items for no component"),
        }
    }

    fn hand_request(&mut self, node: usize, from: Kind, request: Option<(Kind, Target, BatchBuilder)>) {
        let Some((via, target, mut batch)) = request else { return };
        let Some(batch) = batch.take() else { return };
        let it = &self.nodes[node];
        if it.cell(via).is_none() {
            let mut manifests = it.stack.factories.iter().map(|factory| factory.manifest());
            let name = manifests.find(|manifest| manifest.kind() == from).map_or(APP, |manifest| manifest.name);
            self.publish(node, AnyEvent::new(Unsent::no_delivery(name)));
        } else if from == Kind::of(APP) {
            // The checks must know what callbacks send, as they know what the test sends.
            for message in batch.iter() {
                let (Content::Bytes(body) | Content::Typed(_, body)) =
                    Content::take(message).unwrap_or(Content::Bytes(message));
                let body = Bytes::copy_from_slice(body);
                self.trace.push(self.now, it.incarnation(), SimTraceEvent::Broadcast { via, target, body });
            }
        }
        self.hand_to(node, via, ErasedInput::Request { from, target, batch });
    }

    fn push_block(&mut self, node: usize, component: Kind, to: To, lane: Lane, block: Vec<u8>) {
        let block = Bytes::from(block);
        let candidates = match to {
            To::All => 0..self.nodes.len(),
            To::Incarnation(to) => self.index_of(to.node).map_or(0..0, |peer| peer..peer + 1),
        };
        for peer in candidates {
            let voter = self.nodes[peer].voter;
            let Some(side) = self.nodes[node].sides[peer].as_mut() else { continue };
            let meant = match to {
                To::All => voter,
                To::Incarnation(incarnation) => side.link.peer() == Some(incarnation),
            };
            if meant {
                side.link.push(lane, component, block.clone());
                self.pump(node, peer);
            }
        }
    }

    /// Places a typed call; `deadline` is in the time of `node`.
    pub(super) fn place_typed(&mut self, node: usize, reply_to: ReplyTo, call: AnyCall, deadline: Time) {
        let timeout = deadline.since(self.nodes[node].clock(self.now));
        let to = call.to();
        self.place_call(node, reply_to, to, ErasedInput::Call { call, reply_to, deadline }, (timeout, SLACK));
    }

    /// Hands `call` to the component `to`. The caller waits for `timeout` and then for `slack`.
    pub(super) fn place_call(
        &mut self,
        node: usize,
        reply_to: ReplyTo,
        to: Kind,
        call: ErasedInput,
        (timeout, slack): (Duration, Duration),
    ) {
        let run = self.nodes[node].run;
        self.nodes[node].pending.push((reply_to, timeout));
        match self.nodes[node].cell(to) {
            Some(cell) => {
                self.hand(node, cell, call);
                self.queue.plan(self.now + timeout + slack, SimEvent::Deadline { node: node as u16, run, reply_to });
            }
            None => {
                self.nodes[node].pending.pop();
                self.answered(node, reply_to, Err(CallError::Refused(format!("the node {NO_SUCH_COMPONENT}"))));
            }
        }
    }

    pub(super) fn answered(&mut self, node: usize, reply_to: ReplyTo, value: Result<Erased, CallError>) {
        if reply_to.component == ReplyTo::USER {
            self.trace.note_answer(self.now, self.nodes[node].incarnation(), value.as_ref().err());
            if self.tasks.is_open(reply_to.token.0) {
                self.tasks.answer(reply_to.token.0, value);
            } else {
                self.nodes[node].answers.insert(reply_to.token.0, value);
            }
        } else {
            self.hand_to(node, reply_to.component, ErasedInput::Reply { token: reply_to.token, value });
        }
    }

    fn publish(&mut self, node: usize, event: AnyEvent) {
        let it = &mut self.nodes[node];
        let incarnation = it.incarnation();
        if let Some(key) = event.retained() {
            it.retained.insert((event.event_type(), key), event.clone());
        }
        self.trace.push(self.now, incarnation, SimTraceEvent::Published(event.clone()));
        *self.counts.entry(event.event_type().name).or_insert(0) += 1;
        for cell in 0..self.nodes[node].cells.len() {
            if self.nodes[node].cells[cell].subscriptions.contains(&event.event_type()) {
                self.hand(node, cell, ErasedInput::Event(event.clone()));
            }
        }
    }
}
