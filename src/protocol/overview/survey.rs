//! One round of reports from all nodes, and what they show together: which nodes exist, run, vote and reach each other.

use super::NODES_MAX;
use super::report::{BudgetUse, Contact, LogFacts, NodeReport, Route};
use super::values::RepairProgress;
use crate::base::error::texts::Cause;
use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::component::{Finding, Proof, Zones};
#[cfg(feature = "replicated_log")]
use crate::protocol::replicated_log::VOTERS_MAX;
use std::collections::{BTreeMap, BTreeSet};

/// Without the log, no joined node ever gets a vote.
#[cfg(not(feature = "replicated_log"))]
const VOTERS_MAX: usize = 0;

fn has_free_vote(voters: usize) -> bool {
    (0..VOTERS_MAX).contains(&voters)
}

/// How well the other nodes can reach a node.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Reachability {
    /// The node has answered. All nodes of this kind receive each other's messages.
    Linked,
    /// The node has answered, but has broken links.
    PartlyLinked,
    /// The node has not answered, but no node suspects it.
    Unanswered,
    /// The node has not answered, and is suspected or disconnected.
    Gone,
}

pub(super) struct SurveyedNode<'a> {
    pub id: NodeId,
    pub name: String,
    pub reachability: Reachability,
    pub votes: bool,
    /// The latest report, of any age.
    pub received: Option<&'a Received>,
}

impl<'a> SurveyedNode<'a> {
    /// Returns the report of this round.
    pub fn report(&self) -> Option<&'a NodeReport> {
        self.received.filter(|received| received.is_fresh).map(|received| &received.report)
    }

    pub fn log(&self) -> Option<&'a LogFacts> {
        self.report()?.services.log.as_ref()
    }

    pub fn repair(&self) -> Option<&'a RepairProgress> {
        self.report()?.services.ring.as_ref()?.repair.as_ref()
    }

    pub fn contact(&self, other: &Self) -> Option<&'a Contact> {
        self.report()?.contacts.get(&other.id)
    }

    /// Returns whether the node reports that the messages of `other` are missing.
    pub fn misses(&self, other: &Self) -> bool {
        // An observer connects to one voter only. So a link is expected only between voters.
        let expects = self.id != other.id && self.report().is_some() && self.votes && other.votes;
        expects && self.contact(other).is_none_or(|contact| !contact.is_heard)
    }

    pub fn is_gone(&self) -> bool {
        self.reachability == Reachability::Gone
    }

    /// Returns whether the node seems to run, but the node or one of its services has not answered.
    pub fn is_unknown(&self) -> bool {
        let lacks_answers = self.report().is_some_and(|report| report.services.missing > 0);
        // The services of a disabled replica cannot answer, and the reason is known.
        self.reachability == Reachability::Unanswered || lacks_answers && !self.is_disabled()
    }

    /// Lists the node's health reports of this round. Lists none if its replica is disabled, because they would only
    /// repeat that fact.
    pub fn proofs(&self) -> impl Iterator<Item = &'a Proof> + use<'a> {
        self.report().filter(|_| !self.is_disabled()).and_then(|report| report.proofs.as_ref()).into_iter().flatten()
    }

    pub fn first_proof(&self, finding: Finding) -> Option<&'a Proof> {
        self.proofs().find(|proof| proof.finding == finding)
    }

    pub fn finding(&self, service: &str) -> Option<Finding> {
        self.proofs().find(|proof| proof.service == service).map(|proof| proof.finding)
    }

    pub fn serves(&self, service: &str) -> bool {
        self.proofs().any(|proof| proof.service == service && proof.serves())
    }

    pub fn is_disabled(&self) -> bool {
        self.log().is_some_and(|log| log.disabled.is_some())
    }

    pub fn is_removed(&self) -> bool {
        self.log().and_then(|log| log.disabled.as_deref()).is_some_and(|why| Cause::ReplicaRemoved.is_in(why))
    }
}

