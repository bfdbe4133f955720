//! The interface of a state machine, which applies commands in log order.

use super::fence::FencingToken;
use super::pieces::Pieces;
use crate::base::codec::Items;
use crate::component::Typed;
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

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
    /// This job computes the answer on the worker pool, while the log keeps applying entries.
    Later(QueryJob),
    /// There is no answer yet. The log repeats the query after new entries, until the caller's
    /// deadline. Watches use this to wait.
    NotYet,
}

/// Computes the answer to a query from its own copy of the state. Returns `None` if it has used up its [`Allowance`].
/// After a trial without an answer, the log runs the job again from its start.
pub type QueryJob = Arc<dyn Fn(&Allowance) -> Option<Bytes> + Send + Sync>;

/// How long a [`QueryJob`] may run. The default has no limit.
#[derive(Clone, Default, Debug)]
pub struct Allowance {
    is_trial: bool,
    is_cancelled: Arc<AtomicBool>,
}

impl Allowance {
    /// Returns the allowance of a job's first run.
    pub(crate) fn trial() -> Self {
        Allowance { is_trial: true, ..Allowance::default() }
    }

    /// Returns whether the job must give up after some milliseconds of work, so that other short queries get their turn.
    pub fn is_trial(&self) -> bool {
        self.is_trial
    }

    /// Returns whether nobody waits for the answer any more. A job checks this often.
    pub fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Ordering::Relaxed)
    }

    pub(crate) fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
    }
}

/// See [`StateMachine::preparation`].
pub type Preparation = Box<dyn FnOnce() + Send>;

/// See [`StateMachine::background_snapshot`].
pub type SnapshotWork = Box<dyn FnOnce(&mut Pieces) + Send>;

/// Builds a machine from a snapshot whose bytes arrive in parts. See [`StateMachine::reader`].
pub trait MachineReader: Send {
    /// Reads as much of `bytes` as is complete, and returns that length. The next call begins with the rest.
    ///
    /// # Errors
    /// The bytes are invalid, or they are the end of the snapshot and incomplete.
    fn read(&mut self, bytes: &[u8], is_end: bool) -> Result<usize, String>;

    /// Returns the machine, as [`StateMachine::restore`] would have left it with a snapshot at `index`.
    fn finish(self: Box<Self>, index: u64) -> Box<dyn StateMachine>;
}

/// [`MachineReader::read`] for a snapshot that consists of items, each prefixed with its length.
///
/// # Errors
/// `take` fails, or `bytes` are the end of the snapshot and end inside an item.
pub fn read_items(
    bytes: &[u8],
    is_end: bool,
    mut take: impl FnMut(&[u8]) -> Result<(), String>,
) -> Result<usize, String> {
    let mut read = 0;
    for (at, item) in Items::new(bytes) {
        take(item)?;
        read = at + item.len();
    }
    if is_end && read < bytes.len() { Err("its last item ends too early".into()) } else { Ok(read) }
}

/// A deterministic state machine: the same commands in the same order give the
/// same replies and the same [`StateMachine::hash`] on every replica. It runs inside
/// the log's component, one per channel, and is rebuilt from the newest snapshot
/// and the log at every start.
pub trait StateMachine: Typed + Send {
    /// Applies a command and returns the reply for the proposer. Errors are reported in the reply.
    /// This method must not panic on any input.
    fn apply(&mut self, at: LogId, command: &[u8]) -> Bytes;

    /// Returns slow work that [`StateMachine::apply`] would otherwise do for `command`, which is the next one. The log
    /// runs it on the worker pool first, and goes on sending heartbeats. The result of `apply` must not depend on
    /// whether the work has run, because the log skips it when no heartbeat could be delayed: without a leader, or
    /// without peers.
    fn preparation(&self, _command: &[u8]) -> Option<Preparation> {
        None
    }

    /// Returns a reply without its bulky parts. When memory is short, the log remembers this form for repeated requests.
    fn short_reply(&self, reply: &Bytes) -> Bytes {
        reply.clone()
    }

    /// Returns whether the command of this reply uses up its idempotency key. All replicas must decide alike.
    fn keeps_key(&self, _reply: &Bytes) -> bool {
        true
    }

    /// Returns whether this machine manages the lock of `token`, and that holder still has it.
    fn holds(&self, _token: &FencingToken) -> bool {
        false
    }

    /// Returns the cluster level that `command` needs. Below that level, the log refuses to propose it.
    /// Only levels above 3 matter, because the log writes at no lower level.
    fn level_of(&self, _command: &[u8]) -> u8 {
        1
    }

    /// Returns whether `command` may need more space. The log asks only while the voters lack disk space. It holds such
    /// commands back while a compaction may free space, and refuses them otherwise.
    fn needs_room(&self, _command: &[u8]) -> bool {
        true
    }

    /// Estimates the size of a snapshot. Only needed if the state can grow faster than the log.
    fn estimated_bytes(&self) -> u64 {
        0
    }

