//! The file that a command reads: a regular file, a pipe, or standard input.

use super::{CliError, scratch_file};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::SystemTime;

/// Interval between two looks for Ctrl-C while a pipe is silent.
const LOOK: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };

/// An open input.
pub(super) struct InputFile {
    file: File,
    /// In bytes; `None` for a stream.
    length: Option<u64>,
    /// The time of the last change of a regular file, when it was opened.
    modified: Option<SystemTime>,
    stops: Option<flume::Receiver<()>>,
    /// Bytes that were only looked at. They are the next to be read.
    peeked: Vec<u8>,
}

impl InputFile {
    /// `-` is standard input.
    pub(super) fn open(path: &Path) -> Result<Self, CliError> {
        let open = || {
            let is_standard = path.as_os_str() == "-";
            // Opening a named pipe would wait for its writer, deaf to Ctrl-C. The first read waits instead.
            let no_wait = rustix::fs::OFlags::NONBLOCK.bits() as i32;
            let mut file = if is_standard {
                io::stdin().as_fd().try_clone_to_owned()?.into()
            } else {
                File::options().read(true).custom_flags(no_wait).open(path)?
            };
            let about = file.metadata()?;
            if about.is_dir() {
                return Err(io::Error::new(ErrorKind::IsADirectory, "this is a folder: name a file"));
            }
            // The files of /proc claim to be empty, and a script may have read the start of standard input.
            let is_whole = about.is_file() && about.len() > 0 && file.stream_position()? == 0;
            let modified = about.modified().ok().filter(|_| is_whole);
            Ok(InputFile { file, length: is_whole.then_some(about.len()), modified, stops: None, peeked: Vec::new() })
        };
        open().map_err(|error| CliError::usage(format!("{}: {error}", path.display())))
    }

    /// Lets reads fail once `stops` holds a value, also while they wait for a pipe.
    pub(super) fn until(self, stops: &flume::Receiver<()>) -> Self {
        InputFile { stops: Some(stops.clone()), ..self }
    }

    /// Returns the length in bytes, unless the input is a stream.
    pub(super) fn length(&self) -> Option<u64> {
        self.length
    }

    /// Returns the start of the input, which can still be read afterwards. Waits until the start `is_enough`, has at least
    /// `bytes_max` bytes, or is the whole input.
    #[cfg(feature = "http")]
    pub(super) fn peek(&mut self, bytes_max: usize, is_enough: impl Fn(&[u8]) -> bool) -> io::Result<&[u8]> {
        let mut chunk = vec![0; bytes_max];
        while self.peeked.len() < bytes_max && !is_enough(&self.peeked) {
            match self.read_file(&mut chunk)? {
                0 => break,
                length => self.peeked.extend_from_slice(&chunk[..length]),
            }
        }
        Ok(&self.peeked)
    }

    /// Returns the content with a length, so that it can be read several times. A stream is copied into a temporary file.
    pub(super) fn with_length(mut self) -> io::Result<Self> {
        if self.length.is_some() {
            return self.rewind().map(|()| self);
        }
        let mut file = scratch_file::temporary()?;
        let length = io::copy(&mut self, &mut file).map_err(|error| match error.kind() {
            ErrorKind::StorageFull => io::Error::other("no room for a temporary copy: set TMPDIR to a larger disk"),
            _ => error,
        })?;
        file.rewind()?;
        Ok(InputFile { file, length: Some(length), ..self })
    }

    /// Goes back to the start of an input with a length.
    pub(super) fn rewind(&mut self) -> io::Result<()> {
        self.peeked.clear();
        self.file.rewind()
    }

    /// Like [`InputFile::with_length`], as a plain file.
    pub(super) fn into_file(self) -> io::Result<File> {
        self.with_length().map(|input| input.file)
    }

    fn check(&self) -> io::Result<()> {
        // Not `ErrorKind::Interrupted`: readers would try again.
        let is_stopped = self.stops.as_ref().is_some_and(|stops| !stops.is_empty());
        if is_stopped { Err(io::Error::other("interrupted")) } else { Ok(()) }
    }

    fn read_file(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let is_ready =
            |file: &File| rustix::io::retry_on_intr(|| poll(&mut [PollFd::new(file, PollFlags::IN)], Some(&LOOK)));
        while self.length.is_none() && is_ready(&self.file)? == 0 {
            self.check()?;
        }
        let length = self.file.read(buffer)?;
        if length == 0 && self.length.is_none() && self.stops.is_some() {
            // Ctrl-C also ends the writer of a pipe. The handler needs a moment, and the end must not count as complete.
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
        self.check_unchanged()?;
        self.check().map(|()| length)
    }

    /// Fails if the bytes read so far may mix two versions. A file that grows, as a log does, keeps its start.
    fn check_unchanged(&self) -> io::Result<()> {
        let Some((modified, length)) = self.modified.zip(self.length) else { return Ok(()) };
        let now = self.file.metadata()?;
        match now.len() <= length && now.modified()? != modified {
            true => Err(io::Error::other("the file has changed while it was read: wait for its writer, or use a copy")),
            false => Ok(()),
        }
    }
}

impl Read for InputFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.peeked.is_empty() {
            return self.read_file(buffer);
        }
        let length = self.peeked.as_slice().read(buffer)?;
        self.peeked.drain(..length);
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn a_file_may_grow_but_not_change_while_it_is_read() {
        let path = std::env::temp_dir().join(format!("nodewright-input-{}", std::process::id()));
        for (new, is_read) in [("old and more", true), ("new", false)] {
            let mut file = File::create(&path).expect("a file");
            file.write_all(b"old").and_then(|()| file.set_modified(SystemTime::UNIX_EPOCH)).expect("is written");
            let mut input = InputFile::open(&path).map_err(|error| error.message).expect("is opened");
            input.read_exact(&mut [0]).expect("is read");
            std::fs::write(&path, new).expect("is written");
            assert_eq!(input.read_exact(&mut [0; 2]).is_ok(), is_read, "{new}");
        }
        std::fs::remove_file(path).expect("a file");
    }
}
