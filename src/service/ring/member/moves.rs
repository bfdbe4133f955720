//! On the log's leader: gives chunks other holders, at a limited rate.
//!
//! ```text
//!   a page of extents -> choose -> Move -> each target fetches the chunk -> Moved -> former holders collect
//! ```
//!
//! | cause | chunks that move | targets |
//! |---|---|---|
//! | a holder drains, has left, or is away; a push got too few copies | those with one reachable copy, then the others | the next live nodes without a copy |
//! | during a drain, another holder cannot keep an intact copy | that holder's copy too | the same |
//! | two copies share a zone | one of the two | a live node in a zone without a copy |
//! | `NODE REBALANCE` | those whose holder has more bytes than another node, even after the move | the node with the fewest bytes |
//!
//! Without a source or a target, the holders stay. Nothing moves while half of the nodes are away, and a rebalance
//! pauses while any member is down or full. [`Schedule`] chooses between a repair and a rebalance. Two leaders are
//! harmless: the newer `Move` of a part outdates the older.

use super::env::{Env, time_for};
use super::message::{Fetch, Request};
use super::signal::{Host, NodeAnswer, ProposalResult, QueryResult, Requester};
use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::component::Zones;
use crate::protocol::replicated_log::Consistency;
use crate::service::ring::catalog::{Answer, Command, Extent, NodeState, Outcome, Page, PartMove, Query};
use crate::service::ring::chunk_store::StoreError;
use crate::service::ring::ids::{PartId, PushId};
use crate::service::ring::netmap::NodeStatus;
use crate::service::ring::placement::spread_over_zones;
use crate::service::ring::rebalance::{DEFAULT_RATE, RebalanceState, RebalanceStatus};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// Maximum number of parts in one `Move`.
const BATCH: usize = 500;

/// Pause after a pass that has left work.
const PAUSE: Duration = Duration::from_secs(2);

/// A rebalance ends after this many passes that move something, or after twice as many while some moves fail. It needs
/// a limit, because each write of a client makes the loads uneven again.
const MOVING_PASSES_MAX: u8 = 5;

/// A rebalance ends after this many passes in a row in which all moves have failed.
const FAILED_PASSES_MAX: u8 = 10;

/// The most extents or copies that each set of [`Moves`] remembers.
const REMEMBERED_MAX: usize = 10_000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Cancels the moves of earlier leaders. A pending move keeps its targets from deleting the chunk, and from leaving
    /// the ring.
    Cancel,
    /// Repairs only the chunks with one reachable copy.
    Urgent,
    Repair,
    Rebalance,
}

/// One pass over all extents.
struct Pass {
    kind: Kind,
    todo: VecDeque<Extent>,
    /// The push after which the next page begins; `None` after the last page.
    next_page: Option<Option<PushId>>,
    /// The bytes of each member, with the moves of this pass.
    loads: BTreeMap<NodeId, u64>,
    /// The number of extents that should have moved and have not.
    left: u64,
    has_moved: bool,
    /// An offset into the list of possible targets, so that a pass after a failed one tries other nodes first.
    turn: u64,
}

struct Planned {
    change: PartMove,
    extent: Extent,
    /// The number of targets that have not answered.
    open: usize,
    /// Whether the catalog has begun the move, and whether a target has then failed.
    has_begun: bool,
    has_failed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Step {
    #[default]
    Idle,
    Listing,
    Beginning,
    /// The index of the `Move`.
    Fetching(u64),
    Finishing,
    /// Saves the progress of the rebalance.
    Saving,
}

/// The current pass, its current batch of moves, and what earlier passes have learned.
#[derive(Default)]
pub(super) struct Moves {
    pass: Option<Pass>,
    /// A rebalance's pass that was suspended to retry a repair. It resumes afterwards, unless the nodes have changed.
    interrupted: Option<Pass>,
    /// Extents whose move has failed in this rebalance. They are tried again, but do not count towards the planned load
    /// of their targets.
    unmovable: BTreeSet<PushId>,
    /// Under-replicated extents that were seen during this rebalance. Each interrupts it only once, because some cannot
    /// be repaired, and each attempt reports them again.
    under_replicated: BTreeSet<PushId>,
    has_new_under_replicated: bool,
    /// Copies that their holders could neither confirm nor replace during a drain, for example on a full disk.
    unfit: BTreeSet<(PartId, NodeId)>,
    step: Step,
    batch: Vec<Planned>,
    /// Numbers the steps, so that late answers to earlier steps are ignored.
    round: u64,
    schedule: Schedule,
    /// No pass begins before this time.
    paused_until: Time,
    /// No batch begins before this time, which limits the rate.
    next_batch: Time,
    /// Files and bytes that the status of the rebalance does not count yet.
    unsaved: (u64, u64),
    /// The number of passes of this rebalance that have moved something.
    moving_passes: u8,
    /// The number of its last passes in which all moves have failed.
    failed_passes: u8,
    /// The number of passes that have left work undone. It shifts the choice of targets, because one that has failed,
    /// for example on a full disk, may fail again.
    incomplete_passes: u64,
    moved: u64,
}

impl Moves {
    /// Returns how many parts this incarnation has moved.
    pub(super) fn moved(&self) -> u64 {
        self.moved
    }

