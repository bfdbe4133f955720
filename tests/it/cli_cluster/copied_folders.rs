//! Copies of members' folders: older ones, moved ones, and originals that return.

use super::*;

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
        (nodes, servers)
    }

    #[track_caller]
    fn has_collection(&self, node: usize, name: &str) {
        self.site.until(&format!("docs count {name} {}", self.http(node)), 0, "0");
    }

    /// Waits until the place of `folder` has another stamp than `old`, and returns the file.
    fn await_stamp(&self, folder: &str, old: &str) -> String {
        let file = self.site.0.path(&format!("{folder}/replicated_log/PLACE"));
        let read = || std::fs::read_to_string(&file).unwrap_or_default();
        crate::wait::state("a new stamp", read, |text| text.contains("stamp") && text != old)
    }

    fn was_replaced(&self, node: usize) -> bool {
        std::fs::exists(self.site.0.path(&format!("n{node}/replicated_log/damaged"))).expect("a readable folder")
    }
}

/// `restore` puts the folder `older` in the place of `n2`.
fn restore_beside_a_voter_that_lags(restore: &str) {
    let (nodes, [first, second, third]) = Nodes::three();
    nodes.await_stamp("n2", "");
    drop(third);
    nodes.shell("cp -a n2 older");
    let older = std::fs::read_to_string(nodes.site.0.path("older/replicated_log/PLACE")).expect("a place");
    let third = nodes.founder(2);
    nodes.await_stamp("n2", &older);
    nodes.create(2, "before");
    drop(second);
    nodes.create(2, "acknowledged");
    drop((first, third));

    nodes.shell(restore);
    let _servers = [nodes.founder(1), nodes.founder(2)];
    nodes.health(2, 1, "may be a copy");
    nodes.health(1, 1, "no majority");
    let _first = nodes.founder(0);
    (0..3).for_each(|node| nodes.has_collection(node, "acknowledged"));
    assert!(nodes.was_replaced(2));
}

#[test]
fn an_older_copy_and_a_voter_that_lags_erase_no_write() {
    restore_beside_a_voter_that_lags("rm -r n2 && mv older n2");
}

#[test]
fn an_older_copy_that_overwrites_the_files_erases_no_write() {
    restore_beside_a_voter_that_lags("cp -a older/. n2");
}

#[test]
fn a_copy_of_a_quiet_node_is_noticed_although_it_overwrites_the_files() {
    let (nodes, [_first, _second, third]) = Nodes::three();
    let older = nodes.await_stamp("n2", "");
    let older = nodes.await_stamp("n2", &older);
    nodes.await_stamp("n2", &older);
    drop(third);
    nodes.expect("cluster unfence --dir n2", 1, "has no fence");
    std::fs::write(nodes.site.0.path("n2/replicated_log/PLACE"), older).expect("a writable file");
    nodes.expect("cluster unfence --dir n2", 0, "now counts as the member");

    // The operator's word must not hold a second time.
    let vouched = nodes.await_stamp("n2", "");
    nodes.shell("cp -a n2 vouched");
    let third = nodes.founder(2);
    nodes.await_stamp("n2", &vouched);
    nodes.has_collection(2, "c2");
    drop(third);
    assert!(!nodes.was_replaced(2));
    nodes.shell("cp -a vouched/. n2");
    let _third = nodes.founder(2);
    crate::wait::eventually("the copy is replaced", || nodes.was_replaced(2));
}

/// `restore` puts the folder `older`, or a part of it, in the place of `n2`.
fn restore_under_a_running_node(restore: &str) {
    let (nodes, [_first, _second, third]) = Nodes::three();
    nodes.await_stamp("n2", "");
    drop(third);
    nodes.shell("cp -a n2 older");
    let older = nodes.await_stamp("older", "");
    let _third = nodes.founder(2);
    nodes.create(2, "acknowledged");
    nodes.await_stamp("n2", &older);
    nodes.shell(restore);
    crate::wait::eventually("the copy is replaced", || nodes.was_replaced(2));
    nodes.has_collection(2, "acknowledged");
}

#[test]
fn a_copy_that_takes_the_place_of_a_running_folder_gets_no_stamp() {
    restore_under_a_running_node("mv n2 away && mv older n2");
}

#[test]
fn a_copy_that_overwrites_the_place_of_a_running_node_gets_no_stamp() {
    restore_under_a_running_node("cp older/replicated_log/PLACE n2/replicated_log");
}

#[test]
fn the_original_of_a_moved_folder_never_votes_again() {
    let (nodes, [first, second, third]) = Nodes::three();
    drop(third);
    nodes.move_folders("n2");
    let third = nodes.founder(2);
    nodes.site.until(&format!("cluster add n2 {}", nodes.at(0)), 0, "with a vote");
    nodes.create(2, "before");
    nodes.site.until(&format!("status {}", nodes.at(1)), 0, "");
    drop(second);
    nodes.create(2, "acknowledged");
    drop((first, third));

    nodes.shell("mv n2 new.n2 && mv old.n2 n2");
    let (_second, _third) = (nodes.founder(1), nodes.founder(2));
    nodes.health(1, 1, "no majority");
    let _first = nodes.founder(0);
    nodes.health(2, 1, "removed from the group");
    nodes.has_collection(1, "acknowledged");
}

#[test]
fn a_cluster_whose_folders_have_all_moved_serves_by_itself() {
    let (nodes, servers) = Nodes::three();
    drop(servers);
    nodes.move_folders("n0 n1 n2");
    let _servers = [0, 1, 2].map(|node| nodes.founder(node));
    (0..3).for_each(|node| nodes.has_collection(node, "c2"));
    nodes.create(1, "later");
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
    assert!(!nodes.was_replaced(1));

    drop(second);
    nodes.shell("rm -r n1 && mv old.n1 n1");
    let _original = nodes.founder(1);
    nodes.health(1, 1, "has taken its place");
}

#[test]
fn an_original_is_ignored_after_all_folders_have_moved() {
    let (nodes, servers) = Nodes::three();
    drop(servers);
    nodes.move_folders("n0 n1 n2");
    let [first, second, third] = [0, 1, 2].map(|node| nodes.founder(node));
    (0..3).for_each(|node| nodes.create(node, &format!("before{node}")));
    nodes.site.until(&format!("status {}", nodes.at(1)), 0, "");
    // One of the copies may have lagged, and was replaced.
    let kept = if nodes.was_replaced(2) { 0 } else { 2 };
    drop(second);
    nodes.create(2, "acknowledged");
    drop((first, third));

    nodes.shell(&format!("rm -r n{kept} && mv old.n{kept} n{kept}"));
    let _servers = [nodes.founder(1), nodes.founder(kept)];
    [kept, 1].into_iter().for_each(|node| nodes.health(node, 1, "has taken its place"));
    let _last = nodes.founder(2 - kept);
    nodes.has_collection(1, "acknowledged");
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
