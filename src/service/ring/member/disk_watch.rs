//! Asks the local store for the faults of its disk, and has the harmed pushes repaired.

use super::env::{Env, time_for};
use super::reconciler::Reconciler;
use super::signal::{Host, Signal};
use crate::base::time::Time;
use crate::service::ring::chunk_store::{Damage, TakeDamage};
use crate::service::ring::ids::PushId;

/// See the module.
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
    pub(super) fn is_sound(&self) -> bool {
        self.damage.warning.is_none() && !self.damage.is_checking && !self.wants_check
    }

    pub(super) fn ask(&mut self, is_complete: bool, env: &mut Env<'_, '_, impl Host>) {
        if !std::mem::replace(&mut self.is_asking, true) {
            let take = TakeDamage { is_complete, checks_files: std::mem::take(&mut self.wants_check) };
            self.damage.is_checking |= take.checks_files;
            env.cx.call(take, env.cx.now() + time_for(0), |found| Signal::Damage(found.ok()));
        }
    }

    pub(super) fn heard(&mut self, found: Option<(Damage, Vec<PushId>)>, reconciler: &mut Reconciler, now: Time) {
        self.is_asking = false;
        // An answer that came too late may have named any push.
        let Some((damage, harmed)) = found else { return reconciler.check(None, now) };
        harmed.into_iter().for_each(|push| reconciler.check(Some(push), now));
        self.damage = damage;
    }
}
