//! Tells a call which handler makes it, so that the call carries the [holds](super::holds) of that handler.
//!
//! An idempotency key is a plain number, and does not say where it comes from. So a call reads its origin from a
//! thread-local, which is set while a handler is polled. A task that the handler has spawned has no such thread-local.
//! Its calls read the holds from a tag on the handle that `cx.node()` returns.

use super::holds::Hold;
use super::lease::ShardLease;
use super::wire::wide_hash;
use nodewright::component::Time;
use nodewright::id::Kind;
use nodewright::{CallError, NodeHandle};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// The kind of the tag on a node handle. Its value is a [`Tag`] in postcard.
const HOLDS: Kind = Kind::of("actor.holds");
/// How long a key is certainly still held. The keys of a handler's calls are held for 10 minutes after the call, and
/// after the deadline of the handler's message. One minute is subtracted for the way of the request.
pub(super) const SURELY_HELD: Duration = Duration::from_secs(540);
const LATE_TASK: &str =
    "this task uses the id of a message so late that the key may have expired: call from the handler itself";
const LATE_RETRY: &str = "this handler repeats a call so late that its idempotency key may have expired: ask the actor \
     what it has done, and retry in the handler of a timer";

/// The holds of a handler, the high half of its message's id, and the time until which a task may use that id as a key.
type Tag = (Vec<Hold>, u64, u64);

thread_local! {
    /// The handler that this thread runs.
    static CURRENT: RefCell<Option<Current>> = const { RefCell::new(None) };
}

/// One run of a handler that may have run before, or may run again.
pub(super) struct Origin {
    holds: Vec<Hold>,
    /// The keys of an earlier run may expire at this time.
    safe_until: Option<Time>,
    /// When this run first used each key for an actor, so that a late retry within the run can be refused. Stays empty
    /// if `safe_until` limits the run, or if it belongs to a timer.
    first_uses: Mutex<BTreeMap<u128, Time>>,
}

/// Ends [`Origin::enter`] when it is dropped.
pub(super) struct Entered(Option<Current>);

#[derive(Clone)]
struct Current {
    origin: Arc<Origin>,
    shard_lease: Arc<ShardLease>,
    /// The lease was valid at this time, so a run on the next owner can only begin later.
    entered_at: Time,
}

impl Origin {
    /// Combines the holds that came with a message with the handler's own hold. Each holder appears once.
    pub(super) fn new(inherited: &[Hold], mut own: Hold, safe_until: Option<Time>) -> Arc<Self> {
        let mut holds = inherited.to_vec();
        for same in holds.extract_if(.., move |it| it.holder == own.holder) {
            (own.timer, own.minutes) = (own.timer.or(same.timer), own.minutes.max(same.minutes));
        }
        holds.push(own);
        Arc::new(Origin { holds, safe_until, first_uses: Mutex::default() })
    }

    /// Records a call with an idempotency key. If this run of the handler has made the call before, returns the time
    /// until which its key is certainly held.
    fn repeatable_until(&self, (name, actor): (&str, &str), key: u128, now: Time) -> Option<Time> {
        let own = self.holds.last().filter(|own| own.timer.is_none() && self.safe_until.is_none())?;
        let call = wide_hash(&[name.as_bytes(), actor.as_bytes(), &key.to_le_bytes()]);
        let first = *self.first_uses.lock().unwrap_or_else(PoisonError::into_inner).entry(call).or_insert(now);
        (first < now).then(|| first + Duration::from_secs(60 * u64::from(own.minutes)) + SURELY_HELD)
    }

    /// Returns the handle for `cx.node()`, tagged with the holds so that the calls of spawned tasks carry them too.
    pub(super) fn handle(&self, node: &NodeHandle, message_id: u128, now: Time) -> NodeHandle {
        let until = self.safe_until.into_iter().fold(now + SURELY_HELD, Time::min);
        let tag = (&self.holds, (message_id >> 64) as u64, until.0);
        node.tagged(
            HOLDS,
            postcard::serialize_with_flavor(&tag, Vec::<u8>::with_capacity(64)).expect("plain values").into(),
        )
    }

    pub(super) fn enter(self: &Arc<Self>, shard_lease: &Arc<ShardLease>, now: Time) -> Entered {
        Entered(CURRENT.replace(Some(Current {
            origin: self.clone(),
            shard_lease: shard_lease.clone(),
            entered_at: now,
        })))
    }

    /// Returns the holds for a call through `node`.
    pub(super) fn holds(node: &NodeHandle) -> Vec<Hold> {
        Current::get().map_or_else(|| tag_of(node).unwrap_or_default().0, |present| present.origin.holds.clone())
    }

