//! Writes a picture to a file or draws it in the terminal, so that a failure or Ctrl-C costs no view.
//!
//! | the peer | the command | after a failure here |
//! |---|---|---|
//! | offers the picture | reserves the space in the file | nothing is counted |
//! | counts the view, and sends the picture | does all that can fail, but shows nothing | the peer keeps the view |
//! | hands the view over | shows the picture | the view is spent |
//!
//! The terminal's alternate screen keeps the picture out of the scrollback buffer.

use crate::cli::output_file::{self, OutputFile};
use crate::cli::terminal::Terminal;
use crate::cli::{CliError, INTERRUPTED};
use crate::runtime::stop_signals::on_stop_signal;
use crate::service::stego::{Cover, Error, ImageLimits};
use std::fs::File;
use std::io::{self, IsTerminal, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const NOT_COUNTED: &str = "nothing was counted";
const KEPT: &str = "the running peer keeps the view for the next look";

/// The temporary file and the current step of the view, shared with the Ctrl-C handler.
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

pub(super) struct Viewer {
    /// `None` for the terminal.
    path: Option<PathBuf>,
    shared: Arc<Mutex<Shared>>,
    /// The bytes that are not written yet.
    rest: Vec<u8>,
    drawing: Option<Drawing>,
    screen: Option<Screen>,
}

impl Viewer {
    /// Opens the destination, and takes over Ctrl-C.
    pub(super) fn open(path: Option<&Path>) -> Result<Self, CliError> {
        let unusable = |path, error| CliError::usage(format!("cannot create {path:?}: {error} ({NOT_COUNTED})"));
        let file = path.map(|path| create(path).map_err(|error| unusable(path, error))).transpose()?;
        let shared = Arc::new(Mutex::new(Shared { file, ..Shared::default() }));
        let interrupted = shared.clone();
        on_stop_signal(move || interrupt(&interrupted)).map_err(CliError::failed)?;
        Ok(Viewer { path: path.map(PathBuf::from), shared, rest: Vec::new(), drawing: None, screen: None })
    }

    /// Fills the file with zeros, so that a full disk shows now.
    pub(super) fn reserve_space(&mut self, bytes: u64) -> Result<(), CliError> {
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
        let saved = file.map_or(Ok(None), |file| file.finish_with(output_file::publish_beside));
        self.path = saved.map_err(|error| self.write_error(&error, SPENT))?.or(self.path.take());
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
        file.map_or(Ok(()), |file| write(&mut file?)).map_err(|error| self.write_error(&error, effect))
    }

    fn write_error(&self, error: &io::Error, effect: &str) -> CliError {
        CliError::failed(format!("cannot write {:?}: {error} ({effect})", self.path.clone().unwrap_or_default()))
    }
}

impl Drop for Viewer {
    /// Discards an unfinished file explicitly. The Ctrl-C handler keeps the shared state alive, so the file's own
    /// `Drop` would not run.
    fn drop(&mut self) {
        lock(&self.shared).discard();
    }
}

fn create(path: &Path) -> io::Result<OutputFile> {
    // Never overwrite a file: it may be a saved picture whose last view is spent.
    if path.is_file() && !path.starts_with("/dev") {
        return Err(io::Error::other("the file exists: choose another name"));
    }
    let mut file = OutputFile::create(path, |path| path.with_file_name(format!(".view-{}.part", std::process::id())))?;
    match file.writer().get_ref().is_terminal() {
        true => Err(io::Error::other("this is a terminal: leave out --out")),
        false => Ok(file),
    }
}

/// Returns whether `file` is a regular file that is written from its start, so that it may be filled with zeros and
/// truncated. A redirected standard output can be a regular file too, but may have other content, or be opened for
/// appending.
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

const ENTER: &str = "\x1b[?1049h\x1b[2J\x1b[H";
const LEAVE: &str = "\x1b[0m\x1b[2J\x1b[?1049l";

/// More pixels than any terminal has columns.
const SIDE_MAX: u16 = 2000;

/// The gray behind transparent pixels. Both black and white stand out against it.
const BACKGROUND: usize = 150;

/// A picture as characters that fit the terminal.
struct Drawing(String);

impl Drawing {
    fn of(picture: &[u8]) -> Result<Self, Error> {
        let picture = Cover::read_reduced(picture, &ImageLimits::PHOTOS, SIDE_MAX)?;
        let size = rustix::termios::tcgetwinsize(io::stdout()).ok().filter(|size| size.ws_col > 0 && size.ws_row > 2);
        let (columns, rows) = size.map_or((80, 24), |size| (size.ws_col.into(), usize::from(size.ws_row)));
        Ok(Drawing(draw(&picture, columns, rows - 2)))
    }
}

/// A displayed picture. Dropping it restores the terminal.
struct Screen {
    closed: flume::Receiver<()>,
}

impl Screen {
    fn show(Drawing(picture): &Drawing, caption: &str) -> Self {
        // Discard pending input: an earlier Enter would close the picture at once, and the view would be spent. The
        // error for a pipe, which has no such queue, is ignored.
        let _ = rustix::termios::tcflush(io::stdin(), rustix::termios::QueueSelector::IFlush);
        let (close, closed) = flume::bounded(1);
        std::thread::spawn(move || {
            let _ = io::stdin().read_line(&mut String::new()); // the end of the input also closes the picture
            let _ = close.send(());
        });
        write(&format!("{ENTER}{picture}{caption} Enter closes the picture.\n"));
        Screen { closed }
    }

    /// Returns whether the user has pressed Enter.
    fn is_closed(&self) -> bool {
        !self.closed.is_empty()
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        write(LEAVE);
    }
}

fn write(text: &str) {
    let _ = io::stdout().write_all(text.as_bytes()).and_then(|()| io::stdout().flush()); // the terminal may be gone
}

/// Draws two squares of the picture with each character: the upper half block, and its background.
fn draw(picture: &Cover, columns: usize, rows: usize) -> String {
    let (width, height) = (picture.width as usize, picture.height as usize);
    let side = width.div_ceil(columns).max(height.div_ceil(2 * rows));
    let pixel_bytes = picture.pixels.len() / (width * height); // 4 with transparency
    let average = |left: usize, top: usize| {
        let (xs, ys) = (left..width.min(left + side), top..height.min(top + side));
        let pixels = || ys.clone().flat_map(|y| xs.clone().map(move |x| pixel_bytes * (y * width + x)));
        let shown = |at: usize, colour: usize| {
            let alpha = if pixel_bytes == 4 { usize::from(picture.pixels[at + 3]) } else { 255 };
            (usize::from(picture.pixels[at + colour]) * alpha + BACKGROUND * (255 - alpha)) / 255
        };
        let sum = |colour| pixels().map(|at| shown(at, colour)).sum::<usize>();
        [0, 1, 2].map(|colour: usize| (sum(colour) / (xs.len() * ys.len()).max(1)).to_string()).join(";")
    };
    let mut text = String::new();
    for top in (0..height).step_by(2 * side) {
        for left in (0..width).step_by(side) {
            text += &format!("\x1b[38;2;{}m\x1b[48;2;{}m\u{2580}", average(left, top), average(left, top + side));
        }
        text += "\x1b[0m\n";
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transparency_hides_colours_and_does_not_shift_them() {
        let erased = Cover { pixels: [9, 8, 7, 0].repeat(4), ..Cover::rgb8(2, 2, vec![0; 12]) };
        assert_eq!(draw(&erased, 80, 22).matches("2;150;150;150m").count(), 4);
        let picture = Cover { pixels: [9, 8, 7, 255].repeat(4), ..Cover::rgb8(2, 2, vec![0; 12]) };
        assert_eq!(draw(&picture, 80, 22).matches("2;9;8;7m").count(), 4);
    }

    #[test]
    fn pictures_of_any_shape_fit_the_terminal() {
        for (width, height) in [(1, 1), (1000, 1), (1, 1000), (161, 91)] {
            let text = draw(&Cover::rgb8(width, height, [9, 8, 7].repeat((width * height) as usize)), 80, 22);
            assert!(text.starts_with("\x1b[38;2;9;8;7m") && text.lines().count() <= 22);
            assert!(text.lines().all(|line| line.matches('\u{2580}').count() <= 80));
        }
    }
}
