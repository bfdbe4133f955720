//! What the web servers ask a node about itself: its access keys, whether it is ready, and its own figures.

use super::overview::health;
use super::running::Running;
use crate::web::pages::OwnFigure;
use crate::web::tls::ServerCertificate;
use crate::web::{KeyChecker, LoadMeter, Probes};
use std::sync::Arc;
use std::time::Duration;

/// Container engines wait one second for a probe by default.
const READY_TIMEOUT: Duration = Duration::from_millis(800);

impl Running {
    /// Container engines check no `certificate`, so the probe must say that clients refuse it.
    pub(crate) fn probes(&self, certificate: Option<ServerCertificate>) -> Arc<Probes> {
        let node = self.clone();
        let is_trusted = move || certificate.as_ref().and_then(ServerCertificate::refusal).is_none();
        Probes::new(move || {
            is_trusted() && health::answers_clients(node.handle(), &node.node.shared.parts, READY_TIMEOUT)
        })
    }

    /// Returns `None` if the node has no log.
    pub(crate) fn key_checker(&self) -> Option<Arc<KeyChecker>> {
        #[cfg(feature = "replicated_log")]
        return health::has_log(self.handle()).then(|| KeyChecker::new(self.clone()));
        #[cfg(not(feature = "replicated_log"))]
        None
    }

    pub(crate) fn http_load(&self) -> Arc<LoadMeter> {
        self.node.shared.http_load.clone()
    }

    pub(super) fn own_figures(&self) -> Vec<OwnFigure> {
        let mut figures = OwnFigure::of_load(&self.http_load());
        for (peer, sent, received) in self.handle().links().map(|links| links.traffic()).unwrap_or_default() {
            let of_peer =
                |name, help, bytes: u64| OwnFigure { name, help, peer: Some(peer.to_string()), value: bytes as f64 };
            figures.push(of_peer("peer_sent_bytes_total", "Bytes written to the link.", sent));
            figures.push(of_peer("peer_received_bytes_total", "Bytes read from the link.", received));
        }
        #[cfg(feature = "replicated_log")]
        figures.extend(
            self.call(crate::protocol::replicated_log::ReadFigures, READY_TIMEOUT).into_iter().flat_map(of_log),
        );
        let of_parts = self.node.shared.parts.iter().flat_map(|part| part.metrics(self, READY_TIMEOUT));
        figures.extend(of_parts.map(|(name, help, value)| OwnFigure { name, help, peer: None, value: value as f64 }));
        figures
    }
}

#[cfg(feature = "replicated_log")]
fn of_log(log: crate::protocol::replicated_log::LogFigures) -> impl Iterator<Item = OwnFigure> {
    let counts = [
        ("log_leader_changes_total", "New leaders that this node has seen.", log.leader_changes),
        ("log_snapshots_written_total", "Snapshots written to the disk.", log.snapshots_written),
        ("log_snapshots_sent_total", "Transfers of a snapshot that were begun.", log.snapshots_sent),
        ("log_snapshots_received_total", "Snapshots that have arrived whole.", log.snapshots_received),
        ("log_snapshot_loops", "Followers that get one snapshot after the other.", log.snapshot_loops),
        ("log_syncs_total", "Writes of the log, each with its sync.", log.syncs),
        ("log_queries_pooled", "Queries that wait for the worker pool, or run on it.", log.queries_pooled),
        ("log_queries_cancelled_total", "Long queries that lost their client or their time.", log.queries_cancelled),
        ("log_reads_overloaded_total", "Reads that were refused because of overload.", log.reads_overloaded),
        ("log_writes_overloaded_total", "Writes that were refused because of overload.", log.writes_overloaded),
        ("log_reads_slow_total", "Reads whose closure has held up the log for 100 ms or more.", log.reads_slow),
    ];
    let offset = log.clock_offset_ms.map(|ms| ms as f64 / 1000.0);
    let others = [
        ("log_sync_seconds_total", "Time of the log's writes with their syncs.", Some(log.sync_time.as_secs_f64())),
        ("clock_offset_seconds", "Lead of the wall clock over the cluster's time; 0 within a second.", offset),
    ];
    let all = counts.into_iter().map(|(name, help, count)| (name, help, Some(count as f64))).chain(others);
    all.filter_map(|(name, help, value)| Some(OwnFigure { name, help, peer: None, value: value? }))
}

#[cfg(feature = "replicated_log")]
impl crate::web::KeySource for Running {
    fn read_keys(&self, confirmed: bool, timeout: Duration) -> crate::web::KeysFuture {
        use crate::base::access_key::KeyRing;
        use crate::protocol::access_keys::question;
        use crate::protocol::replicated_log::Consistency;
        let level = if confirmed { Consistency::Linearizable } else { Consistency::Stale };
        let answer = self.call_later(question(level), timeout).answer();
        Box::pin(async move { KeyRing::decode(&answer.await.ok()?.reply) })
    }
}
