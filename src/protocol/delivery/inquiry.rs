//! Rounds of questions to all voters, which prove that no voter has a batch or still needs an origin.
//!
//! Silence proves nothing: a peer may have the batch, and its report may be late. So this node asks the voters for their
//! state, in a numbered round. A batch counts as lost only after all asked voters have answered without that batch.

use crate::base::id::{Incarnation, NodeId};
use crate::protocol::ordering::causal::FLOOR;
use crate::protocol::ordering::dependencies::Dependencies;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// Maximum number of retired origins per node that dependency vectors still name only because an absent voter has not
/// answered. Each adds about 6 bytes to a batch. Unit tests get a limit that they reach quickly.
pub(super) const UNPROVEN_MAX: usize = if cfg!(test) { 16 } else { 256 };

/// The recipients of a question: the version of this node's voter set, and each connected voter with the version of the
/// set that it uses.
pub(super) type AskedVoters = (u64, Vec<(Incarnation, u64)>);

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
    asked: AskedVoters,
    is_overdue: bool,
}

impl<T: PartialEq> Default for Inquiry<T> {
    fn default() -> Self {
        Inquiry::new(0, Vec::new(), AskedVoters::default())
    }
}

impl<T: PartialEq> Inquiry<T> {
    pub(super) fn new(round: u32, about: Vec<T>, asked: AskedVoters) -> Self {
        Inquiry { round, about, asked, is_overdue: false }
    }

    /// Records that the same question has gone to other voters.
    pub(super) fn repeat(&mut self, round: u32, asked: AskedVoters) {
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

    /// Returns the last round, if it went to `asked_voters` and covered everything in `missing`. Voters drop questions
    /// and answers while they switch voter sets, so each switch needs a new round.
    pub(super) fn round_for(&self, missing: &[T], asked_voters: &AskedVoters) -> Option<u32> {
        (self.asked == *asked_voters && self.is_about(missing)).then_some(self.round)
    }
}

/// Causal order: the retired origins that broadcasts must still name.
///
/// An origin retires when all voters *store* its batches, and a dependency vector normally names only the last retired
/// origins of each node. But a voter may still hold back a batch of an older origin, or pass it to a restarted voter.
/// Without the dependency, either voter could deliver a causally later batch first. So this node keeps naming the older
/// origin until no voter lists it in its answer to a numbered round.
///
/// *Every* voter must answer, because a voter that seems to have ended may run again behind a partition, and keep the
/// batches there. A voter can stay away for months. To bound the vector, the oldest origins of each node are then
/// replaced by one [floor](FLOOR), an entry that stands for an incarnation and all earlier ones.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct OldCauses {
    counts: BTreeMap<Incarnation, u64>,
    floors: BTreeMap<NodeId, Incarnation>,
    question: Option<(u32, AskedVoters)>,
    /// The origins that were retired here before the question, and that no voter has listed since.
    unlisted: BTreeSet<Incarnation>,
    /// The same for floors: no voter has listed an origin up to these.
    unlisted_floors: BTreeSet<Incarnation>,
}

impl OldCauses {
    pub(super) fn len(&self) -> usize {
        self.counts.len() + self.floors.len()
    }

    pub(super) fn keep(&mut self, origin: Incarnation, count: u64) {
        let kept = self.counts.entry(origin).or_default();
        *kept = count.max(*kept);
        self.unlisted.remove(&origin);
    }

    pub(super) fn keep_floor(&mut self, floor: Incarnation) {
        let kept = self.floors.entry(floor.node).or_insert(floor);
        *kept = floor.max(*kept);
    }

    pub(super) fn added_to(&self, vector: Dependencies) -> Dependencies {
        if self.len() == 0 {
            return vector;
        }
        let mut entries =
            Vec::from_iter(self.counts.iter().map(|(origin, count)| (*origin, *count)).chain(vector.iter()));
        for floor in self.floors.values() {
            // A vector has one entry for each incarnation, and a named origin needs no floor.
            let mut below = (0..=floor.number.0).rev().map(|number| Incarnation::new(floor.node, number));
            let free = below.find(|it| entries.iter().all(|(named, _)| named != it));
            entries.extend(free.map(|free| (free, FLOOR)));
        }
        Dependencies::of(entries)
    }

    /// Returns the open round, if it has gone to these voters.
    pub(super) fn round(&self, asked_voters: &AskedVoters) -> Option<u32> {
        self.question.as_ref().filter(|(_, asked)| asked == asked_voters).map(|(round, _)| *round)
    }

    pub(super) fn asked(&mut self, round: u32, asked_voters: AskedVoters) {
        self.question = Some((round, asked_voters));
        self.unlisted.extend(self.counts.keys());
        self.unlisted_floors = self.floors.values().copied().collect();
    }

    /// Records that a voter still lists `origin`, so it has not retired that origin yet.
    pub(super) fn listed(&mut self, origin: Incarnation) {
        self.unlisted.remove(&origin);
        self.unlisted_floors.retain(|floor| floor.node != origin.node || *floor < origin);
    }

    pub(super) fn all_answered(&mut self) {
        self.question = None;
        self.counts.retain(|origin, _| !self.unlisted.remove(origin));
        self.floors.retain(|_, floor| !self.unlisted_floors.remove(floor));
    }

    /// Handles a round that all running voters have answered while another voter is away: replaces the oldest origins
    /// beyond `UNPROVEN_MAX` with a floor.
    pub(super) fn most_answered(&mut self) {
        for node in BTreeSet::from_iter(self.counts.keys().map(|origin| origin.node)) {
            let named = self.counts.range(incarnations_of(node)).rev().map(|(origin, _)| *origin);
            let surplus = Vec::from_iter(named.skip(UNPROVEN_MAX));
            // A floor turns late batches into gaps, so it must not cover an origin that a voter still lists.
            for origin in surplus.into_iter().rev() {
                if !self.unlisted.remove(&origin) {
                    self.question = None;
                    break;
                }
                self.counts.remove(&origin);
                self.keep_floor(origin);
            }
        }
    }
}

fn incarnations_of(node: NodeId) -> RangeInclusive<Incarnation> {
    Incarnation::new(node, 0)..=Incarnation::new(node, u64::MAX)
}
