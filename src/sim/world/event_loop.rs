//! The simulator's event loop: handles the next event, and lets components drain their mailboxes.
//!
//! 1. The clock moves to the next planned event.
//! 2. Events for an ended incarnation are dropped. Events for a paused node wait.
//! 3. The event puts items into mailboxes. A component with a non-empty mailbox is scheduled after a small random
//!    delay, so that the order of components differs from seed to seed.
//! 4. A component that runs handles a random number of the items in its mailbox, and flushes.
//! 5. Its effects are performed in order ([`World::perform`]). The node may crash after any of them.

use super::{NodeIndex, World};
use crate::base::codec::{BatchBuilder, put_item};
use crate::base::envelope::Content;
use crate::base::error::texts::NO_SUCH_COMPONENT;
use crate::base::error::{CallError, Fault};
use crate::base::event::AnyEvent;
use crate::base::id::{Kind, MessageId};
use crate::base::time::Time;
use crate::component::{
    AnyCall, DiskOp, EndReason, Erased, ErasedInput, Lane, ReplyTo, SENT_BYTES_MAX, SLACK, StartInfo, Target, To,
    Unsent,
};
use crate::sim::faults::SurvivingDisk;
use crate::sim::node::{APP, CellBody, SimCell};
use crate::sim::queue::SimEvent;
use crate::sim::randomness::Source;
use crate::sim::recorder::{EffectRecorder, RecordedEffect, item_bytes};
use crate::sim::trace::SimTraceEvent;
use bytes::Bytes;
use std::collections::VecDeque;
use std::time::Duration;

/// Maximum number of restarts after component faults, as in the runtime. After that, the node stays down.
const RESTARTS_MAX: usize = 5;
/// Time span in which restarts are counted.
const RESTART_PERIOD: Duration = Duration::from_secs(60);
/// Half the pause before the first restart. The pause doubles with each restart.
const RESTART_BACKOFF: Duration = Duration::from_millis(25);
/// A block is sent when it reaches about this length, in bytes.
const BLOCK_BYTES: usize = 64 << 10;
/// Requests are joined up to this length, in bytes, so that their batch fits into a block.
const BATCH_BYTES_MAX: usize = SENT_BYTES_MAX as usize / 2;

impl World {
    /// Handles the next event.
    pub(super) fn step(&mut self) {
        let Some((at, number, event)) = self.queue.pop() else { return };
        self.set_time(self.now.max(at));
        self.trace.mix(at.0 ^ number);
        let target = match &event {
            SimEvent::Run { node, run, .. }
            | SimEvent::Timer { node, run, .. }
            | SimEvent::Input { node, run, .. }
            | SimEvent::Disk { node, run, .. }
            | SimEvent::Deadline { node, run, .. }
            | SimEvent::Stream { node, run, .. }
            | SimEvent::Crash { node, run } => Some((*node, Some(*run))),
            SimEvent::Transmit { from, run, .. } | SimEvent::Tick { from, run, .. } => Some((*from, Some(*run))),
            SimEvent::Open { at, run, .. } | SimEvent::Close { at, run, .. } => Some((*at, Some(*run))),
            SimEvent::Frame { to, .. } => Some((*to, None)),
            _ => None,
        };
        if let Some((at, run)) = target {
            let node = &mut self.nodes[at as usize];
            if !node.up || run.is_some_and(|run| run != node.run) {
                return;
            }
            if node.paused || node.hung && matches!(event, SimEvent::Run { .. }) {
                return node.hold(event);
            }
        }
        self.handle_event(event);
        self.take_orders();
    }

