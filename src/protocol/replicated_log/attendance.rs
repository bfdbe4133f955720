//! The leader's record of the members that do not answer, and what becomes of them.
//!
//! Only the leader hears from all members. So the times start again with each new leader, and are never too short.

use super::VOTERS_MAX;
use super::config::Config;
use super::engine::Engine;
use super::event::MembersOverdue;
use super::reconfiguration::{self, ReconfigRequest};
use super::signal::Host;
use super::state::ReplicatedState;
use crate::base::time::Time;
use crate::component::Context;
use std::collections::BTreeMap;
use std::time::Duration;

/// Forgetting never leaves fewer voters. A group of two would stop at the next crash, and could not be repaired.
const VOTERS_KEPT: usize = 3;

/// See the module.
#[derive(Default)]
pub(super) struct Attendance {
    silent_since: BTreeMap<u64, Time>,
}

impl Attendance {
    /// Runs once in each round on the replica `me`. Takes the vote or the membership of a replica that stays silent.
    pub(super) fn review(
        &mut self,
        me: u64,
        config: &Config,
        state: &ReplicatedState,
        engine: &mut Engine,
        cx: &mut Context<'_, impl Host>,
    ) {
        let is_silent = |id: &u64| engine.leads() && *id != me && !engine.is_active(*id);
        let since = |id: u64| (id, self.silent_since.get(&id).copied().unwrap_or(cx.now()));
        self.silent_since = state.members.keys().copied().filter(is_silent).map(since).collect();

        if state.conf.voters.len() == VOTERS_MAX
            && let Some(voter) = self.silent_for(config.replace_after, cx.now()).find(|id| state.conf.votes(*id))
        {
            reconfiguration::make_room(voter, me, state, engine);
        }
        // A node whose disk is full or hangs is silent, too. It must stay a member.
        let is_away = |id: &u64| {
            state.members.get(id).and_then(|node| cx.members().get(*node)).is_none_or(|peer| !peer.connected)
        };
        let is_spare = |id: &u64| !state.conf.votes(*id) || state.conf.voters.len() > VOTERS_KEPT;
        let Some(after) = config.forget_after else { return };
        let overdue: Vec<u64> = self.silent_for(after, cx.now()).filter(is_away).filter(is_spare).collect();
        let Some(first) = overdue.first() else { return };
        if config.asks_before_forgetting {
            cx.publish(MembersOverdue(overdue.iter().filter_map(|id| state.members.get(id).copied()).collect()));
        } else {
            reconfiguration::perform(&ReconfigRequest::Remove(*first), me, state, engine);
        }
    }

    fn silent_for(&self, time: Duration, now: Time) -> impl Iterator<Item = u64> {
        self.silent_since.iter().filter(move |(_, since)| now.since(**since) >= time).map(|(id, _)| *id)
    }
}
