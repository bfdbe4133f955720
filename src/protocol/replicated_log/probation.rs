//! A directory at another [place](super::place) is a *copy*. Its original may have voted or stored entries since, so its
//! replica takes no part until the other voters have told their [`Standing`].
//!
//! The [`Verdict`] can change until a replacement is committed, because other directories can move meanwhile.

use super::copy_verdict::{Verdict, judge};
use super::group::Group;
use super::load_directory::LoadedDirectory;
use super::message::{LogMessage, Message, Standing};
use super::repair::Repair;
use super::signal::{Halt, Host};
use crate::component::{Context, DiskDone, Lane, To};
use crate::id::NodeId;
use crate::time::Time;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

/// A cluster that has moved as a whole needs a few seconds, which is no news.
const QUIET_TIME: Duration = Duration::from_secs(5);
/// The start of each text about a copy.
const MAY_BE_A_COPY: &str =
    "its directory may be a copy, because its files or its machine have changed since the last start";

/// A copy that waits for its [`Verdict`].
pub(super) struct Probation {
    loaded: Box<LoadedDirectory>,
    /// Its group and its standing. `None` for an empty copy, which is always replaced.
    own: Option<(u64, Standing)>,
    answers: BTreeMap<NodeId, Standing>,
    repair: Repair,
    began: Time,
    /// See [`Config::copy_wait`](super::Config::copy_wait).
    wait: Duration,
    is_reported: bool,
}

/// Returns the group and the standing of a copy; `None` if it has never held a state.
fn standing(loaded: &LoadedDirectory) -> Option<(u64, Standing)> {
    let (log, state) = (loaded.recovered.as_ref()?, &loaded.state.as_ref()?.state);
    let meta = log.snapshot.as_ref()?;
    let end: (u64, u64) = log.entries.last().map_or((meta.term, meta.index), |entry| (entry.term, entry.index));
    let standing = Standing::new(loaded.replica?, state, &log.entries, end, log.hard.commit.max(meta.index));
    let moves = loaded.place.as_ref()?.moves.clone();
    Some((state.founders.group(), Standing { is_copy: true, moves, ..standing }))
}

impl Probation {
    pub(super) fn new(loaded: Box<LoadedDirectory>, wait: Duration, cx: &mut Context<'_, impl Host>) -> Self {
        let (own, repair) = (standing(&loaded), Repair::new(loaded.damage_of_copy(), cx));
        Probation { loaded, own, answers: BTreeMap::new(), repair, began: cx.now(), wait, is_reported: false }
    }

    /// Repeats the question to the peers, and the request for a replacement while that is the verdict.
    pub(super) fn count_round(&mut self, round: u64, peers: &Group, cx: &mut Context<'_, impl Host>) {
        if self.verdict(cx) == Verdict::Replace {
            self.repair.ask(round, peers, cx);
        }
        self.ask(cx);
        if !self.is_reported && cx.now().since(self.began) >= QUIET_TIME {
            self.is_reported = true;
            log::warn!(target: "nodewright::replicated_log", "{}: {}", cx.me(), self.cause().unwrap_or_default());
        }
    }

    /// Tells all peers this copy's standing. Each running replica answers with its own standing.
    fn ask(&self, cx: &mut Context<'_, impl Host>) {
        let Some((group, own)) = &self.own else { return };
        for peer in cx.members().possible_voters() {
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
        // Copies from before a growth agree with each other on too few voters, and do not dial the later ones.
        let may_miss_voters: bool = others.iter().all(|it| it.is_copy) && cx.now().since(self.began) < self.wait;
        match judge(cx.me().node, own, &others) {
            Verdict::GoOn if may_miss_voters => Verdict::Wait,
            verdict => verdict,
        }
    }

    /// Returns the directory, once its replica may go on.
    ///
    /// # Errors
    /// Its node was removed from the group.
    pub(super) fn release(&mut self, cx: &mut Context<'_, impl Host>) -> Result<Option<Box<LoadedDirectory>>, Halt> {
        match self.verdict(cx) {
            _ if self.repair.uses_disk() => Ok(None),
            Verdict::Wait | Verdict::Replace => Ok(None),
            Verdict::Removed => Err(Halt::removed()),
            Verdict::GoOn => {
                // Otherwise the last copy of a moved cluster would meet a majority, and be replaced without need.
                self.ask(cx);
                // Its new number must be above those of other copies of this directory.
                if let Some((replica, file)) = self.loaded.replica.zip(self.loaded.place.as_mut()) {
                    let told = self.answers.values().map(|answer| &answer.moves).chain([&file.moves]);
                    let highest: u64 = told.filter_map(|moves| moves.get(&replica).copied()).max().unwrap_or(0);
                    file.moves.insert(replica, highest);
                }
                Ok(Some(std::mem::take(&mut self.loaded)))
            }
        }
    }

    /// Lists the nodes that this copy takes for the members.
    pub(super) fn members(&self) -> impl Iterator<Item = NodeId> {
        self.own.iter().flat_map(|(_, own)| own.members.values().copied())
    }

    /// Returns the cause and the remedy of a long wait.
    pub(super) fn cause(&self) -> Option<String> {
        self.is_reported.then(|| match self.own {
            None => format!("{MAY_BE_A_COPY}. It holds no data: start the other voters, or move it aside"),
            Some(_) => format!(
                "{MAY_BE_A_COPY}. It may lack acknowledged writes, so it neither votes nor serves (nothing was \
                 changed): start all other voters. If one is lost for good, see \
                 `nodewright cluster unfence --help`"
            ),
        })
    }
}
