//! Makes this node's disk match the catalog.
//!
//! ```text
//!   changes of the catalog; or after a start, a gap and NODE HEAL: all extents and all chunks
//!     -> dirty pushes -> their chunks here, marked -> the catalog's verdicts -> fetch, delete, label
//! ```
//!
//! Nothing happens before a majority has confirmed that this replica is current. So no verdict is older than what an earlier
//! incarnation has seen.

use super::collector::{Collector, Proof};
use super::env::{Env, TIMEOUT, time_for};
use super::fetches::{End, Fetches, Reason};
use super::message::Fetch;
use super::signal::{Host, QueryResult, Requester, Signal, Timer};
use crate::base::time::Time;
use crate::protocol::replicated_log::Consistency;
use crate::service::ring::catalog::{Answer, Change, ChunkRecord, NodeState, Page, Query, StoredPush, Verdict};
use crate::service::ring::chunk_store::{
    CatalogOpened, Head, Held, Inventory, Label, Labelled, Relabel, StoreError, Survey, Tidy,
};
use crate::service::ring::ids::{PartId, PushId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Number of pushes that are compared at once.
const BATCH: usize = 256;

/// Maximum number of pushes that wait. A scan finds the others.
const DIRTY_MAX: usize = 50_000;

/// Pause between two queries for the catalog's changes, so that many pushes share one batch.
const WATCH_PAUSE: Duration = Duration::from_millis(20);

/// The first and the longest delay before a push is looked at again.
const AGAIN_AFTER: Duration = Duration::from_millis(500);
const AGAIN_AFTER_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Scan {
    Extents(Option<PushId>),
    Chunks(Option<PushId>),
    /// The last pushes are being compared.
    Ending,
}

#[derive(Default)]
enum Step {
    #[default]
    Idle,
    /// After a failure, until the next tick.
    Paused,
    Starting,
    Scanning,
    Surveying(Vec<PushId>),
    Inspecting(Vec<PushId>, Vec<Held>),
    Labelling(Vec<PushId>),
}

/// A push whose fetch or deletion has failed.
#[derive(Default)]
struct Retry {
    at: Option<Time>,
    tries: u32,
    /// The number of chunks of a current file that are missing.
    missing: usize,
    /// Whether a fetch has begun with all nodes as its sources.
    asks_all: bool,
    /// The parts whose last fetch has ended with [`End::Lost`].
    lost: BTreeSet<u16>,
    /// Whether all parts that the last comparison found missing are in `lost`.
    lacks_only_lost: bool,
    /// Why the last fetch has failed, if another attempt will fail too: see [`End::Refused`].
    obstacle: Option<StoreError>,
}

/// The pushes to compare, and the progress of the current batch.
#[derive(Default)]
pub(super) struct Reconciler {
    step: Step,
    /// The index that a majority has confirmed after the start.
    confirmed: Option<u64>,
    /// All changes up to this index are known.
    watched: u64,
    /// The pushes whose chunks on this disk may differ from what the catalog wants.
    dirty: BTreeSet<PushId>,
    /// Pushes with chunks here that are not stored yet, or not known to be.
    open: BTreeSet<PushId>,
    /// Open pushes with a put that no survey has covered yet.
    unsurveyed: BTreeSet<PushId>,
    open_checked_at: Time,
    retries: BTreeMap<PushId, Retry>,
    scan: Option<Scan>,
    next_scan: Option<Time>,
    /// When `retry_all` last ran; `None` if another node has started since, because it may have the missing chunks.
    retried_all_at: Option<Time>,
    /// On the leader: pushes with too few holders or zones, each with whether it lacks a holder.
    under_replicated: BTreeMap<PushId, bool>,
    has_warned: bool,
}

impl Reconciler {
    pub(super) fn len(&self) -> usize {
        self.dirty.len()
    }

    pub(super) fn is_current(&self) -> bool {
        self.confirmed.is_some()
    }

    /// Returns whether the whole disk was compared with the catalog, and no repair is left.
    pub(super) fn is_complete(&self, fetches: &Fetches) -> bool {
        self.retries.is_empty() && self.lacks_only_lost_chunks(fetches)
    }

    /// Like [`Reconciler::is_complete`], but accepts missing chunks that all nodes have denied having after `since`. If
    /// the denials are older, asks again.
    pub(super) fn has_all_it_can_get(&mut self, since: Time, fetches: &Fetches, now: Time) -> bool {
        if self.retried_all_at.is_none_or(|at| at < since) {
            self.retry_all(now);
        }
        self.lacks_only_lost_chunks(fetches)
    }

    /// Tries all failed repairs again at once, and forgets why they have failed.
    pub(super) fn retry_all(&mut self, now: Time) {
        self.retried_all_at = Some(now);
        for retry in self.retries.values_mut() {
            *retry = Retry { at: Some(now), missing: retry.missing, ..Retry::default() };
        }
    }

    /// Returns why a repair fails, once all that can succeed have ended.
    pub(super) fn obstacle(&self, fetches: &Fetches) -> Option<StoreError> {
        let is_stuck = self.has_compared_all(fetches) && self.retries.values().all(|it| it.obstacle.is_some());
        self.retries.values().next().filter(|_| is_stuck)?.obstacle.clone()
    }

    /// Returns whether the whole disk was compared with the catalog, and no repair runs.
    fn has_compared_all(&self, fetches: &Fetches) -> bool {
        let has_scanned = self.is_current() && self.scan.is_none() && self.next_scan.is_none();
        has_scanned && self.dirty.len() < BATCH && fetches.repairs() == 0
    }

    /// Notes that a node has started. It may have chunks that it has denied before.
    pub(super) fn node_has_started(&mut self) {
        self.retried_all_at = None;
    }

    /// Returns whether the whole disk was compared with the catalog, and only chunks are missing that all nodes have denied.
    pub(super) fn lacks_only_lost_chunks(&self, fetches: &Fetches) -> bool {
        self.has_compared_all(fetches) && self.retries.values().all(|it| it.lacks_only_lost)
    }

    pub(super) fn has_open_pushes(&self) -> bool {
        !self.open.is_empty()
    }

    /// Returns how many chunks of current files wait for another attempt.
    pub(super) fn missing(&self) -> usize {
        self.retries.values().filter(|retry| retry.at.is_some()).map(|retry| retry.missing).sum()
    }

    /// Returns the pushes with too few holders or zones that were seen since the last call, each with whether it lacks a holder.
    pub(super) fn take_under_replicated(&mut self) -> BTreeMap<PushId, bool> {
        std::mem::take(&mut self.under_replicated)
    }

    /// Notes that a put of this push has begun or ended. Both matter, because the store does not list a chunk that
    /// waits for its sync.
    pub(super) fn receives(&mut self, push: PushId) {
        self.unsurveyed.insert(push);
        self.open.insert(push);
    }

    /// Compares this push with the catalog, or all.
    pub(super) fn check(&mut self, push: Option<PushId>, now: Time) {
        match push {
            Some(push) if self.dirty.len() < DIRTY_MAX => _ = self.dirty.insert(push),
            _ => self.scan_at(now),
        }
    }

    pub(super) fn fetched(&mut self, PartId { push, part }: PartId, end: End, now: Time) {
        // The first attempt asks only the holders, so only a retry can show that a chunk is lost.
        let is_lost = end == End::Lost && self.retries.get(&push).is_some_and(|retry| retry.asks_all);
        if end == End::Here {
            self.check(Some(push), now)
        } else {
            self.check_later(push, now)
        }
        if let Some(retry) = self.retries.get_mut(&push) {
            _ = if is_lost { retry.lost.insert(part) } else { retry.lost.remove(&part) };
            retry.lacks_only_lost &= matches!(end, End::Here | End::Lost);
            match end {
                End::Here => {}
                End::Refused(why) if retry.asks_all => retry.obstacle = Some(why),
                _ => retry.obstacle = is_lost.then_some(StoreError::Unknown),
            }
        }
    }

    fn scan_at(&mut self, time: Time) {
        self.next_scan = Some(self.next_scan.map_or(time, |planned| planned.min(time)));
    }

    /// Compares the push again after a delay, which doubles with each failure.
    pub(super) fn check_later(&mut self, push: PushId, now: Time) {
        if self.retries.len() >= DIRTY_MAX {
            return self.scan_at(now + AGAIN_AFTER_MAX);
        }
        let retry = self.retries.entry(push).or_default();
        if retry.at.is_none() {
            retry.at = Some(now + (AGAIN_AFTER * (1 << retry.tries.min(10))).min(AGAIN_AFTER_MAX));
            retry.tries += 1;
        }
    }

    pub(super) fn tick(&mut self, now: Time) {
        if let Step::Paused = self.step {
            self.step = Step::Idle;
        }
        if now.since(self.open_checked_at) >= AGAIN_AFTER {
            self.open_checked_at = now;
            self.dirty.extend(&self.open);
            let due = self.retries.iter_mut().filter_map(|(push, it)| it.at.take_if(|at| *at <= now).map(|_| *push));
            self.dirty.extend(due);
        }
    }

    // --- changes ---

    pub(super) fn watch(&self, env: &mut Env<'_, '_, impl Host>) {
        env.query(Query::Changes(self.watched), Consistency::Stale, Requester::Watch);
    }

    pub(super) fn watched(&mut self, found: QueryResult, env: &mut Env<'_, '_, impl Host>) {
        let mut pause = WATCH_PAUSE;
        match found {
            Some((Answer::Changes(Some((changes, through))), _)) => {
                self.watched = through;
                pause = if changes.len() < 1000 { pause } else { Duration::ZERO };
                if changes.contains(&Change::Overview) {
                    env.query(Query::Overview, Consistency::Stale, Requester::Nobody);
                }
                for change in changes {
                    if let Change::Extent(push) = change {
                        self.check(Some(push), env.now());
                    }
                }
            }
            Some((_, applied)) => {
                self.watched = applied;
                self.scan_at(env.now());
            }
            None => {}
        }
        env.cx.set_timer(Timer::Watch, pause);
    }

    // --- steps ---

    /// Starts the next step, unless one is in flight.
    pub(super) fn advance(&mut self, fetches: &Fetches, env: &mut Env<'_, '_, impl Host>) {
        if !matches!(self.step, Step::Idle)
            || env.shared.log == 0
            || !env.shared.topology.overview().is_open
            || fetches.is_busy()
        {
            return;
        }
        let deadline = env.now() + time_for(0);
        if self.confirmed.is_none() {
            self.step = Step::Starting;
            return env.query(Query::Overview, Consistency::Linearizable, Requester::Reconciler);
        }
        if self.scan == Some(Scan::Ending) && self.dirty.len() < BATCH && self.dirty.is_subset(&self.open) {
            self.scan = None;
            env.cx.call_and_forget(Tidy::End, deadline);
        }
        if self.scan.is_none_or(|scan| scan == Scan::Ending) && self.next_scan.take_if(|at| *at <= env.now()).is_some()
        {
            self.scan = Some(Scan::Extents(None));
            env.cx.call_and_forget(Tidy::Begin, deadline);
        }
        self.step = match self.scan.filter(|_| self.dirty.len() < BATCH) {
            Some(Scan::Extents(after)) => {
                env.query(Query::Extents(after), Consistency::Stale, Requester::Reconciler);
                Step::Scanning
            }
            Some(Scan::Chunks(after)) => {
                env.cx.call(Inventory { after, limit: 1000 }, deadline, |held| Signal::Surveyed(held.ok()));
                Step::Scanning
            }
            _ if self.dirty.is_empty() => Step::Idle,
            _ => {
                let pushes = Vec::from_iter(std::iter::from_fn(|| self.dirty.pop_first()).take(BATCH));
                pushes.iter().for_each(|push| _ = self.unsurveyed.remove(push));
                env.cx.call(Survey(pushes.clone()), deadline, |held| Signal::Surveyed(held.ok()));
                Step::Surveying(pushes)
            }
        };
    }

    fn failed(&mut self, step: Step) {
        if let Step::Surveying(pushes) | Step::Inspecting(pushes, _) | Step::Labelling(pushes) = step {
            self.dirty.extend(pushes);
        }
        self.step = Step::Paused;
    }

    /// Takes an answer of the local store.
    pub(super) fn surveyed(&mut self, held: Option<Vec<Held>>, env: &mut Env<'_, '_, impl Host>) {
        match (std::mem::take(&mut self.step), held) {
            (step, None) => self.failed(step),
            (Step::Scanning, Some(held)) => {
                self.scan = Some(held.last().map_or(Scan::Ending, |last| Scan::Chunks(Some(last.id.push))));
                self.dirty.extend(held.iter().map(|it| it.id.push));
            }
            (Step::Surveying(pushes), Some(held)) => {
                // A file without a record was put before this incarnation began, or was never acknowledged.
                let unrecorded =
                    |part| ChunkRecord { part, log: env.shared.log, since: self.confirmed.unwrap_or(u64::MAX) };
                let chunks = held.iter().map(|it| it.record.unwrap_or_else(|| unrecorded(it.id))).collect();
                let query = Query::Inspect { node: env.me(), log: env.shared.log, pushes: pushes.clone(), chunks };
                env.query(query, Consistency::Stale, Requester::Reconciler);
                self.step = Step::Inspecting(pushes, held);
            }
            _ => {}
        }
    }

    pub(super) fn on_query_result(
        &mut self,
        found: QueryResult,
        fetches: &mut Fetches,
        collector: &mut Collector,
        env: &mut Env<'_, '_, impl Host>,
    ) {
        match (std::mem::take(&mut self.step), found) {
            (Step::Starting, Some((_, applied))) => {
                (self.confirmed, self.watched) = (Some(applied), applied);
                env.cx.publish(CatalogOpened { since: applied });
                self.scan_at(env.now());
                self.watch(env);
            }
            (Step::Scanning, Some((Answer::Extents(Page { rows, has_more }), _))) => {
                let last = rows.last().filter(|_| has_more).map(|(_, extent)| extent.push);
                self.scan = Some(last.map_or(Scan::Chunks(None), |last| Scan::Extents(Some(last))));
                let own = rows.iter().filter(|(_, it)| it.chunks.iter().any(|chunk| chunk.holders.contains(&env.me())));
                self.dirty.extend(own.map(|(_, extent)| extent.push));
            }
            (Step::Inspecting(pushes, held), Some((Answer::Inspect(stored_pushes, verdicts), applied))) => {
                // The store has listed the chunks in the order of the pushes.
                let mut chunks = held.into_iter().zip(verdicts).peekable();
                let mut labels = Vec::new();
                for (&push, stored) in pushes.iter().zip(stored_pushes) {
                    let here = Vec::from_iter(std::iter::from_fn(|| chunks.next_if(|(held, _)| held.id.push == push)));
                    let is_collecting = self.collect(push, (&stored, applied), &here, collector, env);
                    let is_fetching = self.repair(push, (&stored, applied), &here, fetches, env);
                    if !is_collecting && !is_fetching {
                        self.retries.remove(&push);
                    }
                    labels.push(labelled(push, stored, env));
                }
                let relabel = Relabel { log: env.shared.log, pushes: labels };
                env.cx.call(relabel, env.cx.now() + TIMEOUT, |done| Signal::Surveyed(done.ok().map(|()| Vec::new())));
                self.step = Step::Labelling(pushes);
            }
            (step, _) => self.failed(step),
        }
    }

    /// Acts on the verdicts of a push's chunks. Returns whether a chunk will be deleted.
    fn collect(
        &mut self,
        push: PushId,
        (stored, applied): (&Option<StoredPush>, u64),
        here: &[(Held, Verdict)],
        collector: &mut Collector,
        env: &Env<'_, '_, impl Host>,
    ) -> bool {
        let (mut is_open, mut deletes) = (self.unsurveyed.contains(&push), false);
        for (held, verdict) in here {
            let proof = match (verdict, stored) {
                (Verdict::Garbage, _) if !held.is_whole && planted!(env.shared.config.mutant, KeepsIncomplete) => {
                    continue;
                }
                (Verdict::Garbage, _) if !held.is_whole => {
                    collector.add_now(held.id, held.mark);
                    continue;
                }
                (Verdict::Garbage, _) => None,
                // Leave an incomplete surplus chunk alone: its fetch is still running, and will finish or discard it.
                (Verdict::Surplus(holders), Some(StoredPush { extent, .. }))
                    if held.is_whole || held.is_unreadable || held.record.is_none() =>
                {
                    let head = Head {
                        record: ChunkRecord { part: held.id, log: env.shared.log, since: applied },
                        layout: extent.layout,
                    };
                    let digest = extent.chunk(held.id.part).map(|chunk| chunk.digest).unwrap_or_default();
                    Some(Proof { head, digest, holders: holders.clone() })
                }
                (Verdict::OtherLog, None) if !std::mem::replace(&mut self.has_warned, true) => {
                    let advice = "because its log was lost: use NODE REBUILD";
                    log::warn!(target: "nodewright::ring", "{}: the ring does not know some files on this node's disk, {advice}", env.cx.me());
                    continue;
                }
                _ => {
                    is_open |= matches!((verdict, stored), (Verdict::TooEarly, _) | (Verdict::Needed, None));
                    collector.remove(held.id);
                    continue;
                }
            };
            deletes = true;
            if !collector.add(held.id, held.mark, proof, env) {
                self.scan_at(env.now() + AGAIN_AFTER_MAX);
            }
        }
        _ = if is_open { self.open.insert(push) } else { self.open.remove(&push) };
        deletes
    }

    /// Fetches the missing chunks of a push. A chunk that `NODE REBUILD` has restored is fetched too, which only
    /// verifies it and records it under the current log. Returns whether any chunk needs a fetch.
    fn repair(
        &mut self,
        push: PushId,
        (stored, applied): (&Option<StoredPush>, u64),
        here: &[(Held, Verdict)],
        fetches: &mut Fetches,
        env: &mut Env<'_, '_, impl Host>,
    ) -> bool {
        let Some(StoredPush { name, extent, file }) = stored else { return false };
        let (topology, mut wanted) = (&env.shared.topology, Vec::new());
        let copies = topology.present().count().min(extent.copies.into());
        for (part, chunk) in (1..).zip(&extent.chunks) {
            let holders: usize = chunk.holders.iter().filter(|node| topology.state(**node) != NodeState::Left).count();
            if env.shared.leads && (holders < copies || env.could_spread(&chunk.holders)) {
                *self.under_replicated.entry(push).or_default() |= holders < copies;
            }
            let found = here.iter().find(|(held, _)| held.id == PartId { push, part } && held.is_whole);
            let is_holder = chunk.holders.contains(&env.me()) && topology.state(env.me()) != NodeState::Left;
            // A chunk file without a record may be the last copy, even if this node is no holder. It is served only
            // after it is verified and recorded, which the fetch does.
            let is_unrecorded = here.iter().any(|(held, _)| held.id == PartId { push, part } && held.record.is_none());
            if found.map_or(is_holder || is_unrecorded, |(_, verdict)| *verdict == Verdict::OtherLog) {
                // After a failure, any node may have a copy: a former holder keeps it until the holders confirm theirs.
                let all = self.retries.contains_key(&push).then(|| topology.overview().nodes.iter().map(|it| it.node));
                let others = all.into_iter().flatten().filter(|node| !chunk.holders.contains(node));
                let sources = chunk.holders.iter().copied().chain(others).collect();
                wanted.push(Fetch { extent: extent.clone(), part, since: applied, sources, rate: None });
            }
        }
        let (count, retry) = (wanted.len(), self.retries.get_mut(&push));
        let is_due = retry.as_ref().is_none_or(|retry| retry.at.is_none());
        if let Some(retry) = retry {
            retry.missing = if file.is_some() { count } else { 0 };
            retry.asks_all |= is_due;
            retry.lacks_only_lost = wanted.iter().all(|fetch| retry.lost.contains(&fetch.part));
        }
        for fetch in wanted.into_iter().filter(|_| is_due) {
            let name = file.as_ref().map(|_| name.part_file(fetch.part, extent.layout.parts()));
            fetches.add(fetch, Reason::Repair(name), env);
        }
        count > 0
    }
}

fn labelled(push: PushId, stored: Option<StoredPush>, env: &Env<'_, '_, impl Host>) -> Labelled {
    let Some(StoredPush { name, extent, file: Some(file) }) = stored else {
        return Labelled { push, label: None, shown: Vec::new() };
    };
    let role = |(part, holders): (u16, &Vec<_>)| Some((part, holders.iter().position(|it| *it == env.me())? == 0));
    let own = Vec::from_iter((1..).zip(extent.chunks.iter().map(|chunk| &chunk.holders)).filter_map(role));
    let is_whole = file.extents.len() == 1;
    let label = (!own.is_empty()).then_some(Label { log: env.shared.log, name, file });
    Labelled { push, label, shown: if is_whole { own } else { Vec::new() } }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::{Incarnation, IncarnationNumber, NodeId};

    #[test]
    fn a_loss_counts_only_if_it_is_newer_than_the_question_and_than_each_start_of_a_node() {
        let (mut it, fetches) = (Reconciler { confirmed: Some(1), ..Reconciler::default() }, Fetches::default());
        let push = PushId { incarnation: Incarnation { node: NodeId(1), number: IncarnationNumber(1) }, number: 1 };
        let at = |seconds| Time::ZERO + Duration::from_secs(seconds);
        let lose = |it: &mut Reconciler| it.retries.entry(push).or_default().lacks_only_lost = true;
        let ask = |it: &mut Reconciler, since, now| it.has_all_it_can_get(at(since), &fetches, at(now));
        lose(&mut it);
        assert!(!ask(&mut it, 10, 10) && it.retries[&push].at == Some(at(10)));
        lose(&mut it);
        assert!(ask(&mut it, 10, 12) && !it.is_complete(&fetches));
        assert!(!ask(&mut it, 20, 20));
        lose(&mut it);
        it.node_has_started();
        assert!(!ask(&mut it, 20, 22));
    }
}
