//! Sends requests to the members, including this one, and matches their answers. Each request ends with exactly one
//! [`Delivery`], be it an answer or a timeout, unless its requester cancels it. [`ReadWindows`] is the flow control for
//! reads.

use super::message::{Message, Request};
use super::signal::{ClientId, Delivery, Host, NodeAnswer, Requester, Source};
use crate::base::id::{Incarnation, NodeId};
use crate::component::{Context, Lane, PeerRole, Time, To};
use crate::service::ring::chunk_store;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// A message with more bytes takes the lane for bulk data.
const SHORT_BYTES: usize = 4096;

/// How long an abandoned read keeps its place in the window. A holder whose disk takes longer sends no answer at all.
const UNWANTED_READ_TIMEOUT: Duration = Duration::from_secs(60);

struct Open {
    node: NodeId,
    /// `None` for this node.
    incarnation: Option<Incarnation>,
    requester: Requester,
    until: Time,
    /// The time that the request may take once it no longer waits behind earlier ones.
    timeout: Duration,
    is_bulk: bool,
    /// Whether the request ends as soon as its node is suspected, because the requester can go on without that node.
    ends_on_suspicion: bool,
    /// Set for the read of a block.
    window: Option<WindowId>,
    /// A read that waits for room in its window.
    unsent: Option<Request>,
}

