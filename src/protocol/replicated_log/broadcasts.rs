//! Counts the broadcasts of this node's components, and reports their progress.

use super::NAME;
use super::proposals::{Proposal, Proposer};
use super::signal::Host;
use crate::codec::Batch;
use crate::component::{Context, FailedRange, FailureReason, Progress, Target};
use crate::id::Kind;
use std::collections::BTreeMap;

/// The progress of each component that has broadcast.
#[derive(Default)]
pub(super) struct Broadcasts(BTreeMap<Kind, BroadcastProgress>);

#[derive(Default)]
struct BroadcastProgress {
    requested: u64,
    done: u64,
    released_bytes: u64,
    failed: Option<FailedRange>,
    dirty: bool,
}

impl Broadcasts {
    /// Takes a batch of the component `from`. `propose` returns whether the log accepts the batch.
    pub(super) fn request(
        &mut self,
        from: Kind,
        target: Target,
        batch: &Batch,
        propose: impl FnOnce(Proposal) -> bool,
        cx: &mut Context<'_, impl Host>,
    ) {
        let (messages, body) = (batch.count(), batch.run().clone());
        if target != Target::All {
            // The log only broadcasts to all nodes. Other targets always fail, and are counted separately.
            let (via, last, released_bytes) = (Kind::of(NAME), u64::from(messages), body.len() as u64);
            let failed = Some(FailedRange { first: 1, last, why: FailureReason::Target });
            return cx.progress(from, Progress { via, target, delivered: last, stable: last, released_bytes, failed });
        }
        let progress = self.0.entry(from).or_default();
        let first = progress.requested + 1;
        progress.requested += u64::from(messages);
        if !propose(Proposal { asker: Proposer::Broadcast, key: None, channel: from, messages, body }) {
            progress.failed = Some(FailedRange { first, last: progress.requested, why: FailureReason::NotAVoter });
            progress.done = progress.requested;
            progress.dirty = true;
        }
    }

    /// Counts a broadcast that this replica has applied.
    pub(super) fn done(&mut self, proposal: &Proposal) {
        let progress = self.0.entry(proposal.channel).or_default();
        progress.done += u64::from(proposal.messages);
        progress.released_bytes += proposal.body.len() as u64;
        progress.dirty = true;
    }

    /// Tells each component whose progress has changed.
    pub(super) fn report(&mut self, cx: &mut Context<'_, impl Host>) {
        for (channel, progress) in &mut self.0 {
            if std::mem::take(&mut progress.dirty) {
                let BroadcastProgress { done, released_bytes, failed, .. } = *progress;
                let (via, target) = (Kind::of(NAME), Target::All);
                cx.progress(*channel, Progress { via, target, delivered: done, stable: done, released_bytes, failed });
            }
        }
    }
}
