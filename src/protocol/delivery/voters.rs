//! The voters and their current incarnations.
//!
//! The configuration or a replicated log ([`super::broadcast::voter_changes`]) defines the voters. Their incarnations
//! are known from links and announcements. A vote belongs to a *node*, but an acknowledgement belongs to an
//! *incarnation*. As soon as a newer incarnation is known, the earlier acknowledgements stop counting.
//!
//! A log's set also lists its *learners*. They broadcast, store and deliver like voters, and these files call both
//! voters. But no majority counts a learner. And until a learner has announced its entry, stability waits for it only
//! as for an absent voter: it may need long to copy the log, and no majority would exclude it.

use super::inquiry::AskedVoters;
use super::message::{StoredRange, VoterSetRef};
use crate::base::id::{Incarnation, IncarnationNumber, NodeId};
use crate::component::NotCompared;
use crate::protocol::membership::MemberSet;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

/// The version of the configured voter set, which never changes.
pub(super) const CONFIGURED: u64 = 1;

/// The state of a current, former or possible future voter.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct VoterState {
    pub(super) node: NodeId,
    pub(super) name: Arc<str>,
    /// Whether the node is in the current voter set.
    pub(super) listed: bool,
    /// Whether the node is listed without a vote.
    pub(super) learns: bool,
    /// The former entry of a removed voter, while this node still needs the voter's batches.
    pub(super) leaving: Option<FormerEntry>,
    /// The node's highest incarnation that an installed voter set has removed.
    pub(super) removed: Option<IncarnationNumber>,
    /// The version of the set that added the node, if a log defines the voters.
    pub(super) since: Option<u64>,
    /// Whether any incarnation of the node has been seen.
    pub(super) seen: bool,
    /// Whether any incarnation of the node has announced its entry to this node, or has ended.
    pub(super) met: bool,
    /// The voter set that the node's current incarnation has last announced.
    pub(super) announced_set: VoterSetRef,
    /// The current incarnation; `None` between its end and the next start.
    pub(super) incarnation: Option<Incarnation>,
    /// Whether that incarnation is connected, rather than only announced by other nodes.
    pub(super) linked: bool,
    /// The first incarnation of the node that has been connected.
    pub(super) first_linked: Option<IncarnationNumber>,
    pub(super) suspected: bool,
    /// Whether the node has restarted and its new incarnation is about to connect. Stability waits until then.
    pub(super) awaits_successor: bool,
    /// The node's highest ended incarnation.
    pub(super) last_ended: Option<IncarnationNumber>,
    /// The last state that the current incarnation has sent.
    pub(super) last_state: Option<LastState>,
    /// Counts acknowledgements, to detect a stalled voter. Models ignore the counter,
    /// because they never store enough bytes to start that check.
    pub(super) progress: NotCompared<u64>,
    /// The value of `progress` at the last check for stalled voters.
    pub(super) progress_seen: NotCompared<u64>,
    /// Whether this node has reported the voter to the membership as stalled.
    pub(super) accused: bool,
}

impl VoterState {
    /// Returns whether stability waits for this node.
    pub(super) fn is_awaited(&self) -> bool {
        self.listed && self.incarnation.is_some() && (!self.learns || self.announced_set.seat.is_some())
    }
}

/// The entry of a removed voter, as versions of voter sets.
#[derive(Copy, Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct FormerEntry {
    /// The set that added the voter.
    pub(super) since: u64,
    /// The first set without it that this node has installed.
    pub(super) until: u64,
}

/// The last `State` message of a voter.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct LastState {
    /// The version of the voter set that the sender used.
    pub(super) list: u64,
    /// Version of the last voter set under which the sender joined; 0 for a new incarnation.
    pub(super) joined: u64,
    /// The highest round that the sender has answered, of a cold start or of an inquiry.
    pub(super) round: u32,
    /// Whether the sender knows of its removal. It stores no further batch, and its log provides no further set.
    pub(super) has_left: bool,
    pub(super) holdings: Vec<StoredRange>,
    /// Ranges that this node has not requested yet, because their origin or their holder may belong to a later set.
    pub(super) deferred: Vec<StoredRange>,
}

