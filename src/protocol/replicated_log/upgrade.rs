//! Raises the cluster level, or changes a limit. The node that was asked leads the steps.
//!
//! ```text
//!   catch up -> all members answer and know the level -> all members mark their directories -> propose
//!   catch up ----------------------------------- a limit ------------------------------------> propose
//! ```
//!
//! A program of a lower level refuses a marked directory. The entry has an effect only if it lists all members.
//! So no such program ever applies an entry of the new level. After a crash at any step, the request can be repeated.

use super::calls::{LevelRequest, Propose, ReadOutcome};
use super::group::{Group, name};
use super::level::{Limits, RULES, RuleChange, Rules};
use super::message::{LogMessage, Readiness};
use super::signal::{Host, Signal};
use super::state::ReplicatedState;
use crate::component::{Context, Reply};
use crate::error::CallError;
use crate::id::NodeId;
use crate::time::Time;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long the members may take for a step.
const STEP_TIME: Duration = Duration::from_secs(10);

/// A request that is under way.
pub(super) struct Upgrade {
    request: LevelRequest,
    caller: Reply<LevelRequest>,
    /// The level to reach.
    level: u8,
    step: Step,
    /// The end of the time for the present step.
    until: Time,
    /// The newest answer of each replica.
    answers: BTreeMap<u64, Readiness>,
}

enum Step {
    /// A call to the log is under way.
    CatchingUp,
    Asking,
    Marking,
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
        let level = if let LevelRequest::RaiseTo(level) = request { level.min(level_max) } else { level_max };
        // Loading the log may take longer than a step.
        let until = last_moment(&caller, cx.now());
        // Any linearizable read brings the members and the level up to date.
        cx.call(ReadOutcome { key: 0 }, until, |outcome| Signal::UpgradeStep(outcome.map(drop)));
        Upgrade { request, caller, level, step: Step::CatchingUp, until, answers: BTreeMap::new() }
    }

    /// Handles [`Signal::UpgradeStep`].
    pub(super) fn step_done(&mut self, outcome: Result<(), CallError>, now: Time) {
        self.until = step_end(&self.caller, now);
        self.step = match (&self.step, outcome) {
            (Step::CatchingUp, Ok(())) => Step::Asking,
            (Step::CatchingUp, Err(CallError::TimedOut(_))) => {
                Step::Failed(CallError::Refused("no majority answers: start all nodes, and repeat the request".into()))
            }
            (_, Ok(())) => Step::Applied,
            (_, Err(error)) => Step::Failed(error),
        };
    }

    /// Returns the level with which the members are to mark their directories now.
    pub(super) fn mark(&self) -> Option<u8> {
        matches!(self.step, Step::Marking).then_some(self.level)
    }

    pub(super) fn answered(&mut self, replica: u64, answer: Readiness) {
        self.answers.insert(replica, answer);
    }

    pub(super) fn into_caller(self) -> Reply<LevelRequest> {
        self.caller
    }

    /// Takes the next step, or repeats the present one. Returns whether the request is fulfilled.
    ///
    /// `state` is `None` while the replica is loading or joining.
    pub(super) fn advance(
        &mut self,
        state: Option<&ReplicatedState>,
        peers: &Group,
        cx: &mut Context<'_, impl Host>,
    ) -> Result<bool, CallError> {
        let state = match (&self.step, state) {
            (Step::Failed(error), _) => return Err(error.clone()),
            (Step::CatchingUp | Step::Proposing, _) | (_, None) => return Ok(false),
            (_, Some(state)) => state,
        };
        let change = match (&self.request, &self.step) {
            (LevelRequest::Read | LevelRequest::ReadLatest, _) | (LevelRequest::SetLimit(..), Step::Applied) => {
                return Ok(true);
            }
            (LevelRequest::SetLimit(name, value), _) => set_limit(name, *value, state.rules()).map(Some),
            _ if state.rules().level >= self.level => return Ok(true),
            (_, Step::Applied) => Err("a node has joined meanwhile: repeat the request".into()),
            (&LevelRequest::Raise { accept_limits }, _) => self.prepare(accept_limits, state, peers, cx),
            (LevelRequest::RaiseTo(_), _) => self.prepare(false, state, peers, cx),
        };
        if let Some(change) = change.map_err(CallError::Refused)? {
            let propose = Propose { channel: RULES, command: change.encode(), key: None };
            cx.call(propose, self.caller.deadline(), |outcome| Signal::UpgradeStep(outcome.map(drop)));
            self.step = Step::Proposing;
        }
        Ok(false)
    }

    /// Returns the entry once all members have marked their directories.
    fn prepare(
        &mut self,
        accept_limits: bool,
        state: &ReplicatedState,
        peers: &Group,
        cx: &mut Context<'_, impl Host>,
    ) -> Result<Option<RuleChange>, String> {
        let (level, mut missing) = (self.level, None);
        let old = |node: &NodeId| {
            let (version, level_max) = peers.program(*node).filter(|(_, level_max)| *level_max < level)?;
            Some(format!("{} runs version {version}, which knows only level {level_max}", name(*node, cx)))
        };
        let old: Vec<String> = state.members.values().filter_map(old).collect();
        if !old.is_empty() {
            let them = if old.len() == 1 { "it" } else { "them" };
            return Err(format!("{}: restart {them} with the new program", old.join("; ")));
        }
        for (&replica, &node) in &state.members {
            match self.answers.get(&replica) {
                Some(answer) if answer.doubts_limits && !accept_limits => {
                    return Err(format!(
                        "{} has refused old writes for lack of room, and the upgrade would make that final: follow the \
                         warning in its log, or add --accept-limits",
                        name(node, cx)
                    ));
                }
                Some(answer) if answer.folder_level >= self.mark().unwrap_or(0) => {}
                _ => {
                    peers.tell(replica, LogMessage::Prepare(state.founders.group(), self.mark()), cx);
                    missing = Some(node);
                }
            }
        }
        match (missing, self.mark()) {
            (Some(_), _) if cx.now() < self.until => Ok(None),
            (Some(node), None) => Err(format!(
                "{} does not answer, or is disabled: start, repair or remove that node, and repeat the request",
                name(node, cx)
            )),
            (Some(node), Some(_)) => Err(format!(
                "{} has not marked its directory: check the node and its disk, and repeat the request. Older programs \
                 may already refuse the other directories",
                name(node, cx)
            )),
            (None, None) => {
                (self.step, self.until) = (Step::Marking, step_end(&self.caller, cx.now()));
                Ok(None)
            }
            (None, Some(_)) => {
                let rules = Rules::new(level, state.rules().limits.clone());
                Ok(Some(RuleChange::RaiseLevel { rules, confirmed: state.members.keys().copied().collect() }))
            }
        }
    }
}

/// A step ends before the caller's deadline, so that a remote caller still learns the reason.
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
    } else if rules.level < 2 {
        Err("changing a limit needs cluster level 2: run `nodewright upgrade` first".into())
    } else {
        Ok(RuleChange::SetLimits(Limits::from([(name.into(), value)])))
    }
}
