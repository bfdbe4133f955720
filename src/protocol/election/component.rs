//! The election component. It tracks the peers and the leader, runs the Bully algorithm when no node leads, and makes
//! the winner's epoch durable: in the [`EpochFile`], or in the replicated map.

use super::config::{Config, ElectionMode, RankBy};
use super::eligibility::Eligibility;
use super::epoch::{Epoch, NUMBER_MAX};
use super::epoch_file::{EpochFile, FileOutcome};
use super::leader::{ElectionRank, LeaderElected, LeaderLost, LeaderView};
#[cfg(feature = "replicated_log")]
use super::leader_key::{FOREIGN, KEY, LeaderKey, MapAnswer};
use super::message::{ActiveTasks, ElectionStatus, Message, ReadElectionStatus};
use super::rank::{Candidate, FrozenScore, Rank};
use super::score;
use crate::base::error::{CallError, Fault};
#[cfg(feature = "replicated_log")]
use crate::base::event::AnyEvent;
use crate::base::event::EventType;
use crate::base::id::{Incarnation, NodeId};
use crate::base::time::Time;
use crate::component::{
    Answers, Call, Context, DiskDone, Input, Inspection, Lane, LoadSample, Manifest, Members, ModelState, NetComponent,
    NotCompared, PeerChange, PeerRole, Reply, RestartPolicy, RunMode, To, Token,
};
use crate::protocol::failure_detector::Suspicion;
#[cfg(feature = "replicated_log")]
use crate::protocol::replicated_log::{LogLeader, LogMembers, ReplicaDisabled};
#[cfg(feature = "replicated_log")]
use crate::protocol::replicated_map::{KeyValue, MapChanges, ReadResult, TxnOutcome};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The component's name.
pub const NAME: &str = "election";

/// The component's timers.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    /// Starts an election on this node.
    Begin,
    /// Ends the wait for an answer, or for a better node to become the leader.
    Decide,
    /// The leader repeats its announcement.
    Beacon,
    /// The leader's lease ends.
    Lease,
    /// Reads the epoch file or the leader key again: to retry after a failure, or to renew the leader's lease.
    Again,
    /// The log has been without a leader for too long.
    CutOff,
}

type Cx<'a, 'b> = &'a mut Context<'b, Election>;

/// A leader, its epoch, and the time at which this node began to follow it.
#[derive(Copy, Clone, PartialEq, Eq, Hash, Debug)]
struct Leadership {
    epoch: Epoch,
    incarnation: Incarnation,
    since: Time,
    /// The leader has said that it cannot work.
    has_resigned: bool,
    /// Whether this leadership is void although no successor is followed yet. Safe mode: a program has deleted or
    /// overwritten the key that named this leader. Textbook mode: another node leads in a higher epoch, but this node
    /// has failed to write that epoch to its disk.
    is_revoked: bool,
}

/// Counters for `inspect`.
#[derive(Copy, Clone, Default, Debug)]
struct ElectionCounts {
    elections: u64,
    led: u64,
    refused: u64,
    junk: u64,
}

/// The election of a node: see [the module](super).
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Election {
    config: Config,
    me: Incarnation,
    name: Arc<str>,
    /// Whether this node is a configured voter.
    voter: bool,
    eligibility: Eligibility,
    /// The leadership with the highest known epoch. The epoch is durable if the mode requires that.
    known: Option<Leadership>,
    /// The leader's name, from [`LeaderElected`] until [`LeaderLost`] is published.
    announced: Option<Arc<str>>,
    phase: ElectionPhase,
    frozen: FrozenScore,
    /// Elections in a row that brought no leader.
    failed_elections: u32,
    score: Option<u16>,
    /// The last load sample. State comparisons use the derived `score` instead.
    sample: NotCompared<Option<LoadSample>>,
    active_tasks: u32,
    /// Since when this node is better than the leader. `challenged` is the time of its last challenge.
    advantage: Option<Time>,
    challenged: Option<Time>,
    epoch_file: EpochFile,
    #[cfg(feature = "replicated_log")]
    leader_key: LeaderKey,
    /// Statistics only.
    counts: NotCompared<ElectionCounts>,
    /// Written here and read by threads of the user: no step of the election depends on it.
    view: NotCompared<LeaderView>,
}

impl Election {
    /// An election with these settings.
    pub fn new(config: Config) -> Self {
        Election {
            config,
            me: Incarnation::new(NodeId(0), 0),
            name: "".into(),
            voter: false,
            eligibility: Eligibility::default(),
            known: None,
            announced: None,
            phase: ElectionPhase::Resting,
            frozen: FrozenScore::default(),
            failed_elections: 0,
            score: None,
            sample: NotCompared(None),
            active_tasks: 0,
            advantage: None,
            challenged: None,
            epoch_file: EpochFile::default(),
            #[cfg(feature = "replicated_log")]
            leader_key: LeaderKey::default(),
            counts: NotCompared(ElectionCounts::default()),
            view: NotCompared(LeaderView::default()),
        }
    }

    /// Makes the election keep `view` up to date, so that the program's threads can read the present leader.
    #[must_use]
    pub fn shown_in(self, view: LeaderView) -> Self {
        Election { view: NotCompared(view), ..self }
    }

    fn is_safe(&self) -> bool {
        self.config.mode == ElectionMode::Safe && cfg!(feature = "replicated_log")
    }

