//! The component `app`: hosts the user's callbacks.
//!
//! `app` is an ordinary component. Callbacks run on its thread (inline in the simulator), in order per origin and
//! channel. A panic in a callback is caught and counted; in the simulator it ends the run. A slow callback delays
//! other callbacks, and slows down senders through flow control. Heartbeats are not delayed.
//!
//! The callbacks outlive the node's incarnations in a `ClosureSlot`. A component borrows them for one run of inputs and
//! then returns them. So two incarnations never run a callback at the same time, and no lock is taken per message.
//!
//! A stuck component cannot report anything itself, so a watchdog thread warns about callbacks that do not return.

use super::message::{Message, MessageBatch, MessageType, TypedMessage};
use super::message_body::{BodyType, MessageBody, decode};
use super::peer_directory::{Online, PeerDirectory};
use super::send_window::{SendWindows, as_callback};
use super::sending::{NAME, NodeSender, Outgoing, Recipient};
use crate::base::envelope::{Content, Envelope};
use crate::base::error::Fault;
use crate::base::event::{AnyEvent, Event, EventType};
use crate::base::id::{Incarnation, Kind, MessageId, NodeId};
use crate::component::{
    Context, Delivered, EndReason, Input, Inspection, Manifest, NetComponent, PeerChange, RestartPolicy, RunMode,
    StartInfo, Target, Timestamps, Undecodable,
};
use crate::protocol::delivery::Delivery;
use crate::protocol::election::LeaderView;
use crate::protocol::failure_detector::Suspicion;
use crate::protocol::membership::Member;
use crate::runtime::Handle;
use bytes::Bytes;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The callbacks of one batch or event took longer than
/// [`Node::slow_callback_after`](super::Node::slow_callback_after).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SlowCallback {
    /// How long the callbacks ran.
    pub took: Duration,
    /// Describes the batch or event that the callbacks handled.
    pub on: String,
}

impl Event for SlowCallback {
    const NAME: &'static str = "slow_callback";
}

/// State that the component shares with the node's handle.
pub(super) struct NodeState {
    pub(super) windows: Arc<SendWindows>,
    pub(super) peer_directory: Arc<PeerDirectory>,
    pub(super) busy: CallbackTimer,
    /// Number of messages that this incarnation has delivered. Readers must not wait for a slow callback.
    pub(super) delivered: Arc<AtomicU64>,
    /// The load of the node's web servers.
    #[cfg(feature = "pages")]
    pub(super) http_load: Arc<crate::web::LoadMeter>,
    /// The current leader, if the node takes part in an election.
    pub(super) leader: LeaderView,
    /// The services of the node, for readiness, metrics and the commands of operators.
    pub(super) parts: super::AddedParts,
    pub(super) sender: NodeSender,
    /// See [`Node::slow_callback_after`](super::Node::slow_callback_after).
    pub(super) slow_after: Duration,
    /// Drops the user's callbacks and handlers. They often hold a handle of their own node, so waiting for the last
    /// handle would keep them for ever.
    pub(super) drop_closures: Box<dyn Fn() + Send + Sync>,
}

/// The data from which the component is created for each incarnation.
#[derive(Clone)]
pub(super) struct CallbackHostFactory {
    pub(super) manifest: Manifest,
    pub(super) slot: ClosureSlot<Callbacks>,
    pub(super) shared: Arc<NodeState>,
    /// Whether callbacks are timed. False in the simulator, where a callback takes no time.
    pub(super) timed: bool,
    /// The delivery that carries private messages.
    pub(super) private: Delivery,
}

/// The component that runs the user's callbacks.
pub(super) struct CallbackHost {
    factory: CallbackHostFactory,
    hosted: BorrowedCallbacks,
    me: Incarnation,
    batch: BatchInfo,
    counted: CallbackCounts,
    /// When the callbacks of the present batch began.
    began: Option<Instant>,
    /// Whether a peer changed since the last flush.
    peers_changed: bool,
    /// The list of online nodes that was last published.
    online: Online,
    /// The `Undecodable` events that the next flush publishes: at most one for each message of this run of inputs.
    undecodable: Vec<Undecodable>,
}

