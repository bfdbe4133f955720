//! Our own clients, curl, Python and Chromium.

use super::*;
use nodewright_lab::browser::Browser;
use serde_json::json;

#[test]
fn the_client_writes_reads_and_watches() {
    let mut scene = Scene::new();
    let store = scene.good_store();
    assert!(store.page_login().unwrap().starts_with(&format!("{}/login?code=", https(&store))));
    let mut client = scene.client(&[https(&store)]);
    let created = client.create_collection("c").unwrap();
    // Many records of TLS, and more than its buffers hold.
    let document = json!({ "_id": "a", "text": "x".repeat(500_000) });
    client.insert("c", &document).unwrap();
    assert!(client.get("c", "a").unwrap().unwrap().document == document);
    let change = client.watch(Some("c"), Some(created.index), None).next_timeout(DEADLINE).unwrap().unwrap();
    assert!(change.name == "change" && change.data["document"] == document);
}

#[test]
fn the_command_trusts_the_named_authority_or_else_the_system() {
    let mut scene = Scene::new();
    let (url, ca) = (https(&scene.good_store()), scene.ca());
    check(nodewright(&["docs", "create", "c", "--at", &url]), 1, "--tls-ca");
    check(
        nodewright(&["docs", "create", "c", "--at", &url, "--tls-ca", "missing.crt"]),
        2,
        "missing.crt cannot be read",
    );
    check(nodewright(&["docs", "create", "c", "--at", &url, "--tls-ca", &ca]), 0, "");
    let (system, program) = (format!("SSL_CERT_FILE={ca}"), env!("CARGO_BIN_EXE_nodewright"));
    check(run("env", &[&system, program, "docs", "count", "c", "--at", &url]), 0, "0");
}

#[test]
fn the_commands_push_and_pull_through_a_gateway_and_log_in() {
    let mut scene = Scene::new();
    let (gateway, ca) = (scene.gateway(true), scene.ca());
    let (url, sent, fetched) = (format!("https://{}", gateway.local_addr()), scene.dir.path("a"), scene.dir.path("b"));
    std::fs::write(&sent, (0..1_000_000).map(|at| (at % 251) as u8).collect::<Vec<u8>>()).unwrap();
    check(nodewright(&["ring", "push", &sent, "--at", &url, "--tls-ca", &ca]), 0, "");
    check(nodewright(&["ring", "pull", "a", "--output", &fetched, "--at", &url, "--tls-ca", &ca]), 0, "");
    assert!(std::fs::read(&fetched).unwrap() == std::fs::read(&sent).unwrap());
    check(nodewright(&["ring", "list", "--at", &url]), 1, "not signed by a trusted authority");
    check(nodewright(&["ring", "list", "--at", &gateway.local_addr().to_string()]), 1, "needs TLS");

    let token = scene.dir.path("token");
    let page = nodewright::Pages::from("127.0.0.1:0").token_file(&token);
    let node = scene.start(Node::new("alone", 0, 1).has_pages(page).has_tls(tls(&scene.good)));
    let url = format!("https://{}", node.page_addr().unwrap());
    check(nodewright(&["login", &url, "--token-file", &token, "--tls-ca", &ca]), 0, &format!("{url}/login?code="));
    check(nodewright(&["login", &url.replace("https", "http"), "--token-file", &token]), 1, "needs TLS");
}

const PYTHON: &str = r#"
import json, socket, ssl, sys, urllib.request
ca, store, gateway, file = sys.argv[1:]
context = ssl.create_default_context(cafile=ca)
print(json.load(urllib.request.urlopen(store + "/v1/collections/c/documents/a", context=context))["document"]["by"])
connection = socket.create_connection(("127.0.0.1", int(gateway)))
# A file counts as complete only if TLS ends with its closing message.
with context.wrap_socket(connection, server_hostname="localhost", suppress_ragged_eofs=False) as text:
    text.sendall(b"FILE PULL a\n")
    assert text.makefile("rb").read() == open(file, "rb").read()
"#;

#[test]
#[ignore = "needs Python and curl"]
fn python_and_curl_use_the_store_the_page_and_the_gateway() {
    let mut scene = Scene::new();
    let (store, gateway, ca) = (scene.good_store(), scene.gateway(true), scene.ca());
    let curl = |args: &[&str]| run("curl", &[&["--silent", "--show-error", "--fail", "--cacert", &ca], args].concat());
    let collection = format!("{}/v1/collections/c", https(&store));
    check(curl(&["-X", "PUT", &collection]), 0, "receipt");
    check(
        curl(&["--tls-max", "1.2", "-d", r#"{"_id":"a","by":"curl"}"#, &format!("{collection}/documents")]),
        0,
        "receipt",
    );
    check(curl(&["--location", "--cookie", "", &store.page_login().unwrap()]), 0, "As seen from alone");

    let (sent, fetched) = (scene.dir.path("sent"), scene.dir.path("fetched"));
    std::fs::write(&sent, (0..3_000_000).map(|at| (at % 251) as u8).collect::<Vec<u8>>()).unwrap();
    let file = format!("https://{}/files/a", gateway.local_addr());
    check(curl(&["--upload-file", &sent, &file]), 0, "3000000");
    check(curl(&["--output", &fetched, &file]), 0, "");
    assert!(std::fs::read(&fetched).unwrap() == std::fs::read(&sent).unwrap());

    let port = gateway.local_addr().port().to_string();
    check(run("python3", &["-c", PYTHON, &ca, &https(&store), &port, &sent]), 0, "curl");
}

#[test]
#[ignore = "needs Chromium"]
fn a_browser_logs_in_and_gets_live_changes() {
    let mut scene = Scene::new();
    let (store, browser) = (scene.good_store(), Browser::start());
    let tab = browser.tab();
    // Chromium has no option for a further authority. The other clients check the certificate.
    tab.call("Security.setIgnoreCertificateErrors", json!({ "ignore": true }));
    tab.goto(&store.page_login().unwrap());
    assert_eq!(tab.eval("location.protocol"), "https:");
    assert_eq!(tab.call("Network.getCookies", json!({}))["cookies"][0]["secure"], true);
    scene.client(&[https(&store)]).create_collection("harbours").unwrap();
    tab.wait_for_text("main", "harbours");
}
