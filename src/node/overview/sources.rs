//! Connects the overview with the other services, which the overview must not import.

use crate::base::time::Time;
use crate::protocol::overview::{Composition, Cx, Fact, Probe, Signal, Sources};

/// Returns the calls for the services of a node.
#[cfg_attr(not(feature = "replicated_log"), allow(unused_variables, reason = "all services need the log"))]
pub fn of(has: &Composition) -> Sources {
    let probes: &[(bool, Probe)] = &[
        #[cfg(feature = "replicated_log")]
        (has.log, replica),
        #[cfg(feature = "replicated_log")]
        (has.log, write_times),
        #[cfg(feature = "replicated_log")]
        (has.log, rules),
        #[cfg(feature = "replicated_log")]
        (has.log, names),
        #[cfg(feature = "documents")]
        (has.documents, collections),
        #[cfg(feature = "ring")]
        (has.files, ring::member),
        #[cfg(feature = "stego_service")]
        (has.tasks, tasks),
    ];
    Sources {
        probes: probes.iter().filter(|(exists, _)| *exists).map(|(_, probe)| *probe).collect(),
        #[cfg(feature = "ring")]
        files: has.files.then_some(ring::FILE_SOURCE),
        #[cfg(not(feature = "ring"))]
        files: None,
    }
}

fn probe<Q: crate::component::Call>(call: Q, deadline: Time, cx: Cx<'_, '_>, convert: fn(Q::Reply) -> Option<Fact>) {
    cx.call(call, deadline, move |outcome| Signal::Fact(deadline, outcome.ok().and_then(convert)));
}

#[cfg(feature = "replicated_log")]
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

#[cfg(feature = "replicated_log")]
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

#[cfg(feature = "replicated_log")]
fn names(deadline: Time, cx: Cx<'_, '_>) {
    probe(crate::protocol::replicated_log::ReadNames, deadline, cx, |names| Some(Fact::Names(names)));
}

#[cfg(feature = "replicated_log")]
fn write_times(deadline: Time, cx: Cx<'_, '_>) {
    probe(crate::protocol::replicated_log::TakeWriteTimes, deadline, cx, |times| Some(Fact::WriteTimes(times)));
}

#[cfg(feature = "documents")]
fn collections(deadline: Time, cx: Cx<'_, '_>) {
    use crate::protocol::overview::{BudgetUse, CollectionOverview};
    use crate::protocol::replicated_log::Consistency;
    use crate::service::documents::{CollectionStats, QueryAnswer, RunQuery, StoreQuery};
    probe(RunQuery { query: StoreQuery::Collections, level: Consistency::Stale }, deadline, cx, |answer| {
        let QueryAnswer::Collections(stats) = answer.value else { return None };
        let describe = |CollectionStats { name, documents, bytes, changed, .. }| {
            (CollectionOverview { name, documents, bytes, behind: String::new() }, changed)
        };
        let budget = BudgetUse { bytes: stats.bytes, bytes_max: stats.budget };
        Some(Fact::Collections(stats.collections.into_iter().map(describe).collect(), budget))
    });
}

#[cfg(feature = "stego_service")]
fn tasks(deadline: Time, cx: Cx<'_, '_>) {
    use crate::protocol::overview::TaskCounts;
    use crate::service::stego::service::{TaskReply, TaskRequest};
    probe(TaskRequest::Stats, deadline, cx, |reply| {
        let TaskReply::Stats(stats) = reply else { return None };
        let (running, waiting) = (stats.running.into(), stats.queued.into());
        Some(Fact::Tasks(TaskCounts { running, waiting, done: stats.served, failed: stats.failed }))
    });
}

#[cfg(feature = "ring")]
mod ring {
    use crate::base::id::{Incarnation, NodeId};
    use crate::base::time::Time;
    use crate::protocol::overview::{
        Cx, Fact, FileList, FileSource, Gauges, InventoryPage, InventoryRequest, ListedFile, RepairProgress, RingFacts,
        Signal,
    };
    use crate::protocol::replicated_log::Consistency;
    use crate::service::ring::catalog::{self, Answer, File, OtherBytes, Query};
    use crate::service::ring::chunk_store::{Damage, Held, Inventory};
    use crate::service::ring::ids::PushId;
    use crate::service::ring::member::{MemberStatus, ReadMemberStatus};
    use crate::service::ring::name::FileName;
    use bytes::Bytes;
    use std::collections::BTreeSet;
    use std::time::Duration;

