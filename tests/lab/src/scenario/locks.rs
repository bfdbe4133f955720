//! Tests leases and locks under random faults. One user on each node takes a lock, writes with its token, and gives the
//! lock up. Users also write long after they have lost the lock, as a paused process would.

use super::stacks::{NAMES, chosen, millis};
use super::{Goal, PlantedBug, Scenario};
use nodewright::base::invariants;
use nodewright::base::time::Time;
use nodewright::component::{ComponentStack, Factory};
use nodewright::error::CallError;
use nodewright::protocol::replicated_log::{Config, Consistency, ReplicatedLog};
use nodewright::protocol::replicated_map::{
    AcquireLease, CHANNEL, Commit, CommitFenced, CommitLeased, HeldLease, List, MapState, Mutant, ReleaseLease,
    ReplicatedMap, Transaction, TxnOutcome,
};
use nodewright::sim::check::Violation;
use nodewright::sim::{CallTicket, EventCounts, FaultClass, NodeIndex, RunResult, Setup, World};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

/// The one scenario.
pub(super) fn scenarios() -> Vec<Box<dyn Scenario>> {
    vec![Box::new(LocksScenario)]
}

struct LocksScenario;

const GOALS: [Goal; 7] = [
    Goal { what: "locks taken", by: &[] },
    Goal { what: "locks not free", by: &[] },
    Goal { what: "fenced writes done", by: &[] },
    Goal { what: "fenced writes refused", by: &[] },
    Goal { what: "leased keys", by: &[] },
    Goal { what: "locks lost", by: &[FaultClass::Crash, FaultClass::Partition] },
    Goal { what: "dead holders", by: &[] },
];

const RISING: &str = "tokens rise";
const EXCLUSION: &str = "mutual exclusion";
const NOT_EARLY: &str = "no lease ends early";
const ENDS: &str = "leases of the dead end";

const fn bug(name: &'static str, property: &'static str, about: &'static str) -> PlantedBug {
    PlantedBug { name, property, about }
}

const MUTANTS: [(PlantedBug, Mutant); 6] = [
    (bug("fence-ignored", EXCLUSION, "every token is accepted"), Mutant::FenceIgnored),
    (bug("tokens-fall", RISING, "a later lease gets a lower number"), Mutant::TokensFall),
    (bug("renewal-unchecked", NOT_EARLY, "an expiry ends a lease that was renewed"), Mutant::RenewalUnchecked),
    (bug("valid-from-reply", NOT_EARLY, "the holder counts from the reply"), Mutant::ValidFromReply),
    (bug("never-expires", ENDS, "an expiry has no effect"), Mutant::NeverExpires),
    (bug("owners-stay", invariants::KEYS_HAVE_LEASES, "keys belong to a lease that has ended"), Mutant::OwnersStay),
];

const PLANTED: [PlantedBug; MUTANTS.len()] = super::bugs_of(&MUTANTS);

const LOCKS: [&str; 2] = ["one", "two"];
const LEASED: &str = "leased/";
const TTL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(3);
/// How often users act. It is shorter than the time in which a holder learns that its lease has ended.
const STEP: Duration = Duration::from_millis(20);

fn stack(bug: Option<Mutant>) -> ComponentStack {
    let config = move || {
        let small = Config { segment_bytes: 4096, snapshot_bytes: 2500, ..Config::default() };
        small.machine(CHANNEL, move || Box::new(MapState::default().planted(bug)))
    };
    let log = Factory::new(move || ReplicatedLog::new(config()));
    ComponentStack { factories: vec![log, Factory::new(move || ReplicatedMap::planted(bug))] }
}

impl Scenario for LocksScenario {
    fn name(&self) -> String {
        "locks".to_string()
    }

    fn about(&self) -> &'static str {
        "a lock has one holder, a former holder writes nothing, and the leases of dead nodes end"
    }

    fn goals(&self) -> &'static [Goal] {
        &GOALS
    }

    fn nodes(&self) -> RangeInclusive<usize> {
        1..=5
    }

    fn mutants(&self) -> &'static [PlantedBug] {
        &PLANTED
    }

    fn play(&self, setup: &Setup, planted: Option<&PlantedBug>) -> RunResult {
        let mut world = World::with_separate_randomness(setup.seed);
        for name in &NAMES[..setup.nodes] {
            world.add_node(name, stack(chosen(&MUTANTS, planted)));
        }
        let mut faults = setup.draw(&mut world.rng().fork(), setup.nodes);
        // A clock that jumps may end a lease early. Fenced writes must be safe even then.
        faults.jumps = faults.jumps.filter(|_| world.rng().bool());
        let mut users = LockUsers { has_true_clocks: faults.jumps.is_none(), ..LockUsers::default() };
        world.run_for(millis(4000));
        super::chaos::faulty_machine(&mut world, setup, setup.nodes);
        world.set_faults(faults);
        for _ in 0..setup.calls {
            users.act_for(&mut world, setup.chaos(millis(400)));
            if setup.faults.has(FaultClass::Partition) && world.rng().u32(0..20) == 0 {
                users.delay_last_reply(&mut world);
            }
        }
        let ended = users.finish(&mut world);
        let judged = users.tokens_rise().and(users.writes_exclude()).and(users.early.map_or(ended, Err));
        let mut outcome = RunResult::from((world, judged));
        outcome.counts.extend(users.counts);
        outcome
    }
}

