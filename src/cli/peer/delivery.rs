//! Brings a picture into a file or onto the terminal, so that a failure or Ctrl-C costs no view.
//!
//! | the peer | the command | after a failure here |
//! |---|---|---|
//! | offers the picture | makes room in the file | nothing is counted |
//! | counts the view, and sends the picture | does all that can fail, but shows nothing | the peer keeps the view |
//! | gives up the view | shows the picture | the view is spent |

use super::screen::{Drawing, Screen};
use crate::cli::free_name;
use crate::cli::output_file::OutputFile;
use crate::cli::terminal::Terminal;
use crate::cli::{CliError, INTERRUPTED};
use crate::runtime::stop_signals::on_stop_signal;
use std::fs::File;
use std::io::{self, IsTerminal, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const NOT_COUNTED: &str = "nothing was counted";
const KEPT: &str = "the running peer keeps the view for the next look";

/// The temporary file and the progress. The handler of Ctrl-C needs both.
#[derive(Default)]
struct Shared {
    file: Option<OutputFile>,
    /// Whether the file was filled with zeros.
    is_filled: bool,
    step: Step,
}

impl Shared {
    /// Removes an unfinished file. A redirected standard output can only be emptied.
    fn discard(&mut self) {
        if let Some(mut file) = self.file.take().filter(|_| self.is_filled) {
            let _ = file.writer().get_ref().set_len(0); // the failure that led here is reported
        }
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Step {
    #[default]
    Waiting,
    Counting,
    Taking,
    Shown,
    Closed,
}

pub(super) struct Delivery {
    /// `None` for the terminal.
    path: Option<PathBuf>,
    shared: Arc<Mutex<Shared>>,
    /// The bytes that are not written yet.
    rest: Vec<u8>,
    drawing: Option<Drawing>,
    screen: Option<Screen>,
}

impl Delivery {
    /// Opens the destination, and takes over Ctrl-C.
    pub(super) fn open(path: Option<&Path>) -> Result<Self, CliError> {
        let unusable = |path, error| CliError::usage(format!("cannot create {path:?}: {error} ({NOT_COUNTED})"));
        let file = path.map(|path| create(path).map_err(|error| unusable(path, error))).transpose()?;
        let shared = Arc::new(Mutex::new(Shared { file, ..Shared::default() }));
        let interrupted = shared.clone();
        on_stop_signal(move || interrupt(&interrupted)).map_err(CliError::failed)?;
        Ok(Delivery { path: path.map(PathBuf::from), shared, rest: Vec::new(), drawing: None, screen: None })
    }

    /// Fills the file with zeros, so that a full disk shows now.
    pub(super) fn make_room(&mut self, bytes: u64) -> Result<(), CliError> {
        self.write(NOT_COUNTED, |file| {
            let is_new = is_new_file(file)?;
            lock(&self.shared).is_filled = is_new;
            if is_new { io::copy(&mut io::repeat(0).take(bytes), file).and_then(|_| file.rewind()) } else { Ok(()) }
        })?;
        lock(&self.shared).step = Step::Counting;
        Ok(())
    }

    /// Decodes the picture for the terminal, or writes its first byte. Only a write shows whether a pipe still works.
    pub(super) fn prepare(&mut self, mut picture: Vec<u8>) -> Result<(), CliError> {
        if self.path.is_none() {
            let undecodable = |error| CliError::failed(format!("{error} ({KEPT})"));
            self.drawing = Some(Drawing::of(&picture).map_err(undecodable)?);
        }
        let (length, first) = (picture.len() as u64, Vec::from_iter(picture.drain(..picture.len().min(1))));
        self.write(KEPT, |file| {
            is_new_file(file)?.then(|| file.set_len(length)).transpose()?;
            file.write_all(&first)
        })?;
        self.rest = picture;
        lock(&self.shared).step = Step::Taking;
        Ok(())
    }

    /// Returns the path of the finished file, or `None` if the picture is on the screen.
    pub(super) fn show(&mut self, caption: &str) -> Result<Option<&Path>, CliError> {
        const SPENT: &str = "the view was counted";
        self.write(SPENT, |file| file.write_all(&self.rest))?;
        let file = lock(&self.shared).file.take();
        let saved = file.map_or(Ok(None), |file| file.finish_with(free_name::take_next));
        self.path = saved.map_err(|error| self.unwritten(&error, SPENT))?.or(self.path.take());
        self.screen = self.drawing.take().map(|drawing| Screen::show(&drawing, caption));
        lock(&self.shared).step = Step::Shown;
        Ok(self.path.as_deref())
    }

    /// Returns whether the user has closed the picture with Enter or Ctrl-C. Then the terminal is restored.
    pub(super) fn close_on_request(&mut self) -> bool {
        self.screen.take_if(|screen| screen.is_closed() || lock(&self.shared).step == Step::Closed).is_some()
    }

    /// Works on a second descriptor, so that a blocked pipe does not block Ctrl-C.
    fn write(&self, effect: &str, write: impl FnOnce(&mut File) -> io::Result<()>) -> Result<(), CliError> {
        let file = lock(&self.shared).file.as_mut().map(|file| file.writer().get_ref().try_clone());
        file.map_or(Ok(()), |file| write(&mut file?)).map_err(|error| self.unwritten(&error, effect))
    }

    fn unwritten(&self, error: &io::Error, effect: &str) -> CliError {
        CliError::failed(format!("cannot write {:?}: {error} ({effect})", self.path.clone().unwrap_or_default()))
    }
}

impl Drop for Delivery {
    /// The handler of Ctrl-C keeps the shared state alive, so the file does not go by itself.
    fn drop(&mut self) {
        lock(&self.shared).discard();
    }
}

fn create(path: &Path) -> io::Result<OutputFile> {
    // A saved picture may have cost its last view.
    if path.is_file() && !path.starts_with("/dev") {
        return Err(io::Error::other("the file exists: choose another name"));
    }
    let mut file = OutputFile::create(path, |path| path.with_file_name(format!(".view-{}.part", std::process::id())))?;
    match file.writer().get_ref().is_terminal() {
        true => Err(io::Error::other("this is a terminal: leave out --out")),
        false => Ok(file),
    }
}

/// A redirected standard output can be a regular file, too. But that file may have other content, or may only append.
fn is_new_file(file: &mut File) -> io::Result<bool> {
    let appends = rustix::fs::fcntl_getfl(&*file)?.contains(rustix::fs::OFlags::APPEND);
    Ok(file.metadata()?.is_file() && !appends && file.stream_position()? == 0)
}

/// Handles Ctrl-C. A view that is being counted gets some time to arrive.
fn interrupt(shared: &Mutex<Shared>) {
    let (began, first_step) = (Instant::now(), lock(shared).step);
    loop {
        let mut shared = lock(shared);
        let (seconds, effect) = match shared.step {
            Step::Waiting => (0, NOT_COUNTED),
            Step::Counting => (2, "if the view was counted, the running peer keeps it for the next look"),
            Step::Taking => (10, "the view may be spent"),
            Step::Shown if first_step == Step::Shown => return shared.step = Step::Closed,
            Step::Shown | Step::Closed => return,
        };
        if began.elapsed().as_secs() >= seconds {
            shared.discard();
            Terminal::new().complain(&format!("interrupted ({effect})"));
            std::process::exit(INTERRUPTED.into());
        }
        drop(shared);
        std::thread::sleep(Duration::from_millis(10));
    }
}

fn lock(shared: &Mutex<Shared>) -> MutexGuard<'_, Shared> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}
