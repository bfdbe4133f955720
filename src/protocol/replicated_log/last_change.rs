//! Decides when a removed voter may stop.
//!
//! A removed replica stops for good. If a crash then made the others forget that the removal was committed, they would
//! still count on its vote, and might never have a majority again. So the voter does not apply its own removal, and goes
//! on answering votes. Each remaining voter reports its position once it has synced the commit. When a majority has done
//! so, the leader tells the removed replica.

use super::engine::Engine;
use super::group::Group;
use super::histories::Histories;
use super::signal::Host;
use super::state::ReplicatedState;
use crate::component::Context;

/// The newest committed change of the members.
#[derive(Default)]
pub(super) struct LastChange {
    /// The engine's round that has committed the change, and the index of its entry.
    round: u64,
    index: u64,
    is_synced: bool,
    is_synced_on_majority: bool,
}

impl LastChange {
    pub(super) fn new(round: u64, index: u64) -> Self {
        LastChange { round, index, ..LastChange::default() }
    }

    /// Returns whether this replica has applied and synced the change. It reports no position before that.
    pub(super) fn is_synced(&self) -> bool {
        self.is_synced
    }

    /// Returns whether a leader may tell former members of their removal.
    pub(super) fn is_synced_on_majority(&self) -> bool {
        self.is_synced_on_majority
    }

    /// Takes the steps that are due for the replica `me`, whose rounds are durable up to `durable_round`.
    pub(super) fn advance(
        &mut self,
        (me, durable_round): (u64, u64),
        histories: &mut Histories,
        (engine, state): (&Engine, &ReplicatedState),
        peers: &Group,
        cx: &mut Context<'_, impl Host>,
    ) {
        if !self.is_synced && self.round <= durable_round && self.index <= state.applied {
            self.is_synced = true;
            if self.index > 0 && state.conf.votes(me) {
                histories.greet(&[engine.leader()], engine, state, peers, cx);
            }
        }
        if self.is_synced && !self.is_synced_on_majority && engine.leads() {
            let voters = &state.conf.voters;
            let synced = voters.iter().filter(|id| **id == me || histories.has_applied(**id, self.index)).count();
            self.is_synced_on_majority = 2 * synced > voters.len();
            if self.is_synced_on_majority {
                peers.tell_removed(state, cx);
            }
        }
    }
}
