//! The detector component: sends heartbeats, monitors the peers and publishes suspicions.

use super::estimator::SilenceEstimator;
use super::pace::{Note, Pace};
use super::{Config, SelfPaused, Suspicion};
use crate::base::codec::{put_head, take_head};
use crate::base::error::Fault;
use crate::base::event::EventType;
use crate::base::id::{Incarnation, MessageId, NodeId};
use crate::base::time::Time;
use crate::component::{
    Context, Crowd, Input, Inspection, Lane, Manifest, Members, NetComponent, Peer, PeerChange, PeerRole,
    RestartPolicy, To,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Shows that the sender is alive. Heartbeats are unsequenced and are not resent when lost.
///
/// ```text
/// alpha ---- Heartbeat ----> beta      every period, to every connected member
/// alpha <--- Heartbeat ----- beta      on its own period, no answer to the above
/// ```
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Heartbeat;

/// The detector's one timer.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct HeartbeatTimer;

/// A tick that is more than this many periods late indicates a pause of this node.
const LATE_PERIODS: u32 = 3;

/// In a large cluster, a voter reports a peer that is silent for more than this many periods.
const MISSED_PERIODS: u32 = 3;

/// Maximum number of remembered nodes whose incarnation ended while suspected. Their next incarnation is announced
/// as not suspected. On overflow the lowest id is forgotten.
const ENDED_SUSPECTS_MAX: usize = 1024;

/// The failure detector of a node: see [`super`].
pub struct Detector {
    config: Config,
    watched: BTreeMap<Incarnation, MonitoredPeer>,
    ended_suspects: BTreeSet<NodeId>,
    voters: usize,
    voters_seen: BTreeSet<NodeId>,
    me: Option<NodeId>,
    crowd: Crowd,
    /// When the next tick is due; `None` before the start.
    due: Option<Time>,
    /// Time at which the detector last noticed a pause of this node.
    resumed: Option<Time>,
    /// A pause was noticed since the last tick.
    paused: bool,
    /// A pause was noticed before the last tick. Another pause now means that the node is constantly slow.
    slow: bool,
    pauses: u64,
}

/// Monitoring state of a connected member.
struct MonitoredPeer {
    estimator: Box<dyn SilenceEstimator>,
    pace: Pace,
    /// When data was last received from the peer, or when it joined.
    heard: Time,
    /// Silence before this time is ignored, because this node was paused, or the pace was slow.
    grace: Time,
    /// Length of the peer's silence at the last check.
    silence: Duration,
    suspected: Option<Time>,
    mistakes: u64,
}

impl Detector {
    /// A detector with this configuration.
    pub fn new(config: Config) -> Self {
        Detector {
            config,
            watched: BTreeMap::new(),
            ended_suspects: BTreeSet::new(),
            voters: 0,
            voters_seen: BTreeSet::new(),
            me: None,
            crowd: Crowd::default(),
            due: None,
            resumed: None,
            paused: false,
            slow: false,
            pauses: 0,
        }
    }

    /// Detects a pause of this node. Runs before every input, because after a pause the mailbox holds old
    /// heartbeats and the tick in any order.
    fn notice_pause(&mut self, cx: &mut Context<'_, Self>) {
        let Some(due) = self.due else { return };
        let now = cx.now();
        let late = now.since(due);
        if late <= self.config.period.saturating_mul(LATE_PERIODS) {
            return;
        }
        for watched in self.watched.values_mut() {
            // After a single pause, every peer's silence restarts at zero. A node that is always late must
            // still detect crashes, so further pauses only subtract their own length.
            let since = watched.silent_since();
            watched.grace = if self.slow { (since + late).min(now) } else { now };
            watched.estimator.interrupted();
        }
        if !self.slow {
            log::warn!(target: "nodewright::failure_detector", "this node was paused for about {late:?}: suspecting nobody for it");
            cx.publish(SelfPaused { late });
        }
        self.pauses += 1;
        self.paused = true;
        self.resumed = Some(now);
        self.due = Some(now);
    }

    fn joined(&mut self, incarnation: Incarnation, role: PeerRole, name: &Arc<str>, cx: &mut Context<'_, Self>) {
        if role == PeerRole::Client || self.me == Some(incarnation.node) {
            return;
        }
        if role == PeerRole::Voter {
            self.voters_seen.insert(incarnation.node);
        }
        let watched = MonitoredPeer {
            estimator: self.config.estimator(),
            pace: Pace::default(),
            heard: cx.now(),
            grace: Time::ZERO,
            silence: Duration::ZERO,
            suspected: None,
            mistakes: 0,
        };
        self.watched.insert(incarnation, watched);
        if self.ended_suspects.remove(&incarnation.node) {
            log::info!(target: "nodewright::failure_detector", "{name} is back as {incarnation}");
            cx.publish(Suspicion { incarnation, name: name.clone(), suspected: false });
        }
    }

    fn ended(&mut self, incarnation: Incarnation) {
        if let Some(watched) = self.watched.remove(&incarnation)
            && watched.suspected.is_some()
        {
            if self.ended_suspects.len() == ENDED_SUSPECTS_MAX {
                self.ended_suspects.pop_first();
            }
            self.ended_suspects.insert(incarnation.node);
        }
    }

    fn heartbeat(&mut self, from: Incarnation, note: &Note, cx: &mut Context<'_, Self>) {
        let now = cx.now();
        for missed in note.missed.iter().filter_map(|node| cx.members().get(*node)) {
            self.watched.entry(missed.incarnation).and_modify(|watched| watched.pace.doubt(now));
        }
        // Heartbeats queued during a pause arrive in a burst, so their intervals are not valid samples.
        let settled = self.resumed.is_none_or(|resumed| now.since(resumed) >= self.config.period);
        let accurate = self.config.accurate();
        let (Some(peer), Some(watched)) = (cx.members().current(from), self.watched.get_mut(&from)) else {
            return; // from a client or an ended incarnation
        };
        watched.heard = watched.heard.max(now);
        // The estimator must learn of a false suspicion first. Otherwise the outage would count as a heartbeat interval.
        watched.restore(peer, accurate, cx);
        watched.pace.heard(note);
        if settled && !watched.pace.is_slow() {
            watched.estimator.heartbeat(now);
        }
    }

    /// Lists the peers whose heartbeats are overdue, if this node is a voter of a large cluster.
    fn missed(&self, cx: &Context<'_, Self>) -> Vec<NodeId> {
        if !self.crowd.voters().contains(&cx.me().node) {
            return Vec::new();
        }
        let is_missed = |(peer, watched): &(&Incarnation, &MonitoredPeer)| {
            let heard = cx.last_heard(**peer).unwrap_or_default().max(watched.silent_since());
            cx.now().since(heard) > self.config.period.saturating_mul(MISSED_PERIODS)
        };
        self.watched.iter().filter(is_missed).map(|(peer, _)| peer.node).collect()
    }

    fn tick(&mut self, cx: &mut Context<'_, Self>) {
        let now = cx.now();
        let accurate = self.config.accurate();
        // Only the default configuration may slow down. A user who has chosen other times relies on them.
        let may_be_slow = self.config == Config::default() && self.crowd.is_bystander(cx.me().node);
        let mut note = Note { offers: false, missed: self.missed(cx) };
        for peer in cx.members().iter() {
            let Some(watched) = self.watched.get_mut(&peer.incarnation) else { continue };
            if let Some(heard) = cx.last_heard(peer.incarnation) {
                watched.heard = watched.heard.max(heard);
            }
            watched.review_pace(may_be_slow && peer.connected && self.crowd.is_bystander(peer.incarnation.node), now);
            if watched.pace.beats(now) {
                note.offers = watched.pace.offers();
                let mut body = Vec::new();
                if note != Note::default() {
                    put_head(&mut body, &note);
                }
                cx.send_with(To::Incarnation(peer.incarnation), Lane::Probe, &Heartbeat, &body);
            }
            watched.silence = now.since(watched.silent_since());
            match watched.suspected {
                None if !watched.pace.is_slow() && watched.estimator.suspects(watched.silence) => {
                    watched.suspect(peer, cx)
                }
                Some(since) if watched.heard > since => watched.restore(peer, accurate, cx),
                _ => {}
            }
        }
        self.slow = std::mem::take(&mut self.paused);
        self.due = Some(now + self.config.period);
        cx.set_timer(HeartbeatTimer, self.config.period);
    }
}

impl MonitoredPeer {
    fn silent_since(&self) -> Time {
        self.heard.max(self.grace)
    }

    fn review_pace(&mut self, may_be_slow: bool, now: Time) {
        if self.pace.review(may_be_slow && self.suspected.is_none(), now.since(self.silent_since()), now) {
            self.grace = now;
            self.estimator.interrupted();
        }
    }

    fn suspect(&mut self, peer: &Peer, cx: &mut Context<'_, Detector>) {
        self.suspected = Some(cx.now());
        let judgement = self.estimator.explain(self.silence);
        log::info!(target: "nodewright::failure_detector", "suspects {} ({}): silent for {:?}, {judgement}", peer.name, peer.incarnation, self.silence);
        cx.publish(Suspicion { incarnation: peer.incarnation, name: peer.name.clone(), suspected: true });
    }

    /// Withdraws the suspicion, if the peer is suspected.
    fn restore(&mut self, peer: &Peer, accurate: bool, cx: &mut Context<'_, Detector>) {
        let Some(since) = self.suspected.take() else { return };
        self.mistakes += 1;
        self.estimator.mistaken();
        let after = cx.now().since(since);
        if accurate {
            log::warn!(target: "nodewright::failure_detector", "{} ({}) was suspected and is alive: the assumed synchrony does not hold, raise the timeout", peer.name, peer.incarnation);
        }
        log::info!(target: "nodewright::failure_detector", "{} ({}) is alive after {after:?} of suspicion; false suspicions: {}", peer.name, peer.incarnation, self.mistakes);
        cx.publish(Suspicion { incarnation: peer.incarnation, name: peer.name.clone(), suspected: false });
    }

    fn describe(&self) -> String {
        let state = if self.suspected.is_some() { "suspected" } else { "up" };
        let judgement =
            if self.pace.is_slow() { "slow heartbeats".into() } else { self.estimator.explain(self.silence) };
        format!("{state}, silent for {:?}, {judgement}, {} mistakes", self.silence, self.mistakes)
    }
}

impl NetComponent for Detector {
    const NAME: &'static str = "failure_detector";
    const HAS_PINNED_MESSAGES: bool = true;
    type Message = Heartbeat;
    type Signal = HeartbeatTimer;

    fn manifest(&self) -> Manifest {
        use super::Algorithm;
        let mut manifest = Manifest {
            provides: vec!["failure_detector"],
            subscribes: vec![EventType::of::<Crowd>()],
            restart_policy: RestartPolicy::RestartNode,
            guarantee: match self.config.algorithm {
                Algorithm::FixedTimeout { .. } if self.config.accurate() => {
                    "perfect (complete and accurate), because synchrony is assumed: no correct node or link is slower than the timeout"
                }
                Algorithm::FixedTimeout { .. } => {
                    "complete: a crashed peer is eventually suspected; \
                     accurate only while no node or link is slower than the timeout"
                }
                Algorithm::GrowingTimeout { .. } => {
                    "eventually perfect under partial synchrony: complete, and every mistake makes the next one rarer"
                }
                Algorithm::PhiAccrual { .. } => {
                    "complete; eventually accurate where delays become stable; \
                     a suspicion is withdrawn when the peer sends data"
                }
            },
            memory_ceiling: Some(|peers| peers as u64 * 4096),
            ..Manifest::new(Self::NAME)
        };
        if self.config.accurate() {
            manifest.provides.push("failure_detector.accurate");
        }
        manifest
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        self.notice_pause(cx);
        match input {
            Input::Started(start_info) => {
                self.me = Some(start_info.me.node);
                self.voters = start_info.voters - usize::from(start_info.voter);
                self.tick(cx);
            }
            Input::Message { from, body, .. } => {
                self.heartbeat(from, &take_head(&body).map_or_else(Note::default, |(note, _)| note), cx);
            }
            Input::Event(event) => event.get().into_iter().for_each(|crowd| self.crowd.clone_from(crowd)),
            Input::Signal(HeartbeatTimer) => self.tick(cx),
            Input::Peer(PeerChange::Known { incarnation, role, name }) => self.joined(*incarnation, *role, name, cx),
            Input::Peer(PeerChange::Ended { incarnation, .. }) => self.ended(*incarnation),
            _ => {}
        }
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        into.row("heartbeat every", format!("{:?}", self.config.period));
        for peer in into.members().iter() {
            let Some(watched) = self.watched.get(&peer.incarnation) else { continue };
            into.row(format!("{} {}", peer.name, peer.incarnation), watched.describe());
        }
        let unseen = self.voters.saturating_sub(self.voters_seen.len());
        if unseen > 0 {
            into.row("not seen yet", format!("{unseen} of {} other voters", self.voters));
        }
        if self.pauses > 0 {
            into.row("late ticks of this node", self.pauses);
        }
    }

    fn explain(&self, message: MessageId, members: &Members) -> Option<String> {
        let (peer, origin) = (members.current(message.origin)?, self.watched.get(&message.origin)?);
        origin.suspected.is_some().then(|| format!("its origin {} is {}", peer.name, origin.describe()))
    }
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(heartbeat: Heartbeat);
