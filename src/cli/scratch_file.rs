//! Temporary files. Creating one never replaces an existing file.

use rustix::fs::{AtFlags, CWD};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// The longest name of a file on the file systems of Linux, in bytes.
const NAME_BYTES_MAX: usize = 255;

/// Returns a file in the folder for temporary files (`TMPDIR`). Closing the file deletes its content.
#[cfg(any(feature = "http", feature = "ring"))]
pub(super) fn temporary() -> io::Result<File> {
    let folder = std::env::temp_dir();
    let named = |error: io::Error| {
        io::Error::new(error.kind(), format!("no temporary file in {}: {error}; set TMPDIR", folder.display()))
    };
    unlinked(&folder).map_err(named)
}

/// Returns a file in `folder` that disappears when it is closed.
#[cfg(any(feature = "http", feature = "ring"))]
pub(super) fn unlinked(folder: &Path) -> io::Result<File> {
    let (file, path) = create(&folder.join(format!(".nodewright-{}", std::process::id())))?;
    fs::remove_file(path).map(|()| file)
}

/// Creates a file at `wanted`, or under a similar name if that one is taken or too long.
pub(super) fn create(wanted: &Path) -> io::Result<(File, PathBuf)> {
    at_free_name(wanted, |path| File::create_new(path))
}

/// Creates a file in `folder` that has no name until [`name`] is called, so that not even a crash leaves it behind.
/// Returns `None` if the system cannot do that.
#[cfg(target_os = "linux")]
pub(super) fn nameless(folder: &Path) -> Option<File> {
    use rustix::fs::{Mode, OFlags};
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(folder, flags, Mode::from_raw_mode(0o666)).ok()?);
    descriptor_path(&file).exists().then_some(file)
}

#[cfg(not(target_os = "linux"))]
pub(super) fn nameless(_: &Path) -> Option<File> {
    None
}

/// Gives a [`nameless`] file the name `wanted`, or a similar name.
pub(super) fn name(file: &File, wanted: &Path) -> io::Result<PathBuf> {
    let link = |path: &Path| Ok(rustix::fs::linkat(CWD, descriptor_path(file), CWD, path, AtFlags::SYMLINK_FOLLOW)?);
    at_free_name(wanted, link).map(|((), path)| path)
}

fn descriptor_path(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

fn at_free_name<T>(wanted: &Path, make: impl Fn(&Path) -> io::Result<T>) -> io::Result<(T, PathBuf)> {
    let mut taken = 0;
    loop {
        let path = with_ending(wanted, &if taken == 0 { String::new() } else { format!(".{taken}") });
        match make(&path) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => taken += 1,
            made => return made.map(|made| (made, path)),
        }
    }
}

/// Opens or creates the file at `path` for appending, and locks it. Returns `None` if the lock cannot be taken, or if
/// the file was renamed meanwhile.
#[cfg(feature = "ring")]
pub(super) fn resume(path: &Path) -> io::Result<Option<File>> {
    use std::os::unix::fs::OpenOptionsExt;
    let no_link = libc::O_NOFOLLOW;
    let file = File::options().read(true).append(true).create(true).custom_flags(no_link).open(path)?;
    // The previous writer may have given the file its final name between the opening and the lock.
    Ok((file.try_lock().is_ok() && is_at(&file, path)).then_some(file))
}

/// Returns whether `path` still names the open `file`.
#[cfg(feature = "ring")]
pub(super) fn is_at(file: &File, path: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;
    let identity = |about: io::Result<std::fs::Metadata>| about.ok().map(|it| (it.dev(), it.ino()));
    identity(file.metadata()).is_some_and(|open| identity(path.symlink_metadata()) == Some(open))
}

/// Appends `ending` to the name of a file. If the result would be too long, a checksum replaces the end of the name.
pub(super) fn with_ending(path: &Path, ending: &str) -> PathBuf {
    let name = path.file_name().unwrap_or_default();
    let ending = match name.len() + ending.len() > NAME_BYTES_MAX {
        true => format!("~{:08x}{ending}", crc32c::crc32c(name.as_bytes())),
        false => ending.to_owned(),
    };
    let room = NAME_BYTES_MAX - ending.len();
    let kept = name.to_str().map_or(room.min(name.len()), |text| text.floor_char_boundary(room));
    path.with_file_name(OsStr::from_bytes(&[&name.as_bytes()[..kept], ending.as_bytes()].concat()))
}
