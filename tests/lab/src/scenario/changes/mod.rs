//! Change as a fault, for every scenario with a replicated log.
//!
//! Each start of a replica draws other settings. In half of the worlds, it also draws the level that its program
//! knows, until an operator upgrades the nodes and raises the level. The operator also changes limits.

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
    /// Whether a start may use the older program.
    mixes_levels: bool,
    began_mixed: bool,
    /// The highest level that the older program knows.
    old_level: u8,
    /// The highest level of the program that each replica runs.
    levels: Vec<u8>,
    counts: EventCounts,
}

fn locked<T>(state: &Mutex<T>) -> MutexGuard<'_, T> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Changes {
    /// Draws the changes of the world with this seed.
    pub fn new(seed: u64) -> Self {
        let mut rng = fastrand::Rng::with_seed(!seed);
        let began_mixed = rng.bool();
        let (old_level, counts) = (rng.clone().u8(1..LEVEL_MAX), EventCounts::new());
        let operator = Operator { mixes_levels: began_mixed, began_mixed, old_level, rng, levels: Vec::new(), counts };
        Changes { operator: Arc::new(Mutex::new(operator)), ledger: Ledger::default() }
    }

    /// Returns the log of the next node. The nodes with a log must be the first nodes of the world.
    pub fn log(&self, config: Config) -> Factory {
        let (changes, node) = (self.clone(), locked(&self.operator).levels.len());
        locked(&self.operator).levels.push(1);
        Factory::new(move || ReplicatedLog::new(changes.draw(node, config.clone())))
    }

    fn draw(&self, node: usize, mut config: Config) -> Config {
        let operator = &mut *locked(&self.operator);
        // The founders' limits become those of the group, and one older founder keeps its level down.
        let is_founded = !self.ledger.is_empty();
        let is_old = operator.mixes_levels && (node == 0 && !is_founded || operator.rng.bool());
        config.level_max = if is_old { operator.old_level } else { LEVEL_MAX };
        operator.levels[node] = config.level_max;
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

    /// Sometimes lets the operator act: restart a node with the new program, raise the level, or change a limit.
    pub fn strike(&self, world: &mut World, setup: &Setup) {
        let mut operator = locked(&self.operator);
        operator.mixes_levels &= operator.rng.u32(..6) > 0 || self.ledger.is_empty();
        if operator.mixes_levels || operator.rng.bool() {
            return;
        }
        let (mut rng, levels) = (operator.rng.fork(), operator.levels.clone());
        // A restart draws its settings, and needs the lock.
        drop(operator);
        if let Some(old) = levels.iter().position(|level| *level < LEVEL_MAX) {
            restart(NodeIndex(old), world, setup);
        }
        let request = match rng.choice(self.ledger.limits()).filter(|_| rng.u32(..3) == 0) {
            Some((name, value)) => LevelRequest::SetLimit(name.into(), value + rng.u64(..=value)),
            None => LevelRequest::Raise { accept_limits: false },
        };
        world.call_later(NodeIndex(rng.usize(..levels.len())), request, millis(3000));
    }

    /// Restarts the nodes that an upgrade has left behind. The level can rise while a node waits to join with the older
    /// program, and that node rightly stays outside until its restart.
    pub fn finish_upgrade(&self, world: &mut World, setup: &Setup) {
        let operator = locked(&self.operator);
        let levels = if operator.mixes_levels { Vec::new() } else { operator.levels.clone() };
        drop(operator);
        for (node, _) in levels.into_iter().enumerate().filter(|(_, level)| *level < LEVEL_MAX) {
            restart(NodeIndex(node), world, setup);
        }
    }

    /// Gives all nodes the new program at once. Files pause while any node runs the older one.
    pub fn upgrade_all(&self, world: &mut World) {
        locked(&self.operator).mixes_levels = false;
        let levels = locked(&self.operator).levels.clone();
        for node in (0..levels.len()).filter(|node| levels[*node] < LEVEL_MAX).map(NodeIndex) {
            if world.is_up(node) {
                world.crash(node);
                world.restart(node, true);
            }
        }
        world.run_for(millis(4000));
    }

    /// Checks the property "equal replays" for each state machine, and counts the changes that have happened.
    pub fn judge(&self, world: &mut World, counts: &mut EventCounts) -> Result<(), Violation> {
        counts.extend(locked(&self.operator).counts.clone());
        let level = world.call(NodeIndex(0), LevelRequest::Read, millis(100)).ok().and_then(|status| status.level);
        if locked(&self.operator).began_mixed {
            counts.insert(if level == Some(LEVEL_MAX) { "levels raised" } else { "levels mixed" }, 1);
        }
        self.ledger.judge()
    }
}

/// Restarts a running node, if the world may have crashes.
fn restart(node: NodeIndex, world: &mut World, setup: &Setup) {
    if world.is_up(node) && setup.faults.has(FaultClass::Crash) {
        world.crash(node);
        world.restart(node, true);
    }
}
