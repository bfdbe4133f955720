//! Identifiers of nodes, incarnations, components and messages.
//!
//! A *node* is a configured participant in the cluster. An *incarnation* is one run of a node.
//! Windows, acknowledgements, votes and duplicate filters are keyed by incarnation, because a restarted node that
//! has lost its state cannot keep its earlier promises.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A node's identity, totally ordered (Bully election needs the order).
///
/// Derived from the node's name unless it is given. Ids with the highest bit
/// set belong to clients, which connect to nodes but are not members.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeId(pub u64);

const CLIENT_BIT: u64 = 1 << 63;

impl NodeId {
    /// The id that a node named `name` has when none is given.
    pub fn from_name(name: &str) -> Self {
        NodeId(fnv1a(name.as_bytes()) & !CLIENT_BIT)
    }

    /// An id for a client, from random bits.
    pub fn client(random: u64) -> Self {
        NodeId(random | CLIENT_BIT)
    }

    /// Whether this id belongs to a client and not to a member.
    pub fn is_client(self) -> bool {
        self.0 & CLIENT_BIT != 0
    }
}

/// Parses the `Display` format: `n<hex>`.
impl std::str::FromStr for NodeId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let hex = text.strip_prefix('n').and_then(|hex| u64::from_str_radix(hex, 16).ok());
        hex.map(NodeId).ok_or_else(|| format!("'{text}' is not a node id (n<hex>)"))
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{:x}", self.0)
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// A number that increases with every start of a node. The value is the wall clock in milliseconds, or one more than
/// the highest number that peers remember.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize, Default)]
pub struct IncarnationNumber(pub u64);

/// One run of a node, from its start to its crash, stop or exclusion.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Incarnation {
    /// The node's id, which stays the same across restarts.
    pub node: NodeId,
    /// Distinguishes the runs of the node. Later runs have higher numbers.
    pub number: IncarnationNumber,
}

impl Incarnation {
    /// Creates the incarnation of `node` with this incarnation number.
    pub fn new(node: NodeId, number: u64) -> Self {
        Incarnation { node, number: IncarnationNumber(number) }
    }
}

/// Parses the `Display` format: `n<hex>.<number>`.
impl std::str::FromStr for Incarnation {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || format!("'{text}' is not an incarnation (n<hex>.<number>)");
        let (node, number) = text.split_once('.').ok_or_else(wrong)?;
        Ok(Incarnation::new(node.parse().map_err(|_| wrong())?, number.parse().map_err(|_| wrong())?))
    }
}

impl fmt::Debug for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}.{}", self.node, self.number.0)
    }
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The wire number of a component or a message type: a hash of its stable
/// name. Two names with one number are refused when the node is composed.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Kind(pub u32);

impl Kind {
    /// The kind named `name`.
    pub const fn of(name: &str) -> Self {
        let h = fnv1a(name.as_bytes());
        Kind((h ^ (h >> 32)) as u32)
    }
}

impl fmt::Debug for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "k{:08x}", self.0)
    }
}

/// Identifies a broadcast message by its origin, delivery component, batch and position in the batch.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct MessageId {
    /// The incarnation that broadcast the message.
    pub origin: Incarnation,
    /// The delivery component that carried the message.
    pub delivery: Kind,
    /// The batch, counted from 1 per origin and delivery.
    pub batch: u64,
    /// The position in the batch, counted from 0.
    pub index: u32,
}

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:08x}/{}.{}", self.origin, self.delivery.0, self.batch, self.index)
    }
}

/// Parses the `Display` format: `n<hex>.<number>/<delivery hex>/<batch>.<index>`.
impl std::str::FromStr for MessageId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = || {
            let mut parts = text.split('/');
            let origin = parts.next()?.parse().ok()?;
            let delivery = u32::from_str_radix(parts.next()?, 16).ok()?;
            let (batch, index) = parts.next()?.split_once('.')?;
            if parts.next().is_some() {
                return None;
            }
            Some(MessageId { origin, delivery: Kind(delivery), batch: batch.parse().ok()?, index: index.parse().ok()? })
        };
        parse().ok_or_else(|| format!("'{text}' is not a message id (n<hex>.<incarnation>/<hex>/<batch>.<index>)"))
    }
}

const fn fnv1a(bytes: &[u8]) -> u64 {
    let mut hash = 0xcbf2_9ce4_8422_2325u64;
    let mut i = 0;
    while i < bytes.len() {
        hash ^= bytes[i] as u64;
        hash = hash.wrapping_mul(0x0000_0100_0000_01b3);
        i += 1;
    }
    hash
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_id_reads_what_it_writes() {
        let id = MessageId {
            origin: Incarnation::new(NodeId::from_name("alpha"), 3),
            delivery: Kind::of("uniform"),
            batch: 41,
            index: 7,
        };
        assert_eq!(id.to_string().parse::<MessageId>(), Ok(id));
        assert!("n1.2/3".parse::<MessageId>().is_err());
    }

    #[test]
    fn names_never_make_client_ids() {
        assert!(!NodeId::from_name("alpha").is_client());
        assert!(NodeId::client(1).is_client());
    }
}
