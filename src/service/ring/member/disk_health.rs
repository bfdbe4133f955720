//! Finds damage on this node's disk. [`DiskWatch`] collects the faults that the store has noticed, and [`Scrubber`]
//! makes it read all chunks.

use super::env::{Env, TIMEOUT, time_for};
use super::reconciler::Reconciler;
use super::signal::{Host, Requester, Signal};
use crate::base::time::Time;
use crate::service::ring::chunk_store::{Damage, Held, Inventory, Request, TakeDamage};
use crate::service::ring::ids::PushId;
use bytes::Bytes;
use std::time::Duration;

/// Polls the local store for the faults of its disk, and has the reconciler repair the damaged pushes.
#[derive(Default)]
pub(super) struct DiskWatch {
    damage: Damage,
    is_asking: bool,
    wants_check: bool,
}

impl DiskWatch {
    pub(super) fn damage(&self) -> &Damage {
        &self.damage
    }

    /// Lets the store search for lost files.
    pub(super) fn check_files(&mut self) {
        self.wants_check = true;
    }

    /// Returns whether no fault is known, and no search is open.
    pub(super) fn is_healthy(&self) -> bool {
        self.damage.warning.is_none() && !self.damage.is_checking && !self.wants_check
    }

    pub(super) fn ask(&mut self, is_complete: bool, env: &mut Env<'_, '_, impl Host>) {
        if !std::mem::replace(&mut self.is_asking, true) {
            let take = TakeDamage { is_complete, checks_files: std::mem::take(&mut self.wants_check) };
            self.damage.is_checking |= take.checks_files;
            env.cx.call(take, env.cx.now() + time_for(0), |found| Signal::Damage(found.ok()));
        }
    }

    pub(super) fn on_answer(&mut self, found: Option<(Damage, Vec<PushId>)>, reconciler: &mut Reconciler, now: Time) {
        self.is_asking = false;
        // The lost answer may have named any push, so check them all.
        let Some((damage, damaged)) = found else { return reconciler.check(None, now) };
        damaged.into_iter().for_each(|push| reconciler.check(Some(push), now));
        self.damage = damage;
    }
}

const ROUND: Duration = Duration::from_secs(7 * 24 * 3600);
const PAUSE_MIN: Duration = Duration::from_millis(100);

/// Verifies each chunk of this node once a week, one push at a time.
#[derive(Default)]
pub(super) struct Scrubber {
    after: Option<PushId>,
    /// The time of the last step, and the number of its chunks.
    last: Option<(Time, u32)>,
}

impl Scrubber {
    pub(super) fn tick(&mut self, env: &mut Env<'_, '_, impl Host>) {
        let (at, chunks) = *self.last.get_or_insert((env.now(), 1));
        let all = u32::try_from(env.shared.topology.chunks(env.me())).unwrap_or(u32::MAX).max(1);
        if env.now().since(at) >= (ROUND / all).max(PAUSE_MIN) * chunks {
            self.last = Some((env.now(), 1));
            env.cx.call(Inventory { after: self.after, limit: 1 }, env.cx.now() + TIMEOUT, |held| {
                Signal::Unscrubbed(held.ok())
            });
        }
    }

    pub(super) fn listed(&mut self, chunks: &[Held], env: &mut Env<'_, '_, impl Host>) {
        (self.after, self.last) = (chunks.last().map(|it| it.id.push), Some((env.now(), chunks.len().max(1) as u32)));
        for Held { id, .. } in chunks {
            let scrub = Request::Scrub { id: *id, at_ms: env.wall_ms() };
            env.ask_store(env.me(), scrub, Bytes::new(), Requester::Nobody, time_for(1 << 40));
        }
    }
}
