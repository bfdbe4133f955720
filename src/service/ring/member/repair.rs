//! Repair: finds parts that this node should store but does not, fetches them from other
//! replicas and verifies them.
//!
//! ```text
//!   check    inventory of the part store -> all files in the map -> missing parts
//!   search   a file on this disk without a record, with the part's digest? -> commit
//!   repair   find a source -> reserve space -> fetch and verify each block -> seal -> commit
//! ```
//!
//! An inventory check runs when a starting node has caught up with the map, when the members change, and for
//! `NODE HEAL`. A check also runs when a commit finds too few parts, or when a reader reports a faulty copy.
//! Failed repairs are retried with increasing delays.
//!
//! **Guarantee.** A repaired part equals the pushed part. The manifest's digest verifies the block hashes, and these
//! verify each block. The part store checks the digest again when it seals the part. Corrupt data is never copied.

use super::PushId;
use super::component::{Cx, RingMember, Signal};
use super::message::{PartRequest, ReplyWithBytes};
use super::metadata_client::{MetadataCaller, MetadataReply, MetadataRequest, TIMEOUT};
use super::part_client::ReplyTarget;
use super::part_store::{self, PartCallError, PartStoreError, ScrubResult, StoredPartInfo};
use super::pull_session::{PartReadRequest, hear};
use crate::component::Call;
use crate::id::NodeId;
use crate::protocol::replicated_log::Consistency;
use crate::service::ring::durability::Durability;
use crate::service::ring::manifest::FileManifest;
use crate::service::ring::part_log::{PartId, PartLocation};
use crate::service::ring::pull::{AHEAD_MAX, CopyFault, FaultReport, Pull, PullOutput};
use crate::service::ring::transactions::Known;
use crate::time::Time;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Number of parts that are fetched concurrently.
const AT_ONCE: usize = 4;
/// Maximum number of parts that wait for repair. The next inventory check finds the rest.
const WAITING_MAX: usize = 10_000;
/// Number of map entries that are read per request.
const PAGE: u32 = 200;
/// Timeout of a request to a part store.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of the search on this node's disk, which reads a whole part.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3600);
/// Delay before the first retry of a repair. The delay doubles after each failure.
const AGAIN_AFTER: Duration = Duration::from_millis(500);
/// The background scrub verifies every part once within this period.
const ALL_READ_TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3600);
/// Maximum delay between two attempts to repair a part.
const AGAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// A part that is missing here.
struct MissingPart {
    manifest: FileManifest,
    own: bool,
    tries: u32,
    at: Time,
    /// Number of nodes that should store the part.
    holders: usize,
    /// No file on this node's disk can be the part.
    searched: bool,
}

impl MissingPart {
    fn role(&self) -> PartLocation {
        if self.own { PartLocation::Content } else { PartLocation::Backup }
    }
}

/// A part that is being fetched.
struct PartRepair {
    missing: MissingPart,
    pull: Pull,
    /// Number of bytes that were passed to the local part store.
    offset: u64,
    /// A call to the local part store is pending.
    waits: bool,
    step: RepairStep,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum RepairStep {
    Searching,
    Planning,
    Preparing,
    Body,
    Sealing,
    Committing,
}

#[derive(Default)]
enum InventoryCheck {
    #[default]
    Rests,
    Counting,
    /// Compares the map with this set of stored parts.
    Comparing(BTreeSet<PartId>),
}

/// The state of all repairs and of the background scrub.
#[derive(Default)]
pub(super) struct Repairs {
    missing: BTreeMap<PartId, MissingPart>,
    under_way: BTreeMap<PartId, PartRepair>,
    sweep: InventoryCheck,
    /// Another inventory check is needed.
    again: bool,
    again_at: Time,
    /// Parts that remain to be scrubbed in this round. `read_at` is the time of the last scrub.
    unread: Vec<PartId>,
    read_at: Time,
    /// Number of parts in the local part store.
    stocked: usize,
    /// Number of parts that this incarnation has repaired.
    pub(super) fetched: u64,
    /// The last time without missing parts, and `fetched` at that time.
    pub(super) last_idle: (Time, u64),
}

impl Repairs {
    pub(super) fn waiting(&self) -> usize {
        self.missing.len() + self.under_way.len()
    }

