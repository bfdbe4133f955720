//! A running node, for the user's threads.

use super::callback_host::NodeState;
use super::error::SendError;
use super::handle::{NodeHandle, missing};
use super::message_body::{MessageBody, encode};
use super::outgoing_request::{NodeRef, RequestFuture, typed_answer, typed_request};
use super::send_window::WaitPolicy;
use super::sending::{Body, Publisher, Receipt, SendPath, SendRoute, batch_of_one};
use super::stats::StatsCollector;
use crate::base::envelope::Content;
use crate::base::error::CallError;
use crate::base::event::{AnyEvent, Event, EventType};
use crate::base::id::{Incarnation, MessageId};
use crate::component::{Call, ComponentName, Inspection, NetComponent, Peer, Plan, Target};
use crate::protocol::clock::{Clocks, Lamport, VectorClock};
use crate::protocol::delivery::Delivery;
use crate::protocol::election::LeaderElected;
use crate::protocol::request::{PatientRequest, service_name};
use crate::runtime::{DeadLetter, ExitReason, Handle, NodeCounters, Pending};
#[cfg(feature = "pages")]
use crate::web::pages::{PageServer, Site};
use bytes::Bytes;
use futures_core::Stream;
use std::fmt;
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

/// A handle to a running node. Clones refer to the same node. Dropping the handles does not stop the node:
/// call [`Running::stop`].
///
/// # Which functions block
///
/// | functions | block |
/// |---|---|
/// | [`name`](Running::name), [`incarnation`](Running::incarnation), [`leader`](Running::leader), [`is_leader`](Running::is_leader), [`peers`](Running::peers), [`plan`](Running::plan), [`counters`](Running::counters), [`events`](Running::events), clocks, [`try_broadcast`](Running::try_broadcast) | never |
/// | [`broadcast`](Running::broadcast), [`send`](Running::send) and their typed forms | while the window is full, or the node restarts |
/// | [`request`](Running::request), [`call_service`](Running::call_service), and the functions of [`documents`](Running::documents), [`map`](Running::map) and [`ring`](Running::ring) | until the answer arrives, at most for their timeout |
/// | [`inspect`](Running::inspect), [`stats`](Running::stats), [`explain`](Running::explain) | until all components have answered, at most 5 s |
/// | [`node_handle`](Running::node_handle), and all functions whose name ends in `_async` | never |
/// | [`stop`](Running::stop), [`join`](Running::join) | until the node has ended |
///
/// In a callback, functions that would have to wait return an error instead. In a [task](NodeHandle::spawn), blocking
/// calls are refused too, but a send into a full window and the wait for a receipt do block, and hold up all tasks.
///
/// Asynchronous programs use the `_async` forms, and wait for [receipts](crate::node::Receipt),
/// [events](EventStream::into_stream) and changes of documents with `.await`. A blocking function without one, such
/// as those of the ring, needs a thread that may block: for example `tokio::task::spawn_blocking`.
#[derive(Clone)]
pub struct Running {
    pub(super) node: Arc<StartedNode>,
}

impl Running {
    /// Refuses a call to a component that the node does not have, and names the builder call that adds it.
    pub(super) fn requires(&self, component: &str) -> Result<(), CallError> {
        self.plan().component(component).map(|_| ()).ok_or_else(|| missing(component))
    }

    /// Returns the handle with which the same code runs on this node and on a simulated one.
    pub fn node_handle(&self) -> NodeHandle {
        self.node.node_handle.clone()
    }

    /// Returns the node's components and the reason why each is included.
    pub fn plan(&self) -> &Plan {
        &self.node.plan
    }

    /// Returns the state of every component in human-readable form.
    pub fn inspect(&self) -> Vec<(ComponentName, Inspection)> {
        self.node.handle.inspect()
    }

    /// Returns the data of [`Running::inspect`], the counters and the peers as JSON.
    pub fn stats(&self) -> serde_json::Value {
        self.node.stats.own(&self.node.handle)
    }

