//! Notices an older state that was written over the existing files, as `cp` and `rsync --inplace` do.
//!
//! That keeps the creation time of each file. So a running replica creates the file [`PLACE`] anew, at its start and
//! then every few seconds. The new file has a *stamp*, which is its own creation time. Older content then has the stamp
//! of an older file. A quiet replica does so, too: otherwise its first write could be acknowledged under an old stamp.
//!
//! ```text
//!   create a draft -> write and sync it, with its creation time -> rename it -> compare that time
//! ```
//!
//! A crash or a failure leaves the old file or the new one, each with its own stamp.

use super::extent::EXTENT;
use super::moves::Moves;
use super::place::{PLACE, PlaceFile, PlaceFinder};
use super::signal::Host;
use crate::component::{Context, DiskOp, Token};
use crate::time::Time;
use std::time::Duration;

const DRAFT: &str = "PLACE.draft";
/// The time between two stamps. Each costs two syncs, and a copy that is younger than this can go unnoticed.
const STAMP_PAUSE: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Step {
    #[default]
    Idle,
    Creating,
    /// With the stamp.
    Writing(u64),
    Renaming(u64),
    /// A rename changes the creation time on this file system.
    Impossible,
}

/// See the module.
#[derive(Default)]
pub(super) struct Stamper {
    step: Step,
    /// The operations of the step that have not ended.
    pending: Vec<Token>,
    /// Whether the draft must not be used.
    is_spoilt: bool,
    /// When the last draft was begun.
    began: Option<Time>,
}

impl Stamper {
    /// Begins a new file if that is due.
    pub(super) fn tick(&mut self, find: &PlaceFinder, cx: &mut Context<'_, impl Host>) {
        if self.step != Step::Idle || self.began.is_some_and(|began| cx.now().since(began) < STAMP_PAUSE) {
            return;
        }
        (self.began, self.is_spoilt) = (Some(cx.now()), false);
        if find(EXTENT).born().is_some() {
            // Unlike a write, this operation leaves the reserve of a full disk alone.
            self.ask(Step::Creating, [DiskOp::Allocate { name: DRAFT.into(), bytes: 1 }], cx);
        }
    }

    /// Drops the draft, because the file is being written with newer content. That needs a stamp at once.
    pub(super) fn outdate(&mut self) {
        (self.began, self.is_spoilt) = (None, true);
    }

    pub(super) fn awaits(&self, token: Token) -> bool {
        self.pending.contains(&token)
    }

    /// Takes the end of an operation. Returns whether the file now has a wrong stamp, and must be written without one.
    pub(super) fn finished(
        &mut self,
        (token, is_done): (Token, bool),
        find: &PlaceFinder,
        moves: &Moves,
        cx: &mut Context<'_, impl Host>,
    ) -> bool {
        self.pending.retain(|pending| *pending != token);
        self.is_spoilt |= !is_done;
        if !self.pending.is_empty() {
            return false;
        }
        match std::mem::take(&mut self.step) {
            _ if self.is_spoilt => {}
            Step::Creating => {
                let Some(stamp) = find(DRAFT).born() else { return false };
                let bytes = PlaceFile::new(find, moves.clone(), Some(stamp)).text().into();
                let write = DiskOp::WriteAt { name: DRAFT.into(), offset: 0, bytes };
                self.ask(Step::Writing(stamp), [write, DiskOp::Sync { name: DRAFT.into() }], cx);
            }
            Step::Writing(stamp) => {
                let rename = DiskOp::Rename { from: DRAFT.into(), to: PLACE.into() };
                self.ask(Step::Renaming(stamp), [rename, DiskOp::SyncDir { name: String::new() }], cx);
            }
            // NTFS can give a renamed file the creation time of the one that it replaces.
            Step::Renaming(stamp) if find(PLACE).born().is_some_and(|born| born != stamp) => {
                self.step = Step::Impossible
            }
            Step::Renaming(_) | Step::Idle | Step::Impossible => {}
        }
        self.step == Step::Impossible
    }

    fn ask(&mut self, step: Step, ops: impl IntoIterator<Item = DiskOp>, cx: &mut Context<'_, impl Host>) {
        self.step = step;
        self.pending.extend(ops.into_iter().map(|op| cx.disk(op)));
    }
}
