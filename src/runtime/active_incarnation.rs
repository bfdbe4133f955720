//! One incarnation of a node: the mailboxes of its components, and the routing between them.

use super::cell::ComponentCell;
use super::counters::{AtomicCounters, count};
use super::mailbox::Mailbox;
use super::network::LinkAccess;
use super::node::NodeShared;
use super::streams::StreamTable;
use crate::base::error::CallError;
use crate::base::event::{AnyEvent, EventType};
use crate::base::id::{Incarnation, Kind};
use crate::base::time::Time;
use crate::base::trace::TraceEvent;
use crate::component::{
    ComponentName, DiskOp, Erased, ErasedInput, Manifest, PeerChange, ReplyTo, StartInfo, Token, effect::ErasedJob,
};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::time::Duration;

/// State shared by all threads of one incarnation.
pub(super) struct ActiveIncarnation {
    pub(super) me: Incarnation,
    pub(super) start_info: StartInfo,
    this: Weak<ActiveIncarnation>,
    pub(super) node: Arc<NodeShared>,
    /// In start order, as the stack's factories.
    pub(super) mailboxes: Vec<Mailbox>,
    kinds: Vec<(Kind, usize)>,
    /// For each component: whether it has delivered a batch.
    is_delivery: Vec<AtomicBool>,
    subscribers: Vec<(EventType, usize)>,
    network: OnceLock<Box<dyn LinkAccess>>,
    pub(super) streams: StreamTable,
    over: AtomicBool,
    /// Closed when the incarnation ends, which wakes the threads that sleep in `rest`. Locked only to close it.
    rest: Mutex<Option<flume::Sender<()>>>,
    rested: flume::Receiver<()>,
}

/// The network of an incarnation without links.
static ALONE: super::network::NoNetwork = super::network::NoNetwork;

impl ActiveIncarnation {
    pub(super) fn new(node: Arc<NodeShared>, start_info: StartInfo) -> Arc<Self> {
        let me = start_info.me;
        let factories = &node.stack.factories;
        let mailboxes = factories.iter().enumerate().map(|(index, factory)| {
            let manifest = factory.manifest();
            let component = factory.make(node.seed(me, index, 0));
            Mailbox::new(manifest, ComponentCell::new(manifest.name, manifest.restart_policy, component, index))
        });
        let mailboxes = mailboxes.collect();
        let kinds = factories.iter().enumerate().map(|(index, factory)| (factory.manifest().kind(), index)).collect();
        let subscriptions = |(index, manifest): (usize, &Manifest)| {
            manifest.events().iter().map(|wanted| (*wanted, index)).collect::<Vec<_>>()
        };
        let subscribers =
            factories.iter().map(|factory| factory.manifest()).enumerate().flat_map(subscriptions).collect();
        let (rest, rested) = flume::bounded(0);
        Arc::new_cyclic(|this| ActiveIncarnation {
            me,
            start_info,
            this: this.clone(),
            mailboxes,
            kinds,
            is_delivery: node.stack.factories.iter().map(|_| AtomicBool::new(false)).collect(),
            subscribers,
            network: OnceLock::new(),
            streams: StreamTable::new(node.stack.factories.len()),
            over: AtomicBool::new(false),
            rest: Mutex::new(Some(rest)),
            rested,
            node,
        })
    }

    /// Returns a reference that does not keep an ended incarnation in memory.
    pub(super) fn weak(&self) -> Weak<ActiveIncarnation> {
        self.this.clone()
    }

    pub(super) fn now(&self) -> Time {
        self.node.clock.now()
    }

    /// Adds an event to the trace, if recording is enabled.
    pub(super) fn record(&self, what: TraceEvent) {
        if let Some(recorder) = &self.node.recorder {
            recorder.record(self.now(), self.me, what);
        }
    }

    pub(super) fn counts(&self) -> &AtomicCounters {
        &self.node.counts
    }

    pub(super) fn network(&self) -> &dyn LinkAccess {
        self.network.get().map_or(&ALONE, |network| &**network)
    }

    /// Installs the links. They are used until the incarnation ends.
    pub(super) fn linked(&self, network: Box<dyn LinkAccess>) {
        // Only the supervisor calls this, and only once.
        let _ = self.network.set(network);
    }

    pub(super) fn index(&self, kind: Kind) -> Option<usize> {
        self.kinds.iter().find(|(known, _)| *known == kind).map(|(_, index)| *index)
    }

    pub(super) fn manifest(&self, index: usize) -> &Manifest {
        self.node.stack.factories[index].manifest()
    }

    pub(super) fn send_and_run(&self, to: usize, items: &mut dyn Iterator<Item = ErasedInput>) {
        self.mailboxes[to].send_and_run(self, items);
    }

    pub(super) fn hand(&self, to: usize, item: ErasedInput) {
        self.send_and_run(to, &mut std::iter::once(item));
    }

