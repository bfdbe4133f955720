//! Settings of a replica.

use super::level::{LEVEL_MAX, LEVEL_MIN, Limits};
use super::state_machine::StateMachine;
use super::witness_file::FileFacts;
use crate::base::id::Kind;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// The state machines of a group, by the channel of their commands. All replicas need equal machines.
pub type Machines = BTreeMap<Kind, Arc<dyn Fn() -> Box<dyn StateMachine> + Send + Sync>>;

/// Settings of a replica.
#[derive(Clone)]
pub struct Config {
    /// The replicated state machines.
    pub machines: Machines,
    /// Size of a log segment in bytes. Default: 16 MiB. Larger segments are created and deleted less often.
    pub segment_bytes: u64,
    /// Bytes of applied entries between two snapshots, or half the last snapshot if that is more. Default: 32 MiB.
    /// Up to twice this setting stays in memory for lagging followers. Followers that lag further receive a snapshot.
    pub snapshot_bytes: u64,
    /// Duration of an engine tick. Default: 25 ms. An election starts after 20 to 60 ticks
    /// without a leader. The leader sends a heartbeat every 4 ticks.
    pub tick: Duration,
    /// Maximum bytes of this node's commands that wait for their outcome. Further ones are refused. Default: 16 MiB.
    pub proposed_bytes_max: u64,
    /// Bytes delivered and not yet handled, above which all nodes hold their broadcasts: 8 MiB.
    pub unhandled_bytes_max: u64,
    /// Number of long queries that run at once on the worker pool. Short ones use one further worker. Default: 1.
    pub scans_max: usize,
    /// Time after which a learner takes the vote of a silent voter. Default: 10 s.
    pub replace_after: Duration,
    /// Time after which a member that is down is removed, as long as three voters stay. Default: never.
    pub forget_after: Option<Duration>,
    /// Time between two readings of all files that a start needs. Default: one hour.
    pub scrub_every: Duration,
    /// Whether a service keeps data of its own on the members. The leader then only publishes
    /// [`MembersOverdue`](super::MembersOverdue), and the service removes them.
    pub asks_before_forgetting: bool,
    /// This node's failure domain, such as a rack: a name that it shares with the nodes that may fail together with it.
    pub zone: Option<String>,
    /// The id of the only group that the replica may belong to. With an id, it never founds a new group.
    pub cluster: Option<u64>,
    /// How long a single, unused replica waits at its start before it serves. An existing cluster that lists this node
    /// can reach it in that time, which prevents a split brain. A replica also waits this long before it founds a group
    /// in several zones.
    pub claim_wait: Duration,
    /// Facts about the real files. Without their creation times, only the peers notice an older copy of the directory.
    pub files: Option<Arc<dyn FileFacts>>,
    /// Whether the operator has said that the directory was restored. The replica clears this once it may run.
    pub is_restored: Arc<AtomicBool>,
    /// How long quarantined directories that have met only other quarantined ones wait for a regular peer. The cluster
    /// may have gained members since the copies were made.
    pub copy_wait: Duration,
    /// Makes the replica the only member of a new group, with the data in its directory.
    pub new_group: Option<NewGroup>,
    /// Whether the limits of the machines are mere defaults, which must never replace the limits of an existing group.
    pub keeps_limits: bool,
    /// The highest cluster level that the replica knows. Tests lower it to write the directories of old releases, and raise
    /// it to play the next release.
    pub level_max: u8,
    /// Publishes [`LogApplied`](super::LogApplied) for every entry, for checkers.
    #[doc(hidden)]
    pub traced: bool,
    #[cfg(feature = "lab")]
    pub mutant: Option<Mutant>,
}

/// A group that takes over the state of a directory.
#[derive(Clone, Copy, Debug)]
pub struct NewGroup {
    /// The index at which its log begins. Versions and fencing tokens are indexes, so this must be above all indexes
    /// that the earlier group has used, also those that the directory lacks. `None` serves to read a
    /// directory without changing it: the indexes go on, and a group of one stays as it is.
    pub index: Option<u64>,
    /// What the directory must hold.
    pub source: GroupSource,
    /// The id of the earlier group that the operator has declared lost. Its members stop when they meet the new one.
    pub replaces: Option<u64>,
}

