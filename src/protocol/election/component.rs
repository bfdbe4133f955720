//! The election component: tracks the peers and the leader, and decides when to start an election.

use super::bully::ElectionPhase;
use super::config::{Config, ElectionMode, RankBy};
use super::epoch::Epoch;
use super::event::{LeaderElected, LeaderLost};
use super::leader::LeaderView;
use super::message::{ActiveTasks, ElectionStatus, Message, ReadElectionStatus};
use super::rank::FrozenScore;
use super::score;
use super::standing::Standing;
use super::textbook::EpochFile;
use crate::base::error::{CallError, Fault};
use crate::base::event::EventType;
use crate::base::id::{Incarnation, NodeId};
use crate::base::time::Time;
use crate::component::{
    Answers, Call, Context, Input, Inspection, Lane, LoadSample, Manifest, Members, ModelState, NetComponent,
    NotCompared, PeerChange, PeerRole, Reply, RestartPolicy, RunMode, To,
};
use crate::protocol::failure_detector::Suspicion;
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
    /// Reads the epoch file or the map again.
    Again,
    /// The log has been without a leader for too long.
    CutOff,
}

pub(super) type Cx<'a, 'b> = &'a mut Context<'b, Election>;

/// A leader, its epoch, and the time at which this node began to follow it.
#[derive(Copy, Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Leadership {
    pub(super) epoch: Epoch,
    pub(super) incarnation: Incarnation,
    pub(super) since: Time,
    /// The leader has said that it cannot work.
    pub(super) has_resigned: bool,
    /// Safe mode: a program has deleted or overwritten the key that named this leader. Textbook mode: a higher epoch has
    /// a leader, but cannot be written.
    pub(super) is_revoked: bool,
}

/// Counters for `inspect`.
#[derive(Copy, Clone, Default, Debug)]
pub(super) struct ElectionCounts {
    pub(super) elections: u64,
    pub(super) led: u64,
    pub(super) refused: u64,
    pub(super) junk: u64,
}

