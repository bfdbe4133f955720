//! Three nodes with one delivery component each, as a value: the state of the
//! models above the link.
//!
//! The real delivery core runs in its adapter and receives encoded messages. Links are perfect queues, one per pair
//! of incarnations and lane, as the link model justifies. An oracle makes suspicions and exclusions.
//! The checker keeps its own record of broadcasts and deliveries.

use super::scope::Scope;
use super::step::{Peer, Step};
use bytes::Bytes;
use nodewright::base::codec::{BatchBuilder, put_item, take_head};
use nodewright::base::time::Time;
use nodewright::component::{
    Adapter, AnyComponent, ComponentEffect, Effects, ErasedInput, Lane, NetComponent, StartInfo, Target, To,
};
use nodewright::event::AnyEvent;
use nodewright::id::{Incarnation, Kind, MessageId, NodeId};
use nodewright::protocol::delivery::{Broadcast, Config, Gap, Order};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

pub const NODES: usize = 3;
const CHANNEL: Kind = Kind(7);

/// Identifies a message by its origin and sequence number.
pub type Msg = (Incarnation, u64);

/// Identifies a queue by sender, receiver and lane.
pub type Queue = (Incarnation, Incarnation, Lane);

/// A safety violation.
#[derive(Copy, Clone, PartialEq, Eq, Hash, Debug)]
pub enum Broken {
    Duplicated,
    Created,
    Disordered,
}

/// The model state. Contains only data that can affect later steps or checks.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct World {
    pub places: [Place; NODES],
    queues: BTreeMap<Queue, VecDeque<Bytes>>,
    /// All broadcasts. For causal order, each maps to the messages that its sender had delivered.
    pub sent: BTreeMap<Msg, BTreeSet<Msg>>,
    /// Messages delivered by incarnations that crashed later, if uniform agreement is checked.
    pub ghosts: BTreeSet<Msg>,
    pub broken: Option<Broken>,
    /// Incarnations that a majority has excluded. Every running node will be notified.
    pub ended: BTreeSet<Incarnation>,
    pub crashes: u8,
    pub restarts: u8,
    /// Number of false suspicions so far.
    pub mistakes: u8,
    /// Number of timers that fired while messages were in flight.
    pub hurried: u8,
    /// Whether the change of the voters is committed.
    pub is_changing: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Place {
    pub incarnation_number: u64,
    pub broadcasts: u8,
    /// Whether the node's log has applied the change of the voters.
    pub has_changed: bool,
    up: Option<Arc<Node>>,
}

/// A running incarnation. Caches its hash, because most steps change only one of the three nodes.
#[derive(Clone, Debug)]
pub struct Node {
    pub adapter: Adapter<Broadcast>,
    pub incarnation: Incarnation,
    pub peers: [Peer; NODES],
    pub suspects: [bool; NODES],
    /// Exclusions that this node has learned of.
    pub told: BTreeSet<Incarnation>,
    /// Delivered messages. Their order was checked at delivery and is not kept.
    pub delivered: Vec<Msg>,
    /// Reported gaps: ranges of batches that this node will never deliver.
    gaps: BTreeSet<(Incarnation, u64, u64)>,
    hash: u64,
}

impl PartialEq for Node {
    fn eq(&self, other: &Self) -> bool {
        self.hash == other.hash
            && self.adapter == other.adapter
            && self.peers == other.peers
            && self.suspects == other.suspects
            && (&self.told, &self.delivered, &self.gaps) == (&other.told, &other.delivered, &other.gaps)
    }
}

impl Eq for Node {}

impl Hash for Node {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.hash);
    }
}

impl Node {
    fn rehash(&mut self) {
        let mut hasher = DefaultHasher::new();
        (&self.adapter, &self.peers, self.suspects, &self.told, &self.delivered, &self.gaps).hash(&mut hasher);
        self.hash = hasher.finish();
    }

    /// Returns whether the node counts for majorities. With uniform delivery, a new incarnation must join first.
    pub fn joined(&self) -> bool {
        let rows = self.adapter.inspect();
        rows.rows.iter().all(|(name, value)| name != "joined" || value == "yes")
    }

    /// Returns whether a restarted node may skip `msg`: the message is in a reported gap,
    /// or its origin's remaining messages were already settled.
    pub fn excused(&self, msg: Msg, scope: &Scope) -> bool {
        let told = |(origin, from, to): &(Incarnation, u64, u64)| *origin == msg.0 && (*from..=*to).contains(&msg.1);
        let id = MessageId { origin: msg.0, delivery: scope.rung.kind(), batch: msg.1, index: 0 };
        let account = self.adapter.explain(id).unwrap_or_default();
        self.incarnation.number.0 > 1 && (self.gaps.iter().any(told) || account.starts_with("its sender has ended"))
    }
}

