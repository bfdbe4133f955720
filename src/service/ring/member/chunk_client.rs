//! Numbers the requests to all nodes, and ends each with exactly one delivery, unless its asker cancels it.

use super::message::{Message, Request};
use super::read_windows::{ReadWindows, WindowId};
use super::signal::{Asker, ClientId, Delivery, Heard, Host, Source};
use crate::base::id::{Incarnation, NodeId};
use crate::component::{Context, Lane, PeerRole, Time, To};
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
    /// Set for the read of a block.
    window: Option<WindowId>,
    /// A read that waits for room in its window.
    unsent: Option<Request>,
}

/// See the module.
#[derive(Default)]
pub(super) struct ChunkClient {
    numbered: u64,
    open: BTreeMap<u64, Open>,
    windows: ReadWindows,
    /// Requests to this node.
    own: VecDeque<(Source, Request, Bytes)>,
    deliveries: VecDeque<Delivery>,
    /// The messages of this run, each with whether it is bulk data.
    outgoing: Vec<(Incarnation, bool, Message, Bytes)>,
}

/// A message with more bytes takes the lane for bulk data.
const SHORT_BYTES: usize = 4096;

/// How long a read that nobody waits for keeps its place in the window. A holder whose disk takes longer sends no answer.
const UNWANTED_READ_TIMEOUT: Duration = Duration::from_secs(60);

impl ChunkClient {
    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    /// Sets the number of nodes in the ring.
    pub(super) fn set_nodes(&mut self, nodes: usize) {
        self.windows.set_nodes(nodes);
    }

    pub(super) fn is_window_full(&self, window: WindowId) -> bool {
        self.windows.is_full(window)
    }

    pub(super) fn ask(
        &mut self,
        node: NodeId,
        (request, bytes): (Request, Bytes),
        asker: Asker,
        until: Time,
        cx: &mut Context<'_, impl Host>,
    ) {
        if let Some(number) = self.begin(node, (&request, &bytes), asker, until, cx) {
            self.dispatch(number, request, bytes);
        }
    }

    /// Asks a node for a block, as soon as there is room in its [window](super::read_windows).
    pub(super) fn read(
        &mut self,
        window: WindowId,
        read: chunk_store::Request,
        asker: Asker,
        until: Time,
        cx: &mut Context<'_, impl Host>,
    ) {
        let length = if let chunk_store::Request::Read { bytes, .. } = read { bytes } else { 0 };
        let request = Request::Store(read);
        if length <= SHORT_BYTES as u64 {
            return self.ask(window.0, (request, Bytes::new()), asker, until, cx);
        }
        if let Some(number) = self.begin(window.0, (&request, &Bytes::new()), asker, until, cx)
            && let Some(open) = self.open.get_mut(&number)
        {
            (open.window, open.unsent) = (Some(window), Some(request));
            self.windows.add(window, number, length);
            self.fill_windows();
        }
    }

    /// Numbers a request. Returns `None` if the request has ended, because its node is unknown.
    fn begin(
        &mut self,
        node: NodeId,
        (request, bytes): (&Request, &Bytes),
        asker: Asker,
        until: Time,
        cx: &Context<'_, impl Host>,
    ) -> Option<u64> {
        let incarnation = cx.members().get(node).map(|peer| peer.incarnation).filter(|_| node != cx.me().node);
        if incarnation.is_none() && node != cx.me().node {
            self.deliveries.push_back(Delivery { asker, node, heard: None });
            return None;
        }
        // The pieces of a large chunk must not overtake each other.
        let is_piece = matches!(request, Request::Store(chunk_store::Request::Put { seal: None, .. }));
        let is_bulk = bytes.len() > SHORT_BYTES || is_piece && !bytes.is_empty();
        let is_impatient = match request {
            Request::Store(chunk_store::Request::Put { offset, seal, .. }) => {
                *offset == 0 && (seal.is_some() || bytes.is_empty())
            }
            Request::Store(chunk_store::Request::Has(_)) => matches!(asker, Asker::Audit(..) | Asker::Readers(_)),
            request => matches!(request, Request::Fetch(_) | Request::Store(chunk_store::Request::Keep { .. })),
        };
        let (timeout, window, unsent) = (until.since(cx.now()), None, None);
        self.numbered += 1;
        let open = Open { node, incarnation, asker, until, timeout, is_bulk, is_impatient, window, unsent };
        self.open.insert(self.numbered, open);
        Some(self.numbered)
    }

