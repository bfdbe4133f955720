//! Rebuilds the store's index from its directory when the node starts.
//!
//! ```text
//!   FORMAT -> EXTENT -> list all folders -> each pack, the newest first: its index, or else the pack itself
//! ```
//!
//! An index file is trusted only if `EXTENT` has its checksum and the current length of its pack.

use super::call::Config;
use super::effects::{Effects, FOLDERS, STAGE, Waiter, chunk_id, folder};
use super::packs::{PACK_LIST, PACKS, PackList, PackReader, Packs, index_path, numbered, pack_path, write_index};
use super::record::{Place, Summary, decode_checked};
use super::record_store::RecordStore;
use super::visible_names::{self, VisibleNames};
use crate::base::error::Fault;
use crate::component::{DiskDone, DiskOp};
use crate::service::ring::ids::PartId;
use crate::service::ring::name::parse_part_file;
use crate::service::ring::old_data::adoption::{self, Adoption, FIRST_LOG};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};

/// The file with the version of the folder.
pub const FORMAT: &str = "ring/FORMAT";
const VERSION: u32 = 2;

#[derive(Default)]
enum Step {
    #[default]
    Format,
    /// Reads the list of packs, of which these bytes have arrived.
    PackList(Vec<u8>),
    List(String),
    Index {
        pack: u32,
        length: u32,
        so_far: Vec<u8>,
    },
    Pack(PackReader),
}

/// The parts of the store that startup has built.
pub(super) struct Started {
    pub(super) records: RecordStore,
    pub(super) names: VisibleNames,
    pub(super) adoption: Adoption,
}

/// The progress of the startup, which has one disk operation in flight at a time.
#[derive(Default)]
pub(super) struct Startup {
    config: Config,
    step: Step,
    /// The directories that are not listed yet.
    folders_to_list: Vec<String>,
    list: PackList,
    /// The packs that are not read yet, with their lengths.
    unread: BTreeMap<u32, u32>,
    /// The numbers of the indexes without a pack.
    orphans: Vec<u32>,
    /// The length of each large chunk's file that no record has claimed yet.
    files: BTreeMap<PartId, u64>,
    /// The length of each file with a name like `x.part-001-of-003`, by path. These are visible names, or parts in the
    /// old format.
    parts: BTreeMap<String, u64>,
    has_format: bool,
    has_first_log: bool,
    /// The places that the newer packs have deleted.
    deleted: BTreeSet<Place>,
    records: RecordStore,
}

impl Startup {
    pub(super) fn new(config: Config, effects: &mut Effects) -> Self {
        effects.disk(Step::Format.operation(), Waiter::Startup);
        let named = ["", PACKS].into_iter().chain(adoption::FOLDERS).map(String::from);
        Startup { config, folders_to_list: named.chain((0..FOLDERS).map(folder)).collect(), ..Startup::default() }
    }

    /// Takes the result of the last operation. Returns the parts of the store once everything is read.
    ///
    /// # Errors
    /// The disk has failed, or a newer version has written the folder.
    pub(super) fn disk_done(
        &mut self,
        result: io::Result<DiskDone>,
        effects: &mut Effects,
    ) -> Result<Option<Started>, Fault> {
        let step = std::mem::take(&mut self.step);
        let Some(next) = self.take(step, result, effects)?.or_else(|| self.next_file()) else {
            return Ok(Some(std::mem::take(self).finish(effects)));
        };
        effects.disk(next.operation(), Waiter::Startup);
        self.step = next;
        Ok(None)
    }

    /// Takes the result of a step. Returns the step that must follow it, if there is one.
    fn take(&mut self, step: Step, result: io::Result<DiskDone>, effects: &mut Effects) -> Result<Option<Step>, Fault> {
        let (files, bytes) = match result {
            Ok(DiskDone::List(files)) => (files, Ok(Bytes::new())),
            Ok(DiskDone::Read(bytes)) => (Vec::new(), Ok(bytes)),
            Err(error) if error.kind() != ErrorKind::NotFound => (Vec::new(), Err(error)),
            _ => (Vec::new(), Ok(Bytes::new())),
        };
        let broken = |what: &str, error: io::Error| Fault::Broken(format!("cannot read {what}: {error}"));
        match step {
            Step::Format => {
                self.has_format = has_format(&bytes.map_err(|error| broken(FORMAT, error))?)?;
                return Ok(Some(Step::PackList(Vec::new())));
            }
            Step::PackList(mut so_far) => {
                if append(&mut so_far, bytes) {
                    return Ok(Some(Step::PackList(so_far)));
                }
                self.list = decode_checked(&so_far).map(|(_, list)| list).unwrap_or_default();
            }
            Step::List(folder) => {
                bytes.map_err(|error| broken("the folder of the chunks", error))?;
                self.listed(&folder, files, effects);
            }
            Step::Index { pack, length, mut so_far } => {
                if append(&mut so_far, bytes) {
                    return Ok(Some(Step::Index { pack, length, so_far }));
                }
                let listed = self.list.packs.get(&pack).filter(|it| it.bytes == length).and_then(|it| it.index);
                match decode_checked::<Vec<(Place, Summary)>>(&so_far) {
                    Some((checksum, summaries)) if Some(checksum) == listed => self.load(&summaries),
                    _ => return Ok(Some(Step::Pack(PackReader::new(pack, length)))),
                }
                self.records.packs_mut().set_closed(pack, listed);
            }
            Step::Pack(mut reader) => {
                if !reader.take(bytes).map_err(|error| broken(&pack_path(reader.pack()), error))? {
                    return Ok(Some(Step::Pack(reader)));
                }
                self.pack_read(&reader, effects);
            }
        }
        Ok(None)
    }

