//! Turns a majority of votes into a claim, and a confirmed claim into an exclusion: see [`crate::protocol::membership`].

use super::super::claims::Electorate;
use super::super::message::{ClaimReport, MembershipMessage};
use super::Membership;
use crate::base::codec::{put_head, take_head};
use crate::base::error::Fault;
use crate::base::id::Incarnation;
use crate::component::{Context, Lane, To};

impl Membership {
    /// Returns the incarnations whose exclusion is confirmed now. `outvoted` have a majority of votes against them.
    fn confirm(&mut self, outvoted: Vec<Incarnation>, cx: &Context<'_, Self>) -> Vec<Incarnation> {
        self.claims.retain_abandoned(|target| !self.ended.covers(target));
        if outvoted.is_empty() && !self.claims.has_work() {
            return Vec::new();
        }
        let (me, members) = (cx.me(), cx.members());
        // A restart must not be reported as an end, and other voters decide about this node.
        let open = |target: &Incarnation| {
            let restarted = members.get(target.node).is_some_and(|peer| peer.incarnation > *target);
            self.is_voter() && target.node != me.node && !restarted && !self.ended.covers(*target)
        };
        let wanted = outvoted.into_iter().chain(self.claims.abandoned()).filter(open).collect();
        let peers = self.linked_voters(members).filter(|peer| !self.ended.covers(peer.incarnation));
        let voters = Electorate {
            me,
            joined: self.may_witness(),
            majority: self.majority(),
            peers: peers.map(|peer| (peer.incarnation, peer.suspected)).collect(),
            ended: &self.ended,
        };
        self.claims.claim(wanted, &voters);
        self.claims.confirmed(&voters)
    }

    /// Excludes the incarnations that a majority has voted against, as far as a majority of the voters remains.
    pub(super) fn decide(&mut self, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        let majority = match (planted!(self.mutant, OneOpinionEnds), self.is_voter()) {
            (true, _) => 1,
            (_, true) => self.majority(),
            // Other nodes may not know the number of voters, so they rely on the voters' reports.
            (_, false) => usize::MAX,
        };
        let outvoted = self.exclusion_votes.excluded_by_majority(majority, cx.now(), self.config.exclude_after);
        for incarnation in if self.skips_claims() { outvoted } else { self.confirm(outvoted, cx) } {
            self.end(incarnation, "a majority of the voters voted to exclude it", cx)?;
        }
        for peer in cx.members().possible_voters() {
            self.report(peer, false, cx);
        }
        Ok(())
    }

    /// Sends the ended set and the claims to `peer`, if the claims have changed. Returns whether it has sent them.
    pub(super) fn report(&mut self, peer: Incarnation, greeting: bool, cx: &mut Context<'_, Self>) -> bool {
        let Some(report) = self.claims.report(peer, self.may_witness(), greeting) else { return false };
        let mut body = Vec::new();
        put_head(&mut body, &report);
        let ended = MembershipMessage::Ended(self.ends_to_tell(cx.members()));
        cx.send_with(To::Incarnation(peer), Lane::Control, &ended, &body);
        true
    }

    /// Reads the body of an `Ended` message. An empty body changes nothing.
    pub(super) fn report_arrived(&mut self, from: Incarnation, body: &[u8]) {
        if body.is_empty() || self.skips_claims() {
            return;
        }
        // A peer with another voter set may name more nodes than this node's set has.
        let limit = 2 * self.configured() + 1;
        match take_head::<ClaimReport>(body) {
            Some((report, _)) if report.at_risk.len().max(report.claim.targets.len()) <= limit => {
                self.claims.receive(from, report);
            }
            _ => self.junk += 1,
        }
    }

    /// A voter that has not joined still counts as failed.
    fn may_witness(&self) -> bool {
        self.is_voter() && (self.joining.is_empty() || planted!(self.mutant, UnjoinedWitness))
    }

    fn skips_claims(&self) -> bool {
        planted!(matches!(self.mutant, Some(super::Mutant::OneOpinionEnds | super::Mutant::VotesEndAtOnce)))
    }
}
