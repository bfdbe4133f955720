//! Decides what becomes of a directory in doubt, here called a *copy*, from the [`Standing`] of each replica that answers.
//!
//! | the voters that are no copies | the copy |
//! |---|---|
//! | are a majority, but its own list of voters has a majority without them | may have served apart, and waits for the operator |
//! | are a majority, and each that answers confirms it | goes on with its own log, once no majority can lack the newest one |
//! | are a majority otherwise | is replaced like a [damaged](super::repair) replica, unless its node was removed |
//! | are fewer, and all voters have answered | goes on if it has the newest log, or if it is among the newest copies that complete a majority |
//!
//! So each majority that can form includes the newest log, and an election keeps all that any voter holds. The other
//! copies wait until the cluster runs.

use super::members::ConfChange;
use super::message::Standing;
use super::state::{ReplicatedState, read_change};
use super::wire::{EntryKind, WireEntry};
use crate::base::id::NodeId;
use std::collections::BTreeSet;

/// See the module.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    Wait,
    Confirmed,
    GoOn,
    Replace,
    Removed,
    KeepData,
}

/// What the [witnesses](super::witness) and the first answers have shown about a copy.
#[derive(Default)]
pub(super) struct Evidence {
    /// The replicas that hold a mark of the copy which fits.
    pub(super) confirming: BTreeSet<u64>,
    /// Whether the copy lists too few members: see [`Doubt::Outgrown`](super::witness_file::Doubt::Outgrown).
    pub(super) is_outgrown: bool,
    /// Whether the copy has not served since it was put back: its files are new, or the operator has said so.
    pub(super) has_not_served: bool,
    /// The newest end of a log when the copy first asked. It includes all that the original has acknowledged.
    pub(super) needed: (u64, u64),
}

impl Standing {
    /// Returns the standing of an original, whose `entries` follow its `state`.
    pub(super) fn new(
        replica: u64,
        state: &ReplicatedState,
        entries: &[WireEntry],
        end: (u64, u64),
        commit: u64,
    ) -> Self {
        let voters: BTreeSet<u64> = state.conf.voters.iter().copied().collect();
        let (members, outgoing) = (state.members.clone(), state.conf.voters_outgoing.len());
        let mut standing = Standing { replica, end, commit, members, voters, outgoing, ..Standing::default() };
        for entry in entries.iter().filter(|entry| entry.kind == EntryKind::Change) {
            let change: ConfChange = read_change(entry).unwrap_or_default();
            if entry.index <= commit {
                standing.apply(&change);
            } else {
                standing.coming.extend(change.voters.iter().map(|member| member.replica));
                standing.leaving.extend(&change.removed);
            }
        }
        standing
    }

    fn apply(&mut self, change: &ConfChange) {
        // The engine makes several steps at once by joint consensus, and the next change ends that.
        self.outgoing = if change.steps().len() > 1 { self.voters.len() } else { 0 };
        self.members.extend(change.voters.iter().chain(&change.learners).map(|it| (it.replica, it.node)));
        self.members.retain(|replica, _| !change.removed.contains(replica));
        for (replica, role) in change.steps() {
            _ = if role == Some(true) { self.voters.insert(replica) } else { self.voters.remove(&replica) };
        }
    }

    /// Returns whether so many of the voters can elect a leader. A joint change only removes voters.
    fn is_majority(&self, count: usize) -> bool {
        2 * count > self.voters.len().max(self.outgoing)
    }
}

