//! The write of an HTTP client that has closed its side does not undo a later one.

use super::cluster::{Cluster, DEADLINE};
use crate::wait;
use nodewright::ring_gateway::{Gateway, GatewayOptions};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::time::Duration;

/// Sends a slow upload of the file `f`, and closes with its last bytes. Returns the answer.
fn slow_put(gateway: &Gateway, meanwhile: impl Fn()) -> String {
    let mut client = TcpStream::connect(gateway.local_addr()).expect("the gateway serves the connection");
    client.set_read_timeout(Some(DEADLINE)).expect("the gateway serves the connection");
    let head = "PUT /files/f HTTP/1.1\r\nHost: localhost\r\nExpect: 100-continue\r\nTransfer-Encoding: chunked\r\n\r\n";
    client.write_all(head.as_bytes()).expect("the gateway serves the connection");
    client.read_exact(&mut [0; b"HTTP/1.1 100 Continue\r\n\r\n".len()]).expect("the gateway serves the connection");
    // The request's first moment must be over. A longer pause changes nothing.
    std::thread::sleep(Duration::from_secs(4));
    meanwhile();
    client.write_all(b"4\r\nlate\r\n0\r\n\r\n").expect("the gateway serves the connection");
    client.shutdown(Shutdown::Write).expect("the gateway serves the connection");
    let mut answer = String::new();
    client.read_to_string(&mut answer).expect("the gateway serves the connection");
    answer
}

#[test]
fn the_slow_upload_of_a_closed_client_is_stored_only_over_an_unchanged_file() {
    let ring = Cluster::start(1, &[]);
    ring.stores(0, "f", b"old");
    let options = GatewayOptions { nodes: vec![ring.address(0).to_string()], ..GatewayOptions::default() };
    let gateway = Gateway::start(TcpListener::bind("127.0.0.1:0").unwrap(), options).unwrap();

    let (push, barrier) = ("FILE PUSH 3 f\nnew", "FILE JSON {\"barrier\":{\"place\":\"\",\"stops_new\":false}}\n");
    for later in [push, barrier] {
        let answer = slow_put(&gateway, || _ = ring.until(0, later, |answer| answer.ends_with("OK\n")));
        assert!(answer.starts_with("HTTP/1.1 503") && answer.contains("not_done"), "{answer}");
        assert_eq!(ring.pull(0, "f"), b"new");
    }

    wait::state("netcat's upload", || slow_put(&gateway, || ()), |answer| answer.starts_with("HTTP/1.1 200"));
    assert_eq!(ring.pull(0, "f"), b"late");
}
