//! Publishes the pictures in a folder, and withdraws a picture when its file is gone.
//!
//! The encrypted label of a picture names its source file, so the watcher needs no file of its own. The watcher polls:
//! polling works on network drives, and two equal scans show that nobody writes to a file any longer.

use super::images::read_picture_file;
use super::local;
use super::options::PublishOptions;
use super::peer::Peer;
use crate::service::sharing::error::{Refusal, SharingError};
use crate::service::sharing::identity::PictureId;
use crate::service::sharing::peer::{Catalog, PeerOperation, Profile};
use crate::service::sharing::records::SourceFile;
use crate::service::sharing::secret::Secret;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

const SCAN_PAUSE: Duration = Duration::from_millis(250);
/// The pause before a file is tried again after the cluster had no room for it.
const FULL_PAUSE: Duration = Duration::from_secs(60);

/// The size of a file, and the time of its last change in seconds and nanoseconds.
type FileStamp = (u64, i64, i64);

#[derive(Clone, Copy, PartialEq, Eq)]
enum WatchedFile {
    /// The last scan found a new stamp.
    Changing,
    Unreadable,
    /// The hash of the content.
    Read(u64),
    NoPicture,
}

pub(super) struct WatchedFolder {
    dir: PathBuf,
    key: Secret,
    files: BTreeMap<OsString, (FileStamp, WatchedFile)>,
    /// Names in the scan before the last scan. Editors remove a file for a moment while they save it.
    earlier_names: BTreeSet<u64>,
    publish_after: Instant,
}

impl WatchedFolder {
    /// Returns the full path of a readable folder.
    pub(super) fn find(dir: &Path) -> Result<PathBuf, SharingError> {
        // A missing folder is not created: an empty folder in place of an unplugged disk would withdraw all pictures.
        fs::read_dir(dir).and_then(|_| dir.canonicalize()).map_err(|error| {
            SharingError::Invalid(format!("cannot watch the folder {dir:?}: {error}; create the folder first"))
        })
    }

    pub(super) fn new(dir: PathBuf, profile: &Profile) -> Self {
        let key = profile.seed.derive("watched folder", &profile.device.to_le_bytes());
        WatchedFolder {
            dir,
            key,
            files: BTreeMap::new(),
            earlier_names: BTreeSet::new(),
            publish_after: Instant::now(),
        }
    }

    /// Distinguishes this folder from the person's other folders and devices.
    pub(super) fn id(&self) -> u64 {
        self.hash(self.dir.as_os_str().as_encoded_bytes())
    }

    /// Watches the folder on a new thread until the peer stops.
    pub(super) fn watch(mut self, peer: Peer) -> Result<(), SharingError> {
        let watch = move || {
            let mut last_problem = None;
            while !peer.has_stopped() {
                let began = Instant::now();
                let listed = self.list();
                // A large folder is scanned less often, so that scans use at most 2 % of a core.
                let pause = (began.elapsed() * 50).clamp(SCAN_PAUSE, 20 * SCAN_PAUSE);
                let problem = listed.map_err(local).and_then(|listed| self.update(listed, &peer)).err();
                if let Some(problem) = problem.as_ref().filter(|_| problem != last_problem && !peer.has_stopped()) {
                    log::warn!(target: "nodewright::sharing", "the folder {:?} waits: {problem}", self.dir);
                }
                last_problem = problem;
                thread::sleep(pause);
            }
        };
        thread::Builder::new().name("nw-peer-folder".into()).spawn(watch).map(drop).map_err(local)
    }