impl LastState {
    /// Returns whether the sender acknowledges nothing more under the sets before `version`.
    pub(super) fn has_switched(&self, version: u64) -> bool {
        self.list >= version || self.has_left
    }
}

/// Keeps the non-empty ranges that their holder has promised to store. `joined` is the holder's
/// [`LastState::joined`]: a voter that has not joined promises nothing.
pub(super) fn promised(mut ranges: Vec<StoredRange>, joined: u64) -> Vec<StoredRange> {
    ranges.retain(|range| joined > 0 && range.have > range.base);
    ranges
}

/// The other voters, in the order in which they were first seen. A voter's
/// index (`slot`) is its position in this table, and never changes.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct VoterTable {
    pub(super) slots: Vec<VoterState>,
    /// The number of nodes with a vote, including this node if it has one.
    pub(super) configured: usize,
    /// Whether this node is listed without a vote.
    pub(super) learns: bool,
    /// Version of the current voter set; 0 until the log provides the first set.
    pub(super) version: u64,
    /// The current voter set, if it comes from a log.
    pub(super) list: Option<MemberSet>,
    /// Planted bug: acknowledgements from voters with a newer voter set count, too.
    #[cfg(feature = "lab")]
    pub(super) counts_all: bool,
    /// The previous voters, while this node switches sets.
    pub(super) before: Option<PreviousVoters>,
    /// Whether stability has stopped waiting for voters that have never connected.
    pub(super) absent_given_up: bool,
}

impl VoterTable {
    /// Returns the index of a current or leaving voter with this incarnation.
    /// Returns `None` if the incarnation has announced a different voter entry.
    pub(super) fn index_of(&self, incarnation: Incarnation) -> Option<usize> {
        let speaks = |voter: &VoterState| {
            let seat = voter.leaving.map(|entry| entry.since).or(voter.since);
            (voter.listed || voter.leaving.is_some())
                && (voter.announced_set.seat.is_none() || voter.announced_set.seat == seat)
        };
        self.slots.iter().position(|voter| voter.incarnation == Some(incarnation) && speaks(voter))
    }

    pub(super) fn index_of_node(&self, node: NodeId) -> Option<usize> {
        self.slots.iter().position(|voter| voter.node == node)
    }

    /// Returns the index of `node`, and adds the node if necessary.
    pub(super) fn place(&mut self, node: NodeId) -> usize {
        self.index_of_node(node).unwrap_or_else(|| {
            self.slots.push(VoterState {
                node,
                name: Arc::from(node.to_string()),
                listed: self.votes(node),
                learns: false,
                leaving: None,
                removed: None,
                since: None,
                seen: false,
                met: false,
                announced_set: VoterSetRef { list: CONFIGURED, seat: None },
                incarnation: None,
                linked: false,
                first_linked: None,
                suspected: false,
                awaits_successor: false,
                last_ended: None,
                last_state: None,
                progress: NotCompared(0),
                progress_seen: NotCompared(0),
                accused: false,
            });
            self.slots.len() - 1
        })
    }

    /// Returns whether `node` is in the voter set, as a voter or a learner. Without a log, every node is assumed to be
    /// a configured voter.
    pub(super) fn votes(&self, node: NodeId) -> bool {
        self.list.as_ref().map_or(self.version == CONFIGURED, |list| list.seat(node).is_some())
    }

    /// Returns the voters with their indexes.
    pub(super) fn listed(&self) -> impl Iterator<Item = (usize, &VoterState)> + Clone {
        self.slots.iter().enumerate().filter(|(_, voter)| voter.listed)
    }

    /// Returns the voters' current incarnations with their indexes.
    pub(super) fn incarnations(&self) -> impl Iterator<Item = (usize, Incarnation)> + Clone {
        self.listed().filter_map(|(slot, voter)| Some((slot, voter.incarnation?)))
    }