    /// Describes the state of a message and the reason for any delay, for each component that knows the message.
    pub fn explain(&self, message: MessageId) -> String {
        let known = self.node.handle.explain(message);
        if known.is_empty() {
            return format!("{message}: never seen");
        }
        let lines: Vec<_> = known.into_iter().map(|(name, text)| format!("{name}: {text}")).collect();
        lines.join("\n")
    }

    /// Returns the peers that are or were connected.
    pub fn peers(&self) -> Vec<Peer> {
        self.node.shared.peer_directory.list()
    }

    /// Returns the Lamport time, if the node has a Lamport clock.
    pub fn lamport(&self) -> Option<Lamport> {
        self.node.clocks.lamport()
    }

    /// Returns the vector time, if the node has a vector clock.
    pub fn vector(&self) -> Option<VectorClock> {
        self.node.clocks.vector()
    }

    /// Advances the node's logical clocks by one local event.
    pub fn tick(&self) {
        self.node.clocks.local(1);
    }

    /// Bytes broadcast by `delivery` and not yet released.
    pub fn unreleased_bytes(&self, delivery: Delivery) -> u64 {
        self.node.shared.windows.outstanding_bytes(delivery.kind(), Target::All)
    }

    /// The node's name.
    pub fn name(&self) -> &str {
        &self.node.name
    }

    /// Returns the current incarnation, or the last one if the node has stopped.
    pub fn incarnation(&self) -> Incarnation {
        self.node.handle.incarnation()
    }

    /// Returns the address that the node listens on.
    pub fn local_addr(&self) -> Option<SocketAddr> {
        self.node.handle.local_addr()
    }

    /// Returns the runtime's counters since the node started.
    pub fn counters(&self) -> NodeCounters {
        self.node.handle.counters()
    }

    /// Returns the last 64 dead letters: inputs on which a component failed twice, and messages that were
    /// [`Undecodable`](crate::Undecodable) or [`Unsent`](crate::Unsent).
    pub fn dead_letters(&self) -> Vec<DeadLetter> {
        self.node.handle.dead_letters()
    }

    /// The runtime's handle, for calls to components of your own.
    pub(crate) fn handle(&self) -> &Handle {
        &self.node.handle
    }

    /// Returns the runtime, for tests that close connections.
    #[cfg(feature = "lab")]
    pub fn runtime(&self) -> &Handle {
        self.handle()
    }

    /// Stops the node gracefully and blocks until it has stopped. In a callback or a request handler, the call
    /// returns without waiting.
    pub fn stop(&self) {
        #[cfg(feature = "pages")]
        self.stop_web_servers();
        self.node.handle.stop();
    }

    /// Blocks until the node has stopped or failed.
    ///
    /// # Errors
    /// The node failed. The error gives the reason.
    pub fn join(&self) -> Result<(), ExitReason> {
        let ended = self.node.handle.join();
        #[cfg(feature = "pages")]
        self.stop_web_servers();
        ended
    }

    /// Installs a handler that stops the node gracefully on Ctrl-C or SIGTERM. A second signal exits the process
    /// immediately. Only one node per process can use this method.
    ///
    /// # Errors
    /// The process has called this method before, or the system refuses a pipe or a thread.
    #[cfg(feature = "cli")]
    pub fn stop_on_ctrl_c(&self) -> std::io::Result<()> {
        let (node, asked) = (self.clone(), std::sync::atomic::AtomicBool::new(false));
        crate::runtime::stop_signals::on_stop_signal(move || {
            if asked.swap(true, std::sync::atomic::Ordering::SeqCst) {
                std::process::exit(130);
            }
            let node = node.clone(); // `stop` blocks, but this thread must stay free for a second signal
            std::thread::spawn(move || node.stop());
        })
    }

