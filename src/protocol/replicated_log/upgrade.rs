//! Raises the cluster level and changes the replicated limits.
//!
//! [`Upgrade`] serves an operator's request. [`AutomaticRaise`] raises the level of a cluster from an old release
//! without such a request. Both run the steps of a [`LevelRaise`].

use super::calls::{LevelRequest, Propose, ReadOutcome};
use super::group::{Group, is_connected};
use super::level::{Limits, RULES, RuleChange, Rules};
use super::message::{LogMessage, Readiness};
use super::proposals::Proposals;
use super::replica::Replica;
use super::signal::{Host, Signal};
use crate::base::error::CallError;
use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::base::words::{form, list};
use crate::component::{Context, Reply};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long the members may take for a step.
const STEP_TIME: Duration = Duration::from_secs(10);

/// An operator's request to raise the cluster level, or to change a limit. The node that was asked leads the steps.
///
/// ```text
///   catch up -> the steps of a `LevelRaise` -> propose
///   catch up ------------ a limit -----------> propose
/// ```
///
/// After a crash at any step, the request can be repeated.
pub(super) struct Upgrade {
    request: LevelRequest,
    caller: Reply<LevelRequest>,
    raise: LevelRaise,
    step: Step,
    /// The end of the time for the current step.
    until: Time,
}

enum Step {
    /// A call to the log is under way.
    CatchingUp,
    Preparing,
    Proposing,
    Applied,
    Failed(CallError),
}

impl Upgrade {
    pub(super) fn begin(
        request: LevelRequest,
        caller: Reply<LevelRequest>,
        level_max: u8,
        cx: &mut Context<'_, impl Host>,
    ) -> Self {
        // Loading the log may take longer than a step.
        let until = last_moment(&caller, cx.now());
        // Any linearizable read brings the members and the level up to date.
        cx.call(ReadOutcome { key: 0 }, until, |outcome| Signal::UpgradeStep(outcome.map(drop)));
        let raise = LevelRaise::new(level_max, matches!(request, LevelRequest::Raise { accept_limits: true }));
        Upgrade { request, caller, raise, step: Step::CatchingUp, until }
    }

    /// Handles [`Signal::UpgradeStep`].
    pub(super) fn step_done(&mut self, outcome: Result<(), CallError>, now: Time) {
        self.until = step_end(&self.caller, now);
        self.step = match (&self.step, outcome) {
            (Step::CatchingUp, Ok(())) => Step::Preparing,
            (Step::CatchingUp, Err(CallError::TimedOut(_))) => {
                Step::Failed(CallError::Refused("no majority answers: start all nodes, and repeat the request".into()))
            }
            (_, Ok(())) => Step::Applied,
            (_, Err(error)) => Step::Failed(error),
        };
    }

    pub(super) fn raise(&mut self) -> &mut LevelRaise {
        &mut self.raise
    }

    pub(super) fn into_caller(self) -> Reply<LevelRequest> {
        self.caller
    }

    /// Takes the next step, or repeats the current one. Returns whether the request is fulfilled.
    ///
    /// `replica` is `None` while the log is loading. `writes_wait` is set while the cluster takes no writes.
    pub(super) fn advance(
        &mut self,
        replica: Option<&mut Replica>,
        writes_wait: Option<String>,
        peers: &Group,
        cx: &mut Context<'_, impl Host>,
    ) -> Result<bool, CallError> {
        let replica = match (&self.step, replica) {
            (Step::Failed(error), _) => return Err(error.clone()),
            (Step::CatchingUp | Step::Proposing, _) | (_, None) => return Ok(false),
            (_, Some(replica)) => replica,
        };
        let Some(rules) = replica.state().map(|state| state.rules()) else { return Ok(false) };
        let progress = match (&self.request, &self.step) {
            (LevelRequest::Read | LevelRequest::ReadLatest, _) | (LevelRequest::SetLimit(..), Step::Applied) => {
                return Ok(true);
            }
            (LevelRequest::SetLimit(name, value), _) => match writes_wait {
                Some(why) => RaiseProgress::Waiting(why),
                None => RaiseProgress::Ready(set_limit(name, *value, rules).map_err(CallError::Refused)?),
            },
            _ if rules.level >= self.raise.level() => return Ok(true),
            (_, Step::Applied) => RaiseProgress::Blocked("a node has joined meanwhile: repeat the request".into()),
            _ => self.raise.advance(replica, peers, cx),
        };
        match progress {
            RaiseProgress::Moving => self.until = step_end(&self.caller, cx.now()),
            RaiseProgress::Waiting(_) if cx.now() < self.until => {}
            RaiseProgress::Waiting(why) | RaiseProgress::Blocked(why) => return Err(CallError::Refused(why)),
            RaiseProgress::Ready(change) => {
                let propose = Propose { channel: RULES, command: change.encode(), key: None };
                cx.call(propose, self.caller.deadline(), |outcome| Signal::UpgradeStep(outcome.map(drop)));
                self.step = Step::Proposing;
            }
        }
        Ok(false)
    }
}

