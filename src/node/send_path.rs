//! The way of a user's message from a running node to its delivery: through the route and the send window.

use super::error::SendError;
use super::outgoing_request::NodeRef;
use super::peer_directory::PeerDirectory;
use super::send_route::SendRoute;
use super::send_window::{SendWindows, WaitPolicy, WindowTicket};
use crate::base::codec::Batch;
use crate::base::id::{Kind, NodeId};
use crate::component::{Peer, PeerRole, Plan, RequestNumber, RequestState, Target};
use crate::protocol::delivery::Delivery;
use crate::runtime::Handle;
use std::sync::Arc;
use std::time::Duration;

/// The name of the component that runs the callbacks. The user's messages travel on its channel.
pub const NAME: &str = "app";

/// All that senders, publishers and receipts need of their node.
pub(super) struct SendPath {
    name: String,
    handle: Handle,
    deliveries: Vec<Delivery>,
    windows: Arc<SendWindows>,
    peers: Arc<PeerDirectory>,
}

impl SendPath {
    pub(super) fn new(
        name: String,
        handle: Handle,
        plan: &Plan,
        windows: Arc<SendWindows>,
        peers: Arc<PeerDirectory>,
    ) -> Self {
        let all = Delivery::ALL.into_iter().chain([Delivery::Total]);
        let deliveries = all.filter(|delivery| plan.component(delivery.name()).is_some()).collect();
        SendPath { name, handle, deliveries, windows, peers }
    }

    pub(super) fn windows(&self) -> &SendWindows {
        &self.windows
    }

    /// Hands a batch to a delivery once its window has room.
    pub(super) fn submit(&self, to: SendRoute, batch: Batch, patience: WaitPolicy) -> Result<WindowTicket, SendError> {
        self.composed(to.via)?;
        let reserved = self.windows.reserve(to.via, to.target, &batch, patience)?;
        let numbered = self.handle.request(to.via.kind(), Kind::of(NAME), to.target, batch, |incarnation| {
            self.windows.number(reserved, incarnation)
        });
        numbered.map_err(|_| SendError::Stopping)
    }

    /// Fails if the node lacks the delivery.
    pub(super) fn composed(&self, via: Delivery) -> Result<(), SendError> {
        self.deliveries.contains(&via).then_some(()).ok_or(SendError::NotComposed(via))
    }

    /// Returns the best-effort route to one node. Fails if the target lacks that delivery.
    pub(super) fn route_to(&self, to: NodeRef<'_>) -> Result<SendRoute, SendError> {
        let fifo = self.deliveries.contains(&Delivery::BestEffortFifo);
        let via = if fifo { Delivery::BestEffortFifo } else { Delivery::BestEffort };
        let node = self.node_id(to)?;
        let peer = self.peers.list().into_iter().find(|peer| peer.incarnation.node == node);
        if let (Some(peer), Some(links)) = (peer, self.handle.links())
            && links.provides(peer.incarnation, via.kind()) == Some(false)
        {
            return Err(SendError::NotProvided { node: peer.name.to_string(), via });
        }
        Ok(SendRoute { via, target: Target::Node(node) })
    }

    fn node_id(&self, whom: NodeRef<'_>) -> Result<NodeId, SendError> {
        match whom {
            NodeRef::Id(id) => Ok(id),
            NodeRef::Name(name) if name == self.name => Ok(self.handle.incarnation().node),
            NodeRef::Name(name) => self.peers.named(name).ok_or_else(|| {
                let known: Vec<String> = self.peers.list().iter().map(|peer| peer.name.to_string()).collect();
                SendError::UnknownNode(name.into(), known.join(", "))
            }),
        }
    }

    /// Asks the delivery what a sent batch waits for.
    pub(super) fn state(&self, ticket: WindowTicket, timeout: Duration) -> Option<RequestState> {
        let request = RequestNumber { channel: Kind::of(NAME), target: ticket.target, number: ticket.number };
        self.handle.explain_request(ticket.via, request, timeout)
    }

    /// Returns a hint for each connected voter that lacks the delivery `via`. The hint shows how to add the delivery.
    pub(super) fn lacks_delivery(&self, via: Kind) -> Vec<String> {
        let (Some(links), Some(delivery)) = (self.handle.links(), Delivery::of_kind(via)) else { return Vec::new() };
        let peers = self.peers.list().into_iter().filter(|peer| peer.alive && peer.role == PeerRole::Voter);
        let lacking = peers.filter(|peer| links.provides(peer.incarnation, via) == Some(false));
        let say = |peer: Peer| {
            format!("{} has no delivery {delivery}: add .has_delivery(Delivery::{delivery:?}) there", peer.name)
        };
        lacking.map(say).collect()
    }
}