    pub(super) fn is_repairing(&self) -> bool {
        self.pass.as_ref().is_some_and(|pass| matches!(pass.kind, Kind::Urgent | Kind::Repair))
    }

    /// Makes the next pass look at all extents, although no node has changed.
    pub(super) fn repair_again(&mut self) {
        self.schedule.want_repair();
    }

    /// Asks for the repair of an extent with too few holders or zones.
    pub(super) fn saw_under_replicated(&mut self, push: PushId, lacks_holder: bool) {
        self.repair_again();
        self.has_new_under_replicated |=
            lacks_holder && self.under_replicated.len() < REMEMBERED_MAX && self.under_replicated.insert(push);
    }

    fn requester(&mut self, step: Step) -> Requester {
        (self.step, self.round) = (step, self.round + 1);
        Requester::Move(self.round, 0)
    }

    fn pause(&mut self, now: Time) {
        (self.pass, self.step, self.paused_until) = (None, Step::Idle, now + PAUSE);
        self.batch.clear();
        self.repair_again();
    }

    pub(super) fn advance(&mut self, env: &mut Env<'_, '_, impl Host>) {
        let is_ordered = env.shared.topology.overview().rebalance.state == RebalanceState::Running;
        if !is_ordered {
            (self.moving_passes, self.failed_passes, self.interrupted) = (0, 0, None);
            self.unmovable.clear();
            self.under_replicated.clear();
            self.has_new_under_replicated = false;
        }
        // A push that has skipped a node can get its last copy only when that node is back. The rebalance is paused
        // until then too, so the repair waits for all nodes.
        if self.has_new_under_replicated && env.shared.topology.present().all(|it| env.accepts_chunks(it.node)) {
            self.has_new_under_replicated = false;
            self.schedule.want_repair_now();
        }
        let is_stopped = !is_ordered && self.pass.as_ref().is_some_and(|pass| pass.kind == Kind::Rebalance);
        if !env.shared.leads || is_stopped {
            *self = Moves { round: self.round + 1, moved: self.moved, ..Moves::default() };
        }
        // A rebalance can take hours. A node that fails or drains meanwhile must neither wait for it, nor get more chunks.
        let gives_way = || match self.step {
            Step::Idle => self.schedule.is_outdated(&nodes(env)),
            // While a batch is fetched, only a change of a node's state in the catalog aborts it. Aborting because a
            // target is full would waste the finished copies.
            Step::Fetching(_) => self.schedule.has_outdated_states(&nodes(env)),
            _ => false,
        };
        if self.pass.take_if(|pass| pass.kind == Kind::Rebalance && gives_way()).is_some() {
            // The next pass cancels the moves that have begun.
            (self.step, self.round, self.next_batch) = (Step::Idle, self.round + 1, env.now());
            self.batch.clear();
        }
        if !env.shared.leads || self.step != Step::Idle || env.now() < self.paused_until.max(self.next_batch) {
            return;
        }
        if self.unsaved != (0, 0) {
            return self.save(None, env);
        }
        if self.schedule.is_retry_due(env.now()) && self.pass.as_ref().is_some_and(|pass| pass.kind == Kind::Rebalance)
        {
            self.interrupted = self.pass.take();
        }
        if self.pass.is_none() {
            self.pass = self.next_kind(env).map(|kind| {
                self.interrupted
                    .take_if(|pass| pass.kind == kind)
                    .unwrap_or_else(|| Pass::new(kind, self.incomplete_passes, env))
            });
        }
        let Some(pass) = &mut self.pass else { return };
        let rate = if pass.kind == Kind::Rebalance {
            env.shared.topology.overview().rebalance.rate.max(1)
        } else {
            DEFAULT_RATE
        };
        let mut bytes = 0;
        while self.batch.len() < BATCH
            && bytes <= rate / 4
            && let Some(extent) = pass.todo.pop_front()
        {
            let loads: Option<BTreeMap<NodeId, u64>> =
                self.unmovable.contains(&extent.push).then(|| pass.loads.clone());
            let changes: Vec<PartMove> = pass.choose(&extent, &self.unfit, env);
            if let Some(loads) = loads {
                pass.loads = loads;
            }
            for change in changes {
                bytes += extent.layout.bytes(change.part.part)
                    * change.to.iter().filter(|it| !change.from.contains(it)).count() as u64;
                self.batch.push(Planned {
                    change,
                    extent: extent.clone(),
                    open: 0,
                    has_begun: false,
                    has_failed: false,
                });
            }
        }
        if !self.batch.is_empty() {
            self.next_batch =
                env.now() + Duration::from_secs_f64(bytes as f64 / rate as f64).min(Duration::from_secs(60));
            let command = Command::Move(self.batch.iter().map(|it| it.change.clone()).collect());
            env.propose(&command, self.requester(Step::Beginning));
        } else if let Some(after) = pass.next_page.take() {
            let query = if pass.kind == Kind::Cancel { Query::Moves(None) } else { Query::Extents(after) };
            env.query(query, Consistency::Stale, self.requester(Step::Listing));
        } else {
            self.end_pass(env);
        }
    }