impl CallbackHost {
    pub(super) fn new(factory: CallbackHostFactory) -> Self {
        let me = Incarnation::new(NodeId(0), 0);
        let id = MessageId { origin: me, delivery: Kind(0), batch: 0, index: 0 };
        let batch = BatchInfo { id, delivery: None, origin_name: "".into(), messages: None };
        let hosted = BorrowedCallbacks {
            callbacks: BorrowedClosures::of(&factory.slot),
            panicked: 0,
            simulated: !factory.timed,
        };
        CallbackHost {
            factory,
            hosted,
            me,
            batch,
            counted: CallbackCounts::default(),
            began: None,
            peers_changed: false,
            online: Online::default(),
            undecodable: Vec::new(),
        }
    }

    fn started(&mut self, start_info: &StartInfo) {
        self.me = start_info.me;
        self.batch.id.origin = start_info.me;
        self.batch.origin_name = start_info.name.clone();
        self.factory.shared.peer_directory.begin(start_info.me.node, &start_info.name);
        self.peers_changed = true;
        self.factory.shared.windows.open(start_info.me);
    }

    /// Begins a batch: looks up the origin's name and the delivery once for all its messages.
    fn begin(&mut self, delivered: &Delivered<'_>, cx: &mut Context<'_, Self>) {
        self.time_callbacks(cx);
        if self.batch.id.origin.node != delivered.id.origin.node {
            self.batch.origin_name = self.factory.shared.peer_directory.name(delivered.id.origin.node);
        }
        if self.batch.id.delivery != delivered.via {
            self.batch.delivery = Delivery::of_kind(delivered.via);
        }
        self.batch.id = MessageId { delivery: delivered.via, ..delivered.id };
        self.batch.messages = self.batch.delivery.map(|delivery| {
            Arc::new(MessageBatch {
                message_type: match Content::is_private(delivered.body) {
                    true => MessageType::PrivateMessage,
                    false => MessageType::of(delivery),
                },
                receiver: self.me,
                origin_name: self.batch.origin_name.clone(),
                delivery: Some(delivery),
                first: delivered.id,
                stamp: delivered.stamp.clone(),
                bytes: delivered.batch.run().clone(),
                sender: self.factory.shared.sender.clone(),
            })
        });
    }

    fn delivered(&mut self, delivered: &Delivered<'_>, cx: &mut Context<'_, Self>) {
        let last = &self.batch.id;
        let same = (last.batch, last.origin, last.delivery) == (delivered.id.batch, delivered.id.origin, delivered.via);
        if !same || self.batch.messages.is_none() {
            self.begin(delivered, cx);
        }
        self.counted.delivered += 1;
        let (Some(batch), Some(content)) = (&self.batch.messages, Content::take(delivered.body)) else {
            self.counted.undecodable += 1;
            return;
        };
        let index = delivered.id.index;
        let outcome = match content {
            Content::Bytes(body) => {
                self.hosted.call("a message", |callbacks| callbacks.message(batch, index, body));
                None
            }
            Content::Typed(envelope, body) => {
                self.hosted.call("a typed message", |callbacks| callbacks.typed(batch, index, envelope, body))
            }
        };
        match outcome {
            Some(CallbackOutcome::Unknown) => self.counted.unknown += 1,
            Some(CallbackOutcome::OtherVersion(sent)) => {
                self.counted.unknown += 1;
                self.note_undecodable(sent, || {
                    format!("this node has no callback for {}; add one with .on(..)", sent.label())
                });
            }
            Some(CallbackOutcome::Undecodable(sent, why)) => {
                self.counted.undecodable += 1;
                self.note_undecodable(sent, || format!("{why}; the sender's type differs, so give it another VERSION"));
            }
            Some(CallbackOutcome::Called) | None => {}
        }
    }

