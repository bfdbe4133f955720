//! The steps of raising the cluster level, which both [`super::automatic_raise`] and [`super::upgrade`] take.
//!
//! ```text
//!   all members answer and know the level -> all members mark their directories -> propose
//! ```
//!
//! A program of a lower level refuses a marked directory. The entry has an effect only if it lists all members, so no
//! such program ever applies an entry of the new level. Nothing changes until all members have answered. The steps can
//! be repeated after a crash, and several nodes may take them at the same time.

use super::group::{Group, is_connected};
use super::level::{RuleChange, Rules};
use super::message::{LogMessage, Readiness};
use super::replica::Replica;
use super::signal::Host;
use crate::base::id::NodeId;
use crate::base::words::{form, list};
use crate::component::Context;
use std::collections::BTreeMap;

/// See the module.
pub(super) struct LevelRaise {
    /// The level to reach.
    level: u8,
    /// Whether the operator has accepted limits that a member doubts.
    accepts_limits: bool,
    is_marking: bool,
    /// The newest answer of each replica.
    answers: BTreeMap<u64, Readiness>,
}

/// How far a [`LevelRaise`] has come. Each text names the cause and the remedy.
pub(super) enum RaiseProgress {
    /// The next step has begun.
    Moving,
    /// Some members have not answered yet.
    Waiting(String),
    /// An operator must act.
    Blocked(String),
    /// All members have marked their directories, so this entry can be proposed.
    Ready(RuleChange),
}

impl LevelRaise {
    pub(super) fn new(level: u8, accepts_limits: bool) -> Self {
        LevelRaise { level, accepts_limits, is_marking: false, answers: BTreeMap::new() }
    }

    pub(super) fn level(&self) -> u8 {
        self.level
    }

    pub(super) fn answered(&mut self, replica: u64, answer: Readiness) {
        self.answers.insert(replica, answer);
    }

    /// Forgets the answer of a replica that has ended. It may return with other limits.
    pub(super) fn forget(&mut self, replica: u64) {
        self.answers.remove(&replica);
    }

    /// Takes the next step, or asks the members again that have not finished the present one.
    pub(super) fn advance(
        &mut self,
        replica: &mut Replica,
        peers: &Group,
        cx: &mut Context<'_, impl Host>,
    ) -> RaiseProgress {
        let mark: Option<u8> = self.is_marking.then_some(self.level);
        if let Some(own) = replica.prepare(mark, cx) {
            self.answered(replica.id(), own);
        }
        let Some(state) = replica.state() else { return RaiseProgress::Moving };
        let (mut older, mut doubting, mut missing) = (Vec::new(), Vec::new(), Vec::new());
        for (&id, &node) in &state.members {
            let program = peers.version_of(node, replica.names(), cx);
            match self.answers.get(&id).filter(|_| is_up(node, cx)) {
                _ if program.level_max.is_some_and(|level_max| level_max < self.level) => older.push(program.name),
                Some(answer) if answer.doubts_limits && !self.accepts_limits => doubting.push(program.name),
                Some(answer) if answer.folder_level >= mark.unwrap_or(0) => continue,
                _ => missing.push(program.name),
            }
            peers.tell(id, LogMessage::Prepare(state.founders.group(), mark), cx);
        }
        if !older.is_empty() {
            let who = subject(&mut older, "runs", "run");
            let them = form(older.len(), "it", "them");
            return RaiseProgress::Blocked(format!(
                "{who} a version that does not know level {}: restart {them} with the new program",
                self.level
            ));
        }
        // The entry would make this node's limits those of all members.
        if let Some(conflict) = peers.other_limits(state, cx).pop() {
            return RaiseProgress::Blocked(conflict);
        }
        if !doubting.is_empty() {
            return RaiseProgress::Blocked(format!(
                "{} refused old writes for lack of room, and a higher level would make that final: correct the memory \
                 budget as the warning in the node's log says, or run `nodewright upgrade --accept-limits`",
                subject(&mut doubting, "has", "have")
            ));
        }
        match (missing.is_empty(), self.is_marking) {
            (false, false) => RaiseProgress::Waiting(format!(
                "{} not answer: start or repair each such node, or remove it with `nodewright cluster remove`",
                subject(&mut missing, "does", "do")
            )),
            (false, true) => RaiseProgress::Waiting(format!(
                "{} not confirmed the new level, and older programs may already refuse the other directories: check \
                 each such node and its disk",
                subject(&mut missing, "has", "have")
            )),
            (true, false) => {
                self.is_marking = true;
                RaiseProgress::Moving
            }
            (true, true) => RaiseProgress::Ready(RuleChange::RaiseLevel {
                rules: Rules::new(self.level, state.rules().limits.clone()),
                confirmed: state.members.keys().copied().collect(),
            }),
        }
    }
}

fn is_up(node: NodeId, cx: &Context<'_, impl Host>) -> bool {
    node == cx.me().node || is_connected(node, cx)
}

/// Joins the sorted names, and adds the fitting form of a verb.
fn subject(names: &mut [String], one: &'static str, many: &'static str) -> String {
    names.sort();
    format!("{} {}", list(names, "and"), form(names.len(), one, many))
}
