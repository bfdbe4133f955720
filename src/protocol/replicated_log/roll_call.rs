//! Which replicas have answered their leader since a certain moment.
//!
//! The engine counts a silent replica as active until the next quorum check. The removal of a voter needs newer
//! answers, because a group without a majority cannot undo the removal.

use std::collections::BTreeMap;

/// One request of a leader for answers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Round(u64);

/// See the module.
#[derive(Default)]
pub(super) struct RollCall {
    latest: Round,
    /// For each replica, the latest round before its last answer.
    answers: BTreeMap<u64, Round>,
}

impl RollCall {
    /// Returns a round in which nobody has answered yet.
    pub(super) fn begin(&mut self) -> Round {
        self.latest.0 += 1;
        self.latest
    }

    pub(super) fn note_answer(&mut self, replica: u64) {
        self.answers.insert(replica, self.latest);
    }

    pub(super) fn has_answered(&self, replica: u64, since: Round) -> bool {
        self.answers.get(&replica).is_some_and(|answer| answer.0 >= since.0)
    }

    /// Forgets the replicas that are no members.
    pub(super) fn retain(&mut self, is_member: impl Fn(u64) -> bool) {
        self.answers.retain(|replica, _| is_member(*replica));
    }
}
