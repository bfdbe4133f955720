//! Remembers the last denial and the last revocation for each picture and viewer, and checks [`Precondition`]s.
//!
//! The records are not enough for that: a new request replaces a denied one, and their times are whole seconds.

use super::EntryContext;
use super::feed::Feed;
use crate::base::codec::Undecodable;
use crate::protocol::replicated_log::{Fields, Pieces};
use crate::service::sharing::error::{Refusal, require};
use crate::service::sharing::identity::PersonId;
use crate::service::sharing::records::RecordKey;
use crate::service::sharing::wire::{Action, Precondition};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The cluster level from which refusals are remembered, and preconditions count.
const PRECONDITION_LEVEL: u8 = 4;

/// The feed's position after the last denial of each request, and after the last revocation of each loan. An entry
/// lives as long as its record, so the limits of the records also bound this map.
#[derive(Clone, Default)]
pub(super) struct OwnerRefusals(BTreeMap<RecordKey, u64>);

impl OwnerRefusals {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Appends the encoding of the refusals of `owner`.
    pub(super) fn write<S: Send + Sync + 'static>(owner: &Arc<S>, refusals: fn(&S) -> &Self, out: &mut Pieces) {
        out.put_map(owner, move |it| &refusals(it).0);
    }

    pub(super) fn read(&mut self, fields: &mut Fields<'_, '_>) -> Result<(), Undecodable> {
        fields.elements(|(key, position)| _ = self.0.insert(key, position))
    }

    /// Notes that the newest change in `feed` has denied or revoked the record with this key.
    pub(super) fn note(&mut self, key: RecordKey, feed: &Feed, entry: EntryContext) {
        if entry.level >= PRECONDITION_LEVEL {
            self.0.insert(key, feed.newest().position);
        }
    }

    pub(super) fn forget(&mut self, key: RecordKey) {
        self.0.remove(&key);
    }

    /// Refuses an action of `from` that a later decision has overtaken.
    pub(super) fn check(
        &self,
        from: PersonId,
        action: &Action,
        feed: &Feed,
        entry: EntryContext,
    ) -> Result<(), Refusal> {
        let (picture, holds) = match (action, entry.precondition.filter(|_| entry.level >= PRECONDITION_LEVEL)) {
            (Action::Grant { grant, .. }, Some(Precondition::NoRefusalAfter(seen))) => {
                let (picture, viewer) = (grant.value.terms.picture, grant.value.terms.viewer);
                let keys = [RecordKey::Request(picture, viewer), RecordKey::Loan(picture, viewer)];
                // After a restore, the position of another epoch says nothing about this history.
                let is_seen = |position: &u64| seen.epoch == feed.newest().epoch && *position <= seen.position;
                (picture, keys.iter().filter_map(|key| self.0.get(key)).all(is_seen))
            }
            (&Action::Revoke { picture, viewer }, Some(Precondition::VersionAtMost(version))) => {
                (picture, !feed.records().loan(picture, viewer).is_ok_and(|loan| loan.terms().version > version))
            }
            _ => return Ok(()),
        };
        // Only the owner may learn of these decisions.
        feed.records().picture_of(from, picture)?;
        require(holds, Precondition::REFUSAL)
    }
}
