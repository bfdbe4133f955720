//! Wrong files, and files that change.

use super::*;
use crate::process::{Port, Process};
use nodewright::error::Effect;
use std::fs;

#[test]
fn a_client_names_what_is_wrong_with_a_certificate_and_tries_the_next_node() {
    let mut scene = Scene::new();
    let (authority, loopback) = (&scene.authority, &["127.0.0.1"]);
    let stranger = Authority::new(scene.dir.path("other"), "stranger").unwrap();
    let namesake = Authority::new(scene.dir.path("other"), "ca").unwrap();
    let cases = [
        (authority.issue_for_years("old", loopback, 2000, 2001).unwrap(), "has expired"),
        (authority.issue_for_years("early", loopback, 3000, 3001).unwrap(), "is not valid yet"),
        (authority.issue("elsewhere", &["beta.example"]).unwrap(), "is not for this host"),
        (stranger.issue("foreign", loopback).unwrap(), "is not signed by a trusted authority"),
        (namesake.issue("similar", loopback).unwrap(), "is not signed by a trusted authority"),
        (authority.files().clone(), "uses the certificate of an authority"),
    ];
    let mut addresses: Vec<String> = Vec::new();
    for (files, cause) in cases {
        let node = scene.start(Node::new("alone", 0, 1).has_pages("127.0.0.1:0").has_tls(tls(&files)));
        let url = format!("https://{}", node.page_addr().unwrap());
        // A client that retries until this timeout never ends the test.
        let mut client = scene.client(std::slice::from_ref(&url)).timeout(Duration::from_secs(86_400));
        let write = client.create_collection("c").unwrap_err();
        assert_eq!((write.code.as_str(), write.state), ("tls", Effect::NotDone), "{write}");
        assert!(write.message.contains(cause) && write.message.contains(&url), "{write}");
        assert_eq!(client.watch(None, None, None).next_timeout(Duration::from_secs(86_400)), Err(write));
        addresses.push(url);
    }
    addresses.push(https(&scene.good_store()));
    scene.client(&addresses).create_collection("c").expect("the last node has a valid certificate");
}

