//! Notices an older state that was written over the existing files, as `cp` and `rsync --inplace` do.
//!
//! That keeps the creation time of each file. So a running replica creates the file [`PLACE`] anew, at its start and
//! whenever its log has grown. The new file ends with a *stamp*, which is its own creation time. Older content then has the
//! stamp of an older file.
//!
//! ```text
//!   write a draft -> append its creation time, and rename it -> compare that time
//! ```
//!
//! A crash leaves the old file, or the new one with or without its stamp. None of them looks like a copy.

use super::place::{PLACE, PlaceFile, PlaceFinder, stamp_line};
use super::signal::Host;
use crate::component::{Context, DiskOp, Token};
use crate::time::Time;
use std::time::Duration;

const DRAFT: &str = "PLACE.draft";
/// The least time between two stamps. Each costs two syncs, and a copy that is younger than this can go unnoticed.
const STAMP_PAUSE: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Step {
    #[default]
    Idle,
    Drafting(Token),
    /// With the creation time of the draft.
    Renaming(Token, u64),
    /// This file system keeps no creation times, or a rename changes them.
    Impossible,
}

/// See the module.
#[derive(Default)]
pub(super) struct Stamper {
    step: Step,
    /// When the last draft was begun, and the applied index at that time.
    last: Option<(Time, u64)>,
}

impl Stamper {
    pub(super) fn is_due(&self, applied: u64, now: Time) -> bool {
        self.step == Step::Idle && self.last.is_none_or(|(at, then)| applied != then && now.since(at) >= STAMP_PAUSE)
    }

    /// Begins a new file with this content.
    pub(super) fn begin(&mut self, file: &PlaceFile, applied: u64, cx: &mut Context<'_, impl Host>) -> Token {
        let token: Token = cx.disk(file.write(DRAFT));
        (self.step, self.last) = (Step::Drafting(token), Some((cx.now(), applied)));
        token
    }

    /// Drops a draft, because the file is written with newer content. That has no stamp yet.
    pub(super) fn outdate(&mut self) {
        if self.step != Step::Impossible {
            *self = Stamper::default();
        }
    }

    /// Takes the end of a disk operation, and returns the tokens of the next ones.
    pub(super) fn finished(
        &mut self,
        token: Token,
        is_done: bool,
        find: &PlaceFinder,
        cx: &mut Context<'_, impl Host>,
    ) -> Vec<Token> {
        let mut next: Vec<Token> = Vec::new();
        self.step = match self.step {
            Step::Drafting(awaited) | Step::Renaming(awaited, _) if awaited != token => self.step,
            Step::Drafting(_) if is_done => find(DRAFT).born().map_or(Step::Impossible, |born| {
                let stamp: Token = cx.disk(DiskOp::Append { name: DRAFT.into(), bytes: stamp_line(born).into() });
                let rename: Token = cx.disk(DiskOp::Rename { from: DRAFT.into(), to: PLACE.into() });
                next.extend([stamp, rename]);
                Step::Renaming(rename, born)
            }),
            // NTFS gives a renamed file the creation time of the one that it replaces.
            Step::Renaming(_, born) if is_done && find(PLACE).born() != Some(born) => Step::Impossible,
            Step::Drafting(_) | Step::Renaming(..) => Step::Idle,
            Step::Idle | Step::Impossible => self.step,
        };
        next
    }

    /// Returns whether this file system takes no stamps.
    pub(super) fn is_impossible(&self) -> bool {
        self.step == Step::Impossible
    }
}
