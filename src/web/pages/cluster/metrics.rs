//! The overview in the text format of Prometheus. An unknown or old value has no sample.

use crate::protocol::overview::{Health, Hearing, MayStop, NodeGauges, NodeOverview, Overview};
use crate::web::pages::page::PageReply;
use crate::web::server::meter::{Load, LoadMeter};

/// The content type of the format.
pub(crate) const METRICS_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

const HTTP_METRICS: [(&str, &str, Load); 5] = [
    ("http_connections", "Open connections, with those of watches.", Load::Connections),
    ("http_watches", "Open watches and streams of events.", Load::Watches),
    ("http_requests_waiting", "Requests that wait for their turn.", Load::Waiting),
    ("http_refused_total", "Requests that were refused for overload.", Load::Refused),
    ("http_displaced_total", "Connections that were closed to make room for others.", Load::Displaced),
];

/// A sample about the process that answers.
#[derive(Debug)]
pub struct LocalMetric {
    /// The metric's name without `nodewright_`. A counter ends with `_total`.
    pub name: &'static str,
    /// One sentence.
    pub help: &'static str,
    /// The other node, if the sample is about a link.
    pub peer: Option<String>,
    /// The value.
    pub value: f64,
}

impl LocalMetric {
    /// Returns the load of the ports that share `meter`.
    pub(crate) fn of_load(meter: &LoadMeter) -> Vec<Self> {
        HTTP_METRICS
            .map(|(name, help, load)| LocalMetric { name, help, peer: None, value: meter.get(load) as f64 })
            .into()
    }

    /// Returns the metrics of a server that is no node, without labels.
    #[cfg(all(feature = "ring", feature = "http"))]
    pub(crate) fn text(figures: &[Self]) -> String {
        let mut metrics = Metrics::default();
        figures.iter().for_each(|it| metrics.gauge(it.name, it.help, &[], Some(it.value)));
        metrics.families.into_values().collect()
    }
}

pub(super) fn reply(
    overview: &Overview,
    sharing: &[(&str, u64)],
    gauges: &[NodeGauges],
    own: &[LocalMetric],
) -> PageReply {
    let mut metrics = Metrics::default();
    for LocalMetric { name, help, peer, value } in own {
        let labels = [("node", overview.seen_from.as_str())].into_iter().chain(peer.as_deref().map(|it| ("peer", it)));
        metrics.gauge(name, help, &Vec::from_iter(labels), Some(*value));
    }
    metrics.cluster(overview);
    for node in &overview.nodes {
        metrics.node(node, &overview.nodes);
    }
    metrics.services(overview);
    for (name, count) in sharing {
        let kind = name.to_lowercase().replace(' ', "_");
        metrics.count("sharing", "Records of picture sharing in all circles.", &[("kind", &kind)], *count);
    }
    for NodeGauges { node, gauges } in gauges {
        for (name, value) in &gauges.values {
            let labels = [("node", node.as_str()), ("name", &gauges.name)];
            metrics.count(&format!("{}_{name}", gauges.kind), "Published by the service.", &labels, *value);
        }
    }
    let text: String = metrics.families.into_values().collect();
    PageReply::Content(200, METRICS_TYPE, text.into())
}

#[derive(Default)]
struct Metrics {
    /// The lines of each metric. The format demands that they stand together.
    families: std::collections::BTreeMap<String, String>,
}

impl Metrics {
    fn gauge(&mut self, name: &str, help: &str, labels: &[(&str, &str)], value: Option<f64>) {
        let Some(value) = value else { return };
        let escape = |text: &str| text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
        let labels: Vec<_> = labels.iter().map(|(label, text)| format!("{label}=\"{}\"", escape(text))).collect();
        let labels = if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        let head = || format!("# HELP nodewright_{name} {help}\n# TYPE nodewright_{name} {kind}\n");
        *self.families.entry(name.into()).or_insert_with(head) += &format!("nodewright_{name}{labels} {value}\n");
    }

