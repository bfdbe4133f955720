//! Limits the bytes that this node has asked of each holder, and has not received yet.
//!
//! A holder cannot take back a block that it has read: the block stays in its memory until the link has delivered it. So a
//! request keeps its place in the window until its answer arrives, also if nobody waits for it any more. Further requests
//! wait on this node, where they cost nothing and can be cancelled.

use crate::base::id::NodeId;
use std::collections::BTreeMap;

/// The windows of all nodes for the bulk reads of one holder add up to about so many bytes. Short reads add half of that.
const HOLDER_BYTES: u64 = 32 << 20;
const WINDOW_BYTES_MIN: u64 = 2 << 20;
const WINDOW_BYTES_MAX: u64 = 8 << 20;

/// Each holder has one window for each of these, so that short reads do not queue behind downloads and repairs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum ReadKind {
    Short,
    Bulk,
}

pub(super) type WindowId = (NodeId, ReadKind);

/// The length of each read, by the number of its request.
#[derive(Default)]
struct Window {
    sent: BTreeMap<u64, u64>,
    sent_bytes: u64,
    waiting: BTreeMap<u64, u64>,
}

/// See the module.
#[derive(Default)]
pub(super) struct ReadWindows {
    windows: BTreeMap<WindowId, Window>,
    nodes: u64,
}

fn size_of(kind: ReadKind, nodes: u64) -> u64 {
    let bytes = (HOLDER_BYTES / nodes.max(1)).clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX);
    if kind == ReadKind::Bulk { bytes } else { bytes / 2 }
}

impl ReadWindows {
    /// Sets the number of nodes that share each holder.
    pub(super) fn set_nodes(&mut self, nodes: usize) {
        self.nodes = nodes as u64;
    }

    pub(super) fn is_full(&self, id: WindowId) -> bool {
        self.windows.get(&id).is_some_and(|window| window.sent_bytes >= size_of(id.1, self.nodes))
    }

    /// Queues the request with this number.
    pub(super) fn add(&mut self, id: WindowId, number: u64, bytes: u64) {
        self.windows.entry(id).or_default().waiting.insert(number, bytes);
    }

    /// Forgets a request that was answered, never will be, or was not sent.
    pub(super) fn remove(&mut self, id: WindowId, number: u64) {
        let Some(window) = self.windows.get_mut(&id) else { return };
        window.waiting.remove(&number);
        window.sent_bytes -= window.sent.remove(&number).unwrap_or(0);
        if window.sent.is_empty() && window.waiting.is_empty() {
            self.windows.remove(&id);
        }
    }

    /// Returns the number of a request that may be sent now.
    pub(super) fn next_to_send(&mut self) -> Option<u64> {
        let mut open = self.windows.iter_mut().filter(|((_, kind), it)| it.sent_bytes < size_of(*kind, self.nodes));
        open.find_map(|(_, window)| {
            let (number, bytes) = window.waiting.pop_first()?;
            window.sent.insert(number, bytes);
            window.sent_bytes += bytes;
            Some(number)
        })
    }
}
