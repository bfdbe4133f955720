//! Publishes pictures: encrypt, store the body durably, and only then add the picture to the directory.

use super::calls::Publish;
use super::files::FileKind;
use super::profile::PictureCodec;
use super::resources::{AfterCommand, AfterDisk, PeerComponent, PeerResources, Signal, or_panicked};
use crate::component::{Context, DiskOp, Reply};
use crate::service::sharing::error::{Refusal, SharingError};
use crate::service::sharing::identity::PictureId;
use crate::service::sharing::records::{BodyInfo, CopyState, Label, PICTURE_BYTES_MAX, Picture};
use crate::service::sharing::sealed_file;
use crate::service::sharing::secret::Secret;
use crate::service::sharing::wire::Action;
use std::collections::BTreeMap;

const PUBLICATIONS_MAX: usize = 16;

struct Publication {
    reply: Reply<Publish>,
    label: Label,
    copy: bool,
    body: Option<BodyInfo>,
}

#[derive(Default)]
pub(super) struct Publications(BTreeMap<PictureId, Publication>);

impl Publications {
    pub(super) fn begin(
        &mut self,
        Publish { label, picture, cover, copy }: Publish,
        reply: Reply<Publish>,
        peer: &mut PeerResources,
        cx: &mut Context<'_, impl PeerComponent>,
    ) {
        if self.0.len() == PUBLICATIONS_MAX {
            return reply.send(Err(Refusal::Busy.into()), cx);
        }
        let id = PictureId(peer.config.entropy.bytes());
        let (key, codec, piece_bytes) =
            (peer.mirror.identity.content_key(id), peer.config.codec, peer.config.piece_bytes);
        let work = move || make_body(&picture, cover.as_deref(), &key, codec, piece_bytes);
        cx.job(work, move |_, body| Signal::Encrypted(id, or_panicked(body)));
        self.0.insert(id, Publication { reply, label, copy, body: None });
    }

    pub(super) fn encrypted(
        &mut self,
        id: PictureId,
        (bytes, body): (Vec<u8>, BodyInfo),
        peer: &mut PeerResources,
        cx: &mut Context<'_, impl PeerComponent>,
    ) {
        let Some(publication) = self.0.get_mut(&id) else { return };
        publication.body = Some(body);
        let write = DiskOp::Replace { name: FileKind::Own.path(id), bytes: bytes.into() };
        peer.disk.start(vec![write], AfterDisk::Publishing(id), cx);
    }

    pub(super) fn stored(&mut self, id: PictureId, peer: &mut PeerResources) {
        let Some(Publication { reply, label, copy, body: Some(body) }) = self.0.get(&id) else { return };
        let (owner, device) = (peer.mirror.me(), peer.config.profile.device);
        let label = peer.mirror.titles().encrypt(label, &(id, owner, body), &mut peer.config.entropy);
        let copy = if *copy { CopyState::Uploading } else { CopyState::None };
        let picture = Box::new(Picture { id, owner, device, label, body: *body, copy, published: 0 });
        peer.outbox.push(Some(Action::Publish(picture)), reply.deadline(), AfterCommand::Publishing(id));
    }

    pub(super) fn end(
        &mut self,
        id: PictureId,
        outcome: Result<(), SharingError>,
        cx: &mut Context<'_, impl PeerComponent>,
    ) {
        if let Some(publication) = self.0.remove(&id) {
            publication.reply.send(outcome.map(|()| id), cx);
        }
    }
}

fn make_body(
    picture: &[u8],
    cover: Option<&[u8]>,
    key: &Secret,
    codec: &dyn PictureCodec,
    piece_bytes: u32,
) -> Result<(Vec<u8>, BodyInfo), SharingError> {
    if picture.len() as u64 > PICTURE_BYTES_MAX {
        return Err(SharingError::Invalid(format!("a picture has at most {} MiB", PICTURE_BYTES_MAX >> 20)));
    }
    codec.check_pixels(picture).map_err(SharingError::BadPicture)?;
    let mut bytes = sealed_file::encrypt(picture, key);
    if let Some(cover) = cover {
        bytes = codec.hide(cover, bytes).map_err(SharingError::Invalid)?;
    }
    let (hash, size) = (blake3::hash(&bytes).into(), bytes.len() as u64);
    let body = BodyInfo { hash, size, piece_bytes, has_cover: cover.is_some() };
    if !body.is_valid() {
        return Err(SharingError::Invalid("the cover's file is too large: use a smaller cover".into()));
    }
    Ok((bytes, body))
}