    /// Counts the waiting parts, without those of old contents that no node could provide. These may be lost for good,
    /// and go away at the end of their undo time.
    pub(super) fn needed(&self, is_current: impl Fn(PushId) -> bool) -> usize {
        let parts = self.missing.iter().chain(self.under_way.iter().map(|(id, repair)| (id, &repair.missing)));
        parts.filter(|(id, missing)| missing.tries == 0 || is_current(id.push)).count()
    }
}

impl RingMember {
    /// Starts an inventory check, or schedules another one if a check is running.
    pub(super) fn check_inventory(&mut self, cx: Cx<'_, '_>) {
        if !matches!(self.refills.sweep, InventoryCheck::Rests) {
            self.refills.again = true;
            return;
        }
        self.refills.again = false;
        self.refills.sweep = InventoryCheck::Counting;
        cx.call(part_store::Inventory, cx.now() + HOLDER_TIMEOUT, Signal::Counted);
    }

    fn next_of_sweep(&mut self, after: Option<Bytes>, cx: Cx<'_, '_>) {
        let prefix = Bytes::from_static(b"ring/");
        self.send_metadata_request(
            MetadataCaller::Sweep,
            MetadataRequest::List { prefix, after, limit: PAGE, level: Consistency::Stale },
            TIMEOUT,
            cx,
        );
    }

    /// Compares a page of map entries with the inventory.
    pub(super) fn sweep_told(&mut self, told: MetadataReply, cx: Cx<'_, '_>) {
        let (MetadataReply::Page(page), InventoryCheck::Comparing(stock)) = (told, &self.refills.sweep) else {
            return self.sweep_ends(true, cx);
        };
        let (me, now) = (cx.me().node, cx.now());
        let mut found = Vec::new();
        for entry in &page.value.entries {
            // Older contents need their copies too, because undo can restore them. The reconciler reports entries
            // that cannot be read.
            let Ok(Some(Known::Content(manifest))) = Known::read(entry) else { continue };
            let members = self.holding(&manifest);
            for (part, own) in manifest.parts_of(me, &members) {
                let id = PartId { push: manifest.push, part };
                if !stock.contains(&id) {
                    let holders = manifest.replica_nodes(part, &members).len();
                    found.push((
                        id,
                        MissingPart { manifest: manifest.clone(), own, tries: 0, at: now, holders, searched: false },
                    ));
                }
            }
        }
        for (id, missing) in found {
            if self.refills.missing.len() < WAITING_MAX && !self.refills.under_way.contains_key(&id) {
                self.refills.missing.entry(id).or_insert(missing);
            }
        }
        let last = page.value.entries.last().map(|entry| entry.key.clone());
        match last.filter(|_| page.value.more) {
            Some(after) => self.next_of_sweep(Some(after), cx),
            None => self.sweep_ends(false, cx),
        }
        self.refill_next(cx);
    }

    fn sweep_ends(&mut self, failed: bool, cx: Cx<'_, '_>) {
        self.refills.sweep = InventoryCheck::Rests;
        self.refills.again |= failed;
        self.refills.again_at = cx.now() + AGAIN_AFTER;
    }

    pub(super) fn refill_tick(&mut self, cx: Cx<'_, '_>) {
        if self.refills.waiting() == 0 {
            self.refills.last_idle = (cx.now(), self.refills.fetched);
        }
        if self.refills.again
            && cx.now() >= self.refills.again_at
            && matches!(self.refills.sweep, InventoryCheck::Rests)
        {
            self.check_inventory(cx);
        }
        self.read_next(cx);
        self.refill_next(cx);
    }

