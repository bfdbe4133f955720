//! Counts a component's broadcast requests across its restarts.
//!
//! A delivery component counts a channel's requests for the whole incarnation, but a restarted component counts
//! from one again. The difference is subtracted from each progress report.

use crate::base::codec::Batch;
use crate::base::id::Kind;
use crate::component::{FailedRange, Progress, Target};
use std::collections::BTreeMap;

/// Messages and bytes.
type MessageCount = (u64, u64);

#[derive(Default)]
pub(super) struct RequestTotals {
    /// Per delivery component and target: the current total, and the total at the last restart.
    counts: BTreeMap<(Kind, Target), (MessageCount, MessageCount)>,
}

impl RequestTotals {
    pub(super) fn add(&mut self, via: Kind, target: Target, batch: &Batch) {
        let ((messages, bytes), _) = self.counts.entry((via, target)).or_default();
        *messages += u64::from(batch.count());
        *bytes += batch.run().len() as u64;
    }

    pub(super) fn reset_after_failure(&mut self) {
        for (all, before) in self.counts.values_mut() {
            *before = *all;
        }
    }

    /// Subtracts the requests made before the last restart from a progress report.
    pub(super) fn own(&self, progress: Progress) -> Progress {
        let Some((_, (messages, bytes))) = self.counts.get(&(progress.via, progress.target)) else { return progress };
        let failed = progress.failed.filter(|failed| failed.last > *messages);
        Progress {
            delivered: progress.delivered.saturating_sub(*messages),
            stable: progress.stable.saturating_sub(*messages),
            released_bytes: progress.released_bytes.saturating_sub(*bytes),
            failed: failed.map(|failed| FailedRange {
                first: failed.first.saturating_sub(*messages).max(1),
                last: failed.last - messages,
                why: failed.why,
            }),
            ..progress
        }
    }
}
