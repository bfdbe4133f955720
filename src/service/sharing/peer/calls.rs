//! The operations of a peer. `component` declares the type of each answer.

use super::catalog::Catalog;
use super::mirror::Mirror;
use crate::base::time::Time;
use crate::service::sharing::error::{Refusal, SharingError, require};
use crate::service::sharing::identity::{ExchangeKey, PersonId, PictureId};
use crate::service::sharing::records::{
    Grant, GrantStatus, Label, Loan, Record, RecordKey, Records, RequestStatus, Terms,
};
use crate::service::sharing::secret::Entropy;
use crate::service::sharing::wire::{Action, FeedCursor};
use bytes::Bytes;
use std::fmt;
use std::time::Duration;

/// Encrypts a picture, stores the body, and adds the picture to the directory.
pub struct Publish {
    pub label: Label,
    pub picture: Bytes,
    pub cover: Option<Bytes>,
    pub copy: bool,
}

/// Returns a picture for display.
pub struct Look(pub PictureId, pub LookMode);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LookMode {
    Display,
    /// The grant must allow saving.
    Save,
    /// Returns only the cover, which costs no view.
    Cover,
}

/// A look for a caller that still has to deliver the picture, for example to a browser. That delivery can fail, so the
/// [`Handover`] says when the view counts.
pub struct StagedLook(pub Look, pub Handover);

/// How far a [`StagedLook`] goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Handover {
    /// Counts nothing. The caller prepares the delivery, but must not display the picture.
    Peek,
    /// Counts the view, but the peer keeps it in case the delivery fails. The caller may display the picture only after
    /// [`TakeView`].
    Hold,
    /// Counts the view, and gives it to the caller.
    Final,
}

/// Takes the kept view with this number. Succeeds once; further calls get [`Refusal::Conflict`].
pub struct TakeView(pub PictureId, pub u32);

/// Waits until this device has the body. For an own picture, waits until the cluster has its copy.
pub struct AwaitTransfer(pub PictureId);

/// Waits until the catalog has another version than this version.
pub struct AwaitChange(pub u64);

pub struct ReadCatalog;

/// Returns a [`GrantStart`] for the current time and the current mirror.
pub struct ReadGrantStart(pub PictureId, pub PersonId);

pub struct ReadPeerStatus;

pub struct Invite {
    pub people: u32,
    pub valid_for: Duration,
}

/// An operation without a result.
#[derive(Clone, Copy, Debug)]
pub enum PeerOperation {
    /// Waits until the mirror has all changes that were acknowledged before.
    Refresh,
    Withdraw(PictureId),
    Request(PictureId, u32),
    TakeBack(PictureId),
    Deny(PictureId, PersonId),
    /// Sets the number of views that are left.
    Grant(PictureId, PersonId, GrantOptions),
    /// Sets the total number of views.
    Change(PictureId, PersonId, GrantOptions),
    Revoke(PictureId, PersonId),
    /// Revokes a grant, unless it has a later version than this one.
    RevokeVersion(PictureId, PersonId, u32),
    Remove(PersonId),
    HandOver(PersonId),
}

/// The permissions in a grant. A number converts into options with this number of views.
///
/// A grant allows saving only with [`GrantOptions::may_save`], also if an earlier grant has allowed it. It keeps the end
/// of an earlier grant that is still valid, and otherwise has no end. A change keeps each option that is not set.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[must_use]
pub struct GrantOptions {
    views: Option<u32>,
    valid_for: Option<Option<Duration>>,
    may_save: Option<bool>,
    condition: Option<GrantCondition>,
    start: Option<GrantStart>,
}

/// The moment at which the owner asked for a grant. The grant takes several calls, and must not undo a denial or a
/// revocation that is made meanwhile.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GrantStart {
    /// The time by the peer's clock, which orders the grant with denials and revocations on this device.
    pub at: Time,
    /// The decisions in the mirror after the first refresh, which order the grant with denials and revocations on other
    /// devices.
    pub seen: OwnerDecisions,
    /// The mirror's cursor when `seen` was read. The directory checks that no denial or revocation came after it.
    pub cursor: FeedCursor,
}

impl GrantStart {
    pub(super) fn new(mirror: &Mirror, picture: PictureId, viewer: PersonId, at: Time) -> Self {
        GrantStart { at, seen: OwnerDecisions::in_records(mirror.records(), picture, viewer), cursor: mirror.cursor() }
    }

    /// Returns `options` with this start recorded in them.
    pub fn attach(self, options: GrantOptions) -> GrantOptions {
        GrantOptions { start: Some(self), ..options }
    }
}

/// A condition that the peer checks before it signs a grant. If the loan changes after that, the directory refuses the
/// grant because of its version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GrantCondition {
    RequestWaits,
    Unchanged(OwnerDecisions),
}