    /// Scrubs the next part when it is due, so that all parts are read within [`ALL_READ_TIMEOUT`].
    fn read_next(&mut self, cx: Cx<'_, '_>) {
        if self.refills.read_at == Time::ZERO {
            self.refills.read_at = cx.now();
        }
        if cx.now().since(self.refills.read_at) < self.read_pause() {
            return;
        }
        self.refills.read_at = cx.now();
        match self.refills.unread.pop() {
            Some(id) => {
                let me = cx.me().node;
                self.send_part_request(
                    me,
                    PartRequest::Scrub(id),
                    Bytes::new(),
                    ReplyTarget::Nothing,
                    HOLDER_TIMEOUT,
                    cx,
                );
            }
            // The next round starts with a fresh inventory.
            None => self.check_inventory(cx),
        }
    }

    fn read_pause(&self) -> Duration {
        let parts = u32::try_from(self.refills.stocked.max(1)).unwrap_or(u32::MAX);
        (ALL_READ_TIMEOUT / parts).max(AGAIN_AFTER)
    }

    /// Starts the next repairs. Parts with the fewest copies come first.
    fn refill_next(&mut self, cx: Cx<'_, '_>) {
        // The search on this node's disk must know which contents are current.
        while self.following.caught_up() && self.refills.under_way.len() < AT_ONCE {
            let now = cx.now();
            let due = self.refills.missing.iter().filter(|(_, missing)| missing.at <= now);
            let Some(id) = due.min_by_key(|(_, missing)| missing.holders).map(|(id, _)| *id) else { return };
            let Some(missing) = self.refills.missing.remove(&id) else { return };
            self.refill(id, missing, cx);
        }
    }

    fn refill(&mut self, id: PartId, mut missing: MissingPart, cx: Cx<'_, '_>) {
        let me = cx.me().node;
        let manifest = missing.manifest.clone();
        // Try the nodes that the file was pushed to. On every second attempt, try the current replica nodes
        // instead: one of the first nodes may have left the ring.
        let members: BTreeSet<NodeId> = match missing.tries % 2 {
            0 => manifest.placement.iter().copied().collect(),
            _ => self.holding(&manifest),
        };
        let (start, bytes) = (manifest.cuts.start(id.part), manifest.cuts.bytes(id.part));
        let mut pull = Pull::new(manifest, &members, start, bytes);
        pull.part_info_received(id.part, me, None);
        let (is_current, role) = (self.is_current(id.push), missing.role());
        let find = (!missing.searched).then(|| part_store::Find {
            manifest: Box::new(missing.manifest.clone()),
            part: id.part,
            role,
            is_current,
        });
        missing.searched |= is_current;
        let refill = PartRepair { missing, pull, offset: 0, waits: false, step: RepairStep::Searching };
        self.refills.under_way.insert(id, refill);
        match find {
            Some(find) => cx.call(find, cx.now() + SEARCH_TIMEOUT, move |found| Signal::Refilled(id, found)),
            None => self.ask_sources(id, cx),
        }
    }

    fn ask_sources(&mut self, id: PartId, cx: Cx<'_, '_>) {
        let Some(refill) = self.refills.under_way.get_mut(&id) else { return };
        refill.step = RepairStep::Planning;
        let asks: Vec<(u16, NodeId)> = refill.pull.part_queries().collect();
        for (part, node) in asks {
            let why = ReplyTarget::Refill(PartReadRequest::Has(id.push, part));
            self.send_part_request(node, PartRequest::Has(id), Bytes::new(), why, HOLDER_TIMEOUT, cx);
        }
        self.refill_on(id, cx);
    }

