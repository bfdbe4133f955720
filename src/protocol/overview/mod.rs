//! The overview: the state of all nodes as plain values, from any node.
//!
//! ```text
//! caller --> round: ask all nodes --> census: list files, ask for inventories --> survey --> overview
//!            (at most 400 ms)         (only if the last census is too old)
//! ```
//!
//! **Cost.** Nodes exchange messages only for a caller. Without callers, a node reads its own counters once a second.
//!
//! **Guarantee.** A caller has an answer after 500 ms. Votes and copies count only if their node has answered.
//!
//! Services never import each other. So the node supplies [`Sources`], which call the other services.
//!
//! | file | content |
//! |---|---|
//! | `values` `gauges` | the results; the numbers that other components publish |
//! | `report` | the facts that nodes exchange |
//! | `component` | inputs, calls, and the steps of a collection |
//! | `census` | counts the copies of files |
//! | `local_view` `history` | local observations: peers and services; the timeline and samples |
//! | `survey` | the reports of one round: who runs, who votes, who reaches whom |
//! | `states` | the interface for states that a page lists |
//! | `stop` `verdict` `describe` | pure functions from a survey to the results |

mod census;
mod component;
mod describe;
mod gauges;
mod history;
mod local_view;
mod report;
mod states;
mod stop;
mod survey;
mod values;
mod verdict;

pub use census::{FileList, ListedFile};
pub use component::{
    ClusterMonitor, Config, Cx, FileSource, Host, NAME, Probe, REQUEST, ReadCopies, ReadGauges, ReadHistory,
    ReadOverview, ReadOwnFailure, Signal, Sources, route,
};
pub use gauges::{GaugeTable, Gauges, NodeGauges};
pub use report::{BudgetUse, Fact, InventoryPage, InventoryRequest, LinkFacts, LogFacts, RingFacts, Shortage};
pub use states::{PageAccess, StateSource};
pub use survey::Composition;
pub use values::{
    ClusterHistory, ClusterVerdict, CollectionOverview, ComponentOverview, CopiesPage, DocumentsOverview, FileCopies,
    FileCounts, FilesOverview, Health, Hearing, HistoryPoint, HistorySpan, MachineUsage, MayStop, NodeOverview,
    Overview, PartCopy, RepairProgress, Situation, StopAdvice, TaskCounts, TasksOverview, TimelineEvent,
};

/// Maximum number of nodes in each table of the overview.
const NODES_MAX: usize = 256;

/// Returns the milliseconds from `earlier` to `now`.
fn elapsed_ms(earlier: crate::base::time::Time, now: crate::base::time::Time) -> u64 {
    now.since(earlier).as_millis() as u64
}

/// Bugs for the tests to catch.
#[cfg(feature = "lab")]
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum Mutant {
    /// The node that stops still counts as a voter.
    OwnVoteCounts,
    /// Files do not matter for a stop.
    FilesIgnored,
    /// A stop needs one voter more than a majority.
    SpareVoterNeeded,
    /// During a change of the voters, only the new ones count.
    OldVotersIgnored,
    /// Each service counts as working, whatever its proofs say.
    ProofsIgnored,
}