    fn handle_event(&mut self, event: SimEvent) {
        match event {
            SimEvent::Run { node, cell, .. } => self.run_cell(node as usize, cell as usize),
            SimEvent::Timer { node, cell, id, .. } => self.timer_due(node as usize, cell as usize, id),
            SimEvent::Input { node, cell, item, .. } => self.enqueue(node as usize, cell as usize, *item),
            SimEvent::Disk { node, cell, op, .. } => {
                let (token, op) = *op;
                self.disk_op(node as usize, cell as usize, token, op);
            }
            SimEvent::Deadline { node, reply_to, .. } => {
                let pending = &mut self.nodes[node as usize].pending;
                if let Some(at) = pending.iter().position(|(waiting, _)| *waiting == reply_to) {
                    let (_, deadline) = pending.swap_remove(at);
                    self.answered(node as usize, reply_to, Err(CallError::TimedOut(deadline)));
                }
            }
            SimEvent::Stream { node, arrival, .. } => self.stream_arrives(node as usize, *arrival),
            SimEvent::Transmit { from, to, .. } => self.transmit(from as usize, to as usize),
            SimEvent::Tick { from, to, .. } => self.tick(from as usize, to as usize),
            SimEvent::Frame { from, to, epoch, header, block } => {
                self.receive(from as usize, to as usize, epoch, &header, block);
            }
            SimEvent::Connect { a, b } => self.connected(a as usize, b as usize),
            SimEvent::Open { at, run, peer, peer_run, epoch } => {
                self.open(at as usize, run, peer as usize, peer_run, epoch);
            }
            SimEvent::Close { at, peer, epoch, .. } => self.closed(at as usize, peer as usize, epoch),
            SimEvent::Start { node, run, at_least, kept } => {
                if self.nodes[node as usize].run == run && !self.nodes[node as usize].up {
                    self.keep_disk(node as usize, kept);
                    self.count("restarts");
                    self.start_incarnation(node as usize, at_least);
                }
            }
            SimEvent::Resume { node, pause } => {
                if self.nodes[node as usize].pauses == pause {
                    self.resume(NodeIndex(node as usize));
                }
            }
            SimEvent::DiskRoom { node, full } => self.disk_has_room(node as usize, full),
            SimEvent::Unpartition { partition } => self.unpartition(partition),
            SimEvent::Chaos { class, phase } => self.inject_fault(class, phase),
            SimEvent::Task(event) => self.task_event(event),
            SimEvent::Crash { node, .. } => {
                if self.nodes[node as usize].planned_crash.is_some() {
                    self.crash(NodeIndex(node as usize));
                }
            }
        }
    }

    /// Starts a node's next incarnation.
    pub(super) fn start_incarnation(&mut self, at: usize, at_least: u64) {
        let voters = self.nodes.iter().filter(|node| node.voter).count();
        let links = self.new_links(at);
        let node = &mut self.nodes[at];
        node.incarnation_number = at_least.max(node.incarnation_number + 1);
        node.up = true;
        node.dead = false;
        node.started_at = self.now;
        node.storage.snapshot();
        node.links = links;
        let mut cells = Vec::with_capacity(node.stack.factories.len() + 1);
        for factory in &node.stack.factories {
            let manifest = factory.manifest();
            let component = factory.make(self.random.of(Source::Components(at)).u64(..));
            let mut cell =
                cell(manifest.kind(), manifest.events(), manifest.wants_credit, CellBody::Component(component));
            cell.wants_load = manifest.wants_load;
            cells.push(cell);
        }
        if !cells.iter().any(|cell| cell.kind == Kind::of(APP)) {
            cells.push(cell(Kind::of(APP), Vec::new(), false, CellBody::App(Box::default())));
        }
        node.cells = cells;
        let (incarnation, name, voter) = (node.incarnation(), node.name.clone(), node.voter);
        self.trace.push(self.now, incarnation, SimTraceEvent::Started);
        self.count("lives");
        for cell in 0..self.nodes[at].cells.len() {
            self.enqueue(
                at,
                cell,
                ErasedInput::Started(StartInfo { me: incarnation, name: name.clone(), voters, voter }),
            );
        }
        self.enqueue_load(at);
        self.connect_all(at);
    }

    /// Sends a node's load to the components that subscribe to load reports.
    pub(super) fn enqueue_load(&mut self, at: usize) {
        let Some(load) = self.nodes[at].load else { return };
        for cell in 0..self.nodes[at].cells.len() {
            if self.nodes[at].cells[cell].wants_load {
                self.enqueue(at, cell, ErasedInput::Load(load));
            }
        }
    }

    /// Puts an item into a mailbox.
    pub(super) fn enqueue(&mut self, node: usize, cell: usize, item: ErasedInput) {
        self.nodes[node].cells[cell].mailbox.push_back(item);
        self.wake(node, cell);
    }

