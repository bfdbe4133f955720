//! Safe mode: which nodes can lead, as the replicated log shows.
//!
//! A leader works through the log. If its replica has lost the log's leader, for example behind a link that carries
//! only one direction, the others still hear it and suspect nothing. So it resigns, and stays out of elections.

use crate::base::id::NodeId;
use crate::component::{Peer, PeerRole};
use std::collections::BTreeSet;

/// What the log has shown about the candidates. Without a log, this state never changes.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct Eligibility {
    /// The members of the log, once they are known.
    members: Option<BTreeSet<NodeId>>,
    is_cut_off: bool,
}

impl Eligibility {
    #[cfg(feature = "replicated_log")]
    pub(super) fn set_members(&mut self, members: BTreeSet<NodeId>) {
        self.members = Some(members);
    }

    pub(super) fn set_cut_off(&mut self, is_cut_off: bool) {
        self.is_cut_off = is_cut_off;
    }

    /// Returns whether this node has been without the log's leader for too long, or its replica is disabled.
    pub(super) fn is_cut_off(&self) -> bool {
        self.is_cut_off
    }

    /// Returns whether this node may be a candidate. `is_configured` tells whether it is a configured voter.
    pub(super) fn may_stand(&self, is_configured: bool) -> bool {
        !self.is_cut_off && (is_configured || self.members.is_some())
    }

    /// Returns whether a peer takes part in elections.
    pub(super) fn takes_part(&self, peer: &Peer) -> bool {
        self.members.as_ref().map_or(peer.role == PeerRole::Voter, |members| members.contains(&peer.incarnation.node))
    }

    /// Returns whether `node` is known not to be a member of the log.
    pub(super) fn is_outside(&self, node: NodeId) -> bool {
        self.members.as_ref().is_some_and(|members| !members.contains(&node))
    }
}