    /// Notes a message of the current batch that no callback can read.
    #[cold]
    fn note_undecodable(&mut self, sent: BodyType, why: impl FnOnce() -> String) {
        let (origin, kind, version) = (self.batch.id.origin, sent.kind, Some(sent.version));
        // Only the newest events are searched, so that a peer that sends many kinds cannot cause quadratic work.
        let mut recent = self.undecodable.iter_mut().rev().take(8);
        match recent.find(|it| (it.origin, it.kind, it.version) == (origin, kind, version)) {
            Some(event) => event.count += 1,
            None => self.undecodable.push(Undecodable { component: NAME, origin, kind, version, count: 1, why: why() }),
        }
    }

    /// Calls the callbacks for a notification about a node. `what` becomes the body of their message.
    fn notify(&mut self, message_type: MessageType, incarnation: Incarnation, name: &Arc<str>, what: &'static str) {
        let batch = Arc::new(MessageBatch {
            message_type,
            receiver: self.me,
            origin_name: name.clone(),
            delivery: None,
            first: MessageId { origin: incarnation, delivery: Kind(0), batch: 0, index: 0 },
            stamp: Timestamps::default(),
            bytes: Bytes::from_static(what.as_bytes()),
            sender: self.factory.shared.sender.clone(),
        });
        self.hosted.call(what, |callbacks| callbacks.message(&batch, 0, &batch.bytes));
    }

    fn peer(&mut self, change: &PeerChange) {
        self.factory.shared.peer_directory.change(change);
        self.peers_changed = true;
        // The origin of the last batch may have just connected, so its name may be known now.
        self.batch.origin_name = self.factory.shared.peer_directory.name(self.batch.id.origin.node);
        match change {
            PeerChange::Known { incarnation, name, .. } => {
                self.notify(MessageType::JoinedNode, *incarnation, name, "joined")
            }
            PeerChange::Connected(_) | PeerChange::Disconnected(_) => {}
            PeerChange::Ended { incarnation, why } => {
                let name = self.factory.shared.peer_directory.name(incarnation.node);
                let what = match why {
                    EndReason::Restarted => "ended: the node restarted",
                    EndReason::Excluded => "excluded by the voters",
                    EndReason::Left => "left",
                };
                self.notify(MessageType::EndedNode, *incarnation, &name, what);
            }
        }
    }

    fn event(&mut self, event: &AnyEvent) {
        if let Some(suspicion @ Suspicion { incarnation, name, suspected }) = event.get() {
            self.factory.shared.peer_directory.suspect(suspicion);
            self.peers_changed = true;
            match suspected {
                true => self.notify(MessageType::FailedNode, *incarnation, name, "failed: suspected"),
                false => self.notify(MessageType::RestoredNode, *incarnation, name, "restored"),
            }
        }
        self.hosted.call(event.event_type().name, |callbacks| callbacks.event(event));
    }

    /// Reports the callbacks since the last call if they were slow, and restarts the timer. The clock is read once per
    /// batch, not once per message.
    fn time_callbacks(&mut self, cx: &mut Context<'_, Self>) {
        if !self.factory.timed {
            return;
        }
        let (now, slow_after) = (Instant::now(), self.factory.shared.slow_after);
        self.factory.shared.busy.begin(now);
        if let Some(took) = self.began.replace(now).map(|began| now - began).filter(|took| *took >= slow_after) {
            self.counted.slow += 1;
            let on = format!("a batch or event of {}", self.batch.origin_name);
            log::warn!(target: "nodewright::app", "callbacks took {took:?} on {on}; other callbacks wait meanwhile");
            cx.publish(SlowCallback { took, on });
        }
    }

    /// Publishes the list of online nodes if it is new.
    fn publish_online(&mut self, cx: &mut Context<'_, Self>) {
        let peer_directory = &self.factory.shared.peer_directory;
        let me = Member { incarnation: self.me, name: peer_directory.name(self.me.node) };
        let online = Online::new(me, peer_directory.list());
        if self.online != online {
            self.online = online.clone();
            cx.publish(online);
        }
    }