/// Returns the latest end of a step. It is before the caller's deadline, so that a remote caller still learns the
/// reason.
fn last_moment(caller: &Reply<LevelRequest>, now: Time) -> Time {
    now + caller.deadline().since(now) * 3 / 4
}

fn step_end(caller: &Reply<LevelRequest>, now: Time) -> Time {
    last_moment(caller, now).min(now + STEP_TIME)
}

fn set_limit(name: &str, value: u64, rules: &Rules) -> Result<RuleChange, String> {
    if !rules.limits.contains_key(name) {
        let names: Vec<&String> = rules.limits.keys().collect();
        Err(format!("the cluster has no limit {name:?}: its limits are {names:?}"))
    } else if value == 0 {
        Err(format!("{name} must be above 0"))
    } else {
        Ok(RuleChange::SetLimits(Limits::from([(name.into(), value)])))
    }
}

/// Ticks between two steps of an [`AutomaticRaise`].
pub(super) const TICKS_PER_STEP: u64 = 4;
/// An obstacle that ends within this time, such as an answer on its way, is not worth a warning.
const QUIET_TIME: Duration = Duration::from_secs(5);

/// Raises a cluster that an old release has left below [`LEVEL_MIN`](super::level::LEVEL_MIN), without an operator.
///
/// Entries of the old levels give wrong results that only a higher level corrects. So a replica applies such entries,
/// but holds back its own writes until the level has risen. Reads and membership changes continue.
///
/// Every replica runs the steps, because the leader may still run the previous release, which waits for an operator.
/// That release knows the new level, so it keeps working, and a node can still be downgraded to it.
pub(super) struct AutomaticRaise {
    raise: LevelRaise,
    /// What has stopped the last step, with the remedy.
    obstacle: Option<String>,
    /// When that obstacle has appeared.
    since: Time,
    /// The text of the last warning.
    logged: Option<String>,
}

impl AutomaticRaise {
    pub(super) fn new(level: u8) -> Self {
        AutomaticRaise { raise: LevelRaise::new(level, false), obstacle: None, since: Time::ZERO, logged: None }
    }

    pub(super) fn raise(&mut self) -> &mut LevelRaise {
        &mut self.raise
    }

    /// Takes the next step, if the cluster is below the level.
    pub(super) fn advance(
        &mut self,
        replica: &mut Replica,
        proposals: &mut Proposals,
        peers: &Group,
        cx: &mut Context<'_, impl Host>,
    ) {
        let before = self.obstacle.take();
        // A replica that catches up may not have seen the newest level and the newest members yet.
        if replica.state().is_none_or(|state| state.takes_writes()) || !replica.is_current() {
            return;
        }
        match self.raise.advance(replica, peers, cx) {
            RaiseProgress::Waiting(why) | RaiseProgress::Blocked(why) => self.obstacle = Some(why),
            // If a node joins before this entry is applied, the entry has no effect, and a later step proposes another
            // one.
            RaiseProgress::Ready(change) if !proposals.has_rule_change() => proposals.add_first(RULES, change.encode()),
            RaiseProgress::Ready(_) | RaiseProgress::Moving => {}
        }
        if self.obstacle != before {
            self.since = cx.now();
        }
        if cx.now().since(self.since) >= QUIET_TIME && self.obstacle.is_some() && self.obstacle != self.logged {
            self.logged = self.obstacle.clone();
            log::warn!(target: "nodewright::replicated_log", "{}", self.why_writes_wait(replica).unwrap_or_default());
        }
    }

    /// Returns the cause and the remedy, or `None` if the cluster has reached the level.
    pub(super) fn why_writes_wait(&self, replica: &Replica) -> Option<String> {
        let (from, to) = (replica.state().filter(|state| !state.takes_writes())?.rules().level, self.raise.level());
        Some(match &self.obstacle {
            Some(why) => format!("writes wait until the cluster has risen from level {from} to level {to}, but {why}"),
            None => format!(
                "writes wait until the cluster has risen from level {from} to level {to}, which happens by itself once \
                 all members are up"
            ),
        })
    }
}

