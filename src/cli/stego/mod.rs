//! `nodewright stego`: steganography on files and pipes, and as a network service (`serve`, `send`, `stats`, `up`).
//!
//! The commands never prompt: missing input is reported with status 2. Output files are written atomically, by
//! syncing and renaming a temporary file.
//!
//! | status | means |
//! |---|---|
//! | 0 | done |
//! | 1 | a file could not be read or written |
//! | 2 | wrong usage: payload too large, conflicting options, not an image |
//! | 3 | nothing found |
//! | 4 | the payload is damaged, or the password is wrong |
//! | 130 | interrupted between two images |
//!
//! With several images, all are processed, and the first failure determines the status.

#[cfg(feature = "stego_service")]
mod config;
mod covers;
mod embed;
mod extract;
mod files;
mod inspect;
#[cfg(feature = "stego_service")]
mod send;
#[cfg(feature = "stego_service")]
mod serve;
#[cfg(feature = "stego_service")]
mod stats;
#[cfg(feature = "stego_service")]
pub mod up;

use super::several::Outcomes;
use super::terminal::Terminal;
use super::{CliError, INTERRUPTED};
use crate::runtime::stop_signals::on_stop_signal;
use crate::service::stego::{Error, ErrorKind, Format, ImageLimits, PasswordSession, is_lossy};
use clap::ValueEnum;
use std::path::PathBuf;

/// Hide payloads in images, and extract them
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  nodewright stego embed cover.jpg --text 'meet at dawn' --out hidden.png
  nodewright stego extract hidden.png
  nodewright stego embed 'photos/*.jpg' --file plans.pdf --over --out hidden/
  nodewright stego report hidden.png --cover cover.jpg --html report.html
  nodewright stego up --servers 3 --dir cluster

Exit status: 0 done, 1 cannot read or write a file, 2 wrong usage, 3 nothing found, 4 damaged or wrong password")]
pub struct Args {
    #[command(subcommand)]
    what: StegoCommand,
}

#[derive(clap::Subcommand)]
#[allow(clippy::large_enum_variant, reason = "a process has one value of this type")]
enum StegoCommand {
    Embed(embed::Args),
    Extract(extract::Args),
    Capacity(inspect::CapacityArgs),
    Probe(inspect::ProbeArgs),
    Report(inspect::ReportArgs),
    #[cfg(feature = "stego_service")]
    Serve(serve::Args),
    #[cfg(feature = "stego_service")]
    Send(send::Args),
    #[cfg(feature = "stego_service")]
    Stats(stats::Args),
    #[cfg(feature = "stego_service")]
    Up(up::Args),
}

/// Runs a subcommand.
pub fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    match &args.what {
        StegoCommand::Embed(args) => embed::run(args, terminal),
        StegoCommand::Extract(args) => extract::run(args, terminal),
        StegoCommand::Capacity(args) => inspect::capacity(args, terminal),
        StegoCommand::Probe(args) => inspect::probe(args, terminal),
        StegoCommand::Report(args) => inspect::report(args, terminal),
        #[cfg(feature = "stego_service")]
        StegoCommand::Serve(args) => serve::run(args, terminal),
        #[cfg(feature = "stego_service")]
        StegoCommand::Send(args) => send::run(args, terminal),
        #[cfg(feature = "stego_service")]
        StegoCommand::Stats(args) => stats::run(args, terminal),
        #[cfg(feature = "stego_service")]
        StegoCommand::Up(args) => up::run(args, terminal),
    }
}

/// Payload format, as a command-line argument.
#[derive(Copy, Clone, PartialEq, Eq, ValueEnum)]
enum FormatArg {
    /// Compatible with existing programs
    Raw,
    /// With a header and a tag
    Boxed,
    /// Encrypted with a password
    Sealed,
}

impl From<FormatArg> for Format {
    fn from(format: FormatArg) -> Self {
        match format {
            FormatArg::Raw => Format::Raw,
            FormatArg::Boxed => Format::Boxed,
            FormatArg::Sealed => Format::Sealed,
        }
    }
}

/// The largest image that is accepted.
#[derive(clap::Args)]
struct LimitArgs {
    /// Reject images whose header declares more megapixels than this
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    megapixels_max: u64,
}

impl LimitArgs {
    fn limits(&self) -> ImageLimits {
        let (pixels_max, plain) = (self.megapixels_max * 1_000_000, ImageLimits::default());
        // Eight bytes a pixel at most, and some room for the decoder.
        ImageLimits { pixels_max, decoded_bytes_max: plain.decoded_bytes_max.max(pixels_max * 9), ..plain }
    }
}