    /// Sends the messages that callbacks have queued in the `NodeSender`. Used only in the simulator, where there is no
    /// runtime through which the sender could send them itself.
    fn send_waiting(&self, cx: &mut Context<'_, Self>) {
        for Outgoing { to, message } in self.factory.shared.sender.take_waiting() {
            let to_one = |node| (self.factory.private, Target::Node(node));
            let (via, target) = match to {
                Recipient::All(delivery) => (delivery, Target::All),
                Recipient::Id(node) => to_one(node),
                Recipient::Name(name) => match self.factory.shared.peer_directory.named(&name) {
                    Some(node) => to_one(node),
                    None => {
                        log::warn!(target: "nodewright::app", "a callback sends to '{name}', which was never connected");
                        continue;
                    }
                },
            };
            cx.request(via.kind(), target, |out| out.extend_from_slice(&message));
        }
    }
}

impl NetComponent for CallbackHost {
    const NAME: &'static str = NAME;
    type Message = ();
    type Signal = ();

    fn manifest(&self) -> Manifest {
        self.factory.manifest.clone()
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Started(start_info) => self.started(start_info),
            Input::Delivered(delivered) => self.delivered(&delivered, cx),
            Input::Progress(progress) => self.factory.shared.windows.progress(progress),
            Input::Event(event) => {
                self.time_callbacks(cx);
                self.event(event);
            }
            Input::Peer(change) => {
                self.time_callbacks(cx);
                self.peer(change);
            }
            _ => {}
        }
        Ok(())
    }

    fn flush(&mut self, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        if self.began.is_some() {
            self.time_callbacks(cx);
            self.began = None; // waiting for the mailbox does not count as callback time
            self.factory.shared.busy.end();
        }
        self.batch.messages = None;
        self.factory.shared.delivered.store(self.counted.delivered, Ordering::Relaxed);
        self.hosted.callbacks.give_back();
        self.undecodable.drain(..).for_each(|event| cx.publish(event));
        if !self.factory.timed {
            self.send_waiting(cx);
        }
        if std::mem::take(&mut self.peers_changed) {
            self.publish_online(cx);
        }
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        into.row("messages delivered", self.counted.delivered);
        into.row("messages of unknown kind or version", self.counted.unknown);
        into.row("messages that do not decode", self.counted.undecodable);
        into.row("callbacks panicked", self.hosted.panicked);
        into.row("callbacks slow", self.counted.slow);
    }
}

/// Closes the send windows of this incarnation, regardless of how it ended.
impl Drop for CallbackHost {
    fn drop(&mut self) {
        self.factory.shared.windows.close(self.me);
    }
}

/// Data shared by all messages of a batch.
struct BatchInfo {
    id: MessageId,
    delivery: Option<Delivery>,
    origin_name: Arc<str>,
    /// Shared by the messages that callbacks receive. Dropped in each flush, so that an idle node
    /// keeps no bytes of its last batch.
    messages: Option<Arc<MessageBatch>>,
}

/// Counters shown by `inspect`.
#[derive(Default)]
struct CallbackCounts {
    delivered: u64,
    unknown: u64,
    undecodable: u64,
    slow: u64,
}

/// The callbacks, borrowed by this incarnation.
struct BorrowedCallbacks {
    callbacks: BorrowedClosures<Callbacks>,
    panicked: u64,
    /// True in the simulator. A panic is then passed on, because a failed assertion in a callback must fail the test.
    simulated: bool,
}

