//! Compactions that an operator asks for: one snapshot replaces all earlier files, and so frees the room of deleted data.

use super::ballast::Ballast;
use super::calls::CompactLog;
use super::persist_queue::PersistQueue;
use super::signal::Host;
use super::snapshots::Snapshots;
use crate::base::error::CallError;
use crate::base::error::texts::NO_ROOM;
use crate::base::time::Time;
use crate::component::{Context, Reply};
use std::time::Duration;

/// The wait for the last entries of the log. Without a majority, they are never applied.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);
const NOT_APPLIED: &str = "its last entries are not applied: check that a majority of the voters runs, and try again";

enum Stage {
    /// The present segment is closed. The snapshot must include its entries, up to this index. The wait ends at this time.
    Rolling(u64, Time),
    Compacting,
}

/// See the module.
#[derive(Default)]
pub(super) struct Compactions(Option<(Reply<CompactLog>, Stage)>);

impl Compactions {
    /// Begins a compaction of a log that ends at the index `last`.
    pub(super) fn add(
        &mut self,
        reply: Reply<CompactLog>,
        last: u64,
        log: &mut PersistQueue,
        cx: &mut Context<'_, impl Host>,
    ) {
        if self.0.is_some() {
            return reply.send(Err(CallError::Refused("another compaction is under way: wait for it".into())), cx);
        }
        log.close_segment();
        self.0 = Some((reply, Stage::Rolling(last, cx.now() + APPLY_TIMEOUT)));
    }

    pub(super) fn advance(
        &mut self,
        applied: u64,
        snapshots: &mut Snapshots,
        ballast: &mut Ballast,
        cx: &mut Context<'_, impl Host>,
    ) {
        self.0 = match self.0.take().filter(|(reply, _)| cx.now() < reply.deadline()) {
            Some((reply, Stage::Rolling(last, _))) if applied >= last => {
                snapshots.compact(cx);
                Some((reply, Stage::Compacting))
            }
            Some((reply, Stage::Rolling(_, until))) if cx.now() >= until => {
                reply.send(Err(CallError::Refused(NOT_APPLIED.into())), cx);
                None
            }
            Some((reply, Stage::Compacting)) if !snapshots.is_compacting() => {
                let outcome = if snapshots.lacks_room() { Err(CallError::Refused(NO_ROOM.into())) } else { Ok(()) };
                ballast.trim();
                reply.send(outcome.map(|()| snapshots.newest()), cx);
                None
            }
            waiting => waiting,
        };
    }
}
