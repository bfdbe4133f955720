//! Messages between voters.

use crate::base::id::Incarnation;
use serde::{Deserialize, Serialize};

/// Each message contains the sender's whole state, so loss and duplication are harmless.
///
/// ```text
/// alpha ------ Votes [delta.1] ----> beta, gamma     repeated while the fault lasts
/// beta  ------ Votes [delta.1] ----> alpha, gamma    a majority of four is three
/// gamma ------ Votes [delta.1] ----> alpha, beta     third vote: each node claims the exclusion
/// alpha <--- Ended [] + report ----> beta, gamma     two rounds confirm the claim of alpha
/// alpha ---- Ended [delta.1] ------> all             for nodes that missed a vote
/// ```
///
/// Votes are sent unsequenced, because a vote that waited for a reconnection would be outdated.
/// An `Ended` message stays true, so it may be queued.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MembershipMessage {
    /// The sender votes to exclude exactly these incarnations.
    VotesToExclude {
        /// Increases with every change, because messages may arrive out of order.
        version: u64,
        /// The incarnations to exclude.
        incarnations: Vec<Incarnation>,
    },
    /// These incarnations, and all earlier incarnations of their nodes, have ended.
    /// The body may hold a `ClaimReport`.
    Ended(Vec<Incarnation>),
}

/// A voter's intention to exclude `targets`: see [`super::claims`]. Without targets, there is no claim.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Claim {
    /// The number of the round. It increases with every round, across all claims of an incarnation.
    pub(super) round: u64,
    /// Whether the first round is over, so that the claim can succeed at any moment.
    pub(super) confirming: bool,
    pub(super) targets: Vec<Incarnation>,
}

/// All that the receiver needs to know about the sender's claims. Each report replaces the previous one.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct ClaimReport {
    /// Whether the sender has just met the receiver.
    pub(super) greeting: bool,
    /// The sender's own claim.
    pub(super) claim: Claim,
    /// The round of the receiver's claim that the sender holds. `None` if the sender cannot be a witness.
    pub(super) answers: Option<u64>,
    /// The targets of all claims that the sender holds.
    pub(super) at_risk: Vec<Incarnation>,
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(membership: MembershipMessage, ClaimReport);