    /// Returns whether this node has the state that it needs to take part in elections.
    fn is_ready(&self) -> bool {
        #[cfg(feature = "replicated_log")]
        if self.is_safe() {
            return self.leader_key.is_ready();
        }
        self.epoch_file.is_ready()
    }

    /// Returns whether this node may be a candidate now.
    fn may_stand(&self) -> bool {
        self.eligibility.may_stand(self.voter)
    }

    /// Whether this incarnation leads now.
    fn leads(&self, now: Time) -> bool {
        self.known.is_some_and(|known| known.incarnation == self.me && !known.is_revoked) && self.lease_lasts(now)
    }

    fn lease_lasts(&self, now: Time) -> bool {
        #[cfg(feature = "replicated_log")]
        if self.is_safe() {
            return self.leader_key.lease_lasts(now);
        }
        let _ = now;
        true
    }

    /// Returns whether the known leader is this node, or a connected peer that can work and is not suspected.
    fn has_leader(&self, members: &Members) -> bool {
        self.known.filter(|known| !known.is_revoked).is_some_and(|known| {
            let is_able = !known.has_resigned && !self.eligibility.is_outside(known.incarnation.node);
            known.incarnation == self.me
                || is_able && members.current(known.incarnation).is_some_and(|peer| !peer.suspected)
        })
    }

    /// Follows the leader of a higher epoch, which is stored durably.
    fn follow(&mut self, epoch: Epoch, incarnation: Incarnation, cx: Cx<'_, '_>) {
        let next = Leadership { epoch, incarnation, since: cx.now(), has_resigned: false, is_revoked: false };
        let was_leader = self.known.is_some_and(|known| known.incarnation == self.me);
        // `LeaderElected` implies that the former leader is gone. But a follower publishes it only once it can reach
        // the new leader. Until then, and on the former leader itself, `LeaderLost` must say so.
        if let Some((former, name)) = self.known.replace(next).zip(self.announced.take())
            && former.incarnation != incarnation
            && (former.incarnation == self.me || !self.has_leader(cx.members()))
        {
            cx.publish(LeaderLost { epoch: former.epoch, leader: former.incarnation, name });
        }
        self.advantage = None;
        self.end_election(cx);
        if incarnation == self.me {
            self.counts.led += 1;
            self.announce_to_all(Lane::Control, cx);
            cx.set_timer(Timer::Beacon, self.config.repeat());
        } else {
            cx.cancel_timer(&Timer::Beacon);
            // This node was the leader, and cannot reach its successor. The successor has reached a majority, so
            // perhaps only the link between the two is cut. If this node stood again at once, the two would replace
            // each other for ever. If the successor really fails, the nodes that can see it start an election.
            if was_leader && self.is_safe() && !self.has_leader(cx.members()) {
                cx.set_timer(Timer::Begin, self.config.tenure.max(self.config.timeout));
            }
        }
        self.review(cx);
    }

    /// Ends the election on this node.
    fn end_election(&mut self, cx: Cx<'_, '_>) {
        self.phase = ElectionPhase::Resting;
        self.failed_elections = 0;
        cx.cancel_timer(&Timer::Begin);
        cx.cancel_timer(&Timer::Decide);
    }

    /// The name of a node that is this node or a connected member; else its id as text.
    fn name_of(&self, incarnation: Incarnation, members: &Members) -> Arc<str> {
        match members.get(incarnation.node) {
            _ if incarnation == self.me => self.name.clone(),
            Some(peer) => peer.name.clone(),
            None => incarnation.node.to_string().into(),
        }
    }

    /// Publishes changes of the leader, and plans an election if there is no leader.
    fn review(&mut self, cx: Cx<'_, '_>) {
        self.publish_changes(cx);
        let status = self.status(cx.now(), cx.members());
        self.view.show(status.leader, self.lease_end());
    }

    /// The end of this node's lease, if the node leads and its mode has leases.
    fn lease_end(&self) -> Option<Time> {
        #[cfg(feature = "replicated_log")]
        if self.is_safe() && self.known.is_some_and(|known| known.incarnation == self.me) {
            return self.leader_key.lease();
        }
        None
    }

    fn publish_changes(&mut self, cx: Cx<'_, '_>) {
        let Some(known) = self.known else {
            if self.phase == ElectionPhase::Resting && !cx.has_timer(&Timer::Begin) {
                self.begin_later(cx);
            }
            return;
        };
        let Leadership { epoch, incarnation: leader, .. } = known;
        let leads = if leader == self.me { self.leads(cx.now()) } else { self.has_leader(cx.members()) };
        match self.announced.take() {
            None if leads => {
                let name = self.name_of(leader, cx.members());
                self.announced = Some(name.clone());
                let (number, mode) = (epoch.number, self.mode_text());
                log::info!(target: "nodewright::election", "{name} leads in epoch {number} ({mode})");
                cx.publish(LeaderElected { epoch, leader, name });
            }
            Some(name) if !leads => {
                log::info!(target: "nodewright::election", "{name} no longer leads, as far as this node knows (epoch {})", epoch.number);
                // Elections during an earlier, false suspicion of this leader must not delay the next one.
                self.failed_elections = 0;
                cx.publish(LeaderLost { epoch, leader, name });
            }
            unchanged => self.announced = unchanged,
        }
        if self.has_leader(cx.members()) {
            if self.phase == ElectionPhase::Resting {
                cx.cancel_timer(&Timer::Begin);
            }
        } else if self.phase == ElectionPhase::Resting && !cx.has_timer(&Timer::Begin) {
            self.begin_later(cx);
        }
    }