impl GrantCondition {
    /// Returns options that hold only under this condition.
    pub fn attach(self, options: GrantOptions) -> GrantOptions {
        GrantOptions { condition: Some(self), ..options }
    }
}

/// The owner's last decisions about one viewer and one picture.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OwnerDecisions {
    version: u32,
    revoked_at: Option<u64>,
    denied_at: Option<u64>,
}

impl OwnerDecisions {
    /// Returns the decisions in `catalog`.
    pub fn of(catalog: &Catalog, picture: PictureId, viewer: PersonId) -> Self {
        let grant = catalog.grant(picture, viewer);
        let at = catalog.requests.binary_search_by_key(&(picture, viewer), |it| (it.picture, it.viewer));
        let request = at.ok().map(|at| &catalog.requests[at]);
        OwnerDecisions {
            version: grant.map_or(0, |grant| grant.version),
            revoked_at: grant.filter(|it| it.status == GrantStatus::Revoked).map(|it| it.since),
            denied_at: request.filter(|it| it.status == RequestStatus::Denied).map(|it| it.since),
        }
    }

    pub(super) fn in_records(records: &Records, picture: PictureId, viewer: PersonId) -> Self {
        let loan = records.loan(picture, viewer).ok();
        OwnerDecisions {
            version: loan.map_or(0, |loan| loan.terms().version),
            revoked_at: loan.filter(|it| it.status == GrantStatus::Revoked).map(|it| it.since),
            denied_at: match records.0.get(&RecordKey::Request(picture, viewer)) {
                Some(Record::Request(request)) if request.status == RequestStatus::Denied => Some(request.since),
                _ => None,
            },
        }
    }

    /// Reads the text of `Display`.
    pub fn parse(text: &str) -> Option<Self> {
        let [version, revoked_at, denied_at] = text.split('-').collect::<Vec<_>>()[..] else { return None };
        let time = |text: &str| if text.is_empty() { Some(None) } else { text.parse().ok().map(Some) };
        Some(OwnerDecisions {
            version: version.parse().ok()?,
            revoked_at: time(revoked_at)?,
            denied_at: time(denied_at)?,
        })
    }

    /// Returns the version of the grant, or 0 for none.
    pub fn version(self) -> u32 {
        self.version
    }

    /// Returns the decisions for a grant of which the owner has seen this version, or 0 for none.
    #[must_use]
    pub fn at_version(self, version: u32) -> Self {
        OwnerDecisions { version, ..self }
    }

    /// Returns whether there is a revocation or a denial that `seen` lacks.
    pub(super) fn has_refusal_beyond(self, seen: Self) -> bool {
        let is_new = |time: Option<u64>, seen: Option<u64>| time.is_some() && time != seen;
        is_new(self.revoked_at, seen.revoked_at) || is_new(self.denied_at, seen.denied_at)
    }
}

/// The version, and the times of the revocation and of the denial, with hyphens between them. A missing time is empty.
impl fmt::Display for OwnerDecisions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = |time: Option<u64>| time.map(|time| time.to_string()).unwrap_or_default();
        write!(f, "{}-{}-{}", self.version, time(self.revoked_at), time(self.denied_at))
    }
}

impl GrantOptions {
    /// Sets the number of views: for a grant those that are left afterwards, and for a change the total. Without this
    /// call, a grant leaves as many views as the viewer has asked for.
    pub fn views(self, views: u32) -> Self {
        GrantOptions { views: Some(views), ..self }
    }

    /// Ends the grant after this time by the cluster's clock, which counts whole seconds. `None` removes the end.
    pub fn valid_for(self, time: impl Into<Option<Duration>>) -> Self {
        GrantOptions { valid_for: Some(time.into()), ..self }
    }

    /// Allows or forbids writing the picture to a file.
    pub fn may_save(self, may_save: bool) -> Self {
        GrantOptions { may_save: Some(may_save), ..self }
    }

    pub(super) fn start(self) -> Option<GrantStart> {
        self.start
    }
}

impl From<u32> for GrantOptions {
    fn from(views: u32) -> Self {
        GrantOptions::default().views(views)
    }
}

/// A decrypted picture. The peer keeps no copy of it.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct OpenPicture {
    /// The image file as its owner has published it, usually without metadata.
    pub bytes: Bytes,
    /// The number of this view and the number of granted views. `None` if the look was free.
    pub view: Option<(u32, u32)>,
}

/// Does not show the picture.
impl fmt::Debug for OpenPicture {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OpenPicture({} bytes, view {:?})", self.bytes.len(), self.view)
    }
}

impl PeerOperation {
    /// Returns the picture and the viewer of a revocation or a denial.
    pub fn refused(self) -> Option<(PictureId, PersonId)> {
        match self {
            PeerOperation::Deny(picture, viewer)
            | PeerOperation::Revoke(picture, viewer)
            | PeerOperation::RevokeVersion(picture, viewer, _) => Some((picture, viewer)),
            _ => None,
        }
    }

