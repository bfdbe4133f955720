//! One folder holds one store. `docs up` once started an empty cluster on top of a store.

use crate::cli_serving::{Site, said};
use crate::process::Port;
use nodewright::Node;
use nodewright::machine::{Applied, StateMachine};
use std::fs;

#[track_caller]
fn check(site: &Site, line: &str, status: i32, text: &str) {
    let output = site.run(line);
    assert!(output.status.code() == Some(status) && said(&output).contains(text), "{line}: {output:?}");
}

#[test]
fn no_command_begins_a_second_store() {
    let site = Site::new();
    let marks = ["replicated_log", "cluster.json", "ring.json", "cloud.json", "client.toml server1.toml server1"];
    for (layout, marks) in marks.iter().enumerate() {
        fs::create_dir(site.0.path(&format!("d{layout}"))).unwrap();
        marks.split(' ').chain(["cluster.secret"]).for_each(|name| site.write(&format!("d{layout}/{name}"), ""));
        for (own, command) in [
            (0, "docs serve --http 127.0.0.1:0"),
            (0, "ring serve --listen 127.0.0.1:0"),
            (0, "stego serve --listen 127.0.0.1:0"),
            (0, "cloud serve --listen 127.0.0.1:0"),
            (1, "docs up"),
            (2, "ring up --base-port 0 --gateway-port 0"),
            (2, "set-network --base-port 0 --overwrite-nodes-dir"),
            (3, "cloud up"),
            (4, "stego up"),
        ] {
            if own != layout {
                check(&site, &format!("{command} --dir d{layout}"), 2, " holds ");
            }
        }
        assert_eq!(fs::read_dir(site.0.path(&format!("d{layout}"))).unwrap().count(), marks.split(' ').count() + 1);
    }
    check(&site, "docs create c --dir d3", 2, "cloud up");
    site.write("one.json", "{}");
    check(&site, "docs import c one.json --create --dry-run --dir d2", 1, "ring up");
}

