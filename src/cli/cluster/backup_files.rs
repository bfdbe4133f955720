//! Copies the files of one moment into a backup.
//!
//! The catalog in the backup's own state lists them, with their hashes and labels. A file counts as copied only if its bytes
//! have that hash. So neither a rename nor a missing hold can go unnoticed.

use super::archive::{FileHead, Totals, Writer};
use super::backup_source::Source;
use crate::cli::CliError;
use crate::node::cluster::messages::{FileAnswer, FileRequest};
use crate::protocol::replicated_log::{QueryOutcome, StateMachine};
use crate::service::ring::catalog::{self, Answer, Description, File, Labels, Query};
use crate::service::ring::name::FileName;
use indicatif::ProgressBar;
use std::io;

/// How often a file is read before it counts as missing.
const TRIES_MAX: usize = 4;
const DELETED: &str = "it was deleted or renamed before the backup could read it";
const NO_RING: &str = "this node has no ring: back up through one that has";

/// Why no backup was written.
pub(super) enum Stop {
    Disk(io::Error),
    Cluster(CliError),
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Self {
        Stop::Disk(error)
    }
}

impl From<CliError> for Stop {
    fn from(error: CliError) -> Self {
        Stop::Cluster(error)
    }
}

/// The files of the moment that a backup lacks.
#[derive(Default)]
pub(super) struct Gaps {
    /// Each name with the reason.
    pub(super) missing: Vec<(String, String)>,
    /// The backup has a later content of these, without labels.
    pub(super) newer: Vec<String>,
    /// Whether a content was gone, and not just unreadable.
    pub(super) has_lost_race: bool,
}

/// Why a content was not copied.
enum Unread {
    /// The file was replaced or deleted.
    Gone,
    Failed(String),
}

/// See the module.
pub(super) struct FileCopier<'a> {
    source: &'a mut Source,
    writer: &'a mut Writer,
    bar: &'a ProgressBar,
    totals: Totals,
    gaps: Gaps,
}

/// Calls `visit` for each file, in the order of the names.
fn each_file(
    catalog: &dyn StateMachine,
    mut visit: impl FnMut(&FileName, &File) -> Result<(), Stop>,
) -> Result<(), Stop> {
    let mut after = Some(Vec::new());
    while let Some(last) = after {
        let page = match catalog.query(0, &catalog::encoded(&Query::Files(last))) {
            QueryOutcome::Now(reply) if let Answer::Files(page) = catalog::answer(&reply) => page,
            _ => {
                return Err(
                    CliError::failed("the list of files cannot be read: use the same version as the node").into()
                );
            }
        };
        page.rows.iter().try_for_each(|(name, file)| visit(name, file))?;
        after = page.rows.last().filter(|_| page.has_more).map(|(name, _)| name.as_str().into());
    }
    Ok(())
}

impl<'a> FileCopier<'a> {
    pub(super) fn new(source: &'a mut Source, writer: &'a mut Writer, bar: &'a ProgressBar) -> Self {
        FileCopier { source, writer, bar, totals: Totals::default(), gaps: Gaps::default() }
    }

    /// Copies all files of `catalog`. The totals lack the state.
    pub(super) fn copy_all(mut self, catalog: &dyn StateMachine) -> Result<(Totals, Gaps), Stop> {
        // After a lost log, versions can be above the index of the state.
        let mut newest = 0;
        each_file(catalog, |_, file| {
            newest = newest.max(file.content.version);
            self.bar.inc_length(file.content.size);
            Ok(())
        })?;
        self.source.hold_through(newest);
        each_file(catalog, |name, file| self.copy(name.as_str(), file))?;
        let (files_missing, files_newer) = (self.gaps.missing.len() as u64, self.gaps.newer.len() as u64);
        Ok((Totals { files_missing, files_newer, ..self.totals }, self.gaps))
    }

    fn copy(&mut self, name: &str, file: &File) -> Result<(), Stop> {
        let Description { size, root, labels, .. } = file.content.description();
        let head = FileHead { name: name.into(), size, root, copies: file.copies().into(), labels };
        let by_extent = |offset: u64| {
            let (start, extent) = file.extent_at(offset)?;
            let push = (extent.push.incarnation, extent.push.number);
            Some(FileRequest::ReadExtent { name: name.into(), push, offset: offset - start })
        };
        let (mut outcome, mut has_extents) = (Err(Unread::Gone), true);
        for _ in 0..TRIES_MAX {
            outcome = if has_extents { self.write(&head, by_extent)? } else { self.write_present(&head)? };
            match outcome {
                Ok(()) => return Ok(()),
                Err(Unread::Gone) => has_extents = false,
                Err(Unread::Failed(_)) => {}
            }
        }
        self.gaps.has_lost_race |= matches!(outcome, Err(Unread::Gone));
        let why = if let Err(Unread::Failed(why)) = outcome { why } else { DELETED.into() };
        self.gaps.missing.push((head.name, why));
        Ok(())
    }

    /// Copies what the name has now. That is the `wanted` content, unless the file was replaced.
    fn write_present(&mut self, wanted: &FileHead) -> Result<Result<(), Unread>, Stop> {
        let name = &wanted.name;
        let by_name = |offset: u64| Some(FileRequest::Read { name: name.clone(), offset });
        let head = match self.source.ask(FileRequest::Describe { name: name.clone() })? {
            FileAnswer::File { root, .. } if root == wanted.root => return self.write(wanted, by_name),
            FileAnswer::File { size, root, copies } => {
                FileHead { name: name.clone(), size, root, copies, labels: Labels::default() }
            }
            other => return Ok(Err(unread(other))),
        };
        let outcome = self.write(&head, by_name)?;
        if outcome.is_ok() {
            self.gaps.has_lost_race = true;
            self.gaps.newer.push(head.name);
        }
        Ok(outcome)
    }

    /// Appends a file, if the answers to the requests for its offsets have its hash.
    fn write(
        &mut self,
        head: &FileHead,
        request: impl Fn(u64) -> Option<FileRequest>,
    ) -> Result<Result<(), Unread>, Stop> {
        let (position, mut hash, mut problem) = (self.writer.file(head)?, blake3::Hasher::new(), Unread::Gone);
        while let Some(request) = request(hash.count()).filter(|_| hash.count() < head.size) {
            match self.source.ask(request)? {
                FileAnswer::Range(bytes) if !bytes.is_empty() => {
                    hash.update(&bytes);
                    self.writer.data(&bytes)?;
                    self.bar.inc(bytes.len() as u64);
                }
                other => {
                    problem = unread(other);
                    break;
                }
            }
        }
        if hash.finalize().to_hex().as_str() != head.root {
            self.bar.dec(hash.count());
            self.writer.drop_from(position)?;
            return Ok(Err(problem));
        }
        self.totals.files += 1;
        self.totals.file_bytes += head.size;
        Ok(Ok(()))
    }
}

fn unread(answer: FileAnswer) -> Unread {
    match answer {
        FileAnswer::Unreadable(why) => Unread::Failed(why),
        FileAnswer::NoRing => Unread::Failed(NO_RING.into()),
        _ => Unread::Gone,
    }
}