    /// Refuses a grant or a change whose condition does not hold.
    pub(super) fn check_condition(self, records: &Records) -> Result<(), SharingError> {
        let (PeerOperation::Grant(picture, viewer, options) | PeerOperation::Change(picture, viewer, options)) = self
        else {
            return Ok(());
        };
        let present = OwnerDecisions::in_records(records, picture, viewer);
        let problem: &str = match options.condition {
            Some(GrantCondition::RequestWaits) if records.waiting_request(picture, viewer).is_err() => {
                "this request has been answered or taken back meanwhile"
            }
            Some(GrantCondition::Unchanged(seen))
                if seen.version != present.version || present.has_refusal_beyond(seen) =>
            {
                "these views were already given or changed: look at the new numbers first"
            }
            _ => return Ok(()),
        };
        Err(SharingError::Invalid(problem.into()))
    }

    /// Returns the action for the directory, or `None` for a refresh. `now` is the cluster's time.
    pub(super) fn action(
        self,
        mirror: &Mirror,
        cluster: ExchangeKey,
        now: u64,
        entropy: &mut Entropy,
    ) -> Result<Option<Action>, Refusal> {
        let records = mirror.records();
        Ok(Some(match self {
            PeerOperation::Refresh => return Ok(None),
            PeerOperation::Withdraw(picture) => Action::Withdraw(picture),
            PeerOperation::Request(picture, views) => Action::Request { picture, views },
            PeerOperation::TakeBack(picture) => Action::TakeBack(picture),
            PeerOperation::Deny(picture, viewer) => Action::Deny { picture, viewer },
            PeerOperation::Revoke(picture, viewer) | PeerOperation::RevokeVersion(picture, viewer, _) => {
                Action::Revoke { picture, viewer }
            }
            PeerOperation::Grant(picture, viewer, options) | PeerOperation::Change(picture, viewer, options) => {
                let body_hash = records.picture_of(mirror.me(), picture)?.body.hash;
                require(viewer != mirror.me(), Refusal::OwnPicture)?;
                let earlier = records.loan(picture, viewer).ok();
                let (views, may_save_by_default) = match self {
                    PeerOperation::Grant(..) => (views_after_grant(mirror, picture, viewer, options)?, false),
                    _ => (
                        views_after_change(mirror, picture, viewer, options)?,
                        earlier.is_some_and(|loan| loan.terms().may_save),
                    ),
                };
                // `now` is rounded down. The additional second gives the viewer at least the whole time.
                let end = |time: Duration| now.saturating_add(time.as_secs()).saturating_add(1);
                let earlier_end = earlier.filter(|loan| loan.allows_display()).and_then(|loan| loan.terms().until);
                let terms = Terms {
                    cluster,
                    picture,
                    body_hash,
                    owner: mirror.me(),
                    viewer,
                    version: earlier.map_or(1, next_version),
                    views,
                    until: options.valid_for.map_or(earlier_end, |time| time.map(end)),
                    may_save: options.may_save.unwrap_or(may_save_by_default),
                };
                let issued = Grant::issue(terms, &mirror.identity, mirror.genuine_keys(viewer)?.sealing, entropy);
                let (grant, cluster_share) = issued.ok_or(Refusal::NoSuchPerson)?;
                Action::Grant { grant: Box::new(grant), cluster_share }
            }
            PeerOperation::HandOver(person) => Action::HandOver(person),
            PeerOperation::Remove(person) => {
                let others = records.people().map(|other| other.keys.id).filter(|other| *other != person);
                let remaining: Vec<_> = others.filter_map(|other| mirror.genuine_keys(other).ok()).collect();
                let people = records.people().count() as u32;
                Action::Remove { person, renewal: mirror.titles().renew(&remaining, entropy), people }
            }
        }))
    }
}

/// Returns the version that replaces `loan`. If possible, the directory accepts it only while the loan is unchanged.
fn next_version(loan: &Loan) -> u32 {
    loan.guarded_version().unwrap_or(loan.terms().version.saturating_add(1))
}

/// Returns the new total. The granted views replace those that were left, so that a repeated grant adds nothing.
fn views_after_grant(mirror: &Mirror, id: PictureId, viewer: PersonId, options: GrantOptions) -> Result<u32, Refusal> {
    let left =
        options.views.map_or_else(|| mirror.records().waiting_request(id, viewer).map(|asked| asked.views), Ok)?;
    let used = mirror.records().loan(id, viewer).map_or(0, |loan| loan.used);
    Ok(used.saturating_add(left))
}

fn views_after_change(mirror: &Mirror, id: PictureId, viewer: PersonId, options: GrantOptions) -> Result<u32, Refusal> {
    let loan = mirror.records().loan(id, viewer)?;
    if !loan.allows_display() {
        // A change must not bring an ended grant back by accident.
        loan.allows_view()?;
    }
    Ok(options.views.unwrap_or(loan.terms().views))
}
