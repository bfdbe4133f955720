//! The component: tells peers what this node subscribes to, and sends each message to the peers that want it.
//!
//! ```text
//! subscriber                 publisher
//!   Subscribe(topics)  -->                     the first one, the *greeting*, lists all its topics
//!                      <--   Confirm(ages)     when it last published there, unaware of the subscriber
//!                      <--   Published ..      or Skipped, for messages that found the link full
//! ```

use super::subscribers::Subscribers;
use super::subscription::{MissedReason, Writer};
use nodewright::component::{
    Answers, Call, Context, Input, Inspection, Lane, Manifest, NetComponent, PeerChange, PeerRole, Reply,
    RestartPolicy, RunMode, Time, To,
};
use nodewright::error::Fault;
use nodewright::event::{Event, EventType};
use nodewright::id::{Incarnation, NodeId};
use nodewright::overview::Gauges;
use nodewright::{Bytes, CallError, Suspicion};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Maximum number of subscriptions of a node, and of topics for which it remembers when it last published.
const TOPICS_MAX: usize = 16_384;
/// After the start, calls wait at most this long for the greetings of the other nodes.
const GREETING_TIME: Duration = Duration::from_secs(2);
const TICK: Duration = Duration::from_millis(250);
/// Maximum number of unacknowledged bytes for one peer. One topic gets at most half of them.
const UNACKNOWLEDGED_MAX: u64 = 32 << 20;

#[derive(Serialize, Deserialize)]
pub enum Message {
    Subscribe(Vec<String>),
    /// Answers `Subscribe`. For each topic, the microseconds since the sender last published to it, if it ever has.
    /// From that age, the subscriber works out whether it has missed a message.
    Confirm(Vec<(String, Option<u64>)>),
    Unsubscribe(Vec<String>),
    /// The body is the encoded message.
    Published(String),
    Skipped(Vec<(String, u64)>),
    /// The node stops, and has sent everything.
    Goodbye,
}

/// The state that outlives a restart of the node, shared with its callbacks. The lock is never contended; it is needed
/// only for that sharing.
#[derive(Default)]
pub(super) struct Shared {
    subscribers: Mutex<Subscribers>,
    /// A [`CallbacksDue`] was published, and the callbacks have not begun to read yet.
    is_event_pending: AtomicBool,
}

impl Shared {
    pub(super) fn subscribers(&self) -> MutexGuard<'_, Subscribers> {
        self.subscribers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Call this before the callbacks read their queues. An entry that arrives later then causes another event, and is
    /// not left waiting.
    pub(super) fn clear_pending_event(&self) {
        self.is_event_pending.store(false, Ordering::SeqCst);
    }
}

/// An event: the queues of callbacks have entries.
#[derive(Debug)]
pub(super) struct CallbacksDue;

impl Event for CallbacksDue {
    const NAME: &'static str = "topic_callbacks_due";
}

pub(super) struct Publish(pub(super) String, pub(super) Bytes);
pub(super) struct Subscribe(pub(super) String, pub(super) Writer);

#[derive(Default)]
struct Peer {
    has_greeted: bool,
    has_said_goodbye: bool,
    wants: BTreeSet<String>,
    /// The topics whose subscription the peer has not confirmed yet, each with the number of unanswered `Subscribe`
    /// messages.
    unconfirmed: BTreeMap<String, u32>,
    window: Window,
    skipped: BTreeMap<String, u64>,
}

pub(super) struct TopicHost {
    shared: Arc<Shared>,
    peers: BTreeMap<Incarnation, Peer>,
    met_voters: BTreeSet<NodeId>,
    /// The number of peers whose greetings (their first `Subscribe`) calls wait for after the start. `None` once that
    /// wait is over.
    awaited: Option<usize>,
    started: Time,
    subscribing: Vec<(String, Reply<Subscribe>)>,
    published_at: BTreeMap<String, Time>,
    /// `published_at` is cleared when it is full. This is the latest time that it held then. It serves as an upper
    /// bound for each topic that is no longer in the map.
    forgotten_at: Option<Time>,
    published: u64,
    sent: u64,
    shown: Option<Gauges>,
}

type Cx<'a, 'b> = &'a mut Context<'b, TopicHost>;

