//! A server's local copy of the task history in the replicated map. A watch keeps the copy up to date. The
//! server's own transactions are applied before the watch reports them. This module does no I/O.

use super::task::{Assignment, OwnerHash, TaskId};
use crate::base::id::NodeId;
use crate::base::time::Time;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a finished task is remembered. This is longer than any assignment request is valid: a request
/// that was sent before the task was finished cannot start it again.
const FINISHED_KEEP: Duration = Duration::from_secs(10);

/// The state of a task at one log index.
#[derive(Clone, PartialEq, Eq, Debug)]
struct KnownTask {
    /// `None` if the task was removed from the history.
    assignment: Option<Assignment>,
    version: u64,
    since: Time,
}

/// A task in the history.
#[derive(Copy, Clone, Debug)]
pub(super) struct TaskEntry<'a> {
    pub(super) assignment: &'a Assignment,
    /// Log index of the entry's last write.
    pub(super) version: u64,
    /// Time at which this server first saw this version.
    pub(super) since: Time,
}

/// The local copy of the task history.
#[derive(Default)]
pub(super) struct TaskHistory {
    known: BTreeMap<TaskId, KnownTask>,
    open: BTreeMap<NodeId, u32>,
    tasks: usize,
    /// Recently removed tasks, with their owners and removal times.
    finished: BTreeMap<TaskId, (OwnerHash, Time)>,
    /// The copy is complete up to this log index; `None` before the first listing.
    pub(super) through: Option<u64>,
}

impl TaskHistory {
    /// The task, if it is open.
    pub(super) fn get(&self, task: &TaskId) -> Option<TaskEntry<'_>> {
        let KnownTask { assignment, version, since } = self.known.get(task)?;
        assignment.as_ref().map(|assignment| TaskEntry { assignment, version: *version, since: *since })
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&TaskId, TaskEntry<'_>)> {
        self.known.iter().filter_map(|(task, known)| {
            let assignment = known.assignment.as_ref()?;
            Some((task, TaskEntry { assignment, version: known.version, since: known.since }))
        })
    }

    /// Returns the number of open tasks.
    pub(super) fn len(&self) -> usize {
        self.tasks
    }

    /// Returns the number of open tasks assigned to `node`.
    pub(super) fn open(&self, node: NodeId) -> u32 {
        self.open.get(&node).copied().unwrap_or(0)
    }

    /// Records the task's state at log index `version`. Returns whether this is newer than the stored state.
    pub(super) fn set(&mut self, task: TaskId, assignment: Option<Assignment>, version: u64, now: Time) -> bool {
        let before = self.known.get(&task);
        if before.is_some_and(|before| before.version >= version) {
            return false;
        }
        if let Some(old) = before.and_then(|before| before.assignment.as_ref()) {
            self.tasks -= 1;
            if let Some(open) = self.open.get_mut(&old.server.node) {
                *open -= 1;
            }
            if let (Some(owner), None) = (old.owner, &assignment) {
                self.finished.insert(task.clone(), (owner, now));
            }
        }
        if let Some(new) = &assignment {
            self.tasks += 1;
            *self.open.entry(new.server.node).or_insert(0) += 1;
        }
        // A removed task stays as a tombstone until the watch has passed its index, so older changes are ignored.
        self.known.insert(task, KnownTask { assignment, version, since: now });
        true
    }

    /// Returns whether this client has finished the task a short time ago. Clients of the JSON protocol have
    /// no key: they may use a request id again at once.
    pub(super) fn has_finished(&self, task: &TaskId, owner: Option<OwnerHash>, now: Time) -> bool {
        let finished = self.finished.get(task);
        finished.is_some_and(|(of, at)| Some(*of) == owner && now.since(*at) < FINISHED_KEEP)
    }

    /// Forgets tasks that were finished long ago.
    pub(super) fn forget_finished(&mut self, now: Time) {
        self.finished.retain(|_, (_, at)| now.since(*at) < FINISHED_KEEP);
    }

    /// Marks the copy as complete up to `index`, and drops the tombstones up to that index.
    pub(super) fn told_through(&mut self, index: u64) {
        self.through = self.through.max(Some(index));
        self.known.retain(|_, known| known.assignment.is_some() || known.version > index);
    }

    /// Removes older tasks that are missing from a listing taken at index `applied`.
    pub(super) fn keep_listed(&mut self, listed: &std::collections::BTreeSet<TaskId>, applied: u64, now: Time) {
        let gone = self.iter().filter(|(task, held)| held.version < applied && !listed.contains(*task));
        let gone: Vec<TaskId> = gone.map(|(task, _)| task.clone()).collect();
        for task in gone {
            self.set(task, None, applied, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::Incarnation;
    use crate::protocol::election::Epoch;

    fn task(request: u64) -> TaskId {
        TaskId { client: "c".into(), request }
    }

    fn at(node: u64) -> Option<Assignment> {
        let server = Incarnation::new(NodeId(node), 1);
        let epoch = Epoch { number: 1, leader: NodeId(1) };
        Some(Assignment { server, address: String::new(), epoch, attempt: 1, image: None, owner: None })
    }

    #[test]
    fn what_the_watch_tells_late_is_no_news() {
        let (mut history, now) = (TaskHistory::default(), Time::ZERO);
        assert!(history.set(task(1), at(2), 5, now), "the own transaction");
        assert!(!history.set(task(1), at(2), 5, now), "the watch");
        assert_eq!((history.len(), history.open(NodeId(2))), (1, 1));
        assert!(history.set(task(1), None, 9, now), "acknowledged here");
        assert!(!history.set(task(1), at(3), 7, now), "the watch, of what was in between");
        assert!(history.get(&task(1)).is_none());
        history.told_through(9);
        assert!(history.known.is_empty());
        assert_eq!((history.len(), history.open(NodeId(2)), history.open(NodeId(3))), (0, 0, 0));
    }

    #[test]
    fn a_finished_task_is_remembered_while_late_requests_are_valid() {
        let (mut history, now) = (TaskHistory::default(), Time::ZERO);
        let (owner, other) = (Some([7; 32]), Some([8; 32]));
        history.set(task(1), at(1).map(|it| Assignment { owner, ..it }), 3, now);
        history.set(task(2), at(1), 4, now);
        assert!(!history.has_finished(&task(1), owner, now));
        history.set(task(1), None, 5, now);
        history.set(task(2), None, 6, now);
        assert!(history.has_finished(&task(1), owner, now) && !history.has_finished(&task(1), other, now));
        assert!(!history.has_finished(&task(2), None, now), "a client without a key can begin again");
        let later = now + FINISHED_KEEP;
        assert!(!history.has_finished(&task(1), owner, later));
        history.forget_finished(later);
        assert!(history.finished.is_empty());
    }

    #[test]
    fn a_list_removes_what_it_does_not_have() {
        let (mut history, now) = (TaskHistory::default(), Time::ZERO);
        history.set(task(1), at(1), 3, now);
        history.set(task(2), at(1), 4, now);
        history.set(task(3), at(1), 8, now);
        history.keep_listed(&[task(2)].into(), 6, now);
        let left: Vec<u64> = history.iter().map(|(task, _)| task.request).collect();
        assert_eq!(left, [2, 3], "3 is newer than the list");
    }
}
