//! Election of one leader: Bully, by id or by load.
//!
//! ```text
//!   candidate -- Election(number, rank) --> all nodes that may be better
//!   candidate <- Answer(number) ----------- a better node, which becomes a candidate
//!   winner ----- Coordinator(epoch) ------> all nodes, if no better node answered in time
//!   leader ----- Coordinator(epoch) ------> all nodes, periodically
//!   leader <---- Outdated(epoch) ---------- a node that lost the leader of a higher epoch;
//!                                           the receiver starts an even higher epoch
//! ```
//!
//! A node becomes a candidate if it suspects the leader or knows no leader. A random delay keeps
//! the nodes from starting at the same time. If a better node answers and then stays silent, a
//! second timeout restarts the election.
//!
//! By id, the highest name wins; numbers in names count as numbers, so `node-10` wins against `node-9`.
//! Ids that were set in the builder win against names, the highest id first. By load, the lowest bucket
//! of the load score wins, and the id breaks ties (see [`score`]). A score is frozen with the first message
//! of an election, so that two nodes always agree on their order. A better node replaces a running leader
//! only with [`Config::pre_emption`], and only after a minimum time.
//!
//! Every leadership has an [`Epoch`], and epochs only increase. A receiver's [`Fence`] rejects
//! commands of earlier leaders. A node rejects every announcement below the highest epoch that it has seen.
//!
//! **Safe mode** (with the replicated log). Bully only picks the *candidate*. The candidate leads if its
//! compare-and-set of the key `leader` in the replicated map succeeds. The log index of that write is
//! the epoch, so there is at most one leader per epoch, under any fault. A minority cannot elect a leader.
//! The leader confirms its key with linearizable reads. Each read renews the lease, measured from the
//! request on the leader's monotonic clock. The lease only *shortens* the time in which a replaced leader
//! still acts; the fence makes its commands harmless. All members of the log take part, also those that joined later.
//! A leader that has been without the log's leader for [`Config::timeout`] resigns. Deleting the key starts an election.
//! If a program stores its own value there, that value is kept, and nobody leads until the key is deleted.
//!
//! **Textbook mode** (without a log, or by choice). Applies Garcia-Molina's rules to the suspicions of the
//! failure detector. In a partition, each side elects its own leader with its own epoch. When the partition
//! heals, the higher epoch wins. A node writes an epoch to disk before it acts on the epoch. Its own epochs
//! are never below its incarnation number, which increases with time. So they also rise without a directory, unless
//! a clock is set back.
//! A single leader is guaranteed only while the network is stable: free of partitions and false suspicions.
//!
//! The epochs of safe mode are log indexes, which do not continue the much higher numbers of textbook mode. So after a
//! change to safe mode, a fence from textbook mode rejects all commands: stop all nodes, and start with new fences.
//!
//! In a stable network, all voters and learners know the same running leader within three times
//! [`Config::timeout`]. An observer may know none.
//!
//! H. Garcia-Molina, *Elections in a Distributed Computing System*, IEEE
//! Transactions on Computers C-31(1), 1982, section IV (the Bully algorithm), with
//! epochs for its coordinator numbers. The fence is that of leases: Gray and
//! Cheriton, *Leases*, SOSP 1989.
//!
//! | file | content |
//! |---|---|
//! | `component` | the election: tracks the peers and the leader, and runs Bully |
//! | `epoch_file` | textbook mode: the highest epoch, on the local disk |
//! | `leader_key` | safe mode: the leader's key in the replicated map, and the lease |
//! | `eligibility` | safe mode: which nodes can lead |
//! | `leader` | the present leader, as events and for the program's threads |
//! | `epoch` `score` `rank` | epochs and fences; the load score; the order of candidates |
//! | `message` `config` | messages and calls; settings |

mod component;
mod config;
mod eligibility;
mod epoch;
mod epoch_file;
mod leader;
#[cfg(feature = "replicated_log")]
mod leader_key;
mod message;
mod rank;
pub mod score;
#[cfg(test)]
mod tests;

pub use component::{Election, NAME, Timer};
#[cfg(feature = "lab")]
pub use config::Mutant;
pub use config::{Config, ElectionMode, RankBy};
pub use epoch::{Epoch, Fence, StaleEpoch};
pub use leader::{ElectionRank, LeaderElected, LeaderLost, LeaderView};
#[cfg(feature = "replicated_log")]
pub use leader_key::KEY;
pub use message::{ActiveTasks, ElectionStatus, Message, ReadElectionStatus};
pub use rank::Rank;