    fn mode_text(&self) -> &'static str {
        if self.is_safe() { "safe mode" } else { "textbook mode: one leader per side of a partition" }
    }

    fn announce(&self, to: To, lane: Lane, cx: Cx<'_, '_>) {
        if let Some(known) = self.known.filter(|_| self.leads(cx.now())) {
            cx.send(to, lane, &Message::Coordinator { epoch: known.epoch, score: self.score });
        } else if let Some(known) = self.known.filter(|it| it.incarnation == self.me && self.eligibility.is_cut_off()) {
            cx.send(to, lane, &Message::Resigned { epoch: known.epoch });
        }
    }

    fn announce_to_all(&self, lane: Lane, cx: Cx<'_, '_>) {
        for peer in cx.members().iter() {
            self.announce(To::Incarnation(peer.incarnation), lane, cx);
        }
    }

    fn peer(&mut self, change: &PeerChange, cx: Cx<'_, '_>) {
        match change {
            PeerChange::Known { role: PeerRole::Client, .. } => return,
            PeerChange::Known { incarnation, .. } => self.announce(To::Incarnation(*incarnation), Lane::Control, cx),
            PeerChange::Connected(_) | PeerChange::Disconnected(_) => return,
            PeerChange::Ended { .. } => {}
        }
        self.review(cx);
    }

    fn suspicion(&mut self, suspicion: &Suspicion, cx: Cx<'_, '_>) {
        if cx.members().current(suspicion.incarnation).is_none() {
            return;
        }
        if !suspicion.suspected {
            // The peer may follow another leader by now.
            self.announce(To::Incarnation(suspicion.incarnation), Lane::Control, cx);
        }
        self.review(cx);
    }

    fn update_score(&mut self) {
        let sample = self.sample.0.filter(|_| self.config.by == RankBy::Load);
        self.score = sample.and_then(|sample| score::score(&sample, self.active_tasks)).map(score::tenths);
    }

    fn status(&self, now: Time, members: &Members) -> ElectionStatus {
        let elected = |known: Leadership| {
            let name = self.announced.clone().unwrap_or_else(|| self.name_of(known.incarnation, members));
            LeaderElected { epoch: known.epoch, leader: known.incarnation, name }
        };
        let last = self.known.map(elected);
        let mine = self.known.is_some_and(|known| known.incarnation == self.me);
        let leader = last.clone().filter(|_| if mine { self.leads(now) } else { self.has_leader(members) });
        ElectionStatus { last, leader, leads: self.leads(now), score: self.score }
    }

    fn message(&mut self, from: Incarnation, head: Message, cx: Cx<'_, '_>) {
        let Some(peer) = cx.members().current(from).filter(|peer| peer.role != PeerRole::Client) else { return };
        let is_voter = self.eligibility.takes_part(peer);
        if !self.is_ready() {
            return; // leaders and candidates repeat their messages
        }
        match head {
            Message::Coordinator { epoch, score } => {
                self.mark_resigned(from, epoch, false, cx);
                self.on_coordinator(from, epoch, score, cx);
            }
            Message::Resigned { epoch } => self.mark_resigned(from, epoch, true, cx),
            Message::Election { number, rank, challenge } if is_voter => {
                self.on_election(from, number, rank, challenge, cx);
            }
            Message::Answer { number } if is_voter => self.on_answer(number, cx),
            Message::Outdated { epoch } if is_voter => self.on_outdated(epoch, cx),
            _ => self.counts.junk += 1, // observers do not vote
        }
    }

    fn mark_resigned(&mut self, leader: Incarnation, epoch: Epoch, has_resigned: bool, cx: Cx<'_, '_>) {
        if let Some(known) = self.known.as_mut().filter(|known| (known.incarnation, known.epoch) == (leader, epoch))
            && std::mem::replace(&mut known.has_resigned, has_resigned) != has_resigned
        {
            self.review(cx);
        }
    }

    fn timer(&mut self, timer: Timer, cx: Cx<'_, '_>) {
        match timer {
            Timer::Begin => self.begin_now(cx),
            Timer::Decide => self.decide(cx),
            Timer::Beacon => {
                self.announce_to_all(Lane::Probe, cx);
                if self.known.is_some_and(|known| known.incarnation == self.me) {
                    cx.set_timer(Timer::Beacon, self.config.repeat());
                }
            }
            Timer::Lease => self.review(cx),
            Timer::Again => self.load_leadership(cx),
            Timer::CutOff => self.eligibility.set_cut_off(true),
        }
    }

    fn load_leadership(&mut self, cx: Cx<'_, '_>) {
        #[cfg(feature = "replicated_log")]
        if self.is_safe() {
            return self.poll_leader_key(cx);
        }
        if planted!(self.config.mutant, EpochNotPersisted) {
            self.epoch_file.assume_empty()
        } else {
            self.epoch_file.read(cx)
        }
    }

    /// A random delay, longer after elections that brought no leader.
    fn delay(&self, cx: Cx<'_, '_>) -> Duration {
        let longest = self.config.start_delay.saturating_mul(1 << self.failed_elections.min(4));
        match u64::try_from(longest.as_nanos()).unwrap_or(u64::MAX) {
            0 => Duration::ZERO,
            longest => Duration::from_nanos(cx.rng().u64(0..longest)),
        }
    }

    /// Starts an election after a delay, unless a leader announces itself first.
    fn begin_later(&mut self, cx: Cx<'_, '_>) {
        // Wait longer if the known leader is not connected: it may still connect.
        let absent = self.known.is_some_and(|known| {
            let node = known.incarnation.node;
            node != self.me.node && cx.members().get(node).is_none()
        });
        let wait =
            if absent && self.failed_elections == 0 { self.config.coordinator_timeout() } else { Default::default() };
        let delay = wait + self.delay(cx);
        cx.set_timer(Timer::Begin, delay);
    }

    /// Starts the election when the start delay has expired.
    fn begin_now(&mut self, cx: Cx<'_, '_>) {
        if self.has_leader(cx.members()) && !self.is_challenger(cx) {
            return;
        }
        let challenge = self.has_leader(cx.members());
        if challenge {
            self.challenged = Some(cx.now());
        }
        self.begin(self.epoch_floor() + 1, challenge, cx);
    }

    /// Returns the number above which this node's next epoch must lie.
    fn epoch_floor(&self) -> u64 {
        self.highest_seen().max(if self.is_safe() { 0 } else { self.epoch_file.floor() })
    }

    /// Returns the highest known epoch number.
    fn highest_seen(&self) -> u64 {
        let known = self.known.map_or(0, |known| known.epoch.number);
        if self.is_safe() { known } else { known.max(self.epoch_file.highest()) }
    }

    /// Sends [`Message::Election`] to all voters that may be better than this node.
    fn begin(&mut self, number: u64, challenge: bool, cx: Cx<'_, '_>) {
        if !self.may_stand() {
            self.phase = ElectionPhase::Resting;
            return;
        }
        let (number, rank) = self.rank(number, cx);
        if self.config.by == RankBy::Load && rank.bucket.is_none() || !self.is_ready() {
            // This node has no load score or is not ready: leave the election to the other nodes.
            self.phase = ElectionPhase::Resting;
            return cx.set_timer(Timer::Begin, self.config.timeout);
        }
        self.counts.elections += 1;
        self.failed_elections += 1;
        self.phase = ElectionPhase::Asking { number };
        let mut asked = 0;
        let leader = self.known.map(|known| known.incarnation);
        for peer in cx.members().iter().filter(|peer| self.eligibility.takes_part(peer)) {
            let may_be_better = match self.config.by {
                RankBy::Id => Candidate::of(peer).is_better(&self.candidate()),
                // By load, any node may be better. But a node that cannot write its epoch asks nobody: the worse nodes
                // would wait for it in each election, and never elect one of their own.
                RankBy::Load => !self.epoch_file.has_failed(),
            };
            if may_be_better || Some(peer.incarnation) == leader {
                cx.send(
                    To::Incarnation(peer.incarnation),
                    Lane::Control,
                    &Message::Election { number, rank, challenge },
                );
                asked += 1;
            }
        }
        log::info!(target: "nodewright::election", "starts election {number} and asks {asked} nodes");
        if asked == 0 {
            return self.claim(number, cx);
        }
        cx.set_timer(Timer::Decide, self.config.answer_timeout());
    }

    /// Returns the election number and this node's rank. If a newer election than `number` is known,
    /// both values refer to the newer election.
    fn rank(&mut self, number: u64, cx: Cx<'_, '_>) -> (u64, Rank) {
        let now = self.score.map(score::bucket);
        let (number, frozen) = self.frozen.bucket(number, now);
        let bucket = if planted!(self.config.mutant, ScoreNotFrozen) { now } else { frozen };
        if self.config.traced && (self.config.by == RankBy::Id || bucket.is_some()) {
            cx.publish(ElectionRank { number, bucket });
        }
        let rank = match self.config.by {
            RankBy::Id => self.candidate().rank(),
            RankBy::Load => Rank { bucket, id: self.me.node },
        };
        (number, rank)
    }

    /// Whether this node wins the election against the node that sent `theirs`.
    fn wins_against(&self, from: Incarnation, mine: &Rank, theirs: &Rank, members: &Members) -> bool {
        let Some(peer) = members.get(from.node) else { return false };
        if self.config.by == RankBy::Load {
            return mine.is_less_loaded(theirs);
        }
        self.candidate().is_better(&Candidate::of(peer))
    }

    /// Handles [`Message::Election`] from a candidate.
    fn on_election(&mut self, from: Incarnation, number: u64, rank: Rank, challenge: bool, cx: Cx<'_, '_>) {
        if number >= NUMBER_MAX || rank.id != from.node {
            self.counts.junk += 1;
            return;
        }
        if self.leads(cx.now()) && !(challenge && self.allows_challenge(&rank, cx)) {
            return self.announce(To::Incarnation(from), Lane::Control, cx);
        }
        if number <= self.highest_seen() || !self.may_stand() {
            self.counts.refused += 1; // the candidate's epoch would be outdated; the leader informs it
            return;
        }
        // An answer would make the candidate wait for a node that cannot lead.
        if self.config.by == RankBy::Load && self.score.is_none() || self.epoch_file.has_failed() {
            return;
        }
        let (newest, mine) = self.rank(number, cx);
        let is_better = self.wins_against(from, &mine, &rank, cx.members());
        if is_better {
            cx.send(To::Incarnation(from), Lane::Control, &Message::Answer { number });
        }
        match self.phase {
            ElectionPhase::Claiming => {}
            ElectionPhase::Asking { number: mine } | ElectionPhase::Waiting { number: mine } if mine >= number => {}
            _ if is_better => {
                cx.cancel_timer(&Timer::Begin);
                self.begin(newest, challenge, cx);
            }
            // The sender is better. If it fails to become the leader, this node starts a new election.
            _ => self.wait(number, cx),
        }
    }

    fn wait(&mut self, number: u64, cx: Cx<'_, '_>) {
        cx.cancel_timer(&Timer::Begin);
        self.phase = ElectionPhase::Waiting { number };
        cx.set_timer(Timer::Decide, self.config.answer_timeout() + self.config.coordinator_timeout());
    }

    /// Handles [`Message::Answer`] from a better node.
    fn on_answer(&mut self, number: u64, cx: Cx<'_, '_>) {
        if self.phase == (ElectionPhase::Asking { number }) {
            self.wait(number, cx);
        }
    }

    /// Handles the timeout of the wait for answers or for a new leader.
    fn decide(&mut self, cx: Cx<'_, '_>) {
        match self.phase {
            ElectionPhase::Asking { number } => self.claim(number, cx),
            ElectionPhase::Waiting { number } => {
                self.phase = ElectionPhase::Resting;
                if self.has_leader(cx.members()) {
                    return; // the challenge failed and the leader stays
                }
                self.failed_elections += 1;
                self.begin(number.max(self.epoch_floor()) + 1, false, cx);
            }
            ElectionPhase::Claiming | ElectionPhase::Resting => {}
        }
    }

    /// Stores `epoch` in the epoch file, and follows its leader once it is durable.
    fn write_epoch(&mut self, epoch: Epoch, leader: Incarnation, cx: Cx<'_, '_>) {
        if planted!(self.config.mutant, EpochNotPersisted) || self.epoch_file.write(epoch, leader, cx) {
            self.follow(epoch, leader, cx);
        }
    }

    fn disk_done(&mut self, token: Token, result: io::Result<DiskDone>, cx: Cx<'_, '_>) {
        match self.epoch_file.disk_done(token, result, self.me) {
            None => {}
            Some(FileOutcome::Read) => self.review(cx),
            Some(FileOutcome::ReadFailed) => cx.set_timer(Timer::Again, self.config.repeat()),
            Some(FileOutcome::Write { epoch, leader, succeeded, next }) => {
                if !succeeded {
                    // Another node leads in that epoch, so the known leader is replaced, even if it is this node.
                    if let Some(known) = self.known.as_mut().filter(|known| leader != self.me && known.epoch < epoch) {
                        known.is_revoked = true;
                    }
                    if next.is_none() {
                        self.claim_failed(cx);
                    }
                } else if next.is_none_or(|(next, _)| next < epoch) {
                    self.follow(epoch, leader, cx);
                }
                if let Some((epoch, leader)) = next.filter(|(next, _)| self.known.is_none_or(|it| it.epoch < *next)) {
                    self.write_epoch(epoch, leader, cx);
                }
            }
        }
    }

    /// Claims the leadership, because no better node has answered.
    fn claim(&mut self, number: u64, cx: Cx<'_, '_>) {
        cx.cancel_timer(&Timer::Decide);
        self.phase = ElectionPhase::Claiming;
        #[cfg(feature = "replicated_log")]
        if self.is_safe() {
            return self.claim_in_map(cx);
        }
        let number = number.max(self.epoch_floor() + 1);
        let reused = planted!(self.config.mutant, EpochReused);
        let number = if reused { self.epoch_floor() } else { number };
        self.adopt(Epoch { number, leader: self.me.node }, self.me, cx);
    }

    /// Handles a failed claim of the leadership.
    fn claim_failed(&mut self, cx: Cx<'_, '_>) {
        if self.phase == ElectionPhase::Claiming {
            self.phase = ElectionPhase::Resting;
            self.failed_elections += 1;
        }
        self.review(cx);
    }

    /// Handles [`Message::Coordinator`], the announcement of a leader.
    fn on_coordinator(&mut self, from: Incarnation, epoch: Epoch, score: Option<u16>, cx: Cx<'_, '_>) {
        if epoch.leader != from.node || epoch.number >= NUMBER_MAX {
            self.counts.junk += 1;
            return;
        }
        let highest =
            self.known.map(|known| known.epoch).max(self.epoch_file.adopting()).max(self.epoch_file.written());
        if Some(epoch) < highest && !planted!(self.config.mutant, OldCoordinatorAccepted) {
            self.counts.refused += 1;
            if self.has_leader(cx.members()) {
                // If this node leads, its announcement makes the sender step down.
                return self.announce(To::Incarnation(from), Lane::Control, cx);
            }
            // `Outdated` makes the sender raise its epoch above `highest`. That is needless if `highest` is this node's
            // own unwritten claim after a failed write, because that claim will probably fail, too.
            let is_doomed = |epoch: &Epoch| self.epoch_file.has_failed() && Some(*epoch) > self.epoch_file.written();
            if let Some(epoch) = highest.filter(|it| !(self.is_safe() || it.leader == self.me.node && is_doomed(it))) {
                cx.send(To::Incarnation(from), Lane::Control, &Message::Outdated { epoch });
            }
            return;
        }
        if self.known.is_some_and(|known| known.epoch == epoch && known.incarnation == from) {
            // The leader is alive, so the running election is unnecessary.
            if self.has_leader(cx.members())
                && self.phase != ElectionPhase::Resting
                && self.phase != ElectionPhase::Claiming
            {
                self.end_election(cx);
            }
            self.compare_with_leader(score, cx);
        } else if self.epoch_file.adopting() != Some(epoch) {
            self.adopt(epoch, from, cx);
        }
    }

    /// Handles [`Message::Outdated`]: a peer has followed a higher epoch and rejects this leader.
    /// Ignored in safe mode, where the map reports every epoch.
    fn on_outdated(&mut self, epoch: Epoch, cx: Cx<'_, '_>) {
        let lower = self.known.is_some_and(|known| known.epoch < epoch);
        if self.leads(cx.now()) && lower && !self.is_safe() && self.phase == ElectionPhase::Resting {
            self.claim(epoch.number.min(NUMBER_MAX - 2) + 1, cx);
        }
    }

    /// Stores a higher epoch durably, then follows its leader.
    fn adopt(&mut self, epoch: Epoch, incarnation: Incarnation, cx: Cx<'_, '_>) {
        if self.is_safe() {
            #[cfg(feature = "replicated_log")]
            self.leader_key.saw(epoch.number); // the announced epoch is already stored in the log
            self.follow(epoch, incarnation, cx);
        } else {
            self.write_epoch(epoch, incarnation, cx);
        }
    }

    /// For pre-emption: compares this node with the leader, by id or by load, and schedules a challenge if one is due.
    /// `leaders` is the leader's load score.
    fn compare_with_leader(&mut self, leaders: Option<u16>, cx: Cx<'_, '_>) {
        let Some(known) = self.known.filter(|_| self.config.pre_emption && self.may_stand()) else { return };
        let is_better = match self.config.by {
            RankBy::Id => self.is_better_than(known.incarnation, cx.members()),
            RankBy::Load => self.score.zip(leaders).is_some_and(|(mine, theirs)| score::has_advantage(mine, theirs)),
        };
        if !is_better {
            self.advantage = None;
            return;
        }
        self.advantage.get_or_insert(cx.now());
        if self.is_challenger(cx) && self.phase == ElectionPhase::Resting && !cx.has_timer(&Timer::Begin) {
            let delay = self.delay(cx);
            cx.set_timer(Timer::Begin, delay);
        }
    }

    /// Whether this node may try to displace a leader that is up.
    fn is_challenger(&self, cx: Cx<'_, '_>) -> bool {
        let (now, config) = (cx.now(), &self.config);
        let sustained = if config.by == RankBy::Id { Default::default() } else { config.sustained };
        let lasted = self.advantage.is_some_and(|since| now.since(since) >= sustained);
        let tenure = self.known.is_some_and(|known| now.since(known.since) >= config.tenure);
        let rested = self.challenged.is_none_or(|at| now.since(at) >= config.tenure);
        config.pre_emption && lasted && tenure && rested
    }

    /// Whether this node wins an election by id against a connected peer.
    fn is_better_than(&self, incarnation: Incarnation, members: &Members) -> bool {
        members.get(incarnation.node).is_some_and(|peer| self.candidate().is_better(&Candidate::of(peer)))
    }

    /// This node in an election by id.
    fn candidate(&self) -> Candidate<'_> {
        Candidate { id: self.me.node, name: &self.name }
    }

    /// Whether this leader lets the challenger try.
    fn allows_challenge(&self, challenger: &Rank, cx: Cx<'_, '_>) -> bool {
        let tenure = self.known.is_some_and(|known| cx.now().since(known.since) >= self.config.tenure);
        let is_better = match self.config.by {
            RankBy::Id => {
                cx.members().get(challenger.id).is_some_and(|it| Candidate::of(it).is_better(&self.candidate()))
            }
            // Use the lower edge of the bucket: only the challenger knows its exact score.
            RankBy::Load => challenger.bucket.zip(self.score).is_some_and(|(theirs, mine)| {
                score::has_advantage(u16::from(theirs) * 10 * score::BUCKET_POINTS, mine)
            }),
        };
        self.config.pre_emption && tenure && is_better
    }
}

