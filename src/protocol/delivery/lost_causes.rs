//! Decides when a cause is proven to be lost.
//!
//! In causal order, a batch may wait for more batches of a retired origin than this node knows. Silence proves nothing: the
//! message that names them may be late. So this node asks all voters for their state, in a numbered round. The cause is
//! lost only if the batch still waits after each voter has answered that round.

use super::voters::{VoterState, VoterTable};
use crate::id::Incarnation;
use crate::protocol::ordering::causal::Waiting;

/// The last question to the voters.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Inquiry {
    round: u32,
    about: Vec<Waiting>,
    /// The version of this node's voter set, and the asked voters with the versions of theirs.
    asked: (u64, Vec<(Incarnation, u64)>),
}

impl Inquiry {
    pub(super) fn new(round: u32, about: Vec<Waiting>, voters: &VoterTable) -> Self {
        Inquiry { round, about, asked: audience(voters) }
    }

    /// Returns whether the same voters were asked about the same batches. Voters drop questions and answers around a
    /// switch of sets, so each switch needs a new round.
    pub(super) fn covers(&self, waiting: &[Waiting], voters: &VoterTable) -> bool {
        self.about == waiting && self.asked == audience(voters)
    }

    pub(super) fn is_answered(&self, voters: &VoterTable) -> bool {
        let has_answered = |voter: &VoterState| {
            voter.report.as_ref().is_some_and(|report| report.round >= self.round && report.list == voters.version)
        };
        !voters.awaits_absent() && voters.awaited().all(|(_, voter)| has_answered(voter))
    }
}

fn audience(voters: &VoterTable) -> (u64, Vec<(Incarnation, u64)>) {
    (voters.version, voters.linked().map(|(slot, voter)| (voter, voters.slots[slot].under.list)).collect())
}
