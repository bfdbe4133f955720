//! Finishes a compaction that a crash has interrupted. Its snapshot has taken the ballast's room, and the older files
//! still have theirs, so no further snapshot fits.
//!
//! The older files may go only if the newest snapshot's name is durable. A sync alone cannot prove that, because an
//! earlier one may have failed, and there is no room for a second file. So the name is written anew:
//!
//! ```text
//!   rename the snapshot -> rename it back -> sync the directory -> the older files may go
//! ```
//!
//! A start that finds the second name renames the snapshot back.

use super::load_directory::{RENAMED, SNAPSHOTS, snapshot_name};
use super::signal::Host;
use crate::component::{Context, DiskDone, DiskOp, Token};
use std::io;

/// See the module.
#[derive(Default)]
pub(super) struct Leftovers {
    /// The last snapshot whose name was written anew.
    index: u64,
    /// The operations that are under way.
    steps: Option<[Token; 3]>,
    /// Whether the first of them has failed, so that nothing has changed.
    was_refused: bool,
}

impl Leftovers {
    /// Writes the name of the snapshot `index` anew, unless that was done.
    pub(super) fn renew(&mut self, index: u64, cx: &mut Context<'_, impl Host>) {
        if self.steps.is_some() || index == 0 || index == self.index && !self.was_refused {
            return;
        }
        let (name, second) = (snapshot_name(index), snapshot_name(index) + RENAMED);
        // Operations keep their order, so no reader of the snapshot comes between these.
        let steps = [
            DiskOp::Rename { from: name.clone(), to: second.clone() },
            DiskOp::Rename { from: second, to: name },
            DiskOp::SyncDir { name: SNAPSHOTS.into() },
        ];
        *self = Leftovers { index, steps: Some(steps.map(|step| cx.disk(step))), was_refused: false };
    }

    pub(super) fn awaits(&self, token: Token) -> bool {
        self.steps.is_some_and(|steps| steps.contains(&token))
    }

    /// Takes the result of an awaited operation. Returns the snapshot's index once its name is durable.
    ///
    /// # Errors
    /// The disk has failed after the first operation.
    pub(super) fn finished(&mut self, token: Token, result: io::Result<DiskDone>) -> io::Result<Option<u64>> {
        let Some([first, _, last]) = self.steps else { return Ok(None) };
        // Some file systems need room even for a new name. The node can still serve reads.
        self.was_refused |= token == first && result.is_err();
        if !self.was_refused {
            result?;
        }
        if token != last {
            return Ok(None);
        }
        self.steps = None;
        // The next refused snapshot brings another attempt.
        Ok(if self.was_refused { None } else { Some(self.index) })
    }
}
