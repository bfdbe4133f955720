//! Tests the gateway against fake nodes with real sockets. They use the real request parser,
//! and disconnect, stall or reject requests as configured.

use bytes::Bytes;
use nodewright::service::ring::gateway::{Gateway, GatewayLimits, GatewayOptions};
use nodewright::service::ring::text::{ParsedInput, RequestParser, RingRequest};
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::LazyLock;
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(30);
const SIZE: usize = 3_000_000;

/// The behaviour of a fake node.
#[derive(Clone, Copy, PartialEq)]
enum Way {
    Well,
    /// Disconnects after this many bytes of a reply.
    Breaks(usize),
    /// Accepts connections but never replies, like a stopped process.
    Silent,
    /// Has another version of the file.
    Newer,
    /// Disconnects when a push begins.
    GoesAtPush,
}

/// The file as the first version has it.
fn content() -> &'static [u8] {
    version(1)
}

fn version(version: usize) -> &'static [u8] {
    static BYTES: LazyLock<Vec<u8>> = LazyLock::new(|| {
        let period: Vec<u8> = (0..251).map(|at| (at * 31 % 251) as u8).collect();
        period.repeat(SIZE / 251 + 2)
    });
    &BYTES[version..][..SIZE]
}

/// Starts a fake node and returns its address.
fn node(way: Way) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            std::thread::spawn(move || serve(stream, way));
        }
    });
    address
}

fn serve(mut stream: TcpStream, way: Way) {
    let (mut reader, mut block) = (RequestParser::default(), vec![0; 64 << 10]);
    while let Ok(read) = stream.read(&mut block) {
        if read == 0 || way == Way::Silent {
            if read == 0 {
                return;
            }
            continue;
        }
        let mut bytes = Bytes::copy_from_slice(&block[..read]);
        while let Some(heard) = reader.read(&mut bytes) {
            let number = if way == Way::Newer { 2 } else { 1 };
            let done = match heard {
                ParsedInput::Request(RingRequest::Ping) => stream.write_all(b"PONG\n"),
                ParsedInput::Request(RingRequest::Get { offset, length, .. }) => {
                    let whole = version(number);
                    let from = (offset as usize).min(SIZE);
                    let to = from + (length as usize).min(SIZE - from);
                    let head = format!("OK {} of {SIZE} v{number}\n", to - from);
                    let body = &whole[from..to];
                    let sent = if let Way::Breaks(after) = way { &body[..after.min(body.len())] } else { body };
                    let written = stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(sent));
                    if sent.len() < body.len() {
                        let _ = stream.shutdown(Shutdown::Both);
                        return;
                    }
                    written
                }
                ParsedInput::Request(RingRequest::Push { .. }) if way == Way::GoesAtPush => return,
                ParsedInput::Request(RingRequest::Status) if way == Way::GoesAtPush => Ok(()), // the reply is lost
                ParsedInput::Request(RingRequest::Status) => stream.write_all(b"PORT x:1\nNEXT <unset>\nOK\n"),
                ParsedInput::Request(RingRequest::Json(_)) => stream.write_all(b"ERR unknown FILE command\n"),
                ParsedInput::Request(_) => stream.write_all(b"ERR node verb\n"),
                _ => Ok(()),
            };
            if done.is_err() {
                return;
            }
        }
    }
}

fn gateway(ways: &[Way]) -> Gateway {
    let limits = GatewayLimits { stall_timeout: Duration::from_secs(2), ..GatewayLimits::default() };
    let options =
        GatewayOptions { nodes: ways.iter().map(|way| node(*way)).collect(), limits, ..GatewayOptions::default() };
    Gateway::start(TcpListener::bind("127.0.0.1:0").expect("a port"), options).expect("starts")
}

/// Sends `text`, and returns the whole reply and how the connection ended.
fn say(gateway: &Gateway, text: &[u8]) -> (Vec<u8>, Result<(), ErrorKind>) {
    let mut stream = TcpStream::connect(gateway.local_addr()).expect("connects");
    stream.set_read_timeout(Some(DEADLINE)).expect("is set");
    stream.write_all(text).expect("is said");
    stream.shutdown(Shutdown::Write).expect("half-closed");
    let mut all = Vec::new();
    let ended = stream.read_to_end(&mut all);
    (all, ended.map(|_| ()).map_err(|error| error.kind()))
}

#[test]
fn a_file_goes_on_at_another_node_where_one_breaks_off() {
    // Try several names, because the name determines which node is tried first.
    for ways in [[Way::Breaks(1_000_000), Way::Well], [Way::Well, Way::Breaks(1)], [Way::Silent, Way::Well]] {
        let gateway = gateway(&ways);
        for name in ["a", "b", "c"] {
            let (all, ended) = say(&gateway, format!("FILE PULL {name}\n").as_bytes());
            assert!(all == content() && ended == Ok(()), "{} bytes, {ended:?}", all.len());
        }
    }
}

