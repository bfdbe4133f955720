//! The links of a world: opens and closes sessions, and carries frames between the two halves of the real link
//! protocol, with delay, loss, duplication and reordering.

use super::{NodeIndex, World};
use crate::base::id::{Incarnation, Kind};
use crate::base::time::Time;
use crate::base::trace;
use crate::component::{EndReason, ErasedInput, Lane, PeerChange};
use crate::protocol::link::{FrameHeader, FrameKind as Frame, FrameVerdict, Link, SessionKind};
use crate::sim::node::LinkHalf;
use crate::sim::queue::SimEvent;
use crate::sim::randomness::Source;
use crate::sim::trace::{FrameFate, SimTraceEvent};
use bytes::Bytes;
use std::time::Duration;

/// Maximum number of bytes that a writer takes from a link at once.
const WRITE_BYTES: usize = 1 << 18;
/// The same limit on a link with limited bandwidth. It is lower, so that urgent frames can overtake the others.
const THIN_WRITE_BYTES: usize = 1 << 14;

/// Returns the frame's id for the trace, or `None` for probes and frames without a block.
fn frame(header: &FrameHeader, peer: Incarnation) -> Option<trace::FrameId> {
    let lane = match header.lane {
        Lane::Probe => return None,
        Lane::Control => trace::TraceLane::Control,
        Lane::Data => trace::TraceLane::Data,
        Lane::Bulk => trace::TraceLane::Bulk,
    };
    let FrameHeader { seq: number, component, block_bytes: bytes, .. } = *header;
    (header.what == Frame::Block).then_some(trace::FrameId { peer, lane, number, component: component.0, bytes })
}

impl World {
    /// Limits what `from` can send to `to`, in bytes per second. Zero removes the limit; [`World::heal`] does not.
    /// Messages and streams share the link. As on TCP, a message that is only slow is never sent again.
    pub fn set_bandwidth(&mut self, from: NodeIndex, to: NodeIndex, bytes_per_second: u64) {
        self.network.bandwidth_mut(from.0, to.0).limit(bytes_per_second);
    }

    /// Returns the bytes of all messages and streams that `from` has sent to `to`, with their headers and copies.
    pub fn bytes_sent(&self, from: NodeIndex, to: NodeIndex) -> u64 {
        self.network.bandwidth(from.0, to.0).bytes()
    }

    /// Returns whether two nodes may connect. Voters and joining nodes connect to each other; an observer connects only
    /// to its sync source.
    pub(super) fn linkable(&self, a: usize, b: usize) -> bool {
        let (one, other) = (&self.nodes[a], &self.nodes[b]);
        a != b
            && ((one.voter || one.joiner) && (other.voter || other.joiner)
                || one.sync_source == Some(b)
                || other.sync_source == Some(a))
    }

    pub(super) fn new_links(&self, node: usize) -> Vec<Option<LinkHalf>> {
        (0..self.nodes.len()).map(|peer| self.linkable(node, peer).then(|| self.new_link_half())).collect()
    }

    /// Creates a running node's half of the link to a new peer.
    pub(super) fn add_link(&mut self, node: usize, peer: usize) {
        if self.nodes[node].up && self.nodes[node].links[peer].is_none() {
            self.nodes[node].links[peer] = Some(self.new_link_half());
        }
    }

    fn link_delay(&mut self, from: usize, to: usize, micros: std::ops::RangeInclusive<u64>) -> Duration {
        Duration::from_micros(self.random.of(Source::Link(from, to)).u64(micros))
    }

    fn new_link_half(&self) -> LinkHalf {
        let config = self.network.link_config;
        let link = Link::new(config);
        #[cfg(feature = "lab")]
        let link = self.network.planted.link.map_or(link, |bug| Link::mutant(config, bug));
        LinkHalf { link, transmitting: false, tick_at: None }
    }

    /// Schedules a connection attempt if the nodes can reach each other. Code that removes an obstacle, such as a
    /// partition, must call this again.
    pub(super) fn connect(&mut self, a: usize, b: usize) {
        if !self.connectable(a, b) {
            return;
        }
        let pair = self.network.pair(a, b);
        if pair.session.is_none() && !pair.connecting {
            pair.connecting = true;
            let delay = self.link_delay(a, b, 300..=3000);
            self.queue.plan(self.now + delay, SimEvent::Connect { a: a as u16, b: b as u16 });
        }
    }

    pub(super) fn connect_all(&mut self, node: usize) {
        for peer in 0..self.nodes.len() {
            self.connect(node, peer);
        }
    }

