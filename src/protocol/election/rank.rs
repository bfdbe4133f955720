//! Which of two nodes is the better candidate.

use crate::base::id::NodeId;
use crate::component::Peer;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;

/// The value of [`Rank::bucket`] in an election by id, if the node's id is the hash of its name. It tells peers of
/// version 0.3.0 to compare the names; without it, they would compare the hashes.
const BY_NAME: u8 = 1;

/// A node's place in one election.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub struct Rank {
    /// By load: the bucket of the node's load score, or `None` if the node is no candidate. By id: `Some(1)` if the
    /// node is ranked by its name, or `None` if its id was set in the builder.
    pub bucket: Option<u8>,
    /// The node's id.
    pub id: NodeId,
}

/// A node in an election by id.
#[derive(Copy, Clone, Debug)]
pub(super) struct Candidate<'a> {
    pub(super) id: NodeId,
    pub(super) name: &'a str,
}

impl<'a> Candidate<'a> {
    pub(super) fn of(peer: &'a Peer) -> Self {
        Candidate { id: peer.incarnation.node, name: &peer.name }
    }

    /// Whether the id was set in the builder. Otherwise the id is a hash of the name, and its order
    /// has no meaning for people.
    fn has_chosen_id(&self) -> bool {
        self.id != NodeId::from_name(self.name)
    }

    /// The rank that this node sends in an election by id.
    pub(super) fn rank(&self) -> Rank {
        Rank { bucket: (!self.has_chosen_id()).then_some(BY_NAME), id: self.id }
    }

    /// Whether this node wins against `other`. The highest chosen id wins, then the highest name.
    pub(super) fn is_better(&self, other: &Candidate<'_>) -> bool {
        let chosen = self.has_chosen_id().cmp(&other.has_chosen_id());
        let order = chosen.then_with(|| match self.has_chosen_id() {
            true => self.id.cmp(&other.id),
            false => compare_names(self.name, other.name),
        });
        order == Ordering::Greater
    }
}

/// Compares two names as people do: `node-10` is higher than `node-9`.
fn compare_names(name: &str, other: &str) -> Ordering {
    let (mut left, mut right) = (name.as_bytes(), other.as_bytes());
    while let (Some(first), Some(second)) = (left.first(), right.first()) {
        if first.is_ascii_digit() && second.is_ascii_digit() {
            let (number, rest) = split_number(left);
            let (other_number, other_rest) = split_number(right);
            // Without leading zeros, the longer number is the higher one.
            match number.len().cmp(&other_number.len()).then(number.cmp(other_number)) {
                Ordering::Equal => (left, right) = (rest, other_rest),
                order => return order,
            }
        } else if first == second {
            (left, right) = (&left[1..], &right[1..]);
        } else {
            return first.cmp(second);
        }
    }
    left.len().cmp(&right.len()).then_with(|| name.cmp(other))
}

/// Splits off the digits at the start, and removes their leading zeros.
fn split_number(text: &[u8]) -> (&[u8], &[u8]) {
    let end = text.iter().position(|byte| !byte.is_ascii_digit()).unwrap_or(text.len());
    let (digits, rest) = text.split_at(end);
    let zeros = digits.iter().position(|digit| *digit != b'0').unwrap_or(digits.len());
    (&digits[zeros..], rest)
}

impl Rank {
    /// Whether this node is to lead rather than `other`, if the least loaded one wins.
    pub(super) fn is_less_loaded(&self, other: &Rank) -> bool {
        match (self.bucket, other.bucket) {
            (Some(mine), Some(theirs)) if mine != theirs => mine < theirs,
            (Some(_), None) => true,
            (None, Some(_)) => false,
            _ => self.id > other.id,
        }
    }
}

/// The load bucket with which a node takes part in an election: its bucket when it sent its first
/// message of that election.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Hash)]
pub(super) struct FrozenScore {
    number: u64,
    bucket: Option<u8>,
}

impl FrozenScore {
    /// Returns the number of the election in which this node takes part, and the node's bucket there.
    /// A new election gets the bucket `now`. Elections before the newest known election are ignored. A
    /// node without a score has sent nothing yet, so its first score counts.
    pub(super) fn bucket(&mut self, number: u64, now: Option<u8>) -> (u64, Option<u8>) {
        if number > self.number || number == self.number && self.bucket.is_none() {
            *self = FrozenScore { number, bucket: now };
        }
        (self.number, self.bucket)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lower_load_is_better_ties_go_by_id_and_no_candidate_wins() {
        let rank = |bucket, id| Rank { bucket, id: NodeId(id) };
        assert!(rank(Some(1), 1).is_less_loaded(&rank(Some(2), 9)));
        assert!(rank(Some(2), 9).is_less_loaded(&rank(Some(2), 1)));
        assert!(rank(Some(20), 1).is_less_loaded(&rank(None, 9)));
        assert!(!rank(None, 9).is_less_loaded(&rank(Some(20), 1)));
    }

    fn named(name: &str) -> Candidate<'_> {
        Candidate { id: NodeId::from_name(name), name }
    }

    #[test]
    fn the_highest_name_wins_and_numbers_in_names_count_as_numbers() {
        let mut names = ["gamma", "node-9", "node-10", "alpha", "node-010", "node-10b", "node-", "node-9x", "beta"];
        names.sort_by(|one, other| compare_names(one, other));
        let sorted = ["alpha", "beta", "gamma", "node-", "node-9", "node-9x", "node-010", "node-10", "node-10b"];
        assert_eq!(names, sorted);
        for (at, name) in sorted.iter().enumerate() {
            for (other_at, other) in sorted.iter().enumerate() {
                assert_eq!(named(name).is_better(&named(other)), at > other_at, "{name} against {other}");
            }
        }
    }

    #[test]
    fn a_chosen_id_wins_against_every_name_and_the_highest_one_against_lower_ones() {
        let chosen = |id| Candidate { id: NodeId(id), name: "alpha" };
        assert!(chosen(1).is_better(&named("zeta")) && !named("zeta").is_better(&chosen(1)));
        assert!(chosen(2).is_better(&chosen(1)) && !chosen(1).is_better(&chosen(1)));
    }

    #[test]
    fn a_score_is_frozen_for_its_election() {
        let mut frozen = FrozenScore::default();
        assert_eq!(frozen.bucket(3, Some(4)), (3, Some(4)));
        assert_eq!(frozen.bucket(3, Some(9)), (3, Some(4)));
        assert_eq!(frozen.bucket(2, Some(9)), (3, Some(4)), "an older one is not taken part in again");
        assert_eq!(frozen.bucket(4, Some(9)), (4, Some(9)));
        assert_eq!(frozen.bucket(5, None), (5, None));
        assert_eq!(frozen.bucket(5, Some(1)), (5, Some(1)), "it had none, and said nothing");
        assert_eq!(frozen.bucket(5, Some(2)), (5, Some(1)));
    }
}
