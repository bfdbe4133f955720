//! Reads the folder at the start of a node.
//!
//! ```text
//!   FORMAT -> list all folders -> each pack, the newest first: its index, or else the pack itself
//! ```

use super::adoption::{self, Adoption, FIRST_LOG};
use super::call::Config;
use super::disk::{Effects, FOLDERS, STAGE, Waiter, chunk_id, folder};
use super::names::{self, Names};
use super::packs::{PACKS, Packs, index_path, pack_path, write_index};
use super::record::{Place, Summary, decode_index, scan};
use super::shelf::Shelf;
use crate::component::{DiskDone, DiskOp};
use crate::error::Fault;
use crate::service::ring::name::parse_part_file;
use crate::service::ring::part_log::PartId;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};

/// The file with the version of the folder.
pub const FORMAT: &str = "ring/FORMAT";
const VERSION: u32 = 2;

#[derive(Default)]
enum Step {
    #[default]
    Format,
    List(String),
    /// The bytes so far of the pack's index, or with `false` of the pack itself.
    Read(u32, bool, Vec<u8>),
}

/// The machines of a store that has read its folder.
pub(super) struct Started {
    pub(super) shelf: Shelf,
    pub(super) names: Names,
    pub(super) adoption: Adoption,
}

/// See the module.
#[derive(Default)]
pub(super) struct Start {
    config: Config,
    step: Step,
    unlisted: Vec<String>,
    unread: Vec<u32>,
    /// The length of each large chunk's file that no record has claimed yet.
    files: BTreeMap<PartId, u64>,
    /// The files that are named as parts, by their paths, with their lengths.
    parts: BTreeMap<String, u64>,
    has_format: bool,
    has_first_log: bool,
    /// The places that the newer packs have deleted.
    deleted: BTreeSet<Place>,
    shelf: Shelf,
}

impl Start {
    pub(super) fn new(config: Config, effects: &mut Effects) -> Self {
        effects.disk(DiskOp::Read { name: FORMAT.into(), offset: 0, bytes: 100 }, Waiter::Start);
        let named = ["", PACKS].into_iter().chain(adoption::FOLDERS).map(String::from);
        Start { config, unlisted: named.chain((0..FOLDERS).map(folder)).collect(), ..Start::default() }
    }

