//! One circle: people who can see each other's names and titles. [`Circle`] applies their commands, [`Loans`] has the
//! rules for grants and views, [`OwnerRefusals`] checks preconditions, and [`PeerSessions`] detects repeated commands.

use super::EntryContext;
use super::feed::Feed;
use crate::base::codec::{Undecodable, put_head};
use crate::protocol::replicated_log::{Fields, Pieces};
use crate::service::sharing::error::{Refusal, require};
use crate::service::sharing::identity::{PersonId, PictureId, SEALED_SECRET_BYTES, Signed};
use crate::service::sharing::records::{
    CopyState, DEVICES_MAX, DeviceId, Grant, GrantStatus, Loan, Person, Picture, Record, RecordKey, Records,
    RequestStatus, ViewRequest,
};
use crate::service::sharing::secret::Secret;
use crate::service::sharing::titles::{CircleText, KeyRenewal};
use crate::service::sharing::wire::{
    Action, Command, CommandOutcome, Introduction, InvitationTerms, Precondition, Reservation,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of people, including removed people.
const PEOPLE_MAX: usize = 1000;
const INVITATIONS_PER_PERSON_MAX: usize = 64;
const TEXT_BYTES_MAX: usize = 512;
/// Maximum number of records that one log entry expires.
const EXPIRED_MAX: usize = 1000;
/// Seconds between a withdrawal and the deletion of the copy. Uploads that were in progress have ended by then.
const COPY_DELETION_DELAY: u64 = 30;

#[derive(Clone, Serialize, Deserialize)]
struct OpenInvitation {
    from: Option<PersonId>,
    people_left: u32,
    until: u64,
}

/// The copy of a withdrawn picture, until the file ring has deleted all pieces.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ObsoleteCopy {
    owner: PersonId,
    size: u64,
    pub(super) pieces: u32,
    pub(super) delete_at: u64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Circle {
    pub(super) feed: Feed,
    pub(super) obsolete_copies: BTreeMap<PictureId, ObsoleteCopy>,
    shares: ClusterShares,
    sessions: BTreeMap<PersonId, PeerSessions>,
    /// The open invitations, by the public admission key with which an invited person's `Admission` is signed.
    invitations: BTreeMap<PersonId, OpenInvitation>,
    /// The member who may remove people: the person who joined first, until a hand-over.
    first_person: Option<PersonId>,
    /// Serde skips this field, because a snapshot contains it only if the snapshot's version byte says so.
    #[serde(skip)]
    pub(super) refusals: OwnerRefusals,
}

impl Circle {
    pub(super) fn records(&self) -> &Records {
        self.feed.records()
    }

    /// Appends the circle to a snapshot. The encoding is lazy, and holds a reference to the circle until it is written.
    pub(super) fn write(self: &Arc<Self>, out: &mut Pieces) {
        Feed::write(self, |it| &it.feed, out);
        out.put_map(self, |it| &it.obsolete_copies);
        ClusterShares::write(self, |it| &it.shares, out);
        out.put_map(self, |it| &it.sessions);
        out.put_map(self, |it| &it.invitations);
        out.put(|out| put_head(out, &self.first_person));
    }

    pub(super) fn read(&mut self, fields: &mut Fields<'_, '_>) -> Result<(), Undecodable> {
        self.feed.read(fields)?;
        fields.elements(|(picture, copy)| _ = self.obsolete_copies.insert(picture, copy))?;
        self.shares.read(fields)?;
        fields.elements(|(person, sessions)| _ = self.sessions.insert(person, sessions))?;
        fields.elements(|(key, invitation)| _ = self.invitations.insert(key, invitation))?;
        fields.value(&mut self.first_person)
    }

    fn loans(&mut self, entry: EntryContext) -> Loans<'_> {
        Loans { feed: &mut self.feed, shares: &mut self.shares, entry }
    }

    /// Returns whether nobody has joined, and nobody can join any longer.
    pub(super) fn is_abandoned(&self, now: u64) -> bool {
        self.first_person.is_none() && self.invitations.values().all(|invitation| invitation.until <= now)
    }

    /// Returns the record of a member, or the future record of an invited person.
    pub(super) fn admits(&self, peer: &Introduction, now: u64) -> Result<Person, Refusal> {
        require(peer.address.len() <= TEXT_BYTES_MAX, Refusal::Malformed)?;
        if let Some(person) = self.records().person(peer.person) {
            return require(!person.removed, Refusal::Removed).map(|()| person.clone());
        }
        let admission = &peer.admission.as_ref().ok_or(Refusal::NotInvited)?.value;
        let invitation = self.invitations.get(&admission.admission_key).ok_or(Refusal::NotInvited)?;
        require(invitation.people_left > 0 && invitation.until > now, Refusal::NotInvited)?;
        require(admission.keys.id == peer.person, Refusal::BadSignature)?;
        require(self.records().people().count() < PEOPLE_MAX, Refusal::Limit)?;
        self.check_text(&admission.name)?;
        let (keys, name) = (admission.keys, admission.name.clone());
        Ok(Person { keys, name, devices: Vec::new(), runs_node: false, removed: false })
    }

    /// Registers a running peer, and returns the id of its session.
    pub(super) fn attach(&mut self, peer: Introduction, entry: EntryContext) -> Result<u64, Refusal> {
        let mut person = self.admits(&peer, entry.now)?;
        if self.records().person(peer.person).is_none()
            && let Some(admission) = &peer.admission
            && let Some(invitation) = self.invitations.get_mut(&admission.value.admission_key)
        {
            invitation.people_left -= 1;
        }
        self.first_person.get_or_insert(peer.person);
        person.runs_node |= peer.runs_node;
        person.devices.retain(|(device, _)| *device != peer.device);
        person.devices.insert(0, (peer.device, peer.address));
        person.devices.truncate(DEVICES_MAX);
        // Most connections change nothing, and each change goes to the whole circle.
        if self.records().person(peer.person) != Some(&person) {
            self.feed.put(Record::Person(person));
        }
        Ok(self.sessions.entry(peer.person).or_default().attach(peer.run, entry.index))
    }

    /// Applies a command unless it was applied before. Returns `None` if the session has ended.
    pub(super) fn command(&mut self, from: PersonId, command: Command, entry: EntryContext) -> Option<CommandOutcome> {
        let session = self.sessions.get_mut(&from)?.get(command.session)?;
        if command.number < session.last_number {
            return Some(Err(Refusal::Replayed));
        }
        // Run a repeated `Reserve` again instead of remembering its answer. That answer contains the share, and the
        // grant may have been revoked since.
        let runs_again = matches!(command.action, Action::Reserve(_)) || planted!(entry.mutant, RepetitionApplied);
        if command.number == session.last_number && !runs_again {
            return Some(session.last_outcome.map(|()| None));
        }
        let outcome = self.act(from, command.action, entry);
        let session = self.sessions.get_mut(&from)?.get(command.session)?;
        session.last_number = command.number;
        session.last_outcome = outcome.as_ref().map(drop).map_err(|refusal| *refusal);
        Some(outcome)
    }

    fn act(&mut self, from: PersonId, action: Action, entry: EntryContext) -> CommandOutcome {
        self.refusals.check(from, &action, &self.feed, entry)?;
        match action {
            Action::Publish(picture) => self.publish(from, *picture, entry)?,
            Action::CopyStored(picture) => {
                let picture = self.records().picture_of(from, picture)?.clone();
                require(picture.copy != CopyState::None, Refusal::NoCopy)?;
                self.feed.put(Record::Picture(Picture { copy: CopyState::Stored, ..picture }));
            }
            Action::Withdraw(picture) => self.withdraw(&self.records().picture_of(from, picture)?.clone(), entry),
            Action::Request { picture, views } => self.request(from, picture, views, entry)?,
            Action::TakeBack(picture) => {
                self.records().waiting_request(picture, from)?;
                self.end_request(picture, from, RequestStatus::TakenBack, entry);
            }
            Action::Deny { picture, viewer } => {
                self.records().picture_of(from, picture)?;
                self.records().waiting_request(picture, viewer)?;
                self.end_request(picture, viewer, RequestStatus::Denied, entry);
                self.refusals.note(RecordKey::Request(picture, viewer), &self.feed, entry);
            }
            Action::Grant { grant, cluster_share } => {
                let (picture, viewer) = (grant.value.terms.picture, grant.value.terms.viewer);
                self.loans(entry).grant(from, *grant, cluster_share)?;
                // A change that leaves no view does not answer a request for more views.
                if self.records().loan(picture, viewer)?.allows_view().is_ok() {
                    self.end_request(picture, viewer, RequestStatus::Granted, entry);
                }
            }
            Action::Revoke { picture, viewer } => {
                self.loans(entry).revoke(from, picture, viewer)?;
                self.refusals.note(RecordKey::Loan(picture, viewer), &self.feed, entry);
            }
            Action::Reserve(picture) => return Ok(Some(Box::new(self.loans(entry).reserve(from, picture)?))),
            Action::Open { picture, ticket, version } => self.loans(entry).open(from, picture, ticket, version)?,
            Action::ReportFile { picture, device, has_file } => self.report_file(from, picture, device, has_file)?,
            Action::Invite { terms, generation } => {
                require(generation == self.generation(), Refusal::Conflict)?;
                self.invite(Some(from), terms, entry.now)?;
            }
            Action::Remove { person, renewal, people } => self.remove(from, person, renewal, people, entry)?,
            Action::HandOver(person) => {
                self.records().member(person)?;
                require(person != from && self.first_person == Some(from), Refusal::MayNotRemove)?;
                self.first_person = Some(person);
            }
        }
        Ok(None)
    }

    /// Returns the generation of the current title key.
    fn generation(&self) -> u32 {
        self.records().renewal().map_or(0, |renewal| renewal.generation)
    }

    fn check_text(&self, text: &CircleText) -> Result<(), Refusal> {
        require(text.encrypted.len() <= TEXT_BYTES_MAX, Refusal::Malformed)?;
        require(text.generation == self.generation(), Refusal::Conflict)
    }

    fn publish(&mut self, owner: PersonId, mut picture: Picture, entry: EntryContext) -> Result<(), Refusal> {
        let id = picture.id;
        require(picture.owner == owner, Refusal::NotOwner)?;
        require(picture.body.is_valid() && picture.copy != CopyState::Stored, Refusal::Malformed)?;
        self.check_text(&picture.label)?;
        // A new picture must not inherit the loans or the copy of a withdrawn picture.
        let was_used = self.obsolete_copies.contains_key(&id) || !self.requests_and_loans(id).is_empty();
        require(self.records().picture(id).is_err() && !was_used, Refusal::Conflict)?;
        self.feed.has_room(owner, RecordKey::Picture(id))?;
        match entry.copy_quota {
            Some(quota) if picture.copy == CopyState::Uploading => {
                let obsolete = self.obsolete_copies.values().filter(|copy| copy.owner == owner);
                let stored = self.feed.copy_bytes(owner) + obsolete.map(|copy| copy.size).sum::<u64>();
                require(stored + picture.body.size <= quota, Refusal::NoSpace)?;
            }
            _ => picture.copy = CopyState::None,
        }
        self.feed.put(Record::Picture(Picture { published: entry.now, ..picture }));
        Ok(())
    }

    fn requests_and_loans(&self, picture: PictureId) -> Vec<Record> {
        let requests = self.records().for_all_people(|viewer| RecordKey::Request(picture, viewer));
        requests.chain(self.records().for_all_people(|viewer| RecordKey::Loan(picture, viewer))).cloned().collect()
    }

    fn withdraw(&mut self, picture: &Picture, entry: EntryContext) {
        for record in self.requests_and_loans(picture.id) {
            match record {
                Record::Request(request) => self.end_request(picture.id, request.viewer, RequestStatus::Denied, entry),
                Record::Loan(loan) => self.loans(entry).end(*loan, GrantStatus::Withdrawn),
                _ => {}
            }
        }
        self.feed.delete(RecordKey::Picture(picture.id));
        if picture.copy != CopyState::None {
            let (size, pieces) = (picture.body.size, picture.body.pieces());
            let delete_at = entry.now.saturating_add(COPY_DELETION_DELAY);
            self.obsolete_copies.insert(picture.id, ObsoleteCopy { owner: picture.owner, size, pieces, delete_at });
        }
    }

    fn request(
        &mut self,
        viewer: PersonId,
        picture: PictureId,
        views: u32,
        entry: EntryContext,
    ) -> Result<(), Refusal> {
        let owner = self.records().picture(picture)?.owner;
        require(owner != viewer, Refusal::OwnPicture)?;
        require(views > 0, Refusal::Malformed)?;
        self.feed.has_room(viewer, RecordKey::Request(picture, viewer))?;
        let status = RequestStatus::Waiting;
        self.feed.put(Record::Request(ViewRequest { picture, owner, viewer, views, status, since: entry.now }));
        Ok(())
    }

    /// Ends the request if it is waiting.
    fn end_request(&mut self, picture: PictureId, viewer: PersonId, status: RequestStatus, entry: EntryContext) {
        if let Ok(request) = self.records().waiting_request(picture, viewer) {
            self.feed.put(Record::Request(ViewRequest { status, since: entry.now, ..*request }));
        }
    }

    fn report_file(
        &mut self,
        viewer: PersonId,
        id: PictureId,
        device: DeviceId,
        has_file: bool,
    ) -> Result<(), Refusal> {
        let mut loan = self.records().loan(id, viewer)?.clone();
        loan.devices.insert(device, has_file);
        require(loan.devices.len() <= DEVICES_MAX, Refusal::Limit)?;
        self.feed.put(Record::Loan(Box::new(loan)));
        Ok(())
    }

    pub(super) fn invite(&mut self, from: Option<PersonId>, terms: InvitationTerms, now: u64) -> Result<(), Refusal> {
        self.invitations.retain(|_, invitation| invitation.people_left > 0 && invitation.until > now);
        let own = self.invitations.values().filter(|invitation| invitation.from == from).count();
        require(own < INVITATIONS_PER_PERSON_MAX, Refusal::Limit)?;
        require(!self.invitations.contains_key(&terms.admission_key), Refusal::Conflict)?;
        let invitation = OpenInvitation { from, people_left: terms.people, until: now.saturating_add(terms.seconds) };
        self.invitations.insert(terms.admission_key, invitation);
        Ok(())
    }

    fn remove(
        &mut self,
        from: PersonId,
        id: PersonId,
        renewal: KeyRenewal,
        people: u32,
        entry: EntryContext,
    ) -> Result<(), Refusal> {
        let person = self.records().member(id)?.clone();
        // Only one member may remove people: the directory cannot check the new title key, so whoever may renew it
        // could make it unusable for all.
        require(id != from && self.first_person == Some(from), Refusal::MayNotRemove)?;
        let knows_everybody = people as usize == self.records().people().count();
        require(knows_everybody && renewal.generation == self.generation() + 1, Refusal::Conflict)?;
        let is_small = renewal.older.len() <= 64 * PEOPLE_MAX && renewal.sealed.len() <= PEOPLE_MAX;
        require(is_small && renewal.sealed.values().all(|key| key.len() == SEALED_SECRET_BYTES), Refusal::Malformed)?;

        let is_affected = |record: &&Record| match record {
            Record::Picture(picture) => picture.owner == id,
            Record::Request(request) => request.viewer == id,
            Record::Loan(loan) => loan.terms().viewer == id && loan.allows_display(),
            _ => false,
        };
        for record in self.records().0.values().filter(is_affected).cloned().collect::<Vec<_>>() {
            match record {
                Record::Picture(picture) => self.withdraw(&picture, entry),
                Record::Request(request) => self.end_request(request.picture, id, RequestStatus::Denied, entry),
                Record::Loan(loan) => self.loans(entry).end(*loan, GrantStatus::Revoked),
                _ => {}
            }
        }
        // The removed person may know any open invitation, and could return with a new key.
        self.invitations.clear();
        self.sessions.remove(&id);
        self.feed.put(Record::Renewal(renewal));
        self.feed.put(Record::Person(Person { removed: true, devices: Vec::new(), ..person }));
        Ok(())
    }

    /// Ends or deletes records whose deadline has passed.
    pub(super) fn expire(&mut self, entry: EntryContext) {
        for _ in 0..EXPIRED_MAX {
            match self.feed.due(entry.now).cloned() {
                Some(Record::Request(request)) if request.status == RequestStatus::Waiting => {
                    let waits = planted!(entry.mutant, RequestsWaitForever);
                    let status = if waits { RequestStatus::Waiting } else { RequestStatus::Expired };
                    self.end_request(request.picture, request.viewer, status, entry);
                }
                Some(Record::Loan(loan)) if loan.allows_display() => self.loans(entry).end(*loan, GrantStatus::Expired),
                Some(ended) => {
                    self.feed.delete(ended.key());
                    self.refusals.forget(ended.key());
                }
                None => return,
            }
        }
    }
}

