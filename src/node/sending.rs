//! The way of a user's message from the caller to its delivery component.
//!
//! ```text
//! Running, Publisher or NodeSender -> SendPath -> send window -> the delivery's mailbox;  progress -> Receipt
//! ```
//!
//! Callbacks are written before the node runs, and a simulated node has no runtime at all. So the messages of a
//! [`NodeSender`] wait in a queue while there is no `SendPath`. On threads, the start empties the queue, and later
//! messages go directly. In the simulator, the component `app` empties it after each step.

use super::error::SendError;
use super::message_body::{MessageBody, encode};
use super::outgoing_request::NodeRef;
use super::peer_directory::PeerDirectory;
use super::send_window::{DeliveryStage, SendWindows, WaitPolicy, WindowTicket};
use crate::base::codec::{Batch, BatchBuilder};
use crate::base::envelope::Content;
use crate::base::error::CallError;
use crate::base::id::{Kind, MessageId, NodeId};
use crate::component::{Peer, PeerRole, Plan, RequestNumber, RequestState, SENT_BYTES_MAX, Target};
use crate::protocol::delivery::Delivery;
use crate::protocol::link::BLOCK_BYTES_MAX;
use crate::runtime::Handle;
use bytes::Bytes;
use std::borrow::Cow;
use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

/// Maximum size of a message in bytes: the size of a link's largest block, minus space for headers.
pub const MESSAGE_BYTES_MAX: usize = BLOCK_BYTES_MAX - (64 << 10);

// Components are in a lower layer than links, so they have their own copy of the limit.
const _: () = assert!(SENT_BYTES_MAX == BLOCK_BYTES_MAX as u64);

/// The name of the component that runs the callbacks. The user's messages travel on its channel.
pub const NAME: &str = "app";

/// Maximum number of messages that a `NodeSender` queues: before the node starts, or in the simulator between two
/// flushes.
const WAITING_MAX: usize = 1024;

/// Size in bytes at which a batch is sent.
const BATCH_BYTES: usize = 64 << 10;

/// Timeout for the delivery component to explain a delayed broadcast.
const EXPLAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// Bytes to send. Strings, slices and vectors convert into this type.
#[derive(Clone, Debug)]
pub struct Body<'a>(pub(super) Cow<'a, [u8]>);

impl<'a> From<&'a str> for Body<'a> {
    fn from(text: &'a str) -> Self {
        Body(Cow::Borrowed(text.as_bytes()))
    }
}

impl From<String> for Body<'_> {
    fn from(text: String) -> Self {
        Body(Cow::Owned(text.into_bytes()))
    }
}

impl<'a> From<&'a String> for Body<'a> {
    fn from(text: &'a String) -> Self {
        Body(Cow::Borrowed(text.as_bytes()))
    }
}

impl<'a> From<&'a [u8]> for Body<'a> {
    fn from(bytes: &'a [u8]) -> Self {
        Body(Cow::Borrowed(bytes))
    }
}

impl<'a, const N: usize> From<&'a [u8; N]> for Body<'a> {
    fn from(bytes: &'a [u8; N]) -> Self {
        Body(Cow::Borrowed(bytes))
    }
}

impl<'a> From<&'a Vec<u8>> for Body<'a> {
    fn from(bytes: &'a Vec<u8>) -> Self {
        Body(Cow::Borrowed(bytes))
    }
}

impl From<Vec<u8>> for Body<'_> {
    fn from(bytes: Vec<u8>) -> Self {
        Body(Cow::Owned(bytes))
    }
}

impl<'a> From<&'a Bytes> for Body<'a> {
    fn from(bytes: &'a bytes::Bytes) -> Self {
        Body(Cow::Borrowed(bytes))
    }
}

/// Sends messages of a node from its callbacks. Clones belong to the same node.
///
/// Get one from [`Node::sender`](super::Node::sender) before the node starts, and move it into a callback. To answer a
/// message, [`Message::reply`](super::Message::reply) is shorter. Sending never blocks in a callback: a message is
/// refused if the send window is full.
///
/// ```no_run
/// use nodewright::Node;
/// use nodewright::Delivery;
/// use nodewright::{LeaderElected, LeaderElection, RankBy};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let mut node = Node::new("alpha", 0, 5);
/// let sender = node.sender();
/// node.has_election(LeaderElection::from(RankBy::Id).elect_in_minority(true));
/// node.has_uniform_reliable_delivery().on_event(move |elected: &LeaderElected| {
///     if let Err(error) = sender.broadcast(Delivery::Uniform, format!("I follow {}", elected.name)) {
///         eprintln!("{error}");
///     }
/// });
/// node.start()?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Default)]
pub struct NodeSender {
    /// A lock, because callbacks and other threads of the program may send at the same time. It is held to look at the
    /// state, never while a message is sent.
    state: Arc<Mutex<SenderState>>,
}