    /// Takes the result of the last operation. Returns the machines of the store when all is read.
    ///
    /// # Errors
    /// The disk has failed, or a newer version has written the folder.
    pub(super) fn disk_done(
        &mut self,
        result: io::Result<DiskDone>,
        effects: &mut Effects,
    ) -> Result<Option<Started>, Fault> {
        let (files, bytes) = match result {
            Ok(DiskDone::List(files)) => (files, Default::default()),
            Ok(DiskDone::Read(bytes)) => (Vec::new(), bytes),
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(Fault::Broken(format!("cannot read the folder of the chunks: {error}")));
            }
            _ => Default::default(),
        };
        match std::mem::take(&mut self.step) {
            Step::Format => self.has_format = has_format(&bytes)?,
            Step::List(folder) => self.listed(&folder, files, effects),
            Step::Read(pack, is_index, mut all) => {
                all.extend_from_slice(&bytes);
                if bytes.len() as u64 == DiskOp::READ_BYTES_MAX {
                    return Ok(self.read(pack, is_index, all, effects));
                } else if !is_index {
                    let summaries = Vec::from_iter(scan(pack, &all).map(|(place, record)| (place, record.summary())));
                    write_index(pack, &summaries, effects);
                    self.load(&summaries);
                } else if let Some(summaries) = decode_index(&all) {
                    self.load(&summaries);
                } else {
                    return Ok(self.read(pack, false, Vec::new(), effects));
                }
            }
        }
        if let Some(name) = self.unlisted.pop() {
            effects.disk(DiskOp::List { name: name.clone() }, Waiter::Start);
            self.step = Step::List(name);
            return Ok(None);
        }
        if let Some(pack) = self.unread.pop() {
            return Ok(self.read(pack, true, Vec::new(), effects));
        }
        let Start { config, files, parts, has_format, has_first_log, mut shelf, .. } = std::mem::take(self);
        files.into_keys().for_each(|id| shelf.load_unrecorded(id));
        let is_visible = |path: &&String| names::FOLDERS.iter().any(|folder| path.starts_with(folder));
        let names = Names::new(config.visible_parts, parts.keys().filter(is_visible).cloned().collect());
        let is_first = has_first_log || !has_format && !parts.is_empty();
        if !has_format && !is_first {
            // A full disk must not keep the node from deleting. The next start tries again.
            effects.disk(write_format(), Waiter::Nobody);
        }
        let adoption = Adoption::new(parts, is_first.then_some((has_format, write_format())), effects);
        Ok(Some(Started { shelf, names, adoption }))
    }

    fn read<T>(&mut self, pack: u32, is_index: bool, so_far: Vec<u8>, effects: &mut Effects) -> Option<T> {
        let name = if is_index { index_path(pack) } else { pack_path(pack) };
        effects.disk(DiskOp::Read { name, offset: so_far.len() as u64, bytes: DiskOp::READ_BYTES_MAX }, Waiter::Start);
        self.step = Step::Read(pack, is_index, so_far);
        None
    }

    fn listed(&mut self, folder: &str, files: Vec<(String, u64)>, effects: &mut Effects) {
        let files = files.into_iter();
        if folder == PACKS {
            let pack = |(name, bytes): (String, u64)| Some((name.strip_suffix(".pack")?.parse().ok()?, bytes as u32));
            let packs = BTreeMap::from_iter(files.filter_map(pack));
            self.unread = packs.keys().copied().collect();
            self.shelf = Shelf::new(Packs::new(self.config.pack_bytes, packs.into_iter()), self.config);
        } else if folder.is_empty() {
            self.has_first_log = files.into_iter().any(|(name, _)| name == FIRST_LOG);
        } else if adoption::FOLDERS.contains(&folder) {
            for (name, bytes) in files {
                if parse_part_file(&name).is_some() {
                    self.parts.insert(format!("{folder}/{name}"), bytes);
                } else if folder == STAGE && (chunk_id(&name).is_some() || name.ends_with(".new")) {
                    effects.disk(DiskOp::Remove { name: format!("{STAGE}/{name}") }, Waiter::Required);
                }
            }
        } else {
            self.files.extend(files.filter_map(|(name, bytes)| Some((chunk_id(&name)?, bytes))));
        }
    }

    fn load(&mut self, summaries: &[(Place, Summary)]) {
        for &(place, summary) in summaries.iter().rev() {
            match summary {
                _ if self.deleted.remove(&place) => continue,
                // The index of a pack that was cut short.
                _ if !self.shelf.packs().covers(place) => continue,
                Summary::Deletion(target) if self.shelf.packs().contains(target.pack) => {
                    _ = self.deleted.insert(target)
                }
                Summary::Chunk { record, file_bytes: Some(bytes), .. }
                    if self.shelf.index().place(&summary).is_none() =>
                {
                    if self.files.get(&record.part) != Some(&bytes) {
                        self.shelf.load_useless(place);
                        continue;
                    }
                    self.files.remove(&record.part);
                }
                _ => {}
            }
            self.shelf.load(place, summary);
        }
    }
}

fn has_format(bytes: &[u8]) -> Result<bool, Fault> {
    match String::from_utf8_lossy(bytes).trim().parse::<u32>() {
        Ok(newer) if newer > VERSION => Err(Fault::Stop(format!(
            "{FORMAT} was written by a newer version (format {newer}): use a newer program; no stored file was changed"
        ))),
        version => Ok(version == Ok(VERSION)),
    }
}

fn write_format() -> DiskOp {
    DiskOp::Replace { name: FORMAT.into(), bytes: format!("{VERSION}\n").into() }
}
