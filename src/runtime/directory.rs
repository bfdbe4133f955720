//! A component's directory, either writable or read-only with an in-memory overlay.

use super::disk::{self, OpenFiles};
use super::disk_space::Reserve;
use crate::component::{DiskDone, DiskOp, file_to_read};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::PathBuf;

/// A component's directory as its node uses it.
pub(super) enum Directory {
    /// Operations change the files.
    Changed(OpenFiles),
    /// Changes are kept in memory only.
    Unchanged(Overlay),
}

impl Directory {
    pub(super) fn new(dir: PathBuf, reserve: Reserve, unchanged: bool) -> Self {
        if unchanged {
            Directory::Unchanged(Overlay::new(dir))
        } else {
            Directory::Changed(OpenFiles::new(dir, reserve))
        }
    }

    /// Performs one operation.
    ///
    /// # Errors
    /// See [`OpenFiles::perform`].
    pub(super) fn perform(&mut self, op: DiskOp) -> io::Result<DiskDone> {
        match self {
            Directory::Changed(files) => files.perform(op),
            Directory::Unchanged(files) => files.perform(op),
        }
    }

    pub(super) fn close_files(&mut self) {
        if let Directory::Changed(files) = self {
            files.close_all();
        }
    }
}

/// An in-memory overlay on a read-only directory. The component's writes are lost when the node stops.
pub(super) struct Overlay {
    dir: PathBuf,
    /// Files that were written or (`None`) removed.
    changed: BTreeMap<String, Option<Vec<u8>>>,
    /// Maps the new name of a renamed or linked file to its name on the disk. The content is not copied into `changed`,
    /// because it may be too large for the memory.
    aliases: BTreeMap<String, String>,
}

impl Overlay {
    pub(super) fn new(dir: PathBuf) -> Self {
        Overlay { dir, changed: BTreeMap::new(), aliases: BTreeMap::new() }
    }

    /// Performs one operation.
    ///
    /// # Errors
    /// The same errors as on a real directory.
    pub(super) fn perform(&mut self, op: DiskOp) -> io::Result<DiskDone> {
        op.check()?;
        if let Some((from, to)) = op.as_link() {
            return self.copy(from, to.into()).map(|()| DiskDone::Ok);
        }
        match op {
            DiskOp::Append { name, bytes } => self.for_writing(name)?.extend_from_slice(&bytes),
            DiskOp::WriteAt { name, offset, bytes } => {
                let (file, offset) = (self.for_writing(name)?, offset as usize);
                let end = offset + bytes.len();
                file.resize(file.len().max(end), 0);
                file[offset..end].copy_from_slice(&bytes);
            }
            DiskOp::Allocate { name, bytes } => self.for_writing(name)?.resize(bytes as usize, 0),
            DiskOp::Replace { name, bytes } => drop(self.changed.insert(name, Some(bytes.to_vec()))),
            DiskOp::Rename { from, to } => {
                self.copy(&from, to.clone())?;
                self.changed.extend((from != to).then_some((from, None)));
            }
            DiskOp::Remove { name } => drop(self.changed.insert(name, None)),
            DiskOp::Sync { .. } | DiskOp::SyncDir { .. } => {}
            DiskOp::Read { name, offset, bytes } => {
                return self.read(file_to_read(&name).0, offset, bytes).map(DiskDone::Read);
            }
            DiskOp::List { name } => return self.list(&name).map(DiskDone::List),
        }
        Ok(DiskDone::Ok)
    }

    fn copy(&mut self, from: &str, to: String) -> io::Result<()> {
        self.read(from, 0, 0)?;
        match self.changed.get(from).cloned() {
            Some(file) => _ = self.changed.insert(to, file),
            None => {
                self.changed.remove(&to);
                self.aliases.insert(to, self.on_disk(from).into());
            }
        }
        Ok(())
    }

    fn on_disk<'n>(&'n self, name: &'n str) -> &'n str {
        self.aliases.get(name).map_or(name, String::as_str)
    }

    fn read(&self, name: &str, offset: u64, bytes: u64) -> io::Result<Bytes> {
        match self.changed.get(name) {
            Some(Some(file)) => {
                let from = file.len().min(offset as usize);
                let length = bytes.min(DiskOp::READ_BYTES_MAX) as usize;
                Ok(Bytes::copy_from_slice(&file[from..file.len().min(from + length)]))
            }
            Some(None) => Err(ErrorKind::NotFound.into()),
            None => disk::read(&disk::open(&self.dir, self.on_disk(name))?, offset, bytes),
        }
    }

    fn content(&self, name: &str) -> io::Result<Vec<u8>> {
        let mut content = Vec::new();
        loop {
            let more = self.read(name, content.len() as u64, DiskOp::READ_BYTES_MAX)?;
            if more.is_empty() {
                return Ok(content);
            }
            content.extend_from_slice(&more);
        }
    }

    /// Returns the in-memory copy of a file. Creates an empty one if the file does not exist.
    fn for_writing(&mut self, name: String) -> io::Result<&mut Vec<u8>> {
        if !matches!(self.changed.get(&name), Some(Some(_))) {
            let content = match self.content(&name) {
                Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
                other => other?,
            };
            self.changed.insert(name.clone(), Some(content));
        }
        self.changed.get_mut(&name).and_then(Option::as_mut).ok_or_else(|| ErrorKind::NotFound.into())
    }

    fn list(&self, dir: &str) -> io::Result<Vec<(String, u64)>> {
        let mut files: BTreeMap<String, u64> = disk::list(&self.dir.join(dir))?.into_iter().collect();
        for (name, on_disk) in &self.aliases {
            if let (true, file) = name.rsplit_once('/').map_or((dir.is_empty(), &**name), |it| (it.0 == dir, it.1)) {
                files.insert(file.into(), disk::open(&self.dir, on_disk)?.metadata()?.len());
            }
        }
        for (name, content) in &self.changed {
            let (parent, file) = name.rsplit_once('/').unwrap_or(("", name));
            match content {
                _ if parent != dir => {}
                Some(content) => drop(files.insert(file.into(), content.len() as u64)),
                None => drop(files.remove(file)),
            }
        }
        Ok(files.into_iter().collect())
    }
}
