//! Requests for an assignment: the leader's decisions, and the requests that wait for the leader.
//!
//! A decision is one transaction of the replicated map, and so one entry of the log. Its first condition is the fence:
//! the election key must still have the version that this leader wrote. So a deposed leader cannot assign tasks, even
//! if it still considers itself the leader.

use super::config::Config;
use super::history::{TaskHistory, unreadable};
use super::request::{ReplyRecipient, TaskRejection, TaskReply};
use super::servers::StegoServers;
use super::task::{Assignment, ImageHash, OwnerHash, TaskId};
use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::protocol::election::{self, Epoch};
use crate::protocol::replicated_map::{Condition, KeyValue, Transaction};
use std::collections::BTreeMap;

/// Maximum number of concurrent reassignments, so that a server failure does not fill the log's queue.
const REASSIGNMENTS_MAX: usize = 512;
/// Maximum number of requests that wait for the leader. Further clients have to retry.
const WAITING_MAX: usize = 4096;

/// A task that needs a server.
#[derive(Clone, Debug)]
pub(super) struct AssignRequest {
    pub(super) task: TaskId,
    pub(super) image: Option<ImageHash>,
    /// The attempt whose server was full.
    pub(super) refused: Option<u32>,
    pub(super) owner: Option<OwnerHash>,
}

impl AssignRequest {
    /// Asks for another server for an assigned task.
    pub(super) fn again(task: &TaskId, assignment: &Assignment) -> Self {
        let Assignment { image, owner, .. } = *assignment;
        AssignRequest { task: task.clone(), image, refused: None, owner }
    }
}

/// The epoch and the start of this node's leadership.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) struct Leadership {
    epoch: Epoch,
    since: Time,
}

/// The leader's role: chooses servers, and builds the transactions that record the choices.
pub(super) struct Assigner {
    config: Config,
    /// Set while this incarnation is the leader.
    leadership: Option<Leadership>,
    pending: BTreeMap<TaskId, PendingAssignment>,
}

/// An assignment whose transaction is in flight.
struct PendingAssignment {
    waiters: Vec<ReplyRecipient>,
    node: NodeId,
    owner: Option<OwnerHash>,
}

impl Assigner {
    pub(super) fn new(config: Config) -> Self {
        Assigner { config, leadership: None, pending: BTreeMap::new() }
    }

    /// Returns this node's epoch while it is the leader.
    pub(super) fn epoch(&self) -> Option<Epoch> {
        self.leadership.map(|it| it.epoch)
    }

    pub(super) fn lead(&mut self, epoch: Epoch, now: Time) {
        self.leadership = Some(Leadership { epoch, since: now });
    }

    pub(super) fn step_down(&mut self) {
        self.leadership = None;
    }

    /// Returns the leadership once `history` includes all decisions of earlier leaders.
    pub(super) fn ready(&self, history: &TaskHistory) -> Option<Leadership> {
        self.leadership.filter(|it| history.complete_through() >= Some(it.epoch.number))
    }

    /// Chooses a server, and returns the assignment with the transaction to commit. Returns `None` if a transaction for
    /// this task is already in flight. In both cases, [`Assigner::take_waiters`] will return `waiter`.
    pub(super) fn decide(
        &mut self,
        leadership: Leadership,
        request: &AssignRequest,
        waiter: &ReplyRecipient,
        history: &TaskHistory,
        servers: &StegoServers,
        now: Time,
    ) -> Result<Option<(Assignment, Transaction)>, TaskRejection> {
        let &AssignRequest { ref task, image, owner, .. } = request;
        if let Some(pending) = self.pending.get_mut(task) {
            if pending.owner != owner {
                return Err(TaskRejection::OtherClient);
            }
            pending.waiters.push(waiter.clone());
            return Ok(None);
        }
        let known = history.get(task);
        let accepts_late = planted!(self.config.mutant, LateRequestsAccepted);
        if known.is_none() && history.has_finished(task, owner, now) && !accepts_late {
            return Err(TaskRejection::JustFinished);
        }
        if known.is_none() && history.len() >= self.config.history_max {
            return Err(TaskRejection::Busy);
        }
        let in_flight = |node| self.pending.values().filter(|it| it.node == node).count() as u32;
        let open = |node| history.open(node) + in_flight(node);
        let previous = known.map(|it| it.assignment.server.node);
        let (server, address) = servers.least_loaded(open, previous).ok_or(TaskRejection::NoLeader)?;
        let assignment = Assignment {
            server,
            address: address.to_string(),
            epoch: leadership.epoch,
            attempt: known.map_or(0, |it| it.assignment.attempt) + 1,
            image: image.or(known.and_then(|it| it.assignment.image)),
            owner,
        };
        let unchanged = match known {
            Some(known) => Condition::Version(task.key(), known.version),
            None => Condition::Absent(task.key()),
        };
        let transaction = self.fenced(leadership).when(unchanged).put(task.key(), assignment.encoded());
        self.pending
            .insert(task.clone(), PendingAssignment { waiters: vec![waiter.clone()], node: server.node, owner });
        Ok(Some((assignment, transaction)))
    }

