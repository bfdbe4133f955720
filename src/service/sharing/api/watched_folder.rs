//! Publishes the pictures in a folder, and withdraws a picture when its file is gone.
//!
//! The encrypted label of a picture names its source file. The watcher polls: polling works on network drives, and two
//! equal scans show that nobody writes to a file at the moment. `folder_plan` has the rules.

use super::folder_plan::{FileContent, FolderHistory, FolderPlan, FolderScan};
use super::folder_report::FolderReport;
use super::images::read_picture_file;
use super::local;
use super::options::PublishOptions;
use super::peer::Peer;
use super::profile_folder::replace;
use crate::service::sharing::error::{Refusal, SharingError};
use crate::service::sharing::invitation::{checked, with_checksum};
use crate::service::sharing::peer::{Catalog, PeerOperation, PictureInfo, Profile, SkippedFile};
use crate::service::sharing::records::SourceFile;
use crate::service::sharing::secret::{Secret, encode};
use crate::service::sharing::titles::{name_order, printable};
use crate::service::stego::image_file::note_on_file;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};
use std::{fs, io, thread};

const SCAN_PAUSE: Duration = Duration::from_millis(250);
/// The pause before a file is tried again after the cluster had no room for it.
const FULL_PAUSE: Duration = Duration::from_secs(60);

/// The pause before a skipped file is tried again. A converter may have been installed since.
const SKIPPED_PAUSE: Duration = Duration::from_secs(600);
const SKIPPED_LISTED_MAX: usize = 100;
/// A file counts as gone only after this time. Editors and copying programs remove a file while they replace it.
const GONE_AFTER: Duration = Duration::from_secs(3);
/// A changed file with this many zeros in a row may be a stalled copy: some programs set a file's length before they
/// write its content.
const ZEROS: [u8; 256] = [0; 256];
/// A changed file with a run of `ZEROS` is accepted after this time, because its picture may really have a black area.
const UNFINISHED_FOR: Duration = Duration::from_secs(120);
/// Browsers, editors and copying programs give these endings to unfinished files and to backups.
const TEMPORARY_ENDINGS: [&str; 16] = [
    ".!qb",
    ".!ut",
    ".old",
    ".orig",
    "~",
    "_original",
    ".bak",
    ".crdownload",
    ".download",
    ".filepart",
    ".opdownload",
    ".part",
    ".partial",
    ".swp",
    ".temp",
    ".tmp",
];

/// The entries of a directory at one moment.
struct Listing {
    /// Mounting or replacing the directory changes this id.
    directory: DirectoryId,
    /// The stamp of each regular file, or the reason why an entry is not read.
    entries: Vec<(OsString, Result<FileStamp, &'static str>)>,
}

#[derive(Clone)]
enum WatchedFile {
    /// The last scan found a new stamp.
    Changing,
    /// The file of a published picture has new content with a run of zeros, so it may be half written. Holds the hash
    /// of that content, and the time at which it was read.
    Unfinished(u64, Instant),
    /// The hash of the content.
    Read(u64),
    /// The reason, and the time of the attempt.
    Skipped(String, Instant),
}

pub(super) struct WatchedFolder {
    dir: PathBuf,
    key: Secret,
    files: BTreeMap<OsString, (Option<FileStamp>, WatchedFile)>,
    seen: SeenFiles,
    /// The content of each picture's file, by the hash of its name.
    published: BTreeMap<u64, u64>,
    /// The files that have vanished less than [`GONE_AFTER`] ago, by the hash of their name.
    vanished: BTreeMap<u64, Instant>,
    /// Whether the folder was replaced, and the history does not show that yet.
    is_replaced: bool,
    publish_after: Instant,
    /// See [`FolderScan::without_room`].
    without_room: BTreeSet<(u64, u64)>,
    memory: FolderMemory,
    report: FolderReport,
}

impl WatchedFolder {
    /// Returns the full path of a readable folder.
    pub(super) fn find(dir: &Path) -> Result<PathBuf, SharingError> {
        // A missing folder is not created: its name may have a typing error, or its disk may be unplugged.
        fs::read_dir(dir).and_then(|_| dir.canonicalize()).map_err(|error| {
            SharingError::Invalid(format!("cannot watch the folder {dir:?}: {error}; create the folder first"))
        })
    }

