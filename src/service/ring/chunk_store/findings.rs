//! Counts the faults of this disk since the start, and words them for the operator.

use super::call::Damage;
use super::packs::pack_path;
use crate::base::words::counted;
use std::io;

/// See the module.
#[derive(Default)]
pub(super) struct Findings {
    read_errors: u64,
    lost_packs: u64,
    /// The newest fault, until the node has all its copies again.
    last: Option<String>,
    /// The member has not heard of that fault yet.
    is_new: bool,
}

impl Findings {
    pub(super) fn read_failed(&mut self, path: &str, error: &io::Error) {
        self.read_errors += 1;
        self.note(format!("{path} cannot be read: {error}"));
    }

    pub(super) fn pack_lost(&mut self, pack: u32) {
        self.lost_packs += 1;
        self.note(format!("{} is missing or has lost records", pack_path(pack)));
    }

    fn note(&mut self, text: String) {
        if self.last.as_ref() != Some(&text) {
            log::warn!(target: "nodewright::ring_holder", "{text}: check this disk");
        }
        (self.last, self.is_new) = (Some(text), true);
    }

    /// Describes a disk with so many `unreadable` chunks. The node `is_complete` if its member misses no copy.
    pub(super) fn report(&mut self, unreadable: u64, is_complete: bool) -> Damage {
        if !std::mem::take(&mut self.is_new) && is_complete && unreadable == 0 {
            self.last = None;
        }
        let before_start = || (unreadable > 0).then(|| format!("{} cannot be read", counted(unreadable, "file part")));
        let advice = "Check its disk. Until their repair, these copies do not count";
        let warning = self.last.clone().or_else(before_start).map(|cause| format!("{cause}. {advice}"));
        Damage { unreadable, read_errors: self.read_errors, lost_packs: self.lost_packs, warning, ..Damage::default() }
    }
}