    fn next_kind(&mut self, env: &Env<'_, '_, impl Host>) -> Option<Kind> {
        let (topology, overview) = (&env.shared.topology, env.shared.topology.overview());
        let nodes: Nodes = nodes(env);
        let away = topology.present().filter(|it| it.state == NodeState::Away).count();
        // A push that had begun before a drain can give the node new chunks.
        let is_draining =
            nodes.iter().any(|(node, state, _)| *state == NodeState::Draining && topology.chunks(*node) > 0);
        let is_ordered = overview.rebalance.state == RebalanceState::Running
            && topology.present().all(|it| env.accepts_chunks(it.node));
        if overview.moves > 0 {
            return Some(Kind::Cancel);
        }
        if 2 * away >= topology.present().count() {
            return None;
        }
        if self.schedule.is_outdated(&nodes) {
            self.interrupted = None;
        }
        match is_draining {
            true => self.schedule.want_repair(),
            false => self.unfit.clear(),
        }
        self.schedule.next(nodes, is_ordered, env.now()).map(|work| match work {
            Work::Repair => Kind::Urgent,
            Work::Rebalance => Kind::Rebalance,
        })
    }

    fn end_pass(&mut self, env: &mut Env<'_, '_, impl Host>) {
        let Some(Pass { kind, left, has_moved, .. }) = self.pass.take() else { return };
        if kind == Kind::Repair {
            self.schedule.repaired(has_moved, left > 0, env.now());
        } else if kind == Kind::Rebalance {
            self.moving_passes = self.moving_passes.saturating_add(has_moved.into());
            self.failed_passes = if has_moved { 0 } else { self.failed_passes.saturating_add((left > 0).into()) };
        }
        if left > 0 && kind != Kind::Urgent {
            self.incomplete_passes += 1;
            self.pause(env.now());
        }
        match kind {
            Kind::Urgent => {
                self.pass = Some(Pass { has_moved, ..Pass::new(Kind::Repair, self.incomplete_passes, env) })
            }
            // Only a pass without a move shows that the loads are even.
            Kind::Rebalance if left > 0 || !has_moved || self.moving_passes >= MOVING_PASSES_MAX => {
                return self.save(Some(left), env);
            }
            _ => {}
        }
        // The next pass must begin with the totals after this one.
        env.query(Query::Overview, Consistency::Stale, self.requester(Step::Listing));
        self.next_batch = self.next_batch.max(env.now() + PAUSE / 20);
    }

