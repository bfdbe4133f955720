//! Output of the command. Results go to standard output, everything else to standard error. Colours and progress are
//! shown only on a terminal.

use serde::Serialize;
use std::io::{IsTerminal, Write};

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
        Terminal {
            out_is_terminal: std::io::stdout().is_terminal() && !plain,
            err_is_terminal: std::io::stderr().is_terminal(),
        }
    }

    /// Prints one line to standard output. Ignores a closed pipe, so that the run continues to its verdict.
    pub fn line(&self, text: &str) {
        let mut out = std::io::stdout().lock();
        let _ = writeln!(out, "{text}").and_then(|()| out.flush());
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

    #[cfg(any(feature = "http", feature = "ring"))]
    /// Prints a note to standard error, so that standard output stays readable for programs such as `jq`.
    pub fn note(&self, text: &str) {
        let _ = writeln!(std::io::stderr().lock(), "{text}"); // nobody may read it
    }

    /// Prints an error message to standard error.
    pub fn complain(&self, text: &str) {
        if !text.is_empty() {
            let _ = writeln!(std::io::stderr().lock(), "nodewright: {text}");
        }
    }

    /// Replaces the progress line, if standard error is a terminal.
    pub fn progress(&self, text: &str) {
        if self.err_is_terminal {
            let mut err = std::io::stderr().lock();
            let _ = write!(err, "\r\x1b[K{text}").and_then(|()| err.flush());
        }
    }

    /// Clears the progress line.
    pub fn progress_done(&self) {
        self.progress("");
    }

    /// Returns `text`, coloured if standard output is a terminal.
    pub fn paint(&self, paint: Colour, text: &str) -> String {
        if !self.out_is_terminal {
            return text.to_string();
        }
        let code = match paint {
            Colour::Green => 32,
            Colour::Red => 31,
            Colour::Yellow => 33,
            Colour::Dim => 2,
        };
        format!("\x1b[{code}m{text}\x1b[0m")
    }
}
