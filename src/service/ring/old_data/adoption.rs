//! Converts a node's directory from the first ring's format. Parts are only renamed, never copied.
//!
//! ```text
//!   read parts.log -> wait until the catalog is open -> move each part to ring/chunks -> sync the folders
//!                  -> write the records -> write FORMAT -> remove parts.log
//! ```
//!
//! Until the catalog is open, the operator can go back to the old program, so no part is touched. After a crash, the next
//! start repeats all steps, and finds the moved parts at their new paths.
//!
//! | path | which part it is |
//! |---|---|
//! | `stage/`, `old/` | the name has the push |
//! | `content/`, `backup/` | of the newest recorded content of that name and length whose part is nowhere else |
//! | the same without a record | unknown. It moves to `unlisted/`, until a current file asks for its name and digest |

use super::first_ring;
use super::manifest::{FileManifest, ManifestState};
use super::part_log::{PartLocation, PartRecord, ScanItem, Scanner};
use crate::base::error::Fault;
use crate::component::DiskOp;
use crate::service::ring::catalog::ChunkRecord;
use crate::service::ring::chunk_store::effects::{self, Effects, STAGE, Waiter, chunk_path};
use crate::service::ring::chunk_store::record::Chunk;
use crate::service::ring::chunk_store::record_store::{RecordStore, parts_of};
use crate::service::ring::chunk_store::{Head, Label};
use crate::service::ring::hashing::Hash;
use crate::service::ring::ids::{PartId, PushId};
use crate::service::ring::name::parse_part_file;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The first ring's records of the parts.
pub const FIRST_LOG: &str = "parts.log";

const UNLISTED: &str = "unlisted";

/// The folders with parts.
pub(in crate::service::ring) const FOLDERS: [&str; 5] = [STAGE, "old", "content", "backup", UNLISTED];

/// The records of `parts.log`.
#[derive(Default)]
struct Recorded {
    scanner: Scanner,
    read: u64,
    sums: BTreeMap<PartId, Vec<Hash>>,
    /// The complete parts, with the time of their last scrub.
    parts: BTreeMap<PartId, u64>,
    committed: BTreeMap<PushId, FileManifest>,
    retired: BTreeSet<PushId>,
    /// Whether the folder was converted before. Visible names without a record are then only links.
    has_format: bool,
}

#[derive(Default)]
enum Step {
    Reading(Box<Recorded>),
    Waiting(Box<Recorded>),
    /// The records to write when the folders are synced.
    Moving(Vec<Chunk>, Vec<(PushId, Label)>),
    Recording,
    Ending,
    #[default]
    Done,
}

/// The progress of the conversion, which the chunk store drives.
#[derive(Default)]
pub(in crate::service::ring) struct Adoption {
    step: Step,
    /// The paths of the parts that have not moved, with their lengths.
    parts: BTreeMap<String, u64>,
    write_format: Option<DiskOp>,
}

fn read(offset: u64) -> DiskOp {
    DiskOp::Read { name: FIRST_LOG.into(), offset, bytes: DiskOp::READ_BYTES_MAX }
}

impl Adoption {
    /// Takes the part files that startup has found. `first` is set if the directory needs a conversion: it says whether
    /// `FORMAT` exists, and has the operation that writes it.
    pub(in crate::service::ring) fn new(
        mut parts: BTreeMap<String, u64>,
        first: Option<(bool, DiskOp)>,
        effects: &mut Effects,
    ) -> Self {
        let Some((has_format, write_format)) = first else {
            parts.retain(|path, _| path.starts_with(UNLISTED));
            return Adoption { parts, ..Adoption::default() };
        };
        effects.disk(read(0), Waiter::Adoption);
        let recorded = Box::new(Recorded { has_format, ..Recorded::default() });
        Adoption { step: Step::Reading(recorded), parts, write_format: Some(write_format) }
    }