/// The open requests of this member, and the messages that it is about to send.
#[derive(Default)]
pub(super) struct ChunkClient {
    numbered: u64,
    open: BTreeMap<u64, Open>,
    windows: ReadWindows,
    /// Requests to this node.
    own: VecDeque<(Source, Request, Bytes)>,
    deliveries: VecDeque<Delivery>,
    /// The messages for the next `flush`, each with whether it is bulk data.
    outgoing: Vec<(Incarnation, bool, Message, Bytes)>,
}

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
        requester: Requester,
        until: Time,
        cx: &mut Context<'_, impl Host>,
    ) {
        if let Some(number) = self.begin(node, (&request, &bytes), requester, until, cx) {
            self.dispatch(number, request, bytes);
        }
    }

    /// Asks a node for a block, as soon as there is room in its [window](ReadWindows).
    pub(super) fn read(
        &mut self,
        window: WindowId,
        read: chunk_store::Request,
        requester: Requester,
        until: Time,
        cx: &mut Context<'_, impl Host>,
    ) {
        let length = if let chunk_store::Request::Read { bytes, .. } = read { bytes } else { 0 };
        let request = Request::Store(read);
        if length <= SHORT_BYTES as u64 {
            return self.ask(window.0, (request, Bytes::new()), requester, until, cx);
        }
        if let Some(number) = self.begin(window.0, (&request, &Bytes::new()), requester, until, cx)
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
        requester: Requester,
        until: Time,
        cx: &Context<'_, impl Host>,
    ) -> Option<u64> {
        let incarnation = cx.members().get(node).map(|peer| peer.incarnation).filter(|_| node != cx.me().node);
        if incarnation.is_none() && node != cx.me().node {
            self.deliveries.push_back(Delivery { requester, node, heard: None });
            return None;
        }
        // All pieces of a large chunk take the same lane, even short ones, so that they cannot overtake each other.
        let is_piece = matches!(request, Request::Store(chunk_store::Request::Put { seal: None, .. }));
        let is_bulk = bytes.len() > SHORT_BYTES || is_piece && !bytes.is_empty();
        let ends_on_suspicion = match request {
            Request::Store(chunk_store::Request::Put { offset, seal, .. }) => {
                *offset == 0 && (seal.is_some() || bytes.is_empty())
            }
            Request::Store(chunk_store::Request::Has(_)) => {
                matches!(requester, Requester::Audit(..) | Requester::Readers(_))
            }
            request => matches!(request, Request::Fetch(_) | Request::Store(chunk_store::Request::Keep { .. })),
        };
        let (timeout, window, unsent) = (until.since(cx.now()), None, None);
        self.numbered += 1;
        let open = Open { node, incarnation, requester, until, timeout, is_bulk, ends_on_suspicion, window, unsent };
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
    pub(super) fn answered(&mut self, (from, number): Source, heard: NodeAnswer, now: Time) {
        if self.open.get(&number).is_some_and(|open| open.incarnation == from) {
            let bytes = heard.as_ref().and_then(|it| it.as_ref().ok()).map_or(0, |(_, bytes)| bytes.len());
            self.queue_moved((from, number), bytes, now);
            self.end(number, heard);
            self.fill_windows();
        }
    }

    /// Restarts the timeouts of the requests that were queued behind the bytes of the request `number`. On a slow link
    /// or disk they are making progress, and asking another node would transfer their bytes twice. A request that
    /// really hangs becomes the oldest, and so still times out.
    fn queue_moved(&mut self, (from, number): Source, answer_bytes: usize, now: Time) {
        if answer_bytes > SHORT_BYTES || self.open.get(&number).is_some_and(|open| open.is_bulk && from.is_some()) {
            let later = self.open.range_mut(number..).filter(|(_, open)| open.incarnation == from);
            later.for_each(|(_, open)| open.until = open.until.max(now + open.timeout));
        }
    }

    /// Answers a request of any member.
    pub(super) fn answer(&mut self, source: Source, heard: NodeAnswer, cx: &mut Context<'_, impl Host>) {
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

    /// Sends the queued messages. They are sorted by receiver, so that the transport can batch them into one encryption
    /// and one write.
    pub(super) fn send(&mut self, cx: &mut Context<'_, impl Host>) {
        self.outgoing.sort_by_key(|(to, is_bulk, ..)| (*to, *is_bulk));
        for (to, is_bulk, message, bytes) in self.outgoing.drain(..) {
            cx.send_with(To::Incarnation(to), if is_bulk { Lane::Bulk } else { Lane::Control }, &message, &bytes);
        }
    }

    fn end(&mut self, number: u64, heard: NodeAnswer) {
        if let Some(Open { requester, node, window, .. }) = self.open.remove(&number) {
            window.into_iter().for_each(|window| self.windows.remove(window, number));
            self.deliveries.push_back(Delivery { requester, node, heard });
        }
    }

    fn numbers(&self, is_chosen: impl Fn(&Open) -> bool) -> Vec<u64> {
        self.open.iter().filter(|(_, open)| is_chosen(open)).map(|(number, _)| *number).collect()
    }

    /// Tells the requester that its request got no answer. A read that was already sent stays open without a requester,
    /// and keeps its place in the window for as long as the holder may work on it.
    fn give_up(&mut self, number: u64, now: Time) {
        match self.open.get_mut(&number) {
            Some(open) if open.window.is_some() && open.unsent.is_none() && open.requester != Requester::Nobody => {
                let requester = std::mem::replace(&mut open.requester, Requester::Nobody);
                open.until = now + UNWANTED_READ_TIMEOUT;
                self.deliveries.push_back(Delivery { requester, node: open.node, heard: None });
            }
            _ => self.end(number, None),
        }
    }

    /// Drops the reads of blocks for a client, without deliveries.
    pub(super) fn cancel_reads(&mut self, id: ClientId, now: Time) {
        let delivered = self.deliveries.len();
        for number in self.numbers(|open| open.window.is_some() && open.requester.client() == Some(id)) {
            self.give_up(number, now);
        }
        self.deliveries.truncate(delivered);
    }

    pub(super) fn peer_ended(&mut self, incarnation: Incarnation) {
        self.numbers(|open| open.incarnation == Some(incarnation)).into_iter().for_each(|it| self.end(it, None));
        self.fill_windows();
    }

    pub(super) fn expire(&mut self, now: Time, is_suspected: impl Fn(NodeId) -> bool) {
        for number in self.numbers(|open| open.until <= now || open.ends_on_suspicion && is_suspected(open.node)) {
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

/// About the most bytes of bulk reads that all nodes together have outstanding at one holder. Each node's window is its
/// share of this. The windows for short reads add half as much again.
const HOLDER_BYTES: u64 = 32 << 20;
const WINDOW_BYTES_MIN: u64 = 2 << 20;
const WINDOW_BYTES_MAX: u64 = 8 << 20;

/// Each holder has one window for each of these, so that short reads do not queue behind downloads and repairs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum ReadKind {
    Short,
    Bulk,
}

pub(super) type WindowId = (NodeId, ReadKind);

/// The length of each read, by the number of its request.
#[derive(Default)]
struct Window {
    sent: BTreeMap<u64, u64>,
    sent_bytes: u64,
    waiting: BTreeMap<u64, u64>,
}

/// Limits the bytes that this node has requested from each holder, and not received yet.
///
/// A holder cannot take back a block that it has read: the block stays in its memory until the link has delivered it.
/// So a request keeps its place in the window until its answer arrives, even if nobody waits for it any more. Further
/// requests wait on this node, where they cost nothing and can be cancelled.
#[derive(Default)]
struct ReadWindows {
    windows: BTreeMap<WindowId, Window>,
    nodes: u64,
}

fn window_bytes(kind: ReadKind, nodes: u64) -> u64 {
    let bytes = (HOLDER_BYTES / nodes.max(1)).clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX);
    if kind == ReadKind::Bulk { bytes } else { bytes / 2 }
}

impl ReadWindows {
    /// Sets the number of nodes that share each holder.
    fn set_nodes(&mut self, nodes: usize) {
        self.nodes = nodes as u64;
    }

    fn is_full(&self, id: WindowId) -> bool {
        self.windows.get(&id).is_some_and(|window| window.sent_bytes >= window_bytes(id.1, self.nodes))
    }

    /// Queues the request with this number.
    fn add(&mut self, id: WindowId, number: u64, bytes: u64) {
        self.windows.entry(id).or_default().waiting.insert(number, bytes);
    }

    /// Forgets a request that was answered, never will be, or was not sent.
    fn remove(&mut self, id: WindowId, number: u64) {
        let Some(window) = self.windows.get_mut(&id) else { return };
        window.waiting.remove(&number);
        window.sent_bytes -= window.sent.remove(&number).unwrap_or(0);
        if window.sent.is_empty() && window.waiting.is_empty() {
            self.windows.remove(&id);
        }
    }

    /// Returns the number of a request that may be sent now.
    fn next_to_send(&mut self) -> Option<u64> {
        let mut open =
            self.windows.iter_mut().filter(|((_, kind), it)| it.sent_bytes < window_bytes(*kind, self.nodes));
        open.find_map(|(_, window)| {
            let (number, bytes) = window.waiting.pop_first()?;
            window.sent.insert(number, bytes);
            window.sent_bytes += bytes;
            Some(number)
        })
    }
}
