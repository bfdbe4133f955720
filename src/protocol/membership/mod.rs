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
mod excluded;
mod exclusion_votes;
mod message;
mod peer_faults;
#[cfg(test)]
mod tests;
mod view;
mod voter_set;

pub use component::{Membership, MembershipTimer};
pub use config::Config;
#[cfg(feature = "lab")]
pub use config::Mutant;
pub use message::MembershipMessage;
pub use view::{Member, PeerEnded, View};
pub(crate) use voter_set::RemovedFromLog;
pub use voter_set::{MemberSet, VoterEntry, VoterSet};

use crate::base::event::Event;
use crate::base::id::{Incarnation, Kind};

/// This node votes to exclude an incarnation that it has never met. No failure detector reports such a silence.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(crate) struct NeverMet(pub(crate) Incarnation);

impl Event for NeverMet {
    const NAME: &'static str = "never_met";
}

/// A delivery component stores more than its limit, because `incarnation` does not acknowledge.
/// Counts as a peer fault while `holding` is true. The latest event for each node is retained.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct AckStalled {
    /// The peer whose acknowledgements are missing.
    pub incarnation: Incarnation,
    /// Whether the acknowledgements are still stalled.
    pub holding: bool,
}

impl Event for AckStalled {
    const NAME: &'static str = "holding_back";
    const RETAINED: bool = true;

    fn retained_key(&self) -> u64 {
        self.incarnation.node.0
    }
}

/// A delivery component of this node waits for the state of other voters, so the node still counts as failed.
/// Such a node confirms no exclusion. The latest event of each component is retained.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct Joining {
    /// The delivery component.
    pub delivery: Kind,
    /// Whether the component still waits.
    pub waiting: bool,
}

impl Event for Joining {
    const NAME: &'static str = "joining";
    const RETAINED: bool = true;

    fn retained_key(&self) -> u64 {
        self.delivery.0.into()
    }
}