/// A lock that a user has got.
struct Holding {
    node: NodeIndex,
    lock: &'static str,
    number: u64,
    asked: Time,
    answered: Time,
    /// `None` after the user has dropped it.
    lease: Option<HeldLease>,
}

impl Holding {
    fn is_valid(&self, world: &World) -> bool {
        self.lease.as_ref().is_some_and(|lease| lease.is_valid(world.clock(self.node)))
    }
}

#[derive(Default)]
struct LockUsers {
    waiting: BTreeMap<NodeIndex, (CallTicket<AcquireLease>, &'static str, Time)>,
    holdings: Vec<Holding>,
    /// The holding that each user believes to have.
    current: BTreeMap<NodeIndex, usize>,
    open_writes: Vec<(CallTicket<CommitFenced>, usize)>,
    /// The holding of each fenced write that was done, by its index in the log.
    writes: BTreeMap<u64, usize>,
    has_true_clocks: bool,
    early: Option<Violation>,
    counts: EventCounts,
}

impl LockUsers {
    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_insert(0) += 1;
    }

    fn act_for(&mut self, world: &mut World, time: Duration) {
        let end = world.now() + time;
        while world.now() < end {
            world.all().for_each(|node| self.act(world, node));
            world.run_for(STEP);
            self.collect(world);
        }
    }

    /// A holder gets the reply to its renewal late, and no further renewal gets through. It keeps its lock meanwhile.
    fn delay_last_reply(&mut self, world: &mut World) {
        let Some((&holder, _)) = self.current.iter().find(|(_, own)| self.holdings[**own].is_valid(world)) else {
            return;
        };
        let others = Vec::from_iter(world.all().filter(|node| *node != holder));
        for (is_deaf, time) in [(true, millis(world.rng().u64(300..700))), (false, 2 * TTL)] {
            let ways = others.iter().map(|other| if is_deaf { (*other, holder) } else { (holder, *other) });
            ways.clone().for_each(|(from, to)| world.block(from, to));
            super::chaos::run_sliced(world, time, STEP, |world| {
                others.iter().for_each(|node| self.act(world, *node));
                self.collect(world);
            });
            ways.for_each(|(from, to)| world.unblock(from, to));
        }
    }

    fn act(&mut self, world: &mut World, node: NodeIndex) {
        let choice = world.rng().u32(0..100);
        let Some(&own) = self.current.get(&node) else {
            if choice < 20 && !self.waiting.contains_key(&node) {
                let lock = LOCKS[usize::from(world.rng().u32(0..4) == 0)];
                let call = if choice < 5 { AcquireLease::try_lock(lock, TTL) } else { AcquireLease::lock(lock, TTL) };
                self.waiting.insert(node, (world.call_later(node, call, TIMEOUT), lock, world.now()));
            }
            return;
        };
        let Some(lease) = self.holdings[own].lease.clone() else { return };
        let is_valid = self.holdings[own].is_valid(world);
        match choice {
            0 if is_valid => {
                self.holdings[own].lease = None;
                self.current.remove(&node);
            }
            1 if is_valid => {
                let _ = world.call_later(node, ReleaseLease::new(&lease), TIMEOUT);
                self.current.remove(&node);
            }
            0..10 if !is_valid => {
                self.count("locks lost");
                self.current.remove(&node);
            }
            10..13 => {
                self.count("leased keys");
                let put = Transaction::default().put(format!("{LEASED}{}", choice + own as u32 % 3), "here");
                let _ = world.call_later(node, CommitLeased::new(put, &lease), TIMEOUT);
            }
            13..16 => {
                let former = world.rng().usize(own.saturating_sub(3)..=own);
                self.write(world, node, former);
            }
            16..28 => self.write(world, node, own),
            _ => {}
        }
    }

    fn write(&mut self, world: &mut World, node: NodeIndex, holding: usize) {
        let Holding { lease: Some(lease), lock, .. } = &self.holdings[holding] else { return };
        let commit = Commit { transaction: Transaction::default().put(*lock, holding.to_string()), key: None };
        self.open_writes.push((world.call_later(node, commit.fenced(&lease.token()), TIMEOUT), holding));
    }

