//! The component: routes calls and disk results to the parts of the store, and performs their effects.

use super::call::{
    Ask, CatalogOpened, Config, Damage, Delete, Held, Inventory, Label, ReadLabels, Relabel, Request, Response,
    StoreCallError, StoreError, Survey, TakeDamage, Tidy,
};
use super::disk_space::{DiskReserve, Quarantine};
use super::effects::{Effects, Waiter};
use super::file_check::FileCheck;
use super::packs::PACKS;
use super::reads::{Reads, read_record};
use super::record::{Place, Record};
use super::record_store::{Compaction, RecordStore};
use super::startup::{Started, Startup};
use super::visible_names::VisibleNames;
use super::writes::{Put, Writes};
use crate::base::error::{CallError, Fault};
use crate::base::event::EventType;
use crate::component::{
    Answers, Call, Context, DiskDone, DiskOp, Input, Inspection, Manifest, NetComponent, Reply, RestartPolicy, RunMode,
    Token,
};
use crate::service::ring::durability::GROUP_TIMEOUT;
use crate::service::ring::ids::{PartId, PushId};
use crate::service::ring::old_data::adoption::Adoption;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::time::Duration;

/// The component's name.
pub const NAME: &str = "ring_holder";

/// The interval of maintenance rounds, which start compactions, run checks, and retry after a full disk.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);

/// A pack check compares the known packs with their directory, and saves their list. It runs after this many
/// maintenance rounds, plus one round for each 100 packs.
const PACK_CHECK_ROUNDS: usize = 5;

/// The component's timers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Timer {
    /// Syncs the chunks that were acknowledged at the level `group`.
    Group,
    Maintenance,
}

/// What waits for a disk operation: a part of the store, or a call that the component serves itself.
enum Waiting {
    Machine(Waiter),
    /// A [`Relabel`] is answered only when its visible names exist, so that the caller cannot run ahead of the disk.
    Relabel(Reply<Relabel>),
    Label(Reply<ReadLabels>, PushId, Place),
}

/// The component that keeps the chunks of one node. See [the module](super).
#[derive(Default)]
pub struct ChunkStore {
    config: Config,
    startup: Startup,
    has_started: bool,
    adoption: Adoption,
    /// See [`CatalogOpened`].
    opened: Option<u64>,
    records: RecordStore,
    writes: Writes,
    reads: Reads,
    names: VisibleNames,
    compaction: Compaction,
    reserve: DiskReserve,
    quarantine: Quarantine,
    file_check: FileCheck,
    /// Maintenance rounds since the last pack check.
    rounds: usize,
    /// Whether `NODE HEAL` waits for the result of a pack check.
    awaits_pack_check: bool,
    effects: Effects,
    waiting: BTreeMap<Token, Waiting>,
}

type Cx<'a, 'b> = &'a mut Context<'b, ChunkStore>;

impl ChunkStore {
    pub fn new(config: Config) -> Self {
        ChunkStore { config, writes: Writes::new(config), ..ChunkStore::default() }
    }