#[test]
fn a_node_does_not_start_with_files_that_it_cannot_use() {
    let scene = Scene::new();
    let (CertificateFiles { cert, key }, other) = (&scene.good, scene.authority.issue("other", &["a"]).unwrap());
    let (missing, half) = (scene.dir.path("missing").into(), scene.dir.path("half").into());
    fs::write(&half, &fs::read(cert).unwrap()[..200]).unwrap();
    for (cert, key, cause) in [
        (&missing, key, "missing cannot be read"),
        (cert, &missing, "missing cannot be read"),
        (key, key, "good.key contains no certificate"),
        (cert, cert, "good.crt contains no private key"),
        (&half, key, "half contains a damaged or incomplete certificate"),
        (cert, &other.key, "other.key is not the key of the first certificate in"),
    ] {
        let mut node = Node::new("alone", 0, 1);
        let error = node.has_pages("127.0.0.1:0").has_tls(Tls::default().cert(cert).key(key)).start().unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
    let idle = Node::new("alone", 0, 1).has_tls(tls(&scene.good)).start().unwrap_err();
    assert!(idle.to_string().contains("this node has none"), "{idle}");
    assert!(TrustedRoots::load(key).unwrap_err().to_string().contains("contains no certificate"));
}

#[test]
fn a_running_node_takes_new_files_and_keeps_its_certificate_if_they_are_broken() {
    let (scene, port) = (Scene::new(), Port::keep());
    let (url, live) = (
        [format!("https://{}", port.address)],
        scene.authority.issue_for_years("live", &["127.0.0.1"], 2000, 2001).unwrap(),
    );
    let (store, http) = (scene.dir.path("store"), port.address.to_string());
    let variables = [
        ("NODEWRIGHT_DOCUMENTS_DIR", store.as_str()),
        ("NODEWRIGHT_HTTP_LISTEN", &http),
        ("NODEWRIGHT_TLS_CERT", live.cert.to_str().unwrap()),
        ("NODEWRIGHT_TLS_KEY", live.key.to_str().unwrap()),
    ];
    let node = Process::supervised(&["--name", "alone", "--listen", "127.0.0.1:0"], &variables);
    let warns = |text: &str| eventually(text, || node.log().contains(text));
    warns("clients will refuse this server");

    scene.authority.issue("live", &["127.0.0.1"]).unwrap();
    let mut connected = scene.client(&url);
    eventually("the renewed certificate", || connected.status().is_ok());

    let next = Authority::new(scene.dir.path("next"), "next").unwrap();
    let renewed = next.issue("renewed", &["127.0.0.1"]).unwrap();
    fs::copy(&renewed.cert, &live.cert).unwrap();
    warns("the previous certificate stays in use, because");
    scene.client(&url).status().expect("the key does not fit yet");
    scene.authority.issue_for_years("live", &["127.0.0.1"], 2000, 2001).unwrap();
    warns(&format!("stays in use, because {} has expired", live.cert.display()));
    scene.client(&url).status().expect("an expired certificate replaces nothing");

    fs::copy(&renewed.cert, &live.cert).unwrap();
    fs::copy(&renewed.key, &live.key).unwrap();
    let mut later = HttpClient::new(&url).trust(TrustedRoots::load(&next.files().cert).unwrap());
    eventually("the certificate of the next authority", || later.status().is_ok());
    connected.status().expect("an open connection stays");
}

#[test]
fn a_renewal_that_clients_would_refuse_replaces_nothing() {
    let (scene, port, hosts) = (Scene::new(), Port::keep(), &["127.0.0.1", "::1", "alone.test", "*.example.org"]);
    let [middle, expired] =
        [("middle", 4000), ("old", 2001)].map(|it| scene.authority.intermediate(it.0, it.1).unwrap());
    let (live, store, http) = (middle.issue("live", hosts).unwrap(), scene.dir.path("store"), port.address.to_string());
    let variables = [
        ("NODEWRIGHT_DOCUMENTS_DIR", store.as_str()),
        ("NODEWRIGHT_HTTP_LISTEN", &http),
        ("NODEWRIGHT_TLS_CERT", live.cert.to_str().unwrap()),
        ("NODEWRIGHT_TLS_KEY", live.key.to_str().unwrap()),
    ];
    let node = Process::supervised(&["--name", "alone", "--listen", "127.0.0.1:0"], &variables);
    let is_accepted = || scene.client(&[format!("https://{http}")]).status().is_ok();
    eventually("the first certificate", is_accepted);

    let without_chain = middle.issue("short", hosts).unwrap();
    let whole = fs::read_to_string(&without_chain.cert).unwrap();
    fs::write(&without_chain.cert, &whole[..whole.rfind("-----BEGIN").unwrap()]).unwrap();
    let renew = |files: CertificateFiles, told: &str| {
        fs::copy(files.cert, &live.cert).and_then(|_| fs::copy(files.key, &live.key)).unwrap();
        eventually(told, || node.log().contains(told));
        assert!(is_accepted(), "{told}");
    };
    renew(expired.issue("a", hosts).unwrap(), "has an expired intermediate");
    renew(middle.issue_for_client("b", hosts).unwrap(), "is not for servers");
    renew(middle.issue("c", &["127.0.0.1", "other.test"]).unwrap(), "has none of the previous names");
    renew(without_chain, "lacks its intermediate");
    // The authority has renewed its intermediate certificate, and the file still has the old one.
    let old_chain = &whole[whole.rfind("-----BEGIN").unwrap()..];
    for (issuer, told) in [("middle", "has not signed it"), ("next", "lacks its intermediate")] {
        let files = scene.authority.intermediate(issuer, 4000).unwrap().issue("mixed", hosts).unwrap();
        let own = fs::read_to_string(&files.cert).unwrap();
        fs::write(&files.cert, own[..own.rfind("-----BEGIN").unwrap()].to_owned() + old_chain).unwrap();
        let count = |log: String| log.matches(told).count();
        let before = count(node.log());
        renew(files, told);
        eventually("another warning", || count(node.log()) > before);
        assert!(is_accepted(), "{told}");
    }
    assert!(!node.log().contains("now using"));
    renew(middle.issue("d", &hosts[..3]).unwrap(), "the new certificate lacks *.example.org");
    assert!(!node.log().contains("lacks ::1"));

    // The client trusts an authority whose cross-signature has expired.
    let trusted = expired.intermediate("cross", 2001).unwrap();
    let crossed = trusted.intermediate("below", 4000).unwrap().issue("e", hosts).unwrap();
    fs::copy(crossed.cert, &live.cert).and_then(|_| fs::copy(crossed.key, &live.key)).unwrap();
    let mut client =
        HttpClient::new([format!("https://{http}")]).trust(TrustedRoots::load(&trusted.files().cert).unwrap());
    eventually("the certificate with a cross-signature", || client.status().is_ok());
    eventually("a warning", || node.log().contains("has an expired certificate in its chain"));
}

#[test]
fn a_renewal_must_lead_to_an_authority_of_the_machine_if_its_predecessor_does() {
    let (scene, port, hosts) = (Scene::new(), Port::keep(), &["127.0.0.1"]);
    let (live, store, http) =
        (scene.authority.issue("live", hosts).unwrap(), scene.dir.path("store"), port.address.to_string());
    let variables = [
        ("NODEWRIGHT_DOCUMENTS_DIR", store.as_str()),
        ("NODEWRIGHT_HTTP_LISTEN", &http),
        ("NODEWRIGHT_TLS_CERT", live.cert.to_str().unwrap()),
        ("NODEWRIGHT_TLS_KEY", live.key.to_str().unwrap()),
        ("SSL_CERT_FILE", scene.authority.files().cert.to_str().unwrap()),
    ];
    let node = Process::supervised(&["--name", "alone", "--listen", "127.0.0.1:0"], &variables);
    let is_accepted = || scene.client(&[format!("https://{http}")]).status().is_ok();
    eventually("the first certificate", is_accepted);
    // Without the authorities, this file looks like the certificate of a new root.
    let leaf_only = scene.authority.intermediate("middle", 4000).unwrap().issue("short", hosts).unwrap();
    let whole = fs::read_to_string(&leaf_only.cert).unwrap();
    fs::write(&live.cert, &whole[..whole.rfind("-----BEGIN").unwrap()]).unwrap();
    fs::copy(&leaf_only.key, &live.key).unwrap();
    eventually("a warning", || node.log().contains("is refused by this machine's authorities"));
    assert!(is_accepted());
    fs::write(&live.cert, whole).unwrap();
    eventually("the whole chain", || node.log().contains("now using"));
}
