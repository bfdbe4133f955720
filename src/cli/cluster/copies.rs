//! Decides whether a member has the copies that it should store.

use super::remote::Remote;
use crate::cli::CliError;
use crate::node::ClusterMember;
use crate::node::cluster::messages::{ClusterRequest, OwnCopies};
use crate::service::overview::PartCopy;
use crate::words::counted;
use std::time::{Duration, Instant};

/// Time after which a repair or a rebalance counts as stuck, if nothing moves.
pub(super) const STUCK_AFTER: Duration = Duration::from_secs(15);

/// The end of the wait.
pub(super) struct Copies {
    /// Parts with too few copies, through no fault of the member.
    pub(super) short_parts: u64,
    /// False if a node runs an earlier version, which cannot tell.
    pub(super) is_confirmed: bool,
}

/// Waits while the ring repairs missing copies. `pause` gets the reason for each further look.
pub(super) fn await_copies(
    remote: &mut Remote,
    member: &ClusterMember,
    pause: impl Fn(&str) -> Result<(), CliError>,
) -> Result<Copies, CliError> {
    let (began, mut progress) = (Instant::now(), (None, Instant::now()));
    loop {
        // The overview counts no file that `ring undo` can restore, but the member does.
        let own = own_copies(remote, member, began.elapsed())?;
        let has_all = own.map(|own| own.has_all);
        let overview = match remote.overview() {
            Err(refusal) if refusal.status == 1 => {
                pause(&refusal.message)?;
                continue;
            }
            overview => overview?,
        };
        let Some((files, nodes)) = overview.and_then(|it| Some((it.files?, it.nodes))) else {
            if has_all != Some(false) {
                return Ok(Copies { short_parts: 0, is_confirmed: has_all.is_some() });
            }
            pause(&format!("{} is repairing its files", member.name))?;
            continue;
        };
        let node = nodes.iter().find(|it| it.name == member.name && it.answered);
        let Some((counts, node)) = files.counts.zip(node) else {
            pause("counting the copies of the files")?;
            continue;
        };
        if counts.short_parts == 0 && node.repair.is_none() && has_all != Some(false) {
            return Ok(Copies { short_parts: 0, is_confirmed: has_all.is_some() });
        }
        let present = Some((counts.short_parts, files.repair.map(|it| it.done), own.map(|it| it.fetched_bytes)));
        if present != progress.0 {
            progress = (present, Instant::now());
        }
        // Only a count from after the wait shows that nothing has moved.
        if progress.1.elapsed() >= STUCK_AFTER + Duration::from_millis(counts.age_ms) {
            if has_all.map_or_else(|| is_shown_whole(remote, &member.name), Ok)? {
                return Ok(Copies { short_parts: counts.short_parts, is_confirmed: has_all.is_some() });
            }
            let advice = "Stop no node, see `nodewright status`, and repeat the command";
            let message = format!("the repair stalls, and {} may still lack parts of files. {advice}", member.name);
            return Err(CliError { status: 3, message });
        }
        pause(&match counts.short_parts {
            0 => format!("{} is checking and repairing its copies", member.name),
            short => format!("repairing files; copies of {} are missing", counted(short, "part")),
        })?;
    }
}

/// Returns `None` if the asked node or the member runs an earlier version.
pub(super) fn own_copies(
    remote: &mut Remote,
    member: &ClusterMember,
    age: Duration,
) -> Result<Option<OwnCopies>, CliError> {
    remote.ask_if_known(&ClusterRequest::HasCopies(member.id, age))
}

/// Returns whether `member` should store a part and has not shown it, although another node has it or is silent.
fn is_lacking(part: &[PartCopy], member: &str) -> bool {
    part.iter().any(|copy| copy.node == member && copy.stored != Some(true))
        && part.iter().any(|copy| copy.stored != Some(false))
}

/// Returns whether the overview shows no current file of which `member` lacks a part.
fn is_shown_whole(remote: &mut Remote, member: &str) -> Result<bool, CliError> {
    let mut after = String::new();
    loop {
        let mut page = remote.copies(&after)?;
        if page.files.iter().flat_map(|file| &file.parts).any(|part| is_lacking(part, member)) {
            return Ok(false);
        }
        let Some(last) = page.files.pop().filter(|_| page.more) else { return Ok(true) };
        after = last.name;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_on_a_silent_node_is_not_taken_for_lost() {
        let copy = |node: &str, stored| PartCopy { node: node.into(), stored, checked_at_ms: None };
        let lacks = |own, other| is_lacking(&[copy("a", own), copy("b", other)], "a");
        assert!(lacks(Some(false), Some(true)) && lacks(Some(false), None) && lacks(None, Some(false)));
        assert!(!lacks(Some(false), Some(false)) && !lacks(Some(true), None));
    }
}
