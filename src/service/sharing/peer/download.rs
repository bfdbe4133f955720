//! Fetches the body of one picture, piece by piece.
//!
//! The sources are, in this order: the partial file of an earlier attempt, the owner's peer, and the cluster's copy. When a
//! source fails, the next source continues with the same piece. The file gets its final name after its hash is checked.

use super::catalog::{Transfer, TransferRoute};
use super::cluster::Topic;
use super::connection::PeerConnection;
use super::files::{self, DiskOutput, FileKind};
use super::steps::{AfterDisk, PeerComponent, PeerResources};
use crate::base::time::Time;
use crate::component::{Context, DiskOp, StreamId, StreamInput};
use crate::service::sharing::records::{CopyState, Picture};
use crate::service::sharing::wire::{PeerRequest, PeerResponse};
use std::io;
use std::time::Duration;

/// Time limit for one piece from the owner. An owner who sends single bytes must not block other downloads.
const PIECE_TIMEOUT: Duration = Duration::from_secs(60);
/// The same if the owner is the only source. A piece of 1 MiB then arrives at 10 kbit/s.
const ONLY_SOURCE_TIMEOUT: Duration = Duration::from_secs(900);

enum PieceSource {
    PartialFile,
    Owner(Box<PeerConnection>),
    Cluster,
}

/// The result for which a download waits.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DownloadWait {
    Read,
    /// The owner's answer to the `Hello`, since this time.
    Welcome(Time),
    /// A piece, since this time.
    Piece(Time),
    Write,
    Rename,
}

/// `None` while the download continues. Then the place of the complete file, or an error.
pub(super) type DownloadStep = Option<Result<FileKind, ()>>;

pub(super) struct Download {
    picture: Picture,
    source: PieceSource,
    waits_for: DownloadWait,
    next_piece: u32,
    /// The first piece that the current source has delivered.
    first_piece: u32,
    hasher: blake3::Hasher,
}

impl Download {
    pub(super) fn start(picture: Picture, peer: &mut PeerResources, cx: &mut Context<'_, impl PeerComponent>) -> Self {
        let (source, waits_for, hasher) = (PieceSource::PartialFile, DownloadWait::Read, blake3::Hasher::new());
        let download = Download { picture, source, waits_for, next_piece: 0, first_piece: 0, hasher };
        download.read_partial_file(peer, cx);
        download
    }

    pub(super) fn progress(&self) -> Transfer {
        let Picture { id: picture, body, .. } = self.picture;
        let from_cluster = matches!(self.source, PieceSource::Cluster);
        let route = if from_cluster { TransferRoute::FromCluster } else { TransferRoute::FromOwner };
        Transfer { picture, route, done: body.piece(self.next_piece).start, size: body.size }
    }

    pub(super) fn owns(&self, stream: StreamId) -> bool {
        matches!(&self.source, PieceSource::Owner(connection) if connection.stream() == stream)
    }

    pub(super) fn is_owner_silent(&self, now: Time) -> bool {
        let (PieceSource::Owner(owner), DownloadWait::Welcome(since) | DownloadWait::Piece(since)) =
            (&self.source, self.waits_for)
        else {
            return false;
        };
        let timeout: Duration =
            if self.picture.copy == CopyState::Stored { PIECE_TIMEOUT } else { ONLY_SOURCE_TIMEOUT };
        owner.is_dead(now) || now.since(since) > timeout
    }

    /// Handles an input from the owner's connection, and returns the response in it.
    pub(super) fn receive(
        &mut self,
        input: StreamInput,
        cx: &mut Context<'_, impl PeerComponent>,
    ) -> Option<PeerResponse> {
        let PieceSource::Owner(connection) = &mut self.source else { return None };
        match (connection.handle(input, cx), self.waits_for) {
            (Ok(mut responses), DownloadWait::Welcome(_) | DownloadWait::Piece(_)) => {
                responses.pop().map(|(_, response)| response)
            }
            (Ok(responses), _) if responses.is_empty() => None,
            (Err(_), DownloadWait::Welcome(_) | DownloadWait::Piece(_)) => Some(PeerResponse::Unavailable),
            _ => {
                // The disk is busy. Its result will continue with the next source.
                self.switch_to(PieceSource::Cluster, cx);
                None
            }
        }
    }

    pub(super) fn response(
        &mut self,
        response: PeerResponse,
        peer: &mut PeerResources,
        cx: &mut Context<'_, impl PeerComponent>,
    ) -> DownloadStep {
        let offset = self.picture.body.piece(self.next_piece).start;
        match response {
            PeerResponse::Welcome(_) if matches!(self.waits_for, DownloadWait::Welcome(_)) => {
                self.request_piece(peer, cx)
            }
            PeerResponse::Piece(bytes) if self.accept(&bytes) => {
                self.waits_for = DownloadWait::Write;
                self.run(vec![DiskOp::WriteAt { name: self.partial_file(), offset, bytes }], peer, cx);
                None
            }
            _ => self.next_source(peer, cx),
        }
    }

