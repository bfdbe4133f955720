//! Supervision: the threads that run the components, and the restarts after a failure.
//!
//! Each component has a thread ([`run_component`]), which restarts its component if the manifest allows that. Any other
//! failure goes to the [`Supervisor`], whose thread ends the incarnation and starts the next one. Both give up after
//! too many restarts.

use super::counters::count;
use super::incarnation_number::IncarnationCounter;
use super::mailbox::{ComponentFailure, ComponentGuard, Mailbox, NextAction};
use super::network::LinkSink;
use super::node::{ActiveIncarnation, ExitReason, NodePhase, NodeShared, SupervisorEvent};
use super::router::Router;
use super::transport::{BoundLinks, Links};
use super::{FirstStart, RuntimeStartError};
use crate::base::error::{CallError, Fault};
use crate::base::event::{AnyEvent, Event};
use crate::base::id::Incarnation;
use crate::base::time::Time;
use crate::base::trace::TraceEvent;
use crate::component::{ErasedInput, RestartPolicy, StartInfo};
use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};

/// Maximum number of restarts before the node gives up.
const NODE_RESTARTS_MAX: usize = 5;
/// Time span in which the restarts are counted.
const NODE_RESTART_PERIOD: Duration = Duration::from_secs(60);
/// Pause before the second restart within that span. Doubles with each further restart.
const NODE_BACKOFF: Duration = Duration::from_millis(50);

/// Maximum length of a failure reason in the trace, in characters.
const REASON_CHARS_MAX: usize = 200;

/// How long a new incarnation tries to bind the previous incarnation's port.
const BIND_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of restarts of one component before the whole node restarts.
const COMPONENT_RESTARTS_MAX: usize = 5;
/// Time span in which the restarts are counted.
const COMPONENT_RESTART_PERIOD: Duration = Duration::from_secs(30);
/// Pause before the second restart within that span. Doubles with each further restart.
const COMPONENT_BACKOFF: Duration = Duration::from_millis(20);

/// An incarnation with its threads.
struct RunningThreads {
    live: Arc<ActiveIncarnation>,
    threads: Vec<JoinHandle<()>>,
    /// The thread that measures the machine's load, if a component wants samples.
    load: Option<JoinHandle<()>>,
}

pub(super) struct Supervisor {
    node: Arc<NodeShared>,
    notices: flume::Receiver<SupervisorEvent>,
    incarnation_counter: IncarnationCounter,
    budget: RestartBudget,
}

impl Supervisor {
    pub(super) fn new(
        node: Arc<NodeShared>,
        notices: flume::Receiver<SupervisorEvent>,
        incarnation_counter: IncarnationCounter,
    ) -> Self {
        Supervisor {
            node,
            notices,
            incarnation_counter,
            budget: RestartBudget::new(NODE_RESTARTS_MAX, NODE_RESTART_PERIOD, NODE_BACKOFF),
        }
    }

    /// Runs the node until it stops. `started` receives the result of the first start.
    pub(super) fn run(
        mut self,
        first: FirstStart,
        started: &flume::Sender<Result<(), RuntimeStartError>>,
    ) -> Result<(), ExitReason> {
        let begun = self.begin(first.me, first.bound, None, "start");
        let (mut begun, result) = match begun {
            Ok(begun) => (Some(begun), Ok(())),
            Err(error) => (None, Err(error)),
        };
        let refused = result.is_err();
        let _ = started.send(result);
        let mut ended = Ok(());
        while let Some(now) = begun.take() {
            match self.watch(now) {
                Ok(next) => begun = next,
                Err(why) => ended = Err(why),
            }
        }
        if !refused {
            log::info!(target: "nodewright::runtime", "{} is stopped", self.node.options.name);
        }
        self.node.set_phase(NodePhase::Stopped);
        // The open calls may have taken effect. So they end with `PeerGone`, because `Stopping` means that nothing was
        // done.
        self.node.calls.end(&CallError::PeerGone("the node stopped".into()));
        self.node.event_bus.close();
        self.node.watchers.lock().unwrap_or_else(PoisonError::into_inner).clear();
        self.node.tasks.stop();
        self.node.stop_pools();
        if let Some(recorder) = &self.node.recorder {
            recorder.end();
        }
        ended
    }