    /// Events of type `E` from now on; retained ones come first. Does not block. The iterator does: it waits for
    /// the next event. For asynchronous programs, see [`EventStream::into_stream`].
    pub fn events<E: Event>(&self) -> EventStream<E> {
        EventStream { receiver: self.node.handle.subscribe(EventType::of::<E>()), event: PhantomData }
    }

    /// The leader now, as far as this node knows: its name and the epoch of its leadership. `None` while
    /// there is no leader, and for a node without [`Node::has_election`](crate::node::Node::has_election).
    ///
    /// Does not block, and works in callbacks.
    ///
    /// ```no_run
    /// use nodewright::Node;
    /// use nodewright::RankBy;
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let running = Node::new("alpha", 0, 5).has_replicated_log("data").has_election(RankBy::Id).start()?;
    /// match running.leader() {
    ///     Some(leader) => println!("{} leads in epoch {}", leader.name, leader.epoch.number),
    ///     None => println!("no leader yet"),
    /// }
    /// # running.stop();
    /// # Ok(())
    /// # }
    /// ```
    pub fn leader(&self) -> Option<LeaderElected> {
        self.node.shared.leader.at(self.node.handle.now()).filter(|_| !self.node.handle.is_restarting())
    }

    /// Whether this node is the leader now. Does not block, and works in callbacks.
    ///
    /// Over a replicated log, the answer is `false` as soon as the leader's lease has expired. Work that began
    /// before can still overlap with the work of the next leader. To exclude this, send the epoch with each
    /// command, and let the receivers check it with a [`Fence`](crate::protocol::election::Fence).
    pub fn is_leader(&self) -> bool {
        self.leader().is_some_and(|leader| leader.leader == self.incarnation())
    }

    fn submit(&self, to: SendRoute, content: Content<'_>, policy: WaitPolicy) -> Result<Receipt, SendError> {
        let ticket = self.node.path.submit(to, batch_of_one(content, to.is_private())?, policy)?;
        Ok(Receipt::new(self.node.path.clone(), ticket))
    }

