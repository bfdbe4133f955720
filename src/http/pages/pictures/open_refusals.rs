//! Knows the revocations and denials that wait in the page's queue.
//!
//! The owner may send a grant behind such a refusal. The grant's guard must not take that refusal for a change on another device.

use crate::service::sharing::identity::{PersonId, PictureId};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

/// Keeps the refusals of one form open while it lives.
pub(super) type FormTicket = Arc<()>;

/// See the module.
#[derive(Default)]
pub(super) struct OpenRefusals(BTreeMap<(PictureId, PersonId), Weak<()>>);

impl OpenRefusals {
    /// Adds the refusals of a form, and forgets those of the forms that have ended.
    pub(super) fn add(&mut self, refused: impl Iterator<Item = (PictureId, PersonId)>) -> FormTicket {
        let ticket: FormTicket = Arc::new(());
        self.0.retain(|_, ticket| ticket.strong_count() > 0);
        self.0.extend(refused.map(|loan| (loan, Arc::downgrade(&ticket))));
        ticket
    }

    /// Returns whether a refusal was open at the last call of [`Self::add`].
    pub(super) fn had(&self, loan: (PictureId, PersonId)) -> bool {
        self.0.contains_key(&loan)
    }
}
