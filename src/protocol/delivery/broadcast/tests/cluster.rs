//! A small deterministic cluster of delivery components, for the tests here:
//! perfect links between incarnations, a seeded scheduler, crashes and restarts. The
//! public simulator runs whole stacks; this one looks inside.

use crate::base::codec::{BatchBuilder, put_item};
use crate::base::error::Fault;
use crate::base::id::{Incarnation, Kind, MessageId, NodeId};
use crate::base::time::Time;
use crate::component::{
    Adapter, AnyComponent, ComponentEffect, Effects, EndReason, ErasedInput, PeerChange, PeerRole, Progress, StartInfo,
    Target, TimerId, To,
};
use crate::protocol::delivery::{Broadcast, Config, Delivery, Gap, Mutant};
use crate::protocol::failure_detector::Suspicion;
use crate::protocol::membership::{AckStalled, MemberSet, VoterEntry};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

pub(super) const CHANNEL: Kind = Kind(77);

/// The recorded deliveries and events of one incarnation.
#[derive(Default)]
pub(super) struct History {
    pub(super) delivered: Vec<MessageId>,
    bodies: BTreeMap<MessageId, Vec<u8>>,
    pub(super) gaps: Vec<Gap>,
    /// For each gap, the number of deliveries before it.
    pub(super) gaps_after: Vec<usize>,
    pub(super) holding: Vec<AckStalled>,
    pub(super) progress: Option<Progress>,
}

pub(super) struct Peer {
    pub(super) adapter: Adapter<Broadcast>,
    pub(super) incarnation: Incarnation,
    timers: BTreeMap<TimerId, Time>,
    /// The connected incarnation of each other node.
    linked: BTreeMap<NodeId, Incarnation>,
    /// Broadcasts that are queued until a node connects.
    waiting: BTreeMap<NodeId, VecDeque<(u8, Bytes)>>,
    pub(super) consumes: bool,
}

pub(super) struct Cluster {
    pub(super) config: Config,
    pub(super) mutant: Option<Mutant>,
    pub(super) voters: u64,
    pub(super) up: BTreeMap<NodeId, Peer>,
    pub(super) incarnations: BTreeMap<NodeId, u64>,
    /// In flight, per sender, receiver and lane.
    links: BTreeMap<(Incarnation, Incarnation, u8), VecDeque<Bytes>>,
    pub(super) cut: BTreeSet<(NodeId, NodeId)>,
    /// The messages from the first to the second node of each pair stay in flight.
    pub(super) unheard: Vec<(u64, u64)>,
    pub(super) history: BTreeMap<Incarnation, History>,
    /// For the checker: the messages that the sender had delivered before each broadcast.
    pub(super) causes: BTreeMap<(Incarnation, u64), BTreeSet<MessageId>>,
    sent: BTreeMap<Incarnation, u64>,
    /// The voter sets that the log has produced, oldest first.
    pub(super) lists: Vec<MemberSet>,
    /// Nodes that have ended their own incarnation and must be restarted.
    pub(super) reborn: BTreeSet<NodeId>,
    /// Whether the cluster was still busy at the step limit.
    pub(super) restless: bool,
    now: Time,
    pub(super) rng: fastrand::Rng,
    role: BTreeMap<NodeId, PeerRole>,
}

impl Cluster {
    pub(super) fn new(delivery: Delivery, voters: u64, seed: u64) -> Self {
        Cluster {
            config: Config::new(delivery),
            mutant: None,
            voters,
            up: BTreeMap::new(),
            incarnations: BTreeMap::new(),
            links: BTreeMap::new(),
            cut: BTreeSet::new(),
            unheard: Vec::new(),
            history: BTreeMap::new(),
            causes: BTreeMap::new(),
            sent: BTreeMap::new(),
            lists: Vec::new(),
            reborn: BTreeSet::new(),
            restless: false,
            now: Time::ZERO,
            rng: fastrand::Rng::with_seed(seed),
            role: BTreeMap::new(),
        }
    }

    pub(super) fn started(delivery: Delivery, voters: u64, seed: u64) -> Self {
        let mut cluster = Cluster::new(delivery, voters, seed);
        for node in 0..voters {
            cluster.start(node);
        }
        cluster.heal();
        cluster
    }

    pub(super) fn start(&mut self, node: u64) -> Incarnation {
        self.start_as(node, PeerRole::Voter)
    }

