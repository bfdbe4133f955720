//! The way of a picture onto the screen.
//!
//! ```text
//! Fetching -> Verifying -> Reserving -> Decrypting -> Opening -> Opened -> the caller
//!    ^            | wrong hash                           | another device has opened the ticket
//!    '------------'--------------------------------------'
//! ```
//!
//! Only `Opening` costs a view. If the caller has given up by then, the picture stays in memory for the next look. So
//! does a view that was counted with [`Handover::Hold`], but never taken. A peek ends after `Decrypting`.

use super::calls::{Handover, Look, LookMode, OpenPicture, StagedLook, TakeView};
use super::files::{self, DiskOutput, FileKind};
use super::mirror::Mirror;
use super::outbox::CommandEnd;
use super::profile::PictureCodec;
use super::resources::{AfterCommand, AfterDisk, PeerComponent, PeerResources, Signal, or_panicked};
use super::transfers::Transfers;
use crate::component::{Context, Reply};
use crate::service::sharing::error::{Refusal, SharingError, require};
use crate::service::sharing::identity::PictureId;
use crate::service::sharing::records::Picture;
use crate::service::sharing::sealed_file;
use crate::service::sharing::secret::Secret;
use crate::service::sharing::wire::{Action, Reservation};
use std::collections::BTreeMap;
use std::io;

/// Maximum number of looks in progress.
const VIEWINGS_MAX: usize = 16;
/// With this number of bytes in kept views, no further view is counted.
const KEPT_BYTES_MAX: usize = 256 << 20;

enum ViewStage {
    Fetching,
    Verifying(FileKind),
    Reserving(Vec<u8>),
    /// The owner needs no reservation.
    Decrypting(Option<Box<Reservation>>),
    Peeked(OpenPicture),
    Opening(OpenPicture),
    Opened(OpenPicture),
}

/// The result for which a viewing has waited.
pub(super) enum ViewInput {
    Read(io::Result<DiskOutput>),
    Verified(Option<Vec<u8>>),
    Answered(CommandEnd),
    Decrypted(Result<Vec<u8>, SharingError>),
}

struct Viewing {
    picture: Picture,
    mode: LookMode,
    handover: Handover,
    /// `None` after the caller's deadline.
    caller: Option<Reply<Look>>,
    stage: ViewStage,
}

#[derive(Default)]
pub(super) struct Viewings(BTreeMap<PictureId, Viewing>);

impl Viewings {
    pub(super) fn pictures(&self) -> impl Iterator<Item = PictureId> {
        self.0.keys().copied()
    }

    /// Returns the pictures whose counted view waits for the next look.
    pub(super) fn kept(&self) -> impl Iterator<Item = (PictureId, &OpenPicture)> {
        self.0.iter().filter_map(|(id, viewing)| match &viewing.stage {
            ViewStage::Opened(open) => Some((*id, open)),
            _ => None,
        })
    }

    pub(super) fn begin(&mut self, look: StagedLook, reply: Reply<Look>, mirror: &Mirror) -> Result<(), Refusal> {
        let StagedLook(Look(id, mode), handover) = look;
        if let Some(viewing) = self.0.get_mut(&id) {
            let wants_the_same = (mode == LookMode::Cover) == (viewing.mode == LookMode::Cover);
            require(viewing.caller.is_none() && wants_the_same, Refusal::Busy)?;
            check_saving(mirror, id, mode)?;
            (viewing.caller, viewing.mode, viewing.handover) = (Some(reply), mode, handover);
            return Ok(());
        }
        require(self.0.len() - self.kept().count() < VIEWINGS_MAX, Refusal::Busy)?;
        let picture = check_look(mirror, id, mode)?.clone();
        let is_free = mode == LookMode::Cover || picture.owner == mirror.me();
        let kept_bytes: usize = self.kept().map(|(_, open)| open.bytes.len()).sum();
        require(is_free || kept_bytes < KEPT_BYTES_MAX, Refusal::KeptViews)?;
        self.0.insert(id, Viewing { picture, mode, handover, caller: Some(reply), stage: ViewStage::Fetching });
        Ok(())
    }

    pub(super) fn take(&mut self, TakeView(id, number): TakeView, peer: &PeerResources) -> Result<(), Refusal> {
        check_display(&peer.mirror, id)?;
        let is_kept = |viewing: &Viewing| match &viewing.stage {
            ViewStage::Opened(open) => viewing.caller.is_none() && open.view.is_some_and(|(kept, _)| kept == number),
            _ => false,
        };
        require(self.0.get(&id).is_some_and(is_kept), Refusal::Conflict)?;
        if !planted!(peer.config.mutant, ViewTakenTwice) {
            self.0.remove(&id);
        }
        Ok(())
    }

