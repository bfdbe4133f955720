//! Numbers the requests to all nodes, and ends each with exactly one delivery.

use super::message::{Message, Request};
use super::signal::{Asker, Delivery, Heard, Host, Source};
use crate::component::{Context, Lane, PeerRole, Time, To};
use crate::id::{Incarnation, NodeId};
use crate::service::ring::chunk_store;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

struct Open {
    node: NodeId,
    /// `None` for this node.
    incarnation: Option<Incarnation>,
    asker: Asker,
    until: Time,
    /// The time that the request may take once it no longer waits behind earlier ones.
    timeout: Duration,
    is_bulk: bool,
    /// The asker has a choice, so it need not wait for a suspected node.
    is_impatient: bool,
}

/// See the module.
#[derive(Default)]
pub(super) struct ChunkClient {
    numbered: u64,
    open: BTreeMap<u64, Open>,
    /// Requests to this node.
    own: VecDeque<(Source, Request, Bytes)>,
    deliveries: VecDeque<Delivery>,
    /// The messages of this run, each with whether it is bulk data.
    outgoing: Vec<(Incarnation, bool, Message, Bytes)>,
}

/// A message with more bytes takes the lane for bulk data.
const SHORT_BYTES: usize = 4096;

impl ChunkClient {
    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    pub(super) fn ask(
        &mut self,
        node: NodeId,
        (request, bytes): (Request, Bytes),
        asker: Asker,
        until: Time,
        cx: &mut Context<'_, impl Host>,
    ) {
        self.numbered += 1;
        let incarnation = cx.members().get(node).map(|peer| peer.incarnation).filter(|_| node != cx.me().node);
        // The pieces of a large chunk must not overtake each other.
        let is_piece = matches!(&request, Request::Store(chunk_store::Request::Put { seal: None, .. }));
        let is_bulk = bytes.len() > SHORT_BYTES || is_piece && !bytes.is_empty();
        let is_impatient = match &request {
            Request::Store(chunk_store::Request::Put { offset, seal, .. }) => {
                *offset == 0 && (seal.is_some() || bytes.is_empty())
            }
            Request::Store(chunk_store::Request::Has(_)) => matches!(asker, Asker::Audit(..)),
            request => matches!(request, Request::Fetch(_) | Request::Store(chunk_store::Request::Keep { .. })),
        };
        let timeout = until.since(cx.now());
        self.open.insert(self.numbered, Open { node, incarnation, asker, until, timeout, is_bulk, is_impatient });
        match incarnation {
            Some(to) => self.outgoing.push((to, is_bulk, Message::Ask(self.numbered, request), bytes)),
            None if node == cx.me().node => self.own.push_back(((None, self.numbered), request, bytes)),
            None => self.end(self.numbered, None),
        }
    }

    /// Takes an answer from the node that was asked.
    pub(super) fn answered(&mut self, (from, number): Source, heard: Heard) {
        if self.open.get(&number).is_some_and(|open| open.incarnation == from) {
            self.end(number, heard);
        }
    }

    /// Restarts the timeouts of the requests that have waited on the link behind the bytes of the request `number`.
    /// On a thin link they are only slow, and asking another node would send their bytes twice. A request that hangs
    /// becomes the oldest, and so still ends.
    pub(super) fn link_moved(&mut self, (from, number): (Incarnation, u64), answer_bytes: usize, now: Time) {
        let carries_bytes =
            |open: &Open| open.incarnation == Some(from) && (open.is_bulk || answer_bytes > SHORT_BYTES);
        if self.open.get(&number).is_some_and(carries_bytes) {
            let later = self.open.range_mut(number..).filter(|(_, open)| open.incarnation == Some(from));
            later.for_each(|(_, open)| open.until = open.until.max(now + open.timeout));
        }
    }

    /// Answers a request of any member.
    pub(super) fn answer(&mut self, source: Source, heard: Heard, cx: &mut Context<'_, impl Host>) {
        match (source, heard) {
            ((None, _), heard) => self.answered(source, heard),
            ((Some(to), number), Some(result))
                if cx.members().current(to).is_some_and(|it| it.role != PeerRole::Client) =>
            {
                let bytes = result.as_ref().map(|(_, bytes)| bytes.clone()).unwrap_or_default();
                self.outgoing.push((
                    to,
                    bytes.len() > SHORT_BYTES,
                    Message::Answer(number, result.map(|(response, _)| response)),
                    bytes,
                ));
            }
            _ => {}
        }
    }

    /// Sends the messages of this run. Sorted by receiver, they share a block, and so one encryption and one write.
    pub(super) fn send(&mut self, cx: &mut Context<'_, impl Host>) {
        self.outgoing.sort_by_key(|(to, is_bulk, ..)| (*to, *is_bulk));
        for (to, is_bulk, message, bytes) in self.outgoing.drain(..) {
            cx.send_with(To::Incarnation(to), if is_bulk { Lane::Bulk } else { Lane::Control }, &message, &bytes);
        }
    }

    fn end(&mut self, number: u64, heard: Heard) {
        if let Some(Open { asker, node, .. }) = self.open.remove(&number) {
            self.deliveries.push_back(Delivery { asker, node, heard });
        }
    }

    fn end_all(&mut self, is_over: impl Fn(&Open) -> bool) {
        let over = self.open.extract_if(.., |_, open| is_over(open));
        self.deliveries.extend(over.map(|(_, Open { asker, node, .. })| Delivery { asker, node, heard: None }));
    }

    pub(super) fn peer_ended(&mut self, incarnation: Incarnation) {
        self.end_all(|open| open.incarnation == Some(incarnation));
    }

    pub(super) fn expire(&mut self, now: Time, is_suspected: impl Fn(NodeId) -> bool) {
        self.end_all(|open| open.until <= now || open.is_impatient && is_suspected(open.node));
    }

    pub(super) fn next_own(&mut self) -> Option<(Source, Request, Bytes)> {
        self.own.pop_front()
    }

    pub(super) fn next_delivery(&mut self) -> Option<Delivery> {
        self.deliveries.pop_front()
    }
}
