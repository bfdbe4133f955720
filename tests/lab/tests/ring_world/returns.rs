//! Nodes that return after files were deleted and forgotten.

use super::RingWorld;
use nodewright::service::ring::member::Config;
use std::time::Duration;

const UNDO: Duration = Duration::from_secs(20);

#[test]
fn a_rebuild_on_a_returning_node_changes_no_file() {
    let mut ring = RingWorld::start(3, &Config { copies: 3, undo: UNDO, ..Config::default() });
    ring.store(0, "deleted", b"deleted");
    for content in ["first", "second", "third"] {
        ring.store(0, "reused", content.as_bytes());
    }
    ring.crash(&[2]);
    ring.until_alive(2);
    for name in ["deleted", "reused"] {
        assert!(ring.text(0, &format!("FILE DELETE {name}\n")).starts_with("OK v"));
    }
    ring.world.run_for(UNDO * 2);
    assert!(ring.text(0, "FILE UNDO reused\n").starts_with("ERR"), "the undo time is over");
    ring.store(0, "reused", b"current");
    ring.restart(&[2]);
    // from the first moment on, and again when the node has compared its disk with the ring's files
    for _ in 0..2 {
        let rebuilt = ring.until(2, "NODE REBUILD\n", |answer| !answer.starts_with("ERR UNAVAILABLE"));
        assert_eq!(rebuilt, "OK files=0\n");
        ring.until_alive(3);
        ring.world.run_for(UNDO / 4);
        for node in 0..3 {
            assert_eq!(ring.text(node, "FILE PULL deleted\n"), "ERR file not found\n", "node {node}");
            assert_eq!(ring.text(node, "FILE PULL reused\n"), "current", "node {node}");
        }
    }
    ring.world.run_for(UNDO * 2);
    assert_eq!(ring.parts(2), 2, "only the third copy of the two parts of the current file");
}

#[test]
fn the_versions_of_a_name_rise_also_after_it_was_deleted_and_forgotten() {
    let mut ring = RingWorld::start(3, &Config { undo: UNDO, ..Config::default() });
    let mut last = 0;
    for round in 0..3 {
        for _ in 0..3 {
            let version = ring.store(round, "name", b"content");
            assert!(version > last, "version {version} after {last}");
            last = version;
        }
        let deleted = ring.text(0, "FILE DELETE name\n");
        let version = deleted.trim_end().strip_prefix("OK v").and_then(|version| version.parse().ok());
        assert!(version.is_some_and(|version| version > last), "{deleted} after {last}");
        last = version.unwrap_or(last);
        ring.world.run_for(UNDO * 2);
    }
}
