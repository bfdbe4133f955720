//! The file into which a command writes its result. It is written under a temporary name or none, synced, and then
//! renamed.
//!
//! No result may replace a file that its command reads. The argument parser registers the paths that the user has
//! typed, and a command that finds further inputs in a folder registers those with [`protect_input`].
//!
//! Where no existing file may be replaced, the rename itself refuses a name that is taken. An earlier check would race
//! with other programs.

use super::{CliError, escape, scratch_file, terminal};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::fs::{self, File, Metadata, OpenOptions, Permissions};
use std::io::{self, BufWriter, ErrorKind, IsTerminal, Write};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

/// The longest chain of symbolic links, as in Linux.
const LINKS_MAX: usize = 40;
/// The extended attribute that holds a file's POSIX access control list (ACL), and its maximum size in Linux.
const ACCESS_LIST: &str = "system.posix_acl_access";
const ACCESS_LIST_BYTES_MAX: usize = 64 << 10;
/// The exit status that a shell reports for a program whose pipe was closed.
const CLOSED_PIPE: u8 = 141;

/// The regular files that this process reads, by device and inode. So a link or another spelling is the same file.
static INPUTS: Mutex<BTreeMap<(u64, u64), PathBuf>> = Mutex::new(BTreeMap::new());

#[derive(Debug, thiserror::Error)]
#[error("the output would replace the input {} (it was not changed): name another file", .0.display())]
struct ReplacesInput(PathBuf);

/// Keeps all outputs of this process from replacing the file at `path`. `-` is standard input.
pub(super) fn protect_input(path: &Path) {
    if let Some(file) = regular_file(path, io::stdin()) {
        INPUTS.lock().unwrap_or_else(PoisonError::into_inner).insert(file, path.into());
    }
}

/// Refuses an output that is an input, for a caller that wants to know before it begins its work. [`publish`] refuses
/// it in any case. `-` is standard output.
pub(super) fn check_output(path: &Path) -> Result<(), CliError> {
    refuse_input(path).map_err(CliError::usage)
}

fn refuse_input(output: &Path) -> Result<(), ReplacesInput> {
    let inputs = INPUTS.lock().unwrap_or_else(PoisonError::into_inner);
    let input = regular_file(output, io::stdout()).and_then(|file| inputs.get(&file));
    input.map_or(Ok(()), |input| Err(ReplacesInput(input.clone())))
}

/// Returns the device and the inode of a regular file. The path `-` stands for the stream `standard`.
fn regular_file(path: &Path, standard: impl AsFd) -> Option<(u64, u64)> {
    let about = if path.as_os_str() == "-" { metadata_of(standard) } else { fs::metadata(path) };
    about.ok().filter(Metadata::is_file).map(|about| (about.dev(), about.ino()))
}

fn metadata_of(stream: impl AsFd) -> io::Result<Metadata> {
    File::from(stream.as_fd().try_clone_to_owned()?).metadata()
}

/// The kind of output that a path of the user names.
pub(super) enum Destination {
    /// Standard output, a device, a pipe or an open descriptor such as `/dev/fd/3`. A rename would destroy it.
    Stream(File),
    /// A regular file or a free name, with symbolic links followed.
    File(PathBuf),
}

impl Destination {
    /// `-` is standard output. If the result goes there, the command's report goes to standard error.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let target = fs::metadata(path).ok();
        if path.as_os_str() == "-" || target.as_ref().is_some_and(is_stdout) {
            return terminal::take_stdout().map(Destination::Stream);
        }
        if target.as_ref().is_some_and(Metadata::is_dir) || path.as_os_str().as_bytes().ends_with(b"/") {
            return Err(io::Error::new(ErrorKind::IsADirectory, "this names a folder: name a file"));
        }
        match followed(path)? {
            Some(path) if target.is_none_or(|target| target.is_file()) => Ok(Destination::File(path)),
            // Even if a descriptor leads to a regular file, its owner may have written there already.
            _ => OpenOptions::new().append(true).open(path).map(Destination::Stream),
        }
    }
}