    /// Returns the timeout of a call with an idempotency key.
    ///
    /// # Errors
    /// Another run of the handler may have made this call, and its key may have expired.
    pub(super) fn timeout(wanted: Duration) -> Result<Duration, CallError> {
        Current::get().map_or(Ok(wanted), |present| present.limit(wanted))
    }

    /// Returns the deadline of a handler's call on the clock of `node`, which holds even if the process is paused
    /// before it sends. Also returns for how long after that deadline the called handler may use keys, so that no chain
    /// of calls outlasts the limit of its first handler.
    ///
    /// # Errors
    /// As [`Origin::timeout`].
    pub(super) fn deadline(
        node: &NodeHandle,
        actor: (&str, &str),
        key: u128,
        timeout: Duration,
    ) -> Result<Option<(Time, Duration)>, CallError> {
        // The clock is read before the check, so a pause between the two cannot extend the call.
        let (now, most) = (node.now(), timeout + SURELY_HELD);
        let left = match Current::get() {
            Some(present) => match present.origin.repeatable_until(actor, key, present.shard_lease.now()) {
                Some(until) if until <= present.shard_lease.now() => return Err(CallError::Failed(LATE_RETRY.into())),
                Some(until) => present.limit(until.since(present.shard_lease.now()).min(most))?,
                None => present.limit(most)?,
            },
            // A task may keep the handle for unrelated calls, so only the keys from the message's id have a time limit.
            None => match tag_of(node).filter(|(_, id, _)| *id == (key >> 64) as u64) {
                Some((_, _, until)) if Time(until) <= now => return Err(CallError::Failed(LATE_TASK.into())),
                Some((_, _, until)) => Time(until).since(now).min(most),
                None => return Ok(None),
            },
        };
        Ok(Some((now + left.min(timeout), left.saturating_sub(timeout))))
    }
}

fn tag_of(node: &NodeHandle) -> Option<Tag> {
    postcard::from_bytes(node.tag(HOLDS)?).ok()
}

impl Current {
    fn get() -> Option<Self> {
        CURRENT.try_with(|it| it.borrow().clone()).ok().flatten()
    }

    /// Shortens a timeout to the time for which the keys of the handler's other runs are certainly held.
    fn limit(&self, timeout: Duration) -> Result<Duration, CallError> {
        // A handler that blocks or is paused may continue after any time, even though its actor has moved and has run
        // the message again.
        let now = self.shard_lease.now();
        let after_move = (!self.shard_lease.is_valid(now)).then(|| self.entered_at + SURELY_HELD);
        match self.origin.safe_until.into_iter().chain(after_move).min().map(|until| until.since(now)) {
            Some(Duration::ZERO) => Err(CallError::Failed(
                "this handler may run twice after a failure or a move, and this run is so late that the idempotency keys \
                 of the other may have expired: ask the actor what it has done, and do long work in the handler of a timer"
                    .into(),
            )),
            left => Ok(left.map_or(timeout, |left| left.min(timeout))),
        }
    }
}

impl Drop for Entered {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nodewright::Node;
    use nodewright::map::calls::AcquireLease;
    use nodewright::sim::World;

    #[test]
    fn a_handler_that_has_blocked_for_the_life_of_a_key_calls_only_if_it_has_no_other_run() {
        let minute = Duration::from_secs(60);
        for (lease_minutes, is_repeat, may_call) in [(60, false, true), (1, false, false), (60, true, false)] {
            let mut world = World::new(1);
            let stack = Node::new("alpha", 0, 1).has_replicated_log("data").stack().expect("a valid node");
            let index = world.add_node("alpha", stack);
            let node = world.handle(index);
            let lease = world.block_on(node.call_async(AcquireLease::try_lock("a", lease_minutes * minute), minute));
            let shard_lease = ShardLease::new(lease.expect("a leader").expect("a free lock"), node.clone());
            let hold = Hold { holder: 1, timer: None, minutes: 0 };
            let _entered =
                Origin::new(&[], hold, is_repeat.then(|| node.now() + SURELY_HELD)).enter(&shard_lease, node.now());
            for expected in [true, may_call] {
                world.advance_clock(index, 5 * minute);
                world.run_for(minute / 60);
                assert_eq!(
                    [Origin::timeout(minute).is_ok(), Origin::deadline(&node, ("a", "a"), 0, minute).is_ok()],
                    [expected; 2]
                );
            }
        }
    }
}
