//! The steps that uploads and downloads share: comparing hashes, resuming a download, counting copies, and the output.

use super::target::RingTarget;
use crate::base::words::{counted, form};
use crate::cli::terminal::styled_bar;
use crate::cli::{output_file, scratch_file};
use crate::service::ring::client::Client;
use crate::service::ring::client_rules::BLOCK_BYTES;
use crate::service::ring::name::FileName;
use crate::service::ring::text::client_replies::{FileStat, PushReceipt};
use crate::service::ring::text::reply::ErrorCode;
use crate::service::ring::text::{ClientError, RingRequest};
use indicatif::{ProgressBar, ProgressFinish};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs;
use std::io::{self, Read, Write};
use std::path::Path;

/// Creates a progress bar on standard error. The bar is shown only on a terminal, and never with `json`.
pub(super) fn progress(total: Option<u64>, what: impl Display, json: bool) -> ProgressBar {
    let template = match total {
        Some(_) => "{prefix} {wide_bar} {msg} {bytes}/{total_bytes} {bytes_per_sec} ({eta})",
        None => "{prefix} {bytes} {bytes_per_sec}",
    };
    let bar = styled_bar(total, template, json);
    bar.with_prefix(what.to_string()).with_finish(ProgressFinish::AndClear)
}

/// Returns the error for a file of this machine.
pub(super) fn local(path: &Path, why: impl Display) -> ClientError {
    ClientError::Local(format!("{}: {why}", one_line(path)))
}

/// Returns a path for a message. A line break in it must not look like a further message.
pub(super) fn one_line(path: &Path) -> String {
    path.to_string_lossy().replace('\n', "\\n")
}

/// Returns whether each part of a file has a copy that answers. An equal hash in the list does not prove that.
pub(super) fn is_readable(client: &Client, name: &FileName, stat: &FileStat) -> Result<bool, ClientError> {
    let lines = match client.ask(&RingRequest::Explain(name.clone())) {
        Err(error) if error.code() == Some(ErrorCode::NotFound) => return Ok(false),
        lines => lines?,
    };
    let copies = Vec::from_iter(lines.iter().filter_map(|line| PartCopy::read(line)));
    let parts = copies.chunk_by(|a, b| a.part == b.part).filter(|part| part.iter().any(|copy| copy.state == "there"));
    // A part whose holders have all left has no line.
    Ok(parts.count() as u64 == stat.parts)
}

/// Returns whether the rest of `input` has the hash `root`.
pub(super) fn has_root(input: impl Read, root: &str) -> io::Result<bool> {
    Ok(blake3::Hasher::new().update_reader(input)?.finalize().to_hex().as_str() == root)
}

/// Returns whether `path` already has the content of `stat`, for a path that the user has not named.
///
/// # Errors
/// The path is taken: by something that is no regular file, or by other content unless the user `overwrites` that.
pub(super) fn is_fetched(path: &Path, stat: &FileStat, overwrites: bool) -> Result<bool, ClientError> {
    let here = |error| local(path, error);
    let about = match path.symlink_metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        about => about.map_err(here)?,
    };
    if !about.is_file() {
        return Err(local(path, "this is a folder or a link, and stays as it is"));
    }
    let is_equal =
        about.len() == stat.size && fs::File::open(path).and_then(|it| has_root(it, &stat.root)).map_err(here)?;
    if !is_equal && !overwrites {
        return Err(local(path, "it has other content, and stays: --overwrite replaces it"));
    }
    Ok(is_equal)
}

