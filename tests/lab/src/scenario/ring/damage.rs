//! Destroys copies, but never all copies of a part.
//!
//! At most one disk corrupts data, loses packs or has bad sectors, and at most one disk is lost.
//! Both happen only with three copies.

use crate::scenario::stacks::millis;
use nodewright::component::{DiskDone, DiskOp};
use nodewright::id::Kind;
use nodewright::service::ring::chunk_store::{NAME, Rot};
use nodewright::sim::{EventCounts, NodeIndex, SurvivingDisk, World};

/// The component that has the packs.
pub const STORE: Kind = Kind::of(NAME);
/// The number of an I/O error.
pub const EIO: i32 = 5;

/// Returns path and length of those packs, indexes and large chunks of a node whose paths contain `pattern`.
pub fn stored_files(world: &mut World, node: NodeIndex, pattern: &str) -> Vec<(String, u64)> {
    let mut all = Vec::new();
    for folder in (0..16).map(|number| format!("ring/chunks/{number:x}")).chain(["ring/packs".into()]) {
        if let Ok(DiskDone::List(files)) = world.use_disk(node, STORE, DiskOp::List { name: folder.clone() }) {
            all.extend(files.into_iter().map(|(name, bytes)| (format!("{folder}/{name}"), bytes)));
        }
    }
    all.retain(|(path, _)| path.contains(pattern));
    all
}

/// The damage that one world has done.
pub struct Damage {
    copies: u8,
    /// The node whose disk corrupts data.
    rots: NodeIndex,
    lost: Option<NodeIndex>,
    /// Parts that are known to be damaged.
    rotted: u64,
    packs_lost: u64,
    bad_sectors: u64,
    /// Whether a part may be damaged. Also set if the node did not answer in time.
    may_be_rotten: bool,
    /// A planted bug: a node that does not answer has damaged nothing.
    trusts_silence: bool,
    /// Whether any file of `rots` may be damaged, also its log. No other node may lose its log then.
    is_faulty: bool,
}

impl Damage {
    /// Creates the record of a world in which each part has so many `copies`.
    pub fn new(copies: u8, rots: NodeIndex) -> Self {
        Damage {
            copies,
            rots,
            lost: None,
            rotted: 0,
            packs_lost: 0,
            bad_sectors: 0,
            may_be_rotten: false,
            trusts_silence: false,
            is_faulty: false,
        }
    }

    /// Leaves all damage to the world's faulty machine, if it has one.
    pub(super) fn beside(self, faulty: Option<NodeIndex>) -> Self {
        Damage { rots: faulty.unwrap_or(self.rots), is_faulty: faulty.is_some(), ..self }
    }

    /// Plants the bug, or not.
    pub fn trusting_silence(self, trusts_silence: bool) -> Self {
        Damage { trusts_silence, ..self }
    }

    /// Empties the disk of `node`, if each part then keeps a copy.
    pub fn lose_disk(&mut self, world: &mut World, node: NodeIndex) {
        if self.lost.is_none() && !self.is_faulty && (self.copies > 2 && node != self.rots || !self.may_be_rotten) {
            self.lost = Some(node);
            world.crash(node);
            world.restart_with(node, SurvivingDisk::Nothing);
        }
    }

    /// A node refuses a folder whose format it cannot read. Its operator then gives it a new disk.
    pub(super) fn replace_refused_disk(&self, world: &mut World) {
        let read = DiskOp::Read { name: "ring/FORMAT".into(), offset: 0, bytes: 100 };
        let sound = NodeIndex(usize::from(self.rots.0 == 0));
        let mut format = |node: NodeIndex| format!("{:?}", world.use_disk(node, STORE, read.clone()));
        if self.is_faulty && format(self.rots) != format(sound) {
            world.crash(self.rots);
            world.restart_with(self.rots, SurvivingDisk::Nothing);
        }
    }

    /// Corrupts one byte of a stored part, if that part then keeps a copy.
    pub fn rot(&mut self, world: &mut World) {
        if self.must_spare() {
            return;
        }
        let nth = world.rng().usize(0..64);
        let rotted = world.call(self.rots, Rot(nth), millis(200));
        self.rotted += u64::from(rotted == Ok(true));
        // A node that crashes before it answers may have damaged the part.
        self.may_be_rotten |= rotted.unwrap_or(!self.trusts_silence);
    }

    /// Removes a pack of a stopped node or cuts it short, and leaves its index.
    pub(super) fn lose_pack(&mut self, world: &mut World) {
        if self.must_spare() {
            return;
        }
        world.crash(self.rots);
        if let Some((name, length)) = self.victim(world, ".pack") {
            let ops = match world.rng().u32(..3) {
                0 => [DiskOp::Allocate { name: name.clone(), bytes: length / 2 }, DiskOp::Sync { name }],
                _ => [DiskOp::Remove { name }, DiskOp::SyncDir { name: "ring/packs".into() }],
            };
            ops.into_iter().for_each(|op| _ = world.use_disk(self.rots, STORE, op));
            self.packs_lost += 1;
        }
        world.restart(self.rots, true);
    }

    /// Makes a sector of a pack, an index or a large chunk unreadable for good.
    pub(super) fn spoil_sector(&mut self, world: &mut World) {
        if let Some((name, length)) = self.victim(world, "") {
            let start = world.rng().u64(..=length) / 4096 * 4096;
            world.fail_reads(self.rots, STORE, &name, start..length.min(start + 4096), EIO);
            self.bad_sectors += 1;
        }
    }

    fn victim(&mut self, world: &mut World, pattern: &str) -> Option<(String, u64)> {
        let files = if self.must_spare() { Vec::new() } else { stored_files(world, self.rots, pattern) };
        self.may_be_rotten |= !files.is_empty();
        world.rng().choice(files)
    }

    fn must_spare(&self) -> bool {
        self.lost.is_some() && self.copies < 3 || self.lost == Some(self.rots)
    }

    /// Returns how many copies of one part the known damage can have destroyed.
    pub(super) fn copies_struck(&self) -> u64 {
        u64::from(self.lost.is_some())
            + u64::from(self.is_faulty || self.rotted + self.packs_lost + self.bad_sectors > 0)
    }

    pub(super) fn count(&self, counts: &mut EventCounts) {
        counts.extend([("disks lost", self.lost.is_some().into()), ("parts rotted", self.rotted)]);
        counts.extend([("packs lost", self.packs_lost), ("bad sectors", self.bad_sectors)]);
    }
}
