//! The node's event bus. Stores retained events and connected peers for components that start late, and the
//! users' subscriptions.

use super::counters::{AtomicCounters, count};
use crate::base::event::{AnyEvent, EventType};
use crate::base::id::Incarnation;
use crate::component::{ErasedInput, Members, PeerChange};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Maximum number of events queued for a user's subscription. On overflow the oldest event is dropped and counted,
/// because retained events describe a state and the newest one is valid.
const SUBSCRIBER_EVENTS_MAX: usize = 1024;

struct Subscriber {
    wanted: EventType,
    events: flume::Sender<AnyEvent>,
    /// The same channel's other end, to take the oldest event out.
    oldest: flume::Receiver<AnyEvent>,
}

#[derive(Default)]
struct BusState {
    incarnation: Option<Incarnation>,
    retained: BTreeMap<(EventType, u64), AnyEvent>,
    members: Members,
    subscribers: Vec<Subscriber>,
}

/// The event bus. One lock protects both the retained state and the subscribers. Otherwise a late subscriber could
/// miss an event, or receive events out of order. Items are only queued under the lock; no component runs.
/// The size is bounded by the number of retained keys (peers) and subscribers.
#[derive(Default)]
pub(super) struct EventBus {
    state: Mutex<BusState>,
}

impl EventBus {
    fn state(&self) -> MutexGuard<'_, BusState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Switches to a new incarnation and discards the events and peers of the previous one.
    pub(super) fn begin(&self, incarnation: Incarnation) {
        let mut state = self.state();
        state.incarnation = Some(incarnation);
        state.retained.clear();
        state.members = Members::default();
    }

    /// Publishes an event of `incarnation`. `queue` passes it to the components.
    pub(super) fn publish(
        &self,
        incarnation: Incarnation,
        event: AnyEvent,
        counts: &AtomicCounters,
        queue: impl FnOnce(AnyEvent),
    ) {
        let mut state = self.state();
        if state.incarnation != Some(incarnation) {
            return;
        }
        if let Some(key) = event.retained() {
            state.retained.insert((event.event_type(), key), event.clone());
        }
        state.subscribers.retain(Subscriber::is_heard);
        for subscriber in &state.subscribers {
            if subscriber.wanted == event.event_type() {
                subscriber.tell(event.clone(), counts);
            }
        }
        queue(event);
    }

    /// Records a peer change. `queue` passes it to the components.
    pub(super) fn peer(&self, incarnation: Incarnation, change: PeerChange, queue: impl FnOnce(PeerChange)) {
        let mut state = self.state();
        if state.incarnation != Some(incarnation) || state.members.is_redundant(&change) {
            return;
        }
        state.members.apply(&change);
        queue(change);
    }

    /// Returns whether `incarnation` is known and has not ended. That also holds while its link is reconnecting.
    pub(super) fn is_linked(&self, incarnation: Incarnation) -> bool {
        self.state().members.current(incarnation).is_some()
    }

    /// Returns the peers and retained events that a restarted component must receive first. Its mailbox may
    /// contain duplicates of these inputs.
    pub(super) fn replay(&self, subscriptions: &[EventType]) -> Vec<ErasedInput> {
        let state = self.state();
        let peers = state.members.replay().map(ErasedInput::Peer);
        let events = state.retained.iter().filter(|((wanted, _), _)| subscriptions.contains(wanted));
        peers.chain(events.map(|(_, event)| ErasedInput::Event(event.clone()))).collect()
    }

    pub(super) fn subscribe(&self, wanted: EventType, counts: &AtomicCounters) -> flume::Receiver<AnyEvent> {
        let (events, heard) = flume::bounded(SUBSCRIBER_EVENTS_MAX);
        let subscriber = Subscriber { wanted, events, oldest: heard.clone() };
        let mut state = self.state();
        for ((event_type, _), event) in &state.retained {
            if *event_type == wanted {
                subscriber.tell(event.clone(), counts);
            }
        }
        state.subscribers.push(subscriber);
        heard
    }

    /// Closes the subscribers' channels when the node has stopped.
    pub(super) fn close(&self) {
        *self.state() = BusState::default();
    }
}

impl Subscriber {
    /// Whether the user still holds the receiver.
    fn is_heard(&self) -> bool {
        self.oldest.receiver_count() > 1
    }

    fn tell(&self, mut event: AnyEvent, counts: &AtomicCounters) {
        while let Err(flume::TrySendError::Full(back)) = self.events.try_send(event) {
            event = back;
            if self.oldest.try_recv().is_ok() {
                count(&counts.events_missed);
            }
        }
    }
}
