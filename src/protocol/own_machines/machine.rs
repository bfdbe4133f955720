//! The trait that users implement.

use crate::base::encoding::{from_whole, write_marked};
use crate::protocol::replicated_log::LEVEL_MAX;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;
use std::time::Duration;

/// A state that all voters keep equal, by applying the same commands in the same order.
///
/// Add it with [`Node::has_state_machine`](crate::Node::has_state_machine). [The tutorial](crate::guide::tutorial)
/// has a complete program, and [the guide](crate::guide::changing_types) the rules for changing a machine.
///
/// All methods run inside the log, on any thread that calls it, also in an `_async` call. So they must be short, use
/// little stack, and neither wait nor take a lock that a caller may hold.
pub trait StateMachine: Serialize + DeserializeOwned + Send + 'static {
    /// Names the machine in the log: 1 to 64 bytes. It must never change.
    const NAME: &'static str;
    /// A request to change the state; at most 1 MiB when encoded.
    type Command: Serialize + DeserializeOwned + Send + 'static;
    /// The answer to a command. Use a `Result` for commands that the machine rejects.
    ///
    /// If an output would not arrive unchanged, the call fails, and says that the command was applied.
    type Output: Serialize + DeserializeOwned + Send + 'static;

    /// Applies a command. It runs on each replica, and may run again after a restart.
    ///
    /// The result must depend only on `self`, `at` and `command`: use no clock, no random numbers and no order of a
    /// `HashMap`. After a panic, or if replicas differ, the machine [stops](super::MachineStopped) and loses nothing.
    fn apply(&mut self, at: Applied, command: Self::Command) -> Self::Output;

    /// Returns whether `command` may make the state larger; by default, each may. While the cluster's disks are full,
    /// such commands are refused. Return `false` for deletions, so that they can make room.
    fn needs_room(_command: &Self::Command) -> bool {
        true
    }

    /// Writes the state. The default uses serde. Replace it together with [`StateMachine::restore`].
    ///
    /// After commands, the replicas also encode their states inside the log to compare them: about once a second, and
    /// less often for large states. Each snapshot up to 64 MiB is read back and compared. A larger one is read back
    /// only if the state holds `Some(None)` or `Some(())`.
    ///
    /// # Errors
    /// An error stops the machine on this node.
    fn snapshot(&self, out: &mut dyn io::Write) -> io::Result<()> {
        write_marked(self, out)
    }

    /// Reads a state that [`StateMachine::snapshot`] of this or an earlier program has written.
    ///
    /// # Errors
    /// An error stops the machine on this node. The default also fails for a field that this program would drop.
    fn restore(snapshot: &mut dyn io::Read) -> io::Result<Self> {
        let mut bytes = Vec::new();
        snapshot.read_to_end(&mut bytes)?;
        from_whole(&bytes).map_err(io::Error::other)
    }
}

/// The place of a command in the log. It is equal on all replicas.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Applied {
    /// The log index. It rises with each command, but has gaps.
    pub index: u64,
    /// The cluster's time since 1970 at the proposal, in whole milliseconds. If the machine's previous command has a
    /// later time, it is that time. No minority of the voters' wall clocks can move it.
    ///
    /// It is the time on which a majority of the voters' clocks agrees. It never goes back, so a majority that is far
    /// ahead moves the machine's time for good.
    pub time: Duration,
    /// The [cluster level](crate::guide::upgrading) at this index: 2 or more. It never falls.
    pub level: u8,
}

impl Applied {
    /// Creates a value for tests that call [`StateMachine::apply`] directly. It has the highest level.
    pub fn new(index: u64, time: Duration) -> Self {
        Applied { index, time, level: LEVEL_MAX }
    }
}
