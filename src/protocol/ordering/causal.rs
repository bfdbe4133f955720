//! Causal order: a batch waits until everything that its sender had delivered
//! before broadcasting it is delivered here.
//!
//! The vector counts *delivered broadcasts* per incarnation, not events. Each batch carries the full vector.
//! Sending only the changes would require every receiver to deliver the sender's previous batch first.
//! A restarted node skips earlier batches, so it would miss their dependencies.
//!
//! Guarantee: given a core that offers each sender's batches in its order and
//! withholds none forever, deliveries respect happened-before and the hold-back
//! queue empties. Source: Cachin, Guerraoui, Rodrigues, Algorithm 3.15 (waiting
//! causal broadcast); Birman, Schiper, Stephenson, 1991.

use super::dependencies::Dependencies;
use crate::base::id::{Incarnation, IncarnationNumber, NodeId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Recent retired incarnations per node. The ends of earlier ones move to `older_ends`.
const CLOSED_KEPT: usize = 8;

/// Maximum number of retired incarnations per node in the dependencies. Only incarnations with broadcasts count.
const CLOSED_NAMED: usize = 2;

/// The count that marks a dependency entry as a *floor*. A floor stands for its incarnation and all earlier ones of the
/// same node, which the sender has retired and no longer names one by one. A receiver first delivers all batches of
/// these incarnations that it knows of, and delivers none of theirs afterwards.
pub(crate) const FLOOR: u64 = 0;
/// Number of retired origins per node whose last batch number is remembered. The limit exceeds the number of origins
/// that can retire at once.
pub(crate) const OLDER_ENDS_KEPT: usize = 8192;

/// The batches of `origin` wait until `count` batches of `cause` are delivered.
#[derive(Copy, Clone, PartialEq, Eq, Hash, Debug)]
pub struct Waiting {
    /// The sender of the held-back batches.
    pub origin: Incarnation,
    /// The sender of the missing batches.
    pub cause: Incarnation,
    /// The number of the last missing batch.
    pub count: u64,
}

/// The hold-back queue of one node.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Causal {
    delivered: BTreeMap<Incarnation, u64>,
    held: BTreeMap<Incarnation, VecDeque<(u64, Dependencies)>>,
    /// The most recent retired incarnations of each node with their final counts, in ascending order.
    closed: BTreeMap<NodeId, VecDeque<(IncarnationNumber, u64)>>,
    older_ends: OlderEnds,
    /// The highest [`FLOOR`] of each node that a delivered batch may have named.
    floors: BTreeMap<NodeId, IncarnationNumber>,
    /// The planted bug: `older_ends` stays empty.
    #[cfg(feature = "lab")]
    forgets_ends: bool,
    /// The planted bug: only the sum of a vector counts.
    #[cfg(feature = "lab")]
    one_number: bool,
}

impl Causal {
    /// Returns a queue with a planted bug: it compares only the total number of delivered batches, as a Lamport clock
    /// would.
    #[cfg(feature = "lab")]
    pub fn by_one_number() -> Self {
        Causal { one_number: true, ..Causal::default() }
    }

    /// A queue with a planted bug: all batches of an older retired origin count as delivered.
    #[cfg(feature = "lab")]
    pub(crate) fn forgetting_ends() -> Self {
        Causal { forgets_ends: true, ..Causal::default() }
    }

    /// Adds batch `seq` of `origin` and appends all deliverable batches to `ready`, in order. The counters are
    /// updated here, before the user receives the batches.
    pub fn offer(&mut self, origin: Incarnation, seq: u64, deps: &Dependencies, ready: &mut Vec<(Incarnation, u64)>) {
        let first_in_line = self.held.get(&origin).is_none_or(VecDeque::is_empty);
        if first_in_line && self.missing(origin, seq, deps).is_none() {
            self.deliver(origin, seq, ready);
            self.release(ready);
        } else {
            self.held.entry(origin).or_default().push_back((seq, deps.clone()));
        }
    }

    /// Marks `incarnation` as an active origin. Dependencies on it are awaited even if a newer incarnation of its
    /// node is retired.
    pub fn open(&mut self, incarnation: Incarnation) {
        self.delivered.entry(incarnation).or_insert(0);
    }

