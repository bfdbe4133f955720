//! The public content of a circle. The directory stores all records, and a peer mirrors the records that it may see.
//!
//! All times are seconds since 1970, by the cluster's clock.

use super::error::{Refusal, require};
use super::identity::{ExchangeKey, Identity, PersonId, PersonKeys, PictureId, Signable, Signed};
use super::secret::{Entropy, Secret, encode};
use super::titles::{CircleText, KeyRenewal};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

/// Maximum size of a picture's file, in bytes.
pub const PICTURE_BYTES_MAX: u64 = 64 << 20;
/// Size of the pieces in which a picture is transferred.
pub const PIECE_BYTES: u32 = 1 << 20;
/// Maximum number of pieces. A cover is larger than the picture in it.
pub const PIECES_MAX: u32 = 128;
/// Maximum number of devices that the directory lists for a person or a loan.
pub const DEVICES_MAX: usize = 16;

/// Identifies a circle within its cluster.
pub type CircleId = u64;
/// Identifies a profile among the profiles of one person.
pub type DeviceId = u64;

/// A member of the circle.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Person {
    pub keys: PersonKeys,
    pub name: CircleText,
    /// The last address of each device, the most recently connected device first.
    pub devices: Vec<(DeviceId, String)>,
    pub runs_node: bool,
    pub removed: bool,
}

/// The bytes of a picture as they are transferred: encrypted, and perhaps hidden in a cover.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BodyInfo {
    /// The BLAKE3 hash of the bytes.
    pub hash: [u8; 32],
    pub size: u64,
    pub piece_bytes: u32,
    pub has_cover: bool,
}

impl BodyInfo {
    pub fn is_valid(&self) -> bool {
        let size_max = u64::from(self.piece_bytes) * u64::from(PIECES_MAX);
        self.piece_bytes <= PIECE_BYTES && (1..=size_max).contains(&self.size)
    }

    pub fn pieces(&self) -> u32 {
        self.size.div_ceil(self.piece_bytes.max(1).into()) as u32
    }

    /// Returns the position of a piece in the body. The range is empty after the last piece.
    pub fn piece(&self, index: u32) -> Range<u64> {
        let start = u64::from(index) * u64::from(self.piece_bytes);
        start.min(self.size)..(start + u64::from(self.piece_bytes)).min(self.size)
    }
}

/// Whether the cluster's file ring has an encrypted copy of a picture.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CopyState {
    /// Viewers can fetch the picture only while its owner is online.
    None,
    /// The owner's peer has not uploaded all pieces yet.
    Uploading,
    /// Viewers can fetch the picture while its owner is away.
    Stored,
}

/// A published picture.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Picture {
    pub id: PictureId,
    pub owner: PersonId,
    /// The owner's device that has the body.
    pub device: DeviceId,
    /// An encrypted [`Label`].
    pub label: CircleText,
    pub body: BodyInfo,
    pub copy: CopyState,
    /// Time of the publication. The directory sets this value.
    pub published: u64,
}

/// The encrypted part of a picture's record.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Label {
    pub title: String,
    pub source: Option<SourceFile>,
}

/// Identifies the file in a watched folder from which a picture came. The fields are hashes with a key of the owner.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct SourceFile {
    pub folder: u64,
    pub name: u64,
    pub content: u64,
}

/// The state of a request for views. All states but `Waiting` are final; the person can make a new request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RequestStatus {
    /// The request is in the owner's inbox.
    Waiting,
    /// The owner has granted views.
    Granted,
    /// The owner has denied the request or withdrawn the picture, or the owner or the viewer was removed from the
    /// circle.
    Denied,
    /// The person who asked has taken the request back.
    TakenBack,
    /// The owner did not answer for 30 days.
    Expired,
}

/// A person's last request for views of one picture.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ViewRequest {
    pub picture: PictureId,
    pub owner: PersonId,
    pub viewer: PersonId,
    pub views: u32,
    pub status: RequestStatus,
    /// Time of the last change of the status.
    pub since: u64,
}

