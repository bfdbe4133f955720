//! What caches, proxies and netcat rely on.

use super::{limited, serve};
use crate::service::documents::http::HttpOptions;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

fn request(line: &str) -> String {
    format!("{line} HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n")
}

/// Sends a request, closes the write side as netcat does, and returns all that follows.
fn half_closed(to: SocketAddr, line: &str) -> String {
    let mut stream = TcpStream::connect(to).unwrap();
    stream.write_all(request(line).as_bytes()).and_then(|()| stream.shutdown(Shutdown::Write)).unwrap();
    std::io::read_to_string(stream).unwrap_or_default()
}

#[test]
fn a_reader_that_has_closed_its_side_is_answered_and_no_cache_may_reuse_the_answer() {
    let server = serve(HttpOptions::default());
    let reads = [("GET /v1/changes", 200), ("POST /v1/collections/a/count", 200), ("GET /v1/nothing", 404)];
    for (line, status) in reads.repeat(10) {
        let response = half_closed(server.local_addr(), line);
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{line}: {response}");
        assert!(response.contains("cache-control: no-cache"), "{line}: {response}");
    }
}

#[test]
fn a_used_connection_may_be_idle_for_longer_than_a_new_one() {
    let server = limited(|limits| limits.head_timeout = Duration::from_secs(2));
    let mut used = TcpStream::connect(server.local_addr()).unwrap();
    used.write_all(request("GET /v1/nothing").as_bytes()).unwrap();
    used.read_exact(&mut [0]).unwrap();
    let mut silent = TcpStream::connect(server.local_addr()).unwrap();
    assert_eq!(silent.read(&mut [0]).unwrap(), 0);
    used.write_all(request("GET /v1/changes").as_bytes()).and_then(|()| used.shutdown(Shutdown::Write)).unwrap();
    assert!(std::io::read_to_string(used).unwrap().contains("HTTP/1.1 200"));
}
