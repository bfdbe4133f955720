//! Progress of each requester's broadcasts. The counts are cumulative, but a report names only the last failed range.

use crate::base::id::Kind;
use crate::component::{FailedRange, FailureReason, Progress, Target};
use std::collections::BTreeMap;

/// Counts of one requester and target.
#[derive(Copy, Clone, PartialEq, Eq, Hash, Debug, Default)]
struct DeliveryCounts {
    requested: u64,
    delivered: u64,
    stable: u64,
    released_bytes: u64,
    failed: Option<FailedRange>,
    dirty: bool,
}

/// All counts of one delivery component.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct DeliveryProgress {
    counts: BTreeMap<(Kind, Target), DeliveryCounts>,
    /// Counts whose failed range was replaced by a later one before the next report. They are reported first; otherwise
    /// the requester would take the earlier range for stable.
    replaced: Vec<((Kind, Target), DeliveryCounts)>,
    dirty: bool,
}

impl DeliveryProgress {
    /// Counts requested messages; returns the first one's number.
    pub(crate) fn requested(&mut self, channel: Kind, target: Target, messages: u32) -> u64 {
        let counts = self.counts.entry((channel, target)).or_default();
        let first = counts.requested + 1;
        counts.requested += u64::from(messages);
        first
    }

    pub(crate) fn delivered(&mut self, channel: Kind, target: Target, messages: u32) {
        self.mark_changed(channel, target).delivered += u64::from(messages);
    }

    /// Counts messages that have reached all live receivers and are released.
    pub(crate) fn stable(&mut self, channel: Kind, target: Target, messages: u32, bytes: u64) {
        let counts = self.mark_changed(channel, target);
        counts.stable += u64::from(messages);
        counts.released_bytes += bytes;
    }

    /// Records that `messages` messages have failed, starting at number `first`. They also count as `delivered` and
    /// `stable`, because these counts are cumulative.
    pub(crate) fn failed(
        &mut self,
        (channel, target): (Kind, Target),
        first: u64,
        messages: u32,
        bytes: u64,
        why: FailureReason,
    ) {
        let before = self.counts.get(&(channel, target)).copied().filter(|it| it.dirty && it.failed.is_some());
        let counts = self.mark_changed(channel, target);
        let last = first + u64::from(messages) - 1;
        let joined = counts.failed.filter(|failed| failed.why == why && failed.last + 1 == first);
        counts.failed = Some(FailedRange { first: joined.map_or(first, |failed| failed.first), last, why });
        counts.delivered += u64::from(messages);
        counts.stable += u64::from(messages);
        counts.released_bytes += bytes;
        self.replaced.extend(before.filter(|_| joined.is_none()).map(|before| ((channel, target), before)));
    }

    /// Gives up the next unstable messages. Their outcome is unknown, even if this node has `delivered` them.
    pub(crate) fn lost(&mut self, (channel, target): (Kind, Target), messages: u32, bytes: u64, delivered: bool) {
        let counts = self.mark_changed(channel, target);
        if delivered {
            counts.delivered -= u64::from(messages); // `failed` counts them again
        }
        let first = counts.stable + 1;
        self.failed((channel, target), first, messages, bytes, FailureReason::Ended);
    }

    /// The number of the last request that is stable or failed.
    pub(super) fn last_settled(&self, channel: Kind, target: Target) -> u64 {
        self.counts.get(&(channel, target)).map_or(0, |counts| counts.stable)
    }

    /// Calls `report` for all counts that have changed.
    pub(crate) fn drain(&mut self, via: Kind, mut report: impl FnMut(Kind, Progress)) {
        if !std::mem::take(&mut self.dirty) {
            return;
        }
        let changed =
            self.counts.iter_mut().filter_map(|(key, it)| std::mem::take(&mut it.dirty).then_some((*key, *it)));
        for ((channel, target), counts) in self.replaced.drain(..).chain(changed) {
            let DeliveryCounts { delivered, stable, released_bytes, failed, .. } = counts;
            report(channel, Progress { via, target, delivered, stable, released_bytes, failed });
        }
    }

    fn mark_changed(&mut self, channel: Kind, target: Target) -> &mut DeliveryCounts {
        self.dirty = true;
        let counts = self.counts.entry((channel, target)).or_default();
        counts.dirty = true;
        counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_cumulative_and_failures_join() {
        let mut receipts = DeliveryProgress::default();
        let key = (Kind(1), Target::All);
        assert_eq!(receipts.requested(key.0, key.1, 3), 1);
        assert_eq!(receipts.requested(key.0, key.1, 2), 4);
        receipts.failed(key, 1, 3, 30, FailureReason::NotAVoter);
        receipts.failed(key, 4, 2, 20, FailureReason::NotAVoter);
        let mut seen = Vec::new();
        receipts.drain(Kind(9), |_, progress| seen.push(progress));
        receipts.drain(Kind(9), |_, progress| seen.push(progress));
        assert_eq!(seen.len(), 1, "no news, no report");
        assert_eq!(seen[0].failed, Some(FailedRange { first: 1, last: 5, why: FailureReason::NotAVoter }));
        assert_eq!((seen[0].delivered, seen[0].released_bytes), (5, 50));
    }
}