impl BorrowedCallbacks {
    /// Runs callbacks. A panic is caught, counted and logged.
    fn call<R>(&mut self, what: &str, run: impl FnOnce(&mut Callbacks) -> R) -> Option<R> {
        let callbacks = self.callbacks.get();
        let result = as_callback(|| catch_unwind(AssertUnwindSafe(|| run(callbacks))));
        match result {
            Ok(result) => Some(result),
            Err(panic) if self.simulated => resume_unwind(panic),
            Err(_) => {
                self.panicked += 1;
                log::error!(target: "nodewright::app", "a callback panicked on {what} ({} so far)", self.panicked);
                None
            }
        }
    }
}

type OnMessage = Box<dyn FnMut(Message) + Send>;

/// Fails if the body cannot be decoded.
type OnTyped = Box<dyn FnMut(Message) -> Result<(), String> + Send>;

type OnEvent = Box<dyn FnMut(&AnyEvent) + Send>;

/// All callbacks of a node, grouped by kind, in the order of registration.
#[derive(Default)]
pub(super) struct Callbacks {
    messages: Vec<(MessageType, OnMessage)>,
    typed: Vec<(Delivery, Envelope, BodyType, OnTyped)>,
    events: Vec<(EventType, OnEvent)>,
}

/// The result of passing a typed message to the callbacks.
enum CallbackOutcome {
    /// Its callbacks ran.
    Called,
    /// No callback is registered for this kind.
    Unknown,
    /// The callbacks for this kind take other versions or encodings than the message's.
    OtherVersion(BodyType),
    /// The body cannot be decoded as a callback's type, for the given reason.
    Undecodable(BodyType, String),
}

impl Callbacks {
    pub(super) fn on_message(&mut self, what: MessageType, call: impl FnMut(Message) + Send + 'static) {
        self.messages.push((what, Box::new(call)));
    }