    fn dispatch(&mut self, number: u64, request: Request, bytes: Bytes) {
        let Some(open) = self.open.get(&number) else { return };
        match open.incarnation {
            Some(to) => self.outgoing.push((to, open.is_bulk, Message::Ask(number, request), bytes)),
            None => self.own.push_back(((None, number), request, bytes)),
        }
    }

    fn fill_windows(&mut self) {
        while let Some(number) = self.windows.next_to_send() {
            if let Some(request) = self.open.get_mut(&number).and_then(|open| open.unsent.take()) {
                self.dispatch(number, request, Bytes::new());
            }
        }
    }

    /// Takes an answer from the node that was asked.
    pub(super) fn answered(&mut self, (from, number): Source, heard: Heard, now: Time) {
        if self.open.get(&number).is_some_and(|open| open.incarnation == from) {
            let bytes = heard.as_ref().and_then(|it| it.as_ref().ok()).map_or(0, |(_, bytes)| bytes.len());
            self.queue_moved((from, number), bytes, now);
            self.end(number, heard);
            self.fill_windows();
        }
    }

    /// Restarts the timeouts of the requests that have waited behind the bytes of the request `number`.
    /// On a thin link or a slow disk they are only slow, and asking another node would send their bytes twice. A request that hangs
    /// becomes the oldest, and so still ends.
    fn queue_moved(&mut self, (from, number): Source, answer_bytes: usize, now: Time) {
        if answer_bytes > SHORT_BYTES || self.open.get(&number).is_some_and(|open| open.is_bulk && from.is_some()) {
            let later = self.open.range_mut(number..).filter(|(_, open)| open.incarnation == from);
            later.for_each(|(_, open)| open.until = open.until.max(now + open.timeout));
        }
    }

    /// Answers a request of any member.
    pub(super) fn answer(&mut self, source: Source, heard: Heard, cx: &mut Context<'_, impl Host>) {
        match (source, heard) {
            ((None, _), heard) => self.answered(source, heard, cx.now()),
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
        if let Some(Open { asker, node, window, .. }) = self.open.remove(&number) {
            window.into_iter().for_each(|window| self.windows.remove(window, number));
            self.deliveries.push_back(Delivery { asker, node, heard });
        }
    }

    fn numbers(&self, is_chosen: impl Fn(&Open) -> bool) -> Vec<u64> {
        self.open.iter().filter(|(_, open)| is_chosen(open)).map(|(number, _)| *number).collect()
    }

    /// Ends a request for its asker. A read that was sent stays in its window for as long as the holder may work on it.
    fn give_up(&mut self, number: u64, now: Time) {
        match self.open.get_mut(&number) {
            Some(open) if open.window.is_some() && open.unsent.is_none() && open.asker != Asker::Nobody => {
                let asker = std::mem::replace(&mut open.asker, Asker::Nobody);
                open.until = now + UNWANTED_READ_TIMEOUT;
                self.deliveries.push_back(Delivery { asker, node: open.node, heard: None });
            }
            _ => self.end(number, None),
        }
    }

    /// Drops the reads of blocks for a client, without deliveries.
    pub(super) fn cancel_reads(&mut self, id: ClientId, now: Time) {
        let delivered = self.deliveries.len();
        for number in self.numbers(|open| open.window.is_some() && open.asker.client() == Some(id)) {
            self.give_up(number, now);
        }
        self.deliveries.truncate(delivered);
    }

    pub(super) fn peer_ended(&mut self, incarnation: Incarnation) {
        self.numbers(|open| open.incarnation == Some(incarnation)).into_iter().for_each(|it| self.end(it, None));
        self.fill_windows();
    }

    pub(super) fn expire(&mut self, now: Time, is_suspected: impl Fn(NodeId) -> bool) {
        for number in self.numbers(|open| open.until <= now || open.is_impatient && is_suspected(open.node)) {
            self.give_up(number, now);
        }
        self.fill_windows();
    }

    pub(super) fn next_own(&mut self) -> Option<(Source, Request, Bytes)> {
        self.own.pop_front()
    }

    pub(super) fn next_delivery(&mut self) -> Option<Delivery> {
        self.deliveries.pop_front()
    }
}
