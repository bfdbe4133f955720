//! Proves that the disk still works while nothing is written. Otherwise an idle replica would count as a safe copy with
//! a disk that hangs, has become read-only, or has lost its folder.

use super::identity::IDENTITY;
use super::signal::Host;
use crate::component::{Context, DiskDone, DiskOp, Token};
use std::io;

/// Ticks between two checks, and until an unanswered check counts as hanging: 10 s.
const PAUSE_TICKS: u32 = 400;
/// Ticks until a failed check is repeated: 1 s.
const RETRY_TICKS: u32 = 40;
/// A file that never exists. Removing it needs no room and changes nothing, but only a writable disk allows it.
const ABSENT: &str = "PULSE";

/// See the module.
#[derive(Default)]
pub(super) struct Pulse {
    /// Ticks since the last check has begun.
    ticks: u32,
    reading: Option<Token>,
    removing: Option<Token>,
    /// The error of the last removal.
    refusal: Option<String>,
}

impl Pulse {
    /// Begins a check, if one is due.
    pub(super) fn tick(&mut self, cx: &mut Context<'_, impl Host>) {
        self.ticks = self.ticks.saturating_add(1);
        if !self.is_checking() && self.ticks >= if self.refusal.is_some() { RETRY_TICKS } else { PAUSE_TICKS } {
            self.ticks = 0;
            self.reading = Some(cx.disk(DiskOp::read_uncached(IDENTITY, 0, 1)));
            self.removing = Some(cx.disk(DiskOp::Remove { name: ABSENT.into() }));
        }
    }

    pub(super) fn awaits(&self, token: Token) -> bool {
        self.reading == Some(token) || self.removing == Some(token)
    }

    /// Takes the result of an operation. Returns whether the replica's files may be gone.
    pub(super) fn finished(&mut self, token: Token, result: &io::Result<DiskDone>) -> bool {
        if self.removing.take_if(|removing| *removing == token).is_some() {
            let error = result.as_ref().err().filter(|error| error.kind() != io::ErrorKind::StorageFull);
            self.refusal = error.map(|error| format!("the disk refuses changes: {error}"));
            return false;
        }
        self.reading = None;
        !matches!(result, Ok(DiskDone::Read(bytes)) if !bytes.is_empty())
    }

    /// Returns what is wrong with the disk.
    pub(super) fn fault(&self) -> Option<&str> {
        let hangs = self.is_checking() && self.ticks >= PAUSE_TICKS;
        hangs.then_some("the disk has not answered for 10 s").or(self.refusal.as_deref())
    }

    fn is_checking(&self) -> bool {
        self.reading.is_some() || self.removing.is_some()
    }
}
