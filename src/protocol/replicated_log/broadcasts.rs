//! Counts the broadcasts of this node's components, and reports their progress.

use super::NAME;
use super::proposals::{Proposal, Proposals, Proposer};
use super::signal::Host;
use crate::base::codec::Batch;
use crate::base::id::Kind;
use crate::component::{Context, FailureReason, Target};
use crate::protocol::delivery::progress::DeliveryProgress;

/// The progress of each component that has broadcast.
#[derive(Default)]
pub(super) struct Broadcasts {
    receipts: DeliveryProgress,
    is_disabled: bool,
}

impl Broadcasts {
    /// Takes a batch of the component `from`, and adds it to the `proposals`.
    pub(super) fn request(&mut self, from: Kind, target: Target, batch: &Batch, proposals: &mut Proposals) {
        let (messages, body) = (batch.count(), batch.run().clone());
        let first = self.receipts.requested(from, target, messages);
        if target != Target::All || self.is_disabled {
            let why = if target == Target::All { FailureReason::NotAVoter } else { FailureReason::Target };
            return self.receipts.failed((from, target), first, messages, body.len() as u64, why);
        }
        proposals.add_broadcast(Proposal { asker: Proposer::Broadcast, key: None, channel: from, messages, body });
    }

    /// Counts a broadcast that this replica has applied.
    pub(super) fn done(&mut self, proposal: &Proposal) {
        self.receipts.delivered(proposal.channel, Target::All, proposal.messages);
        self.receipts.stable(proposal.channel, Target::All, proposal.messages, proposal.body.len() as u64);
    }

    /// Refuses all later broadcasts, and gives up those among the `proposals`. The other nodes may still deliver them.
    pub(super) fn disable(&mut self, proposals: &Proposals) {
        if !std::mem::replace(&mut self.is_disabled, true) {
            for open in proposals.broadcasts() {
                self.receipts.lost((open.channel, Target::All), open.messages, open.body.len() as u64, false);
            }
        }
    }

    /// Tells each component whose progress has changed.
    pub(super) fn report(&mut self, cx: &mut Context<'_, impl Host>) {
        self.receipts.drain(Kind::of(NAME), |channel, progress| cx.progress(channel, progress));
    }
}
