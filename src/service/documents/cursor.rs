//! Cursors, and the states that they are pinned to. A cursor records the end of a page and the state that was read.
//!
//! A cursor contains the log index of its first page and is independent of the node that answered. Any node that
//! still has that state can serve the cursor. This is the case if the collection is unchanged, or if the node
//! pinned the state when it served the first page. The number of pins is limited, and a pin expires after a
//! configured number of written bytes.
//!
//! An export *holds* its state instead. A hold does not expire like a pin, and normally ends with its last page. The
//! least recently used hold is dropped if there are too many, or if several holds together keep more replaced data than
//! the store's memory budget. The component frees abandoned holds.

use super::collection::Collection;
use super::encoding::encoded;
use super::error::StoreError;
use super::limits::StoreLimits;
use super::store_query::Find;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

const PREFIX: &str = "nwc2-";
/// Maximum number of held states.
const HOLDS_MAX: usize = 64;

/// The position at which a page ended.
#[derive(Serialize, Deserialize, PartialEq, Debug)]
pub(super) struct Cursor {
    /// The index of the state that all pages show.
    pub(super) at: u64,
    /// Checksum of the query that the cursor belongs to.
    query: u32,
    /// Sort key of the last returned document.
    pub(super) place: Vec<u8>,
}

impl Cursor {
    pub(super) fn new(at: u64, collection: &str, find: &Find, place: Vec<u8>) -> Self {
        Cursor { at, query: query(collection, find), place }
    }

    /// Encodes the cursor as a prefix and hexadecimal digits.
    pub(super) fn to_text(&self) -> String {
        let mut bytes = encoded(self).to_vec();
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        let mut text = String::with_capacity(PREFIX.len() + 2 * bytes.len());
        text.push_str(PREFIX);
        for byte in bytes {
            let _ = write!(text, "{byte:02x}"); // writing to a string cannot fail
        }
        text
    }

    /// Parses a cursor. Rejects the cursor of another query.
    pub(super) fn read(text: &str, collection: &str, find: &Find) -> Result<Self, StoreError> {
        let foreign = |why: &str| StoreError::CursorForeign(why.to_string());
        let none = || foreign("it is not a valid cursor");
        let hex = text.strip_prefix(PREFIX).filter(|hex| hex.is_ascii()).ok_or_else(none)?;
        let byte = |at: usize| hex.get(at..at + 2).and_then(|two| u8::from_str_radix(two, 16).ok());
        let bytes: Option<Vec<u8>> = (0..hex.len()).step_by(2).map(byte).collect();
        let bytes = bytes.ok_or_else(none)?;
        let (body, sum) = bytes.split_last_chunk::<4>().ok_or_else(none)?;
        if crc32c::crc32c(body) != u32::from_le_bytes(*sum) {
            return Err(none());
        }
        let cursor: Cursor = postcard::from_bytes(body).map_err(|_| none())?;
        match cursor.query == query(collection, find) {
            true => Ok(cursor),
            false => Err(foreign("the collection, filter or sort differs")),
        }
    }
}

/// Returns a checksum that distinguishes queries whose positions are incompatible.
fn query(collection: &str, find: &Find) -> u32 {
    crc32c::crc32c(&encoded(&(collection, &find.filter, &find.sort)))
}

/// A state of a collection that is kept for cursors.
struct PinnedState {
    state: Arc<Collection>,
    /// The newest index at which it was the collection's state.
    through: u64,
    /// Total bytes written to the store when the state was pinned.
    written: u64,
}

impl PinnedState {
    fn shows(&self, collection: &str, at: u64) -> bool {
        *self.state.name == *collection && self.state.changed <= at && at <= self.through
    }
}

/// Tells the store that a held state has given its last page. That page may be computed on the worker pool.
#[derive(Clone, Default)]
pub(super) struct HoldEnd(Arc<AtomicBool>);

impl HoldEnd {
    pub(super) fn reach(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    fn is_reached(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// The states that are kept for cursors.
#[derive(Default)]
pub(super) struct PinnedStates {
    /// In `pins` and in `holds`, the least recently used state comes first.
    pins: VecDeque<PinnedState>,
    holds: VecDeque<(PinnedState, HoldEnd)>,
}

impl PinnedStates {
    /// Keeps a state for cursors at index `at`.
    pub(super) fn pin(&mut self, state: &Arc<Collection>, at: u64, written: u64, limits: &StoreLimits) {
        let earlier = self.pins.iter().position(|pin| Arc::ptr_eq(&pin.state, state));
        let pin = match earlier.and_then(|place| self.pins.remove(place)) {
            Some(pin) if at <= pin.through => pin,
            _ => PinnedState { state: state.clone(), through: at, written },
        };
        self.pins.push_back(pin);
        while self.pins.len() > limits.pins_max {
            self.pins.pop_front();
        }
    }

    /// The state of a collection at an index.
    pub(super) fn find(&self, collection: &str, at: u64) -> Option<&Arc<Collection>> {
        let mut all = self.pins.iter().chain(self.holds.iter().map(|(hold, _)| hold));
        all.find(|pin| pin.shows(collection, at)).map(|pin| &pin.state)
    }

    /// Holds a state for the pages at index `at`. A first page begins a new hold, and a later page renews its hold.
    pub(super) fn hold(&mut self, state: &Arc<Collection>, at: u64, written: u64, is_first: bool) -> HoldEnd {
        self.holds.retain(|(_, end)| !end.is_reached());
        let earlier =
            self.holds.iter().position(|(hold, _)| !is_first && hold.through == at && hold.shows(&state.name, at));
        let new = || (PinnedState { state: state.clone(), through: at, written }, HoldEnd::default());
        let (hold, end) = earlier.and_then(|at| self.holds.remove(at)).unwrap_or_else(new);
        self.holds.push_back((hold, end.clone()));
        self.holds.drain(..self.holds.len().saturating_sub(HOLDS_MAX));
        end
    }

    pub(super) fn release_holds(&mut self) {
        self.holds.clear();
    }

    /// Drops the pins that have expired.
    pub(super) fn age(&mut self, written: u64, limits: &StoreLimits) {
        self.pins.retain(|pin| written.saturating_sub(pin.written) <= limits.pin_bytes_max);
        self.holds.retain(|(_, end)| !end.is_reached());
        // A hold costs at most the memory of the documents that were replaced since it began. All holds together may
        // use as much again as the store's budget; beyond that, all but the most recently used one can be dropped.
        let kept = |(hold, _): &(PinnedState, HoldEnd)| hold.state.bytes.min(written.saturating_sub(hold.written));
        while self.holds.len() > 1 && self.holds.iter().map(kept).sum::<u64>() > limits.bytes_max {
            self.holds.pop_front();
        }
    }

    pub(super) fn len(&self) -> usize {
        self.pins.len() + self.holds.iter().filter(|(_, end)| !end.is_reached()).count()
    }
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(documents_cursor: Cursor);
