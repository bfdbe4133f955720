//! One side of a link. Implements the protocol of the parent module for all lanes.

use super::frame::{BLOCK_BYTES_MAX, FrameHeader, FrameKind};
use super::incoming::{FrameVerdict, ReceiveLane};
use super::outgoing::SendLane;
use super::{Config, LinkCounters, SessionKind};
use crate::base::id::{Incarnation, Kind};
use crate::base::time::Time;
use crate::component::{Lane, NotCompared};
use bytes::Bytes;
use std::collections::VecDeque;

/// Maximum number of queued probes. On overflow the oldest is dropped.
const PROBES_MAX: usize = 64;
/// Bytes that a lane may write before the next less urgent one has its turn:
/// control, data, bulk.
const TURN_BYTES: [usize; 3] = [512 << 10, 256 << 10, 64 << 10];
/// The lanes that are perfect links.
pub(super) const SEQUENCED: [Lane; 3] = [Lane::Control, Lane::Data, Lane::Bulk];

/// This side's half of the link to one peer node.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Link {
    config: Config,
    peer: Option<Incarnation>,
    epoch: Option<u64>,
    /// Whether the peer's incarnation was ended. Pushed blocks are then dropped until a newer incarnation connects.
    ended: bool,
    is_lossless: bool,
    outgoing: [SendLane; 3],
    incoming: [ReceiveLane; 3],
    /// Not compared, because it only affects the order in which the lanes write.
    turns: NotCompared<[usize; 3]>,
    probes: VecDeque<(Kind, Bytes)>,
    /// Not compared, because the counters are only for monitoring.
    counters: NotCompared<LinkCounters>,
    /// Looked at only where something is not as it usually is.
    #[cfg(feature = "lab")]
    mutant: Option<super::Mutant>,
}

impl Link {
    /// Creates a link to a peer that has not connected yet.
    pub fn new(config: Config) -> Self {
        Link {
            config,
            peer: None,
            epoch: None,
            ended: false,
            is_lossless: false,
            outgoing: Default::default(),
            incoming: std::array::from_fn(|_| ReceiveLane::new()),
            turns: NotCompared(TURN_BYTES),
            probes: VecDeque::new(),
            counters: NotCompared::default(),
            #[cfg(feature = "lab")]
            mutant: None,
        }
    }

    /// The same with a planted bug.
    #[cfg(feature = "lab")]
    pub fn mutant(config: Config, mutant: super::Mutant) -> Self {
        Link { mutant: Some(mutant), ..Link::new(config) }
    }

    /// Declares whether a session delivers all frames in their order for as long as it lasts, as TCP does. Blocks are then
    /// sent again only in the next session: a late acknowledgement proves a slow link, and copies would make it slower.
    pub fn set_lossless(&mut self, is_lossless: bool) {
        self.is_lossless = is_lossless;
    }

    /// Returns the peer's incarnation; `None` before the first session.
    pub fn peer(&self) -> Option<Incarnation> {
        self.peer
    }

    /// Returns whether the peer's incarnation was ended.
    pub fn ended(&self) -> bool {
        self.ended
    }

    /// Returns the number of the current session, if any.
    pub fn epoch(&self) -> Option<u64> {
        self.epoch
    }

    /// Returns the link's counters.
    pub fn counters(&self) -> LinkCounters {
        *self.counters
    }

    /// Bytes pushed on a lane and not acknowledged.
    pub fn queued_bytes(&self, lane: Lane) -> usize {
        match sequenced(lane) {
            Some(at) => self.outgoing[at].queued_bytes(),
            None => self.probes.iter().map(|(_, block)| block.len()).sum(),
        }
    }

    /// Bytes that wait to be written in this session, on all lanes.
    pub fn unsent_bytes(&self) -> usize {
        self.outgoing.iter().map(SendLane::unsent_bytes).sum::<usize>() + self.queued_bytes(Lane::Probe)
    }

