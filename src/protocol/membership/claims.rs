//! Confirms an exclusion before it takes effect, so that exclusions never use up the majority.
//!
//! Votes alone cannot ensure that. Each voter counts them at another moment, so different voters can find
//! majorities against different peers, or against each other. A voter that finds a majority therefore only
//! *claims* the exclusion of its *targets*. Every voter holds the claim until it is withdrawn, and reports the
//! targets of all claims that it holds as *at risk*. A *witness* is a voter that has joined, answers the claim,
//! and is neither at risk nor ended.
//!
//! 1. The claimant sends the claim, and waits for a majority of witnesses.
//! 2. The claimant asks again. If a majority of witnesses has answered both times, it excludes the targets.
//!
//! # Why a majority remains
//!
//! Call the start of a claim's last round its *moment*. At that moment, all its witnesses are running, have
//! joined, and hold the claim. Of the claims that have succeeded so far, take the one with the latest moment.
//! Each other claim was held by a majority before that moment. The last round reads a majority after that moment,
//! and two majorities overlap. So the claimant learns every target of the other claims, as at risk or as ended.
//! Its witnesses are a majority without any of these targets. No step depends on a clock or on the detector.
//! One round would not do: of three claims, each could see only the next one.
//!
//! A voter must not forget a claim that may have succeeded:
//!
//! - A withdrawal travels with the claimant's ended set, which contains the targets after a success.
//! - A claimant ends. If this voter has not seen the second round, it was no witness of a success, and drops
//!   the claim. Otherwise the claim is *abandoned*: its targets stay at risk, and this voter claims them itself.
//! - A witness restarts. Its new incarnation is a witness only after it has joined, for which it must meet
//!   ceil(n/2) joined voters. One of them holds the claim, and passes it on in its greeting. This case assumes
//!   that the greeting is not lost while the state for the join, sent at the same time on the same lane, arrives.
//!
//! This safety costs availability: while a claimant is unreachable, its targets cannot be witnesses, because the
//! claimant may already have excluded them.

use super::ended_set::EndedSet;
use super::message::{Claim, ClaimReport};
use crate::base::id::Incarnation;
use std::collections::{BTreeMap, BTreeSet};

/// This node's claim, and the claims that it holds for other voters.
#[derive(Default)]
pub(super) struct Claims {
    own: Claim,
    /// The voters that answered an earlier round of the own claim.
    answered_before: BTreeSet<Incarnation>,
    peers: BTreeMap<Incarnation, PeerClaims>,
    /// The targets of claims that may have succeeded, and that nobody can withdraw any more.
    abandoned: EndedSet,
}

#[derive(Default)]
struct PeerClaims {
    received: ClaimReport,
    sent: ClaimReport,
    /// The targets that the peer listed as at risk in its greeting and in every report since. Their claims may date
    /// from before this incarnation started, so this node holds them too.
    inherited: Vec<Incarnation>,
}

/// What this node knows about the voters.
pub(super) struct Electorate<'a> {
    pub(super) me: Incarnation,
    /// Whether this node may be a witness.
    pub(super) joined: bool,
    pub(super) majority: usize,
    /// The other voters, each with whether it is suspected.
    pub(super) peers: BTreeMap<Incarnation, bool>,
    pub(super) ended: &'a EndedSet,
}

impl Claims {
    /// Returns whether this node has a claim, or must take over an abandoned claim.
    pub(super) fn has_work(&self) -> bool {
        !self.own.targets.is_empty() || !self.abandoned.is_empty()
    }

    /// Records a peer's report. Reports of one peer arrive in order.
    pub(super) fn receive(&mut self, from: Incarnation, report: ClaimReport) {
        let peer = self.peers.entry(from).or_default();
        if report.greeting {
            peer.inherited.clone_from(&report.at_risk);
        } else {
            let still = EndedSet::from_iter(report.at_risk.iter().copied());
            peer.inherited.retain(|target| still.covers(*target));
        }
        peer.received = report;
    }

    /// Forgets a peer that has ended, except for the claims that may have succeeded.
    pub(super) fn peer_ended(&mut self, incarnation: Incarnation, voters: usize) {
        let Some(PeerClaims { received: ClaimReport { claim, .. }, inherited, .. }) = self.peers.remove(&incarnation)
        else {
            return;
        };
        for target in claim.targets.into_iter().filter(|_| claim.confirming).chain(inherited) {
            self.abandoned.add(target, voters);
        }
    }