/// The parts of the local node. All voters are expected to have the same parts.
#[derive(Clone, Default)]
pub struct Composition {
    pub log: bool,
    pub uniform_broadcast: bool,
    pub documents: bool,
    pub files: bool,
    pub tasks: bool,
    pub shares: bool,
    /// The names in the configuration. These voters appear even if they have never connected.
    pub voter_names: Vec<String>,
    #[cfg(feature = "lab")]
    pub mutant: Option<super::Mutant>,
}

pub(super) struct Survey<'a> {
    pub me: NodeId,
    pub now: Time,
    pub has: &'a Composition,
    pub nodes: BTreeMap<NodeId, SurveyedNode<'a>>,
    pub voters: usize,
    pub zones: Zones,
    /// The highest [`NodeReport::settled_index`].
    pub settled_index: u64,
}

impl<'a> Survey<'a> {
    pub fn new(me: NodeId, now: Time, has: &'a Composition, round: &'a Round) -> Self {
        let reports = || round.fresh().map(|received| &received.report);
        // The replica that has applied most has the newest voter set.
        let logs = reports().filter_map(|report| report.services.log.as_ref());
        let seats = logs.filter(|log| !log.voters.is_empty()).max_by_key(|log| log.applied).map(|log| &log.voters[..]);
        let configured = reports().map(|report| usize::from(report.configured_voters)).max().unwrap_or(1);
        let mut survey = Survey {
            me,
            now,
            has,
            nodes: BTreeMap::new(),
            voters: seats.map_or(configured, <[_]>::len),
            zones: round.fresh().filter_map(|it| Some((it.route.node, it.report.zone.clone()?))).collect(),
            settled_index: reports().map(|report| report.settled_index).max().unwrap_or(0),
        };
        survey.list_nodes(round, seats);
        survey.find_silent_nodes();
        survey.find_broken_links();
        survey
    }

    fn list_nodes(&mut self, round: &'a Round, seats: Option<&[(NodeId, u64)]>) {
        // For each candidate: the name, whether the configuration gives a vote, and whether the node seems to run.
        let mut known: BTreeMap<NodeId, (String, bool, bool)> = BTreeMap::new();
        for Received { report, route, .. } in round.fresh() {
            known.insert(route.node, (report.name.clone(), report.is_configured_voter, true));
            for (id, peer) in &report.contacts {
                known.entry(*id).or_insert_with(|| (peer.name.clone(), peer.is_configured_voter, false)).2 |=
                    peer.is_heard;
            }
        }
        for name in &self.has.voter_names {
            if known.values().all(|(other, ..)| other != name) {
                known.entry(NodeId::from_name(name)).or_insert((name.clone(), true, false));
            }
        }
        let own = round.reports.get(&self.me).map(|own| &own.report.services);
        // While the log has fewer voters than it wants, a learner that is down counts as a missing voter. This happens
        // when the replacement of a node has failed.
        let learners = own.and_then(|own| own.log.as_ref()).filter(|_| has_free_vote(self.voters));
        let awaited: &[NodeId] = learners.map_or(&[], |log| &log.learners);
        for id in seats.unwrap_or_default().iter().map(|(id, _)| id).chain(awaited) {
            let name = own.and_then(|own| own.names.get(id));
            known.entry(*id).or_insert_with(|| (name.cloned().unwrap_or(id.to_string()), false, false));
        }
        for (id, (name, is_configured, runs)) in known {
            let received = round.reports.get(&id);
            let mut node =
                SurveyedNode { id, name, reachability: Reachability::Linked, votes: is_configured, received };
            if let Some(seats) = seats {
                // A replica that is still loading has no id yet.
                let replica = node.log().map(|log| log.replica).filter(|replica| *replica != 0);
                node.votes = seats.iter().any(|seat| seat.0 == id && replica.is_none_or(|replica| replica == seat.1));
            }
            if (node.votes || runs || awaited.contains(&id)) && self.nodes.len() < NODES_MAX {
                self.nodes.insert(id, node);
            }
        }
    }

