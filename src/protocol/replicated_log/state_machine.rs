//! The interface of a state machine, which applies commands in log order.

use bytes::Bytes;

/// The position of a command in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogId {
    /// Its index: a cluster-wide version.
    pub index: u64,
    /// The term of the leader that appended the command.
    pub term: u64,
}

/// The result of [`StateMachine::query`].
pub enum QueryOutcome {
    /// The answer.
    Now(Bytes),
    /// This closure computes the answer on the worker pool, while the log keeps applying entries.
    /// The closure owns a copy of the state that it needs.
    Later(Box<dyn FnOnce() -> Bytes + Send>),
    /// There is no answer yet. The log repeats the query after new entries, until the caller's
    /// deadline. Watches use this to wait.
    NotYet,
}

/// See [`StateMachine::background_snapshot`].
pub type SnapshotWork = Box<dyn FnOnce(&mut Vec<u8>) + Send>;

/// A deterministic state machine: the same commands in the same order give the
/// same replies and the same [`StateMachine::hash`] on every replica. It runs inside
/// the log's component, one per channel, and is rebuilt from the newest snapshot
/// and the log at every start.
pub trait StateMachine: Send + 'static {
    /// Applies a command and returns the reply for the proposer. Errors are reported in the reply.
    /// This method must not panic on any input.
    fn apply(&mut self, at: LogId, command: &[u8]) -> Bytes;

    /// Returns a reply without its bulky parts. When memory is short, the log remembers this form for repeated requests.
    fn short_reply(&self, reply: &Bytes) -> Bytes {
        reply.clone()
    }

    /// Returns why the state can no longer be trusted. The log checks this after each entry, and disables the replica.
    fn failure(&self) -> Option<&'static str> {
        None
    }

    /// Answers a query from the current state, which includes all entries up to `applied`.
    fn query(&self, applied: u64, query: &[u8]) -> QueryOutcome;

    /// Appends the encoded state to `out`.
    fn snapshot(&self, out: &mut Vec<u8>);

    /// Captures the current state in a closure that can encode it later. Implement this for a large state
    /// that is cheap to clone. By default, [`StateMachine::snapshot`] runs instead and blocks the replica.
    fn background_snapshot(&self) -> Option<SnapshotWork> {
        None
    }

    /// Replaces the state with a snapshot that was taken at `index`.
    ///
    /// # Errors
    /// The bytes are not a valid snapshot of this state machine.
    fn restore(&mut self, index: u64, snapshot: &[u8]) -> Result<(), String>;

    /// Returns a hash of the state, which replicas compare. This must be cheap, so update the hash in
    /// [`StateMachine::apply`].
    fn hash(&self) -> u64;
}