impl NodeSender {
    /// Broadcasts to all members, as [`Running::broadcast`](super::Running::broadcast).
    ///
    /// # Errors
    /// Nothing was sent.
    pub fn broadcast<'b>(&self, delivery: Delivery, body: impl Into<Body<'b>>) -> Result<(), SendError> {
        self.send_content(Recipient::All(delivery), Content::Bytes(&body.into().0))
    }

    /// Broadcasts a typed message, as [`Running::broadcast_typed`](super::Running::broadcast_typed).
    ///
    /// # Errors
    /// Nothing was sent.
    pub fn broadcast_typed<T: MessageBody>(&self, delivery: Delivery, value: &T) -> Result<(), SendError> {
        let (envelope, body) = encode(value)?;
        self.send_content(Recipient::All(delivery), Content::Typed(envelope, &body))
    }

    /// Sends a private message to one node, as [`Running::send`](super::Running::send).
    ///
    /// # Errors
    /// Nothing was sent.
    pub fn send<'w, 'b>(&self, to: impl Into<NodeRef<'w>>, body: impl Into<Body<'b>>) -> Result<(), SendError> {
        self.send_content(to.into().into(), Content::Bytes(&body.into().0))
    }

    /// Sends a typed private message to one node, as [`Running::send_typed`](super::Running::send_typed).
    ///
    /// # Errors
    /// Nothing was sent.
    pub fn send_typed<'w, T: MessageBody>(&self, to: impl Into<NodeRef<'w>>, value: &T) -> Result<(), SendError> {
        let (envelope, body) = encode(value)?;
        self.send_content(to.into().into(), Content::Typed(envelope, &body))
    }

    fn state(&self) -> MutexGuard<'_, SenderState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn send_content(&self, to: Recipient, content: Content<'_>) -> Result<(), SendError> {
        let (Content::Bytes(body) | Content::Typed(_, body)) = content;
        if body.len() > MESSAGE_BYTES_MAX {
            return Err(SendError::TooLarge { bytes: body.len(), most: MESSAGE_BYTES_MAX });
        }
        let path = match &mut *self.state() {
            SenderState::Waiting(waiting) if waiting.len() < WAITING_MAX => {
                let mut message = Vec::new();
                match to {
                    Recipient::All(_) => content.put(&mut message),
                    _ => content.put_private(&mut message),
                }
                waiting.push(Outgoing { to, message });
                return Ok(());
            }
            SenderState::Waiting(_) => return Err(SendError::BetweenIncarnations),
            SenderState::Started(path) => path.clone(),
            SenderState::Stopped => return Err(SendError::Stopping),
        };
        to.submit(&path, content)
    }

    /// Takes the waiting messages, to send them in the simulator.
    pub(super) fn take_waiting(&self) -> Vec<Outgoing> {
        match &mut *self.state() {
            SenderState::Waiting(waiting) => std::mem::take(waiting),
            _ => Vec::new(),
        }
    }

    /// Sends the waiting messages through `path`, and all later ones.
    pub(super) fn started(&self, path: Arc<SendPath>) {
        let before = std::mem::replace(&mut *self.state(), SenderState::Started(path.clone()));
        let SenderState::Waiting(waiting) = before else { return };
        for Outgoing { to, message } in waiting {
            let sent = Content::take(&message).map(|content| to.submit(&path, content));
            if let Some(Err(error)) = sent {
                log::warn!(target: "nodewright::node", "a callback's message to {to:?}: {error}");
            }
        }
    }

    /// Refuses all later messages. Also drops the `SendPath`: it holds the runtime, which holds this sender, so the
    /// three form a reference cycle.
    pub(super) fn stopped(&self) {
        let before = std::mem::replace(&mut *self.state(), SenderState::Stopped);
        drop(before); // after the lock: the path may be the last one
    }
}

impl fmt::Debug for NodeSender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match *self.state() {
            SenderState::Waiting(_) => "NodeSender(before the start)",
            SenderState::Started(_) => "NodeSender(running)",
            SenderState::Stopped => "NodeSender(stopped)",
        })
    }
}

