//! Random faults while the voter set changes. There are five nodes, three of them configured.
//! Each node applies the log's entries at its own pace.
//!
//! Failures are limited for the last voter set with a joined majority, and for all later sets:
//! a majority of each set keeps its memory. An incarnation counts as failed until it has joined,
//! and also if it skips a set. A node that is removed and added again restarts by itself, and that can exceed the
//! limit. Agreement need not hold then, and a voter may wait in a switch until it is restarted, too.

use super::{Cluster, judge_by, seeds};
use crate::base::id::{Incarnation, NodeId};
use crate::component::PeerRole;
use crate::protocol::delivery::{Delivery, Guarantee, Mutant};
use crate::protocol::membership::{MemberSet, VoterEntry};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const NODES: u64 = 5;
const CONFIGURED: u64 = 3;
/// Maximum number of voter set changes in progress.
const AHEAD_MAX: usize = 3;

struct Run {
    cluster: Cluster,
    /// Number of voter sets that each node has applied since its start.
    applied: BTreeMap<u64, usize>,
    /// Incarnations that were absent for a part of the run.
    late: BTreeSet<Incarnation>,
    removed: u64,
    /// Whether nodes are added without a vote, and gain and lose it.
    has_learners: bool,
    /// Whether a node has restarted by itself while a majority needed its memory.
    has_lost_majority: bool,
}

impl Run {
    fn new(delivery: Delivery, mutant: Option<Mutant>, seed: u64) -> Self {
        let mut cluster = Cluster::new(delivery, CONFIGURED, seed);
        cluster.mutant = mutant;
        cluster.config.voters_from_log = true;
        cluster.list(&[0, 1, 2]);
        let mut run = Run {
            cluster,
            applied: BTreeMap::new(),
            late: BTreeSet::new(),
            removed: 0,
            has_learners: false,
            has_lost_majority: false,
        };
        for node in 0..NODES {
            run.start(node);
        }
        run
    }

    fn start(&mut self, node: u64) {
        self.has_lost_majority |= self.cluster.reborn.remove(&NodeId(node)) && !self.may_fail(node);
        let role = if node < CONFIGURED { PeerRole::Voter } else { PeerRole::Joiner };
        let incarnation = self.cluster.start_as(node, role);
        if node >= CONFIGURED || incarnation.number.0 > 1 {
            self.late.insert(incarnation);
        }
        // The disk may be behind the state of the previous incarnation.
        let known = self.applied.get(&node).copied().unwrap_or(0);
        self.applied.insert(node, 0);
        let known = self.cluster.rng.usize(0..=known);
        if known > 0 {
            self.apply(node, known);
        }
    }

    /// Advances the log of `node` to voter set number `upto`, skipping the sets in between.
    fn apply(&mut self, node: u64, upto: usize) {
        let list = self.cluster.lists[upto - 1].clone();
        self.applied.insert(node, upto);
        self.cluster.applies(node, &list);
        while let Some(node) = self.cluster.reborn.first().copied() {
            self.start(node.0);
        }
    }

    /// Returns whether this voter still stores the batches that it has acknowledged.
    fn keeps(&self, seat: VoterEntry, uniform: bool) -> bool {
        self.cluster.up.get(&seat.node).is_some_and(|peer| {
            let core = peer.adapter.component();
            core.voter_sets.seat == Some(seat.since)
                && (core.joining.joined || core.voters.before.is_some() || !uniform)
        })
    }

    /// Returns the voter sets that must keep a majority.
    fn in_force(&self) -> &[MemberSet] {
        let joined = |list: &&MemberSet| {
            let there = |node: NodeId| {
                self.cluster
                    .up
                    .get(&node)
                    .is_some_and(|it| it.adapter.component().joining.joined_version >= list.version)
            };
            2 * list.voters().filter(|seat| there(seat.node)).count() > list.voters().count()
        };
        let last = self.cluster.lists.iter().rposition(|list| joined(&list)).unwrap_or(0);
        &self.cluster.lists[last..]
    }