/// Safe mode: the leadership is a key of the replicated map.
#[cfg(feature = "replicated_log")]
impl Election {
    /// Updates which nodes can lead, from an event of the log.
    fn log_event(&mut self, event: &AnyEvent, cx: Cx<'_, '_>) {
        if let Some(members) = event.get::<LogMembers>() {
            self.eligibility.set_members(members.nodes.clone());
        } else if event.get::<LogLeader>().is_some_and(|leader| leader.node.is_some()) {
            cx.cancel_timer(&Timer::CutOff);
            self.eligibility.set_cut_off(false);
        } else if event.get::<LogLeader>().is_some() {
            return cx.set_timer(Timer::CutOff, self.config.timeout);
        } else if event.get::<ReplicaDisabled>().is_some() {
            return self.eligibility.set_cut_off(true);
        } else {
            return;
        }
        self.review(cx);
    }

    /// Reads or watches the leader key. On the leader's own node, confirms the leadership.
    fn poll_leader_key(&mut self, cx: Cx<'_, '_>) {
        if !self.leader_key.is_read() {
            self.leader_key.read(self.config.lease, cx);
        } else if self.known.is_some_and(|known| known.incarnation == self.me) {
            self.leader_key.confirm(self.config.lease, cx);
            cx.set_timer(Timer::Again, self.config.lease / 3);
        } else if !self.leader_key.is_watching() {
            self.leader_key.watch(cx);
        }
    }

