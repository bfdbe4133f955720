//! All interleavings of the push, the moves, the repair and the collection of one chunk, with the real catalog.
//!
//! The log is assumed to be linearizable. The nodes are a model of the rules in the catalog's documentation.
//!
//! - Each read of a node uses any prefix of the log, also a shorter one than before. That covers lag and restarts.
//! - A put arrives at any time after the entry that justifies it, any number of times. Its bytes come from any node.
//! - A node can lose its chunk with the record, if another copy remains that is not about to be deleted.
//! - A log can be lost. The next one has another id, and any node with an old record restores the file.
//! - A search can begin at the switch from the first ring: with or without the commit, and during a drain. Each node adopts
//!   its chunk at its own time.
//!
//! Not covered: several chunks, uploads, torn writes, and the program of the first ring.

mod logs;

use crate::mutants::Row;
use logs::{Entry, Log, Logs, Nodes, Record, each};
use nodewright::service::ring::catalog::Mutant;
use std::collections::{HashMap, VecDeque};

const KEPT: &str = "catalog: a stored chunk keeps a copy";
const HELD: &str = "catalog: without a loss, each holder has its copy";
const TIDY: &str = "catalog: in calm, only the holders have copies";

/// The id of the log in the record of a chunk that is not adopted yet.
const UNADOPTED: u8 = 0;

/// A bug in the model of the nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum NodeBug {
    ConfirmationKeepsMark,
    PutKeepsMark,
    PutKeepsIndex,
}

#[derive(Clone, Copy, Debug)]
struct Scope {
    nodes: u8,
    copies: u8,
    moves: usize,
    losses: u8,
    deletions: usize,
    loses_log: bool,
    /// The nodes of the file in the first ring, if the search begins at the switch.
    first_ring: Option<Nodes>,
    mutant: Option<Mutant>,
    bug: Option<NodeBug>,
}

const PUSH: Scope = Scope {
    nodes: 3,
    copies: 2,
    moves: 0,
    losses: 0,
    deletions: 0,
    loses_log: false,
    first_ring: None,
    mutant: None,
    bug: None,
};
const UNDO: Scope = Scope { deletions: 2, losses: 1, ..PUSH };
const MOVES: Scope = Scope { nodes: 2, copies: 1, moves: 2, losses: 1, ..PUSH };
const RIVAL_MOVES: Scope = Scope { copies: 1, moves: 2, ..PUSH };
const MOVE_OF_A_COPY: Scope = Scope { moves: 1, losses: 2, ..PUSH };
const LOST_LOG: Scope = Scope { nodes: 2, copies: 1, moves: 1, deletions: 1, loses_log: true, ..PUSH };
const SWITCH: Scope = Scope { copies: 1, moves: 1, first_ring: Some(0b011), ..PUSH };
const SWITCH_OF_A_LEAVING_NODE: Scope = Scope { first_ring: Some(0b001), ..SWITCH };

/// A deletion that a verdict has allowed.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Mark {
    unconfirmed: Nodes,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct World {
    log: Log,
    log_id: u8,
    records: [Option<Record>; 3],
    marks: [Option<Mark>; 3],
    /// The nodes that have answered a put, by the index that justifies it.
    answered: [Nodes; 16],
    losses: u8,
    /// The file was in the lost log, and is not in this one yet.
    awaits_restore: bool,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Append(Entry),
    Put {
        node: usize,
        since: u8,
    },
    /// A repair, an adoption, or the new id for a restored chunk.
    OwnPut {
        node: usize,
        since: u8,
    },
    Judge {
        node: usize,
        index: u8,
    },
    Confirm {
        node: usize,
        by: usize,
    },
    Delete(usize),
    Lose(usize),
    LoseLog,
}

struct Model {
    scope: Scope,
    logs: Logs,
    empty_log: Log,
}

impl World {
    fn copies(&self) -> Nodes {
        each(7).filter(|node| self.records[*node].is_some()).map(|node| 1 << node).sum()
    }

