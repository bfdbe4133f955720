//! One end of a link: the protocol of the parent module for all lanes, and the sending and receiving half of each lane.

use super::super::chunked_queue::ChunkedQueue;
use super::frame::{BLOCK_BYTES_MAX, FrameHeader, FrameKind};
use super::{Config, LinkCounters, SessionKind};
use crate::base::id::{Incarnation, Kind};
use crate::base::time::Time;
use crate::component::{Lane, NotCompared};
use bytes::Bytes;
use std::collections::VecDeque;
use std::time::Duration;

/// Maximum number of queued probes. On overflow the oldest is dropped.
const PROBES_MAX: usize = 64;
/// Bytes that a lane may write before the next less urgent one has its turn:
/// control, data, bulk.
const TURN_BYTES: [usize; 3] = [512 << 10, 256 << 10, 64 << 10];
/// The lanes that are perfect links.
pub(super) const SEQUENCED: [Lane; 3] = [Lane::Control, Lane::Data, Lane::Bulk];
/// Doublings of the resend interval while nothing is acknowledged.
const BACKOFF_DOUBLINGS_MAX: u32 = 4;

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
    /// The bytes that each lane may still write in its turn. Not compared, because they only affect the order in which
    /// the lanes write.
    turns: NotCompared<[usize; 3]>,
    probes: VecDeque<(Kind, Bytes)>,
    /// Not compared, because the counters are only for monitoring.
    counters: NotCompared<LinkCounters>,
    /// A planted bug. It is checked only on rare paths, such as duplicates and restarts.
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

    /// Creates a link with a planted bug.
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

    /// Schedules a resend on each lane whose acknowledgement is overdue, unless sessions are lossless. Returns whether
    /// there is something to write.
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

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct QueuedBlock {
    component: Kind,
    block: Bytes,
}

/// The sending half of one lane. Keeps unacknowledged blocks and resends them in order (go-back-N).
///
/// `queue[0]` has the number `acked + 1`. The first `in_flight` blocks were written in this session.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct SendLane {
    queue: ChunkedQueue<QueuedBlock>,
    queued_bytes: usize,
    acked: u64,
    in_flight: usize,
    in_flight_bytes: usize,
    /// Greatest number ever written; no acknowledgement may exceed it.
    written: u64,
    resend_at: Option<Time>,
    /// Resends since the last acknowledgement, at most [`BACKOFF_DOUBLINGS_MAX`].
    silent_resends: u32,
}

impl SendLane {
    pub(super) fn push(&mut self, component: Kind, block: Bytes) {
        self.queued_bytes += block.len();
        self.queue.push_back(QueuedBlock { component, block });
    }

    pub(super) fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    fn unsent_bytes(&self) -> usize {
        self.queued_bytes - self.in_flight_bytes
    }

    fn resend_at(&self) -> Option<Time> {
        self.resend_at
    }

    /// Returns whether the next block fits into the window. An empty window admits a block of any size.
    fn sendable(&self, window_bytes: usize) -> bool {
        match self.queue.get(self.in_flight) {
            Some(next) => self.in_flight == 0 || self.in_flight_bytes + next.block.len() <= window_bytes,
            None => false,
        }
    }

    /// Marks the next block as in flight. Returns its number, its component, its bytes, and whether it is a resend.
    pub(super) fn next(&mut self, now: Time, resend_after: Duration) -> Option<(u64, Kind, Bytes, bool)> {
        let next = self.queue.get(self.in_flight)?;
        self.in_flight += 1;
        self.in_flight_bytes += next.block.len();
        let seq = self.acked + self.in_flight as u64;
        let again = seq <= self.written;
        self.written = self.written.max(seq);
        if self.resend_at.is_none() {
            self.resend_at = Some(now + self.patience(resend_after));
        }
        Some((seq, next.component, next.block.clone(), again))
    }

    /// Processes a cumulative acknowledgement and adds the freed bytes to `credits`, per component.
    /// Returns false if it acknowledges a block that was never sent.
    pub(super) fn acknowledged(
        &mut self,
        ack: u64,
        now: Time,
        resend_after: Duration,
        credits: &mut Vec<(Kind, u64)>,
    ) -> bool {
        if ack > self.written {
            return false;
        }
        if ack <= self.acked {
            return true;
        }
        while self.acked < ack {
            let Some(done) = self.queue.pop_front() else { break };
            self.acked += 1;
            let bytes = done.block.len();
            self.queued_bytes -= bytes;
            if self.in_flight > 0 {
                self.in_flight -= 1;
                self.in_flight_bytes -= bytes;
            }
            match credits.iter_mut().find(|(component, _)| *component == done.component) {
                Some((_, sum)) => *sum += bytes as u64,
                None => credits.push((done.component, bytes as u64)),
            }
        }
        self.silent_resends = 0;
        self.resend_at = (self.in_flight > 0).then(|| now + resend_after);
        true
    }

    /// Goes back to the first unacknowledged block if the resend timer has expired.
    pub(super) fn tick(&mut self, now: Time) -> bool {
        let due = self.resend_at.is_some_and(|at| at <= now);
        if due {
            self.silent_resends = (self.silent_resends + 1).min(BACKOFF_DOUBLINGS_MAX);
            self.go_back();
        }
        due
    }

    /// Schedules all unacknowledged blocks for resending.
    fn go_back(&mut self) {
        self.in_flight = 0;
        self.in_flight_bytes = 0;
        self.resend_at = None;
    }

    fn patience(&self, resend_after: Duration) -> Duration {
        resend_after * (1 << self.silent_resends)
    }
}

/// The result of receiving a frame.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Hash)]
pub enum FrameVerdict {
    /// The block is next in sequence and must be delivered to its component.
    Deliver,
    /// Received before.
    Duplicate,
    /// The frame carried only an acknowledgement.
    NoBlock,
    /// Earlier blocks are missing. The block is dropped and will be sent again.
    Early,
    /// The frame belongs to a session that has ended.
    Stale,
}

/// The receiving half of one lane: the next expected number and the pending acknowledgement.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct ReceiveLane {
    /// The number up to which everything was received.
    received: u64,
    unacked_bytes: usize,
    ack_due: Option<Time>,
}

impl ReceiveLane {
    pub(super) fn new() -> Self {
        ReceiveLane { received: 0, unacked_bytes: 0, ack_due: None }
    }

    fn ack_due(&self) -> Option<Time> {
        self.ack_due
    }

    /// Receives the block numbered `seq` and schedules an acknowledgement after `ack_after`. The acknowledgement
    /// is due immediately if `ack_bytes` have accumulated or the block is out of sequence.
    fn take(&mut self, seq: u64, bytes: usize, now: Time, ack_after: Duration, ack_bytes: usize) -> FrameVerdict {
        if seq != self.received + 1 {
            self.ack_due = Some(now);
            return if seq <= self.received { FrameVerdict::Duplicate } else { FrameVerdict::Early };
        }
        self.received = seq;
        self.unacked_bytes += bytes;
        if self.unacked_bytes >= ack_bytes {
            self.ack_due = Some(now);
        } else if self.ack_due.is_none() {
            self.ack_due = Some(now + ack_after);
        }
        FrameVerdict::Deliver
    }

    /// Returns the number to acknowledge and marks the acknowledgement as sent.
    fn acknowledge(&mut self) -> u64 {
        self.unacked_bytes = 0;
        self.ack_due = None;
        self.received
    }

    /// Repeats the acknowledgement in a new session, because the last one may have been lost.
    fn reopened(&mut self, now: Time) {
        self.ack_due = (self.received > 0).then_some(now);
    }
}