#[test]
fn a_short_file_never_ends_cleanly_and_versions_are_never_mixed() {
    // A node that disconnects repeatedly still delivers the whole file, unless it disconnects before the first byte.
    for ways in [&[Way::Breaks(500_000)][..], &[Way::Breaks(500_000), Way::Newer], &[Way::Breaks(0)]] {
        let gateway = gateway(ways);
        for n in 0..4 {
            let (all, ended) = say(&gateway, format!("FILE PULL file-{n}\n").as_bytes());
            let is_whole = all == version(1) || ways.contains(&Way::Newer) && all == version(2);
            let is_refused = all.starts_with(b"ERR UNAVAILABLE") && ended.is_ok();
            let is_cut = ended == Err(ErrorKind::ConnectionReset);
            assert!(is_whole && ended.is_ok() || is_refused || is_cut, "{} bytes, {ended:?}", all.len());
            assert!(!is_whole || !ways.contains(&Way::Breaks(0)), "nobody had a byte");
        }
    }
}

#[test]
fn a_push_is_never_sent_twice_and_its_end_is_told_as_unknown() {
    let gateway = gateway(&[Way::GoesAtPush]);
    let (all, _) = say(&gateway, b"FILE PUSH 3 a\nabc");
    let text = String::from_utf8_lossy(&all);
    assert!(text.starts_with("ERR UNAVAILABLE") && text.contains("not known"), "{text}");
}

#[test]
fn what_a_living_node_says_is_passed_on_and_that_no_node_runs_is_reported() {
    let gateway = gateway(&[Way::Silent, Way::Well]);
    for _ in 0..4 {
        assert_eq!(say(&gateway, b"NODE STATUS\r\n").0, b"PORT x:1\nNEXT <unset>\nOK\n");
    }
    let nobody = self::gateway(&[Way::Silent]);
    let (all, ended) = say(&nobody, b"FILE PULL a\n");
    let text = String::from_utf8_lossy(&all);
    assert!(text.starts_with("ERR UNAVAILABLE no node answers") && ended == Ok(()), "{text} {ended:?}");
    let (all, _) = say(&nobody, &[b'x'; 9000]);
    assert!(all.starts_with(b"ERR the line is longer"), "{}", String::from_utf8_lossy(&all));
}

#[test]
fn connections_that_send_nothing_do_not_keep_a_client_out() {
    let options = GatewayOptions { nodes: vec![node(Way::Well)], ..GatewayOptions::default() };
    let connections = options.limits.connections;
    let gateway = Gateway::start(TcpListener::bind("127.0.0.1:0").expect("a port"), options).expect("starts");
    let silent = |_| TcpStream::connect(gateway.local_addr()).expect("connects");
    let silent: Vec<_> = (0..connections + 20).map(silent).collect();
    let (file, ended) = say(&gateway, b"FILE PULL a\n");
    assert!(file == content() && ended == Ok(()), "{} bytes, {ended:?}", file.len());
    let (answer, _) = say(&gateway, b"GET /health HTTP/1.1\r\nhost: 127.0.0.1\r\nconnection: close\r\n\r\n");
    let answer = String::from_utf8_lossy(&answer);
    assert!(answer.starts_with("HTTP/1.1 ") && answer.contains("\"alive\""), "{answer}");
    drop(silent);
}

#[test]
fn a_gateway_that_refuses_other_requests_is_alive() {
    let limits = GatewayLimits { requests_per_second: 1, ..GatewayLimits::default() };
    let options = GatewayOptions { nodes: vec![node(Way::Well)], limits, ..GatewayOptions::default() };
    let gateway = Gateway::start(TcpListener::bind("127.0.0.1:0").expect("a port"), options).expect("starts");
    // New connections count as requests, so all requests share one.
    let lines = ["GET /health HTTP/1.1", "Host: 127.0.0.1", ""].repeat(20);
    let answers = http(&gateway, &[&lines[..], &["GET /livez HTTP/1.1", "Host: 127.0.0.1"]].concat());
    let statuses = Vec::from_iter(answers.split("http/1.1 ").skip(1).map(|answer| &answer[..3]));
    assert!(statuses.len() == 21 && statuses.contains(&"429") && statuses[20] == "200", "{statuses:?}");
}

#[test]
fn the_metrics_count_the_refusals_and_are_never_refused_themselves() {
    let limits = GatewayLimits { requests_per_second: 1, ..GatewayLimits::default() };
    let options = GatewayOptions { nodes: vec![node(Way::Well)], limits, ..GatewayOptions::default() };
    let gateway = Gateway::start(TcpListener::bind("127.0.0.1:0").expect("a port"), options).expect("starts");
    let lines = ["GET /health HTTP/1.1", "Host: 127.0.0.1", ""].repeat(20);
    let answers = http(&gateway, &[&lines[..], &["GET /metrics HTTP/1.1", "Host: 127.0.0.1"]].concat());
    let refused = answers.matches("http/1.1 429").count();
    assert!(refused > 0 && answers.contains(&format!("\nnodewright_http_refused_total {refused}\n")), "{answers}");
}