    /// Stores the progress of the rebalance, and at the end of a pass how many files are `left`.
    fn save(&mut self, left: Option<u64>, env: &mut Env<'_, '_, impl Host>) {
        let from = env.shared.topology.overview().rebalance.clone();
        if from.state != RebalanceState::Running {
            return self.unsaved = (0, 0);
        }
        // While clients write, every pass moves something, so the passes need a limit. Failed moves get twice as many
        // passes.
        let gives_up: bool = self.failed_passes >= FAILED_PASSES_MAX || self.moving_passes >= 2 * MOVING_PASSES_MAX;
        let is_done: bool = left.is_some_and(|left| left == 0 || gives_up);
        let state = if is_done { RebalanceState::Done } else { from.state };
        let (moved, bytes) = (from.moved + self.unsaved.0, from.bytes + self.unsaved.1);
        let to = RebalanceStatus { state, moved, bytes, left: left.unwrap_or(from.left), rate: from.rate };
        env.propose(&Command::SetRebalance { from, to }, self.requester(Step::Saving));
    }

    pub(super) fn on_query_result(&mut self, round: u64, found: QueryResult, env: &mut Env<'_, '_, impl Host>) {
        if round != self.round {
            return;
        }
        self.step = Step::Idle;
        match (found.map(|(answer, _)| answer), &mut self.pass) {
            (Some(Answer::Extents(Page { rows, has_more })), Some(pass)) => {
                pass.next_page = rows.last().filter(|_| has_more).map(|(_, extent)| Some(extent.push));
                pass.todo.extend(rows.into_iter().map(|(_, extent)| extent));
            }
            (Some(Answer::Moves(page)), _) => {
                let unchanged =
                    page.rows.into_iter().map(|it| PartMove { part: it.part, to: it.from.clone(), from: it.from });
                env.propose(&Command::Move(unchanged.collect()), self.requester(Step::Finishing));
            }
            (Some(_), _) => {}
            (None, _) => self.pause(env.now()),
        }
    }

    pub(super) fn on_outcome(&mut self, round: u64, decided: ProposalResult, env: &mut Env<'_, '_, impl Host>) {
        match (self.step, decided) {
            _ if round != self.round => {}
            (Step::Saving, decided) => {
                self.unsaved = if decided.is_ok() { (0, 0) } else { self.unsaved };
                env.query(Query::Overview, Consistency::Stale, self.requester(Step::Listing));
            }
            (Step::Beginning, Ok((Outcome::Parts(begun), index))) => {
                self.fetch(&BTreeSet::from_iter(begun), index, env)
            }
            (_, Ok((Outcome::Parts(moved), _))) => {
                self.count(&BTreeSet::from_iter(moved));
                self.step = Step::Idle;
            }
            _ => self.pause(env.now()),
        }
    }

    fn fetch(&mut self, begun: &BTreeSet<PartId>, index: u64, env: &mut Env<'_, '_, impl Host>) {
        let is_rebalance = self.pass.as_ref().is_some_and(|pass| pass.kind == Kind::Rebalance);
        let rate = if is_rebalance { env.shared.topology.overview().rebalance.rate.max(1) } else { DEFAULT_RATE };
        self.requester(Step::Fetching(index));
        for (at, Planned { change: PartMove { part, from, to }, extent, open, has_begun, .. }) in
            self.batch.iter_mut().enumerate()
        {
            *has_begun = begun.contains(part);
            // The end of a drain promises verified copies, so then the other holders must confirm theirs.
            let confirms = from.iter().any(|node| env.shared.topology.state(*node) == NodeState::Draining);
            let is_asked = |node: &&NodeId| {
                !from.contains(node) || confirms && env.shared.topology.state(**node) == NodeState::Member
            };
            let bytes = extent.layout.bytes(part.part);
            let is_outdated: bool = have_left(from, env);
            let others = env.shared.topology.ring().into_iter().filter(|node| is_outdated && !from.contains(node));
            let sources: Vec<NodeId> = from.iter().copied().chain(others).collect();
            for node in Vec::from_iter(to.iter().filter(is_asked).filter(|_| *has_begun).copied()) {
                let fetch = Fetch {
                    extent: extent.clone(),
                    part: part.part,
                    since: index,
                    sources: sources.clone(),
                    rate: Some(rate),
                };
                let timeout = time_for(bytes) + Duration::from_secs(bytes / rate);
                env.ask(node, Request::Fetch(fetch), Requester::Move(self.round, at), timeout);
                *open += 1;
            }
        }
        self.finish(env);
    }

