//! Texts for `inspect` and `explain`.

use super::{Membership, TICKS};
use crate::base::id::Incarnation;
use crate::base::time::Time;
use crate::component::{Inspection, Members};

impl Membership {
    pub(super) fn describe(&self, into: &mut Inspection) {
        let members = &into.members();
        if self.start_info.is_none() {
            return;
        }
        let linked = self.linked_voters(members).count() + usize::from(self.is_voter());
        into.row("connected voters", format!("{linked} of {}, majority {}", self.configured(), self.majority()));
        into.row("exclude after", format!("{:?}", self.config.exclude_after));
        for (incarnation, what) in self.peer_faults.describe().chain(self.unmet_faults.describe()) {
            into.row(format!("{} {incarnation}", self.name(incarnation.node, members)), what);
        }
        for accused in self.exclusion_votes.accused() {
            into.row(format!("accused {accused}"), self.describe_votes(accused, members));
        }
        for incarnation in self.claims.at_risk().incarnations() {
            into.row(format!("claimed {incarnation}"), "its exclusion waits for a majority that would remain");
        }
        if !self.joining.is_empty() {
            into.row("confirms exclusions", "no: this node has not joined yet");
        }
        for incarnation in self.ended.incarnations() {
            into.row(format!("ended of {}", self.name(incarnation.node, members)), incarnation);
        }
        if self.junk > 0 {
            into.row("claims dropped", self.junk);
        }
    }

    /// Describes the end of a message's origin, or the votes to exclude the origin.
    pub(super) fn describe_origin(&self, origin: Incarnation, members: &Members) -> Option<String> {
        if self.ended.covers(origin) {
            return Some(format!("its origin {origin} has ended"));
        }
        let accused = self.exclusion_votes.accused().contains(&origin);
        accused.then(|| {
            format!("the exclusion of its origin {origin} is requested {}", self.describe_votes(origin, members))
        })
    }

    /// Lists the voters that vote to exclude `accused`.
    fn describe_votes(&self, accused: Incarnation, members: &Members) -> String {
        let now = self.due.map_or(Time::ZERO, |due| due - self.config.exclude_after / TICKS);
        let accusers = self.exclusion_votes.accusers(accused, now, self.config.exclude_after);
        let names: Vec<&str> = accusers.map(|node| self.name(node, members)).collect();
        let needed = self.majority();
        format!("by {} of {needed} needed: {}", names.len(), names.join(", "))
    }
}