    /// Skips the batches of `origin` up to `seq` and counts them as delivered. Appends unblocked batches to `ready`.
    pub fn skip(&mut self, origin: Incarnation, seq: u64, ready: &mut Vec<(Incarnation, u64)>) {
        let count = self.delivered.entry(origin).or_insert(0);
        *count = seq.max(*count);
        if let Some(queue) = self.held.get_mut(&origin) {
            queue.retain(|(held, _)| *held > seq);
        }
        self.release(ready);
    }

    /// Retires `incarnation` with the final `count`: no more batches are expected from it or its predecessors.
    /// Other nodes may retire it later, so each node's most recent retired incarnations stay in the dependencies.
    /// Appends unblocked batches to `ready`.
    pub fn close(&mut self, incarnation: Incarnation, count: u64, ready: &mut Vec<(Incarnation, u64)>) {
        let closed = self.closed.entry(incarnation.node).or_default();
        match closed.binary_search_by_key(&incarnation.number, |(closed, _)| *closed) {
            Ok(at) => closed[at].1 = count.max(closed[at].1),
            Err(at) => closed.insert(at, (incarnation.number, count)),
        }
        if closed.len() > CLOSED_KEPT
            && let Some((number, end)) = closed.pop_front()
            && !planted!(self.forgets_ends)
        {
            self.older_ends.keep(Incarnation { node: incarnation.node, number }, end);
        }
        self.delivered.remove(&incarnation);
        self.held.remove(&incarnation);
        self.release(ready);
    }

    /// Returns the floors for which batches wait.
    pub(crate) fn awaited_floors(&self) -> Vec<Incarnation> {
        let awaited = self.held.keys().filter_map(|origin| self.missing_dependency(*origin));
        awaited.filter(|(_, count)| *count == FLOOR).map(|(floor, _)| floor).collect()
    }

    /// Gives up all further batches of the origins up to `floor`. Appends unblocked batches to `ready`.
    pub(crate) fn pass(&mut self, floor: Incarnation, ready: &mut Vec<(Incarnation, u64)>) {
        let passed = self.floors.entry(floor.node).or_insert(floor.number);
        *passed = floor.number.max(*passed);
        self.release(ready);
    }

    /// Returns whether this node has passed a floor that covers `origin`. Batches that depend on `origin` may then be
    /// delivered already, so further batches of `origin` come too late.
    pub(crate) fn has_passed(&self, origin: Incarnation) -> bool {
        self.floors.get(&origin.node).is_some_and(|floor| origin.number <= *floor)
    }

    /// Returns the dependencies of a new broadcast by `me`: all batches delivered on this node.
    /// Earlier broadcasts of `me` are implied by the batch number.
    pub fn dependencies(&self, me: Incarnation) -> Dependencies {
        let closed = self.closed.keys().flat_map(|node| self.named_closed(*node));
        let open =
            self.delivered.iter().map(|(incarnation, count)| (*incarnation, *count)).filter(|(_, count)| *count > 0);
        Dependencies::of(closed.chain(open).filter(|(incarnation, _)| *incarnation != me))
    }

    /// Returns the retired incarnations of `node` that the dependencies name, with their counts.
    pub(crate) fn named_closed(&self, node: NodeId) -> impl Iterator<Item = (Incarnation, u64)> {
        let newest_first = self.closed.get(&node).into_iter().flatten().rev();
        let last = newest_first.filter(|(_, count)| *count > 0).take(CLOSED_NAMED);
        last.map(move |&(number, count)| (Incarnation { node, number }, count))
    }

    /// Broadcasts of `incarnation` delivered here.
    pub fn count(&self, incarnation: Incarnation) -> u64 {
        self.delivered.get(&incarnation).copied().unwrap_or(0)
    }

    /// How many batches are held back.
    pub fn held_back(&self) -> usize {
        self.held.values().map(VecDeque::len).sum()
    }

    /// Returns a missing dependency of the first held-back batch of `origin`.
    pub fn missing_dependency(&self, origin: Incarnation) -> Option<(Incarnation, u64)> {
        let (seq, deps) = self.held.get(&origin)?.front()?;
        self.missing(origin, *seq, deps)
    }

