//! Names and states of all peers, for callbacks and for the node's handle, and the event that lists those online.

use crate::base::event::Event;
use crate::base::id::NodeId;
use crate::component::{Members, Peer, PeerChange, PeerRole, Suspicion};
use crate::protocol::membership::Member;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// This node's current list of online nodes. Published at the start and after each change; late
/// subscribers receive the last list.
///
/// A node is online from its first connection until its incarnation ends, except while the failure detector suspects
/// it. A closed connection alone does not take it off the list. The list contains this node, but no clients. Two nodes
/// can see different lists for a while.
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

/// Once the directory holds this many ended peers, it forgets those that were not voters.
const PEERS_MAX: usize = 4096;

/// The peers of a node. The `app` component writes, the user's threads read.
#[derive(Default)]
pub(super) struct PeerDirectory {
    /// A lock, because the user's threads must not wait for the `app` component,
    /// which may be busy in a callback. Held for one look-up.
    known: Mutex<DirectoryState>,
}

#[derive(Default)]
struct DirectoryState {
    /// Peers of this node's present incarnation.
    members: Members,
    /// Members that have ended and have not come back.
    ended: BTreeMap<NodeId, Peer>,
    /// This node, which is the origin of its own messages.
    me: Option<(NodeId, Arc<str>)>,
    /// Names of the peers since the start of the process, because a message can arrive before its origin is connected,
    /// or after its origin has left. At `2 * PEERS_MAX` names, only those of `members` and `ended` are kept.
    names: BTreeMap<NodeId, Arc<str>>,
}

impl DirectoryState {
    fn peers(&self) -> impl Iterator<Item = &Peer> {
        self.members.with_clients().chain(self.ended.values())
    }
}

impl PeerDirectory {
    fn lock(&self) -> MutexGuard<'_, DirectoryState> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stores the names of peers that the configuration names, before they are connected.
    pub(super) fn expect<'a>(&self, names: impl Iterator<Item = &'a str>) {
        self.lock().names.extend(names.map(|name| (NodeId::from_name(name), name.into())));
    }

    /// Begins a new incarnation of this node, which has no peers yet.
    pub(super) fn begin(&self, me: NodeId, name: &Arc<str>) {
        let mut known = self.lock();
        known.members = Members::default();
        known.ended.clear();
        known.me = Some((me, name.clone()));
    }

    pub(super) fn change(&self, change: &PeerChange) {
        let DirectoryState { members, ended, names, .. } = &mut *self.lock();
        if let Some(peer) = members.apply(change).filter(|peer| peer.role != PeerRole::Client) {
            if ended.len() >= PEERS_MAX {
                ended.retain(|_, peer| peer.role == PeerRole::Voter);
            }
            ended.insert(peer.incarnation.node, peer);
        }
        if let PeerChange::Known { incarnation, name, .. } = change {
            if names.len() >= 2 * PEERS_MAX {
                names.retain(|node, _| members.get(*node).is_some() || ended.contains_key(node));
            }
            ended.remove(&incarnation.node);
            names.insert(incarnation.node, name.clone());
        }
    }

    pub(super) fn suspect(&self, suspicion: &Suspicion) {
        self.lock().members.suspect(suspicion);
    }

    /// The name of this node or of a peer; the id as text if no such node was ever connected or configured by name.
    pub(super) fn name(&self, node: NodeId) -> Arc<str> {
        let known = self.lock();
        let own = known.me.as_ref().filter(|(me, _)| *me == node).map(|(_, name)| name);
        own.or_else(|| known.names.get(&node)).cloned().unwrap_or_else(|| node.to_string().into())
    }

    pub(super) fn named(&self, name: &str) -> Option<NodeId> {
        self.lock().peers().find(|peer| peer.name.as_ref() == name).map(|peer| peer.incarnation.node)
    }

    pub(super) fn list(&self) -> Vec<Peer> {
        let mut peers: Vec<Peer> = self.lock().peers().cloned().collect();
        peers.sort_by_key(|peer| peer.incarnation);
        peers
    }
}