    pub(in crate::service::ring) fn is_done(&self) -> bool {
        matches!(self.step, Step::Done)
    }

    /// Takes the bytes of a read, or the success of another operation.
    ///
    /// # Errors
    /// A newer version has written the log.
    pub(in crate::service::ring) fn disk_done(
        &mut self,
        bytes: &[u8],
        records: &mut RecordStore,
        effects: &mut Effects,
    ) -> Result<(), Fault> {
        self.step = match std::mem::take(&mut self.step) {
            Step::Reading(mut recorded) => {
                recorded.take(bytes)?;
                if bytes.is_empty() {
                    Step::Waiting(recorded)
                } else {
                    effects.disk(read(recorded.read), Waiter::Adoption);
                    Step::Reading(recorded)
                }
            }
            Step::Moving(chunks, labels) => {
                chunks.into_iter().for_each(|chunk| records.adopt(chunk));
                labels.into_iter().for_each(|(push, label)| records.set_label(push, Some(label), 0));
                Step::Recording
            }
            _ => Step::Done,
        };
        Ok(())
    }

    /// Takes the next step. `opened` is an index at which the catalog was open.
    pub(in crate::service::ring) fn advance(
        &mut self,
        opened: Option<u64>,
        records: &mut RecordStore,
        effects: &mut Effects,
    ) {
        self.step = match (std::mem::take(&mut self.step), opened) {
            (Step::Waiting(recorded), Some(since)) => self.move_parts(*recorded, since, records, effects),
            (Step::Recording, _) if records.is_idle() => {
                self.write_format.take().into_iter().for_each(|write| effects.disk(write, Waiter::Required));
                effects.disk(DiskOp::Remove { name: FIRST_LOG.into() }, Waiter::Required);
                effects.disk(DiskOp::SyncDir { name: String::new() }, Waiter::Adoption);
                Step::Ending
            }
            (step, _) => step,
        };
    }

    fn move_parts(
        &mut self,
        mut recorded: Recorded,
        since: u64,
        records: &mut RecordStore,
        effects: &mut Effects,
    ) -> Step {
        let by_push = |path: &str| {
            let (push, part, _) = parse_part_file(path.strip_prefix("stage/").or(path.strip_prefix("old/"))?)?;
            Some(PartId { push: push.parse().ok()?, part })
        };
        for (path, id) in Vec::from_iter(self.parts.keys().filter_map(|path| Some((path.clone(), by_push(path)?)))) {
            self.take(&path, id, records, effects);
        }
        let mut manifests = Vec::from_iter(std::mem::take(&mut recorded.committed).into_values());
        manifests.sort_by_key(|manifest| Reverse(manifest.version));
        let (mut chunks, mut labels, mut names) = (Vec::new(), Vec::new(), BTreeSet::new());
        for manifest in manifests {
            let (push, layout, log) = (manifest.push, manifest.layout, manifest.origin.log);
            for (&id, &checked_ms) in recorded.parts.range(parts_of(push)) {
                let file = manifest.name.part_file(id.part, layout.parts());
                for path in ["content", "backup"].map(|folder| format!("{folder}/{file}")) {
                    if !has_file(records, id) && self.parts.get(&path) == Some(&layout.bytes(id.part)) {
                        self.take(&path, id, records, effects);
                    }
                }
                let head = Head { record: ChunkRecord { part: id, log, since }, layout };
                let sums = recorded.sums.remove(&id).unwrap_or_default();
                chunks.extend(has_file(records, id).then_some(Chunk { head, checked_ms, sums, inline: None }));
            }
            let is_current = names.insert(manifest.name.clone()) && manifest.state == ManifestState::Live;
            if is_current && !recorded.retired.contains(&push) {
                labels.push((
                    push,
                    Label { log, file: first_ring::file(&manifest, BTreeSet::new()), name: manifest.name },
                ));
            }
        }
        for (from, bytes) in std::mem::take(&mut self.parts) {
            let to = format!("{UNLISTED}/{}", from.split_once('/').unwrap_or_default().1);
            if from == to || !recorded.has_format && !self.parts.contains_key(&to) {
                self.parts.insert(to.clone(), bytes);
                effects.disk(DiskOp::Rename { from, to }, Waiter::Required);
            }
        }
        for name in (0..effects::FOLDERS).map(effects::folder).chain(FOLDERS.iter().rev().map(|it| it.to_string())) {
            effects.disk(DiskOp::SyncDir { name }, Waiter::IfPresent);
        }
        effects.disk(DiskOp::SyncDir { name: String::new() }, Waiter::Adoption);
        Step::Moving(chunks, labels)
    }