    /// Returns the batches that wait for more of a retired origin than its final count.
    pub fn waits_for_closed(&self) -> Vec<Waiting> {
        self.inactive_causes().filter(|it| self.is_closed(it.cause)).collect()
    }

    /// Returns the origins that held-back batches wait for, and that are neither active nor retired here.
    pub fn unknown_causes(&self) -> Vec<Incarnation> {
        // After a crash loop, one batch can name thousands of old origins. Asking for them in turn would take minutes.
        let ends = self.held.values().flat_map(|queue| queue.front().into_iter().chain(queue.back()));
        let named = ends.flat_map(|(_, deps)| deps.iter());
        let causes = BTreeSet::from_iter(named.filter(|(_, count)| *count != FLOOR).map(|(cause, _)| cause));
        causes.into_iter().filter(|it| !self.delivered.contains_key(it) && !self.is_closed(*it)).collect()
    }

    fn inactive_causes(&self) -> impl Iterator<Item = Waiting> {
        let waiting = |&origin| self.missing_dependency(origin).map(|(cause, count)| Waiting { origin, cause, count });
        self.held.keys().filter_map(waiting).filter(|it| it.count != FLOOR && !self.delivered.contains_key(&it.cause))
    }

    fn is_closed(&self, incarnation: Incarnation) -> bool {
        if self.is_old(incarnation) {
            return self.older_ends.get(incarnation).is_some();
        }
        let last = self.closed.get(&incarnation.node).and_then(VecDeque::back);
        last.is_some_and(|(closed, _)| *closed >= incarnation.number)
    }

    /// Returns whether the end of `incarnation` belongs in `older_ends`.
    fn is_old(&self, incarnation: Incarnation) -> bool {
        let closed = self.closed.get(&incarnation.node);
        closed.is_some_and(|closed| closed.len() == CLOSED_KEPT && closed[0].0 > incarnation.number)
    }

    fn missing(&self, origin: Incarnation, seq: u64, deps: &Dependencies) -> Option<(Incarnation, u64)> {
        if self.count(origin) + 1 < seq {
            return Some((origin, seq - 1));
        }
        if planted!(self.one_number) {
            let delivered: u64 = self.delivered.values().sum();
            let wanted = deps.iter().map(|(_, count)| count).sum();
            return (delivered < wanted).then_some((origin, wanted));
        }
        deps.iter().find(|(incarnation, count)| match self.delivered.get(incarnation) {
            _ if *count == FLOOR => !self.has_passed(*incarnation),
            Some(delivered) => delivered < count,
            None if self.is_old(*incarnation) => match self.older_ends.get(*incarnation) {
                Some(end) => end < *count,
                // An origin that this node has never known is awaited, because the named batch may be lost.
                None => !self.older_ends.may_have_dropped(*incarnation) && !planted!(self.forgets_ends),
            },
            None => !self
                .closed
                .get(&incarnation.node)
                .is_some_and(|closed| closed.iter().any(|(closed, end)| *closed == incarnation.number && end >= count)),
        })
    }

    fn deliver(&mut self, origin: Incarnation, seq: u64, ready: &mut Vec<(Incarnation, u64)>) {
        self.delivered.insert(origin, seq);
        ready.push((origin, seq));
    }

    fn release(&mut self, ready: &mut Vec<(Incarnation, u64)>) {
        loop {
            self.held.retain(|_, queue| !queue.is_empty());
            let free = self.held.iter().find_map(|(origin, queue)| {
                let (seq, deps) = queue.front()?;
                self.missing(*origin, *seq, deps).is_none().then_some((*origin, *seq))
            });
            let Some((origin, seq)) = free else { return };
            if let Some(queue) = self.held.get_mut(&origin) {
                queue.pop_front();
            }
            self.deliver(origin, seq, ready);
        }
    }
}

/// The last batch numbers of the retired origins that messages no longer list.
///
/// A crash loop can retire thousands of origins at once. Without these numbers, a lost or late batch of such an origin
/// would count as delivered.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct OlderEnds {
    ends: BTreeMap<NodeId, BTreeMap<IncarnationNumber, u64>>,
}

impl OlderEnds {
    pub(crate) fn keep(&mut self, origin: Incarnation, end: u64) {
        let ends = self.ends.entry(origin.node).or_default();
        let kept = ends.entry(origin.number).or_default();
        *kept = end.max(*kept);
        if ends.len() > OLDER_ENDS_KEPT {
            ends.pop_first();
        }
    }

