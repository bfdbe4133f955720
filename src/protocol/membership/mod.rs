//! Membership without consensus: a majority of the voters excludes failed incarnations.
//!
//! The configuration or the node's replicated log ([`VoterSet`]) defines the voters. This module only
//! decides which *incarnation* of each voter counts. A voter *votes to exclude* a peer that has been
//! suspected, or has stalled a broadcast, for `exclude_after`. The vote goes to all voters and is withdrawn
//! when the peer responds again. When a majority votes against an incarnation at the same time, and a
//! majority that will remain has confirmed this (`claims`), the incarnation is *excluded* permanently. The set
//! of excluded incarnations only grows, so nodes may learn it in any order.
//! An excluded node returns as a new incarnation.
//!
//! - *Agreement*: if one node excludes an incarnation, all connected nodes exclude it.
//! - *Majority decision*: every exclusion needs the votes of a majority.
//!   A minority partition cannot exclude a voter.
//! - *A majority remains*: at most a minority of the voters is excluded at a time. With uniform delivery, an
//!   excluded voter counts until its new incarnation has joined ([`Joining`]), because it has lost its messages.
//!
//! Only votes that were repeated within the last `exclude_after` count. Otherwise a minority could
//! add votes from before a partition to the votes that the partition causes.
//!
//! An observer has no vote, and the other nodes do not wait for it. Its sync source therefore excludes it
//! alone, and only locally. An observer that has had no sync source for `exclude_after` restarts and
//! joins again.
//!
//! A *joining node* has no vote either, but connects to all voters. Each member excludes it locally
//! if it stops answering. The node then returns as a new incarnation.
//!
//! If a log defines the voters, each node uses the latest voter set that it has applied. A node votes
//! only after it has received a voter set. Consecutive sets differ by one node, so their majorities overlap.
//! This guarantee does not cover decisions by nodes that are further behind. A removed voter is treated
//! like a joining node: votes by and against it are discarded.
//!
//! The failure assumption is that of primary-partition membership (Ricciardi
//! and Birman, *Using Process Groups to Implement Failure Detection in
//! Asynchronous Environments*, PODC 1991), without its agreed order of views:
//! a set that only grows needs none.

mod claims;
mod component;
mod config;
mod ended_set;
mod events;
mod message;
#[cfg(test)]
mod tests;
mod votes;

pub use component::{Membership, MembershipTimer};
pub use config::Config;
#[cfg(feature = "lab")]
pub use config::Mutant;
pub use events::{AckStalled, Joining, Member, MemberSet, PeerEnded, View, VoterEntry, VoterSet};
pub(crate) use events::{NeverMet, RemovedFromLog};
pub use message::MembershipMessage;
