//! Users' state machines as a part of a node, and their handle.

use super::builder::Node;
use super::handle::NodeHandle;
use super::part::{Assembly, Part};
use super::running::Running;
use crate::base::error::CallError;
use crate::base::settings::Wrong;
use crate::component::Factory;
use crate::protocol::own_machines::{
    CHANNEL, Committed, MachineHost, MachineType, MachineTypes, OwnMachines, Propose, Read, StateMachine, Versions,
};
use crate::protocol::replicated_log::{self, Consistency, FencingToken, IdempotencyKey};
use std::marker::PhantomData;
use std::time::Duration;

const CALL: &str = ".has_state_machine(..)";
const NAME_BYTES_MAX: usize = 64;

/// The users' machines in a node under construction.
#[derive(Default)]
pub(super) struct MachinesPart {
    types: MachineTypes,
    /// While `Node::as_call` runs, the builder call that errors name for the added machines. `None` stands for
    /// [`CALL`].
    call: Option<&'static str>,
    /// The call that has added the first machine.
    first_call: Option<&'static str>,
    snapshot_bytes: Option<u64>,
    #[cfg(feature = "lab")]
    log_mutant: Option<replicated_log::Mutant>,
}

impl MachinesPart {
    /// Sets the builder call that errors name, and returns the one before.
    pub(super) fn set_call(&mut self, call: Option<&'static str>) -> Option<&'static str> {
        std::mem::replace(&mut self.call, call)
    }
}

impl Node {
    /// Adds your own replicated [`StateMachine`]. `initial` returns its first state. The log stores that state
    /// with the first command, if it has at most 64 KiB. A larger one must be equal on all nodes, and never change.
    ///
    /// The node needs [`Node::has_replicated_log`]. A node can have several machines, and a running
    /// cluster can get a new one node by node. [`Running::machine`] returns the machine's handle.
    ///
    /// Nodes that lack the machine store its commands for later.
    pub fn has_state_machine<M: StateMachine>(&mut self, initial: impl Fn() -> M + Send + Sync + 'static) -> &mut Self {
        self.has_versioned_machine(initial, Versions::new(0))
    }

    /// As [`Node::has_state_machine`], for a machine whose state had another type in an earlier program.
    pub fn has_versioned_machine<M: StateMachine>(
        &mut self,
        initial: impl Fn() -> M + Send + Sync + 'static,
        versions: Versions<M>,
    ) -> &mut Self {
        let call = self.parts.machines.call.unwrap_or(CALL);
        if !versions.is_ordered() {
            let call = format!("Versions::new({})", versions.present());
            self.add_fault(call, "must be above the version of each migration", "Versions::new(1).migrate(0, ..)");
        }
        self.parts.machines.first_call.get_or_insert(call);
        if !(1..=NAME_BYTES_MAX).contains(&M::NAME.len()) {
            let problem = format!("the name {:?} is empty or has more than {NAME_BYTES_MAX} bytes", M::NAME);
            self.add_fault(call, problem, "const NAME: &str = \"bank\";");
        }
        if self.parts.machines.types.insert(M::NAME, MachineType::new(initial, versions)).is_some() {
            self.add_fault(
                call,
                format!("two state machines are named '{}'", M::NAME),
                "give each machine its own NAME",
            );
        }
        self
    }

    /// Takes a snapshot of the log after so many bytes, so that short simulations see snapshots.
    pub(crate) fn snapshot_bytes(&mut self, bytes: u64) -> &mut Self {
        self.parts.machines.snapshot_bytes = Some(bytes);
        self
    }

    /// Takes a snapshot of the log after each 16 KiB, for tests.
    #[cfg(feature = "lab")]
    pub fn small_snapshots(&mut self) -> &mut Self {
        self.snapshot_bytes(16 << 10)
    }

    /// Plants a bug into the log.
    #[cfg(feature = "lab")]
    pub(crate) fn log_mutant(&mut self, mutant: Option<replicated_log::Mutant>) {
        self.parts.machines.log_mutant = mutant;
    }
}

impl Part for MachinesPart {
    fn check(&self, node: &Node) -> Vec<Wrong> {
        let problem = "a state machine needs a replicated log, and this node has none";
        let call = self.first_call.filter(|_| !node.has_log());
        call.map(|call| Wrong::new(call, problem, ".has_replicated_log(\"data\")")).into_iter().collect()
    }

    /// Every log has a [`MachineHost`], also without a user's machine, so that a node stores the commands of machines that
    /// only other nodes have so far.
    fn add_machines(&self, _: &Node, mut log: replicated_log::Config) -> replicated_log::Config {
        if let Some(bytes) = self.snapshot_bytes {
            (log.snapshot_bytes, log.segment_bytes) = (bytes, bytes.max(4 << 10));
        }
        #[cfg(feature = "lab")]
        let log = replicated_log::Config { mutant: self.log_mutant, ..log };
        let types = self.types.clone();
        log.machine(CHANNEL, move || Box::new(MachineHost::new(types.clone())))
    }

