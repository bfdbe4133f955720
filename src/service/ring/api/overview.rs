//! What the ring reports to the overview and to the node's readiness check.

use crate::base::id::{Incarnation, NodeId};
use crate::base::time::Time;
use crate::node::overview::sources::probe;
use crate::protocol::overview::{
    Cx, Fact, FileList, FileSource, Gauges, InventoryPage, InventoryRequest, ListedFile, RepairProgress, RingFacts,
    Signal, Sources,
};
use crate::protocol::replicated_log::Consistency;
use crate::runtime::Handle;
use crate::service::ring::catalog::{self, Answer, File, OtherBytes, Query};
use crate::service::ring::chunk_store::{Damage, Held, Inventory};
use crate::service::ring::ids::PushId;
use crate::service::ring::member::{MemberStatus, ReadMemberStatus};
use crate::service::ring::name::FileName;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(2);
/// Number of pushes in one message: about 100 kB.
const PUSHES_PER_PAGE: usize = 2000;

/// Adds the calls with which the overview reads the ring.
pub(crate) fn add_sources(sources: &mut Sources) {
    sources.probes.push(member);
    sources.files = Some(FileSource { list, inventory });
}

/// Returns why the ring cannot rely on this node's disk yet.
pub(super) fn missing_copies(node: &Handle, timeout: Duration) -> Option<String> {
    match node.call(ReadMemberStatus, timeout) {
        Ok(status) if status.has_caught_up => None,
        Ok(status) if status.missing > 0 => Some(format!(
            "it still has to fetch {} from other nodes: wait, and stop no other node. If one is down, start or remove it",
            crate::base::words::counted(status.missing, "file part")
        )),
        _ => Some("it is still checking its copies of the ring's files: wait, and stop no other node".into()),
    }
}

fn member(deadline: Time, cx: Cx<'_, '_>) {
    probe(
        ReadMemberStatus,
        deadline,
        cx,
        |MemberStatus { members, missing, repaired, repairing_for, pause, damage, refused, other_bytes, .. }| {
            let left_ms = (repairing_for.as_millis() as u64 * missing).checked_div(repaired);
            let repair = (missing > 0).then_some(RepairProgress { done: repaired, total: repaired + missing, left_ms });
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

/// Returns `None` until the catalog is open: the files of the old format are not all imported before that, so a count
/// would be wrong.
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
