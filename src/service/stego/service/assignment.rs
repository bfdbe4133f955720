//! The leader assigns each task to a server, and to another server if the first one fails.
//!
//! A decision is one transaction of the map, and so one entry of the log. Its first
//! condition is the fence: the election key must still have the version that this leader wrote. So a deposed
//! leader cannot assign tasks, even if it still considers itself the leader.

use super::component::{Cx, StegoService};
use super::dispatch::ReplyRecipient;
use super::history_sync::{MapAnswer, unreadable, without_outcome};
use super::message::{Message, TaskAssigned};
use super::request::{TaskRejection, TaskReply};
use super::servers::LeaderState;
use super::task::{Assignment, ImageHash, OwnerHash, TaskId};
use crate::base::error::CallError;
use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::component::{Lane, To};
use crate::protocol::election;
use crate::protocol::replicated_map::{Condition, Transaction, TxnOutcome};

/// Maximum number of concurrent reassignments, so that a server failure does not fill the log's queue.
const ANEW_MAX: usize = 512;

/// A task that needs a server.
#[derive(Clone, Debug)]
pub(super) struct Wanted {
    pub(super) task: TaskId,
    pub(super) image: Option<ImageHash>,
    /// The attempt whose server was full.
    pub(super) refused: Option<u32>,
    pub(super) owner: Option<OwnerHash>,
}

impl Wanted {
    /// The same task for another server.
    fn again(task: &TaskId, assignment: &Assignment) -> Self {
        let Assignment { image, owner, .. } = *assignment;
        Wanted { task: task.clone(), image, refused: None, owner }
    }
}

/// An assignment whose map transaction is in flight.
pub(super) struct PendingAssignment {
    pub(super) waiters: Vec<ReplyRecipient>,
    node: NodeId,
    owner: Option<OwnerHash>,
}

impl StegoService {
    /// Returns this incarnation's leader state, once the local history includes all decisions of earlier leaders.
    pub(super) fn ready_to_lead(&self) -> Option<LeaderState> {
        self.leading.filter(|leading| self.history.through >= Some(leading.epoch.number))
    }

    /// Answers with the server that does the task. `deadline` is the time on this node's clock when the
    /// client stops waiting.
    pub(super) fn assign(&mut self, wanted: Wanted, deadline: Time, waiter: ReplyRecipient, cx: Cx<'_, '_>) {
        if let Some(held) = self.history.get(&wanted.task) {
            if held.assignment.owner != wanted.owner {
                return self.refuse(waiter, TaskRejection::OtherClient, cx);
            }
            if held.assignment.is_of_other(wanted.image.as_ref()) {
                return self.refuse(waiter, TaskRejection::OtherImage, cx);
            }
            if wanted.refused != Some(held.assignment.attempt) {
                let assignment = held.assignment.clone();
                return self.reply(waiter, TaskReply::Assigned(assignment), cx);
            }
        }
        match self.ready_to_lead() {
            Some(leading) => self.decide(leading, wanted, waiter, cx),
            None if self.leading.is_some() => self.hold(wanted, deadline, waiter, cx),
            None if matches!(waiter, ReplyRecipient::Peer(..)) => self.refuse(waiter, TaskRejection::NoLeader, cx),
            None => self.forward(wanted, deadline, waiter, cx),
        }
    }

    fn decide(&mut self, leading: LeaderState, wanted: Wanted, waiter: ReplyRecipient, cx: Cx<'_, '_>) {
        let Wanted { task, image, owner, .. } = wanted;
        if let Some(assigning) = self.assigning.get_mut(&task) {
            if assigning.owner != owner {
                return self.refuse(waiter, TaskRejection::OtherClient, cx);
            }
            assigning.waiters.push(waiter);
            return;
        }
        let held = self.history.get(&task).map(|held| (held.assignment.clone(), held.version));
        let late_accepted = planted!(self.config.mutant, LateRequestsAccepted);
        if held.is_none() && self.history.has_finished(&task, owner, cx.now()) && !late_accepted {
            self.stats.late += 1;
            return self.refuse(waiter, TaskRejection::JustFinished, cx);
        }
        if held.is_none() && self.history.len() >= self.config.history_max {
            return self.refuse(waiter, TaskRejection::Busy, cx);
        }
        let before = held.as_ref().map(|(assignment, _)| assignment.server.node);
        let under_way = |node| self.assigning.values().filter(|it| it.node == node).count() as u32;
        let open = |node| self.history.open(node) + under_way(node);
        let Some((server, address)) = self.servers.least_loaded(open, before) else {
            return self.refuse(waiter, TaskRejection::NoLeader, cx);
        };
        let assignment = Assignment {
            server,
            address: address.to_string(),
            epoch: leading.epoch,
            attempt: held.as_ref().map_or(0, |(assignment, _)| assignment.attempt) + 1,
            image: image.or(held.as_ref().and_then(|(assignment, _)| assignment.image)),
            owner,
        };
        let key = task.key();
        let as_it_was = match held {
            Some((_, version)) => Condition::Version(key.clone(), version),
            None => Condition::Absent(key.clone()),
        };
        let transaction = self.fenced(leading).when(as_it_was).put(key, assignment.encoded());
        self.assigning.insert(task.clone(), PendingAssignment { waiters: vec![waiter], node: server.node, owner });
        self.commit(transaction, |answer| MapAnswer::Assigned(task, assignment, answer), cx);
    }