    /// Returns the name of a memory budget, with its used and its allowed bytes. The log warns when the budget is
    /// nearly used up.
    fn budget(&self) -> Option<(&'static str, u64, u64)> {
        None
    }

    /// Tells the cluster level of the entries that follow. The log calls this on a new or restored machine, and when
    /// the level rises. All replicas have the same level at an entry, so results may depend on it.
    fn set_level(&mut self, _level: u8) {}

    /// Returns whether the hash of the replicated state omits this machine. A machine that earlier releases lack must
    /// return true until its first command, so that the hashes of all versions agree.
    fn is_absent(&self) -> bool {
        false
    }

    /// Returns whether the machine holds no user data, only what its service writes by itself, such as unused
    /// collections. In a split brain, a single founder with only such machines is fenced.
    fn is_blank(&self) -> bool {
        false
    }

    /// Returns whether even a short command may take long. The log then sends its messages before it applies entries.
    fn may_be_slow(&self) -> bool {
        false
    }

    /// Returns why the state can no longer be trusted. The log checks this after each command of this machine, and
    /// disables the replica if there is a reason.
    fn failure(&self) -> Option<&'static str> {
        None
    }

    /// Answers a query from the current state, which includes all entries up to `applied`.
    fn query(&self, applied: u64, query: &[u8]) -> QueryOutcome;

    /// If this machine only wraps another one, as those of checkers do, returns that one for a typed query.
    fn wrapped(&self) -> Option<&dyn StateMachine> {
        None
    }

    /// Appends the encoded state to `out`.
    fn snapshot(&self, out: &mut Vec<u8>);

    /// Captures the current state in a closure that can encode it later. Implement this for a large state
    /// that is cheap to clone. By default, [`StateMachine::snapshot`] runs instead and blocks the replica.
    /// Both write the same bytes.
    fn background_snapshot(&self) -> Option<SnapshotWork> {
        None
    }

    /// Replaces the state with a snapshot that was taken at `index`.
    ///
    /// # Errors
    /// The bytes are not a valid snapshot of this state machine.
    fn restore(&mut self, index: u64, snapshot: &[u8]) -> Result<(), String>;

    /// Returns a reader that restores a machine with these limits piece by piece. Implement this for a large state: by
    /// default, the whole snapshot is in memory for [`StateMachine::restore`].
    fn reader(&self) -> Option<Box<dyn MachineReader>> {
        None
    }

    /// A new group continues this state at `index`. Clients may have seen later states of the earlier group, so a
    /// machine must invalidate the positions from which watches continue, if its snapshot keeps them.
    fn begin_history(&mut self, _index: u64) {}

    /// Returns a hash of the state, which replicas compare. This must be cheap, so update the hash in
    /// [`StateMachine::apply`].
    fn hash(&self) -> u64;

    /// Checks the [invariants](crate::base::invariants) that need a pass over the whole state.
    #[cfg(feature = "lab")]
    fn check_invariants(&self) {}

    /// Returns an empty machine with the same limits that replays a log of the first release,
    /// 4a6ecef, or `None` if the rules have not changed since then.
    ///
    /// Its `restore` reads a snapshot of that release. Its `apply` decides as that release did, and
    /// returns the same bytes. Its `snapshot` writes what `self` can restore. It answers no queries.
    fn first_release(&self) -> Option<Box<dyn StateMachine>> {
        None
    }

    /// On the machine from [`StateMachine::first_release`], converts a remembered reply to the
    /// current encoding.
    fn current_reply(&self, reply: &Bytes) -> Bytes {
        reply.clone()
    }

    /// Returns whether the first release wrote `command`, or `None` if the bytes do not tell.
    fn is_first_release(&self, _command: &[u8]) -> Option<bool> {
        None
    }

    /// Returns whether this version can decode `command`. The log asks before each proposal, so
    /// this must be cheap. A command that passes must never count as [`StateMachine::undecodable`].
    fn can_decode(&self, _command: &[u8]) -> bool {
        true
    }

    /// Returns how many commands [`StateMachine::apply`] could not decode since the machine was
    /// made. A newer version may have written them, so the log can stop the replica when this rises.
    fn undecodable(&self) -> u64 {
        0
    }

    /// Returns every local setting that influences `apply`, the snapshot or the hash, each with its
    /// configuration key, such as `documents.bytes_max`.
    fn limits(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }

    /// Changes one of the [`StateMachine::limits`], and returns whether the machine has that limit.
    ///
    /// The value survives [`StateMachine::restore`], which never drops or refuses data because of a
    /// limit. A machine above a lowered budget keeps everything, and still allows deletes.
    fn set_limit(&mut self, _name: &str, _value: u64) -> bool {
        false
    }

    /// Returns how many commands and index builds one of the [`StateMachine::limits`] has refused
    /// since the machine was made.
    fn refused_for_room(&self) -> u64 {
        0
    }
}
