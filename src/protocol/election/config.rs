//! Settings of the election. All nodes need equal settings.

use std::time::Duration;

/// The criterion for ranking nodes.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Hash)]
pub enum RankBy {
    /// The highest name wins: `node-10` wins against `node-9`. Ids that were set in the builder
    /// win against names.
    #[default]
    Id,
    /// The node with the lowest load of processor, memory and tasks wins.
    /// Only nodes with a load sample are candidates.
    Load,
}

/// How the winner of an election becomes the leader.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Hash)]
pub enum ElectionMode {
    /// A candidate leads if no better node answers. Each side of a partition elects its own leader.
    #[default]
    Textbook,
    /// The winner needs a compare-and-set in the replicated map, so there is at most one leader.
    Safe,
}

/// Settings of an [`Election`](super::Election).
#[derive(Copy, Clone, PartialEq, Eq, Debug, Hash)]
pub struct Config {
    /// The criterion for ranking nodes.
    pub by: RankBy,
    /// How the winner of an election becomes the leader.
    pub mode: ElectionMode,
    /// Base timeout of an election. Default: 2 s; at least 40 ms.
    ///
    /// A candidate waits a quarter of the timeout for an answer, and half of it for the better node to lead.
    /// The leader announces itself four times per timeout. Choose more than a few round trips, and about the
    /// failure detector's timeout. A shorter value finds a leader sooner, but causes more needless elections.
    pub timeout: Duration,
    /// Maximum random delay before an election, so that nodes start at different times. Default: 250 ms; must be
    /// less than a quarter of the timeout. Doubles after each failed election, up to 16 times this value.
    pub start_delay: Duration,
    /// Safe mode: how long the leader may act after it has confirmed its leadership. Default: 1.5 s.
    ///
    /// Choose less than the failure detector's timeout, so that an isolated leader stops before a new leader
    /// starts. Allow time for several round trips and a disk sync.
    pub lease: Duration,
    /// Whether a better node may replace a running leader. By id, any higher node may do so. By load, the node must
    /// be better by 15 points and 30 % for [`Config::sustained`]. Off by default, because every leader change
    /// disturbs the leader's clients.
    pub pre_emption: bool,
    /// Minimum time as leader before pre-emption, and between two challenges by the same node. In safe mode, a replaced
    /// leader also waits so long before it runs against a successor that it cannot reach. Default: 60 s.
    pub tenure: Duration,
    /// How long a node's load must stay better than the leader's before the node may pre-empt it. Default: 30 s.
    pub sustained: Duration,
    /// Publishes [`ElectionRank`](super::ElectionRank), for checkers.
    #[doc(hidden)]
    pub traced: bool,
    #[cfg(feature = "lab")]
    pub mutant: Option<Mutant>,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            by: RankBy::Id,
            mode: ElectionMode::Textbook,
            timeout: Duration::from_secs(2),
            start_delay: Duration::from_millis(250),
            lease: Duration::from_millis(1500),
            pre_emption: false,
            tenure: Duration::from_secs(60),
            sustained: Duration::from_secs(30),
            traced: false,
            #[cfg(feature = "lab")]
            mutant: None,
        }
    }
}

impl Config {
    /// Describes the first invalid setting and its valid range. Returns `None` if all settings are valid.
    pub fn fault(&self) -> Option<String> {
        if self.timeout < Duration::from_millis(40) {
            return Some(format!("the election's timeout is {:?}: use at least 40 ms (default: 2 s)", self.timeout));
        }
        if self.start_delay >= self.timeout / 4 {
            let most = self.timeout / 4;
            return Some(format!("the start delay is {:?}: use less than {most:?}", self.start_delay));
        }
        if self.lease < Duration::from_millis(30) {
            return Some(format!("the lease is {:?}: use at least 30 ms (default: 1.5 s)", self.lease));
        }
        None
    }

    /// How long a candidate waits for an answer from a better node.
    pub(super) fn answer_timeout(&self) -> Duration {
        self.timeout / 4
    }

    /// How long a candidate waits for the better node to announce its leadership.
    pub(super) fn coordinator_timeout(&self) -> Duration {
        self.timeout / 2
    }

    /// Interval between the leader's announcements, and between attempts to read the map.
    pub(super) fn repeat(&self) -> Duration {
        self.timeout / 4
    }
}

/// Bugs for the tests to catch.
#[cfg(feature = "lab")]
#[derive(Copy, Clone, PartialEq, Eq, Debug, Hash)]
pub enum Mutant {
    /// A winner reuses the number of the previous epoch.
    EpochReused,
    /// A node accepts a `Coordinator` message with an outdated epoch.
    OldCoordinatorAccepted,
    /// A node's rank changes during an election.
    ScoreNotFrozen,
    /// Epochs are not written.
    EpochNotPersisted,
}
