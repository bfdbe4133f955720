//! The ids of pushes and of their parts. An id is never used twice.

use crate::base::id::Incarnation;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The unique id of a push: the entry node's incarnation and a counter.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PushId {
    /// The incarnation of the entry node, which received the push from the client.
    pub incarnation: Incarnation,
    /// Counts the pushes of this incarnation, from 1.
    pub number: u64,
}

/// Identifies one part of one extent, and so its chunk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash, Serialize, Deserialize)]
pub struct PartId {
    /// The push that stored the extent.
    pub push: PushId,
    /// The part number, from 1.
    pub part: u16,
}

#[cfg(any(feature = "cli", feature = "s3"))]
impl PushId {
    /// Returns the id of an upload as S3 clients know it.
    pub(crate) fn upload_id(self) -> String {
        format!("{:016x}{:016x}{:016x}", self.incarnation.node.0, self.incarnation.number.0, self.number)
    }

    /// Parses the output of [`PushId::upload_id`].
    pub(crate) fn from_upload_id(text: &str) -> Option<Self> {
        let number = |at: usize| u64::from_str_radix(text.get(16 * at..16 * at + 16)?, 16).ok();
        let incarnation = Incarnation::new(crate::base::id::NodeId(number(0)?), number(1)?);
        Some(PushId { incarnation, number: number(2)? }).filter(|id| id.upload_id() == text)
    }
}

/// Formats the id as a valid directory name: `n<hex>.<incarnation_number>.<number>`.
impl fmt::Display for PushId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.incarnation, self.number)
    }
}

impl fmt::Debug for PushId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Parses the output of `Display`.
impl std::str::FromStr for PushId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text
            .rsplit_once('.')
            .and_then(|(incarnation, number)| Some((incarnation.parse().ok()?, number.parse().ok()?)));
        let id = parts.map(|(incarnation, number)| PushId { incarnation, number }).filter(|id| id.to_string() == text);
        id.ok_or_else(|| format!("'{text}' is not a push id (n<hex>.<incarnation>.<number>)"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::NodeId;

    #[test]
    fn a_push_reads_what_it_writes() {
        let push = PushId { incarnation: Incarnation::new(NodeId(0xAB), 12), number: 3 };
        assert_eq!(push.to_string(), "nab.12.3");
        assert_eq!("nab.12.3".parse(), Ok(push));
        for none in ["", "nab.12", "nab.12.", "nab.12.+3", "nab.12.03", "NAB.12.3", "nab.12.3/.."] {
            assert!(none.parse::<PushId>().is_err(), "{none}");
        }
    }
}