/// The election of a node: see [the module](super).
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Election {
    pub(super) config: Config,
    pub(super) me: Incarnation,
    pub(super) name: Arc<str>,
    /// Whether this node is a configured voter.
    voter: bool,
    pub(super) standing: Standing,
    /// The leadership with the highest known epoch. The epoch is durable if the mode requires that.
    pub(super) known: Option<Leadership>,
    /// The leader's name, from [`LeaderElected`] until [`LeaderLost`] is published.
    announced: Option<Arc<str>>,
    pub(super) phase: ElectionPhase,
    pub(super) frozen: FrozenScore,
    /// Elections in a row that brought no leader.
    pub(super) failed: u32,
    pub(super) score: Option<u16>,
    /// The last load sample. State comparisons use the derived `score` instead.
    sample: NotCompared<Option<LoadSample>>,
    active_tasks: u32,
    /// Since when this node is better than the leader. `challenged` is the time of its last challenge.
    pub(super) advantage: Option<Time>,
    pub(super) challenged: Option<Time>,
    pub(super) disk: EpochFile,
    #[cfg(feature = "replicated_log")]
    pub(super) map: super::safe::LeaseState,
    /// Statistics only.
    pub(super) counts: NotCompared<ElectionCounts>,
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
            standing: Standing::default(),
            known: None,
            announced: None,
            phase: ElectionPhase::Resting,
            frozen: FrozenScore::default(),
            failed: 0,
            score: None,
            sample: NotCompared(None),
            active_tasks: 0,
            advantage: None,
            challenged: None,
            disk: EpochFile::default(),
            #[cfg(feature = "replicated_log")]
            map: super::safe::LeaseState::default(),
            counts: NotCompared(ElectionCounts::default()),
            view: NotCompared(LeaderView::default()),
        }
    }

    /// Shows the leader in `view`, too.
    #[must_use]
    pub fn shown_in(self, view: LeaderView) -> Self {
        Election { view: NotCompared(view), ..self }
    }

    pub(super) fn is_safe(&self) -> bool {
        self.config.mode == ElectionMode::Safe && cfg!(feature = "replicated_log")
    }

    /// Returns whether this node has the state that it needs to take part in elections.
    fn is_ready(&self) -> bool {
        #[cfg(feature = "replicated_log")]
        if self.is_safe() {
            return self.map.is_ready();
        }
        self.disk.is_ready()
    }

    /// Returns whether this node may be a candidate now.
    pub(super) fn may_stand(&self) -> bool {
        self.standing.may_stand(self.voter)
    }

    /// Whether this incarnation leads now.
    pub(super) fn leads(&self, now: Time) -> bool {
        self.known.is_some_and(|known| known.incarnation == self.me && !known.is_revoked) && self.lease_lasts(now)
    }

    fn lease_lasts(&self, now: Time) -> bool {
        #[cfg(feature = "replicated_log")]
        if self.is_safe() {
            return self.map.lease_lasts(now);
        }
        let _ = now;
        true
    }

    /// Returns whether the known leader is this node, or a connected peer that can work and is not suspected.
    pub(super) fn is_led(&self, members: &Members) -> bool {
        self.known.filter(|known| !known.is_revoked).is_some_and(|known| {
            let is_able = !known.has_resigned && !self.standing.is_outside(known.incarnation.node);
            known.incarnation == self.me
                || is_able && members.current(known.incarnation).is_some_and(|peer| !peer.suspected)
        })
    }

    /// Follows the leader of a higher epoch, which is stored durably.
    pub(super) fn follow(&mut self, epoch: Epoch, incarnation: Incarnation, cx: Cx<'_, '_>) {
        let next = Leadership { epoch, incarnation, since: cx.now(), has_resigned: false, is_revoked: false };
        let was_leader = self.known.is_some_and(|known| known.incarnation == self.me);
        // `LeaderElected` tells a follower that the former leader is gone, but only once the next one is in sight.
        if let Some((former, name)) = self.known.replace(next).zip(self.announced.take())
            && former.incarnation != incarnation
            && (former.incarnation == self.me || !self.is_led(cx.members()))
        {
            cx.publish(LeaderLost { epoch: former.epoch, leader: former.incarnation, name });
        }
        self.advantage = None;
        self.rest(cx);
        if incarnation == self.me {
            self.counts.led += 1;
            self.show_to_all(Lane::Control, cx);
            cx.set_timer(Timer::Beacon, self.config.repeat());
        } else {
            cx.cancel_timer(&Timer::Beacon);
            // The successor has reached a majority, so only the link between the two may be cut. They would replace each
            // other for ever. If the successor fails, the nodes that see it start an election.
            if was_leader && self.is_safe() && !self.is_led(cx.members()) {
                cx.set_timer(Timer::Begin, self.config.tenure.max(self.config.timeout));
            }
        }
        self.review(cx);
    }

    /// Ends the election on this node.
    pub(super) fn rest(&mut self, cx: Cx<'_, '_>) {
        self.phase = ElectionPhase::Resting;
        self.failed = 0;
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
    pub(super) fn review(&mut self, cx: Cx<'_, '_>) {
        self.publish_changes(cx);
        let status = self.status(cx.now(), cx.members());
        self.view.show(status.leader, self.lease_end());
    }

    /// The end of this node's lease, if the node leads and its mode has leases.
    fn lease_end(&self) -> Option<Time> {
        #[cfg(feature = "replicated_log")]
        if self.is_safe() && self.known.is_some_and(|known| known.incarnation == self.me) {
            return self.map.lease();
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
        let leads = if leader == self.me { self.leads(cx.now()) } else { self.is_led(cx.members()) };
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
                self.failed = 0;
                cx.publish(LeaderLost { epoch, leader, name });
            }
            unchanged => self.announced = unchanged,
        }
        if self.is_led(cx.members()) {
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

    pub(super) fn show(&self, to: To, lane: Lane, cx: Cx<'_, '_>) {
        if let Some(known) = self.known.filter(|_| self.leads(cx.now())) {
            cx.send(to, lane, &Message::Coordinator { epoch: known.epoch, score: self.score });
        } else if let Some(known) = self.known.filter(|it| it.incarnation == self.me && self.standing.is_cut_off()) {
            cx.send(to, lane, &Message::Resigned { epoch: known.epoch });
        }
    }

    fn show_to_all(&self, lane: Lane, cx: Cx<'_, '_>) {
        for peer in cx.members().iter() {
            self.show(To::Incarnation(peer.incarnation), lane, cx);
        }
    }

    fn peer(&mut self, change: &PeerChange, cx: Cx<'_, '_>) {
        match change {
            PeerChange::Known { role: PeerRole::Client, .. } => return,
            PeerChange::Known { incarnation, .. } => self.show(To::Incarnation(*incarnation), Lane::Control, cx),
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
            self.show(To::Incarnation(suspicion.incarnation), Lane::Control, cx);
        }
        self.review(cx);
    }

    fn loaded(&mut self) {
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
        let leader = last.clone().filter(|_| if mine { self.leads(now) } else { self.is_led(members) });
        ElectionStatus { last, leader, leads: self.leads(now), score: self.score }
    }

    fn message(&mut self, from: Incarnation, head: Message, cx: Cx<'_, '_>) {
        let Some(peer) = cx.members().current(from).filter(|peer| peer.role != PeerRole::Client) else { return };
        let is_voter = self.standing.takes_part(peer);
        if !self.is_ready() {
            return; // leaders and candidates repeat their messages
        }
        match head {
            Message::Coordinator { epoch, score } => {
                self.mark_resigned(from, epoch, false, cx);
                self.coordinator(from, epoch, score, cx);
            }
            Message::Resigned { epoch } => self.mark_resigned(from, epoch, true, cx),
            Message::Election { number, rank, challenge } if is_voter => {
                self.election(from, number, rank, challenge, cx);
            }
            Message::Answer { number } if is_voter => self.answer(number, cx),
            Message::Outdated { epoch } if is_voter => self.outdated(epoch, cx),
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
                self.show_to_all(Lane::Probe, cx);
                if self.known.is_some_and(|known| known.incarnation == self.me) {
                    cx.set_timer(Timer::Beacon, self.config.repeat());
                }
            }
            Timer::Lease => self.review(cx),
            Timer::Again => self.ask_again(cx),
            Timer::CutOff => self.standing.set_cut_off(true),
        }
    }

    fn ask_again(&mut self, cx: Cx<'_, '_>) {
        #[cfg(feature = "replicated_log")]
        if self.is_safe() {
            return self.look(cx);
        }
        self.read_disk(cx);
    }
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
        self.loaded();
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
    Answer(super::safe::MapAnswer),
}

impl From<Timer> for Signal {
    fn from(timer: Timer) -> Self {
        Signal::Timer(timer)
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
        let subscribes = if safe { [subscribes, super::safe::log_events()].concat() } else { subscribes };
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
                self.ask_again(cx);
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
                self.loaded();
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
        if self.map.is_foreign() {
            into.row("no elections", super::safe::FOREIGN);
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

impl Election {
    /// A random delay, longer after elections that brought no leader.
    pub(super) fn delay(&self, cx: Cx<'_, '_>) -> Duration {
        let longest = self.config.start_delay.saturating_mul(1 << self.failed.min(4));
        match u64::try_from(longest.as_nanos()).unwrap_or(u64::MAX) {
            0 => Duration::ZERO,
            longest => Duration::from_nanos(cx.rng().u64(0..longest)),
        }
    }
}
