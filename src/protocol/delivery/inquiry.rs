//! Proves that no voter has a batch.
//!
//! Silence proves nothing: a peer may have the batch, and its report may be late. So this node asks the voters for their
//! state, in a numbered round. A batch counts as lost only after all asked voters have answered without that batch.

use crate::base::id::Incarnation;

/// The version of this node's voter set, and the connected voters with the versions of theirs.
pub(super) type Audience = (u64, Vec<(Incarnation, u64)>);

/// The next batch of an origin, which this node lacks and a peer has released.
#[derive(Copy, Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Hole {
    pub(super) origin: Incarnation,
    pub(super) after: u64,
}

/// The last question to the voters. Each `T` names something that is missing.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Inquiry<T> {
    round: u32,
    about: Vec<T>,
    asked: Audience,
    is_overdue: bool,
}

impl<T: PartialEq> Default for Inquiry<T> {
    fn default() -> Self {
        Inquiry::new(0, Vec::new(), Audience::default())
    }
}

impl<T: PartialEq> Inquiry<T> {
    pub(super) fn new(round: u32, about: Vec<T>, asked: Audience) -> Self {
        Inquiry { round, about, asked, is_overdue: false }
    }

    /// Records that the same question has gone to other voters.
    pub(super) fn repeat(&mut self, round: u32, asked: Audience) {
        (self.round, self.asked) = (round, asked);
    }

    pub(super) fn is_about(&self, missing: &[T]) -> bool {
        missing.iter().all(|it| self.about.contains(it))
    }

    /// Records that the voters have had their time to answer.
    pub(super) fn expire(&mut self) {
        self.is_overdue = !self.about.is_empty();
    }

    pub(super) fn is_overdue(&self) -> bool {
        self.is_overdue
    }

    /// Returns the round in which the same voters were asked about all that is `missing`. Voters drop questions and
    /// answers around a switch of sets, so each switch needs a new round.
    pub(super) fn round_for(&self, missing: &[T], audience: &Audience) -> Option<u32> {
        (self.asked == *audience && self.is_about(missing)).then_some(self.round)
    }
}