/// Creates a session from the password file, if given. Ignores one trailing line break.
fn session(path: Option<&PathBuf>) -> Result<Option<PasswordSession>, CliError> {
    let Some(path) = path else { return Ok(None) };
    let without_break = |text: &[u8]| {
        let line = text.strip_suffix(b"\n").map(|line| line.strip_suffix(b"\r").unwrap_or(line));
        line.unwrap_or(text).to_vec()
    };
    let bytes = files::read(path)?;
    // A file that is no text is a key of random bytes.
    let text = crate::base::text::decode(bytes.clone()).map_or_else(|_| bytes.clone(), String::into_bytes);
    let mut session = PasswordSession::new(without_break(&text)).map_err(|error| refused(&error))?;
    // Version 0.1 took a byte order mark for a part of the password.
    session.also_open_with(without_break(&bytes));
    Ok(Some(session))
}

/// Converts a library error to a command error with the matching exit status.
fn refused(error: &Error) -> CliError {
    let status = match error.kind() {
        ErrorKind::WrongUse => 2,
        ErrorKind::NothingFound => 3,
        ErrorKind::Damaged => 4,
    };
    CliError { status, message: error.to_string() }
}

/// Like [`refused`], for a search without a password. A sealed payload looks like no payload.
fn not_found(error: &Error, image: &[u8]) -> CliError {
    let mut failure = refused(error);
    if error.kind() == ErrorKind::NothingFound && !is_lossy(image) {
        failure.message += ". If the image was sealed with a password, use `extract --password-file FILE`; \
                            for the raw format, use `extract --format raw`";
    }
    failure
}

/// One word for a status, in JSON.
fn word(status: u8) -> &'static str {
    match status {
        0 => "done",
        2 => "wrong use",
        3 => "nothing found",
        4 => "damaged",
        _ => "failed",
    }
}

/// What a command does with each image.
#[derive(Clone, Copy, PartialEq)]
enum EachImage {
    OnlyPrints,
    /// The work goes on if nobody reads the report.
    WritesFiles,
}

/// Calls `each` for every image, even after a failure, and prints the text that it returns. The first failure
/// determines the status. Shows a progress bar on a terminal if there are several images.
fn for_each(
    images: &[PathBuf],
    json: bool,
    effect: EachImage,
    terminal: &Terminal,
    each: &mut dyn FnMut(&PathBuf) -> Result<String, CliError>,
) -> Result<(), CliError> {
    let (interrupt, interrupts) = flume::bounded(1);
    let mut bar = indicatif::ProgressBar::hidden();
    if images.len() > 1 {
        bar = indicatif::ProgressBar::new(images.len() as u64);
        // A second Ctrl-C does not wait for the end of the image.
        let stop = move || interrupt.try_send(()).unwrap_or_else(|_| std::process::exit(INTERRUPTED.into()));
        on_stop_signal(stop).map_err(CliError::failed)?;
    }
    let (mut outcomes, mut first) = (Outcomes::new(images.len(), "file"), None);
    for image in images
        .iter()
        .take_while(|_| interrupts.is_empty() && (effect == EachImage::WritesFiles || !terminal.has_failed()))
    {
        let (name, outcome) = (files::shown(image), each(image));
        first = first.or(outcome.as_ref().err().map(|failure| failure.status));
        bar.suspend(|| {
            let outcome = match outcome {
                Ok(text) if text.is_empty() => Ok(()),
                Ok(text) => {
                    terminal.line(&text);
                    Ok(())
                }
                Err(CliError { status, message }) if json => {
                    terminal.json(&serde_json::json!({ "image": name, "status": word(status), "error": message }));
                    Err(CliError::already_reported())
                }
                Err(CliError { message, .. }) if message.is_empty() => Err(CliError::already_reported()),
                // Pass status 1 to `Outcomes`, which would read 3 and 4 as "unknown outcome" and "unreachable". Here
                // they mean "nothing found" and "damaged". `first` keeps the real status.
                Err(CliError { message, .. }) => Err(CliError::failed(format!("{name}: {message}"))),
            };
            outcomes.add(&name, outcome).unwrap_or_else(|error| terminal.complain(&error.message));
        });
        bar.inc(1);
    }
    bar.finish_and_clear();
    if !interrupts.is_empty() {
        let message = format!("interrupted, {}: repeat the command for the others", outcomes.summary("done"));
        return Err(CliError::interrupted(message));
    }
    let failure = outcomes.finish("done", "the command is safe to repeat").err();
    first.zip(failure).map_or(Ok(()), |(status, failure)| Err(CliError { status, ..failure }))
}
