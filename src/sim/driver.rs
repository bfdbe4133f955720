//! The simulator's event loop: handles the next event, and lets components drain their mailboxes.
//!
//! 1. The clock moves to the next planned event.
//! 2. Events for an ended incarnation are dropped. Events for a paused node wait.
//! 3. The event puts items into mailboxes. A component with a non-empty mailbox is scheduled after a small random
//!    delay, so that the order of components differs from seed to seed.
//! 4. A component that runs takes a random part of its mailbox, steps through
//!    it, flushes, and its effects are performed in order ([`super::perform`]).

use super::disk::SurvivingDisk;
use super::node::{CellBody, SimCell};
use super::queue::SimEvent;
use super::randomness::Source;
use super::simulated_user::APP;
use super::trace::SimTraceEvent;
use super::world::World;
use crate::base::envelope::Content;
use crate::base::error::{CallError, Fault};
use crate::base::id::{Kind, MessageId};
use crate::base::time::Time;
use crate::component::{ErasedInput, StartInfo};
use bytes::Bytes;
use std::collections::VecDeque;
use std::time::Duration;

/// Maximum number of restarts after component faults, as in the runtime. After that, the node stays down.
const RESTARTS_MAX: usize = 5;
/// Time span in which restarts are counted.
const RESTART_PERIOD: Duration = Duration::from_secs(60);
/// Half the pause before the first restart. The pause doubles with each restart.
const REST: Duration = Duration::from_millis(25);

impl World {
    /// Handles the next event.
    pub(super) fn step(&mut self) {
        let Some((at, number, event)) = self.queue.pop() else { return };
        self.set_time(self.now.max(at));
        self.trace.mix(at.0 ^ number);
        let target = match &event {
            SimEvent::Run { node, run, .. }
            | SimEvent::Timer { node, run, .. }
            | SimEvent::Hand { node, run, .. }
            | SimEvent::Disk { node, run, .. }
            | SimEvent::Deadline { node, run, .. }
            | SimEvent::Stream { node, run, .. }
            | SimEvent::Doom { node, run } => Some((*node, Some(*run))),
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
        self.happen(event);
        self.take_orders();
    }

    fn happen(&mut self, event: SimEvent) {
        match event {
            SimEvent::Run { node, cell, .. } => self.run_cell(node as usize, cell as usize),
            SimEvent::Timer { node, cell, id, .. } => self.timer_due(node as usize, cell as usize, id),
            SimEvent::Hand { node, cell, item, .. } => self.hand(node as usize, cell as usize, *item),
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
                    self.resume(super::NodeIndex(node as usize));
                }
            }
            SimEvent::DiskRoom { node, full } => self.disk_has_room(node as usize, full),
            SimEvent::Unpartition { partition } => self.unpartition(partition),
            SimEvent::Chaos { class, phase } => self.strike(class, phase),
            SimEvent::Task(event) => self.task_event(event),
            SimEvent::Doom { node, .. } => {
                if self.nodes[node as usize].doom.is_some() {
                    self.crash(super::NodeIndex(node as usize));
                }
            }
        }
    }

    /// Starts a node's next incarnation.
    pub(super) fn start_incarnation(&mut self, at: usize, at_least: u64) {
        let voters = self.nodes.iter().filter(|node| node.voter).count();
        let sides = self.new_sides(at);
        let node = &mut self.nodes[at];
        node.incarnation_number = at_least.max(node.incarnation_number + 1);
        node.up = true;
        node.dead = false;
        node.started_at = self.now;
        node.storage.snapshot();
        node.sides = sides;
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
            self.hand(at, cell, ErasedInput::Started(StartInfo { me: incarnation, name: name.clone(), voters, voter }));
        }
        self.hand_load(at);
        self.connect_all(at);
    }

    /// Sends a node's load to the components that subscribe to load reports.
    pub(super) fn hand_load(&mut self, at: usize) {
        let Some(load) = self.nodes[at].load else { return };
        for cell in 0..self.nodes[at].cells.len() {
            if self.nodes[at].cells[cell].wants_load {
                self.hand(at, cell, ErasedInput::Load(load));
            }
        }
    }

    /// Puts an item into a mailbox.
    pub(super) fn hand(&mut self, node: usize, cell: usize, item: ErasedInput) {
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
            self.hand(node, cell, ErasedInput::Timer(id));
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
        recorder.acts.clear();
        self.recorder = recorder;
        if let Err(fault) = result {
            self.stopped_by(node, fault);
        }
    }

    /// Handles a component's fault as the runtime's supervisor would.
    fn stopped_by(&mut self, at: usize, fault: Fault) {
        if !self.nodes[at].up {
            return;
        }
        let incarnation = self.nodes[at].incarnation();
        self.nodes[at].faults.push((incarnation, fault.clone()));
        match fault {
            Fault::Excluded(_) => self.outlive(at, 0),
            Fault::Broken(_) | Fault::Stop(_) => {
                self.trace.push(self.now, incarnation, SimTraceEvent::Failed(fault.to_string().into()));
                self.count("component faults");
                self.end_memory(at);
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
        node.fallen.retain(|fell| self.now.since(*fell) <= RESTART_PERIOD);
        if node.fallen.len() < RESTARTS_MAX {
            node.fallen.push_back(self.now);
            let (rest, run) = (REST * (1 << node.fallen.len()), node.run);
            let start = SimEvent::Start { node: at as u16, run, at_least: 0, kept: SurvivingDisk::All };
            self.queue.plan(self.now + rest, start);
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
                        self.hand(node, via, consumed);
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
                Some(via) => self.hand(node, via, request),
                None => self.count("requests for no component"),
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