    /// Plans a component's next step.
    pub(super) fn wake(&mut self, node: usize, cell: usize) {
        let run = self.nodes[node].run;
        let it = &mut self.nodes[node].cells[cell];
        if !it.scheduled {
            it.scheduled = true;
            let slowness = match &it.body {
                CellBody::App(app) => app.slowness,
                CellBody::Component(_) => Duration::ZERO,
            };
            let delay = Duration::from_nanos(self.random.of(Source::Node(node)).u64(500..80_000)) + slowness;
            let event = SimEvent::Run { node: node as u16, run, cell: cell as u16 };
            self.queue.plan(self.now + delay, event);
        }
    }

    fn timer_due(&mut self, node: usize, cell: usize, id: crate::component::TimerId) {
        let clock = self.nodes[node].clock(self.now);
        let timers = &mut self.nodes[node].cells[cell].timers;
        if let Some(at) = timers.iter().position(|(set, at)| *set == id && *at <= clock) {
            timers.swap_remove(at);
            self.enqueue(node, cell, ErasedInput::Timer(id));
        }
    }

    fn run_cell(&mut self, node: usize, cell: usize) {
        let clock = self.nodes[node].clock(self.now);
        let it = &mut self.nodes[node].cells[cell];
        it.scheduled = false;
        let waiting = it.mailbox.len();
        let rng = self.random.of(Source::Node(node));
        let taken = if waiting < 2 || rng.bool() { waiting } else { rng.usize(1..=waiting) };
        if let CellBody::App(_) = it.body {
            self.run_app(node, cell, taken);
        } else {
            self.run_component(node, cell, taken, clock);
        }
        if self.nodes[node].cells.get(cell).is_some_and(|it| !it.mailbox.is_empty()) {
            self.wake(node, cell);
        }
    }

    fn run_component(&mut self, node: usize, cell: usize, taken: usize, clock: Time) {
        let mut recorder = std::mem::take(&mut self.recorder);
        recorder.bytes.clear();
        recorder.wall_error_ms = self.nodes[node].wall_clock.error_ms(self.now);
        std::mem::swap(&mut recorder.heard, &mut self.nodes[node].heard);
        let incarnation = self.nodes[node].incarnation();
        let it = &mut self.nodes[node].cells[cell];
        let CellBody::Component(component) = &mut it.body else { return };
        let mut result = Ok(());
        for item in it.mailbox.drain(..taken) {
            if let (ErasedInput::Delivered(delivered), true) = (&item, it.kind == Kind::of(APP)) {
                for (index, message) in delivered.batch.iter().enumerate() {
                    let id = MessageId { index: delivered.id.index + index as u32, ..delivered.id };
                    let (Content::Bytes(body) | Content::Typed(_, body)) =
                        Content::take(message).unwrap_or(Content::Bytes(message));
                    let body = Bytes::copy_from_slice(body);
                    self.trace.push(self.now, incarnation, SimTraceEvent::Delivered { id, body });
                }
            }
            result = component.step(item, clock, &mut recorder);
            if result.is_err() {
                break;
            }
        }
        if result.is_ok() {
            result = component.flush(clock, &mut recorder);
        }
        std::mem::swap(&mut recorder.heard, &mut self.nodes[node].heard);
        let kind = self.nodes[node].cells[cell].kind;
        for (from, text) in recorder.received.drain(..) {
            self.trace.note_received(self.now, incarnation, kind, from, &text);
        }
        self.perform(node, cell, &mut recorder);
        recorder.effects.clear();
        self.recorder = recorder;
        if let Err(fault) = result {
            self.handle_component_fault(node, fault);
        }
    }

    /// Handles a component's fault as the runtime's supervisor would.
    fn handle_component_fault(&mut self, at: usize, fault: Fault) {
        if !self.nodes[at].up {
            return;
        }
        let incarnation = self.nodes[at].incarnation();
        self.nodes[at].faults.push((incarnation, fault.clone()));
        match fault {
            Fault::Excluded(_) => self.supersede(at, 0),
            Fault::Broken(_) | Fault::Stop(_) => {
                self.trace.push(self.now, incarnation, SimTraceEvent::Failed(fault.to_string().into()));
                self.count("component faults");
                self.end_incarnation(at);
                if let Fault::Broken(_) = fault {
                    self.restart_after_failure(at);
                } else {
                    self.end_process(at);
                }
            }
        }
    }

