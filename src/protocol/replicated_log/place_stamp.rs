//! Notices an older state that was written over the existing files, as `cp` and `rsync --inplace` do.
//!
//! That keeps the creation time of each file. So a running replica creates the file [`PLACE`] anew, at its start and
//! then every few seconds. The new file has a *stamp*, which is its own creation time. Older content then has the stamp
//! of an older file. A quiet replica does so, too: otherwise its first write could be acknowledged under an old stamp.
//!
//! ```text
//!   create a draft -> write and sync it, with its creation time -> check the old file -> rename -> compare that time
//! ```
//!
//! A crash or a failure leaves the old file or the new one, each with its own stamp. The check notices a copy that was
//! put back while the replica runs, which the new file would turn into an original.

use super::extent::EXTENT;
use super::moves::Moves;
use super::place::{Birth, PLACE, PlaceFile, PlaceFinder};
use super::signal::{Halt, Host};
use crate::component::{Context, DiskDone, DiskOp, Token};
use crate::error::Fault;
use crate::time::Time;
use std::time::Duration;

const DRAFT: &str = "PLACE.draft";
/// The time between two stamps. Each costs two syncs, and a copy that is younger than this can go unnoticed.
const STAMP_PAUSE: Duration = Duration::from_secs(5);
const REPLACED: &str = "the files of its log were replaced or overwritten while it ran, so it reads them again: \
                        stop a node before you change its directory";

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Step {
    #[default]
    Idle,
    Creating,
    /// With the stamp.
    Writing(u64),
    Checking(u64),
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
    /// The birth in the last content without a stamp, and the creation time that its file has really got.
    unstamped: Option<(Birth, Option<u64>)>,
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
    /// Returns the birth for that content, with which a start after a crash accepts the file if it was created in time.
    pub(super) fn outdate(&mut self, cx: &Context<'_, impl Host>) -> Birth {
        let limit: Duration = Duration::from_millis(cx.wall_ms()) + STAMP_PAUSE;
        let birth: Birth = Birth::Before(u64::try_from(limit.as_nanos()).unwrap_or(u64::MAX));
        (self.began, self.is_spoilt, self.unstamped) = (None, true, Some((birth, None)));
        birth
    }

    /// Records which file has that content, once it is written.
    pub(super) fn written(&mut self, find: &PlaceFinder) {
        self.unstamped = self.unstamped.map(|(birth, _)| (birth, find(PLACE).born()));
    }

    /// Returns whether the present file, with this `content`, is not the one that the replica has written.
    fn is_replaced(&self, content: &PlaceFile, find: &PlaceFinder) -> bool {
        // A long replay, a slow disk or the clock of a file server can put the replica's own file behind its limit.
        let is_own: bool = self.unstamped == content.birth().map(|birth| (birth, find(PLACE).born()));
        !is_own && content.is_of_other_file(find)
    }

    pub(super) fn awaits(&self, token: Token) -> bool {
        self.pending.contains(&token)
    }

    /// Takes the result of an operation, unless that has failed. Returns whether the file now has a wrong stamp, and must
    /// be written without one.
    ///
    /// # Errors
    /// The directory is no longer the one that the replica has written.
    pub(super) fn finished(
        &mut self,
        (token, done): (Token, Option<DiskDone>),
        find: &PlaceFinder,
        moves: &Moves,
        cx: &mut Context<'_, impl Host>,
    ) -> Result<bool, Halt> {
        self.pending.retain(|pending| *pending != token);
        // An old file that is missing or unreadable needs the new one.
        self.is_spoilt |= done.is_none() && !matches!(self.step, Step::Checking(_));
        if !self.pending.is_empty() {
            return Ok(false);
        }
        match std::mem::take(&mut self.step) {
            _ if self.is_spoilt => {}
            Step::Creating => {
                let Some(stamp) = find(DRAFT).born() else { return Ok(false) };
                let bytes = PlaceFile::new(find, moves.clone(), Birth::Stamp(stamp)).text().into();
                let write = DiskOp::WriteAt { name: DRAFT.into(), offset: 0, bytes };
                self.ask(Step::Writing(stamp), [write, DiskOp::Sync { name: DRAFT.into() }], cx);
            }
            Step::Writing(stamp) => {
                let read = DiskOp::Read { name: PLACE.into(), offset: 0, bytes: DiskOp::READ_BYTES_MAX };
                self.ask(Step::Checking(stamp), [read], cx);
            }
            Step::Checking(stamp) => {
                if matches!(done, Some(DiskDone::Read(old)) if self.is_replaced(&PlaceFile::read(&old), find)) {
                    return Err(Fault::Broken(REPLACED.into()).into());
                }
                let rename = DiskOp::Rename { from: DRAFT.into(), to: PLACE.into() };
                self.ask(Step::Renaming(stamp), [rename, DiskOp::SyncDir { name: String::new() }], cx);
            }
            // NTFS can give a renamed file the creation time of the one that it replaces.
            Step::Renaming(stamp) if find(PLACE).born().is_some_and(|born| born != stamp) => {
                self.step = Step::Impossible
            }
            Step::Renaming(_) | Step::Idle | Step::Impossible => {}
        }
        Ok(self.step == Step::Impossible)
    }

    fn ask(&mut self, step: Step, ops: impl IntoIterator<Item = DiskOp>, cx: &mut Context<'_, impl Host>) {
        self.step = step;
        self.pending.extend(ops.into_iter().map(|op| cx.disk(op)));
    }
}
