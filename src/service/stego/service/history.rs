//! A server's local copy of the task history, which is stored in the replicated map.
//!
//! The server lists the history page by page, and then watches it for changes. It applies its own transactions at once,
//! before the watch reports them. This module builds the calls to the map, and the component makes them.

use super::request::TaskRejection;
use super::task::{Assignment, OwnerHash, PREFIX, TaskId};
use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::protocol::replicated_log::Consistency;
use crate::protocol::replicated_map::{self as map, KeyValue};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a finished task is remembered. This is longer than any assignment request is valid: a request
/// that was sent before the task was finished cannot start it again.
const FINISHED_KEEP: Duration = Duration::from_secs(10);
/// Maximum number of entries or changes in one answer of the map.
const PAGE: u32 = 1000;
const UNREADABLE: &str =
    "a newer version has stored this task: use a newer program on the servers (nothing was changed)";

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
    through: Option<u64>,
    /// A watch is in flight.
    is_watching: bool,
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

    /// Returns the log index up to which the copy is complete, or `None` before the first listing.
    pub(super) fn complete_through(&self) -> Option<u64> {
        self.through
    }

    /// Stores the entries of a page, and adds their tasks to `listed`.
    pub(super) fn add_page(&mut self, entries: Vec<KeyValue>, listed: &mut BTreeSet<TaskId>, now: Time) {
        for KeyValue { key, value, version } in entries {
            if let Some((task, assignment)) = decode_entry(&key, Some(&value)) {
                listed.insert(task.clone());
                self.set(task, assignment, version, now);
            }
        }
    }

    /// Returns the call that waits for the next changes, unless one is in flight and will report them.
    pub(super) fn begin_watch(&mut self) -> Option<map::Watch> {
        let watch = map::Watch { prefix: Bytes::from_static(PREFIX), after: self.through.unwrap_or(0), limit: PAGE };
        (!std::mem::replace(&mut self.is_watching, true)).then_some(watch)
    }

    pub(super) fn end_watch(&mut self) {
        self.is_watching = false;
    }

    /// Marks the copy as complete up to `index`, and drops the tombstones up to that index.
    pub(super) fn mark_complete_through(&mut self, index: u64) {
        self.through = self.through.max(Some(index));
        self.known.retain(|_, known| known.assignment.is_some() || known.version > index);
    }

    /// Removes the tasks that were last written before index `applied`, but are missing from the listing taken at that
    /// index.
    pub(super) fn keep_listed(&mut self, listed: &BTreeSet<TaskId>, applied: u64, now: Time) {
        let gone = self.iter().filter(|(task, held)| held.version < applied && !listed.contains(*task));
        let gone: Vec<TaskId> = gone.map(|(task, _)| task.clone()).collect();
        for task in gone {
            self.set(task, None, applied, now);
        }
    }
}

/// Returns the call that lists the next page of the history, after the tasks in `listed`.
pub(super) fn list_after(listed: &BTreeSet<TaskId>) -> map::List {
    // The map's keys sort by request id, but the set sorts by client name.
    let after = listed.iter().map(TaskId::key).max();
    map::List { prefix: Bytes::from_static(PREFIX), after, limit: PAGE, level: Consistency::Linearizable }
}

/// Reads an entry of the history. An entry that this program cannot read is reported, and stays in the map as it is.
pub(super) fn decode_entry(key: &[u8], value: Option<&[u8]>) -> Option<(TaskId, Option<Assignment>)> {
    let (task, assignment) = (TaskId::of_key(key), value.and_then(Assignment::decoded));
    if value.is_some() && (task.is_none() || assignment.is_none()) {
        let name = task.as_ref().map_or_else(|| key.escape_ascii().to_string(), TaskId::to_string);
        log::error!(target: "nodewright::steganography", "{name}: {UNREADABLE}");
    }
    Some((task?, assignment))
}

/// The answer to each request for a task whose entry this program cannot read.
pub(super) fn unreadable() -> TaskRejection {
    TaskRejection::Bad(UNREADABLE.into())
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
        history.mark_complete_through(9);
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