    /// Broadcasts to all members, this node included. Waits while the window
    /// of this delivery is full (see [`Node::window_bytes`](crate::node::Node::window_bytes)).
    /// For high message rates, use [`Running::publisher`].
    ///
    /// # Errors
    /// Nothing was sent.
    pub fn broadcast<'b>(&self, delivery: Delivery, body: impl Into<Body<'b>>) -> Result<Receipt, SendError> {
        self.submit(SendRoute::to_all(delivery), Content::Bytes(&body.into().0), WaitPolicy::Forever)
    }

    /// Like [`Running::broadcast`], but returns an error instead of blocking.
    ///
    /// # Errors
    /// Nothing was sent, for example because of [`SendError::WindowFull`].
    pub fn try_broadcast<'b>(&self, delivery: Delivery, body: impl Into<Body<'b>>) -> Result<Receipt, SendError> {
        self.submit(SendRoute::to_all(delivery), Content::Bytes(&body.into().0), WaitPolicy::None)
    }

    /// Broadcasts a typed message, for callbacks of [`Node::on`](crate::node::Node::on).
    ///
    /// # Errors
    /// Nothing was sent.
    pub fn broadcast_typed<T: MessageBody>(&self, delivery: Delivery, value: &T) -> Result<Receipt, SendError> {
        let (envelope, body) = encode(value)?;
        self.submit(SendRoute::to_all(delivery), Content::Typed(envelope, &body), WaitPolicy::Forever)
    }

    /// Sends a private message to one node. Its callbacks for
    /// [`MessageType::PrivateMessage`](crate::node::MessageType::PrivateMessage) receive the message. The message is lost
    /// if this node fails before transmitting it. Both nodes need a best-effort delivery.
    ///
    /// Blocks while the window for this node is full.
    ///
    /// A callback for [`PrivateMessage`](crate::MessageType::PrivateMessage) adds the best-effort delivery to its node.
    ///
    /// # Errors
    /// Nothing was sent.
    pub fn send<'w, 'b>(&self, to: impl Into<NodeRef<'w>>, body: impl Into<Body<'b>>) -> Result<Receipt, SendError> {
        let route = self.node.path.route_to(to.into())?;
        self.submit(route, Content::Bytes(&body.into().0), WaitPolicy::Forever)
    }

    /// Sends a typed message to one node, as [`Running::send`].
    ///
    /// # Errors
    /// Nothing was sent.
    pub fn send_typed<'w, T: MessageBody>(&self, to: impl Into<NodeRef<'w>>, value: &T) -> Result<Receipt, SendError> {
        let route = self.node.path.route_to(to.into())?;
        let (envelope, body) = encode(value)?;
        self.submit(route, Content::Typed(envelope, &body), WaitPolicy::Forever)
    }

    /// Returns a [`Publisher`], which batches broadcasts on the calling thread. Use it for high message rates.
    ///
    /// # Errors
    /// The node has no such delivery.
    pub fn publisher(&self, delivery: Delivery) -> Result<Publisher, SendError> {
        self.node.path.composed(delivery)?;
        Ok(Publisher::new(self.node.path.clone(), SendRoute::to_all(delivery)))
    }

    /// Returns a [`Publisher`] that batches private messages to one node. See also [`Running::send`].
    ///
    /// # Errors
    /// The node is not known, or there is no best-effort delivery.
    pub fn publisher_to<'w>(&self, to: impl Into<NodeRef<'w>>) -> Result<Publisher, SendError> {
        let route = self.node.path.route_to(to.into())?;
        self.node.path.composed(route.via)?;
        Ok(Publisher::new(self.node.path.clone(), route))
    }

    /// Calls a component of this node and blocks until it answers, for at most `timeout` plus
    /// [`SLACK`](crate::component::SLACK). The [calls](crate::component::Call) of a component are types of its module.
    ///
    /// # Errors
    /// The component's own error, or any [`CallError`].
    pub fn call<Q: Call>(&self, call: Q, timeout: Duration) -> Result<Q::Reply, Q::Error> {
        self.requires(<Q::To as NetComponent>::NAME)?;
        self.node.handle.call(call, timeout)
    }

    /// Calls a component of this node without waiting for the answer.
    pub fn call_later<Q: Call>(&self, call: Q, timeout: Duration) -> Pending<Q> {
        self.node.handle.call_later(call, timeout)
    }

    /// Sends a typed request to a node and blocks until the answer arrives or `deadline` has elapsed.
    ///
    /// If the node has never connected, the request waits for it as long as a configured voter is missing. A request
    /// to a node that has ended is refused at once.
    ///
    /// # Errors
    /// [`CallError::effect`] returns whether the request had no effect or its outcome is unknown. A handler whose answer
    /// has another kind, version or encoding than `R` refuses the request.
    pub fn request<'w, Q: MessageBody, R: MessageBody>(
        &self,
        to: impl Into<NodeRef<'w>>,
        request: &Q,
        deadline: Duration,
    ) -> Result<R, CallError> {
        typed_answer(self.call(typed_request::<Q, R>(to.into(), request)?, deadline))
    }

    /// Sends a typed request without blocking the thread: see [`NodeHandle::request_async`](crate::NodeHandle::request_async).
    ///
    /// # Errors
    /// As [`Running::request`].
    pub fn request_async<'w, Q: MessageBody, R: MessageBody>(
        &self,
        to: impl Into<NodeRef<'w>>,
        request: &Q,
        timeout: Duration,
    ) -> RequestFuture<R> {
        self.node_handle().request_async(to, request, timeout)
    }

    /// Calls a named service of a node.
    ///
    /// # Errors
    /// As [`Running::request`].
    pub fn call_service<'w>(
        &self,
        to: impl Into<NodeRef<'w>>,
        service: &str,
        params: Vec<(String, String)>,
        data: &[u8],
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        let (to, name) = (to.into().into(), service_name(service).into());
        self.call(PatientRequest { to, name, version: 1, params, body: Bytes::copy_from_slice(data) }, deadline)
    }
}