    fn put(&mut self, node: usize, since: u8, bug: Option<NodeBug>) {
        let known = self.records[node].filter(|(log, _)| *log == self.log_id).map(|(_, known)| known);
        let since =
            known.map_or(since, |known| if bug == Some(NodeBug::PutKeepsIndex) { known } else { known.max(since) });
        self.records[node] = Some((self.log_id, since));
        self.marks[node].take_if(|_| bug != Some(NodeBug::PutKeepsMark));
    }
}

impl Model {
    fn first_holders(&self) -> Nodes {
        (1 << self.scope.copies) - 1
    }

    fn starts(&mut self) -> Vec<World> {
        let empty = World { log: self.empty_log, log_id: 1, ..World::default() };
        let Some(placement) = self.scope.first_ring else {
            return vec![World { log: self.logs.append(empty.log, Entry::Register).expect("is accepted"), ..empty }];
        };
        // The commit has lost or won against the switch. Node 0 has the chunk; it may have left, and node 1 may have it too.
        let cases = [(false, 0, 0b01), (true, 0, 0b01), (true, 0b01, 0b01), (true, 0b01, 0b11 & placement)];
        let world = |(is_committed, left, copies): (bool, Nodes, Nodes)| World {
            log: self.logs.begin(is_committed.then_some((placement, self.scope.copies)), left, self.scope.mutant),
            records: [0, 1, 2].map(|node| (copies >> node & 1 == 1).then_some((UNADOPTED, 0))),
            ..empty
        };
        cases.map(world).into()
    }

    fn proposals(&self, world: &World) -> Vec<Entry> {
        let (scope, now, first) = (self.scope, self.logs.get(world.log), self.first_holders());
        let mut entries = vec![Entry::Undo, Entry::Expire];
        if now.entries.first() == Some(&Entry::Register) && now.count(|it| matches!(it, Entry::Store(_))) == 0 {
            entries.extend((world.answered[2] == first).then_some(Entry::Store(first)));
            entries.extend((now.entries.len() == 1).then_some(Entry::Revoke));
        }
        entries.extend((now.count(|it| *it == Entry::Delete) < scope.deletions).then_some(Entry::Delete));
        if now.moves.len() < scope.moves {
            let is_placement = |to: &Nodes| to.count_ones() == u32::from(scope.copies) && now.holders != Some(*to);
            entries.extend((1..1 << scope.nodes).filter(is_placement).map(Entry::Move));
        }
        let is_ready = |(begun, targets): &&(u8, Nodes)| world.answered[usize::from(*begun)] == *targets;
        entries.extend(now.moves.iter().filter(is_ready).map(|(begun, _)| Entry::Moved(*begun)));
        if world.log_id == 2 && world.records.iter().flatten().any(|(log, _)| *log == 1) && now.index < 7 {
            entries.push(Entry::Restore(first));
        }
        entries
    }

    fn steps(&self, world: &World) -> Vec<Step> {
        let (now, copies) = (self.logs.get(world.log), world.copies());
        let mut steps = Vec::from_iter(self.proposals(world).into_iter().map(Step::Append));
        if now.entries.first() == Some(&Entry::Register) {
            steps.extend(each(self.first_holders()).map(|node| Step::Put { node, since: 2 }));
        }
        for (since, targets) in now.moves.iter().filter(|_| copies != 0) {
            steps.extend(each(*targets).map(|node| Step::Put { node, since: *since }));
        }
        for node in each((1 << self.scope.nodes) - 1) {
            for seen in now.prefixes.iter().map(|log| self.logs.get(*log)) {
                let puts = match world.records[node] {
                    None => copies != 0 && seen.holders.is_some_and(|holders| holders >> node & 1 == 1),
                    Some((UNADOPTED, _)) => seen.index == 1,
                    Some((log, _)) => log != world.log_id && seen.holders.is_some(),
                };
                steps.extend(puts.then_some(Step::OwnPut { node, since: seen.index }));
                let is_judged = world.records[node].is_some_and(|(log, _)| log != UNADOPTED);
                steps.extend(is_judged.then_some(Step::Judge { node, index: seen.index }));
            }
            match world.marks[node] {
                Some(Mark { unconfirmed: 0 }) => steps.push(Step::Delete(node)),
                Some(mark) => steps.extend(each(mark.unconfirmed & copies).map(|by| Step::Confirm { node, by })),
                None => {}
            }
            let stays = |other: usize| other != node && world.marks[other].is_none_or(|mark| mark.unconfirmed != 0);
            if world.losses < self.scope.losses && world.records[node].is_some() && each(copies).any(stays) {
                steps.push(Step::Lose(node));
            }
        }
        if self.scope.loses_log && world.log_id == 1 && now.holders.is_some() {
            steps.push(Step::LoseLog);
        }
        steps
    }

