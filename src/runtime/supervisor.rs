//! The supervisor thread, which starts and ends the node's incarnations.

use super::active_incarnation::ActiveIncarnation;
use super::events::NodeRestarted;
use super::incarnation_number::IncarnationCounter;
use super::network::LinkSink;
use super::node::{ExitReason, NodePhase, NodeShared, SupervisorEvent};
use super::restart_budget::RestartBudget;
use super::transport::{BoundLinks, Links};
use super::{FirstStart, RuntimeStartError, component_thread};
use crate::base::error::{CallError, Fault};
use crate::base::event::AnyEvent;
use crate::base::id::Incarnation;
use crate::base::trace::TraceEvent;
use crate::component::{ErasedInput, StartInfo};
use std::sync::{Arc, PoisonError};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

/// Maximum number of restarts before the node gives up.
const RESTARTS_MAX: usize = 5;
/// Time span in which the restarts are counted.
const RESTART_PERIOD: Duration = Duration::from_secs(60);
/// Pause before the second restart within that span. Doubles with each further restart.
const REST: Duration = Duration::from_millis(50);

/// Maximum length of a failure reason in the trace, in characters.
const TOLD_CHARS_MAX: usize = 200;

/// How long a new incarnation tries to bind the previous incarnation's port.
const BIND_TIMEOUT: Duration = Duration::from_secs(10);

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
            budget: RestartBudget::new(RESTARTS_MAX, RESTART_PERIOD, REST),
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
        self.node.set_now(NodePhase::Stopped);
        // Calls that are open may have taken effect, so `Stopping` would be wrong.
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
        let here = begun.live.me;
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
                    let told = why.chars().take(TOLD_CHARS_MAX).collect();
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
        for mailbox in &live.mailboxes {
            mailbox.queue(ErasedInput::Started(live.start_info.clone()));
        }
        live.record(TraceEvent::Started { name: self.node.options.name.to_string(), voter });
        let mut begun = RunningThreads { live: live.clone(), threads: Vec::new(), load: None };
        // Closed when the components may run.
        let (gate, closed) = flume::bounded::<()>(0);
        for (index, factory) in self.node.stack.factories.iter().enumerate() {
            let (incarnation, closed) = (live.clone(), closed.clone());
            let name = format!("nw-{}-{}", self.node.options.name, factory.manifest().name);
            let thread = Builder::new().name(name).spawn(move || {
                let _ = closed.recv();
                component_thread::run(&incarnation, index);
            });
            match thread {
                Ok(thread) => {
                    live.mailboxes[index].runs_on(thread.thread().clone());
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
                    live.linked(Box::new(prepared.links()));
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
        self.node.set_now(NodePhase::Running(live));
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
        let (old, live) = (begun.live.me, begun.live.clone());
        log::warn!(target: "nodewright::runtime", "{} ({old}) ended: {why}; restarting", self.node.options.name);
        self.node.set_now(NodePhase::Between);
        // Also before the end of the threads, for which a hanging callback would keep the callers waiting.
        let ended = CallError::PeerGone(format!("{old} ended: {why}"));
        self.node.calls.end(&ended);
        end(begun, false);
        live.record(what);
        drop(live);
        self.node.calls.end(&ended);
        let Some(rest) = self.budget.take(self.node.clock.now()) else {
            return Err(ExitReason::FailedTooOften { incarnations: RESTARTS_MAX, within: RESTART_PERIOD, why });
        };
        if self.rest(rest) {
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
                    if self.rest(REST) {
                        return Ok(None);
                    }
                }
                Err(error) => return Err(failed(error.into())),
            }
        }
    }

    /// Sleeps, and returns true if the user requests a stop meanwhile. Other events belong to the old incarnation
    /// and are dropped.
    fn rest(&self, rest: Duration) -> bool {
        let until = self.node.clock.instant(self.node.clock.now() + rest);
        while let Ok(notice) = self.notices.recv_deadline(until) {
            if let SupervisorEvent::Stop = notice {
                return true;
            }
        }
        false
    }

    /// Stops the components gracefully, in reverse start order. Each component handles its queued items first.
    fn stop(&self, begun: RunningThreads) {
        self.node.set_now(NodePhase::Stopped);
        let RunningThreads { live, mut threads, load } = begun;
        while let Some(thread) = threads.pop() {
            live.mailboxes[threads.len()].queue(ErasedInput::Stop);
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
    begun.live.close_streams();
    for thread in begun.threads.into_iter().chain(begun.load) {
        // The thread catches the component's panics.
        let _ = thread.join();
    }
}
