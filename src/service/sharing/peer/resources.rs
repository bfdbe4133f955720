//! The parts of a peer share one disk, one outbox and one connection to the cluster. Each operation names the part that
//! waits for its result.

use super::calls::{Invite, PeerOperation};
use super::connection::{ClusterConnection, Dialer};
use super::files::DiskSequences;
use super::guards::Guard;
use super::mirror::Mirror;
use super::outbox::CommandOutbox;
use super::profile::Config;
use crate::component::{NetComponent, Reply};
use crate::service::sharing::channel::Requester;
use crate::service::sharing::error::SharingError;
use crate::service::sharing::identity::PictureId;
use crate::service::sharing::invitation::InvitationDraft;
use crate::service::sharing::records::BodyInfo;

/// The resources that all parts use.
pub(super) struct PeerResources {
    pub(super) config: Config,
    pub(super) dialer: Dialer,
    pub(super) mirror: Mirror,
    pub(super) cluster: ClusterConnection,
    pub(super) outbox: CommandOutbox<AfterCommand>,
    pub(super) disk: DiskSequences<AfterDisk>,
}

pub(super) enum AfterDisk {
    Listed,
    MirrorLoaded,
    MirrorSaved,
    Serve(Requester),
    Publishing(PictureId),
    Transfer(PictureId),
    Viewing(PictureId),
}

pub(super) enum AfterCommand {
    Answer(Reply<PeerOperation>, Option<Guard>),
    Invited(Reply<Invite>, InvitationDraft),
    Publishing(PictureId),
    Transfer(PictureId),
    Viewing(PictureId),
}

impl AfterCommand {
    pub(super) fn guard(&self) -> Option<Guard> {
        if let AfterCommand::Answer(_, guard) = self { *guard } else { None }
    }
}

/// The timer, and the results of jobs.
#[derive(Clone, PartialEq)]
pub enum Signal {
    Tick,
    Encrypted(PictureId, Result<(Vec<u8>, BodyInfo), SharingError>),
    /// The body, if its hash is right.
    Verified(PictureId, Option<Vec<u8>>),
    Decrypted(PictureId, Result<Vec<u8>, SharingError>),
}

/// The peer's component. The parts name this trait, so they need not import the component.
pub(super) trait PeerComponent: NetComponent<Signal = Signal> {}

/// Converts the result of a job that uses an image decoder.
pub(super) fn or_panicked<T>(result: Option<Result<T, SharingError>>) -> Result<T, SharingError> {
    result.unwrap_or_else(|| Err(SharingError::BadPicture("the decoder has failed".into())))
}
