//! The Bully algorithm: starts elections, answers candidates and determines the winner.

use super::component::{Cx, Election, Timer};
use super::config::RankBy;
use super::epoch::{Epoch, NUMBER_MAX};
use super::event::ElectionRank;
use super::message::Message;
use super::rank::{Candidate, Rank};
use super::score;
use crate::base::id::Incarnation;
use crate::component::{Lane, Members, To};

/// The phase of a node in an election.
#[derive(Copy, Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum ElectionPhase {
    /// No election is running on this node.
    Resting,
    /// The node is a candidate and waits for answers from better nodes.
    Asking { number: u64 },
    /// The node waits for a better node to become the leader.
    Waiting { number: u64 },
    /// The node has won and stores its epoch, on disk or in the replicated map.
    Claiming,
}

impl Election {
    /// Starts an election after a delay, unless a leader announces itself first.
    pub(super) fn begin_later(&mut self, cx: Cx<'_, '_>) {
        // Wait longer if the known leader is not connected: it may still connect.
        let absent = self.known.is_some_and(|known| {
            let node = known.incarnation.node;
            node != self.me.node && cx.members().get(node).is_none()
        });
        let wait = if absent && self.failed == 0 { self.config.coordinator_timeout() } else { Default::default() };
        let delay = wait + self.delay(cx);
        cx.set_timer(Timer::Begin, delay);
    }

    /// Starts the election when the start delay has expired.
    pub(super) fn begin_now(&mut self, cx: Cx<'_, '_>) {
        if self.is_led(cx.members()) && !self.is_challenger(cx) {
            return;
        }
        let challenge = self.is_led(cx.members());
        if challenge {
            self.challenged = Some(cx.now());
        }
        self.begin(self.base() + 1, challenge, cx);
    }

    /// Returns the number above which this node's next epoch must lie.
    pub(super) fn base(&self) -> u64 {
        self.highest_seen().max(if self.is_safe() { 0 } else { self.disk.spent() })
    }

    /// Returns the highest known epoch number.
    fn highest_seen(&self) -> u64 {
        let known = self.known.map_or(0, |known| known.epoch.number);
        if self.is_safe() { known } else { known.max(self.disk.highest()) }
    }