/// Collects messages into batches, and broadcasts them with one delivery or sends them to one node.
///
/// Messages are buffered until they reach 64 KiB, [`Publisher::flush`] is called, or the publisher is dropped.
/// There is no flush timer. Use one publisher per thread.
pub struct Publisher {
    path: Arc<SendPath>,
    route: SendRoute,
    builder: BatchBuilder,
}

impl Publisher {
    pub(super) fn new(path: Arc<SendPath>, route: SendRoute) -> Self {
        Publisher { path, route, builder: BatchBuilder::default() }
    }

    /// Appends a message. If the batch is then full, sends the batch, and blocks while the send window is full.
    ///
    /// # Errors
    /// This message was not sent. If it is too large, the earlier messages stay buffered. If the full batch could not
    /// be sent, they are discarded too.
    #[inline]
    pub fn push(&mut self, body: &[u8]) -> Result<(), SendError> {
        append(&mut self.builder, Content::Bytes(body), self.route.is_private())?;
        if self.builder.bytes() >= BATCH_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    /// Appends any value that converts into a [`Body`].
    ///
    /// # Errors
    /// As [`Publisher::push`].
    pub fn push_body<'b>(&mut self, body: impl Into<Body<'b>>) -> Result<(), SendError> {
        self.push(&body.into().0)
    }

    /// Appends a typed message.
    ///
    /// # Errors
    /// As [`Publisher::push`].
    pub fn push_typed<T: MessageBody>(&mut self, value: &T) -> Result<(), SendError> {
        let (envelope, body) = encode(value)?;
        append(&mut self.builder, Content::Typed(envelope, &body), self.route.is_private())?;
        if self.builder.bytes() >= BATCH_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    /// Sends the buffered messages and returns the receipt of the last message, or `None` if the buffer was empty.
    /// Blocks while the send window is full.
    ///
    /// # Errors
    /// The batch was not sent and is discarded.
    pub fn flush(&mut self) -> Result<Option<Receipt>, SendError> {
        let Some(batch) = self.builder.take() else { return Ok(None) };
        let ticket = self.path.submit(self.route, batch, WaitPolicy::Forever)?;
        Ok(Some(Receipt::new(self.path.clone(), ticket)))
    }
}

impl Drop for Publisher {
    fn drop(&mut self) {
        if let Err(why) = self.flush() {
            log::warn!(target: "nodewright::node", "the last batch of a publisher of {} is lost: {why}", self.route.via);
        }
    }
}

impl std::fmt::Debug for Publisher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Publisher({}, {} messages wait)", self.route.via, self.builder.count())
    }
}

/// A handle to a sent message. Reports when the message is delivered, and when it is stable.
///
/// Threads wait with [`Receipt::wait`]. In asynchronous programs a receipt is a future, which ends when the message is
/// delivered. It needs no particular runtime:
///
/// ```no_run
/// use nodewright::{DeliveryStage, Node};
/// use nodewright::Delivery;
///
/// # async fn program() -> Result<(), Box<dyn std::error::Error>> {
/// let node = Node::new("alpha", 0, 5).has_uniform_reliable_delivery().start()?;
/// let receipt = node.broadcast(Delivery::Uniform, "hello")?;
/// receipt.clone().await?;                                // delivered
/// assert_eq!(receipt.stable().await?, DeliveryStage::Stable);  // all live nodes have the message
/// # Ok(())
/// # }
/// ```
///
/// A future has no timeout of its own. If a broadcast takes long, [`Receipt::explain`] says why.
#[derive(Clone)]
pub struct Receipt {
    delivered: ReceiptFuture,
}

impl Receipt {
    pub(super) fn new(path: Arc<SendPath>, ticket: WindowTicket) -> Self {
        Receipt { delivered: ReceiptFuture { path, ticket, wanted: DeliveryStage::Delivered, wait: None } }
    }

    /// Blocks until the delivery's guarantee is met, at most for `timeout`. In a callback the call does not block: it
    /// returns `Waiting`, because the callback would wait for itself.
    ///
    /// A receipt ends with `PeerGone` if this node has restarted or was removed, or if the receiver of a private
    /// message has ended. The message may have arrived.
    ///
    /// # Errors
    /// - `Refused`: the message was not sent.
    /// - `PeerGone`: the outcome is unknown.
    /// - `Waiting`: the timeout expired and the outcome is unknown. The error gives the reason, for example a missing
    ///   majority or a node that lacks the message.
    /// - `TimedOut`: returned instead of `Waiting` if `timeout` is zero.
    pub fn wait(&self, timeout: Duration) -> Result<DeliveryStage, CallError> {
        self.wait_for(DeliveryStage::Delivered, timeout)
    }

