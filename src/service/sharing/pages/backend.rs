//! The interface between the page and its peer.

use crate::service::sharing::error::SharingError;
use crate::service::sharing::identity::{PersonId, PictureId};
use crate::service::sharing::peer::{Catalog, Handover, OpenPicture, PeerOperation, PeerStatus};
use bytes::Bytes;
use std::sync::Arc;

/// The operations of a running peer. Each method blocks like the method of `Peer` with the same name.
pub(crate) trait PeerBackend: Send + Sync {
    fn catalog(&self) -> Result<Arc<Catalog>, SharingError>;
    fn status(&self) -> Result<PeerStatus, SharingError>;
    fn run(&self, operation: PeerOperation) -> Result<(), SharingError>;
    /// Returns whether the picture is new.
    fn publish_once(&self, picture: Bytes, title: &str) -> Result<bool, SharingError>;
    fn wait_for_transfer(&self, picture: PictureId) -> Result<(), SharingError>;
    fn look(&self, picture: PictureId, handover: Handover) -> Result<OpenPicture, SharingError>;
    fn take_view(&self, picture: PictureId, view: Option<(u32, u32)>) -> Result<(), SharingError>;
    fn safety_number(&self, person: PersonId) -> Result<String, SharingError>;
}
