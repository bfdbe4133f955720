//! Clients that speak the wrong protocol, or stall in the handshake.

use super::*;
use nodewright::http::{HttpLimits, HttpOptions, HttpServer};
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

/// Sends a write of 600 kB that stops halfway for `pause`, and returns the head of its answer.
fn upload(scene: &Scene, to: SocketAddr, pause: Duration) -> String {
    use rustls::pki_types::{CertificateDer, pem::PemObject};
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(scene.ca()).expect("a certificate")).expect("an authority");
    #[expect(deprecated, reason = "the server has the same provider")]
    let builder = rustls::ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
    let config = builder
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_root_certificates(roots)
        .with_no_client_auth();
    let client = rustls::ClientConnection::new(config.into(), to.ip().into()).expect("a client");
    let mut stream = rustls::StreamOwned::new(client, TcpStream::connect(to).expect("it listens"));
    let head = "PUT /v1/collections/c/documents/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 600002\r\n\r\n{}";
    stream.write_all(head.as_bytes()).expect("is sent");
    for piece in 0..60 {
        // The server finds the socket empty after each piece.
        std::thread::sleep(if piece == 30 { pause } else { Duration::from_millis(10) });
        stream.write_all(&[b' '; 10_000]).expect("is sent");
    }
    let lines = std::io::BufRead::lines(std::io::BufReader::new(stream)).map_while(Result::ok);
    lines.take_while(|line| !line.is_empty()).collect()
}

#[test]
#[ignore = "slow"]
fn a_wait_for_room_is_no_stall_of_the_server() {
    let mut scene = Scene::new();
    let (server, _) = stalled(&mut scene, HttpLimits { transit_bytes: 1 << 20, ..HttpLimits::default() }, 0);
    scene.nodes[0].documents().timeout(DEADLINE).create_collection("c").expect("is created");
    // A busy machine has real stalls, which close the connection, too.
    let attempt = || {
        std::thread::scope(|scope| {
            scope.spawn(|| upload(&scene, server.local_addr(), Duration::from_secs(4)));
            std::thread::sleep(Duration::from_secs(1));
            upload(&scene, server.local_addr(), Duration::ZERO)
        })
    };
    crate::wait::state("an open connection", attempt, |head| head.contains(" 20") && !head.contains("close"));
}
