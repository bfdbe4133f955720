//! Recorded runs: saves a simulated world as a [trace](crate::base::trace), and applies the simulator's checkers to traces of
//! simulated or real runs.
//!
//! [`record`] converts the simulator's in-memory trace to a trace that can be saved. [`replay`] converts it back, for
//! the checkers of [`crate::sim::check`] or your own checkers. [`judge`] runs the built-in checkers.

mod judge;
mod record;
mod replay;

pub use judge::{Judgement, PropertyResult, judge};
pub use record::record;
pub use replay::{Block, Replayed, against, missing, passed, replay};