    pub(super) fn on_typed<T: MessageBody + 'static>(
        &mut self,
        delivery: Delivery,
        mut call: impl FnMut(TypedMessage<T>) + Send + 'static,
    ) {
        let decode_and_call = move |message: Message| {
            let value = decode::<T>(message.body())?;
            call(TypedMessage { value, message });
            Ok(())
        };
        let body_type = BodyType::of::<T>();
        self.typed.push((delivery, body_type.envelope(), body_type, Box::new(decode_and_call)));
    }

    pub(super) fn on_event<E: Event>(&mut self, mut call: impl FnMut(&E) + Send + 'static) {
        let typed_call = move |event: &AnyEvent| {
            if let Some(event) = event.get::<E>() {
                call(event);
            }
        };
        self.events.push((EventType::of::<E>(), Box::new(typed_call)));
    }

    /// Returns the manifest of the `app` component, which requires everything that the callbacks use.
    ///
    /// A typed callback requires its delivery. A callback for a message type requires the default delivery, unless
    /// another one with that guarantee was requested. Callbacks for suspicions or online nodes require the detector.
    pub(super) fn manifest(&self, asked: &[Delivery]) -> Manifest {
        let mut needed: Vec<_> = self.typed.iter().map(|(delivery, ..)| *delivery).collect();
        let types: Vec<_> = self.messages.iter().map(|(what, _)| *what).collect();
        let of_detector = types.iter().any(|what| matches!(what, MessageType::FailedNode | MessageType::RestoredNode))
            || self.events.iter().any(|(event_type, _)| *event_type == EventType::of::<Online>());
        for what in types {
            let present = asked.iter().chain(&needed).any(|delivery| what.is_carried_by(*delivery));
            needed.extend(what.default_delivery().filter(|_| !present));
        }
        let mut requires: Vec<_> = needed.into_iter().map(Delivery::capability).collect();
        requires.extend(of_detector.then_some("failure_detector"));
        requires.sort_unstable();
        requires.dedup();
        let mut subscriptions: Vec<_> =
            self.events.iter().map(|(event_type, _)| *event_type).chain([EventType::of::<Suspicion>()]).collect();
        subscriptions.sort_unstable();
        subscriptions.dedup();
        Manifest {
            requires,
            wants: Delivery::ALL.into_iter().chain([Delivery::Total]).map(Delivery::capability).collect(),
            subscribes: subscriptions,
            run_mode: RunMode::Thread,
            restart_policy: RestartPolicy::RestartComponent,
            guarantee: "callbacks run one at a time, in order per origin and channel; a panic in one is caught and counted",
            ..Manifest::new(NAME)
        }
    }

    /// Calls the callbacks for a message of a batch; each receives a message of its own.
    #[inline]
    fn message(&mut self, batch: &Arc<MessageBatch>, index: u32, body: &[u8]) {
        for (_, call) in self.messages.iter_mut().filter(|(what, _)| *what == batch.message_type) {
            call(Message::of_batch(batch, index, body));
        }
    }

    fn typed(&mut self, batch: &Arc<MessageBatch>, index: u32, envelope: Envelope, body: &[u8]) -> CallbackOutcome {
        let (mut outcome, mut via) = (None, batch.delivery);
        // A private message travels by the FIFO best-effort delivery if the sender's node has it, and else by the
        // unordered one. The user does not choose, so callbacks for either delivery may take the message. Those for the
        // delivery that carried it are preferred.
        if batch.message_type == MessageType::PrivateMessage {
            let mut choices = via.into_iter().chain([Delivery::BestEffort, Delivery::BestEffortFifo]);
            let of = |via: Delivery| self.typed.iter().filter(move |it| it.0 == via);
            let exact = choices.clone().find(|via| of(*via).any(|it| it.1 == envelope));
            via = exact.or_else(|| choices.find(|via| of(*via).any(|it| it.2.sibling(envelope).is_some()))).or(via);
        }
        for (delivery, known, body_type, call) in &mut self.typed {
            if via == Some(*delivery) && *known == envelope {
                match call(Message::of_batch(batch, index, body)) {
                    Ok(()) => outcome = outcome.or(Some(CallbackOutcome::Called)),
                    Err(why) => outcome = Some(CallbackOutcome::Undecodable(*body_type, why)),
                }
            }
        }
        outcome.unwrap_or_else(|| {
            let mut of_delivery = self.typed.iter().filter(|(delivery, ..)| via == Some(*delivery));
            let sibling = of_delivery.find_map(|(_, _, body_type, _)| body_type.sibling(envelope));
            sibling.map_or(CallbackOutcome::Unknown, CallbackOutcome::OtherVersion)
        })
    }

    fn event(&mut self, event: &AnyEvent) {
        for (_, call) in self.events.iter_mut().filter(|(event_type, _)| *event_type == event.event_type()) {
            call(event);
        }
    }
}

/// A slot for the closures. Clones share the same slot.
pub(super) struct ClosureSlot<T> {
    shared: Arc<SlotState<T>>,
}

impl<T> Clone for ClosureSlot<T> {
    fn clone(&self) -> Self {
        ClosureSlot { shared: self.shared.clone() }
    }
}

impl<T> ClosureSlot<T> {
    pub(super) fn new(closures: T) -> Self {
        let place = Mutex::new(Some(Box::new(closures)));
        ClosureSlot { shared: Arc::new(SlotState { place, returned: Condvar::new() }) }
    }
}

impl<T: Default> ClosureSlot<T> {
    /// Drops the closures, and all that they have captured. Blocks while an incarnation uses them.
    pub(super) fn clear(&self) {
        let mut borrowed = BorrowedClosures::of(self);
        let closures = std::mem::take(borrowed.get());
        drop(borrowed); // before the user's destructors run
        drop(closures);
    }
}

struct SlotState<T> {
    /// Empty while the closures are borrowed. The threads of two incarnations may compete for this lock, which is
    /// taken twice for each run of inputs.
    place: Mutex<Option<Box<T>>>,
    returned: Condvar,
}

/// One incarnation's access to the slot. Returns the closures to the slot when dropped.
struct BorrowedClosures<T> {
    slot: ClosureSlot<T>,
    closures: Option<Box<T>>,
}

