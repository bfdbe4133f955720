//! Records the history of clients that call the cluster, and checks that it is linearizable.
//!
//! Each read returns the list of commands (*steps*) that its replica has applied. The longest such list is the order of
//! the commands, and gives each operation a place in that order. The history is linearizable if each result is the
//! model's result at that place, and the places respect real time.

use super::model::{Model, Recording, Replay, Step, Value};
use crate::base::encoding::from_described;
use crate::base::error::{CallError, Effect};
use crate::protocol::own_machines::{Applied, StateMachine};
use crate::protocol::replicated_log::Consistency;
use crate::sim::check::Violation;
use crate::sim::{EventCounts, NodeIndex, World};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(2);

const RETRY_AFTER: Duration = Duration::from_millis(200);

/// One operation with all its attempts. `began` and `ended` come from a counter that orders all such events.
#[derive(Clone)]
pub(super) struct Operation {
    began: u64,
    ended: u64,
    result: Observed,
}

#[derive(Clone)]
enum Observed {
    Acknowledged { command: u32, at: Applied, output: Value },
    Failed { command: u32, error: CallError },
    Read { node: NodeIndex, is_final: bool, steps: Vec<Step>, state: Value },
}

#[derive(Default)]
struct History {
    moment: u64,
    unfinished: usize,
    last_error: Option<CallError>,
    operations: Vec<Operation>,
    counts: EventCounts,
}

#[derive(Clone, Default)]
pub(super) struct Clients(Arc<Mutex<History>>);

impl Clients {
    /// Proposes a command. Two commands in three get an idempotency key, and are retried on random nodes until they are
    /// acknowledged. The others are sent once without a key, because a key would hide a bug in which the log applies a
    /// proposal twice.
    pub(super) fn propose<M: StateMachine>(&self, world: &mut World, number: u32, encoded: Bytes) {
        let (this, began, mut rng) = (self.clone(), self.begin(), world.rng().fork());
        let nodes: Vec<_> = world.all().map(|node| world.handle(node)).collect();
        let key = (rng.u32(..3) > 0).then_some(number.into());
        world.spawn(async move {
            let result = loop {
                let node = &nodes[rng.usize(..nodes.len())];
                let command = match from_described::<M::Command>(&encoded) {
                    Ok(command) => (number, command),
                    Err(why) => break Observed::Failed { command: number, error: CallError::Refused(why) },
                };
                match node.machine::<Recording<M>>().commit_async(key, command, TIMEOUT).await {
                    Ok(done) => {
                        this.count("commands acknowledged");
                        break Observed::Acknowledged { command: number, at: done.at, output: Value::of(&done.output) };
                    }
                    Err(error) => {
                        this.failed(&error);
                        if key.is_none() {
                            break Observed::Failed { command: number, error };
                        }
                    }
                }
                this.count("commands repeated");
                node.sleep(RETRY_AFTER).await;
            };
            this.end(began, Some(result));
        });
    }

    /// Tries once to read the state.
    pub(super) fn read<M: StateMachine>(&self, world: &mut World, node: NodeIndex) {
        self.start_read::<M>(world, node, false);
    }

    /// Reads the state, with as many attempts as that takes.
    pub(super) fn read_finally<M: StateMachine>(&self, world: &mut World, node: NodeIndex) {
        self.start_read::<M>(world, node, true);
    }

    fn start_read<M: StateMachine>(&self, world: &mut World, node: NodeIndex, is_final: bool) {
        let (this, began, handle) = (self.clone(), self.begin(), world.handle(node));
        let look = |it: &Recording<M>| (it.steps().to_vec(), Value::of(it.machine()));
        world.spawn(async move {
            let result = loop {
                match handle.machine().read_async(Consistency::Linearizable, look, TIMEOUT).await {
                    Ok((steps, state)) => {
                        this.count("reads");
                        break Some(Observed::Read { node, is_final, steps, state });
                    }
                    Err(error) if is_final => this.history().last_error = Some(error),
                    Err(_) => break None,
                }
                handle.sleep(RETRY_AFTER).await;
            };
            this.end(began, result);
        });
    }

    /// If operations are unfinished, returns the last error of any operation.
    pub(super) fn unfinished(&self) -> Option<String> {
        let history = self.history();
        (history.unfinished > 0).then(|| history.last_error.as_ref().map_or("no answer".into(), CallError::to_string))
    }

    pub(super) fn operations(&self) -> Vec<Operation> {
        self.history().operations.clone()
    }

