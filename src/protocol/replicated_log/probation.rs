//! A directory at another [place](super::place) is a *copy*. Its original may have voted or stored entries since, so its
//! replica takes no part until the other voters have told their [`Standing`].
//!
//! | the voters that are no copies | the copy |
//! |---|---|
//! | are a majority | is replaced like a [damaged](super::repair) replica. So the original never votes again, either |
//! | are fewer, and all voters have answered | goes on if it has the newest log, or if it is among the newest copies that complete a majority |
//!
//! In the second row, each majority that can form includes the newest log, so an election keeps all that any voter holds.
//! The other copies wait, and are replaced once the cluster runs. A verdict can change until the replacement is committed.

use super::group::Group;
use super::load_directory::LoadedDirectory;
use super::message::{LogMessage, Message, Standing};
use super::repair::Repair;
use super::signal::{Halt, Host};
use super::state::{ReplicatedState, read_change};
use super::wire::{EntryKind, WireEntry};
use crate::component::{Context, DiskDone, Lane, To};
use crate::id::{Incarnation, NodeId};
use crate::time::Time;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

/// A cluster that has moved as a whole needs about a second, which is no news.
const QUIET_TIME: Duration = Duration::from_secs(5);
/// The start of each text about a copy.
const MAY_BE_A_COPY: &str =
    "its directory may be a copy, because its files or its machine have changed since the last start";

/// What becomes of a copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Verdict {
    Wait,
    GoOn,
    Replace,
}

/// A copy that waits for its [`Verdict`].
pub(super) struct Probation {
    loaded: Box<LoadedDirectory>,
    /// Its group and its standing. A copy that has never held a state has nothing that a cluster could need.
    own: Option<(u64, Standing)>,
    answers: BTreeMap<NodeId, Standing>,
    repair: Repair,
    began: Time,
    /// See [`Config::claim_wait`](super::Config::claim_wait). The copy of a lone founder may be older than its other members.
    lone_wait: Duration,
    is_reported: bool,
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
        let mut standing = Standing { replica, is_copy: false, end, commit, voters, leaving: BTreeSet::new() };
        for entry in entries.iter().filter(|entry| entry.kind == EntryKind::Change) {
            for (replica, role) in read_change(entry).unwrap_or_default().steps() {
                _ = match (entry.index <= commit, role) {
                    (true, Some(true)) => standing.voters.insert(replica),
                    (true, _) => standing.voters.remove(&replica),
                    (false, role) => role.is_none() && standing.leaving.insert(replica),
                };
            }
        }
        standing
    }
}

/// Returns the group and the standing of a copy; `None` if it has never held a state.
fn standing(loaded: &LoadedDirectory) -> Option<(u64, Standing)> {
    let (log, state) = (loaded.recovered.as_ref()?, &loaded.state.as_ref()?.state);
    let meta = log.snapshot.as_ref()?;
    let end: (u64, u64) = log.entries.last().map_or((meta.term, meta.index), |entry| (entry.term, entry.index));
    let standing = Standing::new(loaded.replica?, state, &log.entries, end, log.hard.commit.max(meta.index));
    Some((state.founders.group(), Standing { is_copy: true, ..standing }))
}

/// Judges the copy `own` by the standings of the replicas that are connected.
fn judge(own: &Standing, others: &[&Standing]) -> Verdict {
    let all = || others.iter().copied().chain([own]);
    // An older log may list too few voters.
    let newest: &Standing = all().max_by_key(|it| (it.end, it.commit)).unwrap_or(own);
    let voters: Vec<&Standing> = newest.voters.iter().filter_map(|id| all().find(|it| it.replica == *id)).collect();
    let is_majority = |count: usize| -> bool { 2 * count > newest.voters.len() };
    // With an older list of voters, a copy could count a majority of its own. One that is being replaced would soon stop.
    let may_fill = |it: &Standing| -> bool {
        it.end == newest.end || it.voters == newest.voters && !newest.leaving.contains(&it.replica)
    };
    let precedes = |it: &Standing| -> bool { may_fill(it) && (it.end, it.replica) > (own.end, own.replica) };
    let before: usize = voters.iter().filter(|it| !it.is_copy || precedes(it)).count();
    let is_needed: bool = newest.voters.contains(&own.replica) && may_fill(own) && !is_majority(before);
    if is_majority(voters.iter().filter(|it| !it.is_copy).count()) {
        Verdict::Replace
    } else if voters.len() == newest.voters.len() && (own.end == newest.end || is_needed) {
        Verdict::GoOn
    } else {
        Verdict::Wait
    }
}

impl Probation {
    pub(super) fn new(loaded: Box<LoadedDirectory>, lone_wait: Duration, cx: &mut Context<'_, impl Host>) -> Self {
        let (own, repair) = (standing(&loaded), Repair::new(loaded.damage_of_copy(), cx));
        Probation { loaded, own, answers: BTreeMap::new(), repair, began: cx.now(), lone_wait, is_reported: false }
    }

