//! Copies of members' folders: older ones, moved ones, disk snapshots, and originals that return.

use super::*;
use std::os::unix::fs::MetadataExt;

impl Nodes {
    fn shell(&self, line: &str) {
        let status = std::process::Command::new("sh").args(["-c", line]).current_dir(self.site.0.path("")).status();
        assert!(status.expect("sh runs").success(), "{line}");
    }

    /// Puts a copy in the place of each folder, and keeps the original as `old.NAME`.
    fn move_folders(&self, names: &str) {
        self.shell(&format!("for n in {names}; do mv $n old.$n && cp -a old.$n $n || exit 1; done"));
    }

    fn three() -> (Self, [Server; 3]) {
        let nodes = Nodes::new("docs");
        let servers = [0, 1, 2].map(|node| nodes.founder(node));
        (0..3).for_each(|node| nodes.create(node, &format!("c{node}")));
        nodes.await_marks();
        (nodes, servers)
    }

    #[track_caller]
    fn has_collection(&self, node: usize, name: &str) {
        self.site.until(&format!("docs count {name} {}", self.http(node)), 0, "0");
    }

    /// Waits until each node has stored a mark of both others.
    fn await_marks(&self) {
        for node in 0..3 {
            let file = self.site.0.path(&format!("n{node}/replicated_log/WITNESS"));
            let ids = [0, 1, 2].map(|peer| self.replica_id(peer));
            let knows_peers = |bytes: &Vec<u8>| ids.iter().all(|id| bytes.windows(id.len()).any(|part| part == id));
            crate::wait::state("the marks of all peers", || std::fs::read(&file).unwrap_or_default(), knows_peers);
        }
    }

    /// Returns the replica id of a node, as its peers store it.
    fn replica_id(&self, node: usize) -> Vec<u8> {
        let file = std::fs::read(self.site.0.path(&format!("n{node}/replicated_log/IDENTITY"))).expect("an identity");
        let (_, replica) = nodewright::protocol::replicated_log::read_identity(&file).expect("an intact identity");
        postcard::to_vec(&replica).expect("a number")
    }

    fn was_replaced(&self, node: usize) -> bool {
        std::fs::exists(self.site.0.path(&format!("n{node}/replicated_log/damaged"))).expect("a readable folder")
    }
}

/// `save` keeps the folder `n2`, and `restore` puts it back after a write that `n1` has missed.
fn restore_beside_a_voter_that_lags(save: &str, restore: &str, option: &str, cause: &str) {
    let (nodes, [first, second, third]) = Nodes::three();
    drop(third);
    nodes.shell(save);
    // With the option, the voter that lags never sees a later state.
    let second = option.is_empty().then_some(second);
    let third = nodes.founder(2);
    nodes.create(2, "before");
    if second.is_some() {
        let mark_of_third = || {
            let (file, id) = (std::fs::read(nodes.site.0.path("n1/replicated_log/WITNESS")), nodes.replica_id(2));
            let file = file.expect("a file");
            file.windows(id.len() + 12).filter(|part| part.starts_with(&id)).map(<[u8]>::to_vec).collect::<Vec<_>>()
        };
        let (old, mut round) = (mark_of_third(), 0);
        crate::wait::eventually("a later mark", || {
            round += 1;
            nodes.create(2, &format!("round{round}"));
            mark_of_third() != old
        });
    }
    drop(second);
    nodes.create(2, "acknowledged");
    drop((first, third));

    nodes.shell(restore);
    let peers = format!("--peers {}", [0, 1, 2].map(|node| nodes.ports[node][0].address.to_string()).join(","));
    let _second = nodes.founder(1);
    nodes.health(1, 1, "no majority");
    let _third = nodes.start(2, &format!("{peers} {option}"));
    nodes.health(2, 1, cause);
    let _first = nodes.founder(0);
    (0..3).for_each(|node| nodes.has_collection(node, "acknowledged"));
    assert!(nodes.was_replaced(2));
}

/// A snapshot of a disk keeps the files with their creation times. Links keep them here, and a copy keeps their bytes.
const SAVE_SNAPSHOT: &str = "cp -al n2 links && cp -a n2 bytes";
const RESTORE_SNAPSHOT: &str = "rm -r n2 && cp -a bytes/. links && mv links n2";

#[test]
fn an_older_copy_and_a_voter_that_lags_erase_no_write() {
    restore_beside_a_voter_that_lags("cp -a n2 older", "rm -r n2 && mv older n2", "", "has gone back");
}

#[test]
fn an_older_copy_that_overwrites_the_files_erases_no_write() {
    restore_beside_a_voter_that_lags("cp -a n2 older", "cp -a older/. n2", "", "has gone back");
}

#[test]
fn a_disk_snapshot_and_a_voter_that_lags_erase_no_write() {
    restore_beside_a_voter_that_lags(SAVE_SNAPSHOT, RESTORE_SNAPSHOT, "", "has gone back");
}

#[test]
fn a_disk_snapshot_without_a_witness_erases_no_write_if_the_operator_names_it() {
    restore_beside_a_voter_that_lags(SAVE_SNAPSHOT, RESTORE_SNAPSHOT, "--restored", "was restored");
}

#[test]
fn a_running_node_notices_that_its_folder_was_exchanged() {
    let (nodes, [_first, _second, third]) = Nodes::three();
    drop(third);
    nodes.shell("cp -a n2 older");
    let _third = nodes.founder(2);
    nodes.create(2, "acknowledged");
    nodes.shell("mv n2 away && mv older n2");
    crate::wait::eventually("the copy is replaced", || nodes.was_replaced(2));
    nodes.has_collection(2, "acknowledged");
}