impl fmt::Debug for Running {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Running({} as {})", self.node.name, self.incarnation())
    }
}

/// The events of one type. Ends when the node stops. Keeps up to 1,024 events for a slow reader, then drops the
/// oldest one.
pub struct EventStream<E> {
    receiver: flume::Receiver<AnyEvent>,
    event: PhantomData<fn() -> E>,
}

impl<E: Event + Clone> EventStream<E> {
    /// The next event, or `None` if there is none within `timeout` or the node has stopped. Blocks until then.
    pub fn next_timeout(&self, timeout: Duration) -> Option<E> {
        self.receiver.recv_timeout(timeout).ok().and_then(|event| event.get::<E>().cloned())
    }

    /// The same events as a `futures_core::Stream` for asynchronous programs, with any runtime or none.
    ///
    /// ```no_run
    /// use nodewright::Node;
    /// use nodewright::View;
    ///
    /// # async fn program() -> Result<(), Box<dyn std::error::Error>> {
    /// let node = Node::new("alpha", 0, 5).start()?;
    /// let mut views = node.events::<View>().into_stream();
    /// while let Some(view) = views.next().await {
    ///     println!("{} voters are connected", view.voters.len());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn into_stream(self) -> AsyncEvents<E> {
        AsyncEvents { receiver: self.receiver.into_stream(), event: PhantomData }
    }
}

/// Blocks until the next event.
impl<E: Event + Clone> Iterator for EventStream<E> {
    type Item = E;

    fn next(&mut self) -> Option<E> {
        self.receiver.recv().ok().and_then(|event| event.get::<E>().cloned())
    }
}

/// The events of one type as a stream: see [`EventStream::into_stream`].
pub struct AsyncEvents<E> {
    receiver: flume::r#async::RecvStream<'static, AnyEvent>,
    event: PhantomData<fn() -> E>,
}

impl<E: Event + Clone> AsyncEvents<E> {
    /// The next event; `None` when the node has stopped. No event is lost if the future is dropped.
    pub async fn next(&mut self) -> Option<E> {
        std::future::poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }
}

impl<E: Event + Clone> Stream for AsyncEvents<E> {
    type Item = E;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<E>> {
        Pin::new(&mut self.receiver).poll_next(cx).map(|event| event.and_then(|event| event.get::<E>().cloned()))
    }
}

/// State shared by all clones of a [`Running`].
pub(super) struct StartedNode {
    pub(super) handle: Handle,
    pub(super) node_handle: NodeHandle,
    pub(super) shared: Arc<NodeState>,
    pub(super) path: Arc<SendPath>,
    pub(super) plan: Plan,
    pub(super) stats: StatsCollector,
    pub(super) clocks: Clocks,
    pub(super) name: String,
    pub(super) before_leave: Vec<LeaveStep>,
    #[cfg(feature = "pages")]
    pub(super) serving: std::sync::Mutex<WebServers>,
}

/// The web servers of a started node. Dropping this value stops them.
#[cfg(feature = "pages")]
#[derive(Default)]
pub(super) struct WebServers {
    /// The page and its address. Either `page` or `service` serves it.
    pub(super) site: Option<(Arc<Site>, SocketAddr)>,
    pub(super) is_tls: bool,
    pub(super) page: Option<PageServer>,
    /// The server of the [`HttpService`](super::HttpService), with its address.
    pub(super) service: Option<(Box<dyn Send>, SocketAddr)>,
}

/// What a service does before its node leaves the cluster, within a timeout.
pub(super) type LeaveStep = Box<dyn Fn(&NodeHandle, std::time::Duration) -> Result<(), CallError> + Send + Sync>;

/// The running node, for built-in handlers that are created before the start. A handler that holds its own node forms a
/// reference cycle, which ends because the handlers are dropped when the node stops.
pub(super) type RunningCell = Arc<OnceLock<Running>>;
