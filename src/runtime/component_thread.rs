//! The thread of one component: the driver's loop.

use super::active_incarnation::ActiveIncarnation;
use super::cell::{ComponentFailure, NextAction};
use super::counters::count;
use super::events::ComponentRestarted;
use super::mailbox::{ComponentGuard, Mailbox};
use super::node::SupervisorEvent;
use super::restart_budget::RestartBudget;
use crate::base::error::Fault;
use crate::base::event::AnyEvent;
use crate::base::time::Time;
use crate::component::{ErasedInput, RestartPolicy};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Maximum number of restarts of one component before the whole node restarts.
const RESTARTS_MAX: usize = 5;
/// Time span in which the restarts are counted.
const RESTARTS_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause before the second restart within that span. Doubles with each further restart.
const REST: Duration = Duration::from_millis(20);

/// Runs the component with index `me` until it is stopped or the incarnation ends.
///
/// 1. Park until an item arrives or a timer is due, without holding locks or polling.
/// 2. Lock the component and run one turn: see [`ComponentCell::turn`].
/// 3. If the component failed, restart it and continue with step 2, or notify the supervisor.
///
/// [`ComponentCell::turn`]: super::cell::ComponentCell::turn
pub(super) fn run(live: &ActiveIncarnation, me: usize) {
    let mailbox = &live.mailboxes[me];
    let mut budget = RestartBudget::new(RESTARTS_MAX, RESTARTS_TIMEOUT, REST);
    while !live.is_over() {
        let running = ComponentGuard::enter();
        let next = mailbox.own().turn(live, mailbox); // 2
        drop(running);
        match next {
            // A callback that waits for a channel uses up the wake-ups of its thread, also that for the end.
            NextAction::Sleep(_) if !mailbox.receiver.is_empty() || live.is_over() => {}
            NextAction::Sleep(until) => park(live, until), // 1
            NextAction::RestartComponent(fall) if restart_component(live, me, &fall, &mut budget) => {} // 3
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
            let left = live.node.clock.instant(until).saturating_duration_since(Instant::now());
            if !left.is_zero() {
                std::thread::park_timeout(left);
            }
        }
        None => std::thread::park(),
    }
}

/// Tries to restart a failed component, and returns whether it runs again. If its restart policy or budget
/// forbids a restart, the supervisor restarts or stops the node.
fn restart_component(live: &ActiveIncarnation, me: usize, fall: &ComponentFailure, budget: &mut RestartBudget) -> bool {
    let manifest = live.manifest(me);
    let alone = manifest.restart_policy == RestartPolicy::RestartComponent && matches!(fall.fault, Fault::Broken(_));
    let rest = if alone { budget.take(live.now()) } else { None };
    let Some(rest) = rest else {
        let (component, fault) = (manifest.name, fall.fault.clone());
        log::error!(target: "nodewright::runtime", "{component} failed: {fault}");
        live.node.notify(SupervisorEvent::Failed { incarnation: live.me, component, fault });
        return false;
    };
    live.rest(rest);
    if live.is_over() {
        return false;
    }
    log::info!(target: "nodewright::runtime", "restarting {} after: {}", manifest.name, fall.fault);
    let restarts = live.counts().restarts.fetch_add(1, Ordering::Relaxed) + 1;
    live.mailboxes[me].restarts.fetch_add(1, Ordering::Relaxed);
    let seed = live.node.seed(live.me, me, restarts);
    let component = live.node.stack.factories[me].make(seed);
    let mut told = vec![ErasedInput::Started(live.start_info.clone())];
    told.extend(live.node.event_bus.replay(&manifest.events()));
    let running = ComponentGuard::enter();
    live.mailboxes[me].own().reset_after_failure(live, component, told);
    drop(running);
    live.publish(AnyEvent::new(ComponentRestarted {
        component: manifest.name.to_owned(),
        why: fall.fault.to_string(),
    }));
    true
}

/// Counts and drops the items that remain in the mailbox.
fn left_over(live: &ActiveIncarnation, mailbox: &Mailbox) {
    let _cell = mailbox.own();
    mailbox.receiver.try_iter().for_each(|_| count(&live.counts().left_over));
}