#[test]
fn a_single_store_notices_that_its_folder_was_exchanged_for_a_fresh_copy() {
    let nodes = Nodes::new("docs");
    let _alone = nodes.start(3, "");
    nodes.create(3, "kept");
    nodes.shell("cp -a n3 copy && mv n3 away && mv copy n3");
    // Each start creates this file anew.
    let inode = || std::fs::metadata(nodes.site.0.path("n3/replicated_log/WITNESS")).map(|file| file.ino()).ok();
    let copied = inode();
    crate::wait::eventually("the node restarts", || inode() != copied);
    nodes.has_collection(3, "kept");
}

#[test]
fn a_moved_folder_keeps_its_data_and_its_original_never_votes_again() {
    let (nodes, [first, second, third]) = Nodes::three();
    drop(third);
    nodes.move_folders("n2");
    let third = nodes.founder(2);
    nodes.create(2, "before");
    assert!(!nodes.was_replaced(2));
    drop(second);
    nodes.create(2, "acknowledged");
    drop((first, third));

    nodes.shell("mv n2 new.n2 && mv old.n2 n2");
    let _first = nodes.founder(0);
    nodes.health(0, 1, "no majority");
    let _original = nodes.founder(2);
    nodes.health(2, 1, "has gone back");
    let _second = nodes.founder(1);
    (0..3).for_each(|node| nodes.has_collection(node, "acknowledged"));
}

#[test]
fn a_cluster_whose_folders_have_all_moved_serves_by_itself() {
    let (nodes, servers) = Nodes::three();
    drop(servers);
    nodes.move_folders("n0 n1 n2");
    let _servers = [0, 1, 2].map(|node| nodes.founder(node));
    (0..3).for_each(|node| nodes.has_collection(node, "c2"));
    nodes.create(1, "later");
    assert!((0..3).all(|node| !nodes.was_replaced(node)));
}

#[test]
fn an_older_copy_of_a_single_store_gives_out_new_revisions_after_a_recovery() {
    let nodes = Nodes::new("docs");
    let write = || {
        nodes.expect(&format!(r#"docs add notes {{"_id":"a"}} {}"#, nodes.http(3)), 0, "");
        nodes.json(&format!("docs get notes a {}", nodes.http(3)), 0)["revision"].as_u64().expect("a revision")
    };
    let alone = nodes.start(3, "");
    nodes.create(3, "notes");
    drop(alone);
    nodes.shell("cp -a n3 older");
    let alone = nodes.start(3, "");
    nodes.has_collection(3, "notes");
    let lost = write();
    drop(alone);

    nodes.shell("rm -r n3 && mv older n3");
    let refusing = nodes.start(3, "--restored");
    nodes.health(3, 1, "cluster recover");
    drop(refusing);
    nodes.expect("cluster recover --dir n3", 0, "Recovered.");
    let _alone = nodes.start(3, "");
    nodes.has_collection(3, "notes");
    assert!(write() > lost + 1_000_000);
}

#[test]
fn a_single_store_and_a_renamed_folder_start_as_before() {
    let nodes = Nodes::new("docs");
    let alone = nodes.start(3, "");
    nodes.create(3, "kept");
    drop(alone);
    nodes.move_folders("n3");
    let _alone = nodes.start(3, "");
    nodes.has_collection(3, "kept");

    let (nodes, servers) = Nodes::three();
    drop(servers);
    nodes.shell("mv n1 away && mv away n1");
    nodes.expect("cluster unfence --dir n1", 1, "has no fence");
    let _servers = [0, 1].map(|node| nodes.founder(node));
    nodes.create(1, "later");
    assert!(!nodes.was_replaced(1));
}

#[test]
fn the_operator_can_vouch_for_a_moved_folder_when_a_voter_is_lost() {
    let (nodes, servers) = Nodes::three();
    drop(servers);
    nodes.move_folders("n1");
    let (_first, second) = (nodes.founder(0), nodes.founder(1));
    nodes.health(1, 1, "cluster unfence");
    drop(second);
    nodes.expect("cluster unfence --dir n1", 0, "now counts as the member");
    let second = nodes.founder(1);
    nodes.has_collection(1, "c2");
    nodes.create(1, "later");
    assert!(!nodes.was_replaced(1));

    drop(second);
    nodes.shell("rm -r n1 && mv old.n1 n1");
    let _original = nodes.founder(1);
    nodes.health(1, 1, "has gone back");
}

#[test]
fn the_moved_folder_of_a_removed_member_stays_outside() {
    let (nodes, [_first, _second, third]) = Nodes::three();
    drop(third);
    nodes.site.until(&format!("cluster remove n2 {}", nodes.at(0)), 0, "");
    nodes.move_folders("n2");
    let _third = nodes.founder(2);
    nodes.health(2, 1, "removed from the group");
}

#[test]
fn waiting_copies_keep_a_first_node_without_its_disk_from_founding() {
    let nodes = Nodes::new("docs");
    let servers = [nodes.start(0, ""), nodes.joiner(1, 0), nodes.joiner(2, 0)];
    for node in 1..3 {
        nodes.site.until(&format!("cluster add n{node} {}", nodes.at(0)), 0, "with a vote");
        nodes.create(node, &format!("c{node}"));
    }
    drop(servers);
    nodes.move_folders("n1 n2");
    nodes.remove("n0");
    let _copies = [1, 2].map(|node| nodes.joiner(node, 0));
    nodes.health(1, 1, "may be a copy");
    let _first = nodes.start(0, "");
    nodes.health(0, 1, "misses");
}