    /// Keeps only the abandoned targets for which `keep` returns true.
    pub(super) fn retain_abandoned(&mut self, keep: impl Fn(Incarnation) -> bool) {
        self.abandoned.retain(keep);
    }

    /// Returns the targets of the abandoned claims.
    pub(super) fn abandoned(&self) -> Vec<Incarnation> {
        self.abandoned.incarnations()
    }

    /// Returns the targets of all claims that this node holds, including its own claim.
    pub(super) fn at_risk(&self) -> EndedSet {
        let held = self.peers.values().flat_map(|peer| peer.received.claim.targets.iter().chain(&peer.inherited));
        held.chain(&self.own.targets).copied().chain(self.abandoned()).collect()
    }

    /// Claims as many of the `wanted` exclusions as can be confirmed, and withdraws the others.
    ///
    /// This choice serves progress only. Suspected targets come first, because they would not answer anyway.
    /// If two claims do not fit together, the claimant with the higher id gives way.
    pub(super) fn claim(&mut self, mut wanted: Vec<Incarnation>, voters: &Electorate<'_>) {
        let trusted = |voter: &Incarnation| voters.peers.get(voter) == Some(&false);
        let stays = self.peers.iter().filter(|(claimant, _)| **claimant < voters.me || !trusted(claimant));
        let taken = stays.flat_map(|(_, peer)| &peer.received.claim.targets);
        let taken: EndedSet = taken.copied().chain(self.abandoned()).collect();
        let available = voters.peers.keys().copied().filter(trusted).chain([voters.me]);
        let mut left: Vec<Incarnation> = available.filter(|voter| !taken.covers(*voter)).collect();
        wanted.sort_by_key(|target| (left.contains(target), *target));
        wanted.dedup();
        wanted.retain(|target| {
            let fits = left.iter().filter(|voter| voter.node != target.node).count() >= voters.majority;
            left.retain(|voter| !fits || voter.node != target.node);
            fits
        });
        wanted.sort();
        if wanted != self.own.targets {
            self.begin(wanted);
        }
    }

    fn begin(&mut self, targets: Vec<Incarnation>) {
        self.own = Claim { round: self.own.round + 1, confirming: false, targets };
        self.answered_before.clear();
    }

    /// Counts the witnesses of the own claim, and starts its next round if that is due.
    /// Returns the targets once their exclusion is confirmed. The caller must end them before the next report.
    pub(super) fn confirmed(&mut self, voters: &Electorate<'_>) -> Vec<Incarnation> {
        let answers = self.peers.iter().filter(|(_, peer)| peer.received.answers == Some(self.own.round));
        let reported = answers.clone().flat_map(|(_, peer)| peer.received.at_risk.iter().copied());
        let at_risk: EndedSet = reported.chain(self.at_risk().incarnations()).collect();
        let answered = answers.map(|(peer, _)| *peer).filter(|peer| voters.peers.contains_key(peer));
        let witnesses: BTreeSet<Incarnation> = answered
            .chain(voters.joined.then_some(voters.me))
            .filter(|voter| !at_risk.covers(*voter) && !voters.ended.covers(*voter))
            .collect();
        if self.own.targets.is_empty() || witnesses.len() < voters.majority {
            return Vec::new();
        }
        if witnesses.intersection(&self.answered_before).count() >= voters.majority {
            let targets = std::mem::take(&mut self.own.targets);
            self.begin(Vec::new());
            return targets;
        }
        // Each further round adds a witness, so the rounds end.
        self.answered_before.extend(witnesses);
        (self.own.round, self.own.confirming) = (self.own.round + 1, true);
        Vec::new()
    }

    /// Returns the report for the peer `to`, if it differs from the last one sent. So a cluster without claims sends no
    /// reports. `greeting` is true if this node has just met the peer.
    pub(super) fn report(&mut self, to: Incarnation, joined: bool, greeting: bool) -> Option<ClaimReport> {
        let at_risk = self.at_risk().incarnations();
        let claim = if self.own.targets.is_empty() { Claim::default() } else { self.own.clone() };
        let peer = self.peers.entry(to).or_default();
        let asked = &peer.received.claim;
        let answers = (joined && !asked.targets.is_empty()).then_some(asked.round);
        let report = ClaimReport { greeting: false, claim, answers, at_risk };
        (report != peer.sent).then(|| {
            peer.sent = report.clone();
            ClaimReport { greeting, ..report }
        })
    }
}

#[cfg(test)]
mod tests;
