//! The plain values that pages, JSON and the terminal show.
//!
//! Fields that end in `at_ms` are milliseconds since 1970. Other fields that end in `_ms` are durations.
//! `None` means that a value is unknown, unless the field states another meaning.

use serde::{Deserialize, Serialize};

/// Declares public structs with the traits that all values of the overview have.
macro_rules! values {
    ($($item:item)*) => {$(
        #[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
        $item
    )*};
}
pub(super) use values;

/// How well a cluster, a node or a service is. A greater value is worse.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Health {
    /// Everything is known to work.
    Well,
    /// A repair or an election is in progress.
    Busy,
    /// Answers are missing.
    #[default]
    Unknown,
    /// A person should check the cause.
    Look,
    /// Something has stopped working.
    Down,
}

impl Health {
    /// Returns the name that JSON and the style sheet use.
    pub fn name(self) -> &'static str {
        ["well", "busy", "unknown", "look", "down"][self as usize]
    }
}

/// The rule that gave a [`ClusterVerdict`]. JSON has the name in snake case, such as `majority_lost`.
///
/// The first rule that applies wins, mostly in the order of this list. But a full disk, a failing service and a budget
/// in doubt come before `NobodyLeads`, the pause of files comes after `OneWay`, and a conflict between replicas
/// comes first.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Situation {
    /// Half of the voters or more are out of reach. Applies only with a log or a uniform broadcast.
    MajorityLost,
    /// A part of a file has no copy on a node that answers, or files pause during an upgrade.
    FilesOutOfReach,
    /// Several nodes fell silent within 2 s on open connections, as they do when the network is cut.
    TwoParts,
    /// A node is running, but its messages reach only some nodes. Its answer comes through another node.
    OneWay,
    /// Nodes are *down* (the connection has ended) or *silent* (paused, without power, or cut off). The verdict names
    /// recent refusals, as for a wrong secret.
    NodesDown,
    /// The replica of a node is disabled, for example because it is damaged or was removed.
    LogDisabled,
    /// The log has no leader.
    NobodyLeads,
    /// Something runs short, or another warning applies:
    ///
    /// - A disk refuses writes. Or it has less than 5 % and less than 1 GiB free, or less than `disk_warning_bytes`,
    ///   which `NODEWRIGHT_DISK_WARNING_BYTES` sets for the commands.
    /// - A disk has less than 5 % and fewer than 50,000 inodes free.
    /// - A node uses 90 % of its file descriptors, or a store uses 95 % of its budget, or that budget is in doubt.
    /// - A service warns or fails, a voter has a new address, or `most_peers` keeps two nodes apart.
    /// - A certificate, a clock or the rotation of the secret needs a look.
    NearlyFull,
    /// A node is copying file parts, or its log is more than a second behind.
    CatchingUp,
    /// Answers are missing after 500 ms, although no node is suspected. Or a service has given no proof for 5 s.
    #[default]
    Unanswered,
    /// Files have too few copies, and no repair is running. Or all copies are in one of several zones.
    ShortOfCopies,
    /// The cluster has one node.
    Alone,
    /// Nothing is wrong.
    Well,
}

/// The short answer to "May I stop this node?".
///
/// It holds for one node, and for the moment of the question. With broken links, a `No` may be too careful.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MayStop {
    /// Everything that works now keeps working.
    Yes,
    /// Files would be unreadable, but a running repair will change that. Or a joining node must get its vote first.
    /// Or the node has left the ring, and files are unreadable.
    NotYet,
    /// Writes, image tasks and views of shared pictures would stop, or files would be unreadable. Or a state machine,
    /// actors or another service need the node.
    No,
    /// Answers are missing, or broken links make the effect uncertain.
    #[default]
    Unknown,
    /// No node that answers receives anything from the node.
    AlreadyDown,
}

impl MayStop {
    /// Returns the word for a table. The word is empty for a node that is down.
    pub fn word(self) -> &'static str {
        ["Yes", "Not yet", "No", "Unknown", ""][self as usize]
    }
}

/// Whether one node receives the messages of another node.
#[derive(Copy, Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Hearing {
    /// Both nodes are the same.
    Itself,
    /// Messages arrive.
    Heard {
        /// The latest round trip.
        round_trip_ms: Option<f64>,
    },
    /// Messages arrive, but messages in the other direction are lost.
    OneWay,
    /// The other node is suspected, disconnected or has ended.
    Silent {
        /// Time since the last message. `None` if no message has ever arrived.
        for_ms: Option<u64>,
    },
    /// The receiving node has not answered.
    Unknown,
}

