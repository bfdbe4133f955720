//! The leader of the cluster, for programs.

use super::Running;
use crate::protocol::election::LeaderElected;

impl Running {
    /// The leader now, as far as this node knows: its name and the epoch of its leadership. `None` while
    /// there is no leader, and for a node without [`Node::has_election`](crate::node::Node::has_election).
    ///
    /// Does not block, and works in callbacks.
    ///
    /// ```no_run
    /// use nodewright::Node;
    /// use nodewright::RankBy;
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let running = Node::new("alpha", 0, 5).has_replicated_log("data").has_election(RankBy::Id).start()?;
    /// match running.leader() {
    ///     Some(leader) => println!("{} leads in epoch {}", leader.name, leader.epoch.number),
    ///     None => println!("no leader yet"),
    /// }
    /// # running.stop();
    /// # Ok(())
    /// # }
    /// ```
    pub fn leader(&self) -> Option<LeaderElected> {
        self.node.shared.leader.at(self.node.handle.now()).filter(|_| !self.node.handle.is_restarting())
    }

    /// Whether this node is the leader now. Does not block, and works in callbacks.
    ///
    /// Over a replicated log, the answer is `false` as soon as the leader's lease has expired. Work that began
    /// before can still overlap with the work of the next leader. To exclude this, send the epoch with each
    /// command, and let the receivers check it with a [`Fence`](crate::protocol::election::Fence).
    pub fn is_leader(&self) -> bool {
        self.leader().is_some_and(|leader| leader.leader == self.incarnation())
    }
}