    /// Sends [`Message::Election`] to all voters that may be better than this node.
    pub(super) fn begin(&mut self, number: u64, challenge: bool, cx: Cx<'_, '_>) {
        if !self.may_stand() {
            self.phase = ElectionPhase::Resting;
            return;
        }
        let (number, rank) = self.rank(number, cx);
        if self.config.by == RankBy::Load && rank.bucket.is_none() || !self.may_claim() {
            // This node has no load score or is not ready: leave the election to the other nodes.
            self.phase = ElectionPhase::Resting;
            return cx.set_timer(Timer::Begin, self.config.timeout);
        }
        self.counts.elections += 1;
        self.failed += 1;
        self.phase = ElectionPhase::Asking { number };
        let mut asked = 0;
        let leader = self.known.map(|known| known.incarnation);
        for peer in cx.members().iter().filter(|peer| self.standing.takes_part(peer)) {
            let may_be_better = match self.config.by {
                RankBy::Id => Candidate::of(peer).is_better(&self.candidate()),
                // The worse nodes would wait for this one, again and again.
                RankBy::Load => !self.disk.has_failed(),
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
    pub(super) fn election(&mut self, from: Incarnation, number: u64, rank: Rank, challenge: bool, cx: Cx<'_, '_>) {
        if number >= NUMBER_MAX || rank.id != from.node {
            self.counts.junk += 1;
            return;
        }
        if self.leads(cx.now()) && !(challenge && self.consents(&rank, cx)) {
            return self.show(To::Incarnation(from), Lane::Control, cx);
        }
        if number <= self.highest_seen() || !self.may_stand() {
            self.counts.refused += 1; // the candidate's epoch would be outdated; the leader informs it
            return;
        }
        // An answer would make the candidate wait for a node that cannot lead.
        if self.config.by == RankBy::Load && self.score.is_none() || self.disk.has_failed() {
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
    pub(super) fn answer(&mut self, number: u64, cx: Cx<'_, '_>) {
        if self.phase == (ElectionPhase::Asking { number }) {
            self.wait(number, cx);
        }
    }

    /// Handles the timeout of the wait for answers or for a new leader.
    pub(super) fn decide(&mut self, cx: Cx<'_, '_>) {
        match self.phase {
            ElectionPhase::Asking { number } => self.claim(number, cx),
            ElectionPhase::Waiting { number } => {
                self.phase = ElectionPhase::Resting;
                if self.is_led(cx.members()) {
                    return; // the challenge failed and the leader stays
                }
                self.failed += 1;
                self.begin(number.max(self.base()) + 1, false, cx);
            }
            ElectionPhase::Claiming | ElectionPhase::Resting => {}
        }
    }

    fn may_claim(&self) -> bool {
        #[cfg(feature = "replicated_log")]
        if self.is_safe() {
            return self.map.is_ready();
        }
        self.disk.is_ready()
    }

    /// Claims the leadership, because no better node has answered.
    fn claim(&mut self, number: u64, cx: Cx<'_, '_>) {
        cx.cancel_timer(&Timer::Decide);
        self.phase = ElectionPhase::Claiming;
        #[cfg(feature = "replicated_log")]
        if self.is_safe() {
            return self.claim_in_map(cx);
        }
        let number = number.max(self.base() + 1);
        let reused = planted!(self.config.mutant, EpochReused);
        let number = if reused { self.base() } else { number };
        self.adopt(Epoch { number, leader: self.me.node }, self.me, cx);
    }

    /// Handles a failed claim of the leadership.
    pub(super) fn claim_failed(&mut self, cx: Cx<'_, '_>) {
        if self.phase == ElectionPhase::Claiming {
            self.phase = ElectionPhase::Resting;
            self.failed += 1;
        }
        self.review(cx);
    }

    /// Handles [`Message::Coordinator`], the announcement of a leader.
    pub(super) fn coordinator(&mut self, from: Incarnation, epoch: Epoch, score: Option<u16>, cx: Cx<'_, '_>) {
        if epoch.leader != from.node || epoch.number >= NUMBER_MAX {
            self.counts.junk += 1;
            return;
        }
        let highest = self.known.map(|known| known.epoch).max(self.disk.adopting()).max(self.disk.written());
        if Some(epoch) < highest && !planted!(self.config.mutant, OldCoordinatorAccepted) {
            self.counts.refused += 1;
            if self.is_led(cx.members()) {
                // If this node leads, its announcement makes the sender step down.
                return self.show(To::Incarnation(from), Lane::Control, cx);
            }
            // This node's own claim will probably not be written either, so the leader need not outbid it.
            let is_doomed = |epoch: &Epoch| self.disk.has_failed() && Some(*epoch) > self.disk.written();
            if let Some(epoch) = highest.filter(|it| !(self.is_safe() || it.leader == self.me.node && is_doomed(it))) {
                cx.send(To::Incarnation(from), Lane::Control, &Message::Outdated { epoch });
            }
            return;
        }
        if self.known.is_some_and(|known| known.epoch == epoch && known.incarnation == from) {
            // The leader is alive, so the running election is unnecessary.
            if self.is_led(cx.members())
                && self.phase != ElectionPhase::Resting
                && self.phase != ElectionPhase::Claiming
            {
                self.rest(cx);
            }
            self.weigh(score, cx);
        } else if self.disk.adopting() != Some(epoch) {
            self.adopt(epoch, from, cx);
        }
    }

    /// Handles [`Message::Outdated`]: a peer has followed a higher epoch and rejects this leader.
    /// Ignored in safe mode, where the map reports every epoch.
    pub(super) fn outdated(&mut self, epoch: Epoch, cx: Cx<'_, '_>) {
        let lower = self.known.is_some_and(|known| known.epoch < epoch);
        if self.leads(cx.now()) && lower && !self.is_safe() && self.phase == ElectionPhase::Resting {
            self.claim(epoch.number.min(NUMBER_MAX - 2) + 1, cx);
        }
    }

    /// Stores a higher epoch durably, then follows its leader.
    pub(super) fn adopt(&mut self, epoch: Epoch, incarnation: Incarnation, cx: Cx<'_, '_>) {
        if self.is_safe() {
            #[cfg(feature = "replicated_log")]
            self.map.saw(epoch.number); // the announced epoch is already stored in the log
            self.follow(epoch, incarnation, cx);
        } else {
            self.write_epoch(epoch, incarnation, cx);
        }
    }

    /// Compares the leader's present load, or its name, with this node's.
    fn weigh(&mut self, leaders: Option<u16>, cx: Cx<'_, '_>) {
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
    fn consents(&self, challenger: &Rank, cx: Cx<'_, '_>) -> bool {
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