    /// Returns the other nodes that majorities count, with their indexes.
    pub(super) fn counted(&self) -> impl Iterator<Item = (usize, &VoterState)> {
        self.listed().filter(|(_, voter)| !voter.learns)
    }

    /// Returns the running nodes that must store a batch before it is stable, with their indexes.
    pub(super) fn awaited(&self) -> impl Iterator<Item = (usize, &VoterState)> {
        self.listed().filter(|(_, voter)| voter.is_awaited())
    }

    /// Returns the connected voters.
    pub(super) fn linked(&self) -> impl Iterator<Item = (usize, Incarnation)> + Clone {
        self.incarnations().filter(|(slot, _)| self.slots[*slot].linked)
    }

    /// Returns the peers that can answer pulls: connected voters, including leaving voters.
    pub(super) fn holders(&self) -> impl Iterator<Item = (usize, Incarnation)> {
        let asked = self
            .slots
            .iter()
            .enumerate()
            .filter(|(_, voter)| voter.linked && (voter.listed || voter.leaving.is_some()));
        asked.filter_map(|(slot, voter)| Some((slot, voter.incarnation?)))
    }

    /// Returns whether `incarnation` is known to have ended.
    pub(super) fn has_ended(&self, incarnation: Incarnation) -> bool {
        self.index_of_node(incarnation.node).is_some_and(|slot| {
            let voter = &self.slots[slot];
            voter.last_ended.is_some_and(|last| incarnation.number <= last)
                || voter.incarnation.is_some_and(|current| incarnation.number < current.number)
        })
    }

    /// How many voters were ever seen, this node included.
    pub(super) fn seen(&self) -> usize {
        self.counted().filter(|(_, voter)| voter.seen).count() + usize::from(!self.learns)
    }

    /// Returns whether stability still waits for voters that have never connected.
    pub(super) fn awaits_absent(&self) -> bool {
        let lacks_learner = || self.listed().any(|(_, voter)| voter.learns && !voter.met);
        // A node that has never seen a majority has probably started behind a partition. The other voters still need
        // its batches, so it keeps waiting for them.
        let is_cut_off = self.list.is_some() && self.seen() < self.majority();
        is_cut_off || !self.absent_given_up && (self.seen() < self.configured || lacks_learner())
    }

    /// Returns whether the voter has switched to a newer set than this node.
    /// Its acknowledgements then do not count for a majority of the current set.
    pub(super) fn is_ahead(&self, slot: usize) -> bool {
        self.slots[slot].announced_set.list > self.version
    }

    /// Returns whether the voter entry of `incarnation` was removed. A removal is permanent.
    pub(super) fn is_removed(&self, incarnation: Incarnation) -> bool {
        self.index_of_node(incarnation.node).is_some_and(|slot| {
            let voter = &self.slots[slot];
            let lost = |seat: u64| seat <= self.version && !(voter.listed && voter.since == Some(seat));
            voter.removed >= Some(incarnation.number)
                || voter.incarnation == Some(incarnation) && voter.announced_set.seat.is_some_and(lost)
        })
    }

    /// Returns the voters that an inquiry (see `inquiry.rs`) would reach now, with the versions of their voter sets.
    pub(super) fn asked_voters(&self) -> AskedVoters {
        // A voter that has not sent its state may have had no set yet, and drops questions then.
        let list = |voter: &VoterState| voter.last_state.as_ref().map_or(0, |_| voter.announced_set.list);
        (self.version, self.linked().map(|(slot, voter)| (voter, list(&self.slots[slot]))).collect())
    }

    /// Returns whether each voter has sent its state for `round`, under the current voter set.
    pub(super) fn have_all_answered(&self, round: u32) -> bool {
        let is_fresh = |report: &LastState| report.round >= round && report.list == self.version;
        !self.awaits_absent() && self.awaited().all(|(_, voter)| voter.last_state.as_ref().is_some_and(is_fresh))
    }