    pub(super) fn unaddressed(&self, to: Kind) {
        count(&self.counts().unaddressed);
        log::debug!(target: "nodewright::runtime", "no component has kind {to:?}");
    }

    pub(super) fn answer(&self, to: ReplyTo, answer: Result<Erased, CallError>) {
        if to.component == ReplyTo::USER {
            if !self.node.calls.answer(to.token, answer) {
                count(&self.counts().late_answers);
            }
            return;
        }
        match self.index(to.component) {
            Some(caller) => self.hand(caller, ErasedInput::Reply { token: to.token, value: answer }),
            None => self.unaddressed(to.component),
        }
    }

    pub(super) fn consumed(&self, via: Kind, channel: Kind, bytes: u64) {
        if let Some(via) = self.index(via) {
            self.mailboxes[via].queue(ErasedInput::Consumed { channel, bytes });
        }
    }

    pub(super) fn mark_as_delivery(&self, component: usize) {
        // Without a write, the flag stays in the caches of all cores.
        if !self.is_delivery[component].load(Ordering::Relaxed) {
            self.is_delivery[component].store(true, Ordering::Relaxed);
        }
    }

    /// Tells all deliveries that `channel` is consuming batches, even if none of theirs.
    pub(super) fn report_consuming(&self, channel: Kind) {
        for (mailbox, _) in self.mailboxes.iter().zip(&self.is_delivery).filter(|(_, is)| is.load(Ordering::Relaxed)) {
            mailbox.queue(ErasedInput::Consumed { channel, bytes: 0 });
        }
    }

    pub(super) fn publish(&self, event: AnyEvent) {
        if self.node.letters.add_lost(&self.node.options.name, &event, || self.now()) {
            count(&self.counts().dead_letters);
        }
        if let Some(recorder) = &self.node.recorder {
            recorder.published(self.now(), self.me, &event);
        }
        self.node.event_bus.publish(self.me, event, self.counts(), |event| self.tell_components(&event));
    }

    /// Passes an event to the components that subscribe to it.
    fn tell_components(&self, event: &AnyEvent) {
        for (_, hearer) in self.subscribers.iter().filter(|(wanted, _)| *wanted == event.event_type()) {
            self.mailboxes[*hearer].queue(ErasedInput::Event(event.clone()));
        }
    }

    pub(super) fn peer(&self, change: PeerChange) {
        if let Some(recorder) = &self.node.recorder {
            recorder.peer(self.now(), self.me, &change);
        }
        let ended = if let PeerChange::Ended { incarnation, .. } = &change { Some(*incarnation) } else { None };
        self.node.event_bus.peer(self.me, change, |change| {
            for mailbox in &self.mailboxes {
                mailbox.queue(ErasedInput::Peer(change.clone()));
            }
        });
        if let Some(incarnation) = ended {
            self.streams_ended(incarnation);
        }
    }

    pub(super) fn dead_letter(&self, component: ComponentName, item: &ErasedInput, why: &str) {
        count(&self.counts().dead_letters);
        log::error!(target: "nodewright::runtime", "{component} failed twice on an input, which is skipped: {why}");
        self.node.letters.add(component, item, why);
    }

    pub(super) fn job(&self, me: usize, token: Token, job: ErasedJob) {
        let live = self.weak();
        self.node.job_pool(me).run(Box::new(move || {
            let done = catch_unwind(AssertUnwindSafe(job));
            let Some(live) = live.upgrade() else { return };
            if done.is_err() {
                count(&live.counts().job_panics);
            }
            live.hand(me, ErasedInput::Done { token, done: done.ok() });
        }));
    }

    /// Performs consecutive disk operations as one task and delivers their results together.
    pub(super) fn disk(&self, me: usize, ops: Vec<(Token, DiskOp)>) {
        let (live, node) = (self.weak(), self.node.clone());
        self.node.disk.run(Box::new(move || {
            let done = node.perform(me, ops);
            let Some(live) = live.upgrade() else { return };
            for (_, result) in &done {
                if let Err(error) = result {
                    let text = format!("{}: {error}", live.manifest(me).name);
                    live.record(TraceEvent::Disk { text });
                }
            }
            live.send_and_run(me, &mut done.into_iter().map(|(token, result)| ErasedInput::Disk { token, result }));
        }));
    }

    pub(super) fn is_over(&self) -> bool {
        self.over.load(Ordering::SeqCst)
    }

    /// Ends the incarnation and all its threads, without sending `Stop` to the components.
    pub(super) fn end(&self) {
        self.over.store(true, Ordering::SeqCst);
        drop(self.rest.lock().unwrap_or_else(PoisonError::into_inner).take());
        for mailbox in &self.mailboxes {
            mailbox.close();
        }
    }

    /// Sleeps for `time`, or until the incarnation ends.
    pub(super) fn rest(&self, time: Duration) {
        let _ = self.rested.recv_timeout(time);
    }
}
