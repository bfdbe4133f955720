//! The messages inside the encrypted handshake, and the reasons for rejecting a connection.
//!
//! ```text
//!   dialling side                          accepting side
//!     preamble, message 1 (e)          ->
//!                                      <-  preamble, message 2 (e, s): HandshakeHello
//!     message 3 (s): DialerAnswer      ->      decision of the dialling side
//!                                      <-  HandshakeAnswer: decision of the accepting side
//! ```

use crate::base::id::{Incarnation, Kind, NodeId};
use crate::component::ClusterClaim;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use thiserror::Error;

/// Version of the links' wire format.
pub(super) const WIRE_VERSION: u8 = 1;
/// Limits of a hello. The sender truncates its name and its list of components, and omits `listed_hosts` if they are
/// too long. The receiver refuses a hello whose name, host or list of components exceeds the limit.
pub(super) const NAME_BYTES_MAX: usize = 128;
pub(super) const HOST_BYTES_MAX: usize = 253;
pub(super) const PROVIDES_MAX: usize = 256;
pub(super) const LISTED_HOST_BYTES_MAX: usize = 8 << 10;

/// The role that a node announces in its hello.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum HelloRole {
    Voter,
    Observer,
    Client,
    Joiner,
}

/// A member's address, sent to a joining node so that it can dial the member.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct MemberAddress {
    /// The member's listen address.
    pub(super) address: SocketAddr,
    /// The member's node id, if known.
    pub(super) node: Option<NodeId>,
    /// The host name that leads to the member also after a move. On the wire, it follows the list.
    #[serde(skip)]
    pub(super) host: Option<String>,
}

/// The message with which each side identifies itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct HandshakeHello {
    pub(super) incarnation: Incarnation,
    pub(super) name: String,
    /// A random number for each incarnation. Distinguishes two nodes that have the same id.
    pub(super) boot: u64,
    pub(super) role: HelloRole,
    /// The sender's listen address. An unspecified IP means the source IP of the connection.
    pub(super) listen: Option<SocketAddr>,
    pub(super) block_bytes_max: u32,
    /// Number of voters in the sender's configuration.
    pub(super) voters: u32,
    pub(super) provides: Vec<(Kind, String)>,
    /// `None` for a node without a log. On the wire, it follows the message.
    #[serde(skip)]
    pub(super) claim: Option<ClusterClaim>,
    /// The host of the sender's advertised address, if that is a name. It follows the claim.
    #[serde(skip)]
    pub(super) host: Option<String>,
    /// The host names and ports of the sender and of the peers that it dials. Two nodes whose lists share no entry are
    /// meant for different clusters. Empty if the sender has no list that allows this conclusion, for example because
    /// it lists peers by IP address. On the wire, it follows the host.
    #[serde(skip)]
    pub(super) listed_hosts: Vec<String>,
}

impl HandshakeHello {
    /// Returns the advertised address, if that has a host name.
    pub(super) fn own_name(&self) -> Option<String> {
        Some(normalized(self.host.as_ref()?, self.listen?.port()))
    }

    /// Returns whether two nodes with logs are configured for different clusters, because their `listed_hosts` share no
    /// entry. This works even before the nodes have cluster ids.
    pub(super) fn is_meant_for_other_cluster(&self, other: &HandshakeHello) -> bool {
        let Some((own, theirs)) = self.claim.as_ref().zip(other.claim.as_ref()) else { return false };
        let is_one_cluster = own.cluster.is_some() && own.cluster == theirs.cluster;
        let are_related = is_one_cluster || own.succeeds(theirs) || theirs.succeeds(own);
        // A joining node lists only its seed nodes at first, and learns the members' host names later. So its list
        // counts only once it is in a cluster with other members, and only if the peer advertises a host name.
        let has_list = |hello: &HandshakeHello, claim: &ClusterClaim, peer: &HandshakeHello| {
            let has_learned = claim.cluster.is_some() && !claim.is_alone && peer.host.is_some();
            !hello.listed_hosts.is_empty() && (hello.role != HelloRole::Joiner || has_learned)
        };
        let both_have_lists = has_list(self, own, other) && has_list(other, theirs, self);
        // A member that has joined later still lists the names of removed members, and a new cluster may reuse such a
        // name. So if the only shared name is the own name of a node that is about to bootstrap, that proves nothing.
        let is_reused = |host: &String, founder: &HandshakeHello, claim: &ClusterClaim, peer: &HandshakeHello| {
            let own = founder.own_name();
            let is_own = |it: &String| own.as_ref() == Some(it);
            let has_peers = !founder.listed_hosts.iter().all(is_own);
            peer.role == HelloRole::Joiner && claim.cluster.is_none() && has_peers && is_own(host)
        };
        let is_shared = |host: &String| {
            other.listed_hosts.contains(host)
                && !is_reused(host, self, own, other)
                && !is_reused(host, other, theirs, self)
        };
        !are_related && both_have_lists && !self.listed_hosts.iter().any(is_shared)
    }
}

