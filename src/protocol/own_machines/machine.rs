//! The trait that users implement, and the versions and migrations of its state.

use crate::base::encoding::{from_whole, write_marked};
use crate::protocol::replicated_log::LEVEL_MAX;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::{self, Read, Write};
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
    /// such commands are refused. Return `false` for deletions, so that they can free space.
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

/// Begins a snapshot above version 0; two bytes with the version follow. No CBOR value begins so, and a user's own
/// format will not by chance.
const MARK: &[u8] = b"\xffnodewright version";

type Migration<M> = Box<dyn Fn(&mut dyn Read) -> io::Result<M> + Send + Sync>;

/// The version of a machine's state, and its migrations, for
/// [`Node::has_versioned_machine`](crate::Node::has_versioned_machine).
///
/// A node migrates when it loads a snapshot of an earlier version, and the nodes have different snapshots. So **a
/// command must have the same effect before and after the migration**.
/// [`MachineCheck::migrated_from`](crate::machine::MachineCheck::migrated_from) tests that.
///
/// A version is also needed if a field gets another type, such as `Option`, if a list becomes a set, or if a struct
/// with `flatten` gets a new or renamed field. Without one, the machine stops until all nodes have the new program. An
/// old program that meets a migrated snapshot stops the machine, and keeps its state.
///
/// ```
/// use nodewright::Node;
/// use nodewright::machine::{Applied, StateMachine, Versions};
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct TillV0 { euros: u64 }
///
/// #[derive(Default, serde::Serialize, serde::Deserialize)]
/// struct Till { cents: u64 }
///
/// impl StateMachine for Till {
///     const NAME: &'static str = "till";
///     type Command = u64;
///     type Output = ();
///
///     fn apply(&mut self, _: Applied, euros: u64) {
///         self.cents += 100 * euros;
///     }
/// }
///
/// let versions = Versions::new(1).migrate(0, |old: TillV0| Till { cents: 100 * old.euros });
/// Node::new("alpha", 0, 5).has_replicated_log("data").has_versioned_machine(Till::default, versions);
/// ```
#[must_use]
#[non_exhaustive]
pub struct Versions<M> {
    present: u16,
    migrations: Vec<(u16, Migration<M>)>,
}

impl<M: StateMachine> Versions<M> {
    /// Gives the type `M` the version `present`. A machine without `Versions` has version 0.
    pub fn new(present: u16) -> Self {
        Versions { present, migrations: Vec::new() }
    }

    /// Turns a state of the earlier version `from` into an `M`. If `Old` cannot decode that state whole, or `migrate`
    /// panics, the machine stops on this node and keeps its state.
    pub fn migrate<Old: Serialize + DeserializeOwned + 'static>(
        self,
        from: u16,
        migrate: impl Fn(Old) -> M + Send + Sync + 'static,
    ) -> Self {
        self.migrate_snapshot(from, move |snapshot| {
            let mut bytes = Vec::new();
            snapshot.read_to_end(&mut bytes)?;
            from_whole(&bytes).map(&migrate).map_err(io::Error::other)
        })
    }

    /// As [`Versions::migrate`], for a version that had its own [`StateMachine::snapshot`].
    pub fn migrate_snapshot(
        mut self,
        from: u16,
        restore: impl Fn(&mut dyn Read) -> io::Result<M> + Send + Sync + 'static,
    ) -> Self {
        self.migrations.push((from, Box::new(restore)));
        self
    }

    pub(crate) fn present(&self) -> u16 {
        self.present
    }

    /// Returns whether each migration reads an earlier version.
    pub(crate) fn is_ordered(&self) -> bool {
        self.migrations.iter().all(|(from, _)| *from < self.present)
    }

    /// Reads a snapshot of any known version.
    pub(super) fn restore(&self, snapshot: &mut dyn Read) -> io::Result<M> {
        let (version, unread) = read_version(snapshot)?;
        let (state, present) = (&mut unread.as_slice().chain(snapshot), self.present);
        let why = match self.migrations.iter().rfind(|(from, _)| *from == version).map(|(_, migration)| migration) {
            _ if version == present => return M::restore(state),
            Some(migrate) => match migrate(state) {
                Ok(migrated) => return Ok(migrated),
                Err(why) => format!("the migration from version {version} fails: {why}"),
            },
            None if version > present => format!("it has version {version}, and this program only {present}"),
            None => format!("it has version {version}, and this program lacks `Versions::migrate({version}, ..)`"),
        };
        Err(io::Error::other(why))
    }
}

impl<M> std::fmt::Debug for Versions<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Versions({} from {:?})", self.present, Vec::from_iter(self.migrations.iter().map(|(from, _)| from)))
    }
}

/// Writes the beginning of a snapshot.
pub(super) fn write_version(version: u16, out: &mut dyn Write) -> io::Result<()> {
    if version == 0 { Ok(()) } else { out.write_all(&[MARK, &version.to_be_bytes()].concat()) }
}

/// Reads the beginning of a snapshot. Returns its version, and the bytes of the state that were read with it.
pub(super) fn read_version(snapshot: &mut dyn Read) -> io::Result<(u16, Vec<u8>)> {
    let mut head = Vec::new();
    snapshot.take(MARK.len() as u64 + 2).read_to_end(&mut head)?;
    Ok(match head.strip_prefix(MARK) {
        Some(&[high, low]) => (u16::from_be_bytes([high, low]), Vec::new()),
        _ => (0, head),
    })
}
