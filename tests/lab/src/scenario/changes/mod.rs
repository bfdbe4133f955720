//! Change as a fault, for every scenario with a replicated log.
//!
//! Each start of a replica draws other settings, and an operator changes limits. A world can also begin at an old cluster
//! level. The operator then restarts all nodes with today's program, and the level must rise by itself.

mod ledger;
pub mod older_copies;

use super::stacks::millis;
use ledger::{Ledger, LocalLimits};
use nodewright::component::Factory;
use nodewright::protocol::replicated_log::{Config, LEVEL_MAX, LevelRequest, ReplicatedLog};
use nodewright::sim::check::Violation;
use nodewright::sim::{EventCounts, FaultClass, NodeIndex, Setup, World};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The changes of one world.
#[derive(Clone)]
pub struct Changes {
    /// A world runs on one thread. The lock only lets the factories of its nodes share the state.
    operator: Arc<Mutex<Operator>>,
    ledger: Ledger,
}

struct Operator {
    rng: fastrand::Rng,
    /// The highest level of the program with which nodes start.
    level_max: u8,
    began_old: bool,
    /// The number of nodes with a log.
    nodes: usize,
    counts: EventCounts,
}

fn locked<T>(state: &Mutex<T>) -> MutexGuard<'_, T> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Changes {
    /// Draws the changes of the world with this seed.
    pub fn new(seed: u64) -> Self {
        let (rng, counts) = (fastrand::Rng::with_seed(!seed), EventCounts::new());
        let operator = Operator { rng, level_max: LEVEL_MAX, began_old: false, nodes: 0, counts };
        Changes { operator: Arc::new(Mutex::new(operator)), ledger: Ledger::default() }
    }

    /// Lets the world begin with a program that knows no level above this one.
    #[must_use]
    pub fn beginning_at(self, level: u8) -> Self {
        locked(&self.operator).level_max = level;
        self
    }

    /// Lets a third of the worlds with crashes begin at level 1 or 2.
    #[must_use]
    pub fn sometimes_old(self, setup: &Setup) -> Self {
        let mut operator = locked(&self.operator);
        if setup.faults.has(FaultClass::Crash) && operator.rng.u32(..3) == 0 {
            (operator.level_max, operator.began_old) = (operator.rng.u8(1..=2), true);
        }
        drop(operator);
        self
    }

    /// Returns the log of the next node. The nodes with a log must be the first nodes of the world.
    pub fn log(&self, config: Config) -> Factory {
        let changes = self.clone();
        locked(&self.operator).nodes += 1;
        Factory::new(move || ReplicatedLog::new(changes.draw(config.clone())))
    }

    fn draw(&self, mut config: Config) -> Config {
        let operator = &mut *locked(&self.operator);
        // The founders' limits become those of the group.
        let is_founded = !self.ledger.is_empty();
        config.level_max = operator.level_max;
        config.snapshot_bytes = config.snapshot_bytes * operator.rng.u64(2..=6) / 4;
        config.segment_bytes = config.segment_bytes * operator.rng.u64(2..=6) / 4;
        config.scrub_every = millis(3000);
        let local = match operator.rng.u32(..4) {
            0 if is_founded => LocalLimits::AllAt(operator.rng.u64(1..2000)),
            1 | 2 if is_founded => LocalLimits::Doubled,
            _ => LocalLimits::Same,
        };
        // A tiny setting of all voters would become the limit, and leave the scenario no room for its writes.
        config.keeps_limits = matches!(local, LocalLimits::AllAt(_));
        if local != LocalLimits::Same {
            operator.counts.insert("starts with other limits", 1);
        }
        self.ledger.watch(&mut config.machines, local);
        config
    }

    /// Sometimes lets the operator act: replace the old program, ask for the highest level, or change a limit.
    pub fn strike(&self, world: &mut World) {
        let (mut rng, nodes) = {
            let mut operator = locked(&self.operator);
            (operator.rng.fork(), operator.nodes)
        };
        if rng.u32(..6) == 0 && !self.ledger.is_empty() {
            self.replace_old_program(world);
        }
        if rng.bool() {
            return;
        }
        let request = match rng.choice(self.ledger.limits()).filter(|_| rng.u32(..3) == 0) {
            Some((name, value)) => LevelRequest::SetLimit(name.into(), value + rng.u64(..=value)),
            None => LevelRequest::Raise { accept_limits: false },
        };
        world.call_later(NodeIndex(rng.usize(..nodes)), request, millis(3000));
    }

    /// Stops all nodes and starts them with today's program, if they still run the old one.
    pub fn replace_old_program(&self, world: &mut World) {
        // A restart draws its settings, so the lock must be free by then.
        let level_max = std::mem::replace(&mut locked(&self.operator).level_max, LEVEL_MAX);
        if level_max < LEVEL_MAX {
            let running: Vec<NodeIndex> = world.all().filter(|node| world.is_up(*node)).collect();
            running.iter().for_each(|node| world.crash(*node));
            running.iter().for_each(|node| world.restart(*node, true));
        }
    }

    /// Checks the property "equal replays" for each state machine, and counts the changes that have happened.
    pub fn judge(&self, world: &mut World, counts: &mut EventCounts) -> Result<(), Violation> {
        counts.extend(locked(&self.operator).counts.clone());
        let level = world.call(NodeIndex(0), LevelRequest::Read, millis(100)).ok().and_then(|status| status.level);
        if locked(&self.operator).began_old && level == Some(LEVEL_MAX) {
            counts.insert("levels raised", 1);
        }
        self.ledger.judge()
    }
}
