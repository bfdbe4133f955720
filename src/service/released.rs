//! Checks the log's entries and snapshots against a folder of an old release, with the state machines of the services.

use super::documents::{self, DocumentState};
use super::sharing::directory::{self, DirectoryState};
use crate::protocol::replicated_log::{Config, released};
use crate::protocol::replicated_map::{self, MapState};

fn cloud() -> Config {
    Config::default()
        .machine(replicated_map::CHANNEL, || Box::new(MapState::default()))
        .machine(documents::CHANNEL, || Box::new(DocumentState::default()))
        .machine(directory::CHANNEL, || Box::new(DirectoryState::default()))
}

#[test]
fn a_snapshot_of_level_1_has_the_bytes_of_the_release() {
    released::a_snapshot_of_level_1_has_the_bytes_of_the_release(&cloud());
}

#[test]
fn each_machine_reads_the_snapshot_of_the_release_in_parts_of_any_size() {
    released::each_machine_reads_the_snapshot_of_the_release_in_parts_of_any_size(&cloud());
}

#[test]
fn entries_of_level_1_have_the_bytes_of_the_release() {
    released::entries_of_level_1_have_the_bytes_of_the_release(&cloud());
}

#[test]
fn level_2_keeps_its_entries_its_snapshot_and_its_hash() {
    released::level_2_keeps_its_entries_its_snapshot_and_its_hash(&cloud());
}