/// The cluster level that [`Loan::guarded_version`] needs.
const GUARD_LEVEL: u8 = 3;

/// The cluster's share of each active grant. Shares are stored apart from the records, so no query can return a share.
#[derive(Clone, Default, Serialize, Deserialize)]
struct ClusterShares(BTreeMap<(PictureId, PersonId), Secret>);

/// The rules for grants and views. Changes loans and their shares together, for one log entry.
///
/// A view has two steps. `reserve` records the view and releases the cluster's share. `open` uses the view up, and
/// succeeds once for each ticket. A ticket is only the number of the view, so after a crash any device of the viewer
/// continues with the same ticket, even one that has lost its disk.
struct Loans<'a> {
    feed: &'a mut Feed,
    shares: &'a mut ClusterShares,
    entry: EntryContext,
}

impl ClusterShares {
    /// Appends the shares to a snapshot. `owner` is the value that contains them, not a person, and `shares` finds them
    /// in it.
    fn write<S: Send + Sync + 'static>(owner: &Arc<S>, shares: fn(&S) -> &Self, out: &mut Pieces) {
        out.put_map(owner, move |it| &shares(it).0);
    }

    fn read(&mut self, fields: &mut Fields<'_, '_>) -> Result<(), Undecodable> {
        fields.elements(|(key, share)| _ = self.0.insert(key, share))
    }
}