#[test]
fn the_metrics_of_both_ports_need_the_token() {
    const TOKEN: &str = "a-token-for-tests-only";
    let token = Some(nodewright::web::BearerToken::new(TOKEN).expect("a token"));
    let options = GatewayOptions { nodes: vec![node(Way::Well)], token, ..GatewayOptions::default() };
    let port = || TcpListener::bind("127.0.0.1:0").expect("a port");
    let gateway = Gateway::start(port(), options.clone()).expect("starts");
    let s3 = nodewright::service::ring::gateway::s3::S3Front::start(port(), options, Vec::new()).expect("starts");
    for address in [gateway.local_addr(), s3.local_addr()] {
        let ask = |header: &str| http_at(address, &["GET /metrics HTTP/1.1", "Host: 127.0.0.1", header]);
        for stranger in [ask("Accept: */*"), ask("Authorization: Bearer another-token-for-tests")] {
            assert!(stranger.starts_with("http/1.1 401") && !stranger.contains("nodewright_"), "{stranger}");
        }
        let answer = ask(&format!("Authorization: Bearer {TOKEN}"));
        assert!(answer.contains("\nnodewright_http_refused_total 0\n"), "{answer}");
    }
}

fn http(gateway: &Gateway, lines: &[&str]) -> String {
    http_at(gateway.local_addr(), lines)
}

fn http_at(address: std::net::SocketAddr, lines: &[&str]) -> String {
    let (mut stream, mut all) = (TcpStream::connect(address).expect("connects"), Vec::new());
    stream.set_read_timeout(Some(DEADLINE)).expect("is set");
    stream.write_all(format!("{}\r\nConnection: close\r\n\r\n", lines.join("\r\n")).as_bytes()).expect("is said");
    let _ = stream.read_to_end(&mut all); // a refusal may end with a reset
    String::from_utf8_lossy(&all).to_lowercase()
}

#[test]
fn a_page_with_a_foreign_host_reads_nothing_whatever_its_method() {
    let gateway = gateway(&[Way::Well]);
    for method in ["GET", "HACK", "FILE", "AUTH", "NODE"] {
        let line = format!("{method} /netmap HTTP/1.1");
        let answer = http(&gateway, &[&line, "Host: evil.example"]);
        assert!(answer.starts_with("http/1.1 403"), "{method}: {answer}");
    }
    let (all, _) = say(&gateway, b"HACK / HTTP/2.0\r\nHost: x\r\n\r\nFILE PULL a\n");
    assert_eq!(String::from_utf8_lossy(&all), "ERR unknown command namespace: 'HACK'\n", "the body is not executed");
    let (all, _) = say(&gateway, b"FILE PUSH 12.5 x\nFILE PULL a\n");
    assert_eq!(String::from_utf8_lossy(&all), "ERR invalid size for FILE PUSH\n", "the file is not executed");
}

#[test]
fn a_dashboard_on_an_allowed_origin_may_use_the_gateway_and_no_other_page() {
    let (page, host) = ("Origin: http://localhost:5173", "Host: 127.0.0.1:8000");
    let origins = vec!["http://localhost:5173".parse().expect("an origin")];
    let options = GatewayOptions { nodes: vec![node(Way::Well)], origins, ..GatewayOptions::default() };
    let gateway = Gateway::start(TcpListener::bind("127.0.0.1:0").expect("a port"), options).expect("starts");
    let read = http(&gateway, &["GET /netmap HTTP/1.1", host, page, "Sec-Fetch-Site: cross-site"]);
    assert!(read.starts_with("http/1.1 200") && read.contains("allow-origin: http://localhost:5173\r\n"), "{read}");
    let wanted = ["Access-Control-Request-Method: POST", "Access-Control-Request-Headers: content-type,x-filename"];
    let asked = http(&gateway, &["OPTIONS /file/push HTTP/1.1", host, page, wanted[0], wanted[1]]);
    assert!(asked.starts_with("http/1.1 204") && asked.contains("allow-headers: content-type,x-filename"), "{asked}");
    let missing = http(&gateway, &["GET /nothing HTTP/1.1", host, page]);
    assert!(
        missing.starts_with("http/1.1 404") && missing.contains("allow-origin"),
        "the page reads errors: {missing}"
    );
    let link = "Referer: http://localhost:5173/";
    assert!(http(&gateway, &["GET /netmap HTTP/1.1", host, link, "Sec-Fetch-Site: cross-site"]).contains(" 200 "));
    for other in ["Origin: http://localhost:5174", "Origin: null"] {
        let refused = http(&gateway, &["GET /netmap HTTP/1.1", host, other]);
        assert!(
            refused.starts_with("http/1.1 403") && !refused.contains("access-control-allow-origin"),
            "{other}: {refused}"
        );
    }
}

#[test]
fn a_push_behind_a_harmless_request_is_not_sent_twice() {
    let gateway = gateway(&[Way::GoesAtPush, Way::GoesAtPush]);
    let (all, _) = say(&gateway, b"NODE STATUS\nFILE PUSH 3 a\nabc");
    let text = String::from_utf8_lossy(&all);
    assert!(text.contains("not known whether"), "{text}");
}