    /// Starts a session with `peer`, replacing any earlier session.
    /// Epochs are this side's own numbers for sessions and must rise.
    pub fn session(&mut self, now: Time, peer: Incarnation, epoch: u64) -> SessionKind {
        let opened = match self.peer {
            None => SessionKind::First,
            Some(old) if old == peer && !self.ended => SessionKind::Resumed,
            Some(old) if old.node == peer.node && self.ended && old.number < peer.number => SessionKind::First,
            Some(old) if old == peer => return SessionKind::Superseded { by: old },
            Some(old) if old.node == peer.node && old.number > peer.number => {
                return SessionKind::Superseded { by: old };
            }
            Some(old) => SessionKind::NodeRestarted { old },
        };
        if matches!(opened, SessionKind::NodeRestarted { .. }) && !planted!(self.mutant, IncarnationForgotten) {
            self.forget();
        }
        self.ended = false;
        self.peer = Some(peer);
        self.epoch = Some(epoch);
        self.probes.clear();
        for lane in &mut self.outgoing {
            lane.go_back();
        }
        for lane in &mut self.incoming {
            lane.reopened(now);
        }
        opened
    }

    /// Ends the session `epoch`, unless a newer session has replaced it.
    pub fn closed(&mut self, epoch: u64) {
        if self.epoch == Some(epoch) {
            self.epoch = None;
            self.probes.clear();
            for lane in &mut self.outgoing {
                lane.go_back();
            }
        }
    }

    /// Ends the peer's incarnation. Drops the queued blocks and all further pushes, until a newer incarnation
    /// starts a session of kind [`SessionKind::First`]. Has no effect before the first session.
    pub fn end(&mut self) {
        if self.peer.is_some() {
            self.ended = true;
            self.epoch = None;
            self.probes.clear();
            self.forget();
        }
    }

    /// Queues a block of at most [`BLOCK_BYTES_MAX`] bytes. Probes are dropped
    /// while there is no session, and the oldest when there are too many.
    pub fn push(&mut self, lane: Lane, component: Kind, block: Bytes) {
        debug_assert!(block.len() <= BLOCK_BYTES_MAX, "refused at the user's call");
        if let Some(at) = sequenced(lane) {
            if !self.ended {
                self.outgoing[at].push(component, block);
            }
            return;
        }
        if self.epoch.is_none() {
            self.counters.probes_dropped += 1;
            return;
        }
        if self.probes.len() == PROBES_MAX {
            self.probes.pop_front();
            self.counters.probes_dropped += 1;
        }
        self.probes.push_back((component, block));
    }

    /// Whether [`Link::transmit`] would write anything now.
    pub fn ready(&self, now: Time) -> bool {
        self.epoch.is_some()
            && (!self.probes.is_empty()
                || self.outgoing.iter().any(|lane| lane.sendable(self.config.window_bytes))
                || self.incoming.iter().any(|lane| lane.ack_due().is_some_and(|at| at <= now)))
    }

    /// Hands the frames that are to be written now to `write`, until about
    /// `budget_bytes` are reached (a frame is never cut). Urgent lanes come
    /// first, but none is starved. Returns the bytes, headers included.
    pub fn transmit(&mut self, now: Time, budget_bytes: usize, write: &mut dyn FnMut(&FrameHeader, &Bytes)) -> usize {
        let mut written = 0;
        if self.epoch.is_none() {
            return 0;
        }
        let mut emit = |header: FrameHeader, block: &Bytes| {
            write(&header, block);
            FrameHeader::BYTES + block.len()
        };
        while written < budget_bytes
            && let Some((component, block)) = self.probes.pop_front()
        {
            let block_bytes = block.len() as u32;
            let header =
                FrameHeader { what: FrameKind::Block, lane: Lane::Probe, seq: 0, ack: 0, component, block_bytes };
            written += emit(header, &block);
        }
        while written < budget_bytes
            && let Some(at) = self.turn()
        {
            let Some((seq, component, block, again)) = self.outgoing[at].next(now, self.config.resend_after) else {
                break;
            };
            self.counters.resent += u64::from(again);
            self.turns[at] = self.turns[at].saturating_sub(block.len() + FrameHeader::BYTES);
            let ack = self.incoming[at].acknowledge();
            let block_bytes = block.len() as u32;
            let header = FrameHeader { what: FrameKind::Block, lane: SEQUENCED[at], seq, ack, component, block_bytes };
            written += emit(header, &block);
        }
        for (at, lane) in self.incoming.iter_mut().enumerate() {
            if lane.ack_due().is_some_and(|due| due <= now) {
                written += emit(FrameHeader::ack(SEQUENCED[at], lane.acknowledge()), &Bytes::new());
            }
        }
        written
    }