    /// Returns whether this node knows a running incarnation of each voter and each learner.
    pub(super) fn are_all_running(&self) -> bool {
        self.seen() >= self.configured && self.listed().all(|(_, voter)| voter.is_awaited())
    }

    /// How many voters are a majority.
    pub(super) fn majority(&self) -> usize {
        self.configured / 2 + 1
    }

    /// Returns the node's name for diagnostics.
    pub(super) fn name(&self, node: NodeId) -> String {
        self.index_of_node(node).map_or_else(|| node.to_string(), |slot| self.slots[slot].name.to_string())
    }
}

/// Returns the last batch of `origin` that a voter stores, according to `acked`.
/// An origin stores all its own batches until they are stable.
fn held(voter: &VoterState, slot: usize, origin: Incarnation, acked: &[u64]) -> u64 {
    match voter.incarnation {
        Some(incarnation) if incarnation == origin => u64::MAX,
        Some(_) => acked.get(slot).copied().unwrap_or(0),
        None => 0,
    }
}

/// Returns the highest batch number of `origin` that a majority of the voters stores. If this node votes, it is
/// part of the majority, because the caller delivers only stored batches. `scratch` saves an allocation.
pub(super) fn stored_by_majority(
    voters: &VoterTable,
    origin: Incarnation,
    acked: &[u64],
    scratch: &mut Vec<u64>,
) -> u64 {
    let others = voters.majority() - usize::from(!voters.learns);
    if others == 0 {
        return u64::MAX;
    }
    scratch.clear();
    let counted =
        voters.counted().filter(|(_, voter)| voter.announced_set.list <= voters.version || planted!(voters.counts_all));
    scratch.extend(counted.map(|(slot, voter)| held(voter, slot, origin, acked)));
    scratch.sort_unstable_by(|a, b| b.cmp(a));
    scratch.get(others - 1).copied().unwrap_or(0)
}

/// Returns the highest batch number of `origin` that all other live voters store.
pub(super) fn stored_by_all(voters: &VoterTable, origin: Incarnation, acked: &[u64]) -> u64 {
    least(voters, origin, acked, |_| true)
}

/// Returns the highest batch number of `origin` that all other unsuspected voters store.
pub(super) fn stored_by_unsuspected(voters: &VoterTable, origin: Incarnation, acked: &[u64]) -> u64 {
    least(voters, origin, acked, |voter| !voter.suspected)
}

fn least(voters: &VoterTable, origin: Incarnation, acked: &[u64], counts: impl Fn(&VoterState) -> bool) -> u64 {
    if voters.awaits_absent() || voters.listed().any(|(_, voter)| voter.awaits_successor) {
        return 0;
    }
    let incarnations = voters.awaited().filter(|(_, voter)| counts(voter));
    incarnations.map(|(slot, voter)| held(voter, slot, origin, acked)).min().unwrap_or(u64::MAX)
}

/// Voter sets from the log that are not installed yet, and this node's voter entry.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct PendingVoterSets {
    pub(super) pending: VecDeque<MemberSet>,
    /// The version of the set that added this node.
    pub(super) seat: Option<u64>,
    /// Whether this node was removed but still provides its stored batches.
    pub(super) leaving: bool,
}

/// The voters of the previous voter set.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct PreviousVoters {
    pub(super) version: u64,
    pub(super) slots: Vec<usize>,
    pub(super) voters: usize,
    /// Whether this node had a vote.
    pub(super) voted: bool,
}

