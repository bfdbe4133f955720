//! Reports the gauges and the health of one type of actors to the overview.

use super::definition::Actor;
use super::owner::Owner;
use super::placement::Placement;
use super::sender::NO_HOST;
use super::settings::Limits;
use nodewright::component::{Context, NetComponent, Time};
use nodewright::id::Incarnation;
use nodewright::overview::{Gauges, Proof};
use std::sync::Arc;
use std::time::Duration;

const PUBLISH_EVERY: Duration = Duration::from_secs(1);
/// A handler that takes longer, and longer than its deadline, counts as hanging.
const HANGS_AFTER: Duration = Duration::from_secs(30);
/// A handler that is dropped at its deadline needs this time to return to the component.
const RETURN_TIME: Duration = Duration::from_millis(100);

const TIMERS_FAIL: &str = "timers fail, and are kept: the log of this node names their actors and the cause";
const MESSAGES_FAIL: &str =
    "stored messages fail, and run again: the log of this node names their actors and the cause";
const PARKED: &str = "timers or stored messages are parked: see `nodewright actors parked`";

/// A cause, and the next step.
type Problem = (String, &'static str);

/// The parts of the component at one moment.
pub(super) struct Observed<'a, A: Actor> {
    pub(super) limits: &'a Limits,
    pub(super) owner: &'a Owner<A>,
    pub(super) placement: &'a Placement,
    pub(super) lease_error: Option<&'a str>,
    pub(super) open_calls: usize,
    /// The number of calls and requests that were refused because of an overload.
    pub(super) refused: u64,
    pub(super) has_lost_tokio: bool,
    pub(super) database_problem: Option<&'a str>,
    /// The start time and the key of the oldest handler that occupies a thread, and of the oldest suspended handler,
    /// which may be waiting for the first.
    pub(super) oldest_handlers: [Option<(Time, Arc<str>)>; 2],
}

/// What was last published, and when.
#[derive(Default)]
pub(super) struct Health {
    gauges: Option<Gauges>,
    at: Time,
    handled: u64,
}

impl Health {
    pub(super) fn is_due(&self, now: Time) -> bool {
        now.since(self.at) >= PUBLISH_EVERY
    }

    pub(super) fn publish<A: Actor>(&mut self, seen: &Observed<'_, A>, cx: &mut Context<'_, impl NetComponent>) {
        let (now, Observed { owner, placement, .. }) = (cx.now(), seen);
        let [shards, live, handled, failed] = owner.counts();
        let rate = (handled - self.handled) as f64 / now.since(self.at).as_secs_f64();
        let is_unhosted = placement.hosts().is_empty() && !placement.places().is_empty();
        let (failing_timers, (waiting, parked)) = (owner.failing_timers(), owner.stored_messages().counts());
        let (stuck, failing_messages) = (owner.stored_messages().stuck(now), owner.stored_messages().failing());
        // The health summary shows a warning of the gauges in preference to the health check. But `problem` may be the
        // cause of failing timers and messages, so it suppresses the warnings about them.
        let problem: Option<Problem> = seen.problem(now);
        let gauges = Gauges::new("actors", A::NAME)
            .with("shards", shards)
            .with("live", live)
            .with("messages_per_second", rate.round() as u64)
            .with("messages_total", handled)
            .with("failures_total", failed)
            .with("open_calls", seen.open_calls as u64)
            .with("stored_bytes", owner.stored_bytes())
            .with("failing_timers", failing_timers as u64)
            .with("waiting_messages", waiting as u64)
            .with("failing_messages", failing_messages as u64)
            .with("parked_messages", parked as u64)
            .with("full_receivers", owner.full_receivers() as u64)
            .with("overloads_total", seen.refused)
            .warn(
                seen.lease_error
                    .or(is_unhosted.then_some(NO_HOST))
                    .or((failing_timers > 0 && problem.is_none()).then_some(TIMERS_FAIL))
                    .or(stuck.as_deref())
                    .or((parked > 0).then_some(PARKED))
                    .or((failing_messages > 0 && problem.is_none()).then_some(MESSAGES_FAIL)),
            );
        if self.gauges.as_ref() != Some(&gauges) {
            cx.publish(gauges.clone());
        }
        *self = Health { gauges: Some(gauges), at: now, handled };
        cx.publish(seen.proof(cx.me(), problem));
    }
}

impl<A: Actor> Observed<'_, A> {
    fn proof(&self, me: Incarnation, problem: Option<Problem>) -> Proof {
        let service = format!("actor type '{}'", A::NAME);
        let mut hosts = self.placement.hosts().values().filter(|host| !host.is_leaving).peekable();
        let is_only_host = hosts.peek().is_some() && hosts.all(|host| host.incarnation == me);
        let proof =
            problem.map_or_else(|| Proof::works(&service), |(cause, step)| Proof::warns(&service, &cause, step));
        proof.needs_this_node(is_only_host)
    }

    fn problem(&self, now: Time) -> Option<Problem> {
        Some(if self.has_lost_tokio {
            ("its Tokio runtime has shut down".into(), "Keep the runtime until the node has stopped.")
        } else if let Some(cause) = self.database_problem {
            (cause.into(), "See `nodewright actors store`.")
        } else if let Some(cause) = self.hanging(&self.oldest_handlers[0], now) {
            (
                cause,
                "It blocks a thread, which no deadline can interrupt: restart the node, and limit what it blocks on.",
            )
        } else if let Some(cause) = self.hanging(&self.oldest_handlers[1], now) {
            (cause, "Restart the node, and limit its handlers with `Actors::deadline`.")
        } else if self.owner.is_full() {
            ("its budget is used up".into(), "Raise `Actors::stored_bytes`, or forget actors.")
        } else {
            return None;
        })
    }

    fn hanging(&self, handler: &Option<(Time, Arc<str>)>, now: Time) -> Option<String> {
        let usual = self.limits.deadline.unwrap_or_default().max(HANGS_AFTER);
        let (start, key) = handler.as_ref()?;
        (now.since(*start) > usual.saturating_add(RETURN_TIME))
            .then(|| format!("the handler of {key:?} has run for more than {} s", usual.as_secs()))
    }
}