/// Returns a host and its port in the one spelling of [`HandshakeHello::listed_hosts`].
pub(super) fn normalized(host: &str, port: u16) -> String {
    format!("{}:{port}", host.trim_end_matches('.').to_ascii_lowercase())
}

/// The dialling side's last message. A refusal names its sender too: the accepting side believes
/// only a peer that it would admit.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum DialerAnswer {
    Hello(HandshakeHello),
    Refused(HandshakeHello, HandshakeError),
}

/// The accepting side's last message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum HandshakeAnswer {
    Accepted,
    Refused(HandshakeError),
    /// Accepts a joining node and lists the other members.
    Welcome(Vec<MemberAddress>),
}

/// Why a connection is refused.
#[derive(Clone, PartialEq, Eq, Debug, Error, Serialize, Deserialize)]
pub enum HandshakeError {
    /// Another version of the wire format.
    #[error("the wire versions differ ({theirs} and {ours}): run the same release on all nodes")]
    Version {
        /// The refused side's version.
        theirs: u8,
        /// The refusing side's version.
        ours: u8,
    },
    /// The two sides have different maximum block sizes.
    #[error("the block limits differ ({theirs} and {ours} bytes): run the same release on all nodes")]
    BlockBytes {
        /// The refused side's limit.
        theirs: u32,
        /// The refusing side's limit.
        ours: u32,
    },
    /// Only one side encrypts its links.
    #[error(
        "one side has a cluster secret and the other has none: give all nodes and commands the same secret file; a lone \
         server keeps it as cluster.secret in its directory"
    )]
    Mode,
    /// The cluster secrets differ (or the first message was damaged).
    #[error("the cluster secrets differ: give all nodes and commands the same secret file")]
    WrongSecret,
    /// A handshake message is invalid: damaged, replayed or forged.
    #[error("a handshake message is damaged, replayed or forged")]
    Garbled,
    /// The static key is not allowed.
    #[error("the key {key} is not allowed: add it to the allowed keys")]
    UnknownKey {
        /// Its text form.
        key: String,
    },
    /// The static key is not the one pinned to the name.
    #[error(
        "the key {key} is not the one pinned to {name}: another node took the name, or its key changed and the pin did not"
    )]
    PinnedKey {
        /// The pinned name.
        name: String,
        /// The text form of the refused key.
        key: String,
    },
    /// Two running nodes have one id.
    #[error("{incarnation} ({name}) runs twice, at {here} and at {there}: give each node a name of its own")]
    NameClash {
        /// The id in question.
        incarnation: Incarnation,
        /// The name.
        name: String,
        /// The address under which the refusing side knows the node.
        here: String,
        /// The address of the refused node.
        there: String,
    },
    /// The voters excluded this incarnation.
    #[error("this incarnation was excluded by the voters")]
    Ended {
        /// The lowest incarnation number that is admitted.
        at_least: u64,
    },
    /// A newer incarnation of the same node is known.
    #[error("a newer incarnation of this node is known")]
    Superseded {
        /// The lowest incarnation number that is admitted.
        at_least: u64,
    },
    /// The peer limit is reached.
    #[error("{name} already has {max} peers, which is its limit: raise `most_peers` on all nodes, or run fewer")]
    TooManyPeers {
        /// The refusing node.
        name: String,
        /// Its limit.
        max: u32,
    },
    /// The client limit is reached.
    #[error("{name} already has {max} clients, which is its limit")]
    TooManyClients {
        /// The refusing node.
        name: String,
        /// Its limit.
        max: u32,
    },
    /// The voter configured at this address is another node.
    #[error(
        "the voter at {address} is {bound}, not {incarnation}: voters do not change while a cluster runs. With a log, let a new node join"
    )]
    SlotTaken {
        /// The configured address.
        address: String,
        /// The node that was found at this address first.
        bound: String,
        /// The refused incarnation.
        incarnation: Incarnation,
    },
    /// A voter that is not in this node's list.
    #[error(
        "{name} at {address} is not among the peers of the dialled node: list it in has_peers everywhere, \
         or join as an observer"
    )]
    NotAPeer {
        /// The refused node.
        name: String,
        /// Its address.
        address: String,
    },
    /// A node dialled itself.
    #[error("the node dialled itself")]
    Myself,
    /// Both sides dialled at the same time, and the other connection is kept.
    #[error("both sides dialled, the other connection is kept")]
    OtherDial,
    /// The node is stopping.
    #[error("the node is stopping")]
    Stopping,
    /// The incarnation number cannot be right. If it were accepted, no later run of the node could connect.
    #[error(
        "the incarnation number {incarnation_number} is too far ahead of the clock of the refusing node: set both \
         clocks; if the number itself is wrong, delete the file 'incarnation' in the refused node's directory"
    )]
    IncarnationAhead {
        /// The refused number.
        incarnation_number: u64,
    },
    /// The nodes are not in one cluster. Only nodes that have sent a claim get this answer.
    #[error(
        "the two nodes are not in one cluster: an address may have a new owner, or their lists of peers share no name"
    )]
    OtherCluster,
    /// The peer's program is too old to work with this one. The peer could not decode this answer, so it is never sent.
    #[error(
        "the other side runs a version before 0.3.0: stop all nodes and clients, and start them with this version; \
         to avoid the pause, upgrade to 0.3.0 first"
    )]
    Outdated,
}

