//! The handle of a running peer.

use super::folder_report::FolderReport;
use super::images;
use super::options::PublishOptions;
use super::profile_folder::ProfileFolder;
use crate::base::time::Time;
use crate::node::Running;
use crate::service::sharing::error::{Refusal, SharingError};
use crate::service::sharing::identity::{PersonId, PictureId};
use crate::service::sharing::invitation::Invitation;
use crate::service::sharing::metadata::{are_alike, is_bare};
use crate::service::sharing::peer::{
    AwaitChange, AwaitTransfer, Catalog, GrantOptions, GrantStart, Handover, Invite, KeyTrust, Look, LookMode,
    OpenPicture, PeerOperation, PeerStatus, PictureInfo, Profile, Publish, ReadCatalog, ReadGrantStart, ReadPeerStatus,
    StagedLook,
};
use crate::service::sharing::records::{Label, PICTURE_BYTES_MAX};
use crate::service::sharing::secret::encode;
use crate::service::sharing::titles::printable;
use crate::service::stego::converter::Converter;
#[cfg(feature = "pages")]
use crate::web::pages::PageServer;
use bytes::Bytes;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The pause between two attempts of a refresh.
const REFRESH_PAUSE: Duration = Duration::from_millis(50);

/// Everything that runs for one profile.
#[derive(Debug)]
pub(super) struct PeerNodes {
    pub(super) node: Running,
    pub(super) cluster: Option<Running>,
    pub(super) folder: ProfileFolder,
    pub(super) profile: Profile,
    pub(super) watched_folder: FolderReport,
    pub(super) converter: Converter,
    pub(super) copy: bool,
    pub(super) keep_metadata: bool,
}

/// One device of a person in a circle. Clones belong to the same peer, which runs until [`Peer::stop`].
///
/// [`catalog`](Peer::catalog) and [`status`](Peer::status) answer from memory. The other operations block until a majority
/// of the cluster has answered, or until the [timeout](Peer::timeout). Each error says whether its operation took effect.
///
/// ```no_run
/// use nodewright::sharing::{Peer, PeerOptions};
/// use std::time::Duration;
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let owner = Peer::start("profiles/owner")?; // without an invitation: runs a cluster of one node
/// let invitation = owner.invite(1, Duration::from_secs(3600))?;
/// let viewer = Peer::start(PeerOptions::from("profiles/viewer").invitation(invitation))?;
///
/// let picture = owner.publish(std::fs::read("harbour.jpg")?, "Harbour")?;
/// owner.grant(picture, viewer.id(), 1)?;
/// println!("{} bytes", viewer.look(picture)?.bytes.len());
/// assert!(viewer.look(picture).is_err());
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Peer {
    nodes: Arc<PeerNodes>,
    #[cfg(feature = "pages")]
    page: Arc<std::sync::Mutex<Option<PageServer>>>,
    id: PersonId,
    timeout: Duration,
    /// The caller in another process, and the time at which its command began.
    caller: Option<(Arc<dyn RemoteCaller>, Time)>,
}

/// A caller in another process, such as the CLI, on whose behalf a handle works.
pub(crate) trait RemoteCaller: std::fmt::Debug + Send + Sync {
    /// Returns `false` if the caller has given up.
    fn is_waiting(&self) -> bool;
}

impl Peer {
    pub(super) fn new(nodes: PeerNodes, timeout: Duration) -> Self {
        Peer {
            id: nodes.profile.identity().id(),
            nodes: Arc::new(nodes),
            #[cfg(feature = "pages")]
            page: Arc::default(),
            timeout,
            caller: None,
        }
    }

    #[cfg(feature = "pages")]
    pub(super) fn page(&self) -> std::sync::MutexGuard<'_, Option<PageServer>> {
        self.page.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Returns a handle whose operations have this time limit.
    #[must_use]
    pub fn timeout(&self, timeout: Duration) -> Self {
        Peer { timeout, ..self.clone() }
    }

    /// Returns a handle that begins no operation after `caller` has given up.
    #[cfg(all(feature = "cli", feature = "cloud"))]
    pub(crate) fn for_caller(self, caller: Arc<dyn RemoteCaller>) -> Self {
        Peer { caller: Some((caller, self.nodes.node.handle().now())), ..self }
    }

