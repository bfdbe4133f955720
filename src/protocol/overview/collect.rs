//! The steps of a collection, and the messages between nodes.
//!
//! The timers show the stage: [`Timer::Reports`] is set during the round, and [`Timer::Answer`] until the answer.

use super::census::{Census, FileList};
use super::component::{Caller, ClusterMonitor, Cx, Timer};
use super::gauges::NodeGauges;
use super::report::{Content, InventoryPage, InventoryRequest, Message, Route};
use super::survey::Survey;
use super::values::{ClusterVerdict, Situation};
use super::{describe, elapsed_ms};
use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::component::{Lane, To};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;

const ASK_AGAIN_AFTER: Duration = Duration::from_millis(150);
const REPORTS_TIMEOUT: Duration = Duration::from_millis(400);
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
/// A census without progress for this time is dropped. A large census continues after the answer, for later callers.
const CENSUS_TIMEOUT: Duration = Duration::from_secs(3);

impl ClusterMonitor {
    /// Adds a caller to the running collection, or starts a collection.
    pub(super) fn collect(&mut self, caller: Caller, cx: Cx<'_, '_>) {
        self.callers.push(caller);
        if self.callers.len() == 1 {
            self.round.start(cx.rng().u64(..));
            cx.set_timer(Timer::AskAgain, ASK_AGAIN_AFTER);
            cx.set_timer(Timer::Reports, REPORTS_TIMEOUT);
            cx.set_timer(Timer::Answer, ANSWER_TIMEOUT);
        }
    }

    pub(super) fn advance(&mut self, cx: Cx<'_, '_>) {
        if cx.has_timer(&Timer::Reports) {
            let (me, mut heard) = (cx.me().node, self.contacts.heard());
            heard.push(me);
            for route in self.round.open_routes(me, &heard) {
                if self.round.ask_once(route) {
                    self.send(route, Content::AskReport { round: self.round.id }, cx);
                }
            }
            if self.round.open_routes(me, &heard).is_empty() {
                self.finish_round(cx);
            }
        }
        if !self.callers.is_empty() && !cx.has_timer(&Timer::Reports) && self.counting.is_none() {
            self.answer_callers(cx);
        }
    }

    /// Returns the incarnations of the ring members that have answered.
    fn ring_nodes(&self) -> BTreeMap<NodeId, u64> {
        let members = self.round.fresh().filter(|received| received.report.services.ring.is_some());
        members.map(|received| (received.route.node, received.report.incarnation)).collect()
    }

    /// Ends the wait for reports, and starts a census if necessary.
    pub(super) fn finish_round(&mut self, cx: Cx<'_, '_>) {
        cx.cancel_timer(&Timer::AskAgain);
        cx.cancel_timer(&Timer::Reports);
        let nodes = self.ring_nodes();
        self.counting.take_if(|census| census.nodes != nodes);
        self.census.take_if(|census| !census.covers(&nodes) || census.is_expired(cx.now()));
        if self.counting.is_none() && self.census.as_ref().is_none_or(|census| census.is_due(cx.now())) {
            let routes = self.round.fresh().map(|received| received.route);
            let awaited = routes.filter(|route| nodes.contains_key(&route.node)).collect();
            self.counting = Some(Census::new(self.round.id, cx.now(), nodes, awaited));
            self.list_files(self.round.id, None, cx);
        }
    }

    fn list_files(&mut self, census: u64, after: Option<Bytes>, cx: Cx<'_, '_>) {
        let ring = self.round.reports.get(&cx.me().node).and_then(|own| own.report.services.ring.as_ref());
        let (Some(source), Some(ring)) = (self.config.sources.files, ring) else {
            self.counting = None;
            return;
        };
        // A replica that is behind would omit files, and a stop would seem safe.
        let logs = self.round.fresh().filter_map(|received| received.report.services.log.as_ref());
        (source.list)(census, after, logs.map(|log| log.applied).max().unwrap_or(0), ring.members.clone(), cx);
        cx.set_timer(Timer::Census, CENSUS_TIMEOUT);
    }

    pub(super) fn files_listed(&mut self, id: u64, page: Option<FileList>, cx: Cx<'_, '_>) {
        let Some(census) = self.counting.as_mut().filter(|census| census.id == id) else { return };
        let Some(FileList { files, next }) = page else {
            self.counting = None;
            return;
        };
        census.add_files(files);
        if next.is_some() {
            return self.list_files(id, next, cx);
        }
        for route in census.awaited.clone() {
            self.send(route, Content::AskInventory { census: id }, cx);
        }
    }

    /// Sends a page of the local parts, and reads the next one.
    pub(super) fn send_inventory(&mut self, request: InventoryRequest, page: InventoryPage, cx: Cx<'_, '_>) {
        let InventoryPage { parts, next } = page;
        self.send(request.asker, Content::Inventory { census: request.census, parts, more: next.is_some() }, cx);
        if let (Some(source), Some(_)) = (self.config.sources.files, next) {
            (source.inventory)(request, next, cx);
        }
    }