    /// Returns whether each voter set keeps its majority without `node`.
    fn may_fail(&self, node: u64) -> bool {
        let uniform = self.cluster.config.delivery.guarantee() == Guarantee::Uniform;
        self.in_force().iter().all(|list| {
            let kept = list.voters().filter(|seat| seat.node.0 != node && self.keeps(**seat, uniform)).count();
            if uniform { 2 * kept > list.voters().count() } else { kept > 0 }
        })
    }

    /// Adds or removes one node, or one vote.
    fn change(&mut self) {
        if self.in_force().len() > AHEAD_MAX || !self.may_fail(NODES) {
            return;
        }
        let Some(newest) = self.cluster.lists.last() else { return };
        let mut nodes: Vec<u64> = newest.seats.iter().map(|seat| seat.node.0).collect();
        let one = self.cluster.rng.u64(..NODES);
        let mut learners: Vec<u64> = newest.learners.iter().map(|node| node.0).filter(|node| *node != one).collect();
        let stays = self.has_learners && self.cluster.rng.u32(..3) > 0;
        if newest.votes(NodeId(one)) {
            let left = || newest.voters().filter(|seat| seat.node.0 != one);
            if 2 * left().filter(|seat| self.keeps(**seat, true)).count() <= left().count() {
                return; // the log keeps voters that are needed for a majority
            }
            learners.extend(stays.then_some(one));
        }
        if !nodes.contains(&one) {
            nodes.push(one);
            learners.extend(self.has_learners.then_some(one));
        } else if !stays {
            nodes.retain(|node| *node != one);
            self.removed += 1;
        }
        self.cluster.list_with(&nodes, &learners);
    }

    fn chaos(&mut self) {
        let mut dead: Vec<Incarnation> = Vec::new();
        for _ in 0..self.cluster.rng.usize(100..600) {
            let node = self.cluster.rng.u64(..NODES);
            let up = self.cluster.up.contains_key(&NodeId(node));
            match self.cluster.rng.u32(..100) {
                0..15 if up && self.cluster.core(node).voter => self.cluster.broadcast(node, 10),
                15..65 => _ = self.cluster.arrive(),
                65..75 => _ = self.cluster.link_some(),
                75..82 if up => {
                    let (applied, newest) = (self.applied[&node], self.cluster.lists.len());
                    let snapshot = self.cluster.rng.u32(..6) == 0 && self.may_fail(node);
                    let next = if snapshot { newest } else { applied + 1 };
                    if next > applied && next <= newest {
                        self.apply(node, next);
                    }
                }
                82..85 => self.change(),
                85..88 if up && self.may_fail(node) => dead.push(self.cluster.crash(node)),
                88..91 if !up => self.start(node),
                91..93 => {
                    let other = self.cluster.rng.u64(..NODES);
                    let pair = (NodeId(node.min(other)), NodeId(node.max(other)));
                    if node != other && !self.cluster.cut.remove(&pair) {
                        self.cluster.cut.insert(pair);
                    }
                }
                93..96 if up => {
                    if let Some(incarnation) = dead.get(self.cluster.rng.usize(..dead.len().max(1))).copied() {
                        self.cluster.end_at(node, incarnation);
                    }
                }
                96..99 => _ = self.cluster.tick(Duration::from_millis(300)),
                _ => {}
            }
        }
        self.heal(&dead);
    }

    /// All nodes come back, and all logs catch up.
    fn heal(&mut self, dead: &[Incarnation]) {
        self.cluster.cut.clear();
        for node in 0..NODES {
            if !self.cluster.up.contains_key(&NodeId(node)) {
                self.start(node);
            }
            for incarnation in dead {
                self.cluster.end_at(node, *incarnation);
            }
        }
        loop {
            let behind =
                |(node, applied): (&u64, &usize)| (*applied < self.cluster.lists.len()).then_some((*node, *applied));
            if let Some((node, applied)) = self.applied.iter().find_map(behind) {
                self.apply(node, applied + 1);
                for _ in 0..self.cluster.rng.usize(0..30) {
                    self.cluster.arrive();
                }
                continue;
            }
            self.cluster.heal();
            match self.cluster.reborn.first().copied() {
                Some(node) => self.start(node.0),
                None => break,
            }
        }
    }

    fn has_waiting_voter(&self) -> bool {
        self.cluster.up.values().any(|peer| peer.adapter.component().voters.before.is_some())
    }

