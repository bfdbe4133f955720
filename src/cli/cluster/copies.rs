//! Decides whether a member has the copies that it should store.

use super::remote::Remote;
use crate::cli::CliError;
use crate::node::ClusterMember;
use crate::node::cluster::messages::ClusterRequest;
use crate::service::overview::{FileCounts, PartCopy};
use crate::words::counted;
use std::time::{Duration, Instant};

/// Time after which a repair or a rebalance counts as stuck, if nothing moves.
pub(super) const STUCK_AFTER: Duration = Duration::from_secs(15);

/// The end of the wait.
#[derive(PartialEq, Eq, Debug)]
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
    let mut progress = (None, Instant::now());
    loop {
        // The overview counts no file that `ring undo` can restore, but the member does.
        let has_all: Option<bool> = remote.ask_if_known(&ClusterRequest::HasCopies(member.id))?.flatten();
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
        let present = Some((counts.short_parts, files.repair.map(|repair| repair.done)));
        if present != progress.0 {
            progress = (present, Instant::now());
        }
        // Only a count from after the wait shows that nothing has moved.
        if progress.1.elapsed() >= STUCK_AFTER + Duration::from_millis(counts.age_ms) {
            return after_stall(&member.name, has_all, lacking_copies(remote, &member.name)?, &counts);
        }
        pause(&format!("repairing files; copies of {} are missing", counted(counts.short_parts, "part")))?;
    }
}

fn after_stall(member: &str, has_all: Option<bool>, lacking: u64, counts: &FileCounts) -> Result<Copies, CliError> {
    let lacks = match (has_all, lacking) {
        (_, 1..) => counted(lacking, "file part"),
        // A part that no node has any more keeps the member incomplete for ever.
        (Some(false), 0) if counts.unreadable_files == 0 => "parts of files that `ring undo` can restore".into(),
        _ => return Ok(Copies { short_parts: counts.short_parts, is_confirmed: has_all.is_some() }),
    };
    let advice = "Stop no node, see `nodewright status`, and repeat the command";
    Err(CliError { status: 3, message: format!("the repair stalls, and {member} may still lack {lacks}. {advice}") })
}

/// Returns whether `member` should store a part and has not shown it, although another node has it or is silent.
fn is_lacking(part: &[PartCopy], member: &str) -> bool {
    part.iter().any(|copy| copy.node == member && copy.stored != Some(true))
        && part.iter().any(|copy| copy.stored != Some(false))
}

fn lacking_copies(remote: &mut Remote, member: &str) -> Result<u64, CliError> {
    let (mut lacking, mut after) = (0, String::new());
    loop {
        let mut page = remote.copies(&after)?;
        lacking +=
            page.files.iter().flat_map(|file| &file.parts).filter(|part| is_lacking(part, member)).count() as u64;
        let Some(last) = page.files.pop().filter(|_| page.more) else { return Ok(lacking) };
        after = last.name;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_is_a_success_only_if_the_member_can_get_no_further_part() {
        let end = |has_all, lacking, unreadable_files| {
            let counts = FileCounts { short_parts: 2, unreadable_files, ..FileCounts::default() };
            after_stall("a", has_all, lacking, &counts).map(|it| it.is_confirmed).map_err(|error| error.status)
        };
        assert_eq!([end(Some(true), 0, 0), end(Some(false), 0, 1), end(None, 0, 0)], [Ok(true), Ok(true), Ok(false)]);
        assert_eq!([end(Some(false), 0, 0), end(Some(false), 1, 1), end(None, 1, 0)], [Err(3); 3]);
    }

    #[test]
    fn a_part_on_a_silent_node_is_not_taken_for_lost() {
        let copy = |node: &str, stored| PartCopy { node: node.into(), stored, checked_at_ms: None };
        let lacks = |own, other| is_lacking(&[copy("a", own), copy("b", other)], "a");
        assert!(lacks(Some(false), Some(true)) && lacks(Some(false), None) && lacks(None, Some(false)));
        assert!(!lacks(Some(false), Some(false)) && !lacks(Some(true), None));
    }
}