    fn find_silent_nodes(&mut self) {
        let silent = self.all().filter(|node| node.report().is_none());
        let is_gone = |node| !self.is_heard(node) || self.all().any(|other| other.misses(node));
        for (id, is_gone) in silent.map(|node| (node.id, is_gone(node))).collect::<Vec<_>>() {
            self.set_reachability(id, if is_gone { Reachability::Gone } else { Reachability::Unanswered });
        }
    }

    /// Removes the node with the most broken links from the linked nodes, until all remaining links work.
    fn find_broken_links(&mut self) {
        loop {
            let linked = || self.all().filter(|node| node.reachability == Reachability::Linked);
            let faults = linked().map(|node| {
                let broken = linked().filter(|other| other.misses(node) || node.misses(other)).count();
                (broken, linked().filter(|other| other.misses(node)).count(), node.id != self.me, node.id)
            });
            let Some((1.., _, _, worst)) = faults.max() else { return };
            self.set_reachability(worst, Reachability::PartlyLinked);
        }
    }

    fn set_reachability(&mut self, id: NodeId, reachability: Reachability) {
        self.nodes.entry(id).and_modify(|node| node.reachability = reachability);
    }

    pub fn all(&self) -> impl Iterator<Item = &SurveyedNode<'a>> {
        self.nodes.values()
    }

    /// Returns the sorted names of the selected nodes.
    pub fn names(&self, select: &dyn Fn(&SurveyedNode<'a>) -> bool) -> Vec<String> {
        let mut names: Vec<_> = self.all().filter(|node| select(node)).map(|node| node.name.clone()).collect();
        names.sort_by(|one, other| name_order(one).cmp(&name_order(other)));
        names
    }

    pub fn name(&self, id: NodeId) -> String {
        self.nodes.get(&id).map_or_else(|| id.to_string(), |node| node.name.clone())
    }

    pub fn has_answered(&self, id: NodeId) -> bool {
        self.nodes.get(&id).is_some_and(|node| node.report().is_some())
    }

    /// Lists the views that the answering nodes have of `node`.
    pub fn views(&self, node: &SurveyedNode<'a>) -> impl Iterator<Item = &'a Contact> {
        self.all().filter_map(move |other| other.contact(node))
    }

    pub fn is_heard(&self, node: &SurveyedNode<'a>) -> bool {
        self.views(node).any(|contact| contact.is_heard)
    }

    /// Returns whether some peers still receive messages that other peers miss. The node need not have answered.
    pub fn is_heard_by_some(&self, node: &SurveyedNode<'a>) -> bool {
        let silence = |is_heard| self.views(node).filter(|it| it.is_heard == is_heard).map(|it| it.silent_ms).min();
        // Peers suspect a paused node at different times, but all peers measure the same silence.
        silence(true).zip(silence(false)).is_some_and(|(heard, missed)| missed.saturating_sub(heard) > 1000)
    }

    pub fn fell_silent(&self, node: &SurveyedNode<'a>) -> bool {
        self.views(node).any(|contact| contact.fell_silent)
    }

    pub fn silent_ms(&self, node: &SurveyedNode<'a>) -> Option<u64> {
        self.views(node).map(|contact| contact.silent_ms).min()
    }

    /// Returns the number of voters that writes need.
    pub fn needed_voters(&self) -> usize {
        if self.has.log || self.has.uniform_broadcast { self.voters / 2 + 1 } else { 0 }
    }

    /// Counts the voters that are not known to have failed.
    pub fn running_voters(&self) -> usize {
        let is_enabled = |node: &SurveyedNode<'_>| node.log().is_none_or(|log| log.disabled.is_none());
        self.all().filter(|node| node.votes && !node.is_gone() && is_enabled(node)).count()
    }

    pub fn has_majority(&self) -> bool {
        self.running_voters() >= self.needed_voters()
    }

    /// Returns the node that claims the leadership in the highest term.
    pub fn leader(&self) -> Option<NodeId> {
        let claim = |node: &SurveyedNode<'_>| match self.has.log {
            true => node.log().filter(|log| log.leader == Some(node.id)).map(|log| (log.term, node.id)),
            false => node.report()?.has_won_election.then_some((0, node.id)),
        };
        self.all().filter_map(claim).max().map(|(_, id)| id).filter(|_| self.has_majority())
    }

    /// Returns the use of the documents' budget, if less than a twentieth is left.
    pub fn tight_budget(&self) -> Option<&'a BudgetUse> {
        let budget = &self.nodes.get(&self.me)?.report()?.services.budget;
        (budget.bytes > budget.bytes_max - budget.bytes_max / 20).then_some(budget)
    }

    /// Returns whether the log is about to make this node a voter. The voters may be changing right now.
    pub fn awaits_vote_from_log(&self, node: &SurveyedNode<'a>) -> bool {
        !node.votes && node.log().is_some() && !node.is_disabled() && has_free_vote(self.voters)
    }

    pub fn is_catching_up(&self, node: &SurveyedNode<'a>) -> bool {
        let awaits_vote = |log: &LogFacts| !node.votes && has_free_vote(log.voters.len());
        let is_behind = |log: &LogFacts| awaits_vote(log) || log.voters.is_empty() || log.applied < self.settled_index;
        node.repair().is_some() || node.log().is_some_and(is_behind)
    }
}

