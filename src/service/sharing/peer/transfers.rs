//! Makes the disk match the mirror. Each picture has at most one task at a time.
//!
//! | if | then |
//! |---|---|
//! | a file is damaged, or its grant or picture has ended | delete the file |
//! | the loan is wrong about whether this device has the file | report the file or its deletion |
//! | a grant is active, and the file is missing | download |
//! | the file has an older grant | write the new grant |
//! | the cluster lacks the copy of an own picture | upload |

use super::catalog::{Transfer, TransferRoute};
use super::connection::{PeerConnection, Topic};
use super::files::{self, DiskOutput, FileKind};
use super::resources::{AfterCommand, AfterDisk, PeerComponent, PeerResources};
use crate::base::time::Time;
use crate::component::{Context, DiskOp, StreamId, StreamInput};
use crate::service::sharing::error::SharingError;
use crate::service::sharing::identity::PictureId;
use crate::service::sharing::records::{BodyInfo, CopyState, Picture};
use crate::service::sharing::sealed_file;
use crate::service::sharing::wire::{Action, PeerRequest, PeerResponse};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

/// Maximum number of tasks. One further task may run for a caller who waits.
const TASKS_MAX: usize = 4;
/// The pause after a failed task. The pause doubles with each failure, up to 32 seconds, or up to 1 second while a
/// caller waits for the picture.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
const LOST: &str =
    "the picture's sealed file is missing or damaged, and the cluster has no copy: withdraw it, and publish it again";

#[derive(Clone, Copy)]
struct StoredFile {
    size: u64,
    /// The version of the grant in the file, if this run has written it.
    grant_version: Option<u32>,
    /// Whether the file is damaged, or belongs to an own picture that was withdrawn or refused.
    is_obsolete: bool,
}

enum TransferTask {
    Delete(FileKind),
    Report,
    Download(Box<Download>),
    WriteGrant(FileKind, u32),
    Upload(BodyInfo),
}

#[derive(Default)]
struct UploadProgress {
    next_piece: u32,
    /// The hash of the pieces before `next_piece`.
    stored: blake3::Hasher,
    /// The hash including the piece that is in flight.
    sent: blake3::Hasher,
}

#[derive(Default)]
pub(super) struct Transfers {
    files: BTreeMap<(PictureId, FileKind), StoredFile>,
    tasks: BTreeMap<PictureId, TransferTask>,
    /// Pictures whose files must be compared with the mirror.
    unchecked: BTreeSet<PictureId>,
    /// The number of failures in a row, and the time of the last failure.
    failed: BTreeMap<PictureId, (u32, Time)>,
    /// How far each upload has come, so that it continues there after a failure.
    uploaded: BTreeMap<PictureId, UploadProgress>,
    /// Pictures for which a caller waits.
    wanted: BTreeSet<PictureId>,
    pub(super) bytes_from_owners: u64,
    pub(super) bytes_from_cluster: u64,
}

impl Transfers {
    pub(super) fn add_file(&mut self, id: PictureId, kind: FileKind, size: u64) {
        self.files.insert((id, kind), StoredFile { size, grant_version: None, is_obsolete: false });
        self.unchecked.insert(id);
    }

    pub(super) fn discard(&mut self, id: PictureId, kind: FileKind) {
        if let Some(file) = self.files.get_mut(&(id, kind)) {
            file.is_obsolete = true;
            self.unchecked.insert(id);
        }
    }

    /// Returns the place of a picture's complete body.
    pub(super) fn body(&self, id: PictureId) -> Option<FileKind> {
        self.files_of(id).find(|(kind, file)| *kind != FileKind::Partial && !file.is_obsolete).map(|(kind, _)| kind)
    }

    /// Refuses an own picture whose only body was on this device, and is gone.
    pub(super) fn check_exists(&self, id: PictureId, peer: &PeerResources) -> Result<(), SharingError> {
        let is_only_here = |it: &&Picture| {
            (it.owner, it.device) == (peer.mirror.me(), peer.config.profile.device) && it.copy != CopyState::Stored
        };
        let is_lost: bool = peer.mirror.is_confirmed
            && self.body(id).is_none()
            && peer.mirror.records().picture(id).ok().filter(is_only_here).is_some();
        if is_lost { Err(SharingError::Local(LOST.into())) } else { Ok(()) }
    }

    fn files_of(&self, id: PictureId) -> impl Iterator<Item = (FileKind, StoredFile)> {
        self.files.range((id, FileKind::Own)..=(id, FileKind::Partial)).map(|((_, kind), file)| (*kind, *file))
    }