    /// Handles the reply or timeout of another replica node.
    pub(super) fn refill_heard(
        &mut self,
        asked: PartReadRequest,
        node: NodeId,
        got: Option<ReplyWithBytes>,
        cx: Cx<'_, '_>,
    ) {
        let part = match asked {
            PartReadRequest::Has(_, part) => part,
            PartReadRequest::Block(_, fetch) => fetch.part,
        };
        let id = PartId { push: asked.push(), part };
        let Some(refill) = self.refills.under_way.get_mut(&id) else { return };
        #[cfg(feature = "lab")]
        if planted!(self.config.mutant, RepairsUnverified) {
            refill.pull.believe();
        }
        hear(&mut refill.pull, asked, node, got);
        let (reports, me) = (refill.pull.reports(), cx.me().node);
        for report in reports.into_iter().filter(|report| report.node != me) {
            self.reported(id.push, report, cx);
        }
        self.refill_on(id, cx);
    }

    /// Continues the repair of a part as far as possible.
    fn refill_on(&mut self, id: PartId, cx: Cx<'_, '_>) {
        let Some(refill) = self.refills.under_way.get_mut(&id) else { return };
        if refill.step == RepairStep::Planning {
            match refill.pull.plan() {
                None => return,
                Some(Err(_)) => return self.refill_fails(id, false, cx),
                Some(Ok(())) => {
                    refill.step = RepairStep::Preparing;
                    let role = refill.missing.role();
                    let (name, cuts) = (refill.missing.manifest.name.clone(), refill.missing.manifest.cuts);
                    return self.ask_own(id, part_store::Prepare { id, name, cuts, role }, cx);
                }
            }
        }
        if refill.step != RepairStep::Body {
            return;
        }
        let mut fetches = Vec::new();
        while let Some(fetch) = refill.pull.next_fetch(AHEAD_MAX) {
            fetches.push(fetch);
        }
        let taken = if refill.waits { PullOutput::Later } else { refill.pull.take() };
        let (offset, digests) = (refill.offset, &refill.missing.manifest.digests);
        let digest = digests.get(usize::from(id.part) - 1).copied().unwrap_or_default();
        match &taken {
            PullOutput::Bytes(bytes) => refill.offset += bytes.len() as u64,
            PullOutput::Done => refill.step = RepairStep::Sealing,
            _ => {}
        }
        for fetch in fetches {
            let ask = PartRequest::Read { id, offset: fetch.offset, bytes: fetch.bytes };
            let why = ReplyTarget::Refill(PartReadRequest::Block(id.push, fetch));
            self.send_part_request(fetch.node, ask, Bytes::new(), why, HOLDER_TIMEOUT, cx);
        }
        match taken {
            PullOutput::Bytes(bytes) => self.ask_own(id, part_store::WritePart { id, offset, bytes }, cx),
            PullOutput::Done => self.ask_own(id, part_store::Seal { id, digest, durability: Durability::Strict }, cx),
            PullOutput::Later => {}
            PullOutput::Lost(_) => self.refill_fails(id, true, cx),
        }
    }

    /// Sends the next step of a repair to the local part store.
    fn ask_own<Q: Call<Error = PartCallError>>(&mut self, id: PartId, call: Q, cx: Cx<'_, '_>) {
        if let Some(refill) = self.refills.under_way.get_mut(&id) {
            refill.waits = true;
        }
        cx.call(call, cx.now() + HOLDER_TIMEOUT, move |done| Signal::Refilled(id, done.map(drop)));
    }

    /// Starts to compare the part store's inventory with the map.
    pub(super) fn counted(&mut self, stock: Result<Vec<StoredPartInfo>, PartCallError>, cx: Cx<'_, '_>) {
        let Ok(stock) = stock else { return self.sweep_ends(true, cx) };
        self.refills.stocked = stock.len();
        let good = stock.into_iter().filter(|part| part.place != PartLocation::Quarantine);
        let good: BTreeSet<PartId> = good.map(|part| part.id).collect();
        if self.refills.unread.is_empty() {
            self.refills.unread = good.iter().rev().copied().collect();
        }
        self.refills.sweep = InventoryCheck::Comparing(good);
        self.next_of_sweep(None, cx);
    }

