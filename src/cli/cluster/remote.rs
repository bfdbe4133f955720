//! Sends requests to the cluster service of one node.

use crate::base::error::{CallError, Effect, ErrorKind, texts};
use crate::cli::CliError;
use crate::cli::cluster_args::{each_node, no_answer_message};
use crate::node::cluster::messages::{ClusterRequest, FileAnswer, FileRequest, SERVICE, encoded};
use crate::node::{ClusterMember, NodeClient};
use crate::protocol::overview::Overview;
use crate::protocol::request::service_name;
use crate::runtime::transport::Security;
use serde::de::DeserializeOwned;
use std::time::Duration;

/// The timeout of one request. A node works on a request for half of its timeout, and the ring needs 20 s to report on
/// a drain.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(50);
/// Time in which a node must list the members, even if it asks a majority.
const LIST_TIMEOUT: Duration = Duration::from_secs(14);

/// A connection to a node that is a member.
pub(super) struct Remote(NodeClient);

impl Remote {
    /// Connects to the first node that lists the members. With `needs_majority`, a majority must confirm the list.
    pub(super) fn connect(
        nodes: &(Vec<String>, Security),
        needs_majority: bool,
    ) -> Result<(Self, Vec<ClusterMember>), CliError> {
        Self::connect_within(nodes, needs_majority, LIST_TIMEOUT)
    }

    /// Like [`Remote::connect`], for a command with a time limit. `limit` applies to each node separately, and is
    /// capped at half of `LIST_TIMEOUT`.
    pub(super) fn connect_within(
        (addresses, security): &(Vec<String>, Security),
        needs_majority: bool,
        limit: Duration,
    ) -> Result<(Self, Vec<ClusterMember>), CliError> {
        let (mut unreached, mut refusal) = (Vec::new(), None);
        for address in each_node(addresses) {
            match NodeClient::connect([address], security.clone()) {
                Err(CallError::Refused(why)) => unreached.push(why),
                Err(error) => unreached.push(error.to_string()),
                Ok(client) => {
                    let mut remote = Remote(client).within(limit.min(LIST_TIMEOUT / 2));
                    match remote.ask(&ClusterRequest::Members(needs_majority)) {
                        Ok(members) => return Ok((Remote(remote.0.timeout(REQUEST_TIMEOUT)), members)),
                        Err(error) => refusal = refusal.or(Some(CliError::failed(error.message))),
                    }
                }
            }
        }
        let nobody = || CliError { status: 4, message: no_answer_message(&CallError::Refused(unreached.join("; "))) };
        Err(refusal.unwrap_or_else(nobody))
    }

    /// Returns the members as a majority confirms them.
    pub(super) fn confirmed_members(&mut self) -> Result<Vec<ClusterMember>, CliError> {
        let before = self.0.replace_timeout(LIST_TIMEOUT);
        let members = self.ask(&ClusterRequest::Members(true));
        self.0.replace_timeout(before);
        members
    }

    /// Returns the id of the cluster at an address, also from a node that cannot list the members.
    pub(super) fn cluster_at(address: &str, security: &Security, limit: Duration) -> Option<u64> {
        let client = NodeClient::connect([address], security.clone()).ok()?;
        Remote(client).within(limit).ask(&ClusterRequest::Id).ok().filter(|id| *id != 0)
    }

    /// Makes the node answer after about `limit`, even if its work is unfinished. A node works for half of a request's
    /// timeout.
    pub(super) fn within(self, limit: Duration) -> Self {
        Remote(self.0.timeout(limit.max(Duration::from_secs(1)).saturating_mul(2).min(REQUEST_TIMEOUT)))
    }

    /// Returns the name of the node.
    pub(super) fn name(&self) -> String {
        self.0.node_name().unwrap_or("the node").into()
    }

    pub(super) fn ask<T: DeserializeOwned>(&mut self, request: &ClusterRequest) -> Result<T, CliError> {
        let answer = self.0.send_data(&encoded(request), SERVICE).map_err(failed)?;
        let unreadable = |_| CliError::failed("the node's answer cannot be read: use the same version as the node");
        postcard::from_bytes(&answer).map_err(unreadable)
    }

    /// Returns `None` if the node has no overview.
    pub(super) fn overview(&mut self) -> Result<Option<Overview>, CliError> {
        match self.0.overview() {
            Err(error) if error.kind() == ErrorKind::NoSuchComponent => Ok(None),
            overview => overview.map(Some).map_err(failed),
        }
    }

    /// Returns the node's types of actors that keep their states in a database, each with the rest of its pause.
    pub(super) fn actors_in_databases(&mut self) -> Result<Vec<(String, Duration)>, CliError> {
        let stats = self.0.own_stats().map_err(failed)?;
        let names = crate::cli::cluster_args::actor_types(&stats).filter(|it| it.1).map(|(name, _)| name);
        Ok(names.map(|name| (name.into(), self.pause_of(name).unwrap_or_default())).collect())
    }

    #[cfg(feature = "actors")]
    fn pause_of(&mut self, actor: &str) -> Option<Duration> {
        use crate::service::actor::{ServiceAnswer, ServiceRequest, StoreOrder, service_name};
        let answer = self.0.send_data(&encoded(&ServiceRequest::Store(StoreOrder::Look)), &service_name(actor)).ok()?;
        if let ServiceAnswer::Store(it) = postcard::from_bytes(&answer).ok()? { Some(it.paused_for) } else { None }
    }

    #[cfg(not(feature = "actors"))]
    fn pause_of(&mut self, _: &str) -> Option<Duration> {
        None
    }

    /// Compacts the node's log, and returns the index of its snapshot.
    pub(super) fn compact(&mut self) -> Result<u64, CliError> {
        self.ask(&ClusterRequest::Compact)
    }

    pub(super) fn files(&mut self, request: FileRequest) -> Result<FileAnswer, CliError> {
        self.ask(&ClusterRequest::Files(request))
    }
}

fn failed(error: CallError) -> CliError {
    let message = texts::without_request_name(&error.to_string(), &service_name(SERVICE));
    CliError { status: if error.effect() == Effect::NotDone { 1 } else { 3 }, message }
}
