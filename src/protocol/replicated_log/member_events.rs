//! Publishes who belongs to the group, after each change.

use super::event::LogMembers;
use super::signal::Host;
use super::state::ReplicatedState;
use crate::base::id::NodeId;
use crate::component::{Context, Crowd};

/// What was published last.
#[derive(Default)]
pub(super) struct MemberEvents {
    voters: u64,
    listed: u64,
    nodes: Vec<NodeId>,
    crowd: Crowd,
    joined_at: Option<u64>,
    /// The index of the last committed change that the directory had at the start.
    last_change: u64,
}

impl MemberEvents {
    /// Records that this replica has joined its group with the state at `index`.
    pub(super) fn joined(&mut self, index: u64) {
        self.joined_at = Some(index);
    }

    /// Keeps the sets before `index` from the broadcasts. In an old set of one voter, they would join alone.
    pub(super) fn replay_until(&mut self, index: u64) {
        self.last_change = index;
    }

    /// Publishes the sets that have changed.
    pub(super) fn publish(&mut self, state: &ReplicatedState, cx: &mut Context<'_, impl Host>) {
        let voters = std::mem::replace(&mut self.voters, state.seats.version);
        if voters < state.seats.version {
            cx.publish(state.seats.list());
        }
        if state.applied >= self.last_change
            && std::mem::replace(&mut self.listed, state.listed_version()) < state.listed_version()
        {
            cx.publish(state.listed());
        }
        if !self.nodes.iter().eq(state.members.values()) {
            self.nodes = state.members.values().copied().collect();
            cx.publish(LogMembers { nodes: self.nodes.iter().copied().collect(), joined_at: self.joined_at });
        } else if voters == state.seats.version {
            return;
        }
        let crowd = Crowd::of(self.nodes.len(), state.seats.list().seats.iter().map(|seat| seat.node));
        if crowd != self.crowd {
            self.crowd = crowd.clone();
            cx.publish(crowd);
        }
    }
}