    fn next_file(&mut self) -> Option<Step> {
        let index = |(pack, length)| Step::Index { pack, length, so_far: Vec::new() };
        self.folders_to_list.pop().map(Step::List).or_else(|| self.unread.pop_last().map(index))
    }

    fn pack_read(&mut self, reader: &PackReader, effects: &mut Effects) {
        let pack = reader.pack();
        let summaries = Vec::from_iter(reader.records().map(|(place, record)| (place, record.summary())));
        // A pack with a gap gets no index, so that the next start tries to read it again.
        let index = reader.gap().is_none().then(|| write_index(pack, &summaries, effects));
        if let Some(error) = reader.gap() {
            effects.disk(DiskOp::Sync { name: pack_path(pack) }, Waiter::Nobody);
            self.records.faults_mut().read_failed(&pack_path(pack), error);
            self.records.packs_mut().set_partly_known(pack);
        }
        self.records.packs_mut().set_closed(pack, index);
        self.load(&summaries);
    }

    fn finish(self, effects: &mut Effects) -> Started {
        let Startup { config, files, parts, has_format, has_first_log, mut records, list, orphans, .. } = self;
        files.into_keys().for_each(|id| records.load_unrecorded(id));
        list.unreadable.into_iter().for_each(|id| records.set_unreadable(id));
        // Save the list before the orphaned indexes go: they may be the only trace of the highest pack number.
        records.save_list(effects);
        orphans.into_iter().for_each(|pack| effects.disk(DiskOp::Remove { name: index_path(pack) }, Waiter::Nobody));
        let is_visible = |path: &&String| visible_names::FOLDERS.iter().any(|folder| path.starts_with(folder));
        let names = VisibleNames::new(config.visible_parts, parts.keys().filter(is_visible).cloned().collect());
        let is_first = has_first_log || !has_format && !parts.is_empty();
        if !has_format && !is_first {
            // A full disk must not keep the node from deleting. The next start tries again.
            effects.disk(write_format(), Waiter::Nobody);
        }
        let adoption = Adoption::new(parts, is_first.then_some((has_format, write_format())), effects);
        Started { records, names, adoption }
    }

    fn packs_listed(&mut self, files: &[(String, u64)]) {
        self.unread = numbered(files, ".pack");
        self.orphans = numbered(files, ".index").into_keys().filter(|pack| !self.unread.contains_key(pack)).collect();
        let highest = self.unread.keys().chain(&self.orphans).copied().fold(self.list.highest, u32::max);
        let packs = Packs::new(self.config.pack_bytes, highest, self.unread.clone().into_iter());
        self.records = RecordStore::new(packs, self.config);
        // An index without a pack may mean a lost pack, or a crash during its deletion. Only the list can tell, so
        // without one assume a loss.
        let lost = if self.list.highest > 0 { self.list.lost(&self.unread) } else { self.orphans.clone() };
        for pack in lost {
            self.records.faults_mut().pack_lost(pack);
            // Distrust all index files. The lost pack may have held the tombstones of damaged records, which those
            // files would bring back.
            self.list.packs.clear();
        }
    }

    fn listed(&mut self, folder: &str, files: Vec<(String, u64)>, effects: &mut Effects) {
        let files = files.into_iter();
        if folder == PACKS {
            self.packs_listed(files.as_slice());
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
                Summary::Deletion(target) if self.records.packs().contains(target.pack) => {
                    _ = self.deleted.insert(target)
                }
                Summary::Chunk { record, file_bytes: Some(bytes), .. }
                    if self.records.index().place(&summary).is_none() =>
                {
                    if self.files.get(&record.part) != Some(&bytes) {
                        self.records.load_without_file(place);
                        continue;
                    }
                    self.files.remove(&record.part);
                }
                _ => {}
            }
            self.records.load(place, summary);
        }
    }
}

impl Step {
    fn operation(&self) -> DiskOp {
        let rest = |name, read: &[u8]| DiskOp::Read { name, offset: read.len() as u64, bytes: DiskOp::READ_BYTES_MAX };
        match self {
            Step::Format => DiskOp::Read { name: FORMAT.into(), offset: 0, bytes: 100 },
            Step::PackList(so_far) => rest(PACK_LIST.into(), so_far),
            Step::List(name) => DiskOp::List { name: name.clone() },
            Step::Index { pack, so_far, .. } => rest(index_path(*pack), so_far),
            Step::Pack(reader) => reader.next_read(),
        }
    }
}

/// Appends the next bytes of an optional file (an index or the list of packs). A read error counts as the end of the
/// file. Returns whether more may follow.
fn append(so_far: &mut Vec<u8>, read: io::Result<Bytes>) -> bool {
    let bytes = read.unwrap_or_default();
    so_far.extend_from_slice(&bytes);
    bytes.len() as u64 == DiskOp::READ_BYTES_MAX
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