    /// Returns the id of the peer's person.
    pub fn id(&self) -> PersonId {
        self.id
    }

    /// Returns the address on which the peer serves its pictures.
    pub fn local_addr(&self) -> Option<SocketAddr> {
        self.nodes.node.local_addr()
    }

    /// Returns people, pictures, requests and grants. [`PeerStatus::as_of`] says how old the lists are.
    pub fn catalog(&self) -> Result<Arc<Catalog>, SharingError> {
        self.nodes.node.call(ReadCatalog, self.timeout)
    }

    /// Returns the state of the connection, of the transfers and of the watched folder.
    pub fn status(&self) -> Result<PeerStatus, SharingError> {
        let status = self.nodes.node.call(ReadPeerStatus, self.timeout)?;
        Ok(PeerStatus { folder: self.nodes.watched_folder.status(), ..status })
    }

    /// Blocks until the catalog differs from `seen`, or until the timeout. Returns the current catalog in both cases.
    pub fn wait_for_change(&self, seen: &Catalog) -> Result<Arc<Catalog>, SharingError> {
        self.nodes.node.call(AwaitChange(seen.version), self.timeout)?;
        self.catalog()
    }

    /// Blocks until the catalog has all changes that anybody completed before this call. The catalog also follows the
    /// directory without this call, a few milliseconds later.
    pub fn refresh(&self) -> Result<(), SharingError> {
        let begin = Instant::now();
        loop {
            let left = || self.timeout.saturating_sub(begin.elapsed());
            match self.nodes.node.call(PeerOperation::Refresh, left()) {
                // An attempt can end as `Unreachable` before the timeout is over, so retry while time is left.
                Err(SharingError::Unreachable) if left() > REFRESH_PAUSE => std::thread::sleep(REFRESH_PAUSE),
                Err(SharingError::Unknown) => return Err(SharingError::Unreachable), // a refresh changes nothing
                outcome => return outcome,
            }
        }
    }

    /// Publishes an image file of at most 64 MiB and 200 megapixels: PNG, JPEG, WebP, GIF, BMP or TIFF. HEIC and AVIF need
    /// `heif-convert`, and reach the viewers as JPEG. Of several images in one file, the picture is the
    /// primary image or the first page. A file that lacks pixels is refused.
    ///
    /// Viewers get the pixels, the orientation and the colour profile, but no other metadata; see
    /// [`PublishOptions::keep_metadata`]. They never get the colours below fully transparent pixels, which would show
    /// what was erased. The peer uploads the cluster's copy in the background; see
    /// [`Peer::wait_for_transfer`].
    pub fn publish(
        &self,
        picture: impl Into<Bytes>,
        options: impl Into<PublishOptions>,
    ) -> Result<PictureId, SharingError> {
        let options = options.into();
        self.publish_prepared(self.prepare(picture.into(), &options)?, options)
    }

    /// Publishes a picture, unless an own picture has the same title and content. So the call is safe to repeat. Also
    /// returns whether the picture is new.
    #[cfg(feature = "pages")]
    pub(crate) fn publish_once(&self, file: Bytes, options: PublishOptions) -> Result<(PictureId, bool), SharingError> {
        let (title, has_cover) = (printable(&options.title), options.cover.is_some());
        // An earlier attempt with an unknown outcome may be missing in the catalog.
        self.refresh()?;
        self.publish_unless_equal(file, options, |it| it.title == title && it.has_cover == has_cover)
    }

    /// Publishes a picture, unless viewers would get the same bytes as from an own picture that `may_be_equal` selects.
    /// Also returns whether the picture is new.
    pub(super) fn publish_unless_equal(
        &self,
        file: Bytes,
        options: PublishOptions,
        may_be_equal: impl Fn(&PictureInfo) -> bool,
    ) -> Result<(PictureId, bool), SharingError> {
        let (picture, catalog) = (self.prepare(file, &options)?, self.catalog()?);
        let keeps_metadata = options.keep_metadata.unwrap_or(self.nodes.keep_metadata);
        for earlier in catalog.pictures.iter().filter(|it| it.owner == self.id && may_be_equal(it)) {
            // The earlier picture may have kept metadata that this one must not show.
            let is_same =
                |bytes: &[u8]| bytes == picture || !keeps_metadata && are_alike(bytes, &picture) && is_bare(bytes);
            if shows(|| self.look(earlier.id), is_same, self.timeout)? {
                return Ok((earlier.id, false));
            }
        }
        self.publish_prepared(picture, options).map(|id| (id, true))
    }

