//! The directory tree of a component: durable file names and unsynced changes. A name maps to an inode, so a rename
//! does not affect the file's content.

use super::file::spared;
use crate::sim::faults::{CrashLoss, DiskFaults};
use fastrand::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};

/// A file's number, never used again.
pub(super) type Inode = u64;

/// A directory change that is not yet durable.
#[derive(Clone, PartialEq, Eq, Debug)]
enum DirectoryChange {
    Create {
        name: String,
        inode: Inode,
    },
    Remove {
        name: String,
        inode: Inode,
    },
    /// For a rename across directories, `left` says whether the source directory has been synced since.
    Rename {
        from: String,
        to: String,
        inode: Inode,
        left: bool,
    },
}

impl DirectoryChange {
    fn inode(&self) -> Inode {
        match self {
            DirectoryChange::Create { inode, .. }
            | DirectoryChange::Remove { inode, .. }
            | DirectoryChange::Rename { inode, .. } => *inode,
        }
    }

    /// Returns the names that the change adds or removes.
    fn names(&self) -> impl Iterator<Item = &str> {
        let (first, second) = match self {
            DirectoryChange::Create { name, .. } | DirectoryChange::Remove { name, .. } => (name, None),
            DirectoryChange::Rename { from, to, .. } => (from, Some(to)),
        };
        [Some(first), second].into_iter().flatten().map(String::as_str)
    }

    /// Returns the directory whose sync makes the change durable. For a rename, this is the target directory.
    fn directory(&self) -> &str {
        match self {
            DirectoryChange::Create { name, .. }
            | DirectoryChange::Remove { name, .. }
            | DirectoryChange::Rename { to: name, .. } => parent(name),
        }
    }
}

/// Directories are durable as soon as they are made, and never removed.
#[derive(Clone, Default)]
pub(super) struct Names {
    directories: BTreeSet<String>,
    seen: BTreeMap<String, Inode>,
    durable: BTreeMap<String, Inode>,
    unsynced: Vec<DirectoryChange>,
}

impl Names {
    /// The file with this name.
    ///
    /// # Errors
    /// `NotFound`, `IsADirectory`, or `NotADirectory` if a parent is a file.
    pub(super) fn find(&self, name: &str) -> io::Result<Inode> {
        self.enter(parent(name))?;
        match self.seen.get(name) {
            Some(inode) => Ok(*inode),
            None if self.directories.contains(name) => Err(ErrorKind::IsADirectory.into()),
            None => Err(missing(name)),
        }
    }

    /// Creates the missing parent directories of `name`.
    ///
    /// # Errors
    /// `NotADirectory` if a parent is a file, `IsADirectory` if `name` is a directory.
    pub(super) fn make_room(&mut self, name: &str) -> io::Result<()> {
        for (at, _) in name.match_indices('/') {
            let directory = &name[..at];
            if self.seen.contains_key(directory) {
                return Err(ErrorKind::NotADirectory.into());
            }
            if self.directories.insert(directory.to_owned()) {
                self.apply(parent(directory), Some(directory)); // syncing the parent makes the new directory durable
            }
        }
        if self.directories.contains(name) { Err(ErrorKind::IsADirectory.into()) } else { Ok(()) }
    }

    /// Names a new file. The parent directories must exist.
    pub(super) fn create(&mut self, name: &str, inode: Inode) {
        self.seen.insert(name.to_owned(), inode);
        self.unsynced.push(DirectoryChange::Create { name: name.to_owned(), inode });
    }

    /// Gives a file a second name.
    ///
    /// # Errors
    /// `AlreadyExists`, or as [`Names::rename`].
    pub(super) fn link(&mut self, from: &str, to: &str) -> io::Result<()> {
        let inode = self.find(from)?;
        self.make_room(to)?;
        if self.seen.contains_key(to) {
            return Err(ErrorKind::AlreadyExists.into());
        }
        self.create(to, inode);
        Ok(())
    }

    pub(super) fn remove(&mut self, name: &str) {
        if let Some(inode) = self.seen.remove(name) {
            self.unsynced.push(DirectoryChange::Remove { name: name.to_owned(), inode });
        }
    }