    pub(super) fn on_answer(
        &mut self,
        (round, at): (u64, usize),
        node: NodeId,
        heard: &NodeAnswer,
        env: &mut Env<'_, '_, impl Host>,
    ) {
        if let Some(planned) = self.batch.get_mut(at).filter(|_| round == self.round) {
            planned.open -= 1;
            planned.has_failed |= !matches!(heard, Some(Ok(_))) && !planted!(env.shared.config.mutant, MovesBlindly);
            let is_refused = matches!(heard, Some(Err(StoreError::Full | StoreError::TooLarge | StoreError::Disk(_))));
            if is_refused && planned.change.from.contains(&node) && self.unfit.len() < REMEMBERED_MAX {
                self.unfit.insert((planned.change.part, node));
            }
            self.finish(env);
        }
    }

    fn finish(&mut self, env: &mut Env<'_, '_, impl Host>) {
        if let Step::Fetching(begun) = self.step
            && self.batch.iter().all(|planned| planned.open == 0)
        {
            let parts =
                self.batch.iter().filter(|it| it.has_begun && !it.has_failed).map(|it| it.change.part).collect();
            env.propose(&Command::Moved { begun, parts }, self.requester(Step::Finishing));
        }
    }

    /// Ends a batch, of which these parts have `moved`.
    fn count(&mut self, moved: &BTreeSet<PartId>) {
        let batch = std::mem::take(&mut self.batch);
        // Go by the batch, not by `moved`: a pass that cancels moves reports their parts too, but has no batch.
        for PartMove { part, from, .. } in batch.iter().map(|it| &it.change).filter(|it| moved.contains(&it.part)) {
            from.iter().for_each(|node| _ = self.unfit.remove(&(*part, *node)));
        }
        let Some(pass) = &mut self.pass else { return };
        for parts in batch.chunk_by(|one, other| one.extent.push == other.extent.push) {
            let done = Vec::from_iter(parts.iter().map(|it| it.change.part).filter(|part| moved.contains(part)));
            // The catalog drops the move of a file that was replaced meanwhile. That leaves no work for a rebalance.
            let is_left =
                |it: &Planned| it.has_failed || pass.kind != Kind::Rebalance && !moved.contains(&it.change.part);
            pass.left += u64::from(parts.iter().any(is_left));
            if pass.kind == Kind::Rebalance && parts.iter().any(is_left) && self.unmovable.len() < REMEMBERED_MAX {
                self.unmovable.insert(parts[0].extent.push);
            }
            if pass.kind != Kind::Rebalance && done.len() == parts.len() {
                self.under_replicated.remove(&parts[0].extent.push);
            }
            pass.has_moved |= !done.is_empty();
            self.moved += done.len() as u64;
            if pass.kind == Kind::Rebalance && !done.is_empty() {
                let bytes: u64 = done.iter().map(|id| parts[0].extent.layout.bytes(id.part)).sum();
                self.unsaved = (self.unsaved.0 + 1, self.unsaved.1 + bytes);
            }
        }
    }
}

impl Pass {
    fn new(kind: Kind, turn: u64, env: &Env<'_, '_, impl Host>) -> Self {
        let topology = &env.shared.topology;
        let load = |node| (node, topology.overview().chunks.get(&node).map_or(0, |held| held.bytes));
        let loads = topology.ring().into_iter().map(load).collect();
        Pass { kind, todo: VecDeque::new(), next_page: Some(None), loads, left: 0, has_moved: false, turn }
    }