    fn prepare(&self, file: Bytes, options: &PublishOptions) -> Result<Bytes, SharingError> {
        if file.len() as u64 > PICTURE_BYTES_MAX {
            return Err(SharingError::Invalid(format!("a picture has at most {} MiB", PICTURE_BYTES_MAX >> 20)));
        }
        let keeps_metadata = options.keep_metadata.unwrap_or(self.nodes.keep_metadata);
        let prepare = AssertUnwindSafe(|| images::for_viewers(file, keeps_metadata, &self.nodes.converter));
        catch_unwind(prepare).unwrap_or_else(|_| Err(SharingError::BadPicture("the decoder has failed".into())))
    }

    fn publish_prepared(&self, picture: Bytes, options: PublishOptions) -> Result<PictureId, SharingError> {
        let PublishOptions { title, cover, copy, source, .. } = options;
        let (label, copy) = (Label { title: printable(&title), source }, copy.unwrap_or(self.nodes.copy));
        if label.title.is_empty() {
            return Err(SharingError::Invalid("a picture needs a title".into()));
        }
        let cover = cover.map(|cover| images::readable_cover(cover, &self.nodes.converter)).transpose()?;
        // Decoding and encrypting get one second for each MiB.
        let bytes = picture.len() + cover.as_ref().map_or(0, Bytes::len);
        let timeout = self.timeout.saturating_add(Duration::from_secs(bytes as u64 >> 20));
        let publish = || Publish { label: label.clone(), picture: picture.clone(), cover: cover.clone(), copy };
        self.with_fresh_catalog(|| self.nodes.node.call(publish(), timeout))
    }

    /// Removes an own picture from the directory. All its grants end, and all its sealed files are deleted.
    pub fn withdraw(&self, picture: PictureId) -> Result<(), SharingError> {
        let source = self.catalog()?.picture(picture).and_then(|info| info.source);
        if source.is_some_and(|source| self.nodes.watched_folder.has_file(picture, source)) {
            let problem = "the watched folder would publish this picture again: remove its file from the folder";
            return Err(SharingError::Invalid(problem.into()));
        }
        self.run(PeerOperation::Withdraw(picture))
    }

    /// Asks the owner for views. The request waits for 30 days, also while the owner or this peer is away.
    pub fn request(&self, picture: PictureId, views: u32) -> Result<(), SharingError> {
        if views == 0 {
            return Err(SharingError::Invalid("ask for at least one view".into()));
        }
        self.run(PeerOperation::Request(picture, views))
    }

    /// Ends an own request that is still waiting.
    pub fn take_back(&self, picture: PictureId) -> Result<(), SharingError> {
        self.run(PeerOperation::TakeBack(picture))
    }

    /// Denies a waiting request. Earlier grants stay, and the viewer can ask again.
    pub fn deny(&self, picture: PictureId, viewer: PersonId) -> Result<(), SharingError> {
        self.run(PeerOperation::Deny(picture, viewer))
    }

    /// Gives views of an own picture, and answers the viewer's request if there is one. The viewer may save the picture
    /// only with [`GrantOptions::may_save`].
    ///
    /// Afterwards the viewer has this number of views left, however many there were before. So a grant that is repeated
    /// after an unknown outcome does not double the views.
    ///
    /// The grant fails if the owner denies or revokes these views while it waits.
    pub fn grant(
        &self,
        picture: PictureId,
        viewer: PersonId,
        options: impl Into<GrantOptions>,
    ) -> Result<(), SharingError> {
        let at: Time = self.caller.as_ref().map_or_else(|| self.nodes.node.handle().now(), |(_, begun)| *begun);
        // The new total includes the used views, and the catalog may not have the viewer's newest looks yet.
        self.refresh()?;
        let start = GrantStart { at, ..self.nodes.node.call(ReadGrantStart(picture, viewer), self.timeout)? };
        self.run(PeerOperation::Grant(picture, viewer, start.attach(options.into())))
    }

