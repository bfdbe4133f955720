//! The component: collects load reports and decides when to request a leadership transfer.

use super::Config;
use crate::base::error::{CallError, Fault};
use crate::base::event::{Event, EventType};
use crate::base::id::{Incarnation, NodeId};
use crate::base::time::Time;
use crate::component::{
    Context, Input, Inspection, Lane, Manifest, Members, NetComponent, PeerChange, RestartPolicy, RunMode, To,
};
use crate::protocol::election::score;
use crate::protocol::failure_detector::Suspicion;
use crate::protocol::replicated_log::{self as log, LogLeader};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The component's name.
pub const NAME: &str = "steering";
/// Timeout of one leadership transfer. The log delays proposals for at most one election timeout.
const MOVE_TIMEOUT: Duration = Duration::from_secs(5);

/// A member's load report to the leader.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub struct Message {
    /// The sender's load score in tenths of a point; `None` if the sender has no valid load sample.
    pub score: Option<u16>,
    /// Whether the sender can reach a majority of the nodes that it knows, including itself.
    pub hears_majority: bool,
}

/// The component's timers.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    /// Followers send a report; the leader compares the reports.
    Report,
}

/// The leader has asked its log to transfer the leadership.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaderTransferAsked {
    /// The intended new leader.
    pub to: NodeId,
    /// The scores of the leader and of the target node, in tenths of a point.
    pub scores: (u16, u16),
}

impl Event for LeaderTransferAsked {
    const NAME: &'static str = "leader_steered";
}

struct PeerLoad {
    /// The last report and its arrival time.
    report: (Time, Message),
    /// Since when all reported scores have been much better than this node's score.
    better: Option<Time>,
}

/// See [the module](super).
pub struct LeaderBalancer {
    config: Config,
    score: Option<u16>,
    loads: BTreeMap<Incarnation, PeerLoad>,
    leader: Option<NodeId>,
    /// The time at which this node became the leader or last requested a transfer.
    waited_from: Option<Time>,
    /// Whether a transfer is in progress.
    asked: bool,
    /// The numbers of requested and of completed transfers.
    moves: (u64, u64),
}

impl LeaderBalancer {
    /// Creates a balancer with these settings.
    pub fn new(config: Config) -> Self {
        LeaderBalancer {
            config,
            score: None,
            loads: BTreeMap::new(),
            leader: None,
            waited_from: None,
            asked: false,
            moves: (0, 0),
        }
    }

    fn hears_majority(members: &Members) -> bool {
        let heard = 1 + members.iter().filter(|peer| peer.role.may_vote() && !peer.suspected).count();
        2 * heard > 1 + members.possible_voters().count()
    }

    fn report(&mut self, cx: &mut Context<'_, Self>) {
        cx.set_timer(Timer::Report, self.config.report_every);
        if self.leader == Some(cx.me().node) {
            return self.compare_loads(cx);
        }
        if let Some(peer) = self.leader.and_then(|leader| cx.members().get(leader)) {
            let report = Message { score: self.score, hears_majority: Self::hears_majority(cx.members()) };
            cx.send(To::Incarnation(peer.incarnation), Lane::Probe, &report);
        }
    }

