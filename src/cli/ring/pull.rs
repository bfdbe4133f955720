//! `nodewright ring pull`: downloads a file.

use super::connection::{BLOCK_BYTES, RingClientError};
use super::push::{name, progress};
use super::target::{RingArgs, RingTarget};
use crate::cli::CliError;
use crate::cli::output_file::{Destination, OutputFile, publish, unwritten};
use crate::cli::scratch_file;
use crate::cli::terminal::Terminal;
use crate::service::ring::name::FileName;
use crate::service::ring::text::RingRequest;
use crate::service::ring::text::client_replies::{FileStat, RangeHeader};
use indicatif::ProgressBar;
use serde_json::json;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Delay between two attempts.
const AGAIN_AFTER: Duration = Duration::from_millis(200);

/// Fetch a file
#[derive(clap::Args)]
#[command(after_help = "\
The file gets its final name when it is complete and its BLAKE3 hash matches. Until then it is named
NAME.<root>.partial. Repeat the command to resume an interrupted download.

Examples:
  nodewright ring pull photo.jpg
  nodewright ring pull photos/2026/cat.jpg --output cat.jpg
  nodewright ring pull docs.tar --output - | tar x")]
pub(super) struct Args {
    /// The file's name in the ring
    name: String,
    /// Output file, a folder, or '-' for standard output; default: the last segment of the name, in the current directory
    #[arg(long, short)]
    output: Option<PathBuf>,
    /// Read even without a majority of the nodes; the file may then be outdated or reported as missing
    #[arg(long)]
    stale: bool,
    #[command(flatten)]
    at: RingArgs,
}

pub(super) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let name = name(&args.name)?;
    let own = || PathBuf::from(args.name.rsplit('/').find(|part| !part.is_empty()).unwrap_or("file"));
    let output = match &args.output {
        Some(folder) if folder.is_dir() && folder.as_os_str() != "-" => in_folder(folder, &own())?,
        Some(path) => path.clone(),
        // A file in the ring may have the name `-`.
        None if own().as_os_str() == "-" => "./-".into(),
        None => own(),
    };
    let target = args.at.find(terminal)?;
    let target = if args.stale { target.accepting_older() } else { target };
    let mut pull = Download { target: &target, name: &name, until: Instant::now() + target.timeout };
    let unusable = |error| CliError::failed(format!("{}: {error} (nothing was done)", output.display()));
    let stat = match Destination::open(&output).map_err(unusable)? {
        Destination::Stream(stream) => match pull.fill_stream(OutputFile::stream(stream)) {
            Err(RingClientError::Output(error)) => return Err(unwritten(&output, &error)),
            stat => stat,
        },
        Destination::File(path) => pull.fill_file(&path),
    };
    let FileStat { size, root, version, .. } = target.well(stat)?;
    if output.as_os_str() == "-" {
        return Ok(());
    }
    if args.at.json {
        let told = json!({ "name": name.as_str(), "file": output.to_string_lossy(), "size": size, "root": root, "version": version });
        terminal.json(&told);
    } else {
        terminal.line(&format!("{} fetched: {size} bytes, version {version}, {root}", output.display()));
    }
    Ok(())
}

/// Returns the path for a download into `folder`. The user has not named a file there, so none is replaced.
fn in_folder(folder: &Path, name: &Path) -> Result<PathBuf, CliError> {
    let path = folder.join(name);
    match path.symlink_metadata() {
        Ok(_) => {
            Err(CliError::failed(format!("{0} exists (nothing was done): --output {0} replaces it", path.display())))
        }
        Err(_) => Ok(path),
    }
}

struct Download<'a> {
    target: &'a RingTarget<'a>,
    name: &'a FileName,
    /// Deadline for retries; extended whenever data arrives.
    until: Instant,
}

/// Reason why an attempt failed.
enum PullError {
    /// An error, after which the download may be able to resume.
    Trouble(RingClientError),
    /// The file was overwritten during the download.
    Changed,
}

impl<T: Into<RingClientError>> From<T> for PullError {
    fn from(trouble: T) -> Self {
        PullError::Trouble(trouble.into())
    }
}

