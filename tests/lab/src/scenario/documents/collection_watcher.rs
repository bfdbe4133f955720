//! A client that watches `docs` through random nodes. Reconstructs the collection at each log index from the changes.

use super::users::{ReadKind, StoreUsers, by_id};
use nodewright::base::time::Time;
use nodewright::protocol::replicated_log::Consistency;
use nodewright::service::documents::{
    ChangeKind, Document, DocumentChange, DocumentChanges, Find, QueryAnswer, RunQuery, StoreQuery, WatchQuery,
};
use nodewright::sim::check::Violation;
use nodewright::sim::{CallTicket, NodeIndex, World};
use std::collections::BTreeMap;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(2);

pub(super) type WatchedState = BTreeMap<String, (u64, Document)>;

/// The state at index `from`, and all later changes up to index `through`.
#[derive(Default)]
pub(super) struct WatchedRange {
    pub(super) from: u64,
    pub(super) through: u64,
    base: WatchedState,
    pub(super) changes: Vec<DocumentChange>,
}

#[derive(Default)]
pub(super) struct Watcher {
    /// The call that has no answer yet, and whether it reads the whole state.
    pending: Option<(CallTicket<RunQuery>, bool)>,
    pub(super) stretches: Vec<WatchedRange>,
    pub(super) told: u64,
    pub(super) gone: u64,
    /// Whether the state must be read again, because the change history was discarded.
    anew: bool,
    until: Time,
}

impl Watcher {
    pub(super) fn go_on(&mut self, world: &mut World) {
        if let Some((pending, state)) = &self.pending {
            let (Some(answer), state) = (world.outcome(pending), *state) else { return };
            self.pending = None;
            if let Ok(got) = answer {
                self.hear(got.value, state);
            }
        }
        let nodes = world.len();
        // The watcher sometimes pauses, so that it falls behind.
        if world.now() < self.until {
            return;
        }
        if world.rng().u32(0..16) == 0 {
            self.until = world.now() + Duration::from_millis(2500);
        }
        let at = NodeIndex(world.rng().usize(0..nodes));
        let state = self.anew || self.stretches.is_empty();
        let (query, level) = match self.stretches.last().filter(|_| !state) {
            Some(last) => {
                let watch = WatchQuery { collection: Some("docs".into()), after: last.through, limit: 4 };
                (StoreQuery::Watch(watch), Consistency::Stale)
            }
            None => (StoreQuery::Find("docs".into(), Find::default().limit(1000)), Consistency::Linearizable),
        };
        self.pending = Some((world.call_later(at, RunQuery { query, level }, TIMEOUT), state));
    }

    fn hear(&mut self, answer: QueryAnswer, state: bool) {
        match answer {
            QueryAnswer::Page(page) if state => {
                self.anew = false;
                let (from, through, base) = (page.at, page.at, by_id(&page.documents));
                self.stretches.push(WatchedRange { from, through, base, changes: Vec::new() });
            }
            QueryAnswer::Watched(DocumentChanges::Changes { changes, through }) => {
                if let Some(last) = self.stretches.last_mut() {
                    self.told += changes.len() as u64;
                    last.changes.extend(changes);
                    last.through = through;
                }
            }
            QueryAnswer::Watched(DocumentChanges::Gone { .. }) => {
                self.gone += 1;
                self.anew = true;
            }
            _ => {}
        }
    }

    /// Returns the collection at an index, if all changes up to that index were received.
    pub(super) fn state_at(&self, at: u64) -> Option<WatchedState> {
        let stretch = self.stretches.iter().find(|it| it.from <= at && at <= it.through)?;
        let mut state = stretch.base.clone();
        for change in stretch.changes.iter().take_while(|change| change.index <= at) {
            match &change.what {
                ChangeKind::Put(id, document) => _ = state.insert(id.clone(), (change.index, document.clone())),
                ChangeKind::Deleted(id) => _ = state.remove(id),
                ChangeKind::Dropped => state.clear(),
            }
        }
        Some(state)
    }

    /// Checks that the final watched state equals the final read.
    pub(super) fn last_known(&self, users: &StoreUsers) -> Result<(), Violation> {
        let last = users.seen.iter().rev().find(|seen| matches!(seen.reading, ReadKind::Session(..)));
        let (Some(seen), Some(stretch)) = (last, self.stretches.last()) else { return Ok(()) };
        let Some(change) = stretch.changes.last() else { return Ok(()) };
        if stretch.through >= seen.at || change.index >= seen.at {
            return Ok(()); // judged as any other read
        }
        // The watcher received no further changes, so the state must be unchanged.
        let (told, read) = (self.state_at(stretch.through), by_id(&seen.found));
        match told {
            Some(told) if told != read => {
                let why = format!("told through {}: {told:?}, read at {}: {read:?}", stretch.through, seen.at);
                Err(Violation::new("watch without gap", why))
            }
            _ => Ok(()),
        }
    }
}