    /// Returns the sizes of the files in the folder `borrowed`.
    pub(super) fn borrowed(&self) -> impl Iterator<Item = u64> {
        self.files.iter().filter(|((_, kind), _)| *kind != FileKind::Own).map(|(_, file)| file.size)
    }

    pub(super) fn progress(&self) -> Vec<Transfer> {
        let progress = |(id, task): (&PictureId, &TransferTask)| match task {
            TransferTask::Download(download) => Some(download.progress()),
            TransferTask::Upload(body) => {
                let done = body.piece(self.uploaded.get(id)?.next_piece).start;
                Some(Transfer { picture: *id, route: TransferRoute::ToCluster, done, size: body.size })
            }
            _ => None,
        };
        self.tasks.iter().filter_map(progress).collect()
    }

    /// Handles changed records of a picture.
    pub(super) fn changed(&mut self, id: PictureId, is_withdrawn: bool, peer: &PeerResources) {
        // Delete an own body only after an explicit withdrawal. A body without a record may belong to a publication in
        // flight, or be all that is left after the directory was restored.
        if is_withdrawn && peer.mirror.records().picture(id).is_err() {
            self.discard(id, FileKind::Own);
        }
        self.failed.remove(&id);
        self.unchecked.insert(id);
    }

    /// Schedules failed tasks again, and switches downloads away from owners that do not answer.
    pub(super) fn tick(&mut self, peer: &mut PeerResources, cx: &mut Context<'_, impl PeerComponent>) {
        for (id, (failures, at)) in &self.failed {
            let doublings = (failures - 1).min(if self.wanted.contains(id) { 2 } else { 7 });
            if *at + RETRY_PAUSE * (1 << doublings) <= cx.now() {
                self.unchecked.insert(*id);
            }
        }
        while let Some(id) = self.find_download(|download| download.is_owner_silent(cx.now())) {
            self.response(id, PeerResponse::Unavailable, peer, cx);
        }
    }

    /// Starts the tasks that are needed and have room. `wanted` are the pictures for which a caller waits.
    pub(super) fn start_tasks(
        &mut self,
        wanted: BTreeSet<PictureId>,
        peer: &mut PeerResources,
        cx: &mut Context<'_, impl PeerComponent>,
    ) {
        self.unchecked.extend(wanted.symmetric_difference(&self.wanted));
        self.wanted = wanted;
        // Do nothing until the directory has confirmed the mirror: a stale one could delete a file that has a new
        // grant.
        while peer.mirror.is_confirmed && self.tasks.len() <= TASKS_MAX {
            let urgent = self.wanted.iter().find(|id| self.unchecked.contains(id));
            let Some(&id) = urgent.or(self.unchecked.first().filter(|_| self.tasks.len() < TASKS_MAX)) else { return };
            self.unchecked.remove(&id);
            if !self.tasks.contains_key(&id) {
                match self.start_task(id, peer, cx) {
                    Some(task) => _ = self.tasks.insert(id, task),
                    None => _ = (self.failed.remove(&id), self.uploaded.remove(&id)),
                }
            }
        }
    }

    fn start_task(
        &mut self,
        id: PictureId,
        peer: &mut PeerResources,
        cx: &mut Context<'_, impl PeerComponent>,
    ) -> Option<TransferTask> {
        let picture = peer.mirror.records().picture_to_fetch(peer.mirror.me(), id).ok();
        let loan = peer.mirror.my_loan(id).ok();
        let (is_granted, is_wanted) = (loan.is_some_and(|loan| loan.allows_view().is_ok()), self.wanted.contains(&id));
        let is_needed = picture.is_some() && (is_granted || is_wanted);

        let unneeded = self.files_of(id).find(|(kind, file)| file.is_obsolete || *kind != FileKind::Own && !is_needed);
        if let Some((kind, _)) = unneeded {
            self.discard(id, kind);
            let delete = vec![DiskOp::Remove { name: kind.path(id) }, DiskOp::SyncDir { name: kind.folder().into() }];
            peer.disk.start(delete, AfterDisk::Transfer(id), cx);
            return Some(TransferTask::Delete(kind));
        }

        let (device, body) = (peer.config.profile.device, self.body(id));
        let has_room = |size: u64| is_wanted || self.borrowed().sum::<u64>() + size <= peer.config.prefetch_bytes_max;
        let download = picture.filter(|picture| is_needed && body.is_none() && has_room(picture.body.size));
        // The report comes before the download, so that the owner knows of each device that may have the file.
        let has_file = download.is_some() || self.files_of(id).next().is_some();
        if has_file == is_granted && loan.is_some_and(|loan| loan.needs_report(device, has_file)) {
            return Some(report(id, Action::ReportFile { picture: id, device, has_file }, peer, cx.now()));
        }
        if let Some(picture) = download.cloned() {
            self.add_file(id, FileKind::Partial, picture.body.size);
            return Some(TransferTask::Download(Box::new(Download::start(picture, peer, cx))));
        }

        let (picture, kind) = (picture?, body?);
        if let Some(loan) = loan.filter(|loan| self.files[&(id, kind)].grant_version != Some(loan.terms().version)) {
            let (name, bytes) = (kind.path(id), sealed_file::trailer(&loan.grant));
            let cut = DiskOp::Allocate { name: name.clone(), bytes: picture.body.size + bytes.len() as u64 };
            let write = DiskOp::WriteAt { name, offset: picture.body.size, bytes: bytes.into() };
            peer.disk.start(vec![write, cut], AfterDisk::Transfer(id), cx);
            return Some(TransferTask::WriteGrant(kind, loan.terms().version));
        }
        if kind != FileKind::Own || picture.copy != CopyState::Uploading {
            return None;
        }
        let piece = picture.body.piece(self.uploaded.entry(id).or_default().next_piece);
        if piece.is_empty() {
            return Some(report(id, Action::CopyStored(id), peer, cx.now()));
        }
        peer.disk.start(files::read(&kind.path(id), piece), AfterDisk::Transfer(id), cx);
        Some(TransferTask::Upload(picture.body))
    }

