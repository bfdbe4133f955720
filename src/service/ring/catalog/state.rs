//! The state machine: it checks each command against all parts of the catalog, and only then changes them.

use super::calls::encoded;
use super::command::{
    Barrier, Command, Completion, FirstFile, NewFile, NodeChange, Outcome, PartMove, Place, Refusal, Settlement, Target,
};
use super::content::{Content, EXTENTS_MAX, Extent, File, Labels, are_valid_holders, size_of};
use super::extents::Extents;
use super::files::{Displaced, Files, ListRow, barrier_key, trace_key};
use super::nodes::Nodes;
use super::open_pushes::{self, OpenPushes};
use super::query::{
    Answer, Change, ChunkRecord, ListQuery, Listed, OtherBytes, Overview, PAGE_ROWS_MAX, Page, PartChoice, Query,
    StoredPush, UploadPart, Verdict,
};
use super::table::{self, Rows, SnapshotReader, TABLES};
use super::uploads::{NumberedExtent, Uploads};
use crate::base::id::{Incarnation, NodeId};
use crate::base::lifetime;
use crate::protocol::replicated_log::{
    LogId, MachineReader, Pieces, QueryOutcome, SnapshotWork, StateMachine, read_items,
};
use crate::service::ring::decode::whole;
use crate::service::ring::ids::{PartId, PushId};
use crate::service::ring::name::FileName;
use crate::service::ring::rebalance::RebalanceStatus;
use crate::service::ring::text::ExpectedVersion;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};

/// The name of the catalog's memory limit among the limits of the log.
pub const BYTES_MAX: &str = "ring.catalog_bytes_max";
/// The default of that limit, in bytes.
pub const DEFAULT_BYTES_MAX: u64 = 1 << 30;
/// The cluster level that all commands need.
pub const LEVEL: u8 = 2;
/// From this level on, an undo gives the last different content, and the commands from [`Command::Undelete`] on exist.
const UNDO_LEVEL: u8 = 3;

/// The lifetime of a marker, by which a guard sees a change that left no version. In milliseconds.
const TRACE_MS: u64 = 600_000;

/// A [`Command::Hold`] lasts this many milliseconds.
const HOLD_MS: u64 = 300_000;

/// The undo period of a content that a rebuild has replaced, in milliseconds.
const REBUILD_UNDO_MS: u64 = 86_400_000;

/// A node proposes a refused write again within this many milliseconds. A new content inherits the modification time of
/// the replaced one if that is later by at most this much. A time further ahead came from a wrong clock.
const REPETITION_MS: u64 = 5000;

/// Maximum number of parts in one command. One entry also expires about this many extents at most.
const STEP_MAX: usize = 1000;

/// A planted bug, that tests must catch.
#[cfg(feature = "lab")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mutant {
    /// The chunks of a lost log are judged.
    JudgesOtherLog,
    /// A replica judges before it knows why the chunk is there.
    JudgesEarly,
    /// The chunks of an open push are garbage.
    IgnoresOpenPush,
    /// A holder's copy is garbage.
    IgnoresHolder,
    /// The copy on the target of a move is surplus.
    IgnoresMove,
    /// A surplus copy needs no confirmations.
    SkipsConfirmations,
    /// A push is stored after its end.
    StoresEndedPush,
    /// `Moved` finishes a newer move.
    FinishesAnyMove,
    /// A file of a lost log is restored again after its deletion.
    RestoresAgain,
    /// The chunks of a removed extent still count.
    TotalsDrift,
}

/// The small parts of the catalog.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Head {
    /// Milliseconds: see [`lifetime`].
    clock: u64,
    open: OpenPushes,
    nodes: Nodes,
    rebalance: RebalanceStatus,
    is_open: bool,
    /// Whether any command was applied.
    is_used: bool,
}

/// The state machine: see [the module](super). Cloning is cheap, because a clone shares the rows.
#[derive(Clone)]
pub struct Catalog {
    head: Head,
    files: Files,
    extents: Extents,
    uploads: Uploads,
    bytes_max: u64,
    level: u8,
    // The rest is not replicated.
    changes: Changes,
    undecodable: u64,
    refused_for_room: u64,
    has_budget: bool,
    #[cfg(feature = "lab")]
    mutant: Option<Mutant>,
}

type Decided<T = Outcome> = Result<T, Refusal>;

fn check(holds: bool, otherwise: Refusal) -> Decided<()> {
    if holds { Ok(()) } else { Err(otherwise) }
}

/// Decodes a command, or the one inside its guard.
fn unguarded(bytes: &[u8]) -> Option<Command> {
    match whole(bytes)? {
        Command::Guarded { command, .. } => whole(&command),
        other => Some(other),
    }
}

impl Default for Catalog {
    fn default() -> Self {
        Catalog {
            head: Head::default(),
            files: Files::default(),
            extents: Extents::default(),
            uploads: Uploads::default(),
            bytes_max: DEFAULT_BYTES_MAX,
            level: LEVEL,
            changes: Changes::default(),
            undecodable: 0,
            refused_for_room: 0,
            has_budget: true,
            #[cfg(feature = "lab")]
            mutant: None,
        }
    }
}

impl Catalog {
    /// Creates the catalog for a node that runs no ring, but must replicate it because other members of its log may. It
    /// shows operators no memory limit.
    pub fn without_ring() -> Self {
        Catalog { has_budget: false, ..Catalog::default() }
    }