    fn next(&mut self, mut world: World, step: Step) -> Option<World> {
        let bug = self.scope.bug;
        match step {
            Step::Append(entry) => {
                world.log = self.logs.append(world.log, entry)?;
                world.awaits_restore &= !matches!(entry, Entry::Restore(_));
            }
            Step::Put { node, since } => {
                world.put(node, since, bug);
                world.answered[usize::from(since)] |= 1 << node;
            }
            Step::OwnPut { node, since } => world.put(node, since, bug),
            Step::Judge { node, index } => {
                let seen = self.logs.get(world.log).prefixes[usize::from(index) - 1];
                world.marks[node] =
                    Some(Mark { unconfirmed: self.logs.judge(seen, world.log_id, node, world.records[node]?)? });
            }
            Step::Confirm { node, by } => {
                world.marks[by].take_if(|_| bug != Some(NodeBug::ConfirmationKeepsMark));
                world.marks[node].as_mut()?.unconfirmed &= !(1 << by);
            }
            Step::Delete(node) => (world.records[node], world.marks[node]) = (None, None),
            Step::Lose(node) => (world.records[node], world.losses) = (None, world.losses + 1),
            // All nodes restart, so the marks and the puts on their way are gone.
            Step::LoseLog => {
                let (log, records, losses) = (self.empty_log, world.records, world.losses);
                world = World { log, log_id: 2, records, losses, awaits_restore: true, ..World::default() };
            }
        }
        Some(world)
    }

    fn broken(&mut self, world: &World) -> Option<&'static str> {
        let (holders, copies) = (self.logs.get(world.log).holders, world.copies());
        if copies == 0 && (holders.is_some() || world.awaits_restore) {
            return Some(KEPT);
        }
        let is_undisturbed = world.losses == 0 && world.log_id == 1 && self.scope.first_ring.is_none();
        if is_undisturbed && holders.is_some_and(|holders| holders & !copies != 0) {
            return Some(HELD);
        }
        (!self.gets_tidy(*world)).then_some(TIDY)
    }

    /// Ends the push and the move, and lets each node repair and collect by the whole log.
    fn gets_tidy(&mut self, mut world: World) -> bool {
        let holders = self.logs.get(world.log).holders;
        if holders == Some(0) || world.log_id == 2 && holders.is_none() {
            return true;
        }
        // A move to the present holders ends the pending one.
        let log = self.logs.append(world.log, holders.map_or(Entry::Revoke, Entry::Move)).unwrap_or(world.log);
        let index = self.logs.get(log).index;
        each(world.copies() | holders.unwrap_or(0)).for_each(|node| world.put(node, index, None));
        let stays = |node: &usize| {
            world.records[*node].is_some_and(|it| self.logs.judge(log, world.log_id, *node, it).is_none())
        };
        each(7).filter(stays).eq(each(holders.unwrap_or(0)))
    }
}

