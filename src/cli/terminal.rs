//! Output of the command. Results go to standard output, everything else to standard error. Colours and progress bars
//! are shown only on a terminal. Control codes in a text are shown as escapes, so stored data cannot manipulate the
//! terminal.

use super::escape;
#[cfg(any(feature = "http", feature = "ring", feature = "stego_service"))]
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde::Serialize;
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

/// Whether a file is written to standard output. The process has only one standard output, so this is global.
static CARRIES_FILE: AtomicBool = AtomicBool::new(false);

/// Returns standard output for the content of a file. From now on, reports go to standard error.
pub(super) fn take_stdout() -> io::Result<File> {
    CARRIES_FILE.store(true, Ordering::Relaxed);
    Ok(io::stdout().as_fd().try_clone_to_owned()?.into())
}

/// A colour of a word in human output.
#[derive(Copy, Clone)]
pub enum Colour {
    /// Good: up, restored, ok.
    Green,
    /// Bad: killed, failed, lost.
    Red,
    /// To be noticed: suspected, paused.
    Yellow,
    /// In the background: times, counts.
    Dim,
}

/// Standard output and error of this process.
pub struct Terminal {
    out_is_terminal: bool,
    err_is_terminal: bool,
    has_colours: bool,
    /// Marks the colour codes of [`Terminal::paint`], which are the only ones that are not escaped. It is random, so
    /// that stored data cannot contain it.
    colour_mark: String,
    /// The first error of standard output.
    failure: OnceLock<io::Error>,
}

impl Default for Terminal {
    fn default() -> Self {
        Terminal::new()
    }
}

impl Terminal {
    /// Detects whether the outputs are terminals. Respects `NO_COLOR`.
    pub fn new() -> Self {
        let plain = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        // The mark consists of Unicode variation selectors, which are invisible.
        let random = RandomState::new().hash_one(()).to_le_bytes();
        let colour_mark = random.iter().filter_map(|byte| char::from_u32(0xe0100 + u32::from(byte % 240))).collect();
        let out_is_terminal = io::stdout().is_terminal();
        Terminal {
            out_is_terminal,
            err_is_terminal: io::stderr().is_terminal(),
            has_colours: out_is_terminal && !plain,
            colour_mark,
            failure: OnceLock::new(),
        }
    }

    /// Prints one line to standard output. An error does not end the command, so that a server or a write is not cut
    /// off in the middle. Instead, [`Terminal::has_failed`] becomes true, and the exit status reports the error unless
    /// it is a closed pipe.
    pub fn line(&self, text: &str) {
        if CARRIES_FILE.load(Ordering::Relaxed) {
            self.note(text);
        } else if self.out_is_terminal {
            self.write(&[self.shown(text).as_bytes(), b"\n"]);
        } else {
            self.write(&[text.as_bytes(), b"\n"]);
        }
    }

    /// Replaces the content of a terminal by `text`. Other outputs get a line.
    pub fn screen(&self, text: &str) {
        if self.out_is_terminal {
            self.write(&[b"\x1b[H\x1b[J"]);
        }
        self.line(text);
    }

    /// Prints bytes to standard output: unchanged into a file or a pipe, and as harmless text to a terminal.
    pub fn bytes(&self, bytes: &[u8]) {
        match self.out_is_terminal {
            true => self.write(&[escape::for_terminal(&String::from_utf8_lossy(bytes)).as_bytes()]),
            false => self.write(&[bytes]),
        }
    }

    fn write(&self, parts: &[&[u8]]) {
        let mut out = io::stdout().lock();
        if let Err(error) = parts.iter().try_for_each(|part| out.write_all(part)).and_then(|()| out.flush()) {
            let _ = self.failure.set(error); // the first error is the cause
        }
    }