    /// Plants a bug that the tests must catch.
    #[cfg(feature = "lab")]
    #[must_use]
    pub fn planted(self, mutant: Option<Mutant>) -> Self {
        Catalog { mutant, ..self }
    }

    /// Applies the command of the entry at the index `at`.
    ///
    /// # Errors
    /// The command has changed no file, upload or node.
    pub fn perform(&mut self, at: u64, command: Command) -> Result<Outcome, Refusal> {
        self.head.is_used = true;
        match command {
            Command::Register { entry, first } => {
                self.head.open.register(entry, first).into_iter().for_each(|ended| self.pushes_ended(at, ended));
            }
            Command::Revoke(entry) => {
                self.head.open.revoke(entry);
                self.pushes_ended(at, entry);
            }
            Command::Settle(entry, settlement) => {
                check(open_pushes::is_valid(&settlement), Refusal::Invalid)?;
                self.head.open.settle(entry, &settlement);
                self.pushes_ended(at, entry);
            }
            Command::Store { file, extent, settlement } => {
                return self.end_push(at, extent, &settlement, |it, extent| it.store(at, file, extent));
            }
            Command::Delete { name, expected, undo_ms } => {
                let version = self.files.next_version(&name, expected.map(ExpectedVersion::Version), at)?;
                self.touch(at, &name);
                let gone = self.files.delete(&name, version, self.until(undo_ms))?;
                if let Some(bucket) = self.missing_bucket(&name) {
                    self.uploads.below(&bucket).into_iter().for_each(|upload| self.uploads.add_orphan(upload));
                }
                return Ok(self.file_changed(at, name, version, gone));
            }
            Command::Undo { name, undo_ms } => return self.undo(at, name, None, undo_ms),
            Command::Undelete { name, undo_ms } => return self.undo(at, name, Some(ExpectedVersion::Nothing), undo_ms),
            Command::StoreIn { folder, file, extent, settlement } => {
                return self.end_push(at, extent, &settlement, |it, extent| {
                    it.check_folder(&folder).and_then(|()| it.store(at, file, extent))
                });
            }
            Command::CompleteIn { folder, completion } => {
                self.check_folder(&folder)?;
                // Unlike `CompleteUpload`, a second completion fails: it may come from another client that has chosen
                // other parts.
                check(self.uploads.get(completion.upload).is_some(), Refusal::NoUpload)?;
                return self.complete(at, completion);
            }
            Command::DeleteFolder { name, undo_ms } => {
                check(self.files.names_below(&name).all(|it| it == name.as_str().as_bytes()), Refusal::NotEmpty)?;
                let outcome = self.perform(at, Command::Delete { name: name.clone(), expected: None, undo_ms })?;
                self.uploads.below(&name).into_iter().for_each(|upload| self.abort(at, upload));
                return Ok(outcome);
            }
            Command::SetLabels { name, expected, replaces, labels, mtime_ms } => {
                check(labels.is_valid(), Refusal::Invalid)?;
                self.check_room()?;
                let found = self.files.get(&name).ok_or(Refusal::NotFound)?;
                check((found.version, found.labels.digest()) == (expected, replaces), Refusal::Version(found.version))?;
                self.files.relabel(&name, labels, mtime_ms.max(found.mtime_ms));
                return Ok(self.file_changed(at, name, expected, Vec::new()));
            }
            Command::Guarded { seen, command } => {
                return self.guarded(at, seen, whole(&command).ok_or(Refusal::Invalid)?);
            }
            Command::Barrier(Barrier { place, stops_new }) => {
                check(place.is_empty() || FileName::from_bytes(place.as_bytes()).is_ok(), Refusal::Invalid)?;
                self.trace(&barrier_key(&place, stops_new), at);
            }
            Command::Hold { backup, through } => {
                self.files.hold(at, backup, through.unwrap_or(0), through.and(self.until(HOLD_MS)));
            }
            Command::Restore { name, file } => return self.restore_file(at, name, file),
            Command::BeginUpload { id, name, labels, follows_push } => {
                check(labels.is_valid() && self.uploads.get(id).is_none(), Refusal::Invalid)?;
                check(self.head.open.contains(id), Refusal::PushEnded)?;
                self.check_room()?;
                self.uploads.begin(id, name, labels, (!follows_push).then_some(self.head.clock));
                self.note_if_orphan(id);
            }
            Command::AddExtent { upload, number, tag, extent, settlement } => {
                let numbered = (number, tag, extent.push);
                return self
                    .end_push(at, extent, &settlement, |it, extent| it.add_extent(at, upload, numbered, extent));
            }
            Command::CompleteUpload(completion) => return self.complete(at, completion),
            Command::AbortUpload(id) => {
                check(self.uploads.get(id).is_some(), Refusal::NoUpload)?;
                self.abort(at, id);
            }
            Command::Move(moves) => return self.begin_moves(at, moves),
            Command::Moved { begun, parts } => return self.finish_moves(at, begun, parts),
            Command::SetNode(node, change) => {
                let parts = if change == NodeChange::Drained { self.extents.parts_on(node) } else { 0 };
                self.head.nodes.change(node, change, parts)?;
                self.changes.push(at, Change::Overview);
            }
            Command::SetRebalance { from, to } => {
                check(self.head.rebalance == from, Refusal::Outdated)?;
                self.head.rebalance = to;
                self.changes.push(at, Change::Overview);
            }
            Command::Import(files) => {
                check(!self.head.is_open, Refusal::Outdated)?;
                check(files.iter().all(|it| it.file.is_valid()), Refusal::Invalid)?;
                files.into_iter().for_each(|file| self.import(file));
            }
            Command::Open { nodes, rebalance } => {
                check(!self.head.is_open, Refusal::Outdated)?;
                (self.head.nodes, self.head.rebalance, self.head.is_open) = (nodes.into(), rebalance, true);
                self.changes.push(at, Change::Overview);
            }
            Command::Clear => self.replace((Head { is_used: true, ..Head::default() }, Default::default()), at),
            Command::Pass { clock, passed } => {
                check(lifetime::advance(&mut self.head.clock, clock, passed), Refusal::Outdated)?;
                self.expire(at);
            }
        }
        Ok(Outcome::Done)
    }