impl Peer {
    fn send(&mut self, to: Incarnation, message: &Message, body: &[u8], cx: Cx<'_, '_>) {
        let topic = if let Message::Published(topic) = message { topic.as_str() } else { "" };
        self.window.sent(topic, cx.send_with(To::Incarnation(to), Lane::Data, message, body));
    }

    fn subscribe(&mut self, to: Incarnation, topics: Vec<String>, cx: Cx<'_, '_>) {
        topics.iter().for_each(|topic| *self.unconfirmed.entry(topic.clone()).or_default() += 1);
        self.send(to, &Message::Subscribe(topics), &[], cx);
    }

    /// Reports the skipped messages of each topic that may send again, so that the gap arrives before its next message.
    /// With `reports_all`, reports those of all topics.
    fn report_skipped(&mut self, to: Incarnation, reports_all: bool, cx: Cx<'_, '_>) {
        let skipped =
            Vec::from_iter(self.skipped.extract_if(.., |topic, _| reports_all || self.window.has_room(topic)));
        if !skipped.is_empty() {
            self.send(to, &Message::Skipped(skipped), &[], cx);
        }
    }
}

impl TopicHost {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        let (peers, started, subscribing, published_at, forgotten_at, published, sent, shown) = Default::default();
        TopicHost {
            shared,
            peers,
            met_voters: BTreeSet::new(),
            awaited: Some(1),
            started,
            subscribing,
            published_at,
            forgotten_at,
            published,
            sent,
            shown,
        }
    }

    fn receive(&mut self, from: Incarnation, message: Message, body: &Bytes, cx: Cx<'_, '_>) {
        let (Some(peer), now) = (self.peers.get_mut(&from), cx.now()) else { return };
        let mut subscribers = self.shared.subscribers();
        peer.has_said_goodbye = matches!(message, Message::Goodbye);
        match message {
            Message::Subscribe(topics) => {
                peer.has_greeted = true;
                // If this is the first greeting of a voter, and it comes after the wait at the start, an earlier
                // incarnation of that voter may have published while the two nodes were not connected. So report a
                // possible gap.
                let is_voter = cx.members().current(from).is_some_and(|it| it.role == PeerRole::Voter);
                if is_voter && self.met_voters.insert(from.node) && now.since(self.started) > GREETING_TIME {
                    subscribers.miss_all(&MissedReason::Unknown);
                }
                peer.wants.extend(topics.iter().take(2 * TOPICS_MAX - peer.wants.len()).cloned());
                let age = |topic: &String| self.published_at.get(topic).copied().or(self.forgotten_at);
                let ages =
                    topics.into_iter().map(|topic| (age(&topic).map(|at| now.since(at).as_micros() as u64), topic));
                peer.send(from, &Message::Confirm(ages.map(|(age, topic)| (topic, age)).collect()), &[], cx);
            }
            Message::Confirm(ages) => {
                for (topic, age) in ages {
                    if let Some(open) = peer.unconfirmed.remove(&topic).filter(|open| *open > 1) {
                        peer.unconfirmed.insert(topic.clone(), open - 1);
                    }
                    if let Some(until) = age.and_then(|age| now.0.checked_sub(age.saturating_mul(1000))) {
                        subscribers.miss(&topic, None, &MissedReason::Unknown, Time(until));
                    }
                }
            }
            Message::Unsubscribe(topics) => topics.iter().for_each(|topic| {
                peer.wants.remove(topic);
                peer.skipped.remove(topic);
            }),
            // A copy, because a slice would keep the whole block of the link in memory.
            Message::Published(topic) => subscribers.deliver(&topic, &Bytes::copy_from_slice(body)),
            Message::Skipped(counts) => {
                counts
                    .iter()
                    .for_each(|(topic, count)| subscribers.miss(topic, Some(*count), &MissedReason::SlowLink, now));
            }
            Message::Goodbye => {}
        }
    }

    /// Reports a gap to all subscribers, because a failed node may have published to any topic.
    fn report_failure(&mut self, peer: Incarnation) {
        // Report again even if this peer was suspected before: it may have published since, and there may be new
        // subscribers.
        if self.peers.get(&peer).is_some_and(|it| it.has_greeted && !it.has_said_goodbye) {
            self.shared.subscribers().miss_all(&MissedReason::NodeFailed);
        }
    }

    fn tick(&mut self, cx: Cx<'_, '_>) {
        cx.set_timer((), TICK);
        let mut subscribers = self.shared.subscribers();
        let ended = subscribers.sweep();
        for (to, peer) in self.peers.iter_mut().filter(|_| !ended.is_empty()) {
            peer.send(*to, &Message::Unsubscribe(ended.clone()), &[], cx);
        }
        let gauges = Gauges::new("topics", "all")
            .with("subscriptions", subscribers.len() as u64)
            .with("published_total", self.published)
            .with("sent_total", self.sent)
            .with("missed_total", subscribers.missed());
        if self.shown.replace(gauges.clone()).as_ref() != Some(&gauges) {
            cx.publish(gauges);
        }
    }
}