impl HandshakeError {
    /// Replaces the refusals that concern a node's id by `OtherCluster`, if the peer `is_foreign`. Two clusters may use
    /// the same names for their nodes, so what one knows of a name must not restart or stop a node of the other.
    pub(super) fn between(self, is_foreign: bool) -> Self {
        use HandshakeError::{Ended, NameClash, OtherCluster, Superseded};
        match self {
            Ended { .. } | NameClash { .. } | Superseded { .. } if is_foreign => OtherCluster,
            refusal => refusal,
        }
    }

    /// A short name, for counters.
    pub fn name(&self) -> &'static str {
        match self {
            HandshakeError::Version { .. } => "wrong version",
            HandshakeError::BlockBytes { .. } => "other block limit",
            HandshakeError::Mode => "sealed and unsealed",
            HandshakeError::WrongSecret => "wrong secret",
            HandshakeError::Garbled => "garbled handshake",
            HandshakeError::UnknownKey { .. } => "unknown key",
            HandshakeError::PinnedKey { .. } => "not the pinned key",
            HandshakeError::NameClash { .. } => "name clash",
            HandshakeError::Ended { .. } => "life ended",
            HandshakeError::Superseded { .. } => "life outlived",
            HandshakeError::TooManyPeers { .. } => "too many peers",
            HandshakeError::TooManyClients { .. } => "too many clients",
            HandshakeError::SlotTaken { .. } => "voter slot taken",
            HandshakeError::NotAPeer { .. } => "not a peer",
            HandshakeError::Myself => "myself",
            HandshakeError::OtherDial => "other dial goes on",
            HandshakeError::Stopping => "stopping",
            HandshakeError::IncarnationAhead { .. } => "incarnation ahead of the clock",
            HandshakeError::OtherCluster => "other cluster",
            HandshakeError::Outdated => "version before 0.3.0",
        }
    }
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(handshake: HandshakeHello, DialerAnswer, HandshakeAnswer);