    fn claim_in_map(&mut self, cx: Cx<'_, '_>) {
        // A program may have stored its own value during the election. This node knows that value's version, so the
        // compare-and-set would succeed and destroy the value.
        if self.leader_key.is_foreign() {
            return self.claim_failed(cx);
        }
        self.leader_key.claim(self.config.timeout, cx);
    }

    fn map_answered(&mut self, answer: MapAnswer, cx: Cx<'_, '_>) {
        match answer {
            MapAnswer::Looked(Ok(got)) => {
                self.leader_key.read_ended(Some(got.applied));
                self.key_seen(got.value.into_iter().next().flatten(), got.applied, cx);
                self.poll_leader_key(cx);
                self.review(cx);
            }
            MapAnswer::Looked(Err(_)) => {
                self.leader_key.read_ended(None);
                cx.set_timer(Timer::Again, self.config.repeat());
            }
            MapAnswer::Confirmed(at, Ok(got)) => {
                let entry = got.value.into_iter().next().flatten();
                let version = entry.as_ref().map(|entry| entry.version);
                self.key_seen(entry, got.applied, cx);
                if self.known.is_some_and(|known| known.incarnation == self.me && Some(known.epoch.number) == version) {
                    self.renew_lease(at, cx);
                    self.review(cx);
                }
            }
            MapAnswer::Confirmed(_, Err(_)) => {}
            MapAnswer::Watched(answer) => self.watch_answered(answer, cx),
            MapAnswer::Claimed(at, answer) => self.claim_answered(at, answer, cx),
        }
    }