/// Returns the number of states, and the first broken property with a shortest way to it.
fn search(scope: Scope) -> (usize, Option<(&'static str, Vec<Step>)>) {
    let mut logs = Logs::default();
    let mut model = Model { scope, empty_log: logs.begin(None, 0, scope.mutant), logs };
    let mut open = VecDeque::from(model.starts());
    let mut reached: HashMap<World, Option<(World, Step)>> = open.iter().map(|world| (*world, None)).collect();
    while let Some(world) = open.pop_front() {
        if let Some(property) = model.broken(&world) {
            let mut way = Vec::from_iter(std::iter::successors(reached[&world], |it| reached[&it.0]).map(|it| it.1));
            way.reverse();
            return (reached.len(), Some((property, way)));
        }
        for step in model.steps(&world) {
            if let Some(next) = model.next(world, step).filter(|next| !reached.contains_key(next)) {
                reached.insert(next, Some((world, step)));
                open.push_back(next);
            }
        }
    }
    (reached.len(), None)
}

#[test]
fn no_order_of_events_loses_a_chunk_or_leaves_garbage() {
    let mut scopes = vec![UNDO, MOVES, RIVAL_MOVES, MOVE_OF_A_COPY, LOST_LOG, SWITCH, SWITCH_OF_A_LEAVING_NODE];
    if super::is_full() {
        scopes.extend([
            Scope { moves: 3, losses: 3, deletions: 1, ..MOVES },
            Scope { moves: 3, losses: 1, ..RIVAL_MOVES },
            Scope { moves: 2, losses: 3, ..MOVE_OF_A_COPY },
            Scope { nodes: 3, copies: 2, losses: 1, ..LOST_LOG },
            Scope { copies: 2, moves: 2, losses: 2, first_ring: Some(0b111), ..SWITCH },
        ]);
    }
    for scope in scopes {
        let (states, found) = search(scope);
        println!("{scope:?}: {states} states");
        assert!(found.is_none(), "{found:#?}");
    }
}

/// Each condition of a deletion, removed.
pub fn rows() -> Vec<Row> {
    let planted = |mutant, scope| Scope { mutant: Some(mutant), ..scope };
    let with_bug = |bug, scope| Scope { bug: Some(bug), ..scope };
    let bugs = [
        (KEPT, planted(Mutant::JudgesOtherLog, LOST_LOG)),
        (HELD, planted(Mutant::JudgesEarly, PUSH)),
        (HELD, planted(Mutant::IgnoresOpenPush, PUSH)),
        (TIDY, planted(Mutant::IgnoresHolder, PUSH)),
        (HELD, planted(Mutant::IgnoresMove, MOVES)),
        (KEPT, planted(Mutant::SkipsConfirmations, MOVE_OF_A_COPY)),
        (KEPT, planted(Mutant::SkipsConfirmations, SWITCH)),
        (HELD, planted(Mutant::StoresEndedPush, PUSH)),
        (HELD, planted(Mutant::FinishesAnyMove, RIVAL_MOVES)),
        (KEPT, planted(Mutant::RestoresAgain, LOST_LOG)),
        (KEPT, with_bug(NodeBug::ConfirmationKeepsMark, MOVES)),
        (HELD, with_bug(NodeBug::PutKeepsMark, MOVES)),
        (HELD, with_bug(NodeBug::PutKeepsIndex, MOVES)),
    ];
    let row = |(property, scope): (&'static str, Scope)| {
        let mutant = scope.mutant.map_or_else(|| format!("{:?}", scope.bug.expect("a bug")), |it| format!("{it:?}"));
        let (states, found) = search(scope);
        let (broken, way) = found.unwrap_or_else(|| panic!("all properties hold with {mutant}"));
        assert_eq!(broken, property, "{mutant}: {way:?}");
        let needed = format!("{states} states, {} steps", way.len());
        Row { property, mutant, caught_by: "model of the ring".into(), needed }
    };
    bugs.map(row).into()
}

#[test]
fn the_removal_of_each_condition_is_found() {
    // `rows` panics at a bug that breaks no property, or another one than expected.
    assert_eq!(rows().len(), 13);
}
