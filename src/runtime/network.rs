//! Passes the data and the events from the links to the current incarnation.

use super::counters::count;
use super::node::ActiveIncarnation;
use super::router::Router;
use super::streams::STREAM;
use super::transport::{ClientConnection, LinkEvents, ReceivedBlock};
use crate::base::event::AnyEvent;
use crate::base::id::{Incarnation, Kind};
use crate::component::{ClusterMet, ErasedInput, PeerChange, RunsTwice};
use std::sync::Weak;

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
                live.send_input(to, ErasedInput::Credit { incarnation: from, bytes: *bytes });
            }
        }
        let mut blocks = blocks.drain(..).peekable();
        while let Some(first) = blocks.next() {
            let component = first.component;
            let Some(to) = live.index(component) else {
                if component == STREAM {
                    live.streams().block_arrived(from, &first.block);
                } else {
                    count(&live.counts().unknown_kind);
                    let bytes = first.block.len();
                    log::debug!(target: "nodewright::runtime", "{bytes} bytes from {from} for {component:?}, which is not here");
                }
                continue;
            };
            let rest = std::iter::from_fn(|| blocks.next_if(|next| next.component == component));
            let mut items =
                std::iter::once(first).chain(rest).map(|inbound| ErasedInput::Messages { from, block: inbound.block });
            live.send_and_run(to, &mut items);
            live.mailbox(to).wait_for_room();
        }
    }

    fn peer(&self, change: PeerChange) {
        if let Some(live) = self.live.upgrade() {
            live.peer(change);
        }
    }

    fn dialect(&self, component: Kind, connection: ClientConnection, first: Vec<u8>) {
        if let Some(live) = self.live.upgrade() {
            live.streams().accept_client(component, connection, first);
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
            live.restart_node(at_least, why);
        }
    }
}