    pub(super) fn new(dir: PathBuf, profile: &Profile, memory: FolderMemory) -> Self {
        let key = profile.seed.derive("watched folder", &profile.device.to_le_bytes());
        let ((files, vanished, report, published), seen) = (Default::default(), memory.seen().clone());
        WatchedFolder {
            dir,
            key,
            files,
            seen,
            published,
            vanished,
            is_replaced: false,
            publish_after: Instant::now(),
            without_room: BTreeSet::new(),
            memory,
            report,
        }
    }

    pub(super) fn report(&self) -> FolderReport {
        self.report.clone()
    }

    /// Watches the folder on a new thread until the peer stops.
    pub(super) fn watch(mut self, peer: Peer) -> Result<(), SharingError> {
        let watch = move || {
            while !peer.has_stopped() {
                let began = Instant::now();
                let listed = self.list();
                // A large folder is scanned less often, so that scans use at most 2 % of a core.
                let pause = (began.elapsed() * 50).clamp(SCAN_PAUSE, 20 * SCAN_PAUSE);
                let listed =
                    listed.map_err(|error| format!("it cannot be read, so its pictures stay published: {error}"));
                let updated = listed.and_then(|listed| self.update(listed, &peer).map_err(|error| error.to_string()));
                if !peer.has_stopped() {
                    self.report_problem(updated.err());
                }
                thread::sleep(pause);
            }
        };
        thread::Builder::new().name("nw-peer-folder".into()).spawn(watch).map(drop).map_err(local)
    }

    /// Lists the entries of the folder, without hidden files.
    fn list(&self) -> io::Result<Listing> {
        let identity =
            || fs::metadata(&self.dir).map(|metadata| (metadata.dev(), metadata.ino(), metadata.created().ok()));
        let (directory, mut entries) = (identity()?, Vec::new());
        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            let (name, metadata) = match entry.metadata() {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                metadata => (entry.file_name(), metadata?),
            };
            let lower_case = name.to_string_lossy().to_lowercase();
            let stamp = match metadata.file_type() {
                _ if lower_case.starts_with('.') => continue,
                kind if kind.is_dir() => Err("subfolders are not watched"),
                kind if !kind.is_file() => Err("this is a symbolic link or a special file"),
                _ if TEMPORARY_ENDINGS.iter().any(|ending| lower_case.ends_with(ending)) => {
                    Err("the ending of the name marks an unfinished file or a backup")
                }
                _ => Ok((metadata.len(), metadata.ctime(), metadata.ctime_nsec())),
            };
            entries.push((name, stamp));
        }
        // Check the directory's id again. If its disk was unmounted during the scan, the empty mount point could
        // otherwise pass for the directory that was there a moment ago.
        if identity()? != directory {
            return Err(io::Error::other("it was replaced during the scan"));
        }
        Ok(Listing { directory, entries })
    }

    fn update(&mut self, listing: Listing, peer: &Peer) -> Result<(), SharingError> {
        let contents = self.read_files(listing);
        self.report.set_files(contents.clone(), self.memory.history());
        self.report_skipped();
        let mut plan = self.plan(&contents, &*peer.catalog()?);
        if !plan.withdraw.is_empty() || !plan.publish.is_empty() || plan.history != *self.memory.history() {
            // With an old catalog, a file would be published twice, and the history would forget pictures.
            peer.refresh()?;
            plan = self.plan(&contents, &*peer.catalog()?);
        }
        self.memory.store(plan.history)?;
        self.is_replaced = false;
        let earlier =
            self.report.change_status(|status| std::mem::replace(&mut status.absent, plan.without_file.clone()));
        if plan.without_file.len() > earlier.len() {
            let (dir, pictures) = (&self.dir, plan.without_file.len());
            log::warn!(target: "nodewright::sharing", "{dir:?} lacks the files of {pictures} pictures, which stay published");
        }
        plan.withdraw.iter().try_for_each(|picture| peer.run(PeerOperation::Withdraw(*picture)))?;
        // Keep only the files of pictures in `seen`. One unchanged file proves that the folder was not replaced, so a
        // text file that stays while all photos are replaced would hide the replacement.
        let (catalog, withdrawn) = (peer.catalog()?, BTreeSet::from_iter(plan.withdraw));
        let kept = catalog.pictures.iter().filter(|it| !withdrawn.contains(&it.id));
        let sources = kept.filter_map(|it| Some(self.memory.history().present(it.id, it.source?)));
        let names: BTreeMap<_, _> = sources.map(|source| (source.name, source.content)).collect();
        self.seen.retain(|name| names.contains_key(&name) || matches!(contents.get(&name), Some(FileContent::Read(_))));
        self.published = names;
        self.memory.store_seen(&self.seen)?;
        let source = |name: &OsString| Some((name.clone(), *plan.publish.get(&self.hash(name.as_encoded_bytes()))?));
        let mut new: Vec<_> = self.files.keys().filter(|_| !plan.publish.is_empty()).filter_map(source).collect();
        new.sort_by_cached_key(|(name, _)| name_order(&name.to_string_lossy()));
        self.publish_all(new, peer)
    }