/// The data with which a [`NewGroup`] begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum GroupSource {
    /// A log without damage.
    Log,
    /// A log, or what is left of a damaged one.
    Remains,
    /// The snapshot of a backup, which has no log.
    Backup,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            machines: Machines::new(),
            segment_bytes: 16 << 20,
            snapshot_bytes: 32 << 20,
            tick: Duration::from_millis(25),
            proposed_bytes_max: 16 << 20,
            unhandled_bytes_max: 8 << 20,
            scans_max: 1,
            replace_after: Duration::from_secs(10),
            forget_after: None,
            scrub_every: Duration::from_secs(3600),
            asks_before_forgetting: false,
            zone: None,
            cluster: None,
            claim_wait: Duration::ZERO,
            files: None,
            is_restored: Arc::default(),
            copy_wait: Duration::ZERO,
            new_group: None,
            keeps_limits: false,
            level_max: LEVEL_MAX,
            traced: false,
            #[cfg(feature = "lab")]
            mutant: None,
        }
    }
}

impl Config {
    /// Adds a state machine for the commands on `channel`.
    #[must_use]
    pub fn machine(mut self, channel: Kind, make: impl Fn() -> Box<dyn StateMachine> + Send + Sync + 'static) -> Self {
        self.machines.insert(channel, Arc::new(make));
        self
    }

    /// Returns whether the replica only serves to read its directory. Its writes stay in memory, so it takes no snapshots.
    pub(super) fn only_reads(&self) -> bool {
        self.new_group.is_some_and(|group| group.index.is_none())
    }

    /// Returns the lowest level at which the replica writes.
    pub(super) fn level_min(&self) -> u8 {
        LEVEL_MIN.min(self.level_max)
    }

    pub(super) fn starts_from(&self, source: GroupSource) -> bool {
        self.new_group.is_some_and(|group| group.source == source)
    }

    /// Returns the configured limits of all state machines.
    pub(super) fn limits(&self) -> Limits {
        self.machines.values().flat_map(|make| make().limits()).map(|(name, value)| (name.into(), value)).collect()
    }

    /// Returns the limits that this node wants for its group.
    pub(super) fn settings(&self) -> Limits {
        if self.keeps_limits { Limits::new() } else { self.limits() }
    }
}

/// Deliberate bugs that the tests must find.
#[cfg(feature = "lab")]
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum Mutant {
    /// Messages that need a sync are sent before the sync.
    SyncDropped,
    /// The vote is not written.
    VoteNotPersisted,
    /// A leader answers reads without asking a majority.
    LeaseRead,
    /// A repeated proposal is applied twice.
    ApplyTwice,
    /// A leader acknowledges what it alone has.
    AckBeforeMajority,
    /// The log is truncated behind a snapshot that was not synced.
    SnapshotUnsynced,
    /// A disk operation that failed counts as done.
    FailedSyncIgnored,
    /// The term is forgotten with every incarnation.
    TermForgotten,
    /// Every hello that a replica sends in its first second is lost.
    FirstHellosLost,
    /// A leader removes a voter without asking whether the others still answer.
    NoQuorumProbe,
    /// A leader appends proposals after their deadline.
    DeadlineIgnored,
    /// The state machines use the configured limits instead of the recorded limits.
    LocalLimits,
    /// A segment that replaces other segments is written in place, so a crash can tear it.
    SegmentTorn,
    /// Only votes are sent before their sync.
    VotesEarly,
    /// A leader sends entries before its term is synced.
    LeadsEarly,
    /// The empty entry of a new leader is not applied.
    EmptyEntriesDropped,
    /// A log that ends before its synced end counts as torn.
    ExtentIgnored,
    /// Each node takes its own wall clock for the cluster's time.
    OwnClockTrusted,
    /// A split brain never fences a cluster.
    SplitBrainIgnored,
    /// New data may take the last bytes of a disk.
    NoDiskReserve,
    /// The files that an interrupted compaction has left stay.
    LeftoversKept,
    /// A replica does not check the marks that its peers return.
    MarksIgnored,
    /// The marks of the peers stay in memory.
    MarksNotStored,
    /// A starting replica votes before its peers have returned their marks.
    VotesBeforeWitnesses,
    /// A replica stops as soon as it learns that its removal is committed.
    RemovalAppliedEarly,
}
