//! Decides when a cause is proven to be lost.
//!
//! In causal order, a batch may wait for more batches of a retired origin than this node knows. Silence proves nothing: a
//! peer may have them, and its report may be late.
//! So this node asks all voters for their state, in a numbered round. The cause is
//! lost only if the batch still waits after each voter has answered that round.

use crate::id::Incarnation;
use crate::protocol::ordering::causal::Waiting;

/// The version of this node's voter set, and the connected voters with the versions of theirs.
pub(super) type Audience = (u64, Vec<(Incarnation, u64)>);

/// The last question to the voters.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Inquiry {
    round: u32,
    about: Vec<Waiting>,
    asked: Audience,
}

impl Inquiry {
    pub(super) fn new(round: u32, about: Vec<Waiting>, asked: Audience) -> Self {
        Inquiry { round, about, asked }
    }

    /// Returns whether the same voters were asked about the same batches. Voters drop questions and answers around a
    /// switch of sets, so each switch needs a new round.
    pub(super) fn covers(&self, waiting: &[Waiting], audience: &Audience) -> bool {
        self.about == waiting && self.asked == *audience
    }

    pub(super) fn round(&self) -> u32 {
        self.round
    }
}
