//! Sends this node's exclusion votes to all voters.

use super::{Membership, TICKS, is_unmet};
use crate::base::id::Incarnation;
use crate::base::time::Time;
use crate::component::{Context, Lane, Members, PeerRole, To};
use crate::protocol::membership::{MembershipMessage, NeverMet};
use std::collections::BTreeSet;

impl Membership {
    /// Returns the peers with this role whose fault has lasted for `exclude_after`.
    pub(super) fn overdue_peers(
        &self,
        role: PeerRole,
        now: Time,
        members: &Members,
    ) -> impl Iterator<Item = Incarnation> {
        self.peer_faults
            .lasting(self.config.exclude_after, now)
            .filter(move |incarnation| self.has_role(*incarnation, role, members))
    }

    /// Sends this node's votes if they have changed. Returns whether they have changed.
    pub(super) fn update_votes(&mut self, cx: &mut Context<'_, Self>) -> bool {
        let members = cx.members();
        if !self.is_voter() {
            return false;
        }
        let mut accused: BTreeSet<Incarnation> = self.overdue_peers(PeerRole::Voter, cx.now(), members).collect();
        // An incarnation that has died before it met this one is no peer, but its exclusion may need this vote.
        accused.extend(
            self.unmet_faults.lasting(self.config.exclude_after, cx.now()).filter(|it| {
                is_unmet(*it, members) && self.list.as_ref().is_none_or(|list| list.seat(it.node).is_some())
            }),
        );
        if accused == self.said {
            return false;
        }
        for incarnation in accused.symmetric_difference(&self.said) {
            let verb = if accused.contains(incarnation) { "votes to exclude" } else { "withdraws its vote to exclude" };
            log::info!(target: "nodewright::membership", "{verb} {} ({incarnation})", self.name(incarnation.node, members));
        }
        accused.difference(&self.said).filter(|it| is_unmet(**it, members)).for_each(|it| cx.publish(NeverMet(*it)));
        self.said = accused;
        self.version += 1;
        self.withdrawing = if self.said.is_empty() { TICKS } else { 0 };
        self.send_votes(cx);
        true
    }

    pub(super) fn send_votes(&mut self, cx: &mut Context<'_, Self>) {
        let members = cx.members();
        self.exclusion_votes.record_vote(cx.me(), self.version, self.said.clone(), cx.now());
        let claims = MembershipMessage::VotesToExclude {
            version: self.version,
            incarnations: self.said.iter().copied().collect(),
        };
        for voter in self.linked_voters(members) {
            cx.send(To::Incarnation(voter.incarnation), Lane::Probe, &claims);
        }
    }
}