    fn disk_done(&mut self, waiter: Waiter, result: io::Result<DiskDone>) -> Result<(), Fault> {
        let ChunkStore { records, effects, .. } = self;
        let bytes = |done| if let DiskDone::Read(bytes) = done { bytes } else { Bytes::new() };
        let mut outcome = Ok(());
        match waiter {
            Waiter::Startup => {
                if let Some(Started { records, names, adoption }) = self.startup.disk_done(result, effects)? {
                    (self.records, self.names, self.adoption, self.has_started) = (records, names, adoption, true);
                    self.reserve = DiskReserve::new(self.config.reserve_bytes, &mut self.effects);
                }
            }
            Waiter::Adoption => match result {
                Err(error) if error.kind() != ErrorKind::NotFound => outcome = Err(error),
                result => self.adoption.disk_done(&result.map(bytes).unwrap_or_default(), records, effects)?,
            },
            // Not fatal, because a full disk must not keep the node from deleting. The next pack check writes the list
            // again.
            Waiter::PackList if result.is_err() => records.packs_mut().list_failed(),
            Waiter::Nobody | Waiter::PackList => {}
            Waiter::FileCheck => self.file_check.disk_done(result, records, effects),
            Waiter::PackCheck => {
                self.awaits_pack_check = false;
                if let Ok(DiskDone::List(files)) = result {
                    records.packs_mut().compare_with_listing(&files);
                }
            }
            Waiter::PackEnd(pack) => {
                let is_lost = |mark: Bytes| mark.iter().all(|byte| *byte == 0);
                if result.map(bytes).map_or_else(|error| error.kind() == ErrorKind::NotFound, is_lost) {
                    records.packs_mut().suspect(pack);
                }
            }
            Waiter::IfPresent if result.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound) => {}
            Waiter::Required | Waiter::IfPresent => outcome = result.map(drop),
            Waiter::Write(number) => self.writes.disk_done(number, result.map(drop), records, effects),
            Waiter::Read(number) => outcome = self.reads.disk_done(number, result.map(bytes), records, effects),
            Waiter::Batch => {
                let was_compacting = records.is_compacting();
                outcome = records.disk_done(result.map(drop), effects);
                if was_compacting && !records.is_paused() {
                    self.compaction.begin(records, effects);
                }
            }
            Waiter::Compaction => self.compaction.disk_done(result.map(bytes), records, effects),
            Waiter::VisibleNames => self.names.disk_done(&result.map(bytes).unwrap_or_default(), effects),
            Waiter::DiskReserve if result.is_ok() => self.reserve.created(),
            Waiter::DiskReserve => {
                records.packs_mut().note_low_space();
                self.reserve.release(effects);
            }
            Waiter::Quarantine => {
                if let Ok(DiskDone::List(files)) = result {
                    self.quarantine.listed(files);
                }
            }
        }
        outcome.map_err(|error| Fault::Broken(format!("the disk of the chunks has failed: {error}")))
    }

    fn maintain(&mut self, cx: Cx<'_, '_>) {
        cx.set_timer(Timer::Maintenance, MAINTENANCE_INTERVAL);
        if self.has_started {
            self.records.resume();
            self.records.packs_mut().next_round();
            self.file_check.next_round(&self.records, &mut self.effects);
            self.rounds += 1;
            if self.rounds >= PACK_CHECK_ROUNDS + self.records.packs().len() / 100 {
                self.quarantine.review(self.records.packs().is_space_low(), &mut self.effects);
                self.begin_pack_check();
            }
            self.compaction.begin(&self.records, &mut self.effects);
            // Compact first: the reserve would take the space that the compaction needs.
            if self.reserve.is_released() && self.records.packs().worth_compacting().is_none() {
                self.reserve.create(&mut self.effects);
            }
        }
    }

    fn begin_pack_check(&mut self) {
        self.rounds = 0;
        self.records.save_list(&mut self.effects);
        self.effects.disk(DiskOp::List { name: PACKS.into() }, Waiter::PackCheck);
    }

    fn perform_effects(&mut self, cx: Cx<'_, '_>) {
        if std::mem::take(&mut self.effects.lacks_space) {
            self.records.packs_mut().note_low_space();
            self.reserve.release(&mut self.effects);
        }
        for (op, waiter) in self.effects.operations.drain(..) {
            self.waiting.insert(cx.disk(op), Waiting::Machine(waiter));
        }
        for (reply, outcome) in self.effects.answers.drain(..) {
            reply.send(outcome.map_err(StoreCallError::from), cx);
        }
    }

    fn held(&self, push: PushId) -> impl Iterator<Item = Held> {
        self.records.index().held(push).chain(self.writes.held(push))
    }
}

impl NetComponent for ChunkStore {
    const NAME: &'static str = NAME;
    type Message = ();
    type Signal = Timer;

    fn manifest(&self) -> Manifest {
        Manifest {
            provides: vec![NAME],
            subscribes: vec![EventType::of::<CatalogOpened>()],
            restart_policy: RestartPolicy::RestartNode,
            uses_node_directory: true,
            // The longest usual step hashes one block. For small chunks, waking a thread would cost more than the step.
            run_mode: RunMode::Inline,
            guarantee: "an acknowledged chunk survives every crash",
            ..Manifest::new(NAME)
        }
    }