    fn watch_answered(&mut self, answer: Result<ReadResult<MapChanges>, CallError>, cx: Cx<'_, '_>) {
        self.leader_key.watch_ended();
        match answer {
            Ok(ReadResult { value: MapChanges::Changes { changes, through }, .. }) => {
                for change in changes.into_iter().filter(|change| change.key == KEY.as_bytes()) {
                    let entry = change.value.map(|value| KeyValue { key: change.key, value, version: change.index });
                    self.key_seen(entry, change.index, cx);
                }
                self.leader_key.watched_through(through);
                self.leader_key.watch(cx);
            }
            Ok(ReadResult { value: MapChanges::Gone { .. }, .. }) => {
                self.leader_key.missed_changes();
                self.poll_leader_key(cx);
            }
            Err(CallError::TimedOut(_)) => self.leader_key.watch(cx),
            Err(_) if cx.has_timer(&Timer::Again) => {}
            Err(_) => cx.set_timer(Timer::Again, self.config.repeat()),
        }
    }

    /// Handles the value that the leader key had at the log index `at`.
    fn key_seen(&mut self, entry: Option<KeyValue>, at: u64, cx: Cx<'_, '_>) {
        let Some((epoch, leader)) = self.leader_key.observe(entry, &self.eligibility) else {
            // The key named no leader at `at`. That says nothing about a leader that was elected later.
            if let Some(known) = self.known.as_mut().filter(|known| known.epoch.number < at) {
                known.is_revoked = true;
            }
            return self.review(cx);
        };
        if self.known.is_none_or(|known| known.epoch.number < epoch.number) {
            self.follow(epoch, leader, cx);
            if leader == self.me {
                self.poll_leader_key(cx); // a claim with an unknown outcome succeeded: confirm it to get a lease
            }
        }
    }