    // --- pushes and files ---

    fn guarded(&mut self, at: u64, seen: u64, command: Command) -> Decided {
        let target = command.target().ok_or(Refusal::Invalid)?;
        let (changed_at, traced) = (self.files.changed_at(&target, at), trace_key(&target));
        let is_late = changed_at > seen
            && match target {
                // Two cases pass the guard. A client that expects the version of the last change has seen that change.
                // And a client whose own condition fails should get that refusal, which tells it more.
                Target::File(name, expected) => {
                    expected != Some(ExpectedVersion::Version(changed_at))
                        && self.files.next_version(name, expected, at).is_ok()
                }
                Target::Part(..) => true,
            };
        check(!is_late, Refusal::Overtaken(changed_at))?;
        let (needs_trace, deletes_any) = match command {
            Command::Delete { undo_ms, expected, .. } => (undo_ms < TRACE_MS, expected.is_none()),
            Command::DeleteFolder { undo_ms, .. } => (undo_ms < TRACE_MS, true),
            Command::SetLabels { .. } | Command::AddExtent { .. } => (true, false),
            _ => (false, false),
        };
        let outcome = self.perform(at, command);
        // Deleting a missing file leaves a marker too: the client may be cleaning up after a push that is still in
        // flight.
        let needs_trace = outcome.as_ref().map_or_else(
            |why| deletes_any && *why == Refusal::NotFound,
            |done| needs_trace || matches!(done, Outcome::Version(version) if *version > at),
        );
        if needs_trace {
            self.trace(&traced, at);
        }
        outcome
    }

    fn trace(&mut self, key: &[u8], at: u64) {
        // Markers must not fill the catalog, because they are also left by the deletions that make space.
        if self.bytes() < self.bytes_max / 4 * 3 {
            self.files.trace(key, at, self.until(TRACE_MS));
        }
    }

    /// Ends the push of `extent` by applying `settlement`. If the push was open and the extent is acceptable, first
    /// calls `keep`, which stores or refuses the extent.
    fn end_push(
        &mut self,
        at: u64,
        extent: Extent,
        settlement: &Settlement,
        keep: impl FnOnce(&mut Self, Extent) -> Decided,
    ) -> Decided {
        let push = extent.push;
        check(
            open_pushes::is_valid(settlement) && !open_pushes::keeps_open(settlement, push.number),
            Refusal::Invalid,
        )?;
        let outcome = self.check_new(&extent).and_then(|()| keep(self, extent));
        if self.head.open.settle(push.incarnation, settlement) > u64::from(outcome.is_ok()) {
            self.pushes_ended(at, push.incarnation);
        }
        outcome
    }

    fn check_new(&self, extent: &Extent) -> Decided<()> {
        check(self.head.open.contains(extent.push) || planted!(self.mutant, StoresEndedPush), Refusal::PushEnded)?;
        let is_used = self.extents.contains(extent.push) || self.uploads.get(extent.push).is_some();
        check(extent.is_valid() && !is_used, Refusal::Invalid)?;
        self.head.nodes.check_present(extent.held().map(|(node, _)| node))?;
        self.check_room()
    }

    fn check_folder(&self, folder: &FileName) -> Decided<()> {
        check(self.files.names_below(folder).next().is_some(), Refusal::NoFolder)
    }

    /// Refuses new contents once the memory limit is reached. The last accepted command may exceed the limit, so that a
    /// full catalog refuses small and large contents alike.
    fn check_room(&self) -> Decided<()> {
        let (held, budget) = (self.bytes(), self.bytes_max);
        check(held < budget, Refusal::Full { held, budget })
    }

    /// Aborts the uploads that followed a push of `entry` which has now ended.
    fn pushes_ended(&mut self, at: u64, entry: Incarnation) {
        for id in self.uploads.following(entry) {
            if !self.head.open.contains(id) {
                self.abort(at, id);
            }
        }
    }

    fn store(&mut self, at: u64, file: NewFile, extent: Extent) -> Decided {
        let name = file.name.clone();
        let outcome = self.put_content(at, file, vec![extent.push], extent.layout.size(), None)?;
        self.put_extent(at, name, extent);
        Ok(outcome)
    }