/// Returns whether `target` is standard output. A character device never is: if both the result and the report go to
/// `/dev/null`, the report should not move to standard error.
fn is_stdout(target: &Metadata) -> bool {
    let out = metadata_of(io::stdout());
    !target.file_type().is_char_device() && out.is_ok_and(|out| (out.dev(), out.ino()) == (target.dev(), target.ino()))
}

/// Follows symbolic links, also to a name that is still free. Returns `None` if they lead to an open descriptor.
fn followed(path: &Path) -> io::Result<Option<PathBuf>> {
    let mut path = path.to_path_buf();
    for _ in 0..LINKS_MAX {
        let folder = folder_of(&path);
        if lists_descriptors(folder)? {
            return Ok(None);
        }
        match fs::read_link(&path) {
            Ok(next) => path = folder.join(next),
            Err(error) if error.kind() == ErrorKind::InvalidFilename => return Err(error),
            Err(_) => return Ok(Some(path)),
        }
    }
    Err(rustix::io::Errno::LOOP.into())
}

/// Returns whether the entries of `folder` stand for open descriptors. On Linux, `/dev/fd` is a link into `/proc`.
fn lists_descriptors(folder: &Path) -> io::Result<bool> {
    cfg_select! {
        target_os = "linux" => Ok(rustix::fs::statfs(folder)?.f_type == rustix::fs::PROC_SUPER_MAGIC),
        _ => Ok(folder.canonicalize()? == Path::new("/dev/fd")),
    }
}

pub(super) fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// [`publish`], or a function like it that replaces nothing.
pub(super) type Publish<T = ()> = fn(&File, &Path, &Path) -> io::Result<T>;

/// Syncs `file`, which is open at `partial`, and moves it to `path`. It inherits the permissions of a file there,
/// and its owner if the user may give it away. An input of the command is never replaced.
pub(super) fn publish(file: &File, partial: &Path, path: &Path) -> io::Result<()> {
    refuse_input(path).map_err(io::Error::other)?;
    if let Ok(replaced) = fs::metadata(path) {
        let _ = fchown(file, Some(replaced.uid()), Some(replaced.gid()))
            .or_else(|_| fchown(file, None, Some(replaced.gid())));
        // Drop the setuid and setgid bits: the new content must not run with the owner's rights. A failure is ignored,
        // because some file systems have no permissions.
        let _ = file.set_permissions(Permissions::from_mode(replaced.mode() & 0o777));
        // Copy the ACL, too. In a file with an ACL, the group bits are only its mask; without the ACL, they would grant
        // access to the whole group.
        let mut list: Vec<u8> = vec![0; ACCESS_LIST_BYTES_MAX];
        if let Ok(length) = rustix::fs::getxattr(path, ACCESS_LIST, &mut list[..]) {
            rustix::fs::fsetxattr(file, ACCESS_LIST, &list[..length], rustix::fs::XattrFlags::empty())?;
        }
    }
    file.sync_all()?;
    match fs::rename(partial, path) {
        // A single file that is mounted into a container can be overwritten, but not replaced.
        Err(error) if error.kind() == ErrorKind::ResourceBusy => {
            let mut mounted = File::create(path)?;
            io::copy(&mut File::open(partial)?, &mut mounted)?;
            mounted.sync_all().and_then(|()| fs::remove_file(partial))
        }
        // Syncing the folder is best effort, because the user may lack the right to read it.
        renamed => renamed.map(|()| _ = File::open(folder_of(path)).and_then(|folder| folder.sync_all())),
    }
}

/// Returns the error for a result that was not written to `path`. A closed pipe ends the command without a message.
pub(super) fn write_error(path: &Path, error: &io::Error) -> CliError {
    let name = if path.as_os_str() == "-" { "standard output".into() } else { path.to_string_lossy() };
    match error.kind() {
        ErrorKind::BrokenPipe => CliError { status: CLOSED_PIPE, message: String::new() },
        _ if error.get_ref().is_some_and(|cause| cause.is::<ReplacesInput>()) => CliError::usage(error),
        _ => CliError::failed(format!("cannot write {name}: {error}")),
    }
}