    /// Handles the part store's result for one step of a repair.
    pub(super) fn refilled(&mut self, id: PartId, done: Result<(), PartCallError>, cx: Cx<'_, '_>) {
        let Some(refill) = self.refills.under_way.get_mut(&id) else { return };
        refill.waits = false;
        match (done, refill.step) {
            (Ok(()), RepairStep::Preparing) => {
                refill.step = RepairStep::Body;
                self.refill_on(id, cx);
            }
            (Ok(()), RepairStep::Body) => self.refill_on(id, cx),
            (Err(_), RepairStep::Searching) => self.ask_sources(id, cx),
            (Ok(()), RepairStep::Searching | RepairStep::Sealing) => {
                refill.step = RepairStep::Committing;
                let manifest = Box::new(refill.missing.manifest.clone());
                self.ask_own(id, part_store::CommitPush(manifest), cx);
            }
            (Ok(()), _) => {
                let done = self.refills.under_way.remove(&id);
                self.refills.fetched += 1;
                // The file may have been replaced while the part was fetched.
                self.refills.again = true;
                self.refills.again_at = cx.now() + AGAIN_AFTER;
                if let Some(refill) = done {
                    self.reconcile_again(refill.missing.manifest, cx);
                }
                self.refill_next(cx);
            }
            // The part has arrived meanwhile. Repeating the commit moves it to the right folder.
            (Err(PartCallError::Refused(PartStoreError::Twice)), RepairStep::Preparing) => {
                refill.step = RepairStep::Committing;
                let manifest = Box::new(refill.missing.manifest.clone());
                self.ask_own(id, part_store::CommitPush(manifest), cx);
            }
            (_, step) => self.refill_fails(id, step != RepairStep::Preparing, cx),
        }
    }

    /// Discards the written bytes of a failed repair and schedules a retry.
    fn refill_fails(&mut self, id: PartId, written: bool, cx: Cx<'_, '_>) {
        let Some(PartRepair { mut missing, .. }) = self.refills.under_way.remove(&id) else { return };
        if written {
            cx.call_and_forget(part_store::GiveUp(id), cx.now() + HOLDER_TIMEOUT);
        }
        let after = AGAIN_AFTER * 2u32.saturating_pow(missing.tries.min(10));
        missing.tries += 1;
        missing.at = cx.now() + after.min(AGAIN_TIMEOUT);
        if self.is_wanted(id.push) {
            self.refills.missing.insert(id, missing);
        }
    }

    /// Handles a reader's report of a missing or corrupt copy: requests a check on the copy's node.
    pub(super) fn reported(&mut self, push: PushId, report: FaultReport, cx: Cx<'_, '_>) {
        let FaultReport { node, part, what } = report;
        match what {
            CopyFault::Silent => {}
            CopyFault::Missing => {
                self.send_part_request(node, PartRequest::Sweep, Bytes::new(), ReplyTarget::Nothing, HOLDER_TIMEOUT, cx)
            }
            CopyFault::Bad => {
                log::warn!(
                    target: "nodewright::ring",
                    "part {part} of {push} on node {} is corrupt",
                    self.topology.port(node)
                );
                self.send_part_request(
                    node,
                    PartRequest::Scrub(PartId { push, part }),
                    Bytes::new(),
                    ReplyTarget::Nothing,
                    HOLDER_TIMEOUT,
                    cx,
                );
            }
        }
    }

    /// Handles the result of a local scrub. A missing or corrupt part starts an inventory check.
    pub(super) fn scrubbed_here(&mut self, found: &Result<ScrubResult, PartStoreError>, cx: Cx<'_, '_>) {
        if !matches!(found, Ok(ScrubResult { bad: None, .. })) {
            self.check_inventory(cx);
        }
    }
}