impl Loans<'_> {
    fn grant(&mut self, owner: PersonId, grant: Signed<Grant>, share: Secret) -> Result<(), Refusal> {
        let (records, terms) = (self.feed.records(), &grant.value.terms);
        let picture = records.picture_of(owner, terms.picture)?;
        records.member(terms.viewer)?;
        require(terms.viewer != owner, Refusal::OwnPicture)?;
        let fits = terms.owner == owner && terms.body_hash == picture.body.hash;
        require(fits && grant.value.viewer_share.len() == SEALED_SECRET_BYTES, Refusal::Malformed)?;
        require(terms.until.is_none_or(|until| until > self.entry.now), Refusal::Expired)?;
        let earlier = records.loan(terms.picture, terms.viewer).ok();
        // Require the next version, or the loan's guarded version, so that an old grant cannot be replayed, for example
        // after a revocation.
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

    fn revoke(&mut self, owner: PersonId, picture: PictureId, viewer: PersonId) -> Result<(), Refusal> {
        self.feed.records().picture_of(owner, picture)?;
        let loan = self.feed.records().loan(picture, viewer)?.clone();
        if !planted!(self.entry.mutant, RevocationIgnored) {
            self.end(loan, GrantStatus::Revoked);
        }
        Ok(())
    }

    fn reserve(&mut self, viewer: PersonId, picture: PictureId) -> Result<Reservation, Refusal> {
        let loan = self.active(picture, viewer)?;
        let cluster_share = self.shares.0.get(&(picture, viewer)).ok_or(Refusal::Revoked)?.clone();
        let reservation = Reservation { ticket: loan.used + 1, grant: loan.grant.clone(), cluster_share };
        if loan.reserved < reservation.ticket && !planted!(self.entry.mutant, ShareWithoutCount) {
            self.store(Loan { reserved: reservation.ticket, ..loan });
        }
        Ok(reservation)
    }

    fn open(&mut self, viewer: PersonId, picture: PictureId, ticket: u32, version: u32) -> Result<(), Refusal> {
        let loan = self.active(picture, viewer)?;
        let is_unused = ticket > loan.used || planted!(self.entry.mutant, TicketOpensTwice);
        let is_reserved = ticket == loan.reserved || planted!(self.entry.mutant, ShareWithoutCount);
        require(is_unused && is_reserved && version == loan.terms().version, Refusal::Conflict)?;
        self.store(Loan { used: ticket, reserved: ticket, last_look: Some(self.entry.now), ..loan });
        Ok(())
    }

    fn end(&mut self, loan: Loan, status: GrantStatus) {
        self.shares.0.remove(&(loan.terms().picture, loan.terms().viewer));
        self.feed.put(Record::Loan(Box::new(Loan { status, since: self.entry.now, ..loan })));
    }

    fn active(&self, picture: PictureId, viewer: PersonId) -> Result<Loan, Refusal> {
        let loan = self.feed.records().loan(picture, viewer)?;
        loan.allows_view()?;
        // One entry expires only a limited number of records, so a loan can still be `Active` after its end. Check the
        // time as well.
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

/// The cluster level from which the directory records an owner's denials and revocations, and enforces preconditions.
const PRECONDITION_LEVEL: u8 = 4;

/// The feed's position after the last denial of each request, and after the last revocation of each loan, for checking
/// [`Precondition`]s. The records are not enough for that: a new request replaces a denied one, and their times are
/// whole seconds.
///
/// An entry lives as long as its record, so the limits of the records also bound this map.
#[derive(Clone, Default)]
pub(super) struct OwnerRefusals(BTreeMap<RecordKey, u64>);

impl OwnerRefusals {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Appends the refusals to a snapshot. `owner` is the value that contains them, not a person, and `refusals` finds
    /// them in it.
    pub(super) fn write<S: Send + Sync + 'static>(owner: &Arc<S>, refusals: fn(&S) -> &Self, out: &mut Pieces) {
        out.put_map(owner, move |it| &refusals(it).0);
    }

    pub(super) fn read(&mut self, fields: &mut Fields<'_, '_>) -> Result<(), Undecodable> {
        fields.elements(|(key, position)| _ = self.0.insert(key, position))
    }

    /// Notes that the newest change in `feed` has denied or revoked the record with this key.
    fn note(&mut self, key: RecordKey, feed: &Feed, entry: EntryContext) {
        if entry.level >= PRECONDITION_LEVEL {
            self.0.insert(key, feed.newest().position);
        }
    }

    fn forget(&mut self, key: RecordKey) {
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
                // Positions of different epochs cannot be compared, for example after a restore. So with a cursor of
                // another epoch, every recorded denial or revocation counts as unseen.
                let is_seen = |position: &u64| seen.epoch == feed.newest().epoch && *position <= seen.position;
                (picture, keys.iter().filter_map(|key| self.0.get(key)).all(is_seen))
            }
            (&Action::Revoke { picture, viewer }, Some(Precondition::VersionAtMost(version))) => {
                (picture, !feed.records().loan(picture, viewer).is_ok_and(|loan| loan.terms().version > version))
            }
            _ => return Ok(()),
        };
        // Check the ownership first, so that the refusal tells nobody else about the owner's decisions.
        feed.records().picture_of(from, picture)?;
        require(holds, Precondition::REFUSAL)
    }
}

