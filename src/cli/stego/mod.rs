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
//!
//! With several images, all are processed, and the first failure determines the status.

#[cfg(feature = "stego_service")]
mod config;
mod embed;
mod extract;
mod files;
mod inspect;
mod page;
#[cfg(feature = "stego_service")]
mod progress;
#[cfg(feature = "stego_service")]
mod schedule;
#[cfg(feature = "stego_service")]
mod send;
#[cfg(feature = "stego_service")]
mod send_report;
#[cfg(feature = "stego_service")]
mod serve;
#[cfg(feature = "stego_service")]
mod stats;
#[cfg(feature = "stego_service")]
pub mod up;

use super::CliError;
use super::terminal::Terminal;
use crate::service::stego::{Error, ErrorKind, Format, ImageLimits, PasswordSession};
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
    let mut password = files::read(path)?;
    if password.ends_with(b"\n") {
        password.pop();
        if password.ends_with(b"\r") {
            password.pop();
        }
    }
    PasswordSession::new(password).map(Some).map_err(|error| refused(&error))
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

/// Calls `each` for every image, even after a failure, and returns the first failure. Shows a progress bar on a
/// terminal if there are several images.
fn for_each(
    images: &[PathBuf],
    json: bool,
    terminal: &Terminal,
    each: &mut dyn FnMut(&PathBuf) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let bar = if images.len() > 1 {
        indicatif::ProgressBar::new(images.len() as u64)
    } else {
        indicatif::ProgressBar::hidden()
    };
    let mut first = None;
    for image in images {
        if let Err(failure) = each(image) {
            let name = files::shown(image);
            if json {
                let (status, why) = (word(failure.status), &failure.message);
                terminal.json(&serde_json::json!({ "image": name, "status": status, "error": why }));
            } else {
                bar.suspend(|| terminal.complain(&format!("{name}: {}", failure.message)));
            }
            first.get_or_insert(failure.status);
        }
        bar.inc(1);
    }
    bar.finish_and_clear();
    first.map_or(Ok(()), |status| Err(CliError { status, message: String::new() }))
}