    /// Supervises an incarnation until it ends. Returns the next incarnation, or `None` if the user stopped the node.
    fn watch(&mut self, begun: RunningThreads) -> Result<Option<RunningThreads>, ExitReason> {
        let here = begun.live.me();
        let mut deadline = self.node.calls.expire(self.node.clock.now());
        loop {
            let notice = match deadline {
                Some(at) => self.notices.recv_deadline(self.node.clock.instant(at)).ok(),
                None => self.notices.recv().ok(),
            };
            match notice {
                None | Some(SupervisorEvent::Deadline) => deadline = self.node.calls.expire(self.node.clock.now()),
                Some(SupervisorEvent::Stop) => {
                    self.stop(begun);
                    return Ok(None);
                }
                Some(SupervisorEvent::Failed { incarnation, component, fault }) if incarnation == here => {
                    if let Fault::Stop(why) = fault {
                        self.stop(begun);
                        return Err(ExitReason::Asked { component, why });
                    }
                    let why = format!("{component}: {fault}");
                    let told = why.chars().take(REASON_CHARS_MAX).collect();
                    return self.restart_node(begun, 0, why, TraceEvent::Failed { why: told });
                }
                Some(SupervisorEvent::Superseded { incarnation, at_least, why }) if incarnation == here => {
                    return self.restart_node(begun, at_least, why, TraceEvent::Superseded);
                }
                Some(SupervisorEvent::Failed { .. } | SupervisorEvent::Superseded { .. }) => {} // earlier incarnation
            }
        }
    }

    /// Starts the node as the incarnation `me`, in an order that loses nothing:
    ///
    /// 1. every mailbox gets `Started` before anything else can reach it;
    /// 2. components can send, although no connection exists yet: what they send is queued;
    /// 3. connections start. A component that runs inline may answer the first message at once;
    /// 4. the components' threads run.
    fn begin(
        &self,
        me: Incarnation,
        bound: Option<BoundLinks>,
        old: Option<Incarnation>,
        why: &str,
    ) -> Result<RunningThreads, RuntimeStartError> {
        let (voters, voter) = bound.as_ref().map_or((1, true), |bound| (bound.voters, bound.voter));
        let start_info = StartInfo { me, name: self.node.options.name.clone(), voters, voter };
        self.node.event_bus.begin(me);
        self.node.close_files();
        let live = ActiveIncarnation::new(self.node.clone(), start_info);
        for mailbox in live.mailboxes() {
            mailbox.queue(ErasedInput::Started(live.start_info().clone()));
        }
        live.record(TraceEvent::Started { name: self.node.options.name.to_string(), voter });
        let mut begun = RunningThreads { live: live.clone(), threads: Vec::new(), load: None };
        // The components' threads block on this channel until `gate` is dropped (step 4).
        let (gate, closed) = flume::bounded::<()>(0);
        for (index, factory) in self.node.stack.factories.iter().enumerate() {
            let (incarnation, closed) = (live.clone(), closed.clone());
            let name = format!("nw-{}-{}", self.node.options.name, factory.manifest().name);
            let thread = Builder::new().name(name).spawn(move || {
                let _ = closed.recv();
                run_component(&incarnation, index);
            });
            match thread {
                Ok(thread) => {
                    live.mailbox(index).runs_on(thread.thread().clone());
                    begun.threads.push(thread);
                }
                Err(error) => {
                    live.end();
                    drop(gate);
                    end(begun, false);
                    return Err(RuntimeStartError::Thread(error));
                }
            }
        }
        if let Some(bound) = bound {
            let started =
                Links::prepare(bound, Arc::new(LinkSink { live: Arc::downgrade(&live) })).and_then(|prepared| {
                    live.set_network(Box::new(prepared.links()));
                    #[cfg(test)]
                    std::thread::sleep(self.node.options.pause_before_connections);
                    prepared.start()
                });
            if let Err(error) = started {
                live.end();
                drop(gate);
                end(begun, false);
                return Err(error.into());
            }
        }
        match super::load::start(&live) {
            Ok(load) => begun.load = load,
            Err(error) => {
                drop(gate);
                end(begun, false);
                return Err(RuntimeStartError::Thread(error));
            }
        }
        drop(gate);
        log::info!(target: "nodewright::runtime", "{} started as {me}: {why}", self.node.options.name);
        super::counters::count(&self.node.counts.incarnations);
        live.publish(AnyEvent::new(NodeRestarted { old, new: me, why: why.to_owned() }));
        self.node.set_phase(NodePhase::Running(live));
        let mut watchers = self.node.watchers.lock().unwrap_or_else(PoisonError::into_inner);
        watchers.retain(|watcher| watcher.send(me).is_ok());
        drop(watchers);
        Ok(begun)
    }

