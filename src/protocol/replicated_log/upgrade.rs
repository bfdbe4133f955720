//! An operator's request to raise the cluster level, or to change a limit. The node that was asked leads the steps.
//!
//! ```text
//!   catch up -> the steps of a `LevelRaise` -> propose
//!   catch up ------------ a limit -----------> propose
//! ```
//!
//! After a crash at any step, the request can be repeated.

use super::calls::{LevelRequest, Propose, ReadOutcome};
use super::group::Group;
use super::level::{Limits, RULES, RuleChange, Rules};
use super::level_raise::{LevelRaise, RaiseProgress};
use super::replica::Replica;
use super::signal::{Host, Signal};
use crate::base::error::CallError;
use crate::base::time::Time;
use crate::component::{Context, Reply};
use std::time::Duration;

/// How long the members may take for a step.
const STEP_TIME: Duration = Duration::from_secs(10);

/// A request that is under way.
pub(super) struct Upgrade {
    request: LevelRequest,
    caller: Reply<LevelRequest>,
    raise: LevelRaise,
    step: Step,
    /// The end of the time for the present step.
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

    /// Takes the next step, or repeats the present one. Returns whether the request is fulfilled.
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
    } else {
        Ok(RuleChange::SetLimits(Limits::from([(name.into(), value)])))
    }
}
