//! Connects an incarnation to its links. Includes a null object for nodes without a network.

use super::active_incarnation::ActiveIncarnation;
use super::counters::count;
use super::node::SupervisorEvent;
use super::streams::STREAM;
use super::transport::ClientConnection;
use super::transport::{LinkEvents, Links, ReceivedBlock};
use crate::base::event::AnyEvent;
use crate::base::id::{Incarnation, Kind};
use crate::base::time::Time;
use crate::component::{ClusterMet, ErasedInput, Lane, PeerChange, RunsTwice, To};
use bytes::Bytes;
use std::sync::{Arc, Weak};

/// The runtime's interface to the links. Only `stop` blocks.
pub(super) trait LinkAccess: Send + Sync {
    /// Hands a sealed block to the links; order is kept per lane and peer.
    fn push(&self, to: To, lane: Lane, component: Kind, block: Bytes);
    /// Excludes a peer's incarnation on this node.
    fn exclude(&self, incarnation: Incarnation);
    /// Returns when data was last received from the incarnation.
    fn last_heard(&self, incarnation: Incarnation) -> Option<Time>;
    /// The links themselves.
    fn links(&self) -> Option<Arc<Links>>;
    /// Closes all links. If `leaving` is set, notifies the peers first.
    fn stop(&self, leaving: bool);
}

/// The network of a node without links. Drops all messages.
pub(super) struct NoNetwork;

impl LinkAccess for NoNetwork {
    fn push(&self, _: To, _: Lane, _: Kind, _: Bytes) {}
    fn exclude(&self, _: Incarnation) {}
    fn last_heard(&self, _: Incarnation) -> Option<Time> {
        None
    }
    fn links(&self) -> Option<Arc<Links>> {
        None
    }
    fn stop(&self, _: bool) {}
}

impl LinkAccess for Arc<Links> {
    fn push(&self, to: To, lane: Lane, component: Kind, block: Bytes) {
        Links::push(self, to, lane, component, block);
    }
    fn exclude(&self, incarnation: Incarnation) {
        Links::exclude(self, incarnation);
    }
    fn last_heard(&self, incarnation: Incarnation) -> Option<Time> {
        Links::last_heard(self, incarnation)
    }
    fn links(&self) -> Option<Arc<Links>> {
        Some(self.clone())
    }
    fn stop(&self, leaving: bool) {
        if leaving {
            Links::leave(self);
        } else {
            Links::stop(self);
        }
    }
}

/// Routes data from the links to the mailboxes. A reader blocks here while its component's mailbox is full, so
/// TCP slows the sender down. This cannot deadlock, because components run independently of readers.
pub(super) struct LinkSink {
    pub(super) live: Weak<ActiveIncarnation>,
}

impl LinkEvents for LinkSink {
    fn received(&self, from: Incarnation, blocks: &mut Vec<ReceivedBlock>, credits: &[(Kind, u64)]) {
        let Some(live) = self.live.upgrade() else { return blocks.clear() };
        for (component, bytes) in credits {
            if let Some(to) = live.index(*component).filter(|to| live.manifest(*to).wants_credit) {
                live.hand(to, ErasedInput::Credit { incarnation: from, bytes: *bytes });
            }
        }
        let mut blocks = blocks.drain(..).peekable();
        while let Some(first) = blocks.next() {
            let component = first.component;
            let Some(to) = live.index(component) else {
                live.foreign(from, component, &first.block);
                continue;
            };
            let rest = std::iter::from_fn(|| blocks.next_if(|next| next.component == component));
            let mut items =
                std::iter::once(first).chain(rest).map(|inbound| ErasedInput::Messages { from, block: inbound.block });
            live.send_and_run(to, &mut items);
            live.mailboxes[to].room();
        }
    }

    fn peer(&self, change: PeerChange) {
        if let Some(live) = self.live.upgrade() {
            live.peer(change);
        }
    }

    fn dialect(&self, component: Kind, connection: ClientConnection, first: Vec<u8>) {
        if let Some(live) = self.live.upgrade() {
            live.dialect(component, connection, first);
        }
    }

    fn met(&self, met: ClusterMet) {
        if let Some(live) = self.live.upgrade() {
            live.publish(AnyEvent::new(met));
        }
    }

    fn runs_twice(&self, refusal: String) {
        if let Some(live) = self.live.upgrade() {
            live.publish(AnyEvent::new(RunsTwice(refusal)));
        }
    }

    fn superseded(&self, at_least: u64, why: String) {
        if let Some(live) = self.live.upgrade() {
            live.node.notify(SupervisorEvent::Superseded { incarnation: live.me, at_least, why });
        }
    }
}

impl ActiveIncarnation {
    /// Handles a block that matches no component: a stream block, or a block of an unknown kind.
    fn foreign(&self, from: Incarnation, component: Kind, block: &Bytes) {
        if component == STREAM {
            return self.stream_block(from, block);
        }
        count(&self.counts().unknown_kind);
        log::debug!(target: "nodewright::runtime", "{} bytes from {from} for {component:?}, which is not here", block.len());
    }
}