    /// Ends the present incarnation as a crash does, and starts the next one.
    fn restart_node(
        &mut self,
        begun: RunningThreads,
        at_least: u64,
        why: String,
        what: TraceEvent,
    ) -> Result<Option<RunningThreads>, ExitReason> {
        let (old, live) = (begun.live.me(), begun.live.clone());
        log::warn!(target: "nodewright::runtime", "{} ({old}) ended: {why}; restarting", self.node.options.name);
        self.node.set_phase(NodePhase::Restarting);
        // End the open calls before and after the threads are joined. A callback that hangs delays the join, and its
        // callers must not wait that long. The second call ends those that have opened meanwhile.
        let ended = CallError::PeerGone(format!("{old} ended: {why}"));
        self.node.calls.end(&ended);
        end(begun, false);
        live.record(what);
        drop(live);
        self.node.calls.end(&ended);
        let Some(pause) = self.budget.take(self.node.clock.now()) else {
            return Err(ExitReason::FailedTooOften {
                incarnations: NODE_RESTARTS_MAX,
                within: NODE_RESTART_PERIOD,
                why,
            });
        };
        if self.sleep_or_stop(pause) {
            return Ok(None);
        }
        let failed = |error: RuntimeStartError| ExitReason::RestartFailed(error.to_string());
        let incarnation_number = self.incarnation_counter.next(at_least).map_err(|error| failed(error.into()))?;
        let me = Incarnation { node: old.node, number: incarnation_number };
        let begun_binding = self.node.clock.now();
        loop {
            match self.node.options.bind(me, self.node.recorder.as_ref()) {
                Ok(bound) => return self.begin(me, bound, Some(old), &why).map(Some).map_err(failed),
                // The port may still be in use for a short time.
                Err(_) if self.node.clock.now().since(begun_binding) < BIND_TIMEOUT => {
                    if self.sleep_or_stop(NODE_BACKOFF) {
                        return Ok(None);
                    }
                }
                Err(error) => return Err(failed(error.into())),
            }
        }
    }

    /// Sleeps, and returns true if the user requests a stop meanwhile. Other events belong to the old incarnation
    /// and are dropped.
    fn sleep_or_stop(&self, pause: Duration) -> bool {
        let until = self.node.clock.instant(self.node.clock.now() + pause);
        while let Ok(notice) = self.notices.recv_deadline(until) {
            if let SupervisorEvent::Stop = notice {
                return true;
            }
        }
        false
    }

    /// Stops the components gracefully, in reverse start order. Each component handles its queued items first.
    fn stop(&self, begun: RunningThreads) {
        self.node.set_phase(NodePhase::Stopped);
        let RunningThreads { live, mut threads, load } = begun;
        while let Some(thread) = threads.pop() {
            live.mailbox(threads.len()).queue(ErasedInput::Stop);
            // The thread catches the component's panics.
            let _ = thread.join();
        }
        end(RunningThreads { live: live.clone(), threads, load }, true);
        live.record(TraceEvent::Stopped);
    }
}

fn end(begun: RunningThreads, leaving: bool) {
    begun.live.end();
    begun.live.network().stop(leaving);
    begun.live.streams().close_all();
    for thread in begun.threads.into_iter().chain(begun.load) {
        // The thread catches the component's panics.
        let _ = thread.join();
    }
}

/// Runs the component with index `me` until it is stopped or the incarnation ends.
///
/// 1. Park until an item arrives or a timer is due, without holding locks or polling.
/// 2. Lock the component and run one turn: see [`ComponentCell::turn`].
/// 3. If the component failed, restart it and continue with step 2, or notify the supervisor.
///
/// [`ComponentCell::turn`]: super::mailbox::ComponentCell::turn
fn run_component(live: &ActiveIncarnation, me: usize) {
    let mailbox = live.mailbox(me);
    let mut budget = RestartBudget::new(COMPONENT_RESTARTS_MAX, COMPONENT_RESTART_PERIOD, COMPONENT_BACKOFF);
    while !live.is_over() {
        let running = ComponentGuard::enter();
        let next = mailbox.lock_cell().turn(live, mailbox); // 2
        drop(running);
        match next {
            // Check again before parking. A callback that blocks on a channel parks this thread too, and so may have
            // consumed the wake-up for a new item or for the end of the incarnation.
            NextAction::Sleep(_) if !mailbox.receiver.is_empty() || live.is_over() => {}
            NextAction::Sleep(until) => park(live, until), // 1
            NextAction::RestartComponent(failure) if restart_component(live, me, &failure, &mut budget) => {} // 3
            NextAction::RestartComponent(_) | NextAction::End => break,
        }
    }
    mailbox.close();
    left_over(live, mailbox);
}