    fn add_components(&self, node: &Node, assembly: &mut Assembly<'_>) {
        if !self.types.is_empty() && node.has_log() {
            let types = self.types.clone();
            assembly.add(Factory::new(move || OwnMachines::new(types.clone())), CALL);
        }
    }
}

/// Proposes commands to the [`StateMachine`] `M` of one node, and reads its state. Any node of the log can do both.
///
/// Each blocking method has an `_async` form that returns a future. The futures work on any executor and in the simulator.
#[non_exhaustive]
pub struct MachineHandle<M> {
    node: NodeHandle,
    fence: Option<FencingToken>,
    machine: PhantomData<fn(M)>,
}

impl Running {
    /// Returns the handle of a state machine. Without [`Node::has_state_machine`], all its calls are refused.
    pub fn machine<M: StateMachine>(&self) -> MachineHandle<M> {
        self.node_handle().machine()
    }
}

impl NodeHandle {
    /// Returns the handle of a state machine, as [`Running::machine`] does.
    pub fn machine<M: StateMachine>(&self) -> MachineHandle<M> {
        MachineHandle { node: self.clone(), fence: None, machine: PhantomData }
    }
}

impl<M: StateMachine> MachineHandle<M> {
    /// Applies a command on all replicas, and returns its output once a majority has synced the command.
    ///
    /// # Errors
    /// [`CallError::effect`] tells whether the command is not done, or whether that is unknown. Use
    /// [`MachineHandle::propose_with_key`] to make a retry safe.
    pub fn propose(&self, command: M::Command, timeout: Duration) -> Result<M::Output, CallError> {
        self.commit(None, command, timeout).map(|done| done.output)
    }

    /// Applies a command once, even if the call is repeated with the same key on any node. A repeated call returns the
    /// first output. The key is valid for at least 10 minutes.
    /// `timeout` is cut to 5 minutes, so that the key outlasts the call.
    ///
    /// A repeated call returns no output above 1 MiB.
    ///
    /// # Errors
    /// As [`MachineHandle::propose`]. If the key was already used for a different command, this command is not applied.
    /// The error is then [`CallError::Failed`] and not a refusal, because the earlier command may be this same one,
    /// encoded by another version of its type.
    pub fn propose_with_key(
        &self,
        key: IdempotencyKey,
        command: M::Command,
        timeout: Duration,
    ) -> Result<M::Output, CallError> {
        self.commit(Some(key), command, timeout).map(|done| done.output)
    }

    /// Proposes a command, with or without a key, and also returns its index and time. [`Consistency::AtLeast`] takes
    /// that index.
    ///
    /// # Errors
    /// As [`MachineHandle::propose`].
    pub fn commit(
        &self,
        key: Option<IdempotencyKey>,
        command: M::Command,
        timeout: Duration,
    ) -> Result<Committed<M::Output>, CallError> {
        self.node.call(self.proposal(key, &command), timeout)
    }

    /// Passes the state to `read`, and returns the result. `read` runs inside the log, on any thread that calls it, so
    /// it must be short, use little stack, and not wait.
    ///
    /// # Errors
    /// Nothing was read: the state was not recent enough in time, the machine has stopped, or `read` has panicked.
    pub fn read<R: Send + 'static>(
        &self,
        consistency: Consistency,
        read: impl FnOnce(&M) -> R + Send + 'static,
        timeout: Duration,
    ) -> Result<R, CallError> {
        self.node.call(Read::new(consistency, read), timeout)
    }

    /// The future of [`MachineHandle::propose`].
    pub fn propose_async(
        &self,
        command: M::Command,
        timeout: Duration,
    ) -> impl Future<Output = Result<M::Output, CallError>> + Send + use<M> {
        let done = self.commit_async(None, command, timeout);
        async move { Ok(done.await?.output) }
    }

    /// The future of [`MachineHandle::propose_with_key`].
    pub fn propose_with_key_async(
        &self,
        key: IdempotencyKey,
        command: M::Command,
        timeout: Duration,
    ) -> impl Future<Output = Result<M::Output, CallError>> + Send + use<M> {
        let done = self.commit_async(Some(key), command, timeout);
        async move { Ok(done.await?.output) }
    }

    /// The future of [`MachineHandle::commit`].
    pub fn commit_async(
        &self,
        key: Option<IdempotencyKey>,
        command: M::Command,
        timeout: Duration,
    ) -> impl Future<Output = Result<Committed<M::Output>, CallError>> + Send + use<M> {
        self.node.call_async(self.proposal(key, &command), timeout)
    }

    /// The future of [`MachineHandle::read`].
    pub fn read_async<R: Send + 'static, F: FnOnce(&M) -> R + Send + 'static>(
        &self,
        consistency: Consistency,
        read: F,
        timeout: Duration,
    ) -> impl Future<Output = Result<R, CallError>> + Send + use<M, R, F> {
        self.node.call_async(Read::new(consistency, read), timeout)
    }

    /// Returns a handle whose commands are refused once the lock of `token` has ended.
    #[must_use]
    pub fn fenced(&self, token: &FencingToken) -> Self {
        MachineHandle { fence: Some(token.clone()), ..self.clone() }
    }

    fn proposal(&self, key: Option<IdempotencyKey>, command: &M::Command) -> Propose<M> {
        let propose = key.into_iter().fold(Propose::new(command), Propose::key);
        self.fence.iter().fold(propose, Propose::fenced)
    }
}

impl<M> Clone for MachineHandle<M> {
    fn clone(&self) -> Self {
        MachineHandle { node: self.node.clone(), fence: self.fence.clone(), machine: PhantomData }
    }
}

impl<M: StateMachine> std::fmt::Debug for MachineHandle<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "MachineHandle({} on {:?})", M::NAME, self.node)
    }
}