/// The permissions that an owner gives to a viewer.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Terms {
    pub cluster: ExchangeKey,
    pub picture: PictureId,
    pub body_hash: [u8; 32],
    pub owner: PersonId,
    pub viewer: PersonId,
    /// 1 for the first grant of this picture to this viewer. Then the next number, or [`Loan::guarded_version`].
    pub version: u32,
    /// Number of views, including the views that were used under earlier versions.
    pub views: u32,
    pub until: Option<u64>,
    pub may_save: bool,
}

/// Terms, and the viewer's share of the content key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Grant {
    pub terms: Terms,
    /// Sealed for the viewer, with the terms as context.
    pub viewer_share: Bytes,
}

impl Signable for Grant {
    const PURPOSE: &'static str = "nodewright grant";
}

impl Grant {
    /// Splits the content key anew. Returns the grant and the cluster's share, or `None` if `viewer` is no valid key.
    pub fn issue(
        terms: Terms,
        owner: &Identity,
        viewer: ExchangeKey,
        entropy: &mut Entropy,
    ) -> Option<(Signed<Grant>, Secret)> {
        let cluster_share = entropy.secret();
        let viewer_share = owner.content_key(terms.picture).xor(&cluster_share);
        let viewer_share = viewer.seal(&viewer_share, &encode(&terms), entropy)?;
        Some((owner.sign(Grant { terms, viewer_share }), cluster_share))
    }
}

impl Signed<Grant> {
    /// Combines both shares. Returns `None` unless the picture's owner has signed this grant for this body and viewer.
    pub fn content_key(&self, picture: &Picture, viewer: &Identity, cluster_share: &Secret) -> Option<Secret> {
        let Grant { terms, viewer_share } = &self.value;
        let fits = (terms.picture, terms.body_hash, terms.viewer) == (picture.id, picture.body.hash, viewer.id());
        if !fits || !self.is_from(picture.owner) {
            return None;
        }
        Some(viewer.unseal(viewer_share, &encode(terms))?.xor(cluster_share))
    }
}

/// Whether a grant allows further views.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GrantStatus {
    /// At least one view is left.
    Active,
    /// All views are used.
    UsedUp,
    /// The owner has revoked the grant, or the viewer was removed from the circle.
    Revoked,
    /// The grant's time is over.
    Expired,
    /// The owner has withdrawn the picture.
    Withdrawn,
}

/// The newest grant for one picture and one viewer, with the counts over all its versions.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Loan {
    pub grant: Signed<Grant>,
    pub status: GrantStatus,
    /// Time of the newest grant, or of the last change of the status if that is later.
    pub since: u64,
    /// Number of opened views. The number never falls.
    pub used: u32,
    /// Time at which the newest view was opened.
    pub last_look: Option<u64>,
    /// Number of views for which the cluster's share was released: `used`, or `used + 1`.
    pub reserved: u32,
    /// The viewer's devices that fetched the picture, and whether each device still has the file.
    pub devices: BTreeMap<DeviceId, bool>,
}

impl Loan {
    pub fn terms(&self) -> &Terms {
        &self.grant.value.terms
    }

    /// # Errors
    /// The reason why the viewer may not look at the picture again.
    pub fn allows_view(&self) -> Result<(), Refusal> {
        match self.status {
            GrantStatus::Active => Ok(()),
            GrantStatus::UsedUp => Err(Refusal::UsedUp(self.terms().views)),
            GrantStatus::Revoked => Err(Refusal::Revoked),
            GrantStatus::Expired => Err(Refusal::Expired),
            GrantStatus::Withdrawn => Err(Refusal::NoSuchPicture),
        }
    }

    /// Returns whether the list of devices is wrong about `device`, and has room for the correction.
    pub fn needs_report(&self, device: DeviceId, has_file: bool) -> bool {
        self.devices.get(&device).map_or(has_file && self.devices.len() < DEVICES_MAX, |listed| *listed != has_file)
    }

    /// Returns a version for the next grant that makes it a compare-and-swap: the directory accepts it only if this
    /// loan is still as the owner has seen it. The next number would not do, because a revocation does not change the
    /// signed version. So the step to the new version encodes the loan's status and the time of its last change.
    ///
    /// Returns `None` if the version would reach 2^31, which takes 32,768 or more such grants: versions must rise, and
    /// leave room for peers that only add 1.
    pub fn guarded_version(&self) -> Option<u32> {
        const STEP_MIN: u32 = 1 << 15;
        let seen: u32 = (self.since % 2048) as u32 * 8 + self.status as u32;
        // Two guarded versions of one grant differ by an even number below `STEP_MIN`. That is no valid step, so a
        // stale one cannot be accepted after the other.
        self.terms().version.checked_add(STEP_MIN + 2 * seen).filter(|version| *version < 1 << 31)
    }