/// Returns a short name: `a1` is the first broadcast of n0's first incarnation, `a'1` that of its second.
pub fn name(msg: Msg) -> String {
    let letter = char::from(b'a' + msg.0.node.0 as u8);
    let primes = "'".repeat(msg.0.number.0 as usize - 1);
    format!("{letter}{primes}{}", msg.1)
}

pub fn incarnation_name(incarnation: Incarnation) -> String {
    format!("n{}{}", incarnation.node.0, "'".repeat(incarnation.number.0 as usize - 1))
}

/// Controls the execution of a step: an optional crash point and an optional log.
pub struct Run<'a> {
    /// The node crashes after this many visible effects.
    pub crash_after: Option<usize>,
    /// Number of visible effects so far.
    pub seen: usize,
    pub log: Option<&'a mut Vec<String>>,
}

impl Run<'_> {
    pub fn whole() -> Run<'static> {
        Run { crash_after: None, seen: 0, log: None }
    }

    pub fn say(&mut self, what: impl FnOnce() -> String) {
        if let Some(log) = &mut self.log {
            log.push(what());
        }
    }

    fn falls(&self) -> bool {
        self.crash_after.is_some_and(|after| self.seen >= after)
    }
}

impl World {
    /// Creates a world in which all nodes are down.
    pub fn empty(scope: &Scope) -> Self {
        let place =
            |n: usize| Place { incarnation_number: 0, broadcasts: scope.broadcasts[n], has_changed: false, up: None };
        World {
            places: std::array::from_fn(place),
            queues: BTreeMap::new(),
            sent: BTreeMap::new(),
            ghosts: BTreeSet::new(),
            broken: None,
            ended: BTreeSet::new(),
            crashes: 0,
            restarts: 0,
            mistakes: 0,
            hurried: 0,
            is_changing: false,
        }
    }

    pub fn node(&self, n: usize) -> Option<&Node> {
        self.places[n].up.as_deref()
    }

    pub fn up(&self) -> impl Iterator<Item = (usize, &Node)> {
        self.places.iter().enumerate().filter_map(|(n, place)| Some((n, place.up.as_deref()?)))
    }

    /// Returns the newest incarnation of a node.
    pub fn incarnation(&self, n: usize) -> Incarnation {
        Incarnation::new(NodeId(n as u64), self.places[n].incarnation_number)
    }

    pub fn is_up(&self, incarnation: Incarnation) -> bool {
        self.node(incarnation.node.0 as usize).is_some_and(|node| node.incarnation == incarnation)
    }

    pub fn queues(&self) -> impl Iterator<Item = Queue> {
        self.queues.keys().copied()
    }

    pub fn start(&mut self, n: usize, scope: &Scope, run: &mut Run<'_>) {
        self.places[n].incarnation_number += 1;
        let incarnation = self.incarnation(n);
        let config = Config { voters_from_log: scope.change.is_some(), ..Config::new(scope.rung) };
        let component = match scope.mutant {
            Some(mutant) => Broadcast::mutant(config, mutant),
            None => Broadcast::new(config),
        };
        let node = Node {
            adapter: Adapter::new(component, 1),
            incarnation,
            peers: std::array::from_fn(|_| Peer::Unmet(Vec::new())),
            suspects: [false; NODES],
            told: BTreeSet::new(),
            delivered: Vec::new(),
            gaps: BTreeSet::new(),
            hash: 0,
        };
        self.places[n].up = Some(Arc::new(node));
        let name = incarnation_name(incarnation).into();
        self.give(n, ErasedInput::Started(StartInfo { me: incarnation, name, voters: NODES, voter: true }), scope, run);
        self.publish_set(n, scope, run);
    }

    /// Gives a node the newest set that its log has applied.
    pub fn publish_set(&mut self, n: usize, scope: &Scope, run: &mut Run<'_>) {
        if let Some(change) = scope.change {
            self.give(n, ErasedInput::Event(AnyEvent::new(change.set(self.places[n].has_changed))), scope, run);
        }
    }

    pub fn crash(&mut self, n: usize, scope: &Scope, run: &mut Run<'_>) {
        let Some(node) = self.places[n].up.take() else { return };
        run.say(|| format!("{} crashes", incarnation_name(node.incarnation)));
        if scope.uniform {
            self.ghosts.extend(node.delivered.iter().copied());
        }
        self.crashes += 1;
        if scope.change.is_some() {
            self.queues.retain(|(from, ..), _| *from != node.incarnation);
        }
    }