    pub(crate) fn get(&self, origin: Incarnation) -> Option<u64> {
        self.ends.get(&origin.node)?.get(&origin.number).copied()
    }

    /// Returns whether the limit may have pushed out the end of `origin`.
    pub(crate) fn may_have_dropped(&self, origin: Incarnation) -> bool {
        let full = self.ends.get(&origin.node).filter(|ends| ends.len() >= OLDER_ENDS_KEPT);
        full.and_then(BTreeMap::first_key_value).is_some_and(|(oldest, _)| origin.number < *oldest)
    }

    /// Returns the ends, the oldest of each node first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Incarnation, u64)> {
        let by_node = self.ends.iter();
        by_node.flat_map(|(&node, ends)| ends.iter().map(move |(&number, &end)| (Incarnation { node, number }, end)))
    }

    pub(crate) fn clear(&mut self) {
        self.ends.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn incarnation(n: u64) -> Incarnation {
        Incarnation::new(NodeId(n), 1)
    }

    #[test]
    fn an_answer_waits_for_its_question() {
        let (mut b, mut c) = (Causal::default(), Causal::default());
        let (mut at_b, mut at_c) = (Vec::new(), Vec::new());
        b.offer(incarnation(1), 1, &Dependencies::default(), &mut at_b); // a's question reaches b
        let deps = b.dependencies(incarnation(2));
        assert_eq!(deps, Dependencies::of([(incarnation(1), 1)]));
        c.offer(incarnation(2), 1, &deps, &mut at_c); // b's answer overtakes it
        assert!(at_c.is_empty());
        assert_eq!(c.missing_dependency(incarnation(2)), Some((incarnation(1), 1)));
        c.offer(incarnation(1), 1, &Dependencies::default(), &mut at_c);
        assert_eq!(at_c, vec![(incarnation(1), 1), (incarnation(2), 1)]);
        assert_eq!(c.held_back(), 0);
    }

    /// The second answer repeats the dependencies of the first. A restarted node that skipped the first answer must
    /// still deliver the question before the second.
    #[test]
    fn a_skipped_batch_does_not_hide_a_cause() {
        let (mut b, mut c) = (Causal::default(), Causal::default());
        let (mut ready, mut at_c) = (Vec::new(), Vec::new());
        b.offer(incarnation(1), 1, &Dependencies::default(), &mut ready);
        let first = b.dependencies(incarnation(2));
        b.offer(incarnation(2), 1, &first, &mut ready);
        let second = b.dependencies(incarnation(2));
        c.skip(incarnation(2), 1, &mut at_c);
        c.offer(incarnation(2), 2, &second, &mut at_c);
        assert!(at_c.is_empty());
        c.offer(incarnation(1), 1, &Dependencies::default(), &mut at_c);
        assert_eq!(at_c, vec![(incarnation(1), 1), (incarnation(2), 2)]);
    }

    #[test]
    fn all_old_causes_are_asked_for_at_once() {
        let (mut c, mut ready) = (Causal::default(), Vec::new());
        let past = |number| Incarnation::new(NodeId(1), number);
        (3..).take(CLOSED_KEPT).for_each(|number| c.close(past(number), 0, &mut ready));
        c.offer(incarnation(2), 1, &Dependencies::of([(past(1), 1), (past(2), 1)]), &mut ready);
        assert_eq!(c.unknown_causes(), [past(1), past(2)]);
    }

    #[test]
    fn what_nobody_holds_is_not_waited_for() {
        let mut c = Causal::default();
        let mut ready = Vec::new();
        c.offer(incarnation(2), 1, &Dependencies::of([(incarnation(1), 3)]), &mut ready);
        assert!(ready.is_empty());
        c.close(incarnation(1), 2, &mut ready);
        assert!(ready.is_empty(), "somebody may hold the third");
        assert_eq!(c.waits_for_closed(), [Waiting { origin: incarnation(2), cause: incarnation(1), count: 3 }]);
        c.close(incarnation(1), 3, &mut ready);
        assert_eq!(ready, vec![(incarnation(2), 1)]);
    }
}