/// This incarnation's progress in joining.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct JoinState {
    /// Whether this node has joined under the current voter set.
    pub(super) joined: bool,
    /// Version of the last voter set under which this node joined; 0 for a new incarnation.
    pub(super) joined_version: u64,
    /// Whether the cold start timeout for missing reports has expired.
    pub(super) waited: bool,
    /// The last round in which this node asked for the voters' states, for a cold start or an inquiry. `asked` lists
    /// the voters that reported "new" before the last round of a cold start.
    pub(super) round: u32,
    pub(super) asked: BTreeSet<Incarnation>,
    /// Whether a majority, including this node, was new at the same moment.
    /// `together` lists the other new voters, if this node detected the cold start itself.
    pub(super) cold: bool,
    pub(super) together: Vec<Incarnation>,
    /// Whether the last `Joining` event said that this node waits.
    pub(super) announced: bool,
}

impl JoinState {
    /// Returns a new number for a request of the voters' states.
    pub(super) fn next_round(&mut self) -> u32 {
        self.round += 1;
        self.round
    }

    /// Resets the state for another voter set. A node that keeps no batches counts as new.
    pub(super) fn reset(&mut self, keeps_batches: bool) {
        let joined_version = if keeps_batches { self.joined_version } else { 0 };
        *self = JoinState { joined_version, round: self.round, announced: self.announced, ..JoinState::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voters(configured: usize) -> VoterTable {
        let mut voters = VoterTable { configured, version: CONFIGURED, ..VoterTable::default() };
        for node in 1..configured as u64 {
            let slot = voters.place(NodeId(node));
            voters.slots[slot].seen = true;
            voters.slots[slot].incarnation = Some(Incarnation::new(NodeId(node), 1));
        }
        voters
    }

    #[test]
    fn a_majority_counts_this_node_and_the_origin() {
        let me = Incarnation::new(NodeId(0), 1);
        let scratch = &mut Vec::new();
        let five = voters(5);
        assert_eq!(stored_by_majority(&five, me, &[7, 5, 3, 0], scratch), 5, "two others and me");
        assert_eq!(
            stored_by_majority(&five, Incarnation::new(NodeId(4), 1), &[7, 5, 3, 0], scratch),
            7,
            "origin, one, me"
        );
        assert_eq!(stored_by_majority(&voters(1), me, &[], scratch), u64::MAX);
    }

    #[test]
    fn an_earlier_incarnation_is_no_origin_and_no_voter() {
        let mut three = voters(3);
        let old = Incarnation::new(NodeId(1), 1);
        three.slots[0].incarnation = Some(Incarnation::new(NodeId(1), 2));
        assert_eq!(stored_by_majority(&three, old, &[0, 4], &mut Vec::new()), 4);
        assert!(three.has_ended(old));
        assert_eq!(stored_by_all(&three, old, &[0, 4]), 0, "the new incarnation lacks it");
        three.slots[0].incarnation = None;
        assert_eq!(stored_by_all(&three, old, &[0, 4]), 4, "nobody waits for an ended incarnation");
    }

    #[test]
    fn who_has_gone_on_counts_no_more_and_who_is_not_listed_never() {
        let me = Incarnation::new(NodeId(0), 1);
        let mut five = voters(5);
        five.slots[0].announced_set.list = CONFIGURED + 1;
        assert_eq!(stored_by_majority(&five, me, &[7, 5, 3, 0], &mut Vec::new()), 3, "one has gone on");
        five.slots[1].listed = false;
        assert_eq!(stored_by_majority(&five, me, &[7, 5, 3, 1], &mut Vec::new()), 1);
        assert_eq!(stored_by_all(&five, me, &[7, 0, 3, 1]), 0, "four were seen, and five are waited for");
        five.absent_given_up = true;
        assert_eq!(stored_by_all(&five, me, &[7, 0, 3, 1]), 1, "stable is what all hold, under whatever list");
    }

    #[test]
    fn never_seen_voters_are_waited_for_until_given_up() {
        let mut voters = VoterTable { configured: 3, version: CONFIGURED, ..VoterTable::default() };
        let me = Incarnation::new(NodeId(0), 1);
        assert_eq!(stored_by_all(&voters, me, &[]), 0);
        voters.absent_given_up = true;
        assert_eq!(stored_by_all(&voters, me, &[]), u64::MAX);
    }
}
