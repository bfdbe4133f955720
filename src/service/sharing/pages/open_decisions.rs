//! Knows the decisions of one kind that wait in the page's queue.
//!
//! The owner may send a grant behind a revocation, or the reverse. The later form cannot have shown the outcome of the
//! earlier one, so its guard must not take that outcome for a newer decision.

use crate::service::sharing::identity::{PersonId, PictureId};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

/// Keeps the decisions of one form open while it lives.
pub(super) type FormTicket = Arc<()>;

/// See the module.
#[derive(Default)]
pub(super) struct OpenDecisions(BTreeMap<(PictureId, PersonId), Weak<()>>);

impl OpenDecisions {
    /// Adds the decisions of a form, and forgets those of the forms that have ended.
    pub(super) fn add(&mut self, decided: impl Iterator<Item = (PictureId, PersonId)>, ticket: &FormTicket) {
        self.0.retain(|_, ticket| ticket.strong_count() > 0);
        self.0.extend(decided.map(|loan| (loan, Arc::downgrade(ticket))));
    }

    /// Returns whether a decision was open at the last call of [`Self::add`].
    pub(super) fn had(&self, loan: (PictureId, PersonId)) -> bool {
        self.0.contains_key(&loan)
    }
}