    /// Processes a frame of session `epoch`. Adds the acknowledged bytes to `credits`, per component.
    /// The driver must handle `Leave` frames itself.
    pub fn receive(
        &mut self,
        epoch: u64,
        header: &FrameHeader,
        now: Time,
        credits: &mut Vec<(Kind, u64)>,
    ) -> FrameVerdict {
        if self.epoch != Some(epoch) && !(planted!(self.mutant, EarlierIncarnationHeard) && self.epoch.is_some()) {
            self.counters.stale += 1;
            return FrameVerdict::Stale;
        }
        let Some(at) = sequenced(header.lane) else {
            return if header.what == FrameKind::Block { FrameVerdict::Deliver } else { FrameVerdict::NoBlock };
        };
        if !self.outgoing[at].acknowledged(header.ack, now, self.config.resend_after, credits) {
            self.counters.impossible_acks += 1;
        }
        if header.what != FrameKind::Block {
            return FrameVerdict::NoBlock;
        }
        let ack_bytes = self.config.window_bytes / 8;
        let accept =
            self.incoming[at].take(header.seq, header.block_bytes as usize, now, self.config.ack_after, ack_bytes);
        match accept {
            FrameVerdict::Duplicate if planted!(self.mutant, DedupeDropped) => return FrameVerdict::Deliver,
            FrameVerdict::Early if planted!(self.mutant, EarlyTaken) => return FrameVerdict::Deliver,
            FrameVerdict::Duplicate => self.counters.duplicates += 1,
            FrameVerdict::Early => self.counters.early += 1,
            FrameVerdict::Deliver | FrameVerdict::NoBlock | FrameVerdict::Stale => {}
        }
        accept
    }

    /// Returns when the next acknowledgement or resend is due. Call [`Link::tick`] and [`Link::transmit`] then.
    pub fn deadline(&self) -> Option<Time> {
        self.epoch?;
        let acks = self.incoming.iter().filter_map(ReceiveLane::ack_due);
        acks.chain(self.outgoing.iter().filter_map(SendLane::resend_at).filter(|_| !self.is_lossless)).min()
    }

    /// Lets time pass: lanes that were not acknowledged in time go back to
    /// their first unacknowledged block. True if there is something to write.
    pub fn tick(&mut self, now: Time) -> bool {
        if self.epoch.is_none() {
            return false;
        }
        for lane in self.outgoing.iter_mut().filter(|_| !self.is_lossless) {
            lane.tick(now);
        }
        self.ready(now)
    }

    /// Drops the queues and restarts the numbering at 1 in both directions.
    fn forget(&mut self) {
        self.outgoing = Default::default();
        self.incoming = std::array::from_fn(|_| ReceiveLane::new());
    }

    /// The most urgent lane that may write and has not used up its turn.
    fn turn(&mut self) -> Option<usize> {
        let sendable: [bool; 3] = std::array::from_fn(|at| self.outgoing[at].sendable(self.config.window_bytes));
        if let Some(at) = (0..3).find(|at| sendable[*at] && self.turns[*at] > 0) {
            return Some(at);
        }
        *self.turns = TURN_BYTES;
        (0..3).find(|at| sendable[*at])
    }
}

/// Returns the index of a lane in `SEQUENCED`.
fn sequenced(lane: Lane) -> Option<usize> {
    (lane as usize).checked_sub(1)
}
