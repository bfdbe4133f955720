//! Clients at the address of another web server. An import once reported success after a redirect.

use crate::cli_serving::{Site, said};
use crate::http_documents::Served;
use nodewright::documents::HttpClient;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener};

/// Starts a server that gives one answer to everything. `head` is the status, and any headers.
fn stranger(head: &str, body: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    let answer = format!("HTTP/1.1 {head}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let sent = stream.read_exact(&mut [0]).and_then(|()| stream.write_all(answer.as_bytes()));
            let _ = sent.and_then(|()| stream.shutdown(Shutdown::Write)); // the client may be gone
            std::thread::spawn(move || io::copy(&mut stream, &mut io::sink()));
        }
    });
    address
}

#[test]
fn no_command_takes_the_answer_of_another_server_for_a_success() {
    let site = Site::new();
    site.write("rows.json", "{}");
    for (head, body, status, text) in [
        ("301 Moved\r\nlocation: /elsewhere", "", 3, "redirects to /elsewhere"),
        // A proxy answers so if a node dies during a write, and the proxy's own error page is missing.
        ("404 Not Found", "<html>", 3, "status 404"),
        ("401 Unauthorized", "<html>", 3, "status 401"),
        ("413 Too Large", "<html>", 1, "proxy's limit"),
        ("200 OK", "<html>Back soon", 3, "status 200"),
        ("200 OK", r#"{"ok":true,"receipt":{}}"#, 3, "status 200"),
    ] {
        let at = stranger(head, body);
        let check = |line: String, status, text| {
            let output = site.run(&line);
            assert!(output.status.code() == Some(status) && said(&output).contains(text), "{head}, {line}: {output:?}");
        };
        for write in ["import c rows.json", "add c {}", "create c", "delete c a", "members --remove n2"] {
            check(format!("docs {write} --at {at}"), status, text);
        }
        for read in ["backup saved", "list", "find c", "status", "watch c --state"] {
            check(format!("docs {read} --at {at}"), 1, text);
        }
        for change in ["drain 7001", "forget 7001", "heal", "rm a"] {
            check(format!("ring {change} --at {at}"), 3, "unexpected reply");
        }
        check(format!("ring undo a --at {at}"), 3, "A second undo would reverse");
        check(format!("login {at} --token-file token"), 1, "");
    }
    assert!(!std::path::Path::new(&site.0.path("saved")).exists());
}

#[test]
fn a_message_names_only_the_key_that_the_command_takes() {
    let (site, key) = (Site::new(), "0123456789abcdef0123456789abcdef");
    site.write("rows.json", "{}\n{}");
    let at = stranger("404 Not Found", "<html>");
    let keys = |line: &str| {
        let output = site.run(&format!("docs {line} --at {at}"));
        assert_eq!(output.status.code(), Some(3), "{line}: {output:?}");
        let text = said(&output);
        Vec::from_iter(text.split(|c: char| !c.is_ascii_hexdigit()).filter(|word| word.len() == 32).map(String::from))
    };
    for json in ["", "--json"] {
        // With the key of the creation, the user would add the documents a second time.
        assert_eq!(keys(&format!("add c {{}} --create --key {key} {json}")), [""; 0]);
        assert_eq!(keys(&format!("import c rows.json --create --from 2 --key {key} {json}")), [key]);
        assert_eq!(keys(&format!("import c rows.json --create {json}")), [""; 0]);
        assert_eq!(keys(&format!("members --remove n2 {json}")), [""; 0]);
        assert_eq!(keys(&format!("add c {{}} --key {key} {json}")), [key]);
        assert_eq!(keys(&format!("add c {{}} {json}")).len(), 1);
        assert_eq!(keys(&format!(r#"delete c --where {{"a":1}} --key {key} {json}"#)), [key]);
    }
    // The outcome of that key is "done" after the first of many batches.
    let output = site.run(&format!(r#"docs delete c --where {{"a":1}} --batches --at {at}"#));
    assert!(said(&output).contains("further batches") && !said(&output).contains("for its outcome"), "{output:?}");
}

#[test]
fn a_client_goes_on_to_a_real_node_and_needs_no_header() {
    let node = Served::start();
    let mut client =
        HttpClient::new([stranger("200 OK", "{}"), stranger("404 No", ""), node.address()]).timeout(crate::wait::HANG);
    assert!(client.create_collection("fresh").unwrap().value);
    let stripped = stranger("200 OK", r#"{"changed":true,"receipt":{"term":1,"index":7,"synced":2}}"#);
    assert_eq!(HttpClient::new([stripped]).create_collection("c").unwrap().index, 7);
}