    fn collect(&mut self, world: &mut World) {
        for (node, (ticket, lock, asked)) in std::mem::take(&mut self.waiting) {
            match world.outcome(&ticket) {
                None => _ = self.waiting.insert(node, (ticket, lock, asked)),
                Some(Ok(Some(lease))) => {
                    self.count("locks taken");
                    self.current.insert(node, self.holdings.len());
                    let (number, answered) = (lease.token().number(), world.now());
                    self.holdings.push(Holding { node, lock, number, asked, answered, lease: Some(lease) });
                }
                Some(Ok(None)) => self.count("locks not free"),
                Some(Err(_)) => {}
            }
        }
        for (ticket, holding) in std::mem::take(&mut self.open_writes) {
            match world.outcome(&ticket) {
                None => self.open_writes.push((ticket, holding)),
                Some(Ok(TxnOutcome::Done { version })) => {
                    self.count("fenced writes done");
                    self.writes.insert(version, holding);
                }
                Some(Err(CallError::Refused(why))) if why.contains("lock") => {
                    self.count("fenced writes refused");
                    self.has_ended(world, holding, "a write with its token was refused");
                }
                Some(_) => {}
            }
        }
        for own in self.current.values().copied().collect::<Vec<_>>() {
            let Holding { lock, number, .. } = self.holdings[own];
            if self.holdings.iter().any(|other| other.lock == lock && other.number > number) {
                self.has_ended(world, own, "a later holder has the lock");
            }
        }
    }

    /// Checks that the holder of a lease which has surely ended knows it.
    fn has_ended(&mut self, world: &World, holding: usize, proof: &str) {
        let holding = &self.holdings[holding];
        if self.has_true_clocks && holding.is_valid(world) {
            let (number, now) = (holding.number, world.now());
            let detail = format!("at {now:?}, lease {number} counts as valid, but {proof}");
            self.early.get_or_insert(Violation::new(NOT_EARLY, detail));
        }
    }

    /// Ends the faults, lets a holder die, and checks that all locks become free and all leased keys end.
    fn finish(&mut self, world: &mut World) -> Result<(), Violation> {
        let fails = |detail: String| Violation::new(ENDS, format!("after all faults stopped, {detail}"));
        world.heal();
        for _ in 0..20 {
            world.all().for_each(|node| world.restart(node, true));
            world.run_for(millis(500));
            self.collect(world);
            self.current.clear();
            self.holdings.iter_mut().for_each(|holding| holding.lease = None);
        }
        let (first, last, patience) = (NodeIndex(0), NodeIndex(world.len() - 1), Duration::from_secs(30));
        let take = |world: &mut World, node, lock| match world.call(node, AcquireLease::lock(lock, TTL), patience) {
            Ok(Some(lease)) => Ok(lease),
            other => Err(fails(format!("the lock '{lock}' is not free: {other:?}"))),
        };
        let dead = take(world, last, LOCKS[0])?;
        let put = Transaction::default().put(format!("{LEASED}dead"), "here");
        if let Ok(TxnOutcome::Done { .. }) = world.call(last, CommitLeased::new(put, &dead), patience) {
            self.count("dead holders");
        }
        world.crash(last);
        world.restart(last, true);
        LOCKS.into_iter().try_for_each(|lock| take(world, first, lock).map(drop))?;
        let list = List { prefix: LEASED.into(), after: None, limit: 10, level: Consistency::Linearizable };
        match world.call(first, list, patience) {
            Ok(page) if page.value.entries.is_empty() => Ok(()),
            other => Err(fails(format!("the leased keys are {other:?}"))),
        }
    }

    /// A user who asks after another user has got the lock gets a higher number.
    fn tokens_rise(&self) -> Result<(), Violation> {
        for later in &self.holdings {
            let mut before = self.holdings.iter().filter(|it| it.lock == later.lock && it.answered <= later.asked);
            if let Some(earlier) = before.find(|it| it.number >= later.number) {
                return Err(Violation::new(RISING, format!("token {} follows {}", later.number, earlier.number)));
            }
        }
        Ok(())
    }

    /// In the order of the log, no holder writes after a later holder of the same lock.
    fn writes_exclude(&self) -> Result<(), Violation> {
        let mut last_writers = BTreeMap::new();
        for (index, holding) in &self.writes {
            let Holding { lock, number, .. } = self.holdings[*holding];
            if let Some(later) = last_writers.insert(lock, number).filter(|later| *later > number) {
                return Err(Violation::new(EXCLUSION, format!("entry {index} has token {number}, after {later}")));
            }
        }
        Ok(())
    }
}
