//! The disks of a world: performs the components' disk operations, and injects disk faults on request of the test or at
//! random.

use super::{NodeIndex, World};
use crate::base::id::Kind;
use crate::component::{DiskOp, ErasedInput, Token};
use crate::sim::disk::DiskSnapshot;
use crate::sim::faults::{CrashLoss, DiskFault, SurvivingDisk};
use crate::sim::queue::SimEvent;
use crate::sim::randomness::Source;
use crate::sim::trace::SimTraceEvent;
use rustix::io::Errno;
use std::io;
use std::time::Duration;

impl World {
    /// Restarts a crashed node with the disk state that `kept` selects.
    pub fn restart_with(&mut self, node: NodeIndex, kept: SurvivingDisk) {
        self.ensure_started();
        if !self.nodes[node.0].up {
            self.keep_disk(node.0, kept);
            self.count("restarts");
            self.start_incarnation(node.0, 0);
        }
    }

    /// Saves the durable state of a node's disk for [`SurvivingDisk::Older`]. The next start replaces the snapshot.
    pub fn snapshot_disk(&mut self, node: NodeIndex) {
        self.ensure_started();
        self.nodes[node.0].storage.snapshot();
    }

    /// Returns the durable state of a node's disk, as a snapshot of its volume would hold it.
    pub fn save_disk(&mut self, node: NodeIndex) -> DiskSnapshot {
        self.ensure_started();
        self.nodes[node.0].storage.save()
    }

    /// Restarts a crashed node with a disk state from [`World::save_disk`], however often the node has started since.
    pub fn restart_from(&mut self, node: NodeIndex, snapshot: DiskSnapshot) {
        self.nodes[node.0].storage.set_older(snapshot);
        self.restart_with(node, SurvivingDisk::Older);
    }

    /// Limits a node's disk to `bytes`; `None` removes the limit. Existing data is kept.
    ///
    /// A write beyond the limit stores the part that fits, then fails with ENOSPC ([`io::ErrorKind::StorageFull`]).
    /// The used space is the sum of all file lengths, including holes.
    pub fn set_disk_space(&mut self, node: NodeIndex, bytes: Option<u64>) {
        self.ensure_started();
        self.nodes[node.0].storage.set_space(bytes);
    }

    /// Makes each sync of this node take `time` longer, also after restarts and [`World::heal`]. The component's later
    /// operations wait for the sync. For a slow network, set [`FaultPlan::delay`](crate::sim::FaultPlan::delay).
    pub fn set_sync_time(&mut self, node: NodeIndex, time: Duration) {
        self.nodes[node.0].sync_time = time;
    }

    /// Makes the component's next disk operation of this kind fail with EIO, even after a restart.
    /// [`World::heal`] cancels the fault.
    pub fn fail_next_disk(&mut self, node: NodeIndex, component: Kind, fault: DiskFault) {
        self.ensure_started();
        self.nodes[node.0].storage.arm(component, fault);
    }

    /// Whether a crash of the node's machine would lose writes now, because a file has writes that were not synced.
    ///
    /// With [`World::run_until`], a test can crash a node exactly between a write and its sync.
    pub fn has_unsynced_writes(&self, node: NodeIndex) -> bool {
        self.nodes.get(node.0).is_some_and(|node| node.storage.has_unsynced_writes())
    }

    /// Crashes the node in its next write to a file of `directory`, at the latest after `limit`. The file keeps its
    /// name and a prefix of that write. Returns whether there was such a write.
    #[cfg(feature = "lab")]
    pub fn crash_in_write(&mut self, node: NodeIndex, directory: &str, limit: Duration) -> bool {
        let writes = self.run_until(|world| world.nodes[node.0].storage.writes_in(directory), limit);
        self.nodes[node.0].storage.tear_write(directory, self.random.of(Source::Disk(node.0)));
        self.crash(node);
        writes
    }

    /// Returns how many operations the disk of a node has performed.
    #[cfg(feature = "lab")]
    pub fn disk_operations(&self, node: NodeIndex) -> u64 {
        self.nodes[node.0].storage.operations
    }

    /// Flips a bit in the durable content of a component's file; bit 0 is the lowest bit of the first byte.
    /// Running components see the change at once. Returns false if the durable content has no such bit.
    pub fn flip_bit(&mut self, node: NodeIndex, component: Kind, file: &str, bit: u64) -> bool {
        self.ensure_started();
        let flipped = self.nodes[node.0].storage.flip(component, file, bit);
        if flipped {
            self.count("bits flipped");
            self.trace_disk_event(node.0, format!("bit {bit} of {file} flips"));
        }
        flipped
    }

