//! Decides whether the log may forget members that stay down.
//!
//! **Guarantee.** A member is forgotten only after each part that it may store was found on another node. Otherwise it
//! stays a member, so that its return makes the files readable again.

use crate::id::NodeId;
use crate::protocol::replicated_log::Consistency;
use crate::protocol::replicated_map::{KeyPage, List};
use crate::service::ring::part_log::PartId;
use crate::service::ring::transactions::Known;
use crate::time::Time;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::time::Duration;

/// Entries of the map that are read at once.
const PAGE: u32 = 200;
/// Maximum number of concurrent part queries.
const ASKED_AT_ONCE: usize = 32;
/// Time for which the result of a check counts.
const VALID_FOR: Duration = Duration::from_secs(5);

/// The next request of a check.
pub(super) enum Question {
    Map(List),
    Has(NodeId, PartId),
}

/// See the module.
#[derive(Default)]
pub(super) struct Forgetting {
    /// The members of the running or the last check.
    overdue: BTreeSet<NodeId>,
    check: Option<Check>,
    /// The result of the last check, and its time.
    found_all: bool,
    ended: Option<Time>,
}

#[derive(Default)]
struct Check {
    /// The key after which the next page begins, or `Some(None)` for the first page. `None` after the last page.
    next_page: Option<Option<Bytes>>,
    todo: Vec<(NodeId, PartId)>,
    /// Number of unanswered questions.
    open: usize,
    /// The parts of the page that no node has confirmed.
    unconfirmed: BTreeSet<PartId>,
    has_failed: bool,
}

impl Forgetting {
    /// Returns one of the members that the log has named, if it may be removed now. Otherwise starts the check that must come first.
    pub(super) fn overdue(&mut self, nodes: &BTreeSet<NodeId>, now: Time) -> Option<NodeId> {
        let is_known = nodes.is_subset(&self.overdue) && self.ended.is_some_and(|at| now.since(at) < VALID_FOR);
        match nodes.first() {
            _ if self.check.is_some() => {}
            // The next event names the member again if the removal fails.
            Some(&node) if is_known && self.found_all => {
                self.ended = None;
                return Some(node);
            }
            _ if is_known => {}
            _ => {
                self.ended = self.ended.filter(|_| self.overdue == *nodes);
                self.overdue.clone_from(nodes);
                self.check = Some(Check { next_page: Some(None), ..Check::default() });
            }
        }
        None
    }

    /// Returns the next question. Ends the check if all questions are answered.
    pub(super) fn next(&mut self, now: Time) -> Option<Question> {
        let check = self.check.as_mut().filter(|check| check.open < ASKED_AT_ONCE)?;
        check.open += 1;
        if let Some((node, part)) = check.todo.pop() {
            return Some(Question::Has(node, part));
        }
        let found_all = check.unconfirmed.is_empty() && !check.has_failed;
        if let Some(after) = check.next_page.take_if(|_| check.open == 1 && found_all) {
            let (prefix, level) = (Bytes::from_static(b"ring/"), Consistency::Linearizable);
            return Some(Question::Map(List { prefix, after, limit: PAGE, level }));
        }
        check.open -= 1;
        if check.open == 0 {
            if !found_all && (self.found_all || self.ended.is_none()) {
                let why = "files may have no other copy: start them, or see `nodewright cluster remove --force`";
                log::warn!(target: "nodewright::ring", "the members that are down are not forgotten, because {why}");
            }
            (self.check, self.found_all, self.ended) = (None, found_all, Some(now));
        }
        None
    }

    /// Takes a page of the map, or its failure. `members` are the nodes of the ring.
    pub(super) fn page(&mut self, page: Option<&KeyPage>, members: &BTreeSet<NodeId>) {
        let Some(check) = &mut self.check else { return };
        check.open -= 1;
        let Some(page) = page else { return check.has_failed = true };
        check.next_page = page.entries.last().filter(|_| page.more).map(|it| Some(it.key.clone()));
        for entry in &page.entries {
            let content = match Known::read(entry) {
                Ok(Some(Known::Content(it))) if it.placement.iter().any(|node| self.overdue.contains(node)) => it,
                Ok(_) => continue,
                Err(_) => return check.has_failed = true,
            };
            for part in 1..=content.cuts.parts() {
                let (id, holders) = (PartId { push: content.push, part }, content.replica_nodes(part, members));
                check.unconfirmed.insert(id);
                check.todo.extend(holders.into_iter().filter(|it| !self.overdue.contains(it)).map(|it| (it, id)));
            }
        }
    }

    /// Takes the answer to [`Question::Has`].
    pub(super) fn answer(&mut self, part: PartId, is_stored: bool) {
        let Some(check) = &mut self.check else { return };
        check.open -= 1;
        if is_stored {
            check.unconfirmed.remove(&part);
        }
    }
}
