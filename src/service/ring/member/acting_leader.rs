//! Chooses a member for the leader's work if the log is led by a node that runs no ring.
//!
//! The acting leader is the first live node of the ring. A catalog that is not open has no nodes, so then every member
//! tries to open it. A wrong choice is as harmless as a deposed leader that still acts: the catalog refuses outdated
//! commands.

use super::env::Env;
use super::signal::Host;
use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::service::ring::netmap::NodeStatus;
use std::time::Duration;

/// A leader that runs a ring shows a sign of that within this time: it enters the ring, or imports more files from the
/// old format. Without such a sign, a member takes over its work.
const TAKEOVER_AFTER: Duration = Duration::from_secs(3);

/// What this node knows about the log's leader.
#[derive(Default)]
pub(super) struct ActingLeader {
    leader: Option<NodeId>,
    /// Since when the leader has shown no sign of a ring.
    idle_since: Time,
    catalog_bytes: u64,
}

impl ActingLeader {
    pub(super) fn follow(&mut self, leader: Option<NodeId>, now: Time) {
        (self.leader, self.idle_since) = (leader, now);
    }

    pub(super) fn knows_leader(&self) -> bool {
        self.leader.is_some()
    }

    /// Returns whether this node does the leader's work. While the conversion from the old format `is_blocked`, even a
    /// leader with a ring shows no sign of it, so that time does not count towards a takeover.
    pub(super) fn leads(&mut self, is_blocked: bool, env: &Env<'_, '_, impl Host>) -> bool {
        let (topology, overview) = (&env.shared.topology, env.shared.topology.overview());
        if self.leader.is_none_or(|leader| leader == env.me() || topology.get(leader).is_some()) {
            return self.leader == Some(env.me());
        }
        let has_grown = std::mem::replace(&mut self.catalog_bytes, overview.bytes) < overview.bytes;
        if !overview.is_open && !env.shared.leads && (has_grown || is_blocked) {
            self.idle_since = env.now();
        }
        let first = topology.present().map(|it| it.node).find(|node| env.status(*node) != NodeStatus::Dead);
        env.now().since(self.idle_since) >= TAKEOVER_AFTER && (!overview.is_open || first == Some(env.me()))
    }
}
