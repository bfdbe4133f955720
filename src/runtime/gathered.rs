//! Calls that their component handles together. A server that has read many requests then needs one run of each
//! component, and the log one round of messages.

use super::active_incarnation::ActiveIncarnation;
use super::handle::{Handle, place_by};
use crate::component::{AnswerReceiver, AnyCall, ErasedInput, SLACK};
use std::sync::Weak;
use std::time::Duration;

/// Runs a component for the calls that have gathered, when it is dropped.
#[must_use = "dropping it at once gathers nothing"]
pub(crate) struct GatheredCalls {
    live: Weak<ActiveIncarnation>,
    component: usize,
}

impl Handle {
    /// Like [`Handle::call_later`], but the component runs only when the [`GatheredCalls`] is dropped. Only the first of
    /// the calls that gather gets one.
    pub(crate) fn call_gathered(&self, call: AnyCall, timeout: Duration) -> (AnswerReceiver, Option<GatheredCalls>) {
        let (to, now, mut gathered) = (call.to(), self.now(), None);
        let answered = place_by(self.node(), to, (now, timeout, SLACK), |live, to, reply_to, waiter| {
            let call = call.awaited_by(waiter);
            let is_left =
                live.mailboxes[to].gather(live, ErasedInput::Call { call, reply_to, deadline: now + timeout });
            gathered = (is_left && live.mailboxes[to].promise_run())
                .then(|| GatheredCalls { live: live.weak(), component: to });
        });
        (answered, gathered)
    }
}

impl Drop for GatheredCalls {
    fn drop(&mut self) {
        if let Some(live) = self.live.upgrade() {
            live.mailboxes[self.component].run_gathered(&live);
        }
    }
}