    /// Ends the pending assignment of a task, and returns the callers that wait for it.
    pub(super) fn take_waiters(&mut self, task: &TaskId) -> Vec<ReplyRecipient> {
        self.pending.remove(task).map_or_else(Vec::new, |pending| pending.waiters)
    }

    /// Returns the tasks whose servers have failed, and the transactions that delete the expired tasks.
    pub(super) fn overdue(
        &self,
        leadership: Leadership,
        history: &TaskHistory,
        servers: &StegoServers,
        now: Time,
    ) -> (Vec<AssignRequest>, Vec<(TaskId, Transaction)>) {
        let (led, room) = (now.since(leadership.since), REASSIGNMENTS_MAX.saturating_sub(self.pending.len()));
        let (mut orphans, mut expired) = (Vec::new(), Vec::new());
        for (task, known) in history.iter() {
            if now.since(known.since) > self.config.keep {
                if expired.len() < room {
                    let unchanged = Condition::Version(task.key(), known.version);
                    expired.push((task.clone(), self.fenced(leadership).when(unchanged).delete(task.key())));
                }
            } else if orphans.len() < room
                && !planted!(self.config.mutant, OrphansForgotten)
                && servers.has_failed(known.assignment.server, led, self.config.report_timeout)
                && !self.pending.contains_key(task)
            {
                orphans.push(AssignRequest::again(task, known.assignment));
            }
        }
        (orphans, expired)
    }

    /// Returns a transaction that succeeds only during this leader's epoch.
    fn fenced(&self, leadership: Leadership) -> Transaction {
        let fence = Condition::Version(election::KEY.into(), leadership.epoch.number);
        let bare = Transaction::default();
        if planted!(self.config.mutant, NoFence) { bare } else { bare.when(fence) }
    }
}

/// Returns the reply after a condition of the transaction for `ours` has failed. `found` is that condition's entry.
pub(super) fn reply_to_conflict(ours: &Assignment, found: Option<KeyValue>) -> TaskReply {
    let Some(found) = found.filter(|found| found.key != election::KEY.as_bytes()) else {
        return TaskReply::Refused(TaskRejection::NoLeader);
    };
    // The task was already assigned, and the earlier decision wins.
    match Assignment::decoded(&found.value) {
        Some(other) if other.owner != ours.owner => TaskReply::Refused(TaskRejection::OtherClient),
        Some(other) if other.has_other_image(ours.image.as_ref()) => TaskReply::Refused(TaskRejection::OtherImage),
        Some(other) => TaskReply::Assigned(other),
        None => TaskReply::Refused(unreadable()),
    }
}

/// The requests that wait for the leader, by token. They were *forwarded* to another server, or they are *held* because
/// this server is a new leader and still reads the history.
#[derive(Default)]
pub(super) struct AwaitingLeader {
    waiters: BTreeMap<u64, ReplyRecipient>,
    /// The held requests, with their deadlines. Each also has an entry in `waiters`.
    held: BTreeMap<u64, (AssignRequest, Time)>,
    last_token: u64,
}

impl AwaitingLeader {
    /// Returns the token of a request to forward, or `None` if too many requests wait.
    pub(super) fn add(&mut self, waiter: &ReplyRecipient) -> Option<u64> {
        if self.waiters.len() >= WAITING_MAX {
            return None;
        }
        self.last_token += 1;
        self.waiters.insert(self.last_token, waiter.clone());
        Some(self.last_token)
    }

    /// As [`AwaitingLeader::add`], and keeps the request for [`AwaitingLeader::take_held`].
    pub(super) fn hold(&mut self, request: AssignRequest, deadline: Time, waiter: &ReplyRecipient) -> Option<u64> {
        let token = self.add(waiter)?;
        self.held.insert(token, (request, deadline));
        Some(token)
    }

    pub(super) fn tokens(&self) -> Vec<u64> {
        self.waiters.keys().copied().collect()
    }

    pub(super) fn take_held(&mut self) -> BTreeMap<u64, (AssignRequest, Time)> {
        std::mem::take(&mut self.held)
    }

    pub(super) fn take_waiter(&mut self, token: u64) -> Option<ReplyRecipient> {
        self.waiters.remove(&token)
    }

    /// Ends a request without a decision, and returns its reply. The leader may have assigned a forwarded request, so
    /// that outcome is unknown. A held request had no effect.
    pub(super) fn give_up(&mut self, token: u64) -> Option<(ReplyRecipient, TaskReply)> {
        let waiter = self.waiters.remove(&token)?;
        let was_held = self.held.remove(&token).is_some();
        Some((waiter, if was_held { TaskReply::Refused(TaskRejection::NoLeader) } else { TaskReply::Unknown }))
    }
}
