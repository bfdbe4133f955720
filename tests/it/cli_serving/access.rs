//! Who may use a server: each way to its data needs the token or the secret, also on this machine.

use super::{Site, said};
use crate::process::{DEADLINE, Port};
use nodewright::documents::{BearerToken, Http};
use nodewright::{Node, NodeClient, Security, start_together};
use serde_json::Value;
use std::os::unix::fs::MetadataExt;

/// Runs a command that must fail and print `text`.
#[track_caller]
fn refused(site: &Site, line: &str, text: &str) {
    let output = site.run(line);
    assert!(!output.status.success() && said(&output).contains(text), "{line}: {}", said(&output));
}

#[test]
fn a_store_with_a_token_gives_strangers_neither_a_key_nor_a_backup() {
    let (site, ports) = (Site::guarded(), [Port::keep(), Port::keep()]);
    let [link, http] = ports.each_ref().map(|port| port.address);
    let serve = format!("docs serve --dir store --listen {link} --http {http} --token-file token");
    let server = site.start(&serve);
    site.until(&format!("docs create people --at {http} --token-file token"), 0, "");
    refused(&site, &format!("docs list --at {http}"), "token");
    refused(&site, &format!("cluster keys add me --right write --out me.key --at {link}"), "secret");
    refused(&site, &format!("cluster backup all.nwc --at {link}"), "secret");
    // The operator finds the secret in the node's folder, and it stays the same.
    let secret = std::fs::read_to_string(site.0.path("store/cluster.secret")).expect("the node has made it");
    site.write("kept.secret", &secret);
    drop(server);
    let _server = site.start(&serve);
    site.until(&format!("cluster members --at {link} --secret-file kept.secret"), 0, "");
}

#[test]
fn a_folder_leads_to_its_server_and_to_the_credentials_that_it_was_given() {
    let (site, port) = (Site::guarded(), Port::keep());
    let (at, given) = (port.address, "--token-file token --secret-file secret");
    let _servers = [
        site.start("docs serve --dir store --listen 127.0.0.1:0 --http 127.0.0.1:0 --token-file token"),
        site.start(&format!("cloud serve --dir cloud --listen {at} --peers {at} {given}")),
        site.start("ring serve --dir open --listen 127.0.0.1:0 --http 127.0.0.1:0 --insecure"),
    ];
    for dir in ["store", "cloud", "open"] {
        site.until(&format!("health --dir {dir}"), 0, "healthy");
        site.until(&format!("cluster members --dir {dir}"), 0, "");
    }
    site.until("docs create people --dir store", 0, "");
    site.until("ring push token --dir cloud", 0, "stored");
    site.until("ring push token --dir open", 0, "stored");
    site.until("cloud call Stats --dir cloud", 0, "");
    site.until("login --dir store", 0, "/login?code=");
    site.until("login --dir open", 0, "/login?code=");
    refused(&site, "login --dir cloud", "restart it with --http");
    refused(&site, "docs list --dir cloud", "restart it with --http");
    refused(&site, "health --dir .", "name one, as in --dir ./cloud");
    for credential in ["token", "store/cluster.secret"] {
        refused(&site, &format!("docs backup {credential} --dir store"), "input");
    }
    refused(&site, "health --dir nowhere", "no server runs in nowhere");
}

#[test]
fn the_token_of_files_and_image_tasks_holds_on_this_machine() {
    for (service, client) in [("ring", "ring list"), ("stego", "stego stats")] {
        let (site, port) = (Site::guarded(), Port::keep());
        let at = port.address;
        let _server =
            site.start(&format!("{service} serve --dir data --listen {at} --token-file token --secret-file secret"));
        site.until(&format!("{client} --at {at} --token-file token"), 0, "");
        refused(&site, &format!("{client} --at {at}"), "token");
    }
}

#[test]
fn a_token_for_one_service_closes_the_others_of_the_node() {
    let (site, ports) = (Site::guarded(), [Port::keep(), Port::keep()]);
    let [link, http] = ports.each_ref().map(|port| port.address);
    site.write("both.toml", "[http]\ntoken_file = 'token'\n[ring]\n");
    let _server = site.start(&format!("docs serve --config both.toml --dir data --listen {link} --http {http}"));
    site.until(&format!("docs list --at {http} --token-file token"), 0, "");
    refused(&site, &format!("ring list --at {link}"), "token");
}

#[test]
fn a_node_with_others_makes_no_secret_of_its_own() {
    let (site, other) = (Site::guarded(), Port::keep());
    for option in ["--peers", "--join"] {
        let line = format!("ring serve --dir data --listen 127.0.0.1:0 --token-file token {option} {}", other.address);
        refused(&site, &line, &format!("{option} {}: without a secret", other.address));
        refused(&site, &line, "fix: --secret-file cluster.secret on all nodes");
        assert!(!std::fs::exists(site.0.path("data")).expect("readable"), "nothing is written");
    }
}

#[test]
fn a_node_with_others_needs_their_secret_and_their_token() {
    let (site, other) = (Site::guarded(), Port::keep());
    let place = format!("--name alpha --dir data --listen 127.0.0.1:0 --peers {}", other.address);
    for command in ["node", "docs serve", "ring serve", "stego serve", "cloud serve"] {
        refused(&site, &format!("{command} {place}"), "fix: --secret-file cluster.secret on all nodes");
    }
    for command in ["docs serve", "ring serve", "stego serve", "cloud serve --http 127.0.0.1:0"] {
        let line = format!("{command} {place} --secret-file secret");
        refused(&site, &line, "fix: --token-file client.token on all nodes");
    }
    assert!(site.run("keygen --token new.token").status.success());
    assert!(BearerToken::load(site.0.path("new.token")).is_ok());
}

