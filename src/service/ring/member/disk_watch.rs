//! Asks the local store for the faults of its disk, and has the harmed pushes repaired.

use super::env::{Env, time_for};
use super::reconciler::Reconciler;
use super::signal::{Host, Signal};
use crate::service::ring::chunk_store::{Damage, TakeDamage};
use crate::service::ring::manifest::PushId;
use crate::time::Time;

/// See the module.
#[derive(Default)]
pub(super) struct DiskWatch {
    damage: Damage,
    is_asking: bool,
}

impl DiskWatch {
    pub(super) fn damage(&self) -> &Damage {
        &self.damage
    }

    pub(super) fn ask(&mut self, is_complete: bool, env: &mut Env<'_, '_, impl Host>) {
        if !std::mem::replace(&mut self.is_asking, true) {
            env.cx.call(TakeDamage { is_complete }, env.cx.now() + time_for(0), |found| Signal::Damage(found.ok()));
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
