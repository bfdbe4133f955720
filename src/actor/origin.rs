//! Tells a call with an idempotency key which handler makes it, so that the key gets that handler's holds.
//!
//! A key is a plain number, so the origin travels beside it, on two ways. The thread knows it while it runs the handler,
//! whichever handle that uses. The handle of the context carries it into other tasks.

use super::holds::Hold;
use nodewright::component::Time;
use nodewright::id::Kind;
use nodewright::{CallError, NodeHandle};
use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

/// The tag of a handle that has a list of holds, in postcard.
const HOLDS: Kind = Kind::of("actor.holds");

thread_local! {
    /// The origin of the handler that this thread runs, and the time of its node.
    static PRESENT: RefCell<Option<(Arc<Origin>, Time)>> = const { RefCell::new(None) };
}

/// One run of a handler that may have other runs.
pub(super) struct Origin {
    holds: Vec<Hold>,
    /// The keys of an earlier run may expire at this time.
    safe_until: Option<Time>,
}

/// Ends [`Origin::enter`] when it is dropped.
pub(super) struct Entered(Option<(Arc<Origin>, Time)>);

impl Origin {
    /// Joins the holds that came with a message, and that of its handler. Each holder appears once.
    pub(super) fn new(inherited: &[Hold], mut own: Hold, safe_until: Option<Time>) -> Arc<Self> {
        let mut holds = inherited.to_vec();
        for same in holds.extract_if(.., move |it| it.holder == own.holder) {
            (own.timer, own.minutes) = (own.timer.or(same.timer), own.minutes.max(same.minutes));
        }
        holds.push(own);
        Arc::new(Origin { holds, safe_until })
    }

    /// Returns the handle for the handler's context.
    pub(super) fn handle(&self, node: &NodeHandle) -> NodeHandle {
        let holds = postcard::to_extend(&self.holds, Vec::<u8>::with_capacity(32)).expect("holds are plain values");
        node.tagged(HOLDS, holds.into())
    }

    pub(super) fn enter(self: &Arc<Self>, now: Time) -> Entered {
        Entered(PRESENT.replace(Some((self.clone(), now))))
    }

    /// Returns the holds for a call through `node`, and its timeout.
    ///
    /// # Errors
    /// An earlier run of the handler may have made this call, and its key may have expired.
    pub(super) fn of_call(node: &NodeHandle, timeout: Duration) -> Result<(Vec<Hold>, Duration), CallError> {
        let Some((origin, now)) = PRESENT.try_with(|it| it.borrow().clone()).ok().flatten() else {
            // A task may keep the handle for unrelated calls, so no time limit applies.
            return Ok((
                node.tag(HOLDS).and_then(|holds| postcard::from_bytes(holds).ok()).unwrap_or_default(),
                timeout,
            ));
        };
        match origin.safe_until.map(|until| until.since(now)) {
            Some(Duration::ZERO) => Err(CallError::Failed(
                "this handler runs again after a failure, and so late that the idempotency keys of its first run may \
                 have expired: ask the actor what it has done, and move long work into the handler of a timer"
                    .into(),
            )),
            left => Ok((origin.holds.clone(), left.map_or(timeout, |left| left.min(timeout)))),
        }
    }
}

impl Drop for Entered {
    fn drop(&mut self) {
        PRESENT.set(self.0.take());
    }
}