    /// Returns whether a counted view may stay on the screen.
    pub fn allows_display(&self) -> bool {
        matches!(self.status, GrantStatus::Active | GrantStatus::UsedUp)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum RecordKey {
    Renewal,
    Person(PersonId),
    Picture(PictureId),
    Request(PictureId, PersonId),
    Loan(PictureId, PersonId),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Record {
    Renewal(KeyRenewal),
    Person(Person),
    Picture(Picture),
    Request(ViewRequest),
    Loan(Box<Loan>),
}

impl Record {
    pub fn key(&self) -> RecordKey {
        match self {
            Record::Renewal(_) => RecordKey::Renewal,
            Record::Person(person) => RecordKey::Person(person.keys.id),
            Record::Picture(picture) => RecordKey::Picture(picture.id),
            Record::Request(request) => RecordKey::Request(request.picture, request.viewer),
            Record::Loan(loan) => RecordKey::Loan(loan.terms().picture, loan.terms().viewer),
        }
    }
}

/// Records by key, with typed lookups.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Records(pub BTreeMap<RecordKey, Record>);

impl Records {
    pub fn renewal(&self) -> Option<&KeyRenewal> {
        if let Record::Renewal(renewal) = self.0.get(&RecordKey::Renewal)? { Some(renewal) } else { None }
    }

    /// Returns a person, also after a removal.
    pub fn person(&self, id: PersonId) -> Option<&Person> {
        if let Record::Person(person) = self.0.get(&RecordKey::Person(id))? { Some(person) } else { None }
    }

    pub fn member(&self, id: PersonId) -> Result<&Person, Refusal> {
        self.person(id).filter(|person| !person.removed).ok_or(Refusal::NoSuchPerson)
    }

    /// Returns all people, including removed people.
    pub fn people(&self) -> impl Iterator<Item = &Person> {
        self.for_all_people(RecordKey::Person).filter_map(|record| match record {
            Record::Person(person) => Some(person),
            _ => None,
        })
    }

    /// Returns the records whose key is `key(person)` for some person.
    pub fn for_all_people(&self, key: impl Fn(PersonId) -> RecordKey) -> impl Iterator<Item = &Record> {
        self.0.range(key(PersonId([0; 32]))..=key(PersonId([0xff; 32]))).map(|(_, record)| record)
    }

    pub fn picture(&self, id: PictureId) -> Result<&Picture, Refusal> {
        match self.0.get(&RecordKey::Picture(id)) {
            Some(Record::Picture(picture)) => Ok(picture),
            _ => Err(Refusal::NoSuchPicture),
        }
    }

    pub fn picture_of(&self, owner: PersonId, id: PictureId) -> Result<&Picture, Refusal> {
        let picture = self.picture(id)?;
        require(picture.owner == owner, Refusal::NotOwner).map(|()| picture)
    }

    /// Returns a picture if `person` may fetch its body. Everybody in the circle may see a cover.
    pub fn picture_to_fetch(&self, person: PersonId, id: PictureId) -> Result<&Picture, Refusal> {
        self.member(person)?;
        let picture = self.picture(id)?;
        if picture.owner != person && !picture.body.has_cover {
            self.loan(id, person)?.allows_view()?;
        }
        Ok(picture)
    }

    pub fn waiting_request(&self, picture: PictureId, viewer: PersonId) -> Result<&ViewRequest, Refusal> {
        match self.0.get(&RecordKey::Request(picture, viewer)) {
            Some(Record::Request(request)) if request.status == RequestStatus::Waiting => Ok(request),
            _ => Err(Refusal::NoSuchRequest),
        }
    }

    pub fn loan(&self, picture: PictureId, viewer: PersonId) -> Result<&Loan, Refusal> {
        match self.0.get(&RecordKey::Loan(picture, viewer)) {
            Some(Record::Loan(loan)) => Ok(loan),
            _ => Err(Refusal::NoGrant),
        }
    }
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(sharing_records: Records, Label);