/// Downloads one version of a file, and gives it the name `output` when its hash is right. Continues an earlier download.
/// `arrived` gets the number of bytes that are on the disk. `is_wanted` says whether the path of another download
/// begins with its argument.
pub(super) fn download(
    client: &Client,
    (name, stat): (&FileName, &FileStat),
    (output, replaces): (&Path, bool),
    is_wanted: impl Fn(&Path) -> bool,
    mut arrived: impl FnMut(u64),
) -> Result<(), ClientError> {
    let publish = if replaces { output_file::publish } else { output_file::publish_new };
    // The hash comes from a server and becomes part of a path, so keep only hexadecimal digits.
    let root = String::from_iter(stat.root.chars().filter(char::is_ascii_hexdigit).take(16));
    let beside = |ending: &str| {
        let (mut path, mut number) = (scratch_file::with_ending(output, ending), 0_u64);
        while is_wanted(&path) {
            number += 1;
            path = scratch_file::with_ending(output, &format!(".{number}{ending}"));
        }
        path
    };
    let shared = beside(&format!(".{root}.partial"));
    let (mut file, partial) = match scratch_file::resume(&shared).map_err(|error| local(&shared, error))? {
        Some(file) => (file, shared.clone()),
        // Another download has locked the partial file. It may be suspended, so do not wait for it, and use a new file.
        None => scratch_file::create(&beside(".partial")).map_err(|it| local(output, it))?,
    };
    let here = |error| local(&partial, error);
    let mut hash = blake3::Hasher::new();
    let mut had = hash.update_reader(&file).map_err(here)?.count();
    let mut rest = client.resume(name.clone(), stat.clone(), hash);
    let mut block = vec![0; stat.size.min(BLOCK_BYTES as u64) as usize];
    loop {
        arrived(had);
        let next = match rest.next(&mut block) {
            // The hash covers only this program's bytes, and other programs may append without a lock.
            Ok(0) if file.metadata().map_err(here)?.len() != stat.size => {
                Err(ClientError::Damaged(format!("{name}: another program has written into the partial file")))
            }
            next => next,
        };
        match next {
            Ok(0) if !scratch_file::is_at(&file, &partial) => {
                return Err(local(&partial, "another program has removed or replaced this file: repeat the command"));
            }
            Ok(0) => return publish(&file, &partial, output).map_err(|error| local(output, error)),
            Ok(read) => {
                file.write_all(&block[..read]).map_err(here)?;
                had += read as u64;
            }
            Err(error) => {
                // Keep the partial file only if a repeated command can resume it.
                if had == 0 || partial != shared || matches!(error, ClientError::Damaged(_) | ClientError::Changed) {
                    fs::remove_file(&partial).map_err(here)?;
                }
                return Err(match error {
                    ClientError::Damaged(why) => {
                        ClientError::Damaged(format!("{why}; the partial file was removed, so repeat the command"))
                    }
                    error => error,
                });
            }
        }
    }
}

/// Counts the files of a push by their real number of copies.
#[derive(Default)]
pub(super) struct CopyCounts(BTreeMap<u64, u64>);

impl CopyCounts {
    pub(super) fn add(&mut self, copies: u64) {
        *self.0.entry(copies).or_default() += 1;
    }

    /// Returns a line to append to the summary of the push. It is empty without a file.
    pub(super) fn summary(&self) -> String {
        let bound = if self.0.len() > 1 { "at least " } else { "" };
        self.0.keys().next().map(|fewest| format!("\n{bound}{} of each", copies_text(*fewest))).unwrap_or_default()
    }

    /// Notes the files that have fewer copies than the ring wants.
    pub(super) fn note_shortfall(&self, target: &RingTarget<'_>) {
        let Some(wanted) = self.0.keys().next().and_then(|_| target.client.wanted_copies()) else { return };
        for (copies, files) in self.0.range(..wanted) {
            let (files, have) = (counted(*files, "file"), form(*files as usize, "has", "have"));
            let advice = "`nodewright ring status` shows which nodes take no files";
            target.terminal.note(&format!("{files} {have} only {copies} of {wanted} copies: {advice}"));
        }
    }
}

/// Returns "1 copy", "2 copies" and so on.
pub(super) fn copies_text(copies: u64) -> String {
    format!("{copies} {}", form(copies as usize, "copy", "copies"))
}

pub(super) fn stored_json(name: &FileName, receipt: &PushReceipt) -> Value {
    let PushReceipt { size, root, version, copies, durability, .. } = receipt;
    json!({
        "name": name.as_str(), "size": size, "root": root, "version": version, "copies": copies,
        "durability": durability.name(),
    })
}

/// Describes a file that the ring has already.
pub(super) fn skipped_json(name: &FileName, stat: &FileStat) -> Value {
    let FileStat { size, root, version, copies, .. } = stat;
    json!({ "name": name.as_str(), "size": size, "root": root, "version": version, "copies": copies, "skipped": true })
}

pub(super) fn fetched_json(name: &FileName, output: &Path, stat: &FileStat) -> Value {
    let FileStat { size, root, version, .. } = stat;
    json!({ "name": name.as_str(), "file": output.to_string_lossy(), "size": size, "root": root, "version": version })
}

/// One copy of a part, as a line of the reply to `FILE EXPLAIN` describes it.
pub(super) struct PartCopy {
    pub(super) part: u64,
    pub(super) role: String,
    pub(super) port: String,
    pub(super) state: String,
    pub(super) verified: String,
}

impl PartCopy {
    /// Returns `None` for the last line of the reply.
    pub(super) fn read(line: &str) -> Option<Self> {
        let mut fields = line.strip_prefix("part ")?.split(' ').map(str::to_owned);
        let (part, role, port, state) = (fields.next()?.parse().ok()?, fields.next()?, fields.next()?, fields.next()?);
        let verified = fields.next()?.strip_prefix("verified=")?.to_owned();
        Some(PartCopy { part, role, port, state, verified })
    }
}