#[test]
fn the_first_node_of_a_grown_cluster_makes_no_secret_of_its_own() {
    let (site, port) = (Site::guarded(), Port::keep());
    let first = format!("ring serve --name first --dir first --listen {}", port.address);
    let servers = [
        site.start(&format!("{first} --insecure")),
        site.start(&format!("ring join {} --name second --dir second --listen 127.0.0.1:0 --insecure", port.address)),
    ];
    site.until(&format!("cluster members --at {}", port.address), 0, "second");
    drop(servers);
    refused(&site, &first, "--dir first: without a secret");
}

#[test]
fn a_lone_server_without_options_serves_only_those_who_can_read_its_folder() {
    let (site, ports) = (Site::guarded(), [Port::keep(), Port::keep(), Port::keep()]);
    let [link, http, ring] = ports.each_ref().map(|port| port.address);
    let _servers = [
        site.start(&format!("docs serve --dir store --listen {link} --http {http}")),
        site.start(&format!("ring serve --dir files --listen {ring}")),
    ];
    site.until("status --dir store", 0, "");
    site.until("docs create people --dir store", 0, "");
    site.until(&format!("docs list --at {http} --token-file store/client.token"), 0, "people");
    site.until("cluster backup all.nwc --dir store", 0, "");
    site.until("ring push token --dir files", 0, "stored");
    refused(&site, &format!("docs list --at {http}"), "token");
    refused(&site, &format!("cluster members --at {link}"), "secret");
    refused(&site, &format!("ring list --at {ring}"), "token");
    for file in ["store/client.token", "store/cluster.secret"] {
        assert_eq!(std::fs::metadata(site.0.path(file)).expect("it was made").mode() & 0o777, 0o600);
    }
}

#[test]
#[ignore = "slow"]
fn a_local_cluster_serves_only_those_who_can_read_its_folder() {
    let site = Site::guarded();
    let _clusters =
        ["docs up --nodes 1 --dir docs", "ring up --nodes 1 --base-port 0 --gateway-port 0", "stego up --servers 1"]
            .map(|line| site.start(line));
    site.until("docs list --dir docs", 0, "");
    site.until("ring push token --dir nodes", 0, "stored");
    site.until("stego stats --config stego-cluster/client.toml", 0, "yes");
    let read = |file| std::fs::read_to_string(site.0.path(file)).expect("it was written");
    let json = |file| serde_json::from_str::<Value>(&read(file)).expect("JSON");
    let (docs, ring) = (json("docs/cluster.json"), json("nodes/ring.json"));
    let text = |value: &Value| value.as_str().expect("an address").to_owned();
    // The ring's commands look for the token in the default folder, too.
    site.until(&format!("ring list --at {}", text(&ring["gateway"])), 0, "token");
    let stranger = Site::guarded();
    stranger.write("client.toml", &read("stego-cluster/client.toml"));
    refused(&stranger, "stego stats --config client.toml", "token");
    refused(&stranger, &format!("docs list --at {}", text(&docs["nodes"][0]["http"])), "token");
    for address in [&ring["gateway"], &ring["nodes"][0]] {
        refused(&stranger, &format!("ring list --at {}", text(address)), "token");
    }
}

#[test]
fn a_variable_that_would_be_ignored_stops_the_start() {
    let site = Site::guarded();
    for (line, text) in [
        ("NODEWRIGHT_TOKENFILE=token docs serve --dir data --http 127.0.0.1:0", "did you mean 'token_file'"),
        ("NODEWRIGHT_RING_COPIES=3 docs serve --dir data --http 127.0.0.1:0", "has no effect without ring.dir"),
        ("NODEWRIGHT_TOKEN_FILE=token docs up --dir data", "NODEWRIGHT_TOKEN_FILE would have no effect"),
        ("NODEWRIGHT_TOKEN_FILE=token ring up --dir data --base-port 0 --no-gateway", "would have no effect"),
        ("NODEWRIGHT_TOKEN_FILE=token stego up --dir data", "would have no effect"),
        ("NODEWRIGHT_TOKEN_FILE=token cloud up --dir data", "would have no effect"),
    ] {
        refused(&site, line, text);
        assert!(!std::fs::exists(site.0.path("data")).expect("readable"), "{line}");
    }
}

#[test]
fn the_nodes_of_one_program_share_a_secret_if_one_has_a_token() {
    let site = Site::guarded();
    let [mut alpha, beta] = ["alpha", "beta"].map(|name| Node::new(name, 0, 2).has_documents(site.0.path(name)).take());
    alpha.has_http(Http::from("127.0.0.1:0").token(BearerToken::new("0123456789abcdef").expect("a token")));
    let nodes = start_together([alpha, beta]).expect("they start");
    nodes[1].documents().timeout(DEADLINE).create_collection("people").expect("both nodes are connected");
    for node in &nodes {
        let address = node.local_addr().expect("listens").to_string();
        assert!(NodeClient::connect([address], Security::LoopbackOnly).is_err());
    }
    nodes.iter().for_each(|node| node.stop());
}
