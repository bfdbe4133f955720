//! Raises a cluster that an old release has left below [`LEVEL_MIN`](super::level::LEVEL_MIN), without an operator.
//!
//! Entries of the old levels give wrong results that only a higher level corrects. So a replica applies such entries,
//! but holds its own writes until the level has risen. Reads and changes of the members go on.
//!
//! Each replica takes the steps itself, because the leader may still run the previous release, which waits for an
//! operator. That release knows the new level, so it keeps working, and a node can still go back to it.

use super::group::Group;
use super::level::RULES;
use super::level_raise::{LevelRaise, RaiseProgress};
use super::proposals::Proposals;
use super::replica::Replica;
use super::signal::Host;
use crate::base::time::Time;
use crate::component::Context;
use std::time::Duration;

/// Ticks between two steps.
pub(super) const TICKS_PER_STEP: u64 = 4;
/// An obstacle that ends within this time, such as an answer on its way, is not worth a warning.
const QUIET_TIME: Duration = Duration::from_secs(5);

/// See the module.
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
            // An entry has no effect if a node has joined meanwhile. The next step then proposes another one.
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