    pub(super) fn survey(&self, cx: Cx<'_, '_>) -> Survey<'_> {
        Survey::new(cx.me().node, cx.now(), &self.config.has, &self.round)
    }

    pub(super) fn answer_callers(&mut self, cx: Cx<'_, '_>) {
        cx.cancel_timer(&Timer::Answer);
        // The failure detector may have suspected a node during the wait.
        self.update_contacts(cx);
        if let Some(own) = self.round.reports.get_mut(&cx.me().node) {
            own.report.contacts = self.contacts.report();
            own.report.steady_ms = own.report.steady_ms.min(elapsed_ms(self.contacts.changed_at, cx.now()));
        }
        let survey = self.survey(cx);
        let mut overview = describe::overview(&survey, self.census.as_ref().map(|it| it.tally(&survey)).as_ref());
        overview.verdict.for_ms = self.follow_verdict(&overview.verdict, cx.now());
        overview.at_ms = self.wall_ms(cx.now());
        overview.events = self.history.events.iter().cloned().collect();
        overview.components = self.config.host.as_ref().map(|host| host.components()).unwrap_or_default();
        overview.nodes.iter().for_each(|node| self.history.add_state(&node.name, node.health));
        let reports = self.round.fresh().map(|received| &received.report);
        let gauges = reports
            .flat_map(|it| it.gauges.iter().map(|gauges| NodeGauges { node: it.name.clone(), gauges: gauges.clone() }));
        self.gauges = gauges.collect();
        self.gauges.sort_by_cached_key(|it| (it.gauges.kind.clone(), it.gauges.name.clone(), it.node.clone()));
        for caller in std::mem::take(&mut self.callers) {
            caller(self, &overview, cx);
        }
    }

    /// Adds a changed verdict to the timeline. Returns the duration of the situation.
    fn follow_verdict(&mut self, verdict: &ClusterVerdict, now: Time) -> u64 {
        use Situation::{Alone, MajorityLost, NodesDown, OneWay, TwoParts, Unanswered, Well};
        // Nodes watch their links even without callers, so the start of these situations is always known.
        let is_about_links = matches!(verdict.situation, Alone | MajorityLost | NodesDown | OneWay | TwoParts | Well);
        let steady_ms = self.round.fresh().map(|received| received.report.steady_ms).min().filter(|_| is_about_links);
        let since = match &self.situation {
            // A slow answer is no change of the cluster.
            _ if verdict.situation == Unanswered => return 0,
            Some((situation, nodes, since)) if (*situation, nodes) == (verdict.situation, &verdict.nodes) => *since,
            None if is_about_links => Time::ZERO,
            _ => {
                self.note(verdict.health, verdict.headline.trim_end_matches('.').into(), now);
                if is_about_links && verdict.situation < Alone { Time::ZERO } else { now }
            }
        };
        self.situation = Some((verdict.situation, verdict.nodes.clone(), since));
        elapsed_ms(since, now).min(steady_ms.unwrap_or(u64::MAX))
    }

    pub(super) fn send(&mut self, route: Route, content: Content, cx: Cx<'_, '_>) {
        let message = Message { from: cx.me().node, to: route.node, content };
        match route.through.unwrap_or(route.node) {
            next if next == cx.me().node => self.receive(next, message, cx),
            next => self.transmit(next, &message, cx),
        }
    }

    fn transmit(&mut self, next: NodeId, message: &Message, cx: Cx<'_, '_>) {
        let Some(peer) = cx.members().get(next).filter(|peer| peer.connected) else { return };
        let lane = match message.content {
            Content::AskInventory { .. } => Lane::Control,
            Content::Inventory { .. } => Lane::Data,
            // Requests for a silent node must not pile up in the link.
            _ => Lane::Probe,
        };
        self.messages_sent += 1;
        let body = if let Content::Report { report, .. } = &message.content { report.body() } else { Vec::new() };
        cx.send_with(To::Incarnation(peer.incarnation), lane, message, &body);
    }

    pub(super) fn receive(&mut self, sender: NodeId, message: Message, cx: Cx<'_, '_>) {
        let back = Route { node: message.from, through: (sender != message.from).then_some(sender) };
        if message.to != cx.me().node {
            // A message is forwarded at most once, so it cannot circle.
            if back.through.is_none() {
                self.transmit(message.to, &message, cx);
            }
            return;
        }
        match message.content {
            Content::Ping(sent) => self.send(back, Content::Pong(sent), cx),
            Content::Pong(sent) => self.contacts.measured(sender, cx.now().since(sent)),
            Content::AskReport { round } => {
                self.ping(cx);
                self.probe(Some((back, round)), cx);
            }
            // The census covers only the nodes that have answered during the round.
            Content::Report { round, report } if round == self.round.id && cx.has_timer(&Timer::Reports) => {
                self.round.receive(back, *report, cx.now());
            }
            Content::Report { .. } => {}
            Content::AskInventory { census } => {
                if let Some(source) = self.config.sources.files {
                    (source.inventory)(InventoryRequest { asker: back, census }, None, cx);
                }
            }
            Content::Inventory { census: id, parts, more } => {
                let Some(census) = self.counting.as_mut().filter(|census| census.id == id) else { return };
                census.add_inventory(back.node, parts, more);
                if census.awaited.is_empty() {
                    self.census = self.counting.take();
                } else {
                    cx.set_timer(Timer::Census, CENSUS_TIMEOUT);
                }
            }
        }
    }
}