    /// Publishes the files. Continues after one that exceeds the quota: a smaller one may fit, and a new version can
    /// take the space of the old.
    fn publish_all(&mut self, files: Vec<(OsString, SourceFile)>, peer: &Peer) -> Result<(), SharingError> {
        let (mut outcome, mut refused_bytes, mut without_room) = (Ok(()), u64::MAX, BTreeSet::new());
        for (name, source) in files {
            let bytes: u64 = self.files.get(&name).and_then(|(stamp, _)| *stamp).map_or(0, |stamp| stamp.0);
            if bytes >= refused_bytes && !self.published.contains_key(&source.name) {
                continue;
            }
            match self.publish(name, source, peer) {
                Err(error @ (SharingError::Refused(Refusal::NoSpace | Refusal::Limit) | SharingError::Local(_))) => {
                    without_room.insert((source.name, source.content));
                    (self.without_room, self.publish_after) = (without_room.clone(), Instant::now() + FULL_PAUSE);
                    (outcome, refused_bytes) = (Err(error), refused_bytes.min(bytes));
                }
                published => published?,
            }
        }
        outcome
    }

    /// Reads the files that have stopped changing. Returns all contents by the hash of their name.
    fn read_files(&mut self, Listing { directory, entries }: Listing) -> BTreeMap<u64, FileContent> {
        let earlier = std::mem::take(&mut self.files);
        for (name, stamp) in entries {
            let state = match (stamp, earlier.get(&name).filter(|(known, _)| *known == stamp.ok())) {
                (Err(_), Some((_, state))) => state.clone(),
                (Err(reason), None) => skipped(&name, reason),
                (_, None) => WatchedFile::Changing,
                (_, Some((_, WatchedFile::Skipped(_, at)))) if at.elapsed() > SKIPPED_PAUSE => WatchedFile::Changing,
                (_, Some((_, WatchedFile::Changing))) => match read_picture_file(&self.dir.join(&name)) {
                    Ok(bytes) if self.may_be_unfinished(&name, &bytes) => {
                        WatchedFile::Unfinished(self.hash(&bytes), Instant::now())
                    }
                    Ok(bytes) => WatchedFile::Read(self.hash(&bytes)),
                    Err(error) => skipped(&name, &cause(error)),
                },
                (_, Some((_, WatchedFile::Unfinished(content, since)))) if since.elapsed() > UNFINISHED_FOR => {
                    WatchedFile::Read(*content)
                }
                (_, Some((_, state))) => state.clone(),
            };
            self.files.insert(name, (stamp.ok(), state));
        }
        let content = |state: &WatchedFile| match state {
            WatchedFile::Changing | WatchedFile::Unfinished(..) => FileContent::Changing,
            WatchedFile::Read(content) => FileContent::Read(*content),
            WatchedFile::Skipped(..) => FileContent::Skipped,
        };
        let (mut contents, mut stamps) = (BTreeMap::new(), Vec::new());
        for (name, (stamp, state)) in &self.files {
            let name = self.hash(name.as_encoded_bytes());
            contents.insert(name, content(state));
            stamps.extend(stamp.map(|stamp| (name, stamp)));
        }
        self.is_replaced |=
            self.seen.update(directory, &stamps, |name| matches!(contents[&name], FileContent::Read(_)));
        let vanished = earlier.keys().filter(|name| !self.files.contains_key(*name));
        let vanished: Vec<_> = vanished.map(|name| (self.hash(name.as_encoded_bytes()), Instant::now())).collect();
        self.vanished.extend(vanished);
        self.vanished.retain(|name, since| since.elapsed() < GONE_AFTER && !contents.contains_key(name));
        contents.extend(self.vanished.keys().map(|name| (*name, FileContent::Changing)));
        contents
    }

