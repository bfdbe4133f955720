//! One folder holds one store: that of a single node, or the cluster of one `up` command.
//!
//! **Guarantee.** No command begins a store in a folder that has another one, also if both commands start at once. Earlier
//! releases could do that; each store of such a folder still opens, with a warning.
//!
//! A lock on the folder itself shows its state. The lock ends with its process, so a crash leaves nothing behind.
//!
//! | lock | state |
//! |---|---|
//! | exclusive | `up` is starting its cluster, and the addresses in the folder may be old; or a peer is starting |
//! | shared | the cluster is ready, or a single node has begun its store |

use super::CliError;
use super::output_file::folder_of;
use crate::protocol::replicated_log;
use crate::runtime::transport::private;
use rustix::fs::FlockOperation::{self, NonBlockingLockExclusive, NonBlockingLockShared};
use std::fs::{self, File};
use std::io;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long a command waits for `up` to lock its folder. After `up &`, the shell may run the next command first.
const HEAD_START: Duration = Duration::from_millis(500);
/// How long to wait for a lock. A command that only tests the folder holds the lock briefly, so a lock that is held for
/// longer belongs to a running cluster.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(2);
/// Interval between two attempts to take the lock.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long the nodes of `up` have to start and agree on a leader.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(60);

/// The kind of store in a folder. Each kind has its own files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Layout {
    Node,
    Docs,
    Ring,
    Cloud,
    Stego,
}

impl Layout {
    const ALL: [Layout; 5] = [Layout::Node, Layout::Docs, Layout::Ring, Layout::Cloud, Layout::Stego];

    fn is_in(self, dir: &Path) -> bool {
        let has = |name: &str| dir.join(name).exists();
        match self {
            Layout::Node => has(replicated_log::NAME),
            Layout::Docs => has("cluster.json"),
            Layout::Ring => has("ring.json"),
            Layout::Cloud => has("cloud.json"),
            // Users also write these configuration files by hand, so require a server's data folder too.
            Layout::Stego => has("client.toml") && has("server1.toml") && has("server1"),
        }
    }

    fn describe(self) -> &'static str {
        match self {
            Layout::Node => "the store of a single node (`serve`)",
            Layout::Docs => "a cluster of `docs up`",
            Layout::Ring => "a ring of `ring up`",
            Layout::Cloud => "a cloud of `cloud up`",
            Layout::Stego => "a cluster of `stego up`",
        }
    }

    /// Describes a store of another layout in `dir`.
    pub(super) fn other_in(self, dir: &Path) -> Option<&'static str> {
        Layout::ALL.into_iter().find(|other| *other != self && other.is_in(dir)).map(Layout::describe)
    }

    /// Refuses a folder that has only another store. Warns if it has both.
    pub(super) fn check(self, dir: &Path) -> Result<(), CliError> {
        let Some(other) = self.other_in(dir) else { return Ok(()) };
        let (path, own) = (dir.display(), self.describe());
        let moving = "`docs backup` and `docs restore` move documents, `ring pull -r` and `ring push -r` move files";
        if !self.is_in(dir) {
            return Err(CliError::usage(format!(
                "{path} holds {other}, and a folder has only one store (nothing was done): start it with that command, \
                 or choose another --dir for {own}. {moving}"
            )));
        }
        log::warn!(
            "{path} holds two stores. This command uses {own}, and does not see {other}. Start that one, and move its \
             data out with --at: {moving}"
        );
        Ok(())
    }
}

/// Keeps other stores out of a folder while the value lives.
#[derive(Default)]
pub(super) struct FolderClaim {
    /// `None` if the claim needs no lock.
    folder: Option<File>,
    /// The folder, if the claim has made it.
    created: Option<PathBuf>,
}

impl FolderClaim {
    /// Claims `dir`, and creates it if necessary. If `layout` is a cluster, other commands for this folder wait until
    /// [`FolderClaim::ready`] is called.
    pub(super) fn take(dir: &Path, layout: Layout) -> Result<Self, CliError> {
        layout.check(dir)?;
        let (is_node, is_new) = (layout == Layout::Node, !layout.is_in(dir));
        // An existing node needs no lock here: `up` refuses a folder with a log, and the node's own lock file keeps
        // other nodes out.
        if is_node && !is_new {
            return Ok(FolderClaim::default());
        }
        let claim = match FolderClaim::lock(dir, if is_node { NonBlockingLockShared } else { NonBlockingLockExclusive })
        {
            Ok(claim) => claim.ok_or_else(|| running_already(dir))?,
            // The node's start will fail for the same cause, with a message that names the option.
            Err(_) if is_node => return Ok(FolderClaim::default()),
            Err(error) => return Err(CliError::usage(format!("{}: {error}", dir.display()))),
        };
        // Another command may have begun its store since the first check.
        if is_new {
            layout.check(dir)?;
        }
        Ok(claim)
    }

    /// Makes the commands for a peer's `profile` wait while the value lives. Errors are ignored here, because the
    /// peer's start reports them.
    #[cfg(feature = "cloud")]
    pub(super) fn of_starting_peer(profile: &Path) -> Self {
        FolderClaim::lock(profile, NonBlockingLockExclusive).ok().flatten().unwrap_or_default()
    }