impl Call for Publish {
    type To = TopicHost;
    type Reply = ();
    type Error = CallError;
}

impl Answers<Publish> for TopicHost {
    fn answer(&mut self, Publish(topic, body): Publish, reply: Reply<Publish>, cx: Cx<'_, '_>) {
        if self.published_at.len() >= TOPICS_MAX {
            self.forgotten_at = std::mem::take(&mut self.published_at).into_values().max();
        }
        self.published_at.insert(topic.clone(), cx.now());
        self.published += 1;
        self.shared.subscribers().deliver(&topic, &body);
        let message = Message::Published(topic.clone());
        for (to, peer) in self.peers.iter_mut().filter(|(_, peer)| peer.wants.contains(&topic)) {
            if !peer.window.has_room(&topic) {
                *peer.skipped.entry(topic.clone()).or_default() += 1;
            } else {
                peer.send(*to, &message, &body, cx);
                self.sent += 1;
            }
        }
        reply.send(Ok(()), cx);
    }
}

impl Call for Subscribe {
    type To = TopicHost;
    type Reply = ();
    type Error = CallError;
}

impl Answers<Subscribe> for TopicHost {
    fn answer(&mut self, Subscribe(topic, queue): Subscribe, reply: Reply<Subscribe>, cx: Cx<'_, '_>) {
        let mut subscribers = self.shared.subscribers();
        if subscribers.len() >= TOPICS_MAX {
            return reply
                .send(Err(CallError::Refused(format!("this node has {TOPICS_MAX} subscriptions: drop some"))), cx);
        }
        if subscribers.add(&topic, queue, false) {
            self.peers.iter_mut().for_each(|(to, peer)| peer.subscribe(*to, vec![topic.clone()], cx));
        }
        self.subscribing.push((topic, reply));
    }
}

impl NetComponent for TopicHost {
    const NAME: &'static str = "topics";
    const HAS_PINNED_MESSAGES: bool = true;
    type Message = Message;
    type Signal = ();

    fn manifest(&self) -> Manifest {
        Manifest {
            requires: vec!["failure_detector"],
            subscribes: vec![EventType::of::<Suspicion>()],
            run_mode: RunMode::Inline,
            // Peers send their subscriptions only once to each incarnation, so a restarted component would never learn
            // them again. Restart the whole node instead.
            restart_policy: RestartPolicy::RestartNode,
            wants_credit: true,
            guarantee: "a subscriber gets the messages of each publisher in order and at most once, and is told of gaps",
            memory_ceiling: Some(|peers| peers as u64 * UNACKNOWLEDGED_MAX),
            ..Manifest::new(Self::NAME)
        }
    }