    pub(super) fn start_as(&mut self, node: u64, role: PeerRole) -> Incarnation {
        let node = NodeId(node);
        assert!(!self.up.contains_key(&node));
        self.role.insert(node, role);
        let incarnation_number = self.incarnations.entry(node).or_insert(0);
        *incarnation_number += 1;
        let incarnation = Incarnation::new(node, *incarnation_number);
        let config = self.config.clone();
        let component = match self.mutant {
            Some(mutant) => Broadcast::mutant(config, mutant),
            None => Broadcast::new(config),
        };
        let peer = Peer {
            adapter: Adapter::new(component, self.rng.u64(..)),
            incarnation,
            timers: BTreeMap::new(),
            linked: BTreeMap::new(),
            waiting: BTreeMap::new(),
            consumes: true,
        };
        self.up.insert(node, peer);
        self.history.insert(incarnation, History::default());
        let name = format!("n{}", node.0).into();
        let voter = role == PeerRole::Voter;
        self.step(
            node,
            vec![ErasedInput::Started(StartInfo { me: incarnation, name, voters: self.voters as usize, voter })],
        );
        incarnation
    }

    /// Appends a voter set with these nodes to the log, without applying it on any node.
    pub(super) fn list(&mut self, nodes: &[u64]) -> MemberSet {
        self.list_with(nodes, &[])
    }

    /// The same, where those of the nodes that are in `learners` have no vote.
    pub(super) fn list_with(&mut self, nodes: &[u64], learners: &[u64]) -> MemberSet {
        let learners = learners.iter().copied().map(NodeId).collect();
        let before = self.lists.last().cloned();
        let version = before.as_ref().map_or(1, |list| list.version + 5);
        let since = |node| before.as_ref().and_then(|list| list.seat(node)).map_or(version, |seat| seat.since);
        let seats = nodes.iter().map(|node| VoterEntry { node: NodeId(*node), since: since(NodeId(*node)) }).collect();
        let list = MemberSet { version, previous: before.as_ref().map_or(0, |list| list.version), seats, learners };
        self.lists.push(list.clone());
        list
    }

    /// Applies a voter set on `node`.
    pub(super) fn applies(&mut self, node: u64, list: &MemberSet) {
        self.step(NodeId(node), vec![ErasedInput::Event(crate::base::event::AnyEvent::new(list.clone()))]);
    }

    pub(super) fn crash(&mut self, node: u64) -> Incarnation {
        self.up.remove(&NodeId(node)).expect("is up").incarnation
    }

    pub(super) fn incarnation(&self, node: u64) -> Incarnation {
        self.up[&NodeId(node)].incarnation
    }

    pub(super) fn core(&self, node: u64) -> &Broadcast {
        self.up[&NodeId(node)].adapter.component()
    }

    pub(super) fn of(&self, node: u64) -> &History {
        &self.history[&self.incarnation(node)]
    }

    /// One message, broadcast in a run of its own.
    pub(super) fn broadcast(&mut self, node: u64, bytes: usize) {
        let incarnation = self.incarnation(node);
        let n = self.sent.entry(incarnation).or_insert(0);
        *n += 1;
        let n = *n;
        self.causes.insert((incarnation, n), self.history[&incarnation].delivered.iter().copied().collect());
        self.request(node, Target::All, bytes, n);
    }

    pub(super) fn request(&mut self, node: u64, target: Target, bytes: usize, n: u64) {
        let mut batch = BatchBuilder::default();
        batch.push(|out| {
            out.extend_from_slice(&n.to_le_bytes());
            out.resize(out.len() + bytes, 0);
        });
        let batch = batch.take().expect("one message");
        self.step(NodeId(node), vec![ErasedInput::Request { from: CHANNEL, target, batch }]);
    }

    pub(super) fn suspect(&mut self, at: u64, incarnation: Incarnation, suspected: bool) {
        let event = crate::base::event::AnyEvent::new(Suspicion { incarnation, name: "x".into(), suspected });
        self.step(NodeId(at), vec![ErasedInput::Event(event)]);
    }

    /// Reports to node `at` that `incarnation` has ended.
    pub(super) fn end_at(&mut self, at: u64, incarnation: Incarnation) {
        let Some(peer) = self.up.get_mut(&NodeId(at)) else { return };
        if peer.linked.get(&incarnation.node) == Some(&incarnation) {
            peer.linked.remove(&incarnation.node);
        }
        let me = peer.incarnation;
        self.links.retain(|(from, to, _), _| (*from, *to) != (incarnation, me) && (*from, *to) != (me, incarnation));
        self.step(NodeId(at), vec![ErasedInput::Peer(PeerChange::Ended { incarnation, why: EndReason::Excluded })]);
    }

