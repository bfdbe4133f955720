//! Keeps services off observers if they need a link to every member.

use super::builder::Node;
use super::part::Part;
use crate::settings::Wrong;

/// The builder call of such a service.
#[derive(Default)]
pub(super) struct FullMeshPart(Option<&'static str>);

impl Node {
    /// Rejects `call` if the node turns out to be an observer.
    pub(crate) fn needs_full_mesh(&mut self, call: &'static str) -> &mut Self {
        self.parts.full_mesh = FullMeshPart(Some(call));
        self
    }
}

impl Part for FullMeshPart {
    fn check(&self, node: &Node) -> Vec<Wrong> {
        let problem = "a node that joins without a log is an observer, and would reach only one other node";
        let fix = ".has_replicated_log(\"data\") on all nodes, or .has_peers([..]) instead of .join([..])";
        let call = self.0.filter(|_| !node.joins.is_empty() && !node.is_joiner());
        call.map(|call| Wrong::new(call, problem, fix)).into_iter().collect()
    }
}