    /// Damages one random file of the node, after all its writes have reached the disk. The file is shortened, removed,
    /// changed in one byte, put back to its state at the node's last start, or gets a byte whose reads always fail.
    /// [`World::heal`] does not undo that. Returns false if nothing was damaged, because the file had no data.
    pub fn damage_file(&mut self, node: NodeIndex) -> bool {
        self.ensure_started();
        let damage = self.nodes[node.0].storage.damage(self.random.of(Source::Disk(node.0)));
        if let Some((name, fault)) = &damage {
            self.count(fault);
            self.trace_disk_event(node.0, format!("{fault}: {name}"));
        }
        damage.is_some()
    }

    /// Puts a durable file into a component's directory, as an earlier program would have left it.
    #[cfg(feature = "lab")]
    pub fn write_file(&mut self, node: NodeIndex, component: Kind, file: &str, bytes: Vec<u8>) -> bool {
        let write = DiskOp::Replace { name: file.into(), bytes: bytes.into() };
        self.nodes[node.0].storage.perform(component, write, self.random.of(Source::Disk(node.0))).is_ok()
    }

    /// Removes a component's file, and counts that as damage. Returns false if the disk has failed.
    #[cfg(feature = "lab")]
    pub fn remove_file(&mut self, node: NodeIndex, component: Kind, file: &str) -> bool {
        self.count("files missing");
        self.use_disk(node, component, DiskOp::Remove { name: file.into() }).is_ok()
    }

    /// Cuts a component's file to `bytes` bytes. Returns whether that has worked.
    #[cfg(feature = "lab")]
    pub fn shorten_file(&mut self, node: NodeIndex, component: Kind, file: &str, bytes: u64) -> bool {
        self.count("files shortened");
        self.use_disk(node, component, DiskOp::Allocate { name: file.into(), bytes }).is_ok()
    }

    /// Removes the files in one folder of a component, as an operator's mistake would. `""` is the component's directory.
    #[cfg(feature = "lab")]
    pub fn remove_files(&mut self, node: NodeIndex, component: Kind, folder: &str) {
        let mut perform = |op| self.nodes[node.0].storage.perform(component, op, self.random.of(Source::Disk(node.0)));
        if let Ok(crate::component::DiskDone::List(files)) = perform(DiskOp::List { name: folder.into() }) {
            let paths = files.into_iter().map(|(file, _)| format!("{folder}/{file}").trim_start_matches('/').into());
            let ops = paths.map(|name| DiskOp::Remove { name }).chain([DiskOp::SyncDir { name: folder.into() }]);
            ops.for_each(|op| _ = perform(op));
        }
    }

    /// Performs `op` in a component's directory at once, without telling the component.
    ///
    /// # Errors
    /// The operation has failed.
    #[cfg(feature = "lab")]
    pub fn use_disk(&mut self, node: NodeIndex, component: Kind, op: DiskOp) -> io::Result<crate::component::DiskDone> {
        self.nodes[node.0].storage.perform(component, op, self.random.of(Source::Disk(node.0)))
    }

    /// Lets each read of these `bytes` of a file fail, also after [`World::heal`]. An empty range ends that. A new file of
    /// the same name is healthy.
    #[cfg(feature = "lab")]
    pub fn fail_reads(
        &mut self,
        node: NodeIndex,
        component: Kind,
        file: &str,
        bytes: std::ops::Range<u64>,
        errno: i32,
    ) {
        self.nodes[node.0].storage.disk(component).fail_reads(file, bytes, Errno::from_raw_os_error(errno));
    }

    /// Performs a component's disk operation.
    pub(super) fn disk_op(&mut self, node: usize, cell: usize, token: Token, op: DiskOp) {
        let component = self.nodes[node].cells[cell].kind;
        let what = operation_name(&op);
        let result = self.nodes[node].storage.perform(component, op, self.random.of(Source::Disk(node)));
        if let Err(error) = &result {
            self.disk_failed(node, error, what);
        }
        self.enqueue(node, cell, ErasedInput::Disk { token, result });
    }

