//! A cluster with a single component per node, connected by perfect queues. Links, detectors and other components
//! are left out, and the clock is minimal. Runs are therefore cheap and can cover many more schedules.
//!
//! The test acts as scheduler and failure detector. It connects incarnations, delivers queued messages
//! ([`IsolatedCluster::arrive`]), and reports suspected and ended incarnations. Queues keep their order within a lane.
//! They lose only messages to or from an ended incarnation. A crash can happen between any two effects of a step.

use bytes::Bytes;
use nodewright::base::codec::{BatchBuilder, put_item};
use nodewright::base::time::Time;
use nodewright::component::{
    AnyComponent, EndReason, Erased, ErasedInput, Factory, Inspection, Lane, PeerChange, PeerRole, ReplyTo, StartInfo,
    Target, TimerId, To, Token,
};
use nodewright::error::Fault;
use nodewright::id::{Incarnation, Kind, MessageId, NodeId};
use nodewright::sim::recorder::{EffectRecorder, RecordedEffect};
use nodewright::sim::{SimTrace, SimTraceEvent};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// Lanes that are queued; probes are not sent here.
const LANES: usize = 4;

/// The user's channel.
const CHANNEL: Kind = Kind::of("app");

struct IsolatedComponent {
    component: Box<dyn AnyComponent>,
    timers: Vec<(TimerId, Time)>,
}

struct IsolatedNode {
    name: Arc<str>,
    id: NodeId,
    incarnation_number: u64,
    up: Option<IsolatedComponent>,
    /// For each other node: the incarnation that this node is connected to.
    linked: Vec<Option<Incarnation>>,
    /// Whether the node will crash between two effects of its next step.
    doomed: bool,
}

impl IsolatedNode {
    fn incarnation(&self) -> Incarnation {
        Incarnation::new(self.id, self.incarnation_number)
    }
}

/// The nodes and the messages in flight between them.
pub(crate) struct IsolatedCluster {
    factory: Factory,
    pub(crate) rng: fastrand::Rng,
    pub(crate) trace: SimTrace,
    pub(crate) now: Time,
    pub(crate) crashes_between_effects: u64,
    /// Runs of a component so far.
    pub(crate) steps: u64,
    pub(crate) fault: Option<(Incarnation, Fault)>,
    nodes: Vec<IsolatedNode>,
    /// One queue per sender, receiver and lane. Each item is the sending incarnation and a block.
    queues: Vec<VecDeque<(Incarnation, Bytes)>>,
    /// Queues that are not empty.
    busy: Vec<u16>,
    cut: Vec<bool>,
    recorder: EffectRecorder,
    wants_credit: bool,
}

