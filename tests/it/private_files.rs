//! Other users of the machine cannot read what nodes and commands write.

use crate::node_api::DEADLINE;
#[cfg(feature = "cli")]
use crate::wait::eventually;
use nodewright::node::Node;
use nodewright::protocol::delivery::Delivery;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// All files and folders below `dir` that other users can read.
fn open_to_others(dir: &Path) -> Vec<PathBuf> {
    let mut open = Vec::new();
    for entry in std::fs::read_dir(dir).expect("is read").filter_map(Result::ok) {
        let Ok(metadata) = entry.metadata() else { continue }; // it was removed just now
        if metadata.permissions().mode() & 0o077 != 0 {
            open.push(entry.path());
        }
        if metadata.is_dir() {
            open.extend(open_to_others(&entry.path()));
        }
    }
    open
}

#[cfg(feature = "replicated_log")]
#[test]
fn other_users_cannot_read_the_data_of_a_node_in_a_program() {
    let dir = std::env::temp_dir().join(format!("nodewright-modes-{}", std::process::id()));
    std::fs::create_dir_all(&dir).expect("a directory");
    let mut node = Node::new("alpha", 0, 1);
    node.has_replicated_log(dir.join("data")).trace(dir.join("alpha.trace"));
    let running = node.start().expect("starts");
    let receipt = running.broadcast(Delivery::Total, "a secret").expect("sent");
    receipt.wait(DEADLINE).expect("is stored");
    running.stop();
    assert!(dir.join("data").read_dir().expect("is there").count() >= 3, "there is data");
    assert_eq!(open_to_others(&dir), [] as [PathBuf; 0]);
    std::fs::remove_dir_all(&dir).expect("is removed");
}

#[cfg(all(feature = "cli", feature = "http"))]
#[test]
fn root_is_told_that_the_owner_of_a_folder_cannot_read_its_new_files() {
    let site = crate::cli_serving::Site::new();
    let add = || site.until("docs add notes {} --create --dir store", 0, "added");
    assert!(!add().contains("chown"));
    if std::os::unix::fs::chown(site.0.path("store/lock"), Some(4321), None).is_err() {
        return crate::skipped::not_tested("the folder of another user: that needs root");
    }
    assert!(add().contains("chown -R 4321"));
}

#[cfg(all(feature = "cli", feature = "http"))]
#[test]
fn other_users_cannot_read_the_data_of_a_command() {
    use crate::no_process_left::{children, start};
    let started = start("modes", &["docs", "up", "--nodes", "2"], true);
    eventually("the nodes run", || children(started.child.id()).len() == 2);
    eventually("there is data", || started.dir.join("data/n2").read_dir().is_ok_and(|files| files.count() >= 3));
    assert_eq!(open_to_others(&started.dir), [] as [PathBuf; 0]);
}
