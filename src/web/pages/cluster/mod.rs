//! The page *Cluster*: a summary of the cluster's health, a drawing of the mesh, and the tables behind that summary.
//! The page only reads, unless the program lets it delete states.

mod metrics;
mod sections;
pub(super) mod states;

pub use metrics::LocalMetric;
#[cfg(all(feature = "ring", feature = "http"))]
pub(crate) use metrics::METRICS_TYPE;
pub use states::StateLists;

use super::markup::{Html, html};
use super::page::{Asset, Page, PageReply, PageRequest, PageView, Tint};
use crate::base::error::CallError;
use crate::base::words::duration;
use crate::protocol::overview::{
    ClusterHistory, ClusterVerdict, CopiesPage, Health, HistorySpan, NodeGauges, Overview,
};
use crate::web::server::keys::KeyChecker;
use crate::web::server::probes::Probes;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// Number of files in one answer about copies.
const FILES_PER_PAGE: usize = 100;

/// The node behind the page. Calls may block.
pub trait ClusterSource: Send + Sync {
    /// Returns the node's name.
    fn name(&self) -> &str;
    /// Collects the state of all nodes.
    fn overview(&self) -> Result<Overview, CallError>;
    /// Returns the gauges that came with the last overview.
    fn gauges(&self) -> Vec<NodeGauges> {
        Vec::new()
    }
    /// Returns the past as the node has observed it.
    fn history(&self, span: HistorySpan) -> Result<ClusterHistory, CallError>;
    /// Returns at most `limit` files whose names follow `after`.
    fn copies(&self, after: &str, limit: usize) -> Result<CopiesPage, CallError>;
    /// Returns the record counts of the picture sharing service, each with its name. A node without a directory returns
    /// none.
    fn sharing(&self) -> Vec<(&'static str, u64)>;
    /// Returns the metrics that only this node has.
    fn local_metrics(&self) -> Vec<LocalMetric> {
        Vec::new()
    }
    /// See [`Page::keys`].
    fn keys(&self) -> Option<Arc<KeyChecker>> {
        None
    }
    /// See [`Page::probes`].
    fn probes(&self) -> Option<Arc<Probes>> {
        None
    }
}

/// The page of one node.
pub struct ClusterPage(pub Box<dyn ClusterSource>, pub StateLists);

impl Page for ClusterPage {
    fn name(&self) -> &'static str {
        "Cluster"
    }

    fn assets(&self) -> &'static [Asset] {
        &[Asset { name: "cluster.js", text: include_str!("../../assets/cluster.js") }]
    }

    fn view(&self) -> PageView {
        let Ok(overview) = self.0.overview() else {
            let title = format!("{} does not know the state of the cluster now.", self.0.name());
            let main = html!(
                r#"<section class="verdict sky"><div role="status"><h1>{}</h1>
<p>The node is restarting or overloaded. If this lasts, open the page of another node.</p></div></section>"#,
                title
            );
            return self.framed(title, Health::Unknown, main);
        };
        // The verdict is useful also without the charts.
        let history = self.0.history(HistorySpan::FiveSeconds).unwrap_or_default();
        let sections = [
            verdict(&overview.verdict),
            sections::nodes_table(&overview),
            sections::round_trip_table(&overview),
            sections::charts(&history),
            sections::events(&overview),
            sections::services(&overview, &self.0.sharing()),
            sections::gauges(&self.0.gauges()),
            self.1.links(),
            sections::components(&overview),
            Html::data(&json!({ "nodes": sections::mesh_data(&overview), "past": sections::chart_data(&history) })),
        ];
        self.framed(overview.verdict.headline, overview.verdict.health, sections.into_iter().collect())
    }

    fn answer(&self, request: &PageRequest) -> Option<PageReply> {
        if request.path == states::PATH {
            let (status, title, main) = self.1.answer(request);
            let health = if status == 200 { Health::Well } else { Health::Look };
            return Some(PageReply::View(status, self.framed(title, health, main)));
        }
        if request.is_post {
            return Some(PageReply::text(405, "This page only reads."));
        }
        let copies = || self.0.copies(request.query.get("after").unwrap_or_default(), FILES_PER_PAGE);
        let history = |span| self.0.history(span).map(|history| PageReply::json(200, &json!(history)));
        let reply = match request.path.as_str() {
            "/cluster.json" => self.0.overview().map(|overview| PageReply::json(200, &json!(overview))),
            "/metrics" => self.0.overview().map(|overview| {
                metrics::reply(&overview, &self.0.sharing(), &self.0.gauges(), &self.0.local_metrics())
            }),
            "/history.json" => match request.query.get("span") {
                None | Some("15m") => history(HistorySpan::Seconds),
                Some("24h") => history(HistorySpan::Minutes),
                Some(_) => Ok(PageReply::text(400, "Write span=15m or span=24h.")),
            },
            "/copies.json" => copies().map(|copies| PageReply::json(200, &json!(copies))),
            "/copies" => copies().map(|copies| {
                let health = copies.files.iter().map(|file| file.health).max().unwrap_or_default();
                PageReply::View(200, self.framed("Copies".into(), health, sections::copies_table(&copies)))
            }),
            _ => return None,
        };
        Some(reply.unwrap_or_else(|error| PageReply::text(503, &error.to_string())))
    }

    /// A view can wait 500 ms for a silent node. With this pause, the page still changes at least once a second.
    fn refresh_interval(&self) -> Duration {
        Duration::from_millis(450)
    }

    fn paths(&self) -> &'static [&'static str] {
        &["/cluster.json", "/metrics", "/history.json", "/copies.json", "/copies", states::PATH]
    }

    fn keys(&self) -> Option<Arc<KeyChecker>> {
        self.0.keys()
    }

    fn probes(&self) -> Option<Arc<Probes>> {
        self.0.probes()
    }
}

impl ClusterPage {
    fn framed(&self, title: String, health: Health, main: Html) -> PageView {
        let tint = match health {
            Health::Well => Tint::Well,
            Health::Busy => Tint::Busy,
            Health::Unknown => Tint::Unknown,
            Health::Look => Tint::Look,
            Health::Down => Tint::Down,
        };
        let footer = html!(
            r#"<small>The same as data: <a href="/cluster.json">cluster.json</a>, <a href="/history.json">history.json</a>,
<a href="/metrics">metrics</a></small><small>In a terminal: <code>nodewright status</code></small>"#
        );
        let source = self.0.name().to_owned();
        PageView { title, tint, note: format!("As seen from {source}"), source, main, footer }
    }
}

/// Only the headline is a live region. The other sentences contain times, which a screen reader would repeat each second.
fn verdict(verdict: &ClusterVerdict) -> Html {
    html!(
        r#"<section class="verdict sky"><div><p class="is {}">{}, for {}</p><div role="status"><h1>{}</h1></div>
<p>{} {}</p><p>{}</p></div><svg id="mesh" viewBox="0 0 344 240" aria-hidden="true" data-keep></svg></section>"#,
        verdict.health.name(),
        verdict.word,
        duration(verdict.for_ms),
        verdict.headline,
        verdict.reason,
        verdict.consequence,
        verdict.action,
    )
}
