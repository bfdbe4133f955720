//! What `lease_keeper`, `lease_relay` and `lease_expiry` share: their inputs, and the functions that propose their
//! commands.

use super::CHANNEL;
use super::lease_calls::ReleaseLease;
use super::lease_table::LeaseCommand;
use crate::base::error::CallError;
use crate::base::time::Time;
use crate::component::{Context, NetComponent, Reply};
use crate::protocol::replicated_log::{ProposalReply, Propose, QueryReply};
use std::time::Duration;

/// Timeout of a renewal and of an expiry. They are repeated afterwards.
pub(super) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) type Proposed = Result<ProposalReply, CallError>;

/// A timer or an answer of the log.
pub(super) enum LeaseSignal {
    Tick,
    /// The outcome of the grant for the claim with this number, and when it was proposed.
    Granted(u64, Time, Proposed),
    /// The outcome of a renewal, and when it was proposed.
    Renewed(Time, Proposed),
    /// The outcome of a renewal for other nodes.
    Relayed(Proposed),
    Released(Reply<ReleaseLease>, Proposed),
    /// The outcome of the expiry of these leases, each with the index of its last renewal.
    Expired(Vec<(u64, u64)>, Proposed),
    Listed(Result<QueryReply, CallError>),
}

/// The map's component, as these parts see it.
pub(super) trait Host: NetComponent<Message = ()> {
    fn signal(signal: LeaseSignal) -> Self::Signal;
}

pub(super) fn proposal(command: &LeaseCommand) -> Propose {
    Propose { channel: CHANNEL, command: command.encode(), key: None }
}

pub(super) fn propose<C: Host>(
    command: &LeaseCommand,
    deadline: Time,
    signal: impl FnOnce(Proposed) -> LeaseSignal + Clone + Send + 'static,
    cx: &mut Context<'_, C>,
) {
    cx.call(proposal(command), deadline, move |outcome| C::signal(signal(outcome)));
}

/// Returns the ids of the leases that were renewed, or `None` if the proposal has failed.
pub(super) fn renewed_ids(outcome: Proposed) -> Option<Vec<u64>> {
    postcard::from_bytes(&outcome.ok()?.reply).ok()
}
