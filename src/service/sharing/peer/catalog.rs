//! The lists that a user interface shows. All times are seconds since 1970, by the cluster's clock.

use crate::service::sharing::error::{Refusal, SharingError};
use crate::service::sharing::identity::{PersonId, PersonKeys, PictureId};
use crate::service::sharing::records::{CopyState, GrantStatus, Loan, RequestStatus, SourceFile};
use crate::service::sharing::titles::printable;
use serde::{Deserialize, Serialize};

/// Everything that a person may see in a circle, as the peer last knew it.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Catalog {
    /// Rises with each change, while the peer runs.
    pub version: u64,
    /// The person to whom the peer belongs.
    pub me: PersonId,
    /// All people, sorted by id.
    pub people: Vec<PersonInfo>,
    /// The pictures of all people, sorted by id.
    pub pictures: Vec<PictureInfo>,
    /// Requests from and to this person. Ended requests stay for 30 days.
    pub requests: Vec<RequestInfo>,
    /// Grants from and to this person, sorted by picture and viewer.
    pub grants: Vec<GrantInfo>,
}

/// A person in the circle.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct PersonInfo {
    /// Grants are bound to this id.
    pub id: PersonId,
    /// Each person chooses a name. Two people can have the same name.
    pub name: String,
    /// Number of devices that have connected.
    pub devices: usize,
    /// Whether the person's peer runs a node of the cluster. Such a person can read the cluster's shares, so the limit
    /// on views cannot be enforced against them.
    pub runs_node: bool,
    /// Whether the person was removed from the circle.
    pub removed: bool,
    /// How far this peer can trust the keys of the person.
    pub key_trust: KeyTrust,
    #[serde(skip)]
    pub(crate) keys: PersonKeys,
}

/// How a peer knows that the keys of a person belong to the person's id.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum KeyTrust {
    /// The person has signed the keys. No node can replace them.
    Signed,
    /// The person has joined with an older program. This peer accepts only the keys that it saw first. Equal safety
    /// numbers show that these keys are true.
    Pinned,
    /// The cluster names keys that nothing confirms. The person gets no grant.
    Unconfirmed,
}

/// A published picture.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct PictureInfo {
    /// Names the picture in all operations.
    pub id: PictureId,
    /// At most 100 printable characters. The owner chooses the title, so never use it as a path.
    pub title: String,
    /// The person who can grant views.
    pub owner: PersonId,
    /// Number of bytes that a viewer transfers.
    pub size: u64,
    /// Whether the picture is hidden in a cover.
    pub has_cover: bool,
    /// Whether the picture can be fetched while its owner is away.
    pub copy: CopyState,
    /// Time of the publication.
    pub published: u64,
    #[serde(skip)]
    pub(crate) source: Option<SourceFile>,
}

/// A person's last request for views of a picture.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[non_exhaustive]
pub struct RequestInfo {
    /// The picture may have been withdrawn since.
    pub picture: PictureId,
    /// The person who answers.
    pub owner: PersonId,
    /// The person who asks.
    pub viewer: PersonId,
    /// Number of requested views.
    pub views: u32,
    /// Whether the request waits, or how it has ended.
    pub status: RequestStatus,
    /// Time at which the request got its status.
    pub since: u64,
}

/// The views of one picture for one person. The owner and the viewer see the same values.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[non_exhaustive]
pub struct GrantInfo {
    /// The picture may have been withdrawn since.
    pub picture: PictureId,
    /// The person who gave the views.
    pub owner: PersonId,
    /// The person who may look.
    pub viewer: PersonId,
    /// Whether the viewer may look again, and why not.
    pub status: GrantStatus,
    /// Time at which the grant was given or changed, or got its status.
    pub since: u64,
    /// Rises with each grant and each change for this picture and this viewer, from 1.
    pub version: u32,
    /// Time of the newest used view.
    pub last_look: Option<u64>,
    /// Number of granted views, including the used views.
    pub views: u32,
    /// Number of used views, on all devices of the viewer. The number never falls.
    pub used: u32,
    /// Number of views that the viewer can still use.
    pub left: u32,
    /// Whether a look has received the key, but has not displayed the picture. The next look continues that view.
    pub reserved: bool,
    /// Time at which the grant ends.
    pub until: Option<u64>,
    /// Whether the viewer may write the picture to a file.
    pub may_save: bool,
    /// Number of the viewer's devices that have fetched the sealed file.
    pub devices: usize,
    /// Number of these devices that have confirmed the deletion of the file.
    pub deleted_on: usize,
}

impl GrantInfo {
    pub(super) fn of(loan: &Loan) -> Self {
        let terms = loan.terms();
        GrantInfo {
            picture: terms.picture,
            owner: terms.owner,
            viewer: terms.viewer,
            status: loan.status,
            since: loan.since,
            version: terms.version,
            last_look: loan.last_look,
            views: terms.views,
            used: loan.used,
            left: loan.allows_view().map_or(0, |()| terms.views.saturating_sub(loan.used)),
            reserved: loan.reserved > loan.used,
            until: terms.until,
            may_save: terms.may_save,
            devices: loan.devices.len(),
            deleted_on: loan.devices.values().filter(|has_file| !**has_file).count(),
        }
    }
}

