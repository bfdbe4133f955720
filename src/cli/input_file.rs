//! The file that a command reads: a regular file, a pipe, or standard input.

use super::steady_file::SteadyFile;
use super::{CliError, scratch_file};
use crate::runtime::stop_signals::has_arrived;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// How often to check for Ctrl-C while a pipe is silent.
const POLL_INTERVAL: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };

/// An open input.
pub(super) struct InputFile {
    file: File,
    /// In bytes; `None` for a stream.
    length: Option<u64>,
    /// The reader that detects changes by other programs. `None` for a stream, and for a temporary copy of one.
    steady: Option<SteadyFile>,
    stops: Option<flume::Receiver<()>>,
    /// Bytes that were peeked at. The next read returns them first.
    peeked: Vec<u8>,
}

impl InputFile {
    /// `-` is standard input.
    pub(super) fn open(path: &Path) -> Result<Self, CliError> {
        let open = || {
            let is_standard = path.as_os_str() == "-";
            // Opening a named pipe would block until it has a writer, and Ctrl-C could not interrupt that. The first read waits instead.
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
            // Two kinds of regular file are read as streams, because their size is not the length of the input: the
            // files of /proc, which report size 0, and a standard input of which a script has already read the start.
            let is_whole = about.is_file() && about.len() > 0 && file.stream_position()? == 0;
            let steady = is_whole.then(|| SteadyFile::new(file.try_clone()?, &about)).transpose()?;
            Ok(InputFile { file, length: is_whole.then_some(about.len()), steady, stops: None, peeked: Vec::new() })
        };
        open().map_err(|error| CliError::usage(format!("{}: {error}", path.display())))
    }

    /// Makes reads fail once `stops` holds a value (Ctrl-C), even while they wait for a pipe.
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
        self.steady.iter_mut().for_each(SteadyFile::rewind);
        self.file.rewind()
    }

    /// Returns the file of an input with a length. Call [`InputFile::check_unchanged`] after reading it.
    #[cfg(feature = "ring")]
    pub(super) fn file(&self) -> &File {
        debug_assert!(self.length.is_some(), "a stream is read only through `Read`");
        &self.file
    }

    /// Fails if another program has changed the file since it was opened. The file may have grown.
    #[cfg(feature = "ring")]
    pub(super) fn check_unchanged(&self) -> io::Result<()> {
        self.steady.as_ref().map_or(Ok(()), SteadyFile::check_whole)
    }

    /// Runs `read` on one consistent version of the file. `read` must stop at [`InputFile::length`], and must have no
    /// effect if reading the input fails. If the file grows meanwhile, blocks that were not hashed yet may have been
    /// overwritten too. Reading then fails, and `read` runs once more on the longer version.
    #[cfg(feature = "ring")]
    pub(super) fn read_one_version<T>(&mut self, mut read: impl FnMut(&mut Self) -> T) -> io::Result<T> {
        self.steady.iter_mut().for_each(SteadyFile::refuse_late);
        let first = read(self);
        let Some(steady) = self.steady.as_mut().filter(|steady| steady.has_refused_late()) else { return Ok(first) };
        self.length = Some(steady.catch_up(|| check(self.stops.as_ref()))?);
        Ok(read(self))
    }

    fn read_file(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let is_ready = |file: &File| {
            rustix::io::retry_on_intr(|| poll(&mut [PollFd::new(file, PollFlags::IN)], Some(&POLL_INTERVAL)))
        };
        while self.length.is_none() && is_ready(&self.file)? == 0 {
            check(self.stops.as_ref())?;
        }
        let length = match &mut self.steady {
            Some(steady) => steady.read(buffer)?,
            None => self.file.read(buffer)?,
        };
        if length == 0 && self.length.is_none() && self.stops.is_some() {
            // Ctrl-C also kills the writer of the pipe, perhaps just before this process gets the signal. Wait for the
            // signal, so that a truncated input is not taken for a complete one.
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
        check(self.stops.as_ref()).map(|()| length)
    }
}

fn check(stops: Option<&flume::Receiver<()>>) -> io::Result<()> {
    // Not `ErrorKind::Interrupted`: readers would try again.
    if stops.is_some_and(|stops| !stops.is_empty() || has_arrived()) {
        Err(io::Error::other("interrupted"))
    } else {
        Ok(())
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
    use std::time::SystemTime;

    #[cfg(feature = "ring")]
    #[test]
    fn a_file_that_changes_and_grows_before_its_first_read_is_not_cut_to_its_old_length() {
        const MIB: usize = 1 << 20;
        for (old, new) in [(3, 9), (MIB, MIB + 1), (5, 2 * MIB), (2 * MIB + 1, 3 * MIB + 7)] {
            let (mut file, content) = (scratch_file::temporary().unwrap(), vec![7; new]);
            let about = file.set_len(old as u64).and_then(|()| file.metadata()).unwrap();
            file.write_all(&content).unwrap();
            let steady = Some(SteadyFile::new(file.try_clone().unwrap(), &about).unwrap());
            let mut input = InputFile { file, length: Some(about.len()), steady, stops: None, peeked: Vec::new() };
            let read = input.read_one_version(|input| {
                let mut bytes = vec![0; input.length().unwrap() as usize];
                input.read_exact(&mut bytes).map(|()| bytes)
            });
            assert!(read.unwrap().unwrap() == content, "from {old} to {new} bytes");
        }
    }

    #[test]
    fn a_file_may_grow_but_not_change_while_it_is_read() {
        let path = std::env::temp_dir().join(format!("nodewright-input-{}", std::process::id()));
        for (new, is_read) in [("old and more", true), ("new", false), ("new and more", false)] {
            let mut file = File::create(&path).expect("a file");
            file.write_all(b"old").and_then(|()| file.set_modified(SystemTime::UNIX_EPOCH)).expect("is written");
            let mut input = InputFile::open(&path).map_err(|error| error.message).expect("is opened");
            std::fs::write(&path, new).expect("is written");
            assert_eq!(input.read_exact(&mut [0; 3]).is_ok(), is_read, "{new}");
        }
        std::fs::remove_file(path).expect("a file");
    }
}
