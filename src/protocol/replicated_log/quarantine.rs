//! Keeps a directory that may have been rolled back or copied out of Raft, until its peers have shown that it is safe.
//!
//! Such a directory (see [`Doubt`]) may lack votes or entries that its replica has acknowledged. So the replica neither
//! votes nor serves until the other voters have reported their [`Standing`].
//!
//! The [`Verdict`] can change until a replacement is committed, because other directories can be moved or copied
//! meanwhile.

use super::config::Config;
use super::group::Group;
use super::load_directory::LoadedDirectory;
use super::members::ConfChange;
use super::message::{LogMessage, Message, Standing};
use super::repair::Repair;
use super::signal::{Halt, Host};
use super::state::{ReplicatedState, read_change};
use super::wire::{EntryKind, WireEntry};
use super::witness::{OwnView, Witness};
use super::witness_file::Doubt;
use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::component::{Context, DiskDone, Lane, To};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A quarantine is logged only after this time. It is normal for a few seconds after a whole cluster was moved.
const QUIET_TIME: Duration = Duration::from_secs(5);
/// The warning if all directories are copies. Nobody can then tell a move from the restore of an older backup.
const ALL_ARE_COPIES: &str = "the directories of all members are copies, and go on as after a move. If they are an older \
                              backup, they give out the revisions of the lost writes again: stop the nodes, and run \
                              `nodewright cluster recover`";

/// A directory that waits for its [`Verdict`].
pub(super) struct Quarantine {
    loaded: Box<LoadedDirectory>,
    /// Its group and its standing. `None` for an empty copy, which is always replaced.
    own: Option<(u64, Standing)>,
    answers: BTreeMap<NodeId, Standing>,
    /// See `Evidence::needed`.
    needed: (u64, u64),
    repair: Repair,
    began: Time,
    /// See [`Config::copy_wait`].
    wait: Duration,
    /// See [`Evidence::has_not_served`].
    has_not_served: bool,
    is_reported: bool,
}

/// Returns the group and the standing of a copy; `None` if it has never held a state.
fn standing(loaded: &LoadedDirectory, epoch: u64) -> Option<(u64, Standing)> {
    let (log, state) = (loaded.recovered.as_ref()?, &loaded.state.as_ref()?.state);
    let meta = log.snapshot.as_ref()?;
    let end: (u64, u64) = log.entries.last().map_or((meta.term, meta.index), |entry| (entry.term, entry.index));
    let standing = Standing::new(loaded.replica?, state, &log.entries, end, log.hard.commit.max(meta.index));
    let moves = [(standing.replica, epoch)].into();
    Some((state.founders.group(), Standing { is_copy: true, moves, ..standing }))
}

impl Quarantine {
    pub(super) fn new(
        loaded: Box<LoadedDirectory>,
        config: &Config,
        witness: &Witness,
        cx: &mut Context<'_, impl Host>,
    ) -> Self {
        let (own, repair) = (standing(&loaded, witness.epoch()), Repair::new(loaded.damage_of_copy(), cx));
        Quarantine {
            loaded,
            own,
            answers: BTreeMap::new(),
            needed: (0, 0),
            repair,
            began: cx.now(),
            wait: config.copy_wait,
            has_not_served: config.is_restored.load(Ordering::Relaxed) || witness.doubt() == Some(Doubt::Copied),
            is_reported: false,
        }
    }

    /// Repeats the question to the peers, and the request for a replacement while that is the verdict.
    pub(super) fn count_round(&mut self, round: u64, peers: &Group, cx: &mut Context<'_, impl Host>) {
        // Send the marks before the join request. A starting peer would take the hello of the new replica as the answer
        // of a peer that holds no mark.
        self.ask(peers.witness(), cx);
        if self.verdict(peers.witness(), cx) == Verdict::Replace {
            self.repair.ask(round, peers, cx);
        }
        if !self.is_reported && cx.now().since(self.began) >= QUIET_TIME {
            self.is_reported = true;
            log::warn!(target: "nodewright::replicated_log", "{}: {}", cx.me(), self.cause(peers.witness()).unwrap_or_default());
        }
    }

    /// Tells all peers this copy's standing. Each running replica answers with its own standing.
    fn ask(&self, witness: &Witness, cx: &mut Context<'_, impl Host>) {
        let Some((group, own)) = &self.own else { return };
        for peer in cx.members().possible_voters() {
            let listed = own.members.iter().find(|(_, node)| **node == peer.node).map(|(replica, _)| *replica);
            let replica = self.answers.get(&peer.node).map(|answer| answer.replica).or(listed);
            let body = witness.mark_report_for(peer.node, replica.unwrap_or(0), None);
            let standing = Message(LogMessage::Standing(*group, own.clone()));
            cx.send_with(To::Incarnation(peer), Lane::Control, &standing, &body);
        }
    }