/// The connection and the transfers of a peer.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PeerStatus {
    /// Address of the connected node. `None` if the cluster does not answer.
    pub connected_to: Option<String>,
    /// The reason why the cluster rejects this person.
    pub rejected: Option<Refusal>,
    /// Time at which the cluster last confirmed the catalog.
    pub as_of: Option<u64>,
    /// Downloads and uploads in progress.
    pub transfers: Vec<Transfer>,
    /// Number of files in the folder `borrowed`.
    pub borrowed_files: usize,
    /// Pictures with a view that was counted, but not delivered. The next look gets that view.
    pub kept_views: Vec<PictureId>,
    /// Bytes of pictures that came directly from other peers since the start.
    pub bytes_from_owners: u64,
    /// Bytes of pictures that came from the cluster's copies since the start.
    pub bytes_from_cluster: u64,
    /// What needs attention in the watched folder.
    #[serde(default)]
    pub folder: FolderStatus,
}

/// What needs attention in the watched folder. All fields are empty if no folder is watched.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FolderStatus {
    /// The reason why nothing is published or withdrawn at present.
    pub problem: Option<String>,
    /// The first 100 files that are not published.
    pub skipped: Vec<SkippedFile>,
    /// Number of skipped files that are not listed.
    pub further_skipped: usize,
    /// Pictures whose files are missing, perhaps because their disk is away. They stay published, with their grants.
    pub absent: Vec<PictureId>,
}

/// A file in the watched folder that is not published.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SkippedFile {
    /// At most 100 printable characters of the file's name.
    pub name: String,
    /// The cause, in words for the owner.
    pub reason: String,
}

/// The progress of a download or an upload.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Transfer {
    /// The picture that is transferred.
    pub picture: PictureId,
    /// The direction and the other side.
    pub route: TransferRoute,
    /// Number of bytes that have arrived.
    pub done: u64,
    /// Total number of bytes.
    pub size: u64,
}

/// The direction and the other side of a transfer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TransferRoute {
    /// A download from the owner's peer.
    FromOwner,
    /// A download from the cluster's file ring.
    FromCluster,
    /// An upload into the cluster's file ring.
    ToCluster,
}

impl Catalog {
    /// Returns the picture with this id, unless it was withdrawn.
    pub fn picture(&self, id: PictureId) -> Option<&PictureInfo> {
        self.pictures.binary_search_by_key(&id, |picture| picture.id).ok().map(|at| &self.pictures[at])
    }

    /// Returns the person with this id.
    pub fn person(&self, id: PersonId) -> Option<&PersonInfo> {
        self.people.binary_search_by_key(&id, |person| person.id).ok().map(|at| &self.people[at])
    }

    /// Returns the grant of a picture for a viewer.
    pub fn grant(&self, picture: PictureId, viewer: PersonId) -> Option<&GrantInfo> {
        let at = self.grants.binary_search_by_key(&(picture, viewer), |grant| (grant.picture, grant.viewer));
        at.ok().map(|at| &self.grants[at])
    }

    /// Returns the requests that wait for this person's answer.
    pub fn inbox(&self) -> impl Iterator<Item = &RequestInfo> {
        self.requests.iter().filter(|request| request.owner == self.me && request.status == RequestStatus::Waiting)
    }

    /// Returns whether an open picture may stay on the screen. Close the picture when this becomes false.
    pub fn may_display(&self, picture: PictureId) -> bool {
        let is_valid = |grant: &GrantInfo| matches!(grant.status, GrantStatus::Active | GrantStatus::UsedUp);
        self.picture(picture).is_some_and(|info| info.owner == self.me)
            || self.grant(picture, self.me).is_some_and(is_valid)
    }

    /// Finds a picture by its title, or by at least four digits of its id.
    ///
    /// # Errors
    /// No picture matches, or several pictures match.
    pub fn find_picture(&self, text: &str) -> Result<PictureId, SharingError> {
        self.find_picture_among(text, |_| true)
    }

    /// Finds a picture as [`Catalog::find_picture`] does, but only among the pictures for which `fits` is true.
    ///
    /// # Errors
    /// No such picture matches, or several match.
    pub fn find_picture_among(
        &self,
        text: &str,
        fits: impl Fn(&PictureInfo) -> bool,
    ) -> Result<PictureId, SharingError> {
        let all = self.pictures.iter().filter(|picture| fits(picture)).map(|it| (it.id, it.title.as_str()));
        let owner = |id| Some(format!(" (from {})", self.person(self.picture(id)?.owner)?.name));
        find(text, all, Refusal::NoSuchPicture, |id| owner(id).unwrap_or_default())
    }

    /// Finds a member by name, or by at least four digits of the id.
    ///
    /// # Errors
    /// No person matches, or several people match.
    pub fn find_person(&self, text: &str) -> Result<PersonId, SharingError> {
        let members = self.people.iter().filter(|person| !person.removed);
        find(text, members.map(|person| (person.id, person.name.as_str())), Refusal::NoSuchPerson, |_| String::new())
    }
}

/// Never guesses between several matches: anybody can take the name of another person.
fn find<'a, Id: Copy + std::fmt::Display>(
    text: &str,
    all: impl Iterator<Item = (Id, &'a str)>,
    missing: Refusal,
    describe: impl Fn(Id) -> String,
) -> Result<Id, SharingError> {
    let (wanted, mut matches) = (printable(text), Vec::new());
    for (id, name) in all {
        let digits = id.to_string();
        if digits == text {
            return Ok(id);
        }
        if name == wanted || text.len() >= 4 && digits.starts_with(text) {
            matches.push(id);
        }
    }
    match matches[..] {
        [] => Err(missing.into()),
        [id] => Ok(id),
        _ => {
            let ids: Vec<_> = matches.iter().take(10).map(|id| format!("{id:.12}{}", describe(*id))).collect();
            Err(SharingError::Invalid(format!("'{text}' is ambiguous: use one of the ids {}", ids.join(", "))))
        }
    }
}