    /// Blocks until the message is [stable](DeliveryStage::Stable), at most for `timeout`.
    ///
    /// # Errors
    /// As [`Receipt::wait`].
    pub fn wait_stable(&self, timeout: Duration) -> Result<DeliveryStage, CallError> {
        self.wait_for(DeliveryStage::Stable, timeout)
    }

    fn wait_for(&self, wanted: DeliveryStage, timeout: Duration) -> Result<DeliveryStage, CallError> {
        let ReceiptFuture { path, ticket, .. } = &self.delivered;
        match path.windows().wait(*ticket, wanted, timeout) {
            Err(CallError::TimedOut(after)) if !timeout.is_zero() => {
                Err(CallError::Waiting { after, reason: self.explain() })
            }
            result => result,
        }
    }

    /// A future that ends when the message is [stable](DeliveryStage::Stable).
    pub fn stable(&self) -> ReceiptFuture {
        let mut stable = self.delivered.clone();
        stable.wanted = DeliveryStage::Stable;
        stable
    }

    /// The id of the message, for [`Running::explain`](super::Running::explain) on any node. `None` before the message
    /// has an id, and after all live nodes have the message: then its id is forgotten. Messages in total order have an
    /// id once they are delivered.
    ///
    /// Asks the delivery component, and blocks for 500 ms at most.
    pub fn id(&self) -> Option<MessageId> {
        self.state()?.id
    }

    /// Explains why the message is delayed: a majority is missing, or nodes lack the message. Blocks up to 500 ms.
    ///
    /// ```no_run
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let node = nodewright::Node::new("alpha", 0, 5).has_uniform_reliable_delivery().start()?;
    /// let receipt = node.broadcast(nodewright::Delivery::Uniform, "hello")?;
    /// println!("{}", receipt.explain());
    /// # Ok(())
    /// # }
    /// ```
    pub fn explain(&self) -> String {
        let ReceiptFuture { path, ticket, .. } = &self.delivered;
        let mut reasons = path.lacks_delivery(ticket.via);
        let all_take_part = reasons.is_empty();
        reasons.extend(self.state().map(|state| state.waits_for));
        match path.windows().wait(*ticket, DeliveryStage::Delivered, Duration::ZERO) {
            Ok(DeliveryStage::Stable) if ticket.via == Delivery::Total.kind() => "a majority has synced it".into(),
            Ok(DeliveryStage::Stable) if all_take_part => "all live nodes have the message".into(),
            Err(error) if !matches!(error, CallError::TimedOut(_)) => error.to_string(),
            _ if reasons.is_empty() => "the delivery component does not answer: it is busy".into(),
            _ => reasons.join("; "),
        }
    }

    fn state(&self) -> Option<RequestState> {
        let ReceiptFuture { path, ticket, .. } = &self.delivered;
        path.state(*ticket, EXPLAIN_TIMEOUT)
    }
}

impl Future for Receipt {
    type Output = Result<DeliveryStage, CallError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.delivered).poll(cx)
    }
}

impl std::fmt::Debug for Receipt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Receipt({:?})", self.delivered.ticket)
    }
}

/// Ends when a message is delivered or stable: see [`Receipt`].
pub struct ReceiptFuture {
    path: Arc<SendPath>,
    ticket: WindowTicket,
    wanted: DeliveryStage,
    /// The key of this task among the window's waiters.
    wait: Option<u64>,
}

impl Clone for ReceiptFuture {
    fn clone(&self) -> Self {
        ReceiptFuture { path: self.path.clone(), ticket: self.ticket, wanted: self.wanted, wait: None }
    }
}

impl Drop for ReceiptFuture {
    fn drop(&mut self) {
        if let Some(wait) = self.wait {
            self.path.windows().leave(self.ticket, self.wanted, wait);
        }
    }
}

impl Future for ReceiptFuture {
    type Output = Result<DeliveryStage, CallError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let ReceiptFuture { path, ticket, wanted, wait } = self.get_mut();
        path.windows().poll(*ticket, *wanted, cx.waker(), wait)
    }
}

impl std::fmt::Debug for ReceiptFuture {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ReceiptFuture({:?}, until {:?})", self.ticket, self.wanted)
    }
}

