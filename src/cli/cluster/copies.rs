//! Decides whether a member has the copies that it should store.

use super::remote::Remote;
use crate::base::words::counted;
use crate::cli::CliError;
use crate::node::ClusterMember;
use crate::node::cluster::messages::{ClusterRequest, OwnCopies};
use std::time::{Duration, Instant};

/// Time after which a repair or a rebalance counts as stuck, if nothing moves.
pub(super) const STUCK_AFTER: Duration = Duration::from_secs(15);

/// Waits while the ring repairs missing copies. `pause` gets the reason for each further look. Returns the
/// number of parts that are left with too few copies, through no fault of the member.
pub(super) fn await_copies(
    remote: &mut Remote,
    member: &ClusterMember,
    pause: impl Fn(&str) -> Result<(), CliError>,
) -> Result<u64, CliError> {
    let (began, mut progress) = (Instant::now(), (None, Instant::now()));
    loop {
        // The overview counts no file that `ring undo` can restore, but the member does.
        let own = own_copies(remote, member, began.elapsed())?;
        let overview = match remote.overview() {
            Err(refusal) if refusal.status == 1 => {
                pause(&refusal.message)?;
                continue;
            }
            overview => overview?,
        };
        let Some((files, nodes)) = overview.and_then(|it| Some((it.files?, it.nodes))) else {
            if own.has_all {
                return Ok(0);
            }
            pause(&format!("{} is repairing its files", member.name))?;
            continue;
        };
        let node = nodes.iter().find(|it| it.name == member.name && it.answered);
        let Some((counts, node)) = files.counts.zip(node) else {
            pause("counting the copies of the files")?;
            continue;
        };
        if counts.short_parts == 0 && node.repair.is_none() && own.has_all {
            return Ok(0);
        }
        let present = Some((counts.short_parts, files.repair.map(|it| it.done), own.fetched_bytes));
        if present != progress.0 {
            progress = (present, Instant::now());
        }
        // Only a count from after the wait shows that nothing has moved.
        if progress.1.elapsed() >= STUCK_AFTER + Duration::from_millis(counts.age_ms) {
            if own.has_all {
                return Ok(counts.short_parts);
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

/// Asks the member how far it is with its copies. See [`ClusterRequest::HasCopies`].
pub(super) fn own_copies(remote: &mut Remote, member: &ClusterMember, age: Duration) -> Result<OwnCopies, CliError> {
    remote.ask(&ClusterRequest::HasCopies(member.id, age))
}
