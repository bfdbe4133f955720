//! The numbers that tell a copy which has gone on from its original: see [`super::place_keeper`].

use std::collections::BTreeMap;

/// The newest move number of each replica that has one.
pub(super) type Moves = BTreeMap<u64, u64>;

/// Returns whether `known` has a later move of `replica` than that replica has in its `own` moves.
pub(super) fn is_outdated(replica: u64, own: &Moves, known: &Moves) -> bool {
    known.get(&replica) > own.get(&replica)
}
