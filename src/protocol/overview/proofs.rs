//! The last proof of each local service. A proof that is not renewed becomes unknown.

use crate::base::time::Time;
use crate::component::{Finding, Proof};
use std::collections::BTreeMap;
use std::time::Duration;

const LIFETIME: Duration = Duration::from_secs(5);
const SERVICES_MAX: usize = 512;
/// A report has the texts of so many failures, and of so many warnings.
const TEXTS_MAX: usize = 8;

/// See the module.
#[derive(Default)]
pub(super) struct Proofs {
    last: BTreeMap<String, (Proof, Time)>,
    has_overflowed: bool,
}

impl Proofs {
    pub(super) fn add(&mut self, proof: &Proof, now: Time) {
        if self.last.len() < SERVICES_MAX || self.last.contains_key(&proof.service) {
            self.last.insert(proof.service.clone(), (proof.clone(), now));
        } else {
            self.has_overflowed = true;
        }
    }

    pub(super) fn report(&self, now: Time) -> Vec<Proof> {
        let current = |(proof, at): &(Proof, Time)| match now.since(*at) < LIFETIME {
            true => proof.clone(),
            false => Proof::pending(&proof.service),
        };
        let mut proofs: Vec<Proof> = self.last.values().map(current).collect();
        for finding in [Finding::Fails, Finding::Warns] {
            for proof in proofs.iter_mut().filter(|proof| proof.finding == finding).skip(TEXTS_MAX) {
                (proof.cause, proof.next_step) = ("see the node's log".into(), String::new());
            }
        }
        proofs.extend(self.has_overflowed.then(|| Proof::pending(&format!("service after the first {SERVICES_MAX}"))));
        proofs
    }
}