    /// Changes a grant. The number of views is the new total: after 2 used views, 1 leaves none and 4 leaves two.
    pub fn change(
        &self,
        picture: PictureId,
        viewer: PersonId,
        options: impl Into<GrantOptions>,
    ) -> Result<(), SharingError> {
        self.run(PeerOperation::Change(picture, viewer, options.into()))
    }

    /// Ends a grant at once. The viewer's devices delete the sealed file when they next reach the cluster.
    pub fn revoke(&self, picture: PictureId, viewer: PersonId) -> Result<(), SharingError> {
        self.run(PeerOperation::Revoke(picture, viewer))
    }

    /// Uses one view, and returns the picture for display. An own picture is free.
    ///
    /// Keep the picture in memory, and close it when [`Catalog::may_display`] becomes false.
    ///
    /// # Errors
    /// Only [`SharingError::Unknown`] can follow a counted view. The next look at the picture then gets that view, unless
    /// the peer stops before.
    pub fn look(&self, picture: PictureId) -> Result<OpenPicture, SharingError> {
        self.open(picture, LookMode::Display, Handover::Final)
    }

    /// Uses one view as [`Peer::look`] does, but only if the owner allows writing the picture to a file.
    pub fn look_to_save(&self, picture: PictureId) -> Result<OpenPicture, SharingError> {
        self.open(picture, LookMode::Save, Handover::Final)
    }

    /// Returns the cover of a hidden picture, as a PNG file. A cover needs no grant and costs no view.
    pub fn cover(&self, picture: PictureId) -> Result<OpenPicture, SharingError> {
        self.open(picture, LookMode::Cover, Handover::Final)
    }

    /// Blocks until a granted picture is on this device, or until the cluster has the copy of an own picture. Costs no view.
    pub fn wait_for_transfer(&self, picture: PictureId) -> Result<(), SharingError> {
        self.while_transferring(picture, || self.nodes.node.call(AwaitTransfer(picture), self.timeout))
    }

    /// Creates an invitation that admits up to `people` new people.
    pub fn invite(&self, people: u32, valid_for: Duration) -> Result<Invitation, SharingError> {
        self.with_fresh_catalog(|| self.nodes.node.call(Invite { people, valid_for }, self.timeout))
    }

    /// Returns an invitation for another device of this person. It contains the person's private keys, and never ends.
    pub fn add_device(&self) -> Invitation {
        self.nodes.profile.device_invitation()
    }

    /// Removes a person from the circle. The person's pictures and grants end, and so do all open invitations. New titles
    /// get a key that the person does not know.
    ///
    /// Only the person who joined the circle first can remove people, until [`Peer::hand_over`].
    pub fn remove(&self, person: PersonId) -> Result<(), SharingError> {
        self.run(PeerOperation::Remove(person))
    }

    /// Gives the right to remove people to another member. This person loses the right, and can then be removed.
    pub fn hand_over(&self, person: PersonId) -> Result<(), SharingError> {
        self.run(PeerOperation::HandOver(person))
    }

    /// Returns 40 digits to compare with the other person, for example by telephone. Equal digits show that both people
    /// have the true keys of each other.
    pub fn safety_number(&self, person: PersonId) -> Result<String, SharingError> {
        let other =
            self.with_fresh_catalog(|| match self.catalog()?.person(person).ok_or(Refusal::NoSuchPerson)? {
                person if person.key_trust == KeyTrust::Unconfirmed => Err(Refusal::UnconfirmedKeys.into()),
                person => Ok(person.keys),
            })?;
        let Invitation { cluster, circle, .. } = self.nodes.profile.invitation;
        Ok(self.nodes.profile.identity().public_keys().safety_number(&other, &encode(&(cluster, circle))))
    }

    /// Stops the peer, and blocks until it has stopped.
    pub fn stop(&self) {
        self.nodes.node.stop();
        #[cfg(feature = "pages")]
        drop(self.page().take());
        self.nodes.cluster.iter().for_each(Running::stop);
        self.nodes.folder.unlock();
    }

