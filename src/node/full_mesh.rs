//! Keeps services off observers if they need a link to every member.

use super::builder::Node;
use super::part::Part;
use crate::base::settings::Wrong;

/// The builder calls of such services.
#[derive(Default)]
pub(super) struct FullMeshPart(Vec<&'static str>);

impl Node {
    /// Declares that a service needs a link to every member. If the node is an observer, which [joins](Node::join)
    /// without a log, [`Node::plan`] and [`Node::start`] fail with an error that names `call`.
    ///
    /// [`Node::as_call`] has an example.
    pub fn needs_full_mesh(&mut self, call: &'static str) -> &mut Self {
        self.parts.full_mesh.0.push(call);
        self
    }
}

impl Part for FullMeshPart {
    fn check(&self, node: &Node) -> Vec<Wrong> {
        let problem = "a node that joins without a log is an observer, and would reach only one other node";
        let fix = ".has_replicated_log(\"data\") on all nodes, or .has_peers([..]) instead of .join([..])";
        let is_observer = !node.joins.is_empty() && !node.is_joiner();
        self.0.iter().filter(|_| is_observer).map(|call| Wrong::new(*call, problem, fix)).collect()
    }
}
