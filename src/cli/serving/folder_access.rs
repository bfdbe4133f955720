//! The files through which clients reach a server or a local cluster by its folder.
//!
//! Only the user who runs the server can read these files. They hold the credentials, or name the files that the server
//! was given, so a command with `--dir` needs no further option.

use crate::cli::CliError;
use crate::node::credentials::{self, SECRET_FILE, TOKEN_FILE};
use crate::transport::keys::{ClusterSecret, KeyError};
use crate::transport::private;
use serde::{Deserialize, Serialize};
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

/// The file with the [`ServerAccess`]. Its server holds a lock on it, so the file of a crashed server is ignored.
const ADDRESSES_FILE: &str = "server.json";

/// Returns the file with the secret of the local cluster in `dir`. The first call creates it.
pub(in crate::cli) fn provide_secret(dir: &Path) -> Result<PathBuf, CliError> {
    provide(dir.join(SECRET_FILE), || ClusterSecret::generate().map(|secret| secret.to_string()))
}

/// Returns the file with the token of the local cluster in `dir`. The first call creates it.
pub(in crate::cli) fn provide_token(dir: &Path) -> Result<PathBuf, CliError> {
    provide(dir.join(TOKEN_FILE), credentials::new_token)
}

fn provide(file: PathBuf, make: impl FnOnce() -> Result<String, KeyError>) -> Result<PathBuf, CliError> {
    if !file.exists() {
        credentials::store(&file, &make().map_err(CliError::failed)?).map_err(CliError::failed)?;
    }
    Ok(file)
}

/// Returns the file with the token of the server or the local cluster in `dir`, if it has one.
pub(in crate::cli) fn token_in(dir: &Path) -> Option<PathBuf> {
    Some(dir.join(TOKEN_FILE)).filter(|file| file.exists())
}

/// How the clients on this machine reach a running server.
#[derive(Serialize, Deserialize)]
pub(in crate::cli) struct ServerAccess {
    /// The address for nodes, operators, and clients of files and image tasks.
    pub(in crate::cli) listen: String,
    pub(in crate::cli) secret_file: Option<PathBuf>,
    /// The file with the token for the ring at `listen`.
    pub(in crate::cli) ring_token_file: Option<PathBuf>,
    /// The REST API, if the server has one.
    pub(in crate::cli) documents: Option<WebAccess>,
    /// The web page, if the server has one.
    pub(in crate::cli) page: Option<WebAccess>,
}

#[derive(Serialize, Deserialize)]
pub(in crate::cli) struct WebAccess {
    pub(in crate::cli) url: String,
    pub(in crate::cli) token_file: Option<PathBuf>,
}

impl ServerAccess {
    /// Returns the addresses of the server that runs in `dir` now.
    pub(in crate::cli) fn in_folder(dir: &Path) -> Option<Self> {
        let file = File::open(dir.join(ADDRESSES_FILE)).ok()?;
        let is_running = matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
        is_running.then(|| serde_json::from_reader(io::BufReader::new(file)).ok())?
    }

    /// Like [`ServerAccess::in_folder`], for a command that asks exactly one node.
    pub(in crate::cli) fn of_one_node(dir: &Path) -> Result<Self, CliError> {
        Self::in_folder(dir).ok_or_else(|| {
            CliError::failed(format!(
                "no server runs in {}: start it, or name the directory of one node. An `up` command keeps the \
                 directories of its nodes inside its own",
                dir.display()
            ))
        })
    }

    /// Lets clients find the addresses in `dir`, until the result is dropped.
    pub(super) fn publish(&self, dir: &Path) -> io::Result<PublishedAccess> {
        let path = dir.join(ADDRESSES_FILE);
        private::replace(&path, &serde_json::to_vec_pretty(self)?)?;
        let file = File::options().write(true).open(&path)?;
        file.lock()?;
        Ok(PublishedAccess { path, _locked: file })
    }
}

/// See [`ServerAccess::publish`].
pub(super) struct PublishedAccess {
    path: PathBuf,
    _locked: File,
}

impl Drop for PublishedAccess {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path); // without its lock, a leftover is ignored
    }
}
