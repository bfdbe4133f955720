//! Directories that an older or a newer program has used.

use super::cluster::{Cluster, content};
use super::faults::{read, wait_until};
use nodewright::service::ring::part_log::PartRecord;
use std::fs;

/// The release 4a6ecef cannot read the manifests of later releases. It writes an empty `parts.log`, and leaves the files.
#[test]
fn parts_whose_records_an_old_program_has_dropped_are_found_again() {
    let mut ring = Cluster::start(3, &[]);
    let files = [("large", content((7 << 20) + 3)), ("tiny", content(1)), ("replaced", content(900))];
    let older = content(900);
    ring.stores(0, "replaced", &older);
    files.iter().for_each(|(name, bytes)| ring.stores(0, name, bytes));
    let is_settled = |node| ring.files(node, "stage").is_empty() && ring.files(node, "old").len() == 2;
    wait_until("all parts lie in their places", || (0..3).all(is_settled));
    for node in 0..3 {
        ring.kill(node);
        fs::write(ring.dir(node).join("parts.log"), "").expect("is written");
    }
    (0..3).for_each(|node| ring.spawn(node));
    for (name, bytes) in &files {
        assert!(read(&ring, 1, name).as_ref() == Some(bytes), "{name}");
    }
    wait_until("each node has taken its files back", || (0..3).all(|node| ring.files(node, "unlisted").is_empty()));
    ring.until(0, "FILE UNDO replaced\n", |answer| answer.starts_with("OK"));
    assert!(read(&ring, 1, "replaced") == Some(older));
}

#[test]
fn a_log_of_parts_from_a_newer_version_is_refused_and_stays() {
    let mut ring = Cluster::start(1, &[]);
    ring.stores(0, "file", b"content");
    let part = ring.part(0, "content");
    ring.stop(0);
    let path = ring.dir(0).join("parts.log");
    let log = fs::read(&path).expect("is read");
    let (mut other_mark, mut newer_manifest) = (log.clone(), log.clone());
    other_mark[3] += 1;
    PartRecord::Committed([3, 0].into()).put(&mut newer_manifest);
    for newer in [other_mark, newer_manifest] {
        fs::write(&path, &newer).expect("is written");
        let mut node = ring.command(0, &ring.dir(0)).stderr(std::process::Stdio::piped()).spawn().expect("starts");
        let _input = node.stdin.take(); // a supervised node ends with its standard input
        wait_until("the node ends", || node.try_wait().expect("is asked").is_some());
        let output = node.wait_with_output().expect("has ended");
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && said.contains("written by a newer version"), "{said}");
        assert!(fs::read(&path).expect("is read") == newer && part.exists());
    }
}
