//! A directory in [`Doubt`] may lack votes or entries that its replica has acknowledged. So the replica takes no part in
//! Raft until the other voters have told their [`Standing`].
//!
//! The [`Verdict`] can change until a replacement is committed, because other directories can move meanwhile.

use super::config::Config;
use super::copy_verdict::{Evidence, Verdict, judge};
use super::group::Group;
use super::load_directory::LoadedDirectory;
use super::message::{LogMessage, Message, Standing};
use super::repair::Repair;
use super::signal::{Halt, Host};
use super::witness::{OwnView, Witness};
use super::witness_file::Doubt;
use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::component::{Context, DiskDone, Lane, To};
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A cluster that has moved as a whole needs a few seconds, which is no news.
const QUIET_TIME: Duration = Duration::from_secs(5);
/// Without an original, nobody can tell a move from the return of an older backup.
const ALL_ARE_COPIES: &str = "the directories of all members are copies, and go on as after a move. If they are an older \
                              backup, they give out the revisions of the lost writes again: stop the nodes, and run \
                              `nodewright cluster recover`";

/// A directory that waits for its [`Verdict`].
pub(super) struct Probation {
    loaded: Box<LoadedDirectory>,
    /// Its group and its standing. `None` for an empty copy, which is always replaced.
    own: Option<(u64, Standing)>,
    answers: BTreeMap<NodeId, Standing>,
    /// The newest end of a log among the first answers of the peers.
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

impl Probation {
    pub(super) fn new(
        loaded: Box<LoadedDirectory>,
        config: &Config,
        witness: &Witness,
        cx: &mut Context<'_, impl Host>,
    ) -> Self {
        let (own, repair) = (standing(&loaded, witness.epoch()), Repair::new(loaded.damage_of_copy(), cx));
        Probation {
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
        // The marks go first. A starting peer takes the hello of a new replica for an answer without one.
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
            let body = witness.testimony_for(peer.node, replica.unwrap_or(0), None);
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
        // Copies from before a growth agree with each other on too few voters, and do not dial the later ones.
        let may_miss_voters: bool = others.iter().all(|it| it.is_copy) && cx.now().since(self.began) < self.wait;
        let is_only_copied = witness.doubt() == Some(Doubt::Copied);
        let confirming = self.answers.iter().filter(|(node, _)| is_only_copied && witness.is_confirmed_by(**node));
        let evidence = Evidence {
            confirming: confirming.map(|(_, answer)| answer.replica).collect(),
            is_outgrown: witness.doubt() == Some(Doubt::Outgrown),
            has_not_served: self.has_not_served,
            needed: self.needed,
        };
        // A single store that has gone back may have grown since. If not, it must not give out its revisions again.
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
        // Otherwise the last copy of a moved cluster would meet a majority, and be replaced without need.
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
