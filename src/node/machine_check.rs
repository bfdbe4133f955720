//! Checks a user's state machine in simulated clusters.
//!
//! | file | content |
//! |---|---|
//! | `model` | the machine without a cluster: determinism, snapshots, migrations, and the expected results |
//! | `history` | the clients that call the cluster, and the check of what they have seen |

mod history;
mod model;

use super::builder::Node;
use crate::protocol::own_machines::{MachineStopped, StateMachine};
use crate::sim::check::Violation;
use crate::sim::{EventCounts, NodeIndex, RunResult, Setup, World, seeds};
use history::Clients;
use model::{Model, Recording};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Number of commands that are drawn for each of the `calls` of the [`Setup`].
const COMMANDS_PER_CALL: usize = 4;
/// The log takes a snapshot after so many bytes, so that each world restores and transfers snapshots.
const SNAPSHOT_BYTES: u64 = 2000;
/// Time for the nodes to bootstrap their cluster, before the faults begin.
const BOOTSTRAP_TIME: Duration = Duration::from_secs(4);
/// The longest pause between two commands.
const PAUSE_MAX: Duration = Duration::from_millis(300);
/// After the faults, the clients must finish within so many seconds.
const SETTLING_SECONDS: u32 = 120;

/// Prepares a check of the machine that `initial` returns, under random faults of the [simulator](crate::sim).
///
/// `command` draws a random command. Let it choose among few names and small numbers, so that commands often touch the
/// same data.
///
/// ```
/// use nodewright::machine::{self, Applied, StateMachine};
///
/// #[derive(Default, serde::Serialize, serde::Deserialize)]
/// struct Stock(u32);
///
/// impl StateMachine for Stock {
///     const NAME: &'static str = "stock";
///     type Command = i32;
///     type Output = Option<u32>;
///
///     fn apply(&mut self, _: Applied, change: i32) -> Option<u32> {
///         self.0 = self.0.checked_add_signed(change).filter(|items| *items <= 20)?;
///         Some(self.0)
///     }
/// }
///
/// machine::check(Stock::default, |rng| rng.i32(-5..=5))
///     .invariant("the shelf holds 20 items", |stock| stock.0 <= 20)
///     .run(0..5);
/// ```
///
/// Each seed is a world with three nodes and 80 commands. Clients propose and read at the same time, on all nodes, and
/// repeat most commands with their idempotency key. Meanwhile frames are lost, the network splits, disks fail, and
/// nodes pause, crash and restore snapshots. A failure names one of these properties:
///
/// | property | meaning |
/// |---|---|
/// | `determinism` | the same commands give the same outputs and states twice |
/// | `snapshots` | a machine that is restored after each command behaves like one that never is |
/// | `encoding` | commands, outputs and states can be encoded and decoded |
/// | `migration` | see [`MachineCheck::migrated_from`] |
/// | `no stop` | no node reports [`MachineStopped`], and `apply` never panics |
/// | `exactly once` | an acknowledged command is applied once, a refused one never, any other at most once |
/// | `linearizability` | outputs and reads equal those of a single machine, in an order that respects real time |
/// | `equal replicas` | in the end, each node has the state of that single machine |
/// | `termination` | all calls end once the faults have stopped |
///
/// The log gives the order of the commands, so the check needs no search, and leaves no world
/// [undecided](Violation::is_undecided).
///
/// The check sees only what the drawn commands reach. It compares values by their serde form. It notices a system
/// clock in `apply` only if the reading changes while the check runs, so it can miss a clock that is rounded to days.
pub fn check<M: StateMachine>(
    initial: impl Fn() -> M + Send + Sync + 'static,
    command: impl Fn(&mut fastrand::Rng) -> M::Command + Send + Sync + 'static,
) -> MachineCheck<M> {
    MachineCheck {
        initial: Arc::new(initial),
        command: Box::new(command),
        invariants: Vec::new(),
        migrations: Vec::new(),
        has_faulty_machine: false,
        #[cfg(feature = "lab")]
        log_mutant: None,
    }
}

type Draw<C> = Box<dyn Fn(&mut fastrand::Rng) -> C + Send + Sync>;

/// A check of a state machine: see [`check`].
#[must_use = "nothing is checked before `run`"]
#[non_exhaustive]
pub struct MachineCheck<M: StateMachine> {
    initial: Arc<dyn Fn() -> M + Send + Sync>,
    command: Draw<M::Command>,
    invariants: Vec<model::Invariant<M>>,
    migrations: Vec<model::MigrationCheck>,
    has_faulty_machine: bool,
    #[cfg(feature = "lab")]
    log_mutant: Option<crate::protocol::replicated_log::Mutant>,
}

impl<M: StateMachine> MachineCheck<M> {
    /// Adds a property of your own, which must hold in the first state and after each command.
    pub fn invariant(mut self, name: &'static str, holds: impl Fn(&M) -> bool + Send + Sync + 'static) -> Self {
        self.invariants.push((name, Box::new(holds)));
        self
    }

    /// Checks a [migration](crate::machine::Versions) from the earlier machine whose first state `initial` returns: each
    /// command that both machines know must give the same output and state before and after `migrate`.
    pub fn migrated_from<Old: StateMachine>(
        mut self,
        initial: impl Fn() -> Old + Send + Sync + 'static,
        migrate: impl Fn(Old) -> M + Send + Sync + 'static,
    ) -> Self {
        self.migrations.push(Box::new(move |commands| model::commutes(initial(), &migrate, commands)));
        self
    }