    fn is_ready(&self) -> bool {
        self.has_started && self.adoption.is_done()
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: Cx<'_, '_>) -> Result<(), Fault> {
        match input {
            Input::Started(_) => {
                self.startup = Startup::new(self.config, &mut self.effects);
                self.maintain(cx);
            }
            Input::Disk { token, result } => match (self.waiting.remove(&token), result) {
                (Some(Waiting::Machine(waiter)), result) => self.disk_done(waiter, result)?,
                (Some(Waiting::Relabel(reply)), _) => reply.send(Ok(()), cx),
                (Some(Waiting::Label(reply, push, place)), Ok(DiskDone::Read(bytes))) => {
                    let record = Record::read(place.pack, place.offset, &bytes);
                    let label = match record {
                        Some((_, Record::Label(of, label))) if of == push => Some(label),
                        _ => None,
                    };
                    reply.send(Ok(Some((push, label))), cx);
                }
                (Some(Waiting::Label(reply, ..)), _) => reply.send(Err(CallError::Failed("a read failed".into())), cx),
                (None, _) => {}
            },
            Input::Event(event) => self.opened = event.get().map(|it: &CatalogOpened| it.since).or(self.opened),
            Input::Signal(Timer::Group) => self.records.sync_group(&mut self.effects),
            Input::Signal(Timer::Maintenance) => self.maintain(cx),
            _ => {}
        }
        Ok(())
    }

    fn flush(&mut self, cx: Cx<'_, '_>) -> Result<(), Fault> {
        if self.effects.lacks_space {
            self.perform_effects(cx);
        }
        self.adoption.advance(self.opened, &mut self.records, &mut self.effects);
        self.records.flush(&mut self.effects);
        if self.records.waits_for_group_sync() && !cx.has_timer(&Timer::Group) {
            cx.set_timer(Timer::Group, GROUP_TIMEOUT);
        }
        self.perform_effects(cx);
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        into.row("chunks", self.records.index().len());
        into.row("staged", self.writes.len());
        into.row("packs", self.records.packs().len());
        into.row("disk full", self.reserve.is_released());
    }
}

/// Declares the reply and the error of each call.
macro_rules! calls {
    ($($call:ty => $reply:ty, $error:ty;)*) => {$(
        impl Call for $call {
            type To = ChunkStore;
            type Reply = $reply;
            type Error = $error;
        }
    )*};
}

calls! {
    Ask => (Response, Bytes), StoreCallError;
    Survey => Vec<Held>, CallError;
    Inventory => Vec<Held>, CallError;
    Delete => Vec<PartId>, CallError;
    Relabel => (), CallError;
    ReadLabels => Option<(PushId, Option<Label>)>, CallError;
    Tidy => (), CallError;
    TakeDamage => (Damage, Vec<PushId>), CallError;
}

impl Answers<Ask> for ChunkStore {
    fn answer(&mut self, Ask(request, bytes): Ask, reply: Reply<Ask>, _: Cx<'_, '_>) {
        let ChunkStore { records, effects, .. } = self;
        match request {
            Request::Put { offset: 0, .. } if self.reserve.is_released() => {
                effects.answer(reply, Err(StoreError::Full))
            }
            Request::Put { head, offset, seal } => {
                self.names.invalidate(Some(head.id().push));
                self.writes.put(Put { head, offset, bytes, seal, reply }, records, effects);
            }
            request => {
                match &request {
                    Request::Scrub { id, .. } => self.names.invalidate(Some(id.push)),
                    Request::Keep { head, name: Some(name), .. } => {
                        self.adoption.take_unlisted(name, head, records, effects)
                    }
                    _ => {}
                }
                self.reads.begin(request, reply, records, effects);
            }
        }
    }
}

impl Answers<Survey> for ChunkStore {
    fn answer(&mut self, Survey(pushes): Survey, reply: Reply<Survey>, cx: Cx<'_, '_>) {
        reply.send(Ok(pushes.into_iter().flat_map(|push| self.held(push)).collect()), cx);
    }
}

impl Answers<Inventory> for ChunkStore {
    fn answer(&mut self, Inventory { after, limit }: Inventory, reply: Reply<Inventory>, cx: Cx<'_, '_>) {
        let index = self.records.index();
        let pushes = std::iter::successors(index.next_push(after), |push| index.next_push(Some(*push)));
        reply.send(Ok(pushes.take(limit).flat_map(|push| index.held(push)).collect()), cx);
    }
}