    /// Makes the file at `path` the chunk `id`, unless that chunk is here already.
    fn take(&mut self, path: &str, id: PartId, records: &mut RecordStore, effects: &mut Effects) {
        let name = path.to_owned();
        self.parts.remove(path);
        // A crash within a rename can leave both names.
        let op = if has_file(records, id) {
            DiskOp::Remove { name }
        } else {
            DiskOp::Rename { from: name, to: chunk_path(id) }
        };
        effects.disk(op, Waiter::IfPresent);
        records.load_unrecorded(id);
    }

    /// Makes the unlisted file with this name and length an unrecorded chunk, which the caller then verifies.
    pub(in crate::service::ring) fn take_unlisted(
        &mut self,
        name: &str,
        head: &Head,
        records: &mut RecordStore,
        effects: &mut Effects,
    ) {
        let path = format!("{UNLISTED}/{name}");
        if self.parts.get(&path) == Some(&head.bytes()) && !has_file(records, head.id()) {
            self.take(&path, head.id(), records, effects);
        }
    }
}

fn has_file(records: &RecordStore, id: PartId) -> bool {
    records.index().is_unrecorded(id) || records.index().chunk(id).is_some()
}

impl Recorded {
    /// Reads the next bytes of the log; none at its end.
    fn take(&mut self, bytes: &[u8]) -> Result<(), Fault> {
        self.read += bytes.len() as u64;
        if bytes.is_empty() {
            self.scanner.end()
        } else {
            self.scanner.push(bytes)
        }
        while let Some(item) = self.scanner.next_item() {
            match item {
                ScanItem::Record { record, .. } => self.apply(record),
                ScanItem::Newer { at } => {
                    return Err(Fault::Stop(format!(
                        "{FIRST_LOG} was written by a newer version (see the record at byte {at}): use a newer program; no \
                         stored file was changed"
                    )));
                }
                ScanItem::Damaged { .. } | ScanItem::Torn { .. } => {}
            }
        }
        Ok(())
    }

    fn apply(&mut self, record: PartRecord) {
        match record {
            PartRecord::Sums { id, first, hashes } => {
                let sums = self.sums.entry(id).or_default();
                sums.truncate(first as usize);
                sums.extend(hashes);
            }
            PartRecord::Staged { id, .. } => _ = self.parts.insert(id, 0),
            PartRecord::Checked { id, at_ms } => _ = self.parts.entry(id).and_modify(|checked_ms| *checked_ms = at_ms),
            PartRecord::Committed(bytes) => {
                if let Ok(manifest) = FileManifest::decode_whole(&bytes) {
                    self.retired.remove(&manifest.push);
                    self.committed.insert(manifest.push, manifest);
                }
            }
            PartRecord::Moved { id, to: PartLocation::Old } => _ = self.retired.insert(id.push),
            PartRecord::Moved { id, to: PartLocation::Quarantine } => _ = self.parts.remove(&id),
            PartRecord::Moved { .. } => {}
            PartRecord::Removed(id) => {
                self.parts.remove(&id);
                if self.parts.range(parts_of(id.push)).next().is_none() {
                    self.committed.remove(&id.push);
                }
            }
        }
    }
}
