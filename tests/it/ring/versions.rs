//! Directories that an older or a newer program has used.

use super::cluster::{Cluster, content};
use super::faults::read;
use crate::wait::eventually;
use nodewright::service::ring::old_data::part_log::PartRecord;
use std::fs;

/// The release 4a6ecef cannot read the manifests of later releases. It writes an empty `parts.log`, and leaves the files.
#[test]
#[ignore = "slow"]
fn parts_whose_records_an_old_program_has_dropped_are_found_again() {
    let mut ring = Cluster::start(3, &["--visible-parts"]);
    let files = [("large", content((7 << 20) + 3)), ("tiny", content(3)), ("small", content(900))];
    files.iter().for_each(|(name, bytes)| ring.stores(0, name, bytes));
    let is_settled = |node| ["content", "backup"].iter().all(|folder| ring.files(node, folder).len() == 3);
    eventually("all parts have their names", || (0..3).all(is_settled));
    for node in 0..3 {
        ring.kill(node);
        fs::remove_dir_all(ring.dir(node).join("ring")).expect("is removed");
        fs::write(ring.dir(node).join("parts.log"), "").expect("is written");
    }

    (0..3).for_each(|node| ring.spawn(node));
    for (name, bytes) in &files {
        assert!(read(&ring, 1, name).as_ref() == Some(bytes), "{name}");
    }
    ring.until(0, "FILE SCRUB\n", |answer| answer.ends_with(" bad=0\n"));
    assert!((0..3).all(|node| ring.files(node, "unlisted").is_empty()), "each node has taken its files back");
}

#[test]
fn a_folder_from_a_newer_version_is_refused_and_stays() {
    let mut ring = Cluster::start(1, &["--visible-parts"]);
    ring.stores(0, "file", b"content");
    let part = ring.part(0, "content");
    ring.stop(0);
    let mut newer_manifest = Vec::new();
    PartRecord::Committed([3, 0].into()).put(&mut newer_manifest);
    let mut other_mark = newer_manifest.clone();
    other_mark[3] += 1;

    for (name, newer) in [("parts.log", other_mark), ("parts.log", newer_manifest), ("ring/FORMAT", b"3\n".to_vec())] {
        let path = ring.dir(0).join(name);
        fs::write(&path, &newer).expect("is written");
        let mut node = ring.command(0, &ring.dir(0)).stderr(std::process::Stdio::piped()).spawn().expect("starts");
        let _input = node.stdin.take(); // a supervised node ends with its standard input
        eventually("the node ends", || node.try_wait().expect("is asked").is_some());
        let output = node.wait_with_output().expect("has ended");
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && said.contains(&format!("{name} was written by a newer version")), "{said}");
        assert!(fs::read(&path).expect("is read") == newer && part.exists());
    }
}
