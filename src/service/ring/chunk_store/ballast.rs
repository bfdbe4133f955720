//! The ballast reserves space, so that files can be deleted from a full disk: a deletion writes before it frees anything.

use super::disk::{Effects, Waiter};
use crate::component::DiskOp;

const BALLAST: &str = "ballast";

/// See the module.
#[derive(Default)]
pub(super) struct Ballast {
    bytes: u64,
    is_gone: bool,
}

impl Ballast {
    /// Starts to create a ballast of so many bytes. With 0, there is none, and the disk never counts as full.
    pub(super) fn new(bytes: u64, effects: &mut Effects) -> Self {
        let ballast = Ballast { bytes, is_gone: false };
        ballast.create(effects);
        ballast
    }

    /// Returns whether new chunks must be refused.
    pub(super) fn is_gone(&self) -> bool {
        self.is_gone
    }

    pub(super) fn create(&self, effects: &mut Effects) {
        if self.bytes > 0 {
            effects.disk(DiskOp::Allocate { name: BALLAST.into(), bytes: self.bytes }, Waiter::Ballast);
        }
    }

    pub(super) fn created(&mut self) {
        self.is_gone = false;
    }

    /// Deletes the ballast, because the disk is full.
    pub(super) fn give_up(&mut self, effects: &mut Effects) {
        if self.bytes > 0 {
            if !std::mem::replace(&mut self.is_gone, true) {
                log::warn!(target: "nodewright::ring_holder", "the disk is full; the ballast makes room for deletions");
            }
            effects.disk(DiskOp::Remove { name: BALLAST.into() }, Waiter::Nobody);
        }
    }
}