    fn connectable(&mut self, a: usize, b: usize) -> bool {
        let alive = |at: usize| self.nodes[at].up && !self.nodes[at].paused;
        alive(a) && alive(b) && self.linkable(a, b) && self.network.passes(a, b) && self.network.passes(b, a)
    }

    /// Completes the handshake: one side opens now, the other a little later.
    pub(super) fn connected(&mut self, a: usize, b: usize) {
        self.network.pair(a, b).connecting = false;
        if !self.connectable(a, b) || self.network.pair(a, b).session.is_some() {
            return;
        }
        self.network.epoch += 1;
        let epoch = self.network.epoch;
        self.network.pair(a, b).session = Some(epoch);
        let (first, second) = if self.random.of(Source::Link(a, b)).bool() { (a, b) } else { (b, a) };
        self.open(first, self.nodes[first].run, second, self.nodes[second].run, epoch);
        if self.network.pair(a, b).session == Some(epoch) {
            let delay = self.link_delay(a, b, 20..=2000);
            let (run, peer_run) = (self.nodes[second].run, self.nodes[first].run);
            let open = SimEvent::Open { at: second as u16, run, peer: first as u16, peer_run, epoch };
            self.queue.plan(self.now + delay, open);
        }
    }

    /// Opens one side of a session. If this side knows the peer's incarnation as ended, the peer restarts instead.
    pub(super) fn open(&mut self, at: usize, run: u32, peer: usize, peer_run: u32, epoch: u64) {
        let peer_incarnation = match &self.nodes[peer] {
            node if node.run == peer_run && node.up => node.incarnation(),
            _ => return,
        };
        let now = self.nodes[at].clock(self.now);
        let node = &mut self.nodes[at];
        if !node.up || node.run != run || self.network.pair(at, peer).session != Some(epoch) {
            return;
        }
        let refused = node.refused.get(&peer_incarnation.node).is_some_and(|last| *last >= peer_incarnation.number.0);
        let Some(half) = node.links[peer].as_mut() else { return };
        let opened = if refused {
            SessionKind::Superseded { by: peer_incarnation }
        } else {
            half.link.session(now, peer_incarnation, epoch)
        };
        match opened {
            SessionKind::Superseded { by } => {
                self.count("refused as outlived");
                self.drop_session(at, peer);
                self.supersede(peer, by.number.0 + 1);
                return;
            }
            SessionKind::Resumed => self.count("reconnects"),
            SessionKind::First => self.peer_joined(at, peer, peer_incarnation),
            SessionKind::NodeRestarted { old } => {
                self.peer_changed(at, PeerChange::Ended { incarnation: old, why: EndReason::Restarted });
                self.peer_joined(at, peer, peer_incarnation);
            }
        }
        self.peer_changed(at, PeerChange::Connected(peer_incarnation));
        self.nodes[at].heard.insert(peer_incarnation, now);
        self.schedule_link(at, peer);
    }

    fn peer_joined(&mut self, at: usize, peer: usize, incarnation: Incarnation) {
        let role = self.nodes[peer].role();
        let name = self.nodes[peer].name.clone();
        self.peer_changed(at, PeerChange::Known { incarnation, role, name });
    }

    /// Reports a peer change to every component of node `at`.
    pub(super) fn peer_changed(&mut self, at: usize, change: PeerChange) {
        if self.nodes[at].members.is_redundant(&change) {
            return;
        }
        self.nodes[at].members.apply(&change);
        let me = self.nodes[at].incarnation();
        match change {
            PeerChange::Known { incarnation, .. } => self.trace.push(self.now, me, SimTraceEvent::Joined(incarnation)),
            PeerChange::Connected(_) | PeerChange::Disconnected(_) => {}
            PeerChange::Ended { incarnation, why } => {
                self.nodes[at].heard.remove(&incarnation);
                self.reset_streams(at, incarnation.node, "the peer's incarnation has ended");
                self.trace.push(self.now, me, SimTraceEvent::Ended(incarnation, why));
            }
        }
        for cell in 0..self.nodes[at].cells.len() {
            self.enqueue(at, cell, ErasedInput::Peer(change.clone()));
        }
    }

