//! Gives a finished file its name without replacing another one. An earlier check of the name proves nothing.

use super::output_file::folder_of;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;

fn hash(path: &Path) -> Option<blake3::Hash> {
    let file = path.is_file().then(|| File::open(path).ok())??;
    Some(blake3::Hasher::new().update_reader(file).ok()?.finalize())
}

/// Syncs `file`, which is open at `partial`, and moves it to `path`. An equal file there counts as success.
pub(super) fn take(file: &File, partial: &Path, path: &Path) -> io::Result<()> {
    file.sync_all()?;
    if move_if_free(partial, path)? {
        return Ok(());
    }
    let is_equal = hash(path).is_some_and(|there| hash(partial) == Some(there));
    fs::remove_file(partial)?;
    is_equal.then_some(()).ok_or_else(|| io::Error::other("another file has taken this name meanwhile, and stays"))
}

/// Like [`take`], but gives way to any file. Returns `path`, or a name such as `a.2.png` beside it.
#[cfg(any(feature = "stego_service", feature = "cloud"))]
pub(super) fn take_next(file: &File, partial: &Path, path: &Path) -> io::Result<std::path::PathBuf> {
    file.sync_all()?;
    let (mut next, mut number) = (path.to_owned(), 1_u64);
    while !move_if_free(partial, &next)? {
        number += 1;
        next = path.with_extension(number.to_string()).with_added_extension(path.extension().unwrap_or_default());
    }
    Ok(next)
}

fn move_if_free(from: &Path, to: &Path) -> io::Result<bool> {
    let moved = match renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        // Some file systems lack the flag. An empty file then holds the name.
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
#[test]
fn a_name_that_is_taken_keeps_its_file() {
    let path = std::env::temp_dir().join(format!("nodewright-free-{}.txt", std::process::id()));
    let partial = path.with_extension("part");
    let written = |text: &str| fs::write(&partial, text).and_then(|()| File::open(&partial)).unwrap();
    assert_eq!(["a", "a", "b"].map(|text| take(&written(text), &partial, &path).is_ok()), [true, true, false]);
    let next = take_next(&written("c"), &partial, &path).unwrap();
    for (path, text) in [(path, "a"), (next, "c")] {
        assert_eq!(fs::read_to_string(&path).unwrap(), text);
        fs::remove_file(path).unwrap();
    }
}