    fn put_content(
        &mut self,
        at: u64,
        file: NewFile,
        pushes: Vec<PushId>,
        size: u64,
        upload: Option<PushId>,
    ) -> Decided {
        let NewFile { name, root, mtime_ms, labels, expected, undo_ms } = file;
        check(labels.is_valid(), Refusal::Invalid)?;
        let version = self.files.next_version(&name, expected, at)?;
        // A write that was proposed again keeps its first time, which can precede that of the content it replaces.
        // Never go back: clients that compare times would see no change.
        let replaced = self.files.get(&name).filter(|_| self.level >= UNDO_LEVEL);
        let is_near = |time: &u64| time.abs_diff(mtime_ms) <= REPETITION_MS;
        let mtime_ms = replaced.map(|it| it.mtime_ms).filter(is_near).map_or(mtime_ms, |time| time.max(mtime_ms));
        let content = Content { version, size, root, mtime_ms, pushes, upload, labels, is_restored: false };
        self.touch(at, &name);
        let gone = match self.level {
            UNDO_LEVEL.. => self.files.supersede(&name, &content, self.until(undo_ms)),
            _ => self.files.put(&name, &content, self.until(undo_ms)),
        };
        Ok(self.file_changed(at, name, version, gone))
    }

    fn undo(&mut self, at: u64, name: FileName, expected: Option<ExpectedVersion>, undo_ms: u64) -> Decided {
        let version = self.files.next_version(&name, expected, at)?;
        // If the nodes have different undo periods, a deleted content can expire before the one that it had replaced.
        // Refuse the undo then, because it would bring back that older content.
        check(self.level < UNDO_LEVEL || self.files.has_newest(&name), Refusal::NothingBefore)?;
        self.touch(at, &name);
        let undone = self.files.get(&name).filter(|_| self.level >= UNDO_LEVEL);
        let gone = self.files.undo(&name, version, self.until(undo_ms))?;
        // S3 clients send `If-Modified-Since` with a resolution of one second, so the restored content must look at
        // least a second newer.
        if let Some((undone, back)) = undone.zip(self.files.get(&name))
            && (undone.labels.tag.is_some() || back.labels.tag.is_some())
        {
            self.files.relabel(&name, back.labels, back.mtime_ms.max(undone.mtime_ms.saturating_add(1000)));
        }
        Ok(self.file_changed(at, name, version, gone))
    }

    fn restore_file(&mut self, at: u64, name: FileName, file: File) -> Decided {
        check(file.is_valid(), Refusal::Invalid)?;
        let File { content, extents } = file;
        let is_new = |push: &PushId| self.extents.may_restore(*push) || planted!(self.mutant, RestoresAgain);
        let is_newer: bool = self.files.may_restore(&name, content.version)
            || self.level >= UNDO_LEVEL
                && (self.files.may_restore_again(&name, content.version) || self.files.was_lost(&name, &content, at));
        let is_doubtful: bool = self.level >= UNDO_LEVEL && self.files.is_order_unknown(&name, &content);
        check(is_newer || is_doubtful, Refusal::Known)?;
        if !content.pushes.iter().all(is_new) {
            // If an open upload or a deleted content still has these bytes, then the log has lost the entry that made
            // them the file. Answer `Done`, which the rebuild counts as a file whose right content is unknown.
            let is_in_use: bool = content.pushes.iter().any(|push| self.extents.contains(*push));
            let is_lost: bool = self.level >= UNDO_LEVEL && self.files.was_lost(&name, &content, at);
            return check(is_in_use && is_lost, Refusal::Known).map(|()| Outcome::Done);
        }
        // Skip this content rather than drop the other candidate. The chunks of a lost log stay on the disks while the
        // catalog does not know them, but those of a dropped content are deleted.
        if self.level >= UNDO_LEVEL && self.files.would_drop_a_candidate(&name, &content) {
            return Ok(Outcome::Done);
        }
        self.check_room()?;
        for extent in extents {
            self.extents.mark_restored(extent.push);
            self.put_extent(at, name.clone(), extent);
        }
        let version = content.version;
        let content = Content { is_restored: true, ..content };
        // The versions of two lost logs say nothing about each other, so the replaced content may be the right one.
        let until: Option<u64> = self.until(REBUILD_UNDO_MS);
        let gone = match self.level >= UNDO_LEVEL {
            true if is_newer => self.files.supersede(&name, &content, until),
            true => self.files.keep(&name, Displaced::Replaced, content, until),
            false => self.files.put(&name, &content, None),
        };
        let outcome: Outcome = self.file_changed(at, name, version, gone);
        Ok(if is_doubtful { Outcome::Done } else { outcome })
    }

    /// Returns the end of an undo time that begins now.
    fn until(&self, undo_ms: u64) -> Option<u64> {
        (undo_ms > 0).then(|| self.head.clock.saturating_add(undo_ms).saturating_add(lifetime::MARGIN))
    }

    fn file_changed(&mut self, at: u64, name: FileName, version: u64, gone: Vec<Content>) -> Outcome {
        for content in gone {
            let pushes = self.files.release(content);
            self.remove_extents(at, pushes);
        }
        self.touch(at, &name);
        Outcome::Version(version)
    }

    /// Reports the first extent of a file as changed, so that its holders update their copy of the file's catalog entry
    /// (`chunk_store::Label`).
    fn touch(&mut self, at: u64, name: &FileName) {
        if let Some(&push) = self.files.get(name).as_ref().and_then(|content| content.pushes.first()) {
            self.changes.push(at, Change::Extent(push));
        }
    }