    pub(super) fn counts(&self) -> EventCounts {
        self.history().counts.clone()
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn count(&self, what: &'static str) {
        *self.history().counts.entry(what).or_default() += 1;
    }

    fn failed(&self, error: &CallError) {
        self.count(if error.effect() == Effect::NotDone { "commands not done" } else { "unknown outcomes" });
        self.history().last_error = Some(error.clone());
    }

    fn begin(&self) -> u64 {
        let mut history = self.history();
        history.unfinished += 1;
        history.moment += 1;
        history.moment
    }

    fn end(&self, began: u64, result: Option<Observed>) {
        let mut history = self.history();
        history.unfinished -= 1;
        history.moment += 1;
        let ended = history.moment;
        history.operations.extend(result.map(|result| Operation { began, ended, result }));
    }
}

const ONCE: &str = "exactly once";

const LINEARIZABLE: &str = "linearizability";

/// An operation in the order. Step `n` has the place `2n + 1`, and a read that saw `n` steps has the place `2n`.
struct Placed<'a> {
    place: usize,
    operation: &'a Operation,
}

pub(super) fn check_history<M: StateMachine>(model: &Model<'_, M>, operations: &[Operation]) -> Result<(), Violation> {
    let seen = operations.iter().filter_map(|operation| match &operation.result {
        Observed::Read { steps, .. } => Some(steps.as_slice()),
        Observed::Acknowledged { .. } | Observed::Failed { .. } => None,
    });
    let order = seen.max_by_key(|steps| steps.len()).unwrap_or_default();
    let mut positions = BTreeMap::new();
    for (position, step) in order.iter().enumerate() {
        if let Some(first) = positions.insert(step.command, position) {
            let (name, indexes) = (model.describe(step.command), [order[first].at().index, step.at().index]);
            return Err(Violation::new(ONCE, format!("{name} is applied twice, at the indexes {indexes:?}")));
        }
    }
    let checker = Checker { model, order, positions, replay: model.replay(order)? };
    let mut placed = Vec::new();
    for operation in operations {
        placed.extend(checker.place(&operation.result)?.map(|place| Placed { place, operation }));
    }
    checker.respects_real_time(&placed)
}

struct Checker<'a, M> {
    model: &'a Model<'a, M>,
    order: &'a [Step],
    /// The position of each command in `order`.
    positions: BTreeMap<u32, usize>,
    replay: Replay,
}

impl<M: StateMachine> Checker<'_, M> {
    /// Checks a result, and returns its place. A command that had no effect has no place.
    fn place(&self, result: &Observed) -> Result<Option<usize>, Violation> {
        let violated = |property, what: String| Err(Violation::new(property, format!("{} {what}", self.name(result))));
        match result {
            Observed::Acknowledged { command, at, output } => match self.positions.get(command).copied() {
                None => violated(ONCE, format!("is acknowledged at index {}, but lost", at.index)),
                Some(n) if self.order[n].at() != *at => {
                    violated(ONCE, format!("is acknowledged as {at:?}, but took effect as {:?}", self.order[n].at()))
                }
                Some(n) if self.replay.outputs[n] != *output => violated(
                    LINEARIZABLE,
                    format!("returns {output}; a single machine returns {}", self.replay.outputs[n]),
                ),
                Some(n) => Ok(Some(2 * n + 1)),
            },
            Observed::Failed { command, error } => match self.positions.get(command) {
                Some(_) if error.effect() == Effect::NotDone => violated(ONCE, format!("is applied despite: {error}")),
                position => Ok(position.map(|n| 2 * n + 1)),
            },
            Observed::Read { is_final, steps, state, .. } => {
                let (property, expected) =
                    (if *is_final { "equal replicas" } else { LINEARIZABLE }, &self.replay.states[steps.len()]);
                if !self.order.starts_with(steps) {
                    return violated(property, "sees other commands than a read elsewhere".into());
                }
                if state != expected {
                    return violated(property, format!("sees {state}; a single machine has {expected}"));
                }
                Ok(Some(2 * steps.len()))
            }
        }
    }

    fn respects_real_time(&self, placed: &[Placed<'_>]) -> Result<(), Violation> {
        // A command with an unknown outcome may take effect long after its error.
        for first in placed.iter().filter(|it| !matches!(it.operation.result, Observed::Failed { .. })) {
            if let Some(later) =
                placed.iter().find(|it| first.operation.ended < it.operation.began && it.place < first.place)
            {
                let (first, later) = (self.name(&first.operation.result), self.name(&later.operation.result));
                return Err(Violation::new(
                    LINEARIZABLE,
                    format!("{later} begins after {first} has ended, but precedes it"),
                ));
            }
        }
        Ok(())
    }

    fn name(&self, result: &Observed) -> String {
        match result {
            Observed::Acknowledged { command, .. } | Observed::Failed { command, .. } => self.model.describe(*command),
            Observed::Read { node, steps, .. } => format!("a read of {} commands on n{}", steps.len(), node.0),
        }
    }
}