    pub(super) const FILE_SOURCE: FileSource = FileSource { list, inventory };
    const TIMEOUT: Duration = Duration::from_secs(2);
    /// Number of pushes in one message: about 100 kB.
    const PUSHES_PER_PAGE: usize = 2000;

    pub(super) fn member(deadline: Time, cx: Cx<'_, '_>) {
        super::probe(
            ReadMemberStatus,
            deadline,
            cx,
            |MemberStatus {
                 members, missing, repaired, repairing_for, pause, damage, refused, other_bytes, ..
             }| {
                let left_ms = (repairing_for.as_millis() as u64 * missing).checked_div(repaired);
                let repair =
                    (missing > 0).then_some(RepairProgress { done: repaired, total: repaired + missing, left_ms });
                let overload = (refused > 0).then(|| Gauges::new("overload", "ring").with("refused_total", refused));
                Some(Fact::Ring(
                    RingFacts { members, repair },
                    pause,
                    disk(&damage).into_iter().chain(overload).chain(other_bytes.and_then(space)).collect(),
                ))
            },
        );
    }

    fn space(bytes: OtherBytes) -> Option<Gauges> {
        (bytes != OtherBytes::default()).then(|| {
            Gauges::new("space", "ring").with("unfinished_uploads_bytes", bytes.uploads).with("undo_bytes", bytes.undo)
        })
    }

    fn disk(damage: &Damage) -> Option<Gauges> {
        (*damage != Damage::default()).then(|| {
            Gauges::new("disk", "ring")
                .with("unreadable_copies", damage.unreadable)
                .with("read_errors_total", damage.read_errors)
                .with("damaged_packs_total", damage.lost_packs)
                .with("deleted_bytes", damage.deleted_bytes)
                .with("quarantine_bytes", damage.quarantine_bytes)
                .warn(damage.warning.as_deref())
        })
    }

    fn list(census: u64, after: Option<Bytes>, index: u64, members: BTreeSet<NodeId>, cx: Cx<'_, '_>) {
        let query = Query::Files(after.unwrap_or_default().to_vec());
        cx.call(catalog::question(&query, Consistency::AtLeast(index)), cx.now() + TIMEOUT, move |page| {
            Signal::Files(census, page.ok().and_then(|page| decode(catalog::answer(&page.reply), &members)))
        });
    }

    /// Returns `None` until the catalog is open: a count without the files of the first ring would be wrong.
    fn decode(answer: Answer, members: &BTreeSet<NodeId>) -> Option<FileList> {
        let (Answer::Files(page), false) = (answer, members.is_empty()) else { return None };
        let describe = |(name, file): &(FileName, File)| {
            let locate = |part: catalog::FilePart<'_>| {
                let holders = part.chunk.holders.clone();
                ((part.id.push.incarnation, part.id.push.number, part.id.part), holders)
            };
            ListedFile {
                name: name.to_string(),
                bytes: file.content.size,
                wanted: file.wanted_copies(members.len()).max(1),
                parts: file.parts().map(locate).collect(),
            }
        };
        let next = page.rows.last().filter(|_| page.has_more).map(|(name, _)| name.to_string().into());
        Some(FileList { files: page.rows.iter().map(describe).collect(), next })
    }

    fn inventory(request: InventoryRequest, after: Option<(Incarnation, u64)>, cx: Cx<'_, '_>) {
        let intact = |Held { id, is_whole, checked_ms, .. }| {
            is_whole.then_some(((id.push.incarnation, id.push.number, id.part), checked_ms))
        };
        let page = move |held: Vec<Held>| {
            let is_full = held.chunk_by(|a, b| a.id.push == b.id.push).count() == PUSHES_PER_PAGE;
            let next = held.last().filter(|_| is_full).map(|last| (last.id.push.incarnation, last.id.push.number));
            InventoryPage { parts: held.into_iter().filter_map(intact).collect(), next }
        };
        let after = after.map(|(incarnation, number)| PushId { incarnation, number });
        cx.call(Inventory { after, limit: PUSHES_PER_PAGE }, cx.now() + TIMEOUT, move |held| {
            Signal::Inventory(request, held.ok().map(page))
        });
    }
}