values! {
    /// The state of a cluster, as one node sees it.
    pub struct Overview {
        /// Name of the node that has collected the values.
        pub seen_from: String,
        /// Time of the collection.
        pub at_ms: u64,
        /// The state in sentences.
        pub verdict: ClusterVerdict,
        /// Number of voters. Voters that have never connected count, but may be missing in `nodes`.
        pub voters: usize,
        /// All known nodes, in a stable order.
        pub nodes: Vec<NodeOverview>,
        /// The document store; `None` if the node has none.
        pub documents: Option<DocumentsOverview>,
        /// The file ring; `None` if the node has none.
        pub files: Option<FilesOverview>,
        /// The steganography service; `None` if the node has none.
        pub tasks: Option<TasksOverview>,
        /// The components of the node `seen_from`.
        pub components: Vec<ComponentOverview>,
        /// The latest events, the newest first.
        pub events: Vec<TimelineEvent>,
    }

    /// The state of a cluster in sentences. Texts that do not apply are empty.
    pub struct ClusterVerdict {
        /// The rule that applies.
        pub situation: Situation,
        /// The severity.
        pub health: Health,
        /// The severity in words, such as "Needs a look".
        pub word: String,
        /// Time for which the situation has been observed.
        pub for_ms: u64,
        /// The main sentence.
        pub headline: String,
        /// The observation behind the headline.
        pub reason: String,
        /// The effect on the services.
        pub consequence: String,
        /// The next step for a person.
        pub action: String,
        /// Names of the nodes that cause the situation.
        pub nodes: Vec<String>,
    }

    /// The state of one node.
    pub struct NodeOverview {
        /// The node's name.
        pub name: String,
        /// The severity.
        pub health: Health,
        /// The state in words, such as "Suspected".
        pub state: String,
        /// An addition to `state`, such as "by alpha and beta". May be empty.
        pub detail: String,
        /// Whether the node counts for majorities.
        pub votes: bool,
        /// Whether the node leads the log, or else has won the election.
        pub leads: bool,
        /// Whether the node has answered this time. Otherwise its values are old.
        pub answered: bool,
        /// Age of `machine`, `up_for_ms` and `applied`. `None` if the node has never answered.
        pub age_ms: Option<u64>,
        /// Time since any node that answers has received a message from this node.
        pub last_heard_ms: Option<u64>,
        /// Name of the node that has forwarded the answer. `None` for a direct answer.
        pub through: Option<String>,
        /// Measurements of the process and its machine.
        pub machine: MachineUsage,
        /// Time since the start of the node's incarnation.
        pub up_for_ms: Option<u64>,
        /// The highest applied index of the log.
        pub applied: Option<u64>,
        /// The node's repair; `None` if no repair is running.
        pub repair: Option<RepairProgress>,
        /// One entry for each of [`Overview::nodes`]: whether this node receives the messages of that node.
        pub hears: Vec<Hearing>,
        /// The effects of a stop or a failure of this node.
        pub stop: StopAdvice,
    }

    /// Measurements of a process and its machine.
    pub struct MachineUsage {
        /// The machine's load average of one minute.
        pub load: Option<f64>,
        /// Resident memory of the process.
        pub memory_bytes: Option<u64>,
        /// Free space for the node's directory.
        pub disk_free_bytes: Option<u64>,
        /// Size of the file system of the node's directory.
        pub disk_bytes: Option<u64>,
    }

    /// The answer to "May I stop this node?", over all services.
    pub struct StopAdvice {
        /// The short answer.
        pub answer: MayStop,
        /// The reasons or side effects, in sentences. May be empty.
        pub note: String,
        /// Whether the majority would be lost. Documents, files, image tasks and shares all need a majority.
        pub writes_stop: bool,
        /// Number of files with a part whose only reachable copy is on this node.
        pub files_lost: u64,
        /// Number of running and waiting image tasks that would start again on other nodes.
        pub tasks_moved: u64,
    }

    /// The progress of a repair, in file parts.
    pub struct RepairProgress {
        /// Parts that are copied.
        pub done: u64,
        /// Parts that are copied or still missing.
        pub total: u64,
        /// The remaining time, estimated from the speed so far.
        pub left_ms: Option<u64>,
    }

    /// The state of the document store.
    pub struct DocumentsOverview {
        /// The severity.
        pub health: Health,
        /// The state in a sentence.
        pub sentence: String,
        /// The collections, according to the local replica.
        pub collections: Vec<CollectionOverview>,
    }

    /// The state of one collection.
    pub struct CollectionOverview {
        /// The collection's name.
        pub name: String,
        /// Number of documents.
        pub documents: u64,
        /// Size of the documents and indexes.
        pub bytes: u64,
        /// The nodes that lack changes, in words: "nobody", "gamma" or "delta unknown".
        pub behind: String,
    }

    /// The state of the file ring.
    pub struct FilesOverview {
        /// The severity.
        pub health: Health,
        /// The state in a sentence.
        pub sentence: String,
        /// The numbers; `None` before the first count.
        pub counts: Option<FileCounts>,
        /// The sum of all repairs; `None` if no repair is running.
        pub repair: Option<RepairProgress>,
    }

    /// Numbers over all files. A copy counts only if its node answers and lists the copy.
    ///
    /// While somebody watches, the count is repeated after 1 s for each 4,000 parts: at least 0.5 s, and at most 30 s.
    /// It needs memory for each part on the node that is asked.
    pub struct FileCounts {
        /// Age of the count.
        pub age_ms: u64,
        /// Number of files.
        pub files: u64,
        /// Size of all files, without copies.
        pub bytes: u64,
        /// Number of parts, without copies.
        pub parts: u64,
        /// The lowest number of copies of any part; 0 without files.
        pub fewest_copies: u64,
        /// Number of parts with fewer copies than wanted.
        pub short_parts: u64,
        /// Number of files with a part that has no copy.
        pub unreadable_files: u64,
        /// Number of copies that were never read and compared after they were written.
        pub unchecked_copies: u64,
        /// The oldest check of all other copies.
        pub oldest_check_at_ms: Option<u64>,
    }

    /// The image tasks of all nodes that answer.
    pub struct TasksOverview {
        /// The severity.
        pub health: Health,
        /// The state in a sentence.
        pub sentence: String,
        /// The sums.
        pub counts: TaskCounts,
    }

    /// Numbers of image tasks.
    pub struct TaskCounts {
        /// Tasks that have a worker.
        pub running: u64,
        /// Tasks that wait for a worker.
        pub waiting: u64,
        /// Tasks that have succeeded since the start of their node.
        pub done: u64,
        /// Tasks that have failed since the start of their node.
        pub failed: u64,
    }

    /// The state of one component.
    pub struct ComponentOverview {
        /// The component's name.
        pub name: String,
        /// The component's task in a few words. Empty for a component of the user.
        pub purpose: String,
        /// Number of inputs in the mailbox.
        pub waiting: u64,
        /// Number of restarts in this incarnation of the node.
        pub restarts: u64,
    }

    /// An entry of the timeline.
    pub struct TimelineEvent {
        /// Time of the observation.
        pub at_ms: u64,
        /// The severity.
        pub health: Health,
        /// The event in words.
        pub text: String,
    }

    /// The past, as one node has observed it.
    ///
    /// The node samples its own view once a second. It keeps 15 minutes by seconds, 24 hours by minutes, and 50 events,
    /// in less than 2 MiB. A restart clears the history.
    pub struct ClusterHistory {
        /// Time between two points.
        pub step_ms: u64,
        /// Names of the nodes, in the order of [`HistoryPoint::nodes`].
        pub nodes: Vec<String>,
        /// The points of the whole span, the oldest first. Points before the node's start have unknown values.
        pub points: Vec<HistoryPoint>,
    }

    /// One step of a [`ClusterHistory`].
    pub struct HistoryPoint {
        /// The start of the step.
        pub at_ms: u64,
        /// Broadcast messages that this node has delivered, per second.
        pub delivered_per_second: Option<f64>,
        /// Log entries that this node has applied, per second. `None` also without a log.
        pub applied_per_second: Option<f64>,
        /// Median time of this node's writes to the log. `None` also without writes.
        pub write_p50_ms: Option<f64>,
        /// The 99th percentile of the same times.
        pub write_p99_ms: Option<f64>,
        /// The worst state of each node during the step.
        pub nodes: Vec<Health>,
    }

    /// A page of files with their copies, in the order of the names.
    pub struct CopiesPage {
        /// Age of the count.
        pub age_ms: u64,
        /// The files.
        pub files: Vec<FileCopies>,
        /// Whether more files follow the last file.
        pub more: bool,
    }

    /// The copies of one file.
    pub struct FileCopies {
        /// The file's name.
        pub name: String,
        /// The file's size.
        pub bytes: u64,
        /// `Well` only if all wanted copies are known to exist.
        pub health: Health,
        /// Number of copies that each part should have.
        pub wanted: u64,
        /// The lowest number of known copies of any part.
        pub copies: u64,
        /// Names of the nodes whose failure would make the file unreadable.
        pub lost_with: Vec<String>,
        /// For each part, the nodes that should store the part.
        pub parts: Vec<Vec<PartCopy>>,
    }

    /// One copy of one part.
    pub struct PartCopy {
        /// Name of the node that should store the copy.
        pub node: String,
        /// Whether the node lists the copy and has found no damage. `None` if the node has not answered.
        pub stored: Option<bool>,
        /// The last time at which the copy was read and compared with its hashes. `None` also means never.
        pub checked_at_ms: Option<u64>,
    }
}

/// The length and the step of a [`ClusterHistory`].
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum HistorySpan {
    /// 15 minutes in 900 points.
    Seconds,
    /// 15 minutes in 180 points.
    FiveSeconds,
    /// 24 hours in 1,440 points.
    Minutes,
}
