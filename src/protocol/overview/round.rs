//! Collects one report from each node, and remembers the last report of silent nodes.

use super::NODES_MAX;
use super::report::{NodeReport, Route};
use crate::base::id::NodeId;
use crate::base::time::Time;
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct Received {
    pub report: NodeReport,
    pub route: Route,
    pub at: Time,
    /// The report belongs to the latest round.
    pub is_fresh: bool,
}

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
