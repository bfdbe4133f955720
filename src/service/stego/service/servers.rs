//! Tracks the liveness and load of all servers, and chooses the server for the next task. This module does no I/O.

use super::request::RemoteClock;
use crate::base::id::{Incarnation, NodeId};
use crate::base::time::Time;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The load report of a server.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ServerLoad {
    /// The server's address for clients.
    pub address: String,
    /// The load score excluding tasks, in tenths of a point; `None` until the load is measured.
    pub tenths: Option<u16>,
    /// Tasks that run or wait.
    pub active: u32,
    /// Maximum number of running and waiting tasks; 0 if the server can run none, for example after its removal.
    pub most: u32,
}

/// Score added per task, in tenths of a point, as in the election's score. The election counts at most ten tasks;
/// here all tasks count.
const TASK_TENTHS: u64 = 30;

#[derive(Clone, Debug)]
struct StegoServer {
    incarnation: Incarnation,
    load: ServerLoad,
    clock: RemoteClock,
}

/// All servers that have reported their load.
#[derive(Clone, Default, Debug)]
pub(super) struct StegoServers {
    known: BTreeMap<NodeId, StegoServer>,
    suspected: BTreeSet<Incarnation>,
}

impl StegoServers {
    /// Stores a server's load report. `clock` is the time on the sender's clock, and `now` is the local time.
    pub(super) fn report(&mut self, incarnation: Incarnation, load: ServerLoad, clock: Time, now: Time) {
        let newer = self.known.get(&incarnation.node).is_none_or(|known| known.incarnation <= incarnation);
        if newer {
            self.known.insert(incarnation.node, StegoServer { incarnation, load, clock: RemoteClock::new(clock, now) });
        }
    }

    /// Returns the clock of this incarnation, or `None` if it has not reported its load yet.
    pub(super) fn clock(&self, incarnation: Incarnation) -> Option<RemoteClock> {
        self.known.get(&incarnation.node).filter(|known| known.incarnation == incarnation).map(|known| known.clock)
    }

    pub(super) fn suspect(&mut self, incarnation: Incarnation, suspected: bool) {
        if suspected {
            self.suspected.insert(incarnation);
        } else {
            self.suspected.remove(&incarnation);
        }
    }

    pub(super) fn ended(&mut self, incarnation: Incarnation) {
        self.suspected.remove(&incarnation);
        if self.known.get(&incarnation.node).is_some_and(|known| known.incarnation == incarnation) {
            // The server counts as failed until its next incarnation reports its load.
            self.suspected.insert(incarnation);
        }
    }

    /// Returns whether this incarnation can run tasks; `None` before its first load report.
    fn is_up(&self, incarnation: Incarnation) -> Option<bool> {
        if self.suspected.contains(&incarnation) {
            return Some(false);
        }
        match self.known.get(&incarnation.node) {
            Some(known) if known.incarnation == incarnation => Some(known.load.most > 0),
            Some(known) if known.incarnation > incarnation => Some(false),
            _ => None,
        }
    }

    /// Returns whether this incarnation's tasks must be reassigned. `led` is the time since the leader's election: a
    /// server that has not reported its load yet counts as failed once that reaches `report_timeout`.
    pub(super) fn has_failed(&self, incarnation: Incarnation, led: Duration, report_timeout: Duration) -> bool {
        self.is_up(incarnation).map_or(led >= report_timeout, |up| !up)
    }

    /// Returns the least loaded server, based on its load report and its assigned tasks (`open`). Servers with room
    /// are preferred. The server `not` is the last choice.
    pub(super) fn least_loaded(
        &self,
        open: impl Fn(NodeId) -> u32,
        not: Option<NodeId>,
    ) -> Option<(Incarnation, &str)> {
        let up = self.known.iter().filter(|(_, server)| self.is_up(server.incarnation) == Some(true));
        let least = up.min_by_key(|(node, server)| {
            let tasks = server.load.active.max(open(**node));
            let score = u64::from(server.load.tenths.unwrap_or(0)) + TASK_TENTHS * u64::from(tasks);
            (not == Some(**node), tasks >= server.load.most, score, tasks, **node)
        });
        least.map(|(_, server)| (server.incarnation, server.load.address.as_str()))
    }

