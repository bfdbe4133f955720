//! The file into which a command writes its result.

use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

/// What stands behind the path that the user has named.
pub(super) enum Destination {
    /// A device, a pipe or an open descriptor such as `/dev/fd/3`. A rename would destroy it.
    Stream(File),
    /// A regular file or a free name, with symbolic links followed.
    File(PathBuf),
}

impl Destination {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let Ok(target) = fs::metadata(path) else { return Ok(Destination::File(path.into())) };
        let is_same = |out: Metadata| (out.dev(), out.ino()) == (target.dev(), target.ino());
        if !target.file_type().is_char_device() && fs::metadata("/dev/stdout").is_ok_and(is_same) {
            return Err(io::Error::other("this is the standard output, where the report goes: see --help"));
        }
        // Even if a descriptor leads to a regular file, its owner may have written there already.
        let is_descriptor = path.is_symlink() && ["/dev", "/proc"].iter().any(|root| path.starts_with(root));
        match target.is_file() && !is_descriptor {
            true => fs::canonicalize(path).map(Destination::File),
            false => OpenOptions::new().append(true).open(path).map(Destination::Stream),
        }
    }
}

/// Syncs `file`, which is open at `partial`, and moves it to `path`. It inherits the permissions of a file there.
pub(super) fn publish(file: &File, partial: &Path, path: &Path) -> io::Result<()> {
    if let Ok(replaced) = fs::metadata(path) {
        let _ = file.set_permissions(replaced.permissions()); // some file systems have none
    }
    file.sync_all()?;
    fs::rename(partial, path)
}

/// A result that gets its name only when it is complete and synced. A stream gets the bytes directly.
pub(super) struct OutputFile {
    out: BufWriter<File>,
    /// The present and the final name of an unfinished file.
    names: Option<(PathBuf, PathBuf)>,
}

impl OutputFile {
    /// `partial` derives the temporary name from the final one.
    pub(super) fn create(path: &Path, partial: impl FnOnce(&Path) -> PathBuf) -> io::Result<Self> {
        let (file, names) = match Destination::open(path)? {
            Destination::Stream(file) => (file, None),
            Destination::File(path) => {
                let partial = partial(&path);
                (File::create(&partial)?, Some((partial, path)))
            }
        };
        Ok(OutputFile { out: BufWriter::new(file), names })
    }

    pub(super) fn writer(&mut self) -> &mut BufWriter<File> {
        &mut self.out
    }

    pub(super) fn finish(mut self) -> io::Result<()> {
        self.out.flush()?;
        if let Some((partial, path)) = &self.names {
            publish(self.out.get_ref(), partial, path)?;
        }
        self.names = None;
        Ok(())
    }
}

impl Drop for OutputFile {
    fn drop(&mut self) {
        if let Some((partial, _)) = &self.names {
            let _ = fs::remove_file(partial); // the failure that led here is reported
        }
    }
}
