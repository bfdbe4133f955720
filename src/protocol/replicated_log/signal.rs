//! The component's own inputs, and the ways in which a replica ends.

use super::calls::{ClientRequest, Propose};
use super::level::LevelStatus;
use super::message::Message;
use super::pieces::Pieces;
use crate::base::error::{CallError, Fault};
use crate::component::{NetComponent, Reply, Token};
use bytes::Bytes;

/// The component, as its parts see it. Through this bound, a part sends messages and sets timers without importing the
/// component.
pub(super) trait Host: NetComponent<Message = Message, Signal = Signal> {}

/// The component's timers.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum Timer {
    /// Advances the engine's clock by one tick.
    Tick,
    /// A proposal batch has waited long enough for more proposals.
    Gather,
    /// New reads have waited long enough for an earlier read index. The next flush requests their own.
    Reads,
    /// Entries or reads were left over at the end of a time slice. The next flush continues with them.
    NextTurn,
}

/// How a query on the worker pool has ended.
pub enum JobEnd {
    /// It has computed its answer.
    Answered(Bytes),
    /// It has used up its allowance.
    Interrupted,
    /// It has panicked.
    Panicked,
}

/// The component's own inputs.
pub enum Signal {
    /// A timer has fired.
    Timer(Timer),
    /// A query on the worker pool has ended.
    Done(Token, JobEnd),
    /// The worker pool has prepared the next entry.
    Prepared(Token),
    /// The worker pool has encoded the state for a snapshot.
    Encoded(Token, Option<Pieces>),
    /// A call that an upgrade has made is answered.
    UpgradeStep(Result<(), CallError>),
    /// A proposal needed a higher cluster level than this replica knew, and the read that brings the level up to date
    /// has ended. The flag is false if the replica could not catch up in time.
    CaughtUp(Propose, Reply<Propose>, bool),
    /// The answer for a client.
    ForClient(Reply<ClientRequest>, Result<LevelStatus, CallError>),
}

impl From<Timer> for Signal {
    fn from(timer: Timer) -> Self {
        Signal::Timer(timer)
    }
}

/// Why a replica cannot go on.
pub(super) enum Halt {
    /// The node restarts, and reads its directory again. With `Fault::Stop`, it stops instead.
    Fault(Fault),
    /// A restart would not help. The node keeps running, and reports this cause and remedy.
    Disabled(String),
    /// The group has removed this replica. It is disabled, too.
    Removed,
}

impl From<Fault> for Halt {
    fn from(fault: Fault) -> Self {
        Halt::Fault(fault)
    }
}

impl From<std::io::Error> for Halt {
    /// The content of the file is unknown after an error, so this incarnation must not use the file again.
    fn from(error: std::io::Error) -> Self {
        Halt::Fault(Fault::Broken(format!("the log's disk failed: {error}")))
    }
}