    pub fn broadcast(&mut self, n: usize, scope: &Scope, run: &mut Run<'_>) {
        self.places[n].broadcasts -= 1;
        let incarnation = self.incarnation(n);
        let number = self.sent.keys().filter(|msg| msg.0 == incarnation).count() as u64 + 1;
        let msg = (incarnation, number);
        let causes = match (scope.rung.order(), self.node(n)) {
            (Order::Causal, Some(node)) => node.delivered.iter().copied().collect(),
            _ => BTreeSet::new(),
        };
        self.sent.insert(msg, causes);
        let mut batch = BatchBuilder::default();
        batch.push(|out| out.extend_from_slice(name(msg).as_bytes()));
        let batch = batch.take().expect("one message");
        self.give(n, ErasedInput::Request { from: CHANNEL, target: Target::All, batch }, scope, run);
    }

    /// The first message of a queue arrives, or all of it in one block.
    pub fn arrive(&mut self, queue: Queue, all: bool, scope: &Scope, run: &mut Run<'_>) {
        let (from, to, _) = queue;
        let Some(messages) = self.queues.get_mut(&queue) else { return };
        let some = if all { messages.len() } else { 1 };
        let mut block = Vec::new();
        for message in messages.drain(..some) {
            run.say(|| format!("{} receives {} of {}", incarnation_name(to), what(&message), incarnation_name(from)));
            put_item(&mut block, |out| out.extend_from_slice(&message));
        }
        self.give(to.node.0 as usize, ErasedInput::Messages { from, block: Bytes::from(block) }, scope, run);
    }

    pub fn queued(&self, queue: Queue) -> usize {
        self.queues.get(&queue).map_or(0, VecDeque::len)
    }

    pub fn lose(&mut self, from: Incarnation, to: Incarnation) {
        self.queues.retain(|(sender, receiver, _), _| (*sender, *receiver) != (from, to));
    }

    pub fn change(&mut self, n: usize, change: impl FnOnce(&mut Node)) {
        if let Some(node) = &mut self.places[n].up {
            change(Arc::make_mut(node));
        }
    }

    /// Passes an input to a node and flushes. Then performs the effects in order, up to the crash point.
    pub fn give(&mut self, n: usize, item: ErasedInput, scope: &Scope, run: &mut Run<'_>) {
        if run.falls() {
            return; // it crashed in the first half of this step
        }
        let Some(mut shared) = self.places[n].up.take() else { return };
        let node = Arc::make_mut(&mut shared);
        let mut out = Effects::default();
        // Time stands still: the core only sets timers by it.
        node.adapter.step(item, Time::ZERO, &mut out).expect("no fault");
        node.adapter.flush(Time::ZERO, &mut out).expect("no fault");
        for effect in out.list {
            match effect {
                ComponentEffect::Send { to, lane, message } => self.send(node, to, lane, message, run),
                ComponentEffect::Deliver(_, delivered) => {
                    for (index, body) in delivered.batch.iter().enumerate() {
                        let msg = (delivered.id.origin, delivered.id.batch + index as u64);
                        self.judge(node, msg, body, scope);
                        run.say(|| format!("    {} delivers {}", incarnation_name(node.incarnation), name(msg)));
                        node.delivered.push(msg);
                        node.delivered.sort_unstable();
                        run.seen += 1;
                        if run.falls() {
                            break;
                        }
                    }
                }
                ComponentEffect::Publish(event) => {
                    if let Some(gap) = event.get::<Gap>() {
                        node.gaps.insert((gap.origin, gap.from, gap.to));
                    }
                }
                _ => {}
            }
            if run.falls() {
                break;
            }
        }
        node.rehash();
        self.places[n].up = Some(shared);
        if run.falls() {
            self.crash(n, scope, run);
        }
    }

    fn send(&mut self, node: &mut Node, to: To, lane: Lane, message: Bytes, run: &mut Run<'_>) {
        for other in 0..NODES {
            if run.falls() {
                return;
            }
            if other == node.incarnation.node.0 as usize
                || matches!(to, To::Incarnation(incarnation) if incarnation.node.0 as usize != other)
            {
                continue;
            }
            let current = self.incarnation(other);
            match (&mut node.peers[other], to) {
                (Peer::Unmet(waiting), To::All) => waiting.push((lane, message.clone())),
                (Peer::Met(incarnation), to) if to == To::All || to == To::Incarnation(*incarnation) => {
                    run.say(|| {
                        format!(
                            "    {} sends {} to {}",
                            incarnation_name(node.incarnation),
                            what(&message),
                            incarnation_name(*incarnation)
                        )
                    });
                    run.seen += 1;
                    if *incarnation == current && self.places[other].up.is_some() {
                        self.queues
                            .entry((node.incarnation, *incarnation, lane))
                            .or_default()
                            .push_back(message.clone());
                    }
                }
                _ => {}
            }
        }
    }