    fn is_ready(&self) -> bool {
        self.awaited.is_none()
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Started(start) => {
                // A node that joins does not know how many others there are.
                self.awaited = Some(if start.voter { start.voters.saturating_sub(1) } else { usize::MAX });
                self.started = cx.now();
                self.shared.clear_pending_event();
                self.shared.subscribers().start(cx.now());
                self.tick(cx);
            }
            Input::Signal(()) => self.tick(cx),
            Input::Message { from, head, body } => self.receive(from, head, &body, cx),
            Input::Peer(PeerChange::Known { incarnation, role, .. }) if *role != PeerRole::Client => {
                let topics = self.shared.subscribers().topics();
                self.peers.entry(*incarnation).or_default().subscribe(*incarnation, topics, cx);
            }
            Input::Peer(PeerChange::Ended { incarnation, .. }) => {
                self.report_failure(*incarnation);
                self.peers.remove(incarnation);
            }
            Input::Event(event) => event
                .get::<Suspicion>()
                .filter(|it| it.suspected)
                .into_iter()
                .for_each(|it| self.report_failure(it.incarnation)),
            Input::Credit { incarnation, bytes } => {
                if let Some(peer) = self.peers.get_mut(&incarnation) {
                    peer.window.acknowledged(bytes);
                    peer.report_skipped(incarnation, false, cx);
                }
            }
            Input::Stop => {
                for (to, peer) in &mut self.peers {
                    peer.report_skipped(*to, true, cx);
                    peer.send(*to, &Message::Goodbye, &[], cx);
                }
                self.shared.subscribers().stop();
            }
            _ => {}
        }
        Ok(())
    }

    fn flush(&mut self, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        let (now, members, peers) = (cx.now(), cx.members(), &self.peers);
        let have_greeted = |count: usize| peers.len() >= count && peers.values().all(|peer| peer.has_greeted);
        self.awaited.take_if(|count| have_greeted(*count) || now.since(self.started) >= GREETING_TIME);
        // A subscription does not wait for a peer that is silent. When that peer confirms later, it says whether it has
        // published meanwhile.
        let is_awaited = |topic: &String| {
            let answers = |to| members.current(to).is_some_and(|it| it.connected && !it.suspected);
            peers.iter().any(|(to, peer)| peer.has_greeted && peer.unconfirmed.contains_key(topic) && answers(*to))
        };
        let mut subscribers = self.shared.subscribers();
        for (topic, reply) in
            self.subscribing.extract_if(.., |(topic, reply)| reply.deadline() <= now || !is_awaited(topic))
        {
            subscribers.confirm(&topic, now);
            reply.send(Ok(()), cx);
        }
        if subscribers.take_has_new_entries() && !self.shared.is_event_pending.swap(true, Ordering::SeqCst) {
            cx.publish(CallbacksDue);
        }
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        into.row("subscriptions", self.shared.subscribers().len());
        into.row("published", self.published);
        into.row("sent to peers", self.sent);
    }
}

/// Flow control for one peer: its unacknowledged bytes, by topic.
#[derive(Default)]
struct Window {
    /// The unacknowledged messages as topic and bytes, in the order of sending, which is also the order of the
    /// acknowledgements. Consecutive messages of one topic share an entry.
    sent: VecDeque<(Arc<str>, u64)>,
    by_topic: BTreeMap<Arc<str>, u64>,
    bytes: u64,
}

impl Window {
    /// Returns whether a topic may send: only while its unacknowledged bytes are fewer than the free bytes of the
    /// window. So a busy topic leaves space for the quiet ones.
    fn has_room(&self, topic: &str) -> bool {
        self.by_topic.get(topic).unwrap_or(&0) + self.bytes < UNACKNOWLEDGED_MAX
    }

    /// Records sent bytes. `topic` is empty for control messages, such as `Subscribe`.
    fn sent(&mut self, topic: &str, bytes: u64) {
        let topic: Arc<str> = self.by_topic.get_key_value(topic).map_or_else(|| topic.into(), |(it, _)| it.clone());
        self.bytes += bytes;
        *self.by_topic.entry(topic.clone()).or_default() += bytes;
        match self.sent.back_mut() {
            Some((last, sum)) if *last == topic => *sum += bytes,
            _ => self.sent.push_back((topic, bytes)),
        }
    }

    fn acknowledged(&mut self, mut bytes: u64) {
        while bytes > 0
            && let Some((topic, open)) = self.sent.front_mut()
        {
            let part: u64 = bytes.min(*open);
            (bytes, *open, self.bytes) = (bytes - part, *open - part, self.bytes - part);
            match self.by_topic.get_mut(&**topic) {
                Some(sum) if *sum > part => *sum -= part,
                _ => _ = self.by_topic.remove(&**topic),
            }
            self.sent.pop_front_if(|(_, open)| *open == 0);
        }
    }
}
