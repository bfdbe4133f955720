//! Calls that their component handles together. A server that has read many requests then needs one run of each
//! component, and the log one round of messages.

use super::active_incarnation::ActiveIncarnation;
use std::sync::Weak;

/// Runs a component for the calls that have gathered, when it is dropped.
#[must_use = "dropping it at once gathers nothing"]
pub(crate) struct GatheredCalls {
    live: Weak<ActiveIncarnation>,
    component: usize,
}

impl GatheredCalls {
    pub(super) fn new(live: &ActiveIncarnation, component: usize) -> Self {
        GatheredCalls { live: live.weak(), component }
    }
}

impl Drop for GatheredCalls {
    fn drop(&mut self) {
        if let Some(live) = self.live.upgrade() {
            live.mailboxes[self.component].run_gathered(&live);
        }
    }
}