    /// Handles the outcome of the claim that was sent at the time `at`.
    fn claim_answered(&mut self, at: Time, answer: Result<TxnOutcome, CallError>, cx: Cx<'_, '_>) {
        match answer {
            Ok(TxnOutcome::Done { version }) => {
                let reused = planted!(self.config.mutant, EpochReused);
                let before = self.leader_key.version().filter(|_| reused);
                self.leader_key.saw(version);
                let number = before.unwrap_or(version);
                self.renew_lease(at, cx);
                if self.known.is_some_and(|known| number <= known.epoch.number) && !reused {
                    return self.review(cx); // the watch has already reported this epoch or a later epoch
                }
                self.follow(Epoch { number, leader: self.me.node }, self.me, cx);
                cx.set_timer(Timer::Again, self.config.lease / 3);
            }
            Ok(TxnOutcome::Failed { found, .. }) => {
                // If the key is absent, this answer does not tell when it was deleted. The watch or the next read does.
                let at = found.as_ref().map_or(0, |found| found.version);
                self.key_seen(found, at, cx);
                self.claim_failed(cx);
            }
            Ok(TxnOutcome::Refused(why)) => {
                log::warn!(target: "nodewright::election", "the map refuses the key '{KEY}' ({why:?}): nobody is elected");
                self.claim_failed(cx);
            }
            Err(why) => {
                log::info!(target: "nodewright::election", "no leadership without a majority: {why}");
                self.claim_failed(cx);
            }
        }
    }

    /// Extends the lease. The key named this incarnation at some moment after `at`.
    fn renew_lease(&mut self, at: Time, cx: Cx<'_, '_>) {
        let until = at + self.config.lease;
        if self.leader_key.extend_lease(until) {
            cx.set_timer(Timer::Lease, until.since(cx.now()));
        }
    }
}

/// Returns the events that [`Election::log_event`] needs.
#[cfg(feature = "replicated_log")]
fn log_events() -> Vec<EventType> {
    vec![EventType::of::<LogLeader>(), EventType::of::<LogMembers>(), EventType::of::<ReplicaDisabled>()]
}