    /// # Errors
    /// See [`Names::find`] and [`Names::make_room`].
    pub(super) fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let inode = self.find(from)?;
        self.make_room(to)?;
        if from != to {
            self.seen.remove(from);
            self.seen.insert(to.to_owned(), inode);
            self.unsynced.push(DirectoryChange::Rename {
                from: from.to_owned(),
                to: to.to_owned(),
                inode,
                left: false,
            });
        }
        Ok(())
    }

    /// Lists the files in a directory, without subdirectories.
    ///
    /// # Errors
    /// `NotADirectory`. A missing directory is listed as empty.
    pub(super) fn list(&self, directory: &str) -> io::Result<Vec<(&str, Inode)>> {
        match self.enter(directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entered => entered?,
        }
        let files = self.seen.iter().filter(|(name, _)| parent(name) == directory);
        Ok(files.map(|(name, inode)| (name.rsplit('/').next().unwrap_or(name), *inode)).collect())
    }

    /// Changes in this directory become durable.
    ///
    /// # Errors
    /// `NotFound` or `NotADirectory`.
    pub(super) fn sync(&mut self, directory: &str) -> io::Result<()> {
        self.enter(directory)?;
        self.apply(directory, None);
        Ok(())
    }

    /// Simulates a failed sync: only some changes in this directory become durable. The rest stay visible until a
    /// crash.
    ///
    /// # Errors
    /// See [`Names::sync`].
    pub(super) fn fail_sync(&mut self, directory: &str, rng: &mut Rng) -> io::Result<()> {
        self.enter(directory)?;
        self.lose(|change| change.directory() == directory && rng.bool());
        self.apply(directory, None);
        Ok(())
    }

    /// Drops unsynced changes, according to `faults`.
    pub(super) fn crash(&mut self, faults: &DiskFaults, rng: &mut Rng, loss: &mut CrashLoss) {
        let mut spared = spared(self.unsynced.len(), faults, rng).into_iter();
        loss.names += self.lose(|_| spared.next() == Some(false));
        self.unsynced.drain(..).for_each(|change| perform(&mut self.durable, &change));
        self.seen.clone_from(&self.durable);
    }

    /// Drops the selected changes and all later changes of the same names. Returns how many were dropped.
    fn lose(&mut self, mut lost: impl FnMut(&DirectoryChange) -> bool) -> u64 {
        let (before, mut names) = (self.unsynced.len(), BTreeSet::new());
        self.unsynced.retain(|change| {
            let lost = lost(change) || change.names().any(|name| names.contains(name));
            if lost {
                names.extend(change.names().map(str::to_owned));
            }
            !lost
        });
        (before - self.unsynced.len()) as u64
    }

    /// The files that have, or may have after a crash, a name.
    pub(super) fn in_use(&self) -> BTreeSet<Inode> {
        let named = self.seen.values().chain(self.durable.values()).copied();
        named.chain(self.unsynced.iter().map(DirectoryChange::inode)).collect()
    }

    pub(super) fn seen(&self) -> impl Iterator<Item = Inode> {
        self.seen.values().copied()
    }

    /// Lists the paths of all files.
    pub(super) fn paths(&self) -> impl Iterator<Item = &str> {
        self.seen.keys().map(String::as_str)
    }

    fn enter(&self, directory: &str) -> io::Result<()> {
        let above = directory.match_indices('/').map(|(at, _)| &directory[..at]);
        for directory in above.chain([directory]).filter(|directory| !directory.is_empty()) {
            if self.seen.contains_key(directory) {
                return Err(ErrorKind::NotADirectory.into());
            }
            if !self.directories.contains(directory) {
                return Err(missing(directory));
            }
        }
        Ok(())
    }

    /// Makes all changes in `directory` durable. Earlier changes of the same names become durable too, because a name
    /// must be free before another file can use it.
    ///
    /// A rename across directories becomes durable with the target directory. Until the source directory is synced too,
    /// a crash may restore the old name, unless that name was reused (such as `taken`).
    fn apply(&mut self, directory: &str, taken: Option<&str>) {
        let mut names: BTreeSet<String> = taken.map(str::to_owned).into_iter().collect();
        let mut waiting = Vec::new();
        let mut happening = Vec::new();
        for mut change in std::mem::take(&mut self.unsynced).into_iter().rev() {
            let needed = change.names().any(|name| names.contains(name));
            let here = change.directory() == directory;
            match &mut change {
                DirectoryChange::Rename { from, to, inode, left: left @ false }
                    if !needed && parent(from) != parent(to) =>
                {
                    if here {
                        waiting.push(DirectoryChange::Remove { name: from.clone(), inode: *inode });
                        names.insert(to.clone());
                        happening.push(DirectoryChange::Create { name: to.clone(), inode: *inode });
                    } else {
                        *left = parent(from) == directory;
                        waiting.push(change);
                    }
                }
                _ if needed || here => {
                    names.extend(change.names().map(str::to_owned));
                    happening.push(change);
                }
                _ => waiting.push(change),
            }
        }
        happening.iter().rev().for_each(|change| perform(&mut self.durable, change));
        waiting.reverse();
        self.unsynced = waiting;
    }
}

/// Applies one change atomically. A name is not removed if it now refers to another file.
fn perform(names: &mut BTreeMap<String, Inode>, change: &DirectoryChange) {
    match change {
        DirectoryChange::Create { name, inode } => {
            names.insert(name.clone(), *inode);
        }
        DirectoryChange::Remove { name, inode } => {
            if names.get(name) == Some(inode) {
                names.remove(name);
            }
        }
        DirectoryChange::Rename { from, to, inode, .. } => {
            if names.get(from) == Some(inode) {
                names.remove(from);
            }
            names.insert(to.clone(), *inode);
        }
    }
}

/// Returns the parent directory of `name`. The component's root directory is the empty string.
pub(super) fn parent(name: &str) -> &str {
    name.rsplit_once('/').map_or("", |(directory, _)| directory)
}

fn missing(name: &str) -> io::Error {
    io::Error::new(ErrorKind::NotFound, format!("no file '{name}'"))
}