    /// Returns a transaction that succeeds only during this leader's epoch.
    fn fenced(&self, leading: LeaderState) -> Transaction {
        let fence = Condition::Version(election::KEY.into(), leading.epoch.number);
        let bare = Transaction::default();
        if planted!(self.config.mutant, NoFence) { bare } else { bare.when(fence) }
    }

    pub(super) fn assigned(
        &mut self,
        task: TaskId,
        assignment: Assignment,
        answer: Result<TxnOutcome, CallError>,
        cx: Cx<'_, '_>,
    ) {
        let waiters = self.waiting(&task);
        let answer = match answer {
            Ok(TxnOutcome::Done { version }) => {
                if assignment.attempt == 1 {
                    self.stats.assigned += 1;
                } else {
                    self.stats.reassigned += 1;
                }
                self.history.set(task.clone(), Some(assignment.clone()), version, cx.now());
                if self.config.traced {
                    cx.publish(TaskAssigned { task: task.clone(), assignment: assignment.clone(), version });
                }
                self.moved_on(&task, cx);
                TaskReply::Assigned(assignment)
            }
            Ok(TxnOutcome::Failed { found, .. }) => match found.filter(|found| found.key != election::KEY.as_bytes()) {
                // The task was already assigned; the earlier decision wins.
                Some(found) => match Assignment::decoded(&found.value) {
                    Some(other) if other.owner != assignment.owner => TaskReply::Refused(TaskRejection::OtherClient),
                    Some(other) if other.is_of_other(assignment.image.as_ref()) => {
                        TaskReply::Refused(TaskRejection::OtherImage)
                    }
                    Some(other) => TaskReply::Assigned(other),
                    None => TaskReply::Refused(unreadable()),
                },
                None => TaskReply::Refused(TaskRejection::NoLeader),
            },
            other => without_outcome(&other),
        };
        for waiter in waiters {
            self.reply(waiter, answer.clone(), cx);
        }
    }

    /// The leader's maintenance: reassigns the tasks of failed servers, and deletes unacknowledged tasks that expired.
    pub(super) fn look_after(&mut self, cx: Cx<'_, '_>) {
        self.history.forget_finished(cx.now());
        let Some(leading) = self.ready_to_lead() else { return };
        self.assign_held(cx);
        let (now, led) = (cx.now(), cx.now().since(leading.since));
        let forgotten = planted!(self.config.mutant, OrphansForgotten);
        let room = ANEW_MAX.saturating_sub(self.assigning.len());
        let (mut orphans, mut expired) = (Vec::new(), Vec::new());
        for (task, held) in self.history.iter() {
            if now.since(held.since) > self.config.keep {
                expired.push((task.clone(), held.version));
            } else if orphans.len() < room
                && !forgotten
                && self.servers.has_fallen(held.assignment.server, led, self.config.unheard_after)
                && !self.assigning.contains_key(task)
            {
                orphans.push(Wanted::again(task, held.assignment));
            }
        }
        for orphan in orphans {
            self.decide(leading, orphan, ReplyRecipient::Nobody, cx);
        }
        for (task, version) in expired.into_iter().take(room) {
            let transaction = self.fenced(leading).when(Condition::Version(task.key(), version)).delete(task.key());
            self.commit(transaction, |answer| MapAnswer::Expired(task, answer), cx);
        }
    }

    /// Requests the reassignment of a task because this server is full.
    pub(super) fn have_it_moved(&mut self, task: TaskId, attempt: u32, cx: Cx<'_, '_>) {
        if self.ready_to_lead().is_some() {
            return self.move_on(&task, attempt, cx);
        }
        if let Some(elected) = self.leader.as_ref().filter(|elected| elected.leader != self.me) {
            cx.send(To::Incarnation(elected.leader), Lane::Control, &Message::Move { task, attempt });
        }
    }

    /// Assigns a task to another server, if `attempt` is still its newest. A message that arrives late has
    /// no effect: the task has been moved or acknowledged.
    pub(super) fn move_on(&mut self, task: &TaskId, attempt: u32, cx: Cx<'_, '_>) {
        let held = self.history.get(task).filter(|held| held.assignment.attempt == attempt);
        let wanted = held.map(|held| Wanted::again(task, held.assignment));
        if let (Some(leading), Some(wanted)) = (self.ready_to_lead(), wanted) {
            self.decide(leading, wanted, ReplyRecipient::Nobody, cx);
        }
    }
}
