//! The bytes that one peer has not acknowledged yet, and which topics may send more.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The room that all topics share. One topic gets at most half of it.
pub(super) const UNACKNOWLEDGED_MAX: u64 = 32 << 20;

#[derive(Default)]
pub(super) struct Window {
    /// In the order of sending, which is that of the acknowledgements. Neighbours of one topic share an entry.
    sent: VecDeque<(Arc<str>, u64)>,
    by_topic: BTreeMap<Arc<str>, u64>,
    bytes: u64,
}

impl Window {
    /// A topic may take as much room as is still free. So a busy topic leaves room for the quiet ones.
    pub(super) fn has_room(&self, topic: &str) -> bool {
        self.by_topic.get(topic).unwrap_or(&0) + self.bytes < UNACKNOWLEDGED_MAX
    }

    /// `topic` is empty for the messages of the protocol itself.
    pub(super) fn sent(&mut self, topic: &str, bytes: u64) {
        let topic: Arc<str> = self.by_topic.get_key_value(topic).map_or_else(|| topic.into(), |(it, _)| it.clone());
        self.bytes += bytes;
        *self.by_topic.entry(topic.clone()).or_default() += bytes;
        match self.sent.back_mut() {
            Some((last, sum)) if *last == topic => *sum += bytes,
            _ => self.sent.push_back((topic, bytes)),
        }
    }

    pub(super) fn acknowledged(&mut self, mut bytes: u64) {
        while bytes > 0
            && let Some((topic, open)) = self.sent.front_mut()
        {
            let part: u64 = bytes.min(*open);
            (bytes, *open, self.bytes) = (bytes - part, *open - part, self.bytes - part);
            match self.by_topic.get_mut(&**topic) {
                Some(sum) if *sum > part => *sum -= part,
                _ => _ = self.by_topic.remove(&**topic),
            }
            self.sent.pop_front_if(|(_, open)| *open == 0);
        }
    }
}