/// Sorts the Greek letters of the examples in their own order, and `n2` before `n10`.
pub(super) fn name_order(name: &str) -> (Option<usize>, &str, usize, &str) {
    let letters = ["alpha", "beta", "gamma", "delta", "epsilon", "zeta", "eta", "theta", "iota"];
    (letters.iter().position(|letter| *letter == name), name.trim_end_matches(char::is_numeric), name.len(), name)
}

pub(super) struct Received {
    pub report: NodeReport,
    pub route: Route,
    pub at: Time,
    /// The report belongs to the latest round.
    pub is_fresh: bool,
}

/// Collects one report from each node, and remembers the last report of silent nodes.
#[derive(Default)]
pub(super) struct Round {
    pub id: u64,
    pub reports: BTreeMap<NodeId, Received>,
    asked: BTreeSet<Route>,
    /// Direct requests have had enough time.
    is_late: bool,
}

impl Round {
    pub fn start(&mut self, id: u64) {
        if self.reports.len() >= NODES_MAX {
            self.reports.retain(|_, received| received.is_fresh);
        }
        self.reports.values_mut().for_each(|received| received.is_fresh = false);
        self.asked.clear();
        (self.id, self.is_late) = (id, false);
    }

    /// Allows all routes again, because requests and reports may be lost.
    pub fn retry(&mut self) {
        self.asked.clear();
        self.is_late = true;
    }

    pub fn receive(&mut self, route: Route, report: NodeReport, at: Time) {
        if self.reports.len() < NODES_MAX || self.reports.contains_key(&route.node) {
            self.reports.insert(route.node, Received { report, route, at, is_fresh: true });
        }
    }

    pub fn fresh(&self) -> impl Iterator<Item = &Received> {
        self.reports.values().filter(|received| received.is_fresh)
    }

    /// Returns the routes to all nodes that seem to run, but have not answered. `heard` includes this node.
    pub fn open_routes(&self, me: NodeId, heard: &[NodeId]) -> Vec<Route> {
        let mut routes: Vec<_> = heard.iter().copied().map(Route::direct).collect();
        for relay in self.fresh().filter(|relay| relay.route.node != me && relay.route.through.is_none()) {
            for (node, contact) in &relay.report.contacts {
                if contact.is_heard && *node != me && (self.is_late || !heard.contains(node)) {
                    routes.push(Route { node: *node, through: Some(relay.route.node) });
                }
            }
        }
        routes.retain(|route| self.reports.get(&route.node).is_none_or(|received| !received.is_fresh));
        routes
    }

    /// Returns whether the route still needs a request.
    pub fn ask_once(&mut self, route: Route) -> bool {
        self.asked.insert(route)
    }
}
