//! The options of the serving commands.

use super::*;
use crate::cli_serving::Site;
use crate::process::Port;

#[test]
fn servers_take_a_certificate_and_a_public_address() {
    let (site, [documents, gateway, ring]) = (Site::new(), [(); 3].map(|()| Port::keep()));
    Authority::new(site.0.path(""), "ca").unwrap().issue("alpha", &["127.0.0.1"]).unwrap();
    let (tls, client) = ("--tls-cert alpha.crt --tls-key alpha.key", "--token-file token --tls-ca ca.crt");
    let (documents, gateway, ring) = (&documents.address, &gateway.address, &ring.address);
    let _servers = [
        format!(
            "docs serve --dir store --http {documents} --token-file token --public-url https://alpha.example {tls}"
        ),
        format!("ring serve --dir ring --listen {ring} --token-file token"),
        format!("ring gateway --listen {gateway} --nodes {ring} --token-file token {tls}"),
    ]
    .map(|line| site.start(&line));
    site.until(&format!("docs create c --at https://{documents} {client}"), 0, "");
    site.until(&format!("login {documents} {client}"), 0, "https://alpha.example/login?code=");
    site.until(&format!("ring list --at https://{gateway} {client}"), 0, "");
}

#[test]
fn a_mistake_names_its_option() {
    let site = Site::new();
    Authority::new(site.0.path(""), "ca").unwrap().issue("alpha", &["127.0.0.1"]).unwrap();
    let (store, wrong_key) = ("docs serve --dir store --http 127.0.0.1:0", "--tls-cert alpha.crt --tls-key ca.key");
    for (line, message) in [
        (format!("{store} {wrong_key}"), "--tls-cert alpha.crt: ca.key is not the key"),
        (format!("{store} --tls-cert alpha.crt"), "--tls-key"),
        (format!("{store} --public-url alpha.example"), "--public-url alpha.example: "),
        ("node --name a --listen 127.0.0.1:0 --tls-cert alpha.crt --tls-key alpha.key".into(), "fix: --http"),
        (
            format!("ring gateway --listen 127.0.0.1:0 --nodes 127.0.0.1:0 {wrong_key}"),
            "--tls-key: ca.key is not the key",
        ),
    ] {
        let output = site.run(&line);
        check((output.status.code().unwrap_or(-1), String::from_utf8_lossy(&output.stderr).into()), 2, message);
    }
}

#[test]
fn files_and_image_tasks_travel_encrypted_on_the_port_of_the_node() {
    let (site, port) = (Site::new(), Port::keep());
    let authority = Authority::new(site.0.path(""), "ca").unwrap();
    authority.issue("alpha", &["127.0.0.1"]).unwrap();
    Authority::new(site.0.path(""), "other").unwrap();
    let (address, tls) = (port.address, "--tls-cert alpha.crt --tls-key alpha.key");
    let serve = format!("cloud serve --dir data --listen {address} --token-file token {tls}");
    let server = site.start(&serve);
    let plain = format!("--at {address} --token-file token");
    let content = "0123456789".repeat(300_000);
    site.write("large", &content);
    site.until(&format!("ring push large {plain} --tls-ca ca.crt"), 0, "stored");
    for client in [format!("{plain} --tls-ca ca.crt"), plain.clone()] {
        assert!(site.until(&format!("ring pull large -o - {client}"), 0, "").starts_with(&content));
        site.until(&format!("stego stats {client}"), 0, "");
    }
    for command in ["ring list", "stego stats"] {
        let refused = site.run(&format!("{command} {plain} --tls-ca other.crt"));
        assert!(!refused.status.success() && crate::cli_serving::said(&refused).contains("authorit"), "{refused:?}");
    }
    // A running server would keep its certificate, because the new one has none of its names.
    drop(server);
    authority.issue("alpha", &["alpha.example"]).unwrap();
    let _server = site.start(&serve);
    site.until(&format!("ring list {plain} --tls-ca ca.crt"), 1, "not for this host");
}

#[test]
fn a_token_crosses_a_network_unencrypted_only_on_request() {
    let site = Site::guarded();
    // Each line is refused before anything listens or connects.
    for (line, message) in [
        ("docs serve --dir store --http 0.0.0.0:0", "--http 0.0.0.0:0: others can reach this address, and without TLS"),
        ("ring serve --dir ring --listen 127.0.0.1:0 --http 0.0.0.0:0", "in a private network, --plain-http\n"),
        ("ring gateway --listen 0.0.0.0:0 --nodes 127.0.0.1:0 --token-file token", "add --tls-cert and --tls-key"),
        ("ring gateway --listen 127.0.0.1:0 --s3-listen 0.0.0.0:0 --nodes 127.0.0.1:0", "--s3-listen 0.0.0.0:0: "),
        ("ring gateway --listen 127.0.0.1:0 --nodes 0.0.0.0:0 --token-file token", "their authority with --tls-ca"),
        ("ring up --host 0.0.0.0 --base-port 0 --gateway-port 0", "add --plain-http"),
    ] {
        let output = site.run(line);
        check((output.status.code().unwrap_or(-1), String::from_utf8_lossy(&output.stderr).into()), 2, message);
    }
    let mut node = Node::new("alpha", 0, 1);
    assert!(node.has_pages("0.0.0.0:0").check().is_err() && node.plain_http().check().is_ok());
}

#[test]
fn a_gateway_uses_tls_with_nodes_that_have_certificates() {
    let (site, ports) = (Site::guarded(), [(); 3].map(|()| Port::keep()));
    Authority::new(site.0.path(""), "ca").unwrap().issue("alpha", &["127.0.0.1"]).unwrap();
    Authority::new(site.0.path(""), "other").unwrap();
    let [ring, gateway, misled] = ports.each_ref().map(|port| port.address);
    let _servers = [
        format!("ring serve --dir ring --listen {ring} --token-file token --tls-cert alpha.crt --tls-key alpha.key"),
        format!("ring gateway --listen {gateway} --nodes {ring} --token-file token --tls-ca ca.crt"),
        format!("ring gateway --listen {misled} --nodes {ring} --token-file token --tls-ca other.crt"),
    ]
    .map(|line| site.start(&line));
    let content = "0123456789".repeat(300_000);
    site.write("large", &content);
    site.until(&format!("ring push large --at {gateway} --token-file token"), 0, "stored");
    assert!(
        site.until(&format!("ring pull large -o - --at {gateway} --token-file token"), 0, "").starts_with(&content)
    );
    // The node would also answer without TLS, but the gateway never falls back to that.
    site.until(&format!("ring list --at {misled} --token-file token --timeout 1s"), 4, "trusted authority");
}