    /// Queues the messages from before the first contact for the peer's first incarnation.
    pub fn queue(&mut self, from: Incarnation, to: Incarnation, waiting: Vec<(Lane, Bytes)>) {
        for (lane, message) in waiting {
            self.queues.entry((from, to, lane)).or_default().push_back(message);
        }
    }

    /// Checks the safety properties for a delivery that is about to happen.
    fn judge(&mut self, node: &Node, msg: Msg, body: &[u8], scope: &Scope) {
        let original = node.incarnation.number.0 == 1;
        let has = |msg: &Msg| node.delivered.contains(msg);
        let broken = if !self.sent.contains_key(&msg) || body != name(msg).as_bytes() {
            Some(Broken::Created)
        } else if has(&msg) {
            Some(Broken::Duplicated)
        } else {
            let later = node.delivered.iter().any(|seen| seen.0 == msg.0 && seen.1 > msg.1);
            let skipped = original && msg.1 > 1 && !has(&(msg.0, msg.1 - 1));
            let unheard = original && !self.sent[&msg].iter().all(has);
            let disordered = match scope.rung.order() {
                Order::None => false,
                Order::Fifo | Order::Total => later || skipped,
                Order::Causal => later || skipped || unheard,
            };
            disordered.then_some(Broken::Disordered)
        };
        self.broken = self.broken.or(broken);
    }

    /// Drops messages that can never arrive, so that equivalent states compare equal.
    pub fn forget_the_undeliverable(&mut self) {
        let places = &self.places;
        self.queues.retain(|(from, to, _), queue| {
            let receiver = places[to.node.0 as usize].up.as_deref().filter(|node| node.incarnation == *to);
            let sender = places[from.node.0 as usize].up.as_deref().is_some_and(|node| node.incarnation == *from);
            let arrives = receiver.is_some_and(|node| match &node.peers[from.node.0 as usize] {
                Peer::Unmet(_) => sender,
                Peer::Met(incarnation) => incarnation == from || (sender && incarnation < from),
                Peer::Ended(incarnation) => sender && incarnation < from,
            });
            arrives && !queue.is_empty()
        });
    }

    /// Drops restart notifications whose receiver already knows the incarnation. A trial delivery confirms that they
    /// have no effect, and this stays true because knowledge of incarnations only grows.
    /// Otherwise, each order of these redundant messages would be a separate state.
    pub fn drop_known(&mut self, scope: &Scope) {
        let mut known = Vec::new();
        for (queue, messages) in &self.queues {
            let (from, to, _) = *queue;
            let at = to.node.0 as usize;
            let met = |node: &&Node| node.peers[from.node.0 as usize] == Peer::Met(from);
            let Some(node) = self.node(at).filter(met) else { continue };
            for (index, message) in messages.iter().enumerate().rev().filter(|(_, message)| is_new_incarnation(message))
            {
                let mut trial = World { places: self.places.clone(), ..World::empty(scope) };
                trial.queues.insert(*queue, VecDeque::from([message.clone()]));
                trial.arrive(*queue, false, scope, &mut Run::whole());
                if trial.queues.values().all(VecDeque::is_empty) && trial.node(at) == Some(node) {
                    known.push((*queue, index));
                }
            }
        }
        for (queue, index) in known {
            if let Some(messages) = self.queues.get_mut(&queue) {
                messages.remove(index);
            }
        }
        self.queues.retain(|_, messages| !messages.is_empty());
    }

    /// The timers that are set.
    pub fn timers(&self) -> impl Iterator<Item = Step> {
        self.up().flat_map(|(at, node)| (0..node.adapter.timers().len()).map(move |which| Step::Timer { at, which }))
    }
}

/// Returns whether the message is a restart notification. Checks the variant number in the first byte,
/// because decoding every message would dominate the run time.
fn is_new_incarnation(message: &Bytes) -> bool {
    const NEW_INCARNATION: u8 = 3;
    let is = message.first() == Some(&NEW_INCARNATION);
    assert!(!is || what(message) == "NodeRestarted", "the messages were numbered anew");
    is
}

/// Returns a readable description of a message.
fn what(message: &Bytes) -> String {
    let Some((head, body)) = take_head::<<Broadcast as NetComponent>::Message>(message) else {
        return "junk".into();
    };
    let head = format!("{head:?}");
    let kind: String = head.chars().take_while(|c| c.is_ascii_alphanumeric()).collect();
    let item = message.slice(body..);
    let text = nodewright::base::codec::Items::new(&item).next();
    let text = text.map(|(_, item)| String::from_utf8_lossy(item).into_owned());
    match text {
        Some(text) => format!("{kind}({text})"),
        None => kind,
    }
}