    /// Escapes all control codes except the colours of [`Terminal::paint`].
    fn shown(&self, text: &str) -> String {
        let mut parts = text.split(&self.colour_mark);
        let mut shown = escape::for_terminal(parts.next().unwrap_or_default()).into_owned();
        for (code, text) in parts.filter_map(|part| part.split_once('m')) {
            shown.extend([code, "m", &escape::for_terminal(text)]);
        }
        shown
    }

    /// Returns whether output was lost. A command that only prints should then return at once.
    pub fn has_failed(&self) -> bool {
        self.failure.get().is_some()
    }

    /// Returns the error that has lost output. A closed pipe does not count, because its reader wanted no more.
    pub(super) fn error(&self) -> Option<&io::Error> {
        self.failure.get().filter(|error| error.kind() != io::ErrorKind::BrokenPipe)
    }

    /// Ends the process as soon as the reader of standard output has gone. For commands that change nothing, and may
    /// wait for hours before their next line.
    pub fn exit_with_reader(&self) {
        use rustix::event::{PollFd, PollFlags, poll};
        std::thread::spawn(|| {
            let out = io::stdout();
            // Without requested events, only an error or a hang-up ends the wait.
            let mut watched = [PollFd::new(&out, PollFlags::empty())];
            if rustix::io::retry_on_intr(|| poll(&mut watched, None)).is_ok() {
                std::process::exit(0);
            }
        });
    }

    /// One JSON object on a line of standard output.
    pub fn json(&self, value: &impl Serialize) {
        match serde_json::to_string(value) {
            Ok(text) => self.line(&text),
            Err(error) => log::error!("cannot serialize the output: {error}"),
        }
    }

    /// Prints a result as JSON or as text.
    #[cfg(any(feature = "http", feature = "ring"))]
    pub fn report(&self, as_json: bool, value: &serde_json::Value, text: &str) {
        if as_json { self.json(value) } else { self.line(text) }
    }

    /// Prints a note to standard error, so that standard output stays readable for programs such as `jq`.
    pub fn note(&self, text: &str) {
        let _ = writeln!(io::stderr().lock(), "{}", self.shown(text)); // nobody may read it
    }

    /// Prints an error message to standard error.
    pub fn complain(&self, text: &str) {
        if !text.is_empty() {
            self.note(&format!("nodewright: {text}"));
        }
    }

    /// Replaces the progress line, if standard error is a terminal.
    pub fn progress(&self, text: &str) {
        if self.err_is_terminal {
            let mut err = io::stderr().lock();
            let _ = write!(err, "\r\x1b[K{}", self.shown(text)).and_then(|()| err.flush());
        }
    }

    /// Clears the progress line.
    pub fn progress_done(&self) {
        self.progress("");
    }

    /// Returns `text`, coloured if standard output is a terminal.
    pub fn paint(&self, paint: Colour, text: &str) -> String {
        if !self.has_colours {
            return text.to_string();
        }
        let code = match paint {
            Colour::Green => 32,
            Colour::Red => 31,
            Colour::Yellow => 33,
            Colour::Dim => 2,
        };
        format!("{0}\x1b[{code}m{text}{0}\x1b[0m", self.colour_mark)
    }
}

/// Returns a progress bar in the style of `template`. It is shown only on a terminal, and never if `is_hidden`.
#[cfg(any(feature = "http", feature = "ring", feature = "stego_service"))]
pub(super) fn styled_bar(total: Option<u64>, template: &str, is_hidden: bool) -> ProgressBar {
    let style = ProgressStyle::with_template(template);
    debug_assert!(style.is_ok(), "each template is a constant: {template}");
    let target = if is_hidden { ProgressDrawTarget::hidden() } else { ProgressDrawTarget::stderr() };
    ProgressBar::with_draw_target(total, target).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_own_colours_reach_a_terminal() {
        let terminal = Terminal { has_colours: true, ..Terminal::new() };
        let text = format!("\x1b[31m{} more", terminal.paint(Colour::Red, "name\x1b[2J"));
        assert_eq!(terminal.shown(&text), "\\u001b[31m\x1b[31mname\\u001b[2J\x1b[0m more");
    }
}