    /// Drops all messages in flight from `incarnation`.
    pub(super) fn lose_from(&mut self, incarnation: Incarnation) {
        self.links.retain(|(from, _, _), _| *from != incarnation);
    }

    fn pairs(&self) -> Vec<(NodeId, NodeId)> {
        let nodes: Vec<NodeId> = self.up.keys().copied().collect();
        let all = nodes.iter().flat_map(|a| nodes.iter().map(move |b| (*a, *b)));
        all.filter(|(a, b)| a < b && !self.cut.contains(&(*a, *b))).collect()
    }

    /// Connects two nodes if necessary, and notifies both.
    pub(super) fn link(&mut self, a: NodeId, b: NodeId) -> bool {
        let (incarnation_a, incarnation_b) = (self.up[&a].incarnation, self.up[&b].incarnation);
        if self.up[&a].linked.get(&b) == Some(&incarnation_b) && self.up[&b].linked.get(&a) == Some(&incarnation_a) {
            return false;
        }
        for (me, other, incarnation) in [(a, b, incarnation_b), (b, a, incarnation_a)] {
            let mine = self.up[&me].incarnation;
            let before = self.up.get_mut(&me).and_then(|peer| peer.linked.insert(other, incarnation));
            if before == Some(incarnation) {
                continue;
            }
            if let Some(before) = before {
                self.links.retain(|(from, to, _), _| (*from, *to) != (before, mine) && (*from, *to) != (mine, before));
                let why = EndReason::Restarted;
                self.step(me, vec![ErasedInput::Peer(PeerChange::Ended { incarnation: before, why })]);
            }
            for (lane, message) in self.up.get_mut(&me).and_then(|peer| peer.waiting.remove(&other)).unwrap_or_default()
            {
                self.links.entry((mine, incarnation, lane)).or_default().push_back(message);
            }
            let name = format!("n{}", other.0).into();
            self.step(me, vec![ErasedInput::Peer(PeerChange::Known { incarnation, role: self.role[&other], name })]);
        }
        true
    }

    pub(super) fn step(&mut self, node: NodeId, items: Vec<ErasedInput>) {
        let Some(peer) = self.up.get_mut(&node) else { return };
        let mut out = Effects::default();
        for item in items {
            peer.adapter.step(item, self.now, &mut out).expect("no fault");
        }
        match peer.adapter.flush(self.now, &mut out) {
            Ok(()) => {}
            Err(Fault::Excluded(_)) => {
                self.reborn.insert(node);
                self.up.remove(&node);
                return;
            }
            Err(fault) => panic!("{fault}"),
        }
        let incarnation = peer.incarnation;
        let mut consumed = 0;
        for effect in out.list {
            match effect {
                ComponentEffect::Send { to, lane, message } => self.send(incarnation, to, lane as u8, message),
                ComponentEffect::Deliver(_, batch) => {
                    consumed += batch.batch.run().len() as u64;
                    let history = self.history.get_mut(&incarnation).expect("was started");
                    for (index, body) in batch.batch.iter().enumerate() {
                        let id = MessageId { index: index as u32, ..batch.id };
                        history.delivered.push(id);
                        history.bodies.insert(id, body.to_vec());
                    }
                }
                ComponentEffect::Timer(id, at) => {
                    let timers = &mut self.up.get_mut(&node).expect("is up").timers;
                    match at {
                        Some(at) => timers.insert(id, at),
                        None => timers.remove(&id),
                    };
                }
                ComponentEffect::Progress(_, progress) => {
                    self.history.get_mut(&incarnation).expect("was started").progress = Some(progress);
                }
                ComponentEffect::Publish(event) => {
                    let history = self.history.get_mut(&incarnation).expect("was started");
                    history.gaps.extend(event.get::<Gap>());
                    history.gaps_after.resize(history.gaps.len(), history.delivered.len());
                    history.holding.extend(event.get::<AckStalled>());
                }
                _ => {}
            }
        }
        if consumed > 0 && self.up[&node].consumes {
            self.step(node, vec![ErasedInput::Consumed { channel: CHANNEL, bytes: consumed }]);
        }
    }

