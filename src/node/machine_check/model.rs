//! The user's machine without a cluster: the reference for the cluster's results.
//!
//! The model also checks by itself that the machine is deterministic, that its snapshot holds all its state, and that
//! the moment of a migration does not matter.

use crate::base::encoding::{from_described, from_whole, to_described, to_whole};
use crate::protocol::own_machines::{Applied, StateMachine, content_hash, guarded};
use crate::sim::check::Violation;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use std::{fmt, io};

/// A report shows so many characters of a value.
const SHOWN_CHARS_MAX: usize = 300;

/// The name of a user's property, and its test.
pub(super) type Invariant<M> = (&'static str, Box<dyn Fn(&M) -> bool + Send + Sync>);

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
    pub(super) fn dry_run(&self) -> Result<Replay, Violation> {
        self.replay(&self.drawn_order())
    }

    /// Repeats the dry run: first in the same way, and then with a snapshot after each command.
    pub(super) fn repeat(&self, dry_run: &Replay) -> Result<(), Violation> {
        let steps = self.drawn_order();
        let difference = |again: Replay| self.difference(&steps, dry_run, &again);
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

/// What a list of steps does to a machine.
pub(super) struct Replay {
    /// The output of each step.
    pub(super) outputs: Vec<Value>,
    /// The first state, and the state after each step.
    pub(super) states: Vec<Value>,
}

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

/// Encodes a value that must be equal after decoding.
fn encoded<T: Serialize + serde::de::DeserializeOwned>(what: &str, value: &T) -> Result<Bytes, Violation> {
    let checked = to_whole(value).map(Bytes::from);
    checked.map_err(|why| Violation::new("encoding", format!("{what} {}: {why}", Value::of(value))))
}

/// Returns a copy that has passed through a snapshot.
fn copied<M: StateMachine>(machine: &M) -> Result<M, Violation> {
    let mut bytes = Vec::new();
    let copy = guarded("the snapshot", || {
        machine.snapshot(&mut bytes).and_then(|()| M::restore(&mut bytes.as_slice())).map_err(|why| why.to_string())
    });
    copy.map_err(|why| Violation::new("encoding", format!("the state {}: {why}", Value::of(machine))))
}

/// One application of a command.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Step {
    /// The number of the command.
    pub(super) command: u32,
    index: u64,
    time: Duration,
}

impl Step {
    fn new(command: u32, at: Applied) -> Self {
        Step { command, index: at.index, time: at.time }
    }

    pub(super) fn at(&self) -> Applied {
        Applied::new(self.index, self.time)
    }
}

/// A user's machine with a list of the commands that it has applied.
///
/// The list shows what became of commands whose outcome no client has learnt, and which state a read has seen. So the
/// check for linearizability needs no search for an order.
#[derive(Serialize, Deserialize)]
pub(super) struct Recording<M> {
    steps: Vec<Step>,
    machine: M,
}

impl<M> Recording<M> {
    pub(super) fn new(machine: M) -> Self {
        Recording { steps: Vec::new(), machine }
    }

    pub(super) fn steps(&self) -> &[Step] {
        &self.steps
    }

    pub(super) fn machine(&self) -> &M {
        &self.machine
    }
}

impl<M: StateMachine> StateMachine for Recording<M> {
    const NAME: &'static str = M::NAME;
    type Command = (u32, M::Command);
    type Output = M::Output;

    fn apply(&mut self, at: Applied, (number, command): Self::Command) -> M::Output {
        self.steps.push(Step::new(number, at));
        self.machine.apply(at, command)
    }

    /// Writes the steps, and then the machine with the user's own `snapshot`, so that the check also tests that method.
    fn snapshot(&self, out: &mut dyn io::Write) -> io::Result<()> {
        let steps = to_described(&self.steps).map_err(io::Error::other)?;
        out.write_all(&(steps.len() as u64).to_le_bytes())?;
        out.write_all(&steps)?;
        self.machine.snapshot(out)
    }

    fn restore(snapshot: &mut dyn io::Read) -> io::Result<Self> {
        let (mut length, mut steps) = ([0; 8], Vec::new());
        snapshot.read_exact(&mut length)?;
        io::copy(&mut io::Read::take(&mut *snapshot, u64::from_le_bytes(length)), &mut steps)?;
        Ok(Recording { steps: from_described(&steps).map_err(io::Error::other)?, machine: M::restore(snapshot)? })
    }
}

/// Checks one migration against the encoded commands of one world.
pub(super) type MigrationCheck = Box<dyn Fn(&[Bytes]) -> Result<(), Violation> + Send + Sync>;

/// Applies each command before the migration and after it, and compares the states and the outputs.
pub(super) fn commutes<Old: StateMachine, M: StateMachine>(
    mut old: Old,
    migrate: impl Fn(Old) -> M,
    commands: &[Bytes],
) -> Result<(), Violation> {
    let violation = |why: String| Violation::new("migration", why);
    let migrated = |old: &Old| {
        let copy = copied(old)?;
        guarded("the migration", || Ok(migrate(copy))).map_err(violation)
    };
    let (mut new, mut compared) = (migrated(&old)?, 0);
    for (number, bytes) in (0..).zip(commands) {
        // An old program never applies a command that it does not know.
        let Ok(old_command) = from_whole(bytes) else { continue };
        let command: M::Command = from_described(bytes).map_err(|why| Violation::new("encoding", why))?;
        let (shown, at) = (Value::of(&command), Applied::new(number + 1, Duration::from_millis(100 * number)));
        let apply = || Ok((Value::of(&old.apply(at, old_command)), Value::of(&new.apply(at, command))));
        let outputs = guarded("apply", apply).map_err(violation)?;
        let states = (Value::of(&migrated(&old)?), Value::of(&new));
        if let Some((what, (a, b))) = [("output", outputs), ("state", states)].iter().find(|(_, (a, b))| a != b) {
            return Err(violation(format!(
                "the command {shown} gives the {what} {a} before the migration, and {b} after it. The nodes migrate at \
                 different commands, so they would differ: make this change with a new command"
            )));
        }
        compared += 1;
    }
    if compared == 0 && !commands.is_empty() {
        return Err(violation("the earlier machine knows none of the drawn commands: draw some of its own".into()));
    }
    Ok(())
}