    fn import(&mut self, FirstFile { name, file: File { content, extents }, place }: FirstFile) {
        // In the old format, an undo can leave one push under two keys. The current one is imported first, and wins.
        if content.pushes.iter().any(|push| self.extents.contains(*push)) {
            return;
        }
        let gone = match place {
            Place::Current => self.files.put(&name, &content, None),
            Place::Deleted(left_ms) => self.files.keep(&name, Displaced::Deleted, content, self.until(left_ms.max(1))),
            Place::Replaced(left_ms) => {
                self.files.keep(&name, Displaced::Replaced, content, self.until(left_ms.max(1)))
            }
        };
        gone.into_iter().flat_map(|content| content.pushes).for_each(|push| self.extents.remove(push));
        extents.into_iter().for_each(|extent| self.extents.insert(name.clone(), extent));
    }

    fn put_extent(&mut self, at: u64, name: FileName, extent: Extent) {
        self.changes.push(at, Change::Extent(extent.push));
        self.extents.insert(name, extent);
    }

    fn remove_extents(&mut self, at: u64, pushes: impl IntoIterator<Item = PushId>) {
        for push in pushes {
            if planted!(self.mutant, TotalsDrift) {
                self.extents.remove_uncounted(push);
            }
            self.extents.remove(push);
            self.changes.push(at, Change::Extent(push));
        }
    }

    fn expire(&mut self, at: u64) {
        let mut expired = 0;
        while expired < STEP_MAX {
            let pushes = match (self.files.take_due(self.head.clock), self.uploads.due(self.head.clock)) {
                (Some(pushes), _) => pushes,
                (None, Some(upload)) => self.uploads.remove(upload),
                (None, None) => return,
            };
            expired += pushes.len().max(1);
            self.remove_extents(at, pushes);
        }
    }

    // --- uploads ---

    /// Returns the S3 bucket of `name` if it has no file left. That matters only to uploads, so without any the lookup
    /// is skipped.
    fn missing_bucket(&self, name: &FileName) -> Option<FileName> {
        (!self.uploads.is_empty()).then(|| name.bucket())?.filter(|bucket| self.check_folder(bucket).is_err())
    }

    fn note_if_orphan(&mut self, id: PushId) {
        if self.uploads.get(id).is_some_and(|upload| self.missing_bucket(&upload.name).is_some()) {
            self.uploads.add_orphan(id);
        }
    }

    /// Returns the length of an upload's extents. It reads all of them.
    fn upload_bytes(&self, id: PushId) -> u64 {
        self.uploads.extents(id, 0).map(|(.., push)| self.extents.size(push)).fold(0, u64::wrapping_add)
    }

    fn add_extent(&mut self, at: u64, id: PushId, numbered: NumberedExtent, extent: Extent) -> Decided {
        let labels = Labels { tag: numbered.1.clone(), ..Labels::default() };
        check((1..=EXTENTS_MAX).contains(&numbered.0.into()) && labels.is_valid(), Refusal::Invalid)?;
        let upload = self.uploads.get(id).ok_or(Refusal::NoUpload)?;
        let replaced = self.uploads.add(id, &numbered, self.head.clock);
        self.uploads.resize(id, extent.layout.size(), replaced.map_or(0, |push| self.extents.size(push)));
        self.remove_extents(at, replaced);
        self.put_extent(at, upload.name, extent);
        Ok(Outcome::Done)
    }

    fn complete(&mut self, at: u64, Completion { upload: id, pushes, mut file }: Completion) -> Decided {
        let Some(mut upload) = self.uploads.get(id) else {
            let completed = self.files.get(&file.name).filter(|content| content.upload == Some(id));
            return completed.map(|content| Outcome::Version(content.version)).ok_or(Refusal::NoUpload);
        };
        check(upload.name == file.name && !pushes.is_empty(), Refusal::Invalid)?;
        let mut present = self.uploads.extents(id, 0).map(|(.., push)| push);
        check(pushes.iter().all(|push| present.any(|it| it == *push)), Refusal::Outdated)?;
        drop(present);
        let extents = Vec::from_iter(pushes.iter().filter_map(|push| Some(self.extents.get(*push)?.1)));
        upload.labels.attributes.append(&mut file.labels.attributes);
        file.labels = Labels { tag: file.labels.tag.or(upload.labels.tag), attributes: upload.labels.attributes };
        let chosen = BTreeSet::from_iter(pushes.iter().copied());
        let outcome = self.put_content(at, file, pushes, size_of(&extents).ok_or(Refusal::Invalid)?, Some(id))?;
        let others = self.uploads.remove(id).into_iter().filter(|push| !chosen.contains(push));
        self.remove_extents(at, others);
        Ok(outcome)
    }

    fn abort(&mut self, at: u64, upload: PushId) {
        let pushes = self.uploads.remove(upload);
        self.remove_extents(at, pushes);
    }

    // --- moves ---