/// Judges the copy `own` on the node `me` by the standings of the replicas that are connected.
pub(super) fn judge(me: NodeId, own: &Standing, others: &[&Standing], evidence: &Evidence) -> Verdict {
    let Evidence { confirming, is_outgrown, has_not_served, needed } = evidence;
    let all = || others.iter().copied().chain([own]);
    let answer = |replica: &u64| -> Option<&Standing> { all().find(|it| it.replica == *replica) };
    // An older log may list too few voters. So may a longer one, if it has grown apart from the later members.
    let is_current = |it: &&Standing| !is_outgrown || !it.is_copy;
    let Some(newest) = all().filter(is_current).max_by_key(|it| (it.end, it.commit)) else { return Verdict::Wait };
    let voters: Vec<&Standing> = newest.voters.iter().filter_map(answer).collect();
    if newest.is_majority(voters.iter().filter(|it| !it.is_copy).count()) {
        let runs_soundly =
            |node: &NodeId| others.iter().any(|it| !it.is_copy && it.members.get(&it.replica) == Some(node));
        let apart = own.voters.iter().filter(|voter| !own.members.get(voter).is_some_and(runs_soundly)).count();
        if *is_outgrown && !has_not_served && own.is_majority(apart) {
            return Verdict::KeepData;
        }
        let peers = || voters.iter().filter(|it| it.replica != own.replica);
        let is_member: bool = newest.members.contains_key(&own.replica) && !newest.leaving.contains(&own.replica);
        if !is_member || !peers().all(|it| confirming.contains(&it.replica)) {
            return if newest.members.values().any(|node| *node == me) { Verdict::Replace } else { Verdict::Removed };
        }
        // The original may have stopped before it sent the mark of its last write.
        let lacking: usize = newest.voters.len() - peers().filter(|it| it.end >= *needed).count();
        return if own.end >= *needed || !newest.is_majority(lacking) { Verdict::Confirmed } else { Verdict::Wait };
    }
    // A promotion may be committed, although no answer says so. The new voter can then hold the only newer log.
    let is_complete: bool = newest.voters.iter().chain(&newest.coming).all(|replica| answer(replica).is_some());
    // With an older list of voters, a copy could count a majority of its own. One that is being replaced would soon stop.
    let may_fill = |it: &Standing| -> bool {
        it.end == newest.end || it.voters == newest.voters && !newest.leaving.contains(&it.replica)
    };
    let precedes = |it: &Standing| -> bool { may_fill(it) && (it.end, it.replica) > (own.end, own.replica) };
    let before: usize = voters.iter().filter(|it| !it.is_copy || precedes(it)).count();
    let is_needed: bool = newest.voters.contains(&own.replica) && may_fill(own) && !newest.is_majority(before);
    if is_complete && !is_outgrown && (own.end == newest.end || is_needed) { Verdict::GoOn } else { Verdict::Wait }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voter(replica: u64, is_copy: bool, last: u64, voters: u64) -> Standing {
        let (members, voters) = ((1..=voters).map(|id| (id, NodeId(id))).collect(), (1..=voters).collect());
        Standing { replica, is_copy, end: (2, last), commit: last, members, voters, ..Standing::default() }
    }

    fn verdict(own: &Standing, others: &[&Standing]) -> Verdict {
        judge(NodeId(own.replica), own, others, &Evidence::default())
    }

    #[test]
    fn each_majority_that_goes_on_beside_a_copy_has_the_newest_log() {
        for count in 1..=5 {
            // Each voter is a copy or not, and has one of three logs.
            for case in 0..6u64.pow(count as u32) {
                let digit = |id: u64| case / 6u64.pow(id as u32 - 1) % 6;
                let all = Vec::from_iter((1..=count).map(|id| voter(id, digit(id) % 2 == 1, digit(id) / 2, count)));
                let verdict = |own: &Standing| verdict(own, &Vec::from_iter(all.iter().filter(|it| *it != own)));
                let running = Vec::from_iter(all.iter().filter(|it| !it.is_copy || verdict(it) == Verdict::GoOn));
                assert!(2 * running.len() > all.len(), "no majority in {all:?}");
                let newest = all.iter().map(|it| it.end).max();
                let behind = running.iter().filter(|it| Some(it.end) != newest).count();
                assert!(running.iter().all(|it| !it.is_copy) || 2 * behind <= all.len(), "{all:?}");
            }
        }
    }

    #[test]
    fn a_copy_waits_for_all_voters_of_the_newest_log_unless_a_majority_replaces_it() {
        let (once_alone, second, third) = (voter(1, true, 5, 1), voter(2, false, 9, 3), voter(3, false, 7, 3));
        assert_eq!(verdict(&once_alone, &[&second]), Verdict::Wait);
        assert_eq!(verdict(&voter(1, true, 9, 3), &[&third]), Verdict::Wait);
        assert_eq!(verdict(&voter(1, true, 9, 3), &[&second, &third]), Verdict::Replace);
        assert_eq!(verdict(&voter(4, true, 5, 4), &[&second, &third]), Verdict::Removed);
        let oldest = voter(3, true, 4, 3);
        assert_eq!(verdict(&once_alone, &[&second, &oldest]), Verdict::Wait);
        assert_eq!(verdict(&oldest, &[&second, &once_alone]), Verdict::GoOn);
    }

    #[test]
    fn a_confirmed_copy_keeps_its_log_but_cannot_help_a_voter_that_lags() {
        let (own, second) = (voter(1, true, 7, 3), voter(2, false, 9, 3));
        let verdict = |end_of_third: u64, without_mark: u64| {
            let others = [&second, &voter(3, false, end_of_third, 3)];
            let confirming = [2, 3].into_iter().filter(|replica| *replica != without_mark).collect();
            judge(NodeId(1), &own, &others, &Evidence { confirming, needed: second.end, ..Evidence::default() })
        };
        assert_eq!([verdict(9, 0), verdict(8, 0)], [Verdict::Confirmed, Verdict::Wait]);
        assert_eq!(verdict(9, 3), Verdict::Replace);
    }

    #[test]
    fn a_copy_that_may_have_served_apart_from_the_later_members_keeps_its_data() {
        let later = [2, 3].map(|replica| voter(replica, false, 7, 3));
        let verdict = |own_voters: u64, answers: usize, has_not_served: bool| {
            let evidence = Evidence { is_outgrown: true, has_not_served, ..Evidence::default() };
            judge(NodeId(1), &voter(1, true, 9, own_voters), &later.each_ref()[..answers], &evidence)
        };
        assert_eq!(
            [0, 1, 2].map(|answers| verdict(1, answers, false)),
            [Verdict::Wait, Verdict::Wait, Verdict::KeepData]
        );
        assert_eq!(verdict(1, 2, true), Verdict::Replace);
        assert_eq!(verdict(2, 2, false), Verdict::Replace, "it has had no majority without the second voter");
    }

    #[test]
    fn a_change_that_is_under_way_counts() {
        let (own, mut second) = (voter(1, true, 5, 2), voter(2, false, 7, 2));
        assert_eq!(verdict(&own, &[&second]), Verdict::GoOn);
        second.coming.insert(3);
        assert_eq!(verdict(&own, &[&second]), Verdict::Wait, "the third may vote already");

        let mut second = voter(2, false, 9, 4);
        let learners = vec![super::super::GroupMember { replica: 5, node: NodeId(4) }];
        second.apply(&ConfChange { learners, removed: vec![4], ..ConfChange::default() });
        let (own, third) = (voter(1, true, 9, 3), voter(3, false, 8, 3));
        assert_eq!(
            verdict(&own, &[&third, &Standing { commit: 10, ..second }]),
            Verdict::GoOn,
            "two of four elect nobody"
        );
    }
}
