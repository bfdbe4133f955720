//! What users have stored with a release opens, whole, in every later version.
//!
//! Each archive in `tests/golden/folders` holds folders that a release has written, and in `steps.json` what that
//! release answered when it opened them again. `tests/python/promises/make_folders.py` has made the archives.

mod machine_user;
mod mail_user;
mod map_user;
mod replay;

macro_rules! archives {
    ($($release:ident $commit:literal: $($test:ident $name:literal,)*;)*) => {
        $(mod $release {$(
            #[test]
            fn $test() {
                super::replay::check(concat!($commit, "-", $name));
            }
        )*})*
        const ARCHIVES: &[&str] = &[$($(concat!($commit, "-", $name, ".tar.xz"),)*)*];
    };
}

archives! {
    of_4a6ecef "4a6ecef":
        backup_1_stopped "backup-1-stopped",
        continued_1_killed "continued-1-killed",
        continued_3_stopped_snapshot "continued-3-stopped-snapshot",
        docs_1_killed "docs-1-killed",
        docs_3_killed_snapshot "docs-3-killed-snapshot",
        docs_3_stopped "docs-3-stopped",
        image_tasks_1_stopped "image_tasks-1-stopped",
        image_tasks_3_killed "image_tasks-3-killed",
        keys_1_killed "keys-1-killed",
        keys_1_stopped_snapshot "keys-1-stopped-snapshot",
        large_index_1_stopped "large_index-1-stopped",
        map_1_stopped_snapshot "map-1-stopped-snapshot",
        map_3_killed "map-3-killed",
        records_and_trace_3_stopped "records_and_trace-3-stopped",
        refused_1_stopped "refused-1-stopped",
        ring_1_stopped "ring-1-stopped",
        ring_3_killed "ring-3-killed",
        ring_and_docs_1_killed_snapshot "ring_and_docs-1-killed-snapshot",
    ;
    of_c7e58cf "c7e58cf":
        backup_1_stopped "backup-1-stopped",
        cloud_1_stopped "cloud-1-stopped",
        cloud_3_killed_snapshot "cloud-3-killed-snapshot",
        docs_1_killed "docs-1-killed",
        docs_3_killed_snapshot "docs-3-killed-snapshot",
        docs_3_stopped "docs-3-stopped",
        image_tasks_1_stopped "image_tasks-1-stopped",
        image_tasks_3_killed "image_tasks-3-killed",
        keys_1_killed "keys-1-killed",
        keys_1_stopped_snapshot "keys-1-stopped-snapshot",
        large_index_1_stopped "large_index-1-stopped",
        map_1_stopped_snapshot "map-1-stopped-snapshot",
        map_3_killed "map-3-killed",
        profiles_1_killed "profiles-1-killed",
        records_and_trace_3_stopped "records_and_trace-3-stopped",
        ring_1_stopped "ring-1-stopped",
        ring_3_killed "ring-3-killed",
        special_key_1_killed "special_key-1-killed",
    ;
    of_ec0bfb9 "ec0bfb9":
        actor_keys_1_killed_snapshot "actor_keys-1-killed-snapshot",
        actor_keys_1_stopped "actor_keys-1-stopped",
        cloud_3_killed_snapshot "cloud-3-killed-snapshot",
        cloud_backup_1_stopped "cloud_backup-1-stopped",
        docs_1_stopped_snapshot "docs-1-stopped-snapshot",
        docs_3_killed "docs-3-killed",
        faults_3_killed "faults-3-killed",
        machine_faults_3_killed "machine_faults-3-killed",
        machines_1_killed_snapshot "machines-1-killed-snapshot",
        machines_3_killed "machines-3-killed",
        machines_backup_1_killed "machines_backup-1-killed",
        profiles_1_killed "profiles-1-killed",
        ring_3_killed "ring-3-killed",
        ring_packs_1_stopped "ring_packs-1-stopped",
    ;
    of_44fe79b2 "44fe79b2":
        actor_keys_1_killed_snapshot "actor_keys-1-killed-snapshot",
        actor_keys_1_stopped "actor_keys-1-stopped",
        backup_1_stopped "backup-1-stopped",
        cloud_3_killed_snapshot "cloud-3-killed-snapshot",
        cloud_backup_1_stopped "cloud_backup-1-stopped",
        docs_1_stopped_snapshot "docs-1-stopped-snapshot",
        docs_3_killed "docs-3-killed",
        image_tasks_1_stopped "image_tasks-1-stopped",
        keys_and_objects_1_stopped_snapshot "keys_and_objects-1-stopped-snapshot",
        keys_and_objects_3_killed "keys_and_objects-3-killed",
        keys_and_objects_backup_1_stopped "keys_and_objects_backup-1-stopped",
        machines_1_killed_snapshot "machines-1-killed-snapshot",
        machines_3_killed "machines-3-killed",
        map_3_killed "map-3-killed",
        profiles_1_killed "profiles-1-killed",
        records_and_trace_3_stopped "records_and_trace-3-stopped",
        ring_3_killed "ring-3-killed",
        stored_messages_1_killed_snapshot "stored_messages-1-killed-snapshot",
        stored_messages_3_killed "stored_messages-3-killed",
    ;
}

#[test]
fn each_archive_has_a_test() {
    for file in std::fs::read_dir(replay::ARCHIVES).unwrap() {
        let name = file.unwrap().file_name();
        assert!(ARCHIVES.iter().any(|it| name == *it), "add {} to the list in {}", name.display(), file!());
    }
}
