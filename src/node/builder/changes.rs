//! Builder calls that change one setting of a part, before or after the call that adds the part.
//!
//! Only the deprecated calls of the first release work this way, such as `ring_copies`.

use super::{Change, Documents, LeaderElection, Node};
use crate::component::WiringFault;

impl Node {
    /// Changes the settings of the document store. Without a store, `call` is a mistake.
    pub(crate) fn change_documents(
        &mut self,
        call: &str,
        change: impl Fn(&mut Documents) + Send + Sync + 'static,
    ) -> &mut Self {
        let fault = missing(call, "document store", ".has_documents(\"data\")");
        self.change(Some(fault), move |node| node.parts.documents.settings_mut().map(&change).is_some())
    }

    /// Changes the settings of the ring. Without a ring, `call` is a mistake.
    #[cfg(feature = "ring")]
    pub(crate) fn change_ring(
        &mut self,
        call: &str,
        change: impl Fn(&mut crate::node::Ring) + Send + Sync + 'static,
    ) -> &mut Self {
        let fault = missing(call, "ring", ".has_ring(\"data\")");
        self.change(Some(fault), move |node| node.parts.ring.settings_mut().map(&change).is_some())
    }

    /// Changes the settings of the election. Without an election, `call` is a mistake if it is given.
    pub(crate) fn change_election(
        &mut self,
        call: Option<&str>,
        change: impl Fn(&mut LeaderElection) + Send + Sync + 'static,
    ) -> &mut Self {
        let fault = call.map(|call| missing(call, "election", ".has_election(RankBy::Id)"));
        self.change(fault, move |node| node.election.as_mut().map(|(settings, _)| change(settings)).is_some())
    }

    /// Changes the settings of the HTTP server, if the node gets one.
    #[cfg(feature = "http")]
    pub(crate) fn change_http(&mut self, change: impl Fn(&mut super::Http) + Send + Sync + 'static) -> &mut Self {
        self.change(None, move |node| node.parts.web.http.as_mut().map(&change).is_some())
    }

    fn change(
        &mut self,
        fault: Option<WiringFault>,
        apply: impl Fn(&mut Node) -> bool + Send + Sync + 'static,
    ) -> &mut Self {
        self.changes.push(Change { apply: Box::new(apply), fault });
        self.apply_changes()
    }

    /// Applies all changes again. A call that adds a part ends with this, because it replaces the part's settings.
    pub(in crate::node) fn apply_changes(&mut self) -> &mut Self {
        let mut changes = std::mem::take(&mut self.changes);
        for change in &mut changes {
            if (change.apply)(self) {
                change.fault = None;
            }
        }
        self.changes = changes;
        self
    }

    /// Returns a fault for each change whose part is missing.
    pub(in crate::node) fn change_faults(&self) -> impl Iterator<Item = WiringFault> {
        self.changes.iter().filter_map(|change| change.fault.clone())
    }
}

fn missing(call: &str, part: &str, fix: &str) -> WiringFault {
    WiringFault::BadValue { call: call.into(), problem: format!("this node has no {part}"), fix: fix.into() }
}

#[cfg(all(test, feature = "ring"))]
#[allow(deprecated)]
mod tests {
    use super::*;
    use crate::node::Ring;
    use crate::protocol::election::RankBy;
    use std::time::Duration;

    #[test]
    fn changes_hold_when_their_part_is_added_later_or_again() {
        let mut node = Node::new("alpha", 0, 5);
        node.ring_min_part(7).election_pre_emption().has_ring("d").ring_exact_split().ring_undo(Duration::ZERO);
        node.has_ring("d").has_election(RankBy::Id);
        let ring = Ring::from("d").min_part(7).exact_split(true).undo(Duration::ZERO);
        assert_eq!(node.parts.ring.settings_mut().cloned(), Some(ring));
        assert_eq!(node.election.map(|(settings, _)| settings.pre_emption), Some(true));
    }
}