/// A result that gets its name only when it is complete and synced. A stream gets the bytes directly.
///
/// As a [`Write`], it escapes control codes if the stream is a terminal.
pub(super) struct OutputFile {
    out: BufWriter<File>,
    is_terminal: bool,
    /// `None` for a stream, and for a finished file.
    unfinished: Option<Unfinished>,
}

struct Unfinished {
    path: PathBuf,
    partial: PathBuf,
    /// Whether the file exists at `partial`. Otherwise it has no name yet.
    is_named: bool,
}

impl OutputFile {
    /// Opens the output for `path`. `partial` derives the temporary name from the final one. If a file already has the
    /// temporary name, it is left alone, and a similar name is used.
    pub(super) fn create(path: &Path, partial: impl FnOnce(&Path) -> PathBuf) -> io::Result<Self> {
        let path = match Destination::open(path)? {
            Destination::Stream(stream) => return Ok(OutputFile::stream(stream)),
            Destination::File(path) => path,
        };
        let (file, partial, is_named) = match scratch_file::nameless(folder_of(&path)) {
            Some(file) => (file, partial(&path), false),
            None => scratch_file::create(&partial(&path)).map(|(file, partial)| (file, partial, true))?,
        };
        let unfinished = Some(Unfinished { path, partial, is_named });
        Ok(OutputFile { out: BufWriter::new(file), is_terminal: false, unfinished })
    }

    /// Wraps a [`Destination::Stream`].
    pub(super) fn stream(stream: File) -> Self {
        OutputFile { is_terminal: stream.is_terminal(), out: BufWriter::new(stream), unfinished: None }
    }

    /// Returns the output without any escaping.
    #[cfg(feature = "cloud")]
    pub(super) fn writer(&mut self) -> &mut BufWriter<File> {
        &mut self.out
    }

    /// Returns whether the output is a pipe or a device.
    #[cfg(feature = "http")]
    pub(super) fn is_stream(&self) -> bool {
        self.unfinished.is_none()
    }

    /// Returns a file for intermediate data, on the same disk as the result if that is a file.
    #[cfg(feature = "http")]
    pub(super) fn scratch(&self) -> io::Result<File> {
        self.unfinished.as_ref().map_or_else(scratch_file::temporary, |it| scratch_file::unlinked(folder_of(&it.path)))
    }

    pub(super) fn finish(self) -> io::Result<()> {
        self.finish_with(publish).map(drop)
    }

    /// Flushes the output, and calls `publish` to give the file its final name. Returns `None` for a stream.
    pub(super) fn finish_with<T>(mut self, publish: Publish<T>) -> io::Result<Option<T>> {
        self.out.flush()?;
        let mut published = None;
        if let Some(Unfinished { path, partial, is_named }) = &mut self.unfinished {
            if !*is_named {
                // The first sync is slow. Do it while the file has no name, so that a crash during it leaves no file
                // behind.
                self.out.get_ref().sync_data()?;
                (*partial, *is_named) = (scratch_file::name(self.out.get_ref(), partial)?, true);
            }
            published = Some(publish(self.out.get_ref(), partial, path)?);
        }
        self.unfinished = None;
        Ok(published)
    }
}

impl Write for OutputFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !self.is_terminal {
            return self.out.write(bytes);
        }
        self.out.write_all(escape::for_terminal(&String::from_utf8_lossy(bytes)).as_bytes()).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

impl Drop for OutputFile {
    fn drop(&mut self) {
        if let Some(Unfinished { partial, is_named: true, .. }) = &self.unfinished {
            let _ = fs::remove_file(partial); // the failure that led here is reported
        }
    }
}

/// Like [`publish`], but replaces no file. If `path` already has the same content, that counts as success.
#[cfg(any(feature = "ring", feature = "stego"))]
pub(super) fn publish_new(file: &File, partial: &Path, path: &Path) -> io::Result<()> {
    file.sync_all()?;
    if move_if_free(partial, path)? {
        return Ok(());
    }
    let is_equal = hash(path).is_some_and(|there| hash(partial) == Some(there));
    fs::remove_file(partial)?;
    is_equal.then_some(()).ok_or_else(|| io::Error::other("another file has taken this name meanwhile, and stays"))
}

