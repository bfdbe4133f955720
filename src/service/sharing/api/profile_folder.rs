//! The folder of a profile: its lock, and the file with the person's keys.

use crate::base::codec::has_newer_mark;
use crate::runtime::transport::{FileLock, private};
use crate::service::sharing::error::SharingError;
use crate::service::sharing::invitation::{checked, with_checksum};
use crate::service::sharing::peer::{MIRROR, Profile};
use crate::service::sharing::secret::encode;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

const KEYS: &str = "identity";
/// The first bytes of the file `identity`.
const FORMAT: &[u8] = b"NWPROFILE1";

/// A profile that this process has locked.
#[derive(Debug)]
pub(super) struct ProfileFolder {
    dir: PathBuf,
    lock: FileLock,
}

impl ProfileFolder {
    pub(super) fn lock(dir: &Path) -> Result<Self, SharingError> {
        let open = |()| private::file_options().create(true).append(true).open(dir.join("peer.lock"));
        let lock = private::create_dir_all(dir).and_then(open).map_err(|error| problem(dir, error))?;
        let lock = FileLock::take(lock)
            .map_err(|_| problem(dir, "another peer is running with this profile: use another --profile"))?;
        Ok(ProfileFolder { dir: dir.into(), lock })
    }

    pub(super) fn unlock(&self) {
        self.lock.release();
    }

    /// Returns the directory for a cluster that belongs to this profile.
    pub(super) fn cluster_dir(&self) -> PathBuf {
        self.dir.join("cluster")
    }

    /// Returns the directory for the files of a running conversion.
    pub(super) fn converter_dir(&self) -> PathBuf {
        self.dir.join("converting")
    }

    pub(super) fn has_joined(&self) -> bool {
        self.dir.join(MIRROR).exists()
    }

    /// Checks that a profile without keys is really new. If the person joins by invitation (`is_guest`), moves aside
    /// the cluster that a failed first start may have left.
    pub(super) fn prepare_new_person(&self, is_guest: bool) -> Result<(), SharingError> {
        if self.has_joined() || fs::read_dir(self.dir.join("own")).is_ok_and(|mut files| files.next().is_some()) {
            let why = "the file is missing, although this profile was in use: restore it from any \
                       older copy, or use another --profile for a new person";
            return Err(problem(&self.dir.join(KEYS), why));
        }
        let cluster: PathBuf = self.cluster_dir();
        if is_guest && cluster.exists() {
            fs::rename(&cluster, cluster.with_extension("unused")).map_err(|error| problem(&cluster, error))?;
        }
        Ok(())
    }

    pub(super) fn read(&self) -> Result<Option<Profile>, SharingError> {
        let path = self.dir.join(KEYS);
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|error| problem(&path, error))?,
        };
        if has_newer_mark(&bytes, FORMAT) {
            return Err(problem(&path, "the profile was written by a newer version: use a newer program"));
        }
        let profile = bytes.strip_prefix(FORMAT).and_then(checked).and_then(|bytes| postcard::from_bytes(bytes).ok());
        profile.map(Some).ok_or_else(|| problem(&path, "the file is damaged: restore it from any older copy"))
    }

    pub(super) fn write(&self, profile: &Profile) -> Result<(), SharingError> {
        replace(&self.dir, KEYS, &[FORMAT, &with_checksum(encode(profile))].concat())
    }
}

/// Replaces a file of a profile atomically and durably.
pub(super) fn replace(dir: &Path, name: &str, content: &[u8]) -> Result<(), SharingError> {
    let path = dir.join(name);
    private::replace(&path, content).map_err(|error| problem(&path, error))
}

fn problem(path: &Path, problem: impl std::fmt::Display) -> SharingError {
    SharingError::Local(format!("{}: {problem}", path.display()))
}