    /// Lists regular files. Hidden files, subfolders and symbolic links are left out.
    fn list(&self) -> io::Result<Vec<(OsString, FileStamp)>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            if entry.file_type()?.is_file() && !entry.file_name().as_encoded_bytes().starts_with(b".") {
                let metadata = entry.metadata()?;
                files.push((entry.file_name(), (metadata.len(), metadata.ctime(), metadata.ctime_nsec())));
            }
        }
        Ok(files)
    }

    fn update(&mut self, listed: Vec<(OsString, FileStamp)>, peer: &Peer) -> Result<(), SharingError> {
        let earlier = std::mem::take(&mut self.files);
        self.earlier_names = earlier.keys().map(|name| self.hash(name.as_encoded_bytes())).collect();
        for (name, stamp) in listed {
            let state = match earlier.get(&name).filter(|(earlier_stamp, _)| *earlier_stamp == stamp) {
                None => WatchedFile::Changing,
                Some((_, WatchedFile::Changing)) => match read_picture_file(&self.dir.join(&name)) {
                    Ok(bytes) => WatchedFile::Read(self.hash(&bytes)),
                    Err(error) => skipped(&name, &error, WatchedFile::Unreadable),
                },
                Some((_, state)) => *state,
            };
            self.files.insert(name, (stamp, state));
        }
        if self.differences(&*peer.catalog()?) == Default::default() {
            return Ok(());
        }
        // With an old catalog, a file would be published twice.
        peer.refresh()?;
        let (obsolete, new) = self.differences(&*peer.catalog()?);
        obsolete.into_iter().try_for_each(|picture| peer.run(PeerOperation::Withdraw(picture)))?;
        new.into_iter().try_for_each(|(name, source)| self.publish(name, source, peer))
    }

    /// Returns the pictures to withdraw and the files to publish.
    fn differences(&self, catalog: &Catalog) -> (Vec<PictureId>, Vec<(OsString, SourceFile)>) {
        let folder = self.id();
        let files: BTreeMap<_, _> =
            self.files.iter().map(|(name, (_, state))| (self.hash(name.as_encoded_bytes()), (name, *state))).collect();
        let (mut obsolete, mut published) = (Vec::new(), BTreeSet::new());
        for picture in &catalog.pictures {
            let Some(source) = picture.source.filter(|source| source.folder == folder) else { continue };
            // A withdrawal ends all grants, so a picture stays while there is any doubt.
            let stays = match files.get(&source.name) {
                Some((_, WatchedFile::Read(content))) => *content == source.content,
                Some((_, state)) => *state != WatchedFile::NoPicture,
                None => self.earlier_names.contains(&source.name),
            };
            if stays { _ = published.insert(source) } else { obsolete.push(picture.id) }
        }
        let may_publish = self.publish_after <= Instant::now();
        let new = files.into_iter().filter_map(|(name, (file_name, state))| {
            let WatchedFile::Read(content) = state else { return None };
            let source = SourceFile { folder, name, content };
            (may_publish && !published.contains(&source)).then(|| (file_name.clone(), source))
        });
        (obsolete, new.collect())
    }

    fn publish(&mut self, name: OsString, source: SourceFile, peer: &Peer) -> Result<(), SharingError> {
        // If the file has changed again, the next scan notices the change.
        let bytes = read_picture_file(&self.dir.join(&name)).ok().filter(|bytes| self.hash(bytes) == source.content);
        let Some(bytes) = bytes else { return Ok(()) };
        match peer.publish(bytes, PublishOptions { source: Some(source), ..name.to_string_lossy().into() }) {
            Err(error @ (SharingError::BadPicture(_) | SharingError::Invalid(_))) => {
                let state = skipped(&name, &error, WatchedFile::NoPicture);
                self.files.entry(name).and_modify(|file| file.1 = state);
                Ok(())
            }
            Err(error @ (SharingError::Refused(Refusal::NoSpace | Refusal::Limit) | SharingError::Local(_))) => {
                self.publish_after = Instant::now() + FULL_PAUSE;
                Err(error)
            }
            outcome => outcome.map(drop),
        }
    }

    fn hash(&self, bytes: &[u8]) -> u64 {
        let hash = self.key.derive("hash", bytes);
        u64::from_le_bytes(std::array::from_fn(|at| hash.0[at]))
    }
}

fn skipped(name: &OsStr, why: &SharingError, state: WatchedFile) -> WatchedFile {
    log::warn!(target: "nodewright::sharing", "{name:?} is not published: {why}");
    state
}
