//! Numbers the pushes of this node, and tells the catalog which of them may still be stored.

use super::env::Env;
use super::signal::{Asker, Decided, Host};
use crate::service::ring::catalog::{Command, Settlement};
use std::collections::BTreeSet;

/// See the module.
#[derive(Default)]
pub(super) struct Entry {
    numbered: u64,
    running: BTreeSet<u64>,
    /// The index of the `Register` in force, and its first number.
    registered: Option<(u64, u64)>,
    is_registering: bool,
    /// A push has ended that the catalog may take for open.
    is_unsettled: bool,
    is_settling: bool,
}

impl Entry {
    /// Returns the number of a new push, and the log index that justifies its chunks. Otherwise, registers this node.
    pub(super) fn begin(&mut self, env: &mut Env<'_, '_, impl Host>) -> Option<(u64, u64)> {
        let Some((since, _)) = self.registered.filter(|_| env.it.log != 0) else {
            if self.registered.is_none() && !std::mem::replace(&mut self.is_registering, true) {
                let first = self.numbered + 1;
                env.propose(&Command::Register { entry: env.cx.me(), first }, Asker::Entry(first));
            }
            return None;
        };
        self.numbered += 1;
        self.running.insert(self.numbered);
        Some((self.numbered, since))
    }

    pub(super) fn registered(&mut self, first: u64, decided: &Decided) {
        self.is_registering = false;
        self.registered = decided.as_ref().ok().map(|(_, index)| (*index, first));
    }

    /// The catalog has refused this push because it had ended: the leader has taken this node for dead.
    pub(super) fn was_revoked(&mut self, number: u64) {
        self.registered.take_if(|(_, first)| number >= *first);
    }

    /// Returns the settlement that ends this push too.
    pub(super) fn settlement(&self, ending: u64) -> Settlement {
        let except = self.running.iter().copied().filter(|number| *number != ending).collect();
        Settlement { below: self.numbered + 1, except }
    }

    /// Ends a push. Unless the catalog is known to have ended it, the next tick says so.
    pub(super) fn end(&mut self, number: u64, is_settled: bool) {
        self.is_unsettled |= self.running.remove(&number) && !is_settled;
    }

    pub(super) fn settled(&mut self, decided: &Decided) {
        self.is_settling = false;
        self.is_unsettled |= decided.is_err();
    }

    pub(super) fn tick(&mut self, env: &mut Env<'_, '_, impl Host>) {
        let topology = &env.it.topology;
        self.registered
            .take_if(|(since, _)| topology.applied() >= *since && !topology.overview().entries.contains(&env.cx.me()));
        if self.is_unsettled && !self.is_settling && !planted!(env.it.config.mutant, NeverSettles) {
            (self.is_unsettled, self.is_settling) = (false, true);
            env.propose(&Command::Settle(env.cx.me(), self.settlement(0)), Asker::Settlement);
        }
    }
}