/// The steps that raise the cluster level, for both [`Upgrade`] and [`AutomaticRaise`].
///
/// ```text
///   all members answer and know the level -> all members write it to `FORMAT` -> propose
/// ```
///
/// A program that knows only lower levels refuses a directory with that `FORMAT`. The entry has an effect only if it
/// lists all members, so no such program ever applies an entry of the new level. Nothing changes until all members have
/// answered. The steps can be repeated after a crash, and several nodes may run them at the same time.
pub(super) struct LevelRaise {
    /// The level to reach.
    level: u8,
    /// Whether the operator has accepted limits that a member doubts.
    accepts_limits: bool,
    is_marking: bool,
    /// The newest answer of each replica.
    answers: BTreeMap<u64, Readiness>,
}

/// How far a [`LevelRaise`] has come. Each text names the cause and the remedy.
pub(super) enum RaiseProgress {
    /// The next step has begun.
    Moving,
    /// Some members have not answered yet.
    Waiting(String),
    /// An operator must act.
    Blocked(String),
    /// All members have marked their directories, so this entry can be proposed.
    Ready(RuleChange),
}

impl LevelRaise {
    pub(super) fn new(level: u8, accepts_limits: bool) -> Self {
        LevelRaise { level, accepts_limits, is_marking: false, answers: BTreeMap::new() }
    }

    pub(super) fn level(&self) -> u8 {
        self.level
    }

    pub(super) fn answered(&mut self, replica: u64, answer: Readiness) {
        self.answers.insert(replica, answer);
    }

    /// Forgets the answer of a replica that has ended. It may return with other limits.
    pub(super) fn forget(&mut self, replica: u64) {
        self.answers.remove(&replica);
    }

    /// Takes the next step, or repeats the question to the members that have not finished the current one.
    pub(super) fn advance(
        &mut self,
        replica: &mut Replica,
        peers: &Group,
        cx: &mut Context<'_, impl Host>,
    ) -> RaiseProgress {
        let mark: Option<u8> = self.is_marking.then_some(self.level);
        if let Some(own) = replica.prepare(mark, cx) {
            self.answered(replica.id(), own);
        }
        let Some(state) = replica.state() else { return RaiseProgress::Moving };
        let (mut older, mut doubting, mut missing) = (Vec::new(), Vec::new(), Vec::new());
        for (&id, &node) in &state.members {
            let program = peers.version_of(node, replica.names(), cx);
            match self.answers.get(&id).filter(|_| is_up(node, cx)) {
                _ if program.level_max.is_some_and(|level_max| level_max < self.level) => older.push(program.name),
                Some(answer) if answer.doubts_limits && !self.accepts_limits => doubting.push(program.name),
                Some(answer) if answer.folder_level >= mark.unwrap_or(0) => continue,
                _ => missing.push(program.name),
            }
            peers.tell(id, LogMessage::Prepare(state.founders.group(), mark), cx);
        }
        if !older.is_empty() {
            let who = subject(&mut older, "runs", "run");
            let them = form(older.len(), "it", "them");
            return RaiseProgress::Blocked(format!(
                "{who} a version that does not know level {}: restart {them} with the new program",
                self.level
            ));
        }
        // The entry replicates this node's limits to all members, so members at level 1 must agree on them first.
        if let Some(conflict) = peers.other_limits(state, cx).pop() {
            return RaiseProgress::Blocked(conflict);
        }
        if !doubting.is_empty() {
            return RaiseProgress::Blocked(format!(
                "{} refused old writes for lack of room, and a higher level would make that final: correct the memory \
                 budget as the warning in the node's log says, or run `nodewright upgrade --accept-limits`",
                subject(&mut doubting, "has", "have")
            ));
        }
        match (missing.is_empty(), self.is_marking) {
            (false, false) => RaiseProgress::Waiting(format!(
                "{} not answer: start or repair each such node, or remove it with `nodewright cluster remove`",
                subject(&mut missing, "does", "do")
            )),
            (false, true) => RaiseProgress::Waiting(format!(
                "{} not confirmed the new level, and older programs may already refuse the other directories: check \
                 each such node and its disk",
                subject(&mut missing, "has", "have")
            )),
            (true, false) => {
                self.is_marking = true;
                RaiseProgress::Moving
            }
            (true, true) => RaiseProgress::Ready(RuleChange::RaiseLevel {
                rules: Rules::new(self.level, state.rules().limits.clone()),
                confirmed: state.members.keys().copied().collect(),
            }),
        }
    }
}

fn is_up(node: NodeId, cx: &Context<'_, impl Host>) -> bool {
    node == cx.me().node || is_connected(node, cx)
}

/// Joins the sorted names, and adds the fitting form of a verb.
fn subject(names: &mut [String], one: &'static str, many: &'static str) -> String {
    names.sort();
    format!("{} {}", list(names, "and"), form(names.len(), one, many))
}
