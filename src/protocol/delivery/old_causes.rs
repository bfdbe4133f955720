//! Causal order: the retired origins that broadcasts must still name.
//!
//! An origin retires when all voters *store* its batches, and a vector names only the last retired origins of each node.
//! But a voter may still hold such a batch back, or pass it to a restarted voter. Either could then deliver a later one
//! first. So this node goes on naming an older origin, until no voter lists it in its answer to a numbered round.

use super::inquiry::Audience;
use crate::id::Incarnation;
use crate::protocol::ordering::dependencies::Dependencies;
use std::collections::{BTreeMap, BTreeSet};

/// See the module.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct OldCauses {
    counts: BTreeMap<Incarnation, u64>,
    question: Option<(u32, Audience)>,
    /// The origins that were retired here before the question, and that no voter has listed since.
    unlisted: BTreeSet<Incarnation>,
}

impl OldCauses {
    pub(super) fn len(&self) -> usize {
        self.counts.len()
    }

    pub(super) fn keep(&mut self, origin: Incarnation, count: u64) {
        let kept = self.counts.entry(origin).or_default();
        *kept = count.max(*kept);
        self.unlisted.remove(&origin);
    }

    pub(super) fn added_to(&self, vector: Dependencies) -> Dependencies {
        if self.counts.is_empty() {
            return vector;
        }
        Dependencies::of(self.counts.iter().map(|(origin, count)| (*origin, *count)).chain(vector.iter()))
    }

    /// Returns the open round, if it has gone to these voters.
    pub(super) fn round(&self, audience: &Audience) -> Option<u32> {
        self.question.as_ref().filter(|(_, asked)| asked == audience).map(|(round, _)| *round)
    }

    pub(super) fn asked(&mut self, round: u32, audience: Audience) {
        self.question = Some((round, audience));
        self.unlisted.extend(self.counts.keys());
    }

    /// A voter has not retired `origin` yet.
    pub(super) fn listed(&mut self, origin: Incarnation) {
        self.unlisted.remove(&origin);
    }

    pub(super) fn all_answered(&mut self) {
        self.question = None;
        self.counts.retain(|origin, _| !self.unlisted.remove(origin));
    }
}