    fn begin_moves(&mut self, at: u64, moves: Vec<PartMove>) -> Decided {
        let is_valid = |it: &PartMove| it.to == it.from || are_valid_holders(&it.to);
        // `Moved` could not tell two moves of one part in the same entry apart.
        let parts = BTreeSet::from_iter(moves.iter().map(|it| it.part));
        check(moves.len() <= STEP_MAX && parts.len() == moves.len() && moves.iter().all(is_valid), Refusal::Invalid)?;
        let mut begun = Vec::new();
        for wanted in moves {
            let (part, targets) = (wanted.part, wanted.to.iter().copied().filter(|node| !wanted.from.contains(node)));
            if self.head.nodes.check_present(targets).is_ok() && self.extents.begin_move(wanted, at) {
                self.changes.push(at, Change::Extent(part.push));
                begun.push(part);
            }
        }
        Ok(Outcome::Parts(begun))
    }

    fn finish_moves(&mut self, at: u64, begun: u64, mut parts: Vec<PartId>) -> Decided {
        check(parts.len() <= STEP_MAX, Refusal::Invalid)?;
        parts.retain(|part| {
            let pending = self.extents.pending(*part);
            let Some(pending) = pending.filter(|it| it.begun == begun || planted!(self.mutant, FinishesAnyMove)) else {
                return false;
            };
            self.extents.finish_move(pending);
            self.changes.push(at, Change::Extent(part.push));
            // The file's label on the disks names the holders of all extents, so the holders of the first extent must
            // update it.
            let content = self.extents.get(part.push).and_then(|(name, _)| self.files.get(&name));
            if let Some(first) = content.and_then(|it| it.pushes.first().copied()).filter(|it| *it != part.push) {
                self.changes.push(at, Change::Extent(first));
            }
            true
        });
        Ok(Outcome::Parts(parts))
    }

    // --- queries ---

    /// Answers from the entries up to the index `applied`. Returns `None` while there are no changes to report.
    pub fn answer(&self, applied: u64, query: &Query) -> Option<Answer> {
        Some(match query {
            Query::File(name) => Answer::File(self.files.get(name).map(|content| self.file(content))),
            Query::Files(after) => {
                let query = ListQuery { after: after.clone(), ..ListQuery::default() };
                let file = |found| {
                    if let ListRow::File(name, content) = found { Some((name, self.file(content))) } else { None }
                };
                Answer::Files(Page::of(self.files.list(&query).filter_map(file), PAGE_ROWS_MAX))
            }
            Query::List(list) => {
                Answer::List(Page::of(self.files.list(list).map(|it| self.listed(it)), list.limit as usize))
            }
            Query::Deleted(list) => {
                Answer::List(Page::of(self.files.deleted(list).map(|it| self.listed(it)), list.limit as usize))
            }
            Query::Extent(push) => Answer::Extent(self.extents.get(*push), self.head.open.contains(*push)),
            Query::Extents(after) => Answer::Extents(Page::of(self.extents.all(*after), PAGE_ROWS_MAX)),
            Query::Upload(id, after) => Answer::Upload(
                self.uploads.get(*id).map(|_| Page::of(self.uploads.extents(*id, *after), PAGE_ROWS_MAX)),
            ),
            Query::Moves(after) => Answer::Moves(Page::of(self.extents.moves(*after), PAGE_ROWS_MAX)),
            Query::Inspect { node, log, pushes, chunks } => Answer::Inspect(
                pushes.iter().map(|push| self.stored_push(*push)).collect(),
                chunks.iter().map(|it| self.judge(applied, *log, *node, it)).collect(),
            ),
            Query::Changes(after) => match self.changes.since(*after) {
                Some((changes, _)) if changes.is_empty() => return None,
                changes => Answer::Changes(changes),
            },
            Query::Overview => Answer::Overview(self.overview()),
            Query::Described(list) => {
                Answer::Described(Page::of(self.files.list(list).map(ListRow::described), list.limit as usize))
            }
            Query::Parts { upload, name, after, limit } => {
                Answer::Parts(self.uploads.of_client(*upload, name).map(|found| {
                    let parts = self.uploads.extents(*upload, *after).map(|extent| self.upload_part(extent));
                    (found.labels.tag, Page::of(parts, (*limit).into()))
                }))
            }
            Query::Uploads { prefix, after } => {
                let (rows, next) = self.uploads.list(prefix, *after, self.head.clock);
                Answer::Uploads(rows, next)
            }
            Query::Assembly { upload, name, choice } => Answer::File(self.assembly(*upload, name, choice)),
        })
    }

    fn file(&self, content: Content) -> File {
        let extents = content.pushes.iter().filter_map(|push| Some(self.extents.get(*push)?.1)).collect();
        File { content, extents }
    }

    fn upload_part(&self, (number, tag, push): NumberedExtent) -> UploadPart {
        UploadPart { number, tag, size: self.extents.size(push) }
    }

    /// Returns the file that the chosen extents of an upload would be.
    fn assembly(&self, upload: PushId, name: &FileName, choice: &PartChoice) -> Option<File> {
        self.uploads.of_client(upload, name)?;
        let chosen = Vec::from_iter(self.uploads.extents(upload, 0).filter(|(number, ..)| choice.contains(*number)));
        if PartChoice::of(chosen.iter().map(|(number, tag, _)| (*number, tag.as_deref()))) != *choice {
            return None;
        }
        let pushes = Vec::from_iter(chosen.into_iter().map(|(.., push)| push));
        // The real root is not known yet. But a read that looks the file up again compares roots, so derive one from
        // the extents: equal extents have equal bytes.
        let (root, labels) = (blake3::hash(&encoded(&pushes)).into(), Labels::default());
        let content =
            Content { version: 0, size: 0, root, mtime_ms: 0, pushes, upload: None, labels, is_restored: false };
        let mut file = self.file(content);
        file.content.size = size_of(&file.extents)?;
        Some(file)
    }

