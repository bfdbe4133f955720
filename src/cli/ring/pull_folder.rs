//! `nodewright ring pull -r`: fetches the files of a folder that this machine does not have yet.
//!
//! **Guarantee.** Nothing is written outside the target folder, whatever names the ring has: a name becomes a path only
//! segment by segment, and no symbolic link below the target folder is followed.

use super::file_labels;
use super::parallel::{self, Done, FolderArgs, Listed, Share};
use super::target::RingTarget;
use super::transfer::{download, fetched_json, is_fetched, local};
use crate::cli::CliError;
use crate::service::ring::client::{Client, unchanged};
use crate::service::ring::name::FileName;
use crate::service::ring::text::ClientError;
use crate::service::ring::text::client_replies::FileStat;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

/// Where the files go.
pub(super) struct TargetFolder<'a> {
    pub(super) path: &'a Path,
    /// The start of all names, which their paths leave out.
    pub(super) prefix: &'a str,
    /// Whether files with other content are replaced.
    pub(super) overwrites: bool,
    /// Whether the files get their stored times and modes.
    pub(super) preserves: bool,
}

pub(super) fn run(target: &RingTarget<'_>, folder: &TargetFolder<'_>, args: &FolderArgs) -> Result<(), CliError> {
    let files = Listed::in_folder(target, folder.prefix)?;
    let unusable = |error| local(folder.path, format!("no folder can be made here: {error} (nothing was done)"));
    target.well(fs::create_dir_all(folder.path).map_err(unusable))?;
    let (hasty, has_waited) = (target.client.clone().without_waiting_for_parts(), AtomicBool::new(false));
    let fetch = |file: &Listed, share: &Share<'_>| {
        if has_prefix(&format!("{}/", file.name), &files) {
            let advice = "pull it alone with --output FILE, or delete one of them";
            return Err(ClientError::Local(format!("'{}' is also a folder in the ring: {advice}", file.name)));
        }
        // Nodes that were missing for a whole timeout are not awaited again for each further file.
        let client = if has_waited.load(Ordering::Relaxed) { &hasty } else { &target.client };
        folder
            .fetch(client, (file, &files), share)
            .inspect_err(|error| _ = has_waited.fetch_or(error.lacks_part(), Ordering::Relaxed))
    };
    // Ctrl-C needs no handler: a repeated command continues the partial files.
    parallel::run((target, args), (&files, "fetched"), || false, fetch)
}

fn has_prefix(prefix: &str, sorted: &[Listed]) -> bool {
    let next = sorted.get(sorted.partition_point(|file| file.name.as_str() < prefix));
    next.is_some_and(|next| next.name.starts_with(prefix))
}

impl TargetFolder<'_> {
    fn fetch(
        &self,
        client: &Client,
        (file, all): (&Listed, &[Listed]),
        share: &Share<'_>,
    ) -> Result<Done, ClientError> {
        let name = FileName::from_bytes(file.name.as_bytes())?;
        let path = self.prepare(&name)?;
        let told = |stat: &FileStat| fetched_json(&name, &path, stat);
        let preserve = |stat: &FileStat| match self.preserves && !file.name.ends_with('/') {
            true => file_labels::restore(client, &name, stat, &path),
            false => Ok(()),
        };
        // Some programs mark a folder by an empty file with its name.
        let is_folder = file.name.ends_with('/') && file.stat.size == 0;
        if is_folder || is_fetched(&path, &file.stat, self.overwrites)? {
            preserve(&file.stat)?;
            let mut told = told(&file.stat);
            told["skipped"] = true.into();
            return Ok(Done::Equal(told));
        }
        let folder = file.name.rfind('/').map_or("", |end| &file.name[..=end]);
        let is_wanted =
            |scratch: &Path| has_prefix(&format!("{folder}{}", scratch.file_name().unwrap_or_default().display()), all);
        let mut listed = Some(file.stat.clone());
        unchanged(|| {
            let stat = listed.take().map_or_else(|| client.stat(name.as_str()), Ok)?;
            download(client, (&name, &stat), (&path, self.overwrites), is_wanted, |bytes| share.reach(bytes))?;
            preserve(&stat).map(|()| Done::Changed(told(&stat)))
        })
    }

    /// Returns the path of a file, and makes the folders above it.
    fn prepare(&self, name: &FileName) -> Result<PathBuf, ClientError> {
        // A valid name has no `.` and `..`. But with an empty segment, two names would share a path.
        let rest =
            name.as_str().strip_prefix(self.prefix).filter(|rest| !rest.starts_with('/') && !rest.contains("//"));
        let no_path = || ClientError::Local(format!("'{name}' is no path: pull it alone, with --output FILE"));
        let (mut path, mut segments) = (self.path.to_path_buf(), rest.ok_or_else(no_path)?.split('/'));
        let last = segments.next_back().unwrap_or_default();
        for segment in segments {
            path.push(segment);
            let made = fs::create_dir(&path);
            if !path.symlink_metadata().is_ok_and(|about| about.is_dir()) {
                let why = made.err().filter(|error| error.kind() != ErrorKind::AlreadyExists).map(|it| it.to_string());
                return Err(local(&path, why.as_deref().unwrap_or("a file or a link stands in place of this folder")));
            }
        }
        Ok(path.join(last))
    }
}
