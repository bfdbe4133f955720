//! The ballast file reserves space, so that files can be deleted from a full disk.
//! A deletion must write records to two logs before it frees any space.
//!
//! ```text
//!   the node starts     ballast deleted, directory recovered, ballast created again
//!   the disk is full    ballast deleted: its space is for the logs; parts are rejected as Full
//!   after a deletion, or after a while    ballast created again if it fits; parts are accepted
//! ```

use super::component::{Cx, PartStore, Timer};
use super::operations::AfterDisk;
use crate::component::DiskOp;
use std::io;
use std::time::Duration;

/// The name of the ballast file.
const BALLAST: &str = "ballast";
/// Interval between attempts to create a missing ballast file.
const AGAIN_AFTER: Duration = Duration::from_secs(5);

/// Whether the ballast file exists.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum BallastState {
    /// The first attempt to create the file is pending. Parts are accepted meanwhile.
    #[default]
    Asked,
    There,
    /// The disk is full.
    Gone,
}

/// See [the module](self).
#[derive(Default)]
pub(super) struct Ballast {
    /// Size of the ballast file, in bytes; 0 disables it.
    pub(super) bytes: u64,
    pub(super) kept: BallastState,
}

impl Ballast {
    /// Returns the operation that deletes the ballast file, to free space for the recovery.
    pub(super) fn before_boot(&self) -> Option<DiskOp> {
        (self.bytes > 0).then(|| DiskOp::Remove { name: BALLAST.into() })
    }

    /// Whether parts have to be refused.
    pub(super) fn is_gone(&self) -> bool {
        self.kept == BallastState::Gone
    }
}

impl PartStore {
    pub(super) fn make_ballast(&mut self, cx: Cx<'_, '_>) {
        if self.ballast.bytes > 0 && self.ballast.kept != BallastState::There {
            let token = cx.disk(DiskOp::Allocate { name: BALLAST.into(), bytes: self.ballast.bytes });
            self.work.insert(token, AfterDisk::Ballast);
        }
    }

    pub(super) fn ballast_made(&mut self, result: &io::Result<()>, cx: Cx<'_, '_>) {
        match result {
            Ok(()) => self.ballast.kept = BallastState::There,
            // The file may have been created partially.
            Err(_) => self.drop_ballast(cx),
        }
    }

    /// Deletes the ballast file because the disk is full.
    pub(super) fn drop_ballast(&mut self, cx: Cx<'_, '_>) {
        if self.ballast.bytes == 0 {
            return;
        }
        if self.ballast.kept == BallastState::There {
            log::warn!(
                target: "nodewright::ring_holder",
                "{}: the disk is full; the ballast file was deleted to make room for deletions",
                cx.me()
            );
        }
        self.ballast.kept = BallastState::Gone;
        self.run_or_fail(DiskOp::Remove { name: BALLAST.into() }, cx);
        cx.set_timer(Timer::Ballast, AGAIN_AFTER);
    }
}