    fn stored_push(&self, push: PushId) -> Option<StoredPush> {
        let (name, extent) = self.extents.get(push)?;
        let file =
            self.files.get(&name).filter(|it| it.pushes.first() == Some(&push)).map(|content| self.file(content));
        Some(StoredPush { name, extent, file })
    }

    /// Decides whether `node` may delete a chunk, by [the rules of the module](super#when-a-node-deletes-a-chunk).
    fn judge(&self, applied: u64, log: u64, node: NodeId, chunk: &ChunkRecord) -> Verdict {
        let is_target = || self.extents.pending(chunk.part).is_some_and(|pending| pending.to.contains(&node));
        match self.extents.holders(chunk.part) {
            _ if chunk.log != log && !planted!(self.mutant, JudgesOtherLog) => Verdict::OtherLog,
            _ if chunk.log == log && applied < chunk.since && !planted!(self.mutant, JudgesEarly) => Verdict::TooEarly,
            None if self.head.open.contains(chunk.part.push) && !planted!(self.mutant, IgnoresOpenPush) => {
                Verdict::Needed
            }
            None => Verdict::Garbage,
            Some(holders) if holders.contains(&node) && planted!(self.mutant, IgnoresHolder) => Verdict::Garbage,
            Some(holders) if holders.contains(&node) => Verdict::Needed,
            Some(_) if is_target() && !planted!(self.mutant, IgnoresMove) => Verdict::Needed,
            Some(_) if planted!(self.mutant, SkipsConfirmations) => Verdict::Garbage,
            Some(holders) => Verdict::Surplus(holders),
        }
    }

    fn listed(&self, found: ListRow) -> Listed {
        match found {
            ListRow::Folder(name) => Listed::Folder(name),
            ListRow::File(name, content) => {
                let file = self.file(content);
                let start = file.parts().next().and_then(|part| part.chunk.holders.first().copied());
                let Content { version, size, root, mtime_ms, .. } = file.content;
                let (parts, copies) =
                    (file.parts().count() as u64, file.held_copies(|it| self.head.nodes.has_left(it)));
                Listed::File { name, version, size, root, mtime_ms, start, parts, copies }
            }
        }
    }

    fn overview(&self) -> Overview {
        let (files, uploads) = (self.files.totals(), self.uploads.bytes());
        let undo = self.extents.bytes().saturating_sub(files.bytes).saturating_sub(uploads);
        Overview {
            nodes: self.head.nodes.all().to_vec(),
            rebalance: self.head.rebalance.clone(),
            is_open: self.head.is_open,
            entries: self.head.open.entries().collect(),
            files,
            other_bytes: OtherBytes { uploads, undo },
            orphan: self.uploads.first_orphan(),
            chunks: self.extents.totals().clone(),
            moves: self.extents.count_moves() as u64,
            bytes: self.bytes(),
            bytes_max: self.bytes_max,
            clock: (self.files.waits_for_clock() || self.uploads.waits_for_clock()).then_some(self.head.clock),
        }
    }

    // --- the state as a whole ---

    /// Iterates over all tables, in the order of their numbers in a snapshot.
    fn tables(&self) -> impl Iterator<Item = &Rows> {
        self.files.tables().into_iter().chain(self.extents.tables()).chain(self.uploads.tables())
    }

    fn bytes(&self) -> u64 {
        self.tables().map(Rows::bytes).sum()
    }

    /// Replaces the whole state with that of a snapshot at `index`, and recomputes the values that are derived from it.
    fn replace(&mut self, (head, tables): (Head, [Rows; TABLES]), index: u64) {
        let [current, older, ends, extents, moves, restored, uploads @ ..] = tables;
        (self.head, self.changes) = (head, Changes::starting_after(index));
        self.files = Files::from_tables([current, older, ends]);
        self.extents = Extents::from_tables([extents, moves, restored]);
        self.uploads = Uploads::from_tables(uploads);
        for id in self.uploads.ids() {
            self.uploads.resize(id, self.upload_bytes(id), 0);
            self.note_if_orphan(id);
        }
    }
}

/// Maximum number of changes that are kept.
const CHANGES_MAX: usize = 1 << 15;

/// The newest changes with their log indexes, so that members can follow the catalog without reading all of it. They
/// are not part of the replicated state.
#[derive(Clone, Default)]
struct Changes {
    queue: VecDeque<(u64, Change)>,
    /// All changes after this index are kept.
    from: u64,
}

impl Changes {
    /// Returns an empty queue that is complete after the index `from`.
    fn starting_after(from: u64) -> Self {
        Changes { queue: VecDeque::new(), from }
    }

    fn push(&mut self, at: u64, change: Change) {
        self.queue.push_back((at, change));
        if self.queue.len() > CHANGES_MAX
            && let Some((forgotten, _)) = self.queue.pop_front()
        {
            self.from = forgotten;
        }
    }