    /// Returns whether `bytes` are a new version of a published file that may be only partly written. Publishing a new
    /// version ends the grants of the old one for good, so the watcher waits in that case.
    fn may_be_unfinished(&self, name: &OsStr, bytes: &[u8]) -> bool {
        let earlier = self.published.get(&self.hash(name.as_encoded_bytes()));
        // The metadata of a JPEG file is often padded with zeros. A PNG file has checksums, which find a hole.
        let may_hide_hole = !bytes.starts_with(b"\xff\xd8") && !bytes.starts_with(b"\x89PNG");
        let has_hole = may_hide_hole && bytes.as_chunks().0.contains(&ZEROS);
        (has_hole || bytes.ends_with(&ZEROS)) && earlier.is_some_and(|content| *content != self.hash(bytes))
    }

    fn plan(&self, files: &BTreeMap<u64, FileContent>, catalog: &Catalog) -> FolderPlan {
        let pictures: Vec<_> = catalog.pictures.iter().filter_map(|it| Some((it.id, it.source?))).collect();
        // The hash is keyed per device, so the same path on two devices of the person gives two different folders.
        let folder = self.hash(self.dir.as_os_str().as_encoded_bytes());
        let was_seen = &|name| self.seen.contains(name);
        let without_room = if Instant::now() < self.publish_after { &self.without_room } else { &BTreeSet::new() };
        let scan = FolderScan { folder, files, was_seen, is_replaced: self.is_replaced, without_room };
        scan.plan(&pictures, self.memory.history())
    }

    fn report_skipped(&self) {
        let mut skipped = self.files.iter().filter_map(|(name, (_, state))| {
            let WatchedFile::Skipped(reason, _) = state else { return None };
            Some(SkippedFile { name: printable(&name.to_string_lossy()), reason: reason.clone() })
        });
        let listed = skipped.by_ref().take(SKIPPED_LISTED_MAX).collect();
        let further = skipped.count();
        self.report.change_status(|status| (status.skipped, status.further_skipped) = (listed, further));
    }

    fn report_problem(&self, problem: Option<String>) {
        // No publication is tried during the pause after a lack of room. So a scan without an error does not clear that
        // problem.
        if problem.is_none() && Instant::now() < self.publish_after {
            return;
        }
        let earlier = self.report.change_status(|status| std::mem::replace(&mut status.problem, problem.clone()));
        if let Some(problem) = problem.filter(|problem| Some(problem) != earlier.as_ref()) {
            log::warn!(target: "nodewright::sharing", "the folder {:?} waits: {problem}", self.dir);
        }
    }

    fn publish(&mut self, name: OsString, source: SourceFile, peer: &Peer) -> Result<(), SharingError> {
        // If the file has changed again, the next scan notices the change.
        let bytes = read_picture_file(&self.dir.join(&name)).ok().filter(|bytes| self.hash(bytes) == source.content);
        let Some(bytes) = bytes else { return Ok(()) };
        let options = PublishOptions { source: Some(source), ..name.to_string_lossy().into() };
        let is_earlier = |it: &PictureInfo| it.source.is_some_and(|earlier| earlier.name == source.name);
        let note = note_on_file(&bytes);
        match peer.publish_unless_equal(bytes.into(), options, is_earlier) {
            // Only the metadata has changed, which the viewers do not get. So the picture keeps its grants.
            Ok((picture, false)) => self.memory.store(self.memory.history().with_edit(picture, source.content)),
            Err(error @ (SharingError::BadPicture(_) | SharingError::Invalid(_))) => {
                let state = skipped(&name, &cause(error));
                self.files.entry(name).and_modify(|file| file.1 = state);
                Ok(())
            }
            outcome => outcome.map(|_| {
                if let Some(note) = note {
                    log::warn!(target: "nodewright::sharing", "{name:?} is published: {note}");
                }
            }),
        }
    }

    fn hash(&self, bytes: &[u8]) -> u64 {
        let hash = self.key.derive("hash", bytes);
        u64::from_le_bytes(std::array::from_fn(|at| hash.0[at]))
    }
}

fn skipped(name: &OsStr, reason: &str) -> WatchedFile {
    log::warn!(target: "nodewright::sharing", "{name:?} is not published: {reason}");
    WatchedFile::Skipped(reason.into(), Instant::now())
}

/// Returns the text of an error about a file, without the suffix that states its effect, such as "(nothing was
/// changed)".
fn cause(error: SharingError) -> String {
    match error {
        SharingError::BadPicture(cause) | SharingError::Invalid(cause) => cause,
        other => other.to_string(),
    }
}