    pub(super) fn disk_done(
        &mut self,
        result: io::Result<DiskOutput>,
        peer: &mut PeerResources,
        cx: &mut Context<'_, impl PeerComponent>,
    ) -> DownloadStep {
        match (self.waits_for, result) {
            (DownloadWait::Read, Ok(read)) if self.accept(&read.bytes) => self.advance(peer, cx),
            (DownloadWait::Read, _) => self.next_source(peer, cx),
            (DownloadWait::Rename, Ok(_)) => Some(Ok(self.final_kind())),
            (_, Ok(_)) => self.advance(peer, cx),
            (_, Err(error)) => {
                log::warn!(target: "nodewright::sharing", "cannot write {}: {error}", self.partial_file());
                Some(Err(()))
            }
        }
    }

    pub(super) fn close(mut self, cx: &mut Context<'_, impl PeerComponent>) {
        self.switch_to(PieceSource::PartialFile, cx);
    }

    /// Takes `bytes` as the next piece if the length is right.
    fn accept(&mut self, bytes: &[u8]) -> bool {
        let piece = self.picture.body.piece(self.next_piece);
        let fits = bytes.len() as u64 == piece.end - piece.start;
        if fits {
            self.hasher.update(bytes);
            self.next_piece += 1;
        }
        fits
    }

    fn advance(&mut self, peer: &mut PeerResources, cx: &mut Context<'_, impl PeerComponent>) -> DownloadStep {
        if self.next_piece < self.picture.body.pieces() {
            return self.request_piece(peer, cx);
        }
        if self.hasher.finalize() == self.picture.body.hash {
            let (from, to) = (self.partial_file(), self.final_kind().path(self.picture.id));
            self.waits_for = DownloadWait::Rename;
            self.run(vec![DiskOp::Sync { name: from.clone() }, DiskOp::Rename { from, to }], peer, cx);
            return None;
        }
        // Any piece may be wrong. The current source is to blame only if it has delivered all pieces.
        let is_to_blame = self.first_piece == 0;
        (self.next_piece, self.first_piece, self.hasher) = (0, 0, blake3::Hasher::new());
        if is_to_blame { self.next_source(peer, cx) } else { self.request_piece(peer, cx) }
    }

    fn request_piece(&mut self, peer: &mut PeerResources, cx: &mut Context<'_, impl PeerComponent>) -> DownloadStep {
        let (id, request) = (self.picture.id, PeerRequest::ReadPiece(self.picture.id, self.next_piece));
        let has_copy = peer.mirror.records().picture(id).is_ok_and(|picture| picture.copy == CopyState::Stored);
        match &mut self.source {
            PieceSource::PartialFile => {
                self.read_partial_file(peer, cx);
                return None;
            }
            PieceSource::Owner(connection) => _ = connection.send(&request, cx),
            PieceSource::Cluster if has_copy && peer.cluster.send(Topic::Piece(id), &request, cx) => {}
            PieceSource::Cluster => return Some(Err(())),
        }
        self.waits_for = DownloadWait::Piece(cx.now());
        None
    }

    fn next_source(&mut self, peer: &mut PeerResources, cx: &mut Context<'_, impl PeerComponent>) -> DownloadStep {
        match self.source {
            PieceSource::Cluster => return Some(Err(())),
            PieceSource::Owner(_) => {}
            PieceSource::PartialFile => {
                if let Ok(owner) = peer.mirror.records().member(self.picture.owner)
                    && let Some((_, address)) = owner.devices.iter().find(|(device, _)| *device == self.picture.device)
                {
                    self.switch_to(PieceSource::Owner(Box::new(peer.dialer.dial(address, owner.keys.link, cx))), cx);
                    self.waits_for = DownloadWait::Welcome(cx.now());
                    return None;
                }
            }
        }
        self.switch_to(PieceSource::Cluster, cx);
        self.request_piece(peer, cx)
    }

    fn switch_to(&mut self, source: PieceSource, cx: &mut Context<'_, impl PeerComponent>) {
        self.first_piece = self.next_piece;
        if let PieceSource::Owner(connection) = std::mem::replace(&mut self.source, source) {
            connection.close(cx);
        }
    }

    fn read_partial_file(&self, peer: &mut PeerResources, cx: &mut Context<'_, impl PeerComponent>) {
        self.run(files::read(&self.partial_file(), self.picture.body.piece(self.next_piece)), peer, cx);
    }

    fn run(&self, operations: Vec<DiskOp>, peer: &mut PeerResources, cx: &mut Context<'_, impl PeerComponent>) {
        peer.disk.start(operations, AfterDisk::Transfer(self.picture.id), cx);
    }

    fn partial_file(&self) -> String {
        FileKind::Partial.path(self.picture.id)
    }

    fn final_kind(&self) -> FileKind {
        if self.picture.body.has_cover { FileKind::BorrowedCover } else { FileKind::Borrowed }
    }
}
