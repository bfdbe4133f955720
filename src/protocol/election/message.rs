//! Messages between nodes, and the calls that an election answers.

use super::epoch::Epoch;
use super::leader::LeaderElected;
use super::rank::Rank;
use serde::{Deserialize, Serialize};

/// Messages of the election; see [the module](super) for their sequence. Each message carries an epoch or an election
/// number.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub enum Message {
    /// The sender is a candidate and asks better nodes to answer.
    Election {
        /// The lowest number that the sender's epoch would have.
        number: u64,
        /// The sender's rank, frozen for this election number.
        rank: Rank,
        /// Whether the sender tries to replace a running leader.
        challenge: bool,
    },
    /// The sender is better than the candidate, so the candidate must wait.
    Answer {
        /// The number from the candidate's message.
        number: u64,
    },
    /// The sender leads.
    Coordinator {
        /// The sender's epoch.
        epoch: Epoch,
        /// The sender's current load score in tenths of a point, if available.
        score: Option<u16>,
    },
    /// Reply to a leader whose epoch is too low. The sender has followed `epoch` and lost that leader.
    /// A new leader needs a higher epoch.
    Outdated {
        /// The highest epoch that the sender has followed, in any of its incarnations.
        epoch: Epoch,
    },
    /// The sender was elected, but cannot work. Version 0.1 drops this message.
    Resigned {
        /// The sender's epoch.
        epoch: Epoch,
    },
}

/// Reads the [`ElectionStatus`] of the election.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct ReadElectionStatus;

/// Reports the number of tasks that are active on this node. It is a part of the load score.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct ActiveTasks(pub u32);

/// The state of the election, as one node sees it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ElectionStatus {
    /// The last leader that this node knows, even if that leader is down.
    pub last: Option<LeaderElected>,
    /// The leader now, as far as this node knows.
    pub leader: Option<LeaderElected>,
    /// Whether this incarnation is the leader and, in safe mode, has a valid lease.
    pub leads: bool,
    /// The load score in tenths of a point; `None` if it is no candidate by load.
    pub score: Option<u16>,
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(election: Message);
