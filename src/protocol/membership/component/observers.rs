//! Members without a vote. An observer and its sync source monitor each other.

use super::Membership;
use crate::base::error::Fault;
use crate::base::time::Time;
use crate::component::{Context, Members, PeerRole};

impl Membership {
    /// Excludes overdue observers and joining nodes without a vote. This is safe, because no majority
    /// counts on them.
    pub(super) fn end_observers(&self, cx: &mut Context<'_, Self>) {
        let members = cx.members();
        let now = cx.now();
        for observer in self.overdue_peers(PeerRole::Observer, now, members).chain(self.overdue_peers(
            PeerRole::Joiner,
            now,
            members,
        )) {
            log::info!(target: "nodewright::membership", "excludes {} ({observer}), which has no vote and does not answer", self.name(observer.node, members));
            cx.exclude(observer);
        }
    }

    /// Restarts an observer whose sync sources have all been unavailable for `exclude_after`.
    pub(super) fn check_sync_source(&mut self, now: Time, members: &Members) -> Result<(), Fault> {
        if self.linked_voters(members).next().is_none() {
            let alone = *self.alone.get_or_insert(now);
            if !self.had_sync_source || now.since(alone) < self.config.exclude_after {
                return Ok(());
            }
        } else {
            self.alone = None;
            if self.overdue_peers(PeerRole::Voter, now, members).count() < self.linked_voters(members).count() {
                return Ok(());
            }
        }
        Err(Fault::Excluded("no sync source answers this observer any more: it joins again".to_owned()))
    }
}
