//! The overview: the call that adds it to a node, and the calls that read it.

pub(super) mod health;
pub(crate) mod host;
#[cfg(feature = "replicated_log")]
pub(crate) mod sources;

use super::part::{Assembly, Driver, Part};
use super::{Node, NodeClient, Running};
use crate::base::codec::Undecodable;
use crate::base::error::CallError;
use crate::component::{Factory, RequestedComponent};
use crate::protocol::delivery::Guarantee;
use crate::protocol::overview::{
    ClusterHistory, ClusterMonitor, Composition, Config, CopiesPage, HistorySpan, NodeGauges, Overview, REQUEST,
    ReadCopies, ReadGauges, ReadHistory, ReadOverview, Sources, route,
};
use crate::protocol::request;
use host::ThisMachine;
use std::sync::Arc;
use std::time::Duration;

/// Timeout of a call to the overview. Its component answers within 500 ms; the rest is a margin for overloaded
/// machines.
const TIMEOUT: Duration = Duration::from_secs(5);

impl Node {
    /// Adds the [overview](crate::guide::overview). Use the call on all nodes: a node without it appears as unknown.
    ///
    /// ```
    /// let node = nodewright::Node::new("alpha", 0, 5).has_overview().start()?;
    /// assert_eq!(node.overview()?.verdict.headline, "alpha is alone.");
    /// node.stop();
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn has_overview(&mut self) -> &mut Self {
        self.parts.overview.is_added = true;
        self
    }
}

/// The overview in a node under construction.
#[derive(Default)]
pub(crate) struct OverviewPart {
    is_added: bool,
}

impl Part for OverviewPart {
    fn add_components(&self, node: &Node, assembly: &mut Assembly<'_>) {
        if !self.is_added {
            return;
        }
        let mut has = Composition {
            uniform_broadcast: node.asked_deliveries().iter().any(|it| it.guarantee() == Guarantee::Uniform),
            voter_names: node.peers.iter().filter_map(|peer| peer.name.as_deref().map(String::from)).collect(),
            ..Composition::default()
        };
        let mut sources = Sources::default();
        node.parts.iter().for_each(|part| part.add_sources(&mut has, &mut sources));
        let host = (assembly.driver() == Driver::Threads).then(|| {
            let (delivered, runtime) = (assembly.shared().delivered.clone(), assembly.stats().runtime());
            Arc::new(ThisMachine {
                dir: node.dir.clone(),
                delivered,
                runtime,
                certificate: assembly.stats().certificate(),
                #[cfg(feature = "pages")]
                http_load: assembly.shared().http_load.clone(),
            }) as _
        });
        let config = Config { sources, has, host, disk_warning_bytes: node.limits.disk_warning_bytes };
        let monitor = Factory::new(move || ClusterMonitor::new(config.clone()));
        assembly.add_last(RequestedComponent::new(monitor, ".has_overview()"));
    }

    fn add_routes(&self, routes: request::Config) -> request::Config {
        if self.is_added { routes.handle_by_component(REQUEST, route()) } else { routes }
    }
}

impl Running {
    /// Collects the state of all nodes. Blocks for up to 500 ms; silent nodes then have old or unknown values.
    ///
    /// # Errors
    /// The node lacks [`Node::has_overview`], or is stopping or restarting.
    pub fn overview(&self) -> Result<Overview, CallError> {
        self.call(ReadOverview, TIMEOUT)
    }

    /// Collects the [`Gauges`](crate::overview::Gauges) of all nodes that answer, sorted by kind, name and node. Blocks
    /// like [`Running::overview`].
    ///
    /// # Errors
    /// As [`Running::overview`].
    pub fn gauges(&self) -> Result<Vec<NodeGauges>, CallError> {
        self.overview()?;
        self.last_gauges()
    }

    /// Returns the gauges that came with the last overview.
    pub(super) fn last_gauges(&self) -> Result<Vec<NodeGauges>, CallError> {
        self.call(ReadGauges, TIMEOUT)
    }

    /// Returns the samples that this incarnation of the node has taken.
    ///
    /// # Errors
    /// As [`Running::overview`].
    pub fn history(&self, span: HistorySpan) -> Result<ClusterHistory, CallError> {
        self.call(ReadHistory(span), TIMEOUT)
    }

    /// Lists the copies of the files whose names follow `after`: at most `limit` files, and at most 1,000.
    /// Blocks like [`Running::overview`].
    ///
    /// # Errors
    /// As [`Running::overview`]. The call is also refused while the first count is running.
    pub fn copies(&self, after: &str, limit: usize) -> Result<CopiesPage, CallError> {
        self.call(ReadCopies { after: after.into(), limit }, TIMEOUT)
    }
}

impl NodeClient {
    /// Returns [`Running::overview`] of the connected node.
    ///
    /// # Errors
    /// As [`NodeClient::send_data`].
    pub fn overview(&mut self) -> Result<Overview, CallError> {
        self.overview_with_gauges().map(|(overview, _)| overview)
    }

    /// Returns [`Running::gauges`] of the connected node.
    ///
    /// # Errors
    /// As [`NodeClient::send_data`].
    pub fn gauges(&mut self) -> Result<Vec<NodeGauges>, CallError> {
        self.overview_with_gauges().map(|(_, gauges)| gauges)
    }

    pub(crate) fn overview_with_gauges(&mut self) -> Result<(Overview, Vec<NodeGauges>), CallError> {
        let answer = self.ask(REQUEST, Vec::new(), &[])?;
        let (overview, rest) = postcard::take_from_bytes(&answer).map_err(undecodable)?;
        // Earlier releases send no gauges after the overview, so missing gauges are not an error.
        Ok((overview, postcard::from_bytes(rest).unwrap_or_default()))
    }

    /// Returns [`Running::copies`] of the connected node, for up to 1,000 files.
    ///
    /// # Errors
    /// As [`NodeClient::send_data`].
    pub fn copies(&mut self, after: &str) -> Result<CopiesPage, CallError> {
        postcard::from_bytes(&self.ask(REQUEST, vec![("copies_after".into(), after.into())], &[])?).map_err(undecodable)
    }
}

fn undecodable(_: Undecodable) -> CallError {
    CallError::Failed("the answer cannot be decoded: use the same version as the node".into())
}