impl Answers<Delete> for ChunkStore {
    fn answer(&mut self, Delete(mut chunks): Delete, reply: Reply<Delete>, cx: Cx<'_, '_>) {
        let ChunkStore { records, writes, effects, .. } = self;
        chunks.retain(|&(id, mark)| !writes.delete(id, mark, effects) && !records.delete(id, mark, effects));
        reply.send(Ok(chunks.into_iter().map(|(id, _)| id).collect()), cx);
    }
}

impl Answers<Relabel> for ChunkStore {
    fn answer(&mut self, Relabel { log, pushes }: Relabel, reply: Reply<Relabel>, cx: Cx<'_, '_>) {
        let before = self.effects.operations.len();
        for labelled in pushes {
            self.names.set(&labelled, self.records.index(), &mut self.effects);
            self.records.set_label(labelled.push, labelled.label, log);
        }
        if self.effects.operations.len() == before {
            return reply.send(Ok(()), cx);
        }
        self.perform_effects(cx);
        // The disk works in order, so this listing ends after all operations above.
        let barrier = cx.disk(DiskOp::List { name: "ring".into() });
        self.waiting.insert(barrier, Waiting::Relabel(reply));
    }
}

impl Answers<ReadLabels> for ChunkStore {
    fn answer(&mut self, ReadLabels(after): ReadLabels, reply: Reply<ReadLabels>, cx: Cx<'_, '_>) {
        match self.records.index().next_label(after) {
            Some((push, place)) => {
                _ = self.waiting.insert(cx.disk(read_record(place)), Waiting::Label(reply, push, place))
            }
            None => reply.send(Ok(None), cx),
        }
    }
}

impl Answers<TakeDamage> for ChunkStore {
    fn answer(
        &mut self,
        TakeDamage { is_complete, checks_files }: TakeDamage,
        reply: Reply<TakeDamage>,
        cx: Cx<'_, '_>,
    ) {
        let (damage, damaged) = self.records.take_damage(is_complete);
        if !damaged.is_empty() {
            self.records.save_list(&mut self.effects);
        }
        if checks_files {
            self.awaits_pack_check = true;
            self.begin_pack_check();
            self.file_check.begin(&self.records, &mut self.effects);
        }
        // Only the compaction of a suspect pack shows which records it has lost.
        let is_checking = self.file_check.is_running() || self.awaits_pack_check || self.records.packs().has_suspect();
        if !is_complete {
            self.quarantine.node_lacks_copies();
        }
        let (packs, quarantine_bytes) = (self.records.packs(), self.quarantine.bytes());
        let deleted_bytes = if packs.is_space_low() { packs.unneeded_bytes() } else { 0 };
        reply.send(Ok((Damage { is_checking, deleted_bytes, quarantine_bytes, ..damage }, damaged)), cx);
    }
}

impl Answers<Tidy> for ChunkStore {
    fn answer(&mut self, tidy: Tidy, reply: Reply<Tidy>, cx: Cx<'_, '_>) {
        match tidy {
            Tidy::Begin => self.names.invalidate(None),
            Tidy::End => self.names.remove_unclaimed(&mut self.effects),
        }
        reply.send(Ok(()), cx);
    }
}

#[cfg(feature = "lab")]
calls! { super::call::Rot => bool, CallError; }

#[cfg(feature = "lab")]
impl Answers<super::call::Rot> for ChunkStore {
    fn answer(&mut self, super::call::Rot(nth): super::call::Rot, reply: Reply<super::call::Rot>, cx: Cx<'_, '_>) {
        let Some((id, chunk)) = self.records.index().nth_chunk(nth) else { return reply.send(Ok(false), cx) };
        let (name, offset) = match chunk.has_file {
            true => (super::effects::chunk_path(id), 1000),
            false => (super::packs::pack_path(chunk.place.pack), u64::from(chunk.place.offset + chunk.place.bytes - 1)),
        };
        self.effects.disk(DiskOp::WriteAt { name: name.clone(), offset, bytes: vec![0xA5].into() }, Waiter::Nobody);
        self.effects.disk(DiskOp::Sync { name }, Waiter::Required);
        reply.send(Ok(true), cx);
    }
}