/// Parks the thread until it is woken or the time `until` is reached. Senders wake the thread after sending, so
/// an item that arrives after the last mailbox check ends the parking immediately.
fn park(live: &ActiveIncarnation, until: Option<Time>) {
    match until {
        Some(until) => {
            let left = live.node().clock.instant(until).saturating_duration_since(Instant::now());
            if !left.is_zero() {
                std::thread::park_timeout(left);
            }
        }
        None => std::thread::park(),
    }
}

/// Tries to restart a failed component, and returns whether it runs again. If its restart policy or budget
/// forbids a restart, the supervisor restarts or stops the node.
fn restart_component(
    live: &ActiveIncarnation,
    me: usize,
    failure: &ComponentFailure,
    budget: &mut RestartBudget,
) -> bool {
    let manifest = live.manifest(me);
    let alone = manifest.restart_policy == RestartPolicy::RestartComponent && matches!(failure.fault, Fault::Broken(_));
    let pause = if alone { budget.take(live.now()) } else { None };
    let Some(pause) = pause else {
        let (component, fault) = (manifest.name, failure.fault.clone());
        log::error!(target: "nodewright::runtime", "{component} failed: {fault}");
        live.node().notify(SupervisorEvent::Failed { incarnation: live.me(), component, fault });
        return false;
    };
    live.sleep(pause);
    if live.is_over() {
        return false;
    }
    log::info!(target: "nodewright::runtime", "restarting {} after: {}", manifest.name, failure.fault);
    let restarts = live.counts().restarts.fetch_add(1, Ordering::Relaxed) + 1;
    live.mailbox(me).restarts.fetch_add(1, Ordering::Relaxed);
    let seed = live.node().seed(live.me(), me, restarts);
    let component = live.node().stack.factories[me].make(seed);
    let mut told = vec![ErasedInput::Started(live.start_info().clone())];
    told.extend(live.node().event_bus.replay(&manifest.events()));
    let running = ComponentGuard::enter();
    live.mailbox(me).lock_cell().reset_after_failure(live, component, told);
    drop(running);
    live.publish(AnyEvent::new(ComponentRestarted {
        component: manifest.name.to_owned(),
        why: failure.fault.to_string(),
    }));
    true
}

/// Counts and drops the items that remain in the mailbox.
fn left_over(live: &ActiveIncarnation, mailbox: &Mailbox) {
    let _cell = mailbox.lock_cell();
    mailbox.receiver.try_iter().for_each(|_| count(&live.counts().left_over));
}

/// Limits the number of restarts within a time span. The pause before each restart gets longer.
pub(super) struct RestartBudget {
    max: usize,
    within: Duration,
    pause: Duration,
    taken: VecDeque<Time>,
}

impl RestartBudget {
    pub(super) fn new(max: usize, within: Duration, pause: Duration) -> Self {
        RestartBudget { max, within, pause, taken: VecDeque::new() }
    }

    /// Counts a restart and returns the pause before it. Returns `None` if the budget is used up.
    pub(super) fn take(&mut self, now: Time) -> Option<Duration> {
        while self.taken.front().is_some_and(|taken| now.since(*taken) > self.within) {
            self.taken.pop_front();
        }
        if self.taken.len() >= self.max {
            return None;
        }
        self.taken.push_back(now);
        let doublings = self.taken.len() as u32 - 1;
        Some(if doublings == 0 { Duration::ZERO } else { self.pause * (1 << (doublings - 1)) })
    }
}

/// A component failed and was restarted, while the rest of the node kept running.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ComponentRestarted {
    /// Name of the restarted component.
    pub component: String,
    /// The reason for the failure.
    pub why: String,
}

impl Event for ComponentRestarted {
    const NAME: &'static str = "restarted";
}

/// The node started a new incarnation. All components were created again, and the send windows of the old
/// incarnation failed. This event is retained.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeRestarted {
    /// The incarnation that ended; `None` at the start of the node.
    pub old: Option<Incarnation>,
    /// The incarnation that starts.
    pub new: Incarnation,
    /// The reason for the start or restart.
    pub why: String,
}

impl Event for NodeRestarted {
    const NAME: &'static str = "new_life";
    const RETAINED: bool = true;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_budget_rests_longer_each_time_and_ends() {
        let second = Duration::from_secs(1);
        let mut budget = RestartBudget::new(3, 30 * second, second);
        let at = |s| Time::ZERO + s * second;
        assert_eq!(budget.take(at(0)), Some(Duration::ZERO));
        assert_eq!(budget.take(at(1)), Some(second));
        assert_eq!(budget.take(at(2)), Some(2 * second));
        assert_eq!(budget.take(at(3)), None);
        assert_eq!(budget.take(at(31)), Some(2 * second), "the first is forgotten");
    }
}
