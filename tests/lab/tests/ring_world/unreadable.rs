//! Entries of the map that a newer version has written.

use super::{DEADLINE, RingWorld};
use bytes::Bytes;
use nodewright::protocol::replicated_log::Consistency;
use nodewright::protocol::replicated_map::{Commit, Get, Transaction};
use nodewright::service::ring::member::Config;
use nodewright::sim::NodeIndex;
use std::time::Duration;

const UNDO: Duration = Duration::from_secs(5);

fn put(ring: &mut RingWorld, key: &'static str, value: Bytes) {
    let commit = Commit { transaction: Transaction::default().put(key, value), key: None };
    ring.world.call(NodeIndex(0), commit, DEADLINE).expect("is written");
}

/// Changes a value, and returns the original.
fn change(ring: &mut RingWorld, key: &'static str, change: fn(&mut Vec<u8>)) -> Bytes {
    let get = Get { keys: vec![key.into()], level: Consistency::Linearizable };
    let entry = ring.world.call(NodeIndex(0), get, DEADLINE).expect("is read").value.remove(0).expect("is there");
    let mut value = entry.value.to_vec();
    change(&mut value);
    put(ring, key, value.into());
    entry.value
}

#[test]
fn a_manifest_that_cannot_be_read_is_reported_and_keeps_its_parts() {
    let changes: [fn(&mut Vec<u8>); 2] = [|value| value[0] = 3, |value| value.truncate(9)];
    for damage in changes {
        let mut ring = RingWorld::start(3, &Config { undo: UNDO, ..Config::default() });
        for name in ["a", "b", "garbage"] {
            ring.store(0, name, b"content");
        }
        let original = change(&mut ring, "ring/f/b", damage);
        for request in ["FILE LIST\n", "FILE SCRUB\n", "NODE WHATIF beta\n"] {
            let answer = ring.text(0, request);
            assert!(answer.starts_with("ERR the entry 'ring/f/b' was written by a newer version"), "{answer}");
        }
        assert!(!ring.text(0, "FILE SCRUB b\n").contains("not found"));
        ring.crash(&[0, 1, 2]);
        ring.restart(&[0, 1, 2]);
        ring.until(0, "FILE DELETE garbage\n", |answer| answer.starts_with("OK"));
        ring.world.run_for(UNDO * 4);
        assert_eq!(ring.parts(1), 6, "nothing is deleted");
        put(&mut ring, "ring/f/b", original);
        ring.world.run_for(UNDO * 4);
        assert_eq!(ring.parts(1), 4, "the garbage is deleted now");
        assert_eq!(ring.text(0, "FILE PULL b\n"), "content");
    }
}

#[test]
fn no_node_is_called_drained_while_a_manifest_cannot_be_read() {
    let mut ring = RingWorld::start(3, &Config::default());
    ring.store(0, "file", b"content");
    change(&mut ring, "ring/f/file", |value| value[0] = 3);
    let answer = ring.text(0, "NODE DRAIN beta\n");
    assert!(answer.starts_with("ERR") && answer.contains("Keep the node running"), "{answer}");
}

#[test]
fn a_membership_record_with_further_fields_is_not_written_back_without_them() {
    let mut ring = RingWorld::start(3, &Config::default());
    change(&mut ring, "ring/topology", |value| value.push(2));
    ring.world.run_for(UNDO);
    for answer in [ring.text(0, "NODE NEXT gamma\n"), ring.push(0, "file", b"content")] {
        assert!(answer.starts_with("ERR the entry 'ring/topology' was written by a newer version"), "{answer}");
    }
}
