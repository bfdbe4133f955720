//! Calls the cluster from tasks outside of the nodes, and notes what it answers.

use super::model::Value;
use super::recording::{Recording, Step};
use crate::base::encoding::from_described;
use crate::base::error::{CallError, Effect};
use crate::protocol::own_machines::{Applied, StateMachine};
use crate::protocol::replicated_log::Consistency;
use crate::sim::{EventCounts, NodeIndex, World};
use bytes::Bytes;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// One operation with all its attempts. Moments count the beginnings and ends of all operations.
#[derive(Clone)]
pub(super) struct Note {
    pub(super) began: u64,
    pub(super) ended: u64,
    pub(super) result: Observed,
}

#[derive(Clone)]
pub(super) enum Observed {
    Acknowledged { command: u32, at: Applied, output: Value },
    Failed { command: u32, error: CallError },
    Read { node: NodeIndex, is_final: bool, steps: Vec<Step>, state: Value },
}

#[derive(Default)]
struct Notebook {
    moment: u64,
    unfinished: usize,
    last_error: Option<CallError>,
    notes: Vec<Note>,
    counts: EventCounts,
}

#[derive(Clone, Default)]
pub(super) struct Clients(Arc<Mutex<Notebook>>);

impl Clients {
    /// Proposes a command. Two in three have a key, and are repeated on random nodes until they are acknowledged. The
    /// others are sent once, because a key would hide a log that applies a proposal twice.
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
                    Err(error) if is_final => this.notebook().last_error = Some(error),
                    Err(_) => break None,
                }
                handle.sleep(RETRY_AFTER).await;
            };
            this.end(began, result);
        });
    }

    /// If operations are unfinished, returns the last error of any operation.
    pub(super) fn unfinished(&self) -> Option<String> {
        let notebook = self.notebook();
        (notebook.unfinished > 0).then(|| notebook.last_error.as_ref().map_or("no answer".into(), CallError::to_string))
    }

    pub(super) fn notes(&self) -> Vec<Note> {
        self.notebook().notes.clone()
    }

    pub(super) fn counts(&self) -> EventCounts {
        self.notebook().counts.clone()
    }

    fn notebook(&self) -> MutexGuard<'_, Notebook> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn count(&self, what: &'static str) {
        *self.notebook().counts.entry(what).or_default() += 1;
    }

    fn failed(&self, error: &CallError) {
        self.count(if error.effect() == Effect::NotDone { "commands not done" } else { "unknown outcomes" });
        self.notebook().last_error = Some(error.clone());
    }

    fn begin(&self) -> u64 {
        let mut notebook = self.notebook();
        notebook.unfinished += 1;
        notebook.moment += 1;
        notebook.moment
    }

    fn end(&self, began: u64, result: Option<Observed>) {
        let mut notebook = self.notebook();
        notebook.unfinished -= 1;
        notebook.moment += 1;
        let ended = notebook.moment;
        notebook.notes.extend(result.map(|result| Note { began, ended, result }));
    }
}