impl Call for ReadElectionStatus {
    type To = Election;
    type Reply = ElectionStatus;
    type Error = CallError;
}

impl Call for ActiveTasks {
    type To = Election;
    type Reply = ();
    type Error = CallError;
}

impl Answers<ReadElectionStatus> for Election {
    fn answer(&mut self, ReadElectionStatus: ReadElectionStatus, reply: Reply<ReadElectionStatus>, cx: Cx<'_, '_>) {
        let status = self.status(cx.now(), cx.members());
        reply.send(Ok(status), cx);
    }
}

impl Answers<ActiveTasks> for Election {
    fn answer(&mut self, ActiveTasks(tasks): ActiveTasks, reply: Reply<ActiveTasks>, cx: Cx<'_, '_>) {
        self.active_tasks = tasks;
        self.update_score();
        reply.send(Ok(()), cx);
    }
}

/// The component's own inputs.
#[derive(PartialEq, Eq, Hash)]
pub enum Signal {
    /// A timer has fired.
    Timer(Timer),
    /// The replicated map has answered.
    #[cfg(feature = "replicated_log")]
    Answer(MapAnswer),
}

impl From<Timer> for Signal {
    fn from(timer: Timer) -> Self {
        Signal::Timer(timer)
    }
}

#[cfg(feature = "replicated_log")]
impl From<MapAnswer> for Signal {
    fn from(answer: MapAnswer) -> Self {
        Signal::Answer(answer)
    }
}

impl NetComponent for Election {
    const NAME: &'static str = NAME;
    const HAS_PINNED_MESSAGES: bool = true;
    type Message = Message;
    type Signal = Signal;

    fn manifest(&self) -> Manifest {
        let safe = self.is_safe();
        let mut requires = vec!["failure_detector"];
        requires.extend(safe.then_some("replicated_map"));
        let subscribes = vec![EventType::of::<Suspicion>()];
        #[cfg(feature = "replicated_log")]
        let subscribes = if safe { [subscribes, log_events()].concat() } else { subscribes };
        Manifest {
            provides: vec![NAME],
            requires,
            subscribes,
            wants_load: self.config.by == RankBy::Load,
            run_mode: RunMode::Inline,
            restart_policy: RestartPolicy::RestartNode,
            guarantee: if safe {
                "safe mode: at most one leader per epoch, under any fault; an election needs a majority; receivers \
                reject lower epochs with a fence, the leader's lease only shortens the overlap"
            } else {
                "textbook mode: one leader per side of a partition, and several during a false suspicion; their \
                epochs differ and only increase; a single leader while the network is stable"
            },
            memory_ceiling: Some(|peers| 256 * (peers as u64 + 1)),
            ..Manifest::new(NAME)
        }
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Started(start_info) => {
                (self.me, self.name, self.voter) = (start_info.me, start_info.name.clone(), start_info.voter);
                self.view.show(None, None);
                self.load_leadership(cx);
                // An existing leader announces itself before this delay ends.
                let delay = self.config.coordinator_timeout() + self.delay(cx);
                cx.set_timer(Timer::Begin, delay);
            }
            Input::Message { from, head, .. } => self.message(from, head, cx),
            Input::Peer(change) => self.peer(change, cx),
            Input::Event(event) => {
                if let Some(suspicion) = event.get::<Suspicion>() {
                    self.suspicion(suspicion, cx);
                }
                #[cfg(feature = "replicated_log")]
                self.log_event(event, cx);
            }
            Input::Signal(Signal::Timer(timer)) => self.timer(timer, cx),
            Input::Disk { token, result } => self.disk_done(token, result, cx),
            #[cfg(feature = "replicated_log")]
            Input::Signal(Signal::Answer(signal)) => self.map_answered(signal, cx),
            Input::Load(sample) => {
                self.sample = NotCompared(Some(sample));
                self.update_score();
            }
            _ => {}
        }
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        let none = || "none".to_string();
        let leader = self.known.map_or_else(none, |known| match &self.announced {
            Some(name) => format!("{name} ({}) in epoch {}", known.incarnation, known.epoch.number),
            None => format!(
                "{} ({}) in epoch {}, lost",
                self.name_of(known.incarnation, &into.members()),
                known.incarnation,
                known.epoch.number
            ),
        });
        into.row("leader", leader);
        into.row("mode", self.mode_text());
        #[cfg(feature = "replicated_log")]
        if self.leader_key.is_foreign() {
            into.row("no elections", FOREIGN);
        }
        into.row("election", format!("{:?}", self.phase));
        if self.config.by == RankBy::Load {
            let score = self.score.map_or("no candidate".to_string(), |it| format!("{:.1}", f64::from(it) / 10.0));
            into.row("load score", score);
        }
        let ElectionCounts { elections, led, refused, junk } = self.counts.0;
        into.row("elections begun", format!("{elections}, led {led}, lower epochs refused {refused}, junk {junk}"));
    }
}

impl ModelState for Election {
    type Timer = Timer;
}

/// The phase of a node in an election.
#[derive(Copy, Clone, PartialEq, Eq, Hash, Debug)]
enum ElectionPhase {
    /// No election is running on this node.
    Resting,
    /// The node is a candidate and waits for answers from better nodes.
    Asking { number: u64 },
    /// The node waits for a better node to become the leader.
    Waiting { number: u64 },
    /// The node has won and stores its epoch, on disk or in the replicated map.
    Claiming,
}