    fn count(&mut self, name: &str, help: &str, labels: &[(&str, &str)], value: u64) {
        self.gauge(name, help, labels, Some(value as f64));
    }

    fn cluster(&mut self, overview: &Overview) {
        for health in [Health::Well, Health::Busy, Health::Unknown, Health::Look, Health::Down] {
            let applies = overview.verdict.health == health;
            self.count("health", "1 for the state of the cluster.", &[("state", health.name())], applies.into());
        }
        self.count("voters", "Nodes that count for majorities.", &[], overview.voters as u64);
        for component in &overview.components {
            let labels = &[("component", component.name.as_str())];
            self.count("component_waiting", "Inputs in the mailbox.", labels, component.waiting);
            self.count("component_restarts", "Restarts in this incarnation.", labels, component.restarts);
        }
    }

    fn node(&mut self, node: &NodeOverview, all: &[NodeOverview]) {
        let labels = &[("node", node.name.as_str())];
        let seconds = |ms: Option<u64>| ms.map(|ms| ms as f64 / 1000.0);
        let float = |value: Option<u64>| value.map(|value| value as f64);
        self.count("node_up", "1 if the node has answered.", labels, node.answered.into());
        self.gauge("node_last_heard_seconds", "Age of the last message.", labels, seconds(node.last_heard_ms));
        if !node.answered {
            return;
        }
        self.count("node_leads", "1 for the leader.", labels, node.leads.into());
        self.count(
            "node_may_stop",
            "1 if a stop is known to be safe.",
            labels,
            (node.stop.answer == MayStop::Yes).into(),
        );
        self.gauge("node_load", "Load average of one minute.", labels, node.machine.load);
        self.gauge("node_memory_bytes", "Resident memory.", labels, float(node.machine.memory_bytes));
        self.gauge("node_disk_free_bytes", "Free disk space.", labels, float(node.machine.disk_free_bytes));
        self.gauge("node_disk_bytes", "Size of the disk.", labels, float(node.machine.disk_bytes));
        self.gauge("node_uptime_seconds", "Age of the incarnation.", labels, seconds(node.up_for_ms));
        self.gauge("node_applied_index", "Highest applied index of the log.", labels, float(node.applied));
        for (peer, hearing) in all.iter().zip(&node.hears) {
            let labels = &[labels[0], ("peer", &peer.name)];
            let (hears, round_trip_ms) = match hearing {
                Hearing::Heard { round_trip_ms } => (1, *round_trip_ms),
                Hearing::OneWay => (1, None),
                Hearing::Silent { .. } => (0, None),
                Hearing::Itself | Hearing::Unknown => continue,
            };
            self.count("node_hears", "1 if the peer's messages arrive.", labels, hears);
            self.gauge("round_trip_seconds", "Latest round trip.", labels, round_trip_ms.map(|ms| ms / 1000.0));
        }
    }

    fn services(&mut self, overview: &Overview) {
        for collection in overview.documents.iter().flat_map(|documents| &documents.collections) {
            let labels = &[("collection", collection.name.as_str())];
            self.count("documents", "Stored documents.", labels, collection.documents);
            self.count("documents_bytes", "Size of documents and indexes.", labels, collection.bytes);
        }
        if let Some(counts) = overview.files.as_ref().and_then(|files| files.counts.as_ref()) {
            self.count("files", "Stored files.", &[], counts.files);
            self.count("files_bytes", "Size of all files, without copies.", &[], counts.bytes);
            self.count("files_unreadable", "Files with a part out of reach.", &[], counts.unreadable_files);
            self.count("parts_short_of_copies", "File parts with too few copies.", &[], counts.short_parts);
        }
        if let Some(counts) = overview.tasks.as_ref().map(|tasks| &tasks.counts) {
            let values = [counts.running, counts.waiting, counts.done, counts.failed];
            for (state, value) in ["running", "waiting", "done", "failed"].into_iter().zip(values) {
                self.count("image_tasks", "Image tasks of the nodes that answer.", &[("state", state)], value);
            }
        }
    }
}
