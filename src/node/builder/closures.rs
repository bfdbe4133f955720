//! Builder methods that add the user's components, callbacks and request handlers.

use super::super::message::{Message, MessageType, TypedMessage};
use super::super::message_body::MessageBody;
use super::super::sender::NodeSender;
use super::super::services::{CONCURRENCY_MAX, Responder, Schedule, TypedRequest};
use super::Node;
use crate::base::event::Event;
use crate::component::{Factory, NetComponent, RequestedComponent};
use crate::protocol::delivery::Delivery;
use std::sync::Arc;

impl Node {
    /// Adds your own component. Like the built-in components, it runs on a real node and in the simulator.
    /// `make` is called for every incarnation of the node.
    pub fn has_component<C: NetComponent>(&mut self, make: impl Fn() -> C + Send + Sync + 'static) -> &mut Self {
        let factory = Factory::new(make);
        let call = format!(".has_component(|| {})", factory.manifest().name);
        self.own.push(RequestedComponent::new(factory, call));
        self
    }

    /// Runs `add`, and lets errors and plans name `call` for the components and machines that it adds. With it, a
    /// library offers its service as one builder call.
    ///
    /// ```
    /// # use nodewright::component::{Context, Input, Manifest, NetComponent};
    /// # use nodewright::error::Fault;
    /// use nodewright::Node;
    /// # struct Presence;
    /// # impl NetComponent for Presence {
    /// #     const NAME: &'static str = "presence";
    /// #     type Message = ();
    /// #     type Signal = ();
    /// #     fn manifest(&self) -> Manifest { Manifest::new(Self::NAME) }
    /// #     fn handle(&mut self, _: Input<'_, Self>, _: &mut Context<'_, Self>) -> Result<(), Fault> { Ok(()) }
    /// # }
    ///
    /// trait HasPresence {
    ///     fn has_presence(&mut self) -> &mut Self;
    /// }
    ///
    /// impl HasPresence for Node {
    ///     fn has_presence(&mut self) -> &mut Self {
    ///         const CALL: &str = ".has_presence()";
    ///         self.needs_full_mesh(CALL).as_call(CALL, |node| _ = node.has_component(|| Presence))
    ///     }
    /// }
    ///
    /// let observer = Node::new("alpha", 0, 2).has_presence().join(["127.0.0.1:7001"]).plan();
    /// assert!(observer.unwrap_err().to_string().contains(".has_presence()"));
    /// ```
    pub fn as_call(&mut self, call: &'static str, add: impl FnOnce(&mut Self)) -> &mut Self {
        let components = self.own.len();
        #[cfg(feature = "replicated_log")]
        let outer = self.parts.machines.set_call(Some(call));
        add(self);
        #[cfg(feature = "replicated_log")]
        self.parts.machines.set_call(outer);
        self.own[components..].iter_mut().for_each(|component| component.call = call.into());
        self
    }

    /// Calls `call` with every message of this type when it is *delivered*, or with notifications about
    /// nodes. If the node has no delivery with that guarantee, the unordered delivery is added.
    ///
    /// Callbacks run one at a time on a thread of their own. A slow callback delays the other
    /// callbacks ([`Node::slow_callback_after`]). A panic is logged and the node runs on; in the simulator it
    /// fails the run. Callbacks and handlers are dropped when the node has stopped.
    ///
    /// ```
    /// use nodewright::{MessageType, Node};
    ///
    /// let mut node = Node::new("alpha", 0, 5);
    /// node.on_receive_message(MessageType::UniformReliableDelivery, |message| println!("{message}"));
    /// ```
    pub fn on_receive_message(
        &mut self,
        message_type: MessageType,
        call: impl FnMut(Message) + Send + 'static,
    ) -> &mut Self {
        self.callbacks.on_message(message_type, call);
        self
    }

    /// Returns a sender for callbacks: it can be moved into them before the node starts. To answer a message,
    /// [`Message::reply`] is shorter.
    pub fn sender(&self) -> NodeSender {
        self.sender.clone()
    }

