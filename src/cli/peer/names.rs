//! Finds the picture that a command means. Many pictures are called `IMG_0001.JPG`, but a command can act on few of them.

use crate::service::sharing::error::{Refusal, SharingError};
use crate::service::sharing::identity::{PersonId, PictureId};
use crate::service::sharing::peer::{Catalog, PictureInfo};
use crate::service::sharing::records::RequestStatus;

/// The pictures on which a command can act.
#[derive(Clone, Copy)]
pub(super) enum Candidates<'a> {
    Own,
    OfOthers,
    /// Pictures with an unanswered request from the given viewer.
    RequestedBy(PersonId),
    GrantedTo(PersonId),
    /// Own pictures, pictures with views left, and these pictures with a kept view.
    Viewable(&'a [PictureId]),
    WithCover,
}

impl Candidates<'_> {
    pub(super) fn find(self, catalog: &Catalog, name: &str) -> Result<PictureId, SharingError> {
        match catalog.find_picture_among(name, |picture| self.has(catalog, picture)) {
            // The peer knows the exact reason why it refuses a single picture.
            Err(SharingError::Refused(_)) => catalog.find_picture(name).map_err(|error| match error {
                SharingError::Refused(_) => error,
                _ => self.refusal().into(),
            }),
            found => found,
        }
    }

    fn has(self, catalog: &Catalog, picture: &PictureInfo) -> bool {
        let is_own = picture.owner == catalog.me;
        match self {
            Candidates::Own => is_own,
            Candidates::OfOthers => !is_own,
            Candidates::RequestedBy(viewer) => {
                let wanted = (picture.id, viewer, RequestStatus::Waiting);
                catalog.requests.iter().any(|request| (request.picture, request.viewer, request.status) == wanted)
            }
            Candidates::GrantedTo(viewer) => is_own && catalog.grant(picture.id, viewer).is_some(),
            Candidates::Viewable(kept) => {
                let has_views = catalog.grant(picture.id, catalog.me).is_some_and(|grant| grant.left > 0);
                is_own || has_views || kept.contains(&picture.id)
            }
            Candidates::WithCover => picture.has_cover,
        }
    }

    /// Returns the reason why none of several namesakes fits.
    fn refusal(self) -> Refusal {
        match self {
            Candidates::Own => Refusal::NotOwner,
            Candidates::OfOthers => Refusal::OwnPicture,
            Candidates::RequestedBy(_) => Refusal::NoSuchRequest,
            Candidates::GrantedTo(_) | Candidates::Viewable(_) => Refusal::NoGrant,
            Candidates::WithCover => Refusal::NoCover,
        }
    }
}