#[test]
fn commands_wait_for_up_and_a_folder_with_two_stores_loses_neither() {
    let (site, port) = (Site::new(), Port::keep());
    let mut up = site.start("docs up --nodes 1 --dir s");
    // The folder appears before the addresses do. Without this wait, the test would depend on the machine's speed.
    crate::wait::eventually("the folder exists", || fs::exists(site.0.path("s")).unwrap());
    check(&site, r#"docs add c {"_id":"clustered"} --create --dir s --timeout 90s"#, 0, "");
    check(&site, "docs up --nodes 1 --dir s", 1, "running already");
    check(&site, "docs find c --dir s", 0, "clustered");
    rustix::process::kill_process(rustix::process::Pid::from_child(&up.0), rustix::process::Signal::TERM).unwrap();
    up.0.wait().unwrap();

    check(&site, r#"docs add c {"_id":"single"} --create --dir other"#, 0, "");
    fs::rename(site.0.path("other/replicated_log"), site.0.path("s/replicated_log")).unwrap();
    let _both =
        [site.start("docs up --nodes 1 --dir s"), site.start(&format!("docs serve --dir s --http {}", port.address))];
    assert!(site.until("docs find c --dir s", 0, "clustered").contains("two stores"));
    site.until(&format!("docs find c --at {}", port.address), 0, "single");
}

#[test]
fn pushes_and_pulls_follow_ring_up_without_a_pause() {
    let (site, port) = (Site::new(), Port::keep());
    site.write("photo.jpg", "a photo");
    let at = port.address;
    let mut push = site.start(&format!("ring push photo.jpg --at {at} --timeout 90s"));
    let _up = site.start(&format!("ring up --nodes 3 --base-port 0 --gateway-port {}", at.port()));
    let client = nodewright::ring::Client::new([at.to_string()]).timeout(crate::wait::HANG);
    assert_eq!(client.push_from("piped", &b"text"[..], Default::default()).unwrap().copies, 2);
    assert!(push.0.wait().unwrap().success());
    check(&site, "ring pull photo.jpg --output - --dir nodes", 0, "a photo");
}

#[test]
fn a_folder_with_own_state_machines_says_that_it_lacks_their_outputs() {
    let site = Site::new();
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/folders/ec0bfb9-machines-3-killed.tar.xz");
    assert!(
        std::process::Command::new("tar").args(["xf", archive, "-C", &site.0.path("")]).status().unwrap().success()
    );
    check(&site, "cluster backup saved --dir n1", 0, "not the outputs");
    check(&site, "cluster recover --dir n1 --dry-run --json", 0, r#""lacks_outputs":true"#);
}

/// Returns the lock of a node's folder, as a running node holds it.
fn node_lock(site: &Site, node: &str) -> fs::File {
    fs::create_dir_all(site.0.path(node)).expect("the test owns the folder");
    let lock = fs::File::create(site.0.path(&format!("{node}/lock"))).expect("the test owns the folder");
    lock.lock().expect("the test owns the folder");
    lock
}

#[test]
fn up_writes_no_new_addresses_while_the_nodes_of_an_earlier_release_run() {
    for (command, node) in [("docs", "s/n2"), ("stego", "s/server2")] {
        let site = Site::new();
        let _running = node_lock(&site, node);
        check(&site, &format!("{command} up --dir s"), 1, "running already");
        assert_eq!(fs::read_dir(site.0.path("s")).unwrap().count(), 1);
    }
}

#[test]
fn the_folder_of_a_stopped_cluster_does_not_lead_to_another_store_at_its_address() {
    let (site, other) = (Site::new(), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let at = other.local_addr().unwrap();
    for node in ["d/n1", "r/7000"] {
        node_lock(&site, node).unlock().unwrap();
    }
    site.write("d/cluster.json", &format!(r#"{{"nodes":[{{"name":"n1","http":"{at}","listen":"{at}"}}]}}"#));
    site.write("r/ring.json", &format!(r#"{{"nodes":["{at}"]}}"#));
    check(&site, "docs create c --dir d", 4, "another program");
    check(&site, "ring rm a --dir r", 4, "another program");
}

#[test]
fn a_document_does_not_lock_another_service_out_of_its_folder() {
    for service in ["ring", "stego"] {
        let site = Site::new();
        let is_marked = || fs::exists(site.0.path("s/no-documents")).unwrap();
        let mut server = site.start(&format!("{service} serve --dir s --listen 127.0.0.1:0"));
        crate::wait::eventually("the folder is marked", is_marked);
        server.0.kill().and_then(|()| server.0.wait()).unwrap();
        check(&site, "docs create c --dir s", 1, "belongs to another service");
        check(&site, "docs serve --dir s --http 127.0.0.1:0", 1, "belongs to another service");
        let _cloud = site.start("cloud serve --dir s --listen 127.0.0.1:0");
        crate::wait::eventually("the cloud allows documents", || !is_marked());
    }
}

#[test]
fn a_stopped_node_with_files_and_documents_takes_its_first_collection() {
    let (site, port) = (Site::new(), Port::keep());
    site.write("both.toml", "[documents]");
    let mut node = site.start(&format!("ring serve --config both.toml --dir s --listen {}", port.address));
    site.until(&format!("ring push both.toml --at {}", port.address), 0, "stored");
    node.0.kill().and_then(|()| node.0.wait()).unwrap();
    check(&site, "docs create c --dir s --timeout 90s", 0, "created");
}

#[derive(serde::Serialize, serde::Deserialize, Default)]
struct Sum(u32);

impl StateMachine for Sum {
    const NAME: &str = "sum";
    type Command = u32;
    type Output = u32;

    fn apply(&mut self, _: Applied, more: u32) -> u32 {
        self.0 += more;
        self.0
    }
}

#[test]
fn a_document_does_not_lock_a_program_out_of_its_folder() {
    let site = Site::new();
    let add = || {
        let mut node = Node::new("alpha", 0, 1);
        let node = node.has_replicated_log(site.0.path("s")).has_state_machine(Sum::default).start().unwrap();
        let sum = node.machine::<Sum>().propose(1, crate::wait::HANG);
        node.stop();
        sum
    };
    assert_eq!(add(), Ok(1));
    for line in
        ["docs add c {} --dir s", "docs create c --dir s", "docs serve --dir s --collections c --http 127.0.0.1:0"]
    {
        check(&site, line, 1, "belongs to another service");
    }
    site.write("s/has-documents", "");
    check(&site, "docs create c --dir s", 1, "belongs to another service");
    assert_eq!(add(), Ok(2));
}

#[test]
fn a_program_begins_no_second_store_in_the_folder_of_a_cluster() {
    let site = Site::new();
    let start = |dir: &str| Node::new("alpha", 0, 1).has_replicated_log(site.0.path(dir)).start().map(|it| it.stop());
    for dir in ["own", "cluster/n1/replicated_log"] {
        fs::create_dir_all(site.0.path(dir)).unwrap();
    }
    ["own", "cluster"].iter().for_each(|dir| site.write(&format!("{dir}/cluster.json"), "{}"));
    start("own").unwrap();
    assert!(start("cluster").unwrap_err().to_string().contains("holds a cluster"));
}
