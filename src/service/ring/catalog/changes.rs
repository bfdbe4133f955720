//! The newest changes, so that members need not read the whole catalog again. They are not part of the replicated state.

use super::query::{Change, PAGE_ROWS_MAX};
use std::collections::VecDeque;

/// Maximum number of changes that are kept.
const CHANGES_MAX: usize = 1 << 15;

/// A bounded queue of changes with their indexes.
#[derive(Clone, Default)]
pub(super) struct Changes {
    queue: VecDeque<(u64, Change)>,
    /// All changes behind this index are kept.
    from: u64,
}

impl Changes {
    /// Starts behind an index.
    pub(super) fn behind(from: u64) -> Self {
        Changes { queue: VecDeque::new(), from }
    }

    pub(super) fn push(&mut self, at: u64, change: Change) {
        self.queue.push_back((at, change));
        if self.queue.len() > CHANGES_MAX
            && let Some((forgotten, _)) = self.queue.pop_front()
        {
            self.from = forgotten;
        }
    }

    /// Returns the changes of whole entries behind `after`, and the last index of these. Returns `None` if some of them
    /// are forgotten.
    pub(super) fn since(&self, after: u64) -> Option<(Vec<Change>, u64)> {
        let (first, mut changes, mut last) = (self.queue.partition_point(|(at, _)| *at <= after), Vec::new(), after);
        for (at, change) in self.queue.range(first..) {
            if changes.len() >= PAGE_ROWS_MAX && *at != last {
                break;
            }
            changes.push(change.clone());
            last = *at;
        }
        (after >= self.from).then_some((changes, last))
    }
}