    /// Calls `call` with every message of type `T` that `delivery` delivers. The delivery is
    /// added if the node does not have it.
    ///
    /// Each [version](MessageBody::VERSION) of a kind can have its own callbacks. A message of this kind that no
    /// callback can read is reported as [`Undecodable`](crate::Undecodable).
    pub fn on<T: MessageBody + 'static>(
        &mut self,
        delivery: Delivery,
        call: impl FnMut(TypedMessage<T>) + Send + 'static,
    ) -> &mut Self {
        self.callbacks.on_typed(delivery, call);
        self
    }

    /// Calls `call` on every event of type `E` that a component of this node
    /// publishes; retained ones come first.
    ///
    /// ```
    /// use nodewright::{Node, Suspicion};
    ///
    /// Node::new("alpha", 0, 5).on_event(|opinion: &Suspicion| println!("{opinion:?}"));
    /// ```
    pub fn on_event<E: Event>(&mut self, call: impl FnMut(&E) + Send + 'static) -> &mut Self {
        self.callbacks.on_event(call);
        self
    }

    /// Answers requests of type `Q`. An `Err` refuses the request: the caller learns that
    /// nothing was done.
    ///
    /// Handlers run on a pool of threads ([`Node::service_threads`]). Requests of one caller
    /// to one handler run in order, so a small one waits behind large ones. Requests of different callers run at the same time, so a
    /// handler keeps its state in an atomic or behind a lock. A handler that is slow delays
    /// its own callers only. A handler may wait: for a receipt, or for another node's answer.
    ///
    /// A caller is a whole node, with all its threads. If their order does not matter, use
    /// [`Node::on_concurrent_request`]. Each [version](MessageBody::VERSION) of a kind can have its own handler.
    pub fn on_request<Q: MessageBody + 'static, R: MessageBody + 'static>(
        &mut self,
        handle: impl Fn(TypedRequest<Q>) -> Result<R, String> + Send + Sync + 'static,
    ) -> &mut Self {
        let added = self.handlers.on_request(Schedule::Ordered, handle);
        self.one_handler(added, "on_request")
    }

    /// Answers requests of type `Q` as [`Node::on_request`] does, but up to `limit` at once and in any order, also
    /// those of one caller. Further requests wait for their turn until their deadline.
    ///
    /// The node starts `limit` threads for this handler, so it may block without delaying other handlers. `limit` is
    /// 1 to 1,024.
    pub fn on_concurrent_request<Q: MessageBody + 'static, R: MessageBody + 'static>(
        &mut self,
        limit: usize,
        handle: impl Fn(TypedRequest<Q>) -> Result<R, String> + Send + Sync + 'static,
    ) -> &mut Self {
        let limit = self.checked_concurrency(limit, "on_concurrent_request");
        let added = self.handlers.on_request(Schedule::Concurrent(limit), handle);
        self.one_handler(added, "on_concurrent_request")
    }

    /// Gives each request of type `Q` to `handle`, with a [`Responder`] that answers later, from any thread or task.
    ///
    /// At most `limit` (1 to 1,024) requests are without an answer. Further requests wait for their turn until their
    /// deadline. `handle` starts the requests one at a time and must not block, because all handlers that are not
    /// [short](Node::on_short_request) wait for it.
    ///
    /// ```
    /// # use nodewright::{Encoding, MessageBody, Node, Responder, TypedRequest};
    /// # use std::time::Duration;
    /// # #[derive(serde::Serialize, serde::Deserialize)]
    /// # struct Nap(u64);
    /// # impl MessageBody for Nap {
    /// #     const KIND: &'static str = "nap";
    /// #     const ENCODING: Encoding = Encoding::SelfDescribing;
    /// # }
    /// let mut node = Node::new("alpha", 0, 5);
    /// let handle = node.handle();
    /// node.on_deferred_request(256, move |nap: TypedRequest<Nap>, responder: Responder<Nap>| {
    ///     let slept = handle.sleep(Duration::from_millis(nap.0));
    ///     // Or `tokio::runtime::Handle::spawn`. If the task is dropped, the request fails.
    ///     let _ = handle.spawn(async move {
    ///         slept.await;
    ///         responder.send(Ok(nap.value));
    ///     });
    /// });
    /// ```
    pub fn on_deferred_request<Q: MessageBody + 'static, R: MessageBody + 'static>(
        &mut self,
        limit: usize,
        handle: impl Fn(TypedRequest<Q>, Responder<R>) + Send + Sync + 'static,
    ) -> &mut Self {
        let (limit, node) = (self.checked_concurrency(limit, "on_deferred_request"), self.handle());
        let added = self.handlers.on_deferred_request(limit, node, handle);
        self.one_handler(added, "on_deferred_request")
    }

    /// Notes a fault if `limit` is out of range. Returns a limit with which the other checks can go on.
    fn checked_concurrency(&mut self, limit: usize, call: &str) -> usize {
        let allowed = limit.clamp(1, CONCURRENCY_MAX);
        if allowed != limit {
            let problem = format!("the limit must be 1 to {CONCURRENCY_MAX}");
            self.bad(format!(".{call}({limit}, ..)"), problem, format!(".{call}({allowed}, ..)"));
        }
        allowed
    }

    /// Answers requests of type `Q` on the thread that receives them, which saves a thread switch (about 20 us).
    /// Use this only for short handlers that never block: all other messages from that peer wait for the handler.
    pub fn on_short_request<Q: MessageBody + 'static, R: MessageBody + 'static>(
        &mut self,
        handle: impl Fn(TypedRequest<Q>) -> Result<R, String> + Send + Sync + 'static,
    ) -> &mut Self {
        let added = self.handlers.on_request(Schedule::Short, handle);
        self.one_handler(added, "on_short_request")
    }

    /// Adds a named service that takes and returns bytes. Clients and nodes can call it.
    ///
    /// An `Err` refuses the request: the caller learns that nothing was done. The handler runs on the thread pool
    /// described in [`Node::on_request`].
    ///
    /// ```
    /// use nodewright::Node;
    ///
    /// Node::new("alpha", 0, 5).on_service("shout", |_params, text| Ok(text.to_ascii_uppercase()));
    /// ```
    pub fn on_service(
        &mut self,
        name: &str,
        handle: impl Fn(&Vec<(String, String)>, &[u8]) -> Result<Vec<u8>, String> + Send + Sync + 'static,
    ) -> &mut Self {
        let added = self.handlers.on_service(name, handle);
        self.one_handler(added, "on_service")
    }

    fn one_handler(&mut self, added: Result<(), Arc<str>>, call: &str) -> &mut Self {
        if let Err(name) = added {
            self.bad(format!(".{call}(..)"), format!("'{name}' has a handler already"), "keep one of the two calls");
        }
        self
    }
}
