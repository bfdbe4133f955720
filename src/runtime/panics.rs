//! Converts a component's panic into a fault.

use super::active_incarnation::ActiveIncarnation;
use super::counters::count;
use crate::base::error::Fault;
use crate::component::panic_text;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Runs a component's code; a panic is a broken invariant.
pub(super) fn caught(live: &ActiveIncarnation, run: impl FnOnce() -> Result<(), Fault>) -> Result<(), Fault> {
    // The component is dropped after a panic, so its inconsistent state is never used.
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
        count(&live.counts().panics);
        Err(Fault::Broken(format!("panicked: {}", panic_text(&*panic))))
    })
}
