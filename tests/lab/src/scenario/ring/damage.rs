//! Destroys copies, but never all copies of a part.
//!
//! At most one disk corrupts data and at most one disk is lost. Both happen only with three copies.

use crate::scenario::stacks::millis;
use nodewright::service::ring::chunk_store::Rot;
use nodewright::sim::{EventCounts, NodeIndex, SurvivingDisk, World};

/// The damage that one world has done.
pub struct Damage {
    copies: u8,
    /// The node whose disk corrupts data.
    rots: NodeIndex,
    lost: Option<NodeIndex>,
    /// Parts that are known to be damaged.
    rotted: u64,
    /// Whether a part may be damaged. Also set if the node did not answer in time.
    may_be_rotten: bool,
    /// A planted bug: a node that does not answer has damaged nothing.
    trusts_silence: bool,
}

impl Damage {
    /// Creates the record of a world in which each part has so many `copies`.
    pub fn new(copies: u8, rots: NodeIndex) -> Self {
        Damage { copies, rots, lost: None, rotted: 0, may_be_rotten: false, trusts_silence: false }
    }

    /// Plants the bug, or not.
    pub fn trusting_silence(self, trusts_silence: bool) -> Self {
        Damage { trusts_silence, ..self }
    }

    /// Empties the disk of `node`, if each part then keeps a copy.
    pub fn lose_disk(&mut self, world: &mut World, node: NodeIndex) {
        if self.lost.is_none() && (self.copies > 2 && node != self.rots || !self.may_be_rotten) {
            self.lost = Some(node);
            world.crash(node);
            world.restart_with(node, SurvivingDisk::Nothing);
        }
    }

    /// Corrupts one byte of a stored part, if that part then keeps a copy.
    pub fn rot(&mut self, world: &mut World) {
        if self.lost.is_some() && self.copies < 3 || self.lost == Some(self.rots) {
            return;
        }
        let nth = world.rng().usize(0..64);
        let rotted = world.call(self.rots, Rot(nth), millis(200));
        self.rotted += u64::from(rotted == Ok(true));
        // A node that crashes before it answers may have damaged the part.
        self.may_be_rotten |= rotted.unwrap_or(!self.trusts_silence);
    }

    /// Returns how many copies of one part the known damage can have destroyed.
    pub(super) fn copies_struck(&self) -> u64 {
        u64::from(self.lost.is_some()) + u64::from(self.rotted > 0)
    }

    pub(super) fn count(&self, counts: &mut EventCounts) {
        counts.extend([("disks lost", self.lost.is_some().into()), ("parts rotted", self.rotted)]);
    }
}
