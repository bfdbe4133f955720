//! Conditional deletions, and the list of deleted files.

use super::RingWorld;
use nodewright::ring::Ring;
use nodewright::service::ring::member::Config;
use std::collections::BTreeSet;
use std::time::Duration;

#[test]
fn of_a_push_and_a_deletion_with_one_condition_exactly_one_succeeds() {
    let mut winners = BTreeSet::new();
    for seed in 0..2 {
        let mut ring = RingWorld::built(seed, 3, &Ring::default());
        for delay in 0..12 {
            let version = ring.store(0, "a b", b"old");
            let push = ring.begin(0, format!("FILE PUSH-IF {version} 3 a b\nnew").into());
            ring.world.run_for(Duration::from_micros(50 << delay));
            let deleted = ring.text(1, &format!("FILE DELETE-IF {version} a b\n"));
            let is_kept = deleted.starts_with("ERR CONFLICT");
            assert_ne!(ring.end(&push).starts_with("ERR CONFLICT"), is_kept);
            assert_eq!(ring.text(2, "FILE PULL a b\n") == "new", is_kept);
            winners.insert(is_kept);
        }
        assert!(ring.text(0, "FILE DELETE-IF 1 none\n").starts_with("ERR CONFLICT"));
    }
    assert_eq!(winners.len(), 2);
}

#[test]
fn deleted_files_are_listed_in_pages_and_can_be_brought_back() {
    let mut ring = RingWorld::start(1, &Config::default());
    for name in ["s", "t/a", "t/b", "t/c", "u"] {
        ring.store(0, name, b"content");
        ring.text(0, &format!("FILE DELETE {name}\n"));
    }
    ring.store(0, "t/b", b"again");
    for (page, rows) in [("t/ - 1", "t/a OK after=t"), ("t/ t/a 9", "t/c OK")] {
        let answer = ring.text(0, &format!("FILE LIST-DELETED {page}\n"));
        let names = Vec::from_iter(answer.lines().skip(1).filter_map(|row| row.split(',').next()));
        assert!(names.join(" ").starts_with(rows), "{answer}");
    }
    let answer = ring.text(0, "FILE UNDELETE t/a\n");
    assert!(answer.contains("OK v"), "{answer}");
}