    /// Repeats the question to the peers, and the request for a replacement while that is the verdict.
    pub(super) fn count_round(&mut self, round: u64, peers: &Group, cx: &mut Context<'_, impl Host>) {
        if self.verdict(cx) == Verdict::Replace {
            self.repair.ask(round, peers, cx);
        }
        self.ask(peers, cx);
        if !self.is_reported && cx.now().since(self.began) >= QUIET_TIME {
            self.is_reported = true;
            log::warn!(target: "nodewright::replicated_log", "{}: {}", cx.me(), self.cause().unwrap_or_default());
        }
    }

    /// Tells all peers this copy's standing. Those that run answer with theirs.
    fn ask(&self, peers: &Group, cx: &mut Context<'_, impl Host>) {
        let Some((group, own)) = &self.own else { return };
        // Copies send no hellos, so an unknown program must be asked, too.
        let may_know = |peer: &Incarnation| -> bool { peers.program(peer.node).is_none_or(|(_, level)| level >= 3) };
        for peer in cx.members().possible_voters().filter(may_know) {
            cx.send(To::Incarnation(peer), Lane::Control, &Message(LogMessage::Standing(*group, own.clone())));
        }
    }

    pub(super) fn receive(&mut self, from: NodeId, message: LogMessage, cx: &mut Context<'_, impl Host>) {
        match (message, &self.own) {
            (LogMessage::Standing(of, theirs), Some((group, own))) if of == *group && theirs.replica != own.replica => {
                self.answers.insert(from, theirs);
            }
            (LogMessage::Engine(group, message), _) => self.repair.addressed(group, message.to, cx),
            _ => {}
        }
    }

    /// # Errors
    /// See [`Repair::disk_done`].
    pub(super) fn disk_done(
        &mut self,
        result: io::Result<DiskDone>,
        cx: &mut Context<'_, impl Host>,
    ) -> Result<(), Halt> {
        self.repair.disk_done(result, cx)
    }

    /// Forgets a peer that has ended. It may return with another directory.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.answers.remove(&node);
    }

    fn verdict(&self, cx: &Context<'_, impl Host>) -> Verdict {
        let Some((_, own)) = &self.own else { return Verdict::Replace };
        let is_connected = |node: NodeId| -> bool { cx.members().get(node).is_some_and(|peer| peer.connected) };
        let others: Vec<&Standing> = self.answers.iter().filter(|it| is_connected(*it.0)).map(|it| it.1).collect();
        match judge(own, &others) {
            Verdict::GoOn if others.is_empty() && cx.now().since(self.began) < self.lone_wait => Verdict::Wait,
            verdict => verdict,
        }
    }

    /// Returns the directory, once its replica may go on.
    pub(super) fn release(&mut self, peers: &Group, cx: &mut Context<'_, impl Host>) -> Option<Box<LoadedDirectory>> {
        (!self.repair.uses_disk() && self.verdict(cx) == Verdict::GoOn).then(|| {
            // Otherwise the last copy of a moved cluster would meet a majority, and be replaced without need.
            self.ask(peers, cx);
            std::mem::take(&mut self.loaded)
        })
    }

    /// Returns the cause and the remedy of a long wait.
    pub(super) fn cause(&self) -> Option<String> {
        self.is_reported.then(|| match self.own {
            None => format!("{MAY_BE_A_COPY}. It holds no data: start the other voters, or move it aside"),
            Some(_) => format!(
                "{MAY_BE_A_COPY}. It may lack acknowledged writes, so it neither votes nor serves (nothing was \
                 changed): start all other voters, with version 0.3.0 or later. If one is lost for good, see \
                 `nodewright cluster unfence --help`"
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voter(replica: u64, is_copy: bool, last: u64, voters: u64) -> Standing {
        Standing {
            replica,
            is_copy,
            end: (2, last),
            commit: last,
            voters: (1..=voters).collect(),
            leaving: BTreeSet::new(),
        }
    }

    #[test]
    fn each_majority_that_goes_on_beside_a_copy_has_the_newest_log() {
        for count in 1..=5 {
            // Each voter is a copy or not, and has one of three logs.
            for case in 0..6u64.pow(count as u32) {
                let digit = |id: u64| case / 6u64.pow(id as u32 - 1) % 6;
                let all = Vec::from_iter((1..=count).map(|id| voter(id, digit(id) % 2 == 1, digit(id) / 2, count)));
                let verdict = |own: &Standing| judge(own, &Vec::from_iter(all.iter().filter(|it| *it != own)));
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
        assert_eq!(judge(&once_alone, &[&second]), Verdict::Wait);
        assert_eq!(judge(&voter(1, true, 9, 3), &[&third]), Verdict::Wait);
        assert_eq!(judge(&voter(1, true, 9, 3), &[&second, &third]), Verdict::Replace);
        let oldest = voter(3, true, 4, 3);
        assert_eq!(judge(&once_alone, &[&second, &oldest]), Verdict::Wait);
        assert_eq!(judge(&oldest, &[&second, &once_alone]), Verdict::GoOn);
    }
}