    pub(super) fn receive(
        &mut self,
        from: NodeId,
        message: LogMessage,
        body: &[u8],
        witness: &mut Witness,
        cx: &mut Context<'_, impl Host>,
    ) {
        match (message, &self.own) {
            (LogMessage::Standing(of, theirs), Some((group, own))) if of == *group && theirs.replica != own.replica => {
                let is_stranger = own.members.values().all(|node| *node != from);
                witness.hear(from, body, OwnView { applied: None, is_stranger }, cx);
                let end = theirs.end;
                if self.answers.insert(from, theirs).is_none() {
                    self.needed = self.needed.max(end);
                }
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

    fn verdict(&self, witness: &Witness, cx: &Context<'_, impl Host>) -> Verdict {
        let Some((_, own)) = &self.own else { return Verdict::Replace };
        let is_connected = |node: NodeId| -> bool { cx.members().get(node).is_some_and(|peer| peer.connected) };
        let others: Vec<&Standing> = self.answers.iter().filter(|it| is_connected(*it.0)).map(|it| it.1).collect();
        // Copies from before the cluster grew agree with each other on too few voters, and do not dial the later ones.
        // Give those time to connect.
        let may_miss_voters: bool = others.iter().all(|it| it.is_copy) && cx.now().since(self.began) < self.wait;
        let is_only_copied = witness.doubt() == Some(Doubt::Copied);
        let confirming = self.answers.iter().filter(|(node, _)| is_only_copied && witness.is_confirmed_by(**node));
        let evidence = Evidence {
            confirming: confirming.map(|(_, answer)| answer.replica).collect(),
            is_outgrown: witness.doubt() == Some(Doubt::Outgrown),
            has_not_served: self.has_not_served,
            needed: self.needed,
        };
        // A rolled-back cluster of one never continues by itself. It may have gained members since. If not, it would
        // give out the same revisions again.
        if own.members.len() == 1 && others.is_empty() && !is_only_copied {
            return Verdict::Wait;
        }
        match judge(cx.me().node, own, &others, &evidence) {
            Verdict::GoOn if may_miss_voters => Verdict::Wait,
            verdict => verdict,
        }
    }

    /// Returns the directory, once its replica may go on.
    ///
    /// # Errors
    /// Its node was removed from the group.
    pub(super) fn release(
        &mut self,
        witness: &mut Witness,
        cx: &mut Context<'_, impl Host>,
    ) -> Result<Option<Box<LoadedDirectory>>, Halt> {
        let verdict = self.verdict(witness, cx);
        match verdict {
            _ if self.repair.uses_disk() => return Ok(None),
            Verdict::Wait | Verdict::Replace | Verdict::KeepData => return Ok(None),
            Verdict::Removed => return Err(Halt::Removed),
            Verdict::Confirmed | Verdict::GoOn => {}
        }
        // Send the standing once more, while this replica still counts as a copy. Otherwise the last copy of a moved
        // cluster would find a regular majority, and be replaced without need.
        self.ask(witness, cx);
        if verdict == Verdict::GoOn {
            if self.answers.values().all(|answer| answer.is_copy) {
                log::warn!(target: "nodewright::replicated_log", "{}: {ALL_ARE_COPIES}", cx.me());
            }
            let told = self.answers.values().filter_map(|answer| answer.moves.get(&self.loaded.replica?).copied());
            witness.accept_loss(told.max().unwrap_or(0), cx);
        }
        Ok(Some(std::mem::take(&mut self.loaded)))
    }

    /// Lists the nodes that this copy takes for the members.
    pub(super) fn members(&self) -> impl Iterator<Item = NodeId> {
        self.own.iter().flat_map(|(_, own)| own.members.values().copied())
    }

    /// Returns the cause and the remedy of a long wait.
    pub(super) fn cause(&self, witness: &Witness) -> Option<String> {
        let cause = match witness.doubt().filter(|_| self.is_reported)? {
            Doubt::Copied => "its directory may be a copy, because its files were created anew since the last start",
            Doubt::Restored => "its directory was restored, says the option --restored, which is meant for one start",
            Doubt::RolledBack => "its directory has gone back to an older state: a peer has seen a later one",
            Doubt::Outgrown => "its directory has gone back to a time before the cluster grew",
        };
        let next_step = match &self.own {
            None => return Some(format!("{cause}. It holds no data: start the other voters, or move it aside")),
            Some(_) if witness.doubt() == Some(Doubt::Outgrown) => {
                "start all other voters. If the wait goes on, the directory may also hold writes that the others lack. \
                 Save these with `nodewright cluster backup --dir`, and then start the node once with --restored: it \
                 takes the others' data"
            }
            Some((_, own)) if own.members.len() == 1 && self.answers.is_empty() => {
                "if other nodes have joined this one since, start them. If it has always run alone, stop it, run \
                 `nodewright cluster recover`, and start it without --restored"
            }
            Some(_) => {
                "start all other voters. If the wait goes on although they all run, use `nodewright cluster recover` on \
                 the newest directory. If one is lost for good, see `nodewright cluster unfence --help`"
            }
        };
        Some(format!(
            "{cause}. It may lack acknowledged writes, so it neither votes nor serves (no data was changed): {next_step}"
        ))
    }
}

/// What becomes of a quarantined directory, the *copy*. [`judge`] decides from the [`Standing`] of each replica that
/// answers. A voter is *regular* if it is not in quarantine itself.
///
/// | the regular voters | the copy |
/// |---|---|
/// | are a majority, but the copy's own list of voters has a majority without them | may have served separately, and waits for the operator (`KeepData`) |
/// | are a majority, and each that answers confirms it | continues with its own log, once no majority can lack the newest log (`Confirmed`) |
/// | are a majority otherwise | is replaced like a [damaged](super::repair) replica (`Replace`), unless its node was removed (`Removed`) |
/// | are fewer, and all voters have answered | continues if it has the newest log, or is among the newest copies that complete a majority (`GoOn`) |
///
/// So each majority that can form includes the newest log, and an election keeps everything that any voter holds. The
/// other copies wait until the cluster runs.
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
    /// The replicas whose stored mark of this replica is contained in the copy.
    confirming: BTreeSet<u64>,
    /// Whether the copy lists too few members: see [`Doubt::Outgrown`](super::witness_file::Doubt::Outgrown).
    is_outgrown: bool,
    /// Whether the copy has not served since it was put back: its files are new, or the operator has said so.
    has_not_served: bool,
    /// The highest term and index of a last entry, among each peer's first answer. A log with that end includes
    /// everything that the original directory has acknowledged.
    pub(super) needed: (u64, u64),
}

impl Standing {
    /// Returns the standing of a regular replica. `entries` are those after `state`.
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

    /// Returns whether `count` of the voters can elect a leader. During a joint change, which only ever removes voters,
    /// they must also be a majority of the old voters.
    fn is_majority(&self, count: usize) -> bool {
        2 * count > self.voters.len().max(self.outgoing)
    }
}

/// Judges the copy `own` on the node `me` by the standings of the replicas that are connected.
pub(super) fn judge(me: NodeId, own: &Standing, others: &[&Standing], evidence: &Evidence) -> Verdict {
    let Evidence { confirming, is_outgrown, has_not_served, needed } = evidence;
    let all = || others.iter().copied().chain([own]);
    let answer = |replica: &u64| -> Option<&Standing> { all().find(|it| it.replica == *replica) };
    // Take the list of voters from the newest log. If the cluster has grown since the copy was made, ignore all copies:
    // even a longer log may have continued without the later members.
    let is_current = |it: &&Standing| !is_outgrown || !it.is_copy;
    let Some(newest) = all().filter(is_current).max_by_key(|it| (it.end, it.commit)) else { return Verdict::Wait };
    let voters: Vec<&Standing> = newest.voters.iter().filter_map(answer).collect();
    if newest.is_majority(voters.iter().filter(|it| !it.is_copy).count()) {
        let is_regular =
            |node: &NodeId| others.iter().any(|it| !it.is_copy && it.members.get(&it.replica) == Some(node));
        let apart = own.voters.iter().filter(|voter| !own.members.get(voter).is_some_and(is_regular)).count();
        if *is_outgrown && !has_not_served && own.is_majority(apart) {
            return Verdict::KeepData;
        }
        let peers = || voters.iter().filter(|it| it.replica != own.replica);
        let is_member: bool = newest.members.contains_key(&own.replica) && !newest.leaving.contains(&own.replica);
        if !is_member || !peers().all(|it| confirming.contains(&it.replica)) {
            return if newest.members.values().any(|node| *node == me) { Verdict::Replace } else { Verdict::Removed };
        }
        // The original may have stopped before it sent the mark of its last write. So a confirmed copy that lacks
        // entries waits while it could form a majority with others that lack them.
        let lacking: usize = newest.voters.len() - peers().filter(|it| it.end >= *needed).count();
        return if own.end >= *needed || !newest.is_majority(lacking) { Verdict::Confirmed } else { Verdict::Wait };
    }
    // Wait also for replicas whose promotion is in the log. It may be committed although no answer says so, and the new
    // voter may then hold the only newer log.
    let is_complete: bool = newest.voters.iter().chain(&newest.coming).all(|replica| answer(replica).is_some());
    // Older copies may complete a majority, with two exceptions. A copy with another list of voters could count a
    // majority of its own. A copy that is being removed would soon stop.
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