    fn send(&mut self, from: Incarnation, to: To, lane: u8, message: Bytes) {
        let nodes: Vec<NodeId> = match to {
            To::Incarnation(incarnation) => vec![incarnation.node],
            To::All => (0..self.voters).map(NodeId).filter(|node| *node != from.node).collect(),
        };
        let peer = self.up.get_mut(&from.node).expect("is up");
        for node in nodes {
            match (peer.linked.get(&node), to) {
                (Some(incarnation), To::All) => {
                    self.links.entry((from, *incarnation, lane)).or_default().push_back(message.clone());
                }
                (Some(incarnation), To::Incarnation(wanted)) if *incarnation == wanted => {
                    self.links.entry((from, *incarnation, lane)).or_default().push_back(message.clone());
                }
                (None, To::All) => peer.waiting.entry(node).or_default().push_back((lane, message.clone())),
                _ => {}
            }
        }
    }

    /// Returns the links on which a message can arrive now.
    fn ready(&self) -> Vec<(Incarnation, Incarnation, u8)> {
        let passes = |(from, to, _): &(Incarnation, Incarnation, u8)| {
            let (a, b) = (from.node.min(to.node), from.node.max(to.node));
            let receives = self.up.get(&to.node).is_some_and(|peer| peer.incarnation == *to);
            receives && !self.cut.contains(&(a, b)) && self.up[&to.node].linked.get(&from.node) == Some(from)
        };
        let busy = self.links.iter().filter(|(_, queue)| !queue.is_empty());
        busy.map(|(link, _)| *link)
            .filter(|(from, to, _)| !self.unheard.contains(&(from.node.0, to.node.0)))
            .filter(passes)
            .collect()
    }

    /// One arrival on a random link: a block of some messages.
    pub(super) fn arrive(&mut self) -> bool {
        let ready = self.ready();
        if ready.is_empty() {
            return false;
        }
        let link = ready[self.rng.usize(..ready.len())];
        let some = self.rng.usize(1..4);
        self.arrive_on(link, some);
        true
    }

    pub(super) fn arrive_on(&mut self, link: (Incarnation, Incarnation, u8), some: usize) {
        let queue = self.links.get_mut(&link).expect("a link");
        let mut block = Vec::new();
        let mut bytes = 0;
        for message in queue.drain(..some.min(queue.len())) {
            bytes += message.len() as u64;
            put_item(&mut block, |out| out.extend_from_slice(&message));
        }
        let (from, to, _) = link;
        self.step(to.node, vec![ErasedInput::Messages { from, block: Bytes::from(block) }]);
        if self.up.get(&from.node).is_some_and(|peer| peer.incarnation == from) {
            self.step(from.node, vec![ErasedInput::Credit { incarnation: to, bytes }]);
        }
    }

    pub(super) fn link_some(&mut self) -> bool {
        let unlinked: Vec<_> = self
            .pairs()
            .into_iter()
            .filter(|(a, b)| {
                let observer = |node: &NodeId| self.role[node] == PeerRole::Observer;
                !(observer(a) && observer(b))
                    && (self.up[a].linked.get(b) != Some(&self.up[b].incarnation)
                        || self.up[b].linked.get(a) != Some(&self.up[a].incarnation))
            })
            .collect();
        if unlinked.is_empty() {
            return false;
        }
        let (a, b) = unlinked[self.rng.usize(..unlinked.len())];
        self.link(a, b)
    }

    /// The next timer fires, if one is due within `within`.
    pub(super) fn tick(&mut self, within: Duration) -> bool {
        let all = self.up.iter().flat_map(|(node, peer)| peer.timers.iter().map(|(id, at)| (*at, *node, *id)));
        let Some((at, node, id)) = all.min() else { return false };
        if at > self.now + within {
            return false;
        }
        self.now = self.now.max(at);
        self.up.get_mut(&node).expect("is up").timers.remove(&id);
        self.step(node, vec![ErasedInput::Timer(id)]);
        true
    }

    /// Everything that can arrive, arrives; then timers within `within` fire.
    pub(super) fn run_for(&mut self, within: Duration) {
        let end = self.now + within;
        let mut steps = 0;
        loop {
            steps += 1;
            if steps > 60_000 {
                self.restless = true;
                return;
            }
            if self.rng.u8(..) < 20 && self.link_some() || self.arrive() || self.link_some() {
                continue;
            }
            if !self.tick(end.since(self.now)) {
                break;
            }
        }
        self.now = self.now.max(end);
    }

    /// Removes all partitions and runs until the cluster is idle.
    pub(super) fn heal(&mut self) {
        self.cut.clear();
        self.run_for(Duration::from_secs(60));
    }

    pub(super) fn links_between(&self, from: Incarnation, to: Incarnation) -> Vec<(Incarnation, Incarnation, u8)> {
        self.ready().into_iter().filter(|(a, b, _)| (*a, *b) == (from, to)).collect()
    }
}