const SESSIONS_MAX: usize = 32;

#[derive(Clone, Serialize, Deserialize)]
struct PeerSession {
    /// The log index at which the session began, so the id of an evicted session is never used again.
    id: u64,
    run: u128,
    last_number: u64,
    last_outcome: Result<(), Refusal>,
}

/// The sessions of one person, the most recently used first. They apply each command once, as the client sessions of
/// Raft do.
///
/// A session belongs to one run of a peer, not to its profile, so copies of a profile do not disturb each other. A peer
/// has one command in flight, and repeats it until the answer arrives.
#[derive(Clone, Default, Serialize, Deserialize)]
struct PeerSessions(Vec<PeerSession>);

impl PeerSessions {
    /// Returns the id of the run's session. A new session gets the id `index`.
    fn attach(&mut self, run: u128, index: u64) -> u64 {
        if let Some(session) = self.0.iter().find(|session| session.run == run) {
            return session.id;
        }
        self.0.insert(0, PeerSession { id: index, run, last_number: 0, last_outcome: Err(Refusal::Replayed) });
        self.0.truncate(SESSIONS_MAX);
        index
    }

    fn get(&mut self, id: u64) -> Option<&mut PeerSession> {
        let at = self.0.iter().position(|session| session.id == id)?;
        self.0[..=at].rotate_right(1);
        self.0.first_mut()
    }
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(sharing_snapshot: Circle);