    fn judge(&mut self) -> Result<(), String> {
        let needs_restart = self.has_lost_majority && self.has_waiting_voter();
        for node in (0..NODES).filter(|_| needs_restart) {
            if self.cluster.core(node).voters.before.is_some() {
                self.cluster.crash(node);
                self.start(node);
                self.heal(&[]);
            }
        }
        let newest = self.cluster.lists.last().ok_or("no list")?;
        for seat in newest.seats.iter() {
            if !self.cluster.core(seat.node.0).joining.joined {
                let cores = self.cluster.up.values().map(|peer| peer.adapter.component());
                let cores: String = cores
                    .map(|it| {
                        format!(
                            "{} uses set {}: {:?} {:?} {:?}\n",
                            it.me, it.voters.version, it.joining, it.voters.before, it.voter_sets
                        )
                    })
                    .collect();
                let sets: String = self.cluster.lists.iter().map(|list| format!("{list:?}\n")).collect();
                return Err(format!("{} does not join\n{sets}{cores}{}", seat.node, self.cluster.state()));
            }
        }
        if needs_restart {
            return Ok(()); // the restarts have lost batches
        }
        let votes = |incarnation: Incarnation| newest.seat(incarnation.node).is_some();
        let late = |incarnation: Incarnation| {
            self.late.contains(&incarnation) || newest.seat(incarnation.node).is_none_or(|seat| seat.since > 1)
        };
        match judge_by(&self.cluster, &BTreeSet::new(), votes, late) {
            Err(fault) if self.has_lost_majority && fault.starts_with("agreement") => Ok(()),
            verdict => verdict,
        }
    }
}

fn run(delivery: Delivery, mutant: Option<Mutant>, seed: u64) -> Result<Run, String> {
    let mut run = Run::new(delivery, mutant, seed);
    run.chaos();
    run.judge().map_err(|fault| format!("{delivery} {mutant:?} seed {seed}: {fault}"))?;
    Ok(run)
}

#[test]
fn every_rung_keeps_its_promise_while_the_voters_change() {
    for delivery in super::rungs().into_iter().filter(|it| it.guarantee() != Guarantee::BestEffort) {
        let (mut lists, mut removed, mut excused) = (0, 0, 0);
        for seed in 0..seeds() {
            match run(delivery, None, seed) {
                Ok(run) => {
                    (lists, removed) = (lists + run.cluster.lists.len(), removed + run.removed);
                    excused += u64::from(run.has_lost_majority);
                }
                Err(fault) => panic!("{fault}"),
            }
        }
        assert!(5 * excused < seeds(), "{delivery}: {excused} schedules have lost a majority");
        assert!(lists as u64 > 2 * seeds() && removed > 0, "{delivery}: {lists} lists, {removed} removals");
    }
}

#[test]
fn every_rung_keeps_its_promise_with_members_that_have_no_vote() {
    for delivery in super::rungs().into_iter().filter(|it| it.guarantee() != Guarantee::BestEffort) {
        let mut with_learners = 0;
        for seed in 0..seeds() {
            let mut run = Run { has_learners: true, ..Run::new(delivery, None, seed) };
            run.chaos();
            run.judge().unwrap_or_else(|fault| panic!("{delivery} seed {seed}: {fault}"));
            with_learners += run.cluster.lists.iter().filter(|list| !list.learners.is_empty()).count();
        }
        assert!(with_learners as u64 > seeds(), "{delivery}: {with_learners} lists with learners");
    }
}

/// Each is searched for from a seed on that once showed it, so that the search is short
/// while nothing changes.
#[test]
#[ignore = "a search in random schedules: .ci/long rare_mutants"]
fn planted_bugs_of_the_lists_are_caught() {
    for (mutant, from) in [(Mutant::MoveAtOnce, 200), (Mutant::CountAcrossLists, 41_536)] {
        let lost = |seed| run(Delivery::Uniform, Some(mutant), seed).err().filter(|fault| fault.contains("agreement"));
        let seed = (from..from + 20_000).find(|seed| lost(*seed).is_some());
        eprintln!("{mutant:?}: seed {seed:?}");
        assert!(seed.is_some(), "{mutant:?} was not caught");
    }
}