    pub(super) fn disk_done(
        &mut self,
        id: PictureId,
        result: io::Result<DiskOutput>,
        peer: &mut PeerResources,
        cx: &mut Context<'_, impl PeerComponent>,
    ) {
        match (self.tasks.get_mut(&id), result) {
            (Some(TransferTask::Download(download)), result) => {
                let step = download.disk_done(result, peer, cx);
                self.downloaded(id, step, cx);
            }
            (Some(TransferTask::Upload(body)), Ok(read)) => {
                let upload: &mut UploadProgress = self.uploaded.entry(id).or_default();
                upload.sent.clone_from(&upload.stored);
                upload.sent.update(&read.bytes);
                let piece = body.piece(upload.next_piece);
                let is_cut: bool = read.bytes.len() as u64 != piece.end - piece.start;
                if is_cut || piece.end == body.size && upload.sent.finalize() != body.hash {
                    log::error!(target: "nodewright::sharing", "{id}: {LOST}");
                    self.uploaded.remove(&id);
                    self.discard(id, FileKind::Own);
                    return self.end_task(id, true, cx.now());
                }
                let write = PeerRequest::WritePiece(id, upload.next_piece, read.bytes.into());
                if !peer.cluster.send(Topic::Piece(id), &write, cx) {
                    self.end_task(id, false, cx.now());
                }
            }
            // The folder is missing if no download has written a byte.
            (Some(TransferTask::Delete(kind)), result)
                if result.as_ref().err().is_none_or(|error| error.kind() == io::ErrorKind::NotFound) =>
            {
                self.files.remove(&(id, *kind));
                self.end_task(id, true, cx.now());
            }
            (Some(TransferTask::WriteGrant(kind, version)), Ok(_)) => {
                self.files.entry((id, *kind)).and_modify(|file| file.grant_version = Some(*version));
                self.end_task(id, true, cx.now());
            }
            _ => self.end_task(id, false, cx.now()),
        }
    }

    /// Handles a response about a piece, from the cluster or from the owner.
    pub(super) fn response(
        &mut self,
        id: PictureId,
        response: PeerResponse,
        peer: &mut PeerResources,
        cx: &mut Context<'_, impl PeerComponent>,
    ) {
        let Some(TransferTask::Download(download)) = self.tasks.get_mut(&id) else {
            let is_stored = matches!(response, PeerResponse::Stored);
            if let Some(upload) = self.uploaded.get_mut(&id).filter(|_| is_stored) {
                upload.next_piece += 1;
                upload.stored.clone_from(&upload.sent);
            }
            return self.end_task(id, is_stored, cx.now());
        };
        match (&response, download.progress().route) {
            (PeerResponse::Piece(bytes), TransferRoute::FromOwner) => self.bytes_from_owners += bytes.len() as u64,
            (PeerResponse::Piece(bytes), _) => self.bytes_from_cluster += bytes.len() as u64,
            _ => {}
        }
        let step = download.response(response, peer, cx);
        self.downloaded(id, step, cx);
    }

    /// Handles an input of a connection to an owner.
    pub(super) fn stream(
        &mut self,
        stream: StreamId,
        input: StreamInput,
        peer: &mut PeerResources,
        cx: &mut Context<'_, impl PeerComponent>,
    ) {
        if let Some(id) = self.find_download(|download| download.owns(stream))
            && let Some(TransferTask::Download(download)) = self.tasks.get_mut(&id)
            && let Some(response) = download.receive(input, cx)
        {
            self.response(id, response, peer, cx);
        }
    }

