//! The pushes that may still be stored. One `Register` entry opens all future pushes of a node, so each push costs only
//! the one log entry that stores it. A push that has ended never opens again, because each `Register` begins at an
//! unused number.

use super::command::Settlement;
use crate::base::id::Incarnation;
use crate::service::ring::ids::PushId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Maximum number of pushes that a settlement keeps open.
const RUNNING_MAX: usize = 4096;

/// The newest settlement of each entry node.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct OpenPushes(BTreeMap<Incarnation, Settlement>);

/// Returns whether `settlement` leaves the push with this number open.
pub(super) fn keeps_open(settlement: &Settlement, number: u64) -> bool {
    number >= settlement.below || settlement.except.contains(&number)
}

pub(super) fn is_valid(settlement: &Settlement) -> bool {
    settlement.except.len() <= RUNNING_MAX && settlement.except.last().is_none_or(|last| *last < settlement.below)
}

impl OpenPushes {
    pub(super) fn contains(&self, push: PushId) -> bool {
        self.0.get(&push.incarnation).is_some_and(|settled| keeps_open(settled, push.number))
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = Incarnation> {
        self.0.keys().copied()
    }

    /// Opens the pushes from `first` on. Returns the incarnations whose earlier pushes have ended.
    pub(super) fn register(&mut self, entry: Incarnation, first: u64) -> Vec<Incarnation> {
        let below = self.0.get(&entry).map_or(first, |settled| settled.below.max(first));
        let ended = self.0.extract_if(Incarnation::new(entry.node, 0)..=entry, |_, _| true).map(|it| it.0).collect();
        self.0.insert(entry, Settlement { below, ..Settlement::default() });
        ended
    }

    pub(super) fn revoke(&mut self, entry: Incarnation) {
        self.0.remove(&entry);
    }

    /// Leaves only those pushes open that `settlement` keeps open too. Returns how many have ended.
    pub(super) fn settle(&mut self, entry: Incarnation, settlement: &Settlement) -> u64 {
        let Some(settled) = self.0.get_mut(&entry) else { return 0 };
        let count_ended = |it: &Settlement| it.below - it.except.len() as u64;
        let before = count_ended(settled);
        settled.except.retain(|number| keeps_open(settlement, *number));
        settled.except.extend(settlement.except.range(settled.below..));
        settled.below = settled.below.max(settlement.below);
        count_ended(settled) - before
    }
}