    fn choose(
        &mut self,
        extent: &Extent,
        unfit: &BTreeSet<(PartId, NodeId)>,
        env: &Env<'_, '_, impl Host>,
    ) -> Vec<PartMove> {
        let mut changes = Vec::new();
        for (part, chunk) in (1..).zip(&extent.chunks) {
            let id = PartId { push: extent.push, part };
            let is_unfit = |node| unfit.contains(&(id, node));
            let to = match self.kind {
                Kind::Rebalance => self.balanced(&chunk.holders, extent.layout.bytes(part), &env.shared.zones),
                kind => repaired((&chunk.holders, is_unfit), extent, kind == Kind::Urgent, self.turn, env),
            };
            let change = |to| PartMove { part: id, from: chunk.holders.clone(), to };
            changes.extend(to.filter(|to| *to != chunk.holders).map(change));
        }
        changes
    }

    /// Moves one copy to the node with the fewest bytes, if that makes the loads more even and costs the chunk no zone.
    fn balanced(&mut self, holders: &[NodeId], bytes: u64, zones: &Zones) -> Option<Vec<NodeId>> {
        let gives_way = |node: NodeId, target: NodeId, least: u64| {
            let after = holders.iter().map(|holder| if *holder == node { target } else { *holder });
            self.loads.get(&node).is_some_and(|load| bytes > 0 && *load > least + bytes)
                && zones.count(after) >= zones.count(holders.iter().copied())
        };
        let targets = self.loads.iter().filter(|(node, _)| !holders.contains(node));
        let (least, target, at) = targets
            .filter_map(|(&target, &load)| {
                Some((load, target, holders.iter().position(|it| gives_way(*it, target, load))?))
            })
            .min()?;
        self.loads.entry(holders[at]).and_modify(|load| *load -= bytes);
        self.loads.insert(target, least + bytes);
        Some([&holders[..at], &[target], &holders[at + 1..]].concat())
    }
}

fn nodes(env: &Env<'_, '_, impl Host>) -> Nodes {
    env.shared.topology.overview().nodes.iter().map(|it| (it.node, it.state, env.accepts_chunks(it.node))).collect()
}

fn have_left(holders: &[NodeId], env: &Env<'_, '_, impl Host>) -> bool {
    holders.iter().all(|node| env.shared.topology.state(*node) == NodeState::Left)
}

/// Returns the holders that a chunk should have in the current ring, or `None` if they stay. A holder that `is_unfit`
/// has no intact copy.
fn repaired(
    (holders, is_unfit): (&[NodeId], impl Fn(NodeId) -> bool),
    extent: &Extent,
    only_urgent: bool,
    turn: u64,
    env: &Env<'_, '_, impl Host>,
) -> Option<Vec<NodeId>> {
    let topology = &env.shared.topology;
    let wanted = topology.present().count().min(extent.copies.into());
    let members = holders.iter().copied().filter(|node| topology.state(*node) == NodeState::Member);
    let (unfit, mut to): (Vec<NodeId>, Vec<NodeId>) = members.partition(|node| is_unfit(*node));
    let reachable = holders.iter().filter(|node| env.status(**node) != NodeStatus::Dead).count();
    let is_whole = to.len() == holders.len() && to.len() >= wanted;
    // After a rebuild, the catalog may name the holders from before a move. So if all holders have left the ring, the
    // chunk is still moved, and the other nodes are asked for it.
    let has_no_source: bool = reachable == 0 && (only_urgent || !have_left(holders, env));
    if is_whole && !env.could_spread(holders) || has_no_source || only_urgent && reachable > 1 {
        return None;
    }
    // Each push begins its search at another node, so that the chunks of one node spread over all others.
    let mut ring = Vec::from_iter(topology.present().filter(|it| it.state == NodeState::Member).map(|it| it.node));
    ring.retain(|node| !holders.contains(node) && env.accepts_chunks(*node));
    let turn: u64 = turn.wrapping_add(extent.push.number);
    let first = (turn as usize).checked_rem(ring.len()).unwrap_or(0);
    ring.rotate_left(first);
    let missing = wanted.saturating_sub(to.len());
    to.extend(ring.iter().take(missing));
    let mut to = spread_over_zones(to, &ring, turn, &env.shared.zones);
    // A copy that finds no new place stays where it is.
    let stays = holders.iter().filter(|node| matches!(topology.state(**node), NodeState::Away | NodeState::Draining));
    let missing = wanted.saturating_sub(to.len());
    to.extend(stays.chain(&unfit).take(missing));
    let is_unchanged = to.len() == holders.len() && to.iter().all(|node| holders.contains(node));
    (!to.is_empty() && !is_unchanged).then_some(to)
}

/// After this many repairs in a row that have moved nothing, a rebalance may go on.
const STUCK_REPAIRS_MAX: u32 = 3;

/// The first and the longest pause after a repair that has failed.
const RETRY_AFTER: Duration = Duration::from_secs(2);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(30);

/// Each node with its state, and whether it takes chunks.
type Nodes = Vec<(NodeId, NodeState, bool)>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Work {
    Repair,
    Rebalance,
}

/// Decides whether the leader's next pass over all extents repairs or rebalances.
///
/// Repairs come first. But some chunks cannot be repaired, and each attempt changes the catalog, which triggers the
/// next attempt. So repairs that keep failing back off, and a rebalance gets its turn between them.
#[derive(Default)]
struct Schedule {
    /// The nodes at the start of the last repair.
    repaired_for: Nodes,
    wants_repair: bool,
    stuck_repairs: u32,
    /// The earliest time for the next repair, if the last one has failed.
    retry_at: Option<Time>,
    last: Option<Work>,
}

impl Schedule {
    /// Asks for a repair, although no node has changed.
    fn want_repair(&mut self) {
        self.wants_repair = true;
    }

