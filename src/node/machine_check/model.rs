//! The user's machine without a cluster.

use super::recording::Step;
use crate::base::encoding::{from_described, to_whole};
use crate::protocol::own_machines::{Applied, StateMachine, content_hash, guarded};
use crate::sim::check::Violation;
use bytes::Bytes;
use serde::Serialize;
use std::fmt;
use std::time::Duration;

/// A report shows so many characters of a value.
const SHOWN_CHARS_MAX: usize = 300;

/// The name of a user's property, and its test.
pub(super) type Invariant<M> = (&'static str, Box<dyn Fn(&M) -> bool + Send + Sync>);

/// A user's value, for comparisons and reports. The order of hash maps does not count.
#[derive(Clone, Debug)]
pub(super) struct Value {
    hash: Result<u64, String>,
    shown: String,
}

impl Value {
    pub(super) fn of(value: &impl Serialize) -> Self {
        let mut shown = serde_json::to_string(value).unwrap_or_else(|_| "(a value without a JSON form)".into());
        if let Some((end, _)) = shown.char_indices().nth(SHOWN_CHARS_MAX) {
            shown.replace_range(end.., "..");
        }
        Value { hash: content_hash(value), shown }
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        self.hash == other.hash
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.shown)
    }
}

/// What a list of steps does to a machine.
pub(super) struct Replay {
    /// The output of each step.
    pub(super) outputs: Vec<Value>,
    /// The first state, and the state after each step.
    pub(super) states: Vec<Value>,
}

/// The commands of one world, and a single machine that computes the expected results.
pub(super) struct Model<'a, M> {
    initial: &'a (dyn Fn() -> M + Send + Sync),
    invariants: &'a [Invariant<M>],
    /// Encoded, because commands need not implement `Clone`.
    commands: Vec<Bytes>,
}

impl<'a, M: StateMachine> Model<'a, M> {
    pub(super) fn new(
        initial: &'a (dyn Fn() -> M + Send + Sync),
        invariants: &'a [Invariant<M>],
        commands: impl Iterator<Item = M::Command>,
    ) -> Result<Self, Violation> {
        let encoded = commands.map(|command| encoded("the command", &command));
        Ok(Model { initial, invariants, commands: encoded.collect::<Result<_, _>>()? })
    }

    pub(super) fn commands(&self) -> &[Bytes] {
        &self.commands
    }

    /// Describes a command for a report.
    pub(super) fn describe(&self, number: u32) -> String {
        self.command(number)
            .map_or_else(|_| format!("command {number}"), |it| format!("command {number} {}", Value::of(&it)))
    }

    fn command(&self, number: u32) -> Result<M::Command, Violation> {
        from_described(&self.commands[number as usize]).map_err(|why| Violation::new("encoding", why))
    }

    /// Applies all commands in the order in which they were drawn.
    pub(super) fn rehearse(&self) -> Result<Replay, Violation> {
        self.replay(&self.drawn_order())
    }

    /// Repeats the rehearsal: first in the same way, and then with a snapshot after each command.
    pub(super) fn repeat(&self, rehearsal: &Replay) -> Result<(), Violation> {
        let steps = self.drawn_order();
        let difference = |again: Replay| self.difference(&steps, rehearsal, &again);
        if let Some(difference) = difference(self.replay(&steps)?) {
            let advice = "Use `at.time` instead of a clock, `BTreeMap` instead of `HashMap`, and no random numbers";
            return Err(Violation::new("determinism", format!("in two equal runs, {difference}. {advice}")));
        }
        if let Some(difference) = difference(self.run(&steps, |machine| copied(&machine))?) {
            let advice =
                "The snapshot must hold all that `apply` uses: look for `#[serde(skip)]`, or the order of a hash map";
            return Err(Violation::new("snapshots", format!("without and with snapshots, {difference}. {advice}")));
        }
        Ok(())
    }

    /// Applies `steps` to a new machine.
    pub(super) fn replay(&self, steps: &[Step]) -> Result<Replay, Violation> {
        self.run(steps, Ok)
    }

    fn drawn_order(&self) -> Vec<Step> {
        let at = |number: u64| Applied::new(number + 1, Duration::from_millis(100 * number));
        (0..self.commands.len() as u32).map(|number| Step::new(number, at(number.into()))).collect()
    }

    fn run(&self, steps: &[Step], after_step: fn(M) -> Result<M, Violation>) -> Result<Replay, Violation> {
        let mut machine = (self.initial)();
        self.check_invariants(&machine, || "at the start".into())?;
        let mut replay = Replay { outputs: Vec::new(), states: vec![Value::of(&machine)] };
        for step in steps {
            let (command, name) = (self.command(step.command)?, || self.describe(step.command));
            let output = guarded("apply", || Ok(machine.apply(step.at(), command)));
            let output = output.map_err(|why| Violation::new("no stop", format!("{}: {why}", name())))?;
            encoded("the output", &output)?;
            self.check_invariants(&machine, || format!("after {}", name()))?;
            machine = after_step(machine)?;
            replay.outputs.push(Value::of(&output));
            replay.states.push(Value::of(&machine));
        }
        Ok(replay)
    }

    fn check_invariants(&self, machine: &M, when: impl Fn() -> String) -> Result<(), Violation> {
        match self.invariants.iter().find(|(_, holds)| !holds(machine)) {
            Some((name, _)) => Err(Violation::new(name, format!("{}, the state is {}", when(), Value::of(machine)))),
            None => Ok(()),
        }
    }

    fn difference(&self, steps: &[Step], a: &Replay, b: &Replay) -> Option<String> {
        let differ = |what: &str, a: &Value, b: &Value| (a != b).then(|| format!("{what} {a} and {b}"));
        differ("the first states are", &a.states[0], &b.states[0]).or_else(|| {
            steps.iter().enumerate().find_map(|(n, step)| {
                let found = differ("gives the outputs", &a.outputs[n], &b.outputs[n])
                    .or_else(|| differ("leaves the states", &a.states[n + 1], &b.states[n + 1]))?;
                Some(format!("{} {found}", self.describe(step.command)))
            })
        })
    }
}

/// Encodes a value that must be equal after decoding.
fn encoded<T: Serialize + serde::de::DeserializeOwned>(what: &str, value: &T) -> Result<Bytes, Violation> {
    let checked = to_whole(value).map(Bytes::from);
    checked.map_err(|why| Violation::new("encoding", format!("{what} {}: {why}", Value::of(value))))
}

/// Returns a copy that has passed through a snapshot.
pub(super) fn copied<M: StateMachine>(machine: &M) -> Result<M, Violation> {
    let mut bytes = Vec::new();
    let copy = guarded("the snapshot", || {
        machine.snapshot(&mut bytes).and_then(|()| M::restore(&mut bytes.as_slice())).map_err(|why| why.to_string())
    });
    copy.map_err(|why| Violation::new("encoding", format!("the state {}: {why}", Value::of(machine))))
}
