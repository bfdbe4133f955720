//! Chooses the first log index of a cluster that continues the data of another one.
//!
//! Revisions, watch tokens and fencing tokens are log indexes. Clients may still hold those of the earlier cluster, so the
//! new one must not give out the same numbers again.

use crate::protocol::replicated_log::{GroupSource, NewGroup};
use std::time::UNIX_EPOCH;

/// The assumed upper bound for the number of log entries that a cluster has appended after its backup.
pub(super) const LOST_ENTRIES_MAX: u64 = 1 << 36;

/// Returns a new Raft group whose first index is the present time in microseconds. No log takes an entry each
/// microsecond, so that lies above the indexes of every earlier group. JavaScript's numbers hold such indexes exactly
/// until the year 2255.
///
/// A wrong clock may have put an earlier group ahead of today. The new one then begins far above `last`, the highest
/// known index.
pub(super) fn new_group(source: GroupSource, last: u64, replaces: Option<u64>) -> NewGroup {
    let clock = UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as u64;
    NewGroup { index: Some(if last < clock { clock } else { last.saturating_add(LOST_ENTRIES_MAX) }), source, replaces }
}