    /// Returns each known server, its load, and whether it is up.
    pub(super) fn rows(&self) -> impl Iterator<Item = (Incarnation, &ServerLoad, bool)> {
        self.known
            .values()
            .map(|server| (server.incarnation, &server.load, self.is_up(server.incarnation) == Some(true)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(active: u32, most: u32, tenths: u16) -> ServerLoad {
        ServerLoad { address: format!("{active}/{most}"), tenths: Some(tenths), active, most }
    }

    fn incarnation(node: u64) -> Incarnation {
        Incarnation::new(NodeId(node), 1)
    }

    fn report(servers: &mut StegoServers, incarnation: Incarnation, load: ServerLoad) {
        servers.report(incarnation, load, Time::ZERO, Time::ZERO);
    }

    fn chosen(servers: &StegoServers, open: &[(u64, u32)], not: Option<u64>) -> Option<u64> {
        let open = |node: NodeId| open.iter().find(|(it, _)| *it == node.0).map_or(0, |(_, open)| *open);
        servers.least_loaded(open, not.map(NodeId)).map(|(incarnation, _)| incarnation.node.0)
    }

    #[test]
    fn a_server_without_any_room_gets_no_task_and_loses_its_own() {
        let mut servers = StegoServers::default();
        report(&mut servers, incarnation(1), load(0, 0, 0));
        report(&mut servers, incarnation(2), load(10, 10, 900));
        assert_eq!(chosen(&servers, &[], Some(2)), Some(2));
        assert!(servers.has_failed(incarnation(1), Duration::ZERO, Duration::MAX));
    }

    #[test]
    fn the_least_loaded_has_the_next_task() {
        let mut servers = StegoServers::default();
        assert_eq!(chosen(&servers, &[], None), None);
        report(&mut servers, incarnation(1), load(0, 10, 253));
        report(&mut servers, incarnation(2), load(0, 10, 187));
        report(&mut servers, incarnation(3), load(0, 10, 421));
        assert_eq!(chosen(&servers, &[], None), Some(2), "the documents' example");
        assert_eq!(chosen(&servers, &[], Some(2)), Some(1), "a server that was full is the last choice");
        assert_eq!(chosen(&servers, &[(2, 3)], None), Some(1), "what was just assigned counts");
        servers.suspect(incarnation(2), true);
        servers.suspect(incarnation(1), true);
        assert_eq!(chosen(&servers, &[], None), Some(3));
        assert_eq!(chosen(&servers, &[], Some(3)), Some(3), "there is no other");
    }

    #[test]
    fn a_burst_is_spread_and_a_full_server_passed_over() {
        let mut servers = StegoServers::default();
        (1..=3).for_each(|node| report(&mut servers, incarnation(node), load(0, 20, 100)));
        let mut open = [(1, 0), (2, 0), (3, 0)];
        for _ in 0..60 {
            let node = chosen(&servers, &open, None).expect("three are up");
            open[node as usize - 1].1 += 1;
        }
        assert_eq!(open, [(1, 20), (2, 20), (3, 20)]);
        report(&mut servers, incarnation(1), load(20, 20, 0));
        assert_eq!(chosen(&servers, &[(2, 19), (3, 20)], None), Some(2), "1 is full, whatever its score");
    }

    #[test]
    fn an_incarnation_that_is_over_has_fallen_and_one_not_yet_heard_is_waited_for() {
        let (mut servers, wait) = (StegoServers::default(), Duration::from_secs(2));
        assert!(!servers.has_failed(incarnation(1), Duration::from_secs(1), wait));
        assert!(servers.has_failed(incarnation(1), wait, wait));
        report(&mut servers, incarnation(1), load(0, 1, 0));
        assert!(!servers.has_failed(incarnation(1), wait, wait));
        servers.ended(incarnation(1));
        assert!(servers.has_failed(incarnation(1), Duration::ZERO, wait));
        let next = Incarnation::new(NodeId(1), 2);
        report(&mut servers, next, load(0, 1, 0));
        assert!(servers.has_failed(incarnation(1), Duration::ZERO, wait), "a restart loses the server's tasks");
        assert_eq!(servers.is_up(next), Some(true));
    }
}