    /// Creates `dir` if necessary, and locks it. Returns `None` if another command holds a conflicting lock for longer
    /// than `LOCK_WAIT_MAX`.
    fn lock(dir: &Path, lock: FlockOperation) -> io::Result<Option<Self>> {
        let missing = Vec::from_iter(dir.ancestors().take_while(|it| !it.as_os_str().is_empty() && !it.exists()));
        let folder = private::create_dir_all(dir).and_then(|()| File::open(dir))?;
        for created in &missing {
            let _ = File::open(folder_of(created)).and_then(|parent| parent.sync_all()); // it may be unreadable
        }
        let began = Instant::now();
        while lock_would_block(&folder, lock) {
            if began.elapsed() > LOCK_WAIT_MAX {
                return Ok(None);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(Some(FolderClaim { folder: Some(folder), created: missing.first().map(PathBuf::from) }))
    }

    /// Marks the cluster as ready, so waiting commands continue.
    pub(super) fn ready(&self) {
        if let Some(folder) = &self.folder {
            // If this fails, the waiting commands continue after their timeout.
            let _ = rustix::fs::flock(folder, FlockOperation::LockShared);
        }
    }
}

impl Drop for FolderClaim {
    fn drop(&mut self) {
        if let Some(dir) = &self.created {
            let _ = fs::remove_dir(dir); // succeeds only after a start that has written nothing
        }
    }
}

/// Takes a lock, or returns true if another lock is in the way. Some network file systems cannot lock a folder; only
/// the check of the layout protects those.
fn lock_would_block(folder: &File, lock: FlockOperation) -> bool {
    rustix::fs::flock(folder, lock) == Err(rustix::io::Errno::WOULDBLOCK)
}

fn running_already(dir: &Path) -> CliError {
    CliError::failed(format!(
        "the nodes of {} are running already (nothing was started): stop them, or choose another --dir",
        dir.display()
    ))
}

/// Returns whether a node runs in the folder `node`, or `None` if its lock does not tell.
fn is_running(node: &Path) -> Option<bool> {
    match File::open(node.join("lock")).ok()?.try_lock_shared() {
        Ok(()) => Some(false),
        Err(error) => matches!(error, fs::TryLockError::WouldBlock).then_some(true),
    }
}

/// Fails if one of these `nodes` is running in `dir`. Getting the folder's claim does not rule that out, because a node
/// can be started by hand.
pub(super) fn check_stopped(dir: &Path, nodes: impl Iterator<Item = String>) -> Result<(), CliError> {
    let began = Instant::now();
    for node in nodes {
        // The nodes of a killed `up` end a moment after it.
        while is_running(&dir.join(&node)) == Some(true) {
            if began.elapsed() > LOCK_WAIT_MAX {
                return Err(running_already(dir));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
    Ok(())
}

/// Returns whether an `up` command runs in `dir`.
pub(super) fn is_claimed(dir: &Path) -> bool {
    File::open(dir).is_ok_and(|folder| lock_would_block(&folder, NonBlockingLockExclusive))
}

/// Returns whether `dir` has nodes, and none of them runs.
fn is_stopped(dir: &Path) -> bool {
    let Ok(folder) = File::open(dir) else { return false };
    // Testing a node's lock file locks it for a moment, and a node that starts just then would fail. So hold the
    // folder's shared lock during the test, which makes `up` wait. Taking the exclusive lock first proves that no `up`
    // is running.
    if lock_would_block(&folder, NonBlockingLockExclusive) || lock_would_block(&folder, NonBlockingLockShared) {
        return false;
    }
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter_map(|entry| is_running(&entry.path())).max() == Some(false)
}

/// Refuses the `addresses` of a stopped cluster if something listens there: the request would reach another store.
pub(super) fn check_addresses(dir: &Path, addresses: &[String]) -> Result<(), CliError> {
    if !is_stopped(dir) {
        return Ok(());
    }
    let listens = |text: &&String| text.parse().is_ok_and(|at| TcpStream::connect_timeout(&at, HEAD_START).is_ok());
    // The cluster may have started meanwhile.
    let Some(address) = addresses.iter().find(listens).filter(|_| is_stopped(dir)) else { return Ok(()) };
    let message = format!(
        "the nodes of {} are not running, and another program has their address {address} (nothing was done): \
         start them, or reach that program with --at",
        dir.display()
    );
    Err(CliError { status: 4, message })
}

/// Waits up to `timeout` while `up` starts a cluster in `dir`. Read the cluster's addresses only afterwards.
pub(super) fn await_cluster(dir: &Path, timeout: Duration) {
    if Layout::Node.is_in(dir) && Layout::Node.other_in(dir).is_none() || dir.join("mesh.json").exists() {
        return;
    }
    await_start(dir, timeout, || false);
}

/// Waits up to `timeout` while a program is starting in `dir`. Unless `is_up` says that it runs already, first gives it
/// [`HEAD_START`] to take its lock.
pub(super) fn await_start(dir: &Path, timeout: Duration, is_up: impl Fn() -> bool) {
    let (began, is_held) = (Instant::now(), |lock| File::open(dir).is_ok_and(|folder| lock_would_block(&folder, lock)));
    while began.elapsed() < HEAD_START && !is_up() && !is_held(NonBlockingLockExclusive) {
        std::thread::sleep(POLL_INTERVAL);
    }
    while began.elapsed() < timeout && is_held(NonBlockingLockShared) {
        std::thread::sleep(POLL_INTERVAL);
    }
}