    fn find_download(&self, matches: impl Fn(&Download) -> bool) -> Option<PictureId> {
        let is_match = |task: &TransferTask| matches!(task, TransferTask::Download(download) if matches(download));
        self.tasks.iter().find(|(_, task)| is_match(task)).map(|(id, _)| *id)
    }

    fn downloaded(&mut self, id: PictureId, step: DownloadStep, cx: &mut Context<'_, impl PeerComponent>) {
        let Some(outcome) = step else { return };
        if let Some(TransferTask::Download(download)) = self.tasks.remove(&id) {
            download.close(cx);
        }
        if let Ok(kind) = outcome
            && let Some(partial) = self.files.remove(&(id, FileKind::Partial))
        {
            self.add_file(id, kind, partial.size);
        }
        self.end_task(id, outcome.is_ok(), cx.now());
    }

    pub(super) fn end_task(&mut self, id: PictureId, has_succeeded: bool, now: Time) {
        self.tasks.remove(&id);
        let failures = self.failed.remove(&id).map_or(0, |(failures, _)| failures);
        if has_succeeded {
            self.unchecked.insert(id);
        } else {
            self.unchecked.remove(&id);
            self.failed.insert(id, (failures.saturating_add(1), now));
        }
    }
}

fn report(id: PictureId, action: Action, peer: &mut PeerResources, now: Time) -> TransferTask {
    peer.outbox.push(Some(action), now + REPORT_TIMEOUT, AfterCommand::Transfer(id));
    TransferTask::Report
}

/// Time limit for one piece from the owner. An owner who sends single bytes must not block other downloads.
const PIECE_TIMEOUT: Duration = Duration::from_secs(60);
/// The time limit if the owner is the only source. It lets a piece of 1 MiB arrive at 10 kbit/s.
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
type DownloadStep = Option<Result<FileKind, ()>>;

/// Fetches the body of one picture, piece by piece.
///
/// The sources are, in this order: the partial file of an earlier attempt, the owner's peer, and the cluster's copy.
/// When a source fails, the next one continues with the same piece. The file gets its final name after its hash is
/// checked.
struct Download {
    picture: Picture,
    source: PieceSource,
    waits_for: DownloadWait,
    next_piece: u32,
    /// The first piece that the current source has delivered.
    first_piece: u32,
    hasher: blake3::Hasher,
}

impl Download {
    fn start(picture: Picture, peer: &mut PeerResources, cx: &mut Context<'_, impl PeerComponent>) -> Self {
        let (source, waits_for, hasher) = (PieceSource::PartialFile, DownloadWait::Read, blake3::Hasher::new());
        let download = Download { picture, source, waits_for, next_piece: 0, first_piece: 0, hasher };
        download.read_partial_file(peer, cx);
        download
    }

    fn progress(&self) -> Transfer {
        let Picture { id: picture, body, .. } = self.picture;
        let from_cluster = matches!(self.source, PieceSource::Cluster);
        let route = if from_cluster { TransferRoute::FromCluster } else { TransferRoute::FromOwner };
        Transfer { picture, route, done: body.piece(self.next_piece).start, size: body.size }
    }

    fn owns(&self, stream: StreamId) -> bool {
        matches!(&self.source, PieceSource::Owner(connection) if connection.stream() == stream)
    }

    fn is_owner_silent(&self, now: Time) -> bool {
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
    fn receive(&mut self, input: StreamInput, cx: &mut Context<'_, impl PeerComponent>) -> Option<PeerResponse> {
        let PieceSource::Owner(connection) = &mut self.source else { return None };
        match (connection.handle(input, cx), self.waits_for) {
            (Ok(mut responses), DownloadWait::Welcome(_) | DownloadWait::Piece(_)) => {
                responses.pop().map(|(_, response)| response)
            }
            (Ok(responses), _) if responses.is_empty() => None,
            (Err(_), DownloadWait::Welcome(_) | DownloadWait::Piece(_)) => Some(PeerResponse::Unavailable),
            _ => {
                // The connection has failed during a disk operation. When that ends, the download continues with the
                // next source.
                self.switch_to(PieceSource::Cluster, cx);
                None
            }
        }
    }

    fn response(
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

    fn disk_done(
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

    fn close(mut self, cx: &mut Context<'_, impl PeerComponent>) {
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
        // The hash is wrong, and any piece may be the cause, so start again at the first piece. Move to the next source
        // only if the current one has delivered all pieces.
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
