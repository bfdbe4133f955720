//! Deadlines of proposals, in the leader's time.
//!
//! A broken link may delay a proposal. When the link recovers, the caller has given up,
//! and a newer proposal may have been applied. So the
//! leader appends a proposal only before its deadline.
//!
//! Two nodes' clocks cannot be compared. So the leader sends its time to all members
//! again and again, and the proposer converts the deadline: the leader's time as
//! received, and the time from then to the deadline. The result is early by the time
//! for which the leader's message travelled, and never late (assumption: both clocks run
//! at the same speed until the next message).

use crate::base::id::Incarnation;
use crate::base::time::Time;

/// The newest time that a leader sent to this node.
pub(super) struct LeaderClock {
    pub(super) leader: Incarnation,
    /// In the leader's time.
    pub(super) sent: Time,
    /// In this node's time.
    pub(super) received: Time,
}

impl LeaderClock {
    /// This node's `deadline` in the leader's time.
    pub(super) fn convert(&self, deadline: Time) -> Time {
        self.sent + deadline.since(self.received)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::NodeId;

    #[test]
    fn a_deadline_is_never_later_in_the_leader_s_time() {
        // The leader's clock is 50 ahead, and its message travelled for 7.
        let clock = LeaderClock { leader: Incarnation::new(NodeId(1), 1), sent: Time(150), received: Time(107) };
        assert_eq!(clock.convert(Time(200)), Time(243), "truly 250");
        assert_eq!(clock.convert(Time(90)), Time(150), "over before the message arrived: over for the leader");
    }
}