    /// Continues the viewings that wait for a file or for a caller, and answers callers at their deadline.
    pub(super) fn poll(
        &mut self,
        files: &Transfers,
        peer: &mut PeerResources,
        cx: &mut Context<'_, impl PeerComponent>,
    ) {
        self.0.retain(|_, viewing| {
            let Some(outcome) = viewing.poll(files, peer, cx).transpose() else { return true };
            viewing.answer(outcome, cx);
            false
        });
    }

    pub(super) fn advance(
        &mut self,
        id: PictureId,
        input: ViewInput,
        files: &mut Transfers,
        peer: &mut PeerResources,
        cx: &mut Context<'_, impl PeerComponent>,
    ) {
        let Some(viewing) = self.0.get_mut(&id) else { return };
        match viewing.next_stage(input, files, peer, cx) {
            Ok(stage) => viewing.stage = stage,
            Err(error) => {
                viewing.answer(Err(error), cx);
                self.0.remove(&id);
            }
        }
    }
}

impl Viewing {
    fn answer(&mut self, outcome: Result<OpenPicture, SharingError>, cx: &mut Context<'_, impl PeerComponent>) {
        if let Some(caller) = self.caller.take() {
            caller.send(outcome, cx);
        }
    }

    /// Returns `Ok(None)` while the viewing continues.
    fn poll(
        &mut self,
        files: &Transfers,
        peer: &mut PeerResources,
        cx: &mut Context<'_, impl PeerComponent>,
    ) -> Result<Option<OpenPicture>, SharingError> {
        let id = self.picture.id;
        if self.caller.as_ref().is_some_and(|caller| caller.deadline() <= cx.now()) {
            let error = match self.stage {
                ViewStage::Opening(_) | ViewStage::Opened(_) => SharingError::Unknown,
                ViewStage::Reserving(_) => SharingError::Unreachable,
                _ if peer.cluster.session.is_none() => SharingError::Unreachable,
                _ => SharingError::NotArrived,
            };
            self.answer(Err(error), cx);
        }
        match &self.stage {
            ViewStage::Fetching if self.caller.is_none() => return Err(SharingError::NotArrived),
            ViewStage::Fetching => {
                check_look(&peer.mirror, id, self.mode)?;
                files.check_exists(id, peer)?;
                if let Some(kind) = files.body(id) {
                    peer.disk.start(files::read(&kind.path(id), 0..self.picture.body.size), AfterDisk::Viewing(id), cx);
                    self.stage = ViewStage::Verifying(kind);
                }
            }
            ViewStage::Peeked(open) if self.handover == Handover::Peek => return Ok(Some(open.clone())),
            // A caller that does not peek has taken over this viewing. Start again, so that it never gets an uncounted
            // picture.
            ViewStage::Peeked(_) => self.stage = ViewStage::Fetching,
            ViewStage::Opened(open) if open.view.is_none() => return Ok(Some(open.clone())),
            ViewStage::Opened(open) => {
                check_display(&peer.mirror, id)?;
                if self.handover == Handover::Final
                    && (self.caller.is_some() || planted!(peer.config.mutant, LateViewDropped))
                {
                    return Ok(Some(open.clone()));
                }
                self.answer(Ok(open.clone()), cx);
            }
            _ => {}
        }
        Ok(None)
    }

