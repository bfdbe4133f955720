//! Clients that speak the wrong protocol, or stall in the handshake.

use super::*;
use nodewright::service::documents::http::{HttpOptions, HttpServer};
use nodewright::web::HttpLimits;
use std::sync::Arc;

#[test]
fn each_side_says_so_if_only_one_of_them_uses_tls() {
    let mut scene = Scene::new();
    let (secure, open) = (scene.good_store(), scene.store(None));
    let refusal = HttpClient::new([address(&secure).to_string()]).create_collection("c").unwrap_err();
    assert!(refusal.code == "tls" && refusal.to_string().contains("write https://"), "{refusal}");
    assert!(secure.documents().timeout(DEADLINE).collections().unwrap().value.collections.is_empty());

    let gateway = scene.gateway(true);
    let response = plain(gateway.local_addr(), "GET /files HTTP/1.1\r\nHost: localhost\r\n\r\n");
    assert!(response.starts_with("HTTP/1.1 400") && response.contains("needs TLS"), "{response}");
    assert!(plain(gateway.local_addr(), "FILE LIST\n").starts_with("ERR this port needs TLS"));

    let gateway = scene.gateway(false);
    for server in [address(&open), gateway.local_addr()] {
        // With an authority, an address without a scheme must not get the token in plain text.
        let refusal = scene.client(&[server.to_string()]).status().unwrap_err();
        assert!(refusal.code == "tls" && refusal.message.contains("does not speak TLS"), "{refusal}");
    }
    scene.client(&[format!("http://{}", address(&open))]).status().expect("the scheme decides");
}

/// Returns a server with these limits, and `count` connections that have sent the start of a handshake.
fn stalled(scene: &mut Scene, limits: HttpLimits, count: usize) -> (HttpServer, Vec<TcpStream>) {
    let certificate = ServerCertificate::load(&scene.good.cert, &scene.good.key).ok();
    let options = HttpOptions { limits, certificate, ..HttpOptions::default() };
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let server = HttpServer::start(listener, options, Arc::new(scene.store(None))).expect("it serves");
    let begin = |_| {
        let mut stream = TcpStream::connect(server.local_addr()).expect("it listens");
        stream.set_read_timeout(Some(DEADLINE)).expect("a socket");
        stream.write_all(&[0x16, 3, 1]).expect("is sent");
        stream
    };
    let streams = (0..count).map(begin).collect();
    (server, streams)
}

fn is_closed(mut stream: &TcpStream) -> bool {
    stream.read(&mut [0]).map_or_else(|error| error.kind() == std::io::ErrorKind::ConnectionReset, |read| read == 0)
}

#[test]
fn a_handshake_has_a_deadline() {
    let (mut scene, limits) =
        (Scene::new(), HttpLimits { head_timeout: Duration::from_millis(100), ..HttpLimits::default() });
    let (_server, streams) = stalled(&mut scene, limits, 1);
    assert!(is_closed(&streams[0]));
}

#[test]
fn handshakes_count_as_connections_and_make_room_for_a_client() {
    let (mut scene, limits) =
        (Scene::new(), HttpLimits { connections: 4, head_timeout: DEADLINE * 10, ..HttpLimits::default() });
    let (server, streams) = stalled(&mut scene, limits, 12);
    scene.client(&[server.local_addr().to_string()]).status().expect("it gets a place");
    assert!(streams[..8].iter().all(is_closed));
}
