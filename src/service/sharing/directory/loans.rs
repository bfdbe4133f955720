//! The rules for grants and views.
//!
//! A view has two steps. `reserve` records the view and releases the cluster's share. `open` uses the view up, and succeeds
//! once for each ticket. A ticket is the number of a view. So after a crash, any device of the viewer continues with the same
//! ticket, even if the device has lost its disk.

use super::EntryContext;
use super::feed::Feed;
use crate::base::codec::Undecodable;
use crate::protocol::replicated_log::{Fields, Pieces};
use crate::service::sharing::error::{Refusal, require};
use crate::service::sharing::identity::{PersonId, PictureId, SEALED_SECRET_BYTES, Signed};
use crate::service::sharing::records::{Grant, GrantStatus, Loan, Record, RecordKey};
use crate::service::sharing::secret::Secret;
use crate::service::sharing::wire::Reservation;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The cluster level that [`Loan::guarded_version`] needs.
const GUARD_LEVEL: u8 = 3;

/// The cluster's share of each active grant. Shares are no records, so no query can return a share.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct ClusterShares(BTreeMap<(PictureId, PersonId), Secret>);

/// Changes loans and their shares together, for one log entry.
pub(super) struct Loans<'a> {
    pub(super) feed: &'a mut Feed,
    pub(super) shares: &'a mut ClusterShares,
    pub(super) entry: EntryContext,
}

impl ClusterShares {
    /// Appends the encoding of the shares of `owner`.
    pub(super) fn write<S: Send + Sync + 'static>(owner: &Arc<S>, shares: fn(&S) -> &Self, out: &mut Pieces) {
        out.put_map(owner, move |it| &shares(it).0);
    }

    pub(super) fn read(&mut self, fields: &mut Fields<'_, '_>) -> Result<(), Undecodable> {
        fields.elements(|(key, share)| _ = self.0.insert(key, share))
    }
}

impl Loans<'_> {
    pub(super) fn grant(&mut self, owner: PersonId, grant: Signed<Grant>, share: Secret) -> Result<(), Refusal> {
        let (records, terms) = (self.feed.records(), &grant.value.terms);
        let picture = records.picture_of(owner, terms.picture)?;
        records.member(terms.viewer)?;
        require(terms.viewer != owner, Refusal::OwnPicture)?;
        let fits = terms.owner == owner && terms.body_hash == picture.body.hash;
        require(fits && grant.value.viewer_share.len() == SEALED_SECRET_BYTES, Refusal::Malformed)?;
        require(terms.until.is_none_or(|until| until > self.entry.now), Refusal::Expired)?;
        let earlier = records.loan(terms.picture, terms.viewer).ok();
        // The version makes an old grant worthless, also after a revocation.
        let earlier_version = earlier.map_or(0, |loan| loan.terms().version);
        let guarded = earlier.filter(|_| self.entry.level >= GUARD_LEVEL).and_then(Loan::guarded_version);
        require([earlier_version.checked_add(1), guarded].contains(&Some(terms.version)), Refusal::Conflict)?;
        self.feed.has_room(owner, RecordKey::Loan(terms.picture, terms.viewer))?;

        let (used, reserved, devices) = match earlier {
            Some(loan) if !planted!(self.entry.mutant, GrantResetsCount) => {
                (loan.used, loan.reserved, loan.devices.clone())
            }
            _ => Default::default(),
        };
        self.shares.0.insert((terms.picture, terms.viewer), share);
        let (since, last_look) = (self.entry.now, earlier.and_then(|loan| loan.last_look));
        self.store(Loan { grant, status: GrantStatus::Active, since, used, last_look, reserved, devices });
        Ok(())
    }

    pub(super) fn revoke(&mut self, owner: PersonId, picture: PictureId, viewer: PersonId) -> Result<(), Refusal> {
        self.feed.records().picture_of(owner, picture)?;
        let loan = self.feed.records().loan(picture, viewer)?.clone();
        if !planted!(self.entry.mutant, RevocationIgnored) {
            self.end(loan, GrantStatus::Revoked);
        }
        Ok(())
    }

    pub(super) fn reserve(&mut self, viewer: PersonId, picture: PictureId) -> Result<Reservation, Refusal> {
        let loan = self.active(picture, viewer)?;
        let cluster_share = self.shares.0.get(&(picture, viewer)).ok_or(Refusal::Revoked)?.clone();
        let reservation = Reservation { ticket: loan.used + 1, grant: loan.grant.clone(), cluster_share };
        if loan.reserved < reservation.ticket && !planted!(self.entry.mutant, ShareWithoutCount) {
            self.store(Loan { reserved: reservation.ticket, ..loan });
        }
        Ok(reservation)
    }

    pub(super) fn open(
        &mut self,
        viewer: PersonId,
        picture: PictureId,
        ticket: u32,
        version: u32,
    ) -> Result<(), Refusal> {
        let loan = self.active(picture, viewer)?;
        let is_unused = ticket > loan.used || planted!(self.entry.mutant, TicketOpensTwice);
        let is_reserved = ticket == loan.reserved || planted!(self.entry.mutant, ShareWithoutCount);
        require(is_unused && is_reserved && version == loan.terms().version, Refusal::Conflict)?;
        self.store(Loan { used: ticket, reserved: ticket, last_look: Some(self.entry.now), ..loan });
        Ok(())
    }

    pub(super) fn end(&mut self, loan: Loan, status: GrantStatus) {
        self.shares.0.remove(&(loan.terms().picture, loan.terms().viewer));
        self.feed.put(Record::Loan(Box::new(Loan { status, since: self.entry.now, ..loan })));
    }

    fn active(&self, picture: PictureId, viewer: PersonId) -> Result<Loan, Refusal> {
        let loan = self.feed.records().loan(picture, viewer)?;
        loan.allows_view()?;
        // One entry expires only a limited number of records, so the status can be late.
        require(loan.terms().until.is_none_or(|until| until > self.entry.now), Refusal::Expired)?;
        Ok(loan.clone())
    }

    fn store(&mut self, loan: Loan) {
        if loan.used >= loan.terms().views {
            return self.end(loan, GrantStatus::UsedUp);
        }
        self.feed.put(Record::Loan(Box::new(loan)));
    }
}
