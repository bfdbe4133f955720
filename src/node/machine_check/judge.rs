//! Compares the clients' notes with the model.
//!
//! The longest list of steps that a read has seen is the order of the commands. It gives each operation a place. The
//! run is linearizable if each result is the model's result at that place, and the places respect real time.

use super::clients::{Note, Observed};
use super::model::{Model, Replay};
use super::recording::Step;
use crate::base::error::Effect;
use crate::protocol::own_machines::StateMachine;
use crate::sim::check::Violation;
use std::collections::BTreeMap;

const ONCE: &str = "exactly once";
const LINEARIZABLE: &str = "linearizability";

/// An operation in the order. Step `n` has the place `2n + 1`, and a read that saw `n` steps has the place `2n`.
struct Placed<'a> {
    place: usize,
    note: &'a Note,
}

pub(super) fn judge<M: StateMachine>(model: &Model<'_, M>, notes: &[Note]) -> Result<(), Violation> {
    let seen = notes.iter().filter_map(|note| match &note.result {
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
    let judge = Judge { model, order, positions, replay: model.replay(order)? };
    let mut placed = Vec::new();
    for note in notes {
        placed.extend(judge.place(&note.result)?.map(|place| Placed { place, note }));
    }
    judge.respects_real_time(&placed)
}

struct Judge<'a, M> {
    model: &'a Model<'a, M>,
    order: &'a [Step],
    /// The position of each command in `order`.
    positions: BTreeMap<u32, usize>,
    replay: Replay,
}

impl<M: StateMachine> Judge<'_, M> {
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
        for first in placed.iter().filter(|it| !matches!(it.note.result, Observed::Failed { .. })) {
            if let Some(later) = placed.iter().find(|it| first.note.ended < it.note.began && it.place < first.place) {
                let (first, later) = (self.name(&first.note.result), self.name(&later.note.result));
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
