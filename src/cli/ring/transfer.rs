//! The steps that transfers of single files and of folders share.

use super::part_copy::PartCopy;
use crate::cli::output_file::publish;
use crate::cli::scratch_file;
use crate::ring_client::Client;
use crate::service::ring::client::BLOCK_BYTES;
use crate::service::ring::name::FileName;
use crate::service::ring::text::client_replies::{FileStat, PushReceipt};
use crate::service::ring::text::reply::ErrorCode;
use crate::service::ring::text::{ClientError, RingRequest};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};
use serde_json::{Value, json};
use std::fmt::Display;
use std::fs::{self, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Creates a progress bar on standard error. The bar is shown only on a terminal, and never with `json`.
pub(super) fn progress(total: Option<u64>, what: impl Display, json: bool) -> ProgressBar {
    let template = match total {
        Some(_) => "{prefix} {wide_bar} {msg} {bytes}/{total_bytes} {bytes_per_sec} ({eta})",
        None => "{prefix} {bytes} {bytes_per_sec}",
    };
    let target = if json { ProgressDrawTarget::hidden() } else { ProgressDrawTarget::stderr() };
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    let bar = ProgressBar::with_draw_target(total, target).with_style(style);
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

/// Downloads one version of a file, and gives it the name `output` when its hash is right. Continues an earlier download.
/// `arrived` gets the number of bytes that are on the disk.
pub(super) fn download(
    client: &Client,
    (name, stat): (&FileName, &FileStat),
    output: &Path,
    mut arrived: impl FnMut(u64),
) -> Result<(), ClientError> {
    // The text comes from a server, and becomes part of a path.
    let root = String::from_iter(stat.root.chars().filter(char::is_ascii_hexdigit).take(16));
    let partial = scratch_file::with_ending(output, &format!(".{root}.partial"));
    let (here, no_link) = (|error| local(&partial, error), rustix::fs::OFlags::NOFOLLOW.bits() as i32);
    let mut file =
        OpenOptions::new().read(true).append(true).create(true).custom_flags(no_link).open(&partial).map_err(here)?;
    let mut hash = blake3::Hasher::new();
    let mut had = hash.update_reader(&file).map_err(here)?.count();
    let mut rest = client.resume(name.clone(), stat.clone(), hash);
    let mut block = vec![0; stat.size.min(BLOCK_BYTES as u64) as usize];
    loop {
        arrived(had);
        match rest.next(&mut block) {
            Ok(0) => return publish(&file, &partial, output).map_err(|error| local(output, error)),
            Ok(read) => {
                file.write_all(&block[..read]).map_err(here)?;
                had += read as u64;
            }
            Err(error) => {
                // Only the start of the present version is worth keeping.
                if had == 0 || matches!(error, ClientError::Damaged(_) | ClientError::Changed) {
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

pub(super) fn stored_json(name: &FileName, receipt: &PushReceipt) -> Value {
    let PushReceipt { size, root, version, copies, durability, .. } = receipt;
    json!({
        "name": name.as_str(), "size": size, "root": root, "version": version, "copies": copies,
        "durability": durability.name(),
    })
}

/// Describes a file that the ring has already.
pub(super) fn skipped_json(name: &FileName, stat: &FileStat) -> Value {
    json!({ "name": name.as_str(), "size": stat.size, "root": stat.root, "version": stat.version, "skipped": true })
}

pub(super) fn fetched_json(name: &FileName, output: &Path, stat: &FileStat) -> Value {
    let FileStat { size, root, version, .. } = stat;
    json!({ "name": name.as_str(), "file": output.to_string_lossy(), "size": size, "root": root, "version": version })
}
