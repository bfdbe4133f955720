//! A user's machine with a list of the commands that it has applied.
//!
//! The list shows what became of commands whose outcome no client has learnt, and which state a read has seen. So the
//! judge needs no search for an order.

use crate::base::encoding::{from_described, to_described};
use crate::protocol::own_machines::{Applied, StateMachine};
use serde::{Deserialize, Serialize};
use std::io;
use std::time::Duration;

/// One application of a command.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Step {
    /// The number of the command.
    pub(super) command: u32,
    index: u64,
    time: Duration,
}

impl Step {
    pub(super) fn new(command: u32, at: Applied) -> Self {
        Step { command, index: at.index, time: at.time }
    }

    pub(super) fn at(&self) -> Applied {
        Applied::new(self.index, self.time)
    }
}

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

    /// The user's own format follows the steps, because it is part of the check.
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
