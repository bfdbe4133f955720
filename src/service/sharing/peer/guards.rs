//! Keeps a decision of the owner from undoing a later one.
//!
//! A grant or a revocation can wait long: for a refresh, in the outbox, or for a connection on which it is repeated. So it
//! carries a [`Precondition`], which the directory checks in the order of the log.
//!
//! The peer also checks these commands until they are answered. A cluster below level 4 ignores preconditions, and only
//! the peer knows of a denial or revocation that the owner made here after the grant, and that has not reached the log
//! yet.

use super::calls::{GrantStart, OwnerDecisions, PeerOperation};
use super::mirror::Mirror;
use crate::base::time::Time;
use crate::service::sharing::error::SharingError;
use crate::service::sharing::identity::{PersonId, PictureId};
use crate::service::sharing::records::Records;
use crate::service::sharing::wire::{Action, Precondition};
use std::collections::BTreeMap;

const REFUSALS_MAX: usize = 1 << 16;

/// What must still hold when a command is applied.
#[derive(Clone, Copy)]
pub(super) enum Guard {
    /// The owner has neither denied nor revoked since the start of the grant.
    Grant(PictureId, PersonId, GrantStart),
    /// The loan's version is not above this one, which the owner saw when asking for the revocation.
    Revocation(PictureId, PersonId, u32),
}

impl Guard {
    pub(super) fn of(operation: PeerOperation, mirror: &Mirror, now: Time) -> Option<Self> {
        match operation {
            PeerOperation::Grant(picture, viewer, options) => {
                let present = || GrantStart::new(mirror, picture, viewer, now);
                Some(Guard::Grant(picture, viewer, options.start().unwrap_or_else(present)))
            }
            PeerOperation::RevokeVersion(picture, viewer, version) => Some(Guard::Revocation(picture, viewer, version)),
            _ => None,
        }
    }

    pub(super) fn precondition(self) -> Precondition {
        match self {
            Guard::Grant(.., start) => Precondition::NoRefusalAfter(start.cursor),
            Guard::Revocation(.., version) => Precondition::VersionAtMost(version),
        }
    }

    /// Returns the action that takes the place of the guarded one in a repetition. It changes nothing, and is refused with
    /// [`Precondition::REFUSAL`], because an owner has no request for an own picture.
    pub(super) fn substitute(self) -> Action {
        let (Guard::Grant(picture, ..) | Guard::Revocation(picture, ..)) = self;
        Action::TakeBack(picture)
    }

    pub(super) fn error(self) -> SharingError {
        SharingError::Overtaken(String::from(match self {
            Guard::Grant(..) => {
                "these views were denied or revoked while this grant waited: repeat it if you still want it"
            }
            Guard::Revocation(..) => "these views were granted anew or changed: look at the new numbers first",
        }))
    }
}

/// When this peer was last asked to deny or revoke, for each picture and viewer.
#[derive(Default)]
pub(super) struct OwnRefusals {
    times: BTreeMap<(PictureId, PersonId), Time>,
    /// When `times` was last cleared because it was full. It stands in for every missing entry.
    forgotten_at: Time,
}

impl OwnRefusals {
    pub(super) fn note(&mut self, operation: PeerOperation, now: Time) {
        let Some(refused) = operation.refused() else { return };
        if self.times.len() >= REFUSALS_MAX {
            (self.times, self.forgotten_at) = (BTreeMap::new(), now);
        }
        self.times.insert(refused, now);
    }

    /// Returns whether a later decision, on this device or another, has overtaken the command.
    pub(super) fn is_overtaken(&self, guard: Guard, records: &Records) -> bool {
        match guard {
            Guard::Grant(picture, viewer, GrantStart { at, seen, .. }) => {
                *self.times.get(&(picture, viewer)).unwrap_or(&self.forgotten_at) > at
                    || OwnerDecisions::in_records(records, picture, viewer).has_refusal_beyond(seen)
            }
            Guard::Revocation(picture, viewer, version) => {
                records.loan(picture, viewer).is_ok_and(|loan| loan.terms().version > version)
            }
        }
    }
}
