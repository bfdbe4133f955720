//! The files through which clients reach a server or a local cluster by its folder: addresses, secret and tokens.
//!
//! Only the user who runs the server can read these files. They hold the credentials, or name the files that the server
//! was given, so a command with `--dir` needs no further option.

use crate::cli::CliError;
use crate::cli::output_file::protect_input;
use crate::node::credentials::{SECRET_FILE, TOKEN_FILE};
use crate::runtime::transport::private;
use serde::{Deserialize, Serialize};
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

/// The file with the [`ServerAccess`]. Its server holds a lock on it, so the file of a crashed server is ignored.
const ADDRESSES_FILE: &str = "server.json";
/// The file with the token of a page that shares none with the documents.
pub(in crate::cli) const PAGE_TOKEN_FILE: &str = "pages.token";

/// Returns the file with the token of the server or the local cluster in `dir`, if it has one.
pub(in crate::cli) fn token_in(dir: &Path) -> Option<PathBuf> {
    Some(dir.join(TOKEN_FILE)).filter(|file| file.exists())
}

/// Lists the files that may hold the credentials of the server or the local cluster in `dir`.
pub(in crate::cli) fn credential_files(dir: &Path) -> Vec<PathBuf> {
    let given = ServerAccess::in_folder(dir).into_iter().flat_map(|server| {
        let [documents, page] = [server.documents, server.page].map(|web| web?.token_file);
        [server.secret_file, server.ring_token_file, documents, page]
    });
    given.flatten().chain([SECRET_FILE, TOKEN_FILE, PAGE_TOKEN_FILE].map(|name| dir.join(name))).collect()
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
            let inner = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
            CliError::failed(match inner.filter(|node| Self::in_folder(node).is_some()).min() {
                Some(node) => {
                    format!("{} holds several nodes: name one, as in --dir {}", dir.display(), node.display())
                }
                None => format!("no server runs in {}: start it, or check the path", dir.display()),
            })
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

/// Reads the token from its file, if one is given.
pub(in crate::cli) fn read_token(path: Option<&PathBuf>) -> Result<Option<String>, CliError> {
    let read = |path: &PathBuf| {
        // The file may be one that the command has found in a cluster's folder.
        protect_input(path);
        let text = std::fs::read(path).and_then(crate::base::text::decode);
        let text = text.map_err(|error| CliError::usage(format!("{}: {error}", path.display())))?;
        match text.trim() {
            "" => Err(CliError::usage(format!("{} holds no token: write one line into it", path.display()))),
            text => Ok(text.to_owned()),
        }
    };
    path.map(read).transpose()
}