    /// Restarts a node on the same machine after a component fault, unless it has restarted too often recently.
    /// The whole node restarts regardless of the component's restart policy, because that is the harder case.
    fn restart_after_failure(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        node.recent_restarts.retain(|time| self.now.since(*time) <= RESTART_PERIOD);
        if node.recent_restarts.len() < RESTARTS_MAX {
            node.recent_restarts.push_back(self.now);
            let (backoff, run) = (RESTART_BACKOFF * (1 << node.recent_restarts.len()), node.run);
            let start = SimEvent::Start { node: at as u16, run, at_least: 0, kept: SurvivingDisk::All };
            self.queue.plan(self.now + backoff, start);
        } else {
            self.end_process(at);
        }
    }

    fn run_app(&mut self, node: usize, cell: usize, taken: usize) {
        let incarnation = self.nodes[node].incarnation();
        let items: Vec<ErasedInput> = self.nodes[node].cells[cell].mailbox.drain(..taken).collect();
        for item in items {
            match item {
                ErasedInput::Delivered(delivered) => {
                    let run = delivered.batch.run().clone();
                    let items = crate::base::codec::Items::new(&run).enumerate();
                    for (index, (at, body)) in items {
                        let id = MessageId { index: delivered.id.index + index as u32, ..delivered.id };
                        let body = run.slice(at..at + body.len());
                        self.trace.push(self.now, incarnation, SimTraceEvent::Delivered { id, body });
                    }
                    if let Some(via) = self.nodes[node].cell(delivered.via) {
                        let consumed = ErasedInput::Consumed { channel: Kind::of(APP), bytes: run.len() as u64 };
                        self.enqueue(node, via, consumed);
                    }
                }
                ErasedInput::Progress(progress) => {
                    self.trace.push(self.now, incarnation, SimTraceEvent::Progressed(progress));
                    if let CellBody::App(app) = &mut self.nodes[node].cells[cell].body {
                        app.progress.insert((progress.via, progress.target), progress);
                    }
                }
                _ => {}
            }
        }
        let CellBody::App(app) = &mut self.nodes[node].cells[cell].body else { return };
        for (via, request) in app.requests() {
            match self.nodes[node].cell(via) {
                Some(via) => self.enqueue(node, via, request),
                None => self.count("requests for no component"),
            }
        }
    }

