//! The probes with which the overview reads the replicated log. A service adds its own in `Part::add_sources`.

use crate::base::time::Time;
use crate::protocol::overview::{Cx, Fact, Probe, Signal};

pub(crate) const LOG_PROBES: [Probe; 4] = [replica, write_times, rules, names];

/// Makes a call for the overview, and converts the answer into a fact. A failed call gives no fact.
pub(crate) fn probe<Q: crate::component::Call>(
    call: Q,
    deadline: Time,
    cx: Cx<'_, '_>,
    convert: fn(Q::Reply) -> Option<Fact>,
) {
    cx.call(call, deadline, move |outcome| Signal::Fact(deadline, outcome.ok().and_then(convert)));
}

fn replica(deadline: Time, cx: Cx<'_, '_>) {
    probe(crate::protocol::replicated_log::ReadStatus, deadline, cx, |status| {
        Some(Fact::Log(crate::protocol::overview::LogFacts {
            replica: status.replica,
            leader: status.leader,
            term: status.term,
            applied: status.applied,
            voters: status.voters.iter().map(|voter| (voter.node, voter.replica)).collect(),
            disabled: status.unusable,
            learners: status.learners.iter().map(|learner| learner.node).collect(),
        }))
    });
}

fn rules(deadline: Time, cx: Cx<'_, '_>) {
    probe(crate::protocol::replicated_log::LevelRequest::Read, deadline, cx, |it| {
        Some(Fact::Rules {
            conflicts: it.conflicts,
            doubt: it.doubt,
            wrong_clock: it.wrong_clock,
            writes_wait: it.writes_wait,
        })
    });
}

fn names(deadline: Time, cx: Cx<'_, '_>) {
    probe(crate::protocol::replicated_log::ReadNames, deadline, cx, |names| Some(Fact::Names(names)));
}

fn write_times(deadline: Time, cx: Cx<'_, '_>) {
    probe(crate::protocol::replicated_log::TakeWriteTimes, deadline, cx, |times| Some(Fact::WriteTimes(times)));
}
