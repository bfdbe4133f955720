//! The nodes that are online now.

use crate::base::event::Event;
use crate::component::{Peer, PeerRole};
use crate::protocol::membership::Member;
use std::fmt;

/// This node's current list of online nodes. Published at the start and after each change; late
/// subscribers receive the last list.
///
/// A node is online if it is connected and the failure detector does not suspect it. The list contains this node, but no
/// clients. Two nodes can see different lists for a while.
///
/// ```no_run
/// use nodewright::{Node, Online};
///
/// Node::new("alpha", 0, 5).on_event(|online: &Online| println!("online: {online}")).start()?; // online: alpha, beta
/// # Ok::<(), nodewright::StartError>(())
/// ```
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Online {
    /// Names and incarnations, ordered by name.
    pub nodes: Vec<Member>,
}

impl Online {
    /// The list of the node `me` with these peers.
    pub(super) fn new(me: Member, peers: Vec<Peer>) -> Self {
        let online = peers.into_iter().filter(|it| it.alive && !it.suspected && it.role != PeerRole::Client);
        let mut nodes: Vec<Member> =
            online.map(|Peer { incarnation, name, .. }| Member { incarnation, name }).chain([me]).collect();
        nodes.sort_by(|one, other| (&one.name, one.incarnation).cmp(&(&other.name, other.incarnation)));
        Online { nodes }
    }

    /// The names of all nodes that are online, in order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.nodes.iter().map(|node| &*node.name)
    }
}

impl Event for Online {
    const NAME: &'static str = "online";
    const RETAINED: bool = true;
}

/// The names, separated by commas.
impl fmt::Display for Online {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, name) in self.names().enumerate() {
            write!(f, "{}{name}", if place == 0 { "" } else { ", " })?;
        }
        Ok(())
    }
}