    /// Ends a session. Each side notices this after its own random delay and then reconnects.
    pub(super) fn drop_session(&mut self, a: usize, b: usize) {
        let Some(epoch) = self.network.pair(a, b).session.take() else { return };
        for (at, peer) in [(a, b), (b, a)] {
            let delay = match self.random.of(Source::Link(at, peer)).u32(0..4) {
                0 => self.link_delay(at, peer, 0..=300_000),
                _ => self.link_delay(at, peer, 0..=2000),
            };
            let close = SimEvent::Close { at: at as u16, run: self.nodes[at].run, peer: peer as u16, epoch };
            self.queue.plan(self.now + delay, close);
        }
    }

    /// Closes a session on node `at` and tries to reconnect.
    pub(super) fn closed(&mut self, at: usize, peer: usize, epoch: u64) {
        let id = self.nodes[peer].id;
        if let Some(half) = self.nodes[at].links[peer].as_mut()
            && half.link.epoch() == Some(epoch)
        {
            half.link.closed(epoch);
            if let Some(incarnation) = half.link.peer() {
                self.peer_changed(at, PeerChange::Disconnected(incarnation));
            }
            self.reset_streams(at, id, "the session was cut");
        }
        self.connect(at, peer);
    }

    /// Schedules the transmission of a link's pending frames, and a tick at the link's next deadline.
    pub(super) fn schedule_link(&mut self, from: usize, to: usize) {
        let now = self.nodes[from].clock(self.now);
        let (run, skew) = (self.nodes[from].run, self.nodes[from].skew);
        let Some(half) = self.nodes[from].links[to].as_mut() else { return };
        half.link.set_lossless(self.network.is_only_slow(from, to));
        let is_free_at = self.network.bandwidth(from, to).frames_end();
        let (from, to) = (from as u16, to as u16);
        let ready = half.link.tick(now);
        if !half.transmitting && ready {
            half.transmitting = true;
            let delay = self.random.of(Source::Link(from.into(), to.into())).u64(1000..60_000);
            self.queue.plan(Time(self.now.0 + delay).max(is_free_at), SimEvent::Transmit { from, to, run });
        }
        if let Some(deadline) = half.link.deadline().filter(|deadline| *deadline > now) {
            let at = Time(deadline.0.saturating_sub(skew));
            if half.tick_at.is_none_or(|planned| planned > at) {
                half.tick_at = Some(at);
                self.queue.plan(at, SimEvent::Tick { from, to, run });
            }
        }
    }

    pub(super) fn tick(&mut self, from: usize, to: usize) {
        if let Some(half) = self.nodes[from].links[to].as_mut()
            && half.tick_at.is_some_and(|at| at <= self.now)
        {
            half.tick_at = None;
        }
        self.schedule_link(from, to);
    }

    /// Sends a link's pending frames and applies the network faults.
    pub(super) fn transmit(&mut self, from: usize, to: usize) {
        let now = self.nodes[from].clock(self.now);
        let incarnation = self.nodes[from].incarnation();
        let Some(half) = self.nodes[from].links[to].as_mut() else { return };
        half.transmitting = false;
        let (Some(epoch), peer) = (half.link.epoch(), half.link.peer()) else { return };
        let World { network, queue, faults, counts, trace, random, now: sent_at, .. } = self;
        let rng = random.of(Source::Link(from, to));
        let passes = network.passes(from, to);
        let mut count = |what| *counts.entry(what).or_insert(0) += 1;
        let budget = if network.bandwidth(from, to).is_limited() { THIN_WRITE_BYTES } else { WRITE_BYTES };
        let was_only_slow = network.is_only_slow(from, to);
        half.link.transmit(now, budget, &mut |header: &FrameHeader, block: &Bytes| {
            count("frames");
            let frame = peer.and_then(|peer| frame(header, peer));
            let mut pass = |how| frame.into_iter().for_each(|frame| trace.pass(*sent_at, incarnation, how, frame));
            pass(FrameFate::Sent);
            let left_at = network.bandwidth_mut(from, to).send_frame(FrameHeader::BYTES + block.len(), *sent_at);
            if !passes {
                network.pair(from, to).has_lost = true;
                pass(FrameFate::Lost);
                return count("frames lost in partitions");
            }
            if faults.loss > 0.0 && rng.f64() < faults.loss {
                network.pair(from, to).has_lost = true;
                pass(FrameFate::Lost);
                return count("frames lost");
            }
            let twice = faults.duplication > 0.0 && rng.f64() < faults.duplication;
            for copy in 0..=usize::from(twice) {
                let range = faults.delay.0.as_nanos() as u64..=faults.delay.1.as_nanos() as u64;
                let mut at = Time(left_at.0 + rng.u64(range));
                let reordered = faults.reordering > 0.0 && rng.f64() < faults.reordering;
                if copy == 1 {
                    count("frames duplicated");
                } else if reordered {
                    count("frames reordered");
                    network.pair(from, to).has_lost = true;
                    at = at + faults.delay.1;
                } else {
                    let path = network.path(from, to);
                    at = at.max(Time(path.arrives_at.0 + 1));
                    path.arrives_at = at;
                }
                let frame =
                    SimEvent::Frame { from: from as u16, to: to as u16, epoch, header: *header, block: block.clone() };
                queue.plan(at, frame);
            }
        });
        self.schedule_link(from, to);
        // The lost frame may have been an acknowledgement, so the other side needs its timer again.
        if was_only_slow && !self.network.is_only_slow(from, to) && self.nodes[to].up {
            self.schedule_link(to, from);
        }
    }

