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