impl IsolatedCluster {
    /// Creates nodes with the given names, without starting them.
    pub(crate) fn new(seed: u64, names: &[&str], factory: Factory) -> Self {
        let mut trace = SimTrace::with_nodes(names);
        trace.name_kind(factory.manifest().name);
        let place = |name: &&str| IsolatedNode {
            name: (*name).into(),
            id: NodeId::from_name(name),
            incarnation_number: 0,
            up: None,
            linked: vec![None; names.len()],
            doomed: false,
        };
        IsolatedCluster {
            wants_credit: factory.manifest().wants_credit,
            factory,
            rng: fastrand::Rng::with_seed(seed),
            trace,
            now: Time::ZERO,
            crashes_between_effects: 0,
            steps: 0,
            fault: None,
            nodes: names.iter().map(place).collect(),
            queues: (0..names.len() * names.len() * LANES).map(|_| VecDeque::new()).collect(),
            busy: Vec::new(),
            cut: vec![false; names.len() * names.len()],
            recorder: EffectRecorder::default(),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.nodes.len()
    }

    pub(crate) fn is_up(&self, node: usize) -> bool {
        self.nodes[node].up.is_some()
    }

    pub(crate) fn incarnation(&self, node: usize) -> Incarnation {
        self.nodes[node].incarnation()
    }

    pub(crate) fn name(&self, node: usize) -> Arc<str> {
        self.nodes[node].name.clone()
    }

    /// Starts the node's next incarnation, unless the node is running.
    pub(crate) fn start(&mut self, node: usize) {
        if self.is_up(node) {
            return;
        }
        let seed = self.rng.u64(..);
        let voters = self.len();
        let place = &mut self.nodes[node];
        place.incarnation_number += 1;
        place.doomed = false;
        place.up = Some(IsolatedComponent { component: self.factory.make(seed), timers: Vec::new() });
        let (me, name) = (place.incarnation(), place.name.clone());
        self.trace.push(self.now, me, SimTraceEvent::Started);
        self.give(node, ErasedInput::Started(StartInfo { me, name, voters, voter: true }));
    }

    /// Crashes a node. The node loses its state, and each of its outgoing queues may lose its tail.
    pub(crate) fn crash(&mut self, node: usize) {
        if self.nodes[node].up.take().is_none() {
            return;
        }
        let incarnation = self.incarnation(node);
        self.trace.push(self.now, incarnation, SimTraceEvent::Crashed);
        self.nodes[node].linked.iter_mut().for_each(|linked| *linked = None);
        for other in 0..self.len() {
            for lane in 0..LANES {
                let to = self.queue(other, node, lane);
                self.queues[to].clear();
                let from = self.queue(node, other, lane);
                if !self.queues[from].is_empty() && self.rng.bool() {
                    let kept = self.rng.usize(0..self.queues[from].len());
                    self.queues[from].truncate(kept);
                }
            }
        }
    }

    /// The node crashes after some of the effects of its next step.
    pub(crate) fn crash_between_effects(&mut self, node: usize) {
        self.nodes[node].doomed = self.is_up(node);
    }

    pub(crate) fn is_doomed(&self, node: usize) -> bool {
        self.nodes[node].doomed
    }

    /// Cancels a pending crash of `node` and unblocks all its connections.
    pub(crate) fn heal(&mut self, node: usize) {
        self.nodes[node].doomed = false;
        (0..self.len()).for_each(|other| self.set_cut(node, other, false));
    }

    /// Blocks or unblocks the connection between two nodes. Blocked frames stay queued.
    pub(crate) fn set_cut(&mut self, a: usize, b: usize, cut: bool) {
        let nodes = self.len();
        self.cut[a * nodes + b] = cut;
        self.cut[b * nodes + a] = cut;
    }

    pub(crate) fn is_cut(&self, a: usize, b: usize) -> bool {
        self.cut[a * self.len() + b]
    }

    /// Connects the current incarnations of two nodes, and notifies each side for which the peer is new.
    /// Returns whether a node was notified.
    pub(crate) fn link(&mut self, a: usize, b: usize) -> bool {
        if a == b || !self.is_up(a) || !self.is_up(b) || self.is_cut(a, b) {
            return false;
        }
        let mut new = false;
        for (me, other) in [(a, b), (b, a)] {
            if !self.is_up(me) || !self.is_up(other) {
                break; // crashed while handling the notification
            }
            let (incarnation, name) = (self.incarnation(other), self.name(other));
            let before = self.nodes[me].linked[other];
            if before == Some(incarnation) {
                continue;
            }
            new = true;
            self.nodes[me].linked[other] = Some(incarnation);
            for lane in 0..LANES {
                let incoming = self.queue(other, me, lane);
                self.queues[incoming].retain(|(from, _)| *from == incarnation);
                if before.is_some() {
                    let outgoing = self.queue(me, other, lane);
                    self.queues[outgoing].clear();
                }
            }
            if let Some(incarnation) = before {
                self.tell(me, PeerChange::Ended { incarnation, why: EndReason::Restarted });
            }
            self.tell(me, PeerChange::Known { incarnation, role: PeerRole::Voter, name });
        }
        new
    }

    /// Notifies `node` that `incarnation` was excluded.
    pub(crate) fn end(&mut self, node: usize, incarnation: Incarnation) {
        let Some(other) = self.nodes.iter().position(|place| place.id == incarnation.node) else { return };
        if self.nodes[node].linked[other] != Some(incarnation) {
            return;
        }
        self.nodes[node].linked[other] = None;
        for lane in 0..LANES {
            let (outgoing, incoming) = (self.queue(node, other, lane), self.queue(other, node, lane));
            self.queues[outgoing].clear();
            self.queues[incoming].retain(|(from, _)| *from != incarnation);
        }
        self.tell(node, PeerChange::Ended { incarnation, why: EndReason::Excluded });
    }

    /// Returns whether `node` is connected to `incarnation`.
    pub(crate) fn is_linked(&self, node: usize, incarnation: Incarnation) -> bool {
        self.nodes[node].linked.contains(&Some(incarnation))
    }

    fn tell(&mut self, node: usize, change: PeerChange) {
        let what = match &change {
            PeerChange::Known { incarnation, .. } => SimTraceEvent::Joined(*incarnation),
            PeerChange::Connected(_) | PeerChange::Disconnected(_) => {
                unreachable!("isolated components have no connections")
            }
            PeerChange::Ended { incarnation, why } => SimTraceEvent::Ended(*incarnation, *why),
        };
        let me = self.incarnation(node);
        self.trace.push(self.now, me, what);
        self.give(node, ErasedInput::Peer(change));
    }

    /// Broadcasts on behalf of the user.
    pub(crate) fn broadcast(&mut self, node: usize, body: &str) {
        if !self.is_up(node) {
            return;
        }
        let via = self.factory.manifest().kind();
        let mut batch = BatchBuilder::default();
        batch.push(|out| out.extend_from_slice(body.as_bytes()));
        let Some(batch) = batch.take() else { return };
        let (incarnation, body) = (self.incarnation(node), Bytes::copy_from_slice(body.as_bytes()));
        self.trace.push(self.now, incarnation, SimTraceEvent::Broadcast { via, target: Target::All, body });
        self.give(node, ErasedInput::Request { from: CHANNEL, target: Target::All, batch });
    }

    /// Delivers up to `most` blocks from a random queue. Returns false if no block can be delivered.
    pub(crate) fn arrive(&mut self, most: usize) -> bool {
        let queue = self.passing();
        if let Some(queue) = queue {
            self.arrive_on(queue, most);
        }
        queue.is_some()
    }

    /// Picks a random queue with a deliverable block.
    fn passing(&mut self) -> Option<usize> {
        while !self.busy.is_empty() {
            let first = self.rng.usize(0..self.busy.len());
            for offset in 0..self.busy.len() {
                let at = first + offset;
                let at = if at < self.busy.len() { at } else { at - self.busy.len() };
                let queue = self.busy[at] as usize;
                if self.queues[queue].is_empty() {
                    self.busy.swap_remove(at);
                    break; // another queue has moved to this position
                }
                if self.passes(queue) {
                    return Some(queue);
                }
                if offset + 1 == self.busy.len() {
                    return None;
                }
            }
        }
        None
    }

    /// Passes all deliverable blocks to one random node, in one run. Returns false if no node has a deliverable block.
    fn arrive_at_one(&mut self) -> bool {
        let Some((_, to)) = self.passing().map(|queue| self.ends(queue)) else { return false };
        let (first, receiver) = (self.rng.usize(0..self.len()), self.incarnation(to));
        let (mut items, mut credits) = (Vec::new(), Vec::new());
        for from in (first..self.len()).chain(0..first) {
            for lane in 0..LANES {
                let queue = self.queue(from, to, lane);
                if !self.passes(queue) {
                    continue;
                }
                let Some((incarnation, _)) = self.queues[queue].front().cloned() else { continue };
                let at = items.len();
                while let Some((from, block)) = self.queues[queue].pop_front_if(|(from, _)| *from == incarnation) {
                    items.push(ErasedInput::Messages { from, block });
                }
                if self.wants_credit {
                    let bytes = items[at..].iter().map(|item| match item {
                        ErasedInput::Messages { block, .. } => block.len() as u64,
                        _ => 0,
                    });
                    credits.push((from, incarnation, bytes.sum()));
                }
            }
        }
        self.give_all(to, items);
        for (from, incarnation, bytes) in credits {
            if self.incarnation(from) == incarnation {
                self.give(from, ErasedInput::Credit { incarnation: receiver, bytes });
            }
        }
        true
    }

    fn passes(&self, queue: usize) -> bool {
        let Some((incarnation, _)) = self.queues[queue].front() else { return false };
        let (from, to) = self.ends(queue);
        let sender = &self.nodes[from];
        let meant = sender.up.is_none()
            || sender.incarnation() != *incarnation
            || sender.linked[to] == Some(self.incarnation(to));
        self.is_up(to) && meant && self.nodes[to].linked[from] == Some(*incarnation) && !self.is_cut(from, to)
    }

    fn arrive_on(&mut self, queue: usize, most: usize) {
        let (from, to) = self.ends(queue);
        let Some((incarnation, _)) = self.queues[queue].front() else { return };
        let incarnation = *incarnation;
        let some = self.rng.usize(1..=most);
        let mut bytes = 0;
        let receiver = self.incarnation(to);
        let mut arriving = std::mem::take(&mut self.queues[queue]);
        let blocks = std::iter::from_fn(|| arriving.pop_front_if(|(from, _)| *from == incarnation)).take(some);
        self.give_all(
            to,
            blocks.map(|(from, block)| {
                bytes += block.len() as u64;
                ErasedInput::Messages { from, block }
            }),
        );
        // Nodes never send to themselves, so the queue is still empty. Put the remaining blocks back,
        // unless the receiver has crashed.
        if self.is_up(to) {
            self.queues[queue] = arriving;
        }
        if self.wants_credit && self.incarnation(from) == incarnation {
            self.give(from, ErasedInput::Credit { incarnation: receiver, bytes });
        }
    }

    /// The next timer fires, if one is due within `within`.
    pub(crate) fn tick(&mut self, within: Duration) -> bool {
        let limit = self.now + within;
        let timers = self.nodes.iter().enumerate().flat_map(|(node, place)| {
            let core = place.up.iter();
            core.flat_map(move |core| core.timers.iter().map(move |(id, at)| (*at, node, *id)))
        });
        let Some((at, node, id)) = timers.min().filter(|(at, ..)| *at <= limit) else { return false };
        self.now = self.now.max(at);
        if let Some(core) = &mut self.nodes[node].up {
            core.timers.retain(|(set, _)| *set != id);
        }
        self.give(node, ErasedInput::Timer(id));
        true
    }

    /// Delivers all deliverable blocks and fires all timers due in the next `within`.
    /// Returns false if this takes more than `steps` steps.
    pub(crate) fn run_for(&mut self, within: Duration, steps: usize) -> bool {
        let end = self.now + within;
        for _ in 0..steps {
            if !self.arrive_at_one() && !self.tick(end.since(self.now)) {
                self.now = end;
                return true;
            }
        }
        false
    }

    /// Returns one row of the component's inspection.
    pub(crate) fn inspect_row(&mut self, node: usize, row: &str) -> Option<String> {
        let core = self.nodes[node].up.as_mut()?;
        let mut recorder = EffectRecorder::default();
        let reply_to = ReplyTo { component: ReplyTo::USER, token: Token(0) };
        core.component.step(ErasedInput::Inspect(reply_to), self.now, &mut recorder).ok()?;
        let inspection: Option<Erased> = recorder.effects.into_iter().find_map(|act| match act {
            RecordedEffect::Reply(_, value) => Some(value),
            _ => None,
        });
        let inspection: Box<Inspection> = inspection?.downcast().ok()?;
        inspection.rows.into_iter().find(|(name, _)| name == row).map(|(_, value)| value)
    }

    /// Hands an item to a node's component.
    pub(crate) fn give(&mut self, node: usize, item: ErasedInput) {
        self.give_all(node, std::iter::once(item));
    }

    fn give_all(&mut self, node: usize, items: impl IntoIterator<Item = ErasedInput>) {
        let mut recorder = std::mem::take(&mut self.recorder);
        recorder.bytes.clear();
        self.steps += 1;
        let now = self.now;
        if let Some(core) = &mut self.nodes[node].up {
            let mut result = items.into_iter().try_for_each(|item| core.component.step(item, now, &mut recorder));
            if result.is_ok() {
                result = core.component.flush(now, &mut recorder);
            }
            self.perform(node, &mut recorder);
            if let Err(fault) = result {
                self.fault = Some((self.incarnation(node), fault));
            }
        }
        recorder.effects.clear();
        self.recorder = recorder;
    }

    fn perform(&mut self, node: usize, recorder: &mut EffectRecorder) {
        let doomed = self.nodes[node].doomed && !recorder.effects.is_empty();
        let cut = if doomed { self.rng.usize(0..=recorder.effects.len()) } else { usize::MAX };
        let mut effects = std::mem::take(&mut recorder.effects);
        let mut open: [Option<(To, Vec<u8>)>; LANES] = Default::default();
        let incarnation = self.incarnation(node);
        for act in effects.drain(..).take(cut) {
            match act {
                RecordedEffect::Send { to, lane, message, .. } => {
                    let block = &mut open[lane as usize];
                    if block.as_ref().is_some_and(|(whom, _)| *whom != to)
                        && let Some((whom, block)) = block.take()
                    {
                        self.send(node, whom, lane, block);
                    }
                    let (_, block) = block.get_or_insert_with(|| (to, Vec::with_capacity(message.len() + 2)));
                    put_item(block, |out| out.extend_from_slice(recorder.message(&message)));
                }
                RecordedEffect::Deliver(_, delivered) => {
                    let run = delivered.batch.run();
                    for (index, (at, body)) in nodewright::base::codec::Items::new(run).enumerate() {
                        let id = MessageId { index: delivered.id.index + index as u32, ..delivered.id };
                        let body = run.slice(at..at + body.len());
                        self.trace.push(self.now, incarnation, SimTraceEvent::Delivered { id, body });
                    }
                }
                RecordedEffect::Publish(event) => {
                    self.trace.push(self.now, incarnation, SimTraceEvent::Published(event))
                }
                RecordedEffect::Timer(id, at) => {
                    if let Some(core) = &mut self.nodes[node].up {
                        core.timers.retain(|(set, _)| *set != id);
                        core.timers.extend(at.map(|at| (id, at)));
                    }
                }
                // The user consumes deliveries immediately and needs no receipts.
                // Other components, disks and streams do not exist here.
                _ => {}
            }
        }
        recorder.effects = effects;
        for lane in Lane::ALL {
            if let Some((to, block)) = open[lane as usize].take() {
                self.send(node, to, lane, block);
            }
        }
        if doomed {
            self.crashes_between_effects += 1;
            self.crash(node);
        }
    }

    fn send(&mut self, node: usize, to: To, lane: Lane, block: Vec<u8>) {
        let (incarnation, block) = (self.incarnation(node), Bytes::from(block));
        for peer in (0..self.len()).filter(|peer| *peer != node) {
            let linked = self.nodes[node].linked[peer];
            if match to {
                To::All => true,
                To::Incarnation(whom) => linked == Some(whom),
            } {
                let queue = self.queue(node, peer, lane as usize);
                if self.queues[queue].is_empty() && !self.busy.contains(&(queue as u16)) {
                    self.busy.push(queue as u16);
                }
                self.queues[queue].push_back((incarnation, block.clone()));
            }
        }
    }

    fn queue(&self, from: usize, to: usize, lane: usize) -> usize {
        (from * self.len() + to) * LANES + lane
    }

    fn ends(&self, queue: usize) -> (usize, usize) {
        (queue / LANES / self.len(), queue / LANES % self.len())
    }
}