impl Download<'_> {
    fn stat(&self) -> Result<FileStat, RingClientError> {
        let lines = self.target.talk()?.ask(&self.target.reading(RingRequest::Stat(self.name.clone())), |_| true)?;
        Ok(FileStat::read(lines.first().map_or("", String::as_str))?)
    }

    /// Waits before a retry. Returns the error if it is permanent or the deadline has passed.
    fn again(&self, trouble: RingClientError) -> Result<(), RingClientError> {
        if !trouble.may_pass() || Instant::now() > self.until {
            return Err(trouble);
        }
        std::thread::sleep(AGAIN_AFTER);
        Ok(())
    }

    fn fill_file(&mut self, output: &Path) -> Result<FileStat, RingClientError> {
        loop {
            let stat = match self.stat() {
                Ok(stat) => stat,
                Err(trouble) => {
                    self.again(trouble)?;
                    continue;
                }
            };
            match self.whole(&stat, output) {
                Ok(()) => return Ok(stat),
                Err(PullError::Changed) => {
                    self.again(RingClientError::Nobody("the file changes all the time".into()))?
                }
                Err(PullError::Trouble(trouble)) => self.again(trouble)?,
            }
        }
    }

    /// Makes one attempt to download the file, resuming a partial download.
    fn whole(&mut self, stat: &FileStat, output: &Path) -> Result<(), PullError> {
        let here = |path: &Path, error: io::Error| {
            PullError::Trouble(RingClientError::Here(format!("{}: {error}", path.display())))
        };
        let ending = format!(".{}.partial", stat.root.get(..16).unwrap_or(&stat.root));
        let (partial, no_link) =
            (scratch_file::with_ending(output, &ending), rustix::fs::OFlags::NOFOLLOW.bits() as i32);
        let opened = OpenOptions::new().read(true).append(true).create(true).custom_flags(no_link).open(&partial);
        let mut file = opened.map_err(|error| here(&partial, error))?;
        let bar = progress(stat.size, self.name, self.target.json);
        let mut hash = blake3::Hasher::new();
        let mut had = hash_all(&mut file, &mut hash).map_err(|error| here(&partial, error))?;
        bar.inc(had);
        if had < stat.size {
            let write = |bytes: &[u8]| file.write_all(bytes).map_err(|error| here(&partial, error));
            had = self.stream(stat, had, &bar, &mut hash, write)?;
        }
        bar.finish_and_clear();
        if had != stat.size || hash.finalize().to_hex().as_str() != stat.root {
            // The partial file is corrupt, so resuming it would fail again.
            std::fs::remove_file(&partial).map_err(|error| here(&partial, error))?;
            return Err(PullError::Trouble(RingClientError::Wrong(format!(
                "{}: the download does not match its hash ({}); nothing is kept",
                self.name, stat.root
            ))));
        }
        publish(&file, &partial, output).map_err(|error| here(output, error))
    }

    fn fill_stream(&mut self, mut out: impl Write) -> Result<FileStat, RingClientError> {
        let mut hash = blake3::Hasher::new();
        let mut stat = self.stat();
        while let Err(trouble) = stat {
            self.again(trouble)?;
            stat = self.stat();
        }
        let stat = stat?;
        let bar = progress(stat.size, self.name, self.target.json);
        let mut had = 0;
        while had < stat.size {
            let mut write = |bytes: &[u8]| {
                let written = out.write_all(bytes).map_err(RingClientError::Output);
                had += bytes.len() as u64;
                written.map_err(PullError::Trouble)
            };
            let from = bar.position();
            match self.stream(&stat, from, &bar, &mut hash, &mut write) {
                Ok(_) => {}
                Err(PullError::Trouble(trouble)) => self.again(trouble)?,
                Err(PullError::Changed) => {
                    let why = format!("{} was overwritten while it was read", self.name);
                    return Err(RingClientError::Wrong(why));
                }
            }
        }
        bar.finish_and_clear();
        out.flush().map_err(RingClientError::Output)?;
        if hash.finalize().to_hex().as_str() != stat.root {
            return Err(RingClientError::Wrong(format!("{}: the download does not match its hash", self.name)));
        }
        Ok(stat)
    }

    /// Downloads from the offset `had` to the end. Returns the new offset.
    fn stream(
        &mut self,
        stat: &FileStat,
        mut had: u64,
        bar: &ProgressBar,
        hash: &mut blake3::Hasher,
        mut write: impl FnMut(&[u8]) -> Result<(), PullError>,
    ) -> Result<u64, PullError> {
        let mut talk = self.target.talk()?;
        let length = stat.size - had;
        let request = RingRequest::Get { offset: had, length, name: self.name.clone() };
        let line = talk.ask(&self.target.reading(request), |_| true)?;
        let ranged = RangeHeader::read(line.first().map_or("", String::as_str))?;
        if (ranged.version, ranged.length) != (stat.version, length) {
            return Err(PullError::Changed);
        }
        let mut block = vec![0; BLOCK_BYTES];
        while had < stat.size {
            let most = (stat.size - had).min(BLOCK_BYTES as u64) as usize;
            let broken = |error| RingClientError::Broken { error, unknown: false };
            let read = talk.bytes(&mut block[..most]).map_err(broken)?;
            write(&block[..read])?;
            hash.update(&block[..read]);
            had += read as u64;
            bar.set_position(had);
            self.until = Instant::now() + self.target.timeout;
        }
        Ok(had)
    }
}

/// Hashes the rest of `file`. Returns the number of bytes read.
fn hash_all(file: &mut File, hash: &mut blake3::Hasher) -> io::Result<u64> {
    let (mut block, mut had) = (vec![0; BLOCK_BYTES], 0);
    loop {
        match file.read(&mut block)? {
            0 => return Ok(had),
            read => {
                hash.update(&block[..read]);
                had += read as u64;
            }
        }
    }
}