    /// Asks for a repair that interrupts a rebalance, as a change of the nodes does.
    fn want_repair_now(&mut self) {
        self.repaired_for.clear();
    }

    /// Returns whether the nodes have changed since the last repair began.
    fn is_outdated(&self, nodes: &Nodes) -> bool {
        *nodes != self.repaired_for
    }

    /// Like [`Schedule::is_outdated`], but ignores nodes that have only become full or unresponsive.
    fn has_outdated_states(&self, nodes: &Nodes) -> bool {
        nodes.iter().map(|it| (it.0, it.1)).ne(self.repaired_for.iter().map(|it| (it.0, it.1)))
    }

    /// Returns whether a repair that has failed should be tried again.
    fn is_retry_due(&self, now: Time) -> bool {
        self.retry_at.is_some_and(|at| at <= now)
    }

    /// Returns the work that begins now.
    fn next(&mut self, nodes: Nodes, may_rebalance: bool, now: Time) -> Option<Work> {
        // Start over, without the backoff: a node that has changed may have brought a lost part back, or space for a
        // copy.
        if self.is_outdated(&nodes) {
            *self = Schedule { repaired_for: nodes, wants_repair: true, ..Schedule::default() };
        }
        if !self.wants_repair {
            self.stuck_repairs = 0;
        }
        let can_rebalance: bool = may_rebalance && (!self.wants_repair || self.stuck_repairs >= STUCK_REPAIRS_MAX);
        let can_repair: bool = self.wants_repair && self.retry_at.is_none_or(|at| at <= now);
        let work: Work = match (can_repair, can_rebalance) {
            (false, false) => return None,
            (true, true) if self.last == Some(Work::Repair) && self.retry_at.is_none() => Work::Rebalance,
            (true, _) => Work::Repair,
            (false, true) => Work::Rebalance,
        };
        if work == Work::Repair {
            (self.wants_repair, self.retry_at) = (false, None);
        }
        Some(*self.last.insert(work))
    }

    /// Takes the result of a whole repair: whether it has moved a part, and whether a move has failed.
    fn repaired(&mut self, has_moved: bool, has_failed: bool, now: Time) {
        let doublings: u32 = if has_moved { 0 } else { self.stuck_repairs.min(8) };
        self.retry_at = has_failed.then_some(now + (RETRY_AFTER * (1 << doublings)).min(RETRY_AFTER_MAX));
        self.wants_repair |= has_failed;
        self.stuck_repairs = if has_moved { 0 } else { self.stuck_repairs.saturating_add(1) };
    }
}
