//! A change of the voters, as an entry of the log that each node applies at its own time.

use super::checked::hold;
use super::scope::Scope;
use super::world::{NODES, World};
use nodewright::id::NodeId;
use nodewright::protocol::delivery::Delivery;
use nodewright::protocol::membership::{MemberSet, VoterEntry};

/// The roles of the three nodes before and after the change: `v` votes, `l` learns, `-` is no member.
#[derive(Clone, Copy, Debug)]
pub struct Change(pub &'static str, pub &'static str);

impl Change {
    /// Returns the set before or after the change.
    pub fn set(self, is_after: bool) -> MemberSet {
        let (roles, version) = if is_after { (self.1, 2) } else { (self.0, 1) };
        let with = |wanted: &'static str| roles.char_indices().filter(move |(_, role)| wanted.contains(*role));
        let since = |at: usize| if self.0.as_bytes()[at] == b'-' { 2 } else { 1 };
        let seats = with("vl").map(|(at, _)| VoterEntry { node: NodeId(at as u64), since: since(at) }).collect();
        MemberSet {
            version,
            previous: version - 1,
            seats,
            learners: with("l").map(|(at, _)| NodeId(at as u64)).collect(),
        }
    }

    /// Returns whether the node is a member in the end.
    pub fn keeps(self, node: NodeId) -> bool {
        self.1.as_bytes()[node.0 as usize] != b'-'
    }

    /// Returns whether the failure assumption allows a crash of the node `at`: each set keeps a majority, the first one
    /// until a majority of the second has joined.
    pub fn may_crash(self, world: &World, at: usize) -> bool {
        let has_majority = |roles: &str, counts: &dyn Fn(usize) -> bool| {
            let voters = || (0..NODES).filter(|node| roles.as_bytes()[*node] == b'v');
            2 * voters().filter(|node| *node != at && counts(*node)).count() > voters().count()
        };
        let remembers = |node| world.node(node).is_some_and(|it| it.incarnation.number.0 == 1 || it.joined());
        let has_moved = |node: usize| world.places[node].has_changed && world.node(node).is_some_and(|it| it.joined());
        has_majority(self.1, &has_moved) || has_majority(self.0, &remembers) && has_majority(self.1, &remembers)
    }
}

impl Scope {
    /// The first node broadcasts once, during this change.
    pub fn changing(before: &'static str, after: &'static str) -> Self {
        Scope { change: Some(Change(before, after)), broadcasts: [1, 0, 0], ..Scope::new(Delivery::Uniform) }
    }

    /// Two voters pass their votes to the third, and crash.
    pub fn handing_over() -> Self {
        Scope { crashes: 2, ..Scope::changing("vvv", "llv") }
    }
}

#[test]
fn uniform_keeps_what_it_promises_while_the_voters_change() {
    let restarting = |before, after| Scope { restarts: 1, depth: Some(7), ..Scope::changing(before, after) };
    let far = |scope| Scope { depth: Some(8), ..scope };
    hold(
        Scope { depth: Some(4), ..Scope::changing("vvl", "vvv") },
        [restarting("vvl", "vvv"), restarting("vvv", "vv-"), restarting("lvv", "vvv"), far(Scope::handing_over())],
    );
}