    /// A frame arrives.
    pub(super) fn receive(&mut self, from: usize, at: usize, epoch: u64, header: &FrameHeader, block: Bytes) {
        let node = &mut self.nodes[at];
        let now = node.clock(self.now);
        let Some(half) = node.links.get_mut(from).and_then(Option::as_mut) else { return };
        let Some(peer) = half.link.peer() else { return self.lose_early_frame(from, at) };
        if header.what == Frame::Leave {
            if half.link.epoch() == Some(epoch) {
                self.forget_peer(at, peer, EndReason::Left);
            }
            return;
        }
        let mut credits: Vec<(Kind, u64)> = Vec::new();
        let accept = half.link.receive(epoch, header, now, &mut credits);
        // A frame can arrive before this side has opened the session.
        if accept == FrameVerdict::Stale && self.network.session(from, at) == Some(epoch) {
            self.lose_early_frame(from, at);
        }
        let node = &mut self.nodes[at];
        if accept == FrameVerdict::Deliver {
            node.heard.insert(peer, now);
            let me = node.incarnation();
            frame(header, peer).into_iter().for_each(|frame| self.trace.pass(self.now, me, FrameFate::Arrived, frame));
            let node = &self.nodes[at];
            match node.cell(header.component) {
                Some(cell) => self.enqueue(at, cell, ErasedInput::Messages { from: peer, block }),
                None => self.count("blocks for no component"),
            }
        } else if planted!(self.network.planted.acks_heard) {
            node.heard.insert(peer, now);
        }
        for (component, bytes) in credits {
            if let Some(cell) = self.nodes[at].cell(component)
                && self.nodes[at].cells[cell].wants_credit
            {
                self.enqueue(at, cell, ErasedInput::Credit { incarnation: peer, bytes });
            }
        }
        if self.network.pair(from, at).has_lost && self.owes_nothing(from, at) && self.owes_nothing(at, from) {
            self.network.pair(from, at).has_lost = false;
        }
        if header.lane != Lane::Probe || !self.nodes[at].up {
            self.schedule_link(at, from);
        }
    }

    fn owes_nothing(&self, from: usize, to: usize) -> bool {
        let half = self.nodes[from].links.get(to).and_then(Option::as_ref);
        half.is_some_and(|half| Lane::ALL.iter().all(|lane| half.link.queued_bytes(*lane) == 0))
    }

    fn lose_early_frame(&mut self, from: usize, at: usize) {
        let was_only_slow = self.network.is_only_slow(from, at);
        self.network.pair(from, at).has_lost = true;
        if was_only_slow && self.nodes[from].up {
            self.schedule_link(from, at);
        }
    }

    /// Ends a peer's incarnation on node `at`, because the peer was excluded or has left.
    pub(super) fn forget_peer(&mut self, at: usize, incarnation: Incarnation, why: EndReason) {
        let node = &mut self.nodes[at];
        let last = node.refused.entry(incarnation.node).or_insert(0);
        if *last >= incarnation.number.0 || incarnation == Incarnation::new(node.id, node.incarnation_number) {
            return;
        }
        *last = incarnation.number.0;
        let peer = self.index_of(incarnation.node);
        let half = peer.and_then(|peer| self.nodes[at].links[peer].as_mut());
        if let Some(half) = half {
            match half.link.peer() {
                Some(known) if known > incarnation => return,
                Some(known) if known == incarnation => half.link.end(),
                _ => {}
            }
        }
        self.peer_changed(at, PeerChange::Ended { incarnation, why });
        if let Some(peer) = peer
            && self.nodes[peer].incarnation() == incarnation
            && self.network.session(at, peer).is_some()
        {
            self.drop_session(at, peer);
        }
    }
}