impl<T> BorrowedClosures<T> {
    fn of(slot: &ClosureSlot<T>) -> Self {
        BorrowedClosures { slot: slot.clone(), closures: None }
    }

    /// Borrows the closures. Blocks while another incarnation uses them.
    #[inline]
    fn get(&mut self) -> &mut T {
        let shared = &self.slot.shared;
        self.closures.get_or_insert_with(|| Self::wait_for(shared))
    }

    #[cold]
    fn wait_for(shared: &SlotState<T>) -> Box<T> {
        let mut place = shared.place.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            match place.take() {
                Some(closures) => break closures,
                None => place = shared.returned.wait(place).unwrap_or_else(PoisonError::into_inner),
            }
        }
    }

    /// Returns borrowed closures to the slot.
    fn give_back(&mut self) {
        if let Some(closures) = self.closures.take() {
            *self.slot.shared.place.lock().unwrap_or_else(PoisonError::into_inner) = Some(closures);
            self.slot.shared.returned.notify_one();
        }
    }
}

impl<T> Drop for BorrowedClosures<T> {
    fn drop(&mut self) {
        self.give_back();
    }
}

/// Start time of the running callbacks. The `app` component writes the time and the watchdog reads it, because
/// a stuck component cannot report anything itself.
pub(super) struct CallbackTimer {
    origin: Instant,
    /// Nanoseconds after `origin`, 0 while idle.
    since: AtomicU64,
}

impl Default for CallbackTimer {
    fn default() -> Self {
        CallbackTimer { origin: Instant::now(), since: AtomicU64::new(0) }
    }
}

impl CallbackTimer {
    fn begin(&self, now: Instant) {
        let nanos = now.saturating_duration_since(self.origin).as_nanos();
        self.since.store(u64::try_from(nanos).unwrap_or(u64::MAX).max(1), Ordering::Relaxed);
    }

    fn end(&self) {
        self.since.store(0, Ordering::Relaxed);
    }

    /// Returns the start time of the current batch, which identifies the batch, and the time elapsed since then.
    fn running_for(&self) -> Option<(u64, Duration)> {
        let since = self.since.load(Ordering::Relaxed);
        (since > 0).then(|| (since, self.origin.elapsed().saturating_sub(Duration::from_nanos(since))))
    }
}

/// Interval between two checks for a stuck callback.
const WATCHDOG_INTERVAL: Duration = Duration::from_secs(1);

/// Starts the thread that warns about stuck callbacks, and cleans up when the node stops: it wakes all callers that
/// wait for a receipt or for space in a send window, and drops the user's closures.
pub(super) fn start_watchdog(node: &Handle, shared: &Arc<NodeState>, name: &str) -> Result<(), String> {
    let watch = {
        let (incarnations, shared, name) = (node.incarnations(), shared.clone(), name.to_owned());
        move || {
            let mut reported = 0;
            while !matches!(incarnations.recv_timeout(WATCHDOG_INTERVAL), Err(flume::RecvTimeoutError::Disconnected)) {
                warn_if_stuck(&shared, &name, &mut reported);
            }
            shared.windows.end();
            shared.leader.show(None, None);
            shared.sender.stopped();
            (shared.drop_closures)();
        }
    };
    let spawned = std::thread::Builder::new().name(format!("nw-{name}-watch")).spawn(watch);
    spawned.map(drop).map_err(|error| {
        node.stop();
        shared.sender.stopped();
        (shared.drop_closures)();
        format!("no thread could be started: {error}")
    })
}

/// Logs a warning if callbacks are running for too long, once per batch.
fn warn_if_stuck(shared: &NodeState, name: &str, reported: &mut u64) {
    let stuck = shared.busy.running_for().filter(|(_, time)| *time >= shared.slow_after);
    if let Some((mark, time)) = stuck.filter(|(mark, _)| mark != reported) {
        *reported = mark;
        log::warn!(
            target: "nodewright::app",
            "{name}: a callback has been running for {time:.1?}; other callbacks wait, heartbeats do not"
        );
    }
}