    /// On the leader: compares the reported scores, and requests a transfer when all conditions hold.
    fn compare_loads(&mut self, cx: &mut Context<'_, Self>) {
        let (now, fresh) = (cx.now(), 3 * self.config.report_every);
        let mine = self.score;
        for (incarnation, peer) in &mut self.loads {
            let trusted = cx.members().current(*incarnation).is_some_and(|peer| !peer.suspected);
            let report = Some(peer.report).filter(|(at, it)| now.since(*at) < fresh && it.hears_majority && trusted);
            let is_better = match (mine, report.and_then(|(_, it)| it.score)) {
                (Some(mine), Some(other)) => score::has_advantage(other, mine),
                _ => false,
            };
            peer.better = if is_better { peer.better.or(Some(now)) } else { None };
        }
        let lasts = |since: Time, long: Duration| now.since(since) >= long;
        let tenure = if planted!(self.config.mutant, NoTenure) { Duration::ZERO } else { self.config.tenure };
        let is_time = self.waited_from.is_some_and(|since| lasts(since, tenure));
        if self.asked || !is_time || planted!(self.config.mutant, NeverAsks) {
            return;
        }
        let sustained = if planted!(self.config.mutant, AtOnce) { Duration::ZERO } else { self.config.sustained };
        let candidates = self.loads.iter().filter(|(_, peer)| peer.better.is_some_and(|since| lasts(since, sustained)));
        let scored = candidates.filter_map(|(from, peer)| Some((peer.report.1.score?, from.node)));
        let best = scored.min_by_key(|(score, node)| (*score, std::cmp::Reverse(*node)));
        let (Some((score, to)), Some(mine)) = (best, mine) else { return };
        self.waited_from = Some(now);
        let scores = (mine, score);
        ::log::info!(
        target: "nodewright::steering",
        "transfers the log's leadership to {to}: its load score is {:.1}, the local score is {:.1}",
        f64::from(score) / 10.0,
        f64::from(mine) / 10.0
            );
        cx.publish(LeaderTransferAsked { to, scores });
        self.asked = true;
        cx.call(log::TransferLeadership { to }, now + MOVE_TIMEOUT, |answer| Signal::Answer(Moved(answer)));
        self.moves.0 += 1;
    }

    fn answered(&mut self, Moved(outcome): Moved) {
        self.asked = false;
        match outcome {
            Ok(()) => self.moves.1 += 1,
            Err(why) => ::log::info!(target: "nodewright::steering", "the log's leader stays: {why}"),
        }
    }

    fn leader_changed(&mut self, leader: Option<NodeId>, cx: &mut Context<'_, Self>) {
        let me = Some(cx.me().node);
        if self.leader == leader {
            return;
        }
        self.leader = leader;
        self.waited_from = (leader == me).then(|| cx.now());
        // Reports from an earlier leadership are outdated.
        self.loads.clear();
    }
}

/// The outcome of a leadership transfer that this node requested.
pub struct Moved(Result<(), CallError>);

/// The component's own inputs.
pub enum Signal {
    /// A timer has fired.
    Timer(Timer),
    /// The log has answered.
    Answer(Moved),
}

impl From<Timer> for Signal {
    fn from(timer: Timer) -> Self {
        Signal::Timer(timer)
    }
}

impl NetComponent for LeaderBalancer {
    const NAME: &'static str = NAME;
    const HAS_PINNED_MESSAGES: bool = true;
    type Message = Message;
    type Signal = Signal;

    fn manifest(&self) -> Manifest {
        Manifest {
            provides: vec![NAME],
            requires: vec![log::NAME, "failure_detector"],
            subscribes: vec![EventType::of::<Suspicion>(), EventType::of::<LogLeader>()],
            wants_load: true,
            run_mode: RunMode::Inline,
            restart_policy: RestartPolicy::RestartNode,
            guarantee: "the log's leader is moved to a much less loaded voter, four times an hour at most; a wrong \
                        score costs latency, never data",
            memory_ceiling: Some(|peers| 256 * (peers as u64 + 1)),
            ..Manifest::new(Self::NAME)
        }
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Started(_) => cx.set_timer(Timer::Report, self.config.report_every),
            Input::Message { from, head, .. }
                if cx.members().current(from).is_some_and(|peer| peer.role.may_vote()) =>
            {
                let report = (cx.now(), head);
                self.loads.entry(from).or_insert(PeerLoad { report, better: None }).report = report;
            }
            Input::Peer(PeerChange::Ended { incarnation, .. }) => _ = self.loads.remove(incarnation),
            Input::Event(event) => {
                if let Some(leader) = event.get::<LogLeader>() {
                    self.leader_changed(leader.node, cx);
                }
            }
            Input::Signal(Signal::Timer(Timer::Report)) => self.report(cx),
            Input::Signal(Signal::Answer(moved)) => self.answered(moved),
            // The score counts no tasks, because the log has none.
            Input::Load(sample) => self.score = score::score(&sample, 0).map(score::tenths),
            _ => {}
        }
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        let score = self.score.map_or("no candidate".to_string(), |it| format!("{:.1}", f64::from(it) / 10.0));
        into.row("load score", score);
        into.row("moves asked for, done", format!("{}, {}", self.moves.0, self.moves.1));
    }
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(leader_balancer: Message);