    fn next_stage(
        &mut self,
        input: ViewInput,
        files: &mut Transfers,
        peer: &mut PeerResources,
        cx: &mut Context<'_, impl PeerComponent>,
    ) -> Result<ViewStage, SharingError> {
        let (id, hash) = (self.picture.id, self.picture.body.hash);
        Ok(match (std::mem::replace(&mut self.stage, ViewStage::Fetching), input) {
            (stage, ViewInput::Read(Ok(DiskOutput { bytes, .. }))) => {
                let verify = move || (blake3::hash(&bytes) == hash).then_some(bytes);
                cx.job(verify, move |_, body| Signal::Verified(id, body.flatten()));
                stage
            }
            (_, ViewInput::Read(Err(error))) if error.kind() != io::ErrorKind::NotFound => {
                return Err(SharingError::Local(format!("cannot read the sealed file: {error}")));
            }
            (ViewStage::Verifying(kind), ViewInput::Read(_) | ViewInput::Verified(None)) => {
                files.discard(id, kind);
                ViewStage::Fetching
            }
            (_, ViewInput::Verified(Some(body))) if self.mode == LookMode::Cover => {
                peer.config.codec.check_header(&body).map_err(SharingError::BadPicture)?;
                ViewStage::Opened(OpenPicture { bytes: body.into(), view: None })
            }
            (_, ViewInput::Verified(Some(body))) if self.picture.owner == peer.mirror.me() => {
                self.decrypt(body, peer.mirror.identity.content_key(id), peer.config.codec, cx);
                ViewStage::Decrypting(None)
            }
            (_, ViewInput::Verified(Some(body))) => {
                self.send(Action::Reserve(id), peer)?;
                ViewStage::Reserving(body)
            }
            (ViewStage::Reserving(body), ViewInput::Answered(outcome)) => {
                let reserved = outcome?.ok_or(Refusal::Malformed)?;
                let key = reserved.grant.content_key(&self.picture, &peer.mirror.identity, &reserved.cluster_share);
                self.decrypt(body, key.ok_or(Refusal::BadSignature)?, peer.config.codec, cx);
                ViewStage::Decrypting(Some(reserved))
            }
            (ViewStage::Decrypting(None), ViewInput::Decrypted(picture)) => {
                ViewStage::Opened(OpenPicture { bytes: picture?.into(), view: None })
            }
            (ViewStage::Decrypting(Some(reserved)), ViewInput::Decrypted(picture)) => {
                let (bytes, terms) = (picture?.into(), &reserved.grant.value.terms);
                require(self.mode != LookMode::Save || terms.may_save, Refusal::SavingForbidden)?;
                if self.handover == Handover::Peek {
                    return Ok(ViewStage::Peeked(OpenPicture { bytes, view: None }));
                }
                self.send(Action::Open { picture: id, ticket: reserved.ticket, version: terms.version }, peer)?;
                #[cfg(feature = "lab")]
                cx.publish(super::ViewOpening(id, true));
                ViewStage::Opening(OpenPicture { bytes, view: Some((reserved.ticket, terms.views)) })
            }
            (ViewStage::Opening(open), ViewInput::Answered(outcome)) => match outcome {
                Err(error) if !planted!(peer.config.mutant, RefusalIgnored) => {
                    #[cfg(feature = "lab")]
                    cx.publish(super::ViewOpening(id, false));
                    return if error == Refusal::Conflict.into() { Ok(ViewStage::Fetching) } else { Err(error) };
                }
                _ => ViewStage::Opened(open),
            },
            (stage, _) => stage,
        })
    }

    /// Queues a command, unless the caller has given up.
    fn send(&self, action: Action, peer: &mut PeerResources) -> Result<(), SharingError> {
        let deadline = self.caller.as_ref().ok_or(SharingError::Unreachable)?.deadline();
        peer.outbox.push(Some(action), deadline, AfterCommand::Viewing(self.picture.id));
        Ok(())
    }

    fn decrypt(
        &self,
        body: Vec<u8>,
        key: Secret,
        codec: &'static dyn PictureCodec,
        cx: &mut Context<'_, impl PeerComponent>,
    ) {
        let (id, has_cover) = (self.picture.id, self.picture.body.has_cover);
        let decrypt = move || {
            let picture = sealed_file::decrypt(if has_cover { codec.reveal(&body)? } else { body }, &key)?;
            // The owner may run another program, so the owner's check of the picture is not enough.
            codec.check_header(&picture).map(|()| picture)
        };
        cx.job(
            move || decrypt().map_err(SharingError::BadPicture),
            move |_, done| Signal::Decrypted(id, or_panicked(done)),
        );
    }
}

/// Checks a look against the mirror. The directory checks again before it counts the view.
fn check_look(mirror: &Mirror, id: PictureId, mode: LookMode) -> Result<&Picture, Refusal> {
    let picture = mirror.records().picture(id)?;
    if mode == LookMode::Cover {
        require(picture.body.has_cover, Refusal::NoCover)?;
    } else if picture.owner != mirror.me() {
        mirror.my_loan(id)?.allows_view()?;
    }
    check_saving(mirror, id, mode).map(|()| picture)
}

/// Checks that a counted view may still be displayed.
fn check_display(mirror: &Mirror, id: PictureId) -> Result<(), Refusal> {
    let loan = mirror.my_loan(id)?;
    if loan.allows_display() { Ok(()) } else { loan.allows_view() }
}

fn check_saving(mirror: &Mirror, id: PictureId, mode: LookMode) -> Result<(), Refusal> {
    let is_forbidden = mirror.my_loan(id).is_ok_and(|loan| !loan.terms().may_save);
    require(mode != LookMode::Save || !is_forbidden, Refusal::SavingForbidden)
}