    /// Gives one node a [faulty machine](World::set_faulty_machine), in each world of at least three nodes.
    pub fn faulty_machine(self) -> Self {
        MachineCheck { has_faulty_machine: true, ..self }
    }

    /// Plants a bug into the log.
    #[cfg(feature = "lab")]
    pub fn log_mutant(self, log_mutant: Option<crate::protocol::replicated_log::Mutant>) -> Self {
        MachineCheck { log_mutant, ..self }
    }

    /// Runs one world for each seed, on all cores. Returns how often each fault and each kind of answer occurred.
    ///
    /// The environment variables of [`seeds`] apply.
    ///
    /// # Panics
    /// When a property is violated. The message has the seed, the cause, and the command that repeats the run.
    #[track_caller]
    pub fn run(&self, range: Range<u64>) -> EventCounts {
        // The test harness names each thread after its test.
        let thread = std::thread::current();
        let batch = match thread.name().filter(|name| *name != "main") {
            Some(test) => seeds(test, range),
            None => seeds("", range).replayed_by("(the same command)"),
        };
        match batch.run(|seed| self.run_one(&Setup { seed, nodes: 3, ..Setup::default() })) {
            Ok(counts) => counts,
            Err(failure) => panic!("the state machine '{}' fails its check: {failure}", M::NAME),
        }
    }

    /// Runs one world, with four commands for each of the setup's calls. Pass this function to
    /// [`Seeds::explore`](crate::sim::Seeds::explore) for other cluster sizes, or to shrink a failure.
    pub fn run_one(&self, setup: &Setup) -> RunResult {
        let mut world = World::new(setup.seed);
        let clients = Clients::default();
        let result = self.examine(&mut world, &clients, setup);
        let mut outcome = RunResult::from((world, result));
        outcome.counts.extend(clients.counts());
        outcome
    }

    fn examine(&self, world: &mut World, clients: &Clients, setup: &Setup) -> Result<(), Violation> {
        let mut rng = world.rng().fork();
        let drawn = (0..COMMANDS_PER_CALL * setup.calls).map(|_| (self.command)(&mut rng));
        let model = Model::new(&*self.initial, &self.invariants, drawn)?;
        // A dry run on a single machine names a cause more precisely than the cluster can. It is repeated after the
        // cluster has run, so that a machine that reads the system clock gives another result.
        let dry_run = model.dry_run()?;
        self.migrations.iter().try_for_each(|check| check(model.commands()))?;
        let settled = self.drive(world, clients, &model, setup);
        model.repeat(&dry_run)?;
        none_stopped(world)?;
        settled?;
        history::check_history(&model, &clients.operations())
    }

    fn drive(&self, world: &mut World, clients: &Clients, model: &Model<M>, setup: &Setup) -> Result<(), Violation> {
        for number in 0..setup.nodes.max(1) {
            let mut node = self.node(number, setup.nodes);
            let stack = node.stack().map_err(|report| Violation::new("a valid node", report.to_string()))?;
            world.add_node(node.name(), stack);
        }
        let mut rng = world.rng().fork();
        let faults = setup.draw(&mut rng, setup.nodes);
        world.run_for(BOOTSTRAP_TIME);
        if self.has_faulty_machine && setup.nodes >= 3 {
            world.set_faulty_machine(NodeIndex(rng.usize(..setup.nodes)));
        }
        world.set_faults(faults);
        for (number, command) in (0..).zip(model.commands()) {
            clients.propose::<M>(world, number, command.clone());
            if rng.bool() {
                let node = NodeIndex(rng.usize(..world.len()));
                clients.read::<M>(world, node);
            }
            let pause = setup.chaos(PAUSE_MAX).mul_f64(rng.f64().powi(2));
            world.run_for(pause);
        }
        world.heal();
        settle(world, clients)?;
        world.all().for_each(|node| clients.read_finally::<M>(world, node));
        settle(world, clients)
    }

    fn node(&self, number: usize, nodes: usize) -> Node {
        let (mut node, initial) = (Node::new(format!("n{number}"), 0, nodes.max(1)), self.initial.clone());
        node.has_replicated_log("data").has_state_machine(move || Recording::new(initial()));
        node.snapshot_bytes(SNAPSHOT_BYTES);
        #[cfg(feature = "lab")]
        node.log_mutant(self.log_mutant);
        node
    }
}

/// Runs the world until all clients have finished.
fn settle(world: &mut World, clients: &Clients) -> Result<(), Violation> {
    for _ in 0..SETTLING_SECONDS {
        // A node gives up after too many disk errors, and then waits for its operator.
        world.all().for_each(|node| world.restart(node, true));
        world.run_for(Duration::from_secs(1));
        none_stopped(world)?;
        if clients.unfinished().is_none() {
            return Ok(());
        }
    }
    let last = clients.unfinished().unwrap_or_default();
    Err(Violation::new(
        "termination",
        format!("{SETTLING_SECONDS} s after the last fault, a client still gets: {last}"),
    ))
}

fn none_stopped(world: &World) -> Result<(), Violation> {
    for node in world.all() {
        if let Some((_, _, MachineStopped { index, why, .. })) = world.events(node).next() {
            return Err(Violation::new(
                "no stop",
                format!("on n{}, the machine stops at index {index}: {why}", node.0),
            ));
        }
    }
    Ok(())
}

impl<M: StateMachine> std::fmt::Debug for MachineCheck<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "MachineCheck({})", M::NAME)
    }
}