enum SenderState {
    /// There is no runtime to send through: the node has not started yet, or it is simulated.
    Waiting(Vec<Outgoing>),
    Started(Arc<SendPath>),
    Stopped,
}

impl Default for SenderState {
    fn default() -> Self {
        SenderState::Waiting(Vec::new())
    }
}

/// A message that waits for the node's start, or in the simulator for the next flush of the component `app`.
pub(super) struct Outgoing {
    pub(super) to: Recipient,
    /// The message in wire format.
    pub(super) message: Vec<u8>,
}

/// The receivers of a message.
#[derive(Clone, Debug)]
pub(super) enum Recipient {
    All(Delivery),
    Id(NodeId),
    Name(String),
}

impl Recipient {
    /// Sends a message for a callback, which has no use for a receipt.
    fn submit(&self, path: &SendPath, content: Content<'_>) -> Result<(), SendError> {
        let route = match self {
            Recipient::All(via) => SendRoute::to_all(*via),
            Recipient::Id(node) => path.route_to((*node).into())?,
            Recipient::Name(name) => path.route_to(name.as_str().into())?,
        };
        path.submit(route, batch_of_one(content, route.is_private())?, WaitPolicy::Forever).map(drop)
    }
}

impl From<NodeRef<'_>> for Recipient {
    fn from(whom: NodeRef<'_>) -> Self {
        match whom {
            NodeRef::Id(id) => Recipient::Id(id),
            NodeRef::Name(name) => Recipient::Name(name.into()),
        }
    }
}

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

    fn windows(&self) -> &SendWindows {
        &self.windows
    }

    /// Hands a batch to a delivery once its window has room.
    pub(super) fn submit(&self, to: SendRoute, batch: Batch, policy: WaitPolicy) -> Result<WindowTicket, SendError> {
        self.composed(to.via)?;
        let reserved = self.windows.reserve(to.via, to.target, &batch, policy)?;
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
    fn state(&self, ticket: WindowTicket, timeout: Duration) -> Option<RequestState> {
        let request = RequestNumber { channel: Kind::of(NAME), target: ticket.target, number: ticket.number };
        self.handle.explain_request(ticket.via, request, timeout)
    }

    /// Returns a hint for each connected voter that lacks the delivery `via`. The hint shows how to add the delivery.
    fn lacks_delivery(&self, via: Kind) -> Vec<String> {
        let (Some(links), Some(delivery)) = (self.handle.links(), Delivery::of_kind(via)) else { return Vec::new() };
        let peers = self.peers.list().into_iter().filter(|peer| peer.alive && peer.role == PeerRole::Voter);
        let lacking = peers.filter(|peer| links.provides(peer.incarnation, via) == Some(false));
        let say = |peer: Peer| {
            format!("{} has no delivery {delivery}: add .has_delivery(Delivery::{delivery:?}) there", peer.name)
        };
        lacking.map(say).collect()
    }
}

/// The delivery and the target of a message.
#[derive(Copy, Clone, Debug)]
pub(super) struct SendRoute {
    pub(super) via: Delivery,
    target: Target,
}

impl SendRoute {
    /// Returns the route to all members.
    pub(super) fn to_all(via: Delivery) -> Self {
        SendRoute { via, target: Target::All }
    }

    /// Whether the message is for one node only.
    #[inline]
    pub(super) fn is_private(self) -> bool {
        matches!(self.target, Target::Node(_))
    }
}

/// Creates a batch with a single message.
pub(super) fn batch_of_one(content: Content<'_>, private: bool) -> Result<Batch, SendError> {
    let mut builder = BatchBuilder::default();
    append(&mut builder, content, private)?;
    Ok(builder.take().unwrap_or_default()) // never empty: a message was just appended
}

/// Appends a message, unless it exceeds [`MESSAGE_BYTES_MAX`].
#[inline]
fn append(builder: &mut BatchBuilder, content: Content<'_>, private: bool) -> Result<(), SendError> {
    let (Content::Bytes(body) | Content::Typed(_, body)) = content;
    if body.len() > MESSAGE_BYTES_MAX {
        return Err(SendError::TooLarge { bytes: body.len(), most: MESSAGE_BYTES_MAX });
    }
    match private {
        false => builder.push_exact(content.encoded_len(), |out| content.put(out)),
        true => builder.push_exact(content.encoded_len(), |out| content.put_private(out)),
    }
    Ok(())
}