    /// Performs the effects in `recorder`. A node with a planned crash crashes after some of them.
    fn perform(&mut self, node: usize, cell: usize, recorder: &mut EffectRecorder) {
        let kind = self.nodes[node].cells[cell].kind;
        let run = self.nodes[node].run;
        // A planned crash cuts the effects short: only the first `cut` of them are performed.
        let cut = if self.nodes[node].planned_crash.is_some() && !recorder.effects.is_empty() {
            Some(self.random.of(Source::Node(node)).usize(0..=recorder.effects.len()))
        } else {
            None
        };
        let mut effects = std::mem::take(&mut recorder.effects);
        let mut blocks = Blocks::default();
        let mut request: Option<(Kind, Target, BatchBuilder)> = None;
        for (k, effect) in effects.drain(..).enumerate() {
            if cut == Some(k) {
                break;
            }
            if self.nodes[node].run != run {
                return;
            }
            match effect {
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
                        self.enqueue_request(node, kind, request.take());
                    }
                    let (_, _, batch) = request.get_or_insert_with(|| (via, target, BatchBuilder::default()));
                    batch.push(|out| out.extend_from_slice(recorder.message(&message)));
                }
                other => self.perform_effect(node, cell, kind, other),
            }
        }
        recorder.effects = effects;
        if self.nodes[node].run != run {
            return;
        }
        self.enqueue_request(node, kind, request);
        for lane in Lane::ALL {
            if let Some((to, block)) = blocks.open[lane as usize].take() {
                self.push_block(node, kind, to, lane, block);
            }
        }
        if cut.is_some() {
            self.transmit_before_crash(node);
            self.count("crashes between effects");
            self.crash(NodeIndex(node));
        }
    }

    fn perform_effect(&mut self, node: usize, cell: usize, kind: Kind, effect: RecordedEffect) {
        let run = self.nodes[node].run;
        match effect {
            RecordedEffect::Send { .. } | RecordedEffect::Request { .. } => unreachable!("joined above"),
            RecordedEffect::Deliver(channel, batch) => self.enqueue_for(node, channel, ErasedInput::Delivered(batch)),
            RecordedEffect::Consumed { via, channel, bytes } => {
                self.enqueue_for(node, via, ErasedInput::Consumed { channel, bytes })
            }
            RecordedEffect::Progress(to, progress) => self.enqueue_for(node, to, ErasedInput::Progress(progress)),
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
                self.queue.plan(self.now + delay, SimEvent::Input { node: node as u16, run, cell: cell as u16, item });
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
            RecordedEffect::Stream(id, op) => self.perform_stream_op(node, kind, id, op),
            RecordedEffect::Exclude(incarnation) => {
                self.count("lives ended by decision");
                self.forget_peer(node, incarnation, EndReason::Excluded);
            }
        }
    }

    pub(super) fn enqueue_for(&mut self, node: usize, kind: Kind, item: ErasedInput) {
        match (self.nodes[node].cell(kind), item) {
            (Some(cell), item) => self.enqueue(node, cell, item),
            (None, ErasedInput::Delivered(dropped)) => {
                self.count("items for no component");
                let bytes = dropped.batch.run().len() as u64; // no component will report them as consumed
                self.enqueue_for(node, dropped.via, ErasedInput::Consumed { channel: kind, bytes });
            }
            (None, _) => self.count("items for no component"),
        }
    }

    fn enqueue_request(&mut self, node: usize, from: Kind, request: Option<(Kind, Target, BatchBuilder)>) {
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
        self.enqueue_for(node, via, ErasedInput::Request { from, target, batch });
    }

    fn push_block(&mut self, node: usize, component: Kind, to: To, lane: Lane, block: Vec<u8>) {
        let block = Bytes::from(block);
        let candidates = match to {
            To::All => 0..self.nodes.len(),
            To::Incarnation(to) => self.index_of(to.node).map_or(0..0, |peer| peer..peer + 1),
        };
        for peer in candidates {
            let voter = self.nodes[peer].voter;
            let Some(half) = self.nodes[node].links[peer].as_mut() else { continue };
            let meant = match to {
                To::All => voter,
                To::Incarnation(incarnation) => half.link.peer() == Some(incarnation),
            };
            if meant {
                half.link.push(lane, component, block.clone());
                self.schedule_link(node, peer);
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
    fn place_call(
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
                self.enqueue(node, cell, call);
                self.queue.plan(self.now + timeout + slack, SimEvent::Deadline { node: node as u16, run, reply_to });
            }
            None => {
                self.nodes[node].pending.pop();
                self.answered(node, reply_to, Err(CallError::Refused(format!("the node {NO_SUCH_COMPONENT}"))));
            }
        }
    }

    fn answered(&mut self, node: usize, reply_to: ReplyTo, value: Result<Erased, CallError>) {
        if reply_to.component == ReplyTo::USER {
            self.trace.note_answer(self.now, self.nodes[node].incarnation(), value.as_ref().err());
            if self.tasks.is_open(reply_to.token.0) {
                self.tasks.answer(reply_to.token.0, value);
            } else {
                self.nodes[node].answers.insert(reply_to.token.0, value);
            }
        } else {
            self.enqueue_for(node, reply_to.component, ErasedInput::Reply { token: reply_to.token, value });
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
                self.enqueue(node, cell, ErasedInput::Event(event.clone()));
            }
        }
    }
}

fn cell(kind: Kind, subscriptions: Vec<crate::base::event::EventType>, wants_credit: bool, body: CellBody) -> SimCell {
    SimCell {
        kind,
        body,
        mailbox: VecDeque::new(),
        scheduled: false,
        subscriptions,
        wants_credit,
        wants_load: false,
        timers: Vec::new(),
        disk_free_at: Time::ZERO,
    }
}

/// Collects messages into blocks, with one open block per lane.
#[derive(Default)]
struct Blocks {
    open: [Option<(To, Vec<u8>)>; 4],
}