    /// Returns a page of the changes after the index `after`, and the last index that it covers. A page never splits
    /// the changes of one entry. Returns `None` if some changes were already dropped.
    fn since(&self, after: u64) -> Option<(Vec<Change>, u64)> {
        let (first, mut changes, mut last) = (self.queue.partition_point(|(at, _)| *at <= after), Vec::new(), after);
        for (at, change) in self.queue.range(first..) {
            if changes.len() >= PAGE_ROWS_MAX && *at != last {
                break;
            }
            changes.push(change.clone());
            last = *at;
        }
        (after >= self.from).then_some((changes, last))
    }
}

/// Builds a catalog from a snapshot while it arrives.
struct CatalogReader {
    empty: Catalog,
    snapshot: SnapshotReader<Head>,
}

impl MachineReader for CatalogReader {
    fn read(&mut self, bytes: &[u8], is_end: bool) -> Result<usize, String> {
        read_items(bytes, is_end, |item| self.snapshot.read(item))
    }

    fn finish(self: Box<Self>, index: u64) -> Box<dyn StateMachine> {
        let CatalogReader { mut empty, snapshot } = *self;
        empty.replace(snapshot.finish(), index);
        Box::new(empty)
    }
}

impl StateMachine for Catalog {
    fn apply(&mut self, at: LogId, command: &[u8]) -> Bytes {
        let command = whole(command);
        self.undecodable += u64::from(command.is_none());
        let outcome = command.map_or(Err(Refusal::Invalid), |command| self.perform(at.index, command));
        self.refused_for_room += u64::from(matches!(outcome, Err(Refusal::Full { .. })));
        encoded(&outcome).into()
    }

    fn query(&self, applied: u64, query: &[u8]) -> QueryOutcome {
        let answer = whole(query).map_or(Some(Answer::Invalid), |query| self.answer(applied, &query));
        answer.map_or(QueryOutcome::NotYet, |answer| QueryOutcome::Now(encoded(&answer).into()))
    }

    fn snapshot(&self, out: &mut Vec<u8>) {
        let mut pieces = Pieces::default();
        self.background_snapshot().into_iter().for_each(|write| write(&mut pieces));
        pieces.move_to(out);
    }

    fn background_snapshot(&self) -> Option<SnapshotWork> {
        let (head, tables) = (encoded(&self.head), Vec::from_iter(self.tables().cloned()));
        Some(Box::new(move |out| table::write_snapshot(&head, &tables, out)))
    }

    fn restore(&mut self, index: u64, snapshot: &[u8]) -> Result<(), String> {
        let mut reader = SnapshotReader::new();
        read_items(snapshot, true, |item| reader.read(item))?;
        self.replace(reader.finish(), index);
        Ok(())
    }

    fn reader(&self) -> Option<Box<dyn MachineReader>> {
        let empty = Catalog { bytes_max: self.bytes_max, has_budget: self.has_budget, ..Catalog::default() };
        #[cfg(feature = "lab")]
        let empty = empty.planted(self.mutant);
        Some(Box::new(CatalogReader { empty, snapshot: SnapshotReader::new() }))
    }

    #[cfg(feature = "lab")]
    fn check_invariants(&self) {
        let (kept, right) = (self.files.totals(), Files::from_tables(self.files.tables().map(Clone::clone)).totals());
        invariant!(EQUALS_RECOUNT, kept == right, "files: {kept:?}, not {right:?}");
        let rebuilt = Extents::from_tables(self.extents.tables().map(Clone::clone));
        let (kept, right) = (self.extents.totals(), rebuilt.totals());
        invariant!(EQUALS_RECOUNT, kept == right, "chunks: {kept:?}, not {right:?}");
        let uploads = self.uploads.ids().into_iter().map(|id| self.upload_bytes(id)).fold(0, u64::wrapping_add);
        let (kept, right) = ((self.extents.bytes(), self.uploads.bytes()), (rebuilt.bytes(), uploads));
        invariant!(EQUALS_RECOUNT, kept == right, "bytes of extents and uploads: {kept:?}, not {right:?}");
        self.tables().for_each(|rows| rows.check_invariants());
    }

    fn hash(&self) -> u64 {
        let head = u64::from(crc32c::crc32c(&encoded(&self.head)));
        self.tables().fold(head, |all, table| all.rotate_left(7).wrapping_add(table.hash()))
    }

    fn is_blank(&self) -> bool {
        self.tables().all(|rows| rows.len() == 0)
    }

    fn needs_room(&self, command: &[u8]) -> bool {
        matches!(unguarded(command), Some(Command::Store { .. } | Command::StoreIn { .. } | Command::AddExtent { .. }))
    }

    fn budget(&self) -> Option<(&'static str, u64, u64)> {
        Some((BYTES_MAX, self.bytes(), self.bytes_max))
    }

    fn set_level(&mut self, level: u8) {
        self.level = level;
    }

    fn is_absent(&self) -> bool {
        !self.head.is_used
    }

    fn can_decode(&self, command: &[u8]) -> bool {
        unguarded(command).is_some()
    }

    fn undecodable(&self) -> u64 {
        self.undecodable
    }

    fn limits(&self) -> Vec<(&'static str, u64)> {
        Vec::from_iter(self.has_budget.then_some((BYTES_MAX, self.bytes_max)))
    }

    fn set_limit(&mut self, name: &str, value: u64) -> bool {
        if name == BYTES_MAX {
            self.bytes_max = value;
        }
        name == BYTES_MAX
    }

    fn refused_for_room(&self) -> u64 {
        self.refused_for_room
    }
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(ring_catalog: Command, Head);