/// Like [`publish_new`], but if `path` is taken, chooses a name such as `a.2.png` beside it. Returns the name.
#[cfg(any(feature = "stego_service", feature = "cloud"))]
pub(super) fn publish_beside(file: &File, partial: &Path, path: &Path) -> io::Result<std::path::PathBuf> {
    file.sync_all()?;
    let (mut next, mut number) = (path.to_owned(), 1_u64);
    while !move_if_free(partial, &next)? {
        number += 1;
        next = path.with_extension(number.to_string()).with_added_extension(path.extension().unwrap_or_default());
    }
    Ok(next)
}

#[cfg(any(feature = "ring", feature = "stego"))]
fn hash(path: &Path) -> Option<blake3::Hash> {
    let file = path.is_file().then(|| File::open(path).ok())??;
    Some(blake3::Hasher::new().update_reader(file).ok()?.finalize())
}

fn move_if_free(from: &Path, to: &Path) -> io::Result<bool> {
    let moved = match renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        // Some file systems lack the flag. Then claim the name with an empty file first, and rename over that.
        Err(Errno::INVAL | Errno::NOSYS) => File::create_new(to).and_then(|_| fs::rename(from, to)),
        renamed => renamed.map_err(io::Error::from),
    };
    if moved.as_ref().is_err_and(|error| error.kind() == ErrorKind::AlreadyExists) {
        return Ok(false);
    }
    let _ = File::open(folder_of(to)).and_then(|folder| folder.sync_all()); // the user may lack the right to read it
    moved.map(|()| true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::fd::AsRawFd;
    use std::os::unix::fs::symlink;

    #[test]
    fn a_replaced_file_passes_on_its_permissions_but_no_right_to_run_as_its_owner() {
        let path = std::env::temp_dir().join(format!("nodewright-replaced-{}", std::process::id()));
        fs::write(&path, "old").and_then(|()| fs::set_permissions(&path, Permissions::from_mode(0o6750))).unwrap();
        OutputFile::create(&path, |path| path.with_extension("part")).and_then(OutputFile::finish).unwrap();
        assert_eq!(fs::metadata(&path).map(|about| (about.len(), about.mode() & 0o7777)).unwrap(), (0, 0o750));
        fs::remove_file(path).unwrap();
    }

    #[test]
    fn links_are_followed_to_free_names_but_not_through_descriptors() {
        let folder = std::env::temp_dir().join(format!("nodewright-output-{}", std::process::id()));
        fs::create_dir_all(&folder).expect("a folder");
        let open = File::create(folder.join("open")).expect("a file");
        let descriptor = format!("/dev/fd/{}", open.as_raw_fd());
        for (name, target) in [("first", "second"), ("second", "free"), ("circle", "circle"), ("fd", &descriptor)] {
            symlink(target, folder.join(name)).expect("a link");
        }
        assert_eq!(followed(&folder.join("first")).ok(), Some(Some(folder.join("free"))));
        assert!(followed(&folder.join("circle")).is_err() && followed(&folder.join("no/folder")).is_err());
        for path in [folder.join("fd"), descriptor.into(), "/dev/stdout".into(), "/proc/self/fd/2".into()] {
            assert_eq!(followed(&path).ok(), Some(None), "{path:?}");
        }
        fs::remove_dir_all(folder).expect("a folder");
    }

    #[test]
    fn a_name_that_is_taken_keeps_its_file() {
        let path = std::env::temp_dir().join(format!("nodewright-free-{}.txt", std::process::id()));
        let partial = path.with_extension("part");
        let written = |text: &str| fs::write(&partial, text).and_then(|()| File::open(&partial)).unwrap();
        assert_eq!(
            ["a", "a", "b"].map(|text| publish_new(&written(text), &partial, &path).is_ok()),
            [true, true, false]
        );
        let next = publish_beside(&written("c"), &partial, &path).unwrap();
        for (path, text) in [(path, "a"), (next, "c")] {
            assert_eq!(fs::read_to_string(&path).unwrap(), text);
            fs::remove_file(path).unwrap();
        }
    }
}
