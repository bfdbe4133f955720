//! The subscribers on this node. They outlive a restart of the node within its process.

use super::subscription::{MissedReason, Writer};
use nodewright::Bytes;
use nodewright::component::Time;
use std::collections::BTreeMap;

struct Subscriber {
    queue: Writer,
    /// The time from which the subscriber must get each message or a `Missed`. `None` until the subscription is
    /// confirmed, or for a callback until the node has started.
    since: Option<Time>,
    is_callback: bool,
}

#[derive(Default)]
pub(super) struct Subscribers {
    topics: BTreeMap<String, Vec<Subscriber>>,
    count: usize,
    has_started: bool,
    /// A callback has got an entry since the last [`Subscribers::take_has_new_entries`].
    has_new_entries: bool,
    missed: u64,
}

impl Subscribers {
    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// Returns the number of missed messages. A gap of unknown size counts as one.
    pub(super) fn missed(&self) -> u64 {
        self.missed
    }

    pub(super) fn topics(&self) -> Vec<String> {
        self.topics.keys().cloned().collect()
    }

    /// Adds a subscriber. Returns whether it is the topic's first one.
    pub(super) fn add(&mut self, topic: &str, queue: Writer, is_callback: bool) -> bool {
        let subscribers = self.topics.entry(topic.into()).or_default();
        subscribers.push(Subscriber { queue, since: None, is_callback });
        self.count += 1;
        subscribers.len() == 1
    }

    /// Begins an incarnation of the node.
    pub(super) fn start(&mut self, now: Time) {
        if std::mem::replace(&mut self.has_started, true) {
            self.miss_all(&MissedReason::Restarted);
        }
        for subscriber in self.topics.values_mut().flatten() {
            subscriber.since = Some(now);
            self.has_new_entries |= subscriber.is_callback && subscriber.queue.has_entries();
        }
    }

    /// Confirms the pending subscriptions to the topic: from `now` on, they must get each message or a `Missed`.
    pub(super) fn confirm(&mut self, topic: &str, now: Time) {
        self.topics.get_mut(topic).into_iter().flatten().for_each(|it| _ = it.since.get_or_insert(now));
    }

    pub(super) fn deliver(&mut self, topic: &str, message: &Bytes) {
        for subscriber in self.topics.get_mut(topic).into_iter().flatten() {
            self.missed += u64::from(!subscriber.queue.push(message));
            self.has_new_entries |= subscriber.is_callback;
        }
    }

    /// Reports a gap that has ended by `until` to each subscriber that already expected messages then.
    pub(super) fn miss(&mut self, topic: &str, count: Option<u64>, reason: &MissedReason, until: Time) {
        let subscribers = self.topics.get_mut(topic).into_iter().flatten();
        for subscriber in subscribers.filter(|it| it.since.is_some_and(|since| since <= until)) {
            subscriber.queue.miss(count, reason.clone());
            self.has_new_entries |= subscriber.is_callback;
            self.missed += count.unwrap_or(1);
        }
    }

    pub(super) fn miss_all(&mut self, reason: &MissedReason) {
        self.topics().iter().for_each(|topic| self.miss(topic, None, reason, Time(u64::MAX)));
    }

    pub(super) fn take_has_new_entries(&mut self) -> bool {
        std::mem::take(&mut self.has_new_entries)
    }

    /// Removes the dropped subscriptions, and returns the topics that have none left.
    pub(super) fn sweep(&mut self) -> Vec<String> {
        self.topics.values_mut().for_each(|subscribers| subscribers.retain(|it| !it.queue.is_abandoned()));
        self.count = self.topics.values().map(Vec::len).sum();
        self.topics.extract_if(.., |_, subscribers| subscribers.is_empty()).map(|(topic, _)| topic).collect()
    }

    /// Ends all subscriptions but the callbacks, which a simulated node needs for its next start.
    pub(super) fn stop(&mut self) {
        self.topics.values_mut().for_each(|subscribers| subscribers.retain(|it| it.is_callback));
        self.sweep();
    }
}
