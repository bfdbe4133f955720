//! Builds the proof of a running replica. The overview itself sees whether a majority has a leader.

use super::catch_ups::CatchUps;
use super::config::Config;
use super::message::Room;
use super::persist_queue::PersistQueue;
use super::pulse::Pulse;
use super::scrubber::Scrubber;
use super::snapshots::Snapshots;
use super::state::ReplicatedState;
use super::{DAMAGED, NAME};
use crate::base::words::size;
use crate::component::Proof;

/// Returns the worst finding about a replica whose disk has this `room`.
pub(super) fn proof(
    (room, config): (Room, &Config),
    log: &PersistQueue,
    snapshots: &Snapshots,
    scrubber: &Scrubber,
    pulse: &Pulse,
    catch_ups: &CatchUps,
    state: Option<&ReplicatedState>,
) -> Proof {
    if room == Room::None || log.lacks_room() {
        let next_step = match config.files.as_ref().map_or(0, |files| files.bytes_in(DAMAGED)) {
            0 => "Delete data, or enlarge the disk.".into(),
            bytes => {
                format!("Delete data or the {} of old logs in {NAME}/{DAMAGED}, or enlarge the disk.", size(bytes))
            }
        };
        Proof::fails(Proof::LOG, "the disk is full", &next_step)
    } else if log.is_stalled() {
        Proof::fails(Proof::LOG, "a write has waited for 10 s", "Check the disk.")
    } else if let Some(fault) = pulse.fault() {
        Proof::fails(Proof::LOG, fault, "Check the disk.")
    } else if room == Room::Short || snapshots.is_repairing() {
        Proof::pending(Proof::LOG)
    } else if let Some(why) = scrubber.unchecked() {
        Proof::warns(Proof::LOG, why, "Correct that before the node restarts.")
    } else if let Some(budget) = state.and_then(ReplicatedState::tight_budget) {
        let next_step = format!("Delete data, or run `nodewright limits --set {budget}=SIZE`.");
        Proof::warns(Proof::LOG, &format!("{budget} is nearly or wholly used up"), &next_step)
    } else if catch_ups.looping().next().is_some() {
        let next_step = "Write less until it has caught up, or give it a faster link or disk.";
        Proof::warns(Proof::LOG, "a follower gets one snapshot after the other", next_step)
    } else {
        Proof::works(Proof::LOG)
    }
}