    /// Returns whether the peer was stopped, or has failed too often.
    pub fn has_stopped(&self) -> bool {
        self.nodes.node.handle().has_stopped()
    }

    pub(super) fn run(&self, operation: PeerOperation) -> Result<(), SharingError> {
        self.with_fresh_catalog(|| self.nodes.node.call(operation, self.timeout))
    }

    pub(crate) fn open(&self, id: PictureId, mode: LookMode, handover: Handover) -> Result<OpenPicture, SharingError> {
        self.while_transferring(id, || self.nodes.node.call(StagedLook(Look(id, mode), handover), self.timeout))
    }

    /// Takes a view that was opened with [`Handover::Hold`]. The picture may be displayed only after a success.
    #[cfg(feature = "pages")]
    pub(crate) fn take_view(&self, picture: PictureId, view: Option<(u32, u32)>) -> Result<(), SharingError> {
        use crate::service::sharing::peer::TakeView;
        view.map_or(Ok(()), |(number, _)| self.nodes.node.call(TakeView(picture, number), self.timeout))
    }

    /// Repeats a refused operation after a refresh, because an old catalog may have caused the refusal.
    fn with_fresh_catalog<T>(&self, operation: impl Fn() -> Result<T, SharingError>) -> Result<T, SharingError> {
        // A refresh can take so long that a remote caller gives up, and then revokes the grant or sends it again. So
        // check before each attempt that the caller still waits.
        let operation = || match &self.caller {
            Some((caller, _)) if !caller.is_waiting() => Err(SharingError::Unreachable),
            _ => operation(),
        };
        match operation() {
            // Do not retry after `Busy`: a second click on a picture that is being opened must not use a second view.
            Err(SharingError::Refused(refusal)) if refusal != Refusal::Busy => {
                self.refresh().and_then(|()| operation())
            }
            outcome => outcome,
        }
    }

    /// Repeats an operation as long as the transfer of its picture makes progress.
    fn while_transferring<T>(
        &self,
        picture: PictureId,
        operation: impl Fn() -> Result<T, SharingError>,
    ) -> Result<T, SharingError> {
        let mut done = 0;
        loop {
            match self.with_fresh_catalog(&operation) {
                Err(SharingError::NotArrived) => {}
                outcome => return outcome,
            }
            let progress = self.status()?.transfers.into_iter().find(|it| it.picture == picture && it.done > done);
            done = progress.ok_or(SharingError::NotArrived)?.done;
        }
    }
}

/// Returns whether a look at an own picture gives bytes that `is_same` accepts. A picture that is lost or damaged does not.
fn shows(
    mut look: impl FnMut() -> Result<OpenPicture, SharingError>,
    is_same: impl Fn(&[u8]) -> bool,
    timeout: Duration,
) -> Result<bool, SharingError> {
    let begin = Instant::now();
    loop {
        match look() {
            Ok(open) => return Ok(is_same(&open.bytes)),
            // The page may be opening the same picture for its thumbnail.
            Err(SharingError::Refused(Refusal::Busy)) if begin.elapsed() < timeout => std::thread::sleep(REFRESH_PAUSE),
            Err(error @ (SharingError::Refused(Refusal::Busy) | SharingError::Unreachable)) => return Err(error),
            Err(SharingError::Unknown) => return Err(SharingError::Unreachable), // a look at an own picture changes nothing
            Err(_) => return Ok(false),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_picture_that_cannot_be_opened_now_is_not_taken_for_another_one() {
        let (bytes, busy) = (Bytes::from("pixels"), || Err(SharingError::Refused(Refusal::Busy)));
        let mut looks = [busy(), Ok(OpenPicture { bytes: bytes.clone(), view: None })].into_iter();
        let is_same = |shown: &[u8]| shown == bytes;
        assert!(shows(|| looks.next().expect("two looks"), is_same, Duration::MAX).expect("the second look"));
        assert!(shows(busy, is_same, Duration::ZERO).is_err());
        assert!(shows(|| Err(SharingError::Unreachable), is_same, Duration::MAX).is_err());
    }
}