/// The size of a file, and the time of its last change in seconds and nanoseconds. A copy gets a new time.
type FileStamp = (u64, i64, i64);
/// The device, the inode and the time of creation. A new directory may get the inode of a deleted one.
type DirectoryId = (u64, u64, Option<SystemTime>);

/// Tells a deleted file from one that has not been copied back yet, for example after the folder was emptied or its
/// disk was exchanged.
///
/// A file counts as deleted only if it was seen since the folder's content was last replaced. Any file with an
/// unchanged stamp proves that no such replacement has happened, also across a restart. Names are hashes.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct SeenFiles {
    stamps: BTreeMap<u64, FileStamp>,
    /// Not stored, because the numbers of devices change when a machine starts.
    #[serde(skip)]
    directory: Option<DirectoryId>,
}

impl SeenFiles {
    fn contains(&self, name: u64) -> bool {
        self.stamps.contains_key(&name)
    }

    /// Takes in one scan. Only files that were read completely count as seen. Returns whether the folder seems to be
    /// replaced: no known file is unchanged, and either several files were known or the directory has another id. So
    /// editing the only file is no replacement.
    fn update(&mut self, directory: DirectoryId, present: &[(u64, FileStamp)], is_read: impl Fn(u64) -> bool) -> bool {
        let has_unchanged_file = present.iter().any(|(name, stamp)| self.stamps.get(name) == Some(stamp));
        let is_replaced =
            !has_unchanged_file && (self.stamps.len() > 1 || self.directory.is_some_and(|it| it != directory));
        let is_same_content = match self.directory.replace(directory) {
            // If the only file was deleted, no unchanged file is left to prove anything.
            Some(earlier) => earlier == directory && (has_unchanged_file || self.stamps.len() == 1),
            None => has_unchanged_file,
        };
        if !is_same_content {
            self.stamps.clear();
        }
        self.stamps.extend(present.iter().copied().filter(|(name, _)| is_read(*name)));
        is_replaced
    }

    fn retain(&mut self, is_needed: impl Fn(u64) -> bool) {
        self.stamps.retain(|name, _| is_needed(*name));
    }
}

const HISTORY_FILE: &str = "folder.history";
const SEEN_FILE: &str = "folder.seen";

/// What the watcher remembers across restarts, in two files of the profile.
pub(super) struct FolderMemory {
    profile: PathBuf,
    history: FolderHistory,
    seen: SeenFiles,
}

impl FolderMemory {
    /// A missing or damaged file gives an empty history. The next scan recognises moved files again.
    pub(super) fn load(profile: &Path) -> Self {
        FolderMemory {
            profile: profile.into(),
            history: load(&profile.join(HISTORY_FILE)),
            seen: load(&profile.join(SEEN_FILE)),
        }
    }

    fn seen(&self) -> &SeenFiles {
        &self.seen
    }

    fn store_seen(&mut self, seen: &SeenFiles) -> Result<(), SharingError> {
        if *seen != self.seen {
            replace(&self.profile, SEEN_FILE, &with_checksum(encode(seen)))?;
            self.seen = seen.clone();
        }
        Ok(())
    }

    fn history(&self) -> &FolderHistory {
        &self.history
    }

    fn store(&mut self, history: FolderHistory) -> Result<(), SharingError> {
        if history != self.history {
            replace(&self.profile, HISTORY_FILE, &with_checksum(encode(&history)))?;
            self.history = history;
        }
        Ok(())
    }
}

fn load<T: serde::de::DeserializeOwned + Default>(path: &Path) -> T {
    let saved = std::fs::read(path).unwrap_or_default();
    checked(&saved).and_then(|bytes| postcard::from_bytes(bytes).ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_file_stays_seen_only_until_the_content_is_replaced() {
        for (restarts, inode, time, stays) in
            [(false, 1, 1, true), (false, 2, 1, false), (false, 1, 2, false), (true, 2, 1, true), (true, 1, 2, false)]
        {
            let mut seen = SeenFiles::default();
            seen.update((0, 1, None), &[(7, (9, 1, 0)), (8, (9, 1, 0))], |_| true);
            seen.directory.take_if(|_| restarts);
            assert_eq!(seen.update((0, inode, None), &[(8, (9, time, 0))], |_| true), time != 1);
            assert_eq!((seen.contains(7), seen.contains(8)), (stays, true), "{restarts} {inode} {time}");
        }
    }
}
