//! Messages between voters.

use crate::id::Incarnation;
use serde::{Deserialize, Serialize};

/// Each message contains the sender's whole state, so loss and duplication are harmless.
///
/// ```text
/// alpha ---- Accuses [delta.1] ----> beta, gamma     repeated while the fault lasts
/// beta  ---- Accuses [delta.1] ----> alpha, gamma    a majority of four is three
/// gamma ---- Accuses [delta.1] ----> alpha, beta     third vote: each node excludes delta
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
    Ended(Vec<Incarnation>),
}