    /// Counts and traces a failed operation if the cause was a disk fault (EIO or ENOSPC).
    pub(super) fn disk_failed(&mut self, node: usize, error: &io::Error, what: &str) {
        let errno = Errno::from_io_error(error);
        if errno == Some(Errno::IO) {
            self.count("disk errors");
            self.trace_disk_event(node, format!("{what} fails: EIO"));
        } else if errno == Some(Errno::NOSPC) {
            self.count("disk full");
            self.trace_disk_event(node, format!("{what} fails: ENOSPC"));
        }
    }

    /// Simulates a machine crash on a node's disk: unsynced data may be lost.
    pub(super) fn crash_disk(&mut self, node: usize) {
        let loss = self.nodes[node].storage.crash(&self.faults.disk, self.random.of(Source::Disk(node)));
        let CrashLoss { writes, torn, reordered, names, flipped } = loss;
        let counts = [
            ("writes lost", writes),
            ("writes torn", torn),
            ("writes reordered", reordered),
            ("names lost", names),
            ("bits flipped", flipped),
        ];
        let mut text = Vec::new();
        for (what, count) in counts.into_iter().filter(|(_, count)| *count > 0) {
            *self.counts.entry(what).or_insert(0) += count;
            text.push(format!("{what}: {count}"));
        }
        if !text.is_empty() {
            self.trace_disk_event(node, text.join(", "));
        }
    }

    /// Prepares the disk for the node's next incarnation, as `kept` selects.
    pub(super) fn keep_disk(&mut self, node: usize, kept: SurvivingDisk) {
        let (counted, text) = match kept {
            SurvivingDisk::All => return,
            SurvivingDisk::Older => ("disks older", "is reset to an older state"),
            SurvivingDisk::Nothing => ("disks wiped", "is empty"),
        };
        if self.nodes[node].storage.components().len() > 0 {
            self.nodes[node].storage.keep(kept);
            self.count(counted);
            self.trace_disk_event(node, text.to_owned());
        }
    }

    /// Chooses the disk state for a randomly crashed node that restarts without a wiped disk.
    pub(super) fn draw_kept(&mut self, node: NodeIndex) -> SurvivingDisk {
        if self.random.of(Source::Disk(node.0)).f64() < self.faults.disk.older {
            SurvivingDisk::Older
        } else {
            SurvivingDisk::All
        }
    }

    /// Injects `fault` into the disk of a random component, if the node is allowed to fail.
    pub(super) fn inject_disk_fault(&mut self, node: NodeIndex, fault: DiskFault) {
        let components: Vec<Kind> = self.nodes[node.0].storage.components().collect();
        if !components.is_empty() && self.may_fail(node) {
            let component = components[self.random.of(Source::Disk(node.0)).usize(0..components.len())];
            self.nodes[node.0].storage.arm(component, fault);
        }
    }

    /// Makes the node's disk full for a while, if the node is allowed to fail.
    pub(super) fn fill_disk(&mut self, node: NodeIndex) {
        if self.nodes[node.0].storage.full.is_multiple_of(2) && self.may_fail(node) {
            let storage = &mut self.nodes[node.0].storage;
            storage.full += 1;
            let longest = self.faults.disk.full.map_or(Duration::ZERO, |fault| fault.lasting);
            let lasting = longest.mul_f64(self.random.of(Source::Disk(node.0)).f64());
            let event = SimEvent::DiskRoom { node: node.0 as u16, full: storage.full };
            self.queue.plan(self.now + lasting, event);
        }
    }

    /// Ends the disk-full period with the number `full`, unless it has already ended.
    pub(super) fn disk_has_room(&mut self, node: usize, full: u32) {
        let storage = &mut self.nodes[node].storage;
        if storage.full == full {
            storage.full += 1;
        }
    }

    fn trace_disk_event(&mut self, node: usize, text: String) {
        let incarnation = self.nodes[node].incarnation();
        self.trace.push(self.now, incarnation, SimTraceEvent::Disk(text.into()));
    }
}

/// Returns the operation's name for transcripts.
fn operation_name(op: &DiskOp) -> &'static str {
    match op {
        DiskOp::Append { .. } => "an append",
        DiskOp::WriteAt { .. } => "a write",
        DiskOp::Sync { .. } => "a sync",
        DiskOp::Allocate { .. } => "a preallocation",
        DiskOp::Replace { .. } => "a replacement",
        DiskOp::Rename { .. } => "a renaming",
        DiskOp::SyncDir { .. } => "a sync of a directory",
        DiskOp::Read { .. } => "a read",
        DiskOp::List { .. } => "a list",
        DiskOp::Remove { .. } => "a removal",
    }
}
